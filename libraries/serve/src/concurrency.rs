//! Finds out how many calls of its method a replica runs at a time.
//!
//! A version names its method only in a closure, so the runtime's record of a running call is the only source.

use std::sync::Arc;

use actinic::{ActorHandle, Data, ObjectRef};
use actinic_actors::{
    core_worker::actor_client::RemoteActor,
    data::codec,
    runtime::{
        references::OwnedRef,
        task::{Task, TaskKind, TaskState},
    },
};
use serde::Serialize;

/// A class with `async` methods on `&self` has this limit or more by default. Its synchronous methods still run one at a time.
const LIMIT_OF_ASYNC_CLASSES: usize = 1_000;

/// The runtime's side of a reference or a handle.
fn referent(value: &(impl Serialize + 'static)) -> Option<codec::AnyRef> {
    codec::encode(value).ok()?.refs.first().cloned()
}

/// The task that computes an object.
pub(crate) fn producer<T: Data>(object: &ObjectRef<T>) -> Option<Arc<dyn Task>> {
    referent(object)?.downcast_ref::<OwnedRef>()?.object.clone().producer()
}

/// How many calls like this one the replica runs at a time. `None` unless the call runs now.
pub(crate) fn of<A: Send + Sync + 'static>(replica: &ActorHandle<A>, call: &dyn Task) -> Option<usize> {
    let head = call.head();
    if head.kind() != TaskKind::Method(replica.id().ok()?) {
        // The answer comes from other work, of which nothing is known.
        return Some(usize::MAX);
    }
    if !head.has_begun() {
        return None;
    }
    let (is_alone, is_async, limit) = match call.local_actor() {
        Some(actor) => {
            let is_async = head.is_inflight();
            let limit = actor.options().concurrency_limits(is_async).into_iter().fold(0, usize::saturating_add);
            (actor.runs_alone_in(&[(head.id, "")]).is_some(), is_async, limit)
        }
        None => {
            (call.is_exclusive(), call.is_async(), RemoteActor::of_ref(&referent(replica)?)?.wire().max_concurrency)
        }
    };
    let is_serial = is_alone || (!is_async && limit >= LIMIT_OF_ASYNC_CLASSES);
    (head.state() != TaskState::Done).then_some(if is_serial { 1 } else { limit })
}
