//! `Restorer`: reads the checkpoint from which a group starts, on one rank. It reads only what the loop requests.

use std::{path::Path, sync::OnceLock};

use actinic::prelude::*;
use serde::{de::DeserializeOwned, Deserialize, Serialize};

use super::{
    checkpoint::{decode, invalid},
    inbox::{request, Answer, InboxHandle, Message},
    manifest::Manifest,
    part::CHUNK_BYTES,
    Checkpoint, TrainError,
};

/// The checkpoint from which a group starts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Start {
    pub(super) manifest: Manifest,
    /// Its path on the caller's machine.
    pub(super) file: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Restorer {
    start: Start,
    inbox: InboxHandle,
    /// The checkpoint, if this machine has its files. Otherwise the caller of the trainer sends the bytes.
    local: OnceLock<Option<Checkpoint>>,
}

impl Restorer {
    pub(super) fn new(start: Start, inbox: InboxHandle) -> Self {
        Self { start, inbox, local: OnceLock::new() }
    }

    pub(crate) fn manifest(&self) -> &Manifest {
        &self.start.manifest
    }

    pub(super) fn state_of<T: DeserializeOwned>(&self, rank: usize) -> Result<T, TrainError> {
        let manifest = self.manifest();
        let digest = manifest.parts.get(rank).ok_or_else(|| manifest.lacks(rank))?;
        decode(manifest.kind.encoding, &self.read(rank, 0, digest.bytes)?)
    }

    /// Reads `len` bytes of the part of `rank`.
    pub(crate) fn read(&self, rank: usize, start: u64, len: u64) -> Result<Bytes, TrainError> {
        if let Some(checkpoint) = self.local.get_or_init(|| self.open()) {
            return checkpoint.read_range(rank, start, len);
        }
        let end = start.saturating_add(len);
        let mut bytes = Vec::new();
        for start in (start..end).step_by(CHUNK_BYTES as usize) {
            let message = Message::Read { rank, start, len: CHUNK_BYTES.min(end - start) };
            let Answer::Chunk(chunk) = request(|| self.inbox.deliver(message))? else {
                return Err(invalid("the caller of the trainer has not sent it"));
            };
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes.into())
    }

    /// The path can also name a later checkpoint, or a file of another training on this machine.
    fn open(&self) -> Option<Checkpoint> {
        let checkpoint = Checkpoint::open_unchecked(Path::new(self.start.file.as_ref()?)).ok()?;
        (checkpoint.manifest() == self.manifest()).then_some(checkpoint)
    }
}
