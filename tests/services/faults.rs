//! Entities while nodes join, leave, are killed, paused and cut off.

use crate::control_tables::Tables;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use actinic::{cluster::Cluster, prelude::*};
use serde::{Deserialize, Serialize};

use crate::{
    append,
    durable::{Account, OPENING_BALANCE},
    in_folder, lines, on_cluster,
    processes::{has_ended, let_go, parent_of, signal},
    wait_until,
};

const ACCOUNTS: u64 = 10_000;
/// Names the folder of the bank, in a process that a test starts and kills.
const BANK_FOLDER: &str = "ACTINIC_TEST_BANK";

/// Makes random transfers, and waits for their answers.
fn transfer(random: &mut fastrand::Rng, count: u64) {
    let one = |_| Account::of(random.u64(..ACCOUNTS)).transfer(random.u64(..ACCOUNTS), random.i64(1..100));
    actinic::get((0..count).map(one).collect::<Vec<_>>()).unwrap();
}

/// Waits until each transfer has arrived, and checks the total. Returns the number of transfers.
fn audit() -> u64 {
    let mut books = (0, 0, 0);
    wait_until("all transfers arrive", || {
        let all = actinic::get((0..ACCOUNTS).map(|number| Account::of(number).books()).collect::<Vec<_>>()).unwrap();
        books = all.into_iter().fold((0, 0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1, sum.2 + one.2));
        books.2 >= books.1
    });
    assert_eq!((books.0, books.2), (ACCOUNTS as i64 * OPENING_BALANCE, books.1));
    books.1
}

#[test]
fn an_embedded_bank_keeps_every_cent_under_kill_9() {
    if let Some(folder) = std::env::var_os(BANK_FOLDER) {
        let _rt = in_folder(Path::new(&folder));
        let mut random = fastrand::Rng::new();
        loop {
            transfer(&mut random, 200);
            println!("\nanswered");
        }
    }
    let folder = tempfile::tempdir().unwrap();
    let mut answered = 0;
    for round in 0..8 {
        let mut bank = Command::new(std::env::current_exe().unwrap());
        bank.args(["--exact", "faults::an_embedded_bank_keeps_every_cent_under_kill_9", "--nocapture"]);
        let mut bank = bank.env(BANK_FOLDER, folder.path()).stdout(Stdio::piped()).spawn().unwrap();
        let mut batches =
            BufReader::new(bank.stdout.take().unwrap()).lines().map_while(Result::ok).filter(|line| line == "answered");
        assert_eq!(batches.by_ref().take(5).count(), 5);
        // Chooses the moment of the kill within a batch.
        std::thread::sleep(Duration::from_millis(3 * round));
        bank.kill().unwrap();
        bank.wait().unwrap();
        answered += 200 * (5 + batches.count() as u64);
    }
    let _rt = in_folder(folder.path());
    let made = audit();
    println!("{answered} transfers were answered, {made} were made, 8 kills, no cent lost");
    assert!((answered..=answered + 8 * 200).contains(&made));
}

#[remote(entity)]
struct Locator;

#[remote]
impl Locator {
    fn new(_id: u64) -> Self {
        Self
    }

    fn process(&self) -> u32 {
        std::process::id()
    }
}

/// The processes that host entities.
fn hosts() -> BTreeSet<u32> {
    (0..64)
        .map(|id| Locator::of(id).process())
        .collect::<Vec<_>>()
        .iter()
        .filter_map(|process| process.get().ok())
        .collect()
}

/// Sets the flag, also after a panic.
pub(crate) struct Raise<'a>(pub(crate) &'a AtomicBool);

impl Drop for Raise<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

// Guarantee: On a cluster, a durable call neither fails nor runs twice when nodes join, are drained or are killed.
// Also tested by `a_second_job_takes_over_the_entities_of_a_drained_one`.
#[test]
fn a_bank_on_a_cluster_keeps_every_cent_and_fails_no_call() {
    let mut cluster = Cluster::local(3).unwrap();
    let rt = on_cluster(&cluster);
    let is_over = AtomicBool::new(false);
    let answered = AtomicU64::new(0);
    let goes_on = || {
        let before = answered.load(Ordering::Relaxed);
        wait_until("transfers go on", || answered.load(Ordering::Relaxed) >= before + 600);
    };
    std::thread::scope(|scope| {
        let _over = Raise(&is_over);
        scope.spawn(|| {
            let _entered = rt.enter();
            let mut random = fastrand::Rng::with_seed(1);
            while !is_over.load(Ordering::Relaxed) {
                transfer(&mut random, 200);
                answered.fetch_add(200, Ordering::Relaxed);
            }
        });
        for _ in 0..2 {
            goes_on();
            wait_until("each node has a host", || hosts().len() == 3);
            signal("-KILL", *hosts().first().unwrap());
        }
        goes_on();
        cluster.nodes()[1].kill().unwrap();
        goes_on();
        let joined = cluster.add_node(&[("CPU", 1.0)]).unwrap().pid();
        wait_until("entities move to the new node", || hosts().into_iter().any(|host| parent_of(host) == joined));
        cluster.nodes()[2].drain(Duration::from_secs(100)).unwrap();
        goes_on();
    });
    assert_eq!(audit(), answered.into_inner());
}

/// Appends the number of each call to the file that is its key.
#[remote(entity)]
struct Logbook(PathBuf);

#[remote]
impl Logbook {
    fn new(file: PathBuf) -> Self {
        Self(file)
    }

    fn write(&mut self, number: u64, _padding: Vec<u8>) -> u64 {
        append(&self.0, &number.to_string());
        number
    }
}

#[test]
fn direct_calls_and_requests_run_once_and_in_order_through_moves() {
    let mut cluster = Cluster::local(1).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let rt = on_cluster(&cluster);
    let is_over = AtomicBool::new(false);
    let written = AtomicU64::new(0);
    let files: Vec<PathBuf> = (0..16).map(|name| folder.path().join(name.to_string())).collect();
    let goes_on = || {
        let before = written.load(Ordering::Relaxed);
        wait_until("the calls go on", || written.load(Ordering::Relaxed) >= before + 50);
    };
    std::thread::scope(|scope| {
        let _over = Raise(&is_over);
        scope.spawn(|| {
            let _entered = rt.enter();
            while !is_over.load(Ordering::Relaxed) {
                let first = written.load(Ordering::Relaxed);
                // A large argument makes the call a request.
                let write = |file, number| {
                    Logbook::of(file).write(number, vec![0_u8; if number % 97 == 5 { 110_000 } else { 0 }])
                };
                let calls =
                    (first..first + 10).flat_map(|number| files.iter().map(move |file| (number, write(file, number))));
                let (numbers, answers): (Vec<_>, Vec<_>) = calls.unzip();
                assert_eq!(rt.get(answers).unwrap(), numbers);
                written.store(first + 10, Ordering::Relaxed);
            }
        });
        for count in 2..=3 {
            goes_on();
            cluster.add_node(&[("CPU", 1.0)]).unwrap();
            wait_until("each node has a host", || hosts().len() == count);
        }
        goes_on();
        cluster.nodes()[2].drain(Duration::from_secs(100)).unwrap();
        goes_on();
    });
    let expected: Vec<String> = (0..written.into_inner()).map(|number| number.to_string()).collect();
    for file in &files {
        assert_eq!(lines(file), expected);
    }
}

/// Appends its number and the id of its activation to a file at each call, and when it stops. Its key contains the file.
#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Witness {
    key: (PathBuf, u64),
    count: u64,
    #[serde(skip, default = "random_id")]
    activation: u64,
}

fn random_id() -> u64 {
    fastrand::u64(..)
}

#[remote]
impl Witness {
    fn new(key: (PathBuf, u64)) -> Self {
        Self { key, count: 0, activation: random_id() }
    }

    fn testify(&mut self) -> u64 {
        self.report();
        append(&self.key.0.join("processes"), &std::process::id().to_string());
        self.count += 1;
        self.count
    }

    #[hook]
    fn stopping(&mut self) {
        // The last hooks run after the end of the test.
        if self.key.0.exists() && !self.key.0.join("go").exists() {
            self.report();
            append(&self.key.0.join("stops"), &std::process::id().to_string());
        }
    }
}

impl Witness {
    fn report(&self) {
        append(&self.key.0.join("calls"), &format!("{} {}", self.key.1, self.activation));
    }
}

const WITNESSES: u64 = 24;

/// Calls each witness again and again, and records the answers. A witness without an answer delays no other.
#[remote(max_retries = 0)]
async fn examines(folder: PathBuf) {
    let examine = |number| {
        let (folder, witness) = (&folder, Witness::of((folder.clone(), number)));
        async move {
            while !folder.join("go").exists() {
                // The calls of a node that is cut off can fail.
                if let Ok(count) = witness.testify().await {
                    append(&folder.join("answers"), &format!("{number} {count}"));
                }
                // Limits the rate of calls, so that the files stay small.
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    };
    futures::future::join_all((0..WITNESSES).map(examine)).await;
}

fn pairs(file: &Path) -> Vec<(u64, u64)> {
    let pair =
        |line: &String| line.split_once(' ').and_then(|(one, other)| Some((one.parse().ok()?, other.parse().ok()?)));
    lines(file).iter().filter_map(pair).collect()
}

/// Waits until each witness has answered again.
fn all_answer(folder: &Path) {
    let before = pairs(&folder.join("answers")).len();
    let answering =
        || pairs(&folder.join("answers"))[before..].iter().map(|(number, _)| *number).collect::<BTreeSet<_>>();
    wait_until("each witness answers", || answering().len() as u64 == WITNESSES);
}

/// Waits until each of three hosts has a witness, so that the loss of any of them moves one.
fn all_hosts_answer(folder: &Path) {
    let latest = || lines(&folder.join("processes")).into_iter().rev().take(4 * WITNESSES as usize);
    wait_until("each host has a witness", || latest().collect::<BTreeSet<_>>().len() == 3);
    all_answer(folder);
}

/// The checker: no activation runs a call after a later one has, and no count is given twice. Returns the number of activations.
fn check(folder: &Path) -> usize {
    let mut latest = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for (number, activation) in pairs(&folder.join("calls")) {
        let has_changed = latest.insert(number, activation) != Some(activation);
        assert!(!has_changed || seen.insert(activation), "witness {number} has had two activations at once");
    }
    let answers = pairs(&folder.join("answers"));
    assert_eq!(answers.iter().collect::<BTreeSet<_>>().len(), answers.len(), "a stored change was lost");
    println!("{} answers from {} activations, never two at once", answers.len(), seen.len());
    seen.len()
}

#[test]
fn no_entity_runs_twice_while_nodes_are_paused_and_killed() {
    let mut cluster = crate::processes::with_short_leases(&[&[], &[], &[]]);
    let folder = tempfile::tempdir().unwrap();
    let rt = on_cluster(&cluster);
    let folder = folder.path();
    for node in rt.list_nodes().unwrap() {
        let there = SchedulingStrategy::NodeAffinity { node: node.spec.id, soft: false };
        examines.options().scheduling_strategy(there).remote(folder.to_owned());
    }
    all_hosts_answer(folder);
    // Its workers continue, with their host and their caller.
    signal("-STOP", cluster.pids()[1]);
    wait_until("the node is declared dead", || rt.list_nodes().unwrap().iter().any(|node| !node.is_alive()));
    wait_until("its partitions have moved", || hosts().into_iter().all(|host| parent_of(host) != cluster.pids()[1]));
    signal("-CONT", cluster.pids()[1]);
    all_answer(folder);
    cluster.nodes()[2].kill().unwrap();
    all_answer(folder);
    let_go(folder);
    assert!(check(folder) as u64 > WITNESSES);
}

#[test]
fn a_resumed_host_runs_no_hook_of_a_replaced_entity() {
    let cluster = crate::processes::with_short_leases(&[&[], &[], &[]]);
    let folder = tempfile::tempdir().unwrap();
    let rt = on_cluster(&cluster);
    let folder = folder.path();
    let node = cluster.pids()[1];
    examines
        .options()
        .scheduling_strategy(SchedulingStrategy::NodeAffinity { node: rt.node_id(), soft: false })
        .remote(folder.to_owned());
    all_hosts_answer(folder);
    let host = hosts().into_iter().find(|host| parent_of(*host) == node).unwrap();
    let stops = || lines(&folder.join("stops")).into_iter().filter(|process| *process == host.to_string()).count();
    for process in [node, host] {
        signal("-STOP", process);
    }
    wait_until("the node is declared dead", || rt.list_nodes().unwrap().iter().any(|node| !node.is_alive()));
    wait_until("its partitions have moved", || !hosts().contains(&host));
    all_answer(folder);
    let stops_before = stops();
    for process in [host, node] {
        signal("-CONT", process);
    }
    wait_until("the old host ends", || has_ended(host));
    assert_eq!(stops(), stops_before);
    let_go(folder);
}

#[cfg(target_os = "linux")]
#[test]
fn no_entity_runs_twice_while_a_host_is_cut_off() {
    let network = match crate::network::Network::make(3) {
        Ok(network) => network,
        Err(why) => return crate::skips::passed_over("no_entity_runs_twice_while_a_host_is_cut_off", &why),
    };
    let mut nodes: Vec<actinic::cluster::LocalNode> = Vec::new();
    for host in 1..=3 {
        let (join, token) = nodes.first().map(|head| (head.card.address.as_str(), head.card.token.as_str())).unzip();
        let mut settings = crate::processes::node_settings(join, token);
        settings.listen = format!("{}:0", network.address(host)).parse().unwrap();
        settings.apart = true;
        settings.resources.insert(format!("host{host}"), 1.0);
        nodes.push(network.at(host, || actinic::cluster::NodeBuilder::from(settings).spawn()).unwrap());
    }
    let folder = tempfile::tempdir().unwrap();
    let data = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let address = nodes[0].card.address.clone();
    network.at(1, || {
        // The host that is cut off still reaches this storage.
        let rt = Runtime::builder().address(address).storage(crate::folder_url(data.path())).init().unwrap();
        for host in 1..=3 {
            drop(examines.options().resource(&format!("host{host}"), 1).remote(folder.to_owned()));
        }
        all_hosts_answer(folder);
        network.set_link(2, false);
        wait_until("the node is declared dead", || rt.list_nodes().unwrap().iter().any(|node| !node.is_alive()));
        all_answer(folder);
        network.set_link(2, true);
        all_answer(folder);
        let_go(folder);
    });
    assert!(check(folder) as u64 > WITNESSES);
    while nodes.pop().is_some() {}
}

#[test]
fn a_second_job_takes_over_the_entities_of_a_drained_one() {
    let cluster = Cluster::local(2).unwrap();
    let deposits = |rt: &Runtime| {
        let _entered = rt.enter();
        (0..300).map(|number| Account::of(number).deposit(1)).collect::<Vec<_>>()
    };
    let old = on_cluster(&cluster);
    old.get(deposits(&old)).unwrap();
    let new = on_cluster(&cluster);
    let during = deposits(&new);
    assert!(old.drain(Duration::from_secs(100)));
    assert_eq!(new.get((during, deposits(&new))).unwrap().1, [OPENING_BALANCE + 3; 300]);
    let folder = tempfile::tempdir().unwrap();
    let other = Runtime::builder().address(cluster.address()).storage(crate::folder_url(folder.path())).init();
    assert!(other.err().unwrap().to_string().contains("set another namespace"));
}

#[remote]
#[derive(Serialize, Deserialize)]
struct Alarm(BellHandle);

#[remote]
impl Alarm {
    fn new() -> Self {
        Self(Bell::of(0))
    }

    fn set(&self) {
        self.0.start_timer("alarm", Duration::from_secs(3), |bell| bell.ring());
    }

    fn ring_after(&self, event: Vec<ObjectRef<()>>) {
        self.0.ring_after(&event[0]);
    }
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Bell(bool);

#[remote]
impl Bell {
    fn new(_number: u64) -> Self {
        Self(false)
    }

    fn ring(&mut self) {
        self.0 = true;
    }

    fn ring_after(&mut self, _event: ()) {
        self.ring();
    }

    fn has_rung(&self) -> bool {
        self.0
    }
}

#[test]
fn a_drain_waits_for_the_timer_of_an_actor_on_an_entity() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0), ("tower", 1.0)]]).unwrap();
    let rt = Runtime::builder().address(cluster.address()).storage("control-store").init().unwrap();
    let alarm = Alarm::options().resource("tower", 1).remote();
    rt.get(alarm.set()).unwrap();
    cluster.add_node(&[("tower", 1.0)]).unwrap();
    cluster.nodes()[1].drain(Duration::from_secs(100)).unwrap();
    wait_until("the timer has called", || Bell::of(0).has_rung().get().unwrap());
}

// Guarantee: The calls that an actor has made to entities also run after its normal end or its move.
// Also tested by `a_drain_waits_for_the_timer_of_an_actor_on_an_entity`.
#[test]
fn the_call_of_an_ended_actor_reaches_its_entity() {
    /// It takes longer than the node needs to end an idle worker.
    #[remote]
    async fn slow_event() {
        tokio::time::sleep(Duration::from_secs(3)).await;
    }

    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let rt = Runtime::builder().address(cluster.address()).storage("control-store").init().unwrap();
    let alarm = Alarm::options().num_cpus(1).remote();
    rt.get((alarm.ring_after(vec![slow_event.remote()]), alarm.stop())).unwrap();
    wait_until("the call has run", || Bell::of(0).has_rung().get().unwrap());
}

/// Its hook waits for entities in many partitions.
#[remote(entity)]
struct Visitor(u64);

#[remote]
impl Visitor {
    fn new(number: u64) -> Self {
        Self(number)
    }

    fn visit(&self) {}

    #[hook]
    fn stopping(&mut self) {
        let notes: Vec<_> = (0..4).map(|page| Guestbook::of(self.0 * 4 + page).sign()).collect();
        let _ = actinic::get(notes);
    }
}

#[remote(entity)]
struct Guestbook;

#[remote]
impl Guestbook {
    fn new(_page: u64) -> Self {
        Self
    }

    fn sign(&self) {}
}

// Guarantee: A move of partitions runs the calls that methods and hooks of moving entities wait for. If they call through a task or an
// actor, the move can need several attempts.
// Also tested by `an_attempt_runs_fewer_calls_in_each_phase`.
#[test]
fn hooks_that_wait_for_entities_do_not_prevent_a_move() {
    let mut cluster = Cluster::local(2).unwrap();
    let rt = Runtime::builder().address(cluster.address()).storage("control-store").init().unwrap();
    let visit_all = || rt.get((0..200).map(|number| Visitor::of(number).visit()).collect::<Vec<_>>()).unwrap();
    visit_all();
    std::thread::scope(|scope| {
        let drain = scope.spawn(|| cluster.nodes()[1].drain(Duration::from_secs(100)));
        // These calls activate the entities again after each failed attempt.
        while !drain.is_finished() {
            visit_all();
        }
        drain.join().unwrap().unwrap();
    });
    visit_all();
}
