//! A leader with a small log and a replica that joins it, both with their disks.

use std::collections::VecDeque;

use bytes::Bytes;

use super::*;
use crate::{
    replica::{Bootstrap, DiskCore, MembershipChange, PeerMessage, ReplicaConfig, ReplicaId},
    shard::{ClientId, RequestId, ShardLimits},
    store::MemoryStore,
    tables::{KeyValueWrite, Write},
    Millis,
};

struct Replica {
    core: ReplicaCore,
    disk: DiskCore<MemoryStore>,
    effects: Vec<ReplicaEffect>,
}

impl Replica {
    fn new(id: u64, bootstrap: &Bootstrap) -> Self {
        let (disk, recovered) = DiskCore::open(MemoryStore::new(), bootstrap, ShardLimits::default()).unwrap();
        let config =
            ReplicaConfig { log_entries_max: 8, chunk_bytes_max: 1_000, ..ReplicaConfig::new(ReplicaId(id), 5) };
        Self { core: ReplicaCore::open(config, recovered).unwrap(), disk, effects: Vec::new() }
    }

    /// Runs both halves until they have nothing to do. Returns the messages to the other replica, and how many views were taken.
    fn work(&mut self) -> (Vec<PeerMessage>, usize) {
        let mut sent = Vec::new();
        let mut views = 0;
        loop {
            self.core.poll(&mut self.effects).unwrap();
            self.core.sanity_check();
            let mut jobs = Vec::new();
            for effect in std::mem::take(&mut self.effects) {
                match effect {
                    ReplicaEffect::Send { message, .. } => sent.push(message),
                    ReplicaEffect::Disk(job) => jobs.push(job),
                    _ => {}
                }
            }
            if jobs.is_empty() {
                return (sent, views);
            }
            views += jobs.iter().filter(|job| matches!(job, DiskJob::TakeSnapshot(_))).count();
            let mut done = Vec::new();
            self.disk.run(jobs, &mut done).unwrap();
            self.disk.flush(&mut done).unwrap();
            for done in done {
                self.core.on_disk(done, &mut self.effects).unwrap();
            }
        }
    }
}

struct Pair {
    leader: Replica,
    learner: Replica,
    /// Messages on their way, with whether they go to the learner.
    sent: VecDeque<(bool, PeerMessage)>,
    now: Millis,
    writes: u64,
    views: usize,
}

impl Pair {
    fn new() -> Self {
        let founder = Bootstrap::Found([(ReplicaId(1), "host 1".to_owned())].into());
        let leader = Replica::new(1, &founder);
        let learner = Replica::new(2, &Bootstrap::Join);
        Self { leader, learner, sent: VecDeque::new(), now: Millis(0), writes: 0, views: 0 }
    }

    fn work(&mut self) {
        let (sent, views) = self.leader.work();
        self.views += views;
        self.sent.extend(sent.into_iter().map(|message| (true, message)));
        self.sent.extend(self.learner.work().0.into_iter().map(|message| (false, message)));
    }

    fn tick(&mut self) {
        self.now.0 += 10;
        self.leader.core.on_tick(self.now, &mut self.leader.effects);
        self.learner.core.on_tick(self.now, &mut self.learner.effects);
        self.work();
    }

    /// Applies this number of writes at the leader, with a tick after each.
    fn write(&mut self, count: u64) {
        for _ in 0..count {
            self.writes += 1;
            let key = Bytes::from(self.writes.to_be_bytes().to_vec());
            let value = Bytes::from(vec![7; 100]);
            let write: Write = KeyValueWrite::Put { namespace: "".into(), key, value, overwrite: true }.into();
            let request = RequestId(self.writes);
            self.leader.core.on_request(self.now, ClientId(1), request, write.into(), &mut self.leader.effects);
            self.tick();
        }
    }

    /// Delivers the oldest message. Returns whether it was a part of a snapshot.
    fn deliver(&mut self) -> bool {
        let Some((to_learner, message)) = self.sent.pop_front() else { return false };
        let is_chunk = matches!(message, PeerMessage::Chunk { .. });
        let (from, to) = if to_learner { (1, &mut self.learner) } else { (2, &mut self.leader) };
        to.core.on_message(ReplicaId(from), message, &mut to.effects);
        self.work();
        is_chunk
    }
}

#[test]
fn a_replica_catches_up_while_clients_write_all_the_time() {
    let mut pair = Pair::new();
    pair.write(50);
    assert!(pair.leader.core.status().log_entries <= 9, "without other replicas the log is short");
    pair.leader.core.change_members(&MembershipChange::AddLearner(ReplicaId(2), "host 2".to_owned())).unwrap();
    pair.work();
    let mut chunks = 0;
    for _ in 0..2_000 {
        if pair.sent.is_empty() {
            pair.tick();
        }
        if pair.deliver() {
            chunks += 1;
            pair.write(10);
        }
    }
    assert!(chunks > 5, "{chunks} chunks");
    assert_eq!(pair.views, 1, "the first snapshot is still of use when it has arrived");
    assert_eq!(pair.learner.core.status().applied, pair.leader.core.status().applied);
    for _ in 0..10 {
        pair.tick();
        while !pair.sent.is_empty() {
            pair.deliver();
        }
    }
    assert!(pair.leader.core.status().log_entries <= 8, "the log is short again");
}
