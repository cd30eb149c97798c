//! Collects the lost items of a stream from another run of its task. An item is identified by its number, and checked by its hash.
//!
//! The worker skips the items before the first lost item, and the run ends after the last lost item.

use std::sync::Arc;

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_engine::runtime::{task::SendCredit, WireForm};
use actinic_actors_wire::protocol::StreamCredit;
use actinic_gcs::{resources::CPU, ObjectId, TaskId};
use parking_lot::Mutex;

use super::Lineage;

pub(super) struct LostItems(Mutex<Collection>);

struct Collection {
    missing: SortedSet<u32>,
    /// The hashes of the lost items, if the stream is repeatable.
    hashes: SortedMap<u32, u64>,
    found: Vec<(ObjectId, WireForm)>,
    send: Option<SendCredit>,
}

impl Collection {
    fn send_credit(&self) {
        // The items before the first missing item are reported as delivered, so the worker skips them.
        let delivered = self.missing.first().copied().unwrap_or(0);
        let limit = self.missing.last().map_or(0, |last| last + 1);
        if let Some(send) = &self.send {
            send(StreamCredit { delivered, limit, is_over: self.missing.is_empty(), digest: None });
        }
    }
}

impl LostItems {
    /// The items of a task that have a reference and no copy.
    ///
    /// # Errors
    /// Why the task does not run again now.
    pub(super) fn of(lineage: &Arc<Lineage>, task: TaskId) -> Result<Self, &'static str> {
        // An open stream lends only its CPUs. It may be waiting for the reader that needs the lost item. So a second run could wait
        // forever for the other resources that the stream holds.
        let open_stream = lineage.port.upgrade().and_then(|port| port.open_stream(task));
        let options = open_stream.and_then(|stream| stream.head().options.clone());
        if let Some(options) = options
            && options.resources().iter().any(|(name, _)| name != CPU)
        {
            return Err(
                "its stream holds the resources for another run; read the item again after the stream has ended",
            );
        }
        let mut missing = SortedSet::new();
        let mut hashes = SortedMap::new();
        lineage.with_lineage(|state, finder, _| {
            for (item, existing) in &state.results {
                if item.task == task && finder.find(&state.results, *item).is_none() {
                    missing.insert(item.index);
                    if let Some(hash) = existing.item_hash {
                        hashes.insert(item.index, hash);
                    }
                }
            }
        });
        if missing.is_empty() {
            return Err("it was freed");
        }
        Ok(Self(Mutex::new(Collection { missing, hashes, found: Vec::new(), send: None })))
    }

    /// An attempt was sent to a worker.
    pub(super) fn on_sent(&self, send: SendCredit) {
        let mut collection = self.0.lock();
        collection.send = Some(send);
        collection.send_credit();
    }

    /// Ends the run if this item is missing, and had another hash. Returns whether it has ended the run.
    pub(super) fn end_if_changed(&self, index: u32, hash: u64) -> bool {
        let mut collection = self.0.lock();
        let has_changed =
            collection.missing.contains(&index) && collection.hashes.get(&index).is_some_and(|former| *former != hash);
        if has_changed {
            collection.missing = SortedSet::new();
            collection.send_credit();
        }
        has_changed
    }

    /// Returns all lost items if `item` is the last one that was missing.
    pub(super) fn on_item(&self, item: ObjectId, value: WireForm) -> Option<Vec<(ObjectId, WireForm)>> {
        let mut collection = self.0.lock();
        let was_missing = collection.missing.remove(&item.index);
        if !was_missing {
            return None;
        }
        collection.found.push((item, value));
        if !collection.missing.is_empty() {
            return None;
        }
        collection.send_credit();
        Some(std::mem::take(&mut collection.found))
    }

    pub(super) fn is_complete(&self) -> bool {
        self.0.lock().missing.is_empty()
    }
}
