//! Places the missing leases of a demand, each on the node where its tasks would start soonest.
//!
//! Costs per demand: one look at each node, plus the logarithm of the number of nodes for each lease. If an equal demand has found
//! no node in the same pass, it costs one comparison.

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

/// Minimum advantage over the owner's node for a node without free resources, because estimates are rough.
const MARGIN_US: u64 = 10_000;

/// A demand claims resources of other jobs after this time.
const CLAIM_AFTER_MS: u64 = 100;

/// The order of nodes for the next lease; the smallest is the best.
type Rank = (bool, u64, u64, bool, u64, NodeId);

/// Places the missing leases of a demand. With a `sample`, only preferred nodes with free resources get leases, since a better node may be
/// outside the sample.
pub(super) fn grow(
    now: Millis,
    asked: &mut PendingDemand,
    nodes: &mut SortedMap<NodeId, NodeEstimate>,
    kinds: &mut Kinds,
    sample: Option<&SortedSet<NodeId>>,
) {
    let missing = asked.missing();
    if missing == 0 || kinds.is_in_vain(asked) {
        return;
    }
    let spec = asked.last.spec.clone();
    let everywhere = asked.needs_placement_at_home();
    let inputs = Inputs::new(&asked.last.work, nodes);
    let at_home = home_us(now, asked, &inputs, nodes);
    let per_lease = asked.last.work.tasks.div_ceil(u64::from(asked.last.want.max(1))).max(1);
    let work_us = asked.last.work.task_us.saturating_mul(per_lease);
    let ranked = |known: &NodeEstimate| asked.may_use(known).then(|| Reverse(rank(asked, &inputs, known)));
    let mut best: BinaryHeap<Reverse<Rank>> = match sample {
        Some(sample) => sample.iter().filter_map(|node| ranked(nodes.get(node)?)).collect(),
        None => nodes.values().filter_map(ranked).collect(),
    };
    for _ in 0..missing {
        let next = best
            .pop()
            .and_then(|Reverse((is_unpreferred, .., node))| Some((is_unpreferred, node, nodes.get_mut(&node)?)));
        let next = next.filter(|(.., known)| everywhere || is_worth_it(asked, &inputs, known, at_home));
        if sample.is_some()
            && next
                .as_ref()
                .is_none_or(|(is_unpreferred, _, known)| *is_unpreferred || known.free_slots(&spec.demand) == 0)
        {
            return;
        }
        let Some((_, node, known)) = next else { return kinds.on_unplaced(asked) };
        *asked.placed.entry(node).or_insert(0) += 1;
        known.promise(&spec.demand, work_us);
        best.push(Reverse(rank(asked, &inputs, known)));
    }
}

/// Moves leases for tasks that queue on full nodes to nodes with free resources, such as one that has joined.
pub(super) fn shift(asked: &mut PendingDemand, nodes: &mut SortedMap<NodeId, NodeEstimate>) {
    let SpilledDemand { owner, code, spec, work, .. } = &asked.last;
    let is_spread = spec.strategy == SchedulingStrategy::Spread;
    if owner.is_manager() || !(is_spread || work.inputs.is_empty()) {
        return;
    }
    let queued = |(node, placed): (&NodeId, &u32)| Some((*node, queued_on(nodes.get(node)?, spec, *placed)));
    let mut donors: Vec<_> = asked.placed.iter().filter_map(queued).filter(|(_, queued)| *queued > 0).collect();
    for (node, known) in nodes.iter_mut().filter(|(node, _)| is_spread || asked.has_fallen_back || **node != owner.node)
    {
        if donors.is_empty() {
            return;
        }
        let is_able = known.load.waiting == 0 && known.can_hold(spec) && known.is_fit(code.job);
        while let Some((donor, queued)) = donors.last_mut().filter(|_| is_able && known.free_slots(&spec.demand) > 0) {
            asked.placed.entry(*donor).and_modify(|placed| *placed -= 1);
            *asked.placed.entry(*node).or_insert(0) += 1;
            known.promise(&spec.demand, work.task_us);
            *queued -= 1;
            donors.pop_if(|(_, queued)| *queued == 0);
        }
    }
}

/// Moves leases away from nodes that grant none of them. Actors may keep such a node full for ever.
pub(super) fn move_unserved(asked: &mut PendingDemand, nodes: &mut SortedMap<NodeId, NodeEstimate>) {
    let SpilledDemand { owner, code, class, spec, work, .. } = &asked.last;
    let is_unserved =
        |node: &NodeId| nodes.get(node).is_some_and(|known| known.load.unserved.contains(&(*owner, *class)));
    let donors: Vec<_> = asked.placed.keys().copied().filter(is_unserved).collect();
    let may_be_own = asked.needs_placement_at_home();
    let is_other = |node: NodeId| !donors.contains(&node) && (may_be_own || node != owner.node);
    let mut able =
        nodes.values_mut().filter(|known| is_other(known.id()) && known.can_hold(spec) && known.is_fit(code.job));
    for donor in &donors {
        if asked.placed[donor] == 0 {
            continue;
        }
        let Some(known) = able.find(|known| known.free_slots(&spec.demand) > 0) else { return };
        let moved = u64::from(asked.placed[donor]).min(known.free_slots(&spec.demand)) as u32;
        asked.placed.entry(*donor).and_modify(|placed| *placed -= moved);
        *asked.placed.entry(known.id()).or_insert(0) += moved;
        for _ in 0..moved {
            known.promise(&spec.demand, work.task_us);
        }
    }
}

/// An estimate of how many of the leases that are placed on a node wait there. The last one stays, since it may be granted.
fn queued_on(known: &NodeEstimate, spec: &ClassSpec, placed: u32) -> u32 {
    let beyond_total = u64::from(placed).saturating_sub(known.slots(&spec.demand)) as u32;
    let reported = if known.has_room(&spec.demand) { 0 } else { known.load.waiting.min(placed.saturating_sub(1)) };
    beyond_total.max(reported)
}

/// The jobs that hold resources on any node.
pub(super) fn jobs_with_resources(nodes: &SortedMap<NodeId, NodeEstimate>) -> SortedSet<JobId> {
    nodes.values().flat_map(|known| known.load.holders.iter().chain(&known.load.pinned)).map(|(job, ..)| *job).collect()
}

/// Places missing and queued leases on nodes where other jobs hold more than their share. These nodes then recall leases.
pub(super) fn claim(now: Millis, asked: &mut PendingDemand, nodes: &SortedMap<NodeId, NodeEstimate>) {
    let spec = &asked.last.spec;
    let code = &asked.last.code;
    if now.since(asked.since) < CLAIM_AFTER_MS {
        return;
    }
    // Actors and bundles may never end, so a few tasks must not wait for them.
    let has_backlog = |known: &NodeEstimate| u64::from(asked.last.want) > known.slots(&spec.demand);
    let surplus = |(node, placed): (&NodeId, &u32)| {
        let known = nodes.get(node)?;
        let kept = match claimable(known, asked, has_backlog(known)) {
            0 if known.load.unserved.contains(&(asked.last.owner, asked.last.class)) => 0,
            0 => known.slots(&spec.demand),
            share => share.max(placed - queued_on(known, spec, *placed)).into(),
        };
        Some((*node, u64::from(*placed).checked_sub(kept)? as u32))
    };
    let donors: Vec<_> = asked.placed.iter().filter_map(surplus).collect();
    let missing = asked.missing();
    let mut claimed = 0;
    let movable = missing + donors.iter().map(|(_, surplus)| surplus).sum::<u32>();
    // Each actor has a class of its own, and begins at another node.
    let first = asked.last.class.0 as usize % nodes.len().max(1);
    // The owner's node gets an inherited priority only with a placed demand.
    let home = nodes.get_key_value(&asked.last.owner.node);
    let home = home.filter(|_| asked.needs_placement_at_home() || asked.last.inherited_priority.is_some());
    let others = || {
        let all = nodes.iter().skip(first).chain(nodes.iter().take(first));
        all.filter(|(node, _)| **node != asked.last.owner.node).chain(home)
    };
    for ((node, known), with_pinned) in
        [false, true].into_iter().flat_map(|with_pinned| others().map(move |node| (node, with_pinned)))
    {
        if claimed == movable {
            break;
        }
        let placed = asked.placed.get(node).copied().unwrap_or(0);
        let more =
            claimable(known, asked, with_pinned && has_backlog(known)).saturating_sub(placed).min(movable - claimed);
        if more > 0 && known.can_hold(spec) && known.is_fit(code.job) {
            asked.placed.insert(*node, placed + more);
            claimed += more;
        }
    }
    let mut moved = claimed.saturating_sub(missing);
    for (donor, surplus) in donors {
        asked.placed.entry(donor).and_modify(|placed| *placed -= surplus.min(moved));
        moved = moved.saturating_sub(surplus);
    }
}

/// The number of waiting actors of each job, by the node on which they are placed.
#[derive(Default)]
pub(super) struct WaitingActors(SortedMap<(JobId, Option<NodeId>), u32>);

impl WaitingActors {
    /// A job keeps so many waiting on each node that it shares with others.
    const ON_NODE: u32 = 2;

    fn key(asked: &PendingDemand) -> Option<(JobId, Option<NodeId>)> {
        let SpilledDemand { owner, code, spec, want, .. } = &asked.last;
        use SchedulingStrategy::{Default, LabelFallback, Spread};
        let is_anywhere = matches!(spec.strategy, Default | Spread | LabelFallback(_));
        let node = asked.placed.iter().find(|(_, placed)| **placed > 0).map(|(node, _)| *node);
        (owner.is_manager() && *want > 0 && is_anywhere).then_some((code.job, node))
    }

    pub(super) fn of<'a>(all: impl Iterator<Item = &'a PendingDemand>) -> Self {
        let mut counts = Self::default();
        for key in all.filter_map(Self::key) {
            *counts.0.entry(key).or_default() += 1;
        }
        counts
    }

    /// Moves an actor from a long queue to a node with other jobs. A node gives shares only to the jobs that wait on it.
    ///
    /// An actor in a short queue moves only to a node with a better [`Prospect`].
    pub(super) fn spread(&mut self, now: Millis, asked: &mut PendingDemand, nodes: &SortedMap<NodeId, NodeEstimate>) {
        let count = |key: &_| self.0.get(key).copied().unwrap_or(0);
        let Some((job, from)) = Self::key(asked).filter(|_| now.since(asked.since) >= CLAIM_AFTER_MS) else { return };
        let present = from.and_then(|from| nodes.get(&from));
        let is_queue_long = count(&(job, from)) > Self::ON_NODE;
        let waiting = present.filter(|known| known.load.waiting > 0);
        let prospect = waiting.map_or(Prospect::BelowShare, |known| Prospect::of(known, asked));
        if present.is_some_and(|known| known.load.free.covers(&asked.last.spec.demand))
            || (!is_queue_long && prospect == Prospect::BelowShare)
        {
            return;
        }
        let is_better = |known: &NodeEstimate| match is_queue_long {
            true => claimable(known, asked, true) > 0,
            false => Prospect::of(known, asked) > prospect,
        };
        let target = nodes.iter().find(|(node, known)| {
            asked.may_use(known) && count(&(job, Some(**node))) < Self::ON_NODE && is_better(known)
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
    /// Its job has its share of the node.
    AtShare,
    /// Its job holds nothing there, or the node would recall a lease of another job for it.
    BelowShare,
}

impl Prospect {
    fn of(known: &NodeEstimate, asked: &PendingDemand) -> Self {
        if claimable(known, asked, false) == 0 {
            return Self::NothingToRecall;
        }
        let load = &known.load;
        let total = &known.spec.resources;
        let share_of = |job: JobId| -> u128 {
            let held = load.holders.iter().chain(&load.pinned).filter(|(other, ..)| *other == job);
            held.map(|(_, share, held)| share.dominant_share(held, total)).sum()
        };
        let own = (Reverse(asked.last.priority()), share_of(asked.last.code.job));
        let is_beaten = |(job, share, _): &(JobId, JobShare, _)| {
            let left = share_of(*job).saturating_sub(share.dominant_share(&asked.last.spec.demand, total));
            *job != asked.last.code.job && own < (Reverse(share.priority), left)
        };
        if own.1 == 0 || load.holders.iter().any(is_beaten) {
            Self::BelowShare
        } else {
            Self::AtShare
        }
    }
}

/// The number of leases that would be the share of a demand's job on a node. Zero if no other job would have to return any.
/// `with_pinned` includes the resources of actors and bundles.
fn claimable(known: &NodeEstimate, asked: &PendingDemand, with_pinned: bool) -> u32 {
    let job = asked.last.code.job;
    let own = JobShare { priority: asked.last.priority(), ..asked.last.code.share };
    let pinned = || known.load.pinned.iter().filter(|_| with_pinned);
    let holders = || known.load.holders.iter().chain(pinned()).filter(|(_, share, _)| share.priority <= own.priority);
    if holders().all(|(other, ..)| *other == job) {
        return 0;
    }
    let rivals = holders().filter(|(other, share, _)| *other != job && share.priority == own.priority);
    let rivals: SortedMap<_, _> = rivals.map(|(other, share, _)| (other, f64::from(share.weight.get()))).collect();
    let weight = f64::from(own.weight.get());
    let part = weight / (weight + rivals.values().sum::<f64>());
    let leases = asked.last.spec.demand.iter().map(|(name, each)| {
        let held = holders().map(|(.., held)| held.of(name).units()).sum::<f64>() + known.load.free.of(name).units();
        (held / each.units()).floor() * part
    });
    leases.reduce(f64::min).map_or(0, |leases| leases.ceil() as u32)
}

/// The nodes on which a demand is placed, and others that have room for it; no more than [`SPREAD_NODES_MAX`].
pub(super) fn spread_nodes(asked: &PendingDemand, nodes: &SortedMap<NodeId, NodeEstimate>) -> Vec<NodeId> {
    let spec = &asked.last.spec;
    let has_room = |known: &NodeEstimate| {
        known.can_hold(spec) && known.is_fit(asked.last.code.job) && known.has_room(&spec.demand)
    };
    let others = nodes.iter().filter(|(id, known)| !asked.placed.contains_key(id) && has_room(known));
    asked.placed.keys().chain(others.map(|(id, _)| id)).take(SPREAD_NODES_MAX).copied().collect()
}

fn rank(asked: &PendingDemand, inputs: &Inputs, known: &NodeEstimate) -> Rank {
    let spec = &asked.last.spec;
    let free = known.free_slots(&spec.demand);
    let unloved = !(free > 0 && spec.prefers(&known.spec.labels));
    let queue = known.queue(&spec.demand);
    let blocks_gpus = blocks_gpus(&known.spec.resources, &spec.demand);
    if spec.strategy == SchedulingStrategy::Spread {
        let placed = asked.placed.get(&known.id()).copied().unwrap_or(0);
        // Of nodes with equally many leases, those without room come last.
        let queue = if free > 0 { queue } else { queue.saturating_add(u64::from(u32::MAX)) };
        return (unloved && spec.has_preference(), u64::from(placed), queue, blocks_gpus, u64::MAX - free, known.id());
    }
    // Without known durations, the queue length decides. At a microsecond per task it is negligible against other costs.
    let wait = known.wait_us(&spec.demand).unwrap_or(queue);
    let cost = wait.saturating_add(known.transfer_us(inputs));
    let queue = if free > 0 { 0 } else { queue };
    (unloved && spec.has_preference(), cost, queue, blocks_gpus, u64::MAX - free, known.id())
}

/// Estimated time until the tasks would start on the owner's node; `None` if it can never serve them.
fn home_us(
    now: Millis,
    asked: &PendingDemand,
    inputs: &Inputs,
    nodes: &SortedMap<NodeId, NodeEstimate>,
) -> Option<u64> {
    let can = |known: &&NodeEstimate| known.can_hold(&asked.last.spec) && known.is_fit(asked.last.code.job);
    let known = nodes.get(&asked.last.owner.node).filter(can)?;
    // A demand that has waited is expected to wait as long again.
    let waited = now.0.saturating_sub(asked.since.0).saturating_mul(1_000);
    let wait = known.wait_us(&asked.last.spec.demand).unwrap_or(0).max(waited);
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
    let there = known.wait_us(demand).map(|wait| wait.saturating_add(transfer).saturating_add(MARGIN_US));
    there.is_some_and(|there| there < at_home)
}
