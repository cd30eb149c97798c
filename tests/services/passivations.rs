//! Random load on entities that flush in their hook `stopping`, while idle timeouts, stops, moves and a drain passivate them.
//!
//! The model: each call succeeds, its effect is flushed once, and the hooks stay within their limit.

use std::{
    path::PathBuf,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use actinic::{cluster::Cluster, prelude::*, RuntimeBuilder};
use serde::{Deserialize, Serialize};

use crate::{append, folder_url, lines, model::seeds, processes::PATIENCE, wait_until};

const CALLERS: u64 = 3;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Flushed {
    visits: u64,
    /// The largest number of hooks that have run at once in a process.
    hooks_max: u64,
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Archive(Flushed);

#[remote]
impl Archive {
    fn new(_seed: u64) -> Self {
        Self(Flushed::default())
    }

    fn add(&mut self, visits: u64, hooks: u64) -> Flushed {
        self.0 = Flushed { visits: self.0.visits + visits, hooks_max: self.0.hooks_max.max(hooks) };
        self.0
    }
}

#[remote(entity, idle_timeout = Duration::from_millis(200))]
struct Shopper {
    seed: u64,
    visits: u64,
}

#[remote]
impl Shopper {
    fn new(key: (u64, u64)) -> Self {
        Self { seed: key.0, visits: 0 }
    }

    fn visit(&mut self) {
        self.visits += 1;
    }

    #[remote(inline)]
    fn visit_inline(&mut self) {
        self.visit();
    }

    fn visit_after(&mut self, _event: ()) {
        self.visit();
    }

    #[hook]
    fn stopping(&mut self) {
        static RUNNING: AtomicU64 = AtomicU64::new(0);
        let hooks = RUNNING.fetch_add(1, Ordering::Relaxed) + 1;
        let archive = Archive::of(self.seed);
        let flushed = match self.visits % 2 {
            0 => archive.add(self.visits, hooks).get().map(drop),
            _ => archive.tell().add(self.visits, hooks).get(),
        };
        RUNNING.fetch_sub(1, Ordering::Relaxed);
        if flushed.is_err() {
            // A call that has timed out may still take effect, and would hide the failure.
            archive.tell().add(0, u64::MAX);
        }
    }
}

/// Calls and stops a few entities until `is_over`. A handle serves several calls, so some meet the end of their activation.
fn call_randomly(seed: u64, mut random: fastrand::Rng, is_over: &AtomicBool) -> u64 {
    let mut visits = 0;
    while visits < 300 || !is_over.load(Ordering::Relaxed) {
        let shopper = Shopper::of((seed, random.u64(..8)));
        if random.u8(..4) == 0 {
            shopper.stop();
        }
        for _ in 0..random.u8(..20) {
            let call = match random.u8(..16) {
                0 => shopper.visit_after(actinic::put(()).unwrap()),
                1..8 => shopper.visit_inline(),
                _ => shopper.visit(),
            };
            call.get().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            visits += 1;
        }
    }
    visits
}

/// One round with so many entities. `meanwhile` runs under the load.
fn run(builder: &RuntimeBuilder, (seed, count): (u64, u64), hooks_max: u64, meanwhile: impl FnOnce()) {
    let rt = builder.clone().init().unwrap();
    let mut random = fastrand::Rng::with_seed(seed);
    let shoppers: Vec<_> = (0..count).map(|number| Shopper::of((seed, number))).collect();
    let visit_all = || rt.get(shoppers.iter().map(ShopperHandle::visit).collect::<Vec<_>>()).unwrap().len() as u64;
    let is_over = AtomicBool::new(false);
    let mut visits = visit_all();
    std::thread::scope(|threads| {
        let spawn = |_| {
            let rt = &rt;
            let random = random.fork();
            let is_over = &is_over;
            threads.spawn(move || {
                let _entered = rt.enter();
                call_randomly(seed, random, is_over)
            })
        };
        let callers: Vec<_> = (0..CALLERS).map(spawn).collect();
        let over = crate::faults::Raise(&is_over);
        meanwhile();
        drop(over);
        visits += callers.into_iter().map(|caller| caller.join().unwrap()).sum::<u64>();
    });
    visits += visit_all();
    let read = || Archive::of(seed).add(0, 0).get().unwrap();
    match seed % 3 {
        0 => wait_until("the idle entities have flushed", || read().visits >= visits),
        1 => drop(rt.get(shoppers.iter().map(|shopper| shopper.stop()).collect::<Vec<_>>()).unwrap()),
        _ => {}
    }
    assert!(rt.drain(PATIENCE), "seed {seed}");
    let _rt = builder.clone().init().unwrap();
    let flushed = read();
    // Each thread that passivates can exceed the limit by one.
    assert!(
        flushed.visits == visits && flushed.hooks_max <= hooks_max + CALLERS + 2,
        "seed {seed}, {visits}: {flushed:?}"
    );
}

// Guarantee: Each process runs about 512 `stopping` hooks of entities at once for idle timeouts, as many for `stop`, and as many for
// moves and drains. Each limit is at most a sixth of `worker_threads_max`. A `stop` by a hook has no limit. One by a task or actor for
// which the hook waits has, so that wait can time out.
// Also tested by `passivations_and_moves_under_load_agree_with_the_model`, `the_stop_by_a_hook_passes_the_limit_of_hooks`.
#[test]
fn passivations_under_load_agree_with_the_model() {
    let folder = tempfile::tempdir().unwrap();
    let builder = Runtime::builder().num_cpus(2).worker_threads_max(32).storage(folder_url(folder.path()));
    // Without task events, inline calls are lazy.
    let with_events = |seed| builder.clone().task_events(if seed % 2 == 0 { 0 } else { 10_000 });
    for seed in seeds(9) {
        run(&with_events(seed), (seed, 300), 3 * (32 / 6), || {});
    }
}

#[test]
fn passivations_and_moves_under_load_agree_with_the_model() {
    let mut cluster = Cluster::local(1).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let builder = Runtime::builder().address(cluster.address()).storage(folder_url(folder.path()));
    for seed in seeds(3) {
        cluster.add_node(&[("CPU", 1.0)]).unwrap();
        let last = cluster.nodes().last_mut().unwrap();
        run(&builder, (seed, 3_000), 3 * 512, || last.drain(PATIENCE).unwrap());
    }
}

#[remote]
fn nothing() {}

/// Its hook waits for the stop of the next one.
#[remote(entity)]
struct Domino(u64);

#[remote]
impl Domino {
    fn new(number: u64) -> Self {
        Self(number)
    }

    fn stand(&self) {}

    fn stand_after(&self, _event: ()) {}

    #[hook]
    fn stopping(&mut self) {
        if let Some(next) = self.0.checked_sub(1).map(Domino::of) {
            // The stop finds every other one busy.
            self.0.is_multiple_of(2).then(|| next.stand_after(nothing.remote()));
            next.stop().get().unwrap();
        }
    }
}

#[test]
fn the_stop_by_a_hook_passes_the_limit_of_hooks() {
    let rt = Runtime::builder().num_cpus(2).worker_threads_max(16).storage("control-store").init().unwrap();
    rt.get((0..9).map(|number| Domino::of(number).stand()).collect::<Vec<_>>()).unwrap();
    // A hook would give up after ten seconds.
    rt.get_timeout(Domino::of(8).stop(), Duration::from_secs(9)).unwrap();
}

/// Its call runs while the file of its key exists.
#[remote(entity)]
struct Upload(PathBuf);

#[remote]
impl Upload {
    fn new(key: (PathBuf, u64)) -> Self {
        Self(key.0)
    }

    fn run(&mut self) {
        append(&self.0, "begun");
        wait_until("the file is removed", || !self.0.exists());
    }
}

#[test]
fn a_drain_of_a_node_reports_its_busy_entities() {
    let mut cluster = Cluster::local(2).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let rt = crate::on_cluster(&cluster);
    let uploads: Vec<_> = (0..24).map(|number| Upload::of((file.path().to_owned(), number)).run()).collect();
    wait_until("all have begun", || lines(file.path()).len() == uploads.len());
    let mut drain = || cluster.nodes()[1].drain(Duration::from_secs(1)).unwrap_err().to_string();
    wait_until("they are reported", || drain().contains("the entities of 'job"));
    drop(file);
    rt.get(uploads).unwrap();
    cluster.nodes()[1].drain(PATIENCE).unwrap();
}

#[test]
fn entities_leave_an_autoscaled_node_idle() {
    let mut cluster = Cluster::local(1).unwrap();
    cluster.add_node_with_labels(&[("CPU", 1.0)], &[("actinic/instance", "one")]).unwrap();
    let rt = crate::on_cluster(&cluster);
    rt.get((0..24).map(|number| LongPoll::of(number).ping()).collect::<Vec<_>>()).unwrap();
    let (nodes, _) = rt.state().demand().unwrap();
    let autoscaled = nodes.iter().find(|node| node.spec.labels.contains_key("actinic/instance")).unwrap();
    assert!(!autoscaled.is_busy);
}

/// Keeps its replies.
#[remote(entity)]
struct LongPoll(Vec<Reply<()>>);

#[remote]
impl LongPoll {
    fn new(_number: u64) -> Self {
        Self(Vec::new())
    }

    fn wait(&mut self, reply: Reply<()>) {
        self.0.push(reply);
    }

    fn ping(&self) {}
}

// Guarantee: A drain hands its entities over to another job of the namespace, also if that starts during the drain.
#[test]
fn a_job_that_starts_during_a_drain_takes_over() {
    let cluster = Cluster::local(1).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let old = crate::on_cluster(&cluster);
    let _upload = Upload::of((file.path().to_owned(), 0)).run();
    wait_until("it has begun", || !lines(file.path()).is_empty());
    let draining = old.clone();
    let drain = std::thread::spawn(move || draining.drain(PATIENCE));
    wait_until("the drain has begun", || old.is_draining());
    let new = crate::on_cluster(&cluster);
    let _entered = new.enter();
    let ping_all = || new.get((0..64).map(|number| LongPoll::of(number).ping()).collect::<Vec<_>>()).unwrap();
    // These calls keep the old host busy until its partitions move.
    let _polls: Vec<_> = (0..64).map(|number| LongPoll::of(number).wait()).collect();
    ping_all();
    drop(file);
    assert!(drain.join().unwrap());
    ping_all();
}
