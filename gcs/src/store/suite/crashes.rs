//! Checks of what a store contains after a crash.
//!
//! Invariants: a store contains a prefix of the applied batches, including all synced batches. It also contains a prefix of the
//! rebuildable batches, including all persisted batches. If a rebuildable batch survives, all batches before it survive, too.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand_xoshiro::{
    rand_core::{Rng as _, SeedableRng},
    SplitMix64,
};

use super::{get, scan, Fixture};
use crate::store::{Batch, Column, Store};

/// The key with the number of the last batch, in the first column of a history.
const COUNT: &[u8] = b"count";

/// The columns that the batches change: both shared columns and a replica's own columns.
const COLUMNS: &[Column] = &[Column::Meta, Column::Tasks, Column::Log, Column::Raft];

type Rows = BTreeMap<(Column, Bytes), Bytes>;

/// The batches in the order of their application. Each changes several columns, so a partial batch is noticed.
#[derive(Clone, Debug)]
pub struct History {
    /// The content of the store after each number of batches.
    states: Vec<Rows>,
    synced: usize,
    random: SplitMix64,
    columns: &'static [Column],
}

impl Default for History {
    fn default() -> History {
        Self { states: Vec::new(), synced: 0, random: SplitMix64::seed_from_u64(0), columns: &[] }
    }
}

impl History {
    /// The history of an empty store.
    #[must_use]
    pub fn new() -> Self {
        Self::of(COLUMNS)
    }

    /// The history of an empty store whose batches change `columns`. No other history may change these columns.
    fn of(columns: &'static [Column]) -> Self {
        Self { states: vec![Rows::new()], synced: 0, random: SplitMix64::seed_from_u64(1), columns }
    }

    /// The number of applied batches.
    #[must_use]
    pub fn len(&self) -> usize {
        self.states.len() - 1
    }

    /// Whether no batch was applied.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the next batch, which counts as applied.
    ///
    /// # Panics
    /// Never: the history starts with an empty state.
    pub fn next_batch(&mut self) -> Batch {
        let number = Bytes::from(self.states.len().to_be_bytes().to_vec());
        let mut rows = self.states.last().cloned().expect("invariant: a history begins with an empty state");
        let mut batch = Batch::new();
        for column in self.columns.iter().copied() {
            let added = self.draw_key();
            let removed = self.draw_key();
            batch.delete(column, removed.clone());
            batch.put(column, added.clone(), number.clone());
            rows.remove(&(column, removed));
            rows.insert((column, added), number.clone());
        }
        batch.put(self.columns[0], COUNT, number.clone());
        rows.insert((self.columns[0], Bytes::from_static(COUNT)), number);
        self.states.push(rows);
        batch
    }

    /// One of eight keys, at random.
    fn draw_key(&mut self) -> Bytes {
        let byte = (self.random.next_u64() % 8) as u8;
        Bytes::from(vec![byte])
    }

    /// Records that the store was synced.
    pub fn sync(&mut self) {
        self.synced = self.len();
    }

    /// Checks the store after a crash, and returns how many batches it contains. The history continues from there.
    ///
    /// # Panics
    /// If the content is not a prefix of the batches, or a synced batch is missing.
    pub fn check(&mut self, store: &impl Store) -> usize {
        let held = self.held(store);
        assert!(held >= self.synced, "{held} batches are left of {}, and {} were synced", self.len(), self.synced);
        self.states.truncate(held + 1);
        held
    }

    /// Returns how many batches `store` has, synced or not.
    ///
    /// # Panics
    /// If the content is not a prefix of the batches.
    pub fn held(&self, store: &impl Store) -> usize {
        let held = match get(store, self.columns[0], COUNT) {
            Some(count) => usize::from_be_bytes(count[..].try_into().expect("a count is a number")),
            None => 0,
        };
        let mut rows = Rows::new();
        for &column in self.columns {
            for (key, value) in scan(store, column, b"", b"", 100) {
                rows.insert((column, key), value);
            }
        }
        assert!(held <= self.len(), "the store holds {held} batches, and there were {}", self.len());
        assert_eq!(rows, self.states[held], "the store holds {held} batches, but not all of them or more");
        held
    }
}

/// The history of logged and of rebuildable batches, in the order of their application.
#[derive(Clone, Debug)]
pub struct BothKinds {
    logged: History,
    rebuildable: History,
    /// Item `n` is the number of logged batches that were applied before the `n`-th rebuildable batch.
    logged_before: Vec<usize>,
    /// The number of rebuildable batches that the last `begin_persist` covers.
    persisting: usize,
}

impl Default for BothKinds {
    fn default() -> Self {
        Self::new()
    }
}

impl BothKinds {
    /// The history of an empty store.
    #[must_use]
    pub fn new() -> Self {
        let logged = History::of(&[Column::Raft, Column::Log]);
        let rebuildable = History::of(&[Column::Meta, Column::Tasks, Column::Requests]);
        Self { logged, rebuildable, logged_before: vec![0], persisting: 0 }
    }

    /// Applies a logged batch.
    ///
    /// # Panics
    /// If the store fails.
    pub fn log(&mut self, store: &mut impl Store) {
        store.apply(self.logged.next_batch()).expect("the store writes");
    }

    /// Applies a rebuildable batch.
    ///
    /// # Panics
    /// If the store fails.
    pub fn rebuild(&mut self, store: &mut impl Store) {
        store.apply_rebuildable(self.rebuildable.next_batch()).expect("the store writes");
        self.logged_before.push(self.logged.len());
    }

    /// Syncs the store.
    ///
    /// # Panics
    /// If the store fails.
    pub fn sync(&mut self, store: &mut impl Store) {
        store.sync().expect("the store syncs");
        self.logged.sync();
    }

    /// Starts to persist the store.
    ///
    /// # Panics
    /// If the store fails.
    pub fn begin_persist(&mut self, store: &mut impl Store) {
        store.begin_persist().expect("the store begins to persist");
        self.persisting = self.rebuildable.len();
    }

    /// Waits until the store is persisted.
    ///
    /// # Panics
    /// If the store fails.
    pub fn finish_persist(&mut self, store: &mut impl Store) {
        store.finish_persist().expect("the store persists");
        self.rebuildable.synced = self.rebuildable.synced.max(self.persisting);
    }

    /// Checks the content after a crash. Returns the number of logged and of rebuildable batches. The history continues from there.
    ///
    /// # Panics
    /// If the content violates an invariant.
    pub fn check(&mut self, store: &impl Store) -> (usize, usize) {
        let logged = self.logged.check(store);
        let rebuildable = self.rebuildable.check(store);
        let before = self.logged_before[rebuildable];
        assert!(logged >= before, "{rebuildable} rebuildable batches are left, and {logged} of {before} before them");
        self.logged_before.truncate(rebuildable + 1);
        self.persisting = self.persisting.min(rebuildable);
        (logged, rebuildable)
    }
}

pub(super) fn run<F: Fixture>(fixture: &mut F) {
    a_crash_loses_at_most_the_newest_batches(fixture);
    what_a_crash_left_can_be_written_on(fixture);
    rebuildable_rows_are_read_like_others(fixture);
    a_crash_loses_rebuildable_batches_from_the_newest_backwards(fixture);
    rebuildable_batches_and_installations_follow_each_other(fixture);
}

fn rebuildable_rows_are_read_like_others<F: Fixture>(fixture: &mut F) {
    let mut store = fixture.open();
    let mut batch = Batch::new();
    batch.put(Column::Tasks, &b"a"[..], &b"1"[..]);
    batch.put(Column::Raft, &b"position"[..], &b"1"[..]);
    store.apply_rebuildable(batch).expect("the store writes");
    let mut batch = Batch::new();
    batch.put(Column::Tasks, &b"b"[..], &b"2"[..]);
    batch.delete(Column::Tasks, &b"a"[..]);
    store.apply_rebuildable(batch).expect("the store writes");
    assert_eq!(scan(&store, Column::Tasks, b"", b"", 9), [(Bytes::from_static(b"b"), Bytes::from_static(b"2"))]);
    assert_eq!(get(&store, Column::Raft, b"position"), Some(Bytes::from_static(b"1")));
    let view = store.view().expect("there is a view");
    assert_eq!(view.rows(None, 100).expect("the view reads").len(), 1);
    let mut batch = Batch::new();
    batch.put(Column::Log, &b"entry"[..], &b""[..]);
    assert!(store.apply_rebuildable(batch).is_err(), "rows of the log cannot be rebuildable");
    store.finish_persist().expect("without a start there is nothing to wait for");
}

fn a_crash_loses_rebuildable_batches_from_the_newest_backwards<F: Fixture>(fixture: &mut F) {
    let mut store = fixture.open();
    let mut history = BothKinds::new();
    let mut random = SplitMix64::seed_from_u64(3);
    for round in 0..40 {
        for _ in 0..random.next_u64() % 12 {
            match random.next_u64() % 8 {
                0..=2 => history.log(&mut store),
                3..=5 => history.rebuild(&mut store),
                6 => history.sync(&mut store),
                _ if round % 2 == 0 => history.begin_persist(&mut store),
                _ => history.finish_persist(&mut store),
            }
        }
        store = if round % 5 == 4 { fixture.reopen(store) } else { fixture.crash(store) };
        history.check(&store);
    }
}

fn rebuildable_batches_and_installations_follow_each_other<F: Fixture>(fixture: &mut F) {
    let mut store = fixture.open();
    let position = |number: u8| {
        let mut batch = Batch::new();
        batch.put(Column::Raft, &b"position"[..], vec![number]);
        batch
    };
    store.apply(position(0)).expect("the store writes");
    let mut rebuilt = position(1);
    rebuilt.put(Column::Tasks, &b"old"[..], &b""[..]);
    store.apply_rebuildable(rebuilt.clone()).expect("the store writes");
    store.stage(&[(Column::Tasks, "staged".into(), "".into())]).expect("the store stages");
    store.install(position(2)).expect("the store installs");
    let mut rebuilt = position(3);
    rebuilt.put(Column::Tasks, &b"new"[..], &b""[..]);
    store.apply_rebuildable(rebuilt).expect("the store writes");
    // Checks the store after a crash. Returns whether the batch with position 3 has survived.
    let check = |store: &F::Store| {
        let is_new = get(store, Column::Raft, b"position") == Some(Bytes::from_static(&[3]));
        assert_eq!(get(store, Column::Tasks, b"new").is_some(), is_new, "batches are whole");
        assert!(is_new || get(store, Column::Raft, b"position") == Some(Bytes::from_static(&[2])));
        assert!(get(store, Column::Tasks, b"staged").is_some());
        assert!(get(store, Column::Tasks, b"old").is_none());
        is_new
    };
    store = fixture.crash(store);
    let has_survived = check(&store);
    if !has_survived {
        let mut again = position(3);
        again.put(Column::Tasks, &b"new"[..], &b""[..]);
        store.apply_rebuildable(again).expect("the store writes");
    }
    store.begin_persist().expect("the store begins to persist");
    store.finish_persist().expect("the store persists");
    store = fixture.crash(store);
    let has_survived = check(&store);
    assert!(has_survived, "persisted batches are not lost");
}

fn a_crash_loses_at_most_the_newest_batches<F: Fixture>(fixture: &mut F) {
    let mut store = fixture.open();
    let mut history = History::new();
    for (synced, unsynced) in [(0, 0), (0, 3), (1, 0), (5, 1), (3, 40)] {
        for _ in 0..synced {
            store.apply(history.next_batch()).expect("the store writes");
        }
        store.sync().expect("the store syncs");
        history.sync();
        for _ in 0..unsynced {
            store.apply(history.next_batch()).expect("the store writes");
        }
        store = fixture.crash(store);
        history.check(&store);
    }
}

fn what_a_crash_left_can_be_written_on<F: Fixture>(fixture: &mut F) {
    let mut store = fixture.open();
    let mut history = History::new();
    for round in 0..6 {
        store.apply(history.next_batch()).expect("the store writes");
        store.sync().expect("the store syncs");
        history.sync();
        store.apply(history.next_batch()).expect("the store writes");
        store = if round % 2 == 0 { fixture.crash(store) } else { fixture.reopen(store) };
        history.check(&store);
    }
}
