//! `ModelCache`: the models of one replica of a multiplexed deployment.

use std::{
    collections::VecDeque,
    future::Future,
    panic::{catch_unwind, resume_unwind, AssertUnwindSafe},
    sync::Arc,
};

use actinic::{gpu_ids, library::with_gpus, Runtime};
use futures::channel::oneshot;
use parking_lot::Mutex;

use crate::deployment::wait_for;

/// The place of one model.
struct Slot<M> {
    /// `None` while the model is not loaded. The lock is held during a synchronous load.
    model: Mutex<Option<Arc<M>>>,
    /// This lock is held during an asynchronous load.
    async_load: Arc<tokio::sync::Mutex<()>>,
}

/// Keeps the most recently used models of one replica. Give it the capacity of [`multiplex`](crate::DeploymentBuilder::multiplex).
///
/// ```
/// use actinic_serve::ModelCache;
///
/// let cache = ModelCache::new(2);
/// let mut loads = Vec::new();
/// for name in ["en", "fr", "en", "de", "en", "fr"] {
///     let model = cache.get_or_load(name, || {
///         loads.push(name);
///         Ok::<_, std::io::Error>(format!("the weights for {name}"))
///     })?;
///     assert!(model.ends_with(name));
/// }
/// // "de" has evicted "fr", which was the least recently used model.
/// assert_eq!(loads, ["en", "fr", "de", "fr"]);
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct ModelCache<M> {
    capacity: usize,
    /// The most recently used model first.
    slots: Mutex<VecDeque<(String, Arc<Slot<M>>)>>,
}

impl<M> ModelCache<M> {
    /// Creates a cache for `capacity` models, and for one at least.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { capacity: capacity.max(1), slots: Mutex::default() }
    }

    /// The model with this name. If it is missing, the least recently used model is dropped before `load` runs. Concurrent calls for one
    /// model load it once. If the models that load at the same time exceed the capacity, the next call drops the excess.
    ///
    /// This function blocks its thread during the load. Calls for other models go on only in a class with `max_concurrency`. In an `async`
    /// method, use [`ModelCache::get_or_spawn`].
    ///
    /// # Errors
    /// Those of `load`. The next call tries again.
    pub fn get_or_load<E>(&self, name: &str, load: impl FnOnce() -> Result<M, E>) -> Result<Arc<M>, E> {
        let slot = self.slot(name);
        let mut cached = slot.model.lock();
        if let Some(model) = &*cached {
            return Ok(model.clone());
        }
        match load() {
            Ok(model) => {
                let model = Arc::new(model);
                *cached = Some(model.clone());
                Ok(model)
            }
            Err(error) => {
                self.forget(&slot);
                Err(error)
            }
        }
    }

    /// As [`ModelCache::get_or_load`], for `async` methods. If the model is missing, `load` runs on a thread of its own. So `load` may
    /// block without delaying calls for other models, and goes on if its call is cancelled. Do not mix the two functions for one model.
    ///
    /// # Errors
    /// Those of `load`, for the call that has started the load. The next call tries again.
    ///
    /// # Panics
    /// If `load` panics, or the operating system refuses the thread.
    pub async fn get_or_spawn<E: Send + 'static>(
        &self,
        name: &str,
        load: impl Future<Output = Result<M, E>> + Send + 'static,
    ) -> Result<Arc<M>, E>
    where
        M: Send + Sync + 'static,
    {
        let slot = self.slot(name);
        let loading = slot.async_load.clone().lock_owned().await;
        if let Some(model) = slot.model.lock().clone() {
            return Ok(model);
        }
        let slot_of_thread = slot.clone();
        let (sender, receiver) = oneshot::channel();
        let rt = Runtime::current();
        let executor = tokio::runtime::Handle::try_current();
        let gpus = gpu_ids();
        std::thread::spawn(move || {
            let entered_runtime = rt.as_ref().map(Runtime::enter);
            let entered_executor = executor.as_ref().map(tokio::runtime::Handle::enter);
            let _entered = (entered_runtime, entered_executor);
            let result = catch_unwind(AssertUnwindSafe(|| {
                let loaded = with_gpus(gpus, || wait_for(load));
                loaded.map(Arc::new)
            }));
            if let Ok(Ok(model)) = &result {
                *slot_of_thread.model.lock() = Some(model.clone());
            }
            drop(slot_of_thread);
            drop(loading);
            let _ = sender.send(result);
        });
        let outcome = receiver.await.expect("invariant: the thread sends a result");
        let result = outcome.unwrap_or_else(|panic| resume_unwind(panic));
        if result.is_err() {
            self.forget(&slot);
        }
        result
    }

    /// As [`ModelCache::get_or_spawn`], for a `load` that borrows. Here `load` runs within its call: it must not block, and ends if the
    /// call is cancelled. A [multiplexed](crate::DeploymentBuilder::multiplex) deployment does not cancel the first call for a model.
    ///
    /// # Errors
    /// Those of `load`.
    pub async fn get_or_load_async<E>(
        &self,
        name: &str,
        load: impl Future<Output = Result<M, E>>,
    ) -> Result<Arc<M>, E> {
        let slot = self.slot(name);
        let _loading = slot.async_load.lock().await;
        if let Some(model) = slot.model.lock().clone() {
            return Ok(model);
        }
        let model = match load.await {
            Ok(model) => Arc::new(model),
            Err(error) => {
                self.forget(&slot);
                return Err(error);
            }
        };
        *slot.model.lock() = Some(model.clone());
        Ok(model)
    }

    /// Frees the place of a failed load, unless another call waits to try again.
    fn forget(&self, slot: &Arc<Slot<M>>) {
        let mut slots = self.slots.lock();
        // The list and the failed call have one reference each.
        let has_waiting_call = Arc::strong_count(slot) > 2;
        if !has_waiting_call {
            slots.retain(|(_, other)| !Arc::ptr_eq(other, slot));
        }
    }

    /// Returns the slot of a model, and creates it if it is missing. Marks the model as the most recently used, and evicts other models
    /// to make room for it.
    fn slot(&self, name: &str) -> Arc<Slot<M>> {
        let mut slots = self.slots.lock();
        let place = slots.iter().position(|(other, _)| other == name);
        let (name, slot) = if let Some(at) = place
            && let Some(known) = slots.remove(at)
        {
            known
        } else {
            let empty = Slot { model: Mutex::default(), async_load: Arc::default() };
            (name.to_owned(), Arc::new(empty))
        };
        slots.push_front((name, slot.clone()));
        let mut evicted = Vec::new();
        while slots.len() > self.capacity {
            let oldest_unused = slots.iter().rposition(|(_, other)| Arc::strong_count(other) == 1);
            let Some(at) = oldest_unused else { break };
            let removed = slots.remove(at);
            evicted.push(removed);
        }
        // The models are dropped outside the lock.
        drop(slots);
        drop(evicted);
        slot
    }
}

#[cfg(test)]
mod tests {
    use futures::{executor::block_on, future::join_all, FutureExt};

    use super::*;

    #[test]
    fn concurrent_calls_share_the_first_load_that_succeeds() {
        let cache = ModelCache::new(1);
        let get = |result| {
            let load = tokio::task::yield_now().map(move |()| result);
            cache.get_or_load_async("a", load)
        };
        let calls = [get(Err(())), get(Ok(1)), get(Ok(2))];
        assert_eq!(block_on(join_all(calls)), [Err(()), Ok(Arc::new(1)), Ok(Arc::new(1))]);
        assert_eq!(block_on(get(Ok(3))), Ok(Arc::new(1)));
    }

    #[test]
    fn a_model_is_not_evicted_during_its_load() {
        let cache = ModelCache::new(1);
        let load_a = || {
            cache.get_or_load("b", || Ok::<_, ()>(2)).unwrap();
            Ok::<_, ()>(1)
        };
        cache.get_or_load("a", load_a).unwrap();
        assert_eq!(cache.get_or_load("a", || Err(())), Ok(Arc::new(1)));
        assert_eq!(cache.get_or_load("b", || Err(())), Err(()));
    }
}
