//! `Keyed`: the part of a request in [`Requests`](super::Requests) that handles its idempotency key.

use std::{
    sync::Arc,
    task::{ready, Context, Poll},
};

use actix_web::{
    dev::{ServiceRequest, ServiceResponse},
    HttpResponse,
};
use futures::{future::LocalBoxFuture, FutureExt};

use super::{
    claims::{claim, Claim, Claimed},
    first_response,
    idempotency::{self, Mode, UserOf},
};
use crate::entity::{
    class,
    handle::{
        chance::{Script, SCRIPT},
        request_key::{RequestKey, IS_KEY_IGNORED},
    },
};

#[derive(Default)]
pub(super) struct Keyed {
    /// Set if the key applies to all calls of the handler.
    key: Option<Arc<RequestKey>>,
    claim: Option<Claim>,
    /// The time and the random values of the handler. Set only if the response is to be stored.
    script: Option<Script>,
    storing: Option<LocalBoxFuture<'static, ServiceResponse>>,
}

/// Restores the thread-local values after a poll of the handler, even if the poll panics.
struct Entered<'a> {
    script: &'a mut Option<Script>,
    outer_script: Option<Script>,
    was_key_ignored: bool,
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        // For a request without a script, `within` has not changed `SCRIPT`.
        if self.script.is_some() {
            *self.script = SCRIPT.replace(self.outer_script);
        }
        IS_KEY_IGNORED.set(self.was_key_ignored);
    }
}

impl Keyed {
    /// Call this before the extractors run, since one of them can take the body.
    #[cold]
    pub(super) fn new(request: &mut ServiceRequest, user: Option<UserOf>, mode: Mode) -> actix_web::Result<Box<Self>> {
        let (request, payload) = request.parts_mut();
        let keys = idempotency::keys(request, payload, user, mode);
        if mode == Mode::Extractor {
            // The call above has stored valid keys in the request, for the extractor. The extractor itself reports an invalid key.
            return Ok(Box::default());
        }
        let key = keys?.map(|keys| keys.of_path.for_all_calls());
        let stores_response = mode == Mode::FirstResponse;
        let needs_claim = !request.method().is_safe() && (stores_response || class::has_durable());
        let claim = match &key {
            Some(key) if needs_claim => Some(claim(request, payload.take(), key.key, stores_response)),
            _ => None,
        };
        Ok(Box::new(Self { key, claim, ..Self::default() }))
    }

    /// Waits for the claim of the key, if there is one. Gives a response if the handler must not run, and otherwise `None`.
    pub(super) fn poll_claim(
        &mut self,
        request: &mut ServiceRequest,
        cx: &mut Context<'_>,
    ) -> Poll<Option<HttpResponse>> {
        let Some(claim) = &mut self.claim else { return Poll::Ready(None) };
        let claimed = ready!(claim.poll_unpin(cx));
        self.claim = None;
        Poll::Ready(match claimed {
            Ok(Claimed::Open(payload, script)) => {
                request.set_payload(payload);
                self.script = script;
                None
            }
            Ok(Claimed::Answered(response)) => Some(response.replay()),
            Err(error) => Some(HttpResponse::from_error(error)),
        })
    }

    /// Runs code of the handler, with the request's key and script set for this thread.
    pub(super) fn within<R>(&mut self, code: impl FnOnce() -> R) -> R {
        let _with_key = self.key.as_ref().map(RequestKey::enter);
        let outer_script = SCRIPT.get();
        SCRIPT.set(self.script.or(outer_script));
        let was_key_ignored = IS_KEY_IGNORED.replace(self.key.is_none());
        let _entered = Entered { script: &mut self.script, outer_script, was_key_ignored };
        code()
    }

    /// Takes the response of the handler if it must be stored. Otherwise returns it.
    pub(super) fn begin_storing(&mut self, response: ServiceResponse) -> Option<ServiceResponse> {
        if self.script.is_none() {
            return Some(response);
        }
        let Some(key) = self.key.clone() else { return Some(response) };
        self.storing = Some(Box::pin(first_response::store(response, key)));
        None
    }

    /// `None` unless a response is being stored.
    pub(super) fn poll_storing(&mut self, cx: &mut Context<'_>) -> Option<Poll<ServiceResponse>> {
        let storing = self.storing.as_mut()?;
        Some(storing.poll_unpin(cx))
    }
}
