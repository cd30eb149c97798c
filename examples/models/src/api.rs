//! The routes of OpenAI's API for one model: `/v1/models`, and `/v1/embeddings` or `/v1/chat/completions`.

mod completions;
mod embeddings;
mod fields;

use std::{
    net::TcpListener,
    time::{SystemTime, UNIX_EPOCH},
};

use actinic::{web::Requests, Runtime};
use actinic_serve::{Deployment, StreamingDeployment};
use actix_web::{
    dev::{Server, Service, ServiceResponse},
    http::StatusCode,
    web::{get, post, to, Data, Json, JsonConfig, Path},
    App, HttpRequest, HttpServer, ResponseError,
};
use futures::FutureExt;
use serde_json::{json, Value};

use self::fields::Fields;
use crate::{
    chat::{Item, Prompt},
    embedder::Embedded,
    refusal::Refusal,
    Outcome,
};

const BODY_BYTES_MAX: usize = 4 << 20;

pub(crate) enum Backend {
    Embed(Deployment<String, Embedded>),
    Chat(StreamingDeployment<Prompt, Item>),
}

struct Served {
    name: String,
    created: u64,
    backend: Backend,
}

impl Served {
    fn require(&self, model: &str) -> Result<(), Refusal> {
        if model != self.name {
            return Err(Refusal::no_such_model(&self.name));
        }
        Ok(())
    }

    /// Returns the parameters of a request. Refuses a request for another model.
    fn fields(&self, body: Value) -> Result<Fields, Refusal> {
        let mut fields = Fields::new(body)?;
        let model: String = fields.required("model")?;
        self.require(&model)?;
        Ok(fields)
    }

    fn description(&self) -> Value {
        json!({ "id": self.name, "object": "model", "created": self.created, "owned_by": "actinic" })
    }
}

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

async fn models(served: Data<Served>) -> Json<Value> {
    Json(json!({ "object": "list", "data": [served.description()] }))
}

async fn model(served: Data<Served>, name: Path<String>) -> Result<Json<Value>, Refusal> {
    served.require(&name)?;
    Ok(Json(served.description()))
}

async fn no_route(request: HttpRequest) -> Result<&'static str, Refusal> {
    Err(Refusal::new(StatusCode::NOT_FOUND, format!("there is no route {} {}", request.method(), request.path())))
}

/// Converts the middleware's errors, for a drain or a timeout, to the format of the API's other errors.
fn reword(result: actix_web::Result<ServiceResponse>) -> actix_web::Result<ServiceResponse> {
    match result {
        Ok(response) => match response.response().error().and_then(refusal_in) {
            Some(refusal) => Ok(response.error_response(refusal)),
            None => Ok(response),
        },
        Err(error) => match refusal_in(&error) {
            Some(refusal) => Err(refusal.into()),
            None => Err(error),
        },
    }
}

fn refusal_in(error: &actix_web::Error) -> Option<Refusal> {
    error.as_error().map(Refusal::of_runtime)
}

/// A server for the model `name`, with the probe `GET /ready`. It has no authentication.
pub(crate) fn server(rt: &Runtime, listener: TcpListener, name: &str, backend: Backend) -> Outcome<Server> {
    let served = Data::new(Served { name: name.to_owned(), created: unix_seconds(), backend });
    let requests = Requests::new(rt);
    let app = move || {
        let json = JsonConfig::default().limit(BODY_BYTES_MAX);
        App::new()
            .wrap(requests.clone())
            .wrap_fn(|request, service| service.call(request).map(reword))
            .app_data(served.clone())
            .app_data(json.error_handler(|error, _| Refusal::new(error.status_code(), error.to_string()).into()))
            .route("/v1/models", get().to(models))
            .route("/v1/models/{name:.+}", get().to(model))
            .route("/v1/embeddings", post().to(embeddings::create))
            .route("/v1/chat/completions", post().to(completions::create))
            .route("/ready", get().to(actinic::web::ready))
            .default_service(to(no_route))
    };
    // Without `h1_allow_half_closed(false)`, a request continues after its client has left.
    let server =
        HttpServer::new(app).h1_allow_half_closed(false).tcp_nodelay(true).disable_signals().listen(listener)?;
    Ok(server.run())
}
