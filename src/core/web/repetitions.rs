//! `Keyed`: the part of a request in [`Requests`](super::Requests) that handles its header `Idempotency-Key`.

use std::{
    sync::Arc,
    task::{ready, Context, Poll},
};

use actix_web::{
    dev::{ServiceRequest, ServiceResponse},
    error::ErrorBadRequest,
    http::header::HeaderName,
    HttpRequest, HttpResponse,
};
use futures::{future::LocalBoxFuture, FutureExt};

use super::{
    claims::{claim, Claim, Claimed, Turn},
    content, first_response,
};
use crate::entity::{
    handle::{
        chance::{Script, SCRIPT},
        request_key::{Reads, RequestKey},
    },
    record::identity::{hash, KeyRules},
};

pub(super) static HEADER: HeaderName = HeaderName::from_static("idempotency-key");

/// A function that returns the name of a request's user.
pub(super) type UserOf = fn(&HttpRequest) -> String;

pub(super) struct Keyed {
    key: Arc<RequestKey>,
    claim: Option<Claim>,
    /// The time and the random values of the handler, once the claim has succeeded.
    script: Option<Script>,
    turn: Option<Turn>,
    storing: Option<LocalBoxFuture<'static, ServiceResponse>>,
}

/// Restores the script of the thread after a poll of the handler, even if the poll panics.
struct Entered<'a> {
    script: &'a mut Option<Script>,
    outer_script: Option<Script>,
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        *self.script = SCRIPT.replace(self.outer_script);
    }
}

impl Keyed {
    /// Call this before the extractors run, since one of them can take the body.
    #[cold]
    pub(super) fn new(request: &mut ServiceRequest, user: Option<UserOf>) -> actix_web::Result<Box<Self>> {
        let (request, payload) = request.parts_mut();
        let mut given = request.headers().get(&HEADER).map(|key| key.as_bytes().to_vec()).unwrap_or_default();
        if !(1..=255).contains(&given.len()) {
            return Err(ErrorBadRequest("an Idempotency-Key has 1 to 255 bytes"));
        }
        if let Some(user) = user {
            // A header cannot contain a zero byte, so this key differs from every key without a user.
            given.push(0);
            given.extend(user(request).bytes());
        }
        let key = hash(&[&given, request.method().as_str().as_bytes(), request.path().as_bytes()]);
        let caller = user.is_none().then(|| content::hash_of_caller(request));
        let rules = KeyRules { names_arguments: true, ..KeyRules::default() };
        Ok(Box::new(Self {
            key: RequestKey::new(key, Reads::Stored, rules),
            claim: Some(claim(request, payload.take(), key, caller)),
            script: None,
            turn: None,
            storing: None,
        }))
    }

    /// Waits for the claim of the key. Gives a response if the handler must not run, and otherwise `None`.
    pub(super) fn poll_claim(
        &mut self,
        request: &mut ServiceRequest,
        cx: &mut Context<'_>,
    ) -> Poll<Option<HttpResponse>> {
        let Some(claim) = &mut self.claim else { return Poll::Ready(None) };
        let claimed = ready!(claim.poll_unpin(cx));
        self.claim = None;
        Poll::Ready(match claimed {
            Ok(Claimed::Open(payload, script, turn)) => {
                request.set_payload(payload);
                self.script = Some(script);
                self.turn = Some(turn);
                None
            }
            Ok(Claimed::Answered(response)) => Some(response.replay()),
            Err(error) => Some(HttpResponse::from_error(error)),
        })
    }

    /// Call this whenever the handler waits.
    pub(super) fn keep_turn(&mut self, cx: &mut Context<'_>) {
        if let Some(turn) = &mut self.turn {
            turn.keep(cx);
        }
    }

    /// Runs code of the handler, with the request's key and script set for this thread.
    pub(super) fn within<R>(&mut self, code: impl FnOnce() -> R) -> R {
        let _with_key = self.key.enter();
        let outer_script = SCRIPT.replace(self.script);
        let _entered = Entered { script: &mut self.script, outer_script };
        code()
    }

    pub(super) fn begin_storing(&mut self, response: ServiceResponse) {
        self.storing = Some(Box::pin(first_response::store(response, self.key.clone())));
    }

    /// `None` unless a response is being stored.
    pub(super) fn poll_storing(&mut self, cx: &mut Context<'_>) -> Option<Poll<ServiceResponse>> {
        let storing = self.storing.as_mut()?;
        Some(storing.poll_unpin(cx))
    }
}
