//! Stores the final response to a request with an idempotency key.

use std::sync::Arc;

use actinic_actors::report::warn_once_for;
use actix_web::{
    body::{to_bytes, BodySize, MessageBody},
    dev::ServiceResponse,
    error::ErrorInternalServerError,
    http::{
        header::{self, HeaderName, HeaderValue},
        StatusCode,
    },
    HttpResponse,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{claims, errors::task_error};
use crate::{entity::handle::request_key::RequestKey, TaskError};

/// The maximum size of the body and the headers of a stored response. The stored answer of a read has at most 64 KiB.
const BYTES_MAX: u64 = 60 << 10;
/// The number of bytes that the storage needs for a header, besides its name and value.
const HEADER_BYTES: usize = 8;

/// The header that marks a response as a replay of the stored response.
static REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredResponse {
    status: u16,
    headers: Vec<(String, Bytes)>,
    body: Bytes,
    /// Release c376caed has set this to the text of an error of `anyhow` or `eyre`. The body then has that text, and must not be sent.
    opaque_error: Option<String>,
}

impl StoredResponse {
    pub(super) fn replay(self) -> HttpResponse {
        let mut response = match self.opaque_error {
            Some(text) => HttpResponse::from_error(TaskError::opaque("a request", "", text)),
            None => {
                let status = StatusCode::from_u16(self.status).unwrap_or_default();
                let mut builder = HttpResponse::build(status);
                for (name, value) in &self.headers {
                    builder.append_header((name.as_str(), &value[..]));
                }
                builder.body(self.body)
            }
        };
        response.headers_mut().insert(REPLAYED.clone(), HeaderValue::from_static("true"));
        response
    }
}

/// Whether a repetition must get this response. If not, the repetition continues the work of the request.
fn is_final(response: &ServiceResponse, key: &RequestKey) -> bool {
    let status = response.status();
    let is_error = status.is_client_error() || status.is_server_error();
    if !is_error {
        return true;
    }
    let has_retry_status = matches!(
        status,
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS
    );
    let invites_repetition = response.headers().contains_key(header::RETRY_AFTER) || has_retry_status;
    let error = response.response().error().and_then(task_error);
    let is_from_runtime = error.is_some_and(|error| !error.is_exception());
    let is_undecided = is_from_runtime && status.is_server_error();
    !invites_repetition && !is_undecided && !key.has_open_call()
}

fn is_small_enough(response: &ServiceResponse) -> bool {
    let header_bytes: usize =
        response.headers().iter().map(|(name, value)| name.as_str().len() + value.len() + HEADER_BYTES).sum();
    let body_bytes = match response.response().body().size() {
        BodySize::None => 0,
        BodySize::Sized(bytes) => bytes,
        BodySize::Stream => return false,
    };
    body_bytes.saturating_add(header_bytes as u64) <= BYTES_MAX
}

/// Returns the response for the client. It differs from `response` if a concurrent repetition has stored its own response first.
pub(super) async fn store(response: ServiceResponse, key: Arc<RequestKey>) -> ServiceResponse {
    if !is_final(&response, &key) {
        return response;
    }
    if !is_small_enough(&response) {
        let route = response.request().match_pattern().unwrap_or_default();
        warn_once_for(&format!("response {route}"), || {
            format!(
                "a response of the route `{route}` is a stream or exceeds {BYTES_MAX} bytes, so a repetition of its request runs \
                 the handler again; return less, and wrap `Compress` around `Requests`"
            )
        });
        return response;
    }
    let (request, response) = response.into_parts();
    let (head, body) = response.into_parts();
    let body = match to_bytes(body).await {
        Ok(body) => body,
        Err(error) => return ServiceResponse::from_err(ErrorInternalServerError(error.to_string()), request),
    };
    let headers =
        head.headers().iter().map(|(name, value)| (name.to_string(), Bytes::copy_from_slice(value.as_bytes())));
    let mut headers: Vec<_> = headers.collect();
    headers.sort_by(|(one, _), (other, _)| one.cmp(other));
    let current = StoredResponse { status: head.status().as_u16(), headers, body: body.clone(), opaque_error: None };
    let response = match claims::first_response(key.key, Some(current.clone()), key.called_entities()).await {
        Ok(Some(first)) if first != current => first.replay(),
        Ok(_) => head.set_body(body).map_into_boxed_body(),
        Err(error) => HttpResponse::from_error(error),
    };
    ServiceResponse::new(request, response)
}
