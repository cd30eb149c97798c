//! `UserActor`: the Actix actor that represents the life of one class actor, under an Actix `Supervisor`.
//!
//! The [cell](super::cell) reports the end of a life to the `UserActor`, which reports it to the
//! [`NodeSupervisor`](crate::runtime::supervisor). A restart is an Actix restart: the context stops, the Actix `Supervisor` calls
//! `restarting()`, and the state is built again. The [directory](super::directory) holds the actor's address, so the `UserActor`
//! ends when the dead actor leaves the directory.
//!
//! Invariants:
//! - No user code runs here. Constructors, drops, timers and methods run in turns on worker threads. So one arbiter serves all
//!   `UserActor`s of a process, and nothing else runs on it.
//! - Each life ends with exactly one report, which names either a crash or the stop that the `NodeSupervisor` requested.
//! - Stops and restarts take effect in the order of the decisions, because they are messages to the same actor.

use std::sync::Arc;

use actinic_actors_base::{reply::ReplySender, supervision::Exit};
use actinic_gcs::ActorId;
use actix::prelude::*;

use crate::runtime::engine::Engine;

/// The state crashed, or its constructor failed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Crashed {
    /// The panic or error.
    pub reason: String,
    /// Whether the actor has completed a call since its last start.
    pub has_served: bool,
}

/// End the current life. Sent by the supervisor.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Stop;

/// Start the next life. Sent by the supervisor.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Restart;

/// Reply once the supervisor has handled all earlier reports of this actor.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Sync(pub ReplySender<()>);

pub struct UserActor {
    id: ActorId,
    engine: Arc<Engine>,
}

impl UserActor {
    /// Starts a `UserActor` on `arbiter`, under an Actix `Supervisor`.
    #[must_use]
    pub fn start(id: ActorId, engine: &Arc<Engine>, arbiter: &ArbiterHandle) -> Addr<Self> {
        let engine = engine.clone();
        Supervisor::start_in_arbiter(arbiter, move |_| Self { id, engine })
    }

    /// As [`UserActor::start`], on the current arbiter.
    pub(super) fn start_here(id: ActorId, engine: &Arc<Engine>) -> Addr<Self> {
        let engine = engine.clone();
        Supervisor::start(move |_| Self { id, engine })
    }
}

impl Actor for UserActor {
    type Context = Context<Self>;
}

impl Supervised for UserActor {
    fn restarting(&mut self, _ctx: &mut Context<Self>) {
        if let Some(cell) = self.engine.actors.get(self.id) {
            cell.rebuild();
            self.engine.rouse();
        }
    }
}

impl Handler<Crashed> for UserActor {
    type Result = ();

    fn handle(&mut self, crashed: Crashed, _ctx: &mut Context<Self>) {
        if crashed.has_served {
            self.engine.supervisor.served(self.id);
        }
        self.engine.supervisor.exited(self.id, Exit::Failed(crashed.reason));
    }
}

impl Handler<Stop> for UserActor {
    type Result = ();

    fn handle(&mut self, _: Stop, _ctx: &mut Context<Self>) {
        let cell = self.engine.actors.get(self.id);
        let has_served = cell.as_ref().is_some_and(|cell| cell.has_served());
        // If the life ended by a crash at the same time, the crash is reported instead.
        let is_stopped = match cell {
            Some(cell) => cell.take_down(),
            None => true,
        };
        if is_stopped {
            if has_served {
                self.engine.supervisor.served(self.id);
            }
            self.engine.supervisor.exited(self.id, Exit::Killed);
        }
    }
}

impl Handler<Sync> for UserActor {
    type Result = ();

    fn handle(&mut self, Sync(reply): Sync, _ctx: &mut Context<Self>) {
        self.engine.supervisor.sync(reply);
    }
}

impl Handler<Restart> for UserActor {
    type Result = ();

    fn handle(&mut self, _: Restart, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}

#[cfg(test)]
mod tests;
