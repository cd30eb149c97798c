//! The content of log entries, and their rows on disk.
//!
//! A row is a checksum (XXH3, 64 bits), then the entry as protobuf. A damaged row is an error and is never applied.

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{Entry, EntryType};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{message::parse, ReplicaFailed};
use crate::{
    record,
    shard::{ClientId, RequestId},
    Millis,
};

/// An estimate of the bytes that an entry needs for each write, in addition to the write itself.
pub(super) const WRITE_OVERHEAD_BYTES: usize = 40;
/// The size of the time at the start of an entry's data.
const TIME_BYTES: usize = 8;
/// The size of the checksum at the start of a row.
const CHECKSUM_BYTES: usize = 8;

/// The writes of one entry, in order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    /// The leader's time for all writes of the entry. It never decreases from entry to entry.
    pub(crate) now: Millis,
    /// The writes, each with its client and request. A write is encoded on arrival, so its size is known.
    pub(crate) writes: Vec<(ClientId, RequestId, Bytes)>,
}

/// A [`Proposal`] that borrows from the entry.
#[derive(Debug, Deserialize)]
pub(crate) struct ProposalRef<'a> {
    pub(crate) now: Millis,
    #[serde(borrow)]
    pub(crate) writes: Vec<(ClientId, RequestId, &'a [u8])>,
}

record::records! { Proposal = "log entry" }

/// The leader's time, read from the first bytes of an entry. `None` for a membership change, and for an entry without data.
pub(super) fn time_of(entry: &Entry) -> Option<Millis> {
    if entry.get_entry_type() != EntryType::EntryNormal {
        return None;
    }
    let time = entry.data.first_chunk()?;
    Some(Millis(u64::from_be_bytes(*time)))
}

impl Proposal {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, ReplicaFailed> {
        let mut data = self.now.0.to_be_bytes().to_vec();
        data.reserve(self.writes.iter().map(|(.., write)| write.len() + WRITE_OVERHEAD_BYTES).sum());
        record::encode_into(self, &mut data).map_err(|error| ReplicaFailed::Log(error.to_string()))?;
        Ok(data)
    }
}

impl<'a> ProposalRef<'a> {
    /// Decodes an entry's data.
    pub(crate) fn decode(data: &'a [u8]) -> Result<Self, ReplicaFailed> {
        // Data that is too short gives an empty body, which the decoder refuses.
        let body = data.get(TIME_BYTES..).unwrap_or_default();
        record::decode_as::<Proposal, _>(body).map_err(|error| ReplicaFailed::Log(error.to_string()))
    }
}

pub(super) fn row_key(index: u64) -> Bytes {
    Bytes::copy_from_slice(&index.to_be_bytes())
}

pub(crate) fn row(entry: &Entry) -> Result<Bytes, ReplicaFailed> {
    let mut bytes = vec![0; CHECKSUM_BYTES];
    entry.write_to_vec(&mut bytes).map_err(|error| ReplicaFailed::Log(error.to_string()))?;
    let sum = xxh3_64(&bytes[CHECKSUM_BYTES..]).to_be_bytes();
    bytes[..CHECKSUM_BYTES].copy_from_slice(&sum);
    Ok(Bytes::from(bytes))
}

/// Decodes a row of the log.
pub(crate) fn parse_row(index: u64, row: &[u8]) -> Result<Entry, ReplicaFailed> {
    let (sum, body) = row.split_first_chunk().ok_or_else(|| damaged(index, "it is too short"))?;
    if u64::from_be_bytes(*sum) != xxh3_64(body) {
        return Err(damaged(index, "its checksum is wrong"));
    }
    let entry = parse::<Entry>(body).map_err(|error| damaged(index, &error.to_string()))?;
    if entry.index != index {
        return Err(damaged(index, "it has another index"));
    }
    Ok(entry)
}

fn damaged(index: u64, how: &str) -> ReplicaFailed {
    ReplicaFailed::Log(format!("entry {index}: {how}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_with_one_flipped_bit_is_not_read() {
        let entry = Entry { index: 9, term: 2, data: Bytes::from_static(b"data"), ..Entry::default() };
        let row = row(&entry).unwrap();
        assert_eq!(parse_row(9, &row).unwrap(), entry);
        assert!(parse_row(8, &row).is_err());
        for at in 0..row.len() {
            let mut flipped = row.to_vec();
            flipped[at] ^= 1;
            assert!(parse_row(9, &flipped).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_proposal_starts_with_its_time_and_is_read_in_place() {
        let write = (ClientId(u128::MAX), RequestId(9), Bytes::from_static(b"write"));
        let proposal = Proposal { now: Millis(77), writes: vec![write] };
        let mut entry = Entry { data: proposal.encode().unwrap().into(), ..Entry::default() };
        assert_eq!(time_of(&entry), Some(Millis(77)));
        let read = ProposalRef::decode(&entry.data).unwrap();
        assert_eq!(read.now, proposal.now);
        assert_eq!(read.writes, [(ClientId(u128::MAX), RequestId(9), b"write".as_slice())]);
        entry.set_entry_type(EntryType::EntryConfChange);
        assert_eq!(time_of(&entry), None);
        assert!(ProposalRef::decode(b"short").is_err());
    }
}
