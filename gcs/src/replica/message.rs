//! Messages between replicas, and their encoding: one byte with the kind, then the body.
//!
//! The body is protobuf for messages of the `raft` crate, and MessagePack for chunks of a snapshot. Decoding never panics.

use bytes::Bytes;
use protobuf::{CodedInputStream, Message as _, ProtobufError};
use raft::eraftpb::Message;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::store::Column;

/// A message between replicas.
#[derive(Clone, Debug)]
pub enum PeerMessage {
    /// A message of the Raft protocol.
    Raft(Box<Message>),
    /// A chunk of a snapshot.
    Chunk {
        /// The id of the transfer, the same at sender and receiver.
        transfer: u64,
        /// The number of the chunk, from 0.
        number: u64,
        rows: Vec<(Column, Bytes, Bytes)>,
        /// The Raft message of the snapshot. It comes with the last chunk.
        end: Option<Box<Message>>,
    },
    /// The receiver has staged a chunk, and the sender may send the next one.
    ChunkStaged { transfer: u64, number: u64 },
    /// The receiver lacks the earlier chunks of this transfer, so the sender must start another one.
    UnknownTransfer(u64),
}

/// Why a message cannot be decoded.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum WireError {
    /// The kind is unknown to this build.
    #[error("unknown kind of replica message: {0:?}")]
    Kind(Option<u8>),
    #[error("a message between replicas cannot be decoded")]
    Raft(#[from] ProtobufError),
    #[error("a chunk of a snapshot cannot be decoded")]
    Chunk(#[from] rmp_serde::decode::Error),
    /// The chunk names a column that is unknown to this build.
    #[error("the snapshot has rows of the unknown column {0:?}; update this replica first")]
    Column(String),
}

#[derive(Serialize, Deserialize)]
struct ChunkBody {
    transfer: u64,
    number: u64,
    rows: Vec<(String, Bytes, Bytes)>,
    end: Option<Bytes>,
}

const RAFT: u8 = 1;
const CHUNK: u8 = 2;
const STAGED: u8 = 3;
const UNKNOWN_TRANSFER: u8 = 4;

impl PeerMessage {
    /// Encodes the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Raft(message) => {
                let mut bytes = vec![RAFT];
                message.write_to_vec(&mut bytes).expect("invariant: raft's messages have an encoding");
                bytes
            }
            Self::Chunk { transfer, number, rows, end } => {
                let rows =
                    rows.iter().map(|(column, key, value)| (column.name().to_owned(), key.clone(), value.clone()));
                let end = end.as_ref().map(|message| {
                    Bytes::from(message.write_to_bytes().expect("invariant: raft's messages have an encoding"))
                });
                let body = ChunkBody { transfer: *transfer, number: *number, rows: rows.collect(), end };
                packed(CHUNK, &body)
            }
            Self::ChunkStaged { transfer, number } => packed(STAGED, &(transfer, number)),
            Self::UnknownTransfer(transfer) => packed(UNKNOWN_TRANSFER, transfer),
        }
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// [`WireError`] if the bytes are not a valid message.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        match bytes.split_first() {
            Some((&RAFT, body)) => Ok(Self::Raft(Box::new(parse(body)?))),
            Some((&CHUNK, body)) => {
                let ChunkBody { transfer, number, rows, end } = crate::msgpack::from_slice(body)?;
                let rows: Result<Vec<_>, WireError> = rows
                    .into_iter()
                    .map(|(name, key, value)| match Column::named(&name) {
                        Some(column) if column.is_shared() => Ok((column, key, value)),
                        _ => Err(WireError::Column(name)),
                    })
                    .collect();
                let end = end.map(|bytes| parse(&bytes)).transpose()?.map(Box::new);
                Ok(Self::Chunk { transfer, number, rows: rows?, end })
            }
            Some((&STAGED, body)) => {
                let (transfer, number) = crate::msgpack::from_slice(body)?;
                Ok(Self::ChunkStaged { transfer, number })
            }
            Some((&UNKNOWN_TRANSFER, body)) => Ok(Self::UnknownTransfer(crate::msgpack::from_slice(body)?)),
            kind => Err(WireError::Kind(kind.map(|(kind, _)| *kind))),
        }
    }
}

/// Decodes a message of the `raft` crate. The `protobuf` crate allocates up to 10 MB for a length without checking it, unless it
/// has a limit and the input is a contiguous slice. This function provides both.
pub(crate) fn parse<M: protobuf::Message>(bytes: &[u8]) -> Result<M, ProtobufError> {
    let bytes = Bytes::copy_from_slice(bytes);
    let mut input = CodedInputStream::from_carllerche_bytes(&bytes);
    input.push_limit(bytes.len() as u64)?;
    let mut message = M::new();
    message.merge_from(&mut input)?;
    input.check_eof()?;
    message.check_initialized()?;
    Ok(message)
}

fn packed(kind: u8, body: &impl Serialize) -> Vec<u8> {
    let mut bytes = vec![kind];
    crate::msgpack::write(&mut bytes, body).expect("invariant: plain data has an encoding");
    bytes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn messages_read_back_what_they_wrote() {
        let mut message = Message::default();
        (message.term, message.from, message.to) = (7, 1, 2);
        let rows = vec![(Column::Nodes, Bytes::from_static(b"key"), Bytes::from_static(b"value"))];
        let chunk = PeerMessage::Chunk { transfer: 3, number: 4, rows, end: Some(Box::new(message.clone())) };
        for sent in [
            PeerMessage::Raft(Box::new(message)),
            chunk,
            PeerMessage::ChunkStaged { transfer: 1, number: 2 },
            PeerMessage::UnknownTransfer(1),
        ] {
            let got = PeerMessage::decode(&sent.encode()).unwrap();
            assert_eq!(format!("{got:?}"), format!("{sent:?}"));
        }
    }

    #[test]
    fn a_chunk_with_a_replicas_own_rows_is_refused() {
        let rows = vec![(Column::Raft, Bytes::from_static(b"vote"), Bytes::new())];
        let chunk = PeerMessage::Chunk { transfer: 0, number: 0, rows, end: None };
        assert!(matches!(PeerMessage::decode(&chunk.encode()), Err(WireError::Column(_))));
    }

    proptest! {
        #[test]
        fn decoding_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..96)) {
            let _ = PeerMessage::decode(&bytes);
        }
    }
}
