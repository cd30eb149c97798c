//! The autoscaler's requests to its cluster. All of them block.

use std::collections::BTreeMap;

use actinic::state::{NodeRow, State, StateQuery, LIMIT_MAX};
use actinic_actors::{
    autoscaler::{ClusterDemand, Instance},
    protocol::run_dir::find,
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{resources::GPU, NodeId};

use crate::{Fallible, Which};

/// What a new node needs to join.
#[derive(Default)]
pub(super) struct ClusterAccess {
    /// The addresses of the live nodes with a replica of the control store, separated by commas.
    pub(super) join: String,
    /// The token of the cluster. It is empty if the nodes have certificates instead.
    pub(super) token: String,
}

pub(super) struct PollAnswer {
    pub(super) demand: ClusterDemand,
    /// A live node that has not answered.
    pub(super) silent: Option<NodeId>,
    pub(super) access: ClusterAccess,
    /// The instances of lost nodes. They may have ended while no autoscaler was running. Only the first answer lists them.
    pub(super) lost: Vec<Instance>,
}

pub(super) struct ClusterLink {
    which: Which,
    state: Option<State>,
    token: String,
    has_failed: bool,
    /// The nodes that were seen, and are not known to be dead.
    members: SortedSet<NodeId>,
}

impl ClusterLink {
    pub(super) fn new(which: Which) -> Self {
        Self { which, state: None, token: String::new(), has_failed: false, members: SortedSet::new() }
    }

    /// Searches for the cluster again, since the local node of the last connection may have ended. A different cluster is accepted
    /// only if the user has given an address.
    fn connect(&mut self) -> Fallible<State> {
        let state = self.which.state()?;
        if let Some(former) = &self.state
            && self.which.address().is_none()
            && former.cluster_id() != state.cluster_id()
        {
            return Err("another cluster has taken its place".into());
        }
        self.token = self.which.token()?.unwrap_or_default();
        self.state = Some(state.clone());
        Ok(state)
    }

    /// Whether no poll has found the members of the cluster yet.
    fn is_first_poll(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn poll(&mut self) -> Fallible<PollAnswer> {
        let state = match self.state.clone() {
            None => self.connect()?,
            Some(former) if self.has_failed => self.connect().unwrap_or(former),
            Some(state) => state,
        };
        // The flag stays set if one of the two requests fails.
        self.has_failed = true;
        let status = state.status()?;
        let (mut nodes, _) = state.demand()?;
        self.has_failed = false;
        if status.gcs.shards.is_empty() || !status.gcs.has_majority() {
            return Err("its control store has no majority".into());
        }
        let loads: SortedMap<NodeId, _> = status.nodes.iter().map(|node| (node.spec.id, &node.load)).collect();
        for node in &mut nodes {
            // The free fractions of several GPUs do not add up, so only the largest demand that fits counts as free.
            if let Some(largest) = loads.get(&node.spec.id).and_then(|load| load.gpus_max) {
                node.free.set(GPU, node.free.of(GPU).min(largest));
            }
        }
        let lost = if self.is_first_poll() { lost_instances(&state)? } else { Vec::new() };
        let answered: SortedSet<NodeId> = nodes.iter().map(|node| node.spec.id).collect();
        let silent = self.silent_node(&state, loads.into_keys(), &answered)?;
        // After a rotation of the token, a node of this machine has the new one.
        let cluster_id = state.cluster_id().unwrap_or_default();
        let local_nodes = find().unwrap_or_default();
        if let Some(found) = local_nodes.into_iter().find(|found| found.card.cluster == cluster_id) {
            self.token = found.card.token;
        }
        let voters: BTreeMap<String, bool> = status.gcs.shards.into_iter().flatten().collect();
        let live_voters = voters.iter().filter(|(_, is_alive)| **is_alive);
        let live_addresses: Vec<&str> = live_voters.map(|(address, _)| address.as_str()).collect();
        let access = ClusterAccess { join: live_addresses.join(","), token: self.token.clone() };
        let demand = ClusterDemand { nodes, is_complete: silent.is_none(), voters };
        Ok(PollAnswer { demand, silent, access, lost })
    }

    /// Updates `members`, and returns a live node that has not answered. A disconnected node is missing from an answer without any
    /// warning, and only the control store shows whether the node is dead. A query of the store is costly, so it is made only in the
    /// first poll and when a node is missing.
    fn silent_node(
        &mut self,
        state: &State,
        connected: impl Iterator<Item = NodeId>,
        answered: &SortedSet<NodeId>,
    ) -> Fallible<Option<NodeId>> {
        let is_first_poll = self.is_first_poll();
        if !is_first_poll {
            self.members.extend(connected.chain(answered.iter().copied()));
        }
        if is_first_poll || !self.members.is_subset(answered) {
            let live = state.list::<NodeRow>(&StateQuery::new().filter("state!=dead").limit(LIMIT_MAX))?;
            self.members = live.rows.iter().map(|node| node.id).chain(answered.iter().copied()).collect();
        }
        Ok(self.members.difference(answered).next().copied())
    }

    /// Begins or cancels each drain. A failed request is only logged, since the core repeats it.
    pub(super) fn request_drains(&self, drains: &[(NodeId, bool)]) {
        let Some(state) = &self.state else { return };
        for (node, is_on) in drains {
            if let Err(error) = state.drain_node(*node, *is_on) {
                tracing::debug!("cannot reach node {} for its drain: {error}", node.short());
            }
        }
    }
}

fn lost_instances(state: &State) -> Fallible<Vec<Instance>> {
    let lost = state.lost_nodes()?;
    Ok(lost.iter().filter_map(|node| Instance::of_labels(&node.labels)).collect())
}
