//! The actor that writes the records of detached actors to the control store.
//!
//! It sends the saves of different actors together, so that they share a log entry. A failed write is repeated. A node without a
//! control store ends itself, which bounds these retries.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use actinic_actors_base::spawn;
use actinic_actors_wire::{gcs::client::GcsError, protocol::NodeToNode};
use actinic_gcs::{
    shard::Request,
    tables::{ActorWrite, RecordChange},
    ActorId,
};
use actix::prelude::*;

use super::ActorManagerEvent;
use crate::node::NodeShared;

/// The pause before a write is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Limit of the writes that are sent together.
const WRITES_MAX: usize = 64;

/// The remaining writes of one save.
type Save = (ActorId, VecDeque<RecordChange>);

/// A request to the writer. Each actor has at most one save under way, which bounds the queue.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) enum RecordWork {
    Save(ActorId, VecDeque<RecordChange>),
    /// Notify the other nodes that the list of detached actors has changed.
    Announce,
}

pub(super) struct RecordWriter {
    shared: Arc<NodeShared>,
    saves: VecDeque<Save>,
    must_announce: bool,
    /// Whether a batch is under way, or the writer pauses after a failed batch.
    is_busy: bool,
}

impl RecordWriter {
    pub(super) fn new(shared: Arc<NodeShared>) -> Self {
        Self { shared, saves: VecDeque::new(), must_announce: false, is_busy: false }
    }

    fn start_batch(&mut self, ctx: &mut Context<Self>) {
        if self.saves.is_empty() && !self.must_announce {
            self.is_busy = false;
            return;
        }
        self.is_busy = true;
        let count = self.saves.len().min(WRITES_MAX);
        let batch: Vec<Save> = self.saves.drain(..count).collect();
        let shared = self.shared.clone();
        let must_announce = std::mem::take(&mut self.must_announce);
        // Requests to the control store block their thread.
        let writing = spawn::blocking(move || {
            if must_announce {
                let flushed = shared.gcs.flush();
                if flushed.is_ok() {
                    shared.router.to_all_nodes(&NodeToNode::DetachedActorsChanged);
                }
            }
            write_next(&shared, batch)
        });
        ctx.spawn(writing.into_actor(self).map(|written, this, ctx| {
            let (unfinished, has_failed) = written.unwrap_or_default();
            this.saves.extend(unfinished);
            if has_failed {
                ctx.run_later(RETRY_PAUSE, Self::start_batch);
            } else {
                this.start_batch(ctx);
            }
        }));
    }
}

impl Actor for RecordWriter {
    type Context = Context<Self>;
}

impl Handler<RecordWork> for RecordWriter {
    type Result = ();

    fn handle(&mut self, work: RecordWork, ctx: &mut Context<Self>) {
        match work {
            RecordWork::Save(actor, writes) => self.saves.push_back((actor, writes)),
            RecordWork::Announce => self.must_announce = true,
        }
        if !self.is_busy {
            self.start_batch(ctx);
        }
    }
}

/// Sends the next write of each save, and waits for the answers. Returns the unfinished saves, and whether a write has failed.
fn write_next(shared: &NodeShared, batch: Vec<Save>) -> (Vec<Save>, bool) {
    let mut submitted = Vec::new();
    for (actor, writes) in batch {
        let Some(change) = writes.front() else { continue };
        let write = ActorWrite::Save { actor, manager: shared.spec.id, change: change.clone() };
        let pending = shared.gcs.submit(Request::Write(write.into()));
        submitted.push((actor, writes, pending));
    }
    let mut unfinished = Vec::new();
    let mut has_failed = false;
    for (actor, mut writes, pending) in submitted {
        match pending.wait() {
            Ok(_) => {
                writes.pop_front();
            }
            Err(GcsError::Closed) => continue,
            Err(error @ (GcsError::Refused(_) | GcsError::TooLarge { .. })) => {
                shared.actors(ActorManagerEvent::NotSaved(actor, error.to_string()));
                continue;
            }
            Err(error) => {
                tracing::warn!(%actor, %error, "cannot save a detached actor; its answers wait");
                has_failed = true;
            }
        }
        if writes.is_empty() {
            shared.actors(ActorManagerEvent::Saved(actor));
        } else {
            unfinished.push((actor, writes));
        }
    }
    (unfinished, has_failed)
}
