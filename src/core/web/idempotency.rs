//! Reads the header `Idempotency-Key`, and hashes the request while its handler reads the body.

use std::sync::{Arc, OnceLock};

use actix_web::{dev::Payload, error::ErrorBadRequest, http::header, HttpMessage, HttpRequest};
use futures::{stream, StreamExt};
use xxhash_rust::xxh3::{xxh3_128, Xxh3};

use crate::entity::{
    handle::request_key::{Request, RequestKey},
    record::identity::{hash, KeyRules},
};

pub(super) static HEADER: header::HeaderName = header::HeaderName::from_static("idempotency-key");

/// A function that returns the name of a request's user.
pub(super) type UserOf = fn(&HttpRequest) -> String;

/// What the middleware does with the key of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// The middleware leaves the key to an extractor.
    Extractor,
    /// The key applies to all calls of the handler to durable entities.
    AllCalls,
    /// As `AllCalls`, and the response is stored, too.
    FirstResponse,
}

#[derive(Clone)]
pub(super) struct Keys {
    shared: Arc<Request>,
    /// The key for calls to the entity that the path names.
    pub(super) of_entity: Arc<RequestKey>,
    /// The key for calls to all other entities. It includes the path, since requests to other paths reach those entities, too.
    pub(super) of_path: Arc<RequestKey>,
}

impl Keys {
    fn new(shared: Arc<Request>, request: &HttpRequest, key: &[u8]) -> Self {
        let with_path = hash(&[key, request.method().as_str().as_bytes(), request.path().as_bytes()]);
        Self { of_entity: shared.key(xxh3_128(key)), of_path: shared.key(with_path), shared }
    }
}

/// Derives the keys of a request, and stores them in its extensions. Returns `None` if the request has no `Idempotency-Key`.
/// With `user`, the keys belong to the user that this function names.
pub(super) fn keys(
    request: &HttpRequest,
    payload: &mut Payload,
    user: Option<UserOf>,
    mode: Mode,
) -> actix_web::Result<Option<Keys>> {
    let Some(key) = request.headers().get(&HEADER) else { return Ok(None) };
    if !(1..=255).contains(&key.len()) {
        return Err(ErrorBadRequest("an Idempotency-Key has 1 to 255 bytes"));
    }
    let known = request.extensions().get::<Keys>().cloned();
    let is_write = !request.method().is_safe();
    // A client repeats a request such as GET to get fresh answers, so only a write keeps the answers of its reads.
    let keeps_reads = is_write;
    let mut keys = if mode == Mode::FirstResponse && is_write {
        // The claim of the key compares the content before the handler runs, so a constant stands in for the hash here.
        let content = Arc::new(OnceLock::from(0));
        let rules = KeyRules { names_arguments: true, ..KeyRules::default() };
        Keys::new(Request::new(content, keeps_reads, rules), request, key.as_bytes())
    } else if let Some(known) = known {
        known
    } else {
        let covers_credentials = user.is_none();
        let content = content_hash(request, payload, covers_credentials);
        Keys::new(Request::new(content, keeps_reads, KeyRules::default()), request, key.as_bytes())
    };
    if let Some(user) = user {
        // A header cannot contain a zero byte, so this key differs from every key without a user.
        let key_with_user = [key.as_bytes(), &[0], user(request).as_bytes()].concat();
        keys = Keys::new(keys.shared, request, &key_with_user);
    }
    request.extensions_mut().insert(keys.clone());
    Ok(Some(keys))
}

/// The hash of the request. It is set at the end of the body, unless another extractor has taken the body before.
///
/// With `covers_credentials`, the hash covers the credentials, since nothing else tells the users apart. Without that flag, the user is
/// known by name, and a renewed token must not change the hash.
fn content_hash(request: &HttpRequest, payload: &mut Payload, covers_credentials: bool) -> Arc<OnceLock<u64>> {
    let value = |name| request.headers().get(name).map(header::HeaderValue::as_bytes).unwrap_or_default();
    let credential = |name| if covers_credentials { value(name) } else { &[] };
    let head = hash(&[
        request.method().as_str().as_bytes(),
        request.path().as_bytes(),
        request.query_string().as_bytes(),
        credential(header::AUTHORIZATION),
        credential(header::COOKIE),
    ]);
    let mut hasher = Xxh3::new();
    hasher.update(&head.to_be_bytes());
    let content = Arc::new(OnceLock::new());
    // From HTTP/2 on, a request can have a body without a header that announces it.
    let must_announce_body = request.version() <= actix_web::http::Version::HTTP_11;
    let has_no_body = match value(header::CONTENT_LENGTH) {
        b"0" => true,
        // `value` gives empty bytes for a missing header.
        b"" => must_announce_body && value(header::TRANSFER_ENCODING).is_empty(),
        _ => false,
    };
    if has_no_body {
        let _ = content.set(hasher.digest());
    } else if !matches!(payload, Payload::None) {
        let mut body = payload.take();
        let content = content.clone();
        let hashed = stream::poll_fn(move |cx| {
            let chunk = std::task::ready!(body.poll_next_unpin(cx));
            match &chunk {
                Some(Ok(bytes)) => hasher.update(bytes),
                Some(Err(_)) => {}
                None => {
                    let _ = content.set(hasher.digest());
                }
            }
            std::task::Poll::Ready(chunk)
        });
        *payload = Payload::Stream { payload: Box::pin(hashed) };
    }
    content
}
