//! The actor directory: specifications, states, locations and names.
//!
//! Checkpoints and call logs are in the history tables.
//!
//! Invariants:
//! - A name belongs to at most one living actor of its namespace. The name is free again once that actor is dead, or once its managing
//!   node is dead and no other node can take over.
//! - Only transitions of the state machine are accepted.
//! - A write for an older incarnation is refused, so a late message of an isolated node changes nothing.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    detached, keys, limits, Applied, ApplyError, Bound, Page, PageRequest, RecordChange, Reply, Table, TableError, Txn,
};
use crate::{
    record,
    spec::{ActorDeath, ActorInfo, ActorLocation, ActorSpec, ActorState, Lifetime, NodeInfo, NodeState},
    store::Column,
    ActorId, Millis, NodeId,
};

/// A write to the actor directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ActorWrite {
    /// Registers an actor in its first state. Repeating the same specification has no effect. Returns [`Reply::Registered`].
    Register {
        spec: Box<ActorSpec>,
        /// What to do if a living actor has the name.
        if_exists: IfExists,
    },
    /// Changes the state. Returns [`Reply::Incarnation`].
    Step {
        actor: ActorId,
        /// The incarnation of the sender.
        incarnation: u32,
        /// The new state.
        step: ActorStep,
    },
    /// Deletes a dead actor. Returns [`Reply::Deleted`].
    Delete(ActorId),
    /// Changes the record of a detached actor. Returns [`Reply::Done`].
    Save {
        actor: ActorId,
        /// The sender, which must be the managing node.
        manager: NodeId,
        change: RecordChange,
    },
    /// Makes `to` the managing node of a detached actor, if `from` is dead. Repeating it has no effect. Returns [`Reply::Done`].
    TakeOver { actor: ActorId, from: NodeId, to: NodeId },
}

/// What to do if a living actor has the name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IfExists {
    /// Refuse with [`TableError::NameTaken`].
    #[default]
    Fail,
    /// Return that actor (Ray's `get_if_exists`).
    Get,
}

/// A new state with its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActorStep {
    /// The arguments are available.
    PendingCreation,
    /// The actor accepts calls at this location.
    Alive(ActorLocation),
    /// The actor was lost. The incarnation grows by one.
    Restarting,
    /// The actor is dead, and its name is free.
    Dead(ActorDeath),
    /// The actor keeps its state and continues in another process. This does not count as a restart.
    Moving,
    /// As [`ActorStep::Moving`], and this process owns the actor from now on.
    Inherited(ActorLocation),
}

/// A read of the actor directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ActorRead {
    /// One actor: [`Reply::Actor`].
    Get(ActorId),
    /// The living actor with a name: [`Reply::Actor`].
    ByName { namespace: Arc<str>, name: Arc<str> },
    /// All actors, dead ones included: [`Reply::Actors`].
    List(PageRequest),
    /// The living detached actors that have a record: [`Reply::DetachedActors`].
    Detached(PageRequest),
    /// The root of a detached actor's record: [`Reply::Value`].
    Root(ActorId),
    /// The parts of a detached actor's record: [`Reply::Parts`].
    Parts(ActorId, PageRequest),
}

/// The row of a name: the actor that has it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Holder(ActorId);

record::records! { Holder = "actor name" }

impl ActorStep {
    /// The state after the step.
    #[must_use]
    pub fn state(&self) -> ActorState {
        match self {
            Self::PendingCreation => ActorState::PendingCreation,
            Self::Alive(_) => ActorState::Alive,
            Self::Restarting | Self::Moving | Self::Inherited(_) => ActorState::Restarting,
            Self::Dead(_) => ActorState::Dead,
        }
    }
}

impl ActorWrite {
    pub(super) fn apply(&self, now: Millis, txn: &mut Txn<'_>) -> Applied {
        match self {
            Self::Register { spec, if_exists } => register(now, spec, *if_exists, txn),
            Self::Step { actor, incarnation, step } => take_step(now, *actor, *incarnation, step, txn),
            Self::Save { actor, manager, change } => detached::save(*actor, *manager, change, txn),
            Self::TakeOver { actor, from, to } => detached::take_over(*actor, *from, *to, txn),
            Self::Delete(actor) => match find(*actor, txn)? {
                None => Ok(Reply::Deleted(false)),
                Some(info) if info.state != ActorState::Dead => Err(TableError::ActorNotDead(*actor).into()),
                Some(_) => {
                    txn.delete_row(Table::Actors, keys::wide(actor.0));
                    Ok(Reply::Deleted(true))
                }
            },
        }
    }
}

pub(super) fn find(actor: ActorId, txn: &Txn<'_>) -> Result<Option<ActorInfo>, ApplyError> {
    txn.record(Column::Actors, &keys::wide(actor.0))
}

fn name_key(spec: &ActorSpec) -> Option<Bytes> {
    spec.name.as_ref().map(|name| keys::scoped(&spec.namespace, name.as_bytes()))
}

fn register(now: Millis, spec: &ActorSpec, if_exists: IfExists, txn: &mut Txn<'_>) -> Applied {
    Bound::NameBytes.check(spec.namespace.len(), limits::NAME_BYTES_MAX)?;
    if let Some(name) = &spec.name {
        Bound::NameBytes.check(name.len(), limits::NAME_BYTES_MAX)?;
        if name.is_empty() {
            return Err(TableError::EmptyName.into());
        }
    }
    if let Some(known) = find(spec.id, txn)? {
        if known.spec != *spec {
            return Err(TableError::ActorExists(spec.id).into());
        }
        return Ok(Reply::Registered { actor: spec.id, created: false });
    }
    if let Some(name) = &spec.name {
        let key = keys::scoped(&spec.namespace, name.as_bytes());
        if let Some(Holder(holder)) = txn.record(Column::ActorNames, &key)? {
            let was_lost = bury_if_lost(now, holder, txn)?;
            if !was_lost {
                return match if_exists {
                    IfExists::Get => Ok(Reply::Registered { actor: holder, created: false }),
                    IfExists::Fail => Err(ApplyError::Rejected(TableError::NameTaken {
                        namespace: spec.namespace.to_string(),
                        name: name.to_string(),
                        holder,
                    })),
                };
            }
        }
        txn.put_record(Column::ActorNames, key, &Holder(spec.id))?;
    }
    let info = ActorInfo {
        spec: spec.clone(),
        state: ActorState::DependenciesUnready,
        incarnation: 0,
        location: None,
        death: None,
        since: now,
    };
    txn.put_row(Table::Actors, keys::wide(spec.id.0), &info)?;
    Ok(Reply::Registered { actor: spec.id, created: true })
}

/// Whether no process will report the actor's death: the actor's managing node is dead, or may never have received the actor.
fn is_lost(info: &ActorInfo, txn: &Txn<'_>) -> Result<bool, ApplyError> {
    let Some(owner) = info.spec.owner else { return Ok(false) };
    if info.state == ActorState::DependenciesUnready
        && let Lifetime::Job(job) = info.spec.lifetime
    {
        // The creator registers a named actor before it sends the actor to the managing node. The creator can end in between.
        let has_job_ended = super::jobs::has_ended(job, txn)?;
        if has_job_ended {
            return Ok(true);
        }
    }
    if !is_dead_node(owner.node, txn)? {
        return Ok(false);
    }
    // An actor with a saved record is not lost, since another node takes it over.
    let root = detached::root(info.spec.id, txn)?;
    Ok(root.is_none())
}

pub(super) fn is_dead_node(node: NodeId, txn: &Txn<'_>) -> Result<bool, ApplyError> {
    let info = txn.record::<NodeInfo>(Column::Nodes, &keys::wide(node.0))?;
    Ok(info.is_some_and(|info| !info.is_alive()))
}

/// Returns `info` with the state `Dead` if the actor is lost, and unchanged otherwise. The stored row does not change.
fn with_current_state(mut info: ActorInfo, txn: &Txn<'_>) -> Result<ActorInfo, ApplyError> {
    if info.state != ActorState::Dead && is_lost(&info, txn)? {
        info.state = ActorState::Dead;
        info.location = None;
        info.death = Some(ActorDeath::OwnerDied);
        if let Some(owner) = info.spec.owner {
            let manager = txn.record::<NodeInfo>(Column::Nodes, &keys::wide(owner.node.0))?;
            if let Some(manager) = manager
                && let NodeState::Dead { at, .. } = manager.state
            {
                info.since = at;
            }
        }
    }
    Ok(info)
}

/// Records the death of an actor if it is lost. Returns whether the actor is lost or has no row.
fn bury_if_lost(now: Millis, actor: ActorId, txn: &mut Txn<'_>) -> Result<bool, ApplyError> {
    let Some(mut info) = find(actor, txn)? else { return Ok(true) };
    if !is_lost(&info, txn)? {
        return Ok(false);
    }
    info.state = ActorState::Dead;
    info.since = now;
    info.location = None;
    info.death = Some(ActorDeath::OwnerDied);
    txn.put_row(Table::Actors, keys::wide(actor.0), &info)?;
    Ok(true)
}

fn take_step(now: Millis, actor: ActorId, incarnation: u32, step: &ActorStep, txn: &mut Txn<'_>) -> Applied {
    let mut info = find(actor, txn)?.ok_or(TableError::ActorUnknown(actor))?;
    let from = info.state;
    let to = step.state();
    if incarnation != info.incarnation {
        let current = info.incarnation;
        return Err(TableError::StaleIncarnation { actor, given: incarnation, current }.into());
    }
    if !from.may_become(to) {
        return Err(TableError::IllegalTransition { actor, from, to }.into());
    }
    info.state = to;
    info.since = now;
    info.location = None;
    match step {
        ActorStep::PendingCreation | ActorStep::Moving => {}
        ActorStep::Inherited(owner) => info.spec.owner = Some(*owner),
        ActorStep::Alive(location) => info.location = Some(*location),
        ActorStep::Restarting => {
            if !info.spec.max_restarts.allows(info.incarnation) {
                return Err(TableError::RestartsSpent { actor, restarts: info.incarnation }.into());
            }
            info.incarnation += 1;
        }
        ActorStep::Dead(cause) => {
            info.death = Some(cause.clone());
            if info.spec.lifetime == Lifetime::Detached {
                detached::delete(actor, txn)?;
            }
            if let Some(key) = name_key(&info.spec) {
                txn.delete(Column::ActorNames, key);
            }
        }
    }
    txn.put_row(Table::Actors, keys::wide(actor.0), &info)?;
    Ok(Reply::Incarnation(info.incarnation))
}

impl ActorRead {
    pub(super) fn answer(&self, txn: &Txn<'_>) -> Applied {
        match self {
            Self::Get(actor) => {
                let Some(info) = find(*actor, txn)? else { return Ok(Reply::Actor(None)) };
                let info = with_current_state(info, txn)?;
                Ok(Reply::Actor(Some(Box::new(info))))
            }
            Self::ByName { namespace, name } => {
                let key = keys::scoped(namespace, name.as_bytes());
                let Some(Holder(holder)) = txn.record(Column::ActorNames, &key)? else { return Ok(Reply::Actor(None)) };
                let Some(info) = find(holder, txn)? else { return Ok(Reply::Actor(None)) };
                let info = with_current_state(info, txn)?;
                if info.state == ActorState::Dead {
                    return Ok(Reply::Actor(None));
                }
                Ok(Reply::Actor(Some(Box::new(info))))
            }
            Self::Detached(page) => detached::list(page, txn),
            Self::Root(actor) => detached::root(*actor, txn).map(Reply::Value),
            Self::Parts(actor, page) => detached::parts(*actor, page, txn),
            Self::List(page) => {
                let (rows, next) = txn.page(Column::Actors, b"", page)?;
                let mut items = Vec::with_capacity(rows.len());
                for (_, value) in &rows {
                    let stored = record::decode(value)?;
                    let info = with_current_state(stored, txn)?;
                    items.push(info);
                }
                Ok(Reply::Actors(Page { items, next }))
            }
        }
    }
}

#[cfg(test)]
mod tests;
