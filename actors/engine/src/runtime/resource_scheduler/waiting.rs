//! Tasks that wait for resources, with a fast search for the oldest one that fits.
//!
//! Tasks of equal demand form a class, and only the oldest task of each class is considered. These tasks are the leaves of a tree,
//! ordered by their tickets (numbers of arrival). Each inner node has the minimum of each resource over all leaves below it, so a search
//! skips subtrees that cannot fit. If demands differ in only one resource, a search takes logarithmic time.

use std::{collections::VecDeque, ops::RangeInclusive};

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_gcs::ResourceSet;

/// The number of bits of a ticket that each level of the tree covers. A node has up to 2^`BITS_PER_LEVEL` children.
const BITS_PER_LEVEL: u32 = 4;

/// The number of levels of the tree. A node of the top level covers 2^20 tickets.
const LEVELS: usize = 6;

/// The lowest ticket that a task can have.
const FIRST_TICKET: u64 = 1;

/// The number of tasks at each end of a class that [`Waiting::find_near_ends`] examines.
const NEAR_MAX: usize = 256;

/// Tasks that wait for the resources of one pool.
pub(super) struct Waiting<T> {
    classes: SortedMap<ResourceSet, VecDeque<(u64, T)>>,
    len: usize,
    /// The nodes of each level by number. Level 0 has the demand of the oldest task of each class, by its ticket.
    least: [SortedMap<u64, ResourceSet>; LEVELS],
}

impl<T> Default for Waiting<T> {
    fn default() -> Self {
        Self { classes: SortedMap::new(), len: 0, least: Default::default() }
    }
}

impl<T> Waiting<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.classes.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Adds the newest task.
    pub(super) fn push(&mut self, ticket: u64, demand: ResourceSet, task: T) {
        let class = self.classes.entry(demand.clone()).or_default();
        class.push_back((ticket, task));
        self.len += 1;
        if class.len() == 1 {
            self.least[0].insert(ticket, demand);
            self.update(ticket);
        }
    }

    /// The demand of the class in which the oldest task has this ticket.
    pub(super) fn demand(&self, ticket: u64) -> Option<&ResourceSet> {
        self.least[0].get(&ticket)
    }

    /// The ticket and the demand of the oldest task of each class, the oldest first.
    pub(super) fn oldest_of_classes(&self) -> impl Iterator<Item = (u64, &ResourceSet)> {
        let first = self.first_within(FIRST_TICKET, None);
        let tickets = std::iter::successors(first, |ticket| self.first_within(ticket + 1, None));
        tickets.filter_map(|ticket| {
            let demand = self.demand(ticket)?;
            Some((ticket, demand))
        })
    }

    /// Removes the oldest task of a class.
    pub(super) fn pop(&mut self, ticket: u64) -> Option<T> {
        let demand = self.least[0].remove(&ticket)?;
        let class = self.classes.get_mut(&demand)?;
        let task = class.pop_front().map(|(_, task)| task);
        self.len -= 1;
        match class.front() {
            Some((next, _)) => {
                let next = *next;
                self.least[0].insert(next, demand);
                self.update(next);
            }
            None => {
                self.classes.remove(&demand);
            }
        }
        self.update(ticket);
        task
    }

    /// Finds the task that `is_wanted` selects among the newest and oldest tasks of a class. Returns its place in the class and its ticket.
    pub(super) fn find_near_ends(&self, demand: &ResourceSet, is_wanted: impl Fn(&T) -> bool) -> Option<(usize, u64)> {
        let class = self.classes.get(demand)?;
        let newest = class.iter().enumerate().rev().take(NEAR_MAX);
        let oldest = class.iter().enumerate().take(NEAR_MAX);
        for (place, (ticket, task)) in newest.chain(oldest) {
            if is_wanted(task) {
                return Some((place, *ticket));
            }
        }
        None
    }

    /// Removes the task at this place of a class.
    pub(super) fn remove_at(&mut self, demand: &ResourceSet, place: usize) -> Option<T> {
        let class = self.classes.get_mut(demand)?;
        if place == 0 {
            let &(ticket, _) = class.front()?;
            return self.pop(ticket);
        }
        let (_, task) = class.remove(place)?;
        self.len -= 1;
        Some(task)
    }

    /// Removes a whole class.
    pub(super) fn pop_class(&mut self, ticket: u64) -> impl Iterator<Item = T> + use<T> {
        let class = match self.least[0].remove(&ticket) {
            Some(demand) => self.classes.remove(&demand).unwrap_or_default(),
            None => VecDeque::new(),
        };
        self.len -= class.len();
        self.update(ticket);
        class.into_iter().map(|(_, task)| task)
    }

    /// Removes the tasks that `is_over` selects.
    pub(super) fn remove(&mut self, is_over: impl Fn(&T) -> bool) -> Vec<T> {
        let mut removed = Vec::new();
        for (demand, class) in std::mem::take(self).classes {
            for (ticket, task) in class {
                if is_over(&task) {
                    removed.push(task);
                } else {
                    self.push(ticket, demand.clone(), task);
                }
            }
        }
        removed
    }

    /// The oldest task with a ticket of at least `from` and a demand that fits into `free`. If `free` is `None`, every demand fits.
    pub(super) fn first_within(&self, from: u64, free: Option<&ResourceSet>) -> Option<u64> {
        self.search(LEVELS - 1, 0..=u64::MAX, from, free)
    }

    fn search(&self, level: usize, nodes: RangeInclusive<u64>, from: u64, free: Option<&ResourceSet>) -> Option<u64> {
        let first = node_of(from, level).max(*nodes.start());
        if first > *nodes.end() {
            return None;
        }
        for (&node, least) in self.least[level].range(first..=*nodes.end()) {
            let fits = free.is_none_or(|free| free.covers(least));
            if !fits {
                continue;
            }
            if level == 0 {
                return Some(node);
            }
            if let Some(ticket) = self.search(level - 1, children(node), from, free) {
                return Some(ticket);
            }
        }
        None
    }

    /// Updates the nodes above a ticket.
    fn update(&mut self, ticket: u64) {
        for level in 1..LEVELS {
            let node = node_of(ticket, level);
            let least = self.least_below(level, node);
            let is_unchanged = self.least[level].get(&node) == least.as_ref();
            if is_unchanged {
                return;
            }
            match least {
                Some(least) => self.least[level].insert(node, least),
                None => self.least[level].remove(&node),
            };
        }
    }

    /// The minimum of each resource over the children of a node. `None` if it has none.
    fn least_below(&self, level: usize, node: u64) -> Option<ResourceSet> {
        let mut below = self.least[level - 1].range(children(node)).map(|(_, least)| least);
        let mut least = below.next()?.clone();
        for other in below {
            least.min_with(other);
        }
        Some(least)
    }

    /// The demand of the task that `is_wanted` selects, and the number of tasks with the same demand before it.
    pub(super) fn find(&self, is_wanted: impl Fn(&T) -> bool) -> Option<(&ResourceSet, usize)> {
        for (demand, class) in &self.classes {
            if let Some(place) = class.iter().position(|(_, task)| is_wanted(task)) {
                return Some((demand, place));
            }
        }
        None
    }

    /// Checks all invariants.
    ///
    /// # Panics
    /// If one does not hold.
    pub(super) fn sanity_check(&self) {
        assert_eq!(self.classes.len(), self.least[0].len());
        assert_eq!(self.classes.values().map(VecDeque::len).sum::<usize>(), self.len);
        for (demand, class) in &self.classes {
            let (oldest, _) = class.front().expect("an empty class is kept");
            assert_eq!(self.least[0].get(oldest), Some(demand));
        }
        for level in 1..LEVELS {
            let parents = self.least[level - 1].keys().map(|node| node >> BITS_PER_LEVEL).collect::<SortedSet<_>>();
            assert!(
                self.least[level].keys().eq(parents.iter()),
                "the nodes of level {level} are not those of their children"
            );
        }
    }
}

/// The node of `level` that covers `ticket`.
fn node_of(ticket: u64, level: usize) -> u64 {
    ticket >> (BITS_PER_LEVEL * level as u32)
}

fn children(node: u64) -> RangeInclusive<u64> {
    let child_count = 1 << BITS_PER_LEVEL;
    let first = node << BITS_PER_LEVEL;
    let last = first + (child_count - 1);
    first..=last
}

#[cfg(test)]
mod tests {
    use actinic_gcs::resources::{CPU, MEMORY};

    use super::*;

    #[test]
    fn an_indexed_search_equals_a_linear_search() {
        let mut seed = 7_u64;
        // A linear congruential generator.
        let mut random_below = |bound: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % bound
        };
        let resources = |cpus: u64, bytes: u64| ResourceSet::new().with(CPU, cpus as f64).with(MEMORY, bytes as f64);
        let mut waiting = Waiting::default();
        let mut ticket = 0;
        for _ in 0..3_000 {
            ticket += 1 + random_below(2_000);
            waiting.push(ticket, resources(random_below(4), random_below(50)), ());
            let free = resources(random_below(4), random_below(50));
            let from = random_below(ticket);
            let mut leaves = waiting.least[0].iter();
            let oldest = leaves.find(|(leaf, demand)| **leaf >= from && free.covers(demand)).map(|(leaf, _)| *leaf);
            assert_eq!(waiting.first_within(from, Some(&free)), oldest);
            if let Some(oldest) = waiting.first_within(0, Some(&free)) {
                assert!(waiting.pop(oldest).is_some());
            }
            waiting.sanity_check();
        }
    }
}
