//! `Part`: the bytes that one rank has saved, in memory or in a file.

use std::{
    fs::File,
    io::{self, ErrorKind, Read, Seek, SeekFrom},
    path::Path,
    sync::Arc,
};

use actinic::Bytes;
use flate2::Crc;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// A part is read, written and sent in chunks of at most this size.
pub(crate) const CHUNK_BYTES: u64 = 8 << 20;

/// A part of at most this size costs little time and memory. So `save` waits for its commit, and it keeps no file open.
pub(super) const SMALL_BYTES_MAX: u64 = 1 << 20;

pub(super) fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "it is cut or damaged; restore it, or remove it to start again")
}

/// The length and the CRC-32 of some bytes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Digest {
    pub(crate) bytes: u64,
    pub(super) checksum: u32,
}

/// Computes a [`Digest`] chunk by chunk.
#[derive(Default)]
pub(super) struct Digester {
    bytes: u64,
    crc: Crc,
}

impl Digester {
    pub(super) fn add(&mut self, chunk: &[u8]) {
        self.bytes += chunk.len() as u64;
        self.crc.update(chunk);
    }

    pub(super) fn finish(self) -> Digest {
        Digest { bytes: self.bytes, checksum: self.crc.sum() }
    }
}

impl Digest {
    pub(super) fn of(bytes: &[u8]) -> Self {
        let mut digester = Digester::default();
        digester.add(bytes);
        digester.finish()
    }
}

#[derive(Clone, Debug)]
pub(super) enum Part {
    Memory(Bytes),
    /// The file stays open, so the part is still readable after a later checkpoint has replaced it.
    File {
        file: Arc<Mutex<File>>,
        offset: u64,
        len: u64,
    },
}

impl Part {
    /// The present content of a file.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let len = file.metadata()?.len();
        let whole = Self::File { file: Arc::new(Mutex::new(file)), offset: 0, len };
        if len <= SMALL_BYTES_MAX {
            return whole.read().map(Self::Memory);
        }
        Ok(whole)
    }

    pub(super) fn len(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            Self::File { len, .. } => *len,
        }
    }

    /// The `len` bytes from `start` on.
    pub(super) fn slice(&self, start: u64, len: u64) -> io::Result<Self> {
        let end = start.checked_add(len).filter(|end| *end <= self.len()).ok_or_else(damaged)?;
        Ok(match self {
            Self::Memory(bytes) => Self::Memory(bytes.slice(start as usize..end as usize)),
            Self::File { file, offset, .. } => Self::File { file: file.clone(), offset: offset + start, len },
        })
    }

    pub(super) fn read(&self) -> io::Result<Bytes> {
        match self {
            Self::Memory(bytes) => Ok(bytes.clone()),
            Self::File { file, offset, len } => {
                let mut bytes = vec![0; usize::try_from(*len).map_err(io::Error::other)?];
                let mut file = file.lock();
                file.seek(SeekFrom::Start(*offset))?;
                file.read_exact(&mut bytes)?;
                Ok(bytes.into())
            }
        }
    }

    pub(super) fn read_checked(&self, digest: Digest) -> io::Result<Bytes> {
        let bytes = self.read()?;
        if Digest::of(&bytes) != digest {
            return Err(damaged());
        }
        Ok(bytes)
    }

    pub(super) fn chunks(&self) -> impl Iterator<Item = io::Result<Bytes>> {
        let starts = (0..self.len()).step_by(CHUNK_BYTES as usize);
        starts.map(|start| self.slice(start, CHUNK_BYTES.min(self.len() - start))?.read())
    }

    pub(super) fn check(&self, digest: Digest) -> io::Result<()> {
        let mut digester = Digester::default();
        for chunk in self.chunks() {
            digester.add(&chunk?);
        }
        if digester.finish() != digest {
            return Err(damaged());
        }
        Ok(())
    }
}
