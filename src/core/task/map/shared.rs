//! Caches the shared arguments of maps that a worker has decoded, for the worker's next chunks.

use std::{any::Any, sync::Arc, time::Duration};

use actinic_actors::{
    error::TaskError,
    runtime::{context, engine::Engine},
    sorted::SortedMap,
};
use actinic_gcs::ObjectId;
use parking_lot::Mutex;

/// The interval between checks. A worker does not learn when a map ends, so it drops a value that no chunk has used between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(super) type AnyShared = Arc<dyn Any + Send + Sync>;

/// Each value, and whether a chunk has used it since the last check.
static DECODED: Mutex<SortedMap<ObjectId, (AnyShared, bool)>> = Mutex::new(SortedMap::new());

/// The value of `object`, from the cache or else from `read`. An embedded runtime decodes nothing, so it caches nothing.
pub(super) fn value_of(
    object: ObjectId,
    read: &dyn Fn() -> Result<AnyShared, TaskError>,
) -> Result<AnyShared, TaskError> {
    let engine = context::with_thread(|thread| thread.engine().clone())?;
    if engine.config.cluster.is_none() {
        return read();
    }
    if let Some((value, is_used)) = DECODED.lock().get_mut(&object) {
        *is_used = true;
        return Ok(value.clone());
    }
    let value = read()?;
    let former = DECODED.lock().insert(object, (value.clone(), true));
    if former.is_none() {
        check_later(&engine, object);
    }
    Ok(value)
}

fn check_later(engine: &Arc<Engine>, object: ObjectId) {
    engine.call_back_after(CHECK_EVERY, "the shared argument of a map", move |engine| {
        let mut decoded = DECODED.lock();
        let Some((value, is_used)) = decoded.get_mut(&object) else { return };
        let is_in_use = Arc::strong_count(value) > 1;
        let was_used = *is_used;
        *is_used = is_in_use;
        if was_used || is_in_use {
            check_later(engine, object);
            return;
        }
        let unused = decoded.remove(&object);
        // The drop of the value is user code, so the lock is released first.
        drop(decoded);
        drop(unused);
    });
}
