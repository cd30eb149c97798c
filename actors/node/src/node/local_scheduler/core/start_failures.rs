//! Demands that cannot be served although resources would suffice: workers of the job fail to start on this node, or the demand is
//! bound to a node that is missing or too small.
//!
//! Workers can fail for reasons specific to the node (a full disk, another architecture, a missing library). So demands of the job spill
//! to other nodes, and global schedulers avoid this node, until workers start again. The owner receives an error only if the demand is
//! bound to this node, or if no node can start the workers.

use actinic_actors_base::options::SchedulingStrategy;
use actinic_actors_wire::protocol::{ClassSpec, LeaseId};
use actinic_gcs::{JobId, Millis, NodeId, ResourceSet};

use super::{bundles::group_of, ClassDemand, DemandKey, LocalSchedulerCore, LocalSchedulerEffect};

impl LocalSchedulerCore {
    /// Workers of a job fail to start on this node, for the reason `why`. `None` means that they can start again.
    pub fn on_start_failure(&mut self, job: JobId, why: Option<String>) {
        if let Some(why) = why {
            self.start_failures.insert(job, why);
        } else {
            self.start_failures.remove(&job);
        }
    }

    /// The worker pool has no worker for a lease, so the lease ends. If the job's workers fail to start here, the demand remains and can
    /// spill. Otherwise the owner gets an error, unless it has withdrawn the demand.
    pub fn on_no_worker(&mut self, lease: LeaseId, reason: &str, effects: &mut Vec<LocalSchedulerEffect>) {
        let Some(granted) = self.leases.get(&lease.number) else { return };
        let key = granted.key;
        let is_withdrawn = self.wanted.get(&key).is_some_and(|wanted| wanted.want == 0);
        let fails_to_start =
            self.wanted.get(&key).is_some_and(|wanted| self.start_failures.contains_key(&wanted.code.job));
        self.end(lease.number);
        if !fails_to_start && !is_withdrawn {
            self.give_up(key, reason.to_owned(), effects);
        }
    }

    /// Reports an error to the owner. The demand remains until its leases have ended.
    fn give_up(&mut self, key: DemandKey, why: String, effects: &mut Vec<LocalSchedulerEffect>) {
        let waits_for_lost = self.wanted.get(&key).is_some_and(|wanted| self.waits_for_lost(&wanted.spec));
        if let Some(wanted) = self.wanted.change(&key) {
            wanted.want = 0;
            if waits_for_lost {
                // The bound node is not connected, so no message can reach it.
                wanted.spilled.clear();
            }
        }
        effects.push(LocalSchedulerEffect::Infeasible(key.owner, key.class, why));
    }

    /// Workers of a job fail to start on `node`, where this node has placed a demand with soft affinity.
    pub fn on_peer_start_failure(&mut self, now: Millis, node: NodeId, job: JobId) {
        self.peers.on_start_failure(now, node, job);
    }

    /// Whether another node, with the resources `total`, can serve a demand.
    pub(super) fn takes(&self, node: NodeId, job: JobId, total: &ResourceSet, spec: &ClassSpec) -> bool {
        total.covers(&spec.demand) && self.peers.can_start(node, job)
    }

    /// Whether only this node may serve a demand.
    pub(super) fn is_bound_here(&self, wanted: &ClassDemand) -> bool {
        match wanted.spec.strategy {
            SchedulingStrategy::NodeAffinity { node, soft: false } => node == self.node,
            SchedulingStrategy::NodeAffinity { node, soft: true } => node == self.node && !self.never_here(wanted),
            _ => false,
        }
    }

    /// The reason why no node can serve a demand, if it is bound to a node that is missing or too small.
    pub(super) fn nowhere(&self, now: Millis, job: &JobId, spec: &ClassSpec) -> Option<String> {
        let SchedulingStrategy::NodeAffinity { node, soft: false } = spec.strategy else { return None };
        if node == self.node {
            if let Some(why) = self.start_failures.get(job) {
                return Some(why.clone());
            }
            if let Err(never) = self.placement.can_ever_fit(&spec.demand) {
                return Some(never.to_string());
            }
            if !spec.admits(&self.labels) {
                return Some("the node's labels do not fit".to_owned());
            }
            return None;
        }
        match self.peers.resources(node) {
            Some(has) if has.covers(&spec.demand) => None,
            Some(has) => Some(format!("it is bound to node {node}, which has only {has}")),
            // The node may only be disconnected, or may have just joined.
            None if self.peers.lost_until(node).is_some_and(|until| now < until) => None,
            None => Some(format!("it is bound to node {node}, which is not in the cluster")),
        }
    }

    /// Reports an error for demands that no node can serve. If workers fail to start here, returns placed demands with soft affinity to
    /// the nodes of their owners.
    pub(super) fn unbind(&mut self, now: Millis, effects: &mut Vec<LocalSchedulerEffect>) {
        self.peers.forget_late(now);
        let mut infeasible = Vec::new();
        let mut elsewhere = Vec::new();
        for (key, wanted) in self.wanted.active().filter(|(_, wanted)| wanted.unmet() > 0) {
            if !key.placed {
                if let Some(why) = self.nowhere(now, &wanted.code.job, &wanted.spec) {
                    infeasible.push((*key, why));
                }
                continue;
            }
            let Some(why) = self.start_failures.get(&wanted.code.job) else { continue };
            match wanted.spec.strategy {
                // Only this node may serve the demand.
                SchedulingStrategy::NodeAffinity { soft: false, .. } => infeasible.push((*key, why.clone())),
                _ if group_of(wanted).is_some() => infeasible.push((*key, why.clone())),
                // The owner's node placed the demand here and can choose another node.
                SchedulingStrategy::NodeAffinity { .. } => elsewhere.push((*key, wanted.code.job)),
                _ => {}
            }
        }
        for (key, why) in infeasible {
            self.give_up(key, why, effects);
        }
        for (key, job) in elsewhere {
            if let Some(wanted) = self.wanted.change(&key) {
                wanted.want = 0;
            }
            effects.push(LocalSchedulerEffect::CannotRunJob(key.owner.node, job));
        }
    }

    /// The next time at which a demand stops waiting for the disconnected node to which it is bound.
    pub(super) fn next_unbound(&self, now: Millis) -> Option<Millis> {
        let waiting = self.wanted.active().filter(|(key, wanted)| !key.placed && wanted.unmet() > 0);
        let deadlines = waiting.filter_map(|(_, wanted)| match wanted.spec.strategy {
            SchedulingStrategy::NodeAffinity { node, soft: false } => self.peers.lost_until(node),
            _ => None,
        });
        deadlines.filter(|until| *until > now).min()
    }
}
