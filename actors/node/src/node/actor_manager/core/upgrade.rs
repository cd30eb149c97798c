//! Detached actors whose executable speaks another protocol. Such an actor keeps its name and its record, and waits for a *new build*:
//! the executable of a program that has its class.
//!
//! Invariant: the record names the former executable until the new build has loaded the actor's state. If that fails, the actor waits
//! for another build.

use actinic_actors_wire::protocol::{is_anonymous, JobCode};
use actinic_gcs::ActorId;

use super::{notify_all_watchers, ActorManagerCore, ActorManagerEffect, HostingPhase, Record};

/// The executable in the record of an actor that no new build has started yet.
pub(super) struct Outdated {
    pub(super) code: JobCode,
    pub(super) protocol: u16,
    /// Whether [`Record::code`] is a new build that has not failed.
    has_build: bool,
    /// Why the latest new build could not start the actor.
    failure: Option<String>,
}

impl Outdated {
    pub(super) fn new(code: JobCode, protocol: u16) -> Box<Self> {
        Box::new(Self { code, protocol, has_build: false, failure: None })
    }
}

impl Record {
    /// What the actor waits for, if it needs a new build.
    pub(super) fn missing_build(&self) -> Option<String> {
        let Outdated { code, protocol, failure, .. } =
            self.outdated.as_deref().filter(|outdated| !outdated.has_build)?;
        let class = &self.new.spec.class_name;
        let place = if is_anonymous(&code.namespace) {
            "without a namespace".to_owned()
        } else {
            format!("in the namespace `{}`", code.namespace)
        };
        let failure =
            failure.as_ref().map(|why| format!("; the latest such program has failed: {why}")).unwrap_or_default();
        Some(format!(
            "its executable speaks version {protocol} of Actinic's protocol, so it waits until a program of this release with the \
             class `{class}` connects {place}{failure}"
        ))
    }
}

impl ActorManagerCore {
    /// A program that has the class of an outdated actor has connected. Call [`ActorManagerCore::place`] after a batch of events.
    pub fn on_new_build(&mut self, actor: ActorId, code: JobCode, effects: &mut Vec<ActorManagerEffect>) {
        let Some(record) = self.actors.get_mut(&actor) else {
            self.early_builds.insert(actor, code);
            return;
        };
        let Some(outdated) = record.outdated.as_mut().filter(|outdated| !outdated.has_build) else { return };
        // The actor's own requests use the namespace of its code, and another application may have a class with the same name.
        let (former, new) = (&outdated.code.namespace, &code.namespace);
        if former != new && !(is_anonymous(former) && is_anonymous(new)) {
            return;
        }
        outdated.has_build = true;
        effects.push(ActorManagerEffect::Keep(Box::new(code.clone())));
        effects.push(ActorManagerEffect::Release(record.code.exe));
        record.code = code;
        if matches!(record.phase, HostingPhase::AwaitsBuild) {
            let phase = self.phases.last_turn();
            self.phases.turn(actor, record, phase);
        }
    }

    /// Takes an actor that needs a new build out of the queue. Returns `false` for any other actor.
    pub(super) fn await_build(&mut self, actor: ActorId, effects: &mut Vec<ActorManagerEffect>) -> bool {
        let Some(record) = self.actors.get_mut(&actor).filter(|record| record.missing_build().is_some()) else {
            return false;
        };
        self.phases.turn(actor, record, HostingPhase::AwaitsBuild);
        notify_all_watchers(actor, record, effects);
        true
    }

    /// An actor has failed for good. Returns `true` if a new build was starting it, so that it waits for another one instead.
    pub(super) fn survives_failed_build(
        &mut self,
        actor: ActorId,
        reason: &str,
        effects: &mut Vec<ActorManagerEffect>,
    ) -> bool {
        let Some(record) = self.actors.get_mut(&actor).filter(|record| !record.ties.is_stopping) else { return false };
        let Some(outdated) = record.outdated.as_mut().filter(|outdated| outdated.has_build) else { return false };
        outdated.has_build = false;
        outdated.failure = Some(reason.to_owned());
        record.ended_in_host = false;
        self.give_up_place(actor, effects);
        self.await_build(actor, effects)
    }

    /// The actors that wait for a new build, each with a text for users.
    #[must_use]
    pub fn missing_builds(&self) -> Vec<(ActorId, String)> {
        self.actors.iter().filter_map(|(actor, record)| Some((*actor, record.missing_build()?))).collect()
    }
}
