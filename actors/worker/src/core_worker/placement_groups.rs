//! Placement groups that this process has created: their callbacks, and their rows in the control store.
//!
//! Each callback runs once, and without a lock held.

use std::sync::Arc;

use actinic_actors_base::{placement::GroupRequest, sorted::SortedMap};
use actinic_actors_engine::runtime::resource_scheduler::group_refused;
use actinic_actors_wire::protocol::{
    placement_groups::{PlacementGroupRequest, PlacementGroupUpdate},
    WorkerToNode,
};
use actinic_gcs::{spec::PlacementGroupSpec, PlacementGroupId};
use parking_lot::Mutex;

use super::{disconnected, node_link::NodeLink};

pub use actinic_actors_engine::runtime::resource_scheduler::OnPlaced;

/// The placement groups of this process, with the callbacks of those that are not placed yet.
pub struct PlacementGroups {
    link: Arc<NodeLink>,
    groups: Mutex<SortedMap<PlacementGroupId, OwnGroup>>,
}

struct OwnGroup {
    on_placed: Option<OnPlaced>,
    /// A detached group does not depend on this process, so the process forgets the group once it is placed.
    is_detached: bool,
}

impl PlacementGroups {
    pub(super) fn new(link: Arc<NodeLink>) -> Self {
        Self { link, groups: Mutex::default() }
    }

    fn insert(&self, group: PlacementGroupId, on_placed: OnPlaced) {
        self.groups.lock().insert(group, OwnGroup { on_placed: Some(on_placed), is_detached: false });
    }

    fn contains(&self, group: PlacementGroupId) -> bool {
        self.groups.lock().contains_key(&group)
    }

    /// Whether no group would end with this process.
    pub(super) fn is_empty(&self) -> bool {
        self.groups.lock().values().all(|own| own.is_detached)
    }

    /// A group was placed for the first time, or again. Returns its callback the first time.
    fn on_placed(&self, group: PlacementGroupId) -> Option<OnPlaced> {
        let mut groups = self.groups.lock();
        let own = groups.get_mut(&group)?;
        if own.is_detached {
            let removed = groups.remove(&group)?;
            return removed.on_placed;
        }
        own.on_placed.take()
    }

    /// Forgets a group. Returns its callback if the group was never placed.
    pub(super) fn remove(&self, group: PlacementGroupId) -> Option<OnPlaced> {
        let removed = self.groups.lock().remove(&group)?;
        removed.on_placed
    }

    /// Forgets all groups and fails their pending callbacks, because the node has ended.
    pub(super) fn fail_all(&self) {
        let groups = std::mem::take(&mut *self.groups.lock());
        for on_placed in groups.into_values().filter_map(|own| own.on_placed) {
            on_placed(Err(disconnected()));
        }
    }
}

impl PlacementGroups {
    /// Requests a placement group. The caller has validated the request.
    pub fn create(&self, spec: PlacementGroupSpec, request: GroupRequest, on_placed: OnPlaced) {
        if let Some(engine) = self.link.engine() {
            engine.gcs.group_created(spec);
        }
        self.insert(request.id, on_placed);
        if self.link.is_gone() {
            // Checked after the insertion: `node_died` fails only the groups that were inserted before it.
            self.fail_all();
            return;
        }
        self.link.send(&WorkerToNode::Group(PlacementGroupRequest::Create(request)));
    }

    /// Lets a group outlive this process.
    pub fn detach(&self, group: PlacementGroupId) {
        let mut groups = self.groups.lock();
        if let Some(own) = groups.get_mut(&group) {
            own.is_detached = true;
            let is_placed = own.on_placed.is_none();
            if is_placed {
                groups.remove(&group);
            }
        }
        drop(groups);
        self.link.send(&WorkerToNode::Group(PlacementGroupRequest::Detach(group)));
    }

    /// Whether this process has created the group, and the group has not ended. False for a detached group once it is placed.
    #[must_use]
    pub fn owns_group(&self, group: PlacementGroupId) -> bool {
        self.contains(group)
    }

    /// The status of a group has changed.
    pub(super) fn on_group(&self, group: PlacementGroupId, update: PlacementGroupUpdate) {
        let Some(engine) = self.link.engine() else { return };
        if !self.contains(group) {
            return;
        }
        let outcome = match update {
            PlacementGroupUpdate::Placed(nodes) => {
                engine.gcs.group_placed(group, nodes);
                Ok(())
            }
            PlacementGroupUpdate::Lost(lost) => {
                tracing::warn!(%group, node = %lost, "a placement group has lost a node; its bundles are being placed again");
                engine.gcs.group_lost_node(group, lost);
                return;
            }
            PlacementGroupUpdate::Unplaceable(why) => {
                tracing::warn!("{why}");
                self.link.log_output.say(format!("(actinic) {why}\n"));
                return;
            }
            PlacementGroupUpdate::Refused(why) => {
                engine.gcs.group_removed(group);
                Err(group_refused(group, &why))
            }
        };
        let callback = if outcome.is_ok() { self.on_placed(group) } else { self.remove(group) };
        if let Some(on_placed) = callback {
            on_placed(outcome);
        }
    }
}
