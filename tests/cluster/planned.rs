//! Planned maintenance is at least as safe as a crash.

use crate::control_tables::Tables;
use std::{fs, path::Path, process::Stdio, thread, time::Duration};

use actinic::{
    cluster::{drain_node, Cluster, DrainError, NodeBuilder},
    prelude::*,
    PlacementGroup,
};
use actinic_actors::core_worker::connect::node_of;
use actinic_gcs::spec::{ActorState, JobOutcome, JobState};
use serde::{Deserialize, Serialize};

use crate::{
    cli::machine::{output_of, Machine, Running},
    control::{has_replicas, status},
    modes::result,
    processes::{connect, has_ended, here, holds, let_go, parent_of, signal, wait_until, PATIENCE},
    restart::{driver, kill_all, start},
};

#[remote]
#[derive(Serialize, Deserialize)]
struct Helper(u64);

#[remote]
impl Helper {
    fn new() -> Self {
        Self(0)
    }

    fn count(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }

    fn wait(&self, folder: std::path::PathBuf) {
        crate::processes::hold(&folder);
    }
}

#[remote]
#[derive(Default, Serialize, Deserialize)]
struct Keeper {
    count: u64,
    helpers: Vec<HelperHandle>,
    gifts: Vec<ObjectRef<Vec<u64>>>,
}

#[remote]
impl Keeper {
    fn new() -> Self {
        Self::default()
    }

    fn hire(&mut self, is_detached: bool) {
        let options = Helper::options();
        self.helpers.push(if is_detached { options.lifetime(Lifetime::Detached) } else { options }.remote());
    }

    fn take(&mut self, helpers: Vec<HelperHandle>, gifts: Vec<ObjectRef<Vec<u64>>>) {
        self.helpers.extend(helpers);
        self.gifts.extend(gifts);
    }

    fn lend(&self) -> Vec<HelperHandle> {
        self.helpers.clone()
    }

    fn dismiss(&mut self) {
        self.helpers.clear();
    }

    /// Its own count and those of its helpers, and the sum of its gifts.
    fn audit(&mut self) -> Result<(Vec<u64>, u64), TaskError> {
        self.count += 1;
        let mut counts = vec![self.count];
        for helper in &self.helpers {
            counts.push(helper.count().get()?);
        }
        let mut sum = 0;
        for gift in &self.gifts {
            sum += gift.get()?.iter().sum::<u64>();
        }
        Ok((counts, sum))
    }

    fn node(&self) -> u32 {
        parent_of(std::process::id())
    }
}

fn slots(count: usize) -> Vec<ResourceSet> {
    vec![ResourceSet::new().with("slot", 1.0); count]
}

fn keeper_in(group: &PlacementGroup, bundle: u32) -> KeeperHandle {
    let options = Keeper::options().name(format!("keeper {bundle}")).lifetime(Lifetime::Detached);
    options.resource("slot", 1.0).placement_group(group, bundle).remote()
}

fn drain(address: &str, timeout: Duration) -> Result<(), DrainError> {
    drain_node(&node_of(address).unwrap(), status(address).nodes[0].spec.id, timeout, |_| ())
}

fn addresses(cluster: &mut Cluster) -> Vec<String> {
    cluster.nodes().iter().map(|node| node.card.address.clone()).collect()
}

// Guarantee: A drain that succeeds keeps what a detached actor holds, and each detached placement group.
// Also tested by `a_child_moves_twice_with_its_detached_parent`, `a_detached_actor_moves_twice_with_its_objects`,
// `a_detached_group_outlives_the_node_of_its_creator_and_all_nodes`.
/// No actor may restart, and none has checkpoints. The driver has a sixth node, since a driver keeps its node.
#[test]
fn five_nodes_are_drained_two_at_a_time_under_detached_actors() {
    let folder = tempfile::tempdir().unwrap();
    let builder = Cluster::builder().gcs_replicas(3).gcs_shards(4).gcs_folder(folder.path());
    let mut cluster = builder.start(&[&[("CPU", 1.0), ("slot", 1.0)][..]; 5]).unwrap();
    let nodes = addresses(&mut cluster);
    wait_until("all replicas vote", || has_replicas(&nodes[0], 3));
    let creator = driver(&nodes[0]);
    let group = creator.detached_placement_group("kept", slots(2), PlacementStrategy::Spread).unwrap();
    for bundle in 0..2 {
        result(keeper_in(&group, bundle).hire(true)).unwrap();
    }
    drop(creator);
    let token = cluster.nodes()[0].card.token.clone();
    let seat = NodeBuilder::join(&nodes[0]).token(token).resource("CPU", 0.0).spawn().unwrap();
    let rt = driver(&seat.card.address);
    let keepers = [0, 1].map(|bundle| rt.get_actor::<KeeperHandle>(&format!("keeper {bundle}")).unwrap());
    for keeper in &keepers {
        let gifts = [1, 200_000].map(|len| rt.put(vec![1_u64; len]).unwrap());
        result(keeper.take(vec![Helper::remote()], Vec::from(gifts))).unwrap();
    }
    let mut audits = 0;
    for pair in [[0, 1], [2, 3], [4, 0]] {
        thread::scope(|scope| {
            let maintain = |(at, node): (usize, &mut actinic::cluster::LocalNode)| {
                let builder =
                    NodeBuilder::join(&seat.card.address).gcs_folder(folder.path().join(format!("node-{at}")));
                let builder = builder.resource("CPU", 1.0).resource("slot", 1.0);
                node.drain(2 * PATIENCE).unwrap();
                *node = builder.spawn().unwrap();
            };
            let chosen = cluster.nodes().iter_mut().enumerate().filter(|(at, _)| pair.contains(at));
            let operators: Vec<_> = chosen.map(|node| scope.spawn(move || maintain(node))).collect();
            while !operators.iter().all(|operator| operator.is_finished()) {
                audits += 1;
                for keeper in &keepers {
                    assert_eq!(result(keeper.audit()), Ok((vec![audits; 3], 200_001)));
                }
                assert!(rt.kv_put(format!("audit {audits}"), "done", false).unwrap());
                thread::sleep(Duration::from_millis(50));
            }
        });
    }
    assert_eq!(result(keepers[0].audit()), Ok((vec![audits + 1; 3], 200_001)));
    assert_eq!(rt.kv_keys("audit").unwrap().len() as u64, audits);
    assert!(rt.get_placement_group("kept").unwrap().unwrap().wait(PATIENCE).unwrap());
}

#[test]
fn a_child_moves_twice_with_its_detached_parent() {
    const SEAT: &[(&str, f64)] = &[("CPU", 1.0), ("slot", 1.0)];
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)], SEAT]).unwrap();
    let rt = connect(cluster.address());
    let keeper = Keeper::options().lifetime(Lifetime::Detached).resource("slot", 1.0).remote();
    for _ in 0..2 {
        result(keeper.hire(false)).unwrap();
    }
    assert_eq!(result(keeper.audit()), Ok((vec![1; 3], 0)));
    for node in [1, 2] {
        let next = cluster.add_node(SEAT).unwrap().pid();
        cluster.nodes()[node].drain(PATIENCE).unwrap();
        assert_eq!(rt.get((keeper.audit(), keeper.node())), Ok(((vec![node as u64 + 1; 3], 0), next)));
    }
    let living = || rt.list_actors().unwrap().iter().filter(|actor| actor.state == ActorState::Alive).count();
    wait_until("the control store lists all three", || living() == 3);
    assert_eq!(rt.actor_restarts(), 0);
    result(keeper.dismiss()).unwrap();
    wait_until("the children end with their handles", || living() == 1);
}

#[test]
fn a_child_that_cannot_move_keeps_the_node_of_its_parent() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0), ("slot", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let keeper = Keeper::options().lifetime(Lifetime::Detached).resource("slot", 1.0).remote();
    for _ in 0..2 {
        result(keeper.hire(false)).unwrap();
    }
    let helpers = result(keeper.lend()).unwrap();
    let other = Helper::remote();
    helpers[1].raw().link(other.raw()).unwrap();
    let next = cluster.add_node(&[("CPU", 1.0), ("slot", 1.0)]).unwrap().pid();
    let node = &mut cluster.nodes()[1];
    let mut waits_for = |obstacle: &str| {
        let text = format!("its child cluster::planned::Helper cannot move with it: {obstacle}");
        wait_until(obstacle, || {
            node.drain(Duration::from_secs(1)).is_err_and(|error| error.to_string().contains(&text))
        });
    };
    waits_for("another process has a handle");
    drop(helpers);
    // The first child is parked in each round, and continues.
    waits_for("it has a name, a supervisor or a link");
    assert_eq!(result(keeper.audit()), Ok((vec![1; 3], 0)));
    result(other.stop()).unwrap();
    node.drain(PATIENCE).unwrap();
    assert_eq!(rt.get((keeper.audit(), keeper.node())), Ok(((vec![2; 3], 0), next)));
}

#[test]
fn a_detached_group_outlives_the_node_of_its_creator_and_all_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let builder = || Cluster::builder().gcs_replicas(3).gcs_folder(folder.path());
    let resources: [&[(&str, f64)]; 3] = [&[("CPU", 1.0)], &[("CPU", 1.0)], &[("CPU", 1.0), ("slot", 1.0)]];
    let mut cluster = builder().start(&resources).unwrap();
    let nodes = addresses(&mut cluster);
    wait_until("all replicas vote", || has_replicas(&nodes[0], 3));
    let rt = driver(&nodes[1]);
    let group = rt.detached_placement_group("kept", slots(1), PlacementStrategy::Pack).unwrap();
    let options = Keeper::options().name("keeper").lifetime(Lifetime::Detached).max_restarts(-1).checkpoint_every(1);
    result(options.max_task_retries(-1).resource("slot", 1.0).placement_group(&group, 0).remote().audit()).unwrap();
    drop(rt);
    let count = |rt: &Runtime| {
        assert!(rt.get_placement_group("kept").unwrap().unwrap().wait(PATIENCE).unwrap());
        result(rt.get_actor::<KeeperHandle>("keeper").unwrap().audit()).unwrap().0
    };
    cluster.nodes()[1].kill().unwrap();
    let rt = driver(&nodes[0]);
    wait_until("it is declared dead", || rt.list_nodes().unwrap().iter().any(|node| !node.is_alive()));
    assert_eq!(count(&rt), [2]);
    kill_all(&mut cluster);
    drop((rt, cluster));

    let cluster = builder().start(&resources).unwrap();
    let rt = driver(cluster.address());
    assert_eq!(count(&rt), [3]);
    let group = rt.get_placement_group("kept").unwrap().unwrap();
    assert!(group.wait(PATIENCE).unwrap());
    rt.remove_placement_group(&group);
    assert!(group.wait(PATIENCE).is_err() && rt.get_placement_group("kept").unwrap().is_none());
    assert!(rt.placement_group(slots(1), PlacementStrategy::Pack).unwrap().wait(PATIENCE).unwrap());
}

// Guarantee: Overlapping drains leave the control store a majority of healthy replicas.
// Also tested by `a_replica_with_a_full_disk_counts_as_lost_everywhere`.
#[test]
fn only_one_of_three_voters_may_leave() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = start(folder.path(), 3, false);
    let nodes = addresses(&mut cluster);
    // The drains go on after their timeout.
    thread::scope(|scope| {
        for node in &nodes[1..] {
            scope.spawn(|| drain(node, Duration::ZERO).ok());
        }
    });
    let pids = cluster.pids();
    wait_until("one has left", || pids.iter().copied().any(has_ended));
    let waiting = if has_ended(pids[1]) { 2 } else { 1 };
    let names_majority = |error: DrainError| error.to_string().contains("would lose its majority");
    wait_until("the other waits", || drain(&nodes[waiting], Duration::from_secs(2)).is_err_and(names_majority));
    assert!(connect(&nodes[0]).kv_put("written", "now", true).unwrap());
    cluster.restart_node(3 - waiting).unwrap();
    wait_until("the other drain goes on", || has_ended(cluster.pids()[waiting]));
}

#[cfg(target_os = "linux")]
#[test]
fn a_replica_with_a_full_disk_counts_as_lost_everywhere() {
    let Some(disk) = crate::hosts::disk::SmallDisk::mount(256) else {
        return crate::hosts::network::passed_over("a_replica_with_a_full_disk_counts_as_lost_everywhere", "no mount");
    };
    let machine = Machine::new();
    let folder = |path: &Path| format!("--gcs-folder {}", path.display());
    let head = machine.start(&format!("--head {}", folder(&machine.path("a"))));
    let second = machine.start(&format!("--join {} {}", head.address, folder(&machine.path("b"))));
    let third = machine.start(&format!("--join {} {}", head.address, folder(&disk.path("c"))));
    wait_until("all vote", || machine.run("status --check").succeeded);
    let shown = || machine.run(&format!("status --address {}", head.address)).text;
    disk.keep_filling(|| {
        let mut writer = machine.driver("writes", &head.address);
        let _writer = Running(writer.stdout(Stdio::null()).spawn().unwrap());
        wait_until("the status shows it", || shown().contains("2 of 3 replicas"));
        let shown = shown();
        assert!(shown.contains("but its node runs") && shown.contains("would not be survived"), "{shown}");
        machine.run(&format!("status --ready --address {}", third.address)).fails_with(PATIENCE, &["replica"]);
        machine.run("status --check").fails_with(PATIENCE, &[&format!("{} is lost", third.address)]);
        machine.run(&format!("drain {} --timeout 2", second.name)).fails_with(PATIENCE, &["would lose its majority"]);
    });
    wait_until("the drain goes on once the replica works", || has_ended(second.pid));
}

#[test]
fn the_end_of_a_grace_time_costs_no_retry() {
    let head = NodeBuilder::head().resource("CPU", 0.0).gcs_replicas(1).spawn().unwrap();
    let joining = NodeBuilder::join(&head.card.address).token(&head.card.token).resource("CPU", 1.0);
    let rt = connect(&head.card.address);
    let folder = tempfile::tempdir().unwrap();
    let held = holds.options().max_retries(1).remote(folder.path().to_owned());
    let mut nodes = Vec::new();
    for attempt in 1..=4 {
        nodes.push(joining.clone().grace(Duration::from_millis(300)).spawn().unwrap());
        wait_until("it runs", || here(folder.path()).len() == attempt || held.is_ready());
        if attempt < 4 {
            signal("-TERM", nodes[attempt - 1].pid());
        }
    }
    let_go(folder.path());
    assert_eq!(parent_of(rt.get_timeout(held, PATIENCE).unwrap()), nodes[3].pid());
}

#[test]
fn the_row_of_a_job_says_how_its_driver_has_ended() {
    let machine = Machine::new();
    let head = machine.start("--head --gcs-replicas 1");
    for program in ["exits 0", "returns 0", "exits 3", "returns 1", "panics"] {
        output_of(machine.driver(program, &head.address));
    }
    let folder = tempfile::tempdir().unwrap();
    let mut waiting = machine.driver(&format!("waits {}", folder.path().display()), &head.address);
    let waiting = Running(waiting.stdout(Stdio::null()).spawn().unwrap());
    wait_until("it runs", || !here(folder.path()).is_empty());
    drop(waiting);
    let states = || {
        let rows: serde_json::Value =
            serde_json::from_str(&machine.run("list jobs --sort id --format json").text).ok()?;
        let rows = rows.get("rows").unwrap_or(&rows).as_array()?;
        Some(rows.iter().map(|row| row["state"].as_str().unwrap()).collect::<Vec<_>>().join(" "))
    };
    wait_until("all have ended", || states().is_some_and(|states| !states.contains("RUNNING")));
    let failed = if cfg!(target_env = "gnu") { "FAILED" } else { "FINISHED" };
    assert_eq!(states().unwrap(), format!("FINISHED FINISHED {failed} {failed} {failed} LOST"));
}

#[test]
fn a_job_that_leaves_its_calls_has_failed() {
    let cluster = Cluster::local(1).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let rt = connect(cluster.address());
    let _call = Helper::options().lifetime(Lifetime::Detached).remote().wait(folder.path().to_owned());
    wait_until("it runs", || !here(folder.path()).is_empty());
    rt.shutdown();
    let rt = connect(cluster.address());
    let state = || rt.list_jobs().unwrap().remove(0).state;
    wait_until("it has ended", || state() != JobState::Running);
    let JobState::Finished { outcome: JobOutcome::Failed { message }, .. } = state() else { panic!("{:?}", state()) };
    assert!(message.contains("before 1 of its calls"), "{message}");
}

#[test]
fn a_stop_of_a_node_drains_it_unless_it_is_forced() {
    let machine = Machine::new();
    let folder = |name: &str| format!("--gcs-folder {}", machine.path(name).display());
    let head = machine.start(&format!("--head {}", folder("a")));
    let others = ["b", "c"].map(|name| machine.start(&format!("--join {} {}", head.address, folder(name))));
    wait_until("all vote", || machine.run("status --check").succeeded);
    // A node keeps its address until it has ended.
    let listens = |address: &str| std::net::TcpStream::connect(address).is_ok();
    machine.run("stop --drain").fails_with(PATIENCE, &["no node on another machine"]);
    machine.run(&format!("stop --node {}", others[0].name)).succeeds_with(&["draining", "has ended"]);
    assert!(!listens(&others[0].address));
    wait_until("its replica is lost", || machine.run("status").text.contains("2 of 3"));
    let stop = |options: &str| machine.run(&format!("stop --node {} {options}", others[1].name));
    stop("--drain 2").fails_with(PATIENCE, &["would lose its majority", "--force"]);
    stop("--force").succeeds_with(&["loses its majority", "has ended"]);
    assert!(!listens(&others[1].address));
}

#[test]
fn a_head_with_a_name_returns_at_another_ip_address() {
    let machine = Machine::new();
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let folder = format!("--gcs-folder {}", machine.path("gcs").display());
    machine.start(&format!("--head --listen 127.0.0.1:{port} --advertise localhost:{port} {folder}"));
    for listen in [String::new(), format!("--listen 127.0.0.1:{port}")] {
        machine.run("stop").succeeds_with(&["all nodes have ended"]);
        wait_until("its process has ended", || machine.processes().is_empty());
        // As if the machine had had this address before.
        let saved = machine.path("gcs/node.json");
        let former = fs::read_to_string(&saved).unwrap();
        assert_eq!(former.matches("127.0.0.1:").count(), 1, "{former}");
        fs::write(&saved, former.replace("127.0.0.1:", "192.0.2.1:")).unwrap();
        assert_eq!(machine.start(&format!("{folder} {listen}")).address, format!("localhost:{port}"));
    }
}
