//! Reads in a group of three, with instant disks. The test delivers the messages, and ends the timers.

use std::collections::VecDeque;

use bytes::Bytes;

use super::*;
use crate::{
    replica::{Addresses, Bootstrap, DiskCore, DiskJob, MembershipChange, ReplicaConfig},
    shard::{ClientId, Effect, Filter, Request, RequestId, ShardLimits, SubscriptionId},
    store::MemoryStore,
    tables::{KeyValueRead, KeyValueWrite, Reply, Table},
};

struct Replica {
    core: ReplicaCore,
    disk: DiskCore<MemoryStore>,
    effects: Vec<ReplicaEffect>,
    timer: Option<u64>,
}

#[derive(Default)]
struct Group {
    replicas: Vec<Replica>,
    sent: VecDeque<(usize, ReplicaId, PeerMessage)>,
    replies: Vec<Reply>,
    requests: u64,
    disk_reads: usize,
}

fn id(at: usize) -> ReplicaId {
    ReplicaId(at as u64 + 1)
}

fn put(value: &'static str) -> Request {
    KeyValueWrite::Put { namespace: "n".into(), key: "k".into(), value: value.into(), overwrite: true }.into()
}

fn get() -> Request {
    Request::Read(KeyValueRead::Get { namespace: "n".into(), key: "k".into() }.into())
}

fn value(value: &'static str) -> Option<Reply> {
    Some(Reply::Value(Some(Bytes::from(value))))
}

impl Group {
    /// The first replica stands. All have just opened.
    fn opened() -> Self {
        let founders: Addresses = (0..3).map(|at| (id(at), format!("host {at}"))).collect();
        let open = |at| {
            let found = Bootstrap::Found(founders.clone());
            let (disk, recovered) = DiskCore::open(MemoryStore::new(), &found, ShardLimits::default()).unwrap();
            let core = ReplicaCore::open(ReplicaConfig::new(id(at), 5), recovered).unwrap();
            Replica { core, disk, effects: Vec::new(), timer: None }
        };
        let mut group = Self { replicas: (0..3).map(open).collect(), ..Self::default() };
        group.replicas[0].core.stand();
        group.settle(|_| true);
        group
    }

    /// The first replica leads, and has got a lease at time 100.
    fn leased() -> Self {
        let mut group = Self::opened();
        for at in 0..3 {
            group.end_timer(at);
        }
        group.settle(|_| true);
        group.ask(100, put("old"), true);
        assert_eq!(group.ask(100, get(), true), value("old"));
        group
    }

    fn work(&mut self, at: usize) {
        let Replica { core, disk, effects, timer } = &mut self.replicas[at];
        core.poll(effects).unwrap();
        while !effects.is_empty() {
            let mut done = Vec::new();
            for effect in effects.drain(..) {
                match effect {
                    ReplicaEffect::Send { to, message } => self.sent.push_back((at, to, message)),
                    ReplicaEffect::Disk(job) => {
                        self.disk_reads += usize::from(matches!(job, DiskJob::Read { .. }));
                        disk.run([job], &mut done).unwrap();
                    }
                    ReplicaEffect::Client(Effect::Reply { outcome, .. }) => self.replies.push(outcome.unwrap()),
                    ReplicaEffect::Timer { number, .. } => *timer = Some(number),
                    _ => {}
                }
            }
            disk.flush(&mut done).unwrap();
            for done in done {
                core.on_disk(done, effects).unwrap();
            }
            core.poll(effects).unwrap();
        }
    }

    /// Delivers the messages between connected replicas. Others are lost.
    fn settle(&mut self, is_connected: impl Fn(usize) -> bool) {
        loop {
            for at in 0..3 {
                self.work(at);
            }
            let Some((from, to, message)) = self.sent.pop_front() else { return };
            let to = to.0 as usize - 1;
            if let Some(to) = self.replicas.get_mut(to).filter(|_| is_connected(from) && is_connected(to)) {
                to.core.on_message(id(from), message, &mut to.effects);
            }
        }
    }

    /// Sends a request to the first replica, and returns its reply.
    fn ask(&mut self, now: u64, what: Request, is_connected: bool) -> Option<Reply> {
        self.requests += 1;
        let Replica { core, effects, .. } = &mut self.replicas[0];
        core.on_request(Millis(now), ClientId(1), RequestId(self.requests), what, effects);
        self.settle(|_| is_connected);
        self.replies.pop()
    }

    fn end_timer(&mut self, at: usize) {
        let Replica { core, effects, timer, .. } = &mut self.replicas[at];
        core.on_timer(timer.take().unwrap(), effects);
    }
}

// Guarantee of a replicated control store: For 4 ms after a majority has confirmed it, a leader answers reads alone. No other leader is
// elected meanwhile. The leader's clock may be up to 20 % slower than the others.
// Also tested by `no_successor_is_elected_before_both_promises_end`, `the_checks_find_a_vote_during_a_read_lease`.
#[test]
fn a_leader_answers_alone_only_during_its_lease() {
    let mut group = Group::leased();
    assert_eq!([103, 104].map(|now| group.ask(now, get(), false)), [value("old"), None]);
}

#[test]
fn a_read_in_the_second_half_renews_the_lease() {
    for (read_at, reply) in [(101, None), (102, value("old"))] {
        let mut group = Group::leased();
        group.ask(read_at, get(), true);
        assert_eq!(group.ask(105, get(), false), reply);
    }
}

#[test]
fn a_value_comes_from_the_cache_until_it_is_written() {
    let mut group = Group::leased();
    assert_eq!(
        ([101, 200].map(|now| group.ask(now, get(), true)), group.disk_reads),
        ([value("old"), value("old")], 1)
    );
    group.ask(200, put("new"), true);
    assert_eq!((group.ask(200, get(), true), group.disk_reads), (value("new"), 2));
}

#[test]
fn a_leased_read_waits_for_an_earlier_write_of_its_client() {
    let mut group = Group::leased();
    assert_eq!([put("new"), get()].map(|what| group.ask(101, what, false)), [None, None]);
}

#[test]
fn a_cached_value_does_not_overtake_a_subscription() {
    let mut group = Group::leased();
    let Replica { core, effects, .. } = &mut group.replicas[0];
    core.on_subscribe(ClientId(1), SubscriptionId(1), Filter::table(Table::KeyValue), None, effects);
    let disk_reads = [101, 101].map(|now| (group.ask(now, get(), true), group.disk_reads).1);
    assert_eq!(disk_reads, [2, 2]);
}

#[test]
fn a_change_of_members_ends_the_lease() {
    let mut group = Group::leased();
    group.replicas[0].core.change_members(&MembershipChange::AddLearner(id(3), "host 3".to_owned())).unwrap();
    group.settle(|_| true);
    assert_eq!(group.ask(101, get(), false), None);
}

#[test]
fn no_successor_is_elected_before_both_promises_end() {
    for order in [[1, 2], [2, 1]] {
        let mut group = Group::leased();
        for replica in &mut group.replicas[1..3] {
            replica.core.on_peer_died(id(0));
        }
        let leads = order.map(|at| {
            group.settle(|at| at != 0);
            group.end_timer(at);
            group.settle(|at| at != 0);
            group.replicas[1].core.leads()
        });
        assert_eq!(leads, [false, true]);
    }
}

#[test]
fn a_replica_opens_with_a_promise() {
    assert!(!Group::opened().replicas[0].core.leads());
}
