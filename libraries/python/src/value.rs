//! `Value`: an argument or a result without its Rust type, since the methods of an actor have no type parameters.
//!
//! Invariant: a `Value` has the same encoded form as its content. So it can stand anywhere in another value, and shares the memory
//! of its tensors.
//!
//! Python does not know the Rust type of a result. So a data frame is a map with the key [`FRAME`] and two forms, each of which can be
//! missing: an Arrow stream, and an array. An array of truth values is a map with the key [`BOOLEANS`] and an array of bytes. If a value
//! does not decode as it is, [`convert`] tries its other forms.

use std::{any::type_name, fmt};

use actinic::{
    library::{
        codec::{self, CodecError, Encoded, Parts},
        sentence,
    },
    Bytes,
};
use serde::{de, de::DeserializeOwned, forward_to_deserialize_any, Deserialize, Deserializer, Serialize, Serializer};

use crate::{Error, Result};

const FRAME: &str = "\0frame";
const BOOLEANS: &str = "\0booleans";

/// The Rust types of an array's elements. The type code of an array is an index into this list.
const ELEMENT_TYPES: [&str; 12] = ["f32", "f64", "i8", "i16", "i32", "i64", "u8", "u16", "u32", "u64", "f16", "bf16"];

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

/// Any [value](crate#values) that passes between Rust and Python. It can be a part of the arguments of another call.
///
/// ```
/// use actinic_python::Value;
///
/// let value = Value::of(("cat", 0.9))?;
/// let (label, score): (String, f64) = value.clone().decode()?;
/// assert_eq!(label, "cat");
/// assert_eq!(score, 0.9);
/// assert!(value.decode::<u32>().is_err());
/// # Ok::<(), actinic_python::Error>(())
/// ```
///
/// Its maps keep the order of their keys, unlike those of `serde_json::Value`. So it suits a JSON request whose keys are the ordered
/// inputs of a model. With the feature `schemars`, it can be the request of a route of `actinic-serve`.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Value(Tree);

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(untagged)]
enum Tree {
    #[default]
    None,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(String),
    Bytes(Bytes),
    List(Vec<Value>),
    #[serde(serialize_with = "serialize_entries")]
    Map(Vec<(Value, Value)>),
}

fn serialize_entries<S: Serializer>(entries: &[(Value, Value)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(entries.iter().map(|(key, value)| (key, value)))
}

impl Value {
    /// Converts a Rust value.
    ///
    /// # Errors
    /// [`Error::Value`] if it cannot be encoded, or contains an object reference.
    pub fn of<T: Serialize + 'static>(value: T) -> Result<Self> {
        let what = || format!("a value of the type {}", type_name::<T>());
        // The value is wrapped in a tuple, since the codec has another form for a bare text or vector.
        let encoded = encode(&(value,), what)?;
        let parts = Parts::from(encoded);
        let (value,) = codec::decode(&parts).map_err(|error| Error::value(what(), &error))?;
        Ok(value)
    }

    /// Converts this value into a Rust value.
    ///
    /// # Errors
    /// [`Error::Value`] if it does not fit `T`.
    pub fn decode<T: DeserializeOwned + 'static>(self) -> Result<T> {
        let what = || "a value".to_owned();
        // The value is wrapped in a tuple, as in `Value::of`.
        let tuple = (self,);
        let encoded = encode(&tuple, what)?;
        let parts = Parts::from(encoded);
        let (untyped,) = tuple;
        match codec::decode(&parts) {
            Ok((value,)) => Ok(value),
            Err(error) => convert(what, untyped, &error),
        }
    }

    /// A data frame for Python: a `pandas.DataFrame`, or a `pyarrow.Table` without pandas. It needs the feature `arrow`.
    ///
    /// An integer column that has a null becomes a float column, unless floats would round its values. For the batches of a dataset, use
    /// `Dataset::map_python` of `actinic-data`, which gives all batches the same types.
    ///
    /// A `RecordBatch` without this conversion arrives as the bytes of an Arrow stream.
    ///
    /// # Errors
    /// [`Error::Value`] if it cannot be encoded.
    #[cfg(feature = "arrow")]
    pub fn frame(batch: actinic::data::RecordBatch) -> Result<Self> {
        // The frame has an Arrow stream, and no array.
        let forms = (batch, ());
        Self::of(std::collections::BTreeMap::from([(FRAME, forms)]))
    }

    /// The Arrow stream and the array of a data frame.
    fn as_frame(&self) -> Option<(&Self, &Self)> {
        let Tree::Map(entries) = &self.0 else { return None };
        let [(Self(Tree::Text(key)), Self(Tree::List(forms)))] = &entries[..] else { return None };
        let [stream, array] = &forms[..] else { return None };
        if key == FRAME {
            Some((stream, array))
        } else {
            None
        }
    }

    /// The bytes of an array of truth values, as an array.
    fn as_booleans(&self) -> Option<&Self> {
        let Tree::Map(entries) = &self.0 else { return None };
        let [(Self(Tree::Text(key)), array)] = &entries[..] else { return None };
        if key == BOOLEANS {
            Some(array)
        } else {
            None
        }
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
        if let Some(array) = self.as_booleans() {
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
        let array = self.as_booleans().unwrap_or(self);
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

pub(crate) fn encode<T: Serialize + 'static>(value: &T, what: impl Fn() -> String) -> Result<Encoded> {
    let encoded = codec::encode(value).map_err(|error| Error::value(what(), &error))?;
    if !encoded.refs.is_empty() {
        let reason = "Python cannot use object references or handles; pass the values".to_owned();
        return Err(Error::Value { what: what(), reason });
    }
    Ok(encoded)
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TreeVisitor).map(Self)
    }
}

/// Any value of JSON.
#[cfg(feature = "schemars")]
impl schemars::JsonSchema for Value {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "AnyValue".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        true.into()
    }
}

struct TreeVisitor;

impl<'de> de::Visitor<'de> for TreeVisitor {
    type Value = Tree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value for Python")
    }

    fn visit_unit<E>(self) -> Result<Tree, E> {
        Ok(Tree::None)
    }

    fn visit_none<E>(self) -> Result<Tree, E> {
        Ok(Tree::None)
    }

    fn visit_some<D: Deserializer<'de>>(self, content: D) -> Result<Tree, D::Error> {
        content.deserialize_any(self)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Tree, E> {
        Ok(Tree::Bool(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Tree, E> {
        Ok(Tree::Unsigned(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Tree, E> {
        Ok(u64::try_from(value).map_or(Tree::Signed(value), Tree::Unsigned))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Tree, E> {
        Ok(Tree::Float(value))
    }

    fn visit_str<E>(self, text: &str) -> Result<Tree, E> {
        Ok(Tree::Text(text.to_owned()))
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Tree, E> {
        Ok(Tree::Bytes(Bytes::copy_from_slice(bytes)))
    }

    /// The codec presents an out-of-band buffer as a newtype.
    fn visit_newtype_struct<D: Deserializer<'de>>(self, content: D) -> Result<Tree, D::Error> {
        Bytes::deserialize(Newtype(content)).map(Tree::Bytes)
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, items: A) -> Result<Tree, A::Error> {
        Vec::deserialize(de::value::SeqAccessDeserializer::new(items)).map(Tree::List)
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<Tree, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(Tree::Map(entries))
    }
}

/// Wraps the deserializer of a newtype's content, so that a visitor sees the newtype again.
struct Newtype<D>(D);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Newtype<D> {
    type Error = D::Error;

    fn deserialize_any<V: de::Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        visitor.visit_newtype_struct(self.0)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}
