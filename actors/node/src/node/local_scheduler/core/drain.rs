//! The local scheduler of a draining node. It serves only demands that are bound to this node or to its bundles.
//!
//! Work in a bundle is not disturbed until the bundle is released. The release follows once another node has reserved a replacement.

use actinic_actors_base::options::SchedulingStrategy;
use actinic_actors_wire::protocol::LeaseId;
use actinic_gcs::{Millis, NodeId};

use super::{bundles::group_of, ClassDemand, LocalSchedulerCore, LocalSchedulerEffect};

impl LocalSchedulerCore {
    /// The drain of a node begins or is cancelled. `node` may be this node.
    pub fn on_draining(&mut self, node: NodeId, is_draining: bool) {
        self.peers.set_draining(node, is_draining);
    }

    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.peers.is_draining(self.node)
    }

    /// Whether a demand must go to other nodes because of the drain.
    pub(super) fn is_turned_away(&self, wanted: &ClassDemand) -> bool {
        let is_bound = matches!(wanted.spec.strategy, SchedulingStrategy::NodeAffinity { soft: false, .. });
        self.is_draining() && !is_bound && group_of(wanted).is_none()
    }

    /// Recalls the leases of tasks, and requests actors to move. Returns the leases and bundles that are left, with a text for users.
    pub fn vacate(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) -> Vec<(Option<LeaseId>, String)> {
        let reserved = self.groups.reserved();
        let mut left = Vec::new();
        for (group, count) in self.groups.bundle_counts() {
            left.push((None, format!("{count} bundles of placement group {group} wait for room on other nodes")));
        }
        for owner in self.recalls.expiry.owners() {
            left.push((None, format!("process {owner} does not return a lease; is it suspended?")));
        }
        for number in self.leases.keys().copied().collect::<Vec<u64>>() {
            let lease = LeaseId { node: self.node, number };
            let granted = &self.leases[&number];
            if granted.bundle.is_some_and(|place| reserved.contains(&place)) {
                continue;
            }
            let owner = granted.key.owner;
            let has_worker = granted.worker.is_some();
            let demand = self.wanted.get(&granted.key).map(|wanted| &wanted.spec.demand);
            let text = if !owner.is_manager() {
                if has_worker && granted.recalled.is_none() {
                    self.recall_lease(now, number, effects);
                }
                format!("tasks of process {owner} are running")
            } else if let Some(demand) = demand
                && !self.peers.has_room_for(demand)
            {
                format!("an actor needs {demand}, which no other node has")
            } else {
                if has_worker {
                    effects.push(LocalSchedulerEffect::Vacate(owner, lease));
                }
                "an actor is about to move".to_owned()
            };
            left.push((Some(lease), text));
        }
        left
    }
}
