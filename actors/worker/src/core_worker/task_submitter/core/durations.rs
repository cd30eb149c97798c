//! Estimates how long the tasks of a scheduling class take, by function.
//!
//! Invariants:
//!
//! - There are at most [`FUNCTIONS_MAX`] averages. Further functions share one average.
//! - A task leaves with the same key that it got when it entered.
//! - The sums over all functions are kept up to date, so no operation iterates over the functions.

use std::collections::VecDeque;

use actinic_actors_base::sorted::SortedMap;

use super::{overlap::Overlap, PIPELINE_US, SPREAD_US};

/// Limit of the functions of one class that have an average of their own.
pub const FUNCTIONS_MAX: usize = 256;

/// Identifies the average of a function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FunctionKey(u16);

/// The key that all further functions share.
const OTHERS: FunctionKey = FunctionKey(0);

#[derive(Default)]
struct Function {
    /// The function's identifier; none for the shared average.
    name: Option<u64>,
    /// The moving average; none before the first task has ended.
    took_us: Option<u64>,
    /// The number of unfinished tasks.
    open: u64,
    /// Leases that have stalled on a task of this function.
    stalled: u64,
    /// Whether the function is in the list of idle functions.
    is_in_idle_list: bool,
}

/// Sums over all functions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sums {
    open: u64,
    /// Unfinished tasks that need a worker each.
    long: u64,
    /// The expected time of all other unfinished tasks together.
    short_us: u64,
    /// Unfinished tasks of functions with a known duration.
    known: u64,
    /// The expected time of the `known` tasks together.
    known_us: u128,
    /// Leases that have stalled on a task that was expected to be short.
    stalled_short: u64,
}

impl Sums {
    fn add(&mut self, function: &Function) {
        self.open += function.open;
        match function.took_us {
            Some(took_us) if took_us < SPREAD_US => {
                self.short_us += function.open * took_us.max(1);
                self.stalled_short += function.stalled;
            }
            _ => self.long += function.open,
        }
        if let Some(took_us) = function.took_us {
            self.known += function.open;
            self.known_us += u128::from(function.open) * u128::from(took_us);
        }
    }

    fn subtract(&mut self, function: &Function) {
        self.open -= function.open;
        match function.took_us {
            Some(took_us) if took_us < SPREAD_US => {
                self.short_us -= function.open * took_us.max(1);
                self.stalled_short -= function.stalled;
            }
            _ => self.long -= function.open,
        }
        if let Some(took_us) = function.took_us {
            self.known -= function.open;
            self.known_us -= u128::from(function.open) * u128::from(took_us);
        }
    }
}

/// The averages of one scheduling class.
pub struct DurationEstimator {
    /// The first entry is the shared average.
    functions: Vec<Function>,
    by_name: SortedMap<u64, FunctionKey>,
    /// Functions that were without unfinished tasks at some time, the oldest first. Each is listed at most once.
    idle: VecDeque<FunctionKey>,
    /// The function of the latest task. The next task usually has the same function.
    last: Option<(u64, FunctionKey)>,
    sums: Sums,
    pub(super) overlap: Overlap,
}

impl Default for DurationEstimator {
    fn default() -> Self {
        let functions = vec![Function::default()];
        Self {
            functions,
            by_name: SortedMap::new(),
            idle: VecDeque::new(),
            last: None,
            sums: Sums::default(),
            overlap: Overlap::default(),
        }
    }
}

impl DurationEstimator {
    /// A task of the function with the identifier `name` was submitted.
    pub fn enter(&mut self, name: u64) -> FunctionKey {
        let key = match self.last {
            Some((last_name, last_key)) if last_name == name => last_key,
            _ => self.assign_key(name),
        };
        self.last = if key == OTHERS { None } else { Some((name, key)) };
        self.change(key, |function| function.open += 1);
        key
    }

    /// Finds or assigns the key of a function: its own key, the reused key of an idle function, or the shared key.
    fn assign_key(&mut self, name: u64) -> FunctionKey {
        if let Some(key) = self.by_name.get(&name) {
            return *key;
        }
        let new = Function { name: Some(name), ..Function::default() };
        let own_averages = self.functions.len() - 1;
        let key = if own_averages < FUNCTIONS_MAX {
            self.functions.push(new);
            FunctionKey((self.functions.len() - 1) as u16)
        } else {
            let Some(idle) = self.take_idle() else { return OTHERS };
            let replaced = std::mem::replace(&mut self.functions[usize::from(idle.0)], new);
            if let Some(replaced_name) = replaced.name {
                self.by_name.remove(&replaced_name);
            }
            idle
        };
        self.by_name.insert(name, key);
        key
    }

    fn take_idle(&mut self) -> Option<FunctionKey> {
        while let Some(key) = self.idle.pop_front() {
            let function = &mut self.functions[usize::from(key.0)];
            function.is_in_idle_list = false;
            if function.open == 0 {
                return Some(key);
            }
        }
        None
    }

    fn change(&mut self, key: FunctionKey, change: impl FnOnce(&mut Function)) {
        let function = &mut self.functions[usize::from(key.0)];
        self.sums.subtract(function);
        change(function);
        self.sums.add(function);
    }

    /// A task was lost or will never run.
    pub fn leave(&mut self, key: FunctionKey) {
        self.change(key, |function| function.open = function.open.saturating_sub(1));
        self.note_idle(key);
    }

    /// A task has ended after `ran_us` microseconds.
    pub fn end(&mut self, key: FunctionKey, ran_us: u64) {
        self.change(key, |function| {
            let average_us = match function.took_us {
                // The new duration has a weight of one eighth.
                Some(former_us) => (former_us * 7 + ran_us) / 8,
                None => ran_us,
            };
            function.took_us = Some(average_us);
            function.open = function.open.saturating_sub(1);
        });
        self.note_idle(key);
    }

    fn note_idle(&mut self, key: FunctionKey) {
        let function = &mut self.functions[usize::from(key.0)];
        if function.open == 0 && key != OTHERS && !function.is_in_idle_list {
            function.is_in_idle_list = true;
            self.idle.push_back(key);
        }
    }

    /// A lease has stalled on a task of this function.
    pub fn stall(&mut self, key: FunctionKey) {
        self.change(key, |function| function.stalled += 1);
    }

    /// A lease that had stalled on this function continues, or has ended.
    pub fn unstall(&mut self, key: FunctionKey) {
        self.change(key, |function| function.stalled = function.stalled.saturating_sub(1));
    }

    /// The load that a task adds to a lease: its expected duration, or all of [`PIPELINE_US`] if that is unknown.
    #[must_use]
    pub fn share_us(&self, key: FunctionKey) -> u64 {
        let took_us = self.functions[usize::from(key.0)].took_us;
        took_us.map_or(PIPELINE_US, |took_us| took_us.clamp(1, PIPELINE_US))
    }

    /// The number of unfinished tasks.
    #[must_use]
    pub fn open(&self) -> u64 {
        self.sums.open
    }

    /// Leases that have stalled on a task that was expected to be short. They cannot serve other tasks.
    #[must_use]
    pub fn stalled_short(&self) -> u64 {
        self.sums.stalled_short
    }

    /// The number of workers that finish all tasks within [`SPREAD_US`], or within the duration of one task if that is longer. At most
    /// `short_max` of them are for short tasks.
    #[must_use]
    pub fn workers(&self, short_max: u64) -> u64 {
        self.sums.long + self.sums.short_us.div_ceil(SPREAD_US).min(short_max)
    }

    /// The mean expected duration of an unfinished task; none if no duration is known.
    #[must_use]
    pub fn mean_us(&self) -> Option<u64> {
        let Sums { known, known_us, .. } = self.sums;
        if known == 0 {
            return None;
        }
        let mean_us = known_us / u128::from(known);
        Some(u64::try_from(mean_us).unwrap_or(u64::MAX))
    }

    /// Checks the sums against the number of unfinished tasks, `open`, and the number of stalled leases, `stalled`.
    ///
    /// # Panics
    /// If they differ.
    pub fn sanity_check(&self, open: usize, stalled: usize) {
        assert_eq!(self.sums.open, open as u64, "each unfinished task is counted once");
        let mut sums = Sums::default();
        for function in &self.functions {
            sums.add(function);
        }
        assert_eq!(self.sums, sums, "the sums match the functions");
        assert_eq!(self.functions.iter().map(|function| function.stalled).sum::<u64>(), stalled as u64);
        assert!(self.functions.len() <= FUNCTIONS_MAX + 1, "the number of averages is limited");
        assert!(self.idle.len() <= self.functions.len(), "a function is listed as idle once");
        for (name, key) in &self.by_name {
            assert_eq!(self.functions[usize::from(key.0)].name, Some(*name), "a function has its own average");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn functions_beyond_the_bound_share_one_average() {
        let mut pace = DurationEstimator::default();
        let keys: Vec<FunctionKey> = (0..1_000).map(|function| pace.enter(function)).collect();
        assert_eq!(keys.iter().filter(|key| **key == OTHERS).count(), 1_000 - FUNCTIONS_MAX);
        pace.sanity_check(1_000, 0);
        for key in keys {
            pace.leave(key);
        }
        pace.sanity_check(0, 0);
        assert_ne!(pace.enter(5_000), OTHERS, "a function without unfinished tasks is replaced");
    }

    #[test]
    fn a_long_function_requests_workers_for_its_own_tasks_only() {
        let mut pace = DurationEstimator::default();
        let short = pace.enter(1);
        for _ in 0..1_000 {
            pace.enter(1);
        }
        pace.end(short, 10);
        let long = pace.enter(2);
        for _ in 0..4 {
            pace.enter(2);
        }
        pace.end(long, 10_000_000);
        // Each of the 4 long tasks needs a worker. The short tasks take 10 ms together, so they need 2.
        assert_eq!(pace.workers(u64::MAX), 4 + 2);
    }
}
