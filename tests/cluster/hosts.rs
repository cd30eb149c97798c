//! Tests of clusters on several hosts with failing links. Each node is in a network namespace with its own address.
//!
//! If namespaces are not permitted, each test is skipped and prints its name.
#![cfg(target_os = "linux")]

mod chaos;
mod delay;
pub(crate) mod disk;
pub(crate) mod network;
mod sessions;

use crate::control_tables::Tables;
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use actinic::{
    cluster::{LocalNode, NodeBuilder},
    prelude::*,
};

use crate::processes::{has_ended, here, holds, is_paused, let_go, node_settings, parent_of, wait_until};
use network::{passed_over, Network};

#[remote]
fn add(a: i64, b: i64) -> i64 {
    a + b
}

#[remote]
fn ones(n: usize) -> Tensor<f64> {
    Tensor::from_vec([n], vec![1.0; n]).unwrap()
}

#[remote]
fn length(x: Tensor<f64>) -> usize {
    x.as_slice().len()
}

/// A cluster with one node on each host. The head is on the first host.
struct Hosts {
    nodes: Vec<LocalNode>,
    network: Network,
}

impl Hosts {
    /// Each node has one CPU and a resource with the name of its host. `delay` applies to every connection between two
    /// nodes, in each direction.
    fn start(test: &str, hosts: u8, delay: Option<Duration>) -> Option<Self> {
        let network = match Network::make(hosts) {
            Ok(network) => network,
            Err(why) => {
                passed_over(test, &why);
                return None;
            }
        };
        let mut nodes: Vec<LocalNode> = Vec::new();
        for host in 1..=hosts {
            nodes.push(start_node(&network, host, nodes.first(), delay));
        }
        Some(Self { nodes, network })
    }

    /// From now on, connections between hosts are possible only to the nodes' own ports.
    ///
    /// # Errors
    /// If this machine does not support that.
    fn wall(&self) -> Result<(), String> {
        let port = |node: &LocalNode| node.card.address.rsplit_once(':').unwrap().1.parse().unwrap();
        self.network.wall(&self.nodes.iter().map(port).collect::<Vec<u16>>())
    }

    /// Runs a driver on a host, once every node has a worker for it.
    fn drive<T: Send>(&self, host: u8, program: impl FnOnce(&Runtime) -> T + Send) -> T {
        let address = self.nodes[usize::from(host) - 1].card.address.clone();
        let nodes = self.nodes.len() as u8;
        self.network.at(host, move || {
            let rt = Runtime::builder().address(address).init().unwrap();
            let everywhere: Vec<_> = (1..=nodes).map(|host| at(host, 1)).collect();
            rt.get(&everywhere).unwrap();
            program(&rt)
        })
    }
}

fn start_node(network: &Network, host: u8, head: Option<&LocalNode>, delay: Option<Duration>) -> LocalNode {
    start_node_in(network, host, head, delay, None)
}

/// Starts a node of a cluster with three replicas of the control store, if it has a folder.
fn start_node_in(
    network: &Network,
    host: u8,
    head: Option<&LocalNode>,
    delay: Option<Duration>,
    folder: Option<PathBuf>,
) -> LocalNode {
    let ip = network.address(host);
    let (listen, advertise) = match delay {
        None => (format!("{ip}:0"), None),
        Some(delay) => {
            let far = format!("{ip}:7000");
            let near = format!("{ip}:7001");
            network.at(host, || delay::forward(&far, &near, delay));
            (near, Some(far))
        }
    };
    let (join, token) = head.map(|head| (head.card.address.as_str(), head.card.token.as_str())).unzip();
    let mut settings = node_settings(join, token);
    settings.listen = listen.parse().unwrap();
    settings.advertise = advertise;
    settings.apart = true;
    settings.resources.insert(format!("host{host}"), 10.0);
    if folder.is_some() {
        settings.gcs_folder = folder;
        settings.cluster.gcs_replicas = 3;
    }
    network.at(host, || NodeBuilder::from(settings).spawn()).unwrap()
}

impl Drop for Hosts {
    fn drop(&mut self) {
        // An isolated node cannot end properly. The head ends last.
        while let Some(node) = self.nodes.pop() {
            drop(node);
        }
    }
}

/// A counter.
#[remote]
struct Counter {
    value: i64,
}

#[remote]
impl Counter {
    fn new() -> Self {
        Self { value: 0 }
    }

    fn add(&mut self, n: i64) -> i64 {
        self.value += n;
        self.value
    }
}

/// A task that only this host can run.
fn at(host: u8, n: i64) -> ObjectRef<i64> {
    add.options().resource(&format!("host{host}"), 1.0).remote(n, 1)
}

// Guarantee on a cluster: A disconnected node pauses its workers before it is declared dead.
// Also tested by `an_isolated_node_pauses_before_its_lease_expires`.
#[test]
fn an_isolated_host_ends_its_node_and_its_tasks_move() {
    let test = "an_isolated_host_ends_its_node_and_its_tasks_move";
    let Some(hosts) = Hosts::start(test, 3, None) else { return };
    let folder = tempfile::tempdir().unwrap();
    let cut = hosts.nodes[2].pid();
    let network = &hosts.network;
    let folder = folder.path();
    hosts.drive(1, |rt| {
        let tasks: Vec<_> = (0..6).map(|_| holds.remote(folder.to_owned())).collect();
        wait_until("all hosts work", || here(folder).len() >= 3);
        let lost: Vec<u32> = here(folder).into_iter().filter(|worker| parent_of(*worker) == cut).collect();
        assert_eq!(lost.len(), 1);
        let since = Instant::now();
        network.set_link(3, false);
        wait_until("its node pauses its worker", || is_paused(lost[0]));
        let paused_after = since.elapsed();
        let dead = || rt.list_nodes().unwrap().iter().filter(|node| !node.is_alive()).count() == 1;
        wait_until("it is declared dead", dead);
        let dead_after = since.elapsed();
        println!("isolated: it paused after {paused_after:.1?}, and was declared dead after {dead_after:.1?}");
        assert!(paused_after < dead_after, "it paused before other nodes could replace it");
        let_go(folder);
        let ran_at = rt.get(&tasks).unwrap();
        assert!(ran_at.iter().all(|worker| !lost.contains(worker)), "{ran_at:?} and {lost:?}");
        network.set_link(3, true);
        wait_until("its node ends itself and its worker", || has_ended(cut) && has_ended(lost[0]));
        assert_eq!(rt.get(&at(2, 1)).unwrap(), 2);
    });
}

// Guarantee on a cluster: Lost packets, low bandwidth and high latency between hosts delay tasks, but no task is lost.
// Also tested by `a_slow_link_loses_no_node`, `a_link_with_high_latency_works`.
#[test]
fn all_tasks_end_despite_packet_loss() {
    let test = "all_tasks_end_despite_packet_loss";
    let Some(hosts) = Hosts::start(test, 3, None) else { return };
    hosts.drive(1, |rt| {
        if let Err(why) = hosts.network.lose(5) {
            return passed_over(test, &why);
        }
        let tasks: Vec<_> = (0..300_i64).map(|n| at((n % 3) as u8 + 1, n)).collect();
        assert_eq!(rt.get(&tasks).unwrap(), (1..=300).collect::<Vec<i64>>());
        // Passes an object between two hosts without the driver's host, and makes ordered calls.
        let large = ones.options().resource("host2", 1.0).remote(500_000);
        let counter = Counter::options().resource("host3", 1.0).remote();
        let calls: Vec<_> = (0..100).map(|_| counter.add(1)).collect();
        assert_eq!(rt.get(&length.options().resource("host3", 1.0).remote(&large)).unwrap(), 500_000);
        assert_eq!(rt.get(&calls).unwrap(), (1..=100).collect::<Vec<i64>>());
        assert!(rt.list_nodes().unwrap().iter().all(|node| node.is_alive()));
    });
}

#[test]
fn a_slow_link_loses_no_node() {
    let test = "a_slow_link_loses_no_node";
    let Some(hosts) = Hosts::start(test, 2, None) else { return };
    hosts.drive(1, |rt| {
        // Host 1 receives the packets of host 2.
        if let Err(why) = hosts.network.narrow(1, 20) {
            return passed_over(test, &why);
        }
        let since = Instant::now();
        let large = ones.options().resource("host2", 1.0).remote(1_000_000);
        assert_eq!(rt.get(&large).unwrap().as_slice().len(), 1_000_000);
        let took = since.elapsed();
        println!("8 MB over 20 Mbit/s took {took:.1?}");
        assert!(took > Duration::from_secs(2), "the link was not slow: {took:?}");
        assert_eq!(rt.get(&at(2, 1)).unwrap(), 2);
        assert!(rt.list_nodes().unwrap().iter().all(|node| node.is_alive()));
    });
}

#[test]
fn a_link_with_high_latency_works() {
    let delay = Duration::from_millis(60);
    let Some(hosts) = Hosts::start("a_link_with_high_latency_works", 2, Some(delay)) else { return };
    hosts.drive(1, |rt| {
        let since = Instant::now();
        assert_eq!(rt.get(&at(2, 1)).unwrap(), 2);
        let took = since.elapsed();
        assert!(took >= 2 * delay, "a round trip takes twice the delay: {took:?}");
        let tasks: Vec<_> = (0..200_i64).map(|n| at((n % 2) as u8 + 1, n)).collect();
        assert_eq!(rt.get(&tasks).unwrap(), (1..=200).collect::<Vec<i64>>());
    });
}

// Guarantee on a cluster: If a firewall opens only the nodes' ports, the nodes relay tasks and calls. If a firewall drops a connection,
// no task and no actor is lost.
// Also tested by `a_connection_dropped_by_a_firewall_loses_no_task_and_no_actor`, `an_ended_process_is_not_reported_as_lost`,
// `a_new_connection_replaces_a_lost_one_at_once`, `connections_closed_by_the_peer_are_lost_and_others_stay`.
#[test]
fn tasks_and_calls_are_relayed_if_only_node_ports_are_open() {
    let test = "tasks_and_calls_are_relayed_if_only_node_ports_are_open";
    let Some(hosts) = Hosts::start(test, 2, None) else { return };
    if let Err(why) = hosts.wall() {
        return passed_over(test, &why);
    }
    hosts.drive(1, |rt| {
        let tasks: Vec<_> = (0..200_i64).map(|n| at(2, n)).collect();
        assert_eq!(rt.get(&tasks).unwrap(), (1..=200).collect::<Vec<i64>>());
        let since = Instant::now();
        let counter = Counter::options().resource("host2", 1.0).remote();
        let calls: Vec<_> = (0..100).map(|_| counter.add(1)).collect();
        assert_eq!(rt.get(&calls).unwrap(), (1..=100).collect::<Vec<i64>>());
        let took = since.elapsed();
        assert!(took < Duration::from_millis(1_900), "the unreachable addresses are remembered: {took:?}");
    });
}

// Guarantee on a cluster: If two processes cannot connect again, their nodes relay the rest of their session.
#[test]
fn a_connection_dropped_by_a_firewall_loses_no_task_and_no_actor() {
    let test = "a_connection_dropped_by_a_firewall_loses_no_task_and_no_actor";
    let Some(hosts) = Hosts::start(test, 2, None) else { return };
    hosts.drive(1, |rt| {
        let counter = Counter::options().resource("host2", 1.0).remote();
        assert_eq!(rt.get(&counter.add(1)).unwrap(), 1);
        assert_eq!(rt.get(&at(2, 1)).unwrap(), 2);
        if let Err(why) = hosts.wall() {
            return passed_over(test, &why);
        }
        let since = Instant::now();
        let tasks: Vec<_> = (0..100_i64).map(|n| at(2, n)).collect();
        let calls: Vec<_> = (0..10).map(|_| counter.add(1)).collect();
        assert_eq!(rt.get(&tasks).unwrap(), (1..=100).collect::<Vec<i64>>());
        assert_eq!(rt.get(&calls).unwrap(), (2..=11).collect::<Vec<i64>>(), "each call runs once and in order");
        println!("a connection was dropped: its tasks and calls ended after {:.1?}", since.elapsed());
        assert!(rt.list_nodes().unwrap().iter().all(|node| node.is_alive()));
    });
}
