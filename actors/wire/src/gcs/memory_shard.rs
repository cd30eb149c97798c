//! `MemoryShard`: the Actix actor of an embedded runtime's control store in memory.
//!
//! It has no replicas and no disk, so it needs no log: it passes each request to the [`ShardCore`] at once. Its only node is its own
//! process, so it expires no lease.

use actinic_gcs::{
    record,
    shard::{ClientId, Effect, Request, RequestError, ShardCore, ShardFailed, ShardLimits, WRITE_BYTES_MAX},
    store::MemoryStore,
};
use actix::prelude::*;

use super::{
    client::messages::{addressed, AnswerFrame, Answers, Ask, Frame},
    clock::WallClock,
};

/// It serves one client.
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

/// The limits of a write are those of a replica, so that a program gets the same answers on a cluster.
fn check(request: &Request) -> Result<(), RequestError> {
    let Request::Write(write) = request else { return Ok(()) };
    let bytes = record::encode(write).map_err(|_| RequestError::Unreadable)?.len();
    if bytes > WRITE_BYTES_MAX {
        return Err(RequestError::TooLarge { bytes, max: WRITE_BYTES_MAX });
    }
    Ok(())
}

impl MemoryShard {
    fn on_frame(&mut self, client: ClientId, frame: Frame, answers: &mut Vec<AnswerFrame>) -> Result<(), ShardFailed> {
        let mut effects: Vec<Effect> = Vec::new();
        match frame {
            Frame::Request { request, what } | Frame::StaleRead { request, what } => match check(&what) {
                Ok(()) => self.core.on_request(self.clock.now(), request, client, &what, &mut effects)?,
                Err(error) => answers.push(AnswerFrame::Reply { request, outcome: Err(error) }),
            },
            Frame::Subscribe { subscription, filter, from } => {
                self.core.on_subscribe(client, subscription, filter, from, &mut effects)?;
            }
            Frame::Unsubscribe(subscription) => self.core.on_unsubscribe(client, subscription),
        }
        answers.extend(effects.into_iter().filter_map(|effect| addressed(effect, None)).map(|(_, frame)| frame));
        Ok(())
    }
}

impl Actor for MemoryShard {
    type Context = Context<Self>;
}

impl Handler<Ask> for MemoryShard {
    type Result = ();

    fn handle(&mut self, ask: Ask, ctx: &mut Context<Self>) {
        let mut frames = Vec::new();
        for frame in ask.frames {
            if let Err(error) = self.on_frame(ask.client, frame, &mut frames) {
                crate::log!(error, %error, "the control store has failed, and ends");
                ctx.stop();
                break;
            }
        }
        if !frames.is_empty() {
            ask.answers.do_send(Answers { shard: 0, frames });
        }
    }
}
