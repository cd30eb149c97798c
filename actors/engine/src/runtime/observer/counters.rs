//! Counts of tasks by function, for one thread.
//!
//! The table is keyed by the address of the function's name. One thread writes it without a lock, and any thread reads it.

use std::sync::{
    atomic::{AtomicU64, Ordering::Relaxed},
    OnceLock,
};

use actinic_actors_base::sorted::SortedMap;

const SLOTS: usize = 16;
/// The number of slots that a lookup tries before it moves to the next table.
const PROBES: usize = 4;
const TALLIES: usize = 6;

/// The indices of a function's counts.
#[derive(Clone, Copy)]
pub(super) enum Tally {
    Finished,
    Failed,
    Cancelled,
    Timed,
    TimedUs,
    /// Attempts without an event.
    Dropped,
}

pub(in crate::runtime) type FunctionCounts = SortedMap<&'static str, [u64; TALLIES]>;

#[derive(Debug, Default)]
pub(super) struct Tallies {
    name: OnceLock<&'static str>,
    cells: [AtomicU64; TALLIES],
}

impl Tallies {
    #[inline]
    pub(super) fn add(&self, tally: Tally, amount: u64) {
        let cell = &self.cells[tally as usize];
        cell.store(cell.load(Relaxed) + amount, Relaxed);
    }

    pub(super) fn add_duration(&self, duration_us: u64) {
        self.add(Tally::Timed, 1);
        self.add(Tally::TimedUs, duration_us);
    }
}

/// A chain of tables, each allocated by its first use.
#[derive(Debug, Default)]
pub(in crate::runtime) struct FunctionCounters(OnceLock<Box<([Tallies; SLOTS], Self)>>);

impl FunctionCounters {
    #[inline]
    pub(super) fn of(&self, name: &'static str) -> &Tallies {
        // A multiplicative hash of the address. Its top bits choose the first slot.
        let hash = (name.as_ptr() as u32).wrapping_mul(0x9e37_79b9);
        let first_slot = (hash as usize) >> (u32::BITS - SLOTS.ilog2());
        if let Some(table) = self.0.get() {
            let (slots, _) = &**table;
            let slot = &slots[first_slot];
            if slot.name.get().is_some_and(|known| std::ptr::eq(*known, name)) {
                return slot;
            }
        }
        self.probe(name, first_slot)
    }

    #[inline(never)]
    fn probe(&self, name: &'static str, first_slot: usize) -> &Tallies {
        let mut link = self;
        loop {
            let (slots, next) = &**link.0.get_or_init(Box::default);
            for at in first_slot..first_slot + PROBES {
                let slot = &slots[at % SLOTS];
                let slot_name = *slot.name.get_or_init(|| name);
                if std::ptr::eq(slot_name, name) {
                    return slot;
                }
            }
            link = next;
        }
    }

    pub(in crate::runtime) fn sum_into(&self, sums: &mut FunctionCounts) {
        let mut link = self;
        while let Some(table) = link.0.get() {
            let (slots, next) = &**table;
            for slot in slots {
                let Some(name) = slot.name.get() else { continue };
                let of_function = sums.entry(name).or_default();
                for (sum, cell) in of_function.iter_mut().zip(&slot.cells) {
                    *sum += cell.load(Relaxed);
                }
            }
            link = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_functions_have_separate_counts() {
        let counters = FunctionCounters::default();
        let mut sums = FunctionCounts::new();
        // Each suffix of this text is a name with an address of its own.
        let text: &'static str = "x".repeat(300).leak();
        for _ in 0..2 {
            for at in 0..300 {
                counters.of(&text[at..]).add(Tally::Failed, at as u64);
            }
        }
        counters.sum_into(&mut sums);
        for at in 0..300 {
            let counts = sums[&text[at..]];
            assert_eq!(counts[Tally::Failed as usize], 2 * at as u64);
        }
    }
}
