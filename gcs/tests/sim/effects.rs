//! The shell of a simulated replica: carries out the effects of both halves, with random delays.

use actinic_gcs::{
    replica::{DiskDone, DiskJob, PeerMessage, ReplicaEffect, ReplicaId},
    shard::{ClientId, Effect, RequestError, RequestId},
    tables::Reply,
};
use raft::eraftpb::MessageType;

use super::{
    event::{Event, ToClient, ToWatcher},
    host::Standing,
    plan::MILLISECOND,
    world::World,
};

/// The number of disk runs between two checks of the whole disk.
const LOOK_EVERY: u64 = 64;

impl World {
    pub(crate) fn carry_out(&mut self, host: usize, effect: ReplicaEffect) {
        match effect {
            ReplicaEffect::Send { to, message } => self.send(host, to, &message),
            ReplicaEffect::Disk(job) => {
                let life = self.hosts[host].life;
                let at = self.now + self.rng.range(10, 200);
                let Some(process) = self.hosts[host].process.as_mut() else { return };
                process.jobs.push_back(job);
                if !process.disk_busy {
                    process.disk_busy = true;
                    self.queue.push(at, Event::DiskRun { host, life });
                }
            }
            ReplicaEffect::Client(effect) => self.send_to_client(host, effect),
            ReplicaEffect::Refuse { client, request, error } => self.answer(host, client, request, Err(error)),
            ReplicaEffect::RefuseSubscription { client, subscription } => {
                let leader = self.hosts[host].process.as_ref().and_then(|process| process.core.leader());
                self.tell(host, client, ToClient::Watch(subscription, ToWatcher::Refused { leader }));
            }
            ReplicaEffect::Leader { leader, led, leads } => {
                let id = self.hosts[host].id;
                self.say(|| format!("{id} reports leader {leader:?}, led {led}, leads {leads}"));
                if leads {
                    self.figure_8_goes_on(host);
                }
                let Some(process) = self.hosts[host].process.as_ref() else { return };
                let clients: Vec<ClientId> = process.clients.keys().copied().collect();
                for client in clients {
                    self.tell(host, client, ToClient::Leader { leader, led });
                }
            }
            ReplicaEffect::Members(members) => {
                self.say(|| format!("{} receives members {:?}", self.hosts[host].id, members.keys()));
                self.hosts[host].members = members;
            }
            ReplicaEffect::Timer { number, after_ms } => {
                let life = self.hosts[host].life;
                let rate = self.hosts[host].clock.rate;
                self.queue.push(self.now + after_ms * 1_000_000 / rate, Event::Timer { host, life, number });
            }
            ReplicaEffect::Removed => {
                self.say(|| format!("{} is notified of its removal", self.hosts[host].id));
                if self.rng.chance(700) {
                    self.hosts[host].standing = Standing::Gone;
                }
            }
            other => self.checks.fail("every effect is known", format!("{other:?}")),
        }
    }

    fn send(&mut self, host: usize, to: ReplicaId, message: &PeerMessage) {
        if let PeerMessage::Raft(message) = message
            && matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat)
        {
            self.checks.on_leader(message.term, self.hosts[host].id);
        }
        let Some(other) = self.host_of(to) else {
            return self.checks.fail("messages go to replicas", format!("{message:?} to {to}"));
        };
        if self.network.is_cut(host, other) {
            return;
        }
        let (first, second) = self.network.copies(&mut self.rng);
        let bytes = message.encode();
        if let Some(after) = second {
            self.queue.push(self.now + after, Event::Peer { host: other, from: host, bytes: bytes.clone() });
        }
        if let Some(after) = first {
            self.queue.push(self.now + after, Event::Peer { host: other, from: host, bytes });
        }
    }

    fn send_to_client(&mut self, host: usize, effect: Effect) {
        match effect {
            Effect::Reply { client, request, outcome, .. } => self.answer(host, client, request, outcome),
            Effect::Subscribed { client, subscription, sequence, .. } => {
                self.tell(host, client, ToClient::Watch(subscription, ToWatcher::Subscribed(sequence)));
            }
            Effect::ResyncNeeded { client, subscription, sequence, .. } => {
                self.tell(host, client, ToClient::Watch(subscription, ToWatcher::Resync(sequence)));
            }
            Effect::Notify { client, subscription, change, .. } => {
                self.tell(host, client, ToClient::Watch(subscription, ToWatcher::Notify(change)));
            }
            other => self.checks.fail("every effect is known", format!("{other:?}")),
        }
    }

    fn answer(&mut self, host: usize, client: ClientId, request: RequestId, answer: Result<Reply, RequestError>) {
        let Some(process) = self.hosts[host].process.as_mut() else { return };
        if let Some(client) = process.stale.remove(&(client, request)) {
            let at = self.now + self.network.delay(&mut self.rng);
            return self.queue.push(at, Event::StaleAnswer { client, request, answer });
        }
        self.tell(host, client, ToClient::Answer(request, answer));
    }

    // --- the disk --------------------------------------------------------------------------------------------------

    /// Runs all waiting jobs of a disk, then its fsync.
    pub(crate) fn disk_run(&mut self, host: usize) {
        let few = self.rng.chance(100);
        let id = self.hosts[host].id;
        let life = self.hosts[host].life;
        let Some(process) = self.hosts[host].process.as_mut() else { return };
        let len = if few { 1.min(process.jobs.len()) } else { process.jobs.len() };
        let jobs: Vec<DiskJob> = process.jobs.drain(..len).collect();
        let writes = jobs.iter().any(|job| matches!(job, DiskJob::Append { .. } | DiskJob::Install { .. }));
        for job in &jobs {
            self.checks.on_job(id, job);
        }
        let mut done = Vec::new();
        let ran = process.disk.run(jobs, &mut done);
        process.disk_runs += 1;
        let look = process.disk_runs % LOOK_EVERY == 0;
        self.pass_to_core(host, done);
        if let Err(error) = ran {
            return self.replica_failed(host, &error);
        }
        if look {
            self.check_disk(host);
        }
        let takes = if writes { self.fsync_us(host) } else { self.rng.range(1, 50) };
        self.queue.push(self.now + takes, Event::DiskFlush { host, life });
    }

    pub(crate) fn disk_flush(&mut self, host: usize) {
        let life = self.hosts[host].life;
        let Some(process) = self.hosts[host].process.as_mut() else { return };
        let mut done = Vec::new();
        let flushed = process.disk.flush(&mut done);
        process.disk_busy = !process.jobs.is_empty();
        if process.disk_busy {
            self.queue.push(self.now + self.rng.range(10, 300), Event::DiskRun { host, life });
        }
        self.pass_to_core(host, done);
        if let Err(error) = flushed {
            self.replica_failed(host, &error);
        }
    }

    pub(crate) fn check_disk(&mut self, host: usize) {
        let Some(process) = self.hosts[host].process.as_ref() else { return };
        if let Err(error) = process.disk.sanity_check() {
            let detail = format!("{}: {error:?}", self.hosts[host].id);
            self.checks.fail("a disk can be read", detail);
        }
    }

    fn fsync_us(&mut self, host: usize) -> u64 {
        let (least, most) = self.plan.fsync_us;
        let usual = self.rng.range(least, most);
        if self.now < self.hosts[host].disk_slow_until {
            usual + self.rng.below(300 * MILLISECOND)
        } else if !self.healed && self.rng.chance(self.plan.fsync_slow) {
            usual + self.rng.below(800 * MILLISECOND)
        } else {
            usual
        }
    }

    /// Passes results of the disk to the core, in order.
    fn pass_to_core(&mut self, host: usize, done: Vec<DiskDone>) {
        let life = self.hosts[host].life;
        let after = self.rng.range(5, 100);
        let Some(process) = self.hosts[host].process.as_mut() else { return };
        process.result_at = process.result_at.max(self.now + after);
        if !done.is_empty() {
            self.queue.push(process.result_at, Event::DiskResult { host, life, done });
        }
    }

    pub(crate) fn on_disk_result(&mut self, host: usize, done: Vec<DiskDone>) {
        for done in done {
            self.feed(host, |core, effects| core.on_disk(done, effects));
        }
    }
}
