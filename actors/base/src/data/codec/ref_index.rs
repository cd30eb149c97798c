//! The encoded form of a reference or an out-of-band buffer within a value.

use std::fmt;

use bytes::Bytes;
use serde::{
    de::{self, Visitor},
    Deserialize, Deserializer, Serialize, Serializer,
};

use super::{context, AnyRef};

/// The MessagePack extension types. An index is an extension, because an untagged enum would mistake a plain number for another variant.
pub(super) const REFERENCE: i8 = b'R' as i8;
pub(super) const BUFFER: i8 = b'B' as i8;

/// An index from [`encode_ref`](super::encode_ref), as a MessagePack extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefIndex(pub u32);

/// The index of an out-of-band buffer, as a MessagePack extension.
pub(crate) struct BufferIndex(pub(crate) u32);

impl BufferIndex {
    /// Reads the content of the extension, which serde presents as a newtype.
    pub(crate) fn from_newtype<'de, D: Deserializer<'de>>(content: D) -> Result<Self, D::Error> {
        index_of(BUFFER, content).map(Self)
    }
}

/// Either kind of index, for a reader that does not know the type of the value.
#[derive(Debug)]
pub enum Indexed {
    Buffer(Bytes),
    Reference(AnyRef),
}

impl Indexed {
    /// Reads the content of an extension, which serde presents as a newtype.
    ///
    /// # Errors
    /// If the extension is no index, or the value that is being decoded lacks its target.
    pub fn from_newtype<'de, D: Deserializer<'de>>(content: D) -> Result<Self, D::Error> {
        let (kind, IndexBytes(index)) = <(i8, IndexBytes)>::deserialize(content)?;
        let target = match kind {
            BUFFER => context::buffer(index).map(Self::Buffer),
            REFERENCE => context::find_ref(index).map(Self::Reference),
            _ => None,
        };
        target.ok_or_else(|| de::Error::custom("a MessagePack extension refers to no buffer or object"))
    }
}

impl Serialize for BufferIndex {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct(rmp_serde::MSGPACK_EXT_STRUCT_NAME, &(BUFFER, IndexBytes(self.0)))
    }
}

fn index_of<'de, D: Deserializer<'de>>(expected: i8, content: D) -> Result<u32, D::Error> {
    let (found, IndexBytes(index)) = <(i8, IndexBytes)>::deserialize(content)?;
    if found != expected {
        return Err(de::Error::custom("a MessagePack extension has another type"));
    }
    Ok(index)
}

/// The data of the extension.
struct IndexBytes(u32);

impl Serialize for RefIndex {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct(rmp_serde::MSGPACK_EXT_STRUCT_NAME, &(REFERENCE, IndexBytes(self.0)))
    }
}

impl Serialize for IndexBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0.to_le_bytes())
    }
}

struct IndexVisitor;

impl<'de> Visitor<'de> for IndexVisitor {
    type Value = u32;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a reference")
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<u32, D::Error> {
        index_of(REFERENCE, deserializer)
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<u32, E> {
        bytes.try_into().map(u32::from_le_bytes).map_err(|_| E::invalid_length(bytes.len(), &self))
    }
}

impl<'de> Deserialize<'de> for RefIndex {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_newtype_struct(rmp_serde::MSGPACK_EXT_STRUCT_NAME, IndexVisitor).map(Self)
    }
}

impl<'de> Deserialize<'de> for IndexBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(IndexVisitor).map(Self)
    }
}
