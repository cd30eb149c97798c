//! The error for a part of a record that cannot be imported.

use std::fmt;

/// A path of this many bytes gets no further steps, so that the message about a deeply nested value stays short.
const PATH_BYTES_MAX: usize = 400;

/// An invalid part of a JSON value, and the path to that part.
#[derive(Debug, PartialEq, Eq)]
pub struct InvalidPart {
    /// The names of fields and the positions in lists, joined by dots. `None` if the whole value is invalid.
    path: Option<String>,
    cause: String,
}

impl InvalidPart {
    /// The same error as seen from the enclosing value, in which `step` names the field or the position.
    pub fn within(step: impl fmt::Display, error: impl Into<Self>) -> Self {
        let Self { path, cause } = error.into();
        let step = step.to_string().escape_debug().to_string();
        let path = match path {
            None => step,
            Some(inner) if inner.len() < PATH_BYTES_MAX => format!("{step}.{inner}"),
            Some(inner) => inner,
        };
        Self { path: Some(path), cause }
    }
}

impl From<String> for InvalidPart {
    fn from(cause: String) -> Self {
        Self { path: None, cause }
    }
}

impl From<&str> for InvalidPart {
    fn from(cause: &str) -> Self {
        cause.to_owned().into()
    }
}

impl fmt::Display for InvalidPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.path {
            Some(path) => write!(f, "in `{path}`: {}", self.cause),
            None => f.write_str(&self.cause),
        }
    }
}
