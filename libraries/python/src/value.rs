//! `Value`: an argument or a result without its Rust type, since the methods of an actor have no type parameters.
//!
//! Invariant: a `Value` has the same encoded form as its content. So it can stand anywhere in another value, and shares the memory
//! of its tensors.

use std::{any::type_name, fmt};

use actinic::Bytes;
use actinic_actors::data::codec::{self, Encoded, Parts};
use serde::{de, de::DeserializeOwned, forward_to_deserialize_any, Deserialize, Deserializer, Serialize, Serializer};

use crate::{Error, Result};

/// Any [value](crate#values) that passes between Rust and Python. It can be a part of the arguments of another call.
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
        // In a tuple, since the codec has another form for a single text or vector.
        let parts = Parts::from(encode(&(value,), what)?);
        codec::decode(&parts).map(|(value,)| value).map_err(|error| Error::value(what(), &error))
    }

    /// Converts it into a Rust value.
    ///
    /// # Errors
    /// [`Error::Value`] if it does not fit `T`.
    pub fn decode<T: DeserializeOwned + 'static>(self) -> Result<T> {
        let what = || "a value".to_owned();
        let tuple = (self,);
        let parts = Parts::from(encode(&tuple, what)?);
        codec::decode(&parts).map(|(value,)| value).map_err(|error| mismatch::<T>(what(), &tuple.0, &error))
    }

    /// Its kind in the words of Python, and what Rust needs for it.
    fn describe(&self) -> String {
        const ELEMENTS: [&str; 12] =
            ["f32", "f64", "i8", "i16", "i32", "i64", "u8", "u16", "u32", "u64", "f16", "bf16"];
        let extent = |extent: &Self| if let Tree::Unsigned(extent) = extent.0 { extent } else { 0 };
        match &self.0 {
            Tree::None => "`None`".to_owned(),
            Tree::Bool(_) => "a `bool`".to_owned(),
            Tree::Unsigned(_) | Tree::Signed(_) => "an `int`".to_owned(),
            Tree::Float(_) => "a `float`".to_owned(),
            Tree::Text(_) => "a `str`".to_owned(),
            Tree::Bytes(_) => "`bytes`".to_owned(),
            Tree::Map(entries) => format!("a `dict` of {} entries", entries.len()),
            Tree::List(items) => match &items[..] {
                [Self(Tree::Unsigned(code @ 0..12)), Self(Tree::List(shape)), Self(Tree::Bytes(_))] => format!(
                    "an array of the shape {:?}, which needs a `Tensor<{}>` or `.tolist()`",
                    shape.iter().map(extent).collect::<Vec<_>>(),
                    ELEMENTS[*code as usize]
                ),
                [first, ..] => format!("a `list` of {} items that begins with {}", items.len(), first.describe()),
                [] => "an empty `list`".to_owned(),
            },
        }
    }
}

/// The error for a value that is no `T`.
pub(crate) fn mismatch<T>(what: String, value: &Value, error: &(dyn std::error::Error + 'static)) -> Error {
    let cause = actinic_actors::error::sentence(error);
    Error::Value {
        what,
        reason: format!("Rust expects {}, and Python gave {} ({cause})", type_name::<T>(), value.describe()),
    }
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
        std::iter::from_fn(|| map.next_entry().transpose()).collect::<Result<_, _>>().map(Tree::Map)
    }
}

/// Presents the content of a newtype as that newtype again.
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
