//! Reads and changes the row of [`Permits`]. Each function blocks until the control store has answered.

use actinic_gcs::{msgpack, tables::keys::CLUSTER_NAMESPACE as NAMESPACE, NodeId};
use bytes::Bytes;

use super::{
    core::{Hindrance, Permits, Quorums},
    GcsMembers, VotersError,
};
use crate::node::{ClusterView, NodeShared};

const KEY: &[u8] = b"permits";

/// Whether the control store answers that `node` is dead or unknown.
fn is_dead(shared: &NodeShared, node: NodeId) -> bool {
    match shared.gcs.node_info(node) {
        Ok(Some(info)) => !info.is_alive(),
        Ok(None) => true,
        Err(_) => false,
    }
}

/// Drops the permits of dead nodes and applies `change` to the rest. Retries if another node has changed the row meanwhile.
fn update<T>(
    shared: &NodeShared,
    change: impl Fn(&mut Permits, &ClusterView) -> Result<T, VotersError>,
) -> Result<T, VotersError> {
    loop {
        let stored = shared.gcs.kv_get(NAMESPACE, KEY)?;
        let before: Permits = match &stored {
            Some(row) => msgpack::from_slice(row).unwrap_or_default(),
            None => Permits::default(),
        };
        // A node that this view lists keeps its permit, since the same view counts its replicas.
        let view = shared.cluster_view();
        let mut permits = before.clone();
        permits.retain(|holder| {
            let is_listed = view.nodes.iter().any(|info| info.spec.id == holder);
            is_listed || !is_dead(shared, holder)
        });
        let outcome = change(&mut permits, &view)?;
        let row = Bytes::from(msgpack::to_vec(&permits).expect("invariant: ids can be encoded"));
        if permits == before {
            return Ok(outcome);
        }
        let is_swapped = shared.gcs.kv_compare_and_swap(NAMESPACE, KEY, stored, Some(row))?;
        if is_swapped {
            return Ok(outcome);
        }
    }
}

/// Requests or confirms the permit of this node to leave.
pub(in crate::node) fn request_leave(shared: &NodeShared) -> Result<(), Hindrance> {
    let verdict = update(shared, |permits, view| {
        let voters = GcsMembers::read(&shared.gcs)?.voters;
        let healthy = shared.healthy_replicas(view);
        Ok(permits.request_leave(shared.spec.id, &Quorums { voters: &voters, healthy: &healthy }))
    });
    verdict.unwrap_or(Err(Hindrance::NoMajority))
}

/// Gives back this node's permit to leave. Returns whether that succeeded.
pub(in crate::node) fn return_leave(shared: &NodeShared) -> bool {
    let returned = update(shared, |permits, _| {
        permits.return_leave(shared.spec.id);
        Ok(())
    });
    returned.is_ok()
}

/// Requests the permit of this node to change voters. Returns whether it is granted.
pub(super) fn request_change(shared: &NodeShared) -> bool {
    update(shared, |permits, _| Ok(permits.request_change(shared.spec.id))).unwrap_or(false)
}

/// Gives back this node's permit to change voters. Returns whether that succeeded.
pub(super) fn return_change(shared: &NodeShared) -> bool {
    let returned = update(shared, |permits, _| {
        permits.return_change(shared.spec.id);
        Ok(())
    });
    returned.is_ok()
}
