//! `ServerConnection`: an accepted connection of a client or of another replica.
//!
//! The actor runs on the arbiter of its shard, so that received frames reach the shard without a change of thread.
//!
//! Invariants:
//! - Nothing more is read while the shard has not taken the previous frames, or while many bytes are unsent.
//! - A connection is closed if its other end does not read, is silent for too long, or sends invalid data.
//! - A client controls the number of replies through its requests, but not the number of changes. So replies have a higher limit.
//! - The end of a client or replica is reported to the shard once, unless that peer has a newer connection. Frames that remain on an
//!   older connection of a client are ignored, since their answers would go to the older connection.

use std::{
    rc::Rc,
    sync::{
        atomic::{AtomicU64, Ordering},
        Arc,
    },
};

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::{
    replica::{PeerMessage, ReplicaId},
    shard::{ClientId, RequestError},
};
use actix::{dev::ToEnvelope, prelude::*};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::{
    gcs::{
        client::messages::{AnswerFrame, Answers, Ask, ClientGone, FromPeer, PeerGone},
        GcsShard,
    },
    net::{
        frame::{decode, FrameError, FRAME_BYTES_MAX},
        frame_reader::{FrameReader, ReadError},
        frame_writer::{FrameWriter, WriteError},
        stream::{Reading, Stream},
        NetLimits,
    },
};

/// Unsent bytes above which nothing more is read.
const PAUSE_BYTES: usize = 1 << 20;

/// The limit of unsent replies, as a multiple of the limit of unsent changes. A client may request 512 values at once, each of 1 MiB.
const REPLIES_FACTOR: usize = 16;

/// The other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PeerKind {
    Client(ClientId),
    Replica(ReplicaId),
}

/// The newest connection of each client and replica, by shard.
#[derive(Default)]
pub(crate) struct NewestConnections {
    numbers: Mutex<SortedMap<(usize, PeerKind), u64>>,
    last: AtomicU64,
}

impl NewestConnections {
    /// Registers a connection. Returns its number, and whether it replaces an older connection.
    fn enter(&self, key: (usize, PeerKind)) -> (u64, bool) {
        let number = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let replaces = self.numbers.lock().insert(key, number).is_some();
        (number, replaces)
    }

    /// Whether there is no newer connection.
    fn is_newest(&self, key: (usize, PeerKind), number: u64) -> bool {
        self.numbers.lock().get(&key) == Some(&number)
    }

    /// Removes a connection. Returns whether it was the newest.
    fn leave(&self, key: (usize, PeerKind), number: u64) -> bool {
        let mut numbers = self.numbers.lock();
        let newest = numbers.get(&key) == Some(&number);
        if newest {
            numbers.remove(&key);
        }
        newest
    }
}

pub(crate) struct ConnectionSetup {
    pub(crate) shard: usize,
    pub(crate) peer: PeerKind,
    pub(crate) to: Addr<GcsShard>,
    pub(crate) limits: NetLimits,
    pub(crate) newest: Arc<NewestConnections>,
}

/// The actor of a connection.
pub(crate) struct ServerConnection {
    setup: ConnectionSetup,
    stream: Option<Stream>,
    outgoing: Rc<FrameWriter>,
    /// An upper bound of the unsent bytes of changes.
    change_bytes: usize,
    number: u64,
}

impl ServerConnection {
    pub(crate) fn new(setup: ConnectionSetup, stream: Stream) -> Self {
        let outgoing = Rc::new(FrameWriter::new(setup.limits.outgoing_bytes_max.saturating_mul(REPLIES_FACTOR)));
        Self { setup, stream: Some(stream), outgoing, change_bytes: 0, number: 0 }
    }

    fn push(&mut self, frame: &AnswerFrame) -> Result<(), WriteError> {
        if !matches!(frame, AnswerFrame::Change { .. }) {
            return self.outgoing.push(frame);
        }
        let unsent = self.outgoing.len();
        self.change_bytes = self.change_bytes.min(unsent);
        if self.change_bytes > self.setup.limits.outgoing_bytes_max {
            return Err(WriteError::Full);
        }
        self.outgoing.push(frame)?;
        self.change_bytes += self.outgoing.len() - unsent;
        Ok(())
    }

    fn cut_off(&self, why: &str, ctx: &mut Context<Self>) {
        tracing::warn!(peer = ?self.setup.peer, shard = self.setup.shard, why, "connection closed by the server");
        ctx.stop();
    }
}

/// How a connection ends.
enum Ended {
    Closed,
    ShardGone,
    Failed(ReadError),
}

impl From<ReadError> for Ended {
    fn from(error: ReadError) -> Self {
        Self::Failed(error)
    }
}

impl From<FrameError> for Ended {
    fn from(error: FrameError) -> Self {
        Self::Failed(error.into())
    }
}

/// The reading side of the connection.
struct Reader {
    incoming: FrameReader<Reading>,
    outgoing: Rc<FrameWriter>,
    to: Addr<GcsShard>,
    limits: NetLimits,
    newest: Arc<NewestConnections>,
    /// The key of this connection in `newest`.
    key: (usize, PeerKind),
    number: u64,
}

impl Reader {
    async fn next(&mut self) -> Result<Vec<Bytes>, Ended> {
        self.outgoing.at_most(PAUSE_BYTES).await;
        let bodies = self.incoming.frames_within(self.limits.idle_max).await?;
        bodies.ok_or(Ended::Closed)
    }

    async fn give<M>(&self, message: M) -> Result<(), Ended>
    where
        M: Message<Result = ()> + Send + 'static,
        GcsShard: Handler<M>,
        Context<GcsShard>: ToEnvelope<GcsShard, M>,
    {
        match self.to.try_send(message) {
            Ok(()) => Ok(()),
            Err(SendError::Full(message)) => self.to.send(message).await.map_err(|_| Ended::ShardGone),
            Err(SendError::Closed(_)) => Err(Ended::ShardGone),
        }
    }

    async fn read_client(mut self, client: ClientId, answers: Recipient<Answers>) -> Result<(), Ended> {
        loop {
            let bodies = self.next().await?;
            let mut frames = Vec::with_capacity(bodies.len());
            for body in bodies {
                if body.is_empty() {
                    // Answers a ping.
                    let _ = self.outgoing.push_bytes(&[]);
                } else {
                    let frame = decode(&body)?;
                    frames.push(frame);
                }
            }
            if !self.newest.is_newest(self.key, self.number) {
                return Err(Ended::Closed);
            }
            if !frames.is_empty() {
                self.give(Ask { client, answers: answers.clone(), frames }).await?;
            }
        }
    }

    async fn read_replica(mut self, from: ReplicaId) -> Result<(), Ended> {
        loop {
            let bodies = self.next().await?;
            for body in bodies.iter().filter(|body| !body.is_empty()) {
                let message = PeerMessage::decode(body).map_err(FrameError::from)?;
                self.give(FromPeer { from, message }).await?;
            }
        }
    }
}

impl Actor for ServerConnection {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let Some(stream) = self.stream.take() else {
            ctx.stop();
            return;
        };
        let ConnectionSetup { shard, peer, to, limits, newest, .. } = &self.setup;
        let key = (*shard, *peer);
        let (number, replaces) = newest.enter(key);
        self.number = number;
        let (reader, mut writer) = stream.split();
        let incoming = FrameReader::new(reader, FRAME_BYTES_MAX);
        let outgoing = self.outgoing.clone();
        let to_shard = to.clone();
        let newest = newest.clone();
        let reader = Reader { incoming, outgoing, to: to_shard, limits: *limits, newest, key, number };
        let answers = ctx.address().recipient();
        let peer = *peer;
        if replaces && let PeerKind::Client(client) = peer {
            // The subscriptions belong to the previous connection.
            to.do_send(ClientGone(client));
        }
        let reading = async move {
            match peer {
                PeerKind::Client(client) => reader.read_client(client, answers).await,
                PeerKind::Replica(from) => reader.read_replica(from).await,
            }
        };
        ctx.spawn(reading.into_actor(self).map(|ended, this, ctx| match ended {
            Ok(()) | Err(Ended::Closed) => ctx.stop(),
            Err(Ended::ShardGone) => this.cut_off("its shard has ended", ctx),
            Err(Ended::Failed(ReadError::Io(error))) => {
                tracing::debug!(peer = ?this.setup.peer, %error, "a connection failed");
                ctx.stop();
            }
            Err(Ended::Failed(error)) => this.cut_off(&error.to_string(), ctx),
        }));
        let outgoing = self.outgoing.clone();
        let stall = limits.stall_max;
        let writing = async move { outgoing.write_to(&mut writer, None, stall).await };
        ctx.spawn(writing.into_actor(self).map(|error, this, ctx| match error.kind() {
            std::io::ErrorKind::TimedOut => this.cut_off("it does not read", ctx),
            _ => ctx.stop(),
        }));
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        let ConnectionSetup { shard, peer, to, newest, .. } = &self.setup;
        let was_newest = newest.leave((*shard, *peer), self.number);
        if was_newest {
            match peer {
                PeerKind::Client(client) => to.do_send(ClientGone(*client)),
                PeerKind::Replica(replica) => to.do_send(PeerGone(*replica)),
            }
        }
    }
}

impl Handler<Answers> for ServerConnection {
    type Result = ();

    fn handle(&mut self, answers: Answers, ctx: &mut Context<Self>) {
        for frame in answers.frames {
            let error = match self.push(&frame) {
                Ok(()) => continue,
                Err(WriteError::Full) => {
                    self.cut_off("it does not read", ctx);
                    return;
                }
                Err(WriteError::TooLong { bytes }) => RequestError::TooLarge { bytes, max: FRAME_BYTES_MAX },
                Err(WriteError::Unencodable) => RequestError::Unreadable,
            };
            let AnswerFrame::Reply { request, .. } = frame else {
                self.cut_off("a change does not fit into a frame", ctx);
                return;
            };
            let pushed = self.outgoing.push(&AnswerFrame::Reply { request, outcome: Err(error) });
            if pushed.is_err() {
                self.cut_off("it does not read", ctx);
                return;
            }
        }
    }
}
