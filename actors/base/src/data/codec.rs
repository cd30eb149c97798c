//! The codec: MessagePack for the structure of a value, and out-of-band buffers for large data.
//!
//! An encoded value has three parts:
//! - `meta`: MessagePack with named fields, so that skipped and defaulted fields work. For a single `String` or vector of numbers,
//!   it is a header of three bytes.
//! - `buffers`, to which `meta` refers by index.
//! - `refs`, the object references within the value, which keep their objects alive.
//!
//! Types with a compact and a human-readable form, such as `IpAddr` and `Uuid`, use the human-readable form, because serde reads the
//! content of tagged, untagged and flattened types only in that form.
//!
//! Invariant: the decoder does not trust lengths. Invalid input causes an error, never a panic, and no allocation larger than a
//! small multiple of the input.

use std::{
    any::{Any, TypeId},
    cell::Cell,
    sync::Arc,
};

use bytes::Bytes;
use serde::{de::DeserializeOwned, Serialize};

use self::{reader::Reader, writer::Writer};

pub(crate) mod context;
pub mod digest;
mod gather;
mod key_order;
pub(crate) mod raw;
mod reader;
mod ref_index;
pub mod renames;
pub mod stored;
#[cfg(test)]
mod tests;
mod tree;
pub mod unknown_fields;
mod writer;

pub use gather::decode_all;
pub use key_order::in_key_order;
pub(crate) use ref_index::BufferIndex;
pub use ref_index::{Indexed, RefIndex};

/// The values of the parameter `is_human_readable` of a reader or a writer.
const HUMAN_READABLE: bool = true;
const COMPACT: bool = false;

/// An object reference within a value. Its concrete type is defined in the crate of the public API.
pub type AnyRef = Arc<dyn Any + Send + Sync>;

/// An encoded value.
#[derive(Clone, Default)]
pub struct Encoded {
    /// The structure of the value.
    pub meta: Vec<u8>,
    /// The out-of-band buffers, to which `meta` refers by index.
    pub buffers: Vec<Bytes>,
    /// The object references within the value, to which `meta` refers by index.
    pub refs: Vec<AnyRef>,
}

impl Encoded {
    /// The size of `meta` and all buffers.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.meta.len() + self.buffers.iter().map(Bytes::len).sum::<usize>()
    }
}

impl std::fmt::Debug for Encoded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Encoded")
            .field("meta_bytes", &self.meta.len())
            .field("buffer_bytes", &self.buffers.iter().map(Bytes::len).collect::<Vec<_>>())
            .field("refs", &self.refs.len())
            .finish()
    }
}

impl From<Encoded> for Parts {
    fn from(encoded: Encoded) -> Self {
        let refs = if encoded.refs.is_empty() { Arc::default() } else { encoded.refs.into() };
        Self { meta: encoded.meta.into(), buffers: encoded.buffers, refs }
    }
}

/// The result of [`encode_if_larger`].
#[derive(Debug)]
pub enum Measured {
    /// The value is within the limit. Contains its encoded size; the encoding was dropped.
    Small(usize),
    /// The value exceeds the limit.
    Large(Encoded),
}

/// An encoded value to decode, often with views of the object store's memory.
#[derive(Clone)]
pub struct Parts {
    /// See [`Encoded::meta`].
    pub meta: Bytes,
    /// See [`Encoded::buffers`].
    pub buffers: Vec<Bytes>,
    /// See [`Encoded::refs`].
    pub refs: Arc<[AnyRef]>,
}

impl std::fmt::Debug for Parts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Parts")
            .field("meta_bytes", &self.meta.len())
            .field("buffer_bytes", &self.buffers.iter().map(Bytes::len).collect::<Vec<_>>())
            .field("refs", &self.refs.len())
            .finish()
    }
}

/// Why a value could not be encoded or decoded.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum CodecError {
    /// A `Serialize` implementation failed, or uses a feature that MessagePack does not have.
    #[error("the value cannot be encoded")]
    Encode(#[from] rmp_serde::encode::Error),
    /// The bytes are damaged, or belong to another type.
    #[error("the value cannot be decoded")]
    Decode(#[from] rmp_serde::decode::Error),
    /// Bytes follow the end of the value.
    #[error("the encoded value is followed by bytes that do not belong to it")]
    TrailingBytes,
    /// The encoded value has another kind: text, vector of numbers, or structured value.
    #[error(
        "the encoded value is {}, but {} was requested",
        raw::describe(found.unwrap_or(raw::STRUCTURED)),
        raw::describe(*expected)
    )]
    Kind {
        /// The code of the requested kind.
        expected: u8,
        /// The code of the encoded kind. `None` for a structured value.
        found: Option<u8>,
    },
    /// A text is not valid UTF-8.
    #[error("the encoded text is not UTF-8")]
    Text(#[source] std::str::Utf8Error),
    /// An encoded `bool` is neither 0 nor 1.
    #[error("an encoded bool is neither 0 nor 1")]
    NotATruthValue,
    /// The size of a vector is not a multiple of its element size.
    #[error("{len_bytes} bytes are not a whole number of elements")]
    PartialElement { len_bytes: usize },
    /// The value refers to a missing buffer.
    #[error("the encoded value refers to a missing buffer")]
    NoBuffer,
}

crate::debug_as_sentence!(CodecError);

/// A value of any type that can be encoded. The functions that take a `dyn Encodable` are compiled once, not for each type.
pub trait Encodable: Any {
    /// Appends the structure of the value.
    ///
    /// # Errors
    ///
    /// The errors of the value's `Serialize` implementation.
    fn write_meta(&self, meta: &mut Vec<u8>) -> Result<(), rmp_serde::encode::Error>;
    fn name_of_type(&self) -> &'static str;
}

impl<T: Serialize + 'static> Encodable for T {
    fn write_meta(&self, meta: &mut Vec<u8>) -> Result<(), rmp_serde::encode::Error> {
        write(self, meta)
    }

    fn name_of_type(&self) -> &'static str {
        std::any::type_name::<T>()
    }
}

/// Encodes a value. Bulk types within it are shared; a `Vec` of numbers is copied once.
///
/// # Errors
///
/// [`CodecError::Encode`].
pub fn encode(value: &dyn Encodable) -> Result<Encoded, CodecError> {
    match raw::view(value) {
        Some(raw) => Ok(raw.encode()),
        None => encode_structured(value),
    }
}

/// Encodes and consumes a value. A single `String` or `Vec` of numbers is not copied.
///
/// # Errors
///
/// [`CodecError::Encode`].
pub fn encode_owned<T: Serialize + 'static>(mut value: T) -> Result<Encoded, CodecError> {
    match raw::take(&mut value) {
        Some(raw) => Ok(raw.encode()),
        None => encode_structured(&value),
    }
}

/// Encodes a value if it is larger than `limit` bytes, otherwise only measures it. Measuring a small value needs no allocation,
/// because each thread reuses one buffer.
///
/// # Errors
///
/// [`CodecError::Encode`].
pub fn encode_if_larger(value: &dyn Encodable, limit: usize) -> Result<Measured, CodecError> {
    // MessagePack writes one byte before a number.
    let scalar_bytes = 1 + size_of_val(value);
    if raw::is_scalar((value as &dyn Any).type_id()) && scalar_bytes <= limit {
        return Ok(Measured::Small(scalar_bytes));
    }
    match raw::view(value) {
        Some(raw) if raw.size_bytes() <= limit => Ok(Measured::Small(raw.size_bytes())),
        Some(raw) => Ok(Measured::Large(raw.encode())),
        None => measure_structured(value, limit),
    }
}

/// As [`encode_if_larger`], but may take the buffer out of a value that exceeds `limit`, instead of copying it.
///
/// # Errors
///
/// [`CodecError::Encode`].
pub fn take_if_larger(value: &mut dyn Encodable, limit: usize) -> Result<Measured, CodecError> {
    let Some(raw) = raw::view(value) else { return measure_structured(value, limit) };
    let size_bytes = raw.size_bytes();
    if size_bytes <= limit {
        return Ok(Measured::Small(size_bytes));
    }
    let taken = raw::take(value).expect("invariant: it has a buffer");
    Ok(Measured::Large(taken.encode()))
}

/// Decodes a value. Bulk types within it are views of the buffers in `parts`, and keep them alive.
///
/// # Errors
///
/// Any [`CodecError`] other than `Encode`.
pub fn decode<T: DeserializeOwned + 'static>(parts: &Parts) -> Result<T, CodecError> {
    let mut slot = None::<T>;
    let slot_filled = if raw::has_form(TypeId::of::<T>()) {
        raw::decode(parts, &mut slot)
    } else {
        decode_structured(parts, TypeId::of::<T>(), &mut |reader| {
            let value = reader.read()?;
            slot = Some(value);
            Ok(())
        })
    };
    slot_filled?;
    Ok(slot.expect("invariant: decoding without an error fills the slot"))
}

/// Checks that a value is not nested too deeply to be decoded.
///
/// # Errors
/// A message for users, if the value is nested too deeply.
pub fn check_nesting(parts: &Parts) -> Result<(), String> {
    if raw::is_raw(parts) || !reader::may_reach_depth(&parts.meta, reader::DEPTH_MAX) {
        return Ok(());
    }
    match Reader::new(&parts.meta, HUMAN_READABLE).read::<serde::de::IgnoredAny>() {
        Err(rmp_serde::decode::Error::DepthLimitExceeded) => {
            Err(format!("it is nested {} levels deep; keep deep trees in a `Vec`", reader::DEPTH_MAX))
        }
        _ => Ok(()),
    }
}

fn decode_structured(
    parts: &Parts,
    type_id: TypeId,
    read: &mut dyn FnMut(&mut Reader<'_>) -> Result<(), rmp_serde::decode::Error>,
) -> Result<(), CodecError> {
    if let [raw::RAW_MARKER, kind, ..] = *parts.meta {
        return Err(CodecError::Kind { expected: raw::STRUCTURED, found: Some(kind) });
    }
    let _decoding = if raw::is_scalar(type_id) { None } else { Some(context::Decoding::begin(parts)) };
    let mut reader = Reader::new(&parts.meta, HUMAN_READABLE);
    read(&mut reader)?;
    if !reader.bytes.is_empty() {
        return Err(CodecError::TrailingBytes);
    }
    Ok(())
}

/// For the `Serialize` implementations of object references: registers the reference and returns its index. `None` if this codec is
/// not encoding on this thread.
#[must_use]
pub fn encode_ref(object: AnyRef) -> Option<u32> {
    context::push_ref(object)
}

/// For the `Deserialize` implementations of object references: the reference at `index`. `None` if this codec is not decoding on
/// this thread, or the reference is missing.
#[must_use]
pub fn decode_ref(index: u32) -> Option<AnyRef> {
    context::find_ref(index)
}

/// The initial capacity of [`Encoded::meta`]: the smallest block that glibc allocates.
const META_BYTES_MIN: usize = 24;

/// The maximum size of the buffer that a thread keeps for its next value.
const SCRATCH_BYTES_MAX: usize = 256 << 10;

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

fn write<T: Serialize>(value: &T, bytes: &mut Vec<u8>) -> Result<(), rmp_serde::encode::Error> {
    value.serialize(&mut Writer::new(bytes, HUMAN_READABLE))
}

/// Encodes a value into one vector, without out-of-band buffers and object references.
///
/// # Errors
///
/// [`CodecError::Encode`].
pub fn to_vec<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    let outside = context::Outside::begin();
    let written = write(value, &mut bytes);
    drop(outside);
    written?;
    Ok(bytes)
}

/// Decodes the result of [`to_vec`].
///
/// # Errors
///
/// [`CodecError::Decode`].
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let _outside = context::Outside::begin();
    Ok(Reader::new(bytes, HUMAN_READABLE).read()?)
}

fn encode_structured(value: &dyn Encodable) -> Result<Encoded, CodecError> {
    let mut meta = Vec::with_capacity(META_BYTES_MIN);
    if raw::is_scalar((value as &dyn Any).type_id()) {
        value.write_meta(&mut meta)?;
        return Ok(Encoded { meta, ..Encoded::default() });
    }
    let encoding = context::Encoding::begin();
    value.write_meta(&mut meta)?;
    let context::Collected { buffers, refs } = encoding.finish();
    Ok(Encoded { meta, buffers, refs })
}

fn measure_structured(value: &dyn Encodable, limit: usize) -> Result<Measured, CodecError> {
    // The buffer is taken out, so a nested encode on this thread finds no buffer and allocates its own.
    let mut scratch = SCRATCH.try_with(Cell::take).unwrap_or_default();
    scratch.clear();
    let encoding = context::Encoding::begin();
    let written = value.write_meta(&mut scratch);
    let measured = written.map(|()| finish_measuring(encoding, &mut scratch, limit));
    if scratch.capacity() <= SCRATCH_BYTES_MAX {
        let _ = SCRATCH.try_with(|kept| kept.set(scratch));
    }
    Ok(measured?)
}

/// Ends an encode that has written its `meta` into `scratch`.
fn finish_measuring(encoding: context::Encoding, scratch: &mut Vec<u8>, limit: usize) -> Measured {
    let size_bytes = scratch.len() + encoding.buffer_bytes();
    if size_bytes <= limit {
        return Measured::Small(size_bytes);
    }
    let context::Collected { buffers, refs } = encoding.finish();
    let meta = if scratch.len() <= SCRATCH_BYTES_MAX { scratch.clone() } else { std::mem::take(scratch) };
    Measured::Large(Encoded { meta, buffers, refs })
}
