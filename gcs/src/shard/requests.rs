//! Outcomes of recent writes, so a retry is answered and not applied again.
//!
//! Outcomes are stored together with the writes: one row for each client and log entry.
//!
//! Invariants:
//! - For each client, a fixed number of its newest requests is remembered. An older request is refused, since it is unknown whether it
//!   was applied.
//! - A fixed number of clients is remembered: those with the most recent writes.
//! - The stored rows determine what is remembered, so every replica remembers the same requests, also after a restart.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{core::ShardFailed, ClientId, RequestId, ShardLimits};
use crate::{
    record,
    sorted::SortedMap,
    store::{Batch, Column, Store},
    tables::{Reply, TableError},
};

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Remembered {
    /// The number of the write in the shard.
    pub(super) applied: u64,
    pub(super) outcome: Result<Reply, TableError>,
}

/// The outcomes of one client's requests in one log entry, by request number. The first number is the key of the row.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct RememberedRow(Vec<(u64, Remembered)>);

record::records! { RememberedRow = "request outcomes" }

impl RememberedRow {
    /// The number of the first request, which is the key of the row. The row must not be empty.
    fn number(&self) -> u64 {
        let (number, _) = self.0[0];
        number
    }

    fn outcome_of(&self, request: RequestId) -> Option<&Remembered> {
        let (_, remembered) = self.0.iter().find(|(number, _)| *number == request.0)?;
        Some(remembered)
    }
}

/// Whether a request must be applied.
pub(super) enum Admission {
    /// The request is new.
    New,
    /// The request was applied, with this outcome.
    Known(Remembered),
    /// The request may have been applied.
    Forgotten,
}

/// The remembered requests of one client.
#[derive(Default, PartialEq, Eq, Debug)]
struct Session {
    /// For each request number, the row that contains it.
    numbers: SortedMap<u64, u64>,
    /// For each row, how many of its request numbers are remembered.
    rows: SortedMap<u64, usize>,
    last_applied: u64,
}

impl Session {
    /// Drops the oldest request number. Returns that number's row if no remembered number is left in the row.
    fn forget_oldest(&mut self) -> Option<u64> {
        let (_, row) = self.numbers.pop_first()?;
        let remembered_in_row = self.rows.get_mut(&row)?;
        *remembered_in_row -= 1;
        if *remembered_in_row > 0 {
            return None;
        }
        self.rows.remove(&row);
        Some(row)
    }
}

/// The index of remembered requests.
pub(super) struct Requests {
    sessions: SortedMap<ClientId, Session>,
    by_last_applied: SortedMap<u64, ClientId>,
    clients_max: usize,
    per_client_max: usize,
    /// Outcomes that are not in a batch yet.
    pending: SortedMap<ClientId, RememberedRow>,
    /// Outcomes in a batch that is not in the store yet.
    unwritten: Vec<(ClientId, RememberedRow)>,
}

pub(crate) fn row_key(client: ClientId, number: u64) -> Bytes {
    Bytes::from([&client.0.to_be_bytes()[..], &number.to_be_bytes()].concat())
}

pub(crate) fn parse_key(key: &[u8]) -> Option<(ClientId, u64)> {
    let (client, number) = key.split_first_chunk::<16>()?;
    let number = number.try_into().ok()?;
    Some((ClientId(u128::from_be_bytes(*client)), u64::from_be_bytes(number)))
}

impl Requests {
    /// Loads the index from the rows in `store`.
    pub(super) fn open(store: &impl Store, limits: &ShardLimits) -> Result<Self, ShardFailed> {
        const PAGE: usize = 1_024;
        let mut this = Self {
            sessions: SortedMap::new(),
            by_last_applied: SortedMap::new(),
            clients_max: limits.clients_max.max(1),
            per_client_max: limits.requests_per_client_max.max(1),
            pending: SortedMap::new(),
            unwritten: Vec::new(),
        };
        let mut from = Bytes::new();
        loop {
            let rows = store.scan(Column::Requests, b"", &from, PAGE)?;
            for (key, value) in &rows {
                let (client, row) = parse_key(key).ok_or_else(|| ShardFailed::corrupt(Column::Requests, key))?;
                let RememberedRow(requests) = record::decode(value)?;
                for (number, Remembered { applied, .. }) in requests {
                    this.index(client, number, row, applied);
                }
            }
            if rows.len() < PAGE {
                break;
            }
            let (last_key, _) = &rows[PAGE - 1];
            // Appending a zero byte gives the smallest key after `last_key`.
            from = Bytes::from([&last_key[..], &[0]].concat());
        }
        // A row is kept as long as one of its numbers is remembered, so the rows can also contain numbers that were forgotten.
        for session in this.sessions.values_mut() {
            while session.numbers.len() > this.per_client_max {
                session.forget_oldest();
            }
        }
        Ok(this)
    }

    /// Whether a request must be applied.
    pub(super) fn admission(
        &self,
        store: &impl Store,
        client: ClientId,
        request: RequestId,
    ) -> Result<Admission, ShardFailed> {
        let Some(session) = self.sessions.get(&client) else { return Ok(Admission::New) };
        if let Some(row) = session.numbers.get(&request.0) {
            let remembered = self.remembered(store, client, request, *row)?;
            return Ok(Admission::Known(remembered));
        }
        let is_full = session.numbers.len() >= self.per_client_max;
        let is_older_than_all = session.numbers.first_key_value().is_some_and(|(oldest, _)| request.0 < *oldest);
        Ok(if is_full && is_older_than_all { Admission::Forgotten } else { Admission::New })
    }

    fn remembered(
        &self,
        store: &impl Store,
        client: ClientId,
        request: RequestId,
        row: u64,
    ) -> Result<Remembered, ShardFailed> {
        // A retry may be in the same batch as its original.
        for (owner, unwritten) in &self.unwritten {
            if *owner == client
                && let Some(remembered) = unwritten.outcome_of(request)
            {
                return Ok(remembered.clone());
            }
        }
        if let Some(pending) = self.pending.get(&client)
            && let Some(remembered) = pending.outcome_of(request)
        {
            return Ok(remembered.clone());
        }
        let key = row_key(client, row);
        let bytes = store.get(Column::Requests, &key)?.ok_or_else(|| ShardFailed::corrupt(Column::Requests, &key))?;
        let stored: RememberedRow = record::decode(&bytes)?;
        stored.outcome_of(request).cloned().ok_or_else(|| ShardFailed::corrupt(Column::Requests, &key))
    }

    /// Stores the outcome of a request.
    pub(super) fn remember(&mut self, client: ClientId, request: RequestId, remembered: Remembered) {
        let pending = self.pending.entry(client).or_default();
        let applied = remembered.applied;
        pending.0.push((request.0, remembered));
        let row = pending.number();
        self.index(client, request.0, row, applied);
    }

    /// Completes the current rows, adds them to `batch`, and drops the oldest rows beyond the limits. Called once for each log entry, so
    /// the rows are equal on every replica.
    pub(super) fn write(&mut self, batch: &mut Batch) -> Result<(), ShardFailed> {
        for (client, row) in std::mem::take(&mut self.pending) {
            let key = row_key(client, row.number());
            let value = record::encode(&row)?;
            batch.put(Column::Requests, key, value);
            if let Some(session) = self.sessions.get_mut(&client) {
                while session.numbers.len() > self.per_client_max {
                    if let Some(forgotten_row) = session.forget_oldest() {
                        batch.delete(Column::Requests, row_key(client, forgotten_row));
                    }
                }
            }
            self.unwritten.push((client, row));
        }
        while self.sessions.len() > self.clients_max {
            let Some((_, idle)) = self.by_last_applied.pop_first() else { break };
            let Some(session) = self.sessions.remove(&idle) else { continue };
            for row in session.rows.keys() {
                batch.delete(Column::Requests, row_key(idle, *row));
            }
        }
        Ok(())
    }

    /// Drops the copies of the outcomes that were in batches. Called when all batches are in the store.
    pub(super) fn on_written(&mut self) {
        self.unwritten.clear();
    }

    fn index(&mut self, client: ClientId, number: u64, row: u64, applied: u64) {
        let session = self.sessions.entry(client).or_default();
        session.numbers.insert(number, row);
        *session.rows.entry(row).or_default() += 1;
        if applied > session.last_applied {
            self.by_last_applied.remove(&session.last_applied);
            session.last_applied = applied;
            self.by_last_applied.insert(applied, client);
        }
    }

    /// Checks that the index fits the rows.
    pub(super) fn sanity_check(&self, store: &impl Store) -> Result<(), ShardFailed> {
        let limits = ShardLimits {
            clients_max: self.clients_max,
            requests_per_client_max: self.per_client_max,
            ..ShardLimits::default()
        };
        let stored = Self::open(store, &limits)?;
        assert_eq!(stored.by_last_applied, self.by_last_applied, "clients by last write");
        assert_eq!(stored.sessions.len(), self.sessions.len(), "clients");
        assert_eq!(self.by_last_applied.len(), self.sessions.len(), "each client once");
        assert!(self.sessions.len() <= self.clients_max, "clients within their bound");
        assert!(self.pending.is_empty(), "every remembered outcome is written");
        for (client, session) in &self.sessions {
            assert_eq!(stored.sessions.get(client), Some(session), "requests of {client:?}");
            assert!(session.numbers.len() <= self.per_client_max, "requests of {client:?} within their bound");
        }
        Ok(())
    }
}
