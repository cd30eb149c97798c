//! The range of one hyperparameter. It maps a coordinate from 0 to 1 to a value, and back.

use serde::{Deserialize, Serialize};

use crate::Value;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Dimension {
    Uniform(f64, f64),
    LogUniform(f64, f64),
    Int(i64, i64),
    Choice(Vec<Value>),
}

impl Dimension {
    /// The number of values. `None` if the dimension is continuous.
    pub(crate) fn count(&self) -> Option<usize> {
        match self {
            Self::Uniform(..) | Self::LogUniform(..) => None,
            Self::Int(low, high) => Some((high.abs_diff(*low) as usize).saturating_add(1)),
            Self::Choice(values) => Some(values.len()),
        }
    }

    /// The value at a coordinate from 0 to 1. The values of a discrete dimension divide that range into equal intervals.
    pub(crate) fn value(&self, unit: f64) -> Value {
        // A continuous dimension ignores the index.
        let index = self.count().map_or(0, |count| ((unit * count as f64) as usize).min(count - 1));
        self.value_at(index, unit)
    }

    /// A discrete dimension uses `index`, and a continuous dimension uses `unit`.
    pub(super) fn value_at(&self, index: usize, unit: f64) -> Value {
        match self {
            Self::Uniform(low, high) => Value::Float((low + unit * (high - low)).clamp(*low, *high)),
            Self::LogUniform(low, high) => {
                let logarithm = low.ln() + unit * (high.ln() - low.ln());
                Value::Float(logarithm.exp().clamp(*low, *high))
            }
            Self::Int(low, _) => Value::Int(low.saturating_add_unsigned(index as u64)),
            Self::Choice(values) => values[index].clone(),
        }
    }

    /// The place of a value in a discrete dimension.
    pub(super) fn index(&self, value: &Value) -> Option<usize> {
        match self {
            Self::Int(low, high) => {
                let Value::Int(value) = value else { return None };
                if value < low || value > high {
                    return None;
                }
                usize::try_from(value.abs_diff(*low)).ok()
            }
            Self::Choice(values) => values.iter().position(|other| other == value),
            Self::Uniform(..) | Self::LogUniform(..) => None,
        }
    }

    pub(super) fn contains(&self, value: &Value) -> bool {
        match self {
            Self::Uniform(low, high) | Self::LogUniform(low, high) => {
                value.number().is_some_and(|number| (*low..=*high).contains(&number))
            }
            Self::Int(..) | Self::Choice(_) => self.index(value).is_some(),
        }
    }

    /// The coordinate of a value, from 0 to 1. A discrete value is in the middle of its interval.
    pub(super) fn unit(&self, value: &Value) -> f64 {
        let number = value.number().unwrap_or(0.0);
        match self {
            Self::Uniform(low, high) => (number - low) / (high - low),
            Self::LogUniform(low, high) => (number.ln() - low.ln()) / (high.ln() - low.ln()),
            Self::Int(..) | Self::Choice(_) => {
                let index = self.index(value).unwrap_or(0);
                let count = self.count().unwrap_or(1);
                (index as f64 + 0.5) / count as f64
            }
        }
    }

    pub(super) fn fault(&self) -> Option<&'static str> {
        let is_finite = |value: &Value| value.number().is_none_or(f64::is_finite);
        let is_finite_range = |low: f64, high: f64| low < high && (high - low).is_finite();
        match self {
            Self::Uniform(low, high) | Self::LogUniform(low, high) if low == high => {
                Some("has equal bounds; use `choice` for a fixed value")
            }
            Self::Uniform(low, high) | Self::LogUniform(low, high) if !is_finite_range(*low, *high) => {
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
