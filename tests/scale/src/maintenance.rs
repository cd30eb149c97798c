//! Simulates the maintenance of a cluster: drains, stops, crashes, restarts, new disks and losses of power, in any order.
//!
//! Raft, the tables and the placement of replicas are the production cores, on disks that lose what was not synced. The starts and
//! ends of nodes are models of their shells. A client writes all the time. The [`operator`] destroys a copy of the control store
//! only if the cluster reports that it survives this.
//!
//! At the end, all machines lose power, and only those with a folder return. A cluster without folders keeps running. It must have
//! every acknowledged write, and all its voters. A restore from a majority of the folders must have those writes, too.

mod machine;
mod operator;
#[allow(dead_code, reason = "shared with the simulation of the control store")]
#[path = "../../support/rng.rs"]
mod rng;
#[allow(dead_code, reason = "shared with the simulation of the control store")]
#[path = "../../../gcs/tests/sim/store.rs"]
mod store;

use actinic_actors::{
    node::replica_placement::{replica_of, voters_for, MembershipStep, Roster},
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{
    replica::{can_spare, salvage, Bootstrap, MembershipChange, PeerMessage, ReplicaEffect, ReplicaId, ReplicaStatus},
    shard::{ClientId, Effect, RequestId},
    store::{Column, Store, View},
    tables::KeyValueWrite,
    Millis, NodeId,
};
use bytes::Bytes;

use self::{
    machine::{Machine, Phase},
    rng::Rng,
    store::SimStore,
};

type Checked<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// The operator's steps in one run.
const STEPS: u64 = 20;
/// Ticks between two rounds of the nodes' own work.
const ROUND_TICKS: u64 = 8;
/// Ticks within which a cluster without further trouble must settle.
const SETTLE_TICKS_MAX: u64 = 5_000;

/// A rule that the simulation must show to be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WrongRule {
    /// The oldest nodes get the replicas, with or without a folder, and each node that stops leaves the group.
    FoldersIgnored,
    /// The only voter ends without waiting for another one.
    NoHandOver,
}

/// A write. The lists of nodes and of voters change only with a majority, too.
enum Fact {
    Value,
    Registered(NodeId),
    Dead(NodeId),
    Voters(Vec<ReplicaId>),
}

/// The acknowledged writes.
#[derive(Default)]
struct Acknowledged {
    values: Vec<u64>,
    nodes: Vec<(NodeId, String)>,
    dead: SortedSet<NodeId>,
    voters: Vec<ReplicaId>,
}

struct Site {
    rng: Rng,
    wrong: Option<WrongRule>,
    now: u64,
    wanted: usize,
    machines: Vec<Machine>,
    /// With the time of arrival, the sender and the receiver.
    messages: Vec<(u64, ReplicaId, ReplicaId, PeerMessage)>,
    requests: u64,
    unanswered: SortedMap<u64, Fact>,
    known: Acknowledged,
    in_folders: SortedSet<ReplicaId>,
    /// The operator's steps, for the report of a failure.
    history: Vec<String>,
}

/// Runs one seed. Returns the number of the operator's steps, and of the acknowledged writes.
pub(crate) fn run(seed: u64, wrong: Option<WrongRule>) -> Result<(usize, usize), String> {
    let mut rng = Rng::new(seed);
    let mut site = Site {
        wanted: [1, 3, 3, 3, 5][rng.index(5)],
        rng,
        wrong,
        now: 0,
        machines: Vec::new(),
        messages: Vec::new(),
        requests: 0,
        unanswered: SortedMap::new(),
        known: Acknowledged::default(),
        in_folders: SortedSet::new(),
        history: Vec::new(),
    };
    match site.live() {
        Ok(()) => Ok((site.history.len(), site.known.values.len())),
        Err(error) => {
            let machines: Vec<String> = site.machines.iter().map(Machine::describe).collect();
            Err(format!(
                "{error}\n{} replicas wanted; {}\n{}",
                site.wanted,
                site.history.join(", "),
                machines.join("\n")
            ))
        }
    }
}

impl Site {
    fn live(&mut self) -> Checked {
        let folders_per_mille = [0, 300, 600, 600, 1_000][self.rng.index(5)];
        for _ in 0..self.rng.range(1, 6) {
            self.add_machine(folders_per_mille)?;
        }
        let founder = self.machines[0].id();
        self.machines[0].open(&Bootstrap::Found([(founder, String::new())].into()))?;
        self.known.voters = vec![founder];
        self.until("the head does not start", |site| site.is_registered(0))?;
        for _ in 0..STEPS {
            let pause_max = [3, 30, 150][self.rng.index(3)];
            (0..self.rng.below(pause_max)).try_for_each(|_| self.tick())?;
            self.maintain(folders_per_mille)?;
        }
        if self.machines.iter().any(|machine| machine.has_folder) {
            if !self.is_promised() {
                self.restart_folders()?;
                self.until("the replicas do not move to the folders", Self::is_promised)?;
            }
            self.lose_power();
            self.restart_folders()?;
        }
        let before = self.known.values.len();
        self.until("the cluster does not come back", |site| site.known.values.len() > before)?;
        self.until("the voters are not where they belong", Self::is_settled)?;
        self.check_restore()
    }

    fn until(&mut self, failure: &str, is_done: impl Fn(&Self) -> bool) -> Checked {
        for _ in 0..SETTLE_TICKS_MAX {
            if is_done(self) {
                return Ok(());
            }
            self.tick()?;
        }
        Err(failure.into())
    }

    fn leader(&self) -> Option<(usize, ReplicaStatus)> {
        let all = self.machines.iter().enumerate().filter_map(|(at, machine)| Some((at, machine.status()?)));
        all.filter(|(_, status)| status.leads).max_by_key(|(_, status)| status.term)
    }

    fn is_registered(&self, at: usize) -> bool {
        self.machines[at].phase != Phase::Off
            && self.known.nodes.iter().any(|(node, _)| *node == self.machines[at].node)
    }

    /// Whether the users can count on the folders: the head had one, or the cluster reports all its voters in folders.
    fn is_promised(&self) -> bool {
        self.machines[0].has_folder || self.known.voters.iter().all(|voter| self.in_folders.contains(voter))
    }

    fn is_settled(&self) -> bool {
        let running: Vec<ReplicaId> =
            self.machines.iter().filter(|machine| machine.phase != Phase::Off).map(Machine::id).collect();
        self.leader().is_some_and(|(_, status)| {
            let voting = status.voters.iter().filter(|voter| running.contains(voter)).count();
            voting >= voters_for(self.wanted, running.len())
                && status.voters.len() <= self.wanted
                && status.applied == status.last
        })
    }

    fn check_values(&self, whereabouts: &str, view: &dyn View) -> Checked {
        let rows = view.rows(None, usize::MAX)?;
        let keys = rows.iter().filter(|(column, ..)| *column == Column::KeyValue);
        let found: SortedSet<u64> =
            keys.filter_map(|(_, key, _)| key.last_chunk().copied().map(u64::from_be_bytes)).collect();
        match self.known.values.iter().find(|value| !found.contains(value)) {
            Some(lost) => Err(format!("the acknowledged write {lost} is not in {whereabouts}").into()),
            None => Ok(()),
        }
    }

    fn check_restore(&mut self) -> Checked {
        let (leader, ReplicaStatus { mut voters, .. }) = self.leader().ok_or("there is no leader")?;
        self.check_values("the leader's tables", &*SimStore(self.machines[leader].device.clone()).view()?)?;
        if !self.machines[leader].has_folder {
            return Ok(());
        }
        self.lose_power();
        for _ in 0..(voters.len() - 1) / 2 {
            voters.swap_remove(self.rng.index(voters.len()));
        }
        let survivors = self.machines.iter().filter(|machine| voters.contains(&machine.id()));
        let replicas: Vec<_> =
            survivors.map(|machine| salvage(SimStore(machine.device.clone()))).collect::<Result<_, _>>()?;
        let latest =
            replicas.into_iter().flatten().max_by_key(|replica| replica.last).ok_or("no folder has a replica")?;
        self.check_values("the restore", &*latest.rows)
    }

    fn tick(&mut self) -> Checked {
        self.now += 1;
        let now = self.now;
        for (_, from, to, message) in self.messages.extract_if(.., |(at, ..)| *at <= now) {
            let receiver = self.machines.iter_mut().find(|machine| machine.id() == to);
            if let Some(replica) = receiver.and_then(|machine| machine.replica.as_mut()) {
                replica.core.on_message(from, message, &mut replica.effects);
            }
        }
        if now.is_multiple_of(ROUND_TICKS) {
            self.round()?;
        }
        for at in 0..self.machines.len() {
            for effect in self.machines[at].tick(Millis(now * 10))? {
                match effect {
                    ReplicaEffect::Send { to, message } if !self.rng.chance(10) => {
                        self.messages.push((now + self.rng.range(1, 2), self.machines[at].id(), to, message));
                    }
                    ReplicaEffect::Client(Effect::Reply { request, outcome: Ok(_), .. }) => self.on_answer(request.0),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn write(&mut self, leader: usize, fact: Fact) {
        let Some(replica) = &mut self.machines[leader].replica else { return };
        self.requests += 1;
        self.unanswered.insert(self.requests, fact);
        let key = Bytes::copy_from_slice(&self.requests.to_be_bytes());
        let put = KeyValueWrite::Put { namespace: "".into(), key, value: Bytes::new(), overwrite: true };
        replica.core.on_request(
            Millis(self.now * 10),
            ClientId(1),
            RequestId(self.requests),
            put.into(),
            &mut replica.effects,
        );
    }

    fn on_answer(&mut self, request: u64) {
        let known = &mut self.known;
        match self.unanswered.remove(&request) {
            Some(Fact::Value) => known.values.push(request),
            Some(Fact::Registered(node)) if known.nodes.iter().all(|(other, _)| *other != node) => {
                known.nodes.push((node, String::new()))
            }
            Some(Fact::Dead(node)) => drop(known.dead.insert(node)),
            Some(Fact::Voters(voters)) => known.voters = voters,
            _ => {}
        }
        known.nodes.retain(|(node, _)| !known.dead.contains(node));
    }

    /// The work of the client and of the nodes.
    fn round(&mut self) -> Checked {
        let Some((leader, status)) = self.leader() else { return Ok(()) };
        self.write(leader, Fact::Value);
        if status.voters != self.known.voters {
            self.write(leader, Fact::Voters(status.voters.clone()));
        }
        for (node, _) in self.known.nodes.clone() {
            let phase =
                self.machines.iter().find(|machine| machine.node == node).map_or(Phase::Off, |machine| machine.phase);
            if phase == Phase::Leaving || (phase == Phase::Off && self.rng.chance(300)) {
                self.write(leader, Fact::Dead(node));
            }
        }
        for at in 0..self.machines.len() {
            if self.machines[at].phase == Phase::Running && !self.is_registered(at) && self.rng.chance(600) {
                self.write(leader, Fact::Registered(self.machines[at].node));
            }
            if self.rng.chance(700) {
                self.machines[at].view = self.known.nodes.clone();
            }
            self.tend(at)?;
            self.advance_end(at, leader, &status);
        }
        Ok(())
    }

    /// The model of the thread that places the replicas.
    fn tend(&mut self, at: usize) -> Checked {
        let machine = &mut self.machines[at];
        let Some(status) = machine.status().filter(|status| status.leads && machine.phase != Phase::Leaving) else {
            machine.membership.on_lost();
            return Ok(());
        };
        let in_folders =
            if self.wrong == Some(WrongRule::FoldersIgnored) { &SortedSet::new() } else { &self.in_folders };
        let is_ending = machine.phase == Phase::HandingOver;
        let roster = Roster { wanted: self.wanted, nodes: &machine.view, in_folders, is_ending };
        for step in machine.membership.next(&status, &roster) {
            match step {
                MembershipStep::Change(change) => self.machines[at].change_members(&change),
                MembershipStep::Transfer(to) => self.machines[at].transfer_leadership(Some(to)),
                MembershipStep::Hold(node) => {
                    let host = self.machines.iter_mut().find(|host| host.node == node && host.phase == Phase::Running);
                    host.filter(|host| host.replica.is_none()).map_or(Ok(()), |host| host.open(&Bootstrap::Join))?;
                }
            }
        }
        Ok(())
    }

    /// The model of the orderly end of a node without a folder.
    fn advance_end(&mut self, at: usize, leader: usize, group: &ReplicaStatus) {
        let machine = &mut self.machines[at];
        let id = replica_of(machine.node);
        let is_only_voter = machine.status().is_some_and(|own| own.voters == [id]);
        match machine.phase {
            Phase::HandingOver if !is_only_voter || self.wrong == Some(WrongRule::NoHandOver) => {
                machine.phase = Phase::Leaving
            }
            Phase::Leaving if is_only_voter || !(group.voters.contains(&id) || group.learners.contains(&id)) => {
                machine.end(&mut self.rng);
            }
            Phase::Leaving => {
                machine.transfer_leadership(None);
                if can_spare(id, &group.voters, &group.matched, group.committed) {
                    self.machines[leader].change_members(&MembershipChange::Remove(id));
                }
            }
            _ => {}
        }
    }
}
