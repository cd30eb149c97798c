//! The responses for the errors of the runtime. The documentation of [`Error`] lists them.

use actinic_actors::error::http::PublicError;
use actix_web::{http::StatusCode, HttpResponse, ResponseError};

use super::Error;
use crate::{topic::TopicError, AskError, TaskError};

fn to_public(error: &crate::Error) -> PublicError {
    use crate::Error as E;
    match error {
        E::Task(error) => PublicError::of(error),
        E::Ask(error) if error.is_safe_to_retry() => PublicError::not_run(),
        E::Ask(AskError::Lost { .. }) => PublicError::lost(),
        E::NoSuchActor { .. } | E::WrongClass { .. } => PublicError::new(StatusCode::NOT_FOUND, "not found"),
        E::Topic(TopicError::Closed) => PublicError::not_run(),
        E::Topic(gap @ (TopicError::Lagged(_) | TopicError::Restarted)) => {
            PublicError::new(StatusCode::GONE, &gap.to_string())
        }
        _ => PublicError::internal(),
    }
}

fn log(error: &dyn std::fmt::Display) {
    crate::entity::warn(|| format!("a web request has failed: {error}"));
}

fn log_and_make_public(error: &crate::Error) -> PublicError {
    let public = to_public(error);
    if public.is_logged {
        log(error);
    }
    public
}

impl Error {
    /// The JSON text for a client. Also logs the error if its kind calls for that.
    pub(super) fn body(&self) -> String {
        log_and_make_public(&self.0).json()
    }
}

/// The error for the `Err` of a value whose type is named `result`. Only a `String` is known to be written for clients.
pub(super) fn of_value(result: &str, error: serde_json::Value) -> Error {
    const TASK: &str = "a request";
    let error = match error {
        serde_json::Value::String(text) if result.ends_with(", alloc::string::String>") => {
            TaskError::failed(TASK, "", text.into())
        }
        other => TaskError::opaque(
            TASK,
            "",
            format!("its value is the `Err` {other}; `#[remote(fallible)]` keeps the type of that error"),
        ),
    };
    error.into()
}

macro_rules! respond_as {
    ($error_type:ty, |$error:ident| $converted:expr) => {
        impl ResponseError for $error_type {
            fn status_code(&self) -> StatusCode {
                let $error = self;
                to_public($converted).status
            }

            fn error_response(&self) -> HttpResponse {
                let $error = self;
                log_and_make_public($converted).response()
            }
        }
    };
}

respond_as!(Error, |error| &error.0);
respond_as!(crate::Error, |error| error);
respond_as!(AskError, |error| &error.clone().into());
respond_as!(TopicError, |error| &error.clone().into());

pub(super) fn task_error(error: &actix_web::Error) -> Option<&TaskError> {
    let runtime_error = match error.as_error::<Error>() {
        Some(Error(inner)) => Some(inner),
        None => error.as_error::<crate::Error>(),
    };
    match runtime_error {
        Some(crate::Error::Task(inner)) => Some(inner),
        _ => error.as_error::<TaskError>(),
    }
}
