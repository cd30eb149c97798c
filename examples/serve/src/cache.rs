//! `ModelCache`: the models of one replica of a multiplexed deployment.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;

/// A model, or `None` while it is not loaded. It is locked during the load.
type Slot<M> = Arc<Mutex<Option<Arc<M>>>>;

/// Keeps the most recently used models. Give it the capacity of [`multiplex`](crate::DeploymentBuilder::multiplex).
pub struct ModelCache<M> {
    capacity: usize,
    /// The latest first.
    slots: Mutex<VecDeque<(String, Slot<M>)>>,
}

impl<M> ModelCache<M> {
    /// A cache for so many models, one at least.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { capacity: capacity.max(1), slots: Mutex::default() }
    }

    /// The model with this name. If it is missing, the least recently used one is dropped before `load` runs. Concurrent calls for one model
    /// load it once. If more models load at a time than the capacity, the next call drops the excess.
    ///
    /// # Errors
    /// Those of `load`. The next call tries again.
    pub fn get_or_load<E>(&self, name: &str, load: impl FnOnce() -> Result<M, E>) -> Result<Arc<M>, E> {
        let mut slots = self.slots.lock();
        let known = slots.iter().position(|(other, _)| other == name).and_then(|at| slots.remove(at));
        let (name, slot) = known.unwrap_or_else(|| (name.to_owned(), Slot::default()));
        slots.push_front((name, slot.clone()));
        let mut evicted = Vec::new();
        while slots.len() > self.capacity {
            let Some(at) = slots.iter().rposition(|(_, other)| Arc::strong_count(other) == 1) else { break };
            evicted.push(slots.remove(at));
        }
        drop((slots, evicted));
        let mut model = slot.lock();
        match &*model {
            Some(model) => Ok(model.clone()),
            None => {
                let loaded =
                    load().inspect_err(|_| self.slots.lock().retain(|(_, other)| !Arc::ptr_eq(other, &slot)))?;
                Ok(model.insert(Arc::new(loaded)).clone())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_is_not_evicted_during_its_load() {
        let cache = ModelCache::new(1);
        cache.get_or_load("a", || cache.get_or_load("b", || Ok::<_, ()>(2)).map(|_| 1)).unwrap();
        assert_eq!(cache.get_or_load("a", || Err(())), Ok(Arc::new(1)));
        assert_eq!(cache.get_or_load("b", || Err(())), Err(()));
    }
}
