//! Lets the search for deadlocks follow calls from one replica to another.

use std::{
    sync::{
        atomic::{AtomicU64, Ordering},
        Arc,
    },
    time::Duration,
};

use actinic_actors::{
    protocol::{
        waits::{Awaited, WaitPoint, WaitVertex},
        ProcessId,
    },
    runtime::{
        task::Task,
        wait_chain::{core::Chains, Replicas},
    },
    sorted::SortedMap,
};
use actinic_gcs::TaskId;
use parking_lot::Mutex;

use super::exchange::Packet;
use crate::entity::{
    pace,
    record::identity::hash,
    route::{client::Client, member::RequestId},
};

const ANSWER_MAX: Duration = Duration::from_secs(1);

/// The questions that this replica has sent, while a search for deadlocks waits for their answers.
#[derive(Default)]
pub(super) struct Questions {
    next_number: AtomicU64,
    /// The answers by the numbers of their questions. An answer is `None` until it arrives.
    answers: Mutex<SortedMap<u64, Option<Chains>>>,
}

impl Questions {
    pub(super) fn on_answer(&self, number: u64, waits: Vec<(WaitPoint, WaitVertex)>) {
        if let Some(answer) = self.answers.lock().get_mut(&number) {
            *answer = Some(waits.into_iter().collect());
        }
    }
}

fn id_of(partition: u16, (sender, number): RequestId) -> TaskId {
    TaskId(hash(&[&partition.to_be_bytes(), &sender.to_be_bytes(), &number.to_be_bytes()]))
}

impl Replicas for Client {
    fn request_of(&self, call: &dyn Task) -> Option<WaitPoint> {
        let (partition, request) = Client::request_of(self, call)?;
        let replica = self.replica.as_ref()?;
        let directory = replica.roster.latest();
        let owner = directory.owners.get(&partition)?;
        let host = directory.member(owner.actor)?;
        let engine = self.engine.upgrade()?;
        let process = ProcessId { node: host.node, ..engine.process() };
        Some((Awaited::Task(id_of(partition, request)), process))
    }

    fn call_of(&self, request: TaskId) -> Option<Arc<dyn Task>> {
        let replica = self.replica.as_ref()?;
        let member = replica.member()?;
        member.find_call(|partition, id| id_of(partition, id) == request)
    }

    fn chains_at(&self, (start, process): WaitPoint) -> Option<Chains> {
        let replica = self.replica.as_ref()?;
        let engine = self.engine.upgrade()?;
        let directory = replica.roster.latest();
        let Questions { next_number, answers } = &replica.questions;
        let host = directory.members.iter().find(|member| member.node == process.node)?;
        let number = next_number.fetch_add(1, Ordering::Relaxed);
        let until = pace::instant() + ANSWER_MAX;
        let mut link = None;
        answers.lock().insert(number, None);
        // The first poll that finds the link open also sends the question.
        pace::poll_until(&engine, || {
            if link.is_none() {
                link = replica.exchange.link_to(replica.job, host);
                if let Some(link) = &link {
                    replica.exchange.send(*link, &Packet::AskWaits(number, start));
                }
            }
            let is_answered = matches!(answers.lock().get(&number), Some(Some(_)));
            is_answered || pace::instant() >= until
        });
        answers.lock().remove(&number).flatten()
    }
}
