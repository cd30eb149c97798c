//! Tests of the memory that each task, each actor and a backlog keeps. They count the requested bytes, so no allocator affects them.
#![allow(clippy::unwrap_used)]

use std::alloc::System;

use actinic::prelude::*;
use actinic_actors::runtime::context;
use parking_lot::Mutex;
use stats_alloc::{StatsAlloc, INSTRUMENTED_SYSTEM};

#[path = "memory/backlog.rs"]
mod backlog;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// One test at a time, since the allocator counts for the whole process.
static SERIAL: Mutex<()> = Mutex::new(());

/// The number of items that are created at once.
const BATCH: usize = 250;

#[remote]
fn empty() {}

#[remote]
struct Idle;

#[remote]
impl Idle {
    fn new() -> Self {
        Self
    }

    fn ping(&mut self) {}
}

fn allocated_bytes() -> usize {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated - stats.bytes_deallocated
}

/// The bytes of each of `count` items, after as many others. These fill the bounded buffers of the runtime.
fn bytes_each<T>(count: usize, create: impl Fn(&Runtime) -> Vec<T>) -> usize {
    let _serial = SERIAL.lock();
    let rt = Runtime::builder().num_cpus(2).task_events(0).storage("control-store").init().unwrap();
    let add_items = || {
        let items: Vec<Vec<T>> = (0..count / BATCH).map(|_| create(&rt)).collect();
        (items, allocated_bytes())
    };
    let (_first, before) = add_items();
    let (_second, after) = add_items();
    after.saturating_sub(before) / count
}

#[test]
fn a_task_with_its_reference_takes_under_230_bytes() {
    let bytes = bytes_each(50_000, |rt| {
        let refs: Vec<ObjectRef<()>> = (0..BATCH).map(|_| empty.remote()).collect();
        rt.get(&refs).unwrap();
        refs
    });
    assert!((100..230).contains(&bytes), "{bytes} bytes");
}

fn started(rt: &Runtime, actors: Vec<IdleHandle>) -> Vec<IdleHandle> {
    rt.get(actors.iter().map(IdleHandle::ping).collect::<Vec<_>>()).unwrap();
    context::with_thread(|thread| thread.node.clone()).unwrap().gcs.flush().unwrap();
    actors
}

#[test]
fn an_idle_actor_with_its_row_takes_under_2_kb() {
    let bytes = bytes_each(12_000, |rt| started(rt, (0..BATCH).map(|_| Idle::remote()).collect()));
    assert!((1_000..2_000).contains(&bytes), "{bytes} bytes");
}

#[test]
fn actors_with_alternating_options_share_them() {
    let [equal, alternating] = [1, 4].map(|kinds| {
        bytes_each(12_000, |rt| {
            let create = |at| Idle::options().max_pending_calls(10 + at % kinds).remote();
            started(rt, (0..BATCH).map(create).collect())
        })
    });
    assert!(alternating < equal + 100, "{alternating} and {equal} bytes");
}

#[remote(entity)]
struct Subscription;

#[remote]
impl Subscription {
    fn new(_customer: usize) -> Self {
        Self
    }

    fn renew(&self) {}
}

// Guarantee: Reminders that are not due within about an hour take no memory, and follow the same rules.
// Also tested by `far_reminders_are_kept_replaced_and_cancelled`, `reads_that_race_with_changes_agree_with_a_model`.
#[cfg(feature = "sqlite")]
#[test]
fn reminders_that_are_due_in_a_year_take_no_memory() {
    const COUNT: usize = 20_000;
    let (_serial, folder) = (SERIAL.lock(), tempfile::tempdir().unwrap());
    let builder =
        || Runtime::builder().num_cpus(2).task_events(0).storage(format!("folder:{}", folder.path().display()));
    let rt = builder().init().unwrap();
    let at_start = allocated_bytes();
    for first in (0..COUNT).step_by(BATCH) {
        let remind = |customer| Subscription::of(customer).remind("renew", Duration::from_secs(365 * 86_400)).renew();
        rt.get((first..first + BATCH).map(remind).collect::<Vec<_>>()).unwrap();
    }
    let when_set = allocated_bytes();
    drop(rt);
    let _rt = builder().init().unwrap();
    let added = [when_set, allocated_bytes()].map(|bytes| bytes.saturating_sub(at_start));
    println!("{COUNT} reminders add {added:?} bytes, when they are set and after a restart");
    assert!(added.iter().all(|bytes| bytes / COUNT < 40), "{added:?} bytes");
}
