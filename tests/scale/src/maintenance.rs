//! Simulates the maintenance of a cluster: drains by several operators at once, stops, crashes, failed disks, restarts, new disks and
//! losses of power, in any order.
//!
//! Raft, the tables, the placement of replicas, their health and the permits to leave are the production cores, on disks that lose what was not synced. The starts and
//! ends of nodes are models of their shells. A client writes to each shard all the time. The [`operator`] destroys a copy of the control store
//! only if the cluster reports that it survives this. A [drain](drains) that succeeds must leave each shard a working majority.
//!
//! At the end, all machines lose power, and only those with a folder return. A cluster without folders keeps running. It must have
//! every acknowledged write, and all its voters. A restore from a majority of the folders must have those writes, too.

mod drains;
mod machine;
mod operator;
#[allow(dead_code, reason = "shared with the simulation of the control store")]
#[path = "../../support/rng.rs"]
mod rng;
#[allow(dead_code, reason = "shared with the simulation of the control store")]
#[path = "../../../gcs/tests/sim/store.rs"]
mod store;

use actinic_actors::{
    node::replica_placement::{replica_of, voters_for, MembershipStep, Permits, Roster, Spread},
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{
    replica::{
        can_spare, salvage, Addresses, Bootstrap, MembershipChange, PeerMessage, ReplicaEffect, ReplicaId,
        ReplicaStatus,
    },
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
    /// Each drained node judges alone whether it may leave.
    NoPermits,
    /// A replica counts as healthy while its node is connected.
    ConnectionsOnly,
}

/// A write. The lists of nodes and of voters change only with a majority of the first shard, too.
enum Fact {
    Value(usize),
    Registered(NodeId),
    Dead(NodeId),
    Voters(usize, Addresses),
    /// A compare-and-swap from the first row to the second.
    Permits(Permits, Permits),
}

/// The acknowledged writes.
#[derive(Default)]
struct Acknowledged {
    /// By shard, like the voters.
    values: Vec<Vec<u64>>,
    nodes: Vec<(NodeId, String)>,
    dead: SortedSet<NodeId>,
    voters: Vec<Addresses>,
    permits: Permits,
}

struct Site {
    rng: Rng,
    wrong: Option<WrongRule>,
    now: u64,
    wanted: usize,
    shards: usize,
    machines: Vec<Machine>,
    /// With the time of arrival, the shard, the sender and the receiver.
    messages: Vec<(u64, usize, ReplicaId, ReplicaId, PeerMessage)>,
    requests: u64,
    unanswered: SortedMap<u64, Fact>,
    known: Acknowledged,
    in_folders: SortedSet<ReplicaId>,
    /// The operator's steps, for the report of a failure.
    history: Vec<String>,
    /// The time of the latest end or failure without a drain.
    harmed_at: u64,
}

/// The number of shards for a seed. Half of the clusters have one.
pub(crate) fn shards_of(seed: u64) -> usize {
    [1, 1, 1, 2, 3, 4][Rng::new(!seed).index(6)]
}

/// Runs one seed. Returns the number of the operator's steps, and of the acknowledged writes.
pub(crate) fn run(seed: u64, shards: usize, wrong: Option<WrongRule>) -> Result<(usize, usize), String> {
    let mut rng = Rng::new(seed);
    let mut site = Site {
        wanted: [1, 3, 3, 3, 5][rng.index(5)],
        shards,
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
        harmed_at: 0,
    };
    match site.live() {
        Ok(()) => Ok((site.history.len(), site.known.values.concat().len())),
        Err(error) => {
            let machines: Vec<String> = site.machines.iter().map(Machine::describe).collect();
            Err(format!(
                "{error}\n{shards} shards, {} replicas wanted; {}\n{}",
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
        let founder = Addresses::from([(self.machines[0].id(), String::new())]);
        (0..self.shards).try_for_each(|shard| self.machines[0].open(shard, &Bootstrap::Found(founder.clone())))?;
        self.known.voters = vec![founder; self.shards];
        self.known.values = vec![Vec::new(); self.shards];
        self.until("the head does not start", |site| site.is_registered(0))?;
        for _ in 0..STEPS {
            let pause_max = [3, 30, 150][self.rng.index(3)];
            (0..self.rng.below(pause_max)).try_for_each(|_| self.tick())?;
            self.maintain(folders_per_mille)?;
        }
        self.end_maintenance()?;
        if self.machines.iter().any(|machine| machine.has_folder) {
            if !self.is_promised() {
                self.restart_folders()?;
                self.until("the replicas do not move to the folders", Self::is_promised)?;
            }
            self.lose_power();
            self.restart_folders()?;
        }
        for shard in 0..self.shards {
            let before = self.known.values[shard].len();
            self.until("the cluster does not come back", |site| site.known.values[shard].len() > before)?;
        }
        self.until("the voters are not where they belong", |site| (0..site.shards).all(|at| site.is_settled(at)))?;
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

    fn leader(&self, shard: usize) -> Option<(usize, ReplicaStatus)> {
        let all =
            self.machines.iter().enumerate().filter_map(|(at, machine)| Some((at, machine.shards[shard].status()?)));
        all.filter(|(_, status)| status.leads).max_by_key(|(_, status)| status.term)
    }

    fn is_registered(&self, at: usize) -> bool {
        self.machines[at].phase != Phase::Off
            && self.known.nodes.iter().any(|(node, _)| *node == self.machines[at].node)
    }

    /// Whether the users can count on the folders: the head had one, or the cluster reports all its voters in folders.
    fn is_promised(&self) -> bool {
        self.machines[0].has_folder
            || self.known.voters.iter().flatten().all(|(voter, _)| self.in_folders.contains(voter))
    }

    fn is_settled(&self, shard: usize) -> bool {
        let running: Vec<ReplicaId> =
            self.machines.iter().filter(|machine| machine.phase != Phase::Off).map(Machine::id).collect();
        let folders = self.machines.iter().filter(|machine| machine.has_folder && machine.phase != Phase::Off);
        let votes = |machine: &Machine| self.known.voters.iter().filter(|of| of.contains_key(&machine.id())).count();
        let votes: SortedSet<usize> = folders.map(votes).collect();
        let is_whole = self.known.voters[shard].len() == self.wanted;
        let is_spread = !is_whole || votes.last().zip(votes.first()).is_none_or(|(most, least)| most - least <= 1);
        self.leader(shard).is_some_and(|(_, status)| {
            let voting = status.voters.iter().filter(|voter| running.contains(voter)).count();
            voting >= voters_for(self.wanted, running.len())
                && status.voters.len() <= self.wanted
                && status.applied == status.last
                && is_spread
        })
    }

    fn check_values(&self, shard: usize, whereabouts: &str, view: &dyn View) -> Checked {
        let rows = view.rows(None, usize::MAX)?;
        let keys = rows.iter().filter(|(column, ..)| *column == Column::KeyValue);
        let found: SortedSet<u64> =
            keys.filter_map(|(_, key, _)| key.last_chunk().copied().map(u64::from_be_bytes)).collect();
        match self.known.values[shard].iter().find(|value| !found.contains(value)) {
            Some(lost) => Err(format!("the acknowledged write {lost} is not in {whereabouts}").into()),
            None => Ok(()),
        }
    }

    fn check_restore(&mut self) -> Checked {
        let leaders: Option<Vec<_>> = (0..self.shards).map(|shard| self.leader(shard)).collect();
        let leaders = leaders.ok_or("there is no leader")?;
        let store = |machine: &Machine, shard: usize| SimStore(machine.shards[shard].device.clone());
        for (shard, (leader, _)) in leaders.iter().enumerate() {
            self.check_values(shard, "the leader's tables", &*store(&self.machines[*leader], shard).view()?)?;
        }
        if !leaders.iter().all(|(leader, _)| self.machines[*leader].has_folder) {
            return Ok(());
        }
        self.lose_power();
        for (shard, (_, ReplicaStatus { mut voters, .. })) in leaders.into_iter().enumerate() {
            for _ in 0..(voters.len() - 1) / 2 {
                voters.swap_remove(self.rng.index(voters.len()));
            }
            let survivors = self.machines.iter().filter(|machine| voters.contains(&machine.id()));
            let replicas: Vec<_> = survivors.map(|machine| salvage(store(machine, shard))).collect::<Result<_, _>>()?;
            let latest =
                replicas.into_iter().flatten().max_by_key(|replica| replica.last).ok_or("no folder has a replica")?;
            self.check_values(shard, "the restore", &*latest.rows)?;
        }
        Ok(())
    }

    fn tick(&mut self) -> Checked {
        self.now += 1;
        let now = self.now;
        for (_, shard, from, to, message) in self.messages.extract_if(.., |(at, ..)| *at <= now) {
            let receiver = self.machines.iter_mut().find(|machine| machine.id() == to);
            if let Some(replica) = receiver.and_then(|machine| machine.shards[shard].replica.as_mut()) {
                replica.core.on_message(from, message, &mut replica.effects);
            }
        }
        if now.is_multiple_of(ROUND_TICKS) {
            self.round()?;
        }
        for at in 0..self.machines.len() {
            (0..self.shards).try_for_each(|shard| self.run_replica(at, shard))?;
        }
        Ok(())
    }

    fn run_replica(&mut self, at: usize, shard: usize) -> Checked {
        for effect in self.machines[at].shards[shard].tick(Millis(self.now * 10))? {
            match effect {
                ReplicaEffect::Send { to, message } if !self.rng.chance(10) => {
                    self.messages.push((self.now + self.rng.range(1, 2), shard, self.machines[at].id(), to, message));
                }
                ReplicaEffect::Client(Effect::Reply { request, outcome: Ok(_), .. }) => self.on_answer(request.0),
                _ => {}
            }
        }
        Ok(())
    }

    /// Sends a write to the leader of its shard, if there is one.
    fn write(&mut self, fact: Fact) {
        let shard = if let Fact::Value(shard) = fact { shard } else { 0 };
        let Some((leader, _)) = self.leader(shard) else { return };
        let Some(replica) = &mut self.machines[leader].shards[shard].replica else { return };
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
            Some(Fact::Value(shard)) => known.values[shard].push(request),
            Some(Fact::Registered(node)) if known.nodes.iter().all(|(other, _)| *other != node) => {
                known.nodes.push((node, String::new()))
            }
            Some(Fact::Dead(node)) => drop(known.dead.insert(node)),
            Some(Fact::Voters(shard, voters)) => known.voters[shard] = voters,
            Some(Fact::Permits(before, after)) if known.permits == before => known.permits = after,
            _ => {}
        }
        known.nodes.retain(|(node, _)| !known.dead.contains(node));
    }

    /// The work of the client and of the nodes.
    fn round(&mut self) -> Checked {
        let leaders: Vec<_> = (0..self.shards).map(|shard| self.leader(shard)).collect();
        for at in 0..self.machines.len() {
            self.machines[at].report_progress();
            if self.machines[at].ends_at.is_some_and(|limit| self.now > limit) {
                self.machines[at].end(&mut self.rng);
            }
        }
        if leaders.iter().all(Option::is_none) {
            return Ok(());
        }
        for (shard, leader) in leaders.iter().enumerate() {
            let Some((_, status)) = leader else { continue };
            self.write(Fact::Value(shard));
            let voters: Addresses = status.voters.iter().map(|voter| (*voter, String::new())).collect();
            if voters != self.known.voters[shard] {
                self.write(Fact::Voters(shard, voters));
            }
        }
        for (node, _) in self.known.nodes.clone() {
            let phase =
                self.machines.iter().find(|machine| machine.node == node).map_or(Phase::Off, |machine| machine.phase);
            if phase == Phase::Leaving || (phase == Phase::Off && self.rng.chance(300)) {
                self.write(Fact::Dead(node));
            }
        }
        for at in 0..self.machines.len() {
            if self.machines[at].phase == Phase::Running && !self.is_registered(at) && self.rng.chance(600) {
                self.write(Fact::Registered(self.machines[at].node));
            }
            if self.rng.chance(700) && leaders[0].is_some() {
                self.machines[at].view = self.known.nodes.clone();
                self.machines[at].listed = self.known.voters.clone();
            }
            (0..self.shards).try_for_each(|shard| self.tend(at, shard))?;
            self.return_unused_permits(at);
            self.advance_drain(at, &leaders)?;
            self.advance_end(at, &leaders);
        }
        Ok(())
    }

    /// The model of the thread that places the replicas.
    fn tend(&mut self, at: usize, shard: usize) -> Checked {
        let machine = &mut self.machines[at];
        let part = &mut machine.shards[shard];
        let Some(status) = part.status().filter(|status| status.leads && machine.phase != Phase::Leaving) else {
            part.membership.on_lost();
            part.changing_until = None;
            return Ok(());
        };
        let in_folders =
            if self.wrong == Some(WrongRule::FoldersIgnored) { &SortedSet::new() } else { &self.in_folders };
        let is_ending = machine.phase == Phase::HandingOver;
        let spread = Spread { shard, voters: &machine.listed };
        let roster = Roster { wanted: self.wanted, nodes: &machine.view, in_folders, is_ending, spread };
        let steps = part.membership.next(&status, &roster);
        let needs_permit = steps
            .iter()
            .any(|step| matches!(step, MembershipStep::Change(change) if roster.needs_permit(change, &status.voters)));
        if needs_permit {
            part.changing_until = Some(status.last + 1);
            if !self.has_permit_to_change(at) {
                return Ok(());
            }
        } else if machine.listed.get(shard).is_some_and(|listed| {
            status.voters.iter().all(|voter| listed.contains_key(voter)) && listed.len() == status.voters.len()
        }) {
            part.changing_until.take_if(|last| status.applied >= *last);
        }
        for step in steps {
            match step {
                MembershipStep::Change(change) => self.machines[at].shards[shard].change_members(&change),
                MembershipStep::Transfer(to) => self.machines[at].shards[shard].transfer_leadership(Some(to)),
                MembershipStep::Hold(node) => {
                    let host = self.machines.iter_mut().find(|host| host.node == node && host.phase == Phase::Running);
                    let host = host.filter(|host| host.shards[shard].replica.is_none() && !host.has_failed_disk);
                    host.map_or(Ok(()), |host| host.open(shard, &Bootstrap::Join))?;
                }
            }
        }
        Ok(())
    }

    /// The model of the orderly end of a node without a folder. `leaders` has the machine and the status of each shard's leader.
    fn advance_end(&mut self, at: usize, leaders: &[Option<(usize, ReplicaStatus)>]) {
        let machine = &mut self.machines[at];
        let id = replica_of(machine.node);
        let is_only_voter = |shard: usize| machine.shards[shard].status().is_some_and(|own| own.voters == [id]);
        let has_left = |shard: usize| {
            let is_member = |group: &ReplicaStatus| group.voters.contains(&id) || group.learners.contains(&id);
            is_only_voter(shard) || leaders[shard].as_ref().is_some_and(|(_, group)| !is_member(group))
        };
        match machine.phase {
            Phase::HandingOver if !(0..self.shards).any(is_only_voter) || self.wrong == Some(WrongRule::NoHandOver) => {
                machine.phase = Phase::Leaving
            }
            Phase::Leaving if (0..self.shards).all(has_left) => machine.end(&mut self.rng),
            Phase::Leaving => {
                machine.hand_leaderships_over();
                for (shard, leader) in leaders.iter().enumerate() {
                    let Some((leader, group)) = leader else { continue };
                    if can_spare(id, &group.voters, &group.matched, group.committed) {
                        self.machines[*leader].shards[shard].change_members(&MembershipChange::Remove(id));
                    }
                }
            }
            _ => {}
        }
    }
}
