//! Builds the state of an entity from its rows without an activation: for a scan, a table, or the check of a build.
//!
//! Invariant: while a state is built this way, user code sends no call and no message to any entity.

use std::{any::Any, cell::RefCell};

use actinic_actors::panics;

use super::EntityType;
use crate::{entity::record::address::Address, TaskError, TaskErrorKind};

thread_local! {
    static ENTITY: RefCell<Option<Address>> = const { RefCell::new(None) };
}

/// The snapshot and the events of an entity at one moment.
pub(crate) struct EntityRows {
    pub(crate) address: Address,
    pub(crate) snapshot: Vec<u8>,
    pub(crate) events: Vec<Vec<u8>>,
}

/// Whether this thread is building a state without an activation.
#[inline]
pub(crate) fn is_active() -> bool {
    ENTITY.try_with(|entity| entity.borrow().is_some()).unwrap_or(false)
}

#[cold]
pub(crate) fn refusal() -> TaskError {
    TaskErrorKind::NoRuntime { hint: "a scan of stored states makes no calls".to_owned() }.into()
}

/// The entity for which this thread is building a state.
pub(crate) fn entity() -> Option<Address> {
    ENTITY.try_with(|entity| entity.borrow().clone()).unwrap_or(None)
}

impl EntityRows {
    /// Runs user code for this entity.
    pub(crate) fn run<T>(&self, code: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        let outer = ENTITY.replace(Some(self.address.clone()));
        let result = panics::catch(code).unwrap_or_else(|panic| Err(panic.message));
        ENTITY.set(outer);
        result
    }

    pub(crate) fn state(&self, class: &EntityType) -> Result<Box<dyn Any>, String> {
        let durability = class.settings().durability.as_ref().ok_or("its class is not durable")?;
        self.run(|| {
            let (mut state, ..) = class.load_snapshot(durability, &self.snapshot)?;
            for event in &self.events {
                class.replay(durability, &mut *state, event)?;
            }
            Ok(state)
        })
    }
}
