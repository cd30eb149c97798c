//! Takes over the detached placement groups of dead nodes. This runs on the oldest living node.

use actinic_actors_wire::{
    gcs::client::GcsError,
    net::frame::decode,
    protocol::placement_groups::{GroupHome, PlacementGroupMessage},
};
use actinic_gcs::{spec::PlacementGroupState, tables::keys::CLUSTER_NAMESPACE as NAMESPACE, PlacementGroupId};

use crate::node::{global_scheduler::GlobalSchedulerEvent, NodeShared};

/// Claims the detached groups of dead nodes, and gives them to the global scheduler. The scheduler also gets the groups that this node
/// has claimed before, since an earlier pass may have ended half-way.
pub(super) fn take_over_all(shared: &NodeShared) -> Result<(), GcsError> {
    let keys = shared.gcs.kv_keys(NAMESPACE, GroupHome::KEY_PREFIX)?;
    if keys.is_empty() {
        return Ok(());
    }
    let mut own_groups = Vec::new();
    for id in keys.iter().filter_map(|key| key.last_chunk()) {
        let group = PlacementGroupId(u128::from_be_bytes(*id));
        let Some(home) = claim(shared, group)? else { continue };
        let info = shared.gcs.group(group)?;
        match info {
            Some(info) if info.state != PlacementGroupState::Removed => own_groups.push((info, home.job)),
            // The group was removed while it had no home.
            _ => {
                shared.global(GlobalSchedulerEvent::GroupGone(group));
                shared.group_frame(shared.spec.id, PlacementGroupMessage::Gone(group));
                shared.gcs.kv_delete(NAMESPACE, GroupHome::key(group))?;
            }
        }
    }
    let nodes = shared.gcs.nodes()?;
    let dead = nodes.iter().filter(|info| !info.is_alive()).map(|info| info.spec.id).collect();
    shared.global(GlobalSchedulerEvent::GroupsTakenOver(own_groups, dead));
    Ok(())
}

/// Makes this node the home of a group (the node that manages it), if the former home is dead.
/// Returns `None` if another node is the group's home.
fn claim(shared: &NodeShared, group: PlacementGroupId) -> Result<Option<GroupHome>, GcsError> {
    let Some(row) = shared.gcs.kv_get(NAMESPACE, GroupHome::key(group))? else { return Ok(None) };
    let Ok(former) = decode::<GroupHome>(&row) else { return Ok(None) };
    if former.node == shared.spec.id {
        return Ok(Some(former));
    }
    let former_node = shared.gcs.node_info(former.node)?;
    if former_node.is_some_and(|info| info.is_alive()) {
        return Ok(None);
    }
    let home = GroupHome { node: shared.spec.id, ..former };
    let is_claimed =
        shared.gcs.kv_compare_and_swap(NAMESPACE, GroupHome::key(group), Some(row), Some(home.encode()))?;
    if !is_claimed {
        return Ok(None);
    }
    tracing::info!(%group, from = %former.node, "took over a detached placement group");
    Ok(Some(home))
}
