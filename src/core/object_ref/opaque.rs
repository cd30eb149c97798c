//! `Opaque`: an encoded value nested in another value, for components that pass on values of any type.

use actinic_actors::data::codec::{self, Parts, RefIndex};
use serde::{de, de::DeserializeOwned, ser, Deserialize, Deserializer, Serialize, Serializer};

use crate::{data::Bytes, error::TaskError, object_ref::codec_error};

/// An encoded value with its buffers and references. Without references it can also be stored.
#[derive(Clone)]
pub struct Opaque(pub(crate) Parts);

impl Opaque {
    /// Encodes a value. This runs user code.
    pub(crate) fn of<T: Serialize + 'static>(value: &T) -> Result<Self, TaskError> {
        let encoded = codec::encode(value).map_err(|error| codec_error::<T>(&error))?;
        Ok(Self(encoded.into()))
    }

    /// Decodes the value. This runs user code.
    pub(crate) fn decode<T: DeserializeOwned + 'static>(&self) -> Result<T, TaskError> {
        codec::decode(&self.0).map_err(|error| codec_error::<T>(&error))
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.0.meta.len() + self.0.buffers.iter().map(bytes::Bytes::len).sum::<usize>()
    }
}

impl Serialize for Opaque {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let buffers: Vec<Bytes> = self.0.buffers.iter().cloned().map(Bytes::from).collect();
        let indices: Option<Vec<RefIndex>> =
            self.0.refs.iter().map(|inner| codec::encode_ref(inner.clone()).map(RefIndex)).collect();
        let indices =
            indices.ok_or_else(|| ser::Error::custom("references, handles and Local values cannot be stored"))?;
        (&self.0.meta, buffers, indices).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Opaque {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (meta, buffers, indices): (bytes::Bytes, Vec<Bytes>, Vec<RefIndex>) =
            Deserialize::deserialize(deserializer)?;
        let refs: Option<Vec<_>> = indices.into_iter().map(|RefIndex(index)| codec::decode_ref(index)).collect();
        let refs = refs.ok_or_else(|| de::Error::custom("the value refers to a missing reference"))?;
        Ok(Self(Parts { meta, buffers: buffers.into_iter().map(Into::into).collect(), refs: refs.into() }))
    }
}
