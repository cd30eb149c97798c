//! Requests to entities and their outcomes. Stored messages use the same types, so the names of variants and fields must never change.

use std::sync::{Arc, OnceLock, Weak};

use actinic_actors::{
    data::codec::Parts,
    entities::core::ledger::{Receipt, UnixMs},
    error::TaskError,
    protocol::TraceContext,
    runtime::{task::Task, WireForm},
};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    address::Address,
    identity::{CallId, CallKey, KeyRules},
};
pub(crate) use crate::actor::stored::*;
use crate::object_ref::opaque::Opaque;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Action {
    Call {
        method: String,
        input: Input,
        /// The version of the class in the sending program. Zero for a class that is not durable.
        version: u32,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        trace: Option<Box<TraceContext>>,
        /// The hash of the caller's idempotency key.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<u128>,
        /// See [`CallKey::request`](super::identity::CallKey::request).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        request: Option<u64>,
        /// See [`CallKey::first`](super::identity::CallKey::first). A stored message has none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        first_key: Option<u128>,
        #[serde(default, skip_serializing_if = "KeyRules::are_default")]
        rules: KeyRules,
        /// The pattern and the time zone of a reminder that follows a calendar.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        schedule: Option<Box<str>>,
    },
    /// Add this encoded [`Message`] to the outbox of the entity's partition.
    Post(Bytes),
    /// Post this encoded [`Message`] at a time, and then repeatedly if the period is not zero.
    Remind {
        name: String,
        due: UnixMs,
        period_ms: u64,
        message: Bytes,
        /// Whether the due ticks of the replaced reminder still run. If the period is unchanged, the due time is kept, too.
        #[serde(default)]
        keeps_ticks: bool,
        /// Whether an existing reminder with this name stays as it is.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        if_absent: bool,
    },
    CancelReminder {
        name: String,
    },
    /// Delete the rows of these [lasting answers](crate::entity::handle::step_answers).
    ForgetAnswers(Vec<u128>),
    Passivate,
    /// Retry or drop a message that the partition has set aside.
    Resolve {
        number: u64,
        retries: bool,
    },
    /// Answer with a reference to the end of the entity's activation, if it has one.
    Watch,
    /// [Store a failure](crate::entity::handle::held_calls) under the key of a call, unless that key already has an answer. The result
    /// tells whether the stored answer is a failure.
    StoreFailure {
        method: String,
        /// The stored form of the failure.
        answer: Bytes,
        /// As in [`Action::Call`].
        version: u32,
        key: CallKey,
    },
    /// The first step of the [erasure](crate::entity::host::erasure) of this entity.
    Purge(Address),
    /// The remaining steps of an erasure, with the partition and the number of each message that the first step has dropped.
    Erase(Vec<(u16, u64)>),
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(crate) to: Address,
    pub(crate) action: Action,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// The message has taken effect.
    Done(Answer),
    /// The message has failed, and may have had no effect.
    Failed(TaskError),
    /// The host does not own the partition. The message has not run.
    Rejected,
    /// The host has lost the partition. The message may have run.
    Lost,
}

impl Outcome {
    /// The final answer for a caller, when no further attempt follows.
    pub(crate) fn into_answer(self, to: &Address, method: &str) -> Answer {
        match self {
            Self::Done(answer) => answer,
            Self::Failed(error) => Err(error),
            Self::Rejected => Err(to.not_run(
                method,
                "no host has accepted it: the runtime was shut down, or the cluster has no running node",
            )),
            Self::Lost => Err(to.unavailable(method, "its host was lost")),
        }
    }

    /// Like [`Outcome::into_answer`], but in the form that [`Task::settle`] takes.
    pub(crate) fn into_results(self, to: &Address, method: &str) -> Vec<Result<WireForm, TaskError>> {
        match self.into_answer(to, method) {
            Ok(results) => results.into_iter().map(|Opaque(parts)| Ok(WireForm::Inline(parts))).collect(),
            Err(error) => vec![Err(error)],
        }
    }
}

/// Receives the outcome of one message. It must not block, and must not run user code.
pub(crate) type OnOutcome = Box<dyn FnOnce(Outcome) + Send>;

/// The properties of a call that decide how its host admits it.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Urgency {
    /// Whether a full mailbox still accepts the call. For a request to passivate, whether its hook may exceed the limit of running hooks.
    pub(crate) is_essential: bool,
    /// The partition of the calling entity, if a method or a hook has made the call. A move may be waiting for that method or hook.
    pub(crate) origin: Option<u16>,
    /// Whether the call is a message that needs a [trial](crate::entity::host::trial).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_suspect: bool,
}

/// The way back to the sender of a message. If the delivery is dropped without an outcome, the outcome is [`Outcome::Lost`].
pub(crate) struct Delivery {
    pub(crate) receipt: Option<Receipt>,
    pub(crate) urgency: Urgency,
    on_outcome: Mutex<Option<OnOutcome>>,
    pub(crate) id: OnceLock<CallId>,
    /// The call that runs the message.
    pub(crate) task: OnceLock<Weak<dyn Task>>,
    /// The call that ends with the outcome.
    waiter: OnceLock<Weak<dyn Task>>,
}

impl Delivery {
    pub(crate) fn of_call(receipt: Option<Receipt>, urgency: Urgency, on_outcome: OnOutcome) -> Arc<Self> {
        Arc::new(Self {
            receipt,
            urgency,
            on_outcome: Mutex::new(Some(on_outcome)),
            id: OnceLock::new(),
            task: OnceLock::new(),
            waiter: OnceLock::new(),
        })
    }

    pub(crate) fn set_waiter(&self, call: Weak<dyn Task>) {
        let _ = self.waiter.set(call);
    }

    pub(crate) fn has_waiter(&self) -> bool {
        self.waiter.get().is_some()
    }

    pub(crate) fn is_awaited_by(&self, call: &dyn Task) -> bool {
        self.waiter.get().is_some_and(|waiter| std::ptr::addr_eq(waiter.as_ptr(), call))
    }

    /// The call that runs the message, if the delivery and that call still exist.
    pub(crate) fn call_of(delivery: &Weak<Self>) -> Option<Arc<dyn Task>> {
        let delivery = delivery.upgrade()?;
        delivery.task.get().and_then(Weak::upgrade)
    }

    /// Records that `call` forwards or runs the message, so that the search for deadlocks can go from the waiter to `call`.
    pub(crate) fn continue_in(&self, call: Weak<dyn Task>) {
        if let Some(waiter) = self.waiter.get().and_then(Weak::upgrade) {
            waiter.head().set_stand_in(call);
        }
    }

    /// Passes the outcome to the sender. Only the first outcome counts.
    pub(crate) fn end(&self, outcome: Outcome) {
        let on_outcome = self.on_outcome.lock().take();
        if let Some(on_outcome) = on_outcome {
            on_outcome(outcome);
        }
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.end(Outcome::Lost);
    }
}

/// The arguments for a request. A request needs an encoded value even if the method has no parameters.
pub(crate) fn opaque_args(mut args: Parts) -> Opaque {
    /// `()` in MessagePack.
    const NIL: &[u8] = &[0xc0];
    if args.meta.is_empty() {
        args.meta = Bytes::from_static(NIL);
    }
    Opaque(args)
}
