//! Ends the tasks of a removed placement group. After the removal no task is sent into the group, not even under a lease that is
//! still held.

use actinic_actors_base::{options::SchedulingStrategy, placement::GROUP_REMOVED, recent::Recent};
use actinic_actors_wire::protocol::ClassId;
use actinic_gcs::PlacementGroupId;

use super::{LeaseId, QueuedTask, TaskSubmitterCore, TaskSubmitterEffect};

/// The latest groups that this process has removed. Earlier groups need no entry, since the nodes have ended them long ago.
pub(super) type RemovedGroups = Recent<PlacementGroupId, (), 1_024>;

impl<T: QueuedTask + Clone> TaskSubmitterCore<T> {
    /// Why no task with this strategy can run. `None` unless the strategy names a removed group.
    pub(super) fn refusal_of(&self, strategy: &SchedulingStrategy) -> Option<&'static str> {
        match strategy.group() {
            Some(group) if self.removed_groups.contains(&group) => Some(GROUP_REMOVED),
            _ => None,
        }
    }

    /// This process has removed a group: queued tasks fail, and leases are returned once they are empty. Call
    /// [`TaskSubmitterCore::settle`] afterwards.
    pub fn on_group_removed(&mut self, removed: PlacementGroupId, effects: &mut Vec<TaskSubmitterEffect<T>>) {
        self.removed_groups.insert(removed, ());
        let listed = self.index.by_group.range((removed, ClassId(0))..=(removed, ClassId(u32::MAX)));
        let classes: Vec<ClassId> = listed.map(|(_, class)| *class).collect();
        for id in &classes {
            if let Some(class) = self.classes.get_mut(id) {
                class.over = Some(GROUP_REMOVED);
            }
        }
        let leases: Vec<LeaseId> =
            self.held.iter().filter(|(_, held)| classes.contains(&held.class)).map(|(_, held)| held.lease).collect();
        for class in &classes {
            self.on_infeasible(*class, GROUP_REMOVED, effects);
        }
        for lease in leases {
            self.on_recalled(lease, effects);
        }
    }
}
