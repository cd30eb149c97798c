//! Clusters in which only hubs stay connected to all nodes, and connections to the control store on demand.

use crate::control_tables::Tables;
use std::{collections::BTreeSet, fs};

use actinic::{cluster::Cluster, prelude::*};

use crate::{pid, wait_until};

/// The local and the remote address of each established TCP connection of a process.
fn connections(process: u32) -> BTreeSet<(String, String)> {
    let files = fs::read_dir(format!("/proc/{process}/fd")).unwrap().flatten();
    let files: BTreeSet<_> = files.filter_map(|file| fs::read_link(file.path()).ok()).collect();
    let table = fs::read_to_string(format!("/proc/{process}/net/tcp")).unwrap();
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let own =
        rows.filter(|row| row[3] == "01" && files.contains(std::path::Path::new(&format!("socket:[{}]", row[9]))));
    own.map(|row| (row[1].to_owned(), row[2].to_owned())).collect()
}

fn are_connected(one: u32, other: u32) -> bool {
    let of_other = connections(other);
    connections(one).into_iter().any(|(local, remote)| of_other.contains(&(remote, local)))
}

/// Hubs, and then nodes with the resources "a", "b" and "c". The driver is on the node with this index.
fn start(hubs: usize, driver_at: usize) -> (Cluster, Runtime) {
    let builder = Cluster::builder().mesh_nodes_max(0).gcs_replicas(hubs as u32);
    let mut cluster = builder.start(&vec![&[("CPU", 0.0)][..]; hubs]).unwrap();
    for name in ["a", "b", "c"] {
        cluster.add_node_apart(&[("CPU", 1.0), (name, 1.0)]).unwrap();
    }
    let rt = Runtime::builder().address(&cluster.nodes()[driver_at].card.address).init().unwrap();
    (cluster, rt)
}

fn pid_on(node: &str) -> u32 {
    pid.options().resource(node, 1).remote().get().unwrap()
}

#[remote]
struct Resident;

#[remote]
impl Resident {
    fn new() -> Self {
        Self
    }

    fn pid(&self) -> u32 {
        std::process::id()
    }

    fn count_nodes(&self) -> usize {
        Runtime::current().unwrap().list_nodes().unwrap().len()
    }

    fn exit(&self) {
        std::process::exit(1);
    }

    fn ends_other(&self, other: ResidentHandle) -> bool {
        other.pid().get().is_ok() && other.exit().get().is_err()
    }
}

// Guarantee on a cluster: In a large cluster, nodes connect on demand. Loads and losses still reach them.
// Also tested by `loads_and_ends_reach_nodes_without_a_connection`.
#[test]
fn ordinary_nodes_are_connected_only_for_traffic() {
    let (cluster, _rt) = start(1, 1);
    let [hub, a, b, c] = cluster.pids()[..] else { unreachable!() };
    assert!(!are_connected(a, b));
    pid_on("b");
    wait_until("the nodes are connected", || are_connected(a, b));
    wait_until("the idle connection is closed", || !are_connected(a, b));
    pid_on("b");
    assert!(!are_connected(b, c));
    wait_until("the hub is connected", || [a, b, c].iter().all(|node| are_connected(hub, *node)));
}

#[test]
fn the_end_of_a_worker_connects_only_nodes_with_shared_work() {
    let (cluster, rt) = start(1, 1);
    let [_, a, b, c] = cluster.pids()[..] else { unreachable!() };
    pid_on("b");
    let resident = Resident::options().resource("a", 1).remote();
    resident.pid().get().unwrap();
    let group = rt.placement_group(vec![ResourceSet::new().with("b", 1.0)], PlacementStrategy::Pack).unwrap();
    rt.remove_placement_group(&group);
    wait_until("the broadcast has arrived", || are_connected(a, c));
    wait_until("the idle connections are closed", || !are_connected(a, b) && !are_connected(a, c));
    resident.exit().get().unwrap_err();
    wait_until("the end is reported", || are_connected(a, b));
    pid_on("b");
    assert!(!are_connected(a, c));
}

#[test]
fn loads_and_ends_reach_nodes_without_a_connection() {
    let (mut cluster, rt) = start(1, 1);
    let [on_b, on_c] = ["b", "c"].map(|node| Resident::options().resource(node, 1).remote());
    wait_until("the load is known", || rt.available_resources().of("b").is_zero());
    assert!(on_b.ends_other(on_c).get().unwrap());
    cluster.add_node_apart(&[("d", 1.0)]).unwrap();
    wait_until("the node is known", || !rt.cluster_resources().of("d").is_zero());
    cluster.nodes()[4].kill().unwrap();
    wait_until("its loss is known", || rt.available_resources().of("d").is_zero());
}

#[test]
fn all_hubs_can_be_replaced_while_a_worker_is_idle() {
    let (mut cluster, _rt) = start(3, 3);
    let resident = Resident::options().resource("a", 1).remote();
    resident.pid().get().unwrap();
    for hub in 0..3 {
        let lost = cluster.nodes()[hub].card.address.clone();
        cluster.nodes()[hub].kill().unwrap();
        pid_on(["b", "c"][hub % 2]);
        let node = actinic_actors::core_worker::connect::node_of(&cluster.nodes()[3].card.address).unwrap();
        wait_until("another node has the replica", || {
            let voters = actinic_actors::core_worker::connect::ask(&node, actinic::cluster::Caller::Status)
                .unwrap()
                .gcs
                .shards
                .concat();
            voters.len() == 3 && voters.iter().all(|(address, _)| *address != lost)
        });
    }
    assert!(resident.count_nodes().get().unwrap() >= 3);
}

// Guarantee on a cluster: An idle worker has no connection to the control store, and finds it again after all replicas were replaced.
// Also tested by `all_hubs_can_be_replaced_while_a_worker_is_idle`.
#[test]
fn an_idle_worker_has_no_connection_to_the_control_store() {
    let (cluster, _rt) = start(1, 0);
    let resident = Resident::options().resource("a", 1).remote();
    let worker = resident.pid().get().unwrap();
    let hub = cluster.pids()[0];
    for _ in 0..2 {
        wait_until("the worker is not connected", || !are_connected(worker, hub));
        assert_eq!(resident.count_nodes().get().unwrap(), 4);
        wait_until("the worker is connected", || are_connected(worker, hub));
    }
}
