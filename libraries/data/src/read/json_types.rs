//! `Shape`: the narrowest type that holds all values of a JSON field without a loss.

use std::collections::BTreeMap;

use arrow::datatypes::{DataType, Field};

use super::{cells::Spelling, json};
use crate::types::map_of;

/// Deeper values stay JSON texts. Arrow's format for blocks allows 64 levels.
const LEVELS_MAX: usize = 50;
/// Objects with more keys become a map, if each has under a tenth of them.
const RARE_KEYS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Keys {
    shapes: BTreeMap<String, Shape>,
    objects: u64,
    values: u64,
}

#[derive(Default)]
pub(super) enum Shape {
    #[default]
    Unknown,
    Boolean,
    /// Whether all numbers fit `i64`, `u64` and `f64`.
    Number([bool; 3]),
    List(Box<Shape>),
    Object(Keys),
    /// With the shape of all values.
    Map(Box<Shape>),
    /// Strings, or values of different kinds.
    Text,
}

impl Keys {
    fn into_values(self) -> Shape {
        self.shapes.into_values().fold(Shape::Unknown, Shape::merged)
    }
}

impl Shape {
    /// With `only_widens`, a value of another kind changes nothing. The tasks report it.
    pub(super) fn add(&mut self, value: &str, level: usize, only_widens: bool) {
        let first = value.as_bytes().first().copied().unwrap_or_default();
        if matches!(self, Self::Unknown) {
            *self = match first {
                _ if level >= LEVELS_MAX => Self::Text,
                b'"' => Self::Text,
                b't' | b'f' => Self::Boolean,
                b'[' => Self::List(Box::default()),
                b'{' => Self::Object(Keys::default()),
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
                json::items(value).into_iter().flatten().flatten().for_each(|of| item.add(of, level + 1, only_widens))
            }
            (Self::Object(keys), b'{') => {
                keys.objects += 1;
                for (name, value) in json::object(value).into_iter().flat_map(|object| object.0) {
                    keys.values += 1;
                    let field = keys.shapes.entry(name.into_owned()).or_default();
                    value.into_iter().for_each(|value| field.add(value, level + 1, only_widens));
                }
                if keys.shapes.len() > RARE_KEYS_MAX && 10 * keys.values < keys.objects * keys.shapes.len() as u64 {
                    *self = Self::Map(Box::new(std::mem::take(keys).into_values()));
                }
            }
            (Self::Map(item), b'{') => {
                let values = json::object(value).into_iter().flat_map(|object| object.0).filter_map(|of| of.1);
                values.for_each(|value| item.add(value, level + 2, only_widens));
            }
            _ if only_widens => {}
            _ => *self = Self::Text,
        }
    }

    /// The shape that holds the values of both.
    fn merged(self, other: Self) -> Self {
        match (self, other) {
            (Self::Unknown, known) | (known, Self::Unknown) => known,
            (Self::Boolean, Self::Boolean) => Self::Boolean,
            (Self::Number(a), Self::Number(b)) => Self::Number([0, 1, 2].map(|at| a[at] && b[at])),
            (Self::List(a), Self::List(b)) => Self::List(Box::new(a.merged(*b))),
            (Self::Map(a), Self::Map(b)) => Self::Map(Box::new(a.merged(*b))),
            (Self::Map(item), Self::Object(keys)) | (Self::Object(keys), Self::Map(item)) => {
                Self::Map(Box::new(item.merged(keys.into_values())))
            }
            (Self::Object(mut a), Self::Object(b)) => {
                for (name, shape) in b.shapes {
                    let both = a.shapes.remove(&name).unwrap_or_default().merged(shape);
                    a.shapes.insert(name, both);
                }
                Self::Object(Keys { objects: a.objects + b.objects, values: a.values + b.values, shapes: a.shapes })
            }
            _ => Self::Text,
        }
    }

    /// The values and nulls in the structs within it, for all that was added.
    pub(super) fn cells(&self) -> u64 {
        match self {
            Self::List(item) | Self::Map(item) => item.cells(),
            Self::Object(keys) => keys.shapes.values().map(|shape| keys.objects + shape.cells()).sum(),
            _ => 0,
        }
    }

    /// Whether it, and each of its parts, has had a value.
    pub(super) fn is_known(&self) -> bool {
        match self {
            Self::Unknown => false,
            Self::List(item) | Self::Map(item) => item.is_known(),
            Self::Object(Keys { shapes, .. }) => !shapes.is_empty() && shapes.values().all(Self::is_known),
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
            Self::Map(item) => map_of(DataType::Utf8, item.data_type()),
            // Parquet cannot store a struct without fields.
            Self::Object(Keys { shapes: fields, .. }) if !fields.is_empty() => {
                DataType::Struct(fields.iter().map(|(name, of)| Field::new(name, of.data_type(), true)).collect())
            }
            _ => DataType::Utf8,
        }
    }
}
