//! The event for each restart of an actor. The cause of a restart is the loss of the host, or else the exit that the host has reported.

use actinic_actors_base::{
    recent::Recent,
    supervision::Exit,
    text::{shortened, REASON_BYTES_MAX},
};
use actinic_actors_wire::{
    protocol::ActorRequest,
    state::{now_us, rows::EventRow},
};
use actinic_gcs::ActorId;

use super::ActorManagerEvent;

const EXITS_MAX: usize = 1_024;

#[derive(Default)]
pub(super) struct RestartCauses {
    exits: Recent<ActorId, Exit, EXITS_MAX>,
    /// The cause of restarts, if the latest event of the actor manager was a loss.
    loss: Option<String>,
}

impl RestartCauses {
    pub(super) fn on_event(&mut self, event: &ActorManagerEvent) {
        if let ActorManagerEvent::Request(.., ActorRequest::Exited { actor, exit: report, .. }) = event {
            self.exits.insert(*actor, report.exit.clone());
        }
        self.loss = match event {
            ActorManagerEvent::ProcessDied(process, reason) => Some(format!("its worker {process} was lost: {reason}")),
            ActorManagerEvent::NodeDied(node, reason) => Some(format!("its node {} was lost: {reason}", node.short())),
            ActorManagerEvent::TakenOver(_) => Some("its node was lost".to_owned()),
            _ => None,
        };
    }

    /// The event for a restart. Its message does not name the actor's class, since the state API puts the class in front.
    pub(super) fn on_restart(&mut self, actor: ActorId, number: u32) -> EventRow {
        let exit = self.exits.remove(&actor);
        let cause = match &self.loss {
            Some(loss) => loss.clone(),
            None => match exit {
                Some(Exit::Failed(reason)) => reason,
                Some(Exit::Killed) => "it was killed".to_owned(),
                Some(Exit::Normal) => "it has stopped".to_owned(),
                None => "its worker was lost, or it has ended without a failure".to_owned(),
            },
        };
        EventRow {
            occurred_at_us: now_us(),
            severity: "WARNING".to_owned(),
            label: "ACTOR_RESTARTED".to_owned(),
            subject: actor.to_string(),
            message: format!("restart number {number}: {}", shortened(&cause, REASON_BYTES_MAX)),
        }
    }
}
