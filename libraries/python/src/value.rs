//! `Value`: an argument or a result without its Rust type, since the methods of an actor have no type parameters.
//!
//! Invariant: a `Value` has the same encoded form as its content. So it can stand anywhere in another value, and shares the memory
//! of its tensors.

mod forms;

use std::{any::type_name, fmt};

use actinic::{
    library::codec::{self, Encoded, Extension, Parts},
    Bytes, ObjectRef,
};
use serde::{de, de::DeserializeOwned, Deserialize, Deserializer, Serialize, Serializer};

pub(crate) use self::forms::convert;
use crate::{
    kept::{Kept, KEPT},
    Error, Result,
};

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
/// Its maps keep the order of their keys. So it suits a JSON request whose keys are the ordered inputs of a model.
/// With the feature `schemars`, it can be the request of a route of `actinic-serve`.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Value(pub(crate) Tree);

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum Tree {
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
    /// An argument that Python gets as its value.
    Object(ObjectRef<Value>),
    #[serde(serialize_with = "serialize_kept")]
    Kept(Box<Kept>),
}

fn serialize_kept<S: Serializer>(kept: &Kept, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map([(KEPT, kept)])
}

fn serialize_entries<S: Serializer>(entries: &[(Value, Value)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(entries.iter().map(|(key, value)| (key, value)))
}

impl Value {
    /// Converts a Rust value.
    ///
    /// # Errors
    /// [`Error::Value`] if it cannot be encoded, or contains a handle or a reference other than an `ObjectRef<Value>`.
    pub fn of<T: Serialize + 'static>(value: T) -> Result<Self> {
        let what = || format!("a value of the type {}", type_name::<T>());
        // The value is wrapped in a tuple, since the codec has another form for a bare text or vector.
        let encoded = encode(&(value,), what)?;
        let parts = Parts::from(encoded);
        let (value,) = decode_untyped(&parts, what)?;
        Ok(value)
    }

    /// Converts this value into a Rust value. Tensors [on a device](crate::PythonActorHandle::call_on_device) are fetched, which blocks.
    ///
    /// # Errors
    /// [`Error::Value`] if it does not fit `T`, or its tensors are lost.
    pub fn decode<T: DeserializeOwned + 'static>(self) -> Result<T> {
        let what = || "a value".to_owned();
        // The value is wrapped in a tuple, as in `Value::of`.
        let tuple = (self,);
        let encoded = encode(&tuple, what)?;
        let (untyped,) = tuple;
        if !encoded.refs.is_empty() {
            return untyped.fetched()?.decode();
        }
        let parts = Parts::from(encoded);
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
        Self::of(std::collections::BTreeMap::from([(forms::FRAME, forms)]))
    }

    /// A map with one key, which stands for a kind of value that MessagePack lacks.
    pub(crate) fn marked(key: &str, content: Self) -> Self {
        Self(Tree::Map(vec![(Self(Tree::Text(key.to_owned())), content)]))
    }

    /// The inverse of [`Value::marked`].
    pub(crate) fn as_marked(&self, key: &str) -> Option<&Self> {
        let Tree::Map(entries) = &self.0 else { return None };
        let [(Self(Tree::Text(found)), content)] = &entries[..] else { return None };
        (found == key).then_some(content)
    }

    /// Calls `replace` for each part, from the outside in. A part that it replaces is not entered.
    pub(crate) fn replace_parts(&mut self, replace: &mut dyn FnMut(&Self) -> Result<Option<Self>>) -> Result<()> {
        if let Some(replacement) = replace(self)? {
            *self = replacement;
            return Ok(());
        }
        match &mut self.0 {
            Tree::List(items) => items.iter_mut().try_for_each(|item| item.replace_parts(replace)),
            Tree::Map(entries) => entries.iter_mut().try_for_each(|(key, item)| {
                key.replace_parts(replace)?;
                item.replace_parts(replace)
            }),
            _ => Ok(()),
        }
    }
}

pub(crate) fn encode<T: Serialize + 'static>(value: &T, what: impl Fn() -> String) -> Result<Encoded> {
    codec::encode(value).map_err(|error| Error::value(what(), &error))
}

/// Decodes a `Value`, or a tuple of them.
pub(crate) fn decode_untyped<T: DeserializeOwned + 'static>(parts: &Parts, what: impl Fn() -> String) -> Result<T> {
    codec::decode(parts).map_err(|error| {
        if parts.refs.is_empty() {
            return Error::value(what(), &error);
        }
        let reason = "Python cannot use handles, or object references other than `ObjectRef<Value>`; pass the values";
        Error::Value { what: what(), reason: reason.to_owned() }
    })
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

    fn visit_newtype_struct<D: Deserializer<'de>>(self, content: D) -> Result<Tree, D::Error> {
        Ok(match Extension::from_newtype(content)? {
            Extension::Buffer(bytes) => Tree::Bytes(bytes),
            Extension::Object(object) => Tree::Object(object),
        })
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, items: A) -> Result<Tree, A::Error> {
        Vec::deserialize(de::value::SeqAccessDeserializer::new(items)).map(Tree::List)
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<Tree, A::Error> {
        let mut entries = Vec::new();
        while let Some(key) = map.next_key::<Value>()? {
            if entries.is_empty() && matches!(&key.0, Tree::Text(text) if text == KEPT) {
                return map.next_value().map(Tree::Kept);
            }
            entries.push((key, map.next_value()?));
        }
        Ok(Tree::Map(entries))
    }
}
