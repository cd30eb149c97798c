//! The content of an [`ActorHandle`]: where its actor is.
//!
//! Invariant: exactly one allocation lies between a handle and the cell of a local actor or entity. Each further allocation would cost a
//! cache miss.

use std::{
    marker::PhantomData,
    sync::{Arc, OnceLock, Weak},
};

use actinic_actors::{
    core_worker::actor_client::RemoteActor,
    error::TaskError,
    options::Lifetime,
    runtime::actor::{ActorCell, AnyActor},
    supervision::Exit,
};
use actinic_gcs::ActorId;
use once_cell::race::OnceBox;

use super::{
    entity_port::{entities, AnyEntity, SharedEntity},
    ActorHandle,
};
use crate::object_ref::ObjectRef;

/// Where an actor is.
pub(crate) enum Place<'a> {
    /// This process.
    Here(&'a Arc<ActorCell>),
    /// Another process of the cluster.
    There(&'a Arc<RemoteActor>),
    /// Wherever the entity is activated.
    Entity(&'a dyn AnyEntity),
}

/// What the clones of a handle share.
#[derive(Clone)]
pub(super) enum Referent {
    Actor(Arc<HeldActor>),
    Entity(SharedEntity),
}

impl Referent {
    #[inline]
    pub(crate) fn place(&self) -> Result<Place<'_>, TaskError> {
        match self {
            Referent::Entity(entity) => Ok(Place::Entity(&**entity)),
            Referent::Actor(actor) => match &actor.place {
                HeldPlace::Here(cell) => Ok(Place::Here(cell)),
                HeldPlace::There(remote) => Ok(Place::There(remote)),
                HeldPlace::Nowhere(error) => Err(error.clone()),
            },
        }
    }
}

/// Counts as one handle of its actor.
pub(super) struct HeldActor {
    place: HeldPlace,
    /// Boxed, since few handles use these fields.
    rare: OnceBox<RareHandleFields>,
}

enum HeldPlace {
    Here(Arc<ActorCell>),
    There(Arc<RemoteActor>),
    /// The actor could not be created.
    Nowhere(TaskError),
}

#[derive(Default)]
pub(super) struct RareHandleFields {
    /// The result of the first [`ActorHandle::watch`].
    pub(super) watched: OnceLock<ObjectRef<Exit>>,
    /// For a hosted actor's handle to itself: a reference that the actor's owner counts.
    pub(super) counted: OnceLock<Arc<RemoteActor>>,
}

impl Drop for HeldActor {
    fn drop(&mut self) {
        match &self.place {
            HeldPlace::Here(cell) if cell.options().lifetime == Lifetime::Job => cell.clone().handle_gone(),
            HeldPlace::There(remote) => remote.remove_handle(),
            _ => {}
        }
    }
}

impl<A: Send + Sync + 'static> Clone for ActorHandle<A> {
    #[inline]
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<A: Send + Sync + 'static> ActorHandle<A> {
    fn at(place: HeldPlace) -> Self {
        Self(Referent::Actor(Arc::new(HeldActor { place, rare: OnceBox::new() })), PhantomData)
    }

    /// A handle that `cell` has already counted.
    pub(super) fn here(cell: Arc<ActorCell>) -> Self {
        Self::at(HeldPlace::Here(cell))
    }

    /// A new handle to an actor or entity of this process.
    pub(super) fn unless_ending(cell: &Weak<ActorCell>) -> Option<Self> {
        let cell = cell.upgrade()?;
        if cell.is_ending() {
            return None;
        }
        match (entities().of_cell)(&*cell) {
            Some(entity) => Some(Self::of_entity(entity)),
            None => {
                let may_revive = true;
                Self::to(&cell, may_revive)
            }
        }
    }

    pub(super) fn there(remote: Arc<RemoteActor>) -> Self {
        remote.add_handle();
        Self::at(HeldPlace::There(remote))
    }

    pub(crate) fn nowhere(error: TaskError) -> Self {
        Self::at(HeldPlace::Nowhere(error))
    }

    #[inline]
    pub(crate) fn of_entity(entity: SharedEntity) -> Self {
        Self(Referent::Entity(entity), PhantomData)
    }

    /// Changes the type of the handle. `B` must be the class of the actor, or `()`.
    #[inline]
    pub(crate) fn cast<B: Send + Sync + 'static>(self) -> ActorHandle<B> {
        ActorHandle(self.0, PhantomData)
    }

    #[inline]
    pub(crate) fn place(&self) -> Result<Place<'_>, TaskError> {
        self.0.place()
    }

    /// The rarely used fields, which the first call of this method allocates. `None` for an entity.
    pub(super) fn rare(&self) -> Option<&RareHandleFields> {
        match &self.0 {
            Referent::Actor(actor) => Some(actor.rare.get_or_init(Box::default)),
            Referent::Entity(_) => None,
        }
    }

    /// The id of the actor. If the actor could not be created, `Err` has the address of the allocation that the handle's clones share.
    pub(super) fn key(&self) -> Result<ActorId, usize> {
        match &self.0 {
            Referent::Actor(actor) => self.id().map_err(|_| Arc::as_ptr(actor) as usize),
            Referent::Entity(entity) => Ok(entity.id()),
        }
    }
}
