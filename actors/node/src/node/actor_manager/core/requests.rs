//! Hands each request to the method of the core that handles it.

use actinic_actors_wire::protocol::{ActorNotice, ActorRequest, JobCode, ProcessId};
use actinic_gcs::Millis;

use super::{ActorManagerCore, ActorManagerEffect};

impl ActorManagerCore {
    /// A process or another actor manager has sent a request. `code` returns the job for the workers of a new actor.
    pub fn on_request(
        &mut self,
        now: Millis,
        from: ProcessId,
        request: ActorRequest,
        code: impl FnOnce() -> Option<JobCode>,
        effects: &mut Vec<ActorManagerEffect>,
    ) {
        match request {
            ActorRequest::Declare(new) => {
                if let Some(code) = code() {
                    self.on_declare(from, *new, code, effects);
                }
            }
            ActorRequest::NewBuild(actor, code) => self.on_new_build(actor, code.of_detached_actors(), effects),
            ActorRequest::Construct { actor, args } => self.on_construct(actor, args, effects),
            ActorRequest::CannotStart { actor, reason } => self.on_cannot_start(actor, &reason, effects),
            ActorRequest::Watch(actor) => self.on_watch(now, actor, from, effects),
            ActorRequest::End { actor, reason, drain } => self.on_end(actor, &reason, drain, effects),
            ActorRequest::Stuck(actor, lease) => self.on_stuck(actor, lease),
            ActorRequest::Stopping(actor) => self.on_stopping(actor),
            ActorRequest::Restart(actor, reason) => self.on_restart_request(actor, reason, effects),
            ActorRequest::Up(actor, lease) => self.on_up(actor, lease, effects),
            ActorRequest::ConstructorFailed { actor, lease, reason } => {
                self.on_constructor_failed(actor, lease, reason, effects);
            }
            ActorRequest::Restarting(actor, lease) => self.on_restarting(now, actor, lease, effects),
            ActorRequest::Down { actor, lease, reason, exit, cause } => {
                self.on_down(actor, lease, (&reason, cause), exit, effects)
            }
            ActorRequest::Checkpoint { actor, lease, calls, updates, answers } => {
                self.on_checkpoint(actor, (from, lease), (calls, updates), answers, effects);
            }
            ActorRequest::Exited { actor, lease, exit } => self.on_exited(actor, lease, exit, effects),
            ActorRequest::Supervise(actor, command) => self.on_command(actor, command, effects),
            ActorRequest::Link { actor, other, is_linked, number } => {
                self.on_link(actor, other, is_linked, effects);
                if let Some(number) = number {
                    effects.push(ActorManagerEffect::Notify(from, actor, ActorNotice::Linked(number)));
                }
            }
            ActorRequest::LinkFailed(actor, failure) => self.on_link_failed(actor, failure, effects),
            ActorRequest::Paused { actor, round } => self.on_paused(actor, round, from, effects),
            ActorRequest::Park { actor, number } => self.on_park(now, actor, from, number, effects),
            ActorRequest::Unpark(actor) => self.on_unpark(now, actor, effects),
            ActorRequest::Claim(actor) => self.on_claim(now, actor, from, effects),
            ActorRequest::Inherit(inherited) => self.on_inherited(now, *inherited, effects),
            ActorRequest::StateSaved { actor, round, state } => {
                self.on_state_saved(now, (actor, round), from, state, effects);
            }
        }
    }
}
