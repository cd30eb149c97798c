//! The values of hyperparameters, as a trial receives them.

use std::{collections::BTreeMap, fmt};

use serde::{de::DeserializeOwned, Deserialize, Serialize};

/// The value of a hyperparameter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Value {
    /// A truth value.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A real number.
    Float(f64),
    /// A text. A list is stored as its JSON text, such as `[64,32]`: see [`Config::list`].
    Text(String),
}

macro_rules! value_from {
    ($($source:ty => $variant:ident),*) => {$(
        impl From<$source> for Value {
            fn from(value: $source) -> Self {
                Self::$variant(value.into())
            }
        }
    )*};
}

value_from!(bool => Bool, i32 => Int, u32 => Int, i64 => Int, f64 => Float, &str => Text, String => Text);

impl<T: Into<Value>> From<Vec<T>> for Value {
    fn from(list: Vec<T>) -> Self {
        let list: Vec<Self> = list.into_iter().map(Into::into).collect();
        Self::Text(serde_json::to_string(&list).expect("invariant: values are texts and numbers"))
    }
}

impl<T: Into<Value>, const N: usize> From<[T; N]> for Value {
    fn from(list: [T; N]) -> Self {
        Vec::from(list).into()
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => value.fmt(f),
            Self::Int(value) => value.fmt(f),
            Self::Float(value) => value.fmt(f),
            Self::Text(value) => value.fmt(f),
        }
    }
}

/// The hyperparameters of one trial, by name. A conditional hyperparameter is missing unless its condition holds.
///
/// # Examples
///
/// The search creates a `Config` for each trial. You can also build a `Config` yourself, to test your objective:
///
/// ```
/// use actinic_tune::Config;
///
/// let config = Config::default().with("rate", 0.01).with("layers", 2).with("optimizer", "adam").with("hidden", [64, 32]);
/// assert_eq!(config.float("rate"), 0.01);
/// assert_eq!(config.int("layers"), 2);
/// assert_eq!(config.text("optimizer"), "adam");
/// assert_eq!(config.list::<usize>("hidden"), [64, 32]);
/// assert_eq!(config.to_json()["hidden"][1], 32);
/// ```
///
/// # Panics
/// The accessors panic if the name is missing or has another type. In a task or an actor, that fails the trial.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Config(pub BTreeMap<String, Value>);

impl Config {
    /// Sets a value: `Config::default().with("rate", 0.01).with("layers", 2)`.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.insert(name.to_owned(), value.into());
        self
    }

    /// A JSON object of the values, in which a list is an array. Python gets it as keyword arguments: `python.args(config.to_json())`.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        self.0.iter().map(|(name, value)| (name.as_str(), value.to_json())).collect()
    }

    #[track_caller]
    fn read<'a, T>(&'a self, name: &str, kind: &str, convert: impl FnOnce(&'a Value) -> Option<T>) -> T {
        let Some(value) = self.0.get(name).and_then(convert) else {
            panic!("there is no {kind} `{name}` in {:?}", self.0)
        };
        value
    }

    /// Returns the hyperparameter with this name as a real number. An integer is converted.
    #[must_use]
    #[track_caller]
    pub fn float(&self, name: &str) -> f64 {
        self.read(name, "number", Value::number)
    }

    /// Returns the hyperparameter with this name as an integer.
    #[must_use]
    #[track_caller]
    pub fn int(&self, name: &str) -> i64 {
        self.read(name, "integer", Value::integer)
    }

    /// Returns the hyperparameter with this name as a truth value.
    #[must_use]
    #[track_caller]
    pub fn flag(&self, name: &str) -> bool {
        self.read(name, "truth value", Value::flag)
    }

    /// Returns the hyperparameter with this name as a text.
    #[must_use]
    #[track_caller]
    pub fn text(&self, name: &str) -> &str {
        self.read(name, "text", Value::text)
    }

    /// Returns a hyperparameter that is a list, as from `choice("hidden", [vec![64], vec![64, 32]])`. `T` can be any type of number, `bool`
    /// or `String`.
    #[must_use]
    #[track_caller]
    pub fn list<T: DeserializeOwned>(&self, name: &str) -> Vec<T> {
        self.read(name, &format!("list of {}", std::any::type_name::<T>()), Value::list)
    }
}

impl Value {
    pub(crate) fn number(&self) -> Option<f64> {
        match self {
            Self::Int(value) => Some(*value as f64),
            Self::Float(value) => Some(*value),
            Self::Bool(_) | Self::Text(_) => None,
        }
    }

    fn integer(&self) -> Option<i64> {
        if let Self::Int(value) = self {
            Some(*value)
        } else {
            None
        }
    }

    fn flag(&self) -> Option<bool> {
        if let Self::Bool(value) = self {
            Some(*value)
        } else {
            None
        }
    }

    fn text(&self) -> Option<&str> {
        if let Self::Text(text) = self {
            Some(text)
        } else {
            None
        }
    }

    fn list<T: DeserializeOwned>(&self) -> Option<Vec<T>> {
        let text = self.text()?;
        serde_json::from_str(text).ok()
    }

    fn to_json(&self) -> serde_json::Value {
        match self.list() {
            Some(items) => serde_json::Value::Array(items),
            None => serde_json::json!(self),
        }
    }
}
