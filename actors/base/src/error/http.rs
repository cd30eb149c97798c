//! A [`TaskError`] as an HTTP response. This code is here because only the crate that defines a type can implement `ResponseError` for it.

use actix_web::{
    http::{header, StatusCode},
    HttpResponse, ResponseError,
};

use super::{KnownCause, RunCancelled, TaskError, TaskErrorKind as K};

/// The part of an error that a web client may see.
pub struct PublicError {
    pub status: StatusCode,
    pub text: String,
    /// Whether the details of the error must be logged.
    pub is_logged: bool,
}

impl PublicError {
    #[must_use]
    pub fn new(status: StatusCode, text: &str) -> Self {
        Self {
            status,
            text: text.to_owned(),
            is_logged: matches!(status, StatusCode::INTERNAL_SERVER_ERROR | StatusCode::BAD_GATEWAY),
        }
    }

    #[must_use]
    pub fn not_run() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "a call was refused, and has not run; try again")
    }

    #[must_use]
    pub fn lost() -> Self {
        Self::new(StatusCode::BAD_GATEWAY, "the request was interrupted, and may have taken effect")
    }

    #[must_use]
    pub fn internal() -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal error")
    }

    fn timed_out() -> Self {
        Self::new(StatusCode::GATEWAY_TIMEOUT, "the request has timed out, and may still take effect")
    }

    #[must_use]
    pub fn of(error: &TaskError) -> Self {
        if KnownCause::UnloadableState.explains(error) {
            return Self::internal();
        }
        if KnownCause::LostAnswer.explains(error) {
            return Self::new(StatusCode::GONE, "the request has taken effect, and its answer is not stored");
        }
        if matches!(error.kind(), K::ActorDied { .. }) {
            return Self { is_logged: true, ..Self::not_run() };
        }
        if error.is_safe_to_retry() {
            return Self::not_run();
        }
        match error.origin().kind() {
            K::Failed { message, .. } if error.is_public() => Self::new(StatusCode::UNPROCESSABLE_ENTITY, message),
            K::Cancelled { .. } if error.downcast_ref::<RunCancelled>().is_some() => {
                Self::new(StatusCode::CONFLICT, &RunCancelled.to_string())
            }
            K::TimedOut { .. } => Self::timed_out(),
            _ if matches!(error.origin().known_cause(), Some(KnownCause::TimeLimit(_))) => Self::timed_out(),
            K::ActorUnavailable { .. } | K::WorkerLost { .. } | K::ObjectLost { .. } | K::OwnerDied { .. } => {
                Self::lost()
            }
            _ => Self::internal(),
        }
    }

    #[must_use]
    pub fn json(&self) -> String {
        serde_json::json!({ "error": self.text }).to_string()
    }

    #[must_use]
    pub fn response(&self) -> HttpResponse {
        let mut response = HttpResponse::build(self.status);
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            response.insert_header((header::RETRY_AFTER, "1"));
        }
        response.content_type(header::ContentType::json()).body(self.json())
    }
}

impl ResponseError for TaskError {
    fn status_code(&self) -> StatusCode {
        PublicError::of(self).status
    }

    fn error_response(&self) -> HttpResponse {
        let public = PublicError::of(self);
        if public.is_logged {
            crate::report::warn(&format!("a web request has failed: {self}"));
        }
        public.response()
    }
}
