//! The ways to run a graph. A time includes the submission of all tasks, but not the start of the system.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    sync::{
        atomic::{AtomicUsize, Ordering::AcqRel},
        RwLock,
    },
};

use actinic::{cluster::Cluster, prelude::*, Bytes};
use actinic_bench_harness::{cluster::connect, peers::with_local_ray, timing::timed};

use crate::{
    graph::{result_of, work, Graph},
    Outcome,
};

/// After this pause, a graph must lease its own workers instead of inheriting the workers of the previous graph.
const LEASES_END: Duration = Duration::from_millis(300);

/// The time and the result of one run.
pub(crate) type Timed = (Duration, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Runner {
    Embedded,
    Workers,
    TwoNodes,
    Rayon,
    Mpi,
    Ray,
    Dask,
}

impl Runner {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Embedded => "embedded",
            Self::Workers => "workers",
            Self::TwoNodes => "two nodes",
            Self::Rayon => "rayon",
            Self::Mpi => "OpenMPI",
            Self::Ray => "Ray",
            Self::Dask => "Dask",
        }
    }

    pub(crate) fn needs_peers(self) -> bool {
        matches!(self, Self::Mpi | Self::Ray | Self::Dask)
    }

    /// The shortest task length to measure. With shorter tasks, a run would take minutes, at an efficiency of a few percent.
    pub(crate) fn length_us_min(self) -> f64 {
        match self {
            Self::Ray | Self::Dask => 1_000.0,
            Self::Workers | Self::TwoNodes => 10.0,
            _ => 0.0,
        }
    }

    /// Starts the system, runs the graphs one after another, and stops the system.
    pub(crate) fn run(self, graphs: &[&Graph], cpus: usize, peers: &Path) -> Outcome<Vec<Timed>> {
        match self {
            Self::Embedded => {
                let rt = Runtime::builder().num_cpus(cpus as u32).init()?;
                in_runtime(&rt, graphs, Duration::ZERO)
            }
            Self::Workers | Self::TwoNodes => {
                let nodes = if self == Self::Workers { 1 } else { 2 };
                let resources: &[_] = &[("CPU", (cpus / nodes) as f64)];
                let cluster = Cluster::builder().start(&vec![resources; nodes])?;
                let rt = connect(&cluster)?;
                in_runtime(&rt, graphs, LEASES_END)
            }
            Self::Rayon => {
                let pool = rayon::ThreadPoolBuilder::new().num_threads(cpus).build()?;
                let mut runs = Vec::new();
                for graph in graphs {
                    let run = timed(|| Ok(pool.install(|| with_rayon(graph))))?;
                    runs.push(run);
                }
                Ok(runs)
            }
            Self::Mpi => {
                let mut command = Command::new("mpirun");
                command.args(["--allow-run-as-root", "--use-hwthread-cpus", "--mca", "btl", "self,vader", "-n"]);
                in_program(command.arg(cpus.to_string()).arg(peers.join("ranks")), graphs)
            }
            Self::Ray | Self::Dask => {
                let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("peers/futures.py");
                let mut command = with_local_ray(peers, &script);
                command.env("KERNEL", peers.join("kernel.so"));
                in_program(command.arg(self.name()).arg(cpus.to_string()), graphs)
            }
        }
    }
}

/// Sleeps for `pause` before each new graph, but not between repetitions of the same graph.
fn in_runtime(rt: &Runtime, graphs: &[&Graph], pause: Duration) -> Outcome<Vec<Timed>> {
    let mut runs: Vec<Outcome<Timed>> = Vec::new();
    for repeated in graphs.chunk_by(|one, other| std::ptr::eq(*one, *other)) {
        std::thread::sleep(pause);
        for graph in repeated {
            runs.push(timed(|| as_tasks(rt, graph)));
        }
    }
    runs.into_iter().collect()
}

pub(crate) fn on_one_thread(graph: &Graph) -> Outcome<Timed> {
    timed(|| {
        let unread = graph.fold::<Vec<u8>>(|number, task, inputs| work(number, task.rounds, graph.bytes, inputs));
        Ok(result_of(unread))
    })
}

#[remote]
fn vertex(number: usize, rounds: u64, bytes: usize, inputs: Vec<Bytes>) -> Bytes {
    work(number, rounds, bytes, inputs.iter()).into()
}

fn as_tasks(rt: &Runtime, graph: &Graph) -> Outcome<u64> {
    let unread = graph.fold::<ObjectRef<Bytes>>(|number, task, inputs| {
        vertex.remote(number, task.rounds, graph.bytes, inputs.cloned().collect::<Vec<_>>())
    });
    let outputs = rt.get(unread)?;
    Ok(result_of(outputs))
}

/// Rayon has no dependencies between tasks, so each task counts its missing inputs and its remaining readers.
struct Counted {
    missing_inputs: AtomicUsize,
    remaining_readers: AtomicUsize,
    output: RwLock<Vec<u8>>,
}

fn with_rayon(graph: &Graph) -> u64 {
    const NO_PANIC: &str = "invariant: no task panics";
    struct Input<'a>(std::sync::RwLockReadGuard<'a, Vec<u8>>);
    impl AsRef<[u8]> for Input<'_> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    fn spawn<'a>(scope: &rayon::Scope<'a>, graph: &'a Graph, states: &'a [Counted], number: usize) {
        scope.spawn(move |scope| {
            let task = &graph.tasks[number];
            let inputs = task.inputs.iter().map(|input| Input(states[*input].output.read().expect(NO_PANIC)));
            let output = work(number, task.rounds, graph.bytes, inputs);
            *states[number].output.write().expect(NO_PANIC) = output;
            for &input in &task.inputs {
                let was_last_reader = states[input].remaining_readers.fetch_sub(1, AcqRel) == 1;
                if was_last_reader {
                    *states[input].output.write().expect(NO_PANIC) = Vec::new();
                }
            }
            for &reader in &task.readers {
                let was_last_input = states[reader].missing_inputs.fetch_sub(1, AcqRel) == 1;
                if was_last_input {
                    spawn(scope, graph, states, reader);
                }
            }
        });
    }
    let states: Vec<Counted> = graph
        .tasks
        .iter()
        .map(|task| Counted {
            missing_inputs: task.inputs.len().into(),
            remaining_readers: task.readers.len().into(),
            output: RwLock::default(),
        })
        .collect();
    let sources = (0..states.len()).filter(|number| graph.tasks[*number].inputs.is_empty());
    rayon::scope(|scope| {
        for number in sources {
            spawn(scope, graph, &states, number);
        }
    });
    result_of(states.into_iter().map(|task| task.output.into_inner().expect(NO_PANIC)))
}

/// Runs the graphs in another program. It gets them as files, and prints the seconds and the result of each.
fn in_program(command: &mut Command, graphs: &[&Graph]) -> Outcome<Vec<Timed>> {
    let folder = tempfile::tempdir()?;
    for (number, graph) in graphs.iter().enumerate() {
        let file = folder.path().join(number.to_string());
        fs::write(&file, graph.text())?;
        command.arg(file);
    }
    let output = command.stderr(Stdio::inherit()).output()?;
    let printed = String::from_utf8(output.stdout)?;
    let runs: Vec<Timed> = printed.lines().filter_map(parse_run).collect();
    if runs.len() != graphs.len() {
        return Err(
            format!("{} has run {} of {} graphs", command.get_program().display(), runs.len(), graphs.len()).into()
        );
    }
    Ok(runs)
}

fn parse_run(line: &str) -> Option<Timed> {
    let (seconds, result) = line.split_once(' ')?;
    let seconds = seconds.parse().ok()?;
    let result = result.parse().ok()?;
    let time = Duration::try_from_secs_f64(seconds).ok()?;
    Some((time, result))
}
