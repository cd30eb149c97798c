//! Decides in which order the processes of a node pin arguments, for tasks that take several large arguments.
//!
//! A *gather* is the set of large arguments of one task: all of them must be in memory before the task starts. Two gathers that
//! fit into the store one after the other, but not together, could each pin a part and wait for the rest for ever. So gathers
//! are admitted in the order in which they arrive, and only as many at a time as fit together. The pins of the other gathers are
//! deferred, but pins for running tasks never are. Once its last argument is pinned, a gather no longer counts: its task runs, and
//! returns the memory when it ends.
//!
//! Invariants:
//! - The admitted gathers that are not complete fit into the store together, unless there is only one.
//! - No pin is deferred for an admitted gather.
//! - Each deferred pin is released once, unless its process has ended.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::{ProcessId, StoredId};
use actinic_gcs::Millis;

/// Time limit for the process of an admitted gather to request its pins, since the task may have failed before the request.
pub const REQUEST_MS_MAX: u64 = 2_000;

/// A process's request to read an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PinRequest {
    /// The process.
    pub process: ProcessId,
    /// The process's number for the request.
    pub request: u64,
    /// The object.
    pub stored: StoredId,
    /// The object's owner.
    pub owner: ProcessId,
    /// The object's size.
    pub bytes: u64,
}

#[derive(Debug)]
struct Gather {
    process: ProcessId,
    bytes: u64,
    /// Arguments that are not pinned.
    missing: SortedSet<StoredId>,
    /// The missing arguments for which a pin was requested.
    requested: SortedSet<StoredId>,
    admitted: Option<Millis>,
}

/// The gathers of a node that are not complete.
#[derive(Debug)]
pub struct GatherCore {
    capacity_bytes: u64,
    /// The gathers by their numbers, which rise in the order of arrival.
    gathers: SortedMap<u64, Gather>,
    /// An entry for each missing argument: the process, the object, and the number of the gather.
    by_object: SortedSet<(ProcessId, StoredId, u64)>,
    deferred: SortedMap<(ProcessId, StoredId), Vec<PinRequest>>,
    admitted_bytes: u64,
    /// Gathers from this number on are not admitted.
    first_waiting: u64,
    next_number: u64,
}

impl GatherCore {
    /// Creates the core for an object store of this capacity.
    #[must_use]
    pub fn new(capacity_bytes: u64) -> Self {
        let gathers = SortedMap::new();
        let by_object = SortedSet::new();
        let deferred = SortedMap::new();
        Self { capacity_bytes, gathers, by_object, deferred, admitted_bytes: 0, first_waiting: 0, next_number: 0 }
    }

    /// A process is about to request pins of the `missing` objects for one task. The objects take `bytes` of the store. Call this before
    /// [`GatherCore::on_pin`] for these objects. `missing` leaves out objects that the process has pinned already.
    pub fn on_gather(
        &mut self,
        now: Millis,
        process: ProcessId,
        missing: SortedSet<StoredId>,
        bytes: u64,
        released: &mut Vec<PinRequest>,
    ) {
        if missing.is_empty() {
            return;
        }
        let number = self.next_number;
        self.next_number += 1;
        self.by_object.extend(missing.iter().map(|stored| (process, *stored, number)));
        let gather = Gather { process, bytes, missing, requested: SortedSet::new(), admitted: None };
        self.gathers.insert(number, gather);
        self.admit(now, released);
    }

    /// A process requests a pin of an argument. Returns whether the pin is granted now. If not, the request is released later.
    #[must_use]
    pub fn on_pin(&mut self, pin: PinRequest) -> bool {
        let gathers = self.gathers_of(pin.process, pin.stored);
        let mut is_granted = gathers.is_empty();
        for number in gathers {
            let Some(gather) = self.gathers.get_mut(&number) else { continue };
            gather.requested.insert(pin.stored);
            is_granted |= gather.admitted.is_some();
        }
        if !is_granted {
            self.deferred.entry((pin.process, pin.stored)).or_default().push(pin);
        }
        is_granted
    }

    /// A process was told where an object is, or why it cannot be read.
    pub fn on_answered(&mut self, now: Millis, process: ProcessId, stored: StoredId, released: &mut Vec<PinRequest>) {
        // While the process has deferred pins of the object, this answer belongs to an earlier pin, and the gathers keep waiting.
        // Otherwise all of the process's pins of the object are granted, including pins for gathers that are not admitted. If a gather
        // has not requested a pin of the object yet, the answer belongs to a running task.
        if !self.deferred.contains_key(&(process, stored)) {
            for number in self.gathers_of(process, stored) {
                if self.gathers.get(&number).is_some_and(|gather| gather.requested.contains(&stored)) {
                    self.forget_object(number, stored);
                }
            }
        }
        self.admit(now, released);
    }

    /// Whether a gather waits for other gathers to end.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.gathers.range(self.first_waiting..).next().is_some()
    }

    /// The transfers of these objects have stalled. The objects count as answered, so that other gathers do not wait for them.
    pub fn on_stalled(&mut self, now: Millis, stalled: &SortedSet<StoredId>, released: &mut Vec<PinRequest>) {
        if stalled.is_empty() {
            return;
        }
        let entries = self.by_object.iter().filter(|(_, stored, _)| stalled.contains(stored));
        let missing: SortedSet<(StoredId, ProcessId)> =
            entries.map(|(process, stored, _)| (*stored, *process)).collect();
        for (stored, process) in missing {
            self.on_answered(now, process, stored, released);
        }
    }

    /// A process has ended.
    pub fn on_process_died(&mut self, now: Millis, process: ProcessId, released: &mut Vec<PinRequest>) {
        let of_process = self.gathers.iter().filter(|(_, gather)| gather.process == process);
        let numbers: Vec<u64> = of_process.map(|(number, _)| *number).collect();
        for number in numbers {
            self.remove(number);
        }
        self.deferred.retain(|(other, _), _| *other != process);
        self.admit(now, released);
    }

    /// Time has passed: stops waiting for arguments for which no pin was requested in time.
    pub fn on_time(&mut self, now: Millis, released: &mut Vec<PinRequest>) {
        let mut late = Vec::new();
        for (number, gather) in self.gathers.range(..self.first_waiting) {
            let is_late = gather.admitted.is_some_and(|admitted| now.0 >= admitted.0 + REQUEST_MS_MAX);
            if is_late {
                let unrequested = gather.missing.difference(&gather.requested);
                late.extend(unrequested.map(|stored| (*number, *stored)));
            }
        }
        if late.is_empty() {
            return;
        }
        for (number, stored) in late {
            self.forget_object(number, stored);
        }
        self.admit(now, released);
    }

    fn gathers_of(&self, process: ProcessId, stored: StoredId) -> Vec<u64> {
        let entries = self.by_object.range((process, stored, 0)..=(process, stored, u64::MAX));
        entries.map(|(.., number)| *number).collect()
    }

    fn forget_object(&mut self, number: u64, stored: StoredId) {
        let Some(gather) = self.gathers.get_mut(&number) else { return };
        gather.missing.remove(&stored);
        self.by_object.remove(&(gather.process, stored, number));
        if gather.missing.is_empty() {
            self.remove(number);
        }
    }

    fn remove(&mut self, number: u64) {
        let Some(gather) = self.gathers.remove(&number) else { return };
        if gather.admitted.is_some() {
            self.admitted_bytes -= gather.bytes;
        }
        for stored in &gather.missing {
            self.by_object.remove(&(gather.process, *stored, number));
        }
    }

    /// Admits gathers in their order, as long as they fit together, and releases their pins.
    fn admit(&mut self, now: Millis, released: &mut Vec<PinRequest>) {
        for (number, gather) in self.gathers.range_mut(self.first_waiting..) {
            let total_bytes = self.admitted_bytes.saturating_add(gather.bytes);
            if self.admitted_bytes > 0 && total_bytes > self.capacity_bytes {
                return;
            }
            self.admitted_bytes = total_bytes;
            self.first_waiting = number + 1;
            gather.admitted = Some(now);
            for stored in &gather.missing {
                if let Some(pins) = self.deferred.remove(&(gather.process, *stored)) {
                    released.extend(pins);
                }
            }
        }
    }

    /// Asserts every invariant.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn sanity_check(&self) {
        let admitted: Vec<&Gather> = self.gathers.values().filter(|gather| gather.admitted.is_some()).collect();
        assert_eq!(admitted.iter().map(|gather| gather.bytes).sum::<u64>(), self.admitted_bytes);
        let nonempty_count = admitted.iter().filter(|gather| gather.bytes > 0).count();
        assert!(self.admitted_bytes <= self.capacity_bytes || nonempty_count == 1, "what is admitted fits together");
        let waiting = self.gathers.range(self.first_waiting..);
        assert_eq!(waiting.count() + admitted.len(), self.gathers.len(), "gathers are admitted in their order");
        assert_eq!(self.gathers.values().map(|gather| gather.missing.len()).sum::<usize>(), self.by_object.len());
        for (process, stored) in self.deferred.keys() {
            let gathers = self.gathers_of(*process, *stored);
            assert!(!gathers.is_empty(), "a deferred pin has a gather that releases it");
            assert!(gathers.iter().all(|number| self.gathers[number].admitted.is_none()), "it waits for admission");
        }
    }
}

#[cfg(test)]
mod tests;
