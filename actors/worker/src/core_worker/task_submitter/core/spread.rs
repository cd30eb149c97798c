//! Distributes the tasks of a class with [`SchedulingStrategy::Spread`](actinic_actors_base::options::SchedulingStrategy) over the nodes.
//!
//! The node that was sent the fewest tasks comes first. A node that is expected to start a worker is *awaited*: enough tasks
//! stay queued for it to catch up with the node that comes first, so that the first worker to start does not run all of them.
//!
//! **Invariants:** a node is either awaited or has a lease, not both; `order` contains each node once at most, and only nodes
//! with a usable lease; a class waits for awaited nodes no longer than [`SPREAD_WAIT_MS`] after its latest grant.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::ClassId;
use actinic_gcs::{Millis, NodeId};

use super::{leases::Slot, ready::Rank, QueuedTask, TaskSubmitterCore, TaskSubmitterEffect};

/// Tasks wait this long for a worker of an awaited node, unless the node reports earlier that it has no room.
pub const SPREAD_WAIT_MS: u64 = 10_000;

/// The leases of a class on one node.
#[derive(Default)]
struct NodeShare {
    /// The number of tasks sent to the node, as counted for the order.
    sent: u64,
    leases: u32,
    /// Usable leases, the least loaded first.
    usable: SortedSet<(Rank, Slot)>,
}

/// The nodes of one class.
#[derive(Default)]
pub(super) struct SpreadNodes {
    shares: SortedMap<NodeId, NodeShare>,
    /// Nodes with usable leases that may have room, by the number of tasks sent there.
    order: SortedSet<(u64, NodeId)>,
    awaited: SortedSet<NodeId>,
    /// The number of tasks that each awaited node is assumed to have been sent.
    awaited_sent: u64,
    /// Nodes that have had no room since the queue was last empty.
    full: SortedSet<NodeId>,
    /// The `sent` count that the last chosen node had before it was sent its task.
    level: u64,
    /// Lower `sent` counts are raised to this value, so that a node that was slow for long is not sent all later tasks.
    floor: u64,
    /// Whether the global scheduler has named the nodes.
    is_known: bool,
    /// Whether tasks stay queued for awaited nodes.
    holds_back: bool,
    /// The start of the current wait for awaited nodes.
    held_back_since: Option<Millis>,
}

impl SpreadNodes {
    /// Records that a task has arrived in the empty queue.
    pub(super) fn begin(&mut self) {
        self.floor = self.level;
        self.awaited_sent = self.awaited_sent.max(self.floor);
        self.full.clear();
    }

    /// The global scheduler names the nodes that have room.
    fn set_nodes(&mut self, nodes: &[NodeId]) {
        self.is_known = true;
        if self.awaited.is_empty() {
            self.awaited_sent = self.level;
        }
        let Self { shares, full, .. } = self;
        self.awaited =
            nodes.iter().filter(|node| !shares.contains_key(node) && !full.contains(node)).copied().collect();
    }

    pub(super) fn on_granted(&mut self, node: NodeId) {
        let was_awaited = self.awaited.remove(&node);
        let sent = if was_awaited { self.awaited_sent } else { self.level };
        self.full.remove(&node);
        let share = self.shares.entry(node).or_insert_with(|| NodeShare { sent, ..NodeShare::default() });
        share.leases += 1;
        self.held_back_since = None;
    }

    /// Records the end of a lease. `is_idle` means that the lease was returned for lack of tasks, so the node has room.
    pub(super) fn on_ended(&mut self, node: NodeId, is_idle: bool) {
        let Some(share) = self.shares.get_mut(&node) else { return };
        share.leases -= 1;
        if share.leases > 0 {
            return;
        }
        self.order.remove(&(share.sent, node));
        self.shares.remove(&node);
        if is_idle {
            if self.awaited.is_empty() {
                self.awaited_sent = self.level;
            }
            self.awaited.insert(node);
        }
    }

    /// Records a change of the rank of a lease. `None` stands for a lease that is not usable.
    pub(super) fn on_rank(&mut self, node: NodeId, slot: Slot, before: Option<Rank>, after: Option<Rank>) {
        let Some(share) = self.shares.get_mut(&node) else { return };
        if let Some(rank) = before {
            share.usable.remove(&(rank, slot));
        }
        if let Some(rank) = after {
            share.usable.insert((rank, slot));
        }
        if share.usable.is_empty() {
            self.order.remove(&(share.sent, node));
        } else {
            self.order.insert((share.sent, node));
        }
    }

    /// The lease for the next task; `None` if the task has to wait. `queued` is the number of queued tasks.
    pub(super) fn first(&mut self, queued: usize) -> Option<Slot> {
        self.holds_back = false;
        while let Some((sent, node)) = self.order.first().copied() {
            let share = self.shares.get_mut(&node)?;
            if sent < self.floor {
                self.order.remove(&(sent, node));
                share.sent = self.floor;
                self.order.insert((share.sent, node));
                continue;
            }
            // Enough tasks have to remain so that each awaited node can be sent as many as this node.
            let owed = sent.saturating_sub(self.awaited_sent).saturating_mul(self.awaited.len() as u64);
            let remaining = (queued as u64).saturating_sub(1);
            self.holds_back = !self.is_known || remaining < owed;
            if self.holds_back {
                return None;
            }
            return share.usable.first().map(|(_, slot)| *slot);
        }
        None
    }

    /// No lease of the node has room for the next task. The node is considered again once one of its leases has changed.
    pub(super) fn set_busy(&mut self, node: NodeId) {
        let Some(share) = self.shares.get(&node) else { return };
        self.order.remove(&(share.sent, node));
    }

    pub(super) fn on_sent(&mut self, node: NodeId) {
        let Some(share) = self.shares.get_mut(&node) else { return };
        self.level = share.sent;
        self.order.remove(&(share.sent, node));
        share.sent += 1;
        if !share.usable.is_empty() {
            self.order.insert((share.sent, node));
        }
    }

    pub(super) fn has_lease(&self, node: NodeId) -> bool {
        self.shares.contains_key(&node)
    }

    /// Whether tasks stay queued for awaited nodes.
    pub(super) fn holds_back(&self) -> bool {
        self.holds_back
    }

    /// The number of leases wanted for `queued` tasks: the `leases` held, plus one on each awaited node. Each node without room counts
    /// as well, since the global scheduler does not move a lease that it has placed there.
    pub(super) fn wanted(&self, leases: u32, queued: usize) -> u64 {
        u64::from(leases) + self.awaited.len().min(queued) as u64 + self.full.len() as u64
    }

    /// Asserts every invariant.
    pub(super) fn sanity_check(&self, usable: usize) {
        assert!(self.awaited.iter().all(|node| !self.shares.contains_key(node)), "a node with a lease is not awaited");
        assert_eq!(self.shares.values().map(|share| share.usable.len()).sum::<usize>(), usable);
        for (sent, node) in &self.order {
            let share = &self.shares[node];
            assert!(share.sent == *sent && !share.usable.is_empty(), "a node is in order once, with a usable lease");
        }
    }
}

impl<T: QueuedTask + Clone> TaskSubmitterCore<T> {
    /// Handles the notice that `nodes` have room for the tasks of a spread class.
    pub fn on_spread_nodes(&mut self, class: ClassId, nodes: &[NodeId], effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let Some(state) = self.classes.get_mut(&class) else { return };
        let Some(spread) = &mut state.spread else { return };
        spread.set_nodes(nodes);
        state.touch(class, &mut self.touched);
        self.pump(class, effects);
    }

    /// A node has no room for a class, so the tasks of the class stop waiting for that node.
    pub(super) fn stop_awaiting(&mut self, class: ClassId, node: NodeId, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let Some(state) = self.classes.get_mut(&class) else { return };
        let Some(spread) = &mut state.spread else { return };
        let was_awaited = spread.awaited.remove(&node);
        if !was_awaited {
            return;
        }
        spread.full.insert(node);
        state.touch(class, &mut self.touched);
        self.pump(class, effects);
    }

    /// Sends tasks that have waited [`SPREAD_WAIT_MS`] for awaited nodes to the other nodes.
    pub(super) fn end_overdue_waits(&mut self, now: Millis, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        let held_back: Vec<ClassId> = self.held_back.iter().copied().collect();
        for class in held_back {
            let Some(state) = self.classes.get_mut(&class) else {
                self.held_back.remove(&class);
                continue;
            };
            let has_queued = !state.queue.is_empty();
            let Some(spread) = &mut state.spread else { continue };
            let is_waiting = has_queued && spread.holds_back;
            if !is_waiting {
                // The next wait has its own limit.
                spread.held_back_since = None;
                self.held_back.remove(&class);
                continue;
            }
            let since = *spread.held_back_since.get_or_insert(now);
            if now.0 >= since.0 + SPREAD_WAIT_MS {
                spread.is_known = true;
                spread.held_back_since = None;
                let awaited = std::mem::take(&mut spread.awaited);
                spread.full.extend(awaited);
                self.pump(class, effects);
            }
        }
    }
}
