//! Search spaces and their configurations.
//!
//! Searches work in the unit cube. Each dimension maps a coordinate from 0 to 1 to a value, and back.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::{Error, Result};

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
    /// A text.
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

/// The hyperparameters of one trial, by name.
///
/// # Panics
/// The accessors panic if the name is missing or has another type. In a task or an actor, that fails the trial.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Config(pub BTreeMap<String, Value>);

impl Config {
    #[track_caller]
    fn read<'a, T>(&'a self, name: &str, kind: &str, read: impl FnOnce(&'a Value) -> Option<T>) -> T {
        let Some(value) = self.0.get(name).and_then(read) else {
            panic!("there is no {kind} `{name}` in {:?}", self.0)
        };
        value
    }

    /// A real number, or an integer as one.
    #[must_use]
    #[track_caller]
    pub fn float(&self, name: &str) -> f64 {
        self.read(name, "number", Value::number)
    }

    /// An integer.
    #[must_use]
    #[track_caller]
    pub fn int(&self, name: &str) -> i64 {
        self.read(name, "integer", |value| if let Value::Int(value) = value { Some(*value) } else { None })
    }

    /// A truth value.
    #[must_use]
    #[track_caller]
    pub fn flag(&self, name: &str) -> bool {
        self.read(name, "truth value", |value| if let Value::Bool(value) = value { Some(*value) } else { None })
    }

    /// A text.
    #[must_use]
    #[track_caller]
    pub fn text(&self, name: &str) -> &str {
        self.read(name, "text", |value| if let Value::Text(value) = value { Some(&**value) } else { None })
    }
}

impl Value {
    fn number(&self) -> Option<f64> {
        match self {
            Self::Int(value) => Some(*value as f64),
            Self::Float(value) => Some(*value),
            Self::Bool(_) | Self::Text(_) => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Dimension {
    Uniform(f64, f64),
    LogUniform(f64, f64),
    Int(i64, i64),
    Choice(Vec<Value>),
}

impl Dimension {
    /// The number of values, unless it is continuous.
    pub(crate) fn count(&self) -> Option<usize> {
        match self {
            Self::Uniform(..) | Self::LogUniform(..) => None,
            Self::Int(low, high) => Some((high.abs_diff(*low) as usize).saturating_add(1)),
            Self::Choice(values) => Some(values.len()),
        }
    }

    pub(crate) fn value(&self, unit: f64) -> Value {
        let index = self.count().map_or(0, |count| ((unit * count as f64) as usize).min(count - 1));
        match self {
            Self::Uniform(low, high) => Value::Float((low + unit * (high - low)).clamp(*low, *high)),
            Self::LogUniform(low, high) => {
                Value::Float((low.ln() + unit * (high.ln() - low.ln())).exp().clamp(*low, *high))
            }
            Self::Int(low, _) => Value::Int(low.saturating_add_unsigned(index as u64)),
            Self::Choice(values) => values[index].clone(),
        }
    }

    /// A discrete value is in the middle of its interval.
    fn unit(&self, value: &Value) -> f64 {
        let (number, count) = (value.number().unwrap_or(0.0), self.count().unwrap_or(1) as f64);
        match self {
            Self::Uniform(low, high) => (number - low) / (high - low),
            Self::LogUniform(low, high) => (number.ln() - low.ln()) / (high.ln() - low.ln()),
            Self::Int(low, _) => (number - *low as f64 + 0.5) / count,
            Self::Choice(values) => (values.iter().position(|other| other == value).unwrap_or(0) as f64 + 0.5) / count,
        }
    }

    fn fault(&self) -> Option<&'static str> {
        let is_finite = |value: &Value| value.number().is_none_or(f64::is_finite);
        match self {
            Self::Uniform(low, high) | Self::LogUniform(low, high) if low == high => {
                Some("has equal bounds; use `choice` for a fixed value")
            }
            Self::Uniform(low, high) | Self::LogUniform(low, high) if !(low < high && (high - low).is_finite()) => {
                Some("needs finite bounds with a finite distance, the lower one first")
            }
            Self::LogUniform(low, _) if *low <= 0.0 => Some("needs positive bounds"),
            Self::Int(low, high) if low > high => Some("needs the lower bound first"),
            Self::Choice(values) if values.is_empty() => Some("needs at least one value"),
            Self::Choice(values) if !values.iter().all(is_finite) => Some("needs finite values"),
            _ => None,
        }
    }
}

/// The hyperparameters of a search, with their ranges. All bounds are included.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[must_use]
pub struct Space(Vec<(String, Dimension)>);

impl Space {
    /// A space without hyperparameters.
    pub fn new() -> Self {
        Self::default()
    }

    fn with(mut self, name: &str, dimension: Dimension) -> Self {
        self.0.push((name.to_owned(), dimension));
        self
    }

    /// Adds a real number.
    pub fn uniform(self, name: &str, low: f64, high: f64) -> Self {
        self.with(name, Dimension::Uniform(low, high))
    }

    /// Adds a positive number with a uniform logarithm, such as a learning rate.
    pub fn log_uniform(self, name: &str, low: f64, high: f64) -> Self {
        self.with(name, Dimension::LogUniform(low, high))
    }

    /// Adds an integer.
    pub fn int(self, name: &str, low: i64, high: i64) -> Self {
        self.with(name, Dimension::Int(low, high))
    }

    /// Adds one of these values, which have no order.
    pub fn choice(self, name: &str, values: impl IntoIterator<Item = impl Into<Value>>) -> Self {
        self.with(name, Dimension::Choice(values.into_iter().map(Into::into).collect()))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| &**name)
    }

    pub(crate) fn dimensions(&self) -> impl ExactSizeIterator<Item = &Dimension> {
        self.0.iter().map(|(_, dimension)| dimension)
    }

    pub(crate) fn config(&self, point: impl IntoIterator<Item = f64>) -> Config {
        Config(
            self.0.iter().zip(point).map(|((name, dimension), unit)| (name.clone(), dimension.value(unit))).collect(),
        )
    }

    pub(crate) fn point(&self, config: &Config) -> Vec<f64> {
        self.0.iter().map(|(name, dimension)| config.0.get(name).map_or(0.5, |value| dimension.unit(value))).collect()
    }

    /// The number of configurations in the grid.
    pub(crate) fn grid_len(&self) -> Result<usize> {
        self.0.iter().try_fold(1_usize, |len, (name, dimension)| {
            let continuous = || Error::Invalid(format!("`{name}` is continuous; a grid needs `choice` or `int`"));
            Ok(len.saturating_mul(dimension.count().ok_or_else(continuous)?))
        })
    }

    pub(crate) fn check(&self) -> Result<()> {
        for (at, (name, dimension)) in self.0.iter().enumerate() {
            let is_repeated = self.names().take(at).any(|other| other == name);
            if let Some(fault) = dimension.fault().or(is_repeated.then_some("is in the space twice")) {
                return Err(Error::Invalid(format!("`{name}` {fault}")));
            }
        }
        Ok(())
    }
}
