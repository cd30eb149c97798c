//! A program that returns delivers its calls to the actors and entities that outlive it. A shutdown would withdraw them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors::{
    core_worker::CoreWorker,
    options::Lifetime,
    report,
    runtime::{
        engine::Engine,
        shutdown::wait_until,
        task::{Task, TaskKind, TaskState},
        task_registry,
    },
};

pub(super) const WAIT_MAX: Duration = Duration::from_secs(10);

/// Reports the calls that have not ended after `wait`.
pub(super) fn deliver(node: &Arc<Engine>, wait: Duration) {
    let (core, cluster) = (CoreWorker::of(node), node.config.cluster.as_ref());
    if node.is_down() || node.threads.are_simulated || cluster.is_some_and(|cluster| !cluster.is_driver()) {
        return;
    }
    let mut calls = task_registry::snapshot(node.tag);
    calls.retain(|call| {
        let TaskKind::Method(actor) = call.head().kind() else { return false };
        let is_detached = call.local_actor().is_some_and(|local| local.options().lifetime == Lifetime::Detached);
        let lasts = is_detached
            || call.is_durable_call()
            || core.as_ref().is_some_and(|core| core.actors.may_outlive_job(actor));
        // A long poll and a stream exist for their reader, and may never end.
        lasts && !call.has_reply() && call.stream().is_none()
    });
    let is_open = |call: &Arc<dyn Task>| {
        let head = call.head();
        head.state() != TaskState::Done && !head.is_cancelled() && !head.is_withdrawn()
    };
    node.rouse();
    cluster.inspect(|cluster| cluster.flush());
    wait_until(Some(Instant::now() + wait), || {
        calls.retain(is_open);
        calls.is_empty() || core.as_ref().is_some_and(|core| core.link.is_gone())
    });
    if let Some(first) = calls.first() {
        report::warn(&format!(
            "the program ends before {} of its calls, such as `{}`, which may have had no effect; \
             wait for their results, or call `drain`",
            calls.len(),
            first.head().name()
        ));
    }
}
