//! Limits the work of a pass in a large cluster, so that a placement costs the same for any number of nodes.
//!
//! A demand that has arrived is compared with a *sample* of the nodes, as in Sparrow (Ousterhout et al., SOSP 2013, 3.3). From a sample,
//! a demand gets only free resources. A periodic *review* handles all demands, and compares a few of them in turn with all nodes. The
//! interval between reviews grows with the number of nodes.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_gcs::{Millis, NodeId};

use super::{cost::NodeEstimate, DemandKey, PendingDemand};

/// Up to this number of nodes, each pass compares all demands with all nodes.
const EXACT_NODES_MAX: usize = 64;
/// The interval between reviews is one millisecond for every `NODES_PER_MS` nodes.
const NODES_PER_MS: usize = 20;
/// The number of demands that a review compares with all nodes.
const COMPARED_MAX: usize = 16;
/// A sample has one node for each missing lease, plus this many nodes.
const SAMPLE_NODES: usize = 32;

/// The nodes with which a pass compares a demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Comparison {
    AllNodes,
    Sample,
}

#[derive(Default)]
pub(super) struct Effort {
    arrived: SortedSet<DemandKey>,
    reviewed_at: Option<Millis>,
    /// The last demand that was compared with all nodes.
    last_compared: Option<DemandKey>,
    /// Where the next sample begins.
    cursor: Option<NodeId>,
}

impl Effort {
    /// Samples begin at the first node that is added, which is the scheduler's own. So different schedulers begin with different samples.
    pub(super) fn on_node(&mut self, node: NodeId) {
        self.cursor.get_or_insert(node);
    }

    pub(super) fn on_arrived(&mut self, key: DemandKey) {
        self.arrived.insert(key);
    }

    /// Returns the demands of the next pass, each with its kind of comparison. Clears the record of arrived demands.
    pub(super) fn plan(
        &mut self,
        now: Millis,
        nodes: usize,
        demands: &SortedMap<DemandKey, PendingDemand>,
    ) -> Vec<(DemandKey, Comparison)> {
        let arrived = std::mem::take(&mut self.arrived);
        if nodes <= EXACT_NODES_MAX {
            return demands.keys().map(|key| (*key, Comparison::AllNodes)).collect();
        }
        let review_interval_ms = (nodes / NODES_PER_MS) as u64;
        if self.reviewed_at.is_some_and(|at| now.since(at) < review_interval_ms) {
            return arrived.into_iter().map(|key| (key, Comparison::Sample)).collect();
        }
        self.reviewed_at = Some(now);
        let mut review: Vec<_> = demands.keys().map(|key| (*key, Comparison::Sample)).collect();
        let next_in_turn = review.partition_point(|(key, _)| self.last_compared.is_some_and(|last| *key <= last));
        review.rotate_left(next_in_turn);
        for (key, comparison) in review.iter_mut().take(COMPARED_MAX) {
            self.last_compared = Some(*key);
            *comparison = Comparison::AllNodes;
        }
        review
    }

    /// The nodes that store inputs of `demand`, plus the next nodes in a cyclic order. Moves the cursor past these next nodes.
    pub(super) fn sample(
        &mut self,
        demand: &PendingDemand,
        nodes: &SortedMap<NodeId, NodeEstimate>,
    ) -> SortedSet<NodeId> {
        let from = self.cursor.unwrap_or(NodeId(0));
        let len = SAMPLE_NODES + demand.missing() as usize;
        let mut in_turn = nodes.range(from..).chain(nodes.range(..from)).map(|(node, _)| *node);
        let with_inputs = demand.last.work.inputs.on.iter().map(|(node, _)| *node);
        let sample = in_turn.by_ref().take(len).chain(with_inputs).collect();
        if let Some(first_unsampled) = in_turn.next() {
            self.cursor = Some(first_unsampled);
        }
        sample
    }
}
