//! The core of the [`GlobalScheduler`](super::GlobalScheduler): chooses nodes for spilled demands by estimated waiting and transfer
//! time (Moritz et al., OSDI 2018, 4.2.2).
//!
//! The core knows the last load report of each node and all spilled demands. Reports and demands are repeated every second, so any global
//! scheduler can take over from any other without a handover. No decision reads the control store.
//!
//! # Rules
//!
//! - Each lease of a demand goes to the node where its tasks would start soonest ([`cost`]): the waiting time there, plus the
//!   transfer time of missing inputs.
//! - If the owner's node can serve the demand itself, another node gets a lease only if it is faster. A demand that has waited on the
//!   owner's node is expected to wait as long again, so that the demand does not starve.
//! - Demands with the spread strategy go to all nodes in turn.
//! - Leases that queue on a full node move to nodes with free resources, unless they queue for large inputs.
//! - If a node reports that it has granted no lease of a demand for a long time, the leases move in any case.
//! - Hard label constraints exclude nodes; soft ones prefer nodes with free resources.
//! - If no node meets the labels of a demand, the demand uses the first fallback that some node meets.
//! - If no node is faster, leases also queue on nodes where other jobs hold resources that the demand's job may claim.
//! - A demand that no node can hold waits until such a node joins. The owner is notified once.
//! - In a large cluster, most passes compare only a sample of the nodes (`effort.rs`).
//!
//! # Invariants
//!
//! - A node is never promised more free resources than it reported, except for leases that are meant to queue there.
//! - Demands are placed on live nodes only.
//! - A demand never has more placed leases than it requests.

pub mod cost;
mod effort;
mod kinds;
mod place;

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    ops::Bound::{Excluded, Unbounded},
};

use actinic_actors_base::{
    options::SchedulingStrategy,
    placement::explain::list_first,
    sorted::{OrderBy, SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{ClassId, ClassSpec, InheritedPriority, NodeLoad, ProcessId, SpilledDemand};
use actinic_gcs::{spec::NodeSpec, Millis, NodeId};

use self::{
    cost::NodeEstimate,
    effort::{Comparison, Effort},
    kinds::{Kinds, Service},
};
use crate::node::placement_groups::ReportedResources;

/// Maximum number of leases of one demand that are placed at the same time; more would only queue.
pub const PLACED_MAX: u32 = 65_536;
/// A demand expires if its node does not repeat it within this time.
pub const FORGET_MS: u64 = 3_500;
/// Maximum number of nodes in a `SpreadNodes` message.
pub const SPREAD_NODES_MAX: usize = 128;
/// A demand that no node can serve is reported to its owner after this time.
pub const HOPELESS_MS: u64 = 1_000;

/// The number of loads in one answer to another node.
const LOADS_MAX: usize = 16;

/// The effects that the global scheduler's actor carries out.
#[derive(Debug, PartialEq, Eq)]
pub enum GlobalSchedulerEffect {
    /// Send a demand to the node that must grant its leases.
    Place(NodeId, Box<SpilledDemand>),
    /// Tell an owner which nodes have room for a class that is to be spread.
    SpreadNodes(ProcessId, ClassId, Vec<NodeId>),
    /// Notify the owner that no node can serve its demand at present. The demand waits for such a node.
    Unschedulable(ProcessId, ClassId, String),
    /// Notify the owner that its workers fail to start on every node that has the resources.
    Infeasible(ProcessId, ClassId, String),
}

pub(super) struct PendingDemand {
    last: SpilledDemand,
    received_at: Millis,
    /// The time of the demand's first arrival at this scheduler.
    since: Millis,
    /// Since when no node can serve the demand.
    unschedulable_since: Option<Millis>,
    notified_unschedulable: bool,
    /// Since when the job's workers fail to start on every suitable node.
    start_failed_since: Option<Millis>,
    placed: SortedMap<NodeId, u32>,
    /// Whether to repeat the demand to its nodes, where it would expire otherwise.
    due: bool,
    /// Whether the labels in `last` are those of a fallback, which the owner's node does not serve by itself.
    has_fallen_back: bool,
    /// Whether the demand was repeated after queued leases last moved to free nodes.
    may_shift: bool,
}

impl PendingDemand {
    /// Whether the owner waits for a lease. The leases that it has stay part of the demand, also while their node drains.
    fn is_unmet(&self) -> bool {
        self.last.want > self.last.elsewhere
    }

    /// Whether the owner's node serves this demand only if a global scheduler places it there.
    fn needs_placement_at_home(&self) -> bool {
        self.last.spec.strategy == SchedulingStrategy::Spread || self.has_fallen_back
    }

    /// Whether this demand may be placed on a node.
    fn may_use(&self, known: &NodeEstimate) -> bool {
        let is_home = known.id() == self.last.owner.node;
        if is_home && !self.needs_placement_at_home() {
            return false;
        }
        known.can_hold(&self.last.spec) && known.is_fit(self.last.code.job)
    }

    /// The number of leases that are not placed yet.
    fn missing(&self) -> u32 {
        self.last.want.min(PLACED_MAX).saturating_sub(self.placed.values().sum())
    }
}

type DemandKey = (ProcessId, ClassId);

#[derive(Default)]
pub struct GlobalSchedulerCore {
    nodes: SortedMap<NodeId, NodeEstimate>,
    asked: SortedMap<DemandKey, PendingDemand>,
    effort: Effort,
    /// The nodes with jobs that inherit a priority.
    inheriting: SortedSet<NodeId>,
}

impl GlobalSchedulerCore {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    // --- events ----------------------------------------------------------------------------------------------------

    /// A node connected.
    pub fn on_node(&mut self, spec: NodeSpec) {
        self.effort.on_node(spec.id);
        self.nodes.insert(spec.id, NodeEstimate::new(spec));
    }

    /// A node reported its load.
    pub fn on_load(&mut self, node: NodeId, load: NodeLoad) {
        if let Some(known) = self.nodes.get_mut(&node)
            && load.revision >= known.load.revision
        {
            if load.contention.inheriting.is_empty() {
                self.inheriting.remove(&node);
            } else {
                self.inheriting.insert(node);
            }
            known.on_load(load);
        }
    }

    /// Whether `load` has more of some free resource than the node's last report.
    #[must_use]
    pub fn is_freer(&self, node: NodeId, load: &NodeLoad) -> bool {
        self.nodes.get(&node).is_some_and(|known| !known.load.free.covers(&load.free))
    }

    /// A node disconnected.
    pub fn on_node_died(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        self.inheriting.remove(&node);
        self.asked.retain(|(owner, _), _| owner.node != node);
        for asked in self.asked.values_mut() {
            asked.placed.remove(&node);
        }
    }

    /// A process has ended. The node of that process notifies the nodes on which its demands were placed.
    pub fn on_process_died(&mut self, process: ProcessId) {
        self.asked.retain(|(owner, _), _| *owner != process);
    }

    /// A demand has spilled, or is repeated.
    pub fn on_spilled(&mut self, now: Millis, mut spilled: SpilledDemand) {
        // A blocked lease holder may wait for any task of its job, even a task that an actor on another node has submitted.
        let inheriting_nodes = self.inheriting.iter().filter_map(|node| self.nodes.get(node));
        let reported = inheriting_nodes.flat_map(|known| &known.load.contention.inheriting);
        let reported_for_job = reported.filter(|(job, _)| *job == spilled.code.job);
        let highest_priority = reported_for_job.map(|(_, priority)| InheritedPriority::new(*priority)).max();
        spilled.inherited_priority = spilled.inherited_priority.max(highest_priority);
        let key = (spilled.owner, spilled.class);
        let asked = self.asked.entry(key).or_insert_with(|| PendingDemand {
            last: spilled.clone(),
            received_at: now,
            since: now,
            unschedulable_since: None,
            notified_unschedulable: false,
            start_failed_since: None,
            placed: SortedMap::new(),
            due: true,
            has_fallen_back: false,
            may_shift: true,
        });
        if spilled.revision >= asked.last.revision {
            asked.last = spilled;
            asked.received_at = now;
            asked.due = true;
            asked.has_fallen_back = false;
            asked.may_shift = true;
            self.effort.on_arrived(key);
        }
    }

    // --- decisions -------------------------------------------------------------------------------------------------

    /// One pass over the demands, ordered by priority, then by fewest placed leases, then by age.
    /// Call it once after a batch of events.
    pub fn place(&mut self, now: Millis, effects: &mut Vec<GlobalSchedulerEffect>) {
        let mut planned = Vec::new();
        for (key, comparison) in self.effort.plan(now, self.nodes.len(), &self.asked) {
            let Some(asked) = self.asked.get(&key) else { continue };
            let placed_leases: u32 = asked.placed.values().sum();
            let rank = (Reverse(asked.last.priority()), placed_leases, asked.since);
            planned.push((rank, key, comparison));
        }
        planned.order();
        let mut kinds = Kinds::default();
        let mut holders = None;
        let has_actors =
            planned.iter().any(|(_, (owner, _), comparison)| owner.is_manager() && *comparison == Comparison::AllNodes);
        let mut actors =
            if has_actors { place::WaitingActors::of(self.asked.values()) } else { place::WaitingActors::default() };
        for (_, key, comparison) in planned {
            let Some(asked) = self.asked.get_mut(&key) else { continue };
            let has_expired = now.since(asked.received_at) >= FORGET_MS;
            if has_expired {
                self.asked.remove(&key);
                continue;
            }
            let before = asked.placed.clone();
            shrink(asked);
            leave_start_failure(asked, &self.nodes);
            fall_back(asked, &self.nodes);
            if comparison == Comparison::AllNodes {
                leave_full_node(asked, &self.nodes);
                if asked.may_shift {
                    asked.may_shift = false;
                    place::shift(asked, &mut self.nodes);
                    place::move_unserved(asked, &mut self.nodes);
                }
                place::grow(now, asked, &mut self.nodes, &mut kinds, None);
                let holders = holders.get_or_insert_with(|| place::jobs_with_resources(&self.nodes));
                if holders.iter().any(|job| *job != asked.last.code.job) {
                    place::claim(now, asked, &self.nodes);
                    actors.spread(now, asked, &self.nodes);
                }
                let service = if asked.is_unmet() { kinds.service(asked, &self.nodes) } else { Service::Possible };
                note_unschedulable(now, asked, service, &self.nodes, effects);
                note_start_failure(now, asked, service, &self.nodes, effects);
            } else if asked.missing() > 0 {
                let sample = self.effort.sample(asked, &self.nodes);
                place::grow(now, asked, &mut self.nodes, &mut kinds, Some(&sample));
            }
            notify_nodes(asked, &before, &self.nodes, effects);
            if asked.last.want == 0 && asked.placed.is_empty() {
                self.asked.remove(&key);
            }
        }
    }

    // --- getters ---------------------------------------------------------------------------------------------------

    /// All nodes with their last load reports.
    pub fn nodes(&self) -> impl Iterator<Item = (&NodeSpec, &NodeLoad)> {
        self.nodes.values().map(|known| (&known.spec, &known.load))
    }

    /// The loads of up to `LOADS_MAX` nodes that follow `after` in a cyclic order.
    #[must_use]
    pub fn loads_after(&self, after: NodeId) -> Vec<(NodeId, NodeLoad)> {
        let next = self.nodes.range((Excluded(after), Unbounded)).chain(self.nodes.range(..=after));
        next.take(LOADS_MAX).map(|(node, known)| (*node, known.load.clone())).collect()
    }

    /// The reported resources of each node. Demands placed since the report do not count, because placement groups take precedence.
    #[must_use]
    pub fn resources(&self) -> SortedMap<NodeId, ReportedResources> {
        self.nodes
            .iter()
            .map(|(node, known)| (*node, ReportedResources::of(&known.load, &known.spec.resources)))
            .collect()
    }

    /// Demands that no node can serve at present, each as its job and a text for users.
    #[must_use]
    pub fn unschedulable(&self) -> Vec<(actinic_gcs::JobId, String)> {
        let waiting = self.asked.values().filter(|asked| is_unschedulable(asked, &self.nodes));
        let describe = |SpilledDemand { owner, code, spec, .. }: &SpilledDemand| {
            (code.job.origin(), format!("{owner} waits for {spec}, which fits on no node"))
        };
        waiting.map(|asked| describe(&asked.last)).collect()
    }

    /// The jobs whose workers fail to start on a node, as texts for users.
    #[must_use]
    pub fn start_failures(&self) -> Vec<String> {
        let mut texts = Vec::new();
        for known in self.nodes.values() {
            for (job, why) in &known.load.start_failures {
                texts.push(format!("node {} starts no workers of job {job}: {why}", known.id()));
            }
        }
        texts
    }
}

/// Sends a demand to each node on which its number of leases has changed, or to all of its nodes if a repetition is due.
fn notify_nodes(
    asked: &mut PendingDemand,
    before: &SortedMap<NodeId, u32>,
    nodes: &SortedMap<NodeId, NodeEstimate>,
    effects: &mut Vec<GlobalSchedulerEffect>,
) {
    let due = std::mem::take(&mut asked.due);
    let is_spread = asked.last.spec.strategy == SchedulingStrategy::Spread;
    if due && is_spread && asked.last.want > 0 && !asked.last.owner.is_manager() {
        let nodes = place::spread_nodes(asked, nodes);
        // This precedes the `Place` effects, so that the owner receives the list of nodes before its first lease.
        effects.push(GlobalSchedulerEffect::SpreadNodes(asked.last.owner, asked.last.class, nodes));
    }
    if !due && *before == asked.placed {
        return;
    }
    let old_and_new_nodes: SortedSet<NodeId> = before.keys().chain(asked.placed.keys()).copied().collect();
    for node in old_and_new_nodes {
        let count = asked.placed.get(&node).copied().unwrap_or(0);
        if due || before.get(&node).copied().unwrap_or(0) != count {
            let work = asked.last.work.share(count, asked.last.want);
            let demand = SpilledDemand { want: count, work, ..asked.last.clone() };
            effects.push(GlobalSchedulerEffect::Place(node, Box::new(demand)));
        }
    }
    asked.placed.retain(|_, count| *count > 0);
}

fn is_unschedulable(asked: &PendingDemand, nodes: &SortedMap<NodeId, NodeEstimate>) -> bool {
    asked.is_unmet() && !is_met(&asked.last.spec, nodes)
}

/// Whether some node has the resources and labels of a class.
fn is_met(spec: &ClassSpec, nodes: &SortedMap<NodeId, NodeEstimate>) -> bool {
    nodes.values().any(|known| known.can_hold(spec))
}

/// Notifies the owner, once, of a demand that no node could serve for [`HOPELESS_MS`].
fn note_unschedulable(
    now: Millis,
    asked: &mut PendingDemand,
    service: Service,
    nodes: &SortedMap<NodeId, NodeEstimate>,
    effects: &mut Vec<GlobalSchedulerEffect>,
) {
    if service != Service::Unschedulable {
        asked.unschedulable_since = None;
        asked.notified_unschedulable = false;
        return;
    }
    let since = *asked.unschedulable_since.get_or_insert(now);
    if asked.notified_unschedulable || now.since(since) < HOPELESS_MS {
        return;
    }
    asked.notified_unschedulable = true;
    // `list_first` needs an iterator of known length.
    let all_nodes: Vec<&NodeEstimate> = nodes.values().collect();
    let have = list_first(all_nodes.into_iter().map(NodeEstimate::describe));
    let spec = &asked.last.spec;
    let kind = if asked.last.owner.is_manager() { "actors" } else { "tasks" };
    let text =
        format!("{kind} wait for {spec}, which no node has; the nodes have: {have}; they start when such a node joins");
    effects.push(GlobalSchedulerEffect::Unschedulable(asked.last.owner, asked.last.class, text));
}

/// If no node meets the labels of a demand, uses the first fallback that some node meets. Then withdraws the leases from nodes that cannot
/// hold the demand with its present labels.
fn fall_back(asked: &mut PendingDemand, nodes: &SortedMap<NodeId, NodeEstimate>) {
    let SchedulingStrategy::LabelFallback(fallbacks) = &asked.last.spec.strategy else { return };
    if !is_met(&asked.last.spec, nodes) {
        let settings = actinic_actors_base::options::RunSettings::of(&asked.last.spec.labels);
        let mut specs = fallbacks
            .iter()
            .map(|labels| ClassSpec { labels: settings.with_conditions(labels), ..asked.last.spec.clone() });
        let Some(spec) = specs.find(|spec| is_met(spec, nodes)) else { return };
        asked.last.spec = spec;
        asked.has_fallen_back = true;
    }
    asked.placed.retain(|node, _| nodes.get(node).is_none_or(|known| known.can_hold(&asked.last.spec)));
}

/// Withdraws the demand of an actor from a full node, if another node has room. Other actors may occupy the full node for ever.
fn leave_full_node(asked: &mut PendingDemand, nodes: &SortedMap<NodeId, NodeEstimate>) {
    let SpilledDemand { owner, code, spec, .. } = &asked.last;
    let is_full = |node: &NodeId| {
        let Some(known) = nodes.get(node) else { return false };
        known.load.waiting > 0 && !known.has_room(&spec.demand)
    };
    let has_room =
        |known: &NodeEstimate| known.can_hold(spec) && known.is_fit(code.job) && known.free_slots(&spec.demand) > 0;
    if owner.is_manager() && asked.placed.keys().any(is_full) && nodes.values().any(has_room) {
        asked.placed.retain(|node, _| !is_full(node));
    }
}

/// Withdraws leases from nodes on which the job's workers fail to start.
fn leave_start_failure(asked: &mut PendingDemand, nodes: &SortedMap<NodeId, NodeEstimate>) {
    let job = asked.last.code.job;
    asked.placed.retain(|node, _| nodes.get(node).is_none_or(|known| known.is_fit(job)));
}

/// Cancels the demand and reports an error to the owner, if the job's workers have failed to start on every suitable node for
/// [`HOPELESS_MS`].
fn note_start_failure(
    now: Millis,
    asked: &mut PendingDemand,
    service: Service,
    nodes: &SortedMap<NodeId, NodeEstimate>,
    effects: &mut Vec<GlobalSchedulerEffect>,
) {
    if service != Service::StartsFail {
        asked.start_failed_since = None;
        return;
    }
    let since = *asked.start_failed_since.get_or_insert(now);
    if now.since(since) < HOPELESS_MS {
        return;
    }
    asked.last.want = 0;
    asked.start_failed_since = None;
    let mut reasons = Vec::new();
    for known in nodes.values() {
        if known.can_hold(&asked.last.spec)
            && let Some(why) = known.load.start_failures.get(&asked.last.code.job)
        {
            reasons.push(format!("node {}: {why}", known.id()));
        }
    }
    let text =
        format!("no node that has {} can start its workers; {}", asked.last.spec, list_first(reasons.into_iter()));
    effects.push(GlobalSchedulerEffect::Infeasible(asked.last.owner, asked.last.class, text));
}

/// Withdraws leases that are no longer requested, first from the node with the most.
fn shrink(asked: &mut PendingDemand) {
    let surplus = asked.placed.values().sum::<u32>().saturating_sub(asked.last.want);
    if surplus == 0 {
        return;
    }
    let mut by_count: BinaryHeap<_> = asked.placed.iter().map(|(node, count)| (*count, *node)).collect();
    for _ in 0..surplus {
        if let Some(mut fullest) = by_count.peek_mut() {
            let (count, _) = &mut *fullest;
            *count -= 1;
        }
    }
    asked.placed = by_count.into_iter().map(|(count, node)| (node, count)).collect();
}

#[cfg(test)]
mod tests;
