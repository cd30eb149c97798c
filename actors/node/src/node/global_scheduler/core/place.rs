//! Places the missing leases of a demand, each on the node where its tasks would start soonest.
//!
//! Costs per demand: one look at each node, plus the logarithm of the number of nodes for each lease. If an equal demand has found
//! no node in the same pass, the cost is one comparison.

use std::{cmp::Reverse, collections::BinaryHeap};

use actinic_actors_base::{
    options::SchedulingStrategy,
    placement::blocks_gpus,
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{ClassSpec, JobShare, SpilledDemand};
use actinic_gcs::{JobId, Millis, NodeId};

use super::{
    cost::{Inputs, NodeEstimate},
    kinds::Kinds,
    PendingDemand, SPREAD_NODES_MAX,
};

/// A node without free resources must be faster than the owner's node by this margin, because estimates are rough.
const MARGIN_US: u64 = 10_000;

/// A demand claims resources of other jobs after this time.
const CLAIM_AFTER_MS: u64 = 100;

/// The rank of a node for the next lease. The smallest rank is the best. The fields are compared in order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_unpreferred: bool,
    /// The estimated time until a task starts, in microseconds. With the spread strategy, it is the number of leases placed on the node.
    cost: u64,
    queue: u64,
    blocks_gpus: bool,
    free_slots: Reverse<u64>,
    node: NodeId,
}

/// Places the missing leases of a demand. With a `sample`, only preferred nodes with free resources get leases, since a better node may be
/// outside the sample.
pub(super) fn grow(
    now: Millis,
    asked: &mut PendingDemand,
    nodes: &mut SortedMap<NodeId, NodeEstimate>,
    kinds: &mut Kinds,
    sample: Option<&SortedSet<NodeId>>,
) {
    let mut missing = asked.missing();
    if missing == 0 || kinds.is_in_vain(asked) {
        return;
    }
    let spec = asked.last.spec.clone();
    let needs_placement_at_home = asked.needs_placement_at_home();
    let inputs = Inputs::new(&asked.last.work, nodes);
    let at_home = home_us(now, asked, &inputs, nodes);
    let wanted_leases = u64::from(asked.last.want.max(1));
    let tasks_per_lease = asked.last.work.tasks.div_ceil(wanted_leases).max(1);
    let work_us = asked.last.work.task_us.saturating_mul(tasks_per_lease);
    let is_usable = |known: &&NodeEstimate| asked.may_use(known);
    let ranked = |known: &NodeEstimate| Reverse(rank(asked, &inputs, known));
    let mut best: BinaryHeap<Reverse<Rank>> = match sample {
        Some(sample) => sample.iter().filter_map(|node| nodes.get(node)).filter(is_usable).map(ranked).collect(),
        None => nodes.values().filter(is_usable).map(ranked).collect(),
    };
    while missing > 0 {
        let Some(Reverse(Rank { is_unpreferred, node, .. })) = best.pop() else { break };
        let Some(known) = nodes.get_mut(&node) else { break };
        // If even the owner's node needs a placement, the demand cannot start without one. So any node is worth it.
        let should_place = needs_placement_at_home || is_worth_it(asked, &inputs, known, at_home);
        if !should_place {
            break;
        }
        if sample.is_some() && (is_unpreferred || known.free_slots(&spec.demand) == 0) {
            break;
        }
        *asked.placed.entry(node).or_insert(0) += 1;
        missing -= 1;
        known.promise(&spec.demand, work_us);
        best.push(Reverse(rank(asked, &inputs, known)));
    }
    if missing > 0 && sample.is_none() {
        kinds.on_unplaced(asked);
    }
}

/// Moves queued leases of tasks from full nodes to nodes with free resources, such as a node that has just joined.
pub(super) fn shift(asked: &mut PendingDemand, nodes: &mut SortedMap<NodeId, NodeEstimate>) {
    let SpilledDemand { owner, code, spec, work, .. } = &asked.last;
    let is_spread = spec.strategy == SchedulingStrategy::Spread;
    let may_move = is_spread || work.inputs.is_empty();
    if owner.is_manager() || !may_move {
        return;
    }
    let mut donors = Vec::new();
    for (node, placed) in &asked.placed {
        let Some(known) = nodes.get(node) else { continue };
        let queued = queued_on(known, spec, *placed);
        if queued > 0 {
            donors.push((*node, queued));
        }
    }
    let may_use_home = is_spread || asked.has_fallen_back;
    for (node, known) in nodes {
        if donors.is_empty() {
            return;
        }
        if *node == owner.node && !may_use_home {
            continue;
        }
        let is_able = known.load.waiting == 0 && known.can_hold(spec) && known.is_fit(code.job);
        if !is_able {
            continue;
        }
        while let Some((donor, queued)) = donors.last_mut()
            && known.free_slots(&spec.demand) > 0
        {
            asked.placed.entry(*donor).and_modify(|placed| *placed -= 1);
            *asked.placed.entry(*node).or_insert(0) += 1;
            known.promise(&spec.demand, work.task_us);
            *queued -= 1;
            if *queued == 0 {
                donors.pop();
            }
        }
    }
}

/// Moves leases away from nodes that grant none of them. Actors may keep such a node full for ever.
pub(super) fn move_unserved(asked: &mut PendingDemand, nodes: &mut SortedMap<NodeId, NodeEstimate>) {
    let SpilledDemand { owner, code, class, spec, work, .. } = &asked.last;
    let mut donors = Vec::new();
    for node in asked.placed.keys() {
        let is_unserved = nodes.get(node).is_some_and(|known| known.load.unserved.contains(&(*owner, *class)));
        if is_unserved {
            donors.push(*node);
        }
    }
    let may_use_home = asked.needs_placement_at_home();
    let mut receivers = nodes.values_mut().filter(|known| {
        let is_excluded_home = known.id() == owner.node && !may_use_home;
        if donors.contains(&known.id()) || is_excluded_home {
            return false;
        }
        known.can_hold(spec) && known.is_fit(code.job)
    });
    // The search continues after the previous receiver, so each receiver takes the leases of at most one donor.
    for donor in &donors {
        if asked.placed[donor] == 0 {
            continue;
        }
        let Some(known) = receivers.find(|known| known.free_slots(&spec.demand) > 0) else { return };
        let moved = u64::from(asked.placed[donor]).min(known.free_slots(&spec.demand)) as u32;
        asked.placed.entry(*donor).and_modify(|placed| *placed -= moved);
        *asked.placed.entry(known.id()).or_insert(0) += moved;
        for _ in 0..moved {
            known.promise(&spec.demand, work.task_us);
        }
    }
}

/// Estimates how many of the leases `placed` on a node wait there. The estimate from the node's reported queue leaves one lease out, since
/// that lease may be granted.
fn queued_on(known: &NodeEstimate, spec: &ClassSpec, placed: u32) -> u32 {
    let beyond_total = u64::from(placed).saturating_sub(known.slots(&spec.demand)) as u32;
    let reported = if known.has_room(&spec.demand) { 0 } else { known.load.waiting.min(placed.saturating_sub(1)) };
    beyond_total.max(reported)
}

/// The jobs that hold resources on any node.
pub(super) fn jobs_with_resources(nodes: &SortedMap<NodeId, NodeEstimate>) -> SortedSet<JobId> {
    let holdings = nodes.values().flat_map(|known| known.load.holders.iter().chain(&known.load.pinned));
    holdings.map(|(job, ..)| *job).collect()
}

/// Places missing and queued leases on nodes where other jobs hold more than their share. These nodes then recall leases.
pub(super) fn claim(now: Millis, asked: &mut PendingDemand, nodes: &SortedMap<NodeId, NodeEstimate>) {
    let spec = &asked.last.spec;
    let code = &asked.last.code;
    if now.since(asked.since) < CLAIM_AFTER_MS {
        return;
    }
    let mut donors = Vec::new();
    for (node, placed) in &asked.placed {
        if let Some(known) = nodes.get(node)
            && let Some(surplus) = surplus_on(known, asked, *placed)
        {
            donors.push((*node, surplus));
        }
    }
    let missing = asked.missing();
    let mut claimed = 0;
    let movable = missing + donors.iter().map(|(_, surplus)| surplus).sum::<u32>();
    // Each actor has a class of its own, so each actor's search begins at a different node.
    let start = asked.last.class.0 as usize % nodes.len().max(1);
    // The owner's node learns of an inherited priority only if the demand is placed there.
    let may_use_home = asked.needs_placement_at_home() || asked.last.inherited_priority.is_some();
    let owner_node = asked.last.owner.node;
    let home = if may_use_home { nodes.get_key_value(&owner_node) } else { None };
    // The first round claims only resources of tasks. The second round also claims pinned resources: those of actors and bundles.
    for with_pinned in [false, true] {
        if claimed == movable {
            break;
        }
        let rotated = nodes.iter().skip(start).chain(nodes.iter().take(start));
        let home_last = rotated.filter(|(node, _)| **node != owner_node).chain(home);
        for (node, known) in home_last {
            if claimed == movable {
                break;
            }
            let placed = asked.placed.get(node).copied().unwrap_or(0);
            let share = claimable(known, asked, with_pinned && has_backlog(known, asked));
            let more = share.saturating_sub(placed).min(movable - claimed);
            if more > 0 && known.can_hold(spec) && known.is_fit(code.job) {
                asked.placed.insert(*node, placed + more);
                claimed += more;
            }
        }
    }
    let mut left_to_withdraw = claimed.saturating_sub(missing);
    for (donor, surplus) in donors {
        let withdrawn = surplus.min(left_to_withdraw);
        asked.placed.entry(donor).and_modify(|placed| *placed -= withdrawn);
        left_to_withdraw -= withdrawn;
    }
}

/// Whether a demand has more leases than fit on a node. Only then does the demand claim resources of actors and bundles. Actors and
/// bundles may never end, so a demand of a few tasks must not wait for them.
fn has_backlog(known: &NodeEstimate, asked: &PendingDemand) -> bool {
    u64::from(asked.last.want) > known.slots(&asked.last.spec.demand)
}

/// How many of the leases that are `placed` on a node may move to another node. `None` if the node has fewer leases than it may keep.
fn surplus_on(known: &NodeEstimate, asked: &PendingDemand, placed: u32) -> Option<u32> {
    let SpilledDemand { owner, class, spec, .. } = &asked.last;
    let share = claimable(known, asked, has_backlog(known, asked));
    let kept = if share > 0 {
        let running = placed - queued_on(known, spec, placed);
        u64::from(share.max(running))
    } else if known.load.unserved.contains(&(*owner, *class)) {
        0
    } else {
        known.slots(&spec.demand)
    };
    if u64::from(placed) < kept {
        return None;
    }
    Some(placed - kept as u32)
}

/// The number of waiting actors of each job, by the node on which they are placed.
#[derive(Default)]
pub(super) struct WaitingActors(SortedMap<(JobId, Option<NodeId>), u32>);

impl WaitingActors {
    /// A job keeps this many actors waiting on each node that it shares with other jobs.
    const KEPT_PER_NODE: u32 = 2;

    fn key(asked: &PendingDemand) -> Option<(JobId, Option<NodeId>)> {
        let SpilledDemand { owner, code, spec, want, .. } = &asked.last;
        use SchedulingStrategy::{Default, LabelFallback, Spread};
        let is_anywhere = matches!(spec.strategy, Default | Spread | LabelFallback(_));
        let is_movable_actor = owner.is_manager() && *want > 0 && is_anywhere;
        if !is_movable_actor {
            return None;
        }
        let node = asked.placed.iter().find(|(_, placed)| **placed > 0).map(|(node, _)| *node);
        Some((code.job, node))
    }

    pub(super) fn of<'a>(demands: impl Iterator<Item = &'a PendingDemand>) -> Self {
        let mut counts = Self::default();
        for key in demands.filter_map(Self::key) {
            *counts.0.entry(key).or_default() += 1;
        }
        counts
    }

    fn count(&self, job: JobId, node: Option<NodeId>) -> u32 {
        self.0.get(&(job, node)).copied().unwrap_or(0)
    }

    /// Moves an actor from a long queue to a node with other jobs, because a node gives shares only to the jobs that wait on it.
    ///
    /// An actor in a short queue moves only to a node with a better [`Prospect`].
    pub(super) fn spread(&mut self, now: Millis, asked: &mut PendingDemand, nodes: &SortedMap<NodeId, NodeEstimate>) {
        let Some((job, from)) = Self::key(asked) else { return };
        if now.since(asked.since) < CLAIM_AFTER_MS {
            return;
        }
        let current_node = from.and_then(|from| nodes.get(&from));
        let is_queue_long = self.count(job, from) > Self::KEPT_PER_NODE;
        let prospect = match current_node {
            Some(known) if known.load.waiting > 0 => Prospect::of(known, asked),
            _ => Prospect::BelowShare,
        };
        let fits_on_current_node = current_node.is_some_and(|known| known.load.free.covers(&asked.last.spec.demand));
        let is_served_soon = !is_queue_long && prospect == Prospect::BelowShare;
        if fits_on_current_node || is_served_soon {
            return;
        }
        let target = nodes.iter().find(|(node, known)| {
            if !asked.may_use(known) || self.count(job, Some(**node)) >= Self::KEPT_PER_NODE {
                return false;
            }
            if is_queue_long {
                let with_pinned = true;
                claimable(known, asked, with_pinned) > 0
            } else {
                Prospect::of(known, asked) > prospect
            }
        });
        let Some((target, _)) = target else { return };
        for placed in asked.placed.values_mut() {
            *placed = 0;
        }
        asked.placed.insert(*target, 1);
        self.0.entry((job, from)).and_modify(|count| *count = count.saturating_sub(1));
        *self.0.entry((job, Some(*target))).or_default() += 1;
    }
}

/// The chance of a new actor on a full node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Prospect {
    /// The tasks of other jobs do not hold enough, or have a higher priority.
    NothingToRecall,
    /// The actor's job already has its share of the node.
    AtShare,
    /// The actor's job holds nothing on the node, or the node would recall a lease of another job for the actor.
    BelowShare,
}

impl Prospect {
    fn of(known: &NodeEstimate, asked: &PendingDemand) -> Self {
        let with_pinned = false;
        if claimable(known, asked, with_pinned) == 0 {
            return Self::NothingToRecall;
        }
        let own_job = asked.last.code.job;
        let own_share = held_share(known, own_job);
        if own_share == 0 {
            return Self::BelowShare;
        }
        let own_rank = (Reverse(asked.last.priority()), own_share);
        for (job, share, _) in &known.load.holders {
            let recalled_share = share.dominant_share(&asked.last.spec.demand, &known.spec.resources);
            let left_share = held_share(known, *job).saturating_sub(recalled_share);
            let rank_after_recall = (Reverse(share.priority), left_share);
            if *job != own_job && own_rank < rank_after_recall {
                return Self::BelowShare;
            }
        }
        Self::AtShare
    }
}

/// The dominant share of a node that a job holds, with its actors and bundles.
fn held_share(known: &NodeEstimate, job: JobId) -> u128 {
    let holdings = known.load.holders.iter().chain(&known.load.pinned).filter(|(other, ..)| *other == job);
    holdings.map(|(_, share, held)| share.dominant_share(held, &known.spec.resources)).sum()
}

/// The share of a demand's job on a node, as a number of leases. Zero if no other job would have to return a lease.
/// `with_pinned` includes the resources of actors and bundles.
fn claimable(known: &NodeEstimate, asked: &PendingDemand, with_pinned: bool) -> u32 {
    let job = asked.last.code.job;
    let own_share = JobShare { priority: asked.last.priority(), ..asked.last.code.share };
    let pinned = if with_pinned { known.load.pinned.as_slice() } else { &[] };
    let holders = known.load.holders.iter().chain(pinned).filter(|(_, share, _)| share.priority <= own_share.priority);
    let has_other_jobs = holders.clone().any(|(other, ..)| *other != job);
    if !has_other_jobs {
        return 0;
    }
    let rivals = holders.clone().filter(|(other, share, _)| *other != job && share.priority == own_share.priority);
    let rival_weights: SortedMap<_, _> =
        rivals.map(|(other, share, _)| (other, f64::from(share.weight.get()))).collect();
    let own_weight = f64::from(own_share.weight.get());
    let own_fraction = own_weight / (own_weight + rival_weights.values().sum::<f64>());
    let leases_by_resource = asked.last.spec.demand.iter().map(|(name, per_lease)| {
        let held: f64 = holders.clone().map(|(.., held)| held.of(name).units()).sum();
        let available = held + known.load.free.of(name).units();
        (available / per_lease.units()).floor() * own_fraction
    });
    leases_by_resource.reduce(f64::min).map_or(0, |leases| leases.ceil() as u32)
}

/// The nodes on which a demand is placed, and other nodes that have room for the demand; no more than [`SPREAD_NODES_MAX`].
pub(super) fn spread_nodes(asked: &PendingDemand, nodes: &SortedMap<NodeId, NodeEstimate>) -> Vec<NodeId> {
    let spec = &asked.last.spec;
    let with_room = nodes.iter().filter(|(id, known)| {
        !asked.placed.contains_key(id)
            && known.can_hold(spec)
            && known.is_fit(asked.last.code.job)
            && known.has_room(&spec.demand)
    });
    let others = with_room.map(|(id, _)| id);
    asked.placed.keys().chain(others).take(SPREAD_NODES_MAX).copied().collect()
}

fn rank(asked: &PendingDemand, inputs: &Inputs, known: &NodeEstimate) -> Rank {
    let spec = &asked.last.spec;
    let free = known.free_slots(&spec.demand);
    let is_preferred = free > 0 && spec.prefers(&known.spec.labels);
    let is_unpreferred = !is_preferred && spec.has_preference();
    let queue = known.queue(&spec.demand);
    let blocks_gpus = blocks_gpus(&known.spec.resources, &spec.demand);
    let free_slots = Reverse(free);
    let node = known.id();
    if spec.strategy == SchedulingStrategy::Spread {
        let placed = asked.placed.get(&node).copied().unwrap_or(0);
        // Of nodes with equally many leases, those without room come last.
        let queue = if free > 0 { queue } else { queue.saturating_add(u64::from(u32::MAX)) };
        return Rank { is_unpreferred, cost: u64::from(placed), queue, blocks_gpus, free_slots, node };
    }
    // Without known durations, the queue length stands in for the waiting time. Read as microseconds, it is small against other costs.
    let wait = known.wait_us(&spec.demand).unwrap_or(queue);
    let cost = wait.saturating_add(known.transfer_us(inputs));
    let queue = if free > 0 { 0 } else { queue };
    Rank { is_unpreferred, cost, queue, blocks_gpus, free_slots, node }
}

/// Estimated time until the tasks would start on the owner's node; `None` if that node can never serve them.
fn home_us(
    now: Millis,
    asked: &PendingDemand,
    inputs: &Inputs,
    nodes: &SortedMap<NodeId, NodeEstimate>,
) -> Option<u64> {
    let known = nodes.get(&asked.last.owner.node)?;
    let is_able = known.can_hold(&asked.last.spec) && known.is_fit(asked.last.code.job);
    if !is_able {
        return None;
    }
    // A demand that has waited is expected to wait as long again.
    let waited_us = now.0.saturating_sub(asked.since.0).saturating_mul(1_000);
    let wait = known.wait_us(&asked.last.spec.demand).unwrap_or(0).max(waited_us);
    Some(wait.saturating_add(known.transfer_us(inputs)))
}

/// Whether the tasks would start sooner on this node than on the owner's.
fn is_worth_it(asked: &PendingDemand, inputs: &Inputs, known: &NodeEstimate, at_home: Option<u64>) -> bool {
    let Some(at_home) = at_home else { return true };
    let demand = &asked.last.spec.demand;
    let transfer = known.transfer_us(inputs);
    if known.free_slots(demand) > 0 {
        return transfer <= at_home;
    }
    let Some(wait) = known.wait_us(demand) else { return false };
    let on_this_node = wait.saturating_add(transfer).saturating_add(MARGIN_US);
    on_this_node < at_home
}
