//! The stored form of a user's value: the state, events, messages and keys of entities, and the messages of durable topics.
//!
//! | version | bytes |
//! |---|---|
//! | 1 | MessagePack with named fields, in serde's compact form, without marks for `Some(None)` |
//! | 2 | `0xC1`, `2`, and the form of [`to_vec`](super::to_vec). MessagePack never uses `0xC1` |
//!
//! Invariants:
//! - A value is written in the lowest version from which it reads back unchanged. A value that does not load, or loses data, is refused.
//! - A state with [unknown fields](super::unknown_fields) is an exception: it keeps the version in which those fields were written.
//!   Only such a state can have marks in version 1.
//! - A key always has version 1, since its bytes identify its entity.

use std::{
    collections::BTreeSet,
    io::Write as _,
    net::{IpAddr, SocketAddr},
};

use parking_lot::Mutex;
use rmp_serde::{decode, encode};
use serde::{
    de::{DeserializeOwned, IgnoredAny},
    Serialize,
};

use super::{
    raw::RAW_MARKER,
    reader::{may_reach_depth, Reader},
    unknown_fields::without_duplicate,
    writer::{shape_of, Writer},
    COMPACT,
};

const VERSION: u8 = 2;
/// The depth at which arrays and maps are refused.
const DEPTH_MAX: u16 = 512;

/// Why a value cannot be stored or loaded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoredValueError {
    #[error(transparent)]
    Encode(#[from] encode::Error),
    #[error(transparent)]
    Decode(#[from] decode::Error),
    #[error("it is nested {DEPTH_MAX} levels deep")]
    TooDeep,
    #[error("its type cannot read it back: {0}")]
    Unreadable(#[source] decode::Error),
    #[error("its type reads it back as another value, with less data; check its untagged enums, and its flattened or skipped fields")]
    Changed,
    #[error("a key with `Some(None)`, `Some(())` or `Some(Null)` would name the same entity as one with `None`; use an enum")]
    AmbiguousKey,
    #[error("it has encoding {0}, and this build reads up to {VERSION}; use a newer release of actinic")]
    Version(u8),
}

/// Appends a key.
///
/// # Errors
/// `Encode` or `AmbiguousKey`.
#[inline]
pub fn write_key<T: Serialize>(key: &T, into: &mut Vec<u8>) -> Result<(), StoredValueError> {
    let mut writer = Writer::new(into, COMPACT);
    key.serialize(&mut writer)?;
    if writer.has_marks {
        return Err(StoredValueError::AmbiguousKey);
    }
    Ok(())
}

/// Appends a value, and reads it back as a check.
///
/// # Errors
/// `Encode`, `TooDeep`, `Unreadable` or `Changed`.
pub fn write<T: Serialize + DeserializeOwned>(value: &T, into: &mut Vec<u8>) -> Result<(), StoredValueError> {
    let start = into.len();
    let mut writer = Writer::new(into, COMPACT);
    value.serialize(&mut writer)?;
    let mut does_version_1_load = false;
    if !writer.has_marks
        && let Ok(is_unchanged) = loads_unchanged(value, &into[start..])
    {
        if is_unchanged {
            return Ok(());
        }
        does_version_1_load = true;
    }
    let mut version_2 = vec![RAW_MARKER, VERSION];
    super::write(value, &mut version_2)?;
    let version_2_check = loads_unchanged(value, &version_2);
    let is_version_2_unchanged = matches!(version_2_check, Ok(true));
    // Version 1 stays only if it loads and version 2 is no better. Then an error of version 2 does not matter.
    let keeps_version_1 = does_version_1_load && !is_version_2_unchanged;
    if !keeps_version_1 {
        into.splice(start.., version_2);
        version_2_check?;
    }
    if !is_version_2_unchanged {
        warn_of_ambiguity(std::any::type_name::<T>());
    }
    Ok(())
}

/// Warns once for each type that has a value which loads as another value. Such a value is still stored, because the type loads the
/// same way from any format. A refusal would also make the values that are already stored read-only.
#[cold]
fn warn_of_ambiguity(name: &'static str) {
    static WARNED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let is_first = WARNED.lock().insert(name);
    if is_first {
        let _ = writeln!(
            std::io::stderr(),
            "actinic: a stored value of {name} will load as another one; check its untagged enums, and its flattened or skipped fields"
        );
    }
}

/// Whether `bytes` load as `value`. `false` if they load as another value that is not shorter; a shorter one is the error `Changed`.
fn loads_unchanged<T: Serialize + DeserializeOwned>(value: &T, bytes: &[u8]) -> Result<bool, StoredValueError> {
    // A value deeper than `DEPTH_MAX` is refused, since loading it could exhaust the stack.
    if may_reach_depth(bytes, DEPTH_MAX) {
        let mut reader = reader_of(bytes)?;
        reader.depth_left = DEPTH_MAX;
        reader.read::<IgnoredAny>().map_err(|_| StoredValueError::TooDeep)?;
    }
    let mut reader = reader_of(bytes)?;
    let loaded: T = reader.read().map_err(StoredValueError::Unreadable)?;
    // Serde can guess wrong only for values that it reads without a type. A type with `skip_deserializing` loads as another value on
    // purpose.
    let is_comparable = reader.has_untyped && !reader.has_ignored;
    if !is_comparable || shape_of(value) == shape_of(&loaded) {
        return Ok(true);
    }
    let len_of = |value: &T| super::to_vec(value).map_or(0, |bytes| bytes.len());
    if len_of(&loaded) < len_of(value) {
        return Err(StoredValueError::Changed);
    }
    Ok(false)
}

/// Reads a value or a key of any version.
///
/// # Errors
/// `Decode` or `Version`.
pub fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, StoredValueError> {
    load(bytes).map(|(value, _)| value)
}

/// The findings of a read, besides the value. For `has_ignored` and `has_untyped`, see the fields of [`Reader`].
pub(super) struct Loaded {
    pub(super) has_ignored: bool,
    pub(super) has_untyped: bool,
    /// The stored bytes without their duplicate fields, if they had any. The value was read from these bytes.
    pub(super) mended: Option<Vec<u8>>,
}

pub(super) fn load<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, Loaded), StoredValueError> {
    let mut mended: Option<Vec<u8>> = None;
    loop {
        let bytes = mended.as_deref().unwrap_or(bytes);
        let notes_places = false;
        let (result, reader) = read_with(bytes, notes_places)?;
        match result {
            Ok(value) => {
                let Reader { has_ignored, has_untyped, .. } = reader;
                return Ok((value, Loaded { has_ignored, has_untyped, mended }));
            }
            Err(error) => {
                let shorter = without_duplicate(bytes, &error, &reader).ok_or(error)?;
                mended = Some(shorter);
            }
        }
    }
}

/// Reads a value, and also returns the reader at the position where it has stopped. After a failure, tries again with addresses as text.
pub(super) fn read_with<T: DeserializeOwned>(
    bytes: &[u8],
    notes_places: bool,
) -> Result<(Result<T, decode::Error>, Reader<'_>), StoredValueError> {
    let read = |take_as_text| -> Result<_, StoredValueError> {
        let mut reader = reader_of(bytes)?;
        reader.take_as_text = take_as_text;
        if notes_places {
            reader.places = Some(Box::default());
        }
        let result = reader.read::<T>();
        Ok((result, reader))
    };
    let (result, reader) = read(None)?;
    if result.is_err() {
        let (second_result, second_reader) = read(Some(take_address))?;
        if second_result.is_ok() {
            return Ok((second_result, second_reader));
        }
    }
    Ok((result, reader))
}

/// Splits the bytes into the version prefix and the value.
pub(super) fn split(bytes: &[u8]) -> Result<(&'static [u8], &[u8]), StoredValueError> {
    match bytes {
        [RAW_MARKER, VERSION, value @ ..] => Ok((&[RAW_MARKER, VERSION], value)),
        [RAW_MARKER, version, ..] => Err(StoredValueError::Version(*version)),
        _ => Ok((&[], bytes)),
    }
}

fn reader_of(bytes: &[u8]) -> Result<Reader<'_>, StoredValueError> {
    let (prefix, value) = split(bytes)?;
    let is_human_readable = !prefix.is_empty();
    Ok(Reader::new(value, is_human_readable))
}

/// Reads an address as text. Version 1 stores addresses in their compact form, but within tagged, untagged and flattened types serde
/// accepts only the text form.
fn take_address(bytes: &mut &[u8]) -> Option<String> {
    fn take<A: DeserializeOwned + ToString>(bytes: &mut &[u8]) -> Option<String> {
        let mut reader = Reader::new(bytes, COMPACT);
        let address: A = reader.read().ok()?;
        *bytes = reader.bytes;
        Some(address.to_string())
    }
    take::<IpAddr>(bytes).or_else(|| take::<SocketAddr>(bytes))
}
