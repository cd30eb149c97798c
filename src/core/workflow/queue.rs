//! `RunQueue`: the entity that admits the runs of a workflow with `max_running`, in the order of their starts.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use super::entity::RunEntity;
use crate::{remote, Entity};

#[remote(durable, entity_name = "actinic.RunQueue")]
#[derive(Serialize, Deserialize)]
pub(super) struct RunQueue {
    workflow: String,
    /// The tickets of the admitted runs.
    running: BTreeSet<String>,
    /// The id and the ticket of each waiting run.
    waiting: VecDeque<(String, String)>,
}

/// The limit is an argument of each event, since a build with another limit can replay the events.
#[remote(id = "actinic::workflow::queue::RunQueue")]
impl RunQueue {
    fn new(workflow: String) -> Self {
        Self { workflow, running: BTreeSet::new(), waiting: VecDeque::new() }
    }

    #[remote(event)]
    fn enter(&mut self, id: String, ticket: String, limit: usize) {
        self.waiting.push_back((id, ticket));
        admit(self, limit);
    }

    #[remote(event)]
    fn leave(&mut self, ticket: String, limit: usize) {
        let was_running = self.running.remove(&ticket);
        if !was_running {
            self.waiting.retain(|(_, other)| *other != ticket);
        }
        admit(self, limit);
    }
}

fn admit(queue: &mut RunQueue, limit: usize) {
    let free_places = limit.saturating_sub(queue.running.len());
    let admitted_count = free_places.min(queue.waiting.len());
    for (id, ticket) in queue.waiting.drain(..admitted_count) {
        RunEntity::of((queue.workflow.clone(), id)).tell().admit(ticket.clone());
        queue.running.insert(ticket);
    }
}
