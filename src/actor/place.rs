//! The content of an [`ActorHandle`]: where its actor is.
//!
//! Invariant: one allocation lies between a handle and the cell of a local actor, also for an entity. Each further one is a cache miss.

use std::sync::{Arc, OnceLock};

use actinic_actors::{
    core_worker::actor_client::RemoteActor,
    error::TaskError,
    options::Lifetime,
    runtime::actor::{ActorCell, AnyActor},
    supervision::Exit,
};
use actinic_gcs::ActorId;
use once_cell::race::OnceBox;

use super::ActorHandle;
use crate::{entity::address::TypedEntity, object_ref::ObjectRef};

/// The process of an actor.
pub(crate) enum Place<'a, A> {
    /// This process.
    Here(&'a Arc<ActorCell<A>>),
    /// Another process of the cluster.
    There(&'a Arc<RemoteActor>),
    /// Wherever the entity is activated.
    Entity(&'a TypedEntity<A>),
}

/// What the clones of a handle share.
pub(super) enum Referent<A: Send + Sync + 'static> {
    Actor(Arc<HeldActor<A>>),
    Entity(Arc<TypedEntity<A>>),
}

/// It counts as one handle of its actor.
pub(super) struct HeldActor<A: Send + Sync + 'static> {
    place: HeldPlace<A>,
    /// Boxed, since few handles have them.
    rare: OnceBox<RareHandleFields>,
}

enum HeldPlace<A> {
    Here(Arc<ActorCell<A>>),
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

impl<A: Send + Sync + 'static> Drop for HeldActor<A> {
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
        Self(match &self.0 {
            Referent::Actor(actor) => Referent::Actor(actor.clone()),
            Referent::Entity(entity) => Referent::Entity(entity.clone()),
        })
    }
}

impl<A: Send + Sync + 'static> ActorHandle<A> {
    fn at(place: HeldPlace<A>) -> Self {
        Self(Referent::Actor(Arc::new(HeldActor { place, rare: OnceBox::new() })))
    }

    /// A handle that `cell` has already counted.
    pub(super) fn here(cell: Arc<ActorCell<A>>) -> Self {
        Self::at(HeldPlace::Here(cell))
    }

    pub(super) fn there(remote: Arc<RemoteActor>) -> Self {
        remote.add_handle();
        Self::at(HeldPlace::There(remote))
    }

    pub(crate) fn nowhere(error: TaskError) -> Self {
        Self::at(HeldPlace::Nowhere(error))
    }

    #[inline]
    pub(crate) fn of_entity(entity: Arc<TypedEntity<A>>) -> Self {
        Self(Referent::Entity(entity))
    }

    #[inline]
    pub(crate) fn place(&self) -> Result<Place<'_, A>, TaskError> {
        match &self.0 {
            Referent::Entity(entity) => Ok(Place::Entity(entity)),
            Referent::Actor(actor) => match &actor.place {
                HeldPlace::Here(cell) => Ok(Place::Here(cell)),
                HeldPlace::There(remote) => Ok(Place::There(remote)),
                HeldPlace::Nowhere(error) => Err(error.clone()),
            },
        }
    }

    /// `None` for an entity.
    pub(super) fn rare(&self) -> Option<&RareHandleFields> {
        match &self.0 {
            Referent::Actor(actor) => Some(actor.rare.get_or_init(Box::default)),
            Referent::Entity(_) => None,
        }
    }

    /// The id of the actor, or the address of the error if there is no actor.
    pub(super) fn key(&self) -> Result<ActorId, usize> {
        match &self.0 {
            Referent::Actor(actor) => self.id().map_err(|_| Arc::as_ptr(actor) as usize),
            Referent::Entity(entity) => Ok(entity.id()),
        }
    }
}
