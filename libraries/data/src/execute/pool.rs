//! A function of the program, and the actors that run it. The next batch goes to the actor with the fewest open calls.

use std::{
    any::Any,
    collections::{HashMap, HashSet},
    sync::Arc,
};

use actinic::{ids::ObjectId, ObjectRef};
use parking_lot::Mutex;

use super::BlockRef;
use crate::tasks::Stats;

type Call = dyn Fn(usize, BlockRef) -> BlockRef + Send + Sync;
type IsPlaced = dyn Fn(usize) -> bool + Send + Sync;

#[derive(Clone)]
pub(crate) struct Map {
    /// Submits the function for a batch. The first argument is the index of the actor, or 0 if the function runs in tasks.
    pub(crate) call: Arc<Call>,
    /// `None` if the function runs in tasks.
    pub(crate) actors: Option<Actors>,
    /// Identifies the function, so that a resumed write can detect a change.
    pub(crate) signature: String,
}

#[derive(Clone)]
pub(crate) struct Actors {
    pub(crate) count: usize,
    /// The maximum number of open calls per actor.
    pub(crate) calls_max: usize,
    /// Whether the actor with an index has its resources.
    pub(crate) is_placed: Arc<IsPlaced>,
}

impl Actors {
    /// The usual `calls_max`: one call runs, and a second is queued so that the actor does not wait for a round trip.
    pub(crate) const CALLS_MAX: usize = 2;
}

/// How a block is divided for a function.
#[derive(Clone, Copy, Default)]
pub(crate) struct Batching {
    /// The most rows in a batch.
    pub(crate) rows: Option<u64>,
    /// Whether the function also gets the batches without rows.
    pub(crate) takes_empty: bool,
}

impl Map {
    fn id(&self) -> usize {
        Arc::as_ptr(&self.call).addr()
    }
}

/// Keeps alive the actors that are needed to compute a lost block again. The block's lineage does not keep their handles.
#[derive(Clone, Default)]
pub(crate) struct Keepers(Arc<Mutex<Vec<Box<dyn Any + Send>>>>);

impl Keepers {
    pub(crate) fn keep(&self, handle: impl Any + Send) {
        self.0.lock().push(Box::new(handle));
    }
}

#[derive(Clone, Default)]
struct Actor {
    /// Whether the actor has its resources.
    is_placed: bool,
    /// One future per open call. It is ready when the call has ended.
    calls: Vec<ObjectRef<Stats>>,
}

/// The actors of each function, by the function's `Map::id`.
#[derive(Default)]
pub(super) struct Pools(HashMap<usize, Vec<Actor>>);

impl Pools {
    pub(super) fn calls(&self) -> impl Iterator<Item = &ObjectRef<Stats>> {
        self.0.values().flatten().flat_map(|actor| &actor.calls)
    }

    pub(super) fn lacks_actors(&self) -> bool {
        self.0.values().flatten().any(|actor| !actor.is_placed)
    }

    pub(super) fn on_ready(&mut self, ready: &HashSet<ObjectId>) {
        for actor in self.0.values_mut().flatten() {
            actor.calls.retain(|call| !ready.contains(&call.id()));
        }
    }

    /// Submits the function for a batch, unless all its actors are busy. Returns the result, and the result's stats from `measure`.
    pub(super) fn submit(
        &mut self,
        map: &Map,
        batch: &BlockRef,
        measure: impl FnOnce(&BlockRef) -> ObjectRef<Stats>,
    ) -> Option<(BlockRef, ObjectRef<Stats>)> {
        let Some(Actors { count, calls_max, is_placed }) = &map.actors else {
            let result = (map.call)(0, batch.clone());
            let stats = measure(&result);
            return Some((result, stats));
        };
        let actors = self.0.entry(map.id()).or_insert_with(|| vec![Actor::default(); *count]);
        for (at, actor) in actors.iter_mut().enumerate().filter(|(_, actor)| !actor.is_placed) {
            actor.is_placed = is_placed(at);
        }
        // Only placed actors get batches, since an actor that waits for its resources may never get them.
        let free = actors.iter_mut().enumerate().filter(|(_, actor)| actor.is_placed && actor.calls.len() < *calls_max);
        let (at, actor) = free.min_by_key(|(_, actor)| actor.calls.len())?;
        let result = (map.call)(at, batch.clone());
        let stats = measure(&result);
        actor.calls.push(stats.clone());
        Some((result, stats))
    }
}
