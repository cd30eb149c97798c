//! The embedded runtime of the rows, and common functions.

use std::time::Duration;

use actinic::prelude::*;

use crate::row::{Ctx, Outcome, WORKERS};

/// The size of the store: two large objects and some reserve.
const STORE_BYTES: usize = 4 << 30;

/// The maximum wait. A longer wait is a fault of the library, and fails its row.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// The runtime of this row. It starts with the first run, and ends after the last run.
pub(crate) fn runtime(ctx: &mut Ctx) -> Outcome<&Runtime> {
    let start = |_: &Ctx| Ok(Runtime::builder().num_cpus(WORKERS as f64).object_store_memory(STORE_BYTES).init()?);
    Ok(ctx.kept::<Runtime>(start)?)
}

/// The values of all references, in order.
pub(crate) fn get_all<T: Data>(runtime: &Runtime, refs: &[ObjectRef<T>]) -> Outcome<Vec<T>> {
    Ok(runtime.get(refs)?)
}

/// Waits for one reference after another until all are ready, as Ray's benchmark does.
pub(crate) fn wait_one_by_one<T: Data>(runtime: &Runtime, mut pending: Vec<ObjectRef<T>>) -> Outcome<()> {
    while !pending.is_empty() {
        let before = pending.len();
        let (ready, rest) = runtime.wait(pending, 1, PATIENCE)?;
        if ready.is_empty() || rest.len() >= before {
            return Err("a wait ended without a ready reference".into());
        }
        pending = rest;
    }
    Ok(())
}
