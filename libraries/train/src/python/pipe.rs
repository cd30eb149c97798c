//! The pipe through which a thread of Python passes a state to its rank. `actinic.py` has the other end.
//!
//! Questions would not serve: they hold up the script's own questions, and end when the script returns.
//!
//! The pipe carries frames. Each begins with a signed length of 64 bits, in the machine's byte order. A positive length is followed by
//! bytes of the state, and a negative one by the text of an error. Zero ends the state.

use std::{
    fs::File,
    io::{self, Read},
};

use actinic::Bytes;

use crate::trainer::{Unwritten, CHUNK_BYTES};

pub(super) struct Chunks {
    pipe: File,
    /// The bytes of the current frame that are not read yet.
    unread: u64,
    has_ended: bool,
}

impl Chunks {
    /// Python has the other end open already, so this does not block.
    pub(super) fn open(path: &str) -> io::Result<Self> {
        Ok(Self { pipe: File::open(path)?, unread: 0, has_ended: false })
    }

    fn read(&mut self, len: u64, into: &mut Vec<u8>) -> Result<(), Unwritten> {
        let read = (&mut self.pipe).take(len).read_to_end(into)?;
        if (read as u64) < len {
            return Err(Unwritten::Lost("its Python process has ended during a save".to_owned()));
        }
        Ok(())
    }

    fn begin_frame(&mut self) -> Result<(), Unwritten> {
        let mut head = Vec::new();
        self.read(size_of::<i64>() as u64, &mut head)?;
        let len = i64::from_ne_bytes(head.try_into().expect("invariant: `read` returns all bytes or fails"));
        if len < 0 {
            let mut text = Vec::new();
            self.read(len.unsigned_abs(), &mut text)?;
            return Err(Unwritten::Failed(String::from_utf8_lossy(&text).into_owned()));
        }
        self.unread = len.unsigned_abs();
        self.has_ended = len == 0;
        Ok(())
    }

    fn next_chunk(&mut self) -> Result<Bytes, Unwritten> {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES as usize);
        while !self.has_ended && (chunk.len() as u64) < CHUNK_BYTES {
            if self.unread == 0 {
                self.begin_frame()?;
            }
            let len = self.unread.min(CHUNK_BYTES - chunk.len() as u64);
            self.read(len, &mut chunk)?;
            self.unread -= len;
        }
        Ok(chunk.into())
    }
}

impl Iterator for Chunks {
    type Item = Result<Bytes, Unwritten>;

    fn next(&mut self) -> Option<Self::Item> {
        (!self.has_ended).then(|| self.next_chunk())
    }
}
