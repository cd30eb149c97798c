//! Tests of isolation: a task can end only its own process, and each driver's code runs in its own workers.
//!
//! Different drivers are separate processes: this executable or a copy of it, started for a test that does nothing
//! unless the environment names a program.
#![cfg(target_os = "linux")]

use std::{
    collections::BTreeSet,
    fs,
    io::{Read, Write},
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use actinic::{cluster::Cluster, prelude::*, TaskErrorKind};
use actinic_actors::node::input_monitor::InputMonitor;
use rustix::process::{getpid, kill_process, Signal};

use crate::processes::{connect, has_ended, here, hold, holds, let_go, parent_of, report_here, signal, wait_until};

/// Name the program that a driver runs, and its cluster.
const PROGRAM: &str = "ACTINIC_TEST_PROGRAM";

/// The ways in which a task can end its process.
const ENDS: [&str; 4] = ["fault", "overflow", "exit", "kill"];

/// Reports its process, then ends it.
#[remote]
fn end(how: String, folder: PathBuf) -> u64 {
    report_here(&folder);
    match how.as_str() {
        // The first signal restores the default action, which the standard library replaces to report stack overflows.
        // The second one ends the process.
        "fault" => loop {
            kill_process(getpid(), Signal::SEGV).unwrap();
        },
        "overflow" => descend(1),
        "exit" => std::process::exit(7),
        _ => kill_process(getpid(), Signal::KILL).map(|()| 0).unwrap(),
    }
}

/// Recurses without an end.
fn descend(level: u64) -> u64 {
    let here = std::hint::black_box([level; 64]);
    if here[63] == 0 {
        return 0;
    }
    descend(level + 1) + here[0]
}

#[remote]
fn pid() -> u32 {
    std::process::id()
}

/// Waits for another task in another process.
#[remote]
fn waits_for_another() -> u32 {
    actinic::get(&pid.options().scheduling_strategy(SchedulingStrategy::Spread).remote()).unwrap()
}

/// Reports its process, waits for the test, and returns the size of its executable and its node.
#[remote(num_returns = 1)]
fn its_code(folder: PathBuf) -> (u64, u32) {
    hold(&folder);
    (executable_bytes(), parent_of(std::process::id()))
}

fn executable_bytes() -> u64 {
    fs::metadata("/proc/self/exe").unwrap().len()
}

#[remote(num_returns = 1)]
fn surroundings() -> (PathBuf, Vec<Option<String>>) {
    let names = ["ACTINIC_TEST_GIVEN", "ACTINIC_TEST_HAD", "ACTINIC_ADDRESS"];
    (std::env::current_dir().unwrap(), names.map(|name| std::env::var(name).ok()).into())
}

#[remote]
fn reads_its_input() -> usize {
    let mut read = Vec::new();
    std::io::stdin().read_to_end(&mut read).unwrap()
}

/// Reports its process, then computes or sleeps forever.
#[remote]
fn never_ends(folder: PathBuf, computes: bool) -> u32 {
    report_here(&folder);
    loop {
        if !computes {
            std::thread::sleep(Duration::from_secs(3_600));
        }
    }
}

/// Not a test: the code of the drivers below. The environment names the program to run; without it nothing happens.
#[test]
fn a_driver() {
    let Ok(program) = std::env::var(PROGRAM) else { return };
    if program == "hangs" {
        let input = InputMonitor::start(std::io::stdin(), || ()).unwrap();
        input.wait();
        loop {
            std::thread::park();
        }
    }
    if let Some(folder) = program.strip_prefix("cluster ") {
        let cluster = Cluster::with_resources(&[&[("CPU", 2.0)], &[("CPU", 2.0)]]).unwrap();
        let rt = connect(cluster.address());
        let spread = || never_ends.options().scheduling_strategy(SchedulingStrategy::Spread);
        let tasks = [true, false, true, false].map(|computes| spread().remote(PathBuf::from(folder), computes));
        rt.get(&tasks[..]).unwrap();
    }
    let rt = Runtime::builder().env_var("ACTINIC_TEST_GIVEN", "by the driver").init().unwrap();
    match program.split_once(' ').unwrap() {
        ("code", folder) => {
            let spread = || its_code.options().scheduling_strategy(SchedulingStrategy::Spread);
            let tasks = [(); 2].map(|()| spread().remote(PathBuf::from(folder)));
            let found = rt.get(&tasks[..]).unwrap();
            let nodes: BTreeSet<u32> = found.iter().map(|(_, node)| *node).collect();
            assert!(found.iter().all(|(bytes, _)| *bytes == executable_bytes()), "{found:?}");
            println!("{} nodes ran its own {} bytes", nodes.len(), executable_bytes());
        }
        ("surroundings", expected) => {
            let (folder, variables) = rt.get(&surroundings.remote()).unwrap();
            assert_eq!(folder, Path::new(expected).canonicalize().unwrap());
            assert_eq!(variables, [Some("by the driver".to_owned()), None, None]);
            println!("as expected");
        }
        (other, _) => panic!("no such program: {other}"),
    }
}

/// Starts a driver.
fn driver(executable: &Path, program: &str, cluster: &Cluster, change: impl FnOnce(&mut Command)) -> Child {
    let mut command = Command::new(executable);
    command.args(["--exact", "isolation::a_driver", "--nocapture"]).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.env(PROGRAM, program).env("ACTINIC_ADDRESS", cluster.address());
    change(&mut command);
    command.spawn().unwrap()
}

/// The output of a driver.
fn printed(driver: Child) -> String {
    let Output { status, stdout, stderr } = driver.wait_with_output().unwrap();
    let text = [stdout, stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    assert!(status.success(), "{text}");
    text
}

/// The running processes that a node has started.
fn workers_of(node: u32) -> BTreeSet<u32> {
    let all = fs::read_dir("/proc").unwrap().flatten();
    let pids = all.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let is_its = |process: &u32| {
        let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
        status.lines().any(|line| line.strip_prefix("PPid:").is_some_and(|parent| parent.trim() == node.to_string()))
    };
    pids.filter(is_its).filter(|process| !has_ended(*process)).collect()
}

#[test]
fn a_task_that_exits_ends_its_worker_only_and_reports_the_exit() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let beside = holds.remote(folder.path().to_owned());
    wait_until("a task runs beside", || here(folder.path()).len() == 1);
    let other = here(folder.path());
    for how in ENDS {
        let ended = tempfile::tempdir().unwrap();
        let task = end.options().max_retries(0).remote(how.to_owned(), ended.path().to_owned());
        let lost = rt.get_timeout(&task, Duration::from_secs(60)).unwrap_err();
        let expected = match how {
            "fault" => "SIGSEGV",
            "overflow" => "SIG",
            "exit" => "exit status: 7",
            _ => "SIGKILL",
        };
        println!("{how}: {lost}");
        assert!(matches!(lost.kind(), TaskErrorKind::WorkerLost { .. }), "{how}: {lost}");
        assert!(lost.to_string().contains(expected), "{how}: {lost}");
        let worker = here(ended.path());
        assert!(worker.len() == 1 && worker.is_disjoint(&other), "{how}: once, and in a separate worker");
        wait_until("its worker has ended", || worker.iter().all(|worker| has_ended(*worker)));
        assert_ne!(rt.get(&pid.remote()).unwrap(), worker.into_iter().next().unwrap());
    }
    let_go(folder.path());
    assert_eq!(rt.get(&beside).unwrap(), other.into_iter().next().unwrap(), "it was not retried");
}

#[test]
fn a_task_that_exits_is_retried_up_to_its_limit() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    for how in ENDS {
        let folder = tempfile::tempdir().unwrap();
        let task = end.options().max_retries(1).remote(how.to_owned(), folder.path().to_owned());
        rt.get_timeout(&task, Duration::from_secs(60)).unwrap_err();
        assert_eq!(here(folder.path()).len(), 2, "{how}");
    }
}

// Guarantee on a cluster: Drivers with different executables run at the same time, each with its own code.
#[test]
fn drivers_with_different_executables_run_their_own_code() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)], &[("CPU", 2.0)]]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let place = tempfile::tempdir().unwrap();
    let mine = std::env::current_exe().unwrap();
    let copy = place.path().join("another");
    fs::copy(&mine, &copy).unwrap();
    // An executable with another hash and the same behaviour.
    fs::OpenOptions::new().append(true).open(&copy).unwrap().write_all(&[7; 4_321]).unwrap();
    let program = format!("code {}", folder.path().display());
    let drivers = [&mine, &copy].map(|executable| driver(executable, &program, &cluster, |_| {}));
    wait_until("tasks of both run at once", || here(folder.path()).len() == 4);
    let_go(folder.path());
    let bytes = fs::metadata(&mine).unwrap().len();
    for (driver, bytes) in drivers.into_iter().zip([bytes, bytes + 4_321]) {
        let printed = printed(driver);
        assert!(printed.contains(&format!("2 nodes ran its own {bytes} bytes")), "{printed}");
    }
}

// Guarantee on a cluster: Tasks run in the driver's working directory if the node has it, with the driver's variables and an empty
// standard input.
// Also tested by `a_task_that_reads_its_input_finds_its_end_at_once`.
#[test]
fn tasks_have_the_driver_s_directory_and_variables() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let program = format!("surroundings {}", folder.path().display());
    let driver = driver(&std::env::current_exe().unwrap(), &program, &cluster, |command| {
        command.current_dir(folder.path()).env("ACTINIC_TEST_HAD", "by the shell");
    });
    let printed = printed(driver);
    assert!(printed.contains("as expected"), "{printed}");
}

// Guarantee on a cluster: A worker runs its driver's tasks one after another. Idle workers end after 10 s (`idle_worker_timeout`),
// except for those that are kept ready.
#[test]
fn a_worker_is_reused_and_surplus_workers_end() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let node = cluster.pids()[0];
    let first = rt.get(&pid.remote()).unwrap();
    for _ in 0..100 {
        assert_eq!(rt.get(&pid.remote()).unwrap(), first);
    }
    // A task that waits for another worker lends its CPU to that worker.
    let other = rt.get_timeout(&waits_for_another.remote(), Duration::from_secs(60)).unwrap();
    let all = workers_of(node);
    assert!(all.len() > 1 && all.contains(&first) && all.contains(&other), "{first} and {other} of {all:?}");
    // The workers that are started ahead of demand stay.
    wait_until("one is left", || workers_of(node).len() == 1);
    let left = rt.get(&pid.remote()).unwrap();
    assert!(all.contains(&left), "{left} is not one of {all:?}");
    drop(rt);
    wait_until("with its driver the last ends", || workers_of(node).is_empty());
}

#[test]
fn a_task_that_reads_its_input_finds_its_end_at_once() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let read = rt.get_timeout(&reads_its_input.options().max_retries(0).remote(), Duration::from_secs(20));
    assert_eq!(read.unwrap(), 0);
    // The node is not affected either.
    rt.get(&pid.remote()).unwrap();
}

/// Starts a process that outlives the task. Returns the ids of the worker and of that process.
#[remote(num_returns = 1)]
#[allow(clippy::zombie_processes, reason = "the test is about processes that a task leaves behind")]
fn leave_a_child() -> (u32, u32) {
    let child = Command::new("sleep").arg("600").spawn().unwrap();
    (std::process::id(), child.id())
}

// Guarantee: Processes that a task started end with their worker.
#[test]
fn processes_that_tasks_have_started_end_with_their_worker() {
    for ends in ["worker", "driver", "node"] {
        let mut cluster = Cluster::local(1).unwrap();
        let rt = connect(cluster.address());
        let (worker, child) = rt.get(&leave_a_child.remote()).unwrap();
        assert!(!has_ended(child));
        match ends {
            "worker" => signal("-KILL", worker),
            "driver" => drop(rt),
            _ => cluster.nodes()[0].kill().unwrap(),
        }
        wait_until(&format!("the child ends with its {ends}"), || has_ended(child));
    }
}

/// Starts this executable again as an ordinary program. Returns its output.
#[remote]
fn run_this_program_again() -> String {
    assert_eq!(std::env::var_os("ACTINIC_PROCESS"), None);
    let output = Command::new(std::env::current_exe().unwrap()).args(["--list"]).output().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn a_program_that_a_task_starts_is_no_second_worker() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let printed = rt.get(&run_this_program_again.remote()).unwrap();
    assert!(printed.contains("a_program_that_a_task_starts_is_no_second_worker: test"), "{printed}");
}

#[test]
fn a_hanging_process_is_killed_after_its_input_was_closed() {
    let mut process = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "isolation::a_driver", "--nocapture"])
        .env(PROGRAM, "hangs")
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    drop(process.stdin.take());
    let mut ended = None;
    wait_until("it is killed", || {
        ended = process.try_wait().unwrap();
        ended.is_some()
    });
    assert_eq!(ended.unwrap().signal(), Some(9));
}

// Guarantee on a cluster: The nodes of a `Cluster` end within seconds of their driver, however it ends, and their workers with them.
// Also tested by `a_hanging_process_is_killed_after_its_input_was_closed`.
#[test]
fn a_killed_drivers_nodes_end_at_once_with_their_busy_workers() {
    let folder = tempfile::tempdir().unwrap();
    let mut driver = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "isolation::a_driver", "--nocapture"])
        .env(PROGRAM, format!("cluster {}", folder.path().display()))
        .spawn()
        .unwrap();
    wait_until("all workers are busy", || here(folder.path()).len() == 4);
    let workers = here(folder.path());
    let nodes: BTreeSet<u32> = workers.iter().map(|worker| parent_of(*worker)).collect();
    assert_eq!(nodes.len(), 2);
    driver.kill().unwrap();
    driver.wait().unwrap();
    let killed = Instant::now();
    wait_until("all processes have ended", || nodes.union(&workers).all(|process| has_ended(*process)));
    // The nodes have 5 s to end by themselves, and then their workers.
    assert!(killed.elapsed() < Duration::from_secs(30), "{:?}", killed.elapsed());
}

#[remote]
struct Sharer;

#[remote]
impl Sharer {
    fn new() -> Self {
        Self
    }

    fn pid(&self) -> u32 {
        std::process::id()
    }

    fn exit(&self) {
        std::process::exit(1);
    }
}

#[test]
fn an_actor_that_shared_a_lost_process_learns_why() {
    let cluster = Cluster::builder().actor_processes(1).start(&[&[("CPU", 1.0)]]).unwrap();
    let _rt = connect(cluster.address());
    let started = |()| Some(Sharer::remote()).inspect(|actor| _ = crate::result(actor.pid()).unwrap()).unwrap();
    let [alone, bystander, culprit] = [(); 3].map(started);
    crate::result(culprit.exit()).unwrap_err();
    wait_until("its error names the option", || {
        let error = crate::result(bystander.pid()).unwrap_err().to_string();
        error.contains("2 actors shared that process") && error.contains("--actor-processes")
    });
    assert!(crate::result(alone.pid()).is_ok());
}
