//! The forms in which the arguments and results of an entity's methods are sent and stored. The names of these forms never change.

use actinic_actors::{
    data::codec,
    error::{TaskError, TaskErrorKind},
};
use bytes::Bytes;
use serde::{de::DeserializeOwned, Deserialize, Serialize};

use crate::object_ref::opaque::Opaque;

/// The arguments of a call.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Input {
    /// From a caller that waits. These arguments can contain references and handles.
    Live(Opaque),
    /// Arguments that [`to_stored`] has encoded.
    Stored(Bytes),
    /// As `Live`, from a caller that runs an earlier version of a class with `upcast_event`. The number is that version.
    Earlier(u32, Opaque),
}

impl Input {
    /// Runs user code.
    pub(crate) fn decode<T: DeserializeOwned + 'static>(&self) -> Result<T, TaskError> {
        match self {
            Self::Live(value) | Self::Earlier(_, value) => value.decode(),
            Self::Stored(value) => from_stored(value),
        }
    }
}

/// The results of a call, or the error that its method has returned.
pub(crate) type Answer = Result<Vec<Opaque>, TaskError>;

fn not_stored<T>(error: impl std::fmt::Display) -> TaskError {
    TaskErrorKind::codec(std::any::type_name::<T>(), format!("it cannot be stored: {error}"))
}

/// Encodes a user's value for a store. Refuses a value that could not be loaded again.
pub(crate) fn to_stored<T: Serialize + DeserializeOwned>(value: &T, into: &mut Vec<u8>) -> Result<(), TaskError> {
    codec::stored::write(value, into).map_err(not_stored::<T>)
}

/// As [`to_stored`], into a new buffer.
#[cfg(any(test, feature = "topics", feature = "workflows"))]
pub(crate) fn stored<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, TaskError> {
    let mut bytes = Vec::new();
    to_stored(value, &mut bytes)?;
    Ok(bytes.into_boxed_slice().into())
}

pub(crate) fn to_stored_key<T: Serialize>(key: &T, into: &mut Vec<u8>) -> Result<(), TaskError> {
    codec::stored::write_key(key, into).map_err(not_stored::<T>)
}

/// Encodes a record of the runtime, in which user values are already encoded. This function does not check that the record can be loaded.
pub(crate) fn stored_record<T: Serialize>(record: &T) -> Result<Bytes, TaskError> {
    let bytes = rmp_serde::to_vec_named(record).map_err(not_stored::<T>)?;
    Ok(bytes.into_boxed_slice().into())
}

pub(crate) fn from_stored<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, TaskError> {
    codec::stored::read(bytes).map_err(|error| {
        TaskErrorKind::codec(std::any::type_name::<T>(), format!("the stored value does not fit: {error}"))
    })
}

/// Fails if a value has lost a renamed field. `loaded` is the [record](stored_record) of what was read from `stored`.
pub(crate) fn check_renames(subject: &str, stored: &[u8], loaded: Option<Bytes>) -> Result<(), TaskError> {
    let Some((lost, empty)) = loaded.and_then(|loaded| codec::renames::lost_field(stored, &loaded)) else {
        return Ok(());
    };
    let reason = format!(
        "the stored value has the field `{lost}`, and its type has `{empty}` instead; add `#[serde(alias = \"{lost}\")]`, or keep both fields"
    );
    Err(TaskErrorKind::codec(subject, reason))
}

/// As [`from_stored`], for a user's value that an earlier build may have stored.
#[cfg(feature = "workflows")]
pub(crate) fn from_stored_whole<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, TaskError> {
    let value = from_stored(bytes)?;
    check_renames(std::any::type_name::<T>(), bytes, stored_record(&value).ok())?;
    Ok(value)
}
