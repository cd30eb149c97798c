//! Places the bundles of placement groups by two-phase commit, for groups that were created on this node.
//! [`crate::protocol::placement_groups`] shows the messages.
//!
//! It plans with the planner of the embedded runtime ([`plan_bundles`]) from the free resources that nodes last reported. These may
//! be outdated, so each node must confirm, and one refusal ends the attempt.
//!
//! A later group may use resources that an earlier one cannot. It does not get those that an earlier group could use: the earlier
//! group is tried first, even between its regular attempts. This ends after [`REFUSALS_MAX`] refusals, because the reported
//! resources can be unusable, such as halves of two GPUs for a demand of one.
//!
//! If tasks occupy the resources of a group, their nodes are requested to make room for it, and notified that it waits ([`notices`]).
//! Jobs of one priority take turns by their weights.
//!
//! A group ends with the process or the failed task attempt that created it, unless it is detached. A retry would wait for its resources.
//!
//! Bundles leave drained nodes ([`moves`]).
//!
//! Invariants:
//! - A bundle takes new work on at most one node.
//! - The bundles of a failed attempt are released on all nodes.
//! - A node places at most [`GROUPS_MAX`] groups.

mod detached;
mod moves;
mod notices;

use std::cmp::Reverse;

use actinic_gcs::{JobId, Millis, NodeId, PlacementGroupId, Quantity, ResourceSet};

use self::notices::JobNotices;
use crate::{
    placement::{
        check_fit, explain::list_first, plan_beside_gpus, plan_bundles, GroupInfeasible, GroupRequest, NodeResources,
        PlacementStrategy,
    },
    protocol::{
        placement_groups::{GroupHome, GroupJob, PlacementGroupMessage, PlacementGroupUpdate, Requester, Site},
        JobShare, NodeLoad, ProcessId,
    },
    sorted::{OrderBy, SortedMap, SortedSet},
};

/// Placement groups created on one node.
pub const GROUPS_MAX: usize = 4_096;
/// Timeout for the answers of nodes.
pub const ANSWER_MS_MAX: u64 = 2_000;
/// Interval between attempts.
pub const RETRY_MS: u64 = 50;
/// Refused attempts after which a group no longer keeps resources from later groups.
pub const REFUSALS_MAX: u32 = 16;
/// Groups that a pass tries before their next regular attempt. It bounds the work while many groups wait.
pub const EARLY_MAX: usize = 32;
/// The owner of a group that no set of nodes can hold is notified after this time.
pub const UNPLACEABLE_MS: u64 = 1_000;
/// The owner of a group with lost bundles is notified after this time.
const INCOMPLETE_MS: u64 = 5_000;

/// Effects for the shell.
#[derive(Debug, PartialEq, Eq)]
pub enum PlacementGroupEffect {
    /// Send a message to a node, possibly this one.
    Send(NodeId, PlacementGroupMessage),
    /// Send a message to all nodes, including this one.
    Broadcast(PlacementGroupMessage),
    /// Write to the control store that the group was removed, because its creator has ended.
    Record(PlacementGroupId),
    /// Write to the control store that bundles have left a drained node, and the node of each bundle.
    RecordMove { group: PlacementGroupId, from: NodeId, nodes: Vec<NodeId> },
    /// Write the node that places a detached group to the control store, or delete that row.
    RecordHome(PlacementGroupId, Option<GroupHome>),
    /// Write the node of each bundle of a detached group to the control store.
    RecordPlaced(PlacementGroupId, Vec<NodeId>),
    /// Write to the control store that a detached group has lost a node.
    RecordLost(PlacementGroupId, NodeId),
    /// Notify the process that created the group.
    Tell(ProcessId, PlacementGroupId, PlacementGroupUpdate),
}

/// The resources of a node.
#[derive(Clone, Default)]
pub struct ReportedResources {
    pub free: ResourceSet,
    /// What is free once the running tasks have ended.
    pub after_recalls: ResourceSet,
    /// The resources of those tasks for each job.
    pub holders: Vec<(JobId, JobShare, ResourceSet)>,
    /// The resources of actors, bundles and blocked tasks for each job.
    pub pinned: Vec<(JobId, JobShare, ResourceSet)>,
    /// The resources of work that has run for longer than the node expects.
    pub lasting: ResourceSet,
    pub patience_ms: u64,
    pub total: ResourceSet,
}

impl ReportedResources {
    pub(super) fn of(load: &NodeLoad, total: &ResourceSet) -> Self {
        let (mut after_recalls, total) = (load.free.clone(), total.clone());
        if load.draining.is_some() {
            return Self { total, ..Self::default() };
        }
        after_recalls.add(&load.recallable);
        after_recalls.min_with(&total);
        Self {
            free: load.free.clone(),
            after_recalls,
            holders: load.holders.clone(),
            pinned: load.pinned.clone(),
            lasting: load.contention.lasting.clone(),
            patience_ms: load.contention.patience_ms,
            total,
        }
    }

    /// Whether another job holds resources here with a lower priority, or with at least the weighted dominant share of this job.
    fn is_contested_by(&self, job: GroupJob) -> bool {
        let all = || self.holders.iter().chain(&self.pinned);
        let dominant = |(_, share, held): &(JobId, JobShare, ResourceSet)| share.dominant_share(held, &self.total);
        let own = (Reverse(job.share.priority), all().filter(|(of, ..)| *of == job.id).map(dominant).sum());
        all().any(|other| other.0 != job.id && (Reverse(other.1.priority), dominant(other)) >= own)
    }

    /// The resources that a job of this priority can get by recalls.
    fn claimable(&self, priority: i32) -> ResourceSet {
        let mut claimable = self.after_recalls.clone();
        let higher = self.holders.iter().filter(|(_, share, _)| share.priority > priority);
        higher.for_each(|(.., held)| subtract(&mut claimable, held));
        claimable
    }

    /// The resources without those of lasting work.
    fn attainable(&self) -> ResourceSet {
        let mut attainable = self.total.clone();
        subtract(&mut attainable, &self.lasting);
        attainable
    }
}

/// Subtracts down to zero.
fn subtract(from: &mut ResourceSet, held: &ResourceSet) {
    for (name, held) in held.iter() {
        from.set(name, Quantity(from.of(name).0.saturating_sub(held.0)));
    }
}

/// An attempt in progress.
struct Attempt {
    round: u64,
    at: SortedMap<usize, NodeId>,
    unanswered: SortedSet<NodeId>,
    until: Millis,
}

struct Group {
    asker: Requester,
    is_detached: bool,
    strategy: PlacementStrategy,
    bundles: Vec<ResourceSet>,
    at: Vec<Option<NodeId>>,
    /// The indices of the bundles on drained nodes.
    leaving: SortedSet<usize>,
    attempt: Option<Attempt>,
    /// Time of the next attempt.
    next: Millis,
    /// Refused attempts since the group was last placed.
    refusals: u32,
    /// The node that has refused last. The next attempt avoids it if possible.
    refused_by: Option<NodeId>,
    age: u64,
    next_check: Check,
    /// The time of the warning that lost bundles find no place.
    warns_at: Option<Millis>,
}

/// When to check whether idle nodes could hold a waiting group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Check {
    /// The group has not waited yet.
    NotWaiting,
    At(Millis),
    /// The owner was notified that they cannot.
    Notified,
}

impl Group {
    fn new(asker: Requester, strategy: PlacementStrategy, bundles: Vec<ResourceSet>, age: u64) -> Self {
        Self {
            asker,
            strategy,
            is_detached: false,
            at: vec![None; bundles.len()],
            bundles,
            leaving: SortedSet::new(),
            attempt: None,
            next: Millis(0),
            refusals: 0,
            refused_by: None,
            age,
            next_check: Check::NotWaiting,
            warns_at: None,
        }
    }

    fn is_placed(&self) -> bool {
        self.at.iter().all(Option::is_some)
    }

    /// Chooses a node for each missing bundle, and allocates the bundles in `nodes`.
    fn plan(&self, nodes: &mut SortedMap<NodeId, NodeResources>) -> Option<Vec<(usize, NodeId)>> {
        let missing: Vec<_> = self.missing().into_iter().map(|index| (index, &self.bundles[index])).collect();
        let staying = self.staying();
        plan_beside_gpus(nodes, self.strategy, &missing, &staying)
            .or_else(|| plan_bundles(nodes, self.strategy, &missing, &staying))
    }

    /// Whether later groups must leave the resources that this group could use.
    fn keeps_turn(&self) -> bool {
        self.refusals < REFUSALS_MAX
    }

    /// Allocates the bundles that nodes have yet to reserve. The reported resources do not include them.
    fn allocate_requested(&self, nodes: &mut SortedMap<NodeId, NodeResources>) {
        let Some(attempt) = self.attempt.as_ref().filter(|_| self.keeps_turn()) else { return };
        for (index, node) in attempt.at.iter().filter(|(_, node)| attempt.unanswered.contains(node)) {
            if let Some(free) = nodes.get_mut(node) {
                // If it does not fit, the node will refuse it.
                let _ = free.try_allocate(&self.bundles[*index]);
            }
        }
    }

    /// Whether a check is due. It is repeated, since nodes may leave.
    fn is_check_due(&mut self, now: Millis) -> bool {
        let due = matches!(self.next_check, Check::At(at) if now >= at);
        if due || self.next_check == Check::NotWaiting {
            self.next_check = Check::At(Millis(now.0 + UNPLACEABLE_MS));
        }
        due
    }
}

pub struct PlacementGroupCore {
    node: NodeId,
    groups: SortedMap<PlacementGroupId, Group>,
    draining: SortedSet<NodeId>,
    round: u64,
    /// How many further reports of freed resources cause an early pass. Each bundle of a removed group permits two.
    early_passes: usize,
}

impl PlacementGroupCore {
    #[must_use]
    pub fn new(node: NodeId) -> Self {
        Self { node, groups: SortedMap::new(), draining: SortedSet::new(), round: 0, early_passes: 0 }
    }

    // --- events ----------------------------------------------------------------------------------------------------

    /// A process creates a group. Call [`PlacementGroupCore::pass`] after a batch of events.
    pub fn on_create(&mut self, asker: Requester, request: GroupRequest, effects: &mut Vec<PlacementGroupEffect>) {
        let refusal = match request.check() {
            Err(error) => Some(error.to_string()),
            Ok(()) if self.groups.len() >= GROUPS_MAX => {
                Some(format!("this node places {GROUPS_MAX} groups already; remove some"))
            }
            Ok(()) if self.groups.contains_key(&request.id) => Some("a group with this id exists already".to_owned()),
            Ok(()) => None,
        };
        if let Some(why) = refusal {
            return effects.push(PlacementGroupEffect::Tell(
                asker.process,
                request.id,
                PlacementGroupUpdate::Refused(why),
            ));
        }
        self.round += 1;
        let GroupRequest { id, bundles, strategy, .. } = request;
        self.groups.insert(id, Group::new(asker, strategy, bundles, self.round));
    }

    /// A process of this node removes a group, which any process may have created.
    pub fn on_remove_request(&mut self, by: ProcessId, id: PlacementGroupId, effects: &mut Vec<PlacementGroupEffect>) {
        match self.groups.get(&id).map(|group| group.asker.process == by) {
            Some(true) => self.on_remove(id, effects),
            Some(false) => self.on_removed_by_other(id, effects),
            None => effects.push(PlacementGroupEffect::Broadcast(PlacementGroupMessage::Gone(id))),
        }
    }

    /// Another process than its creator has removed a group. No effect unless this node places it.
    pub fn on_removed_by_other(&mut self, id: PlacementGroupId, effects: &mut Vec<PlacementGroupEffect>) {
        let Some(group) = self.groups.get(&id) else { return };
        let update = PlacementGroupUpdate::Refused("another process has removed it".to_owned());
        effects.push(PlacementGroupEffect::Tell(group.asker.process, id, update));
        self.on_remove(id, effects);
    }

    /// A group is removed.
    pub fn on_remove(&mut self, id: PlacementGroupId, effects: &mut Vec<PlacementGroupEffect>) {
        let Some(mut group) = self.groups.remove(&id) else { return };
        if group.is_detached {
            effects.push(PlacementGroupEffect::RecordHome(id, None));
        }
        abort(id, &mut group, effects);
        let placed = group.at.iter().enumerate().filter_map(|(index, node)| Some((index, (*node)?)));
        release(id, placed, effects);
        self.early_passes = (self.early_passes + 2 * group.at.len()).min(EARLY_MAX);
        effects.push(PlacementGroupEffect::Broadcast(PlacementGroupMessage::Gone(id)));
    }

    /// A node reports more free resources than before. After a removal, the oldest waiting groups are due at once.
    pub fn on_resources_freed(&mut self) {
        let Some(left) = self.early_passes.checked_sub(1) else { return };
        self.early_passes = left;
        let mut waiting: Vec<_> = self.groups.values_mut().filter(|group| !group.is_settled()).collect();
        waiting.order_by_key(|group| group.age);
        waiting.into_iter().take(EARLY_MAX).for_each(|group| group.next = Millis(0));
    }

    /// A job has ended; its groups are removed.
    pub fn on_job_ended(&mut self, job: JobId, effects: &mut Vec<PlacementGroupEffect>) {
        self.remove_all(|creator| creator.job.id == job, effects);
    }

    /// A process has ended; its groups are removed.
    pub fn on_process_died(&mut self, process: ProcessId, effects: &mut Vec<PlacementGroupEffect>) {
        if process.node == self.node {
            self.remove_all(|creator| creator.process == process, effects);
        }
    }

    fn remove_all(&mut self, has_ended: impl Fn(&Requester) -> bool, effects: &mut Vec<PlacementGroupEffect>) {
        let gone: Vec<_> = self
            .groups
            .iter()
            .filter(|(_, group)| !group.is_detached && has_ended(&group.asker))
            .map(|(id, _)| *id)
            .collect();
        for id in gone {
            self.on_remove(id, effects);
            effects.push(PlacementGroupEffect::Record(id));
        }
    }

    /// Another node connected, and needs the locations of all groups.
    pub fn on_node(&mut self, node: NodeId, effects: &mut Vec<PlacementGroupEffect>) {
        let sites = self.groups.iter().map(|(id, group)| PlacementGroupMessage::Where(self.site(*id, group)));
        effects.extend(sites.map(|site| PlacementGroupEffect::Send(node, site)));
    }

    /// A node disconnected; its bundles are lost.
    pub fn on_node_died(&mut self, now: Millis, node: NodeId, effects: &mut Vec<PlacementGroupEffect>) {
        let mut changed = Vec::new();
        for (id, group) in &mut self.groups {
            let ends_move = group.is_placed() && group.at.contains(&Some(node));
            if group.attempt.as_ref().is_some_and(|attempt| ends_move || attempt.at.values().any(|at| *at == node)) {
                abort(*id, group, effects);
                group.next = Millis(now.0 + RETRY_MS);
            }
            let lost = group.at.iter_mut().filter(|at| **at == Some(node)).map(|at| *at = None).count();
            if lost > 0 {
                group.find_leaving(&self.draining);
                group.warns_at = Some(now.after(INCOMPLETE_MS));
                effects.push(match group.is_detached {
                    true => PlacementGroupEffect::RecordLost(*id, node),
                    false => PlacementGroupEffect::Tell(group.asker.process, *id, PlacementGroupUpdate::Lost(node)),
                });
                changed.push(*id);
            }
        }
        changed.into_iter().for_each(|id| self.send_locations(id, effects));
    }

    /// A node answered a request to reserve bundles.
    pub fn on_prepared(
        &mut self,
        now: Millis,
        node: NodeId,
        (id, round): (PlacementGroupId, u64),
        taken: bool,
        effects: &mut Vec<PlacementGroupEffect>,
    ) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let Some(attempt) = group.attempt.as_mut().filter(|attempt| attempt.round == round) else { return };
        if !taken {
            // A single refusal is usually due to an outdated report.
            group.refused_by = (group.refusals > 0).then_some(node);
            return refused(now, id, group, effects);
        }
        attempt.unanswered.remove(&node);
        if !attempt.unanswered.is_empty() {
            return;
        }
        let Some(attempt) = group.attempt.take() else { return };
        let nodes: SortedSet<NodeId> = attempt.at.values().copied().collect();
        effects
            .extend(nodes.into_iter().map(|node| PlacementGroupEffect::Send(node, PlacementGroupMessage::Commit(id))));
        let replace = |(index, node): (usize, NodeId)| Some((index, group.at[index].replace(node)?));
        let former: Vec<_> = attempt.at.into_iter().filter_map(replace).collect();
        group.find_leaving(&self.draining);
        group.next_check = Check::NotWaiting;
        (group.refusals, group.refused_by, group.warns_at) = (0, None, None);
        let nodes: Vec<_> = group.at.iter().copied().flatten().collect();
        if former.is_empty() {
            if group.is_detached {
                effects.push(PlacementGroupEffect::RecordPlaced(id, nodes.clone()));
            }
            effects.push(PlacementGroupEffect::Tell(group.asker.process, id, PlacementGroupUpdate::Placed(nodes)));
            return self.send_locations(id, effects);
        }
        self.send_locations(id, effects);
        moves::leave(id, former, nodes, effects);
    }

    // --- decisions -------------------------------------------------------------------------------------------------

    /// Tries to place groups with missing bundles. `nodes` returns the reported resources of each node.
    pub fn pass(
        &mut self,
        now: Millis,
        nodes: impl FnOnce() -> SortedMap<NodeId, ReportedResources>,
        effects: &mut Vec<PlacementGroupEffect>,
    ) {
        for (id, group) in &mut self.groups {
            if group.attempt.as_ref().is_some_and(|attempt| now >= attempt.until) {
                refused(now, *id, group, effects);
            }
        }
        let candidates = self.candidates(now);
        if candidates.is_empty() {
            return;
        }
        let mut reported = nodes();
        // Their last reports may be older than their drains.
        for (_, known) in reported.iter_mut().filter(|(node, _)| self.draining.contains(node)) {
            *known = ReportedResources { total: known.total.clone(), ..ReportedResources::default() };
        }
        let mut nodes: SortedMap<NodeId, NodeResources> =
            reported.iter().map(|(node, known)| (*node, NodeResources::new(known.free.clone()))).collect();
        self.groups.values().for_each(|group| group.allocate_requested(&mut nodes));
        let mut notices: SortedMap<JobId, JobNotices> = SortedMap::new();
        for id in candidates {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            self.round += 1;
            group.next = Millis(now.0 + RETRY_MS);
            try_group(now, id, group, self.round, &mut nodes, effects);
            if group.attempt.is_none() {
                notices.entry(group.asker.job.id).or_default().send(id, group, &reported, effects);
                if group.warns_at.take_if(|at| now >= *at).is_some() && group.at.iter().any(Option::is_some) {
                    let update = PlacementGroupUpdate::Unplaceable(incomplete(id, group));
                    effects.push(PlacementGroupEffect::Tell(group.asker.process, id, update));
                }
            }
            if group.attempt.is_none() && !group.is_placed() && group.is_check_due(now) {
                let Some(why) = unplaceable(id, group, &reported) else { continue };
                group.next_check = Check::Notified;
                let update = PlacementGroupUpdate::Unplaceable(why);
                effects.push(PlacementGroupEffect::Tell(group.asker.process, id, update));
            }
        }
    }

    /// The groups to try: those that are due, and earlier ones that these could overtake. Within a priority, a group is the earlier
    /// the fewer bundles of its job are placed or older, relative to the weight.
    fn candidates(&self, now: Millis) -> Vec<PlacementGroupId> {
        let (mut by_age, mut bundles) = (Vec::new(), SortedMap::<JobId, u64>::new());
        for (id, group) in &self.groups {
            match group.is_settled() || group.attempt.is_some() {
                true => *bundles.entry(group.asker.job.id).or_default() += group.at.len() as u64,
                false => by_age.push((*id, group)),
            }
        }
        by_age.order_by_key(|(_, group)| group.age);
        let waiting = by_age.into_iter().map(|(id, group)| {
            let JobShare { priority, weight } = group.asker.job.share;
            let before = bundles.entry(group.asker.job.id).or_default();
            let turn = (*before << 32) / u64::from(weight.get());
            *before += group.at.len() as u64;
            ((Reverse(priority), turn, group.age), id, now >= group.next)
        });
        let mut waiting: Vec<_> = waiting.collect();
        waiting.order();
        let count = waiting.iter().rposition(|(_, _, due)| *due).map_or(0, |last| last + 1);
        let mut early = 0;
        waiting.truncate(count);
        waiting.retain(|(_, _, due)| {
            early += usize::from(!due);
            *due || early <= EARLY_MAX
        });
        waiting.into_iter().map(|(_, id, _)| id).collect()
    }

    /// Whether this node is the home of a group.
    #[must_use]
    pub fn places(&self, group: PlacementGroupId) -> bool {
        self.groups.contains_key(&group)
    }

    /// Whether some group is not placed completely, or must leave a node.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.groups.values().any(|group| !group.is_settled())
    }

    /// Groups with missing bundles, as texts for users.
    #[must_use]
    pub fn waiting(&self) -> Vec<String> {
        let unplaced = self.groups.iter().filter(|(_, group)| !group.is_settled());
        let text = |(id, group): (&PlacementGroupId, &Group)| {
            let missing = group.missing().len();
            format!(
                "placement group {id} ({}): {missing} of {} bundles wait for resources",
                group.strategy,
                group.bundles.len()
            )
        };
        unplaced.map(text).collect()
    }

    /// Groups with missing bundles.
    #[must_use]
    pub fn missing(&self) -> Vec<crate::state::demand::WaitingGroup> {
        let describe = |group: &Group| crate::state::demand::WaitingGroup {
            strategy: group.strategy,
            missing: group.missing().into_iter().map(|index| group.bundles[index].clone()).collect(),
            placed: group.staying(),
        };
        self.groups.values().filter(|group| !group.is_settled()).map(describe).collect()
    }

    fn site(&self, id: PlacementGroupId, group: &Group) -> Site {
        Site {
            group: id,
            home: self.node,
            bundles: group.bundles.iter().cloned().zip(group.at.iter().copied()).collect(),
            is_detached: group.is_detached,
        }
    }

    fn send_locations(&self, id: PlacementGroupId, effects: &mut Vec<PlacementGroupEffect>) {
        if let Some(group) = self.groups.get(&id) {
            effects.push(PlacementGroupEffect::Broadcast(PlacementGroupMessage::Where(self.site(id, group))));
        }
    }

    /// Asserts every invariant.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn sanity_check(&self) {
        for group in self.groups.values() {
            assert_eq!(group.at.len(), group.bundles.len());
            if let Some(attempt) = &group.attempt {
                let missing = group.missing();
                assert!(attempt.at.keys().all(|index| missing.contains(index)), "only missing bundles are placed");
            }
        }
    }
}

/// The first phase: requests the bundles from each node of the plan.
fn try_group(
    now: Millis,
    id: PlacementGroupId,
    group: &mut Group,
    round: u64,
    nodes: &mut SortedMap<NodeId, NodeResources>,
    effects: &mut Vec<PlacementGroupEffect>,
) {
    let plan_on = |nodes: &mut SortedMap<_, _>| {
        if group.keeps_turn() {
            group.plan(nodes)
        } else {
            group.plan(&mut nodes.clone())
        }
    };
    let elsewhere = group.refused_by.and_then(|node| {
        let avoided = std::mem::replace(nodes.get_mut(&node)?, NodeResources::new(ResourceSet::new()));
        let plan = plan_on(nodes);
        nodes.insert(node, avoided);
        plan
    });
    let Some(plan) = elsewhere.or_else(|| plan_on(nodes)) else { return };
    let at: SortedMap<usize, NodeId> = plan.iter().copied().collect();
    let unanswered: SortedSet<NodeId> = at.values().copied().collect();
    for node in &unanswered {
        // In the order of the plan, since it decides which fractions share a GPU.
        let here = plan.iter().filter(|(_, at)| at == node);
        let bundles = here.map(|(index, _)| (*index as u32, group.bundles[*index].clone())).collect();
        let message = PlacementGroupMessage::Prepare { group: id, round, bundles, job: group.asker.job };
        effects.push(PlacementGroupEffect::Send(*node, message));
    }
    group.attempt = Some(Attempt { round, at, unanswered, until: Millis(now.0 + ANSWER_MS_MAX) });
}

/// The notification of the owner, if the group would not be placed even on idle nodes.
fn unplaceable(id: PlacementGroupId, group: &Group, nodes: &SortedMap<NodeId, ReportedResources>) -> Option<String> {
    let idle = nodes.iter().map(|(node, known)| (*node, NodeResources::new(known.total.clone())));
    let why = match check_fit(idle, group.strategy, group.bundles.iter()).err()? {
        why @ GroupInfeasible::NoArrangementFound => why.to_string(),
        _ => "even idle, the present ones cannot hold its bundles".to_owned(),
    };
    Some(format!(
        "placement group {id} ({}) waits for nodes: {why}; the bundles need: {}; the nodes have: {}; it is placed when \
         suitable nodes join",
        group.strategy,
        list_first(group.bundles.iter().map(ToString::to_string)),
        list_first(Vec::from_iter(nodes.values()).into_iter().map(|known| known.total.to_string())),
    ))
}

/// The notification of the owner that a group keeps some bundles, and waits for others.
fn incomplete(id: PlacementGroupId, group: &Group) -> String {
    format!(
        "placement group {id} has no place for {} lost bundles, and keeps its {} others; two such groups can wait for each other; add a \
         node, or remove the group and create it again",
        group.at.iter().filter(|at| at.is_none()).count(),
        group.at.iter().flatten().count(),
    )
}

/// A node refused bundles, or did not answer in time.
fn refused(now: Millis, id: PlacementGroupId, group: &mut Group, effects: &mut Vec<PlacementGroupEffect>) {
    abort(id, group, effects);
    group.next = Millis(now.0 + RETRY_MS);
    group.refusals = group.refusals.saturating_add(1);
}

/// The second phase of a failed attempt.
fn abort(id: PlacementGroupId, group: &mut Group, effects: &mut Vec<PlacementGroupEffect>) {
    if let Some(attempt) = group.attempt.take() {
        release(id, attempt.at.into_iter(), effects);
    }
}

fn release(
    id: PlacementGroupId,
    bundles: impl Iterator<Item = (usize, NodeId)>,
    effects: &mut Vec<PlacementGroupEffect>,
) {
    let mut by_node: SortedMap<NodeId, Vec<u32>> = SortedMap::new();
    bundles.for_each(|(index, node)| by_node.entry(node).or_default().push(index as u32));
    effects.extend(
        by_node
            .into_iter()
            .map(|(node, bundles)| PlacementGroupEffect::Send(node, PlacementGroupMessage::Release(id, bundles))),
    );
}

#[cfg(test)]
mod tests;
