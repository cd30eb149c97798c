//! Names that carry settings: `Maze{"size":9}`.
//!
//! A name is all that another process, a checkpoint or an exported policy needs to create an environment or a network again.

use serde::{de::DeserializeOwned, Serialize};

use crate::{Error, Failure, Result};

/// Appends settings to the name of an environment or a network, as a JSON object.
///
/// ```
/// let name = actinic_rl::with_settings("gymnasium:Hopper-v5", &serde_json::json!({"healthy_reward": 0.5}))?;
/// assert_eq!(name, r#"gymnasium:Hopper-v5{"healthy_reward":0.5}"#);
/// # Ok::<(), actinic_rl::Error>(())
/// ```
///
/// # Errors
/// If the settings are not a struct or a map, or the name has settings already.
pub fn with_settings(name: &str, settings: &impl Serialize) -> Result<String> {
    let invalid = |reason: &str| Error::Invalid(format!("cannot add settings to `{name}`: {reason}"));
    let json = serde_json::to_string(settings).map_err(|error| invalid(&error.to_string()))?;
    if name.contains('{') {
        return Err(invalid("it has some already"));
    }
    if !json.starts_with('{') {
        return Err(invalid("they must be a struct or a map"));
    }
    Ok(format!("{name}{json}"))
}

/// The bare name, and its settings as JSON.
pub(crate) fn split(name: &str) -> (&str, &str) {
    match name.find('{') {
        Some(at) => name.split_at(at),
        None => (name, "{}"),
    }
}

pub(crate) fn settings<T: DeserializeOwned>(name: &str) -> Result<T, Failure> {
    let (_, json) = split(name);
    serde_json::from_str(json).map_err(|error| format!("its settings are invalid: {error}").into())
}
