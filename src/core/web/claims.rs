//! Binds an idempotency key to the content of its first request, before the handler runs. The key can also be bound to the time and the
//! response of that request.
//!
//! The stored answers of single calls cannot bind a key to a whole request. A request with another body would get stored answers from
//! the entities of the first request, and would change the other entities.

use actix_web::{dev::Payload, HttpMessage, HttpRequest};
use futures::{future::LocalBoxFuture, stream, StreamExt};
use serde::{Deserialize, Serialize};

use super::{first_response::StoredResponse, Error};
use crate::{
    entity::{
        handle::{
            chance::{self, Chance, Script},
            request_key::HandleKey,
        },
        record::identity::{hash, CallKey},
        with_key, Activation,
    },
    remote, TaskError,
};

/// The number of leading bytes of a body that are compared. It is the default limit of `Json`.
const BODY_BYTES_MAX: usize = 2 << 20;
/// The number of `Claims` entities over which the keys are spread. Each entity reads the storage for one request at a time.
const ENTITIES: u128 = 1_024;

/// An entity without state. A repeated call gets the stored first answer, which expires with the answers of the request's other calls.
#[remote(durable, entity_name = "actinic.Request")]
#[derive(Serialize, Deserialize)]
struct Claims {}

#[remote(id = "actinic::web::claims::Claims")]
impl Claims {
    fn new(_number: u16) -> Self {
        Self {}
    }

    fn first(&self, content: u64) -> u64 {
        content
    }

    fn first_visit(&self, visit: Visit) -> Visit {
        visit
    }

    /// If `response` is `None`, this only reads the stored response. Erasing any of the `called` entities also erases the response.
    fn first_response(&self, response: Option<StoredResponse>, called: Vec<u64>) -> Option<StoredResponse> {
        if let Some((activation, call)) = Activation::current() {
            activation.with_effects(call, |effects| {
                if response.is_none() {
                    // A call without an id stores no answer, so a later call can still store the response.
                    effects.id = None;
                }
                effects.concerns = called;
            });
        }
        response
    }
}

fn claims_of(key: u128) -> ClaimsHandle {
    let entity = Claims::of((key % ENTITIES) as u16);
    with_key(&entity, HandleKey::Call(CallKey::new(key, Some(0))))
}

/// Stores `response` unless the key already has one. Returns the response that is stored.
pub(super) async fn first_response(
    key: u128,
    response: Option<StoredResponse>,
    called: Vec<u64>,
) -> Result<Option<StoredResponse>, TaskError> {
    claims_of(key).first_response(response, called).await
}

/// One arrival of a request.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Visit {
    content: u64,
    time_ms: u64,
    seed: u128,
}

/// Hashes a body, ignoring the multipart boundary and the order of JSON fields. A client can change both when it encodes a request again.
fn hash_body(body: &[u8], boundary: Option<&str>) -> u128 {
    if let Ok(mut json) = serde_json::from_slice::<serde_json::Value>(body) {
        json.sort_all_objects();
        return hash(&[json.to_string().as_bytes()]);
    }
    let Some(boundary) = boundary else { return hash(&[body]) };
    let without_boundary = String::from_utf8_lossy(body).replace(boundary, "");
    hash(&[without_boundary.as_bytes()])
}

/// The boundary between the parts of a body, if it has parts.
fn boundary_of(request: &HttpRequest) -> Option<String> {
    let Ok(Some(mime)) = request.mime_type() else { return None };
    mime.get_param("boundary").map(|boundary| boundary.to_string())
}

pub(super) enum Claimed {
    /// The handler runs with this body. If there is a script, it fixes the handler's time and random values, and the response is stored.
    Open(Payload, Option<Script>),
    Answered(StoredResponse),
}

/// A claim in progress. If it fails, the handler must not run, and the error is the response.
pub(super) type Claim = LocalBoxFuture<'static, actix_web::Result<Claimed>>;

fn check_content(first_content: u64, content: u64) -> Result<(), Error> {
    if first_content == content {
        return Ok(());
    }
    let reused = "this idempotency key was used for a request with another body or query; send a new key";
    Err(TaskError::failed("a request", "", reused.into()).into())
}

pub(super) fn claim(request: &HttpRequest, mut payload: Payload, key: u128, stores_response: bool) -> Claim {
    let query = request.query_string().to_owned();
    let boundary = boundary_of(request);
    Box::pin(async move {
        let mut body = Vec::new();
        while body.len() <= BODY_BYTES_MAX {
            let Some(chunk) = payload.next().await else { break };
            let chunk = chunk?;
            body.extend_from_slice(&chunk);
        }
        let compared = &body[..body.len().min(BODY_BYTES_MAX)];
        let body_hash = hash_body(compared, boundary.as_deref());
        let content = hash(&[query.as_bytes(), &body_hash.to_be_bytes()]) as u64;
        let mut script = None;
        if stores_response {
            let visit = Visit { content, time_ms: crate::entity::now_ms(), seed: chance::bits() };
            let first_visit = claims_of(key).first_visit(visit).await?;
            check_content(first_visit.content, content)?;
            let is_repetition = first_visit != visit;
            if is_repetition {
                let stored = first_response(key, None, Vec::new()).await?;
                if let Some(response) = stored {
                    return Ok(Claimed::Answered(response));
                }
            }
            script = Some(Script::new(first_visit.time_ms, Chance::Secret(first_visit.seed)));
        } else {
            let first_content = claims_of(key).first(content).await?;
            check_content(first_content, content)?;
        }
        // The handler gets the bytes that were read here, followed by the unread rest of the body.
        let is_fully_read = body.len() <= BODY_BYTES_MAX;
        let rest = if is_fully_read { Payload::None } else { payload };
        let read_chunk = if body.is_empty() { None } else { Some(Ok(body.into())) };
        let whole = stream::iter(read_chunk).chain(rest);
        Ok(Claimed::Open(Payload::Stream { payload: Box::pin(whole) as _ }, script))
    })
}
