//! Versioned encoding of everything that is stored or sent: one byte with the schema version, then a MessagePack body.
//!
//! Invariants:
//! - A version is never zero.
//! - Every build reads the records of older builds. If the encoding of a stored record changes, both the record's version and
//!   [`FORMAT`](crate::store::FORMAT) are raised.
//! - A record of a newer version gives an error that names both versions.
//! - Decoding never panics.

use bytes::Bytes;
use serde::{de::DeserializeOwned, Deserialize, Serialize};
use thiserror::Error;

use crate::msgpack;

/// A type that is stored or sent as a versioned record.
pub trait Record: Serialize + DeserializeOwned {
    /// The name of the record type in errors.
    const NAME: &'static str;
    /// The newest schema version that this build reads, and the one that it writes. At least 1.
    const VERSION: u8 = 1;
}

/// Why a record could not be encoded or decoded.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RecordError {
    /// The record was written by a newer build.
    #[error("a {record} record has schema version {found}, newer than the {supported} that this build reads")]
    Newer {
        record: &'static str,
        found: u8,
        /// The newest version that this build reads.
        supported: u8,
    },
    /// The version byte is missing or zero.
    #[error("a {record} record carries no schema version")]
    Unversioned { record: &'static str },
    /// The body is not the MessagePack form of such a record.
    #[error("a {record} record cannot be decoded")]
    Malformed { record: &'static str, source: rmp_serde::decode::Error },
    /// Bytes follow the end of the body.
    #[error("{bytes} bytes follow the end of a {record} record")]
    Trailing { record: &'static str, bytes: usize },
    /// The value has no MessagePack form.
    #[error("a {record} record cannot be encoded")]
    Unencodable { record: &'static str, source: rmp_serde::encode::Error },
}

/// The initial capacity for an encoded record. Most records fit.
const ENCODED_BYTES: usize = 256;

/// Encodes `value` as its schema version and its MessagePack body.
///
/// # Errors
/// [`RecordError::Unencodable`] if the value has no MessagePack form.
pub fn encode<R: Record>(value: &R) -> Result<Bytes, RecordError> {
    let mut bytes = Vec::with_capacity(ENCODED_BYTES);
    encode_into(value, &mut bytes)?;
    // Many records are kept for a long time, so return a copy without spare capacity.
    Ok(Bytes::copy_from_slice(&bytes))
}

/// As [`encode`], appended to `bytes`.
pub(crate) fn encode_into<R: Record>(value: &R, bytes: &mut Vec<u8>) -> Result<(), RecordError> {
    bytes.push(R::VERSION);
    msgpack::write(bytes, value).map_err(|source| RecordError::Unencodable { record: R::NAME, source })
}

/// Decodes a record that [`encode`] wrote, in this schema version or an older one.
///
/// # Errors
/// Every [`RecordError`] other than [`RecordError::Unencodable`].
pub fn decode<R: Record>(bytes: &[u8]) -> Result<R, RecordError> {
    decode_as::<R, R>(bytes)
}

/// As [`decode`], into a type of the same shape that may borrow from `bytes`.
pub(crate) fn decode_as<'a, R: Record, B: Deserialize<'a>>(bytes: &'a [u8]) -> Result<B, RecordError> {
    let record = R::NAME;
    let (version, body) = match bytes.split_first() {
        None | Some((0, _)) => return Err(RecordError::Unversioned { record }),
        Some((version, body)) => (*version, body),
    };
    if version > R::VERSION {
        return Err(RecordError::Newer { record, found: version, supported: R::VERSION });
    }
    match msgpack::take(body) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(RecordError::Trailing { record, bytes: rest.len() }),
        Err(source) => Err(RecordError::Malformed { record, source }),
    }
}

/// Implements `Record` for types of this crate, with the given names and schema version 1.
macro_rules! records {
    ($($kind:ty = $name:literal),+ $(,)?) => {
        $(impl $crate::record::Record for $kind { const NAME: &'static str = $name; })+
    };
}
pub(crate) use records;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct First {
        id: u128,
        name: String,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Second {
        id: u128,
        name: String,
        #[serde(default)]
        added: Option<u32>,
    }

    records! { First = "thing" }

    impl Record for Second {
        const NAME: &'static str = "thing";
        const VERSION: u8 = 2;
    }

    fn first() -> First {
        First { id: u128::MAX - 1, name: "a".to_owned() }
    }

    #[test]
    fn a_record_reads_back_what_it_wrote() {
        let bytes = encode(&first()).unwrap();
        assert_eq!(bytes[0], 1);
        assert_eq!(decode::<First>(&bytes).unwrap(), first());
    }

    #[test]
    fn an_older_version_decodes_with_defaults_for_what_was_added() {
        let read = decode::<Second>(&encode(&first()).unwrap()).unwrap();
        assert_eq!(read, Second { id: u128::MAX - 1, name: "a".to_owned(), added: None });
    }

    #[test]
    fn a_newer_version_is_refused_and_named() {
        let newer = encode(&Second { id: 1, name: String::new(), added: Some(1) }).unwrap();
        let error = decode::<First>(&newer).unwrap_err();
        assert!(matches!(error, RecordError::Newer { record: "thing", found: 2, supported: 1 }));
        assert_eq!(error.to_string(), "a thing record has schema version 2, newer than the 1 that this build reads");
    }

    #[test]
    fn empty_torn_and_overlong_records_are_errors() {
        let bytes = encode(&first()).unwrap();
        assert!(matches!(decode::<First>(&[]), Err(RecordError::Unversioned { .. })));
        assert!(matches!(decode::<First>(&[0, 1]), Err(RecordError::Unversioned { .. })));
        assert!(matches!(decode::<First>(&bytes[..bytes.len() - 1]), Err(RecordError::Malformed { .. })));
        let mut long = bytes.to_vec();
        long.push(0xc1);
        assert!(matches!(decode::<First>(&long), Err(RecordError::Trailing { bytes: 1, .. })));
    }

    proptest! {
        #[test]
        fn decoding_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = decode::<First>(&bytes);
            let _ = decode::<crate::tables::Write>(&bytes);
            let _ = decode::<crate::spec::TaskSpec>(&bytes);
        }
    }
}
