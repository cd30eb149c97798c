//! Tests of the lifetime of objects in a node's store, with simulated processes.

mod loans;

use actinic_gcs::WorkerId;

use super::*;

const ME: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

fn process(worker: u32) -> ProcessId {
    ProcessId { node: ME, worker: WorkerId(worker) }
}

fn remote(serial: u64) -> StoredId {
    StoredId { node: OTHER, serial }
}

struct Bench {
    core: LocalObjectsCore,
    effects: Vec<LocalObjectsEffect>,
}

impl Bench {
    fn new() -> Self {
        Self { core: LocalObjectsCore::new(ME), effects: Vec::new() }
    }

    fn sealed_by(&mut self, by: ProcessId) -> StoredId {
        let stored = self.core.on_reserved(by, 100).unwrap();
        self.act(|core, effects| core.on_seal(stored, by, effects));
        assert_eq!(self.take(), [LocalObjectsEffect::Seal(stored)]);
        stored
    }

    fn act(&mut self, act: impl FnOnce(&mut LocalObjectsCore, &mut Vec<LocalObjectsEffect>)) {
        act(&mut self.core, &mut self.effects);
        self.core.sanity_check();
    }

    fn take(&mut self) -> Vec<LocalObjectsEffect> {
        std::mem::take(&mut self.effects)
    }
}

#[test]
fn an_object_passes_from_its_writer_to_its_owner_which_frees_it() {
    for claim_first in [false, true] {
        let mut bench = Bench::new();
        let maker = process(1);
        let owner = process(2);
        let stored = bench.sealed_by(maker);
        if claim_first {
            bench.act(|core, effects| core.on_claim(stored, owner, effects));
        }
        bench.act(|core, effects| core.on_pass(stored, maker, owner, effects));
        bench.act(|core, effects| core.on_release(stored, maker, effects));
        if !claim_first {
            assert_eq!(bench.core.len(), 1, "the pending pass keeps the object");
            bench.act(|core, effects| core.on_claim(stored, owner, effects));
        }
        assert_eq!(bench.take(), []);
        bench.act(|core, effects| core.on_release(stored, owner, effects));
        assert_eq!(bench.take(), [LocalObjectsEffect::Free(stored)]);
        assert!(bench.core.is_empty());
    }
}

#[test]
fn an_object_stays_until_its_reader_releases_it_or_ends() {
    let mut bench = Bench::new();
    let maker = process(1);
    let reader = process(2);
    let stored = bench.sealed_by(maker);
    bench.act(|core, effects| core.on_pin(stored, reader, 7, (maker, 100), effects));
    bench.act(|core, effects| core.on_pin(stored, reader, 8, (maker, 100), effects));
    bench.act(|core, effects| core.on_release(stored, maker, effects));
    bench.take();
    bench.act(|core, effects| core.on_unpin(stored, reader, effects));
    assert_eq!(bench.take(), [LocalObjectsEffect::Unpin(stored, Reader::Process(reader))]);
    bench.act(|core, effects| core.on_process_died(Millis(0), reader, effects));
    assert_eq!(
        bench.take(),
        [LocalObjectsEffect::Unpin(stored, Reader::Process(reader)), LocalObjectsEffect::Free(stored)]
    );
    bench.act(|core, effects| core.on_pin(stored, maker, 9, (maker, 100), effects));
    assert!(matches!(bench.take()[..], [LocalObjectsEffect::Refuse { request: 9, .. }]));
}

#[test]
fn a_writer_that_ends_before_sealing_leaves_no_reservation() {
    let mut bench = Bench::new();
    let maker = process(1);
    let reader = process(2);
    let stored = bench.core.on_reserved(maker, 100).unwrap();
    bench.act(|core, effects| core.on_pin(stored, reader, 7, (maker, 100), effects));
    bench.act(|core, effects| core.on_process_died(Millis(0), maker, effects));
    let effects = bench.take();
    assert!(matches!(effects[0], LocalObjectsEffect::Refuse { request: 7, .. }), "{effects:?}");
    assert_eq!(effects[1], LocalObjectsEffect::DropRoom(stored));
    assert!(bench.core.is_empty());
    assert_eq!(bench.core.on_reserved(maker, 100), None, "the process has ended");
}

// Guarantee on a cluster: After a driver has shut its runtime down, it can still read the tensors that it holds. Their memory is not
// given to others.
// Also tested by `a_disconnected_process_locks_the_memory_that_it_views`, `a_tensor_does_not_change_after_the_shutdown_of_its_driver`.
#[test]
fn a_disconnected_process_keeps_what_it_reads_and_writes() {
    let mut bench = Bench::new();
    let driver = process(1);
    let other = process(2);
    let [read, unread] = [(); 2].map(|()| bench.sealed_by(driver));
    bench.act(|core, effects| core.on_pin(read, driver, 1, (driver, 100), effects));
    bench.act(|core, effects| core.on_pin(remote(1), driver, 2, (other, 100), effects));
    bench.act(|core, effects| core.on_pulled(remote(1), true, effects));
    let written = bench.core.on_reserved(driver, 100).unwrap();
    bench.take();
    bench.act(|core, effects| core.on_process_left(Millis(0), driver, effects));
    assert_eq!(bench.take(), [LocalObjectsEffect::Free(unread)]);
    bench.act(|core, effects| core.on_memory_shortage(1_000, effects));
    assert_eq!(bench.take(), []);
    bench.act(|core, effects| core.on_process_died(Millis(9), driver, effects));
    let effects = bench.take();
    let reader = Reader::Process(driver);
    assert!(effects.starts_with(&[LocalObjectsEffect::Unpin(read, reader), LocalObjectsEffect::Free(read)]));
    assert!(effects.contains(&LocalObjectsEffect::Unpin(remote(1), reader)));
    assert!(effects.contains(&LocalObjectsEffect::DropRoom(written)));
}

#[test]
fn reads_of_an_unsealed_object_are_answered_when_it_is_sealed() {
    let mut bench = Bench::new();
    let maker = process(1);
    let reader = process(2);
    let stored = bench.core.on_reserved(maker, 100).unwrap();
    bench.act(|core, effects| core.on_pin(stored, reader, 7, (maker, 100), effects));
    bench.act(|core, effects| core.on_seal(stored, reader, effects));
    assert_eq!(bench.take(), [], "only the writer can seal it");
    bench.act(|core, effects| core.on_seal(stored, maker, effects));
    let pin = LocalObjectsEffect::Pin { stored, reader: Reader::Process(reader), request: 7 };
    assert_eq!(bench.take(), [LocalObjectsEffect::Seal(stored), pin]);
}

#[test]
fn objects_passed_by_a_dead_process_expire() {
    let mut bench = Bench::new();
    let maker = process(1);
    let owner = process(2);
    let claimed = bench.sealed_by(maker);
    let lost = bench.sealed_by(maker);
    for stored in [claimed, lost] {
        bench.act(|core, effects| core.on_pass(stored, maker, owner, effects));
    }
    bench.act(|core, effects| core.on_process_died(Millis(5), maker, effects));
    bench.act(|core, effects| core.on_claim(claimed, owner, effects));
    bench.act(|core, effects| core.on_time(Millis(4 + PASS_MS_MAX), effects));
    assert_eq!(bench.take(), []);
    bench.act(|core, effects| core.on_time(Millis(5 + PASS_MS_MAX), effects));
    assert_eq!(bench.take(), [LocalObjectsEffect::Free(lost)]);
}

#[test]
fn one_pull_serves_all_readers_and_its_copy_stays_until_freed() {
    let mut bench = Bench::new();
    let first = process(1);
    let second = process(2);
    let owner = ProcessId { node: OTHER, worker: WorkerId(9) };
    let stored = remote(1);
    bench.act(|core, effects| core.on_pin(stored, first, 1, (owner, 100), effects));
    bench.act(|core, effects| core.on_pin(stored, second, 2, (owner, 100), effects));
    assert_eq!(bench.take(), [LocalObjectsEffect::Pull { stored, owner, bytes: 100 }]);
    bench.act(|core, effects| core.on_pulled(stored, true, effects));
    assert_eq!(bench.take().len(), 2);
    bench.act(|core, effects| core.on_unpin(stored, first, effects));
    bench.act(|core, effects| core.on_free(stored, effects));
    assert_eq!(bench.take(), [LocalObjectsEffect::Unpin(stored, Reader::Process(first))]);
    bench.act(|core, effects| core.on_unpin(stored, second, effects));
    assert_eq!(
        bench.take(),
        [LocalObjectsEffect::Unpin(stored, Reader::Process(second)), LocalObjectsEffect::Free(stored)]
    );
}

#[test]
fn a_pull_ends_with_its_last_waiter_or_its_owner() {
    let mut bench = Bench::new();
    let reader = process(1);
    let owner = ProcessId { node: OTHER, worker: WorkerId(9) };
    bench.act(|core, effects| core.on_pin(remote(1), reader, 1, (owner, 100), effects));
    bench.act(|core, effects| core.on_pin(remote(2), process(2), 2, (owner, 100), effects));
    bench.take();
    bench.act(|core, effects| core.on_process_died(Millis(0), reader, effects));
    assert_eq!(bench.take(), [LocalObjectsEffect::CancelPull(remote(1))]);
    bench.act(|core, effects| core.on_node_died(Millis(0), OTHER, effects));
    let effects = bench.take();
    assert!(
        matches!(effects[..], [LocalObjectsEffect::Refuse { request: 2, .. }, LocalObjectsEffect::CancelPull(_)]),
        "{effects:?}"
    );
}

#[test]
fn unread_copies_are_evicted_oldest_first_and_reported() {
    let mut bench = Bench::new();
    let owner = ProcessId { node: OTHER, worker: WorkerId(9) };
    let reader = process(1);
    for serial in 1..=3 {
        bench.act(|core, effects| core.on_pin(remote(serial), reader, serial, (owner, 100), effects));
        bench.act(|core, effects| core.on_pulled(remote(serial), true, effects));
    }
    for serial in [2, 1] {
        bench.act(|core, effects| core.on_unpin(remote(serial), reader, effects));
    }
    bench.take();
    bench.act(|core, effects| core.on_memory_shortage(50, effects));
    let dropped = LocalObjectsEffect::Dropped { stored: remote(1), owner };
    assert_eq!(bench.take(), [LocalObjectsEffect::Free(remote(1)), dropped]);
    bench.act(|core, effects| core.on_memory_shortage(1_000, effects));
    assert_eq!(bench.core.len(), 1, "a pinned copy stays");
}

// Guarantee on a cluster: If the node where a large object was created is lost, other nodes keep their copies until the owner frees
// them. When memory is short, they spill the copies.
// Also tested by `copies_without_readers_are_not_spilled_in_the_background`.
#[test]
fn a_copy_of_a_lost_node_is_freed_only_by_its_owner() {
    let reader = process(1);
    let owner = process(2);
    for is_lost_before in [false, true] {
        let mut bench = Bench::new();
        let stored = remote(1);
        bench.act(|core, effects| core.on_pin(stored, reader, 1, (owner, 100), effects));
        if is_lost_before {
            bench.act(|core, effects| core.on_node_died(Millis(0), OTHER, effects));
        }
        bench.act(|core, effects| core.on_pulled(stored, !is_lost_before, effects));
        bench.act(|core, effects| core.on_unpin(stored, reader, effects));
        if !is_lost_before {
            bench.act(|core, effects| core.on_node_died(Millis(0), OTHER, effects));
        }
        assert!(bench.take().contains(&LocalObjectsEffect::Keep(stored)));
        bench.act(|core, effects| core.on_memory_shortage(u64::MAX, effects));
        bench.act(|core, effects| core.on_pin(stored, reader, 2, (owner, 100), effects));
        bench.act(|core, effects| core.on_unpin(stored, reader, effects));
        bench.act(|core, effects| core.on_memory_shortage(u64::MAX, effects));
        assert!(!bench.take().contains(&LocalObjectsEffect::Free(stored)), "it may be the last copy");
        bench.act(|core, effects| core.on_free(stored, effects));
        assert_eq!(bench.take(), [LocalObjectsEffect::Free(stored)]);
    }
}

#[test]
fn a_copy_that_is_read_again_is_evicted_later() {
    let mut bench = Bench::new();
    let reader = process(1);
    let owner = ProcessId { node: OTHER, worker: WorkerId(9) };
    for serial in 1..=2 {
        bench.act(|core, effects| core.on_pin(remote(serial), reader, serial, (owner, 100), effects));
        bench.act(|core, effects| core.on_pulled(remote(serial), true, effects));
        bench.act(|core, effects| core.on_unpin(remote(serial), reader, effects));
    }
    bench.act(|core, effects| core.on_pin(remote(1), reader, 3, (owner, 100), effects));
    bench.act(|core, effects| core.on_unpin(remote(1), reader, effects));
    bench.take();
    bench.act(|core, effects| core.on_memory_shortage(100, effects));
    assert_eq!(bench.take()[0], LocalObjectsEffect::Free(remote(2)));
}

#[test]
fn events_cost_nothing_for_objects_that_they_do_not_concern() {
    const COUNT: usize = 100_000;
    let mut core = LocalObjectsCore::new(ME);
    let mut effects = Vec::new();
    for _ in 0..COUNT {
        let stored = core.on_reserved(process(1), 100).unwrap();
        core.on_seal(stored, process(1), &mut effects);
    }
    effects.clear();
    for number in 2..2_000 {
        core.on_process_died(Millis(0), process(number), &mut effects);
        core.on_time(Millis(number.into()), &mut effects);
        core.on_memory_shortage(100, &mut effects);
    }
    assert_eq!(effects, []);
    core.on_process_died(Millis(0), process(1), &mut effects);
    assert_eq!(effects.len(), COUNT);
    assert!(core.is_empty());
}
