//! `Api`: deployments as routes of Actix-web, with an OpenAPI 3.1 description from their types.

use std::{future::Future, io, net::TcpListener, sync::Arc};

use actinic::{
    web::{events, Error, Requests},
    Data, Runtime, TaskError,
};
use actix_web::{
    dev::Server,
    error::{InternalError, JsonPayloadError},
    http::{header::ALLOW, StatusCode},
    web::{get, post, resource, to, Json, JsonConfig, ServiceConfig},
    App, HttpRequest, HttpResponse, HttpServer, ResponseError, Route,
};
use futures::{
    future::{join_all, BoxFuture},
    stream::{self, BoxStream},
    FutureExt, StreamExt,
};
use schemars::{generate::SchemaSettings, JsonSchema, Schema, SchemaGenerator};
use serde_json::{json, Map, Value};

use crate::{Deployment, Detached, Status, StreamingDeployment, StreamingDetached};

const SCHEMAS: &str = "#/components/schemas/";
const DESCRIPTION_PATH: &str = "/openapi.json";
/// Without this limit, a socket takes megabytes of a stream, and hides the progress of a slow reader.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 32 << 10;

/// The statuses of errors, as in [`actinic::web::Error`].
const ERRORS: [(u16, &str); 8] = [
    (400, "The body is not JSON of the request's type."),
    (413, "The body is too large."),
    (415, "The content type is not application/json."),
    (422, "The method has returned an error."),
    (500, "The method has panicked."),
    (502, "The replica was lost, and the request may have taken effect."),
    (503, "The request has not run. Try again after the time in Retry-After."),
    (504, "The request has timed out."),
];

#[derive(Clone)]
struct Endpoint {
    path: String,
    deployment: String,
    route: Arc<dyn Fn() -> Route + Send + Sync>,
    /// The schemas of the request and of the answer.
    schemas: fn(&mut [SchemaGenerator; 2]) -> [Schema; 2],
    is_stream: bool,
    is_down: Probe,
}

/// Finds out whether a deployment [is down](Status::is_down).
type Probe = Arc<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

fn probe<Q: Data, R: Data>(deployment: &Deployment<Q, R>) -> Probe {
    let handle = deployment.clone();
    Arc::new(move || {
        let is_down = handle.status().is_down;
        std::future::ready(is_down).boxed()
    })
}

fn probe_detached<Q: Data, R: Data>(deployment: &Detached<Q, R>) -> Probe {
    let handle = deployment.clone();
    Arc::new(move || handle.status_async().map(is_down_or_unreachable).boxed())
}

fn is_down_or_unreachable(status: Result<Status, TaskError>) -> bool {
    match status {
        Ok(status) => status.is_down,
        Err(_) => true,
    }
}

/// Serves deployments over HTTP, as routes that take a request as JSON by `POST`.
///
/// This example tests a route without a socket; [`Api::server`] makes a whole server. `times` makes a [`Version`](crate::Version), as in
/// the example of [`Deployment`].
///
/// ```
/// # use actinic::prelude::*;
/// # use actinic_serve::{Api, Deployment, Version};
/// # #[remote]
/// # struct Scaler(f64);
/// # #[remote]
/// # impl Scaler {
/// #     fn new(factor: f64) -> Self { Self(factor) }
/// #     fn scale(&self, x: f64) -> f64 { self.0 * x }
/// # }
/// # fn times(factor: f64) -> Version<ScalerHandle, f64, f64> {
/// #     Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x))
/// # }
/// use actinic::web::Requests;
/// use actix_web::{test::{self, TestRequest}, App};
///
/// #[actix_web::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let rt = Runtime::init()?;
///     let scaler = Deployment::builder("scaler", times(2.0)).start()?;
///     let api = Api::new("Arithmetic", "1").post("/double", &scaler);
///
///     let app = App::new().wrap(Requests::new(&rt)).configure(|config| api.configure(config));
///     let service = test::init_service(app).await;
///     let response = TestRequest::post().uri("/double").set_json(4.0).send_request(&service).await;
///     assert_eq!(test::read_body(response).await, "8.0");
///     Ok(())
/// }
/// ```
///
/// `GET /openapi.json` describes the routes. A path has no parameters. If two routes have the same path, the first route is used.
///
/// Errors of a route have the body `{"error": TEXT}` and the statuses of [`actinic::web::Error`]. The routes have no authentication: add a
/// middleware to your own `App`, and use [`Api::configure`]. For a body that is not JSON, write a handler that awaits [`Deployment::call`].
///
/// | event | result |
/// |---|---|
/// | the body is not JSON of the request's type, is too large, or has another content type | status 400, 413 or 415 |
/// | the method returns `Err`, or panics | status 422, or 500. The other requests of its batch are sent again |
/// | CUDA has a permanent error in a Python process | status 500 for the running batches, without a retry. The replica is replaced |
/// | a replica is lost | the request goes to another one; after [`max_retries`](crate::DeploymentBuilder::max_retries), status 502 |
/// | the [queue](crate::DeploymentBuilder::max_queued_requests) is full | status 503 with `Retry-After` |
/// | the client leaves | the call is cancelled, once no other request of its batch waits |
/// | the [`timeout`](crate::DeploymentBuilder::timeout) ends | the call is cancelled in the same way; status 504 |
/// | the runtime is drained | accepted requests and open streams complete; new ones get status 503 |
#[derive(Clone)]
#[must_use]
pub struct Api {
    info: Value,
    endpoints: Vec<Endpoint>,
    body_bytes_max: usize,
}

fn schemas<Q: JsonSchema, R: JsonSchema>([requests, answers]: &mut [SchemaGenerator; 2]) -> [Schema; 2] {
    [requests.subschema_for::<Q>(), answers.subschema_for::<R>()]
}

fn absolute(path: &str) -> String {
    let slash = if path.is_empty() || path.starts_with('/') { "" } else { "/" };
    format!("{slash}{path}")
}

/// Puts `prefix` before the name in each reference of a schema.
fn prefix_references(schema: &mut Value, prefix: &str) {
    match schema {
        Value::String(text) if text.starts_with(SCHEMAS) => text.insert_str(SCHEMAS.len(), prefix),
        Value::Array(items) => {
            for inner in items.iter_mut() {
                prefix_references(inner, prefix);
            }
        }
        Value::Object(fields) => {
            for inner in fields.values_mut() {
                prefix_references(inner, prefix);
            }
        }
        _ => {}
    }
}

/// A response in the OpenAPI description.
fn response(text: &str, media_type: &str, schema: Value) -> Value {
    json!({ "description": text, "content": { media_type: { "schema": schema } } })
}

/// The responses for [`ERRORS`], by their statuses.
fn error_responses() -> Map<String, Value> {
    let error = json!({ "type": "object", "required": ["error"], "properties": { "error": { "type": "string" } } });
    let mut responses = Map::new();
    for (status, text) in ERRORS {
        responses.insert(status.to_string(), response(text, "application/json", error.clone()));
    }
    responses
}

/// The error for a body that is not accepted as JSON.
fn refuse_body(error: JsonPayloadError, _: &HttpRequest) -> actix_web::Error {
    let status = match error {
        JsonPayloadError::ContentType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        _ => error.status_code(),
    };
    let response = HttpResponse::build(status).json(json!({ "error": error.to_string() }));
    InternalError::from_response(error, response).into()
}

async fn wrong_method() -> HttpResponse {
    HttpResponse::MethodNotAllowed().insert_header((ALLOW, "POST")).json(json!({ "error": "use POST" }))
}

async fn not_found() -> HttpResponse {
    HttpResponse::NotFound().json(json!({ "error": "not found" }))
}

impl Api {
    /// An API without routes. Title and version appear in its description.
    pub fn new(title: &str, version: &str) -> Self {
        Self { info: json!({ "title": title, "version": version }), endpoints: Vec::new(), body_bytes_max: 2 << 20 }
    }

    /// The largest request. The default is 2 MiB.
    pub fn max_body_bytes(mut self, bytes: usize) -> Self {
        self.body_bytes_max = bytes;
        self
    }

    /// Adds a route that passes its JSON body to a deployment, and responds with the answer as JSON.
    pub fn post<Q: Data + JsonSchema, R: Data + JsonSchema>(self, path: &str, deployment: &Deployment<Q, R>) -> Self {
        let handle = deployment.clone();
        self.add_post(path, deployment.name(), probe(deployment), move |request| handle.call(request))
    }

    /// As [`Api::post`]. The route ends with this process, although the deployment does not.
    pub fn post_detached<Q: Data + JsonSchema, R: Data + JsonSchema>(
        self,
        path: &str,
        deployment: &Detached<Q, R>,
    ) -> Self {
        let handle = deployment.clone();
        self.add_post(path, deployment.name(), probe_detached(deployment), move |request| handle.call(request))
    }

    fn add_post<Q: Data + JsonSchema, R: Data + JsonSchema, F: Future<Output = Result<R, TaskError>> + 'static>(
        mut self,
        path: &str,
        name: &str,
        is_down: Probe,
        call: impl Fn(Q) -> F + Clone + Send + Sync + 'static,
    ) -> Self {
        let handler = move |Json(request): Json<Q>| {
            let answer = call(request);
            async move { answer.await.map(Json).map_err(Error::from) }
        };
        let route = Arc::new(move || post().to(handler.clone()));
        self.endpoints.push(Endpoint {
            path: absolute(path),
            deployment: name.to_owned(),
            route,
            schemas: schemas::<Q, R>,
            is_stream: false,
            is_down,
        });
        self
    }

    /// Adds a route that responds with the items of a stream as server-sent events.
    ///
    /// With the `Counter` from the example of [`Sink`](crate::Sink):
    ///
    /// ```
    /// # use actinic::{prelude::*, web::Requests};
    /// # use actinic_serve::{Api, Deployment, Sink, Version};
    /// # use actix_web::{test::{self, TestRequest}, App};
    /// # #[remote]
    /// # struct Counter;
    /// # #[remote]
    /// # impl Counter {
    /// #     fn new() -> Self { Self }
    /// #     fn count(&self, last: u32, sink: Sink<u32>) -> Result<(), TaskError> {
    /// #         for number in 1..=last { sink.send(number)?; }
    /// #         Ok(())
    /// #     }
    /// # }
    /// # #[actix_web::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let rt = Runtime::init()?;
    /// let version = Version::streaming(|| Counter::remote(), |replica, last: u32, sink| replica.count(last, sink));
    /// let counter = Deployment::builder("counter", version).start()?;
    /// let api = Api::new("Numbers", "1").stream("/count", &counter);
    ///
    /// let app = App::new().wrap(Requests::new(&rt)).configure(|config| api.configure(config));
    /// let service = test::init_service(app).await;
    /// let response = TestRequest::post().uri("/count").set_json(2).send_request(&service).await;
    /// let events = test::read_body(response).await;
    /// assert!(events.ends_with(b"data: 1\n\ndata: 2\n\nevent: end\ndata:{}\n\n"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The response begins with the first item, so an earlier error sets the HTTP status. A later error is an event of the type `failure`.
    pub fn stream<Q: Data + JsonSchema, T: Data + JsonSchema>(
        self,
        path: &str,
        deployment: &StreamingDeployment<Q, T>,
    ) -> Self {
        let handle = deployment.clone();
        self.add_stream(path, deployment.name(), probe(deployment), move |request| handle.stream(request))
    }

    /// As [`Api::stream`]. The route ends with this process, although the deployment does not.
    pub fn stream_detached<Q: Data + JsonSchema, T: Data + JsonSchema>(
        self,
        path: &str,
        deployment: &StreamingDetached<Q, T>,
    ) -> Self {
        let handle = deployment.clone();
        self.add_stream(path, deployment.name(), probe_detached(deployment), move |request| handle.stream(request))
    }

    fn add_stream<Q: Data + JsonSchema, T: Data + JsonSchema>(
        mut self,
        path: &str,
        name: &str,
        is_down: Probe,
        open: impl Fn(Q) -> BoxStream<'static, Result<T, TaskError>> + Clone + Send + Sync + 'static,
    ) -> Self {
        let handler = move |Json(request): Json<Q>| {
            let mut items = open(request);
            async move {
                let first = match items.next().await {
                    Some(Err(error)) => return Err(Error::from(error)),
                    first => first,
                };
                Ok(events(stream::iter(first).chain(items)))
            }
        };
        let route = Arc::new(move || post().to(handler.clone()));
        self.endpoints.push(Endpoint {
            path: absolute(path),
            deployment: name.to_owned(),
            route,
            schemas: schemas::<Q, T>,
            is_stream: true,
            is_down,
        });
        self
    }

    /// The OpenAPI 3.1 description. Its texts come from the doc comments of the types.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// # use actinic_serve::{Api, Deployment, Version};
    /// # #[remote]
    /// # struct Scaler(f64);
    /// # #[remote]
    /// # impl Scaler {
    /// #     fn new(factor: f64) -> Self { Self(factor) }
    /// #     fn scale(&self, x: f64) -> f64 { self.0 * x }
    /// # }
    /// # fn times(factor: f64) -> Version<ScalerHandle, f64, f64> {
    /// #     Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x))
    /// # }
    /// # let _rt = Runtime::init()?;
    /// let scaler = Deployment::builder("scaler", times(2.0)).start()?;
    /// let description = Api::new("Arithmetic", "1").post("/double", &scaler).openapi();
    ///
    /// let body = &description["paths"]["/double"]["post"]["requestBody"];
    /// assert_eq!(body["content"]["application/json"]["schema"]["type"], "number");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn openapi(&self) -> Value {
        let mut settings = SchemaSettings::draft2020_12();
        settings.definitions_path = "/components/schemas".into();
        let request_settings = settings.clone();
        let answer_settings = settings.for_serialize();
        let mut generators = [request_settings, answer_settings].map(SchemaSettings::into_generator);
        let mut endpoints = Vec::with_capacity(self.endpoints.len());
        for endpoint in &self.endpoints {
            let schemas = (endpoint.schemas)(&mut generators);
            endpoints.push((endpoint, schemas));
        }
        let apply_transforms = true;
        let [mut schemas, answer_schemas] =
            generators.map(|mut generator| generator.take_definitions(apply_transforms));
        // A type can have other required fields in an answer than in a request.
        let have_conflict = answer_schemas.iter().any(|(name, answer_schema)| match schemas.get(name) {
            Some(request_schema) => request_schema != answer_schema,
            None => false,
        });
        let prefix = if have_conflict { "Answer." } else { "" };
        for (name, mut schema) in answer_schemas {
            prefix_references(&mut schema, prefix);
            schemas.insert(format!("{prefix}{name}"), schema);
        }
        let mut paths = Map::new();
        // The loop runs in reverse, so that the first of two routes with the same path is the one that remains.
        for (endpoint, [request, answer]) in endpoints.into_iter().rev() {
            let Endpoint { path, deployment, is_stream, .. } = endpoint;
            let mut answer = answer.to_value();
            prefix_references(&mut answer, prefix);
            let success = if *is_stream {
                response("Events, each with one item as its data.", "text/event-stream", answer)
            } else {
                response("The answer.", "application/json", answer)
            };
            let mut responses = error_responses();
            responses.insert("200".to_owned(), success);
            let body = json!({ "required": true, "content": { "application/json": { "schema": request } } });
            let id = format!("post{}", path.replace('/', "."));
            let post = json!({ "operationId": id, "summary": deployment, "requestBody": body, "responses": responses });
            paths.insert(path.clone(), json!({ "post": post }));
        }
        json!({ "openapi": "3.1.0", "info": self.info, "paths": paths, "components": { "schemas": schemas } })
    }

    /// Adds the routes to an `App` or a scope. Wrap the `App` or scope in [`Requests`], and build the server with
    /// `h1_allow_half_closed(false)`, so that a request is cancelled when its client leaves.
    pub fn configure(&self, config: &mut ServiceConfig) {
        let json = JsonConfig::default().limit(self.body_bytes_max).error_handler(refuse_body);
        for endpoint in &self.endpoints {
            let path_resource = resource(&endpoint.path).app_data(json.clone()).route((endpoint.route)());
            config.service(path_resource.default_service(to(wrong_method)));
        }
        let description = self.openapi();
        let describe = move |request: HttpRequest| {
            let mut description = description.clone();
            if let Some(scope) = request.path().strip_suffix(DESCRIPTION_PATH)
                && !scope.is_empty()
            {
                description["servers"] = json!([{ "url": scope }]);
            }
            std::future::ready(Json(description))
        };
        config.route(DESCRIPTION_PATH, get().to(describe));
    }

    /// The route of a readiness probe. It answers as [`actinic::web::ready`], and with status 503 while a deployment of this API
    /// [is down](Status::is_down).
    pub fn readiness(&self) -> Route {
        let endpoints = self.endpoints.clone();
        get().to(move |rt: Runtime| {
            let mut probes = Vec::with_capacity(endpoints.len());
            for endpoint in &endpoints {
                let name = endpoint.deployment.clone();
                let probe = (endpoint.is_down)();
                probes.push(probe.map(|is_down| (name, is_down)));
            }
            let probes = join_all(probes);
            async move {
                let ready = actinic::web::ready(rt).await?;
                for (name, is_down) in probes.await {
                    if is_down {
                        let error = format!("the deployment `{name}` has no replica that runs");
                        return Ok(HttpResponse::ServiceUnavailable().json(json!({ "error": error })));
                    }
                }
                Ok::<_, Error>(HttpResponse::Ok().content_type("text/plain; charset=utf-8").body(ready))
            }
        })
    }

    /// Creates a server with these routes, and with [`Api::readiness`] as `GET /ready`. Run it with [`actinic::web::serve`].
    ///
    /// ```no_run
    /// # use actinic::prelude::*;
    /// # use actinic_serve::{Api, Deployment, Version};
    /// # #[remote]
    /// # struct Scaler(f64);
    /// # #[remote]
    /// # impl Scaler {
    /// #     fn new(factor: f64) -> Self { Self(factor) }
    /// #     fn scale(&self, x: f64) -> f64 { self.0 * x }
    /// # }
    /// # fn times(factor: f64) -> Version<ScalerHandle, f64, f64> {
    /// #     Version::new(move || Scaler::remote(factor), |replica, x: f64| replica.scale(x))
    /// # }
    /// use std::net::TcpListener;
    ///
    /// #[actix_web::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let rt = Runtime::init()?;
    ///     let scaler = Deployment::builder("scaler", times(2.0)).start()?;
    ///
    ///     let listener = TcpListener::bind("127.0.0.1:0")?;
    ///     let address = listener.local_addr()?;
    ///     println!("curl --json 4.0 http://{address}/double");
    ///     let server = Api::new("Arithmetic", "1").post("/double", &scaler).server(&rt, listener)?;
    ///
    ///     // Serves until Ctrl-C. Open requests then get 30 seconds to complete.
    ///     actinic::web::serve(server, rt, actinic::web::termination(), Duration::from_secs(30)).await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// Socket buffers hide the progress of a client. If they are full, the client must read up to 2 MB within the `timeout`, or its stream
    /// fails. This server limits its own buffer with `TCP_NOTSENT_LOWAT`. In a server of your own, set that option on the listener, and use
    /// `h1_allow_half_closed(false)`.
    ///
    /// The header `Request-Timeout` shortens the `timeout` of a request, or of the first item of a stream. An invalid value is ignored.
    ///
    /// # Errors
    /// If the listener cannot be used.
    pub fn server(self, rt: &Runtime, listener: TcpListener) -> io::Result<Server> {
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(&listener).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
        let requests = Requests::new(rt);
        let app = move || {
            App::new()
                .wrap(requests.clone())
                .configure(|config| self.configure(config))
                .route("/ready", self.readiness())
                .default_service(to(not_found))
        };
        let server = HttpServer::new(app).h1_allow_half_closed(false).tcp_nodelay(true).disable_signals();
        let listening = server.listen(listener)?;
        Ok(listening.run())
    }
}
