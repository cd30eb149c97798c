//! The routes, and the start and the end of a process.

use std::{env, process::ExitCode, sync::Arc};

use actinic::{
    prelude::*,
    web::{self, Idempotent, Requests},
    workflow::Status,
};
use actix_web::{
    web::{get, post, Json, Path, ServiceConfig},
    App, HttpRequest, HttpResponse, HttpServer,
};

use crate::{
    books::Books,
    customer::{CustomerHandle, Wish},
    mock,
    order::{events, fulfil},
    payments::{Http, PROVIDER},
    stock::{product, Stock},
    subscription::SubscriptionHandle,
};

pub fn routes(config: &mut ServiceConfig) {
    config
        .route("/customers/{name}/orders", post().to(place))
        .route("/orders/{id}", get().to(status))
        .route("/orders/{id}/packed", post().to(packed))
        .route("/orders/{id}/cancel", post().to(cancel))
        .route("/customers/{name}/subscription", post().to(subscribe))
        .route("/customers/{name}/invoices", get().to(|own: web::Of<SubscriptionHandle>| web::json(own.invoices())))
        .route("/stock/{product}", get().to(stock))
        .route("/books", get().to(|| web::json(Books::of(()).view())))
        .route("/events", get().to(async |request: HttpRequest| web::topic_events(&request, &events()).await))
        .route("/ready", get().to(web::ready));
}

/// A request that repeats an `Idempotency-Key` gets the id of the first order.
async fn place(customer: Idempotent<CustomerHandle>, wish: Json<Wish>) -> web::Result<Json<String>> {
    web::json(customer.place(wish.0)).await
}

async fn status(id: Path<String>) -> web::Result<HttpResponse> {
    Ok(HttpResponse::Ok().json(fulfil(id.as_str()).status().await?))
}

/// It needs no key, since a second signal has no effect.
async fn packed(id: Path<String>) -> web::Result<HttpResponse> {
    let run = fulfil(id.as_str());
    match run.status().await? {
        Status::NotStarted => return Ok(HttpResponse::NotFound().finish()),
        Status::Done(_) => {}
        _ => run.signal("packed", ()).await?,
    }
    Ok(HttpResponse::Accepted().json(()))
}

async fn cancel(id: Path<String>) -> web::Result<HttpResponse> {
    let run = fulfil(id.as_str());
    if run.status().await? == Status::NotStarted {
        return Ok(HttpResponse::NotFound().finish());
    }
    Ok(HttpResponse::Accepted().json(run.cancel().await?))
}

async fn subscribe(own: Idempotent<SubscriptionHandle>, card: Json<String>) -> web::Result<Json<()>> {
    web::json(own.subscribe(card.0)).await
}

async fn stock(name: Path<String>) -> web::Result<HttpResponse> {
    let Some(product) = product(&name) else { return Ok(HttpResponse::NotFound().finish()) };
    Ok(HttpResponse::Ok().json(Stock::of(product.name).view().await?))
}

/// Prints its URL, and serves until `SIGTERM` or Ctrl-C. The environment decides whether it runs alone or as a replica.
#[actix_web::main]
pub async fn run() -> actinic::Result<ExitCode> {
    let termination = web::termination();
    let provider = env::var("SHOP_PROVIDER").or_else(|_| mock::serve(Arc::default(), 0))?;
    PROVIDER.get_or_init(|| Box::new(Http::new(provider)));

    let rt = Runtime::init()?;
    let requests = Requests::new(&rt).timeout(Duration::from_secs(15));
    let server = HttpServer::new(move || App::new().wrap(requests.clone()).configure(routes));
    let address = env::var("SHOP_ADDRESS").unwrap_or_else(|_| "127.0.0.1:8080".to_owned());
    let server = server.h1_allow_half_closed(false).disable_signals().bind(address)?;
    println!("http://{}", server.addrs()[0]);

    let is_drained = web::serve(server.run(), rt, termination, Duration::from_secs(30)).await?;
    Ok(if is_drained { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
