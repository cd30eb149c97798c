//! The encoded form of a buffer within the MessagePack part: the bytes of a small buffer, or the index of an out-of-band buffer.

use std::fmt;

use serde::{de, Deserialize, Deserializer, Serialize, Serializer};

use super::codec::{context, BufferIndex};

/// The maximum size of a buffer within the MessagePack part. A separate buffer costs an allocation and padding.
pub(super) const INLINE_BYTES_MAX: usize = 256;

/// The maximum capacity that is reserved for a sequence in advance.
const RESERVED_BYTES_MAX: usize = 4096;

/// Writes `bytes`, or the index of the out-of-band buffer that `shared` creates from them.
pub(super) fn serialize<S: Serializer>(
    serializer: S,
    bytes: &[u8],
    shared: impl FnOnce() -> bytes::Bytes,
) -> Result<S::Ok, S::Error> {
    if bytes.len() > INLINE_BYTES_MAX
        && let Some(index) = context::push_buffer(shared)
    {
        return BufferIndex(index).serialize(serializer);
    }
    serializer.serialize_bytes(bytes)
}

/// A decoded buffer: a view of the out-of-band buffer, or a copy of inline bytes.
pub(super) struct Payload(pub(super) bytes::Bytes);

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(PayloadVisitor)
    }
}

/// Accepts all forms of a buffer. Formats without a type for bytes write a buffer as a sequence of numbers.
pub(super) struct PayloadVisitor;

impl<'de> de::Visitor<'de> for PayloadVisitor {
    type Value = Payload;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes or the index of an out-of-band buffer")
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, content: D) -> Result<Payload, D::Error> {
        let BufferIndex(index) = BufferIndex::from_newtype(content)?;
        match context::buffer(index) {
            Some(buffer) => Ok(Payload(buffer)),
            None => Err(de::Error::custom(format_args!("the out-of-band buffer {index} is missing"))),
        }
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Payload, E> {
        Ok(Payload(bytes::Bytes::copy_from_slice(bytes)))
    }

    fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Payload, E> {
        Ok(Payload(bytes.into()))
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut numbers: A) -> Result<Payload, A::Error> {
        // The claimed length is not trusted: the buffer grows with its content.
        let claimed_len = numbers.size_hint().unwrap_or(0);
        let mut bytes = Vec::with_capacity(claimed_len.min(RESERVED_BYTES_MAX));
        while let Some(byte) = numbers.next_element::<u8>()? {
            bytes.push(byte);
        }
        Ok(Payload(bytes.into()))
    }
}
