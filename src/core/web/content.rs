//! The hashes by which a repeated request is told from another request with the same idempotency key.

use actix_web::{dev::Payload, http::header, HttpMessage, HttpRequest};
use futures::{stream, StreamExt};

use crate::entity::record::identity::hash;

/// The number of leading bytes of a body that are compared. It is the default limit of `Json`.
const BODY_BYTES_MAX: usize = 2 << 20;

/// The headers that name no user, and that a client or a proxy may change in a repetition. An entry with a dash at its end is a prefix.
const VARYING_HEADERS: [&str; 26] = [
    "accept-encoding",
    "amz-sdk-",
    "b3",
    "baggage",
    "cf-ray",
    "connection",
    "content-",
    "date",
    "expect",
    "forwarded",
    "request-timeout",
    "sentry-trace",
    "traceparent",
    "tracestate",
    "transfer-encoding",
    "user-agent",
    "via",
    "x-amzn-trace-id",
    "x-b3-",
    "x-cloud-trace-context",
    "x-envoy-attempt-count",
    "x-forwarded-for",
    "x-forwarded-port",
    "x-real-ip",
    "x-request-id",
    "x-stainless-",
];

fn is_varying(name: &str) -> bool {
    VARYING_HEADERS.iter().any(|varying| name == *varying || (varying.ends_with('-') && name.starts_with(varying)))
}

/// A hash of all headers that may name the user of a request. The port of the host does not count, since each replica has its own.
pub(super) fn hash_of_caller(request: &HttpRequest) -> u64 {
    let headers = request.headers().iter().filter(|(name, _)| !is_varying(name.as_str()));
    let hashes = headers.map(|(name, value)| {
        let value = match value.to_str() {
            Ok(host) if name == header::HOST => host.rsplit_once(':').map_or(host, |(host, _)| host).as_bytes(),
            _ => value.as_bytes(),
        };
        hash(&[name.as_str().as_bytes(), value]) as u64
    });
    hashes.fold(0, u64::wrapping_add)
}

/// The parts of a request that are compared with its body.
pub(super) struct Head {
    query: String,
    /// The boundary between the parts of the body, if it has parts.
    boundary: Option<String>,
    length: Vec<u8>,
}

impl Head {
    pub(super) fn of(request: &HttpRequest) -> Self {
        let mime = request.mime_type().ok().flatten();
        Self {
            query: request.query_string().to_owned(),
            boundary: mime.and_then(|mime| mime.get_param("boundary").map(|boundary| boundary.to_string())),
            length: request
                .headers()
                .get(header::CONTENT_LENGTH)
                .map(|len| len.as_bytes().to_vec())
                .unwrap_or_default(),
        }
    }

    /// Reads the start of the body. Returns a hash of the query and the body, and the whole body for the handler.
    pub(super) async fn hash_with(self, mut payload: Payload) -> actix_web::Result<(u64, Payload)> {
        let mut body = Vec::new();
        while body.len() <= BODY_BYTES_MAX {
            let Some(chunk) = payload.next().await else { break };
            body.extend_from_slice(&chunk?);
        }
        let is_fully_read = body.len() <= BODY_BYTES_MAX;
        let mut body_hash = hash_body(&body[..body.len().min(BODY_BYTES_MAX)], self.boundary.as_deref());
        if !is_fully_read {
            body_hash = hash(&[&body_hash.to_be_bytes(), &self.length]);
        }
        let content = hash(&[self.query.as_bytes(), &body_hash.to_be_bytes()]) as u64;

        let rest = if is_fully_read { Payload::None } else { payload };
        let read_chunk = if body.is_empty() { None } else { Some(Ok(body.into())) };
        Ok((content, Payload::Stream { payload: Box::pin(stream::iter(read_chunk).chain(rest)) as _ }))
    }
}

/// Hashes a body, ignoring the multipart boundary and the order of JSON fields. A client can change both when it encodes a request again.
fn hash_body(body: &[u8], boundary: Option<&str>) -> u128 {
    if let Ok(mut json) = serde_json::from_slice::<serde_json::Value>(body) {
        json.sort_all_objects();
        return hash(&[json.to_string().as_bytes()]);
    }
    let Some(boundary) = boundary else { return hash(&[body]) };
    let mut without_boundary = Vec::with_capacity(body.len());
    for chunk in body.utf8_chunks() {
        without_boundary.extend(chunk.valid().split(boundary).flat_map(str::bytes));
        without_boundary.extend(chunk.invalid());
    }
    hash(&[&without_boundary])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_differ_by_their_bytes_and_not_by_their_boundary() {
        let upload = hash_body(b"--a1\r\n\x80\xff\r\n--a1--", Some("a1"));
        assert_eq!(upload, hash_body(b"--b2\r\n\x80\xff\r\n--b2--", Some("b2")));
        assert_ne!(upload, hash_body(b"--a1\r\n\x99\xfe\r\n--a1--", Some("a1")));
    }
}
