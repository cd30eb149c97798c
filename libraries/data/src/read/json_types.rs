//! `Shape`: the narrowest type that holds all values of a JSON field without a loss.

use std::collections::BTreeMap;

use arrow::datatypes::{DataType, Field};

use super::{cells::Spelling, json};

/// Deeper values stay JSON texts. Arrow's format for blocks allows 64 levels.
const LEVELS_MAX: usize = 50;

#[derive(Default)]
pub(super) enum Shape {
    #[default]
    Unknown,
    Boolean,
    /// Whether all numbers fit `i64`, `u64` and `f64`.
    Number([bool; 3]),
    List(Box<Shape>),
    Object(BTreeMap<String, Shape>),
    /// Strings, or values of different kinds.
    Text,
}

impl Shape {
    pub(super) fn add(&mut self, value: &str, level: usize) {
        let first = value.as_bytes().first().copied().unwrap_or_default();
        if matches!(self, Self::Unknown) && level < LEVELS_MAX {
            *self = match first {
                b't' | b'f' => Self::Boolean,
                b'[' => Self::List(Box::default()),
                b'{' => Self::Object(BTreeMap::new()),
                _ => Self::Number([true; 3]),
            };
        }
        match (&mut *self, first) {
            (Self::Boolean, b't' | b'f') => {}
            (Self::Number([signed, unsigned, float]), b'-' | b'0'..=b'9') => {
                *signed = *signed && value.parse::<i64>().is_ok();
                *unsigned = *unsigned && value.parse::<u64>().is_ok();
                *float = *float && (value.ends_with("E9999") || Spelling::default().float(value).is_some());
            }
            (Self::List(item), b'[') => {
                json::items(value).into_iter().flatten().flatten().for_each(|of| item.add(of, level + 1))
            }
            (Self::Object(fields), b'{') => {
                for (name, value) in json::object(value).into_iter().flat_map(|object| object.0) {
                    let field = fields.entry(name.into_owned()).or_default();
                    value.into_iter().for_each(|value| field.add(value, level + 1));
                }
            }
            _ => *self = Self::Text,
        }
    }

    /// Whether it, and each of its parts, has had a value.
    pub(super) fn is_known(&self) -> bool {
        match self {
            Self::Unknown => false,
            Self::List(item) => item.is_known(),
            Self::Object(fields) => !fields.is_empty() && fields.values().all(Self::is_known),
            _ => true,
        }
    }

    pub(super) fn data_type(&self) -> DataType {
        match self {
            Self::Unknown => DataType::Null,
            Self::Boolean => DataType::Boolean,
            Self::Number([true, ..]) => DataType::Int64,
            Self::Number([_, true, _]) => DataType::UInt64,
            Self::Number([.., true]) => DataType::Float64,
            Self::List(item) => DataType::new_list(item.data_type(), true),
            // Parquet cannot store a struct without fields.
            Self::Object(fields) if !fields.is_empty() => {
                DataType::Struct(fields.iter().map(|(name, of)| Field::new(name, of.data_type(), true)).collect())
            }
            _ => DataType::Utf8,
        }
    }
}
