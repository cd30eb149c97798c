//! `ShortBytes`: immutable bytes that need no allocation if they are few.
//!
//! A table with such keys compares them without following a pointer.

use std::ops::Deref;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

const INLINE_BYTES_MAX: usize = 32;

/// It is encoded like [`Bytes`], and hashed like a slice.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ShortBytes(SmallVec<[u8; INLINE_BYTES_MAX]>);

impl Clone for ShortBytes {
    // `SmallVec::clone` copies byte by byte.
    #[inline]
    fn clone(&self) -> Self {
        self[..].into()
    }
}

impl From<&[u8]> for ShortBytes {
    #[inline]
    fn from(slice: &[u8]) -> Self {
        Self(SmallVec::from_slice(slice))
    }
}

impl Deref for ShortBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Serialize for ShortBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for ShortBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Bytes::deserialize(deserializer).map(|bytes| bytes[..].into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_length_is_encoded_like_bytes() {
        for len in 0..2 * INLINE_BYTES_MAX as u8 {
            let bytes: Bytes = (0..len).collect();
            let encoded = rmp_serde::to_vec(&ShortBytes::from(&bytes[..])).unwrap();
            assert_eq!(encoded, rmp_serde::to_vec(&bytes).unwrap());
            assert_eq!(*rmp_serde::from_slice::<ShortBytes>(&encoded).unwrap(), *bytes);
        }
    }
}
