//! The control store: Raft replicas on the first three nodes, and a client on each node.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    io,
    rc::Rc,
};

use actinic_actors::protocol::ProcessId;
use actinic_gcs::{
    replica::{Bootstrap, DiskCore, PeerMessage, ReplicaConfig, ReplicaCore, ReplicaEffect, ReplicaFailed, ReplicaId},
    shard::{ClientId, Effect, Request, RequestError, RequestId, ShardLimits},
    store::{Batch, Column, MemoryStore, Row, Store, StoreError, View},
    tables::{Reply, TableError},
    Millis, NodeId,
};
use bytes::Bytes;

use super::{network::Message, node::Purpose, node_id, number_of, World};

const REPLICAS: u64 = 3;
/// A request without an answer goes to the next replica after this time.
const RETRY_MS: u64 = 300;

pub(super) fn replica_of(node: NodeId) -> Option<ReplicaId> {
    Some(number_of(node)).filter(|number| *number <= REPLICAS).map(ReplicaId)
}

fn node_of(number: u64) -> ProcessId {
    ProcessId::manager(node_id(number))
}

/// A disk that can be full. It outlives the replica.
#[derive(Clone, Default)]
struct Disk {
    rows: Rc<RefCell<MemoryStore>>,
    is_full: Rc<Cell<bool>>,
}

impl Disk {
    fn write(&self, write: impl FnOnce(&mut MemoryStore) -> Result<(), StoreError>) -> Result<(), StoreError> {
        match self.is_full.get() {
            true => Err(StoreError::Io { column: Column::Log, source: io::ErrorKind::StorageFull.into() }),
            false => write(&mut self.rows.borrow_mut()),
        }
    }
}

impl Store for Disk {
    fn get(&self, column: Column, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.rows.borrow().get(column, key)
    }

    fn scan(&self, column: Column, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, StoreError> {
        self.rows.borrow().scan(column, prefix, from, limit)
    }

    fn apply(&mut self, batch: Batch) -> Result<(), StoreError> {
        self.write(|rows| rows.apply(batch))
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        self.write(MemoryStore::sync)
    }

    fn apply_rebuildable(&mut self, batch: Batch) -> Result<(), StoreError> {
        self.write(|rows| rows.apply_rebuildable(batch))
    }

    fn begin_persist(&mut self) -> Result<(), StoreError> {
        self.write(MemoryStore::begin_persist)
    }

    fn finish_persist(&mut self) -> Result<(), StoreError> {
        self.write(MemoryStore::finish_persist)
    }

    fn view(&self) -> Result<Box<dyn View>, StoreError> {
        self.rows.borrow().view()
    }

    fn clear_stage(&mut self) -> Result<(), StoreError> {
        self.write(MemoryStore::clear_stage)
    }

    fn stage(&mut self, staged: &[(Column, Bytes, Bytes)]) -> Result<(), StoreError> {
        self.write(|rows| rows.stage(staged))
    }

    fn install(&mut self, batch: Batch) -> Result<(), StoreError> {
        self.write(|rows| rows.install(batch))
    }
}

pub(super) struct Replica {
    config: ReplicaConfig,
    disk: Disk,
    pub(super) full_until: u64,
    /// `None` after a failure of the disk.
    running: Option<(ReplicaCore, DiskCore<Disk>)>,
}

impl Replica {
    pub(super) fn new(id: ReplicaId, seed: u64) -> Self {
        let config =
            ReplicaConfig { election_ticks: 10, heartbeat_ticks: 2, read_lease_ms: 0, ..ReplicaConfig::new(id, seed) };
        Self { config, disk: Disk::default(), full_until: 0, running: None }
    }

    /// Handles a message, and does the work of the disk. Returns the messages to send.
    pub(super) fn handle(
        &mut self,
        now: Millis,
        from: ProcessId,
        message: Message,
    ) -> Result<Vec<(ProcessId, Message)>, String> {
        self.disk.is_full.set(now.0 < self.full_until);
        let mut sent = Vec::new();
        match self.step(now, from, message, &mut sent) {
            Ok(()) => {}
            Err(_) if self.disk.is_full.get() => self.running = None,
            Err(error) => return Err(format!("{} has failed: {error}", self.config.id)),
        }
        Ok(sent)
    }

    fn step(
        &mut self,
        now: Millis,
        from: ProcessId,
        message: Message,
        sent: &mut Vec<(ProcessId, Message)>,
    ) -> Result<(), ReplicaFailed> {
        let (core, disk) = match &mut self.running {
            Some(running) => running,
            None => {
                let founders = Bootstrap::Found((1..=REPLICAS).map(|id| (ReplicaId(id), id.to_string())).collect());
                let (disk, recovered) = DiskCore::open(self.disk.clone(), &founders, ShardLimits::default())?;
                self.running.insert((ReplicaCore::open(self.config.clone(), recovered)?, disk))
            }
        };
        let mut effects = Vec::new();
        let sender = number_of(from.node);
        match message {
            Message::Raft(bytes) => {
                if let Ok(message) = PeerMessage::decode(&bytes) {
                    core.on_message(ReplicaId(sender), message, &mut effects);
                }
            }
            Message::GcsRequest(id, request) => {
                core.on_request(now, ClientId(sender.into()), id, request, &mut effects)
            }
            _ => core.on_tick(now, &mut effects),
        }
        loop {
            core.poll(&mut effects)?;
            let mut jobs = Vec::new();
            let mut done = Vec::new();
            for effect in effects.drain(..) {
                let reply = |client: ClientId, id, outcome| (node_of(client.0 as u64), Message::GcsReply(id, outcome));
                match effect {
                    ReplicaEffect::Send { to, message } => {
                        sent.push((node_of(to.0), Message::Raft(message.encode().into())))
                    }
                    ReplicaEffect::Disk(job) => jobs.push(job),
                    ReplicaEffect::Client(Effect::Reply { client, request, outcome, .. }) => {
                        sent.push(reply(client, request, outcome))
                    }
                    ReplicaEffect::Refuse { client, request, error } => sent.push(reply(client, request, Err(error))),
                    _ => {}
                }
            }
            if jobs.is_empty() {
                return Ok(());
            }
            disk.run(jobs, &mut done)?;
            disk.flush(&mut done)?;
            done.into_iter().try_for_each(|done| core.on_disk(done, &mut effects))?;
        }
    }
}

/// Sends the requests of a node one at a time, and repeats each until it is answered.
#[derive(Default)]
pub(super) struct Client {
    pub(super) queue: VecDeque<(Request, Purpose)>,
    /// The number of the first request, and the time of its last attempt.
    number: u64,
    sent_at: Option<u64>,
    leader: u64,
}

impl Client {
    /// Returns the purpose of the first request, if this reply is its outcome.
    pub(super) fn on_reply(
        &mut self,
        id: RequestId,
        outcome: Result<Reply, RequestError>,
    ) -> Option<(Purpose, Result<Reply, TableError>)> {
        let outcome = match outcome {
            _ if id.0 != self.number + 1 => return None,
            Ok(reply) => Ok(reply),
            Err(RequestError::Refused(error)) => Err(error),
            Err(RequestError::NotLeader { leader: Some(leader) }) => {
                self.leader = leader - 1;
                self.sent_at = None;
                return None;
            }
            Err(_) => return None,
        };
        self.number += 1;
        self.sent_at = None;
        Some((self.queue.pop_front()?.1, outcome))
    }
}

impl World {
    /// Sends the first request of a node, if that is due.
    pub(super) fn send_request(&mut self, node: NodeId) {
        let (now, Some(client)) = (self.now, self.nodes.get_mut(&node).map(|node| &mut node.client)) else { return };
        let Some((request, _)) = client.queue.front().filter(|_| client.sent_at.is_none_or(|at| now >= at + RETRY_MS))
        else {
            return;
        };
        client.leader = (client.leader + u64::from(client.sent_at.replace(now).is_some())) % REPLICAS;
        let to = node_of(client.leader + 1);
        let message = Message::GcsRequest(RequestId(client.number + 1), request.clone());
        self.send(ProcessId::manager(node), to, message);
    }
}
