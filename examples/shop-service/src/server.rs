//! The routes, and the start and the end of a process.

use std::{env, process::ExitCode, sync::Arc};

use actinic::{
    entity::Store,
    prelude::*,
    web::{self, Of, Requests},
    workflow::{stopped_runs, Status},
};
use actix_web::{
    web::{get, post, Json, Path, ServiceConfig},
    App, HttpRequest, HttpResponse, HttpServer,
};

use crate::{
    books::Books,
    customer::{CustomerHandle, Wish},
    fulfilment::fulfil,
    mock,
    order::events,
    payments::{Http, PROVIDER},
    stock::{product, Stock},
    subscription::SubscriptionHandle,
};

/// A request that repeats an `Idempotency-Key` gets the first response for that key.
#[must_use]
pub fn requests(rt: &Runtime) -> Requests {
    Requests::new(rt).timeout(Duration::from_secs(15))
}

pub fn routes(config: &mut ServiceConfig) {
    config
        .route("/customers/{name}/orders", post().to(place))
        .route("/orders/{id}", get().to(status))
        .route("/orders/{id}/packed", post().to(packed))
        .route("/orders/{id}/cancel", post().to(cancel))
        .route("/orders/{id}/allow-change/{step}", post().to(allow_change))
        .route("/customers/{name}/subscription", post().to(subscribe))
        .route(
            "/customers/{name}/invoices",
            get().to(|subscription: Of<SubscriptionHandle>| web::json(subscription.invoices())),
        )
        .route("/stock/{product}", get().to(stock))
        .route("/books", get().to(|| web::json(Books::of(()).view())))
        .route("/events", get().to(async |request: HttpRequest| web::topic_events(&request, &events()).await))
        .route("/ready", get().to(web::ready));
}

async fn place(customer: Of<CustomerHandle>, wish: Json<Wish>) -> web::Result<Json<String>> {
    web::json(customer.place(wish.0)).await
}

async fn status(id: Path<String>) -> web::Result<HttpResponse> {
    let status = fulfil(id.as_str()).status().await?;
    Ok(HttpResponse::Ok().json(status))
}

/// This request needs no idempotency key, since a second signal has no effect.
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
    let status = run.status().await?;
    if status == Status::NotStarted {
        return Ok(HttpResponse::NotFound().finish());
    }
    run.cancel().await?;
    Ok(HttpResponse::Accepted().json(()))
}

/// For an operator: lets an order continue in a build that lacks one of its steps.
async fn allow_change(path: Path<(String, String)>) -> web::Result<Json<()>> {
    let (id, step) = path.into_inner();
    web::json(fulfil(id).allow_change(&step)).await
}

async fn subscribe(subscription: Of<SubscriptionHandle>, card: Json<String>) -> web::Result<Json<()>> {
    web::json(subscription.subscribe(card.0)).await
}

async fn stock(name: Path<String>) -> web::Result<HttpResponse> {
    let Some(product) = product(&name) else { return Ok(HttpResponse::NotFound().finish()) };
    let stock = Stock::of(product.name).view().await?;
    Ok(HttpResponse::Ok().json(stock))
}

/// Prints the open orders that this build would stop, each as a line of JSON.
fn check() -> actinic::Result<ExitCode> {
    let storage = env::var("ACTINIC_STORAGE").unwrap_or_else(|_| "folder:actinic-data".to_owned());
    let store = Store::open(&storage, "default")?;
    for run in stopped_runs(&store) {
        let run = run?;
        println!("{}", serde_json::json!(run));
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs the server. With the argument `check`, it only reads the storage instead.
pub fn run(runtime: actinic::RuntimeBuilder) -> actinic::Result<ExitCode> {
    if env::args().nth(1).is_some_and(|argument| argument == "check") {
        check()
    } else {
        serve(runtime)
    }
}

/// Prints the server's URL, and serves until `SIGTERM` or Ctrl-C. The environment decides whether the process runs alone or as a replica.
#[actix_web::main]
async fn serve(runtime: actinic::RuntimeBuilder) -> actinic::Result<ExitCode> {
    let termination = web::termination();
    let provider = env::var("SHOP_PROVIDER").or_else(|_| mock::serve(Arc::default(), 0))?;
    PROVIDER.get_or_init(|| Box::new(Http::new(provider)));

    let rt = runtime.init()?;
    let requests = requests(&rt);
    let server = HttpServer::new(move || App::new().wrap(requests.clone()).configure(routes));
    let address = env::var("SHOP_ADDRESS").unwrap_or_else(|_| "127.0.0.1:8080".to_owned());
    let server = server.h1_allow_half_closed(false).disable_signals().bind(address)?;
    println!("http://{}", server.addrs()[0]);

    let is_drained = web::serve(server.run(), rt, termination, Duration::from_secs(30)).await?;
    Ok(if is_drained { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
