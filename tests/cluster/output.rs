//! Tests of worker output: each line appears at the driver with the name of its task or actor, and no line is lost without a notice.
//!
//! The output of a driver is visible only from outside. So each driver is a separate process: this executable, started
//! for a test that does nothing unless the environment names a program.

use std::{
    io::{BufRead, BufReader},
    process::{Command, Output, Stdio},
};

use actinic::{cluster::Cluster, prelude::*};

use crate::processes::{is_paused, signal, wait_until};

/// Names the program that the process runs.
const PROGRAM: &str = "ACTINIC_TEST_PROGRAM";

#[remote]
fn speak(lines: Vec<String>) -> usize {
    for line in &lines {
        println!("{line}");
    }
    lines.len()
}

#[remote]
fn grumble(line: String) {
    eprintln!("{line}");
}

#[remote]
fn mumble() {
    eprint!("no end of line");
}

#[remote]
fn say_nothing() -> u32 {
    std::process::id()
}

#[remote]
fn say_and_abort(line: String) {
    print!("{line}\n{line}, without an end");
    std::io::Write::flush(&mut std::io::stdout()).unwrap();
    std::process::abort()
}

/// So many lines of 10 KB exceed the queue of a node.
const FLOOD_LINES: usize = 8_000;

#[remote]
fn flood_while_paused(driver: u32) {
    signal("-STOP", driver);
    wait_until("the driver is paused", || is_paused(driver));
    let line = "x".repeat(10_000);
    for _ in 0..FLOOD_LINES {
        eprintln!("{line}");
    }
    signal("-CONT", driver);
}

#[remote]
struct Parrot;

#[remote]
impl Parrot {
    fn new() -> Self {
        println!("hatched");
        Self
    }

    fn repeat(&mut self, line: String) {
        println!("{line}");
    }

    async fn repeat_later(&self, line: String) {
        tokio::task::yield_now().await;
        println!("{line}");
    }
}

/// The output of a driver that runs this program.
fn printed(program: &str) -> String {
    let me = std::env::current_exe().unwrap();
    let run =
        Command::new(me).args(["--exact", "output::a_driver", "--nocapture"]).env(PROGRAM, program).output().unwrap();
    let Output { status, stdout, stderr } = run;
    let stdout = String::from_utf8(stdout).unwrap();
    let stderr = String::from_utf8(stderr).unwrap();
    assert!(status.success(), "{stdout}\n{stderr}");
    // The name shows which of the two it was.
    stdout
        .lines()
        .map(|line| format!("out {line}\n"))
        .chain(stderr.lines().map(|line| format!("err {line}\n")))
        .collect()
}

/// The lines of workers: output stream, label without the worker's id, and text.
fn lines(printed: &str) -> Vec<(&str, &str, &str)> {
    let of = |line| {
        let (output, rest): (&str, &str) = str::split_once(line, ' ')?;
        let (label, text) = rest.strip_prefix('(')?.split_once(") ")?;
        let (name, _worker) = label.split_once("worker=")?;
        Some((output, name.trim_end(), text))
    };
    printed.lines().filter_map(of).collect()
}

/// Not a test: the code of the drivers below. The environment names the program to run; without it nothing happens.
#[test]
fn a_driver() {
    let Ok(program) = std::env::var(PROGRAM) else { return };
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    if program == "print_at_exit" {
        cluster.add_node(&[("CPU", 1.0), ("far", 1.0)]).unwrap();
    }
    let rt = Runtime::builder().address(cluster.address()).log_to_driver(program != "silent").init().unwrap();
    match program.as_str() {
        "functions" | "silent" => functions(&rt),
        "held" => held(&rt),
        "paused" => paused(&rt),
        "actors" => actors(&rt),
        "print_at_exit" => return print_at_exit(&rt),
        "mumble" => return rt.get(mumble.remote()).unwrap(),
        "abort" => drop(rt.get(&say_and_abort.options().max_retries(0).remote("last words".to_owned()))),
        other => panic!("no such program: {other}"),
    }
    // Output arrives before the workers end, and they end with their job.
    let workers = rt.get(&say_nothing.remote()).unwrap();
    assert_ne!(workers, std::process::id());
    drop(rt);
    drop(cluster);
}

/// Very short functions that alternate on one worker.
fn functions(rt: &Runtime) {
    let mut all = Vec::new();
    for turn in 0..200 {
        all.push(speak.remote(vec![format!("speak {turn}"), format!("speak {turn} again")]));
        rt.get(&grumble.remote(format!("grumble {turn}"))).unwrap();
        rt.get(&say_nothing.remote()).unwrap();
    }
    rt.get(&all).unwrap();
}

/// Locks its outputs while it waits for tasks that print. Their classes need separate leases.
fn held(rt: &Runtime) {
    let (out, err) = (std::io::stdout().lock(), std::io::stderr().lock());
    for cpus in [0.5, 0.25, 0.125] {
        let options = || speak.options().num_cpus(cpus);
        let all: Vec<_> = (0..3).map(|turn| options().remote(vec![format!("speak {cpus} {turn}")])).collect();
        assert_eq!(rt.get_timeout(&all, std::time::Duration::from_secs(30)).unwrap(), [1, 1, 1]);
    }
    drop((out, err));
}

/// Is paused during a flood of output. Then it waits for the end of its input.
fn paused(rt: &Runtime) {
    rt.get(flood_while_paused.remote(std::process::id())).unwrap();
    assert_eq!(std::io::stdin().lines().count(), 0);
}

/// Ends right after tasks that print on two nodes.
fn print_at_exit(rt: &Runtime) {
    let lines = |task| vec![format!("speak {task}"); 50];
    let far = || speak.options().resource("far", 0.1);
    rt.get(&[speak.remote(lines(0)), far().remote(lines(1))]).unwrap();
    let all: Vec<_> = (1..20).flat_map(|task| [speak.remote(lines(task)), far().remote(lines(task))]).collect();
    rt.get(&all).unwrap();
}

fn actors(rt: &Runtime) {
    let nameless = Parrot::remote();
    // The actors share a worker, which has one label at a time. So no constructor may run beside a call.
    rt.get(&nameless.repeat("nameless".to_owned())).unwrap();
    let polly = Parrot::options().name("polly").remote();
    rt.get(&polly.repeat("polly".to_owned())).unwrap();
    for turn in 0..50 {
        rt.get(&nameless.repeat(format!("nameless {turn}"))).unwrap();
        rt.get(&polly.repeat(format!("polly {turn}"))).unwrap();
        rt.get(&polly.repeat_later(format!("polly later {turn}"))).unwrap();
    }
}

// Guarantee on a cluster: The driver prints the output of its workers by line, as `(name worker=NODE/NUMBER) line`. The name is that of
// the function or actor that started last in that worker. Output before a crash is not lost, and neither are whole lines that were
// written before the driver exits.
// Also tested by `an_output_line_has_the_class_and_name_of_its_actor`, `output_right_before_an_abort_is_not_lost`,
// `worker_output_is_complete_when_the_driver_exits_at_once`.
#[test]
fn an_output_line_has_the_name_of_its_function() {
    let printed = printed("functions");
    let mut spoken = 0;
    let mut grumbled = 0;
    for (output, name, text) in lines(&printed) {
        let expected = if text.starts_with("speak") { ("out", "speak") } else { ("err", "grumble") };
        assert_eq!((output, name), expected, "{text}\n{printed}");
        *(if name == "speak" { &mut spoken } else { &mut grumbled }) += 1;
    }
    assert_eq!((spoken, grumbled), (400, 200), "{printed}");
}

// Guarantee on a cluster: A driver that does not read its output delays only itself. `log_to_driver(false)` turns worker output off.
// Also tested by `the_forwarding_of_worker_output_can_be_disabled`.
#[test]
fn worker_output_blocks_no_thread_that_locks_stdout() {
    let printed = printed("held");
    assert_eq!(lines(&printed).len(), 9, "{printed}");
}

#[test]
fn the_forwarding_of_worker_output_can_be_disabled() {
    let printed = printed("silent");
    assert_eq!(lines(&printed), [], "{printed}");
}

#[test]
fn worker_output_is_complete_when_the_driver_exits_at_once() {
    for _ in 0..3 {
        let printed = printed("print_at_exit");
        let mut workers: Vec<&str> =
            printed.split("worker=").skip(1).filter_map(|rest| rest.split('/').next()).collect();
        workers.sort_unstable();
        workers.dedup();
        assert_eq!((lines(&printed).len(), workers.len()), (2_000, 2), "{printed}");
    }
}

#[test]
fn the_last_output_of_a_task_needs_no_newline() {
    assert_eq!(lines(&printed("mumble")), [("err", "mumble", "no end of line")]);
}

#[test]
fn an_output_line_has_the_class_and_name_of_its_actor() {
    let printed = printed("actors");
    let mut by_name = std::collections::BTreeMap::new();
    for (_, name, text) in lines(&printed) {
        let expected = if text.starts_with("polly") { "Parrot:polly" } else { name };
        assert_eq!(name, expected, "{text}\n{printed}");
        *by_name.entry(name).or_insert(0) += 1;
    }
    assert_eq!(by_name.into_iter().collect::<Vec<_>>(), [("Parrot", 52), ("Parrot:polly", 102)], "{printed}");
}

#[test]
fn output_right_before_an_abort_is_not_lost() {
    let printed = printed("abort");
    let last: Vec<_> = lines(&printed).into_iter().filter(|(_, _, text)| text.contains("last words")).collect();
    let expected = ["last words", "last words, without an end"].map(|text| ("out", "say_and_abort", text));
    assert_eq!(last, expected, "{printed}");
}

// Guarantee on a cluster: If a driver is too slow for the output of its workers, it prints how many lines were dropped.
#[test]
fn a_paused_driver_states_how_many_lines_it_has_missed() {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "output::a_driver", "--nocapture"]).env(PROGRAM, "paused");
    let mut driver = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut input = driver.stdin.take();
    let (mut printed, mut dropped) = (0, 0);
    for line in BufReader::new(driver.stderr.take().unwrap()).lines() {
        let line = line.unwrap();
        if line.starts_with("(flood_while_paused ") {
            printed += 1;
        } else if let Some((count, _)) = line.split_once(" lines of worker output were dropped") {
            dropped += count.strip_prefix("(actinic) ").unwrap().parse::<usize>().unwrap();
            // The first notice follows all lines that had room. The end of its input lets the driver exit.
            drop(input.take());
        }
    }
    assert!(driver.wait().unwrap().success());
    assert!(dropped > 0 && printed + dropped == FLOOD_LINES, "{printed} lines were printed, and {dropped} dropped");
}
