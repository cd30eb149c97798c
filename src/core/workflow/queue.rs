//! `RunQueue`: the entity that admits the runs of a workflow with `max_running`, in the order of their starts. Fairness keys
//! take turns.

use std::collections::{BTreeSet, VecDeque};

use actinic_actors::fair_queue::FairQueue;
use serde::{Deserialize, Serialize};

use super::entity::RunEntity;
use crate::{remote, Entity};

#[remote(durable, entity_name = "actinic.RunQueue")]
#[derive(Serialize, Deserialize)]
pub(super) struct RunQueue {
    workflow: String,
    /// The tickets of the admitted runs.
    running: BTreeSet<String>,
    /// The id and the ticket of each waiting run without a fairness key.
    waiting: VecDeque<(String, String)>,
    #[serde(default)]
    keyed: FairQueue<(String, String)>,
}

/// The limit is an argument of each event, since a build with another limit can replay the events.
#[remote(id = "actinic::workflow::queue::RunQueue")]
impl RunQueue {
    fn new(workflow: String) -> Self {
        Self { workflow, running: BTreeSet::new(), waiting: VecDeque::new(), keyed: FairQueue::default() }
    }

    #[remote(event)]
    fn enter(&mut self, id: String, ticket: String, limit: usize) {
        self.waiting.push_back((id, ticket));
        admit(self, limit);
    }

    #[remote(event)]
    fn enter_with_key(&mut self, key: String, id: String, ticket: String, limit: usize) {
        self.keyed.push(&key.into(), (id, ticket));
        admit(self, limit);
    }

    #[remote(event)]
    fn leave(&mut self, ticket: String, limit: usize) {
        let was_running = self.running.remove(&ticket);
        if !was_running {
            self.waiting.retain(|(_, other)| *other != ticket);
            self.keyed.remove(|(_, other)| *other == ticket);
        }
        admit(self, limit);
    }
}

fn admit(queue: &mut RunQueue, limit: usize) {
    while queue.running.len() < limit {
        let next = if queue.waiting.is_empty() || queue.keyed.is_due() {
            queue.keyed.pop()
        } else {
            queue.keyed.begin_round();
            queue.waiting.pop_front()
        };
        let Some((id, ticket)) = next else { return };
        RunEntity::of((queue.workflow.clone(), id)).tell().admit(ticket.clone());
        queue.running.insert(ticket);
    }
}
