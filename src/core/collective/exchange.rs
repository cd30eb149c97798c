//! The actor of a collective group. It passes the calls of the ranks to [`GroupCore`], and delivers the answers.

use std::time::Duration;

use actinic_macros::remote;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::{
    core::{Arrival, GroupCore, Received, Target},
    CollectiveError,
};
use crate::{data::Bytes, error::TaskErrorKind, object_ref::ObjectRef};

/// The elements that one rank sends to others in a step.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) shape: Vec<usize>,
    pub(super) elements: Elements,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Elements {
    Inline(Bytes),
    Stored(ObjectRef<Bytes>),
}

/// The answer to a step. The result is wrapped in a plain value, so that a failure of the group is not reported as an error of this actor.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Answer(pub(super) Received<Part>);

type Waiter = oneshot::Sender<Received<Part>>;

#[remote]
pub(super) struct Exchange {
    core: Mutex<GroupCore<Part, Waiter>>,
}

#[remote(built_in = true, id = "actinic::collective::exchange::Exchange")]
impl Exchange {
    pub(super) fn new(size: usize) -> Self {
        Self { core: Mutex::new(GroupCore::new(size)) }
    }

    /// Registers the rank, and runs as long as the rank is a member. Then it reports the rank as lost.
    pub(super) async fn join(&self, rank: usize, presence: Option<ObjectRef<u64>>) {
        self.decide(|core| core.on_join(rank));
        let Some(presence) = presence else { return };
        let (completed_step, reason) = match presence.await {
            Ok(step) => (step, "its communicator was dropped".to_owned()),
            Err(error) => match error.kind() {
                TaskErrorKind::OwnerDied { reason, .. } => {
                    let first_clause = reason.split(';').next().unwrap_or(reason);
                    (0, format!("its process was lost ({first_clause})"))
                }
                _ => (0, format!("its process was lost ({error})")),
            },
        };
        self.decide(|core| core.on_failure_after(completed_step, CollectiveError::RankLost { rank, reason }));
    }

    pub(super) async fn step(
        &self,
        rank: usize,
        step: u64,
        operation: String,
        parts: Option<Vec<(Target, Part)>>,
    ) -> Answer {
        let (waiter, answer) = oneshot::channel();
        self.decide(|core| core.on_arrival(rank, Arrival { step, operation, parts, waiter }));
        match answer.await {
            Ok(received) => Answer(received),
            Err(_) => Answer(Err(CollectiveError::Unavailable("its actor has ended".to_owned()))),
        }
    }

    pub(super) async fn time_out(&self, rank: usize, timeout: Duration) {
        self.decide(|core| core.on_timeout(rank, timeout));
    }

    pub(super) async fn wake(&self, step: u64) {
        self.decide(|core| core.on_completed(step));
    }

    /// Fails the group, and returns its first failure.
    pub(super) async fn fail(&self, failure: CollectiveError) -> CollectiveError {
        self.decide(|core| core.on_failure(failure.clone()));
        self.core.lock().failure_at(u64::MAX).unwrap_or(failure)
    }

    #[local]
    fn decide(&self, event: impl FnOnce(&mut GroupCore<Part, Waiter>) -> Vec<(Waiter, Received<Part>)>) {
        let answers = event(&mut self.core.lock());
        for (waiter, received) in answers {
            let _ = waiter.send(received);
        }
    }
}
