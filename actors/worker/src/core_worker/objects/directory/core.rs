//! Chooses the node from which another node fetches a copy of an object. This is a state machine without I/O. Each owner has one.
//!
//! - The source is the copy with the fewest fetches, at most [`PULLERS_MAX`] at a time. Other nodes wait until another copy is
//!   complete. That copy serves as a source too, so a broadcast spreads as a tree. On a tie, the source is the copy that has served
//!   the fewest fetches so far.
//! - If a source has failed for a node, it becomes that node's last choice.
//! - A node can read a copy of a *near* node, one on the same machine, in place. This does not count as a fetch. If a near node is
//!   already fetching the object, the node waits for that copy. So an object is sent to a machine once.
//!
//! Invariants:
//!
//! - No source serves more than [`PULLERS_MAX`] fetches.
//! - A node waits only if no source is free, or if a near node is fetching the object.
//! - A node that was given a source on another machine counts as fetching until it reports a copy, a failure, or that it needs no copy.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::StoredId;
use actinic_gcs::NodeId;

/// Limit of the concurrent fetches from one copy.
pub const PULLERS_MAX: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectoryEffect {
    /// Send a node its source, or the reason why there is none.
    Source {
        stored: StoredId,
        /// The node that fetches.
        to: NodeId,
        /// The source.
        from: Result<NodeId, String>,
    },
    /// Tell a node that its copy is no longer needed.
    Free { stored: StoredId, at: NodeId },
}

#[derive(Debug)]
struct Waiting {
    to: NodeId,
    near: Vec<NodeId>,
}

/// The source for a waiting node.
enum Choice {
    /// No node has a copy.
    Lost,
    /// The node reads the copy of this near node in place.
    Near(NodeId),
    /// The node fetches from this node.
    Fetch(NodeId),
    /// The node keeps waiting.
    Wait,
}

#[derive(Debug, Default)]
struct Object {
    /// The number of references of this process to the object.
    references: u32,
    places: SortedSet<NodeId>,
    /// The source of each node that fetches.
    fetching: SortedMap<NodeId, NodeId>,
    /// The number of nodes that fetch from each source.
    pullers: SortedMap<NodeId, usize>,
    /// The number of fetches from each source so far.
    served: SortedMap<NodeId, usize>,
    waiting: Vec<Waiting>,
    /// The sources that have failed, by node.
    failed: SortedMap<NodeId, SortedSet<NodeId>>,
}

impl Object {
    fn begin_fetch(&mut self, to: NodeId, from: NodeId) {
        self.fetching.insert(to, from);
        *self.pullers.entry(from).or_insert(0) += 1;
        *self.served.entry(from).or_insert(0) += 1;
    }

    fn end_fetch(&mut self, to: NodeId) {
        let Some(from) = self.fetching.remove(&to) else { return };
        if let Some(pullers) = self.pullers.get_mut(&from) {
            *pullers -= 1;
            if *pullers == 0 {
                self.pullers.remove(&from);
            }
        }
    }

    fn pullers(&self, place: &NodeId) -> usize {
        self.pullers.get(place).copied().unwrap_or(0)
    }

    fn served(&self, place: &NodeId) -> usize {
        self.served.get(place).copied().unwrap_or(0)
    }

    fn is_fetched_by_any(&self, nodes: &[NodeId]) -> bool {
        nodes.iter().any(|node| self.fetching.contains_key(node))
    }

    /// The copies that can serve another fetch.
    fn free_sources(&self) -> impl Iterator<Item = &NodeId> {
        self.places.iter().filter(|place| self.pullers(place) < PULLERS_MAX)
    }

    fn has_free_source(&self) -> bool {
        self.free_sources().next().is_some()
    }

    fn choose_source(&self, waiting: &Waiting, has_free_source: bool) -> Choice {
        if self.places.is_empty() {
            return Choice::Lost;
        }
        let failed_sources = self.failed.get(&waiting.to);
        let has_failed = |place: &NodeId| failed_sources.is_some_and(|failed| failed.contains(place));
        if let Some(near) = waiting.near.iter().find(|node| self.places.contains(node) && !has_failed(node)) {
            return Choice::Near(*near);
        }
        if !has_free_source || self.is_fetched_by_any(&waiting.near) {
            return Choice::Wait;
        }
        let candidates = self.free_sources().filter(|place| **place != waiting.to);
        match candidates.min_by_key(|place| (has_failed(place), self.pullers(place), self.served(place))) {
            Some(best) => Choice::Fetch(*best),
            None => Choice::Wait,
        }
    }
}

#[derive(Debug, Default)]
pub struct DirectoryCore {
    objects: SortedMap<StoredId, Object>,
}

impl DirectoryCore {
    // --- events ----------------------------------------------------------------------------------------------------

    /// This process owns one more reference to an object.
    pub fn on_owned(&mut self, stored: StoredId) {
        let object = self.objects.entry(stored).or_default();
        object.references += 1;
        if object.references == 1 {
            object.places.insert(stored.node);
        }
    }

    /// This process has dropped a reference.
    pub fn on_released(&mut self, stored: StoredId, effects: &mut Vec<DirectoryEffect>) {
        let Some(object) = self.objects.get_mut(&stored) else { return };
        object.references = object.references.saturating_sub(1);
        if object.references > 0 {
            return;
        }
        let Some(object) = self.objects.remove(&stored) else { return };
        let waiting = object.waiting.into_iter().map(|waiting| waiting.to);
        let fetching = object.fetching.into_keys();
        let involved: SortedSet<NodeId> = object.places.into_iter().chain(fetching).chain(waiting).collect();
        let other_nodes = involved.into_iter().filter(|node| *node != stored.node);
        effects.extend(other_nodes.map(|at| DirectoryEffect::Free { stored, at }));
    }

    /// A node needs a source. `failed` is the source that did not work; copies on the nodes in `near` can be read in place.
    pub fn on_locate(
        &mut self,
        stored: StoredId,
        to: NodeId,
        failed: Option<NodeId>,
        near: Vec<NodeId>,
        effects: &mut Vec<DirectoryEffect>,
    ) {
        let Some(object) = self.objects.get_mut(&stored) else {
            let from = Err("its owner has freed it".to_owned());
            effects.push(DirectoryEffect::Source { stored, to, from });
            return;
        };
        object.end_fetch(to);
        if let Some(failed) = failed {
            object.failed.entry(to).or_default().insert(failed);
        }
        match object.waiting.iter_mut().find(|waiting| waiting.to == to) {
            Some(waiting) => waiting.near = near,
            None => object.waiting.push(Waiting { to, near }),
        }
        pump(stored, object, effects);
    }

    /// A node has a complete copy.
    pub fn on_copied(&mut self, stored: StoredId, at: NodeId, effects: &mut Vec<DirectoryEffect>) {
        let Some(object) = self.objects.get_mut(&stored) else {
            // The object was freed during the transfer.
            effects.push(DirectoryEffect::Free { stored, at });
            return;
        };
        // The node may have asked again meanwhile.
        leave(object, at);
        object.places.insert(at);
        pump(stored, object, effects);
    }

    /// A node has dropped its copy, or no longer needs one.
    pub fn on_dropped(&mut self, stored: StoredId, at: NodeId, effects: &mut Vec<DirectoryEffect>) {
        let Some(object) = self.objects.get_mut(&stored) else { return };
        leave(object, at);
        pump(stored, object, effects);
    }

    /// A node was lost.
    pub fn on_node_died(&mut self, node: NodeId, effects: &mut Vec<DirectoryEffect>) {
        for (stored, object) in &mut self.objects {
            leave(object, node);
            pump(*stored, object, effects);
        }
    }

    // --- queries -----------------------------------------------------------------------------------------------------

    /// The nodes that have a copy.
    #[must_use]
    pub fn places(&self, stored: StoredId) -> Vec<NodeId> {
        self.objects.get(&stored).map(|object| object.places.iter().copied().collect()).unwrap_or_default()
    }

    /// Whether the object is referenced, and no node has a copy.
    #[must_use]
    pub fn is_lost(&self, stored: StoredId) -> bool {
        self.objects.get(&stored).is_some_and(|object| object.places.is_empty())
    }

    /// The number of nodes that fetch the object or wait for a source.
    #[must_use]
    pub fn under_way(&self, stored: StoredId) -> usize {
        self.objects.get(&stored).map_or(0, |object| object.fetching.len() + object.waiting.len())
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Checks the invariants.
    ///
    /// # Panics
    /// If one is violated.
    pub fn sanity_check(&self) {
        for object in self.objects.values() {
            assert!(object.references > 0, "objects without references are removed");
            for place in &object.places {
                let pullers = object.fetching.values().filter(|from| *from == place).count();
                assert_eq!(pullers, object.pullers(place), "the fetches of a source are counted");
                assert!(pullers <= PULLERS_MAX, "no source serves more than PULLERS_MAX fetches");
                let may_wait = pullers == PULLERS_MAX
                    || object.waiting.iter().all(|waiting| object.is_fetched_by_any(&waiting.near));
                assert!(may_wait, "no node waits while a source is free");
            }
            assert!(!object.places.is_empty() || object.waiting.is_empty(), "no node waits for a lost object");
        }
    }
}

/// Removes a node from the entry of an object.
fn leave(object: &mut Object, node: NodeId) {
    object.places.remove(&node);
    object.served.remove(&node);
    object.end_fetch(node);
    object.waiting.retain(|waiting| waiting.to != node);
    object.failed.remove(&node);
}

/// Assigns sources to waiting nodes, in the order of their requests.
fn pump(stored: StoredId, object: &mut Object, effects: &mut Vec<DirectoryEffect>) {
    let mut queue = std::mem::take(&mut object.waiting);
    // Usually many nodes wait for few sources, so this is computed again only when a fetch begins.
    let mut has_free_source = object.has_free_source();
    // Each node that need not wait gets its answer here, and leaves the queue.
    queue.retain(|waiting| {
        let from = match object.choose_source(waiting, has_free_source) {
            Choice::Wait => return true,
            Choice::Lost => Err("all nodes with a copy were lost".to_owned()),
            Choice::Near(source) => Ok(source),
            Choice::Fetch(source) => {
                object.begin_fetch(waiting.to, source);
                has_free_source = object.has_free_source();
                Ok(source)
            }
        };
        effects.push(DirectoryEffect::Source { stored, to: waiting.to, from });
        false
    });
    object.waiting = queue;
}

#[cfg(test)]
mod tests;
