//! A driver that returns delivers its calls to detached actors, which outlive its job. A shutdown would withdraw them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors::{
    core_worker::CoreWorker,
    report,
    runtime::{
        engine::Engine,
        shutdown::wait_until,
        task::{Task, TaskState},
    },
};

const WAIT_MAX: Duration = Duration::from_secs(10);

pub(super) fn deliver(node: &Arc<Engine>) {
    let Some((core, cluster)) = CoreWorker::of(node).zip(node.config.cluster.as_ref()) else { return };
    if node.is_down() || !cluster.is_driver() {
        return;
    }
    let mut calls = core.actors.calls_to_detached();
    // A long poll and a stream exist for their reader, and may never end.
    calls.retain(|call| !call.has_reply() && call.stream().is_none());
    let is_open = |call: &Arc<dyn Task>| {
        let head = call.head();
        head.state() != TaskState::Done && !head.is_cancelled() && !head.is_withdrawn()
    };
    node.rouse();
    cluster.flush();
    wait_until(Some(Instant::now() + WAIT_MAX), || {
        calls.retain(is_open);
        calls.is_empty() || core.link.is_gone()
    });
    if let Some(first) = calls.first() {
        report::warn(&format!(
            "the program ends before {} of its calls to detached actors, such as `{}`, which may have had no effect; \
             wait for their results, or call `drain`",
            calls.len(),
            first.head().name()
        ));
    }
}
