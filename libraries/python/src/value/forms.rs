//! The other forms of a value. Python does not know the Rust type of a result, so some values have several forms.
//!
//! | a map with the one key | has |
//! |---|---|
//! | [`FRAME`] | a data frame as an Arrow stream and as an array; each can be missing |
//! | [`BOOLEANS`] | truth values as an array of bytes |
//! | [`TORCH`] | a tensor of PyTorch: the name of its element type, its shape and its bytes |
//!
//! If a value does not decode as it is, [`convert`] tries its other forms.

use std::any::type_name;

use actinic::library::{
    codec::{self, CodecError},
    sentence,
};
use serde::de::DeserializeOwned;

use super::{Tree, Value};
use crate::{Error, Result};

pub(super) const FRAME: &str = "\0frame";
const BOOLEANS: &str = "\0booleans";
const TORCH: &str = "\0torch";

/// The Rust types of an array's elements. The type code of an array is an index into this list.
const ELEMENT_TYPES: [&str; 12] = ["f32", "f64", "i8", "i16", "i32", "i64", "u8", "u16", "u32", "u64", "f16", "bf16"];
/// The same types in PyTorch.
const TORCH_TYPES: [&str; 12] = [
    "float32", "float64", "int8", "int16", "int32", "int64", "uint8", "uint16", "uint32", "uint64", "float16",
    "bfloat16",
];

/// The forms that a value can take for its Rust type, in the order in which they are tried.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    FramesAsArrays,
    FramesAsArrow,
    ArraysAsLists,
    /// Arrays as lists, and integer keys as texts.
    Json,
    /// Arrays as lists, with 0 and 1 for truth values.
    Numbers,
}

impl Form {
    fn has_lists(self) -> bool {
        matches!(self, Self::ArraysAsLists | Self::Json | Self::Numbers)
    }

    /// Converts the key of a map into this form. `None` if two keys could collide, because the map has both integer and text keys.
    fn key(self, key: &Value, has_text_keys: bool) -> Option<Value> {
        let text = match key.0 {
            Tree::Unsigned(number) if self == Self::Json => number.to_string(),
            Tree::Signed(number) if self == Self::Json => number.to_string(),
            _ => return Some(key.clone()),
        };
        if has_text_keys {
            return None;
        }
        Some(Value(Tree::Text(text)))
    }
}

impl Value {
    /// The Arrow stream and the array of a data frame.
    fn as_frame(&self) -> Option<(&Self, &Self)> {
        let Tree::List(forms) = &self.as_marked(FRAME)?.0 else { return None };
        let [stream, array] = &forms[..] else { return None };
        Some((stream, array))
    }

    /// The name of the element type, the shape and the bytes of a tensor of PyTorch.
    fn as_torch(&self) -> Option<(&str, &Self, &Self)> {
        let Tree::List(parts) = &self.as_marked(TORCH)?.0 else { return None };
        let [Self(Tree::Text(name)), shape, bytes] = &parts[..] else { return None };
        Some((name, shape, bytes))
    }

    /// A tensor of PyTorch as an array. `None` if Rust lacks its element type or its layout.
    fn torch_as_array(&self) -> Option<Self> {
        let (name, shape, bytes) = self.as_torch()?;
        let stored_as = if name == "bool" { "uint8" } else { name };
        let code = TORCH_TYPES.iter().position(|known| *known == stored_as)?;
        let array = Self(Tree::List(vec![Self(Tree::Unsigned(code as u64)), shape.clone(), bytes.clone()]));
        Some(if name == "bool" { Self::marked(BOOLEANS, array) } else { array })
    }

    /// The type code, the shape and the bytes of an array.
    fn as_array(&self) -> Option<(usize, Vec<usize>, &[u8])> {
        let Tree::List(items) = &self.0 else { return None };
        let [code, shape, bytes] = &items[..] else { return None };
        let Tree::Unsigned(code) = code.0 else { return None };
        if code >= ELEMENT_TYPES.len() as u64 {
            return None;
        }
        let Tree::List(shape) = &shape.0 else { return None };
        let Tree::Bytes(bytes) = &bytes.0 else { return None };
        let extents = shape.iter().map(Self::as_extent).collect::<Option<_>>()?;
        Some((code as usize, extents, bytes))
    }

    /// The length of one axis of an array.
    fn as_extent(&self) -> Option<usize> {
        let Tree::Unsigned(extent) = self.0 else { return None };
        usize::try_from(extent).ok()
    }

    /// A copy of the value in another form. `None` if a part of it lacks that form.
    fn in_form(&self, form: Form) -> Option<Self> {
        if let Some((stream, array)) = self.as_frame() {
            // A frame has no form with lists, since lists would lose the names of its columns.
            if form.has_lists() {
                return None;
            }
            let chosen = if form == Form::FramesAsArrays { array } else { stream };
            if chosen.0 == Tree::None {
                return None;
            }
            return chosen.in_form(form);
        }
        if let Some(array) = self.torch_as_array() {
            return array.in_form(form);
        }
        if let Some(array) = self.as_marked(BOOLEANS) {
            let numbers = array.in_form(form)?;
            if matches!(form, Form::ArraysAsLists | Form::Json) {
                return Some(numbers.into_booleans());
            }
            return Some(numbers);
        }
        if let Some((code, shape, bytes)) = self.as_array()
            && form.has_lists()
        {
            return nested_lists(code, &shape, bytes);
        }
        match &self.0 {
            Tree::List(items) => {
                let converted = items.iter().map(|item| item.in_form(form)).collect::<Option<_>>()?;
                Some(Self(Tree::List(converted)))
            }
            Tree::Map(entries) => {
                let has_text_keys = entries.iter().any(|(key, _)| matches!(key.0, Tree::Text(_)));
                let mut converted = Vec::with_capacity(entries.len());
                for (key, item) in entries {
                    let key = form.key(key, has_text_keys)?;
                    let item = item.in_form(form)?;
                    converted.push((key, item));
                }
                Some(Self(Tree::Map(converted)))
            }
            other => Some(Self(other.clone())),
        }
    }

    fn into_booleans(self) -> Self {
        Self(match self.0 {
            Tree::List(items) => Tree::List(items.into_iter().map(Self::into_booleans).collect()),
            number => Tree::Bool(number != Tree::Unsigned(0)),
        })
    }

    /// Describes the kind of this value in Python's terms, and the type that Rust needs for it.
    fn describe(&self) -> String {
        if let Some((stream, _)) = self.as_frame() {
            let needs =
                if stream.0 == Tree::None { "the package pyarrow and a `RecordBatch`" } else { "a `RecordBatch`" };
            return format!("a data frame, which needs {needs}, or `.to_dict()`");
        }
        if let Some((name, ..)) = self.as_torch() {
            return match self.torch_as_array() {
                Some(array) => array.describe(),
                None if name == "saved" => "a sparse or quantised tensor, which needs a `Value`".to_owned(),
                None => format!("a tensor of {name}, which needs a `Value`"),
            };
        }
        let array = self.as_marked(BOOLEANS).unwrap_or(self);
        if let Some((code, shape, _)) = array.as_array() {
            return format!(
                "an array of the shape {shape:?}, which needs a `Tensor<{}>` or `.tolist()`",
                ELEMENT_TYPES[code]
            );
        }
        match &self.0 {
            Tree::None => "`None`".to_owned(),
            Tree::Bool(_) => "a `bool`".to_owned(),
            Tree::Unsigned(_) | Tree::Signed(_) => "an `int`".to_owned(),
            Tree::Float(_) => "a `float`".to_owned(),
            Tree::Text(_) => "a `str`".to_owned(),
            Tree::Bytes(_) => "`bytes`".to_owned(),
            Tree::Object(_) | Tree::Kept(_) => "a reference".to_owned(),
            Tree::Map(entries) => format!("a `dict` of {} entries", entries.len()),
            Tree::List(items) => match &items[..] {
                [first, ..] => format!("a `list` of {} items that begins with {}", items.len(), first.describe()),
                [] => "an empty `list`".to_owned(),
            },
        }
    }
}

/// The numbers of an array as nested lists. `code` is an index into `ELEMENT_TYPES`. `None` for 16-bit floats.
fn nested_lists(code: usize, shape: &[usize], bytes: &[u8]) -> Option<Value> {
    fn integer(number: impl Into<i64>) -> Tree {
        let number = number.into();
        u64::try_from(number).map_or(Tree::Signed(number), Tree::Unsigned)
    }

    fn exact<const N: usize>(bytes: &[u8]) -> Option<[u8; N]> {
        bytes.try_into().ok()
    }
    if let [rows, inner @ ..] = shape {
        if *rows == 0 {
            return Some(Value(Tree::List(Vec::new())));
        }
        let row_bytes = bytes.len() / rows;
        let mut converted = Vec::new();
        for index in 0..*rows {
            let start = index * row_bytes;
            let row = nested_lists(code, inner, &bytes[start..start + row_bytes])?;
            converted.push(row);
        }
        return Some(Value(Tree::List(converted)));
    }
    let number = match code {
        0 => exact(bytes).map(f32::from_ne_bytes).map(f64::from).map(Tree::Float),
        1 => exact(bytes).map(f64::from_ne_bytes).map(Tree::Float),
        2 => exact(bytes).map(i8::from_ne_bytes).map(integer),
        3 => exact(bytes).map(i16::from_ne_bytes).map(integer),
        4 => exact(bytes).map(i32::from_ne_bytes).map(integer),
        5 => exact(bytes).map(i64::from_ne_bytes).map(integer),
        6 => exact(bytes).map(u8::from_ne_bytes).map(integer),
        7 => exact(bytes).map(u16::from_ne_bytes).map(integer),
        8 => exact(bytes).map(u32::from_ne_bytes).map(integer),
        9 => exact(bytes).map(u64::from_ne_bytes).map(Tree::Unsigned),
        _ => None,
    };
    number.map(Value)
}

/// Tries to decode the other forms of `value`, after its original form has failed to decode with `error`.
pub(crate) fn convert<T: DeserializeOwned + 'static>(
    what: impl Fn() -> String,
    value: Value,
    error: &CodecError,
) -> Result<T> {
    for form in [Form::FramesAsArrays, Form::FramesAsArrow, Form::ArraysAsLists, Form::Json, Form::Numbers] {
        let Some(other) = value.in_form(form) else { continue };
        if other == value {
            continue;
        }
        let Ok(encoded) = codec::encode(&(other,)) else { continue };
        if let Ok((decoded,)) = codec::decode::<(T,)>(&encoded.into()) {
            return Ok(decoded);
        }
    }
    let reason =
        format!("Rust expects {}, and Python gave {} ({})", type_name::<T>(), value.describe(), sentence(error));
    Err(Error::Value { what: what(), reason })
}
