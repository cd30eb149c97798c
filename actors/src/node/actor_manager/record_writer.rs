//! The thread that writes the records of detached actors to the control store.
//!
//! It sends the saves of different actors together, so that they share a log entry.

use std::{
    collections::VecDeque,
    io,
    sync::{mpsc, Arc, Weak},
    thread,
    time::Duration,
};

use actinic_gcs::{
    shard::Request,
    tables::{ActorWrite, RecordChange},
    ActorId,
};

use super::ActorManagerEvent;
use crate::{gcs::client::GcsError, node::NodeShared, protocol::NodeToNode};

/// The pause before a write is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Limit of the writes that are sent together.
const WRITES_MAX: usize = 64;

/// Work for the thread. Each actor has at most one save under way, which bounds the queue.
pub(super) enum RecordWork {
    Save(ActorId, VecDeque<RecordChange>),
    /// Notify the other nodes that the list of detached actors has changed.
    Announce,
}

/// Starts the thread. It ends when the sender is dropped.
pub(super) fn start(shared: &Arc<NodeShared>) -> io::Result<mpsc::Sender<RecordWork>> {
    let (sender, receiver) = mpsc::channel();
    let shared = Arc::downgrade(shared);
    thread::Builder::new().name("actinic-records".to_owned()).spawn(move || run(&shared, &receiver))?;
    Ok(sender)
}

fn run(shared: &Weak<NodeShared>, receiver: &mpsc::Receiver<RecordWork>) -> Option<()> {
    let mut saves = VecDeque::new();
    loop {
        let first = if saves.is_empty() { Some(receiver.recv().ok()?) } else { None };
        let mut announces = false;
        for work in first.into_iter().chain(receiver.try_iter()) {
            match work {
                RecordWork::Save(actor, writes) => saves.push_back((actor, writes)),
                RecordWork::Announce => announces = true,
            }
        }
        let shared = shared.upgrade()?;
        if announces && shared.gcs.flush().is_ok() {
            shared.router.to_all_nodes(&NodeToNode::DetachedActorsChanged);
        }
        write_next(&shared, &mut saves);
    }
}

/// Sends the next write of the oldest saves, and waits for the answers.
fn write_next(shared: &NodeShared, saves: &mut VecDeque<(ActorId, VecDeque<RecordChange>)>) {
    let submit = |(actor, writes): (ActorId, VecDeque<RecordChange>)| {
        let write = ActorWrite::Save { actor, manager: shared.spec.id, change: writes.front()?.clone() };
        Some((actor, writes, shared.gcs.submit(Request::Write(write.into()))))
    };
    let submitted: Vec<_> = saves.drain(..saves.len().min(WRITES_MAX)).filter_map(submit).collect();
    let mut has_failed = false;
    for (actor, mut writes, pending) in submitted {
        match pending.wait() {
            Ok(_) => drop(writes.pop_front()),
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
            saves.push_back((actor, writes));
        }
    }
    if has_failed {
        thread::sleep(RETRY_PAUSE);
    }
}
