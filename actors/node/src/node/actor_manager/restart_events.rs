//! The event for each restart of an actor. The cause of a restart is the loss of the host, or else the exit that the host has reported.

use actinic_actors_base::{recent::Recent, supervision::Exit};
use actinic_actors_wire::{protocol::ActorRequest, state::rows::EventRow};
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

    pub(super) fn on_restart(&mut self, actor: ActorId, number: u32) -> EventRow {
        let exit = self.exits.remove(&actor);
        match &self.loss {
            Some(loss) => EventRow::restart(actor, number, loss),
            None => EventRow::restart_after(actor, number, exit.as_ref()),
        }
    }
}
