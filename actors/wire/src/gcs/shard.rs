//! The `GcsShard`: the Actix actor of one replica of one shard.
//!
//! The actor passes events to the [`ReplicaCore`], and the core's effects to the disk, the other replicas and the clients. The disk part
//! of the replica runs on its own thread if it can block ([`disk`]), and inline if the rows are in memory. After a disk failure the
//! actor opens the replica again.
//!
//! Invariants:
//!
//! - The arbiter never waits for a disk.
//! - Effects are carried out in their order.
//! - The requests of one message share one log entry and one fsync with the requests that were queued during the previous write.
//! - After a disk failure the replica is silent until it is open again. Its clients and peers are redirected.

mod disk;
mod error;

use std::time::Duration;

use actinic_actors_base::{
    sorted::SortedMap,
    ticks::{Ticking, Ticks},
};
#[cfg(feature = "rocksdb")]
use actinic_gcs::store::{RocksOptions, StoreIdentity};
use actinic_gcs::{
    replica::{
        Addresses, Bootstrap, DiskDone, PeerMessage, ReplicaConfig, ReplicaCore, ReplicaEffect, ReplicaFailed,
        ReplicaId, ReplicaStatus,
    },
    shard::{ClientId, Effect, RequestError, ShardLimits},
    store::{StoreError, View},
    Millis,
};
use actix::prelude::*;
use futures::channel::oneshot;

use self::disk::{Disk, DiskReport};
use super::client::messages::{
    addressed, AdminError, AnswerFrame, Answers, Ask, ChangeMembers, ClientGone, Frame, FromPeer, GetFailure,
    GetStatus, PeerGone, TransferLeadership,
};
use super::clock::WallClock;

/// The tick interval of a replica in a group: the leader sends heartbeats.
pub const TICK: Duration = Duration::from_millis(10);
/// Pause before a replica is opened again after a disk failure.
const REOPEN_AFTER: Duration = Duration::from_millis(500);

/// The capacity that the list of effects keeps between two messages.
const EFFECTS_KEPT_MAX: usize = 512;

/// Sends messages to the other replicas. It never blocks, and may drop messages.
pub trait PeerLinks: Send {
    fn send(&mut self, to: ReplicaId, message: PeerMessage);
    /// Sets the members of the group with their addresses.
    fn set_members(&mut self, members: &Addresses);
}

/// The store of a replica.
#[derive(Clone, Debug)]
pub enum ShardStore {
    /// In memory; lost with the process.
    Memory,
    /// In a folder.
    #[cfg(feature = "rocksdb")]
    Rocks {
        path: std::path::PathBuf,
        /// The cluster and shard that the folder belongs to.
        identity: StoreIdentity,
        options: RocksOptions,
    },
}

/// The configuration of a replica's actor.
pub struct ShardSetup {
    /// The index of the shard.
    pub index: usize,
    pub replica: ReplicaConfig,
    /// The initial members, used if the store is empty.
    pub bootstrap: Bootstrap,
    pub store: ShardStore,
    /// The connections to the other replicas, if there are any.
    pub links: Option<Box<dyn PeerLinks>>,
}

impl ShardSetup {
    /// The id of a replica that is [alone](Self::alone).
    pub const ONLY_REPLICA: ReplicaId = ReplicaId(1);

    /// The only replica of the only shard.
    #[must_use]
    pub fn alone(store: ShardStore) -> Self {
        let id = Self::ONLY_REPLICA;
        Self {
            index: 0,
            replica: ReplicaConfig::new(id, 0),
            bootstrap: Bootstrap::Found([(id, String::new())].into()),
            store,
            links: None,
        }
    }
}

/// The actor of a replica.
pub struct GcsShard {
    setup: ShardSetup,
    clock: WallClock,
    core: Option<ReplicaCore>,
    disk: Option<Disk>,
    clients: SortedMap<ClientId, Recipient<Answers>>,
    effects: Vec<ReplicaEffect>,
    /// The senders of the answers to `ChangeMembers` requests that are in progress.
    change_answers: Vec<oneshot::Sender<Result<(), AdminError>>>,
    ticks: Ticks,
    timer: Option<SpawnHandle>,
    /// How often the replica has been opened. The disk's reports from earlier openings are ignored.
    opening: u64,
    /// Why the replica cannot write, until it has written again.
    failure: Option<String>,
    /// The number of expired leases so far. It selects the client that receives an expired lease.
    expired_leases: usize,
    /// The number of active [`HoldAnswers`]. While it is not zero, answers wait in `held`.
    holds: usize,
    held: Vec<(ClientId, Vec<AnswerFrame>)>,
}

/// The answers of one handler run, by client.
type Outbox = SortedMap<ClientId, Vec<AnswerFrame>>;

impl GcsShard {
    /// A replica that is not open yet.
    #[must_use]
    pub fn new(setup: ShardSetup) -> Self {
        Self {
            setup,
            clock: WallClock::new(),
            core: None,
            disk: None,
            clients: SortedMap::new(),
            effects: Vec::new(),
            change_answers: Vec::new(),
            ticks: Ticks::default(),
            timer: None,
            opening: 0,
            failure: None,
            expired_leases: 0,
            holds: 0,
            held: Vec::new(),
        }
    }

    fn open(&mut self, ctx: &mut Context<Self>) {
        self.opening += 1;
        let ShardSetup { store, bootstrap, .. } = &self.setup;
        let report_to = (self.opening, ctx.address().recipient());
        self.disk = Some(Disk::open(store.clone(), bootstrap.clone(), ShardLimits::default(), report_to));
        self.work(ctx);
    }

    /// Starts the core from the state that the disk has recovered.
    fn begin(&mut self, recovered: actinic_gcs::replica::Recovered, ctx: &mut Context<Self>) {
        let addresses = recovered.position.addresses.clone();
        match ReplicaCore::open(self.setup.replica.clone(), recovered) {
            Ok(core) => self.core = Some(core),
            Err(error) => {
                self.step_aside(&error, ctx);
                return;
            }
        }
        if let Some(links) = &mut self.setup.links {
            links.set_members(&addresses);
        }
        self.start_ticks(ctx);
        self.send_all(&AnswerFrame::Reopened);
    }

    fn set_timer(&mut self, number: u64, after: Duration, ctx: &mut Context<Self>) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let opening = self.opening;
        self.timer = Some(ctx.run_later(after, move |this, ctx| {
            this.timer = None;
            if this.opening == opening
                && let Some(core) = &mut this.core
            {
                core.on_timer(number, &mut this.effects);
            }
            this.work(ctx);
        }));
    }

    /// Closes the replica after a failure, and opens it again later. Another replica takes over at once, if there is one.
    /// After `ReplicaFailed::Contradicted`, the actor stops instead.
    fn step_aside(&mut self, failure: &ReplicaFailed, ctx: &mut Context<Self>) {
        if matches!(failure, ReplicaFailed::Contradicted(_)) {
            tracing::error!(shard = self.setup.index, error = %failure, "a replica of the control store ends");
            self.core = None;
            ctx.stop();
            return;
        }
        let failure = error::describe(failure);
        // Only a new failure is logged, since repeated attempts may fail in the same way for a long time.
        if self.failure.as_ref() != Some(&failure) {
            tracing::error!(
                shard = self.setup.index,
                error = failure,
                "a replica of the control store has failed; it will be opened again"
            );
        }
        self.failure = Some(failure);
        if let Some(mut core) = self.core.take() {
            self.effects.clear();
            core.transfer_leadership(None);
            // Only messages are sent, since the other effects need the disk.
            let _ = core.poll(&mut self.effects);
            for effect in std::mem::take(&mut self.effects) {
                if let ReplicaEffect::Send { to, message } = effect
                    && let Some(links) = &mut self.setup.links
                {
                    links.send(to, message);
                }
            }
        }
        for answer in self.change_answers.drain(..) {
            let _ = answer.send(Err(AdminError::Closed));
        }
        self.send_all(&AnswerFrame::NotLeader { leader: None });
        self.disk = None;
        ctx.run_later(REOPEN_AFTER, |this, ctx| this.open(ctx));
    }

    fn on_frame(&mut self, now: Millis, client: ClientId, frame: Frame, out: &mut Outbox) {
        let Some(core) = &mut self.core else {
            out.entry(client).or_default().push(AnswerFrame::NotLeader { leader: None });
            return;
        };
        match frame {
            Frame::Request { request, what } => {
                let what = std::sync::Arc::unwrap_or_clone(what);
                core.on_request(now, client, request, what, &mut self.effects);
            }
            Frame::StaleRead { request, what } => match std::sync::Arc::unwrap_or_clone(what) {
                actinic_gcs::shard::Request::Read(read) => {
                    core.on_stale_read(client, request, read, &mut self.effects);
                }
                write => core.on_request(now, client, request, write, &mut self.effects),
            },
            Frame::Subscribe { subscription, filter, from } => {
                core.on_subscribe(client, subscription, filter, from, &mut self.effects);
            }
            Frame::Unsubscribe(subscription) => core.on_unsubscribe(client, subscription, &mut self.effects),
        }
    }

    /// Runs the core and carries out its effects until there are none.
    fn work(&mut self, ctx: &mut Context<Self>) {
        let mut out = Outbox::new();
        self.work_into(&mut out, ctx);
        for (client, frames) in out {
            self.send(client, frames);
        }
    }

    fn work_into(&mut self, out: &mut Outbox, ctx: &mut Context<Self>) {
        loop {
            if let Some(core) = &mut self.core
                && let Err(failure) = core.poll(&mut self.effects)
            {
                self.step_aside(&failure, ctx);
                return;
            }
            let mut effects = std::mem::take(&mut self.effects);
            for effect in effects.drain(..) {
                self.carry_out(effect, out, ctx);
            }
            effects.shrink_to(EFFECTS_KEPT_MAX);
            self.effects = effects;
            self.hasten_ticks(ctx);
            let Some(disk) = &mut self.disk else { return };
            // A store in memory runs its jobs inline, and returns the report here.
            let Some(report) = disk.work() else { return };
            let can_continue = self.take_report(report, ctx);
            if !can_continue {
                return;
            }
        }
    }

    /// Handles a report of the disk. Returns false if that disk is already closed, if it has failed, or if the core rejects a finished job.
    fn take_report(&mut self, report: DiskReport, ctx: &mut Context<Self>) -> bool {
        if report.opening != self.opening || self.disk.is_none() {
            return false;
        }
        if let Some(recovered) = report.opened {
            self.begin(recovered, ctx);
        }
        for done in report.done {
            if self.failure.is_some() && matches!(done, DiskDone::Persisted(_)) {
                tracing::info!(shard = self.setup.index, "a replica of the control store works again");
                self.failure = None;
            }
            let Some(core) = &mut self.core else { return false };
            if let Err(failure) = core.on_disk(done, &mut self.effects) {
                self.step_aside(&failure, ctx);
                return false;
            }
        }
        if let Some(failure) = report.failure {
            self.step_aside(&failure, ctx);
            return false;
        }
        true
    }

    fn carry_out(&mut self, effect: ReplicaEffect, out: &mut Outbox, ctx: &mut Context<Self>) {
        match effect {
            ReplicaEffect::Disk(job) => {
                if let Some(disk) = &mut self.disk {
                    disk.push(job);
                }
            }
            ReplicaEffect::Send { to, message } => {
                if let Some(links) = &mut self.setup.links {
                    links.send(to, message);
                }
            }
            ReplicaEffect::Client(effect) => {
                // The clients receive expired leases in turn, since any one client may be paused.
                let mut lease_receiver = None;
                if matches!(effect, Effect::LeaseExpired { .. }) {
                    self.expired_leases = self.expired_leases.wrapping_add(1);
                    if !self.clients.is_empty() {
                        lease_receiver = self.clients.keys().nth(self.expired_leases % self.clients.len());
                    }
                }
                if let Some((client, frame)) = addressed(effect, lease_receiver) {
                    out.entry(client).or_default().push(frame);
                }
            }
            ReplicaEffect::Refuse { client, request, error } => {
                let frame = match error {
                    RequestError::NotLeader { .. } => self.not_leader(),
                    error => AnswerFrame::Reply { request, outcome: Err(error) },
                };
                let frames = out.entry(client).or_default();
                // A run of refused requests gives only one `NotLeader`, since that frame names no request.
                if frames.last() != Some(&frame) {
                    frames.push(frame);
                }
            }
            ReplicaEffect::RefuseSubscription { client, .. } => {
                let frame = self.not_leader();
                out.entry(client).or_default().push(frame);
            }
            ReplicaEffect::Leader { leader, led: was_leader, leads } => {
                tracing::debug!(shard = self.setup.index, ?leader, leads, "the control store's leader has changed");
                if was_leader {
                    for answer in self.change_answers.drain(..) {
                        let _ = answer.send(Err(AdminError::Unknown));
                    }
                    let frame = self.not_leader();
                    for client in self.clients.keys() {
                        out.entry(*client).or_default().push(frame.clone());
                    }
                }
            }
            ReplicaEffect::Members(members) => {
                if let Some(links) = &mut self.setup.links {
                    links.set_members(&members);
                }
                let addresses = members.values().filter(|address| !address.is_empty()).cloned().collect();
                let frame = AnswerFrame::Members(addresses);
                for client in self.clients.keys() {
                    out.entry(*client).or_default().push(frame.clone());
                }
                for answer in self.change_answers.drain(..) {
                    let _ = answer.send(Ok(()));
                }
            }
            ReplicaEffect::Timer { number, after_ms } => self.set_timer(number, Duration::from_millis(after_ms), ctx),
            ReplicaEffect::Removed => {
                tracing::info!(shard = self.setup.index, "this replica was removed from its group");
                self.send_all(&AnswerFrame::NotLeader { leader: None });
                ctx.stop();
            }
            other => tracing::error!(effect = ?other, "unknown effect of a replica"),
        }
    }

    fn not_leader(&self) -> AnswerFrame {
        let leader = self.core.as_ref().and_then(|core| {
            let leader = core.leader()?;
            core.addresses().get(&leader).cloned()
        });
        AnswerFrame::NotLeader { leader }
    }

    fn send(&mut self, client: ClientId, frames: Vec<AnswerFrame>) {
        if self.holds > 0 {
            self.held.push((client, frames));
        } else if let Some(recipient) = self.clients.get(&client) {
            recipient.do_send(Answers { shard: self.setup.index, frames });
        }
    }

    fn send_all(&mut self, frame: &AnswerFrame) {
        for client in self.clients.keys().copied().collect::<Vec<_>>() {
            self.send(client, vec![frame.clone()]);
        }
    }

    fn status(&self) -> Option<ReplicaStatus> {
        self.core.as_ref().map(ReplicaCore::status)
    }
}

impl Ticking for GcsShard {
    const PERIOD: Duration = TICK;

    fn ticks(&mut self) -> &mut Ticks {
        &mut self.ticks
    }

    fn is_busy(&self) -> bool {
        self.setup.links.is_some() && !self.core.as_ref().is_some_and(ReplicaCore::leads_alone)
    }

    fn on_tick(&mut self, ctx: &mut Context<Self>) {
        let now = self.clock.now();
        if let Some(core) = &mut self.core {
            core.on_tick(now, &mut self.effects);
        }
        self.work(ctx);
    }
}

impl Actor for GcsShard {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.open(ctx);
    }
}

impl Handler<Ask> for GcsShard {
    type Result = ();

    fn handle(&mut self, ask: Ask, ctx: &mut Context<Self>) {
        let Ask { client, answers, frames } = ask;
        self.clients.insert(client, answers);
        let mut out = Outbox::new();
        let now = self.clock.now();
        for frame in frames {
            self.on_frame(now, client, frame, &mut out);
        }
        self.work_into(&mut out, ctx);
        for (client, frames) in out {
            self.send(client, frames);
        }
    }
}

impl Handler<ClientGone> for GcsShard {
    type Result = ();

    fn handle(&mut self, ClientGone(client): ClientGone, ctx: &mut Context<Self>) {
        self.clients.remove(&client);
        if let Some(core) = &mut self.core {
            core.on_client_gone(client, &mut self.effects);
        }
        self.work(ctx);
    }
}

impl Handler<FromPeer> for GcsShard {
    type Result = ();

    fn handle(&mut self, FromPeer { from, message }: FromPeer, ctx: &mut Context<Self>) {
        if let Some(core) = &mut self.core {
            core.on_message(from, message, &mut self.effects);
        }
        self.work(ctx);
    }
}

impl Handler<PeerGone> for GcsShard {
    type Result = ();

    fn handle(&mut self, PeerGone(peer): PeerGone, ctx: &mut Context<Self>) {
        if let Some(core) = &mut self.core {
            core.on_peer_died(peer);
        }
        self.work(ctx);
    }
}

impl Handler<DiskReport> for GcsShard {
    type Result = ();

    fn handle(&mut self, report: DiskReport, ctx: &mut Context<Self>) {
        let can_continue = self.take_report(report, ctx);
        if can_continue {
            self.work(ctx);
        }
    }
}

impl Handler<ChangeMembers> for GcsShard {
    type Result = ResponseFuture<Result<(), AdminError>>;

    fn handle(&mut self, ChangeMembers(change): ChangeMembers, ctx: &mut Context<Self>) -> Self::Result {
        let (answer, answered) = oneshot::channel();
        let begun = match &mut self.core {
            Some(core) => core.change_members(&change).map_err(AdminError::from),
            None => Err(AdminError::Closed),
        };
        match begun {
            Ok(()) => self.change_answers.push(answer),
            Err(error) => {
                let _ = answer.send(Err(error));
            }
        }
        self.work(ctx);
        Box::pin(async move { answered.await.unwrap_or(Err(AdminError::Closed)) })
    }
}

impl Handler<TransferLeadership> for GcsShard {
    type Result = ();

    fn handle(&mut self, TransferLeadership(to): TransferLeadership, ctx: &mut Context<Self>) {
        if let Some(core) = &mut self.core {
            core.transfer_leadership(to);
        }
        self.work(ctx);
    }
}

impl Handler<GetStatus> for GcsShard {
    type Result = Option<ReplicaStatus>;

    fn handle(&mut self, _: GetStatus, _: &mut Context<Self>) -> Self::Result {
        self.status()
    }
}

/// Requests a view of the rows, with all entries that the replica has applied. A closed replica drops the sender.
#[derive(Message)]
#[rtype(result = "()")]
pub struct TakeView(pub std::sync::mpsc::Sender<Result<Box<dyn View>, StoreError>>);

impl Handler<TakeView> for GcsShard {
    type Result = ();

    fn handle(&mut self, request: TakeView, _: &mut Context<Self>) {
        if let Some(disk) = &self.disk {
            disk.take_view(request);
        }
    }
}

/// Delays all answers to clients until the sender of this channel is dropped. The replica goes on applying writes.
#[derive(Message)]
#[rtype(result = "()")]
pub struct HoldAnswers(pub oneshot::Receiver<()>);

impl Handler<HoldAnswers> for GcsShard {
    type Result = ();

    fn handle(&mut self, HoldAnswers(end): HoldAnswers, ctx: &mut Context<Self>) {
        self.holds += 1;
        ctx.spawn(end.into_actor(self).map(|_, this, _| {
            this.holds -= 1;
            // While another hold is active, `send` puts the answers back into `held`.
            for (client, frames) in std::mem::take(&mut this.held) {
                this.send(client, frames);
            }
        }));
    }
}

impl Handler<GetFailure> for GcsShard {
    type Result = Option<String>;

    fn handle(&mut self, _: GetFailure, _: &mut Context<Self>) -> Self::Result {
        self.failure.clone()
    }
}
