//! `ShortBytes`: immutable bytes that need no allocation if they are few.
//!
//! A table with such keys compares them without following a pointer. A clone never allocates, unlike that of a `SmallVec`.

use std::{
    hash::{Hash, Hasher},
    ops::Deref,
    sync::Arc,
};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// With the tag and the length, a value has 32 bytes.
const INLINE_BYTES_MAX: usize = 30;

/// It is encoded like [`Bytes`], and hashed like a slice.
#[derive(Clone, Eq)]
pub(super) enum ShortBytes {
    Inline { len: u8, bytes: [u8; INLINE_BYTES_MAX] },
    Shared(Arc<[u8]>),
}

impl From<&[u8]> for ShortBytes {
    #[inline]
    fn from(slice: &[u8]) -> Self {
        let mut bytes = [0; INLINE_BYTES_MAX];
        let Some(used) = bytes.get_mut(..slice.len()) else { return Self::Shared(slice.into()) };
        used.copy_from_slice(slice);
        Self::Inline { len: slice.len() as u8, bytes }
    }
}

impl Deref for ShortBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Self::Shared(bytes) => bytes,
        }
    }
}

impl PartialEq for ShortBytes {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Hash for ShortBytes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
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
