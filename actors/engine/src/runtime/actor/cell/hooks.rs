//! Code that runs at the start and at the end of an actor's life.

use std::{
    any::Any,
    sync::{Arc, Weak},
};

use actinic_actors_base::supervision::Exit;
use actinic_gcs::ActorId;

use super::AnyActor;
use crate::runtime::actor::arbiter::OwnArbiter;

/// Reports the death of a child to its parent.
pub type OnChildDeath = Box<dyn FnOnce(ActorId, Exit) + Send>;

/// The hooks of an actor class.
pub struct Hooks<A: ?Sized> {
    /// Runs when the state is built, before the first call of each life.
    pub started: Option<fn(&mut A)>,
    /// Whether the state has fields that are not saved.
    pub has_skipped_fields: bool,
    /// Whether the class has the option `movable`.
    pub is_movable: bool,
    /// Runs before the state is dropped, unless the actor has crashed or moved.
    pub stopping: Option<fn(&mut A)>,
    /// Creates the callback for a child of this actor.
    pub on_child_death: Option<fn(Arc<dyn AnyActor>) -> OnChildDeath>,
}

impl<A: ?Sized> Hooks<A> {
    /// A class without hooks.
    pub const NONE: Self =
        Self { started: None, has_skipped_fields: false, is_movable: false, stopping: None, on_child_death: None };

    /// Whether calls can be replayed on a saved state. A replay runs before `started`, so the calls could read a skipped field that
    /// `started` has not set yet.
    #[must_use]
    pub fn allow_replay(&self) -> bool {
        self.started.is_none() || !self.has_skipped_fields
    }

    /// Whether the state may move. A move resets skipped fields, so `started` must set them, or the class must be `movable`.
    #[must_use]
    pub fn allow_move(&self) -> bool {
        !self.has_skipped_fields || self.started.is_some() || self.is_movable
    }
}

/// The component that has created an actor for its own purposes, such as the activation of an entity.
///
/// A failure of the constructor ends such an actor, whatever its restart policy.
pub trait Companion: Any + Send + Sync {
    /// Called when the actor is dead and none of its code runs any more. It may be called several times.
    fn on_gone(self: Arc<Self>);
    /// Whether the hook `stopping` may run now. This method can block.
    fn allows_stopping(&self) -> bool;
    /// Called before the state is dropped, unless the actor has crashed. This may run user code.
    fn before_stopping(&self, _state: &dyn Any) {}
    /// As [`Companion::before_stopping`], after the hook `stopping` has returned.
    fn after_stopping(&self, _state: &dyn Any) {}
    /// The actor that must end before this one starts.
    fn predecessor(&self) -> Option<ActorId> {
        None
    }
}

/// The optional parts of an actor, besides its constructor and methods. Few actors have any of them.
pub struct Extras {
    pub hooks: &'static Hooks<dyn Any>,
    pub companion: Option<Weak<dyn Companion>>,
    pub arbiter: Option<Arc<OwnArbiter>>,
}

impl Extras {
    /// `None` if the actor has no hook, no arbiter and no companion.
    #[must_use]
    pub fn of(
        hooks: &'static Hooks<dyn Any>,
        has_arbiter: bool,
        companion: Option<Weak<dyn Companion>>,
    ) -> Option<Box<Self>> {
        let has_hooks = hooks.started.is_some() || hooks.stopping.is_some() || hooks.on_child_death.is_some();
        if !has_hooks && !has_arbiter && companion.is_none() {
            return None;
        }
        let arbiter = if has_arbiter { Some(Arc::default()) } else { None };
        Some(Box::new(Self { hooks, companion, arbiter }))
    }
}
