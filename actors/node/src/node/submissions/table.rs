//! The records and logs of submissions in the control store. All functions block.
//!
//! | key | value |
//! |---|---|
//! | `n` | the cluster that has assigned the last id, and that id |
//! | `o` ID, `e` ID | the record of an unfinished or an ended submission: the byte [`FORMAT`], then JSON |
//! | `l` ID `h` | the start and end offsets of the submission's log |
//! | `l` ID `p` NUMBER | a page of that log |
//!
//! Numbers have eight bytes, big-endian. These rows cannot be watched, so each change of a record also writes a watchable signal key.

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

/// This namespace is in the same shard as the records, so a subscription is in effect before any later read of the records.
const SIGNAL_NAMESPACE: &str = "actinic.submissions.changed";
const SIGNAL: &[u8] = b"id";
const FORMAT: u8 = 1;

const OPEN: u8 = b'o';
const ENDED: u8 = b'e';
const LOG: u8 = b'l';

const OPEN_MAX: usize = 1_000;
const ENDED_MAX: usize = 1_000;
/// The size of a page of a log. The last page is written again as it fills.
const PAGE_BYTES: u64 = 32 << 10;
const LOG_BYTES_MAX: u64 = 32 << 20;
/// The limit for the logs of all ended submissions together.
const LOGS_BYTES_MAX: u64 = 128 << 20;
const READ_BYTES_MAX: u64 = 1 << 20;

type Rows = Vec<(Bytes, Bytes)>;
/// The first key of a range, and the key at which the range ends. The end is excluded.
type KeyRange = (Bytes, Bytes);

fn key(kind: u8, id: u64) -> Bytes {
    [&[kind][..], &id.to_be_bytes()].concat().into()
}

fn head_key(id: u64) -> Bytes {
    [&key(LOG, id)[..], b"h"].concat().into()
}

fn page_key(id: u64, page: u64) -> Bytes {
    [&key(LOG, id)[..], b"p", &page.to_be_bytes()].concat().into()
}

/// The range with one key.
fn only(key: Bytes) -> KeyRange {
    let end = [&key[..], &[0]].concat().into();
    (key, end)
}

/// The number in the last eight bytes; 0 if there are fewer.
fn number(bytes: &[u8]) -> u64 {
    bytes.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

fn scan(gcs: &GcsPort, (mut from, to): KeyRange) -> io::Result<Rows> {
    let mut rows = Vec::new();
    loop {
        let read = KeyValueRead::Scan { namespace: NAMESPACE.into(), from, to: to.clone() };
        let reply = gcs.read(read).map_err(io::Error::other)?;
        let Reply::Rows(page) = reply else {
            return Err(io::Error::other("the control store has sent an unexpected reply"));
        };
        rows.extend(page.items);
        let Some(next) = page.next else { return Ok(rows) };
        from = next;
    }
}

fn value(gcs: &GcsPort, key: Bytes) -> io::Result<Option<Bytes>> {
    let mut rows = scan(gcs, only(key))?;
    Ok(rows.pop().map(|(_, value)| value))
}

/// Writes only if the row `guard` has the expected value. Returns whether the write was applied.
fn write(gcs: &GcsPort, guard: (Bytes, Option<Bytes>), deletes: Vec<KeyRange>, puts: Rows) -> io::Result<bool> {
    let (guard, expected) = guard;
    let batch = KeyValueWrite::Batch { namespace: NAMESPACE.into(), guard, expected, deletes, puts };
    let reply = gcs.write(batch).map_err(io::Error::other)?;
    Ok(reply == Reply::Stored(true))
}

fn encode(record: &Submission) -> io::Result<Bytes> {
    let json = serde_json::to_vec(record)?;
    Ok([vec![FORMAT], json].concat().into())
}

/// `None` for a record of a newer format, which stays as it is.
fn decode(bytes: &[u8]) -> Option<Submission> {
    let json = bytes.strip_prefix(&[FORMAT])?;
    serde_json::from_slice(json).ok()
}

fn records(gcs: &GcsPort, range: KeyRange) -> io::Result<Vec<Submission>> {
    let rows = scan(gcs, range)?;
    Ok(rows.iter().filter_map(|(_, bytes)| decode(bytes)).collect())
}

fn all_of(kind: u8) -> KeyRange {
    (key(kind, 0), key(kind, u64::MAX))
}

fn signal(gcs: &GcsPort, id: u64) -> io::Result<()> {
    let overwrite = true;
    gcs.kv_put(SIGNAL_NAMESPACE, SIGNAL, id.to_string(), overwrite).map(drop).map_err(io::Error::other)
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
    let range = |kind| match id {
        Some(id) => only(key(kind, id)),
        None => all_of(kind),
    };
    // The open records are read first, so that a submission that ends between the two reads is not missed.
    let mut all = records(gcs, range(OPEN))?;
    let ended = records(gcs, range(ENDED))?;
    all.retain(|record| ended.binary_search_by_key(&record.id, |ended| ended.id).is_err());
    all.extend(ended);
    Ok(all)
}

/// Stores a record with the next id.
pub(super) fn add(gcs: &GcsPort, mut record: Submission) -> io::Result<Submission> {
    let unfinished = open(gcs)?.len();
    if unfinished >= OPEN_MAX {
        return Err(io::Error::other(format!("{OPEN_MAX} submissions are unfinished, which is the limit")));
    }
    let counter = Bytes::from_static(b"n");
    let cluster = record.spec.cluster.0.to_be_bytes();
    loop {
        let last = value(gcs, counter.clone())?;
        // A restored cluster has no record of the ids assigned after its backup. To avoid them, its ids jump to the Unix time.
        let is_restored = last.as_ref().is_some_and(|last| !last.starts_with(&cluster));
        let last_skipped_id = if is_restored { record.spec.submitted_at_us / 1_000_000 } else { 0 };
        let last_id = last.as_deref().map_or(0, number);
        record.id = last_id.max(last_skipped_id) + 1;
        let count = [&cluster[..], &record.id.to_be_bytes()].concat();
        let encoded = encode(&record)?;
        let puts = vec![(counter.clone(), count.into()), (key(OPEN, record.id), encoded)];
        let is_written = write(gcs, (counter.clone(), last), Vec::new(), puts)?;
        if is_written {
            signal(gcs, record.id)?;
            return Ok(record);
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
        let Some(former) = stored.as_deref().and_then(decode) else { return Ok(None) };
        let Some(mut record) = next(&former) else { return Ok(None) };
        if record.has_ended() {
            let kept = kept_offsets(gcs, id)?;
            record.log_bytes = kept.end - kept.start;
        }
        let kind = if record.has_ended() { ENDED } else { OPEN };
        let encoded = encode(&record)?;
        let puts = vec![(key(kind, id), encoded)];
        // A batch deletes before it puts, so an unfinished record stays under this key.
        let deletes = vec![only(key(OPEN, id))];
        let is_written = write(gcs, (key(OPEN, id), stored), deletes, puts)?;
        if is_written {
            signal(gcs, id)?;
            if record.has_ended() {
                prune(gcs)?;
            }
            return Ok(Some(record));
        }
    }
}

/// Removes the logs and records of ended submissions that exceed the limits, starting with those that ended earliest.
fn prune(gcs: &GcsPort) -> io::Result<()> {
    let mut ended = records(gcs, all_of(ENDED))?;
    ended.order_by_key(|record| std::cmp::Reverse(record.ended_at_us));
    let mut deletes = Vec::new();
    let mut puts = Vec::new();
    let mut log_bytes = 0;
    for (newer_records, record) in ended.into_iter().enumerate() {
        log_bytes += record.log_bytes;
        if newer_records >= ENDED_MAX {
            let whole_log = (key(LOG, record.id), key(LOG, record.id + 1));
            deletes.extend([only(key(ENDED, record.id)), whole_log]);
        } else if log_bytes > LOGS_BYTES_MAX && record.log_bytes > 0 {
            let end = kept_offsets(gcs, record.id)?.end;
            deletes.push((page_key(record.id, 0), page_key(record.id, u64::MAX)));
            puts.push((head_key(record.id), head_of(&(end..end))));
            let without_log = Submission { log_bytes: 0, ..record };
            let encoded = encode(&without_log)?;
            puts.push((key(ENDED, without_log.id), encoded));
        }
    }
    if deletes.is_empty() {
        return Ok(());
    }
    // No submission has the id 0, so this guard always holds.
    let no_guard = (key(ENDED, 0), None);
    write(gcs, no_guard, deletes, puts).map(drop)
}

/// The offsets of the part of a log that the control store has.
fn kept_offsets(gcs: &GcsPort, id: u64) -> io::Result<Range<u64>> {
    let head = value(gcs, head_key(id))?;
    Ok(offsets(head.as_deref()))
}

fn offsets(head: Option<&[u8]>) -> Range<u64> {
    match head.and_then(|head| head.split_at_checked(8)) {
        Some((start, end)) => number(start)..number(end),
        None => 0..0,
    }
}

fn head_of(offsets: &Range<u64>) -> Bytes {
    [offsets.start.to_be_bytes(), offsets.end.to_be_bytes()].concat().into()
}

/// Up to [`READ_BYTES_MAX`] of a log. The part is empty only at the end of the log.
pub(in crate::node) fn read_log(gcs: &GcsPort, id: u64, from: LogStart) -> io::Result<LogPart> {
    let kept = kept_offsets(gcs, id)?;
    let start = match from {
        LogStart::Offset(offset) => offset,
        LogStart::Tail(bytes) => kept.end.saturating_sub(bytes),
    };
    let start = start.max(kept.start).min(kept.end);
    let start_page = start / PAGE_BYTES;
    let end_page = (start + READ_BYTES_MAX) / PAGE_BYTES;
    let pages = scan(gcs, (page_key(id, start_page), page_key(id, end_page)))?;
    // The first pages may have been dropped meanwhile.
    let pages_start = pages.first().map_or(start, |(key, _)| number(key) * PAGE_BYTES);
    let contents: Vec<&[u8]> = pages.iter().map(|(_, page)| &page[..]).collect();
    let bytes = contents.concat();
    let bytes_before_start = start.saturating_sub(pages_start) as usize;
    let skipped = bytes_before_start.min(bytes.len());
    Ok(LogPart { start: start.max(pages_start), bytes: Bytes::from(bytes).slice(skipped..) })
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
        let last_page = value(gcs, page_key(id, end / PAGE_BYTES))?;
        let mut page = last_page.unwrap_or_default().to_vec();
        page.resize((end % PAGE_BYTES) as usize, b' ');
        Ok(Self { id, head, page })
    }

    /// After an error, the bytes may have been stored. Repeating the call does not store them twice.
    pub(super) fn append(&mut self, gcs: &GcsPort, bytes: &[u8]) -> io::Result<()> {
        let before = offsets(self.head.as_deref());
        let end = before.end + bytes.len() as u64;
        let first_kept_page = end.saturating_sub(LOG_BYTES_MAX) / PAGE_BYTES;
        let start = first_kept_page * PAGE_BYTES;
        let after = start..end;
        let pages = Bytes::from([&self.page, bytes].concat());
        let first_written_page = before.end / PAGE_BYTES;
        let numbered = (first_written_page..).zip(pages.chunks(PAGE_BYTES as usize));
        let mut puts: Rows = numbered.map(|(at, page)| (page_key(self.id, at), pages.slice_ref(page))).collect();
        puts.push((head_key(self.id), head_of(&after)));
        let mut deletes = Vec::new();
        if after.start > before.start {
            deletes.push((page_key(self.id, before.start / PAGE_BYTES), page_key(self.id, first_kept_page)));
        }
        let is_written = write(gcs, (head_key(self.id), self.head.clone()), deletes, puts)?;
        if !is_written {
            let stored_head = value(gcs, head_key(self.id))?;
            let was_stored_earlier = stored_head == Some(head_of(&after));
            if !was_stored_earlier {
                // Another attempt has written to the log, so these bytes are discarded.
                return Ok(());
            }
        }
        self.head = Some(head_of(&after));
        let last_page_bytes = (end % PAGE_BYTES) as usize;
        self.page = pages[pages.len() - last_page_bytes..].to_vec();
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
        let open_log = || LogWriter::open(gcs, 1).unwrap();
        let mut unanswered = open_log();
        let mut log = open_log();
        let mut replaced = open_log();
        unanswered.append(gcs, b"one ").unwrap();
        log.append(gcs, b"one ").unwrap();
        log.append(gcs, b"two").unwrap();
        replaced.append(gcs, b"late").unwrap();
        assert_eq!(read_log(gcs, 1, LogStart::Offset(0)).unwrap().bytes, "one two");
    }
}
