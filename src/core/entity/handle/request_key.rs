//! `RequestKey`: derives a key for each durable call of a request from the idempotency key of that request. The attempt of an idempotent
//! step is such a request, too.
//!
//! The calls to one method of one entity are numbered in their order. If a change has failed, or the handler has stopped awaiting
//! it, the next call counts as a repetition of that change and gets the same number. So a handler can retry a call, too.
//!
//! A repeated handler must decide as it did the first time. So the answers of reads are stored as well, and so is
//! [a failure that another change follows](super::held_calls).
#![cfg_attr(not(feature = "web"), allow(dead_code))]

use std::{
    cell::{Cell, RefCell},
    sync::{Arc, OnceLock},
};

use actinic_actors::{
    entities::core::run,
    error::TaskError,
    report::{warn_once, warn_once_for},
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
        host::activation::Activation,
        record::{
            address::Address,
            identity::{hash, CallKey, KeyRules},
        },
    },
    object_ref::abandoned::ResultWatch,
};
use actinic_gcs::{ActorId, TaskId};

pub(crate) enum HandleKey {
    Call(CallKey),
    Request(Arc<RequestKey>),
}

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
    /// False if only an extractor gives the keys. A repetition then runs each failed call again.
    stores_failures: bool,
    /// `None` until the first failure must be stored.
    held: Option<Arc<HeldCalls>>,
}

/// What all keys of one request share.
pub(crate) struct Request {
    /// A hash of the request, once its body has been read.
    content: Arc<OnceLock<u64>>,
    /// False for a request such as GET, which a client repeats in order to get fresh answers.
    keeps_reads: bool,
    rules: KeyRules,
    calls: Mutex<Calls>,
}

pub(crate) struct RequestKey {
    pub(crate) key: u128,
    request: Arc<Request>,
}

thread_local! {
    /// The request whose code runs on this thread, if it makes all its calls idempotent. For a step, also the task of that step.
    static CURRENT: RefCell<Option<(Arc<RequestKey>, Option<TaskId>)>> = const { RefCell::new(None) };
    /// Set while the handler of a request with an idempotency key runs, if no middleware applies that key.
    pub(crate) static IS_KEY_IGNORED: Cell<bool> = const { Cell::new(false) };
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
            if let Some(error) = result.read_error()
                && self.stores_failures
            {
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

impl Request {
    pub(crate) fn new(content: Arc<OnceLock<u64>>, keeps_reads: bool, rules: KeyRules) -> Arc<Self> {
        Arc::new(Self { content, keeps_reads, rules, calls: Mutex::default() })
    }

    pub(crate) fn key(self: &Arc<Self>, key: u128) -> Arc<RequestKey> {
        Arc::new(RequestKey { key, request: self.clone() })
    }
}

impl RequestKey {
    /// Marks this key as the key of all calls of its request, so that failures are stored.
    pub(crate) fn for_all_calls(self: Arc<Self>) -> Arc<Self> {
        self.request.calls.lock().stores_failures = true;
        self
    }

    /// The request key for one attempt of the step with this key.
    #[cfg(feature = "workflows")]
    pub(crate) fn of_step(key: u128, rules: KeyRules) -> Arc<Self> {
        Request::new(Arc::new(OnceLock::from(0)), true, rules).key(key).for_all_calls()
    }

    /// Whether a call has no answer from its method, so that it may or may not have run.
    pub(crate) fn has_uncertain_call(&self) -> bool {
        let calls = self.request.calls.lock();
        calls.numbered.values().flatten().any(Numbered::is_uncertain)
    }

    /// The [owners](Address::owner) of the entities that the request has called.
    pub(crate) fn called_entities(&self) -> Vec<u64> {
        let mut owners: Vec<u64> = self.request.calls.lock().numbered.keys().map(|(to, _)| to.owner()).collect();
        // The keys are sorted by address, so the repetitions of an entity are adjacent.
        owners.dedup();
        owners
    }

    /// Whether the calls of this method get keys.
    pub(super) fn covers(&self, method: &MethodEntry) -> bool {
        method.info.exclusive || (self.request.keeps_reads && self.request.content.get().is_some())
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
        let request_hash = self.request.content.get().copied();
        let key = self.key.to_be_bytes();
        let ordinal = (number as u64).to_be_bytes();
        let call_hash = if !is_change && let Some(request_hash) = request_hash {
            // The key of a read includes the request's hash, so that a different request with the same idempotency key reads afresh.
            hash(&[&key, &ordinal, &request_hash.to_be_bytes()])
        } else if number == 0 {
            self.key
        } else {
            hash(&[&key, &ordinal])
        };
        CallKey { rules: self.request.rules, ..CallKey::new(call_hash, request_hash) }
    }

    /// Gives the next call to this method its key, and makes the call through `submit`.
    pub(crate) fn number(&self, to: &Address, entry: &MethodEntry, submit: Submit<'_>) {
        let method = entry.own_name();
        let target = (to.clone(), method);
        let is_change = entry.is_change();
        let mut calls = self.request.calls.lock();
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
        let mut calls = self.request.calls.lock();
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
                    let keyed = entity.with_idempotency_key(HandleKey::Call(key));
                    submitted = keyed.and_then(|keyed| keyed.submit(thread, &mut observed));
                }
            }
            observed.first_result
        });
        submitted
    }
}

impl Numbered {
    fn is_unanswered(&self) -> bool {
        self.result.as_ref().is_some_and(ResultWatch::is_unanswered)
    }

    fn is_uncertain(&self) -> bool {
        if self.is_failure_stored {
            return false;
        }
        let Some(result) = &self.result else { return true };
        !result.has_succeeded() && !result.has_exception()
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
        match self.idempotency_key.as_deref() {
            Some(HandleKey::Call(key)) => Some(*key),
            _ => None,
        }
    }

    /// Warns of a change without a key in code that can be repeated: a client repeats its requests, and a workflow repeats the calls of a
    /// failed attempt. The calls of a step get no key by default, since the step may use them to poll.
    pub(super) fn warn_if_repeated(&self, method: &MethodEntry) {
        if !method.info.exclusive || self.idempotency_key.is_some() {
            return;
        }
        let name = method.info.name;
        if IS_KEY_IGNORED.get() && current_task().is_none() {
            warn_once_for(&format!("request {name}"), || {
                format!(
                    "a request with an `Idempotency-Key` calls `{name}` without a key, so its repetition repeats that change; \
                     add `Requests::first_responses`"
                )
            });
        } else if let Some((own, _)) = Activation::current()
            && own.address.class_name() == run::CLASS
        {
            warn_once_for(&format!("workflow {name}"), || {
                format!(
                    "a workflow calls `{name}` without a key, so a retry or a crash repeats that change; \
                     call it in a step of `steps.idempotent()`, or use `tell`"
                )
            });
        }
    }

    /// The request that gives keys to the calls of this handle.
    pub(crate) fn request(&self) -> Option<Arc<RequestKey>> {
        match self.idempotency_key.as_deref() {
            Some(HandleKey::Request(request)) => Some(request.clone()),
            None if self.class.is_durable() => {
                let current = CURRENT.try_with(|current| current.borrow().clone()).ok()?;
                let (request, task) = current?;
                // The task must match, since a called method can run on the thread of its caller.
                if task == current_task() {
                    Some(request)
                } else {
                    None
                }
            }
            _ => None,
        }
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
