//! Tests of shared mappings between nodes on the same machine.

use std::collections::VecDeque;

use actinic_actors_base::sorted::SortedMap;

use super::*;
use crate::node::object_manager::pull::core::{PullCore, PullEffect, PullLimits};

const OWNER: ProcessId = ProcessId { node: OTHER, worker: WorkerId(9) };

fn loan(number: u64) -> SharedMapping {
    SharedMapping { to: OTHER, number }
}

fn lender(number: u64) -> MappingSource {
    MappingSource { node: OTHER, number }
}

/// A node where process 1 reads an object through a shared mapping.
fn borrowing() -> (Bench, StoredId) {
    let mut bench = Bench::new();
    bench.act(|core, effects| core.on_pin(remote(1), process(1), 1, (OWNER, 100), effects));
    bench.act(|core, effects| core.on_lent(remote(1), lender(5), effects));
    bench.take();
    (bench, remote(1))
}

#[test]
fn a_shared_object_stays_until_its_mapping_is_released() {
    let mut bench = Bench::new();
    let stored = bench.sealed_by(process(1));
    bench.act(|core, effects| core.on_borrow(stored, loan(5), effects));
    let reader = Reader::Loan(loan(5));
    assert_eq!(bench.take(), [LocalObjectsEffect::Pin { stored, reader, request: 5 }]);
    bench.act(|core, effects| core.on_release(stored, process(1), effects));
    bench.act(|core, effects| core.on_return(stored, loan(4), effects));
    assert_eq!(bench.take(), [], "the return of another mapping has no effect");
    bench.act(|core, effects| core.on_return(stored, loan(5), effects));
    assert_eq!(bench.take(), [LocalObjectsEffect::Unpin(stored, reader), LocalObjectsEffect::Free(stored)]);
    bench.act(|core, effects| core.on_borrow(stored, loan(6), effects));
    assert!(matches!(bench.take()[..], [LocalObjectsEffect::Refuse { request: 6, .. }]));
}

#[test]
fn a_lost_reader_node_releases_its_mappings() {
    let mut bench = Bench::new();
    let stored = bench.sealed_by(process(1));
    bench.act(|core, effects| core.on_borrow(stored, loan(5), effects));
    bench.take();
    bench.act(|core, effects| core.on_node_died(Millis(0), OTHER, effects));
    assert_eq!(bench.take(), [LocalObjectsEffect::Unpin(stored, Reader::Loan(loan(5)))]);
}

#[test]
fn mapped_and_incomplete_objects_are_not_shared_further() {
    let (mut bench, stored) = borrowing();
    bench.act(|core, effects| core.on_borrow(stored, loan(7), effects));
    bench.act(|core, effects| core.on_pin(remote(2), process(1), 2, (OWNER, 100), effects));
    bench.act(|core, effects| core.on_borrow(remote(2), loan(8), effects));
    let refused = bench.take().into_iter().filter(|effect| matches!(effect, LocalObjectsEffect::Refuse { .. }));
    assert_eq!(refused.count(), 2);
}

#[test]
fn a_shared_mapping_is_released_after_a_time_without_readers() {
    let (mut bench, stored) = borrowing();
    bench.act(|core, effects| core.on_time(Millis(1_000), effects));
    bench.act(|core, effects| core.on_unpin(stored, process(1), effects));
    bench.act(|core, effects| core.on_time(Millis(1_010), effects));
    bench.act(|core, effects| core.on_pin(stored, process(1), 2, (OWNER, 100), effects));
    bench.act(|core, effects| core.on_time(Millis(1_050), effects));
    bench.act(|core, effects| core.on_unpin(stored, process(1), effects));
    bench.act(|core, effects| core.on_memory_shortage(1_000, effects));
    bench.act(|core, effects| core.on_time(Millis(1_120), effects));
    bench.act(|core, effects| core.on_time(Millis(1_120 + LOAN_IDLE_MS - 1), effects));
    let returned = LocalObjectsEffect::Return(stored, lender(5));
    assert!(!bench.take().contains(&returned), "it was read in the meantime, and uses no memory of this node");
    bench.act(|core, effects| core.on_time(Millis(1_120 + LOAN_IDLE_MS), effects));
    assert_eq!(bench.take(), [returned]);
    assert!(bench.core.is_empty());
}

#[test]
fn views_of_a_lost_source_are_not_counted_for_a_later_copy() {
    let (mut bench, stored) = borrowing();
    bench.act(|core, effects| core.on_node_died(Millis(0), OTHER, effects));
    assert_eq!(bench.take(), [LocalObjectsEffect::Lost(stored)]);
    bench.act(|core, effects| core.on_pin(stored, process(1), 2, (OWNER, 100), effects));
    bench.act(|core, effects| core.on_pulled(stored, false, effects));
    bench.act(|core, effects| core.on_free(stored, effects));
    bench.take();
    bench.act(|core, effects| core.on_unpin(stored, process(1), effects));
    assert_eq!(bench.take(), [], "this releases the old view");
    bench.act(|core, effects| core.on_unpin(stored, process(1), effects));
    assert_eq!(
        bench.take(),
        [LocalObjectsEffect::Unpin(stored, Reader::Process(process(1))), LocalObjectsEffect::Free(stored)]
    );
}

/// A message between the two nodes.
enum NodeMessage {
    Borrow(StoredId, SharedMapping),
    Lent(StoredId, MappingSource, bool),
    Return(StoredId, SharedMapping),
}

/// Two nodes with a connection that sometimes breaks. Processes of one read objects of the other.
struct World {
    state: u64,
    now: u64,
    lender: LocalObjectsCore,
    borrower: LocalObjectsCore,
    pulls: PullCore,
    to_lender: VecDeque<NodeMessage>,
    to_borrower: VecDeque<NodeMessage>,
    connected: bool,
    /// The current mapping of each object.
    places: SortedMap<StoredId, u64>,
    /// Reads in progress with their mapping; `None` if the other node was lost in the meantime.
    read: Vec<(StoredId, ProcessId, Option<u64>)>,
    held: Vec<StoredId>,
    granted: usize,
}

impl World {
    fn new(seed: u64) -> Self {
        let limits = PullLimits { admitted_bytes_max: 1 << 20, chunks_max: 4 };
        let mut world = Self {
            state: seed * 2 + 1,
            now: 0,
            lender: LocalObjectsCore::new(OTHER),
            borrower: LocalObjectsCore::new(ME),
            pulls: PullCore::new(limits),
            to_lender: VecDeque::new(),
            to_borrower: VecDeque::new(),
            connected: true,
            places: SortedMap::new(),
            read: Vec::new(),
            held: Vec::new(),
            granted: 0,
        };
        world.pulls.on_neighbour(OTHER);
        for _ in 0..6 {
            let stored = world.lender.on_reserved(OWNER, 100).unwrap();
            world.lender.on_seal(stored, OWNER, &mut Vec::new());
            world.held.push(stored);
        }
        world
    }

    fn below(&mut self, bound: usize) -> usize {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        (self.state % bound as u64) as usize
    }

    fn by_lender(&mut self, act: &mut dyn FnMut(&mut LocalObjectsCore, &mut Vec<LocalObjectsEffect>)) {
        let mut effects = Vec::new();
        act(&mut self.lender, &mut effects);
        self.lender.sanity_check();
        for effect in effects {
            let (stored, reader, lends) = match effect {
                LocalObjectsEffect::Pin { stored, reader, .. } => (stored, reader, true),
                LocalObjectsEffect::Refuse { stored, reader, .. } => (stored, reader, false),
                _ => continue,
            };
            let Reader::Loan(SharedMapping { number, .. }) = reader else { continue };
            self.to_borrower.push_back(NodeMessage::Lent(stored, lender(number), lends));
        }
    }

    fn by_borrower(&mut self, act: &mut dyn FnMut(&mut LocalObjectsCore, &mut Vec<LocalObjectsEffect>)) {
        let mut effects = Vec::new();
        act(&mut self.borrower, &mut effects);
        self.borrower.sanity_check();
        for effect in effects {
            match effect {
                LocalObjectsEffect::Pin { stored, reader: Reader::Process(process), .. } => {
                    let number = self.places.get(&stored).copied().expect("invariant: a pinned object has a mapping");
                    self.read.push((stored, process, Some(number)));
                    self.granted += 1;
                }
                LocalObjectsEffect::Pull { stored, owner, bytes } => {
                    self.by_pulls(&mut |pulls, effects| pulls.on_wanted(stored, owner, bytes, effects));
                }
                LocalObjectsEffect::CancelPull(stored) => {
                    self.by_pulls(&mut |pulls, effects| pulls.on_unwanted(stored, effects))
                }
                LocalObjectsEffect::Return(stored, from) => {
                    self.places.remove(&stored);
                    self.to_lender
                        .push_back(NodeMessage::Return(stored, SharedMapping { to: ME, number: from.number }));
                }
                LocalObjectsEffect::Lost(stored) => drop(self.places.remove(&stored)),
                _ => {}
            }
        }
    }

    fn by_pulls(&mut self, act: &mut dyn FnMut(&mut PullCore, &mut Vec<PullEffect>)) {
        let mut effects = Vec::new();
        act(&mut self.pulls, &mut effects);
        self.pulls.sanity_check();
        for effect in effects {
            match effect {
                PullEffect::Borrow(stored, from) => {
                    self.to_lender
                        .push_back(NodeMessage::Borrow(stored, SharedMapping { to: ME, number: from.number }));
                }
                PullEffect::Borrowed(stored, from) => {
                    self.places.insert(stored, from.number);
                    self.by_borrower(&mut |core, effects| core.on_lent(stored, from, effects));
                }
                PullEffect::Return(stored, from) => {
                    self.to_lender
                        .push_back(NodeMessage::Return(stored, SharedMapping { to: ME, number: from.number }));
                }
                // This test has shared mappings only, no transfers.
                PullEffect::Reserve { stored, pull, .. } => {
                    let why = || Err("no room".to_owned());
                    self.by_pulls(&mut |pulls, effects| pulls.on_room(stored, pull, why(), effects));
                }
                PullEffect::Failed(stored, why) => {
                    self.by_borrower(&mut |core, effects| core.on_pull_failed(stored, &why, effects));
                }
                _ => {}
            }
        }
    }

    fn deliver(&mut self) -> bool {
        let to_lender = match (self.to_lender.is_empty(), self.to_borrower.is_empty()) {
            (true, true) => return false,
            (false, false) => self.below(2) == 0,
            (empty, _) => !empty,
        };
        let message = if to_lender { self.to_lender.pop_front() } else { self.to_borrower.pop_front() };
        match message.unwrap() {
            NodeMessage::Borrow(stored, loan) => {
                self.by_lender(&mut |core, effects| core.on_borrow(stored, loan, effects))
            }
            NodeMessage::Return(stored, loan) => {
                self.by_lender(&mut |core, effects| core.on_return(stored, loan, effects))
            }
            NodeMessage::Lent(stored, from, lends) => {
                self.by_pulls(&mut |pulls, effects| pulls.on_lent(stored, from, lends, effects));
            }
        }
        true
    }

    fn lose_the_connection(&mut self) {
        self.connected = false;
        self.to_lender.clear();
        self.to_borrower.clear();
        let now = Millis(self.now);
        self.by_lender(&mut |core, effects| core.on_node_died(now, ME, effects));
        for (_, _, number) in &mut self.read {
            *number = None;
        }
        self.by_borrower(&mut |core, effects| core.on_node_died(now, OTHER, effects));
        self.by_pulls(&mut |pulls, effects| pulls.on_node_died(OTHER, effects));
    }

    fn step(&mut self) {
        self.now += self.below(40) as u64;
        let now = Millis(self.now);
        match self.below(12) {
            0..=2 => {
                let stored = StoredId { node: OTHER, serial: self.below(6) as u64 + 1 };
                let reader = process(self.below(3) as u32);
                self.by_borrower(&mut |core, effects| core.on_pin(stored, reader, 1, (OWNER, 100), effects));
            }
            3..=5 if !self.read.is_empty() => {
                let at = self.below(self.read.len());
                let (stored, reader, _) = self.read.swap_remove(at);
                self.by_borrower(&mut |core, effects| core.on_unpin(stored, reader, effects));
            }
            6 if self.below(10) == 0 && !self.held.is_empty() => {
                let stored = self.held.remove(0);
                self.by_lender(&mut |core, effects| core.on_release(stored, OWNER, effects));
            }
            7 if self.below(5) == 0 => match self.connected {
                true => self.lose_the_connection(),
                false => {
                    self.connected = true;
                    self.pulls.on_neighbour(OTHER);
                }
            },
            8 => {
                self.by_borrower(&mut |core, effects| core.on_time(now, effects));
                self.by_lender(&mut |core, effects| core.on_time(now, effects));
            }
            _ => drop(self.deliver()),
        }
        for (stored, _, number) in &self.read {
            let Some(number) = *number else { continue };
            let lent = self.lender.is_pinned_by(*stored, Reader::Loan(SharedMapping { to: ME, number }));
            assert!(lent, "an object that is being read stays pinned on its node");
        }
    }
}

#[test]
fn mappings_are_held_while_read_and_released_after_any_events() {
    let mut granted = 0;
    for seed in 0..300 {
        let mut world = World::new(seed);
        for _ in 0..400 {
            world.step();
        }
        granted += world.granted;
        // At the end, all reads have finished and all messages are delivered.
        for (stored, reader, _) in std::mem::take(&mut world.read) {
            world.by_borrower(&mut |core, effects| core.on_unpin(stored, reader, effects));
        }
        while world.deliver() {}
        for (stored, reader, _) in std::mem::take(&mut world.read) {
            world.by_borrower(&mut |core, effects| core.on_unpin(stored, reader, effects));
        }
        for _ in 0..2 {
            world.now += LOAN_IDLE_MS;
            let now = Millis(world.now);
            world.by_borrower(&mut |core, effects| core.on_time(now, effects));
        }
        while world.deliver() {}
        for stored in std::mem::take(&mut world.held) {
            world.by_lender(&mut |core, effects| core.on_release(stored, OWNER, effects));
        }
        assert!(world.lender.is_empty() && world.borrower.is_empty() && world.pulls.is_empty(), "seed {seed}");
    }
    assert!(granted > 10_000, "{granted}");
}
