//! Finds the nodes that have the large arguments of a task, so that the schedulers can run the task there.

use actinic_actors_base::sorted::SortedSet;
use actinic_actors_engine::runtime::task::Task;
use actinic_actors_wire::protocol::workload::InputBytes;

/// The size of the task's large arguments, and their locations as far as this process knows.
#[must_use]
pub fn inputs_of(task: &dyn Task) -> InputBytes {
    if task.head().dependencies().is_none() {
        return InputBytes::default();
    }
    let mut seen = SortedSet::new();
    let mut total_bytes = 0_u64;
    let mut bytes_at_nodes = Vec::new();
    task.each_dependency(&mut |object| {
        let Some(remote) = object.remote() else { return };
        let is_new = seen.insert(remote.locator().stored);
        if is_new {
            total_bytes = total_bytes.saturating_add(remote.size_bytes());
            bytes_at_nodes.extend(remote.places().into_iter().map(|node| (node, remote.size_bytes())));
        }
    });
    if total_bytes == 0 {
        return InputBytes::default();
    }
    InputBytes::new(total_bytes, bytes_at_nodes)
}
