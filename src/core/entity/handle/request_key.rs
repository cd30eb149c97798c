//! `RequestKey`: derives a key for each durable call of a request from the idempotency key of that request. The attempt of a
//! workflow's step is such a request, too, and so is a message or a repeatable call of an entity.
//!
//! The calls to one method of one entity are numbered in their order. If a change has failed, or the handler has stopped awaiting
//! it, the next call counts as a repetition of that change and gets the same number. So a handler can retry a call, too.
//!
//! A repeated handler must decide as it did the first time. So the answers of reads can be stored as well, and so is
//! [a failure that another change follows](super::held_calls).
#![cfg_attr(not(feature = "web"), allow(dead_code))]

use std::{any::Any, cell::RefCell, sync::Arc};

use actinic_actors::{
    entities::core::run,
    error::TaskError,
    report::warn_once,
    runtime::{
        context,
        context::{NewCall, ThreadState},
        task::Object,
    },
    sorted::SortedMap,
};
use parking_lot::Mutex;

use super::{
    held_calls::{FailedCall, HeldCalls},
    reference::EntityRef,
    step_answers,
};
use crate::{
    actor::{
        call::{
            cell::{AnyCall, Draft},
            Route,
        },
        method::MethodEntry,
    },
    entity::{
        host::activation::{Activation, InnerCalls},
        record::{
            address::Address,
            identity::{hash, CallKey, KeyRules},
        },
    },
    object_ref::abandoned::ResultWatch,
};
use actinic_gcs::{ActorId, TaskId};

/// An entity, and the name of one of its methods.
type Target = (Address, &'static str);

/// Makes a call with this key, and returns the call's result. The call must join the held calls, if there are any.
type Submit<'a> = &'a mut dyn FnMut(CallKey, Option<Arc<HeldCalls>>) -> Option<Arc<dyn Object>>;

/// The latest call that was given a particular number.
struct Numbered {
    key: CallKey,
    /// `None` until the call is made.
    result: Option<ResultWatch>,
    is_failure_stored: bool,
}

#[derive(Default)]
struct Calls {
    numbered: SortedMap<Target, Vec<Numbered>>,
    /// The targets and numbers of the calls that are not known to have succeeded.
    open: Vec<(Target, usize)>,
    /// `None` until the first failure must be stored.
    held: Option<Arc<HeldCalls>>,
}

/// Whether a repetition gets the first answers of reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reads {
    Fresh,
    Stored,
}

pub(crate) struct RequestKey {
    pub(crate) key: u128,
    reads: Reads,
    rules: KeyRules,
    calls: Mutex<Calls>,
}

thread_local! {
    /// The request whose code runs on this thread. For a step, also the task of that step.
    static CURRENT: RefCell<Option<(Arc<RequestKey>, Option<TaskId>)>> = const { RefCell::new(None) };
}

fn current_task() -> Option<TaskId> {
    context::current_task().map(|task| task.head().id)
}

/// Wraps a draft, and keeps the first result of the call that the draft creates.
struct Observed<'a> {
    draft: &'a mut dyn Draft,
    first_result: Option<Arc<dyn Object>>,
}

impl Draft for Observed<'_> {
    fn method(&self) -> &'static MethodEntry {
        self.draft.method()
    }

    fn has_refs(&self) -> bool {
        self.draft.has_refs()
    }

    fn create(&mut self, ids: &NewCall, actor: ActorId, route: Route) -> Arc<dyn AnyCall> {
        let call = self.draft.create(ids, actor, route);
        self.first_result = call.clone().objects().into_iter().next();
        call
    }
}

impl Calls {
    /// Notes that the request makes a new change with the method `next`. Returns the failures that must be stored before that change.
    ///
    /// Removes those failed calls from `open`, as well as the calls that have succeeded.
    fn begin_change(&mut self, next: &str) -> Vec<FailedCall> {
        let mut failed = Vec::new();
        self.open.retain(|(target, number)| {
            let (to, method) = target;
            let calls = self.numbered.get_mut(target).expect("invariant: an open call has a number");
            let call = &mut calls[*number];
            let Some(result) = &call.result else { return true };
            if call.is_failure_stored {
                return false;
            }
            if let Some(error) = result.read_error() {
                call.is_failure_stored = true;
                failed.push(FailedCall { to: to.clone(), method, key: call.key, error });
            } else if result.is_unanswered() {
                warn_once(&format!(
                    "a request with an idempotency key calls `{next}` although it has no answer of `{method}`. A repetition may get \
                     that answer, but repeats no call that has succeeded; to undo earlier calls, use a workflow"
                ));
            }
            !call.is_failure_stored && !result.has_succeeded()
        });
        failed
    }
}

impl RequestKey {
    pub(crate) fn new(key: u128, reads: Reads, rules: KeyRules) -> Arc<Self> {
        Arc::new(Self { key, reads, rules, calls: Mutex::default() })
    }

    /// Whether a repetition would run one of the calls again: that call was undone, or may not have run.
    pub(crate) fn has_open_call(&self) -> bool {
        self.calls.lock().numbered.values().flatten().any(Numbered::is_open)
    }

    /// The [owners](Address::owner) of the entities that the request has called.
    pub(crate) fn called_entities(&self) -> Vec<u64> {
        let mut owners: Vec<u64> = self.calls.lock().numbered.keys().map(|(to, _)| to.owner()).collect();
        // The keys are sorted by address, so the repetitions of an entity are adjacent.
        owners.dedup();
        owners
    }

    /// Whether the calls of this method get keys.
    pub(super) fn covers(&self, method: &MethodEntry) -> bool {
        method.is_change() || self.reads == Reads::Stored
    }

    /// Until the returned guard is dropped, this key applies to each durable handle that has no key of its own.
    pub(crate) fn enter(self: &Arc<Self>) -> impl Drop + use<> {
        struct Leave(Option<(Arc<RequestKey>, Option<TaskId>)>);
        impl Drop for Leave {
            fn drop(&mut self) {
                CURRENT.set(self.0.take());
            }
        }
        let outer = CURRENT.replace(Some((self.clone(), current_task())));
        Leave(outer)
    }

    fn first_key(&self, number: usize, is_change: bool) -> CallKey {
        // The content of a request is compared before its handler runs, so a constant stands in for its hash.
        const REQUEST_HASH: u64 = 0;
        let key = self.key.to_be_bytes();
        let ordinal = (number as u64).to_be_bytes();
        let call_hash = if !is_change {
            hash(&[&key, &ordinal, &REQUEST_HASH.to_be_bytes()])
        } else if number == 0 {
            self.key
        } else {
            hash(&[&key, &ordinal])
        };
        CallKey { rules: self.rules, ..CallKey::new(call_hash, Some(REQUEST_HASH)) }
    }

    /// Gives the next call to this method its key, and makes the call through `submit`.
    pub(crate) fn number(&self, to: &Address, entry: &MethodEntry, submit: Submit<'_>) {
        let method = entry.own_name();
        let target = (to.clone(), method);
        let is_change = entry.is_change();
        let mut calls = self.calls.lock();
        let earlier = calls.numbered.entry(target.clone()).or_default();
        let repeated = if is_change { earlier.iter().position(Numbered::is_unanswered) } else { None };
        let number = repeated.unwrap_or(earlier.len());
        let key = match earlier.get(number) {
            Some(former) => former.key_of_retry(),
            None => self.first_key(number, is_change),
        };
        let is_chosen = false;
        let key = step_answers::lasting_key(to, entry, key, is_chosen).unwrap_or(key);
        let call = Numbered { key, result: None, is_failure_stored: false };
        match earlier.get_mut(number) {
            Some(former) => *former = call,
            None => earlier.push(call),
        }
        let is_new_change = is_change && repeated.is_none();
        let failures = if is_new_change { calls.begin_change(method) } else { Vec::new() };
        calls.open.push((target.clone(), number));
        if calls.held.is_none() && !failures.is_empty() {
            calls.held = context::with_thread(|thread| HeldCalls::new(thread, to)).ok();
        }
        let held = calls.held.clone();
        drop(calls);
        if let Some(held) = &held {
            for failure in failures {
                held.add_failure(failure);
            }
        }
        let result = submit(key, held).map(ResultWatch::new);
        let mut calls = self.calls.lock();
        let numbered = calls.numbered.entry(target).or_default();
        numbered[number].result = result;
    }

    pub(crate) fn call(
        &self,
        thread: &ThreadState,
        entity: &EntityRef,
        draft: &mut dyn Draft,
    ) -> Result<(), TaskError> {
        let mut submitted = Ok(());
        self.number(&entity.address, draft.method(), &mut |key, held| {
            let mut observed = Observed { draft, first_result: None };
            match held {
                Some(held) => held.add_call(thread, &entity.address, key, &mut observed),
                None => {
                    let keyed = entity.with_idempotency_key(key);
                    submitted = keyed.and_then(|keyed| keyed.submit(thread, &mut observed));
                }
            }
            observed.first_result
        });
        submitted
    }
}

impl InnerCalls for RequestKey {
    fn has_changed_an_entity_twice(&self) -> bool {
        let calls = self.calls.lock();
        let has_failed = |call: &Numbered| call.result.as_ref().is_some_and(|result| result.read_error().is_some());
        let of_calls = calls.numbered.iter().flat_map(|((to, _), calls)| calls.iter().map(move |call| (to, call)));
        let changed: Vec<&Address> = of_calls.filter(|(_, call)| !has_failed(call)).map(|(to, _)| to).collect();
        // The keys are sorted by address.
        changed.array_windows().any(|[first, second]| first == second)
    }
}

impl Numbered {
    fn is_unanswered(&self) -> bool {
        self.result.as_ref().is_some_and(ResultWatch::is_unanswered)
    }

    fn is_open(&self) -> bool {
        !self.is_failure_stored && !self.result.as_ref().is_some_and(ResultWatch::has_succeeded)
    }

    /// The key for a retry of this call. It has no request hash, since a retry with other arguments must not get the first call's answer.
    fn key_of_retry(&self) -> CallKey {
        if !self.is_failure_stored {
            return CallKey { request: None, ..self.key };
        }
        let first = self.key.first.unwrap_or(self.key.hash);
        let retry_hash = hash(&[&self.key.hash.to_be_bytes()]);
        CallKey { hash: retry_hash, request: None, first: Some(first), ..self.key }
    }
}

impl EntityRef {
    pub(crate) fn call_key(&self) -> Option<CallKey> {
        self.idempotency_key.as_deref().copied()
    }

    /// Refuses a call that the function of a workflow makes outside of its steps, and stops its run. Each replay would repeat that call.
    pub(super) fn refuse_outside_of_steps(&self, method: &MethodEntry) -> Result<(), TaskError> {
        let Some((own, call)) = Activation::current() else { return Ok(()) };
        if own.address.class_name() != run::CLASS {
            return Ok(());
        }
        let refusal = own.with_effects(call, |effects| {
            if effects.lasting_answers.is_some() {
                return None;
            }
            let why = "a workflow has called it outside of its steps, so each replay would repeat it; move it into `steps.run`";
            Some(effects.failure.insert(self.address.not_run(method.info.name, why)).clone())
        });
        refusal.flatten().map_or(Ok(()), Err)
    }

    /// The request that gives keys to the calls of this handle.
    pub(crate) fn request(&self) -> Option<Arc<RequestKey>> {
        if self.idempotency_key.is_some() || !self.class.is_durable() {
            return None;
        }
        match CURRENT.try_with(|current| current.borrow().clone()).ok()? {
            // The task must match, since a called method can run on the thread of its caller.
            Some((request, task)) if task == current_task() => Some(request),
            _ => self.request_of_method(),
        }
    }

    /// The request of the durable method that runs on this thread, if its call can be repeated. The calls of an entity to itself record
    /// its attempts, so they get no keys.
    fn request_of_method(&self) -> Option<Arc<RequestKey>> {
        let (own, call) = Activation::current()?;
        if own.class.is_built_in() || own.address == self.address {
            return None;
        }
        let calls: Arc<dyn Any + Send + Sync> = own.with_effects(call, |effects| {
            let key = effects.id?.key_of_inner_calls();
            let new = || -> Arc<dyn InnerCalls> { RequestKey::new(key, Reads::Fresh, KeyRules::default()) };
            Some(effects.inner_calls.get_or_insert_with(new).clone())
        })??;
        calls.downcast().ok()
    }

    /// Like [`EntityRef::request`], but for messages. The messages of a step are stored with the step's result, and need no key.
    pub(crate) fn request_of_messages(&self) -> Option<Arc<RequestKey>> {
        let request = self.request()?;
        if Activation::current().is_some() {
            return None;
        }
        Some(request)
    }
}
