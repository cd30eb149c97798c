//! The commands that inspect and steer a cluster.

use std::{
    io::{BufRead, BufReader},
    process::Stdio,
};

use actinic::prelude::*;
use serde_json::Value;

use crate::{
    machine::{output_of, Machine, Running, PROGRAM},
    processes::wait_until,
    program::{known, square},
};

/// Not a test: the code of the drivers below.
#[test]
fn a_driver() {
    let Ok(program) = std::env::var(PROGRAM) else { return };
    let rt = Runtime::builder().log_to_driver(false).init().unwrap();
    if program == "known" {
        let _known = known(&rt);
        println!("the state is known");
        loop {
            std::thread::park();
        }
    }
    println!("the square is {}", rt.get(square.remote(7)).unwrap());
    if program == "abandons" {
        drop(never_ends.remote());
        return;
    }
    assert_eq!(program, "succeeds");
}

#[remote]
fn never_ends() {
    loop {
        std::thread::park();
    }
}

#[test]
fn run_fails_if_its_program_abandons_a_task() {
    let machine = Machine::new();
    let output = with_driver(&machine, "run", "abandons").output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && text.contains("has failed: the program has waited"), "{output:?}");
}

fn with_driver(machine: &Machine, words: &str, program: &str) -> std::process::Command {
    let mut command = machine.actinic(words);
    command.arg("--").arg(std::env::current_exe().unwrap()).args(["--exact", "cli::a_driver", "--nocapture"]);
    command.env(PROGRAM, program);
    command
}

fn json(machine: &Machine, words: &str) -> Value {
    let output = machine.actinic(&format!("{words} --format json")).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

fn code(machine: &Machine, words: &str) -> i32 {
    machine.actinic(words).output().unwrap().status.code().unwrap()
}

#[test]
fn a_submitted_job_is_inspected_and_ended() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 2 --gcs-replicas 1");
    let mut following = Running(machine.actinic("logs -f --filter text~clerk").stdout(Stdio::piped()).spawn().unwrap());
    output_of(with_driver(&machine, "job submit --no-wait", "known")).succeeds_with(&["s1"]);
    wait_until("the program is ready", || machine.run("job logs s1").text.contains("the state is known"));
    assert!(BufReader::new(following.0.stdout.take().unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap()
        .ends_with("the clerk is here"));

    let first = |words: &str| json(&machine, &format!("list {words}"))["rows"][0].clone();
    let waiting = first("tasks -F state=waiting")["id"].clone();
    let actor = first("actors");
    let waiting = &waiting.as_str().unwrap()[..8];
    let clerk = &actor["id"].as_str().unwrap()[..8];
    let worker = actor["worker"].as_str().unwrap();
    for (words, expected) in [
        ("list tasks --filter state=failed".to_owned(), "on purpose <img"),
        ("list nodes --format yaml".to_owned(), "is_head: true"),
        ("list tasks --limit 5 --sort -duration_us".to_owned(), "5 of 24 rows"),
        (format!("get actor {clerk}"), "max_pending_calls  10"),
        (format!("explain {waiting}"), "waits for its argument"),
        (format!("stack {worker}"), "stall"),
        (format!("logs --actor {clerk}"), "the clerk is here"),
        ("logs --job 1".to_owned(), "(reports worker="),
        ("summary tasks".to_owned(), "square"),
        ("summary actors".to_owned(), "ALIVE"),
        ("summary objects".to_owned(), "2.0 MiB"),
        ("memory".to_owned(), "put at tests/state/program.rs"),
        ("top".to_owned(), "2 run, 6 wait, 14 finished"),
        ("timeline -".to_owned(), "traceEvents"),
        ("job list".to_owned(), "RUNNING"),
    ] {
        let said = machine.run(&words);
        said.succeeds_with(&[expected]);
        assert!(!said.text.contains('\x1b'), "{said:?}");
    }
    let checks = [
        "status --check",
        "list tasks -F state=failed --expect none",
        "list tasks -F nme=1",
        "list cows",
        "get task ffffffff",
        "kill task ffffffff --force",
    ];
    assert_eq!(checks.map(|words| code(&machine, words)), [0, 3, 1, 2, 1, 1]);

    machine.run(&format!("kill actor {clerk}")).succeeds_with(&[]);
    machine.run(&format!("kill task {waiting}")).succeeds_with(&[]);
    wait_until("both have ended", || first("actors")["state"] == "DEAD" && first("jobs")["cancelled"] == 1);
    machine.run("kill job 1").succeeds_with(&[]);
    wait_until("the driver has ended", || json(&machine, "job status s1")["exit_code"] == 143);
    assert_eq!(first("jobs")["state"], "STOPPED");
    assert_eq!(first("tasks -F name=sleeps")["detail"], "its job has ended");

    let second = machine.start(&format!("--join {}", head.address));
    wait_until("it has joined", || json(&machine, "list nodes -F state=alive")["total"] == 2);
    machine.run(&format!("stop --node {}", second.name)).succeeds_with(&[]);
    wait_until("it has left", || first("nodes -F state=dead")["detail"] == "it has left the cluster");
    assert!(!machine.run("summary tasks").text.contains("lost nodes"));
    crate::processes::signal("-KILL", machine.start(&format!("--join {}", head.address)).pid);
    wait_until("the list names its gap", || machine.run("list tasks").text.contains("tasks of lost nodes are missing"));
    machine.run("stop").succeeds_with(&[]);
    assert!(machine.run("list tasks").text.contains("`--history` reads"));
    machine.run("list tasks --history -F state=failed").succeeds_with(&["on purpose"]);
    machine.run("logs --history").succeeds_with(&["the clerk is here"]);
}

#[test]
fn run_and_submit_exit_with_the_status_of_their_program() {
    let machine = Machine::new();
    output_of(with_driver(&machine, "run --nodes 2", "succeeds")).succeeds_with(&["the square is 49"]);
    assert_eq!(json(&machine, "summary tasks --history")[0]["finished"], 1);
    assert_eq!(with_driver(&machine, "run", "fails").output().unwrap().status.code(), Some(101));
    wait_until("the cluster has ended", || machine.processes().is_empty());
    machine.start("--head");
    assert_eq!(with_driver(&machine, "job submit", "fails").output().unwrap().status.code(), Some(101));
    assert_eq!(code(&machine, "job status s1"), 3);
    assert!(machine.run("job submit -- /no/such/program").text.contains("cannot start /no/such/program"));
    machine.run("job submit --no-wait -- sleep 1000").succeeds_with(&["s2"]);
    machine.run("job stop s2").succeeds_with(&["STOPPED"]);
    for (id, stop, state) in [("s3", "job stop s3", "STOPPED"), ("s4", "stop", "LOST")] {
        output_of(with_driver(&machine, "job submit --no-wait", "known")).succeeds_with(&[id]);
        wait_until("the program is ready", || {
            machine.run(&format!("job logs {id}")).text.contains("the state is known")
        });
        machine.run(stop).succeeds_with(&[]);
        let source = if stop == "stop" { "--history" } else { "" };
        assert_eq!(json(&machine, &format!("list jobs {source}"))["rows"][0]["state"], state);
    }
    assert_eq!(json(&machine, "list jobs --history -F id=2")["rows"][0]["cancelled"], 8);
}

#[test]
fn a_stop_gives_the_children_of_a_shell_time_to_end() {
    let machine = Machine::new();
    machine.start("--head");
    let child = "trap 'sleep 0.5; echo saved; exit' TERM; echo ready; while true; do sleep 0.1; done";
    let mut submit = machine.actinic("job submit --no-wait");
    submit.args(["--", "sh", "-c", "sh -c \"$0\"; true", child]);
    output_of(submit).succeeds_with(&["s1"]);
    wait_until("the child is ready", || machine.run("job logs s1").text.contains("ready"));
    machine.run("job stop s1").succeeds_with(&["STOPPED"]);
    machine.run("job logs s1").succeeds_with(&["saved"]);
}

#[test]
fn with_several_clusters_each_command_names_its_own() {
    let machine = Machine::new();
    let one = machine.start("--head");
    let other = machine.start("--head --dashboard 127.0.0.1:0");
    assert!(machine.run("list nodes").text.contains("several clusters run here"));
    machine
        .run(&format!("list nodes --cluster {}", one.name))
        .succeeds_with(&[&format!("cluster {} at {}", one.name, one.address)]);
    machine.run(&format!("dashboard --address {}", other.address)).succeeds_with(&["/#login=code.full."]);
    machine.run(&format!("stop --cluster {}", other.name)).succeeds_with(&["all nodes have ended"]);
    machine.run("list nodes").succeeds_with(&[&one.name]);
    machine.run("completions bash").succeeds_with(&["placement-groups"]);
    machine.run("man").succeeds_with(&[".TH actinic"]);
}
