//! A program with a known state.

use std::{path::Path, process::Command};

use actinic::{
    metrics::{Counter, Gauge, Histogram},
    prelude::*,
    state::{Listed, State, StateQuery},
    supervision::Supervisor,
    PlacementGroup, RuntimeBuilder,
};

use crate::{processes::wait_until, skips::passed_over};

/// Would clear a terminal, and run a script in a page.
pub(crate) const HOSTILE: &str = "<img src=x onerror=document.title='hacked'>\x1b[2J";

#[remote]
pub(crate) fn square(n: u64) -> u64 {
    n * n
}

#[remote]
pub(crate) fn fails() -> Result<u64, String> {
    Err(format!("on purpose {HOSTILE}"))
}

#[remote]
pub(crate) async fn sleeps() -> u64 {
    std::future::pending().await
}

#[remote]
fn large() -> Bytes {
    vec![1; 1 << 20].into()
}

#[remote]
fn reports(is_loud: bool) {
    if is_loud {
        println!("a line {HOSTILE}");
    }
    Counter::new("parcels_total", "Parcels.").with("to", "a \"b\"\n").add(2.0);
    Gauge::new("shelf level", "Parcels on the shelf.").set(7.0);
    Histogram::new("parcel_grams", "Weights.", &[10.0, 1.0]).observe(5.0);
}

#[remote]
pub(crate) struct Clerk;

#[remote]
impl Clerk {
    fn new() -> Self {
        Self
    }

    pub(crate) fn ping(&self, is_loud: bool) {
        if is_loud {
            println!("the clerk is here");
        }
    }

    async fn stall(&mut self) {
        std::future::pending().await
    }
}

/// Keeps the state alive.
///
/// | state | tasks |
/// |---|---|
/// | finished | 10 `square`, `large`, `reports`, `ping`, the constructor: 14 |
/// | failed | 2 `fails` |
/// | running | `sleeps`, `stall` |
/// | queued | 5 `ping` |
/// | waiting | 1 `square` |
pub(crate) struct Known {
    pub(crate) sleeping: ObjectRef<u64>,
    pub(crate) waiting: ObjectRef<u64>,
    pub(crate) stalled: ObjectRef<()>,
    pub(crate) clerk: ClerkHandle,
    _kept: ([ObjectRef<Bytes>; 2], Supervisor, PlacementGroup),
}

/// The end of a program would wait for the tasks that never end.
impl Drop for Known {
    fn drop(&mut self) {
        self.clerk.kill();
        if let Ok(rt) = Runtime::current() {
            rt.cancel(&self.sleeping);
        }
    }
}

pub(crate) fn known(rt: &Runtime) -> Known {
    let is_loud = rt.state().mode() == "cluster";
    rt.get((0..9).map(|n| square.remote(n)).collect::<Vec<_>>()).unwrap();
    for failed in &[fails.remote(), fails.remote()] {
        failed.get().unwrap_err();
    }
    let objects = [large.remote(), rt.put(Bytes::from(vec![2; 2 << 20])).unwrap()];
    rt.get((square.remote(rt.put(3).unwrap()), &objects[0], reports.remote(is_loud))).unwrap();
    let group =
        rt.placement_group(vec![ResourceSet::new().with("memory", 1_048_576.0)], PlacementStrategy::Pack).unwrap();
    group.ready().get().unwrap();
    let supervisor = rt.supervisor().start().unwrap();
    let clerk = Clerk::options().name(HOSTILE).supervisor(&supervisor).max_pending_calls(10).remote();
    clerk.ping(is_loud).get().unwrap();
    let sleeping = sleeps.remote();
    let stalled = clerk.stall();
    for _ in 0..5 {
        drop(clerk.ping(false));
    }
    let waiting = square.remote(&sleeping);
    wait_for_counts(&rt.state(), [1, 5, 2, 14, 2, 0]);
    Known { sleeping, waiting, stalled, clerk, _kept: (objects, supervisor, group) }
}

/// Waiting, queued, running, finished, failed and cancelled tasks of running jobs.
pub(crate) fn wait_for_counts(state: &State, wanted: [u64; 6]) {
    let mut last = None;
    wait_until("the tasks are in their states", || {
        let mut all = state.snapshot().unwrap();
        all.functions.retain(|row| all.jobs.iter().any(|job| job.id == row.job && job.state == "RUNNING"));
        let tasks = all.tasks();
        let counts = [tasks.waiting, tasks.queued, tasks.running, tasks.finished, tasks.failed, tasks.cancelled];
        if last.replace(counts) != Some(counts) {
            println!("counts: {counts:?}");
        }
        counts == wanted
    });
}

pub(crate) fn rows<R: Listed>(state: &State, filters: &str) -> Vec<R> {
    state.list(&filters.split_whitespace().fold(StateQuery::new(), StateQuery::filter)).unwrap().rows
}

pub(crate) fn on_both(builder: RuntimeBuilder, program: impl Fn(&Runtime)) {
    crate::modes::Modes::TWO_CPUS.each(builder.log_to_driver(false), &|rt| program(&rt));
}

/// Whether a program is installed. If not, the test is reported as skipped.
pub(crate) fn has_tool(test: &str, tool: &str) -> bool {
    let is_there = Command::new(tool).arg("--version").output().is_ok();
    if !is_there {
        passed_over(test, &format!("{tool} is not installed"));
    }
    is_there
}

pub(crate) fn project_file(path: &str) -> std::path::PathBuf {
    Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap_or_else(|_| env!("CARGO_MANIFEST_DIR").to_owned())).join(path)
}
