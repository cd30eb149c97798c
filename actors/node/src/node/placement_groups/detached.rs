//! Detached groups, which belong to the cluster.
//!
//! The control store names the node that places each detached group. After the end of that node, another node takes the group over,
//! with the bundles that the group's row lists. The creator of such a group may end at any time, so the placing node writes that row.

use actinic_actors_base::sorted::SortedSet;
use actinic_actors_wire::protocol::{
    placement_groups::{GroupHome, GroupJob, Requester},
    ProcessId,
};
use actinic_gcs::{spec::PlacementGroupInfo, Millis, NodeId, PlacementGroupId};

use super::{Group, PlacementGroupCore, PlacementGroupEffect};

impl PlacementGroupCore {
    /// A group outlives its creator, its job and this node from now on.
    pub fn on_detach(&mut self, id: PlacementGroupId, effects: &mut Vec<PlacementGroupEffect>) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        group.is_detached = true;
        effects.push(PlacementGroupEffect::RecordHome(id, Some(GroupHome { node: self.node, job: group.asker.job })));
        if group.is_placed() {
            effects.push(PlacementGroupEffect::RecordPlaced(id, group.at.iter().copied().flatten().collect()));
        }
        self.send_locations(id, effects);
    }

    /// The control store names this node as the home of a detached group. Call [`PlacementGroupCore::on_declared_dead`] next.
    pub fn on_taken_over(&mut self, info: PlacementGroupInfo, job: GroupJob, effects: &mut Vec<PlacementGroupEffect>) {
        let id = info.spec.id;
        if self.groups.contains_key(&id) {
            return;
        }
        self.round += 1;
        let asker = Requester { process: ProcessId::manager(self.node), job };
        let mut group = Group::new(asker, info.spec.strategy, info.spec.bundles, self.round);
        group.is_detached = true;
        for (place, node) in group.at.iter_mut().zip(info.nodes) {
            *place = node;
        }
        group.find_leaving(&self.draining);
        self.groups.insert(id, group);
        self.send_locations(id, effects);
    }

    /// Handles the loss of the `dead` nodes. A group that was taken over can have bundles on nodes that disconnected before the takeover.
    pub fn on_declared_dead(&mut self, now: Millis, dead: &SortedSet<NodeId>, effects: &mut Vec<PlacementGroupEffect>) {
        let places = self.groups.values().flat_map(|group| group.at.iter().copied().flatten());
        let lost: SortedSet<NodeId> = places.filter(|node| dead.contains(node)).collect();
        for node in lost {
            self.on_node_died(now, node, effects);
        }
    }
}
