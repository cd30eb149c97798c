//! Caches the results of one pass for demands with equal requirements. So a pass compares the nodes once for a thousand equal
//! demands, not for each of them.
//!
//! The results stay valid until the end of the pass, because a pass changes the nodes only by promising further leases.

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_wire::protocol::{workload::InputBytes, ClassSpec};
use actinic_gcs::{JobId, Millis, NodeId};

use super::{cost::NodeEstimate, PendingDemand};

/// Number of different demands that are remembered in a pass.
const KINDS_MAX: usize = 16;

/// Whether the cluster can serve a demand, now or later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    Possible,
    /// On every node with the resources and labels, the workers of the job fail to start.
    StartsFail,
    /// No node has the resources and labels.
    Unschedulable,
}

impl Service {
    fn of(spec: &ClassSpec, job: JobId, nodes: &SortedMap<NodeId, NodeEstimate>) -> Self {
        let mut able = nodes.values().filter(|known| known.can_hold(spec)).peekable();
        if able.peek().is_none() {
            Self::Unschedulable
        } else if able.any(|known| known.is_fit(job)) {
            Self::Possible
        } else {
            Self::StartsFail
        }
    }
}

/// A demand for which no worthwhile node was found, although it lacks leases.
struct Unplaced {
    spec: ClassSpec,
    job: JobId,
    home: NodeId,
    inputs: InputBytes,
    since: Millis,
}

#[derive(Default)]
pub(super) struct Kinds {
    services: Vec<(ClassSpec, JobId, Service)>,
    unplaced: Vec<Unplaced>,
}

impl Kinds {
    /// Whether the cluster can serve a demand.
    pub(super) fn service(&mut self, asked: &PendingDemand, nodes: &SortedMap<NodeId, NodeEstimate>) -> Service {
        let spec = &asked.last.spec;
        let job = asked.last.code.job;
        let cached =
            self.services.iter().find(|(cached_spec, cached_job, _)| *cached_job == job && cached_spec == spec);
        if let Some((_, _, service)) = cached {
            return *service;
        }
        let service = Service::of(spec, job, nodes);
        if self.services.len() < KINDS_MAX {
            self.services.push((spec.clone(), job, service));
        }
        service
    }

    /// Records that no worthwhile node was found for the remaining leases of a demand.
    pub(super) fn on_unplaced(&mut self, asked: &PendingDemand) {
        if self.unplaced.len() < KINDS_MAX {
            let last = &asked.last;
            let spec = last.spec.clone();
            let inputs = last.work.inputs.clone();
            let since = asked.since;
            self.unplaced.push(Unplaced { spec, job: last.code.job, home: last.owner.node, inputs, since });
        }
    }

    /// Whether a search for a node can be skipped: in this pass, an equal demand that has waited at least as long has found no node.
    pub(super) fn is_in_vain(&self, asked: &PendingDemand) -> bool {
        let last = &asked.last;
        self.unplaced.iter().any(|other| {
            other.since <= asked.since
                && other.home == last.owner.node
                && other.job == last.code.job
                && other.spec == last.spec
                && other.inputs == last.work.inputs
        })
    }
}
