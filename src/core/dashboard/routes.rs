//! Answers the requests of the dashboard's listener.
//!
//! Invariants:
//! - Without a credential, a request gets only the files of the page and `/healthz`.
//! - No request names a file, and only a submission has a body.
//! - Requests without a credential have a rate limit of their own, so they cannot use up the limit of authenticated users.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors::{
    error::sentence,
    protocol::Caller,
    state::{
        dashboard_access::{is_own_host, Authenticator, Permission, RateLimit},
        now_us,
    },
};
use actix_web::{
    http::{
        header::{self, HeaderName, HeaderValue},
        Method, StatusCode,
    },
    web, HttpRequest, HttpResponse,
};
use futures::{future::ready, StreamExt};
use serde_json::json;
use tokio::sync::{Mutex, Semaphore};

use super::{deadline, live::Sampler, openapi, submissions, DashboardAccess};

use crate::state::{Row, RowKind, State, StateError, StateQuery, KINDS};

const HEAD_BYTES_MAX: usize = 32 << 10;
const FILTERS_MAX: usize = 32;
const REQUESTS_PER_SECOND: f64 = 100.0;
/// The limit on requests that are being answered or wait for a thread.
const OPEN_MAX: usize = 64;
/// Each upload takes one of the server's eight blocking threads.
const UPLOADS_MAX: usize = 4;
/// The time limit for an answer. A live stream ends within it, and the browser then connects again.
const ANSWER_MAX: Duration = Duration::from_secs(120);
const SUBMISSIONS: &str = "/api/v1/submissions";
const JSON: &str = "application/json";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The path, the media type and the content of each file of the page.
const FILES: [(&str, &str, &str); 11] = [
    ("/", "text/html; charset=utf-8", include_str!("web/index.html")),
    ("/style.css", "text/css; charset=utf-8", include_str!("web/style.css")),
    ("/icon.svg", "image/svg+xml", include_str!("web/icon.svg")),
    ("/app.js", SCRIPT, include_str!("web/app.js")),
    ("/view.js", SCRIPT, include_str!("web/view.js")),
    ("/drawings.js", SCRIPT, include_str!("web/drawings.js")),
    ("/lists.js", SCRIPT, include_str!("web/lists.js")),
    ("/filters.js", SCRIPT, include_str!("web/filters.js")),
    ("/failures.js", SCRIPT, include_str!("web/failures.js")),
    ("/libraries.js", SCRIPT, include_str!("web/libraries.js")),
    ("/pages.js", SCRIPT, include_str!("web/pages.js")),
];

const HEADERS: [(HeaderName, &str); 5] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    (header::CROSS_ORIGIN_RESOURCE_POLICY, "same-origin"),
];

/// The HTTP status and the message of an error.
pub(super) struct Rejection(StatusCode, String);

impl From<StateError> for Rejection {
    fn from(error: StateError) -> Self {
        let status = match error {
            StateError::Query(_) | StateError::Refused(_) => StatusCode::BAD_REQUEST,
            StateError::NotFound(_) => StatusCode::NOT_FOUND,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, sentence(&error))
    }
}

pub(super) fn reject<T>(status: StatusCode, why: &str) -> Result<T, Rejection> {
    Err(Rejection(status, why.to_owned()))
}

fn too_many<T>() -> Result<T, Rejection> {
    reject(StatusCode::TOO_MANY_REQUESTS, "there are too many requests; try again in a second")
}

pub(super) struct Site {
    state: State,
    authenticator: Authenticator,
    hosts: Vec<String>,
    sampler: Sampler,
    users: RateLimit,
    strangers: RateLimit,
    open: Semaphore,
    uploads: Semaphore,
    /// The time of the latest health check, and whether the node has reached a majority of the control store then.
    majority: Mutex<Option<(Instant, bool)>>,
}

impl Site {
    pub(super) fn new(state: State, access: &DashboardAccess, hosts: &str) -> io::Result<Self> {
        let sampler = Sampler::start(state.clone())?;
        Ok(Self {
            sampler,
            state,
            authenticator: Authenticator::new(&access.secret, &access.instance),
            hosts: hosts.split(',').map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect(),
            users: RateLimit::new(REQUESTS_PER_SECOND),
            strangers: RateLimit::new(REQUESTS_PER_SECOND),
            open: Semaphore::new(OPEN_MAX),
            uploads: Semaphore::new(UPLOADS_MAX),
            majority: Mutex::default(),
        })
    }

    pub(super) async fn answer(self: Arc<Self>, request: HttpRequest, body: web::Payload) -> HttpResponse {
        let mut response = self.route(&request, body).await.unwrap_or_else(|Rejection(status, why)| {
            let mut response = HttpResponse::build(status);
            if status == StatusCode::UNAUTHORIZED {
                response.insert_header((header::WWW_AUTHENTICATE, "Bearer"));
            }
            response.force_close().content_type(JSON).body(json!(openapi::ErrorBody { error: why }).to_string())
        });
        for (name, value) in HEADERS {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }

    fn check_head(&self, request: &HttpRequest) -> Result<(), Rejection> {
        let header_text = |name| request.headers().get(name).map(|value| value.to_str().unwrap_or("?"));
        let header_bytes: usize = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        if header_bytes + request.path().len() + request.query_string().len() > HEAD_BYTES_MAX {
            return reject(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "address and headers exceed 32 KiB");
        }
        let has_body = header_text(header::CONTENT_LENGTH).is_some_and(|bytes| bytes != "0")
            || header_text(header::TRANSFER_ENCODING).is_some();
        let is_submission = request.method() == Method::POST && request.path() == SUBMISSIONS;
        if has_body && !is_submission {
            return reject(StatusCode::PAYLOAD_TOO_LARGE, "this request has no body");
        }
        let host = header_text(header::HOST).unwrap_or_default();
        if !is_own_host(host, &self.hosts) {
            return reject(
                StatusCode::FORBIDDEN,
                "unknown host name; use an IP address, or add it to ACTINIC_DASHBOARD_HOSTS",
            );
        }
        if let Some(origin) = header_text(header::ORIGIN) {
            let origin_host = origin.strip_prefix("http://").or(origin.strip_prefix("https://"));
            if origin_host != Some(host) {
                return reject(StatusCode::FORBIDDEN, "requests from other sites are not allowed");
            }
        }
        Ok(())
    }

    async fn route(self: Arc<Self>, request: &HttpRequest, body: web::Payload) -> Result<HttpResponse, Rejection> {
        self.check_head(request)?;
        let method = request.method().clone();
        let path = request.path().to_owned();
        let ok = |media: &str, body: String| Ok(HttpResponse::Ok().content_type(media).body(body));
        if method == Method::GET
            && let Some((_, media, content)) = FILES.iter().find(|(file_path, ..)| *file_path == path)
        {
            return Ok(HttpResponse::Ok().content_type(*media).body(*content));
        }
        let authorization = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let credential = authorization.and_then(|value| value.strip_prefix("Bearer ")).unwrap_or_default().trim();
        if method == Method::POST && path == "/api/v1/login" {
            return match self.authenticator.log_in(credential, now_us()) {
                Some(session) => ok(JSON, json!({ "session": session }).to_string()),
                None => reject(StatusCode::UNAUTHORIZED, "this login link was used or has expired"),
            };
        }
        if method == Method::POST && path == "/api/v1/logout" {
            self.authenticator.log_out(credential, now_us());
            return ok(JSON, "{}".to_owned());
        }
        let permission = self.authenticator.permission(credential, now_us());
        if path == "/healthz" {
            self.check_health().await?;
            return ok(JSON, "{}".to_owned());
        }
        let rate_limit = if permission.is_some() { &self.users } else { &self.strangers };
        if !rate_limit.admits() {
            return too_many();
        }
        let Some(permission) = permission else {
            return reject(
                StatusCode::UNAUTHORIZED,
                "send `Authorization: Bearer TOKEN`; `actinic token --http read` prints one",
            );
        };
        if permission == Permission::Read && method == Method::POST {
            return reject(StatusCode::FORBIDDEN, "this credential allows only reading");
        }
        if method != Method::GET && method != Method::POST {
            return reject(StatusCode::METHOD_NOT_ALLOWED, "use GET or POST");
        }
        deadline::extend(request, ANSWER_MAX);
        if path == "/api/v1/live" {
            let is_operator = permission == Permission::Full;
            let Some(events) = self.sampler.stream(is_operator, ANSWER_MAX / 2) else {
                return too_many();
            };
            let credential = credential.to_owned();
            let is_still_permitted = move || self.authenticator.permission(&credential, now_us()).is_some();
            let events = events.take_while(move |_| ready(is_still_permitted()));
            return Ok(HttpResponse::Ok().content_type("text/event-stream").streaming(events));
        }
        self.clone().answer_from_state(request, credential, body).await
    }

    async fn answer_from_state(
        self: Arc<Self>,
        request: &HttpRequest,
        credential: &str,
        body: web::Payload,
    ) -> Result<HttpResponse, Rejection> {
        let ok = |media: &str, body: String| Ok(HttpResponse::Ok().content_type(media).body(body));
        let method = request.method().clone();
        let path = request.path().to_owned();
        let state = self.state.clone();
        let Ok(_open) = self.open.try_acquire() else { return too_many() };
        if method == Method::POST && path == SUBMISSIONS {
            if !self.authenticator.may_submit(credential, now_us()) {
                return reject(StatusCode::FORBIDDEN, "this needs the token of `actinic token --http submit`");
            }
            let Ok(_upload) = self.uploads.try_acquire() else { return too_many() };
            let submission = submissions::submit(state, request, body).await?;
            return ok(JSON, submission.to_string());
        }
        let query = request.query_string().to_owned();
        match web::block(move || call_api(&state, &method, &path, &query)).await {
            Ok(answer) => answer.and_then(|(media, body)| ok(media, body)),
            Err(error) => reject(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
        }
    }

    /// All requests within a second share one query to the node, so the check needs neither a credential nor a rate limit.
    async fn check_health(&self) -> Result<(), Rejection> {
        if !self.state.is_running() {
            return reject(StatusCode::SERVICE_UNAVAILABLE, "no node runs");
        }
        let mut latest = self.majority.lock().await;
        let is_stale = latest.is_none_or(|(checked_at, _)| checked_at.elapsed().as_secs() >= 1);
        if is_stale {
            let node = self.state.local_nodes().into_iter().next();
            let has_majority = move || {
                // Without a node on this machine, as with an embedded runtime, the check passes.
                let Some(node) = node else { return true };
                let status = actinic_actors::core_worker::ask(&node, Caller::Status);
                status.is_ok_and(|status| status.gcs.has_majority())
            };
            let answer = web::block(has_majority).await;
            *latest = Some((Instant::now(), answer.unwrap_or(false)));
        }
        match *latest {
            Some((_, true)) => Ok(()),
            _ => reject(StatusCode::SERVICE_UNAVAILABLE, "the node reaches no majority of the control store"),
        }
    }
}

fn query_of(text: &str) -> Result<StateQuery, Rejection> {
    let invalid = |why: String| Rejection(StatusCode::BAD_REQUEST, why);
    let parsed = web::Query::<Vec<(String, String)>>::from_query(text);
    let web::Query(pairs) = parsed.map_err(|error| invalid(error.to_string()))?;
    if pairs.len() > FILTERS_MAX {
        return Err(invalid(format!("a request has at most {FILTERS_MAX} parameters")));
    }
    let mut query = StateQuery::new();
    for (name, value) in pairs {
        query = match name.as_str() {
            "filter" => query.filter(value),
            "sort" => query.sort(value),
            "cursor" => query.after(value),
            "limit" => {
                let rows = value.parse().map_err(|_| invalid("limit must be a number".to_owned()))?;
                query.limit(rows)
            }
            _ => return Err(invalid(format!("unknown parameter '{name}'; use filter, sort, limit and cursor"))),
        };
    }
    Ok(query)
}

/// Answers a request of the API with a media type and a body. This function blocks.
fn call_api(state: &State, method: &Method, path: &str, query: &str) -> Result<(&'static str, String), Rejection> {
    let not_found = || reject(StatusCode::NOT_FOUND, "there is no such path; /api/v1/openapi.json lists them");
    let parts: Vec<&str> = match path.strip_prefix("/api/v1/") {
        Some(api_path) => api_path.split('/').collect(),
        None => Vec::new(),
    };
    let value = match (method, &parts[..]) {
        (&Method::GET, _) if path == "/metrics" => {
            let metrics = state.prometheus()?;
            return Ok(("text/plain; version=0.0.4; charset=utf-8", metrics));
        }
        (&Method::GET, ["timeline"]) => {
            let query = query_of(query)?;
            let timeline = state.timeline(&query)?;
            return Ok((JSON, timeline));
        }
        (&Method::GET, ["openapi.json"]) => openapi::description(),
        (&Method::GET, ["kinds"]) => json!(KINDS),
        (&Method::GET, ["explain", id]) => {
            let explanation = state.explain(id)?;
            json!(explanation)
        }
        (&Method::GET, [kind]) => {
            let Some(kind) = RowKind::named(kind) else { return not_found() };
            let query = query_of(query)?;
            let page = kind.list(state, &query)?;
            return Ok((JSON, serde_json::to_string(&page).unwrap_or_default()));
        }
        (&Method::GET, ["submissions", id]) => state.submission(id)?.to_json(),
        (&Method::GET, ["submissions", id, "log"]) => submissions::log(state, id, query)?,
        (&Method::POST, ["nodes", id, "drain"]) => {
            let node = state.living_node(id)?;
            state.drain_node(node, true)?;
            json!({})
        }
        (&Method::POST, [kind, id, "kill"]) => {
            state.end_by_kind(kind, id)?;
            json!({})
        }
        _ => return not_found(),
    };
    Ok((JSON, value.to_string()))
}
