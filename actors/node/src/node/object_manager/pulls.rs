//! Carries out pulls: asks owners for sources, fetches chunks, and seals complete objects. [`PullCore`](super::PullCore) decides.

use std::time::Duration;

use actinic_actors_base::{error::sentence, spawn};
use actinic_actors_wire::protocol::{objects::ObjectUpdate, ProcessId};
use actinic_gcs::NodeId;
use actix::prelude::*;

use super::{
    events::{ChunkDone, NoRoom},
    For, ObjectManager, PullEffect, Reservation, StoredId,
};
use crate::node::object_manager::{
    local_objects::core::LocalObjectsEffect,
    pull::core::Chunk,
    transfer::{Job, TransferClient},
};

/// Pause before the next request, if too many reservations wait.
const BUSY_PAUSE: Duration = Duration::from_millis(50);

impl ObjectManager {
    pub(super) fn carry_out_pull(&mut self, effect: PullEffect, ctx: &mut Context<Self>) {
        match effect {
            PullEffect::Locate { stored, owner, failed, near } => self.locate(stored, owner, (failed, near), ctx),
            PullEffect::Pause { stored, pull, pause_ms } => {
                ctx.run_later(Duration::from_millis(pause_ms), move |this, ctx| {
                    let mut pulling = Vec::new();
                    this.pulls.on_paused(stored, pull, &mut pulling);
                    this.carry_out(pulling, ctx);
                });
            }
            PullEffect::Borrow(stored, from) => self.borrow(stored, from),
            PullEffect::Borrowed(stored, from) => self.borrowed(stored, from, ctx),
            PullEffect::Return(stored, from) => self.give_back(stored, from),
            PullEffect::GiveBack(stored) => {
                self.fillings.remove(&stored);
            }
            PullEffect::Reserve { stored, pull, bytes } => self.reserve(For::Pull(stored, pull), bytes, ctx),
            PullEffect::Fetch(chunk, source) => self.fetch(chunk, source, ctx),
            PullEffect::Complete(stored, owner) => self.complete(stored, owner, ctx),
            PullEffect::Failed(stored, why) => {
                self.fillings.remove(&stored);
                let mut effects = Vec::new();
                self.table.on_pull_failed(stored, &why, &mut effects);
                self.carry_out(effects, ctx);
            }
            PullEffect::GaveUp(stored, owner) => {
                self.notify(owner, ObjectUpdate::Dropped { stored, at: self.shared.spec.id });
            }
        }
    }

    fn locate(
        &mut self,
        stored: StoredId,
        owner: ProcessId,
        (failed, near): (Option<NodeId>, Vec<NodeId>),
        ctx: &mut Context<Self>,
    ) {
        let me = self.shared.spec.id;
        if self.is_connected(owner.node) {
            self.notify(owner, ObjectUpdate::Locate { stored, to: me, failed, near });
            return;
        }
        let mut pulling = Vec::new();
        let why = "the node of its owner, which knows its locations, is not connected".to_owned();
        self.pulls.on_source(stored, Err(why), &mut pulling);
        self.carry_out(pulling, ctx);
    }

    /// Handles the result of a reservation for a pull.
    pub(super) fn found_for_pull(
        &mut self,
        (stored, pull): (StoredId, u64),
        room: Result<Reservation, NoRoom>,
        ctx: &mut Context<Self>,
    ) {
        let Some(bytes) = self.pulls.awaits_room(stored, pull) else { return };
        let pause = match &room {
            Err(NoRoom::Busy(_)) => Some(BUSY_PAUSE),
            Err(NoRoom::Full(_)) => {
                // `waits_on` also counts this attempt.
                let tries_again = self.pulls.waits_on(stored, pull);
                tries_again.then_some(Duration::ZERO)
            }
            _ => None,
        };
        if let Some(pause) = pause {
            ctx.run_later(pause, move |this, ctx| this.reserve(For::Pull(stored, pull), bytes, ctx));
            return;
        }
        let filling = room.and_then(|room| room.fill().map_err(|error| NoRoom::of(&error)));
        let found = match filling {
            Ok(filling) => {
                self.fillings.insert(stored, filling);
                Ok(())
            }
            Err(no_room) => Err(no_room.why()),
        };
        let mut pulling = Vec::new();
        self.pulls.on_room(stored, pull, found, &mut pulling);
        self.carry_out(pulling, ctx);
    }

    fn fetch(&mut self, chunk: Chunk, from: NodeId, ctx: &mut Context<Self>) {
        let me = ctx.address();
        self.intake.on_asked(self.shared.now_us());
        let start = chunk.offset as usize;
        let end = (chunk.offset + chunk.bytes) as usize;
        let part = self.fillings.get(&chunk.stored).and_then(|filling| filling.part(start..end));
        let source = self.source(from);
        if let Some(source) = source
            && let Some(part) = part
        {
            let then = Box::new(move |chunk, came| me.do_send(ChunkDone { chunk, from, came }));
            source.fetch(Job { chunk, part, then });
        } else {
            me.do_send(ChunkDone { chunk, from, came: false });
        }
    }

    fn source(&mut self, node: NodeId) -> Option<&TransferClient> {
        let shared = &self.shared;
        let served = &self.served;
        self.connections.client_of(node, |arbiters| {
            let address = shared.address_of(node)?;
            Some(TransferClient::start(arbiters, shared.spec.id, &address, &shared.membership, served))
        })
    }

    fn complete(&mut self, stored: StoredId, owner: ProcessId, ctx: &mut Context<Self>) {
        let finished = self.fillings.remove(&stored).and_then(|filling| filling.finish());
        let room = finished.ok_or_else(|| "its reservation was lost during the transfer".to_owned());
        match room {
            Ok(room) if room.is_file() => {
                let checked = spawn::blocking(move || room.write_checksum().map(|()| room));
                ctx.spawn(checked.into_actor(self).map(move |joined, this, ctx| {
                    let room = match joined {
                        Ok(written) => written.map_err(|error| sentence(&error)),
                        Err(error) => Err(error.to_string()),
                    };
                    this.on_checksum(stored, owner, room, ctx);
                }));
            }
            room => self.seal_copy(stored, owner, room, ctx),
        }
    }

    /// The file of a copy is complete. Meanwhile the readers of the object may have left, and later readers may have begun another pull.
    fn on_checksum(
        &mut self,
        stored: StoredId,
        owner: ProcessId,
        room: Result<Reservation, String>,
        ctx: &mut Context<Self>,
    ) {
        if self.table.is_pulling(stored) {
            self.carry_out(vec![LocalObjectsEffect::CancelPull(stored)], ctx);
            self.seal_copy(stored, owner, room, ctx);
        } else if !self.served.sealed.read().contains_key(&stored) {
            self.notify(owner, ObjectUpdate::Dropped { stored, at: self.shared.spec.id });
        }
    }

    fn seal_copy(
        &mut self,
        stored: StoredId,
        owner: ProcessId,
        room: Result<Reservation, String>,
        ctx: &mut Context<Self>,
    ) {
        let mut effects = Vec::new();
        match room {
            Ok(room) => {
                self.served.sealed.write().insert(stored, std::sync::Arc::new(room.seal_copy()));
                self.notify(owner, ObjectUpdate::Copied { stored, at: self.shared.spec.id });
                self.table.on_pulled(stored, self.is_connected(stored.node), &mut effects);
            }
            Err(why) => {
                self.notify(owner, ObjectUpdate::Dropped { stored, at: self.shared.spec.id });
                self.table.on_pull_failed(stored, &why, &mut effects);
            }
        }
        self.carry_out(effects, ctx);
    }
}
