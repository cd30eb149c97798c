//! Indices over the phases of all actors: the queues for placement, the back-offs by time, the actors by lease, and the number of actors
//! on each node. The indices avoid passes over all actors.
//!
//! Actors with the same requirements share a queue and a limit ([`PLACING_MAX`]). So if no node can serve some actors, they do not delay
//! actors with other requirements.
//!
//! Invariant: phases change only through [`Phases::turn`], so the indices match the actors.

use actinic_actors_base::{
    options::SchedulingStrategy,
    sorted::{OrderBy, SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{ClassSpec, LeaseId};
use actinic_gcs::{ActorId, Millis, NodeId};

use super::{HostingPhase, Record, PLACING_MAX};

/// Actors with the same requirements that have no lease.
#[derive(Debug, Default, PartialEq)]
struct Queue {
    /// Actors that wait to be placed, by their position.
    waiting: SortedMap<u64, ActorId>,
    /// Number of actors that wait for a lease.
    placing: usize,
}

/// The key that orders nodes for placement. Its fields are compared from top to bottom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NodeRank {
    actors: usize,
    is_remote: bool,
    node: NodeId,
}

pub(super) struct Phases {
    me: NodeId,
    /// One queue for each set of requirements. There are no empty queues.
    queues: SortedMap<ClassSpec, Queue>,
    /// The position of the actor that was queued last.
    latest_turn: u64,
    back_offs: SortedSet<(Millis, ActorId)>,
    leases: SortedMap<LeaseId, ActorId>,
    /// Connected nodes, including this one.
    nodes: SortedSet<NodeId>,
    /// Number of actors on each node, connected or not.
    counts: SortedMap<NodeId, usize>,
    /// Connected nodes, ordered by their number of actors. In a tie, this node comes first.
    order: SortedSet<NodeRank>,
}

impl HostingPhase {
    /// The node on which the actor runs or will run.
    fn node(&self) -> Option<NodeId> {
        match self {
            Self::Held(held) => Some(held.host.node),
            Self::Placing { on, .. } => *on,
            Self::Declared | Self::Queued(_) | Self::BackOff(_) | Self::AwaitsBuild | Self::Parked => None,
        }
    }
}

/// The node for which an actor counts. Pinned helpers without a demand are not counted, since they would keep other actors off the node.
fn counted_node(record: &Record) -> Option<NodeId> {
    let ClassSpec { demand, strategy, .. } = &record.requirements;
    let is_helper = demand.is_empty() && matches!(strategy, SchedulingStrategy::NodeAffinity { .. });
    if is_helper {
        return None;
    }
    record.phase.node()
}

impl Phases {
    pub(super) fn new(me: NodeId) -> Self {
        let mut new = Self {
            me,
            queues: SortedMap::new(),
            latest_turn: 0,
            back_offs: SortedSet::new(),
            leases: SortedMap::new(),
            nodes: SortedSet::new(),
            counts: SortedMap::new(),
            order: SortedSet::new(),
        };
        new.add_node(me);
        new
    }

    pub(super) fn add_node(&mut self, node: NodeId) {
        let is_new = self.nodes.insert(node);
        if is_new {
            self.order.insert(self.rank_of(node));
        }
    }

    pub(super) fn remove_node(&mut self, node: NodeId) {
        self.order.remove(&self.rank_of(node));
        self.nodes.remove(&node);
    }

    fn rank_of(&self, node: NodeId) -> NodeRank {
        let actors = self.counts.get(&node).copied().unwrap_or(0);
        NodeRank { actors, is_remote: node != self.me, node }
    }

    fn change_count(&mut self, node: NodeId, change: impl FnOnce(usize) -> usize) {
        let former_rank = self.rank_of(node);
        let count = change(former_rank.actors);
        if count == 0 {
            self.counts.remove(&node);
        } else {
            self.counts.insert(node, count);
        }
        let is_connected = self.order.remove(&former_rank);
        if is_connected {
            self.order.insert(self.rank_of(node));
        }
    }

    /// The connected node with the fewest actors.
    pub(super) fn emptiest(&self) -> Option<NodeId> {
        self.order.first().map(|rank| rank.node)
    }

    /// Takes the next position at the end of the queue, and returns it as a `Queued` phase.
    pub(super) fn last_turn(&mut self) -> HostingPhase {
        self.latest_turn += 1;
        HostingPhase::Queued(self.latest_turn)
    }

    /// The actors to place now, in their order.
    pub(super) fn next_to_place(&self) -> Vec<ActorId> {
        let mut next: Vec<(u64, ActorId)> = Vec::new();
        for queue in self.queues.values() {
            let room = PLACING_MAX.saturating_sub(queue.placing);
            next.extend(queue.waiting.iter().take(room).map(|(turn, actor)| (*turn, *actor)));
        }
        next.order();
        next.into_iter().map(|(_, actor)| actor).collect()
    }

    /// The actors whose back-off is over.
    pub(super) fn over(&self, now: Millis) -> Vec<ActorId> {
        self.back_offs.iter().take_while(|(until, _)| now >= *until).map(|(_, actor)| *actor).collect()
    }

    pub(super) fn has_back_offs(&self) -> bool {
        !self.back_offs.is_empty()
    }

    /// The actor with this lease.
    pub(super) fn holder(&self, lease: LeaseId) -> Option<ActorId> {
        self.leases.get(&lease).copied()
    }

    /// Changes the phase of an actor.
    pub(super) fn turn(&mut self, actor: ActorId, record: &mut Record, phase: HostingPhase) {
        self.leave(actor, record);
        record.phase = phase;
        self.enter(actor, record);
    }

    /// Removes an actor from the indices.
    pub(super) fn leave(&mut self, actor: ActorId, record: &Record) {
        match &record.phase {
            HostingPhase::Queued(turn) => self.change_queue(record, |queue| {
                queue.waiting.remove(turn);
            }),
            HostingPhase::Placing { .. } => self.change_queue(record, |queue| queue.placing -= 1),
            HostingPhase::BackOff(until) => {
                self.back_offs.remove(&(*until, actor));
            }
            HostingPhase::Held(held) => {
                self.leases.remove(&held.lease);
            }
            HostingPhase::Declared | HostingPhase::AwaitsBuild | HostingPhase::Parked => {}
        }
        if let Some(node) = counted_node(record) {
            self.change_count(node, |count| count.saturating_sub(1));
        }
    }

    fn enter(&mut self, actor: ActorId, record: &Record) {
        match &record.phase {
            HostingPhase::Queued(turn) => self.change_queue(record, |queue| {
                queue.waiting.insert(*turn, actor);
            }),
            HostingPhase::Placing { .. } => self.change_queue(record, |queue| queue.placing += 1),
            HostingPhase::BackOff(until) => {
                self.back_offs.insert((*until, actor));
            }
            HostingPhase::Held(held) => {
                self.leases.insert(held.lease, actor);
            }
            HostingPhase::Declared | HostingPhase::AwaitsBuild | HostingPhase::Parked => {}
        }
        if let Some(node) = counted_node(record) {
            self.change_count(node, |count| count + 1);
        }
    }

    fn change_queue(&mut self, record: &Record, change: impl FnOnce(&mut Queue)) {
        if let Some(queue) = self.queues.get_mut(&record.requirements) {
            change(queue);
            if *queue == Queue::default() {
                self.queues.remove(&record.requirements);
            }
            return;
        }
        let mut queue = Queue::default();
        change(&mut queue);
        self.queues.insert(record.requirements.clone(), queue);
    }

    /// Asserts that the indices match the phases of all actors.
    pub(super) fn sanity_check<'a>(&self, records: impl Iterator<Item = (ActorId, &'a Record)>) {
        let mut back_offs = SortedSet::new();
        let mut leases = SortedMap::new();
        let mut counts = SortedMap::new();
        let mut queues: SortedMap<ClassSpec, Queue> = SortedMap::new();
        for (actor, record) in records {
            match &record.phase {
                HostingPhase::Queued(turn) => {
                    queues.entry(record.requirements.clone()).or_default().waiting.insert(*turn, actor);
                }
                HostingPhase::Placing { .. } => queues.entry(record.requirements.clone()).or_default().placing += 1,
                HostingPhase::BackOff(until) => {
                    back_offs.insert((*until, actor));
                }
                HostingPhase::Held(held) => {
                    let other_holder = leases.insert(held.lease, actor);
                    assert_eq!(other_holder, None, "each actor has its own lease");
                }
                HostingPhase::Declared | HostingPhase::AwaitsBuild | HostingPhase::Parked => {}
            }
            if let Some(node) = counted_node(record) {
                *counts.entry(node).or_insert(0) += 1;
            }
        }
        assert_eq!(
            (&queues, &back_offs, &leases, &counts),
            (&self.queues, &self.back_offs, &self.leases, &self.counts),
            "the indices match the phases"
        );
        let is_bounded = queues.values().all(|queue| queue.placing <= PLACING_MAX);
        assert!(is_bounded, "the number of equal actors that wait for leases is bounded");
        assert_eq!(
            self.order,
            self.nodes.iter().map(|node| self.rank_of(*node)).collect(),
            "nodes are ordered by their number of actors"
        );
    }
}
