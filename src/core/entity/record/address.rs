//! The address of an entity.

use std::{cell::Cell, fmt};

use actinic_actors::error::{TaskError, TaskErrorKind};
use actinic_gcs::ActorId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_128, xxh3_64};

use super::{key_text, rows::PARTITIONS, wire::to_stored_key};

/// The maximum size of an encoded key.
const KEY_BYTES_MAX: usize = 512;
/// The size of the length that precedes the encoded key.
const KEY_LEN_BYTES: usize = size_of::<u16>();

/// The class and the key of an entity, as [stored](super::rows).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Address(Bytes);

thread_local! {
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl Address {
    /// Builds the address of an entity of `class`. `append_key` appends the encoded key.
    #[inline]
    pub(crate) fn new(
        class: &str,
        append_key: impl FnOnce(&mut Vec<u8>) -> Result<(), TaskError>,
    ) -> Result<Self, TaskError> {
        // The buffer is taken instead of borrowed, since the encoding of a key can create another address.
        let mut bytes = BUFFER.try_with(Cell::take).unwrap_or_default();
        bytes.clear();
        bytes.push(class.len() as u8);
        bytes.extend_from_slice(class.as_bytes());
        bytes.extend_from_slice(&[0; KEY_LEN_BYTES]);
        let key_start = bytes.len();
        append_key(&mut bytes)?;
        let key_len = bytes.len() - key_start;
        if key_len > KEY_BYTES_MAX {
            let what = format!("the encoded key of a {class} has {key_len} bytes");
            return Err(TaskErrorKind::LimitExceeded { what, limit: KEY_BYTES_MAX }.into());
        }
        let len_field = &mut bytes[key_start - KEY_LEN_BYTES..key_start];
        len_field.copy_from_slice(&(key_len as u16).to_be_bytes());
        let address = Self::from_bytes(&bytes);
        let _ = BUFFER.try_with(|buffer| buffer.set(bytes));
        Ok(address)
    }

    /// The address with these [bytes](Address::as_bytes).
    #[inline]
    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(bytes))
    }

    /// The address at the start of `bytes`, and the rest.
    pub(crate) fn split(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let class_len = *bytes.first()?;
        let class_end = 1 + usize::from(class_len);
        let after_class = bytes.get(class_end..)?;
        let len_field = after_class.first_chunk()?;
        let key_len = u16::from_be_bytes(*len_field);
        let (address, rest) = bytes.split_at_checked(class_end + KEY_LEN_BYTES + usize::from(key_len))?;
        Some((Self::from_bytes(address), rest))
    }

    /// An address that routes a request to the ledger of a partition.
    pub(crate) fn within(partition: u16) -> Option<Self> {
        static OF_PARTITIONS: std::sync::LazyLock<Vec<Option<Address>>> =
            std::sync::LazyLock::new(|| (0..PARTITIONS).map(Address::search_within).collect());
        OF_PARTITIONS.get(usize::from(partition))?.clone()
    }

    /// Tries the keys of the ledger's class in turn, until one falls into this partition.
    fn search_within(partition: u16) -> Option<Self> {
        for key in 0..u16::MAX {
            if let Ok(address) = Self::new("actinic.Ledger", |bytes| to_stored_key(&key, bytes))
                && address.partition() == partition
            {
                return Some(address);
            }
        }
        None
    }

    fn class_end(&self) -> usize {
        self.0.first().map_or(0, |len| 1 + usize::from(*len))
    }

    pub(crate) fn class_name(&self) -> &str {
        let name = self.0.get(1..self.class_end()).unwrap_or_default();
        std::str::from_utf8(name).unwrap_or_default()
    }

    /// The encoded key.
    pub(crate) fn key(&self) -> &[u8] {
        self.0.get(self.class_end() + KEY_LEN_BYTES..).unwrap_or_default()
    }

    #[inline]
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn partition(&self) -> u16 {
        Self::partition_of(&self.0)
    }

    /// The partition of the address with these [bytes](Address::as_bytes).
    pub(crate) fn partition_of(bytes: &[u8]) -> u16 {
        (xxh3_64(bytes) % u64::from(PARTITIONS)) as u16
    }

    /// An id that all activations of the entity share.
    pub(crate) fn id(&self) -> ActorId {
        ActorId(xxh3_128(&self.0))
    }

    /// Names the entity in the marks of its [stored answers](actinic_actors::entities::core::answers).
    pub(crate) fn owner(&self) -> u64 {
        self.id().0 as u64
    }

    /// The error of a call that has certainly not run.
    pub(crate) fn not_run(&self, method: &str, reason: impl fmt::Display) -> TaskError {
        TaskErrorKind::ActorDied { actor: self.to_string(), method: method.to_owned(), reason: reason.to_string() }
            .into()
    }

    /// The error of a call that may have taken effect.
    pub(crate) fn unavailable(&self, method: &str, reason: impl fmt::Display) -> TaskError {
        let actor = self.to_string();
        let method = method.to_owned();
        let reason = reason.to_string();
        TaskErrorKind::ActorUnavailable { actor, method, reason }.into()
    }
}

impl std::borrow::Borrow<[u8]> for Address {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match key_text::without_type(self.key()) {
            Some(key) => write!(f, "{}({key})", self.class_name()),
            None => write!(f, "{}({:02x?})", self.class_name(), self.key()),
        }
    }
}
