//! Chooses the nodes that get notices about the waiting groups of a job.
//!
//! In one pass, a node gets a notice about one group of each job. The first group may use any nodes. Further groups go to nodes on
//! which other jobs hold at least their share, so that the job gets its share of each node.
//!
//! A plan avoids the resources of lasting work if it can. Otherwise only the nodes with that work keep resources for the group.

use actinic_actors_base::{placement::NodeResources, sorted::SortedMap};
use actinic_actors_wire::protocol::placement_groups::{GroupJob, Obstacle, Outlook, PlacementGroupMessage};
use actinic_gcs::{JobId, NodeId, PlacementGroupId, ResourceSet};

use super::{Group, PlacementGroupEffect, ReportedResources};

/// After the first notice for a job, a pass stops examining the job's groups once it has examined this many.
const NOTICE_TRIES_MAX: u32 = 8;

type Reports = SortedMap<NodeId, ReportedResources>;
/// The resources that a group would take on each node.
type Needs = SortedMap<NodeId, ResourceSet>;

/// The notices for one job, during one pass.
#[derive(Default)]
pub(super) struct JobNotices {
    /// The `MakeRoom` notices.
    rooms: Notices,
    /// The `Waits` notices.
    waits: Notices,
}

impl JobNotices {
    /// Sends the notices about the next group of the job.
    pub(super) fn send(
        &mut self,
        group: PlacementGroupId,
        waiter: &Group,
        reports: &Reports,
        effects: &mut Vec<PlacementGroupEffect>,
    ) {
        let job = waiter.asker.job;
        let rooms = self.rooms.plan(job, reports, |nodes| waiter.needs_of_tasks(nodes));
        for (node, resources, outlook) in with_outlooks(&rooms, reports) {
            if outlook.obstacle != Some(Obstacle::Elsewhere) {
                let notice = PlacementGroupMessage::MakeRoom { group, resources, job };
                effects.push(PlacementGroupEffect::Send(node, notice));
            }
        }
        // This limit holds even before the first notice, because `needs_of_any_work` makes up to six plans for one group.
        if self.waits.tries < NOTICE_TRIES_MAX {
            let waits = self.waits.plan(job, reports, |nodes| waiter.needs_of_any_work(nodes));
            for (node, resources, outlook) in with_outlooks(&waits, reports) {
                let notice = PlacementGroupMessage::Waits { group, resources, job, outlook };
                effects.push(PlacementGroupEffect::Send(node, notice));
            }
        }
    }
}

/// The notices of one kind.
#[derive(Default)]
struct Notices {
    /// The nodes for further groups. `None` before the first notice.
    remaining: Option<Reports>,
    tries: u32,
}

impl Notices {
    /// Chooses the nodes that get a notice about the next group of the job, and excludes these nodes for further groups.
    fn plan(&mut self, job: GroupJob, reports: &Reports, needs: impl FnOnce(&Reports) -> Option<Needs>) -> Needs {
        self.tries += 1;
        let planned = match &self.remaining {
            Some(nodes) if nodes.is_empty() || self.tries > NOTICE_TRIES_MAX => None,
            Some(nodes) => needs(nodes),
            None => needs(reports),
        };
        let Some(planned) = planned else { return Needs::new() };
        let contested =
            reports.iter().filter(|(_, known)| known.is_contested_by(job)).map(|(node, known)| (*node, known.clone()));
        let remaining = self.remaining.get_or_insert_with(|| contested.collect());
        remaining.retain(|node, _| !planned.contains_key(node));
        planned
    }
}

impl Group {
    /// The needs of the group on each node; `None` unless the group would fit after recalls.
    fn needs_of_tasks(&self, nodes: &Reports) -> Option<Needs> {
        let has_tasks = nodes.values().any(|known| known.after_recalls != known.free);
        if !has_tasks {
            return None;
        }
        let no_job = |_: JobId| false;
        self.needs(nodes, &[&no_job])
    }

    /// The needs of the group on each node; `None` unless the group would fit after the end of all work without a higher priority.
    fn needs_of_any_work(&self, nodes: &Reports) -> Option<Needs> {
        // The first plan assumes that only tasks end. The second adds the actors and bundles of other jobs, the third those of all jobs.
        let no_job = |_: JobId| false;
        let other_jobs = |job: JobId| job != self.asker.job.id;
        let all_jobs = |_: JobId| true;
        self.needs(nodes, &[&no_job, &other_jobs, &all_jobs])
    }

    /// The resources that the missing bundles would take on each node. Each predicate of `may_end` selects the jobs that are assumed to
    /// end their actors and bundles. The predicates are tried in order.
    fn needs(&self, nodes: &Reports, may_end: &[&dyn Fn(JobId) -> bool]) -> Option<Needs> {
        if let Some(needs) = self.needs_within(nodes, may_end, ReportedResources::attainable) {
            return Some(needs);
        }
        let has_lasting = nodes.values().any(|known| !known.lasting.is_empty());
        if !has_lasting {
            return None;
        }
        self.needs_within(nodes, may_end, |known| known.total.clone())
    }

    /// As [`Group::needs`], but uses at most `limit` of each node's resources.
    fn needs_within(
        &self,
        nodes: &Reports,
        may_end: &[&dyn Fn(JobId) -> bool],
        limit: fn(&ReportedResources) -> ResourceSet,
    ) -> Option<Needs> {
        for predicate in may_end {
            let usable_by_node = nodes.iter().map(|(node, known)| {
                let mut usable = self.usable_on(known, *predicate);
                usable.min_with(&limit(known));
                (*node, NodeResources::new(usable))
            });
            let Some(plan) = self.plan(&mut usable_by_node.collect()) else { continue };
            let mut needs = Needs::new();
            for (index, node) in plan {
                needs.entry(node).or_default().add(&self.bundles[index]);
            }
            return Some(needs);
        }
        None
    }

    /// The resources of a node that the group can claim, once the jobs selected by `may_end` have ended their actors and bundles.
    fn usable_on(&self, known: &ReportedResources, may_end: &dyn Fn(JobId) -> bool) -> ResourceSet {
        let priority = self.asker.job.share.priority;
        let mut usable = known.claimable(priority);
        for (job, share, held) in &known.pinned {
            if may_end(*job) && share.priority <= priority {
                usable.add(held);
            }
        }
        usable
    }
}

/// Adds the outlook to each need.
fn with_outlooks(needs: &Needs, nodes: &Reports) -> Vec<(NodeId, ResourceSet, Outlook)> {
    let is_all_attainable = needs.iter().all(|(node, need)| is_attainable(*node, need, nodes));
    let patience_ms = needs.keys().filter_map(|node| nodes.get(node)).map(|known| known.patience_ms).max().unwrap_or(0);
    let mut outlooks = Vec::with_capacity(needs.len());
    for (node, need) in needs {
        let obstacle = if is_all_attainable {
            None
        } else if is_attainable(*node, need, nodes) {
            Some(Obstacle::Elsewhere)
        } else {
            Some(Obstacle::Here)
        };
        outlooks.push((*node, need.clone(), Outlook { obstacle, patience_ms }));
    }
    outlooks
}

/// Whether a node can meet a need without the end of lasting work.
fn is_attainable(node: NodeId, need: &ResourceSet, nodes: &Reports) -> bool {
    nodes.get(&node).is_some_and(|known| known.attainable().covers(need))
}
