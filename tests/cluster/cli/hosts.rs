//! Tests of nodes on several hosts that are started with a join address only. Each host is a network namespace.
//!
//! If namespaces are not permitted, each test is skipped and prints its name.

use std::time::Instant;

use super::*;
use crate::hosts::network::{passed_over, Network};

/// Longer than a node may be disconnected before it is checked.
const CHECKED_AFTER: Duration = Duration::from_secs(5);

fn network(test: &str) -> Option<Network> {
    Network::make(2).map_err(|why| passed_over(test, &why)).ok()
}

// Guarantee: A node and its workers advertise an address that other nodes can reach. By default, it is the node's address on the route
// to the node that it joins. It is never 0.0.0.0, and never loopback in a cluster of several hosts.
// Also tested by `a_node_that_others_cannot_reach_is_refused_over_loopback`, `the_default_address_is_that_of_the_route_to_the_cluster`,
// `a_loopback_node_joins_no_cluster_of_other_hosts`, `a_wildcard_listener_advertises_the_node_s_own_address`,
// `an_invalid_advertised_address_is_refused`.
#[test]
fn a_node_started_with_a_join_address_only_is_reachable() {
    let test = "a_node_started_with_a_join_address_only_is_reachable";
    let Some(network) = network(test) else { return };
    let first = Machine::new();
    let second = Machine::new();
    // A wildcard address cannot be advertised.
    let words = "--head --listen 0.0.0.0:0 --num-cpus 1 --gcs-replicas 1 --label zone=a";
    let head = network.at(1, || first.start(words));
    assert!(head.address.starts_with(&format!("{}:", network.address(1))), "{head:?}");
    assert!(head.said.contains(&format!("actinic start --join {}", head.address)), "{head:?}");
    assert!(!head.said.contains(&first.token()[..20]), "the output is no terminal: {head:?}");
    let join = |words: &str| {
        let mut command = second.actinic(&format!("start --join {} --num-cpus 1 --label zone=b {words}", head.address));
        command.env("ACTINIC_TOKEN", first.token());
        network.at(2, || output_of(command))
    };
    let near = join("--listen 127.0.0.1:0");
    near.fails_with(CHECKED_AFTER, &["only this machine can reach", &head.address, "leave `--listen` out"]);
    let joined = join("");
    assert!(joined.succeeded, "{joined:?}");
    let node = machine::Node::of(&joined.text);
    assert!(node.address.starts_with(&format!("{}:", network.address(2))), "{node:?}");
    let both = format!("they ran at [{}, {}]", head.pid, node.pid);
    let ran = |machine: &Machine, host: u8, at: &str| {
        network.at(host, || output_of(machine.driver("where a b", at))).succeeds_with(&[&both]);
    };
    wait_until("each lists the other", || network.at(1, || first.run("status").text.contains(&node.address)));
    let since = Instant::now();
    while since.elapsed() < CHECKED_AFTER {
        network.at(1, || first.run("status")).succeeds_with(&[&head.address, &node.address]);
        ran(&first, 1, &head.address);
        ran(&second, 2, &head.address);
    }
    // The endpoints of workers are reachable, too.
    let endpoints = network.at(1, || output_of(first.driver("addresses", &head.address)));
    endpoints.succeeds_with(&[&format!("addresses: [{}]", network.address(1))]);
    network.at(2, || second.run("stop")).succeeds_with(&["all nodes have ended"]);
    network.at(1, || first.run("stop")).succeeds_with(&["all nodes have ended"]);
}

#[test]
fn a_node_that_others_cannot_reach_is_refused_over_loopback() {
    let test = "a_node_that_others_cannot_reach_is_refused_over_loopback";
    let Some(network) = network(test) else { return };
    let machine = Machine::new();
    let beside = Machine::new();
    network.at(1, || {
        let head = machine.start("--head --listen 0.0.0.0:0 --num-cpus 1 --gcs-replicas 1");
        let (_, port) = head.address.rsplit_once(':').unwrap();
        let mut join = beside.actinic(&format!("start --join 127.0.0.1:{port} --num-cpus 1"));
        join.env("ACTINIC_TOKEN", machine.token());
        let refused = output_of(join);
        refused.fails_with(CHECKED_AFTER, &["only this machine can reach", &head.address, "join by that address"]);
        beside.is_empty_soon(&BTreeSet::new());
    });
}

#[test]
fn joining_an_unreachable_cluster_fails_soon() {
    let Some(network) = network("joining_an_unreachable_cluster_fails_soon") else { return };
    let machine = Machine::new();
    let hole = format!("{}:7000", network.address(99));
    let joined = network
        .at(1, || machine.run(&format!("start --join {hole} --join-wait 1 --token any.sha256-{}", "0".repeat(64))));
    println!("an unreachable address was abandoned after {:.1?}", joined.took);
    joined.fails_with(Duration::from_secs(30), &[&hole]);
    machine.is_empty_soon(&BTreeSet::new());
}
