//! Binds timers to the activation that has set them.
//!
//! Invariant: the calls that a bound timer makes to its entity reach that activation or fail. They never start another activation.

use std::{
    cell::RefCell,
    sync::{Arc, Weak},
};

use actinic_actors::{
    error::TaskError,
    runtime::{
        actor::timer::Tick,
        context::{self, ThreadState},
    },
};
use actinic_gcs::TaskId;

use crate::entity::{host::activation::Activation, record::address::Address};

struct BoundTimer {
    /// The id under which the timer's callback runs.
    callback: TaskId,
    activation: Weak<Activation>,
    entity: Address,
}

thread_local! {
    /// The bound timer that has most recently ticked on this thread.
    static LATEST: RefCell<Option<BoundTimer>> = const { RefCell::new(None) };
}

/// Fails the durable call that runs on this thread, since its timer would end with the activation. Returns `false` outside of such calls.
pub(super) fn refuse_in_durable_call() -> bool {
    const ADVICE: &str =
        "a durable method has set a timer, which is not stored; use `remind`, or set it in the hook `started`";
    let Some((activation, call)) = Activation::current() else { return false };
    if activation.class.is_built_in() {
        return false;
    }
    let refusal = || TaskError::opaque(activation.class.name, &activation.host.name(), ADVICE.to_owned());
    activation.with_effects(call, |effects| effects.failure = Some(refusal())).is_some()
}

/// Binds `tick` to `activation`. The tick is postponed while the activation is closed, or must become idle for a move.
pub(crate) fn bind(activation: &Arc<Activation>, tick: Tick) -> Tick {
    let activation = Arc::downgrade(activation);
    Box::new(move || {
        let may_tick = context::with_thread(|thread| begin_tick(thread, &activation)).unwrap_or(false);
        if !may_tick {
            // The timer goes on.
            return true;
        }
        tick()
    })
}

/// Notes that the running callback is a timer of `activation`. Returns `false` if the tick is postponed.
fn begin_tick(thread: &ThreadState, activation: &Weak<Activation>) -> bool {
    let Some(own) = activation.upgrade() else { return false };
    if own.is_closed() {
        return false;
    }
    let callback = context::current_id(thread.engine());
    LATEST.set(Some(BoundTimer { callback, activation: activation.clone(), entity: own.address.clone() }));
    !own.host.is_parking(&own.address)
}

/// The activation of `entity`, if the caller is one of its timers.
pub(super) fn activation_of_caller(thread: &ThreadState, entity: &Address) -> Option<Weak<Activation>> {
    let find = |latest: &RefCell<Option<BoundTimer>>| match &*latest.borrow() {
        Some(timer) if timer.entity == *entity && timer.callback == context::current_id(thread.engine()) => {
            Some(timer.activation.clone())
        }
        _ => None,
    };
    LATEST.try_with(find).unwrap_or(None)
}
