//! Tests of signals to nodes: a background node has its own session, and a foreground node ends with its command.

use std::{
    io::{BufRead, BufReader},
    os::unix::process::CommandExt,
};

use actinic::cluster::NodeSettings;
use actinic_actors::node::worker_pool::{Role, ROLE};

use super::machine::Node;
use super::*;

/// The session of a process.
fn session_of(pid: u32) -> u32 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    // The name in brackets may contain spaces.
    stat.rsplit_once(')').unwrap().1.split_whitespace().nth(3).unwrap().parse().unwrap()
}

// Guarantee: A started node has its own session. In the foreground it shuts down on SIGINT and SIGTERM.
// Also tested by `a_foreground_node_shuts_down_cleanly_on_any_signal`.
#[test]
fn an_interrupt_of_a_start_script_does_not_reach_its_node() {
    let machine = Machine::new();
    let start = format!("{} start --head --num-cpus 1 --gcs-replicas 1; exec sleep 600", env!("CARGO_BIN_EXE_actinic"));
    // If this test runs in the background of a script, interrupts are ignored, and children inherit that.
    let mut script = machine.program("env");
    script.args(["--default-signal=INT", "sh", "-c", &start]).process_group(0).stdout(Stdio::piped());
    let mut script = Running(script.spawn().unwrap());
    let mut said = String::new();
    BufReader::new(script.0.stdout.take().unwrap()).read_line(&mut said).unwrap();
    let node = Node::of(&said);
    assert_eq!(session_of(node.pid), node.pid, "it leads its own session");
    assert_ne!(session_of(script.0.id()), node.pid);
    // Signals the whole process group, like a terminal.
    let group = format!("-{}", script.0.id());
    assert!(Command::new("kill").args(["-INT", "--", &group]).status().unwrap().success());
    script.0.wait().unwrap();
    machine.run("status").succeeds_with(&[&node.name]);
    output_of(machine.driver("sum", &node.address)).succeeds_with(&["the sum is 5050"]);
}

#[test]
fn a_node_ends_in_order_if_its_start_was_interrupted() {
    let machine = Machine::new();
    let settings = NodeSettings { attached: false, ..processes::node_settings(None, None) };
    let role = Role::Node { settings: Box::new(settings), log: None };
    let mut node = machine.program(env!("CARGO_BIN_EXE_actinic"));
    node.env(ROLE, serde_json::to_string(&role).unwrap()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut node = Running(node.spawn().unwrap());
    // As if `actinic start` had been killed.
    drop(node.0.stdout.take());
    let ended = node.0.wait().unwrap();
    assert!(ended.success(), "{ended}");
    machine.is_empty_soon(&BTreeSet::from([node.0.id()]));
}

#[test]
fn a_foreground_node_shuts_down_cleanly_on_any_signal() {
    let machine = Machine::new();
    for end in ["-INT", "-TERM", "stop"] {
        let mut node = machine.actinic("start --head --block --num-cpus 1 --gcs-replicas 1");
        node.stdout(Stdio::piped()).stderr(Stdio::null());
        let mut running = Running(node.spawn().unwrap());
        let mut out = BufReader::new(running.0.stdout.take().unwrap());
        let mut said = String::new();
        out.read_line(&mut said).unwrap();
        let node = Node::of(&said);
        assert_eq!(node.pid, running.0.id(), "it is the command itself");
        assert_eq!(session_of(node.pid), session_of(std::process::id()), "signals of the terminal reach it");
        output_of(machine.driver("sum", &node.address)).succeeds_with(&["the sum is 5050"]);
        let all = machine.processes();
        match end {
            "stop" => machine.run("stop").succeeds_with(&["all nodes have ended"]),
            signal => processes::signal(signal, node.pid),
        }
        let ended = running.0.wait().unwrap();
        assert!(ended.success(), "{end}: {ended}");
        machine.is_empty_soon(&all);
    }
}
