//! Gathers of several processes in a store of 100 bytes.

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::{NodeId, WorkerId};

use super::*;

fn process(worker: u32) -> ProcessId {
    ProcessId { node: NodeId(1), worker: WorkerId(worker) }
}

/// The objects of a process: 20 bytes each.
fn stored(worker: u32, number: u64) -> StoredId {
    StoredId { node: NodeId(2), serial: u64::from(worker) * 100 + number }
}

fn pin(worker: u32, number: u64) -> PinRequest {
    let process = process(worker);
    let stored = stored(worker, number);
    PinRequest { process, request: number, stored, owner: process, bytes: 20 }
}

struct Store {
    core: GatherCore,
    released: Vec<PinRequest>,
}

impl Store {
    fn new() -> Self {
        Self { core: GatherCore::new(100), released: Vec::new() }
    }

    fn gather(&mut self, worker: u32, objects: u64) {
        let missing = (0..objects).map(|number| stored(worker, number)).collect();
        self.core.on_gather(Millis(0), process(worker), missing, 20 * objects, &mut self.released);
        self.core.sanity_check();
    }

    fn answer(&mut self, pin: PinRequest) {
        self.core.on_answered(Millis(0), pin.process, pin.stored, &mut self.released);
        self.core.sanity_check();
    }
}

/// Each of several tasks takes 60 of 100 bytes, and their requests arrive in turn.
#[test]
fn gathers_that_fit_only_one_after_the_other_all_complete() {
    let mut store = Store::new();
    let mut pinned = SortedMap::<ProcessId, u64>::new();
    let mut running = 0;
    for worker in 1..=5 {
        store.gather(worker, 3);
    }
    let requests = (0..3).flat_map(|number| (1..=5).map(move |worker| pin(worker, number)));
    let mut granted: Vec<PinRequest> = requests.filter(|pin| store.core.on_pin(*pin)).collect();
    while let Some(pin) = granted.pop() {
        let of_process = pinned.entry(pin.process).or_insert(0);
        *of_process += pin.bytes;
        if *of_process == 60 {
            // The task has all its arguments. It runs, ends, and returns them.
            pinned.remove(&pin.process);
            running += 1;
        }
        assert!(pinned.values().sum::<u64>() <= 100, "no pin waits for room that an incomplete gather has");
        store.answer(pin);
        granted.append(&mut store.released);
    }
    assert_eq!(running, 5);
    assert!(store.core.gathers.is_empty() && store.core.deferred.is_empty());
}

#[test]
fn gathers_that_fit_together_are_admitted_at_once() {
    let mut store = Store::new();
    store.gather(1, 3);
    store.gather(2, 2);
    assert!(store.core.on_pin(pin(1, 0)) && store.core.on_pin(pin(2, 0)));
    assert!(store.core.on_pin(pin(3, 0)), "a pin of one object is no gather");
}

#[test]
fn a_gather_is_admitted_when_the_process_before_it_ends() {
    let mut store = Store::new();
    store.gather(1, 3);
    store.gather(2, 3);
    store.gather(3, 3);
    assert!(!store.core.on_pin(pin(2, 0)) && !store.core.on_pin(pin(3, 0)));
    store.core.on_process_died(Millis(0), process(2), &mut store.released);
    assert_eq!(store.released, []);
    store.core.on_process_died(Millis(0), process(1), &mut store.released);
    assert_eq!(store.released, [pin(3, 0)]);
    store.core.sanity_check();
}

/// The pins of both tasks are released when the first one is admitted, so no later answer completes the second one.
#[test]
fn gathers_of_the_same_objects_complete_together() {
    let mut store = Store::new();
    for worker in 1..=3 {
        store.gather(worker, 3);
    }
    store.gather(2, 3);
    store.gather(4, 3);
    for number in (0..3).chain(0..3) {
        assert!(!store.core.on_pin(pin(2, number)));
    }
    assert!(!store.core.on_pin(pin(3, 0)) && !store.core.on_pin(pin(4, 0)));
    store.core.on_process_died(Millis(0), process(1), &mut store.released);
    let released = std::mem::take(&mut store.released);
    assert_eq!(released.len(), 6);
    for pin in released {
        store.answer(pin);
    }
    assert_eq!(store.released, [pin(3, 0)]);
    store.core.on_process_died(Millis(0), process(3), &mut store.released);
    assert_eq!(store.released, [pin(3, 0), pin(4, 0)]);
    store.core.sanity_check();
}

#[test]
fn a_gather_without_requested_pins_delays_no_other() {
    let mut store = Store::new();
    store.gather(1, 3);
    store.gather(2, 3);
    assert!(store.core.on_pin(pin(1, 0)) && !store.core.on_pin(pin(2, 0)));
    store.answer(pin(1, 0));
    store.core.on_time(Millis(REQUEST_MS_MAX - 1), &mut store.released);
    assert_eq!(store.released, []);
    store.core.on_time(Millis(REQUEST_MS_MAX), &mut store.released);
    assert_eq!(store.released, [pin(2, 0)]);
    store.core.sanity_check();
}

#[test]
fn a_deferred_pin_is_released_though_the_process_has_read_the_object_before() {
    let mut store = Store::new();
    store.gather(1, 3);
    assert!(store.core.on_pin(pin(2, 0)), "for another task");
    store.gather(2, 3);
    assert!(!store.core.on_pin(pin(2, 0)));
    store.answer(pin(2, 0));
    store.core.on_process_died(Millis(0), process(1), &mut store.released);
    assert_eq!(store.released, [pin(2, 0)]);
}

#[test]
fn a_read_of_a_running_task_does_not_complete_a_gather() {
    let mut store = Store::new();
    store.gather(1, 3);
    store.gather(2, 3);
    // A `get` of a running task is not deferred. Its answer arrives before the gather requests its pin.
    store.answer(pin(2, 0));
    assert!(!store.core.on_pin(pin(2, 0)), "the gather still waits for its turn");
}

#[test]
fn a_gather_with_a_stalled_transfer_delays_no_other() {
    let mut store = Store::new();
    store.gather(1, 3);
    store.gather(2, 3);
    assert!(store.core.is_waiting() && !store.core.on_pin(pin(2, 0)));
    assert!((0..3).all(|number| store.core.on_pin(pin(1, number))));
    for number in 0..2 {
        store.answer(pin(1, number));
    }
    store.core.on_stalled(Millis(0), &[stored(1, 2)].into(), &mut store.released);
    assert_eq!(store.released, [pin(2, 0)]);
    assert!(!store.core.is_waiting());
    store.core.sanity_check();
}

#[test]
fn gathers_with_several_stalled_transfers_delay_no_other() {
    let mut store = Store::new();
    for worker in 1..=3 {
        store.gather(worker, 2);
    }
    store.gather(4, 5);
    assert!(!store.core.on_pin(pin(4, 0)));
    assert!((1..=2).all(|worker| (0..2).all(|number| store.core.on_pin(pin(worker, number)))));
    let stalled = (1..=2).flat_map(|worker| (0..2).map(move |number| stored(worker, number))).collect();
    store.core.on_stalled(Millis(0), &stalled, &mut store.released);
    store.core.sanity_check();
    assert!(store.core.is_waiting(), "the third gather is admitted and its transfers have not stalled");
    assert!((0..2).all(|number| store.core.on_pin(pin(3, number))));
    store.core.on_stalled(Millis(0), &[stored(3, 0), stored(3, 1)].into(), &mut store.released);
    assert_eq!(store.released, [pin(4, 0)]);
    store.core.sanity_check();
}
