//! `MemoryShard`: the Actix actor of an embedded runtime's control store in memory.
//!
//! The shard has no replicas and no disk, so it needs no log: it passes each request to the [`ShardCore`] at once. The only node is the
//! shard's own process, so the shard never expires a lease.

use std::sync::Arc;

use actinic_gcs::{
    record,
    shard::{
        ClientId, Effect, Order, Request, RequestError, RequestId, ShardCore, ShardFailed, ShardLimits, WRITE_BYTES_MAX,
    },
    store::MemoryStore,
    tables::Write,
    Millis,
};
use actix::prelude::*;

use super::{
    client::messages::{addressed, Answers, Ask, Frame},
    clock::WallClock,
};

type Writes = Vec<(ClientId, RequestId, Write)>;

/// A shard in memory that serves one client.
pub struct MemoryShard {
    core: ShardCore<MemoryStore>,
    clock: WallClock,
}

impl Default for MemoryShard {
    fn default() -> Self {
        let core = ShardCore::open(MemoryStore::new(), ShardLimits::default());
        Self { core: core.expect("invariant: an empty store opens"), clock: WallClock::new() }
    }
}

/// Checks a write against the limits of a replica, so that a program gets the same answers as on a cluster.
fn check(write: &Write) -> Result<(), RequestError> {
    let encoded = record::encode(write).map_err(|_| RequestError::Unreadable)?;
    let bytes = encoded.len();
    if bytes > WRITE_BYTES_MAX {
        return Err(RequestError::TooLarge { bytes, max: WRITE_BYTES_MAX });
    }
    Ok(())
}

impl MemoryShard {
    /// Handles the frames in order. Consecutive writes are applied as one group, which takes less time and memory.
    fn on_frames(
        &mut self,
        client: ClientId,
        frames: Vec<Frame>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ShardFailed> {
        let now = self.clock.now();
        let mut writes = Vec::new();
        for frame in frames {
            match frame {
                Frame::Request { request, what } | Frame::StaleRead { request, what } => {
                    match Arc::unwrap_or_clone(what) {
                        Request::Write(write) => match check(&write) {
                            Ok(()) => writes.push((client, request, write)),
                            Err(error) => {
                                effects.push(Effect::Reply { client, request, outcome: Err(error), order: Order::Now })
                            }
                        },
                        read @ Request::Read(_) => {
                            self.apply(now, &mut writes, effects)?;
                            self.core.on_request(now, request, client, &read, effects)?;
                        }
                    }
                }
                Frame::Subscribe { subscription, filter, from } => {
                    self.apply(now, &mut writes, effects)?;
                    self.core.on_subscribe(client, subscription, filter, from, effects)?;
                }
                Frame::Unsubscribe(subscription) => self.core.on_unsubscribe(client, subscription),
            }
        }
        self.apply(now, &mut writes, effects)
    }

    fn apply(&mut self, now: Millis, writes: &mut Writes, effects: &mut Vec<Effect>) -> Result<(), ShardFailed> {
        if writes.is_empty() {
            return Ok(());
        }
        self.core.on_write_group(now, std::mem::take(writes), effects)
    }
}

impl Actor for MemoryShard {
    type Context = Context<Self>;
}

impl Handler<Ask> for MemoryShard {
    type Result = ();

    fn handle(&mut self, ask: Ask, ctx: &mut Context<Self>) {
        let mut effects = Vec::new();
        if let Err(error) = self.on_frames(ask.client, ask.frames, &mut effects) {
            tracing::error!(%error, "the control store has failed, and ends");
            ctx.stop();
        }
        if !effects.is_empty() {
            let frames = effects.into_iter().filter_map(|effect| addressed(effect, None)).map(|(_, frame)| frame);
            ask.answers.do_send(Answers { shard: 0, frames: frames.collect() });
        }
    }
}
