//! `Tree`: the Actix actor around the supervision core. It carries out the effects of the core on the [permits](Permit) of its actors.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use actinic_actors_supervision::{ActorSpec, Effect, Exit, MemberId, SupervisionCore, SupervisorId, SupervisorSpec};
use actix::prelude::*;
use tokio::{sync::watch, time::Instant};

use super::member::Permit;
use crate::host::warn;

/// Holds the id of a supervisor. The slot stays empty if the supervisor could not be added.
type IdSlot = Arc<OnceLock<SupervisorId>>;

pub(super) enum Event {
    AddSupervisor {
        id: IdSlot,
        parent: IdSlot,
        spec: SupervisorSpec,
        alive: Arc<Alive>,
    },
    AddActor {
        id: MemberId,
        supervisor: IdSlot,
        spec: ActorSpec,
        permit: Permit,
    },
    StopSupervisor(IdSlot),
    Exited {
        id: MemberId,
        life: u32,
        exit: Exit,
        has_served: bool,
    },
    /// The host has ended, and its mailbox is closed.
    Ended(MemberId),
}

impl Message for Event {
    type Result = ();
}

/// `Supervisor::ended` waits for the drop of this value. The tree holds it, and so do the actors and supervisors below the supervisor.
pub(super) struct Alive {
    pub(super) _end: watch::Sender<()>,
    pub(super) _parent: Option<Arc<Alive>>,
}

pub(super) struct Tree {
    core: SupervisionCore,
    began: Instant,
    permits: BTreeMap<MemberId, Permit>,
    supervisors: BTreeMap<SupervisorId, Arc<Alive>>,
    timer: SpawnHandle,
    effects: Vec<Effect>,
}

impl Tree {
    pub(super) fn new() -> Self {
        Self {
            core: SupervisionCore::new(SupervisorSpec::default(), 0),
            began: Instant::now(),
            permits: BTreeMap::new(),
            supervisors: BTreeMap::new(),
            timer: SpawnHandle::default(),
            effects: Vec::new(),
        }
    }

    fn add_supervisor(&mut self, parent: &IdSlot, spec: SupervisorSpec, alive: Arc<Alive>) -> Option<SupervisorId> {
        let parent = *parent.get()?;
        let id = self.core.add_supervisor(parent, spec).ok()?;
        self.supervisors.insert(id, alive);
        Some(id)
    }

    fn add_actor(&mut self, id: MemberId, supervisor: &IdSlot, spec: ActorSpec, permit: Permit) -> Option<()> {
        let supervisor = *supervisor.get()?;
        self.core.add_child(id, Some(supervisor), Arc::new(spec)).ok()?;
        self.permits.insert(id, permit);
        Some(())
    }

    fn on_event(&mut self, event: Event) {
        let now = self.began.elapsed();
        match event {
            Event::AddSupervisor { id, parent, spec, alive } => match self.add_supervisor(&parent, spec, alive) {
                Some(added) => {
                    let _ = id.set(added);
                }
                None => warn("a new supervisor has ended at once, since its parent has ended or is on the last level"),
            },
            Event::AddActor { id, supervisor, spec, permit } => {
                let is_added = self.add_actor(id, &supervisor, spec, permit).is_some();
                if !is_added {
                    warn("a new actor is stopped, since its supervisor has ended");
                }
            }
            Event::StopSupervisor(supervisor) => {
                if let Some(supervisor) = supervisor.get() {
                    // The error is ignored, since the supervisor may already have ended.
                    let _ = self.core.stop_supervisor(*supervisor, &mut self.effects);
                }
            }
            Event::Exited { id, life, exit, has_served } => {
                let is_latest_life = self.permits.get(&id).is_some_and(|permit| permit.latest_life() == life);
                if !is_latest_life {
                    return;
                }
                if has_served {
                    self.core.on_served(id);
                }
                self.core.on_exit(now, id, exit, &mut self.effects);
            }
            Event::Ended(id) => {
                self.core.end(id, &mut self.effects);
                self.core.on_exit(now, id, Exit::Normal, &mut self.effects);
                let _ = self.core.remove(id);
            }
        }
    }

    fn carry_out(&mut self, ctx: &mut Context<Self>) {
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Stop { actor } => self.permits[&actor].stop_life(),
                Effect::Restart { actor, .. } => {
                    self.permits[&actor].next_life();
                    self.core.on_restarted(actor);
                }
                Effect::Dead { actor, .. } => {
                    self.permits.remove(&actor);
                }
                Effect::SupervisorGone { supervisor } => {
                    self.supervisors.remove(&supervisor);
                }
                Effect::SetTimer { at } => {
                    ctx.cancel_future(self.timer);
                    let delay = at.saturating_sub(self.began.elapsed());
                    self.timer = ctx.run_later(delay, |tree, ctx| {
                        tree.core.on_timer(tree.began.elapsed(), &mut tree.effects);
                        tree.carry_out(ctx);
                    });
                }
                Effect::Escalated { supervisor, .. } => {
                    warn(&format!("{supervisor} has exceeded its limit of restarts, and has failed"));
                }
                Effect::SupervisorFailed { supervisor } => {
                    warn(&format!("{supervisor} has exceeded its limit of restarts, and ends with all its actors"));
                }
                // These effects concern links, watches and other processes, which this crate does not use.
                Effect::Report { .. } | Effect::Notify { .. } | Effect::LinkFailed { .. } => {}
            }
        }
    }
}

impl Actor for Tree {
    type Context = Context<Self>;
}

impl Handler<Event> for Tree {
    type Result = ();

    fn handle(&mut self, event: Event, ctx: &mut Context<Self>) {
        self.on_event(event);
        self.carry_out(ctx);
    }
}
