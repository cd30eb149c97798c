//! The placement group of the current task or actor, and the capture of its children.

use std::sync::atomic::{AtomicBool, Ordering};

use actinic_actors_base::options::{GroupContext, RunSettings, SchedulingStrategy};
use actinic_gcs::spec::LabelSelector;

use super::current_task;
use crate::runtime::task::TaskHead;

/// Whether any task or actor of this process captures children. While this is `false`, a submission does not look up its parent.
static HAS_CAPTURES: AtomicBool = AtomicBool::new(false);

/// Records the group of a function or constructor that may run in this process.
pub fn enter(head: &TaskHead, group: Option<GroupContext>) {
    let Some(group) = group else { return };
    HAS_CAPTURES.fetch_or(group.captures, Ordering::Relaxed);
    head.set_group(group);
}

#[must_use]
pub fn current() -> Option<GroupContext> {
    let task = current_task()?;
    let placed_task = match task.local_actor() {
        Some(actor) => actor.creation(),
        None => task,
    };
    placed_task.head().group()
}

/// The group of the current task, if a child with this strategy runs in that group.
#[must_use]
#[inline]
pub fn of_child(strategy: &SchedulingStrategy) -> Option<GroupContext> {
    if matches!(strategy, SchedulingStrategy::Default) {
        if !HAS_CAPTURES.load(Ordering::Relaxed) {
            return None;
        }
        return current().filter(|group| group.captures);
    }
    let requested_id = strategy.group()?;
    current().filter(|group| group.id == requested_id)
}

/// Assigns a child to the `group` from [`of_child`]. A child without a strategy is captured, and so are its own children.
pub fn adopt(group: GroupContext, strategy: &mut SchedulingStrategy, labels: &mut LabelSelector) {
    let is_captured = *strategy == SchedulingStrategy::Default;
    if is_captured {
        *strategy = SchedulingStrategy::PlacementGroup { group: group.id, bundle: None };
    }
    RunSettings::change(labels, |settings| {
        settings.captures |= is_captured;
        settings.ancestors = Some(group.ancestors);
    });
}
