//! The records and logs of submissions in the control store. All functions block.
//!
//! | key | value |
//! |---|---|
//! | `n` | the cluster that has given the last id, and that id |
//! | `o` ID, `e` ID | the record of an unfinished or an ended submission: the byte [`FORMAT`], then JSON |
//! | `l` ID `h` | the first and the last offset of its log |
//! | `l` ID `p` NUMBER | a page of that log |
//!
//! Numbers have eight bytes, big-endian. These rows cannot be watched, so each change of a record also writes a key that can.

use std::{io, ops::Range};

use actinic_actors_base::sorted::OrderBy;
use actinic_actors_wire::{
    gcs::client::GcsPort,
    state::submission::{LogPart, LogStart, Submission},
};
use actinic_gcs::{
    shard::Filter,
    tables::{keys::SUBMISSIONS_NAMESPACE as NAMESPACE, KeyValueRead, KeyValueWrite, Reply},
};
use bytes::Bytes;

/// It is in the shard of the records, so a subscription begins before any later read of them.
const SIGNAL_NAMESPACE: &str = "actinic.submissions.changed";
const SIGNAL: &[u8] = b"id";
const FORMAT: u8 = 1;

const OPEN: u8 = b'o';
const ENDED: u8 = b'e';

const OPEN_MAX: usize = 1_000;
const ENDED_MAX: usize = 1_000;
/// The last page is written again as it fills.
const PAGE_BYTES: u64 = 32 << 10;
const LOG_BYTES_MAX: u64 = 32 << 20;
/// The logs of all ended submissions.
const LOGS_BYTES_MAX: u64 = 128 << 20;
const READ_BYTES_MAX: u64 = 1 << 20;

type Rows = Vec<(Bytes, Bytes)>;

fn key(kind: u8, id: u64) -> Bytes {
    [&[kind][..], &id.to_be_bytes()].concat().into()
}

fn head_key(id: u64) -> Bytes {
    [&key(b'l', id)[..], b"h"].concat().into()
}

fn page_key(id: u64, page: u64) -> Bytes {
    [&key(b'l', id)[..], b"p", &page.to_be_bytes()].concat().into()
}

/// The range with one key.
fn only(key: Bytes) -> (Bytes, Bytes) {
    let end = [&key[..], &[0]].concat().into();
    (key, end)
}

fn number(bytes: &[u8]) -> u64 {
    bytes.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

fn scan(gcs: &GcsPort, (mut from, to): (Bytes, Bytes)) -> io::Result<Rows> {
    let mut rows = Vec::new();
    loop {
        let read = KeyValueRead::Scan { namespace: NAMESPACE.into(), from, to: to.clone() };
        let Reply::Rows(page) = gcs.read(read).map_err(io::Error::other)? else {
            return Err(io::Error::other("the control store has sent an unexpected reply"));
        };
        rows.extend(page.items);
        let Some(next) = page.next else { return Ok(rows) };
        from = next;
    }
}

fn value(gcs: &GcsPort, key: Bytes) -> io::Result<Option<Bytes>> {
    Ok(scan(gcs, only(key))?.pop().map(|(_, value)| value))
}

/// Writes if the row `guard` has the expected value. Returns whether it had.
fn write(gcs: &GcsPort, guard: (Bytes, Option<Bytes>), deletes: Rows, puts: Rows) -> io::Result<bool> {
    let (guard, expected) = guard;
    let batch = KeyValueWrite::Batch { namespace: NAMESPACE.into(), guard, expected, deletes, puts };
    Ok(gcs.write(batch).map_err(io::Error::other)? == Reply::Stored(true))
}

fn encode(record: &Submission) -> io::Result<Bytes> {
    Ok([vec![FORMAT], serde_json::to_vec(record)?].concat().into())
}

/// `None` for a record of a newer format, which stays as it is.
fn decode(bytes: &[u8]) -> Option<Submission> {
    serde_json::from_slice(bytes.strip_prefix(&[FORMAT])?).ok()
}

fn records(gcs: &GcsPort, range: (Bytes, Bytes)) -> io::Result<Vec<Submission>> {
    Ok(scan(gcs, range)?.iter().filter_map(|(_, bytes)| decode(bytes)).collect())
}

fn all_of(kind: u8) -> (Bytes, Bytes) {
    (key(kind, 0), key(kind, u64::MAX))
}

fn signal(gcs: &GcsPort, id: u64) -> io::Result<()> {
    gcs.kv_put(SIGNAL_NAMESPACE, SIGNAL, id.to_string(), true).map(drop).map_err(io::Error::other)
}

/// A subscription to changes of any record.
pub(super) fn changes() -> Filter {
    Filter::values(SIGNAL_NAMESPACE, SIGNAL)
}

/// The unfinished submissions, the oldest first.
pub(super) fn open(gcs: &GcsPort) -> io::Result<Vec<Submission>> {
    records(gcs, all_of(OPEN))
}

/// The submission with this id, or all.
pub(in crate::node) fn list(gcs: &GcsPort, id: Option<u64>) -> io::Result<Vec<Submission>> {
    let range = |kind| id.map_or_else(|| all_of(kind), |id| only(key(kind, id)));
    // In this order, so that one that ends meanwhile is not missed.
    let mut all = records(gcs, range(OPEN))?;
    let ended = records(gcs, range(ENDED))?;
    all.retain(|record| ended.binary_search_by_key(&record.id, |ended| ended.id).is_err());
    all.extend(ended);
    Ok(all)
}

/// Stores a record with the next id.
pub(super) fn add(gcs: &GcsPort, mut record: Submission) -> io::Result<Submission> {
    if open(gcs)?.len() >= OPEN_MAX {
        return Err(io::Error::other(format!("{OPEN_MAX} submissions are unfinished, which is the limit")));
    }
    let counter = Bytes::from_static(b"n");
    let cluster = record.spec.cluster.0.to_be_bytes();
    loop {
        let last = value(gcs, counter.clone())?;
        // A restored cluster does not know the ids that were given after its backup. It continues far beyond them, at the Unix time.
        let is_restored = last.as_ref().is_some_and(|last| !last.starts_with(&cluster));
        let skipped = if is_restored { record.spec.submitted_at_us / 1_000_000 } else { 0 };
        record.id = last.as_deref().map_or(0, number).max(skipped) + 1;
        let count = [&cluster[..], &record.id.to_be_bytes()].concat();
        let puts = vec![(counter.clone(), count.into()), (key(OPEN, record.id), encode(&record)?)];
        if write(gcs, (counter.clone(), last), Vec::new(), puts)? {
            return signal(gcs, record.id).map(|()| record);
        }
    }
}

/// Replaces the record of an unfinished submission, unless `next` returns `None` for it. Returns the new record.
pub(super) fn change(
    gcs: &GcsPort,
    id: u64,
    next: impl Fn(&Submission) -> Option<Submission>,
) -> io::Result<Option<Submission>> {
    loop {
        let stored = value(gcs, key(OPEN, id))?;
        let Some(mut record) = stored.as_deref().and_then(decode).as_ref().and_then(&next) else { return Ok(None) };
        if record.has_ended() {
            let kept = offsets(value(gcs, head_key(id))?.as_deref());
            record.log_bytes = kept.end - kept.start;
        }
        let puts = vec![(key(if record.has_ended() { ENDED } else { OPEN }, id), encode(&record)?)];
        if write(gcs, (key(OPEN, id), stored), vec![only(key(OPEN, id))], puts)? {
            signal(gcs, id)?;
            if record.has_ended() {
                prune(gcs)?;
            }
            return Ok(Some(record));
        }
    }
}

/// Removes the logs and the records of the submissions that have ended first, beyond the limits.
fn prune(gcs: &GcsPort) -> io::Result<()> {
    let mut ended = records(gcs, all_of(ENDED))?;
    ended.order_by_key(|record| std::cmp::Reverse(record.ended_at_us));
    let mut deletes = Vec::new();
    let mut puts = Vec::new();
    let mut log_bytes = 0;
    for (newer, record) in ended.into_iter().enumerate() {
        log_bytes += record.log_bytes;
        if newer >= ENDED_MAX {
            deletes.extend([only(key(ENDED, record.id)), (key(b'l', record.id), key(b'l', record.id + 1))]);
        } else if log_bytes > LOGS_BYTES_MAX && record.log_bytes > 0 {
            let end = offsets(value(gcs, head_key(record.id))?.as_deref()).end;
            deletes.push((page_key(record.id, 0), page_key(record.id, u64::MAX)));
            puts.push((head_key(record.id), head_of(&(end..end))));
            puts.push((key(ENDED, record.id), encode(&Submission { log_bytes: 0, ..record })?));
        }
    }
    match deletes.is_empty() {
        true => Ok(()),
        false => write(gcs, (key(ENDED, 0), None), deletes, puts).map(drop),
    }
}

fn offsets(head: Option<&[u8]>) -> Range<u64> {
    head.and_then(|head| head.split_at_checked(8)).map_or(0..0, |(start, end)| number(start)..number(end))
}

fn head_of(offsets: &Range<u64>) -> Bytes {
    [offsets.start.to_be_bytes(), offsets.end.to_be_bytes()].concat().into()
}

/// Up to [`READ_BYTES_MAX`] of a log. It is empty only at the end.
pub(in crate::node) fn read_log(gcs: &GcsPort, id: u64, from: LogStart) -> io::Result<LogPart> {
    let kept = offsets(value(gcs, head_key(id))?.as_deref());
    let start = match from {
        LogStart::Offset(offset) => offset,
        LogStart::Tail(bytes) => kept.end.saturating_sub(bytes),
    };
    let start = start.max(kept.start).min(kept.end);
    let pages = scan(gcs, (page_key(id, start / PAGE_BYTES), page_key(id, (start + READ_BYTES_MAX) / PAGE_BYTES)))?;
    // The first pages may have been dropped meanwhile.
    let first = pages.first().map_or(start, |(key, _)| number(key) * PAGE_BYTES);
    let bytes: Vec<u8> = pages.iter().map(|(_, page)| &page[..]).collect::<Vec<_>>().concat();
    let skipped = (start.saturating_sub(first) as usize).min(bytes.len());
    Ok(LogPart { start: start.max(first), bytes: Bytes::from(bytes).slice(skipped..) })
}

/// Continues a log. The first write of a later attempt makes the writes of an earlier one fail.
pub(super) struct LogWriter {
    id: u64,
    head: Option<Bytes>,
    /// The last page, unless it is full.
    page: Vec<u8>,
}

impl LogWriter {
    pub(super) fn open(gcs: &GcsPort, id: u64) -> io::Result<Self> {
        let head = value(gcs, head_key(id))?;
        let end = offsets(head.as_deref()).end;
        let mut page = value(gcs, page_key(id, end / PAGE_BYTES))?.unwrap_or_default().to_vec();
        page.resize((end % PAGE_BYTES) as usize, b' ');
        Ok(Self { id, head, page })
    }

    /// After an error, the bytes may have been stored. A repetition of the call stores them once.
    pub(super) fn append(&mut self, gcs: &GcsPort, bytes: &[u8]) -> io::Result<()> {
        let before = offsets(self.head.as_deref());
        let end = before.end + bytes.len() as u64;
        let after = end.saturating_sub(LOG_BYTES_MAX) / PAGE_BYTES * PAGE_BYTES..end;
        let pages = Bytes::from([&self.page, bytes].concat());
        let numbered = (before.end / PAGE_BYTES..).zip(pages.chunks(PAGE_BYTES as usize));
        let mut puts: Rows = numbered.map(|(at, page)| (page_key(self.id, at), pages.slice_ref(page))).collect();
        puts.push((head_key(self.id), head_of(&after)));
        let dropped = (page_key(self.id, before.start / PAGE_BYTES), page_key(self.id, after.start / PAGE_BYTES));
        let deletes = Vec::from_iter((after.start > before.start).then_some(dropped));
        let is_written = write(gcs, (head_key(self.id), self.head.clone()), deletes, puts)?;
        if is_written || value(gcs, head_key(self.id))? == Some(head_of(&after)) {
            self.head = Some(head_of(&after));
            self.page = pages[pages.len() - (end % PAGE_BYTES) as usize..].to_vec();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::NodeId;

    use super::{super::intake::record_of, *};
    use actinic_actors_engine::runtime::{engine::EngineConfig, start::RunningEngine};
    use actinic_actors_wire::protocol::ExecutableHash;

    #[test]
    fn a_restored_cluster_skips_the_ids_of_the_old_one() {
        let running = RunningEngine::start(EngineConfig::for_tests()).unwrap();
        let ids = [1, 1, 2, 2].map(|cluster| {
            let mut record = record_of(&Default::default(), ExecutableHash([1; 32]), NodeId(1), NodeId(cluster));
            record.spec.submitted_at_us = 500_000_000;
            add(&running.engine().gcs, record).unwrap().id
        });
        assert_eq!(ids, [1, 2, 501, 502]);
    }

    #[test]
    fn a_log_continues_after_a_write_with_a_lost_answer() {
        let running = RunningEngine::start(EngineConfig::for_tests()).unwrap();
        let gcs = &running.engine().gcs;
        let [mut unanswered, mut log, mut replaced] = [(); 3].map(|()| LogWriter::open(gcs, 1).unwrap());
        unanswered.append(gcs, b"one ").unwrap();
        log.append(gcs, b"one ").unwrap();
        log.append(gcs, b"two").unwrap();
        replaced.append(gcs, b"late").unwrap();
        assert_eq!(read_log(gcs, 1, LogStart::Offset(0)).unwrap().bytes, "one two");
    }
}
