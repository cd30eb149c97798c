//! The manifest of a checkpoint, and the layout of its file. `python/actinic_files.py` has the same layout.
//!
//! | bytes | content in format 2 |
//! |---|---|
//! | 1 | the version of the format |
//! | any | the first parts, one after another |
//! | any | the manifest, as JSON. Its field `files` names a file for each remaining part, in the same folder |
//! | 4 | the length of the manifest, little-endian |
//! | 4 | the CRC-32 of the manifest, little-endian |
//!
//! The manifest is last, so that the file that rank 0 has written becomes the checkpoint without a copy.
//!
//! | bytes | content in format 1 |
//! |---|---|
//! | 1 | the version of the format |
//! | 4 | the CRC-32C of the rest, little-endian |
//! | 8 | the step, little-endian |
//! | the rest | the state of rank 0, as a stored value |

use std::{io, path::Path};

use actinic::library::FormatVersion;
use serde::{Deserialize, Serialize};

use super::{
    part::{damaged, Digest, Part},
    TrainError,
};

pub(super) const FORMAT: FormatVersion = FormatVersion(2);
const TRAILER_BYTES: u64 = 8;

/// What a checkpoint consists of, wherever its parts are.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) step: u64,
    #[serde(flatten)]
    pub(crate) kind: Kind,
    /// In the order of the ranks.
    pub(crate) parts: Vec<Digest>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Kind {
    pub(crate) encoding: Encoding,
    /// Whether each rank has a part. Otherwise the part of rank 0 is the state of all ranks.
    pub(crate) per_rank: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Encoding {
    /// A stored value of a loop in Rust.
    Value,
    /// The bytes of `torch.save` or `pickle`.
    Python,
    /// The items of `torch.distributed.checkpoint`; see `python/actinic_dcp.py`.
    Dcp,
}

/// A manifest as it is stored.
#[derive(Serialize, Deserialize)]
struct Record {
    #[serde(flatten)]
    manifest: Manifest,
    files: Vec<String>,
}

/// The content of a checkpoint's file.
pub(super) struct Layout {
    pub(super) manifest: Manifest,
    /// The first parts.
    pub(super) inner_parts: Vec<Part>,
    /// The files of the remaining parts.
    pub(super) files: Vec<String>,
}

impl Manifest {
    /// The error for a request of a part that does not exist.
    pub(super) fn lacks(&self, rank: usize) -> TrainError {
        TrainError::Checkpoint(format!("it has the states of {} ranks, and none of rank {rank}", self.parts.len()))
    }

    /// The bytes that follow the parts.
    pub(super) fn encode(&self, files: Vec<String>) -> Vec<u8> {
        let record = Record { manifest: self.clone(), files };
        let mut bytes = serde_json::to_vec(&record).expect("invariant: a manifest has only numbers and strings");
        let digest = Digest::of(&bytes);
        bytes.extend((digest.bytes as u32).to_le_bytes());
        bytes.extend(digest.checksum.to_le_bytes());
        bytes
    }
}

impl Layout {
    /// Reads a file of any format. It checks the manifest, but not the content of the parts.
    pub(super) fn read(file: &Part) -> io::Result<Self> {
        let mark = file.slice(0, 1)?.read()?;
        FORMAT.split(&mark)?;
        match mark[0] {
            1 => Self::read_format_1(file),
            2 => Self::read_format_2(file),
            _ => Err(damaged()),
        }
    }

    fn read_format_1(file: &Part) -> io::Result<Self> {
        let bytes = file.read()?;
        let (checksum, checked) = bytes[1..].split_first_chunk().ok_or_else(damaged)?;
        let (step, state) = checked.split_first_chunk().ok_or_else(damaged)?;
        if u32::from_le_bytes(*checksum) != crc32c::crc32c(checked) {
            return Err(damaged());
        }
        let kind = Kind { encoding: Encoding::Value, per_rank: false };
        let manifest = Manifest { step: u64::from_le_bytes(*step), kind, parts: vec![Digest::of(state)] };
        let state = bytes.slice(bytes.len() - state.len()..);
        Ok(Self { manifest, inner_parts: vec![Part::Memory(state)], files: Vec::new() })
    }

    fn read_format_2(file: &Part) -> io::Result<Self> {
        let trailer_at = file.len().checked_sub(TRAILER_BYTES).ok_or_else(damaged)?;
        let trailer = file.slice(trailer_at, TRAILER_BYTES)?.read()?;
        let (&[length, checksum], _) = trailer.as_chunks() else { return Err(damaged()) };
        let digest = Digest { bytes: u32::from_le_bytes(length).into(), checksum: u32::from_le_bytes(checksum) };
        let record_at = trailer_at.checked_sub(digest.bytes).ok_or_else(damaged)?;
        let record = file.slice(record_at, digest.bytes)?.read_checked(digest)?;
        let Record { manifest, files } = serde_json::from_slice(&record).map_err(|_| damaged())?;

        let inner_count = manifest.parts.len().checked_sub(files.len()).ok_or_else(damaged)?;
        let mut inner_parts = Vec::new();
        let mut offset = 1;
        for digest in &manifest.parts[..inner_count] {
            inner_parts.push(file.slice(offset, digest.bytes)?);
            offset += digest.bytes;
        }
        let is_plain_name = |name: &String| Path::new(name).file_name() == Some(name.as_ref());
        if offset != record_at || manifest.parts.is_empty() || !files.iter().all(is_plain_name) {
            return Err(damaged());
        }
        Ok(Self { manifest, inner_parts, files })
    }
}
