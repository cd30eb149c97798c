//! The `GcsClient`: the Actix actor that connects a process to the shards.
//!
//! The actor passes events, requests and answers between the [port](super::GcsPort), the [core](super::core), the [pending actor
//! states](super::actor_states) and the shards. It also registers the node of an embedded runtime, renews the node's lease, and runs
//! the callbacks of subscriptions. A panic in a callback ends only that subscription.
//!
//! The events that are drained at one `Doorbell` produce at most one message for each shard.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors_base::{event_queue::Doorbell, log_rate::LogRateLimit};
use actinic_gcs::{
    shard::{ClientId, Request, SubscriptionId},
    spec::{ActorSpec, ActorState, NodeDeath, PlacementGroupState},
    tables::{
        ActorRead, ActorWrite, GroupWrite, HistoryRead, HistoryWrite, JobWrite, NodeWrite, Read, Reply, Table,
        TableError, Write,
    },
    ActorId, Millis, PlacementGroupId,
};
use actix::prelude::*;

use super::{
    actor_states::{PendingActorStates, DEAD_LEN_MAX},
    callbacks::Callbacks,
    core::{ClientCore, ClientEffect},
    messages::{AnswerFrame, Answers, Ask},
    port::{Answer, GcsEvent},
    retention::Retired,
    GcsError, GcsPort,
};
use crate::gcs::client::ClientHost;

/// The duration of the node's lease.
pub(super) const LEASE_MS: u64 = 10_000;
/// Interval of deferred writes.
const DEFERRED_INTERVAL: Duration = Duration::from_millis(10);
/// Limit of the actors in one deferred write. At about 20 µs per actor, deferred writes take at most a quarter of a processor.
const DEFERRED_LEN_MAX: usize = 128;
/// Limit of the log lines per minute about records that could not be written.
const LOG_LINES_MAX: u32 = 20;

/// What waits for the outcome of a request.
enum Waiter {
    None,
    Thread(Answer),
    Named(Box<ActorSpec>, Answer),
    Heartbeat,
    /// The deletion of an actor's history. The write is repeated until the call log is empty.
    Drop(ActorId),
}

/// The client's actor.
pub struct GcsClient {
    node: Arc<dyn ClientHost>,
    began: Instant,
    shards: Vec<Recipient<Ask>>,
    core: ClientCore<Waiter>,
    actor_states: PendingActorStates,
    removed_groups: Retired<PlacementGroupId>,
    callbacks: Callbacks,
    writes: Vec<Write>,
    effects: Vec<ClientEffect<Waiter>>,
    later_armed: bool,
    log_limit: LogRateLimit,
}

impl GcsClient {
    /// A client of these shards, in their order.
    ///
    /// # Panics
    /// If there are no shards.
    #[must_use]
    pub fn new(node: Arc<dyn ClientHost>, shards: Vec<Recipient<Ask>>) -> Self {
        Self {
            began: Instant::now(),
            core: ClientCore::new(shards.len()),
            actor_states: PendingActorStates::new(node.id()),
            removed_groups: Retired::new(DEAD_LEN_MAX),
            callbacks: Callbacks::default(),
            writes: Vec::new(),
            effects: Vec::new(),
            later_armed: false,
            log_limit: LogRateLimit::new(LOG_LINES_MAX, Duration::from_secs(60)),
            node,
            shards,
        }
    }

    fn now(&self) -> Millis {
        Millis(u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn on_event(&mut self, event: GcsEvent) {
        match event {
            GcsEvent::Record(write) => self.record(write),
            GcsEvent::Ask(Request::Write(write), answer) => {
                self.record_prompt_states();
                self.core.write(write, Waiter::Thread(answer));
            }
            GcsEvent::Ask(Request::Read(read), answer) => {
                self.record_states_before(&read);
                self.core.read(read, Waiter::Thread(answer));
            }
            GcsEvent::Actor(spec) => self.actor_states.add(spec),
            GcsEvent::NamedActor(spec, if_exists, answer) => {
                // The previous actor of this name may have just died.
                self.record_prompt_states();
                let write = ActorWrite::Register { spec: spec.clone(), if_exists };
                self.core.write(write.into(), Waiter::Named(spec, answer));
            }
            GcsEvent::Happened(actor, happening) => {
                self.actor_states.on(actor, happening, &mut self.writes);
                self.record_writes();
            }
            GcsEvent::GroupRemoved(group) => {
                self.record(GroupWrite::Remove(group).into());
                if let Some(oldest) = self.removed_groups.push(group) {
                    self.record(GroupWrite::Delete(oldest).into());
                }
            }
            GcsEvent::Subscribe(subscription, filter, on_change) => {
                self.callbacks.insert(subscription, on_change);
                self.core.subscribe(subscription, filter);
            }
            GcsEvent::Unsubscribe(subscription) => self.unsubscribe(subscription),
            GcsEvent::Flush(answer) => {
                self.actor_states.take_all(&mut self.writes);
                self.record_writes();
                self.core.read(GcsPort::barrier(), Waiter::Thread(answer));
            }
            GcsEvent::Closed => {}
        }
    }

    fn record(&mut self, write: Write) {
        let waiter = match &write {
            Write::History(HistoryWrite::Drop(actor)) => Waiter::Drop(*actor),
            _ => Waiter::None,
        };
        self.core.record(write, waiter);
    }

    /// Queues the collected `writes` as records.
    fn record_writes(&mut self) {
        for write in std::mem::take(&mut self.writes) {
            self.record(write);
        }
    }

    /// Queues the writes of all actor states that `read` could ask for.
    fn record_states_before(&mut self, read: &Read) {
        match read {
            Read::Actor(ActorRead::Get(actor)) => self.actor_states.take_writes(*actor, &mut self.writes),
            Read::Actor(ActorRead::List(_)) => self.actor_states.take_all(&mut self.writes),
            Read::History(
                HistoryRead::Head(actor) | HistoryRead::Checkpoint(actor) | HistoryRead::Calls { actor, .. },
            ) => self.actor_states.take_writes(*actor, &mut self.writes),
            _ => self.actor_states.take_prompt(&mut self.writes),
        }
        self.record_writes();
    }

    fn record_prompt_states(&mut self) {
        self.actor_states.take_prompt(&mut self.writes);
        self.record_writes();
    }

    fn unsubscribe(&mut self, subscription: SubscriptionId) {
        self.callbacks.remove(subscription);
        self.core.unsubscribe(subscription);
    }

    /// Applies the effects of the core, sends all queued requests, and sets the timer for deferred writes.
    fn carry_out(&mut self, ctx: &mut Context<Self>) {
        self.apply_effects();
        if self.core.watches(Table::Actors) {
            self.actor_states.take_all(&mut self.writes);
        } else {
            self.actor_states.take_prompt(&mut self.writes);
        }
        self.record_writes();
        let client = ClientId(self.node.id().0);
        for (shard, frames) in self.core.frames(self.now()) {
            self.shards[shard].do_send(Ask { client, answers: ctx.address().recipient(), frames });
        }
        if self.actor_states.has_later() && !self.later_armed {
            self.later_armed = true;
            ctx.run_later(DEFERRED_INTERVAL, |this, ctx| {
                this.later_armed = false;
                this.actor_states.take_later(DEFERRED_LEN_MAX, &mut this.writes);
                this.carry_out(ctx);
            });
        }
    }

    fn apply_effects(&mut self) {
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            match effect {
                ClientEffect::Done { waiter, outcome } => self.on_done(waiter, outcome),
                ClientEffect::Changed { subscription, change } => {
                    let has_panicked = !self.callbacks.call(subscription, change);
                    if has_panicked {
                        self.unsubscribe(subscription);
                    }
                }
                ClientEffect::Missed { subscription } => {
                    self.node.port().note_missed();
                    tracing::warn!(?subscription, "a subscription has missed changes while its shard was unavailable");
                }
            }
        }
        self.effects = effects;
    }

    fn on_done(&mut self, waiter: Waiter, outcome: Result<Reply, GcsError>) {
        match waiter {
            Waiter::Thread(answer) => answer.send(outcome),
            Waiter::Named(spec, answer) => {
                // Add the actor before the caller gets the answer, since the caller's next event may concern this actor.
                if matches!(outcome, Ok(Reply::Registered { created: true, .. })) {
                    self.actor_states.add_registered(&spec);
                }
                answer.send(outcome);
            }
            Waiter::Heartbeat => match outcome {
                Ok(_) => {}
                Err(GcsError::Refused(TableError::NodeDead(node))) => {
                    tracing::error!(%node, "this node was declared dead: it must end, since its writes are refused");
                }
                Err(error) => self.log_unwritten(&error),
            },
            Waiter::Drop(actor) => match outcome {
                Ok(Reply::CallLogHead(head)) if head.first < head.next => self.record(HistoryWrite::Drop(actor).into()),
                Ok(_) => {}
                Err(error) => self.log_unwritten(&error),
            },
            Waiter::None => match outcome {
                Ok(_) => {}
                Err(GcsError::Refused(refusal)) if is_harmless(&refusal) => {}
                Err(error) => self.log_unwritten(&error),
            },
        }
    }

    fn log_unwritten(&mut self, error: &GcsError) {
        if let Some(others) = self.log_limit.on_event(Instant::now()) {
            tracing::warn!(%error, others, "cannot write a record to the control store");
        }
    }

    fn heartbeat(&mut self) {
        let renewal = NodeWrite::Heartbeat { node: self.node.id(), lease_ms: LEASE_MS };
        self.core.write(renewal.into(), Waiter::Heartbeat);
    }

    fn handle_if_lease_expired(&mut self, frame: &AnswerFrame) {
        let AnswerFrame::LeaseExpired { node, lease_until } = *frame else { return };
        if node == self.node.id() {
            // This node is alive; its renewal was only late.
            self.heartbeat();
            return;
        }
        let lost = NodeWrite::MarkDead { node, cause: NodeDeath::LeaseExpired, lease_until: Some(lease_until) };
        self.record(lost.into());
    }
}

/// Whether the refusal of a record is to be expected when several processes write.
fn is_harmless(refusal: &TableError) -> bool {
    match refusal {
        // Another process has recorded the same state, or has killed the actor and recorded its death.
        TableError::IllegalTransition { from, to, .. } => from == to || *from == ActorState::Dead,
        // Another process has removed the group.
        TableError::IllegalGroupTransition { from: PlacementGroupState::Removed, .. } => true,
        // The first placement of a detached group is recorded twice: by the group's creator and by its node.
        TableError::IllegalGroupTransition { from, to, .. } => from == to,
        // The node is alive after all.
        TableError::LeaseRenewed { .. } => true,
        _ => false,
    }
}

impl Actor for GcsClient {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        // In a cluster, the node registers itself and the jobs of its drivers.
        let registration = self.node.registration();
        let embedded = registration.is_some();
        if let Some((node, job)) = registration {
            self.record(NodeWrite::Register { node: Box::new(node), lease_ms: LEASE_MS }.into());
            self.record(JobWrite::Add(Box::new(job)).into());
            self.carry_out(ctx);
        }
        ctx.run_interval(self.node.check_interval(), move |this, ctx| {
            if embedded {
                this.heartbeat();
            }
            let now = this.now();
            this.core.on_tick(now, &mut this.effects);
            this.carry_out(ctx);
        });
        self.node.port().connect(ctx.address().recipient());
    }
}

impl Handler<Doorbell> for GcsClient {
    type Result = ();

    fn handle(&mut self, _: Doorbell, ctx: &mut Context<Self>) {
        let node = self.node.clone();
        if node.port().is_closed() {
            // The drop of the old core gives all waiting threads an error.
            self.core = ClientCore::new(self.shards.len());
            ctx.stop();
            return;
        }
        node.port().drain(|event| self.on_event(event));
        self.carry_out(ctx);
    }
}

impl Handler<Answers> for GcsClient {
    type Result = ();

    fn handle(&mut self, answers: Answers, ctx: &mut Context<Self>) {
        let now = self.now();
        for frame in answers.frames {
            self.handle_if_lease_expired(&frame);
            self.core.on_answer(now, answers.shard, frame, &mut self.effects);
        }
        self.carry_out(ctx);
    }
}
