//! `Constructor`: builds the state of an actor.

use std::{any::Any, sync::Arc};

use actinic_actors_base::error::{TaskError, TaskErrorKind};
use once_cell::race::OnceBox;
use parking_lot::Mutex;

use super::Factory;
use crate::runtime::task::Object;

pub(super) struct Constructor {
    /// The function that builds the state. It holds the arguments, so it is cleared once no further state will be built: handles and
    /// results can keep the actor's cell alive long after that.
    factory: Mutex<Option<Arc<Factory>>>,
    /// The object references among the arguments, until all of them are available. Boxed, since few actors have any.
    dependencies: OnceBox<Mutex<Vec<Arc<dyn Object>>>>,
}

impl Constructor {
    pub(super) fn new(factory: Factory, dependencies: Vec<Arc<dyn Object>>) -> Self {
        let dependencies = if dependencies.is_empty() {
            OnceBox::new()
        } else {
            OnceBox::with_value(Box::new(Mutex::new(dependencies)))
        };
        Self { factory: Mutex::new(Some(Arc::new(factory))), dependencies }
    }

    /// Runs the constructor, which is user code.
    pub(super) fn run(&self, class: &str) -> Result<Box<dyn Any>, TaskError> {
        let factory = self.factory.lock().clone();
        let Some(factory) = factory else {
            let message = "the constructor's arguments were not kept, since the actor has no restarts";
            return Err(TaskErrorKind::codec(class, message.to_owned()));
        };
        factory()
    }

    /// Removes the constructor with its arguments. Dropping them runs user code.
    pub(super) fn take(&self) -> Option<impl Send + use<>> {
        let factory = self.factory.lock().take()?;
        let dependencies = self.take_dependencies();
        Some((factory, dependencies))
    }

    pub(super) fn dependencies(&self) -> Vec<Arc<dyn Object>> {
        match self.dependencies.get() {
            Some(dependencies) => dependencies.lock().clone(),
            None => Vec::new(),
        }
    }

    pub(super) fn take_dependencies(&self) -> Option<Vec<Arc<dyn Object>>> {
        let mut dependencies = self.dependencies.get()?.lock();
        Some(std::mem::take(&mut *dependencies))
    }
}
