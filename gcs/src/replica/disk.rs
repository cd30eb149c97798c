//! The disk half of a replica: its log, its vote and its tables, in one store.
//!
//! The caller passes any number of jobs to [`DiskCore::run`], then calls [`DiskCore::flush`], which does one fsync for all of them.
//! Effects that `run` returned can be sent before the flush: they show only entries that a majority has.
//!
//! A log entry is one row with a checksum, and is durable before it is acknowledged. The changes of the tables, with the position
//! of their entry, are one rebuildable batch without an fsync, because the log can produce them again. A crash can return the
//! tables to an earlier entry, with all their rows; Raft then passes the later entries again.
//!
//! The log is compacted in two steps, so that no entry is dropped while the tables on disk still need it. One request to compact
//! starts to persist the tables in the background. The next request drops the entries that the first request named. So the log on disk
//! is one compaction behind the log in memory.
//!
//! Invariants:
//! - The rows of the log have no gaps.
//! - The tables, in memory and on disk, are never ahead of the log's end and never behind its start.
//! - An unreadable row is an error. It is never skipped.

mod rows;

use raft::eraftpb::{Entry, HardState};

#[cfg(any(test, feature = "suite"))]
pub(crate) use self::rows::PositionRow;
pub(crate) use self::rows::Truncated;
use self::rows::{
    begin, damaged, encode, hard_state_row, position_row, recover, remove_dropped, HARD_STATE, PAGE, POSITION,
    TRUNCATED,
};
use super::{
    entry::{self, ProposalRef},
    Bootstrap, DiskDone, DiskJob, Position, ReplicaFailed,
};
use crate::{
    record,
    shard::{ClientId, Effect, RequestId, ShardCore, ShardLimits},
    sorted::SortedMap,
    store::{Batch, Column, Store, View},
    tables::{keys, KeyValueRead, Read, Reply, Write},
};

/// The state of a replica as its disk has recovered it.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The term, the vote and the commit index.
    pub hard_state: HardState,
    /// The index and term of the last entry that was dropped from the log.
    pub truncated: (u64, u64),
    /// The entries after `truncated`.
    pub entries: Vec<Entry>,
    /// The position of the tables. Committed entries after it are applied again.
    pub position: Position,
}

pub struct DiskCore<S> {
    shard: Option<ShardCore<S>>,
    limits: ShardLimits,
    position: Position,
    /// The index of the first entry in the log.
    first: u64,
    /// The index of the last entry in the log.
    last: u64,
    views: SortedMap<u64, Box<dyn View>>,
    /// The last entry to drop once the tables are persisted. The store has started to persist them.
    dropping: Option<Truncated>,
    /// Log rows since the last flush.
    batch: Batch,
    /// The tickets of the jobs that wait for the next flush.
    tickets: Vec<u64>,
    must_sync: bool,
    failed: bool,
}

impl<S: Store> DiskCore<S> {
    /// Opens the replica in `store`, or initializes one if the store is empty.
    ///
    /// # Errors
    /// [`ReplicaFailed::Log`] if acknowledged entries are lost or damaged. Any other [`ReplicaFailed`] if the store fails.
    pub fn open(mut store: S, bootstrap: &Bootstrap, limits: ShardLimits) -> Result<(Self, Recovered), ReplicaFailed> {
        let position_row = store.get(Column::Raft, POSITION)?;
        if position_row.is_none() {
            begin(&mut store, bootstrap)?;
        }
        let recovered = recover(&store)?;
        let (last_dropped, _term) = recovered.truncated;
        remove_dropped(&mut store, last_dropped)?;
        let shard = ShardCore::open(store, limits)?;
        let this = Self {
            shard: Some(shard),
            limits,
            position: recovered.position.clone(),
            first: last_dropped + 1,
            last: last_dropped + recovered.entries.len() as u64,
            views: SortedMap::new(),
            dropping: None,
            batch: Batch::new(),
            tickets: Vec::new(),
            must_sync: false,
            failed: false,
        };
        Ok((this, recovered))
    }

    /// The state machine.
    ///
    /// # Panics
    /// If an installation has failed.
    #[must_use]
    pub fn shard(&self) -> &ShardCore<S> {
        self.shard.as_ref().expect("the installation of a snapshot failed before")
    }

    /// The position of the tables.
    #[must_use]
    pub fn position(&self) -> &Position {
        &self.position
    }

    /// Returns the store. Everything since the last flush may be lost.
    #[must_use]
    pub fn into_store(self) -> Option<S> {
        self.shard.map(ShardCore::into_store)
    }

    /// Carries out jobs in order. Appends are durable after [`DiskCore::flush`].
    ///
    /// # Errors
    /// [`ReplicaFailed`] if the replica must stop. `done` contains the results up to then.
    pub fn run(
        &mut self,
        jobs: impl IntoIterator<Item = DiskJob>,
        done: &mut Vec<DiskDone>,
    ) -> Result<(), ReplicaFailed> {
        if self.failed {
            return Err(ReplicaFailed::Stopped);
        }
        let ran = jobs.into_iter().try_for_each(|job| self.run_one(job, done));
        self.failed = ran.is_err();
        ran
    }

    /// Makes all appends durable and reports them.
    ///
    /// # Errors
    /// As [`DiskCore::run`].
    pub fn flush(&mut self, done: &mut Vec<DiskDone>) -> Result<(), ReplicaFailed> {
        if self.failed {
            return Err(ReplicaFailed::Stopped);
        }
        let flushed = self.write_log();
        self.failed = flushed.is_err();
        let is_synced = flushed?;
        if is_synced {
            done.push(DiskDone::Synced);
        }
        done.extend(self.tickets.drain(..).map(DiskDone::Persisted));
        Ok(())
    }

    /// Writes the log rows. Returns whether the store was synced.
    fn write_log(&mut self) -> Result<bool, ReplicaFailed> {
        let batch = std::mem::take(&mut self.batch);
        let must_sync = std::mem::take(&mut self.must_sync);
        let store = self.store()?;
        if !batch.is_empty() {
            store.apply(batch)?;
        }
        if must_sync {
            store.sync()?;
        }
        Ok(must_sync)
    }

    fn machine(&mut self) -> Result<&mut ShardCore<S>, ReplicaFailed> {
        self.shard.as_mut().ok_or(ReplicaFailed::Stopped)
    }

    fn store(&mut self) -> Result<&mut S, ReplicaFailed> {
        Ok(self.machine()?.store_mut())
    }

    fn run_one(&mut self, job: DiskJob, done: &mut Vec<DiskDone>) -> Result<(), ReplicaFailed> {
        let mut effects = Vec::new();
        match job {
            DiskJob::Append { ticket, hard_state, entries, must_sync } => {
                self.append(hard_state.as_ref(), &entries)?;
                self.tickets.push(ticket);
                self.must_sync |= must_sync;
            }
            DiskJob::Install { ticket, hard_state, entries, position } => {
                self.report_all_values_changed(done)?;
                self.install(hard_state.as_ref(), &entries, position)?;
                done.push(DiskDone::Persisted(ticket));
                done.push(DiskDone::Applied(self.position.index));
            }
            DiskJob::Apply { entries, position, answer } => {
                self.apply(&entries, position, &mut effects)?;
                if answer {
                    self.report_changed_values(done)?;
                } else {
                    effects.clear();
                    self.report_all_values_changed(done)?;
                }
                done.push(DiskDone::Applied(self.position.index));
            }
            DiskJob::Read { client, request, read } => self.read(client, request, &read, done)?,
            DiskJob::Subscribe { client, subscription, filter, from } => {
                self.machine()?.on_subscribe(client, subscription, filter, from, &mut effects)?;
            }
            DiskJob::Unsubscribe(client, subscription) => self.machine()?.on_unsubscribe(client, subscription),
            DiskJob::ClientGone(client) => self.machine()?.on_client_gone(client),
            DiskJob::EndSubscriptions => self.machine()?.on_clients_gone(),
            DiskJob::Tick(now) => self.machine()?.on_tick(now, &mut effects)?,
            DiskJob::Compact { index, term } => self.compact(index, term)?,
            DiskJob::Persist => self.store()?.begin_persist()?,
            DiskJob::TakeSnapshot(snapshot) => {
                let view = self.store()?.view()?;
                self.views.insert(snapshot, view);
                done.push(DiskDone::Snapshot(snapshot, self.position.clone()));
            }
            DiskJob::DropSnapshot(snapshot) => {
                self.views.remove(&snapshot);
            }
            DiskJob::ReadChunk { snapshot, transfer, to, after, bytes_max } => {
                let Some(view) = self.views.get(&snapshot) else { return Ok(()) };
                let rows = view.rows(after.as_ref(), bytes_max)?;
                let bytes: usize = rows.iter().map(|(_, key, value)| key.len() + value.len()).sum();
                // A view returns fewer than `bytes_max` bytes only at its end.
                done.push(DiskDone::Chunk { transfer, to, last: bytes < bytes_max, rows });
            }
            DiskJob::Stage { transfer, number, rows } => {
                let store = self.store()?;
                if number == 0 {
                    store.clear_stage()?;
                }
                store.stage(&rows)?;
                done.push(DiskDone::Staged { transfer, number });
            }
        }
        if !effects.is_empty() {
            done.push(DiskDone::Effects(effects));
        }
        Ok(())
    }

    fn read(
        &mut self,
        client: ClientId,
        request: RequestId,
        read: &Read,
        done: &mut Vec<DiskDone>,
    ) -> Result<(), ReplicaFailed> {
        // Consecutive reads share one list of effects. After this step, the last item of `done` is always such a list.
        if !matches!(done.last(), Some(DiskDone::Effects(_))) {
            done.push(DiskDone::Effects(Vec::new()));
        }
        let list_at = done.len() - 1;
        if let DiskDone::Effects(effects) = &mut done[list_at] {
            self.machine()?.on_read(request, client, read, effects)?;
            if let Some(report) = self.value_report(read, effects.last()) {
                done.insert(list_at, report);
            }
        }
        Ok(())
    }

    /// Returns a `DiskDone::Value` if `reply` contains a user's value. In that case, the shard also starts to collect changes of values.
    fn value_report(&mut self, read: &Read, reply: Option<&Effect>) -> Option<DiskDone> {
        let Read::KeyValue(KeyValueRead::Get { namespace, key }) = read else { return None };
        let Some(Effect::Reply { outcome: Ok(Reply::Value(value)), .. }) = reply else { return None };
        let shard = self.shard.as_mut()?;
        if shard.changed_values.is_none() {
            shard.changed_values = Some(Vec::new());
        }
        Some(DiskDone::Value(keys::scoped(namespace, key), value.clone()))
    }

    /// Reports the values that have changed since the last report.
    fn report_changed_values(&mut self, done: &mut Vec<DiskDone>) -> Result<(), ReplicaFailed> {
        let Some(collected) = &mut self.machine()?.changed_values else { return Ok(()) };
        let rows = std::mem::take(collected);
        if !rows.is_empty() {
            done.push(DiskDone::Changed(Some(rows)));
        }
        Ok(())
    }

    /// If the shard collects changes of values, stops collecting them and reports all values as changed.
    fn report_all_values_changed(&mut self, done: &mut Vec<DiskDone>) -> Result<(), ReplicaFailed> {
        let collected = self.machine()?.changed_values.take();
        if collected.is_some() {
            done.push(DiskDone::Changed(None));
        }
        Ok(())
    }

    fn append(&mut self, hard_state: Option<&HardState>, entries: &[Entry]) -> Result<(), ReplicaFailed> {
        if let Some(hard_state) = hard_state {
            let row = hard_state_row(hard_state)?;
            self.batch.put(Column::Raft, HARD_STATE, row);
        }
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(()) };
        assert!(first.index >= self.first && first.index <= self.last + 1, "the log has no gap");
        for entry in entries {
            let row = entry::row(entry)?;
            self.batch.put(Column::Log, entry::row_key(entry.index), row);
        }
        let first_stale = last.index + 1;
        for stale in first_stale..=self.last {
            self.batch.delete(Column::Log, entry::row_key(stale));
        }
        self.last = last.index;
        Ok(())
    }

    fn apply(&mut self, entries: &[Entry], position: Position, effects: &mut Vec<Effect>) -> Result<(), ReplicaFailed> {
        let mut groups = Vec::with_capacity(entries.len());
        for entry in entries {
            let ProposalRef { now, writes } = ProposalRef::decode(&entry.data)?;
            let mut decoded = Vec::with_capacity(writes.len());
            for (client, request, bytes) in writes {
                let write = record::decode::<Write>(bytes)
                    .map_err(|error| damaged(format!("entry {}: {error}", entry.index)))?;
                decoded.push((client, request, write));
            }
            groups.push((now, decoded));
        }
        let row = position_row(&position)?;
        let mut batch = Batch::new();
        batch.put(Column::Raft, POSITION, row);
        self.machine()?.on_writes(groups, batch, effects)?;
        self.position = position;
        Ok(())
    }

    /// Drops the entries of the previous compaction, and starts to persist the tables for the next one.
    fn compact(&mut self, index: u64, term: u64) -> Result<(), ReplicaFailed> {
        assert!(index <= self.position.index, "only applied entries are dropped");
        if let Some(previous) = self.dropping.take() {
            self.store()?.finish_persist()?;
            self.drop_log(previous)?;
        }
        self.store()?.begin_persist()?;
        self.dropping = Some(Truncated { index, term });
        Ok(())
    }

    fn drop_log(&mut self, Truncated { index, term }: Truncated) -> Result<(), ReplicaFailed> {
        // The unwritten batch may contain some of these rows.
        self.write_log_early()?;
        while self.first <= index {
            let mut batch = Batch::new();
            let last_of_page = index.min(self.first + PAGE as u64 - 1);
            for gone in self.first..=last_of_page {
                batch.delete(Column::Log, entry::row_key(gone));
            }
            // Even the first batch stores the new start of the log: a leftover row before the start is not a gap.
            let row = encode(&Truncated { index, term })?;
            batch.put(Column::Raft, TRUNCATED, row);
            self.store()?.apply(batch)?;
            self.first = last_of_page + 1;
        }
        Ok(())
    }

    /// Writes the log rows now. Their fsync still comes with the flush.
    fn write_log_early(&mut self) -> Result<(), ReplicaFailed> {
        let batch = std::mem::take(&mut self.batch);
        if !batch.is_empty() {
            self.store()?.apply(batch)?;
        }
        Ok(())
    }

    fn install(
        &mut self,
        hard_state: Option<&HardState>,
        entries: &[Entry],
        position: Position,
    ) -> Result<(), ReplicaFailed> {
        self.write_log_early()?;
        let mut batch = Batch::new();
        for gone in self.first..=self.last {
            batch.delete(Column::Log, entry::row_key(gone));
        }
        for entry in entries {
            let row = entry::row(entry)?;
            batch.put(Column::Log, entry::row_key(entry.index), row);
        }
        if let Some(hard_state) = hard_state {
            let row = hard_state_row(hard_state)?;
            batch.put(Column::Raft, HARD_STATE, row);
        }
        let truncated = encode(&Truncated { index: position.index, term: position.term })?;
        batch.put(Column::Raft, TRUNCATED, truncated);
        let row = position_row(&position)?;
        batch.put(Column::Raft, POSITION, row);
        let shard = self.shard.take().ok_or(ReplicaFailed::Stopped)?;
        let mut store = shard.into_store();
        store.install(batch)?;
        self.dropping = None;
        let shard = ShardCore::open(store, self.limits)?;
        self.shard = Some(shard);
        self.first = position.index + 1;
        self.last = position.index + entries.len() as u64;
        self.position = position;
        Ok(())
    }

    /// Checks every invariant. Reads all rows of the replica and the shard.
    ///
    /// # Errors
    /// [`ReplicaFailed`] if the store fails.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn sanity_check(&self) -> Result<(), ReplicaFailed> {
        let Some(shard) = &self.shard else { return Err(ReplicaFailed::Stopped) };
        shard.sanity_check()?;
        assert!(self.position.index <= self.last, "the tables are not ahead of the log");
        if self.batch.is_empty() {
            let recovered = recover(shard.store())?;
            assert_eq!(recovered.position, self.position, "the position of the tables");
            let (last_dropped, _term) = recovered.truncated;
            assert_eq!(last_dropped + 1, self.first, "the start of the log");
            assert_eq!(last_dropped + recovered.entries.len() as u64, self.last, "the end of the log");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
