//! Computes the [`Fingerprint`]s of objects, and the outlines of values that contain references.
//!
//! Equal calls have equal fingerprints in every process of a job. Of a large value, only the size counts.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

use rustc_hash::FxHasher;

use super::pairing::ValueOutline;
use crate::{
    data::codec::AnyRef,
    error::TaskError,
    protocol::{Fingerprint, RunTask, WireArg, WireValue},
    runtime::{
        references::BorrowedRef,
        task::{Object, Task, TaskEncoder, TaskState},
        WireForm,
    },
};

/// Encodes values only for their hash, so it registers no reference.
struct HashEncoder;

impl TaskEncoder for HashEncoder {
    fn value(&self, value: WireForm) -> Result<WireValue, TaskError> {
        Ok(match value {
            WireForm::Inline(parts) => WireValue { meta: parts.meta, buffers: parts.buffers, ..WireValue::default() },
            WireForm::Remote(remote) => {
                WireValue { remote: Some(Box::new(remote.locator().clone())), ..WireValue::default() }
            }
        })
    }
}

fn hash_values<'a>(values: impl IntoIterator<Item = &'a WireValue>) -> u64 {
    let mut hasher = FxHasher::default();
    for value in values {
        (&value.meta, &value.buffers, value.remote.as_ref().map(|locator| locator.bytes)).hash(&mut hasher);
    }
    hasher.finish()
}

/// Never zero, which stands for unknown arguments.
fn short(hash: u64) -> u32 {
    ((hash >> 32) as u32 ^ hash as u32).max(1)
}

/// The hash of the encoded arguments of a task. Zero for one with a payload: another attempt may send the same call in another form.
pub(in crate::core_worker) fn of_arguments(run: &RunTask) -> u32 {
    match run.payload.is_empty() {
        true => short(hash_values(run.args.iter().flat_map(WireArg::values))),
        false => 0,
    }
}

/// Zero if the task still waits for an argument, has a payload, or has run in this process.
fn of_task(task: &dyn Task) -> u32 {
    let head = task.head();
    if head.arguments_hash() == 0 && head.state() != TaskState::Waiting {
        if let Some(Ok(run)) = task.export(&HashEncoder) {
            return of_arguments(&run);
        }
    }
    head.arguments_hash()
}

/// The fingerprint of an object of this process. This can run user code.
pub(in crate::core_worker) fn of_object(object: &Arc<dyn Object>) -> Fingerprint {
    let (id, mut hasher) = (object.id(), FxHasher::default());
    let arguments = match object.clone().producer() {
        Some(task) => {
            (task.head().function(), id.index).hash(&mut hasher);
            of_task(&*task)
        }
        None => {
            let value = object.encoded().and_then(|form| HashEncoder.value(form.ok()?).ok());
            value.map_or(0, |value| short(hash_values([&value])))
        }
    };
    Fingerprint { function: short(hasher.finish()), arguments }
}

/// The references within these values, in order.
pub(super) fn refs_of<'a>(values: &'a [&'a WireForm]) -> impl Iterator<Item = &'a AnyRef> {
    values.iter().flat_map(|value| match value {
        WireForm::Inline(parts) => parts.refs.iter(),
        WireForm::Remote(remote) => remote.refs().iter(),
    })
}

pub(super) fn outline_of(values: &[&WireForm]) -> ValueOutline {
    // Other results of the task, such as a duration, do not tell which reference is which.
    let has_refs = |value: &&&WireForm| refs_of(&[**value]).next().is_some();
    let encoded: Vec<WireValue> =
        values.iter().filter(has_refs).filter_map(|value| HashEncoder.value((*value).clone()).ok()).collect();
    let fingerprint = |inner: &AnyRef| (**inner).downcast_ref::<BorrowedRef>().map(|inner| inner.wire().fingerprint);
    ValueOutline { hash: hash_values(&encoded), refs: refs_of(values).map(fingerprint).collect() }
}
