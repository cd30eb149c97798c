//! `Digest`: a hash by which another run recognises a value.
//!
//! Equal values must have equal hashes, although their encodings can differ. So the hash ignores:
//! - the order within each map. Serde hides the type of a flattened or tagged `HashMap`, so the writer cannot sort only hash maps;
//! - the order within a `HashSet`;
//! - the indices of buffers and references, which follow those orders. A buffer counts by its bytes, and a reference does not count.

use bytes::Bytes;
use rmp::{decode, Marker};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    encode, in_key_order, raw,
    ref_index::{BUFFER, REFERENCE},
    CodecError, Encodable,
};

/// The size of the index of a buffer or a reference.
const INDEX_BYTES: usize = 6;

/// The hash and the encoded size of a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    pub hash: u64,
    pub size_bytes: usize,
}

impl Digest {
    /// # Errors
    ///
    /// [`CodecError::Encode`].
    pub fn of(value: &dyn Encodable) -> Result<Self, CodecError> {
        if let Some(raw) = raw::view(value) {
            return Ok(Self { hash: xxh3_64(raw.bytes), size_bytes: raw.size_bytes() });
        }
        let encoded = in_key_order(true, || encode(value))?;
        // A `Serialize` implementation that announces a wrong length writes invalid MessagePack.
        let hash = take_hash(&mut &encoded.meta[..], Outside { buffers: &encoded.buffers, references: &[] })
            .unwrap_or_else(|| xxh3_64(&encoded.meta));
        Ok(Self { hash, size_bytes: encoded.size_bytes() })
    }
}

/// What the structure of a value refers to by index.
#[derive(Clone, Copy)]
pub struct Outside<'a> {
    pub buffers: &'a [Bytes],
    /// A hash for each reference. A reference without one does not count.
    pub references: &'a [u64],
}

/// The hash of an encoded value, in which the references count.
#[must_use]
pub fn of_encoded(meta: &[u8], outside: Outside<'_>) -> u64 {
    // A single text or vector of numbers has only a header, which is shorter than the index of a buffer.
    let has_structure = meta.len() >= INDEX_BYTES;
    let hash = if has_structure { take_hash(&mut &meta[..], outside) } else { None };
    hash.unwrap_or_else(|| outside.buffers.iter().map(|buffer| xxh3_64(buffer)).fold(xxh3_64(meta), chain))
}

/// As [`of_encoded`], for each field of a struct. `None` for another value.
#[must_use]
pub fn of_fields(mut meta: &[u8], outside: Outside<'_>) -> Option<Vec<(String, u64)>> {
    let mut fields = Vec::new();
    for _ in 0..decode::read_map_len(&mut meta).ok()? {
        let (name, rest) = decode::read_str_from_slice(meta).ok()?;
        meta = rest;
        fields.push((name.to_owned(), take_hash(&mut meta, outside)?));
    }
    Some(fields)
}

/// The sum of the hashes of all numbers, texts and bytes within a value, apart from zeros, empty ones and the keys of maps.
///
/// So the sum ignores the names of fields, the order of elements, and fields with an empty default. If a value changes, the difference of
/// its sums does not depend on the parts that stay the same.
#[must_use]
pub fn sum_of_leaves(value: &dyn Encodable) -> Option<u64> {
    let encoded = encode(value).ok()?;
    let of_buffers = encoded.buffers.iter().map(|buffer| xxh3_64(buffer));
    Some(of_buffers.fold(take_sum(&mut &encoded.meta[..])?, u64::wrapping_add))
}

/// Removes one value from `rest`, and returns its [`sum_of_leaves`] without buffers.
fn take_sum(rest: &mut &[u8]) -> Option<u64> {
    let mut sum = 0_u64;
    match Marker::from_u8(*rest.first()?) {
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            for _ in 0..decode::read_array_len(rest).ok()? {
                sum = sum.wrapping_add(take_sum(rest)?);
            }
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            for _ in 0..decode::read_map_len(rest).ok()? {
                let _key = take_sum(rest)?;
                sum = sum.wrapping_add(take_sum(rest)?);
            }
        }
        marker => {
            let before = *rest;
            skip_leaf(rest, marker)?;
            let leaf = &before[..before.len() - rest.len()];
            let counts = match marker {
                // The last one is the index of a buffer or a reference.
                Marker::Null | Marker::False | Marker::FixPos(0) | Marker::FixStr(0) | Marker::FixExt4 => false,
                Marker::F32 | Marker::F64 | Marker::Bin8 => leaf[1..].iter().any(|byte| *byte != 0),
                _ => true,
            };
            if counts {
                sum = xxh3_64(leaf);
            }
        }
    }
    Some(sum)
}

/// The hash of a sequence with the hash `before`, after a further element with the hash `next`.
#[must_use]
pub fn chain(before: u64, next: u64) -> u64 {
    xxh3_64_with_seed(&next.to_le_bytes(), before)
}

/// Removes one value from `rest`, and returns its hash. The bytes between maps and indices are hashed in one piece.
fn take_hash(rest: &mut &[u8], outside: Outside<'_>) -> Option<u64> {
    let mut hash = 0;
    let mut unhashed = *rest;
    let mut values_left = 1_u64;
    while values_left > 0 {
        values_left -= 1;
        let plain = &unhashed[..unhashed.len() - rest.len()];
        let part_hash = match Marker::from_u8(*rest.first()?) {
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                values_left += u64::from(decode::read_array_len(rest).ok()?);
                continue;
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => take_hash_of_map(rest, outside)?,
            Marker::FixExt4 => {
                let [_, kind, data @ ..] = *rest.first_chunk::<INDEX_BYTES>()?;
                *rest = &rest[INDEX_BYTES..];
                let index = u32::from_le_bytes(data) as usize;
                match kind as i8 {
                    BUFFER => xxh3_64(outside.buffers.get(index)?),
                    REFERENCE => outside.references.get(index).copied().unwrap_or(0),
                    _ => continue,
                }
            }
            marker => {
                skip_leaf(rest, marker)?;
                continue;
            }
        };
        hash = chain(xxh3_64_with_seed(plain, hash), part_hash);
        unhashed = *rest;
    }
    Some(xxh3_64_with_seed(&unhashed[..unhashed.len() - rest.len()], hash))
}

fn take_hash_of_map(rest: &mut &[u8], outside: Outside<'_>) -> Option<u64> {
    // The start value tells an empty map from a reference.
    let mut sum = 1_u64;
    for _ in 0..decode::read_map_len(rest).ok()? {
        let key = take_hash(rest, outside)?;
        let value = take_hash(rest, outside)?;
        sum = sum.wrapping_add(chain(key, value));
    }
    Some(sum)
}

/// Removes a value from `rest` that begins with `marker`, and is neither an array nor a map.
fn skip_leaf(rest: &mut &[u8], marker: Marker) -> Option<()> {
    let len = match marker {
        Marker::FixPos(_) | Marker::FixNeg(_) | Marker::Null | Marker::True | Marker::False => 1,
        Marker::U8 | Marker::I8 => 2,
        Marker::U16 | Marker::I16 => 3,
        Marker::U32 | Marker::I32 | Marker::F32 => 5,
        Marker::U64 | Marker::I64 | Marker::F64 => 9,
        Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => decode::read_str_len(rest).ok()?,
        Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => decode::read_bin_len(rest).ok()?,
        _ => decode::read_ext_meta(rest).ok()?.size,
    };
    *rest = rest.get(len as usize..)?;
    Some(())
}
