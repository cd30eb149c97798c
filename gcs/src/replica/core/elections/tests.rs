//! Elections in a group with instant disks, and a network that the test controls.

use std::collections::VecDeque;

use super::*;
use crate::{
    replica::{Bootstrap, DiskCore, DiskDone, DiskJob, PeerMessage, ReplicaEffect},
    shard::{ClientId, RequestId, ShardLimits},
    store::MemoryStore,
    tables::{JobWrite, Write},
    Millis,
};

/// Replicas 1 to n, and their messages that were not delivered yet.
struct Group {
    cores: Vec<ReplicaCore>,
    sent: VecDeque<(u64, u64, PeerMessage)>,
    now: Millis,
    requests: u64,
    /// Whether the disks complete no write.
    is_stalled: bool,
}

impl Group {
    /// A group that the last replica leads.
    fn new(replicas: u64) -> Self {
        let founders = (1..=replicas).map(|id| (ReplicaId(id), format!("host {id}"))).collect();
        let open = |id| {
            let found = Bootstrap::Found(std::clone::Clone::clone(&founders));
            let (_, recovered) = DiskCore::open(MemoryStore::new(), &found, ShardLimits::default()).unwrap();
            ReplicaCore::open(ReplicaConfig { read_lease_ms: 0, ..ReplicaConfig::new(ReplicaId(id), 5) }, recovered)
                .unwrap()
        };
        let cores = (1..=replicas).map(open).collect();
        let mut group = Self { cores, sent: VecDeque::new(), now: Millis(1_000), requests: 0, is_stalled: false };
        group.core(replicas).stand();
        group.settle();
        assert_eq!(group.leaders(), [replicas]);
        group
    }

    fn core(&mut self, id: u64) -> &mut ReplicaCore {
        &mut self.cores[id as usize - 1]
    }

    /// Runs one replica and its disk until it has nothing to do.
    fn work(&mut self, id: u64) {
        let mut effects = Vec::new();
        loop {
            self.core(id).poll(&mut effects).unwrap();
            self.core(id).sanity_check();
            if effects.is_empty() {
                return;
            }
            for effect in std::mem::take(&mut effects) {
                let done = match effect {
                    ReplicaEffect::Send { to, message } => {
                        self.sent.push_back((id, to.0, message));
                        continue;
                    }
                    ReplicaEffect::Disk(_) if self.is_stalled => continue,
                    ReplicaEffect::Disk(DiskJob::Append { ticket, .. }) => DiskDone::Persisted(ticket),
                    ReplicaEffect::Disk(DiskJob::Apply { position, .. }) => DiskDone::Applied(position.index),
                    _ => continue,
                };
                self.core(id).on_disk(done, &mut effects).unwrap();
            }
        }
    }

    /// Runs all replicas, and delivers the messages for which `receives` accepts sender and receiver. Others are lost.
    fn settle_if(&mut self, receives: impl Fn(u64, u64) -> bool) {
        loop {
            for id in 1..=self.cores.len() as u64 {
                self.work(id);
            }
            let Some((from, to, message)) = self.sent.pop_front() else { return };
            if receives(from, to) {
                self.core(to).on_message(ReplicaId(from), message, &mut Vec::new());
            }
        }
    }

    fn settle(&mut self) {
        self.settle_if(|_, _| true);
    }

    /// The leader receives a write, which the replicas accepted by `receives` append to their logs.
    fn write(&mut self, leader: u64, receives: impl Fn(u64) -> bool) {
        self.requests += 1;
        let now = self.now;
        let request = RequestId(self.requests);
        let write = Write::from(JobWrite::NextId);
        self.core(leader).on_request(now, ClientId(1), request, write.into(), &mut Vec::new());
        self.settle_if(|from, to| receives(from) && receives(to));
    }

    /// These replicas notice the end of a process. Its messages are lost from now on.
    fn notice(&mut self, gone: u64, ids: &[u64]) {
        for id in ids {
            self.core(*id).on_peer_died(ReplicaId(gone));
            self.work(*id);
        }
    }

    fn tick(&mut self, ids: &[u64]) {
        self.now.0 += 10;
        for id in ids {
            let now = self.now;
            self.core(*id).on_tick(now, &mut Vec::new());
            self.work(*id);
        }
    }

    fn leaders(&self) -> Vec<u64> {
        self.cores.iter().filter(|core| core.leads()).map(|core| core.config.id.0).collect()
    }

    fn standing(&self) -> Vec<u64> {
        let stands =
            |core: &&ReplicaCore| matches!(core.raw.raft.state, StateRole::PreCandidate | StateRole::Candidate);
        self.cores.iter().filter(stands).map(|core| core.config.id.0).collect()
    }
}

// Guarantee of a replicated control store: A write that takes less than two seconds on the disks of the followers causes no election.
#[test]
fn a_leader_outlasts_slow_disks_but_not_stalled_ones() {
    let mut group = Group::new(3);
    group.is_stalled = true;
    group.write(3, |_| true);
    let timeout = group.core(3).config.election_ticks;
    for (timeouts, leaders) in [(crate::replica::core::ready::STALL_TIMEOUTS - 1, vec![3]), (4, vec![])] {
        for _ in 0..timeouts * timeout {
            group.tick(&[1, 2, 3]);
            group.settle();
        }
        assert_eq!(group.leaders(), leaders);
    }
}

#[test]
fn the_end_of_a_leader_makes_the_first_in_rank_lead_without_a_tick() {
    let mut group = Group::new(3);
    group.notice(3, &[1, 2]);
    assert_eq!(group.standing(), [1]);
    group.settle_if(|from, to| from != 3 && to != 3);
    assert_eq!(group.leaders(), [1, 3]);
}

#[test]
fn if_the_first_in_rank_lags_the_next_leads_without_a_tick() {
    let mut group = Group::new(3);
    group.write(3, |id| id != 1);
    group.notice(3, &[1, 2]);
    group.settle_if(|from, to| from != 3 && to != 3);
    assert_eq!(group.leaders(), [2, 3]);
}

#[test]
fn an_early_vote_request_is_answered_once_the_leader_is_lost() {
    for lagging in [false, true] {
        let mut group = Group::new(3);
        group.write(3, |id| id != 1 || !lagging);
        group.notice(3, &[1]);
        group.settle_if(|from, to| from != 3 && to != 3);
        assert_eq!(group.leaders(), [3], "the lease of the leader is still valid");
        group.notice(3, &[2]);
        group.settle_if(|from, to| from != 3 && to != 3);
        assert_eq!(group.leaders().first(), Some(if lagging { &2 } else { &1 }));
    }
}

#[test]
fn in_a_group_of_five_one_candidate_stands_at_a_time() {
    let mut group = Group::new(5);
    // The logs of the fourth and third are longer than that of the second, which is longer than that of the first.
    group.write(5, |id| id != 1);
    group.write(5, |id| id > 2);
    group.notice(5, &[1, 2, 3, 4]);
    assert_eq!(group.standing(), [1]);
    group.settle_if(|from, to| from != 5 && to != 5);
    assert_eq!(group.leaders(), [3, 5]);
    assert_eq!(group.core(3).status().term, 3, "no vote was split");
}

#[test]
fn a_vote_request_that_came_much_too_early_expires() {
    let mut group = Group::new(3);
    group.notice(3, &[1]);
    group.settle_if(|from, to| from != 3 && to != 3);
    for _ in 0..EARLY_TICKS {
        group.tick(&[2]);
    }
    group.notice(3, &[2]);
    assert!(
        group.sent.iter().all(|(from, ..)| *from != 2),
        "it does not vote for a replica that may have ended its candidacy"
    );
    // The second waits for its own turn.
    for _ in 0..=RANK_TICKS {
        group.tick(&[2]);
    }
    group.settle_if(|from, to| from != 3 && to != 3);
    assert_eq!(group.leaders(), [2, 3]);
}

#[test]
fn a_silent_leader_is_replaced_although_clocks_differ_by_a_tick() {
    let mut group = Group::new(3);
    let mut ticks = 0;
    // The first receives nothing from now on. The second received a message from the leader two ticks later.
    while group.standing() != [1] {
        group.tick(if ticks < 2 { &[1] } else { &[1, 2] });
        ticks += 1;
        assert!(ticks < 100);
    }
    group.settle_if(|from, to| from != 3 && to != 3);
    let stood = group.cores[0].config.election_ticks;
    for _ in 0..EARLY_TICKS {
        group.tick(&[1, 2]);
        group.settle_if(|from, to| from != 3 && to != 3);
    }
    assert!(ticks >= stood && group.leaders().first().is_some_and(|id| *id != 3), "{:?}", group.leaders());
}

#[test]
fn a_connection_reset_by_mistake_does_not_replace_the_leader() {
    let mut group = Group::new(3);
    group.notice(3, &[1]);
    group.settle();
    for _ in 0..10 {
        group.tick(&[1, 2, 3]);
        group.settle();
    }
    assert_eq!(group.leaders(), [3]);
    assert_eq!(group.core(1).leader(), Some(ReplicaId(3)));
}

#[test]
fn a_replica_stops_if_a_disk_was_rolled_back() {
    // The first replica confirms a write, and then forgets it. The second never has it.
    let rolled_back = || {
        let mut group = Group::new(3);
        group.write(3, |id| id != 2);
        group.cores[0] = Group::new(3).cores.remove(0);
        group
    };
    let fails = |group: &mut Group, leader: u64, follower: u64| {
        group.work(leader);
        for (_, _, message) in std::mem::take(&mut group.sent).into_iter().filter(|(_, to, _)| *to == follower) {
            group.core(follower).on_message(ReplicaId(leader), message, &mut Vec::new());
        }
        matches!(group.core(follower).poll(&mut Vec::new()), Err(crate::replica::ReplicaFailed::Contradicted(3)))
    };
    let mut group = rolled_back();
    group.core(3).raw.ping();
    assert!(fails(&mut group, 3, 1), "the leader counts on the lost entry");

    let mut group = rolled_back();
    for id in [2, 1] {
        group.core(id).on_peer_died(ReplicaId(3));
    }
    group.settle_if(|from, to| from != 3 && to != 3);
    group.core(1).raw.raft.mut_prs().get_mut(3).unwrap().resume();
    group.core(1).raw.raft.send_append(3);
    assert!(fails(&mut group, 1, 3), "the new leader lacks a committed entry");
}
