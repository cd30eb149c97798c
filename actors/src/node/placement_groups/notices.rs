//! Chooses the nodes that get notices about the waiting groups of a job.
//!
//! In one pass, a node gets a notice about one group of each job. The first group may use any nodes. Further groups go to nodes on
//! which other jobs hold at least their share, so that the job gets its share of each node.

use std::collections::BTreeMap;

use actinic_gcs::{JobId, NodeId, ResourceSet};

use super::{Group, ReportedResources};
use crate::{placement::NodeResources, protocol::placement_groups::GroupJob};

/// The groups of a job that one pass examines, once one has got notices.
pub(super) const NOTICE_TRIES_MAX: u32 = 8;

type Reports = BTreeMap<NodeId, ReportedResources>;
/// The resources that a group would take on each node.
type Needs = BTreeMap<NodeId, ResourceSet>;

/// The notices of one kind for one job, during one pass.
#[derive(Default)]
pub(super) struct Notices {
    /// The nodes for further groups. `None` before the first notice.
    remaining: Option<Reports>,
    pub(super) tries: u32,
}

impl Notices {
    /// The notices about the next group of the job.
    pub(super) fn plan(
        &mut self,
        job: GroupJob,
        all: &Reports,
        needs: impl FnOnce(&Reports) -> Option<Needs>,
    ) -> Needs {
        self.tries += 1;
        let needs = match &self.remaining {
            Some(nodes) if nodes.is_empty() || self.tries > NOTICE_TRIES_MAX => None,
            nodes => needs(nodes.as_ref().unwrap_or(all)),
        };
        let Some(needs) = needs else { return Needs::new() };
        let contested =
            all.iter().filter(|(_, known)| known.is_contested_by(job)).map(|(node, known)| (*node, known.clone()));
        self.remaining.get_or_insert_with(|| contested.collect()).retain(|node, _| !needs.contains_key(node));
        needs
    }
}

impl Group {
    /// `None` unless the group would fit after recalls.
    pub(super) fn needs_of_tasks(&self, nodes: &Reports) -> Option<Needs> {
        let has_tasks = nodes.values().any(|known| known.after_recalls != known.free);
        has_tasks.then(|| self.needs(nodes, |known| known.claimable(self.asker.job.share.priority)))?
    }

    /// `None` unless the group would fit after the end of all work without a higher priority.
    pub(super) fn needs_of_any_work(&self, nodes: &Reports) -> Option<Needs> {
        let job = self.asker.job;
        // Nodes with tasks come first, then those with actors and bundles of other jobs, then those with the job's own.
        let may_end: [&dyn Fn(JobId) -> bool; 3] = [&|_| false, &|other| other != job.id, &|_| true];
        may_end.iter().find_map(|may_end| {
            self.needs(nodes, |known| {
                let mut usable = known.claimable(job.share.priority);
                let ending = known
                    .pinned
                    .iter()
                    .filter(|(other, share, _)| may_end(*other) && share.priority <= job.share.priority);
                ending.for_each(|(.., held)| usable.add(held));
                usable.min_with(&known.total);
                usable
            })
        })
    }

    /// The resources that the missing bundles would take on each node, if `usable` were free there.
    fn needs(&self, nodes: &Reports, usable: impl Fn(&ReportedResources) -> ResourceSet) -> Option<Needs> {
        let mut nodes = nodes.iter().map(|(node, known)| (*node, NodeResources::new(usable(known)))).collect();
        let mut needs = Needs::new();
        for (index, node) in self.plan(&mut nodes)? {
            needs.entry(node).or_default().add(&self.bundles[index]);
        }
        Some(needs)
    }
}
