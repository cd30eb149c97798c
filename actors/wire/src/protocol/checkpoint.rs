//! The bytes of a checkpoint outside of its actor's process.
//!
//! The bytes are, in order: the length of a [`CheckpointHeader`] (four bytes, little endian), the header, the state's buffers, and the
//! state's structure. So a node can read the references without decoding the state.

use actinic_gcs::ActorId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{ProcessId, WireValue};
use crate::net::frame::decode;

/// The size of the field that holds the length of the header.
const LENGTH_BYTES: usize = 4;
/// Takes the place of the length if the state could not be saved. The reason follows it. As a length, it exceeds the size of the
/// checkpoint, so decoding fails.
const UNSAVED: [u8; LENGTH_BYTES] = [0xff; LENGTH_BYTES];

/// The references of a checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CheckpointHeader {
    /// The process for which the references are counted. `None` if there are no references, or no process keeps them.
    pub keeper: Option<ProcessId>,
    /// The references and handles, without bytes.
    pub refs: WireValue,
    /// The values of small objects that are lost with the actor's process, by their index in `refs`.
    pub values: Vec<(u32, WireValue)>,
    /// In the move of a detached actor: the process that keeps the references until the next host has them.
    #[serde(default)]
    pub former_host: Option<ProcessId>,
    /// The actors of `former_host` that the next host claims.
    #[serde(default)]
    pub children: Vec<ActorId>,
}

/// Splits a checkpoint into the header, the sizes of the buffers, and all bytes that follow.
fn split(checkpoint: &Bytes) -> Option<(CheckpointHeader, Vec<usize>, Bytes)> {
    let length_field = checkpoint.first_chunk()?;
    let header_len = u32::from_le_bytes(*length_field) as usize;
    let header_end = header_len.checked_add(LENGTH_BYTES)?;
    if header_end > checkpoint.len() {
        return None;
    }
    let (header, sizes) = decode(&checkpoint.slice(LENGTH_BYTES..header_end)).ok()?;
    Some((header, sizes, checkpoint.slice(header_end..)))
}

impl CheckpointHeader {
    /// A marker that replaces an outdated checkpoint, so that no actor continues from the outdated state.
    #[must_use]
    pub fn unsaved(reason: &str) -> Bytes {
        [&UNSAVED, reason.as_bytes()].concat().into()
    }

    /// Why [`CheckpointHeader::decode`] fails.
    #[must_use]
    pub fn defect(checkpoint: &[u8]) -> String {
        match checkpoint.strip_prefix(&UNSAVED) {
            Some(reason) => String::from_utf8_lossy(reason).into_owned(),
            None => "it is damaged, or of another version".to_owned(),
        }
    }

    /// The header of a checkpoint. `None` if the checkpoint is damaged.
    #[must_use]
    pub fn of(checkpoint: &Bytes) -> Option<Self> {
        split(checkpoint).map(|(header, ..)| header)
    }

    /// Encodes a checkpoint with this header.
    #[must_use]
    pub fn encode(&self, meta: &[u8], buffers: &[Bytes]) -> Bytes {
        let sizes: Vec<usize> = buffers.iter().map(Bytes::len).collect();
        let header = actinic_gcs::msgpack::to_vec(&(self, &sizes)).expect("invariant: plain records can be encoded");
        let len = u32::try_from(header.len()).unwrap_or(u32::MAX).to_le_bytes();
        let mut pieces: Vec<&[u8]> = Vec::with_capacity(buffers.len() + 3);
        pieces.push(&len);
        pieces.push(&header);
        pieces.extend(buffers.iter().map(|buffer| &buffer[..]));
        pieces.push(meta);
        pieces.concat().into()
    }

    /// Decodes a checkpoint: the state with its references, and [`CheckpointHeader::values`]. `None` if it is damaged.
    #[must_use]
    pub fn decode(checkpoint: &Bytes) -> Option<(WireValue, Vec<(u32, WireValue)>)> {
        let (Self { refs, values, .. }, sizes, mut rest) = split(checkpoint)?;
        let mut buffers = Vec::new();
        for size in sizes {
            if size > rest.len() {
                return None;
            }
            buffers.push(rest.split_to(size));
        }
        Some((WireValue { meta: rest, buffers, remote: None, ..refs }, values))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_is_decoded_unless_its_buffers_are_cut() {
        let buffers = [Bytes::from_static(b"one"), Bytes::from_static(b"three")];
        let checkpoint = CheckpointHeader::default().encode(b"meta", &buffers);
        let (state, _) = CheckpointHeader::decode(&checkpoint).unwrap();
        assert_eq!(&state.meta[..], b"meta");
        assert_eq!(state.buffers, buffers);
        let buffers_end = checkpoint.len() - state.meta.len();
        for len in 0..buffers_end {
            assert!(CheckpointHeader::decode(&checkpoint.slice(..len)).is_none());
        }
    }
}
