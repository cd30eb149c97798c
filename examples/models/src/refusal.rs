//! `Refusal`: the error of a request, in the form of OpenAI's API.

use std::fmt;

use actinic::TaskError;
use actix_web::{body::MessageBody, http::StatusCode, HttpResponse, ResponseError};
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Refusal {
    status: u16,
    message: String,
    /// The parameter of the request that is at fault.
    param: Option<String>,
    code: Option<String>,
}

impl Refusal {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status: status.as_u16(), message: message.into(), param: None, code: None }
    }

    pub(crate) fn invalid(param: &str, reason: impl fmt::Display) -> Self {
        Self { param: Some(param.to_owned()), ..Self::new(StatusCode::BAD_REQUEST, format!("{param}: {reason}")) }
    }

    pub(crate) fn too_long(param: &str, reason: impl fmt::Display) -> Self {
        Self { code: Some("context_length_exceeded".to_owned()), ..Self::invalid(param, reason) }
    }

    pub(crate) fn no_such_model(served: &str) -> Self {
        let invalid = Self::invalid("model", format!("this server has only `{served}`"));
        Self { status: StatusCode::NOT_FOUND.as_u16(), code: Some("model_not_found".to_owned()), ..invalid }
    }

    /// Takes the status and the text that Actinic shows to clients.
    pub(crate) fn of_runtime(error: &actinic::web::Error) -> Self {
        let body = error.error_response().into_body().try_into_bytes().unwrap_or_default();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        Self::new(error.status_code(), body["error"].as_str().unwrap_or_default())
    }

    pub(crate) fn body(&self) -> Value {
        let kind = if self.status < 500 { "invalid_request_error" } else { "server_error" };
        json!({ "error": { "message": self.message, "type": kind, "param": self.param, "code": self.code } })
    }
}

impl From<TaskError> for Refusal {
    fn from(error: TaskError) -> Self {
        Self::of_runtime(&error.into())
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Refusal {}

impl ResponseError for Refusal {
    fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.status_code()).json(self.body())
    }
}
