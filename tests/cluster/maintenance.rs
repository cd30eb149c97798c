//! The control store stays in the folders, and outlasts stops, stalls and failed starts.

use crate::control_tables::Tables;
use std::{fs, net::TcpListener, process::Stdio, time::Duration};

use actinic::cluster::{LocalNode, NodeBuilder};

use crate::{
    cli::machine::{Machine, Running},
    control::{has_replicas, status},
    processes::{connect, has_ended, here, holds, is_paused, let_go, signal, wait_until, PATIENCE},
    restart::{count, create_tally, driver},
};

fn joining(other: &LocalNode) -> NodeBuilder {
    NodeBuilder::join(&other.card.address).token(&other.card.token).resource("CPU", 1.0)
}

fn voters(node: &LocalNode) -> Vec<String> {
    status(&node.card.address).gcs.shards.concat().into_iter().map(|(address, _)| address).collect()
}

#[test]
fn a_head_with_a_folder_restarts_without_its_plain_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let builder = NodeBuilder::head().gcs_folder(folder.path());
    let head = builder.clone().spawn().unwrap();
    let plain = [(); 2].map(|()| joining(&head).spawn().unwrap());
    let rt = driver(&head.card.address);
    create_tally(&rt);
    assert_eq!(count(&rt), 1);
    assert_eq!(voters(&plain[1]), [head.card.address.as_str()]);
    for mut node in plain.into_iter().chain([head]) {
        node.kill().unwrap();
    }
    drop(rt);
    assert_eq!(count(&driver(&builder.spawn().unwrap().card.address)), 2);
}

#[test]
fn the_control_store_moves_to_a_folder_that_joins_later() {
    let folder = tempfile::tempdir().unwrap();
    let head = NodeBuilder::head().spawn().unwrap();
    let plain = [(); 2].map(|()| joining(&head).spawn().unwrap());
    wait_until("the plain nodes vote", || has_replicas(&head.card.address, 3));
    connect(&head.card.address).kv_put("kept", "row", true).unwrap();
    let builder = joining(&head).gcs_folder(folder.path());
    let late = builder.clone().spawn().unwrap();
    wait_until("only the folder votes", || voters(&head) == [late.card.address.as_str()]);
    for mut node in plain.into_iter().chain([head, late]) {
        node.kill().unwrap();
    }
    let late = builder.spawn().unwrap();
    assert_eq!(connect(&late.card.address).kv_get("kept").unwrap().unwrap().as_ref(), b"row");
}

// Guarantee on a cluster: A node without a folder hands its replica on before it stops.
#[test]
fn nodes_without_folders_hand_the_control_store_on() {
    let mut oldest = NodeBuilder::head().spawn().unwrap();
    connect(&oldest.card.address).kv_put("kept", "row", true).unwrap();
    for _ in 0..3 {
        let next = joining(&oldest).spawn().unwrap();
        oldest.stop();
        oldest = next;
    }
    assert_eq!(connect(&oldest.card.address).kv_get("kept").unwrap().unwrap().as_ref(), b"row");
}

// Guarantee on a cluster: If the control store stalls, work waits and resumes. A node ends after `--gcs-wait`, in which a pause of the
// node itself does not count.
// Also tested by `an_outage_of_the_whole_network_only_delays_work`, `a_node_ends_after_its_wait_for_the_control_store`,
// `a_paused_node_has_time_to_renew_its_lease`.
#[test]
fn work_waits_while_the_head_is_paused_beyond_the_lease() {
    let head = NodeBuilder::head().resource("CPU", 0.0).spawn().unwrap();
    let second = joining(&head).spawn().unwrap();
    let rt = connect(&second.card.address);
    let folder = tempfile::tempdir().unwrap();
    let held = holds.options().max_retries(0).remote(folder.path().to_owned());
    wait_until("it runs", || !here(folder.path()).is_empty());
    let worker = here(folder.path()).pop_first().unwrap();
    signal("-STOP", head.pid());
    wait_until("the worker is paused", || is_paused(worker));
    assert!(!status(&second.card.address).gcs.has_majority());
    // The request is repeated for ten seconds, so the lease has long expired afterwards.
    assert!(rt.kv_get("any").is_err());
    signal("-CONT", head.pid());
    let_go(folder.path());
    assert_eq!(rt.get_timeout(held, PATIENCE).unwrap(), worker);
    assert!(rt.list_nodes().unwrap().iter().all(|node| node.is_alive()));
}

#[test]
fn a_node_ends_after_its_wait_for_the_control_store() {
    let mut head = NodeBuilder::head().spawn().unwrap();
    let second = joining(&head).lease(Duration::from_secs(4)).gcs_wait(Duration::from_secs(4)).spawn().unwrap();
    head.kill().unwrap();
    wait_until("it ends", || has_ended(second.pid()));
    let refused = NodeBuilder::head().lease(Duration::from_secs(1)).spawn().unwrap_err();
    assert!(refused.to_string().contains("--lease cannot be 1s"), "{refused}");
}

// Guarantee on a cluster: A node that was declared dead ends its workers when it learns that. A node of `actinic start` then joins
// again.
// Also tested by `a_node_paused_for_too_long_ends_itself_and_its_workers`.
#[test]
fn a_node_that_was_declared_dead_joins_again() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 0");
    let second = machine.start(&format!("--join {} --num-cpus 1 --lease 4", head.address));
    signal("-STOP", second.pid);
    wait_until("it is declared dead", || !machine.run("status").text.contains(&second.address));
    signal("-CONT", second.pid);
    wait_until("its successor runs", || machine.run("status").text.contains(&second.address));
    assert!(!machine.run("status").text.contains(&second.name) && !has_ended(second.pid));
    crate::cli::machine::output_of(machine.driver("sum", &head.address)).succeeds_with(&["the sum is 5050"]);
}

#[test]
fn a_head_with_a_new_disk_joins_and_a_lost_majority_shows() {
    let machine = Machine::new();
    let folder = |name: &str| format!("--gcs-folder {}", machine.path(name).display());
    let first = machine.start(&format!("--head --join 127.0.0.1:1 {}", folder("a")));
    let second = machine.start(&format!("--join {} {}", first.address, folder("b")));
    let third = machine.start(&format!("--join {} {} --dashboard 127.0.0.1:0", first.address, folder("c")));
    let shows = |words: &str| machine.run("status").text.contains(words);
    let is_whole = || machine.run("status --check").succeeded;
    wait_until("all vote", is_whole);
    signal("-KILL", first.pid);
    wait_until("its loss shows", || has_ended(first.pid) && shows("2 of 3 replicas"));
    machine.run("status --ready").succeeds_with(&[]);
    let all = [&first, &second, &third].map(|node| node.address.as_str()).join(",");
    let first = machine.start(&format!("--head --join {all} --listen {} {}", first.address, folder("new")));
    wait_until("it replaces its old replica", is_whole);
    assert!(!shows("2 of 3") && !shows("other clusters") && shows("it is in folders"));

    let url = third.said.split_whitespace().find(|word| word.starts_with("http://")).unwrap().replace(';', "/healthz");
    let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).http_status_as_error(false).build().into();
    let health = || agent.get(&url).call().unwrap().status();
    assert_eq!(health(), 200);
    for node in [first.pid, second.pid] {
        signal("-KILL", node);
    }
    wait_until("the status is true", || shows("1 of 3 replicas") && shows("no majority") && health() == 503);
    machine.run("status --ready").fails_with(PATIENCE, &["has no majority"]);
    machine.run("status --json").succeeds_with(&["\"has_majority\":false"]);
    machine.run("stop").succeeds_with(&["all nodes have ended"]);
    wait_until("its process has ended", || machine.processes().is_empty());
    let alone =
        Running(machine.actinic(&format!("start --block {}", folder("c"))).stderr(Stdio::null()).spawn().unwrap());
    wait_until("the wait shows", || shows("waits for a majority"));
    machine.run("stop").fails_with(PATIENCE, &[&format!("`kill {}`", alone.0.id())]);
}

#[test]
fn the_check_fails_for_a_drained_voter_and_a_missing_folder() {
    let machine = Machine::new();
    let head = machine.start(&format!("--head --gcs-folder {}", machine.path("gcs").display()));
    let plain = [(); 2].map(|()| machine.start(&format!("--join {}", head.address)));
    signal("-KILL", plain[0].pid);
    let check = || machine.run("status --check");
    wait_until("a lost plain node is no lost replica", || has_ended(plain[0].pid) && check().succeeded);
    machine.run(&format!("drain {} --timeout 1", head.name)).fails_with(PATIENCE, &["The drain goes on"]);
    wait_until("the drain shows", || check().text.contains("is being drained"));
    fs::rename(machine.path("gcs"), machine.path("gone")).unwrap();
    check().fails_with(PATIENCE, &["--gcs-folder of node", "is gone"]);
}

#[test]
fn the_check_fails_without_the_run_directory() {
    let machine = Machine::new();
    let head = machine.start("--head --gcs-replicas 1");
    let check = || machine.run(&format!("status --check --address {}", head.address));
    let mut remote = machine.actinic(&format!("status --check --address {}", head.address));
    remote.env("ACTINIC_TOKEN", machine.token());
    wait_until("the check passes", || check().succeeded);
    fs::rename(machine.run_folder(), machine.path("gone")).unwrap();
    let checked = remote.output().unwrap();
    signal("-KILL", head.pid);
    assert_eq!(checked.status.code(), Some(3), "{checked:?}");
    assert!(String::from_utf8_lossy(&checked.stderr).contains("run directory"), "{checked:?}");
}

#[test]
fn a_head_starts_although_its_advertised_address_leads_nowhere() {
    let machine = Machine::new();
    let busy = TcpListener::bind("127.0.0.1:0").unwrap();
    let words =
        format!("--head --tls --token secret --advertise 127.0.0.1:1 --gcs-folder {}", machine.path("gcs").display());
    let failed = machine.run(&format!("start {words} --dashboard {}", busy.local_addr().unwrap()));
    failed.fails_with(PATIENCE, &["cannot serve the dashboard"]);
    machine.start(&words);
    let token = machine.token();
    machine.run("stop").succeeds_with(&["all nodes have ended"]);
    wait_until("its process has ended", || machine.processes().is_empty());
    // The folder alone has all that a restart needs.
    fs::rename(machine.path("gcs"), machine.path("moved")).unwrap();
    machine.start(&format!("--gcs-folder {}", machine.path("moved").display()));
    assert!(machine.token() == token && token.starts_with("secret.sha256-"));
}
