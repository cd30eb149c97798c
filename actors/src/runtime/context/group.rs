//! The placement group of the current task or actor, and the capture of its children.

use std::sync::atomic::{AtomicBool, Ordering};

use actinic_gcs::spec::LabelSelector;

use super::current_task;
use crate::{
    options::{GroupContext, RunSettings, SchedulingStrategy},
    runtime::task::TaskHead,
};

/// Whether any work of this process captures children. Until then, a submission does not look up its parent.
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
    task.local_actor().map_or(task, |actor| actor.creation()).head().group()
}

/// The group that takes the children of the current task.
#[must_use]
#[inline]
pub fn capturing() -> Option<GroupContext> {
    HAS_CAPTURES.load(Ordering::Relaxed).then(current)?.filter(|group| group.captures)
}

/// Moves a child without a strategy into `group`. Its own children follow.
pub fn capture(group: GroupContext, strategy: &mut SchedulingStrategy, labels: &mut LabelSelector) {
    if *strategy == SchedulingStrategy::Default {
        *strategy = SchedulingStrategy::PlacementGroup { group: group.id, bundle: None };
        RunSettings::change(labels, |settings| settings.captures = true);
    }
}
