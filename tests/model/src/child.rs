//! The child process that runs programs one after another, each with its own runtime, and reports each result.

use std::{
    any::Any,
    io::{BufRead, Write},
    panic::{catch_unwind, AssertUnwindSafe},
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use actinic::{cluster::Cluster, Runtime};
use serde::{Deserialize, Serialize};

use crate::{
    bulk, interpret, leaks,
    model::{foresee, Machine},
    program::{ends_runtime, Burst, Moment, Step},
};

/// The job of a child: a line on its standard input.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) machine: Machine,
    pub(crate) programs: Vec<Vec<Step>>,
    /// The time limit of one program.
    pub(crate) limit_ms: u64,
}

/// The messages of a child: lines on its standard output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Report {
    Begun(usize),
    Right(usize),
    Fault(usize, Fault),
}

/// A fault of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Fault {
    /// The model expects another answer.
    Wrong(String),
    /// The program does not end.
    Hangs(String),
    /// Something remains after the program.
    Leaves(String),
    /// The time grows faster than the size.
    Slow(String),
    /// The process ended.
    Aborts(String),
}

impl Fault {
    /// The shrinker treats faults of one kind as equal.
    pub(crate) fn same_kind(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }
}

/// The resources of an embedded runtime, and of each node of a cluster, in addition to CPUs.
pub(crate) const GPUS: f64 = 2.0;
pub(crate) const LICENCES: f64 = 2.0;
pub(crate) const SEATS: f64 = 2.0;
pub(crate) const MEMORY: f64 = 1e9;

/// The time for the first runtime of a process.
const WARM_UP_MS: u64 = 30_000;

/// The time for the first runtime to release what it has used.
const WARM_UP_PATIENCE_MS: u64 = 200;

/// The additional time for a late watch. A node waits 20 s for the creation of an actor that is not in its tables.
pub(crate) const LATE_WATCH_MS: u64 = 25_000;

fn report(report: &Report) {
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{}", serde_json::to_string(report).unwrap_or_default());
    let _ = out.flush();
}

/// Reads a job from the standard input and runs it.
pub(crate) fn main() {
    let mut line = String::new();
    if std::io::stdin().lock().read_line(&mut line).is_err() {
        return;
    }
    let job: Job = serde_json::from_str(&line).expect("the parent sends a job");
    let cluster = match job.machine {
        Machine::Embedded(_) => None,
        Machine::Cluster(nodes) => {
            let resources = [("CPU", 2.0), ("GPU", GPUS), ("licence", LICENCES), ("seat", SEATS), ("memory", MEMORY)];
            Some(Cluster::with_resources(&vec![&resources[..]; nodes as usize]).expect("a cluster"))
        }
    };
    let address = cluster.as_ref().map(|cluster| cluster.address().to_owned());
    watch(WARM_UP_MS);
    // Permanent allocations of the first use are not leaks, so waiting does not remove them.
    leaks::set_patience(WARM_UP_PATIENCE_MS);
    let large = Step::Odd { out: 1, moment: Moment::Clone, is_large: true, value: 0, steps: std::sync::Arc::default() };
    let _ = one(job.machine, address.as_deref(), &[large]);
    leaks::set_patience(job.limit_ms / 2);
    LIMIT.store(job.limit_ms, Ordering::SeqCst);
    for (at, mut program) in job.programs.into_iter().enumerate() {
        report(&Report::Begun(at));
        AT.store(at as u64, Ordering::SeqCst);
        foresee(&mut program, job.machine);
        let mut found = one(job.machine, address.as_deref(), &program);
        if matches!(&found, Err(Fault::Leaves(text)) if text.starts_with(leaks::PROCESS)) {
            // Allocations that happen once for a process are not leaks: they would appear again otherwise.
            found = one(job.machine, address.as_deref(), &program);
        }
        match found {
            Ok(()) => report(&Report::Right(at)),
            Err(fault) => return report(&Report::Fault(at, fault)),
        }
    }
}

/// The current program and its deadline, in ms since the start of the process.
static AT: AtomicU64 = AtomicU64::new(0);
static UNTIL: AtomicU64 = AtomicU64::new(u64::MAX);
static LIMIT: AtomicU64 = AtomicU64::new(0);

fn since_start_ms() -> u64 {
    static START: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    START.get_or_init(Instant::now).elapsed().as_millis() as u64
}

/// Reports a program that does not end. The parent then kills this process.
fn watch(limit_ms: u64) {
    LIMIT.store(limit_ms, Ordering::SeqCst);
    since_start_ms();
    std::thread::spawn(|| loop {
        std::thread::sleep(Duration::from_millis(20));
        if since_start_ms() > UNTIL.load(Ordering::SeqCst) {
            let text = interpret::what_hangs();
            report(&Report::Fault(AT.load(Ordering::SeqCst) as usize, Fault::Hangs(text)));
            return;
        }
    });
}

fn text_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default()
}

/// Runs one program and checks what remains.
fn one(machine: Machine, address: Option<&str>, program: &[Step]) -> Result<(), Fault> {
    let has_late_watch = program.iter().any(|step| matches!(step, Step::Burst(Burst::LateWatch { .. })));
    let limit_ms = LIMIT.load(Ordering::SeqCst) + if has_late_watch { LATE_WATCH_MS } else { 0 };
    UNTIL.store(since_start_ms() + limit_ms, Ordering::SeqCst);
    let before = leaks::Process::now();
    let builder = match address {
        Some(address) => Runtime::builder().address(address),
        None => Runtime::builder()
            .num_cpus(machine.cpus_of_a_node())
            .num_gpus(GPUS)
            .resource("licence", LICENCES)
            .resource("seat", SEATS)
            .memory(MEMORY as u64)
            .object_store_memory(64 << 20),
    };
    let rt = builder.init().map_err(|error| Fault::Wrong(format!("no runtime: {error}")))?;
    match catch_unwind(AssertUnwindSafe(|| interpret::main_code(program))) {
        Ok(Ok(())) => {}
        Ok(Err(text)) if text.starts_with(bulk::SLOW) => return Err(Fault::Slow(text)),
        Ok(Err(text)) if text.starts_with(bulk::LEFT) => return Err(Fault::Leaves(text)),
        Ok(Err(text)) => return Err(Fault::Wrong(text)),
        Err(panic) => return Err(Fault::Wrong(text_of(&*panic))),
    }
    // The leak checks have their own deadlines and a better message.
    UNTIL.store(since_start_ms() + 6 * LIMIT.load(Ordering::SeqCst), Ordering::SeqCst);
    if !ends_runtime(program) {
        leaks::of_runtime(&rt, machine).map_err(Fault::Leaves)?;
    }
    interpret::runtime_ends();
    rt.shutdown();
    let left = before.compare();
    UNTIL.store(u64::MAX, Ordering::SeqCst);
    if let Some(wrong) = interpret::wrong_answer() {
        return Err(Fault::Wrong(wrong));
    }
    left.map_err(Fault::Leaves)
}
