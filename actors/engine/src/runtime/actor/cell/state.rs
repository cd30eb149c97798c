//! The state of an actor, without its type. These few functions are all that the engine compiles for each class.

use std::{
    any::{type_name, Any, TypeId},
    sync::Arc,
};

use actinic_actors_base::data::codec::Parts;
use actinic_actors_wire::protocol::WireArg;
use actinic_gcs::FunctionId;
use parking_lot::RwLock;

use super::{CheckpointFns, StateLock};

/// The message of a failed downcast of a state.
pub const OWN_STATE: &str = "invariant: the functions of a class get only its own state";

/// The content of a [`StateLock`] of any class.
pub trait AnyState: Any + Send + Sync {
    fn slot(&self) -> &RwLock<dyn StateSlot>;
    fn class(&self) -> TypeId;
    fn class_name(&self) -> &'static str;
}

impl<A: Send + Sync + 'static> AnyState for RwLock<Option<A>> {
    fn slot(&self) -> &RwLock<dyn StateSlot> {
        self
    }

    fn class(&self) -> TypeId {
        TypeId::of::<A>()
    }

    fn class_name(&self) -> &'static str {
        type_name::<A>()
    }
}

impl dyn AnyState {
    /// # Panics
    /// If the state has another class.
    #[must_use]
    pub fn typed<A: Send + Sync + 'static>(self: Arc<Self>) -> StateLock<A> {
        (self as Arc<dyn Any + Send + Sync>).downcast().expect(OWN_STATE)
    }
}

/// The slot that holds a state. The slot is empty while the state is not built.
pub trait StateSlot: Send + Sync {
    fn state(&self) -> Option<&dyn Any>;
    fn state_mut(&mut self) -> Option<&mut dyn Any>;
    fn put(&mut self, state: Box<dyn Any>);
    fn remove(&mut self) -> Option<Box<dyn Any>>;
}

impl<A: Send + Sync + 'static> StateSlot for Option<A> {
    fn state(&self) -> Option<&dyn Any> {
        let state = self.as_ref()?;
        Some(state)
    }

    fn state_mut(&mut self) -> Option<&mut dyn Any> {
        let state = self.as_mut()?;
        Some(state)
    }

    fn put(&mut self, state: Box<dyn Any>) {
        *self = Some(*state.downcast().expect(OWN_STATE));
    }

    fn remove(&mut self) -> Option<Box<dyn Any>> {
        let state = self.take()?;
        Some(Box::new(state))
    }
}

/// The [`CheckpointFns`] of any class.
pub trait StateCodec: Send + Sync {
    fn every(&self) -> u64;
    fn save(&self, state: &dyn Any) -> Result<Parts, String>;
    fn load(&self, saved: &Parts) -> Result<Box<dyn Any>, String>;
    fn replay(&self, state: Arc<dyn AnyState>, method: FunctionId, args: Vec<WireArg>) -> Result<(), String>;
}

impl<A: Send + Sync + 'static> StateCodec for CheckpointFns<A> {
    fn every(&self) -> u64 {
        self.every
    }

    fn save(&self, state: &dyn Any) -> Result<Parts, String> {
        (self.save)(state.downcast_ref().expect(OWN_STATE))
    }

    fn load(&self, saved: &Parts) -> Result<Box<dyn Any>, String> {
        let state = (self.load)(saved)?;
        Ok(Box::new(state))
    }

    fn replay(&self, state: Arc<dyn AnyState>, method: FunctionId, args: Vec<WireArg>) -> Result<(), String> {
        (self.replay)(state, method, args)
    }
}
