//! Finds leaks of a program: tasks, actors, resources, CPUs, threads, files and shared memory.

use crate::control_tables::Tables;
use std::{
    fs,
    sync::{
        atomic::{AtomicU64, Ordering},
        Condvar, Mutex,
    },
    time::{Duration, Instant},
};

use actinic::{cluster::ClusterStatus, prelude::*};

use crate::model::Machine;

/// The time limit for releasing everything, in milliseconds.
static PATIENCE_MS: AtomicU64 = AtomicU64::new(5_000);

pub(crate) fn set_patience(patience_ms: u64) {
    PATIENCE_MS.store(patience_ms, Ordering::SeqCst);
}

fn patience() -> Duration {
    Duration::from_millis(PATIENCE_MS.load(Ordering::SeqCst))
}

/// The number of allocated bytes.
pub(crate) fn bytes() -> usize {
    let stats = crate::ALLOCATOR.stats();
    stats.bytes_allocated.wrapping_sub(stats.bytes_deallocated)
}

/// Waits until `look` finds no leak.
pub(crate) fn nothing(look: impl FnMut() -> Option<String>) -> Result<(), String> {
    nothing_within(patience(), look)
}

/// As [`nothing`], with a third of the time.
pub(crate) fn nothing_soon(look: impl FnMut() -> Option<String>) -> Result<(), String> {
    nothing_within(patience() / 3, look)
}

fn nothing_within(patience: Duration, mut look: impl FnMut() -> Option<String>) -> Result<(), String> {
    let until = Instant::now() + patience;
    loop {
        match look() {
            None => return Ok(()),
            Some(left) if Instant::now() > until => return Err(left),
            Some(_) => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}

static MEETING: Mutex<u32> = Mutex::new(0);
static MET: Condvar = Condvar::new();

/// Ends when `all` of these tasks run at the same time.
#[remote]
fn meet(all: u32) -> bool {
    let mut here = MEETING.lock().expect("no panic under this lock");
    *here += 1;
    MET.notify_all();
    let waited = MET.wait_timeout_while(here, patience(), |here| *here < all);
    let met = waited.expect("no panic under this lock").1.timed_out();
    !met
}

/// The status of each node of the cluster.
fn statuses(rt: &Runtime) -> impl Iterator<Item = ClusterStatus> + use<> {
    use actinic::cluster::Caller;
    use actinic_actors::{core_worker::connect::ask, protocol::run_dir::find};
    let members: Vec<_> = rt.list_nodes().unwrap_or_default().into_iter().map(|node| node.spec.address).collect();
    let nodes = find().into_iter().flatten().filter(move |node| members.contains(&node.card.address));
    nodes.filter_map(|node| ask(&node, Caller::Status).ok())
}

pub(crate) fn demands_and_leases(rt: &Runtime) -> String {
    let lines = statuses(rt).flat_map(|status| [status.waiting, status.leases].concat());
    lines.map(|line| format!("; {line}")).collect()
}

/// The tasks of all processes that may hold resources.
pub(crate) fn unfinished_tasks(rt: &Runtime) -> String {
    let workers = rt.state().list::<actinic::state::WorkerRow>(&actinic::state::StateQuery::default());
    let workers = workers.into_iter().flat_map(|page| page.rows).filter(|worker| worker.state != "IDLE");
    workers.map(|worker| format!("; {} is {} with {:?}", worker.id, worker.state, worker.running)).collect()
}

/// The actors without a death in the control store.
fn living_actors(rt: &Runtime) -> Option<String> {
    let actors = rt.list_actors().unwrap_or_default();
    let mut living = actors.iter().filter(|actor| actor.death.is_none());
    let first = living.next()?;
    let others = living.count();
    Some(format!("{} ({:?}) and {others} other actors in the control store", first.spec.class_name, first.state))
}

/// The memory of the cluster's object stores that is in use.
fn stored_bytes(rt: &Runtime) -> Option<String> {
    let bytes: u64 = statuses(rt).map(|status| status.objects.used_bytes).sum();
    (bytes > 0).then(|| format!("{bytes} bytes in the object stores"))
}

/// Describes what remains in an idle runtime.
pub(crate) fn of_runtime(rt: &Runtime, machine: Machine) -> Result<(), String> {
    nothing(|| {
        let tasks = rt.graph().tasks;
        let first = tasks.first()?;
        Some(format!("{} tasks, the first: {} ({})", tasks.len(), first.name, first.state))
    })?;
    nothing(|| (rt.actor_count() > 0).then(|| format!("{} actors", rt.actor_count())))?;
    // The graph lacks the tasks of workers. On a busy machine, a chain that one of them has abandoned runs for many seconds.
    nothing_within(3 * patience(), || {
        let free = rt.available_resources();
        let all = rt.cluster_resources();
        (free != all).then(|| format!("resources: {free} of {all} are free"))
    })
    .map_err(|left| left + &demands_and_leases(rt) + &unfinished_tasks(rt))?;
    if let Machine::Cluster(_) = machine {
        // A thread of an actor's `Drop` that takes the actor's name waits ten seconds for that `Drop`.
        nothing_within(3 * patience(), || living_actors(rt))?;
        nothing(|| stored_bytes(rt))?;
    }
    if let Machine::Embedded(cpus) = machine {
        *MEETING.lock().expect("no panic under this lock") = 0;
        let all: Vec<_> = (0..cpus).map(|_| meet.remote(cpus)).collect();
        let (ready, _) = rt.wait(&all, all.len(), patience() * 2).map_err(|error| error.to_string())?;
        let met = ready.iter().filter(|met| matches!(met.try_get(), Some(Ok(true)))).count();
        if met < all.len() {
            return Err(format!("of {cpus} CPUs only {met} run tasks"));
        }
    }
    Ok(())
}

/// The prefix of messages about leaks of the process.
pub(crate) const PROCESS: &str = "the process has ";

/// The threads, files and shared memory of this process.
#[derive(Debug)]
pub(crate) struct Process {
    threads: usize,
    files: Vec<String>,
    shared: usize,
}

fn entries(folder: &str) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten()
}

impl Process {
    pub(crate) fn now() -> Self {
        let mine = format!("-{}-", std::process::id());
        let target = |entry: fs::DirEntry| Some(fs::read_link(entry.path()).ok()?.display().to_string());
        Self {
            threads: entries("/proc/self/task").count(),
            files: entries("/proc/self/fd").filter_map(target).collect(),
            shared: entries("/dev/shm").filter(|entry| entry.file_name().to_string_lossy().contains(&mine)).count(),
        }
    }

    /// Describes what was added since `self`.
    pub(crate) fn compare(&self) -> Result<(), String> {
        nothing(|| {
            let now = Self::now();
            let new: Vec<_> = now.files.iter().filter(|file| !self.files.contains(file)).collect();
            let threads = self.threads;
            let files = self.files.len();
            let shared = self.shared;
            let more = now.threads > threads || now.files.len() > files || now.shared > shared;
            more.then(|| {
                let Self { threads: threads_now, files: files_now, shared: shared_now } = &now;
                let files_now = files_now.len();
                format!(
                    "{PROCESS}{threads_now} threads after {threads}, {files_now} files after {files} ({new:?}), \
                     {shared_now} segments after {shared}"
                )
            })
        })
    }
}
