//! The actor of a collective group: the shell of [`GroupCore`].

use std::time::Duration;

use actinic_macros::remote;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::{
    core::{Arrival, GroupCore, Received, Target},
    CollectiveError,
};
use crate::{data::Bytes, object_ref::ObjectRef};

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
    InWindow { rank: usize, place: std::ops::Range<usize> },
}

/// The answer to a step. It is a value, so that a failure of the group is not wrapped as one of this actor.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Answer(pub(super) Received<Part>);

type Waiter = oneshot::Sender<Received<Part>>;

#[remote]
pub(super) struct Exchange {
    core: Mutex<GroupCore<Part, Waiter>>,
}

#[remote]
impl Exchange {
    pub(super) fn new(size: usize) -> Self {
        Self { core: Mutex::new(GroupCore::new(size)) }
    }

    /// Runs as long as the rank is a member.
    pub(super) async fn join(&self, rank: usize, presence: Option<ObjectRef<()>>) {
        self.decide(|core| core.on_join(rank));
        let Some(presence) = presence else { return };
        let reason = match presence.await {
            Ok(()) => "its communicator was dropped".to_owned(),
            Err(error) => format!("its process was lost ({error})"),
        };
        self.decide(|core| core.on_failure(CollectiveError::RankLost { rank, reason }));
    }

    pub(super) async fn step(&self, rank: usize, operation: String, parts: Vec<(Target, Part)>) -> Answer {
        let (waiter, answer) = oneshot::channel();
        self.decide(|core| core.on_arrival(rank, Arrival { operation, parts, waiter }));
        Answer(answer.await.unwrap_or_else(|_| Err(CollectiveError::Unavailable("its actor has ended".to_owned()))))
    }

    pub(super) async fn time_out(&self, rank: usize, timeout: Duration) {
        self.decide(|core| core.on_timeout(rank, timeout));
    }

    pub(super) async fn fail(&self, failure: CollectiveError) {
        self.decide(|core| core.on_failure(failure));
    }

    #[local]
    fn decide(&self, event: impl FnOnce(&mut GroupCore<Part, Waiter>) -> Vec<(Waiter, Received<Part>)>) {
        let answers = event(&mut self.core.lock());
        answers.into_iter().for_each(|(waiter, received)| drop(waiter.send(received)));
    }
}
