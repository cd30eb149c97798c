//! `Shape`: the narrowest type that holds all values of a JSON field without a loss.

use std::collections::BTreeMap;

use arrow::datatypes::{DataType, Field};

use super::{
    cells::Spelling,
    json::{self, Object},
};
use crate::types::map_of;

/// Values that are nested deeper than this stay JSON texts. Arrow's format for blocks allows 64 levels.
const LEVELS_MAX: usize = 50;
/// Objects with more distinct keys than this become a map, if the average object has under a tenth of those keys.
const RARE_KEYS_MAX: usize = 256;

/// The shapes of the fields of objects, by their names.
#[derive(Default)]
pub(super) struct Shapes {
    /// For each name: the position of the field in the order of first occurrence, and its shape.
    by_name: BTreeMap<String, (usize, Shape)>,
}

impl Shapes {
    pub(super) fn entry(&mut self, name: String) -> &mut Shape {
        let position = self.by_name.len();
        let (_, shape) = self.by_name.entry(name).or_insert((position, Shape::Unknown));
        shape
    }

    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    /// The fields in the order of their names.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &Shape)> {
        self.by_name.iter().map(|(name, (_, shape))| (name, shape))
    }

    /// The fields in the order of their first occurrence.
    fn into_ordered(self) -> impl Iterator<Item = (String, Shape)> {
        let mut fields: Vec<_> = self.by_name.into_iter().collect();
        fields.sort_by_key(|(_, (position, _))| *position);
        fields.into_iter().map(|(name, (_, shape))| (name, shape))
    }

    pub(super) fn fields(&self) -> Vec<Field> {
        let mut fields: Vec<_> = self.by_name.iter().collect();
        fields.sort_by_key(|(_, (position, _))| *position);
        fields.into_iter().map(|(name, (_, shape))| Field::new(name, shape.data_type(), true)).collect()
    }
}

/// The fields of the objects seen so far, with the number of these objects and of all their values.
#[derive(Default)]
pub(super) struct Keys {
    shapes: Shapes,
    objects: u64,
    values: u64,
}

#[derive(Default)]
pub(super) enum Shape {
    #[default]
    Unknown,
    Boolean,
    /// Three flags: whether all numbers fit `i64`, whether all fit `u64`, and whether all fit `f64`.
    Number([bool; 3]),
    List(Box<Shape>),
    Object(Keys),
    /// A map, with the common shape of its values.
    Map(Box<Shape>),
    /// Strings, or values of different kinds.
    Text,
}

impl Keys {
    /// Whether there are many keys, and the average object has under a tenth of them.
    fn are_rare(&self) -> bool {
        let keys = self.shapes.len();
        keys > RARE_KEYS_MAX && 10 * self.values < self.objects * keys as u64
    }

    fn into_values(self) -> Shape {
        self.shapes.into_ordered().map(|(_, shape)| shape).fold(Shape::Unknown, Shape::merged)
    }
}

/// Whether an `f64` holds the number. A number that ends with `E9999` stands for one of Python's words, such as `NaN`.
fn is_float(number: &str) -> bool {
    number.ends_with("E9999") || Spelling::default().float(number).is_some()
}

impl Shape {
    /// Extends the shape to hold `value`. With `only_widens`, a value of another kind is ignored here, and the tasks report it later.
    pub(super) fn add(&mut self, value: &str, level: usize, only_widens: bool) {
        let first_byte = value.as_bytes().first().copied().unwrap_or_default();
        if matches!(self, Self::Unknown) {
            *self = match first_byte {
                _ if level >= LEVELS_MAX => Self::Text,
                b'"' => Self::Text,
                b't' | b'f' => Self::Boolean,
                b'[' => Self::List(Box::default()),
                b'{' => Self::Object(Keys::default()),
                _ => Self::Number([true; 3]),
            };
        }
        match (&mut *self, first_byte) {
            (Self::Boolean, b't' | b'f') => {}
            (Self::Number([fits_signed, fits_unsigned, fits_float]), b'-' | b'0'..=b'9') => {
                *fits_signed = *fits_signed && value.parse::<i64>().is_ok();
                *fits_unsigned = *fits_unsigned && value.parse::<u64>().is_ok();
                *fits_float = *fits_float && is_float(value);
            }
            (Self::List(item), b'[') => {
                let items = json::items(value).unwrap_or_default();
                for value in items.into_iter().flatten() {
                    item.add(value, level + 1, only_widens);
                }
            }
            (Self::Object(keys), b'{') => {
                keys.objects += 1;
                let Object(entries) = json::object(value).unwrap_or(Object(Vec::new()));
                for (name, value) in entries {
                    keys.values += 1;
                    let field = keys.shapes.entry(name.into_owned());
                    if let Some(value) = value {
                        field.add(value, level + 1, only_widens);
                    }
                }
                if keys.are_rare() {
                    let values = std::mem::take(keys).into_values();
                    *self = Self::Map(Box::new(values));
                }
            }
            (Self::Map(item), b'{') => {
                let Some(Object(entries)) = json::object(value) else { return };
                // A map takes two levels in Arrow: its entries, and their values.
                for value in entries.into_iter().filter_map(|(_, value)| value) {
                    item.add(value, level + 2, only_widens);
                }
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
            (Self::Number(a), Self::Number(b)) => Self::Number(std::array::from_fn(|at| a[at] && b[at])),
            (Self::List(a), Self::List(b)) => Self::List(Box::new(a.merged(*b))),
            (Self::Map(a), Self::Map(b)) => Self::Map(Box::new(a.merged(*b))),
            (Self::Map(item), Self::Object(keys)) | (Self::Object(keys), Self::Map(item)) => {
                Self::Map(Box::new(item.merged(keys.into_values())))
            }
            (Self::Object(mut a), Self::Object(b)) => {
                for (name, shape) in b.shapes.into_ordered() {
                    let earlier = a.shapes.entry(name);
                    *earlier = std::mem::take(earlier).merged(shape);
                }
                Self::Object(Keys { objects: a.objects + b.objects, values: a.values + b.values, shapes: a.shapes })
            }
            _ => Self::Text,
        }
    }

    /// The number of struct cells, including nulls, that all added values would occupy.
    pub(super) fn cells(&self) -> u64 {
        match self {
            Self::List(item) | Self::Map(item) => item.cells(),
            Self::Object(keys) => keys.shapes.iter().map(|(_, shape)| keys.objects + shape.cells()).sum(),
            _ => 0,
        }
    }

    /// Whether a value was seen for this shape and for each of its parts.
    pub(super) fn is_known(&self) -> bool {
        match self {
            Self::Unknown => false,
            Self::List(item) | Self::Map(item) => item.is_known(),
            Self::Object(Keys { shapes, .. }) => shapes.len() > 0 && shapes.iter().all(|(_, shape)| shape.is_known()),
            _ => true,
        }
    }

    pub(super) fn data_type(&self) -> DataType {
        match self {
            Self::Unknown => DataType::Null,
            Self::Boolean => DataType::Boolean,
            Self::Number([fits_signed, _, _]) if *fits_signed => DataType::Int64,
            Self::Number([_, fits_unsigned, _]) if *fits_unsigned => DataType::UInt64,
            Self::Number([_, _, fits_float]) if *fits_float => DataType::Float64,
            Self::List(item) => DataType::new_list(item.data_type(), true),
            Self::Map(item) => map_of(DataType::Utf8, item.data_type()),
            // Parquet cannot store a struct without fields.
            Self::Object(Keys { shapes, .. }) if shapes.len() > 0 => DataType::Struct(shapes.fields().into()),
            _ => DataType::Utf8,
        }
    }
}
