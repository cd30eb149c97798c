//! `ShardLink`: finds the leader of a shard and stays connected to it.
//!
//! The link has the same interface as the shard's own actor: it receives [`Ask`] and replies with [`Answers`]. The [`core`] decides
//! which replica to use; the client repeats lost requests.
//!
//! Invariants: no handler blocks; queued frames go out in one write; a frame that is too large for the connection gives an error at
//! once.

mod conversation;
mod core;

use std::{
    rc::Rc,
    sync::{mpsc, Arc},
    time::{Duration, Instant},
};

use actinic_actors_base::{sorted::SortedMap, spawn};
use actinic_gcs::{
    shard::{ClientId, RequestError},
    Millis,
};
use actix::prelude::*;

use self::{
    conversation::{converse, Connected, ReceivedFrames},
    core::{LinkCore, LinkEffect, CONNECT_MS_MAX},
};
use crate::{
    gcs::client::messages::{AnswerFrame, Answers, Ask, Frame},
    net::{
        frame::{Purpose, FRAME_BYTES_MAX},
        frame_writer::{FrameWriter, WriteError},
        handshake, Membership, NetError,
    },
};

/// Limit of the unsent bytes.
const OUTGOING_BYTES_MAX: usize = 64 << 20;

/// The pause between two requests for addresses.
const FIND_PAUSE: Duration = Duration::from_secs(1);

/// A result of the search for a shard's leader.
#[derive(Debug)]
pub struct LinkUpdate {
    /// The index of the shard.
    pub shard: usize,
    pub what: LeaderUpdate,
}

#[derive(Debug)]
#[non_exhaustive]
pub enum LeaderUpdate {
    /// The replica at this address leads.
    Leader(String),
    /// No replica leads, or none can be reached; with the latest error, if there was one.
    NoLeader(Option<NetError>),
}

/// The configuration of a link.
pub struct LinkSetup {
    /// The index of the shard.
    pub shard: usize,
    /// The addresses of its replicas; at least one.
    pub addresses: Vec<String>,
    pub membership: Membership,
    /// The client that uses the link.
    pub client: ClientId,
    /// Receives the results of searches.
    pub news: Option<mpsc::Sender<LinkUpdate>>,
    /// If this is set, the link connects on demand. The function finds new addresses, since all known replicas may leave while the link
    /// is dormant.
    pub on_demand: Option<FindAddresses>,
}

/// Returns the current addresses of a shard's replicas. It may block.
type FindAddresses = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// A connection to a replica, open or being opened.
struct ReplicaConnection {
    outgoing: Rc<FrameWriter>,
    task: SpawnHandle,
}

/// The actor of a link.
pub struct ShardLink {
    setup: LinkSetup,
    began: Instant,
    core: LinkCore,
    effects: Vec<LinkEffect>,
    answers: Option<Recipient<Answers>>,
    /// The connections by attempt: one to the leader, and one for a search.
    connections: SortedMap<u64, ReplicaConnection>,
    /// The timer that is set, with its deadline.
    timer: Option<(Millis, SpawnHandle)>,
    /// The latest error of a connection, until `NoLeader` reports it.
    failure: Option<NetError>,
}

impl ShardLink {
    /// A link that starts to search for the leader when its actor starts.
    ///
    /// # Panics
    /// If there are no addresses.
    #[must_use]
    pub fn new(setup: LinkSetup) -> Self {
        let seed = setup.client.0 as u64 ^ setup.shard as u64;
        let core = LinkCore::new(setup.addresses.clone(), seed);
        Self {
            core: if setup.on_demand.is_some() { core.on_demand() } else { core },
            setup,
            began: Instant::now(),
            effects: Vec::new(),
            answers: None,
            connections: SortedMap::new(),
            timer: None,
            failure: None,
        }
    }

    fn now(&self) -> Millis {
        Millis(u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn carry_out(&mut self, ctx: &mut Context<Self>) {
        // An effect may cause further effects.
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                match effect {
                    LinkEffect::Connect { attempt, address } => self.connect(attempt, address, ctx),
                    LinkEffect::Close { attempt } => self.close(attempt, ctx),
                    LinkEffect::Send { attempt, frames } => self.send(attempt, &frames),
                    LinkEffect::Ping { attempt } => {
                        if let Some(connection) = self.connections.get(&attempt) {
                            // A ping is an empty frame.
                            let _ = connection.outgoing.push_bytes(&[]);
                        }
                    }
                    LinkEffect::Deliver(frames) => self.deliver(frames),
                    LinkEffect::Found(address) => self.notify(LeaderUpdate::Leader(address)),
                    LinkEffect::NoLeader => {
                        let failure = self.failure.take();
                        self.notify(LeaderUpdate::NoLeader(failure));
                        self.find_addresses(ctx);
                    }
                }
            }
        }
        self.arm(ctx);
    }

    fn find_addresses(&mut self, ctx: &mut Context<Self>) {
        // The function is taken out of `setup`, so that only one request runs at a time.
        let Some(find) = self.setup.on_demand.take() else { return };
        let search = spawn::blocking(move || {
            let addresses = find();
            (addresses, find)
        });
        ctx.spawn(search.into_actor(self).map(|found, this, ctx| {
            let Ok((addresses, find)) = found else { return };
            this.core.on_addresses(addresses);
            ctx.run_later(FIND_PAUSE, |this, _| this.setup.on_demand = Some(find));
        }));
    }

    fn notify(&self, what: LeaderUpdate) {
        tracing::debug!(shard = self.setup.shard, ?what, "search for the leader of a shard");
        if let Some(news) = &self.setup.news {
            // The error is ignored, since the channel is closed once the client is connected.
            let _ = news.send(LinkUpdate { shard: self.setup.shard, what });
        }
    }

    fn deliver(&self, frames: Vec<AnswerFrame>) {
        if let Some(answers) = &self.answers {
            answers.do_send(Answers { shard: self.setup.shard, frames });
        }
    }

    fn close(&mut self, attempt: u64, ctx: &mut Context<Self>) {
        if let Some(connection) = self.connections.remove(&attempt) {
            ctx.cancel_future(connection.task);
        }
    }

    fn connect(&mut self, attempt: u64, address: String, ctx: &mut Context<Self>) {
        let LinkSetup { shard, client, membership, .. } = &self.setup;
        let membership = membership.clone();
        let purpose = Purpose::Client { shard: *shard, client: *client };
        let outgoing = Rc::new(FrameWriter::new(OUTGOING_BYTES_MAX));
        let outgoing_for_task = outgoing.clone();
        // A weak address, so that the link ends with its client.
        let link = ctx.address().downgrade();
        let connection = async move {
            // The core has a deadline too, but this time limit gives an error that names the address.
            let within = Duration::from_millis(CONNECT_MS_MAX);
            match handshake::call(&address, &membership, purpose, within).await {
                Ok((stream, addresses)) => {
                    if let Some(link) = link.upgrade() {
                        link.do_send(Connected { attempt, addresses });
                    }
                    converse(stream, &outgoing_for_task, attempt, &link, address).await
                }
                Err(error) => error,
            }
        };
        let connection = connection.into_actor(self).map(move |error, this, ctx| {
            tracing::debug!(shard = this.setup.shard, %error, "a connection to a shard has ended; the search continues");
            this.failure = Some(error);
            this.connections.remove(&attempt);
            let now = this.now();
            this.core.on_failed(now, attempt, &mut this.effects);
            this.carry_out(ctx);
        });
        let task = ctx.spawn(connection);
        self.connections.insert(attempt, ReplicaConnection { outgoing, task });
    }

    fn send(&mut self, attempt: u64, frames: &[Frame]) {
        let Some(outgoing) = self.connections.get(&attempt).map(|connection| connection.outgoing.clone()) else {
            return;
        };
        for frame in frames {
            let error = match outgoing.push(frame) {
                Ok(()) => continue,
                // The core will notice the silence, and then everything is sent again.
                Err(WriteError::Full) => return,
                Err(WriteError::TooLong { bytes }) => RequestError::TooLarge { bytes, max: FRAME_BYTES_MAX },
                Err(WriteError::Unencodable) => RequestError::Unreadable,
            };
            if let Frame::Request { request, .. } | Frame::StaleRead { request, .. } = frame {
                self.core.on_unsendable(*request);
                self.deliver(vec![AnswerFrame::Reply { request: *request, outcome: Err(error) }]);
            }
        }
    }

    /// Sets the timer for the core's deadline.
    fn arm(&mut self, ctx: &mut Context<Self>) {
        let deadline = self.core.deadline();
        // A timer that fires no later than the deadline is kept. When it fires, the next timer is set.
        if self.timer.as_ref().is_some_and(|(at, _)| *at <= deadline) {
            return;
        }
        if let Some((_, timer)) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let wait = Duration::from_millis(deadline.0.saturating_sub(self.now().0));
        let timer = ctx.run_later(wait, |this, ctx| {
            this.timer = None;
            // No address of this actor is left once its client has ended.
            if !ctx.connected() {
                ctx.stop();
                return;
            }
            let now = this.now();
            this.core.on_time(now, &mut this.effects);
            this.carry_out(ctx);
        });
        self.timer = Some((deadline, timer));
    }
}

impl Actor for ShardLink {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let now = self.now();
        self.core.on_time(now, &mut self.effects);
        self.carry_out(ctx);
    }
}

impl Handler<Ask> for ShardLink {
    type Result = ();

    fn handle(&mut self, ask: Ask, ctx: &mut Context<Self>) {
        self.answers = Some(ask.answers);
        let now = self.now();
        self.core.on_frames(now, ask.frames, &mut self.effects);
        self.carry_out(ctx);
    }
}

impl Handler<Connected> for ShardLink {
    type Result = ();

    fn handle(&mut self, Connected { attempt, addresses }: Connected, ctx: &mut Context<Self>) {
        let now = self.now();
        self.core.on_connected(now, attempt, addresses, &mut self.effects);
        self.carry_out(ctx);
    }
}

impl Handler<ReceivedFrames> for ShardLink {
    type Result = ();

    fn handle(&mut self, ReceivedFrames { attempt, frames }: ReceivedFrames, ctx: &mut Context<Self>) {
        let now = self.now();
        self.core.on_answers(now, attempt, frames, &mut self.effects);
        self.carry_out(ctx);
    }
}
