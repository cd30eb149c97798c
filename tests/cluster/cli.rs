//! Tests of the `actinic` command: starting, inspecting, using and stopping clusters.
//!
//! Commands and drivers are separate processes. A driver is this executable, started for a test that does nothing
//! unless the environment names a program.
#![cfg(target_os = "linux")]

mod foreground;
mod hosts;
pub(crate) mod machine;
mod refusals;
mod security;

use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use actinic::prelude::*;

use crate::processes::{self, here, hold, holds, let_go, parent_of, wait_until};
use machine::{output_of, Machine, Running, PROGRAM};

#[remote]
fn add(a: i64, b: i64) -> i64 {
    a + b
}

#[remote]
fn node_pid() -> u32 {
    parent_of(std::process::id())
}

/// The addresses at which the worker accepts connections from other nodes.
#[remote(num_returns = 1)]
fn own_addresses() -> Vec<Ipv4Addr> {
    let links = std::fs::read_dir("/proc/self/fd").unwrap().flatten().map(|entry| std::fs::read_link(entry.path()));
    let own: Vec<String> = links.flatten().map(|link| link.to_string_lossy().into_owned()).collect();
    let table = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
    let hosts = table.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let listens = fields[3] == "0A" && own.contains(&format!("socket:[{}]", fields[9]));
        let (host, _) = fields[1].split_once(':').filter(|_| listens)?;
        Some(Ipv4Addr::from(u32::from_str_radix(host, 16).ok()?.to_ne_bytes()))
    });
    hosts.collect()
}

/// Not a test: the code of the drivers below. The environment names the program to run; without it nothing happens. The
/// driver joins the cluster of `ACTINIC_ADDRESS`.
#[test]
fn a_driver() {
    let Ok(program) = std::env::var(PROGRAM) else { return };
    let rt = Runtime::init().unwrap_or_else(|error| panic!("{error}"));
    match program.split_once(' ').unwrap_or((&program, "")) {
        ("sum", _) => {
            let sums: Vec<_> = (0..100).map(|n| add.remote(n, 1)).collect();
            println!("the sum is {}", rt.get(&sums).unwrap().iter().sum::<i64>());
        }
        ("where", selectors) => {
            let on = |zone| node_pid.options().label_selector("zone", zone).remote();
            let nodes: Vec<u32> = selectors.split_whitespace().map(|zone| rt.get(&on(zone)).unwrap()).collect();
            println!("they ran at {nodes:?}");
        }
        ("addresses", _) => println!("addresses: {:?}", rt.get(&own_addresses.remote()).unwrap()),
        ("waits", folder) => {
            let _waits = add.options().resource("unicorn", 1.0).remote(1, 1);
            hold(Path::new(folder));
        }
        ("holds", folder) => {
            let lost = rt.get(&holds.options().max_retries(0).remote(PathBuf::from(folder)));
            println!("it received: {}", lost.unwrap_err());
        }
        ("writes", _) => loop {
            let _ = rt.kv_put("ballast", vec![1; 500_000], true);
            std::thread::sleep(Duration::from_millis(20));
        },
        ("exits", code) => std::process::exit(code.parse().unwrap()),
        ("returns", code) => {
            drop(rt);
            std::process::exit(code.parse().unwrap());
        }
        (other, _) => panic!("no such program: {other}"),
    }
}

// Guarantee: `start`, `status`, `token` and `stop` start nodes, show them with resources and labels, and end them with all their
// processes, folders and shared memory. `stop` succeeds without a node; `status` fails.
// Also tested by `a_stopped_node_ends_its_workers_and_notifies_its_driver`.
#[test]
fn a_cluster_is_started_shown_used_and_stopped() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 2 --resource tpu=3 --label zone=a --gcs-replicas 1");
    assert!(head.address.starts_with("127.0.0.1:"), "{head:?}");
    for advice in ["ACTINIC_ADDRESS=", "actinic start --join", "actinic start --head --listen", "actinic stop"] {
        assert!(head.said.contains(advice), "{advice}: {head:?}");
    }
    let second =
        machine.start(&format!("--join {} --num-cpus 1 --num-gpus 4 --labels zone=b,host=rack-7", head.address));
    let has = |words: &str| machine.run("status").text.contains(words);
    wait_until("the head lists the second", || has(&second.name));
    let status = machine.run("status");
    status.succeeds_with(&[
        &format!("{}*", head.name),
        &head.address,
        "2/2 CPU",
        "3/3 tpu",
        "zone=a",
        "os=linux",
        "arch=",
    ]);
    status.succeeds_with(&[&second.name, &second.address, "1/1 CPU", "4/4 GPU", "zone=b", "host=rack-7"]);
    status.succeeds_with(&["the loss of the head would not be survived"]);
    wait_until("the location of the control store is known", || has("control store: 1 of 1 replicas"));
    let both = [(head.name.as_str(), head.pid), (second.name.as_str(), second.pid)];
    assert_eq!(machine.processes(), both.iter().map(|(_, pid)| *pid).collect());
    // Any node of the cluster can be the address.
    for address in [&head.address, &second.address, "auto"] {
        output_of(machine.driver("sum", address)).succeeds_with(&["the sum is 5050"]);
    }
    let ran = output_of(machine.driver("where a b", &head.address));
    ran.succeeds_with(&[&format!("they ran at [{}, {}]", head.pid, second.pid)]);
    let token = machine.run("token");
    assert!(token.succeeded && token.text.trim().len() >= 64, "{token:?}");
    let all = machine.processes();
    let stopped = machine.run("stop");
    stopped.succeeds_with(&[&head.name, &second.name, "all nodes have ended"]);
    machine.is_empty_soon(&all);
    machine.run("stop").succeeds_with(&["no node runs here"]);
    for words in ["status", "token"] {
        machine.run(words).fails_with(Duration::from_secs(5), &["`actinic start --head` creates a cluster"]);
    }
}

#[test]
fn status_shows_the_replicas_and_the_tolerated_failures() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 1");
    machine.run("status").succeeds_with(&["it takes 3 nodes that live"]);
    let has = |words: &str| machine.run("status").text.contains(words);
    wait_until("there is one replica", || has("control store: 1 of 3 replicas"));
    for _ in 0..2 {
        machine.start(&format!("--join {} --num-cpus 1", head.address));
    }
    wait_until("there are three replicas", || has("control store: 3 of 3 replicas"));
    wait_until("status shows it", || has("the loss of any one node would be survived, but not that of this machine"));
    let all = machine.processes();
    machine.run("stop").succeeds_with(&["all nodes have ended"]);
    machine.is_empty_soon(&all);
}

// Guarantee: `status` shows waiting demands and whether a loss would be survived. It does not show killed nodes.
// Also tested by `status_shows_the_replicas_and_the_tolerated_failures`, `a_killed_node_is_not_listed_and_its_files_are_removed`.
#[test]
fn status_shows_waiting_demands_until_their_driver_ends() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 1 --gcs-replicas 1");
    let folder = machine.path("meeting");
    std::fs::create_dir(&folder).unwrap();
    let mut driver = machine.driver(&format!("waits {}", folder.display()), &head.address);
    let mut driver = Running(driver.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    wait_until("the driver waits", || !here(&folder).is_empty());
    let shows = |words: &[&str]| {
        let status = machine.run("status");
        assert!(status.succeeded, "{status:?}");
        words.iter().all(|word| status.text.contains(word))
    };
    wait_until("status shows the waiting demand", || shows(&["waiting:", "unicorn", "jobs with a driver here"]));
    let_go(&folder);
    assert!(driver.0.wait().unwrap().success());
    wait_until("nothing waits any more", || !shows(&["waiting:"]));
}

#[test]
fn a_stopped_node_ends_its_workers_and_notifies_its_driver() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 1 --gcs-replicas 1");
    let folder = machine.path("meeting");
    std::fs::create_dir(&folder).unwrap();
    let mut driver = machine.driver(&format!("holds {}", folder.display()), &head.address);
    let driver = driver.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    wait_until("its task runs", || !here(&folder).is_empty());
    let worker = here(&folder).pop_first().unwrap();
    assert_eq!(parent_of(worker), head.pid);
    let all: BTreeSet<u32> = machine.processes();
    assert!(all.contains(&worker) && all.contains(&driver.id()), "{all:?}");
    machine.run("stop").succeeds_with(&["all nodes have ended"]);
    let output = driver.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success() && text.contains("it received: "), "{output:?}");
    machine.is_empty_soon(&all);
}

#[test]
fn a_killed_node_is_not_listed_and_its_files_are_removed() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 1 --gcs-replicas 1");
    let all = machine.processes();
    processes::signal("-KILL", head.pid);
    wait_until("it is not listed any more", || machine.run("status").text.contains("no node runs here"));
    // The next start removes its shared memory, at any address.
    let next = machine.start("--head --num-cpus 1 --gcs-replicas 1");
    output_of(machine.driver("sum", &next.address)).succeeds_with(&["the sum is 5050"]);
    let all: BTreeSet<u32> = machine.processes().union(&all).copied().collect();
    machine.run("stop").succeeds_with(&["all nodes have ended"]);
    machine.is_empty_soon(&all);
}

// Guarantee: Commands and drivers report a node that hangs within seconds. A driver then uses another node of its cluster on the same
// machine.
#[test]
fn a_hung_node_is_reported_and_drivers_use_another_one() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 1 --gcs-replicas 1");
    let second = machine.start(&format!("--join {} --num-cpus 1", head.address));
    processes::signal("-STOP", second.pid);
    output_of(machine.driver("sum", &second.address)).succeeds_with(&["the sum is 5050"]);
    processes::signal("-KILL", second.pid);
    processes::signal("-STOP", head.pid);
    machine.run("status").fails_with(Duration::from_secs(60), &["has sent nothing for", "kill -CONT"]);
    processes::signal("-CONT", head.pid);
}

#[test]
fn a_node_is_drained_by_the_beginning_of_its_id() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 1 --gcs-replicas 1");
    let second = machine.start(&format!("--join {} --num-cpus 1", head.address));
    machine.run("drain nowhere").fails_with(processes::PATIENCE, &["has no node 'nowhere'"]);
    let refused = machine.run(&format!("drain {} --timeout 2", head.address));
    refused.fails_with(processes::PATIENCE, &["control store", "--cancel"]);
    machine.run("status").succeeds_with(&["draining: the control store"]);
    machine.run(&format!("drain --cancel {}", head.name)).succeeds_with(&["takes work again"]);
    machine.run(&format!("drain {}", second.name)).succeeds_with(&["has ended"]);
    wait_until("its process ends", || processes::has_ended(second.pid));
}
