//! Binds an idempotency key to the content of its first request, before the handler runs.
//!
//! The stored answers of single calls cannot do that: a request with another body would get those of the entities that it shares with
//! the first request, and change the others.

use actix_web::{dev::Payload, HttpMessage, HttpRequest};
use futures::{future::LocalBoxFuture, stream, StreamExt};
use serde::{Deserialize, Serialize};

use super::Error;
use crate::{
    entity::{
        identity::hash,
        request_key::{CallKey, HandleKey},
        with_key,
    },
    remote, TaskError,
};

/// Only so much of a body is compared. It is the default limit of `Json`.
const BODY_BYTES_MAX: usize = 2 << 20;
/// The keys share so many entities, each of which reads the storage for one request at a time.
const ENTITIES: u128 = 1_024;

/// It stores no state. A claim is the stored answer of `first`, and so expires with those of its request's calls.
#[remote(durable, entity_name = "actinic.Request")]
#[derive(Serialize, Deserialize)]
struct Claims {}

#[remote]
impl Claims {
    fn new(_number: u16) -> Self {
        Self {}
    }

    fn first(&self, content: u64) -> u64 {
        content
    }
}

/// A client that encodes its request again can choose another boundary of parts, or another order of fields.
fn content_of(body: &[u8], boundary: Option<&str>) -> u128 {
    if let Ok(mut json) = serde_json::from_slice::<serde_json::Value>(body) {
        json.sort_all_objects();
        return hash(&[json.to_string().as_bytes()]);
    }
    let without = |boundary| hash(&[String::from_utf8_lossy(body).replace(boundary, "").as_bytes()]);
    boundary.map_or_else(|| hash(&[body]), without)
}

/// Gives the body back for the handler, or the reason why the handler must not run.
pub(super) type Claim = LocalBoxFuture<'static, actix_web::Result<Payload>>;

pub(super) fn claim(request: &HttpRequest, mut payload: Payload, key: u128) -> Claim {
    let query = request.query_string().to_owned();
    let boundary = request.mime_type().ok().flatten().and_then(|mime| Some(mime.get_param("boundary")?.to_string()));
    Box::pin(async move {
        let mut body = Vec::new();
        while body.len() <= BODY_BYTES_MAX {
            let Some(chunk) = payload.next().await else { break };
            body.extend_from_slice(&chunk?);
        }
        let content = content_of(&body[..body.len().min(BODY_BYTES_MAX)], boundary.as_deref());
        let own = hash(&[query.as_bytes(), &content.to_be_bytes()]) as u64;
        let claims = with_key(&Claims::of((key % ENTITIES) as u16), HandleKey::Call(CallKey::new(key, Some(0))));
        if claims.first(own).await? != own {
            let reused = "this idempotency key was used for a request with another body or query; send a new key";
            return Err(Error::from(TaskError::failed("a request", "", reused.into())).into());
        }
        let rest = if body.len() > BODY_BYTES_MAX { payload } else { Payload::None };
        let read = stream::iter((!body.is_empty()).then(|| Ok(body.into())));
        Ok(Payload::Stream { payload: Box::pin(read.chain(rest)) as _ })
    })
}
