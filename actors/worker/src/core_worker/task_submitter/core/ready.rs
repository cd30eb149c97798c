//! A binary heap of a class's usable leases, the least loaded first.
//!
//! It also stores the position of each lease, so a change takes logarithmic time. Of two equally loaded leases, the one that
//! was granted first comes first.

use super::leases::Slot;

/// The order of leases: the least loaded first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// The expected duration of all tasks in flight, in microseconds.
    pub(super) load_us: u64,
    /// The number of tasks in flight.
    pub(super) count: usize,
    /// The number of the grant.
    pub(super) granted: u64,
}

#[derive(Default)]
pub(super) struct Ready {
    heap: Vec<(Rank, Slot)>,
    /// The position in the heap, by slot.
    places: Vec<Option<u32>>,
}

impl Ready {
    /// The least loaded lease.
    pub(super) fn first(&self) -> Option<Slot> {
        self.heap.first().map(|(_, slot)| *slot)
    }

    /// Inserts a lease, or updates its load.
    pub(super) fn set(&mut self, slot: Slot, rank: Rank) {
        let index = slot.0 as usize;
        if index >= self.places.len() {
            self.places.resize(index + 1, None);
        }
        let at = match self.places[index] {
            Some(at) => at as usize,
            None => {
                self.heap.push((rank, slot));
                self.heap.len() - 1
            }
        };
        self.heap[at] = (rank, slot);
        self.settle(at);
    }

    /// Removes a lease.
    pub(super) fn remove(&mut self, slot: Slot) {
        let Some(place) = self.places.get_mut(slot.0 as usize) else { return };
        let Some(at) = place.take() else { return };
        let at = at as usize;
        self.heap.swap_remove(at);
        if at < self.heap.len() {
            self.settle(at);
        }
    }

    /// Restores the heap order at one position. Records the position of the lease in `places`, even if the lease does not move.
    fn settle(&mut self, at: usize) {
        let at = self.rise(at);
        self.sink(at);
    }

    fn rise(&mut self, mut at: usize) -> usize {
        let (rank, slot) = self.heap[at];
        while at > 0 {
            let above = (at - 1) / 2;
            if self.rank_at(above) <= rank {
                break;
            }
            self.put(at, self.heap[above]);
            at = above;
        }
        self.put(at, (rank, slot));
        at
    }

    fn sink(&mut self, mut at: usize) {
        let (rank, slot) = self.heap[at];
        loop {
            let left = 2 * at + 1;
            let right = left + 1;
            if left >= self.heap.len() {
                break;
            }
            let is_right_less = right < self.heap.len() && self.rank_at(right) < self.rank_at(left);
            let below = if is_right_less { right } else { left };
            if rank <= self.rank_at(below) {
                break;
            }
            self.put(at, self.heap[below]);
            at = below;
        }
        self.put(at, (rank, slot));
    }

    fn put(&mut self, at: usize, (rank, slot): (Rank, Slot)) {
        self.heap[at] = (rank, slot);
        self.places[slot.0 as usize] = Some(at as u32);
    }

    fn rank_at(&self, at: usize) -> Rank {
        let (rank, _) = self.heap[at];
        rank
    }

    pub(super) fn len(&self) -> usize {
        self.heap.len()
    }

    /// The recorded load of a lease.
    pub(super) fn rank(&self, slot: Slot) -> Option<Rank> {
        let place = self.places.get(slot.0 as usize)?;
        place.map(|at| self.rank_at(at as usize))
    }

    /// Checks the invariants.
    pub(super) fn sanity_check(&self) {
        for (at, (rank, slot)) in self.heap.iter().enumerate() {
            assert_eq!(self.places[slot.0 as usize], Some(at as u32), "the recorded position of a lease is right");
            assert!(at == 0 || self.rank_at((at - 1) / 2) <= *rank, "the least loaded comes first");
        }
        assert_eq!(self.places.iter().flatten().count(), self.heap.len(), "only leases in the heap have a position");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actinic_actors_base::sorted::SortedMap;

    #[test]
    fn the_least_loaded_lease_is_first_after_any_change() {
        let mut ready = Ready::default();
        let mut random = 7_u64;
        let mut ranks = SortedMap::new();
        for step in 0..5_000 {
            // A linear congruential generator, whose high bits are the most random.
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let slot = Slot((random >> 33) as u32 % 40);
            let rank = Rank { load_us: (random >> 40) % 9, count: step % 3, granted: u64::from(slot.0) };
            let is_removal = (random >> 60).is_multiple_of(4);
            if is_removal {
                ready.remove(slot);
                ranks.remove(&slot);
            } else {
                ready.set(slot, rank);
                ranks.insert(slot, rank);
            }
            ready.sanity_check();
            let least_loaded = ranks.iter().min_by_key(|(_, rank)| **rank).map(|(slot, _)| *slot);
            assert_eq!(ready.first(), least_loaded);
            assert_eq!(ready.rank(slot), ranks.get(&slot).copied());
        }
    }
}
