//! `RequestKey`: derives a key for each durable call of a request from the idempotency key of that request.
//!
//! The calls to one method of one entity are numbered in their order. If one has failed, or the handler has stopped awaiting
//! it, the next call counts as its repetition and gets its number. So a handler can retry a call, too.
//!
//! The answers of reads are stored as well, so that a repeated handler decides as it did the first time.
#![cfg_attr(not(feature = "web"), allow(dead_code))]

use std::{
    cell::RefCell,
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
    activation::Activation,
    address::{Address, EntityRef},
    identity::hash,
};
use crate::{
    actor::{
        call::{
            cell::{AnyCall, Draft},
            Route,
        },
        method::MethodEntry,
    },
    object_ref::abandoned::ResultWatch,
};
use actinic_gcs::ActorId;

/// The idempotency key of one call.
#[derive(Clone, Copy)]
pub(crate) struct CallKey {
    pub(crate) hash: u128,
    /// A hash of the request that makes the call. If that repeats, the arguments of the call may differ.
    /// With it, the answer of a read is stored, too.
    pub(crate) request: Option<u64>,
}

pub(crate) enum HandleKey {
    Call(CallKey),
    Request(Arc<RequestKey>),
}

/// So many methods are searched for a failure at each call.
const CHECKED_MAX: usize = 64;

/// The result of the latest call with each number. `None` until that call is made.
type Results = Vec<Option<ResultWatch>>;

pub(crate) struct RequestKey {
    key: u128,
    /// A hash of the request, once its body has been read.
    content: Arc<OnceLock<u64>>,
    /// False for a request such as GET, which a client repeats in order to get fresh answers.
    keeps_reads: bool,
    calls: Mutex<SortedMap<(Address, &'static str), Results>>,
}

thread_local! {
    /// The request of which all calls are idempotent, while its handler runs on this thread.
    static CURRENT: RefCell<Option<Arc<RequestKey>>> = const { RefCell::new(None) };
}

/// Keeps the first result of the call that it creates.
struct Observed<'a>(&'a mut dyn Draft, Option<Arc<dyn Object>>);

impl Draft for Observed<'_> {
    fn method(&self) -> &'static MethodEntry {
        self.0.method()
    }

    fn has_refs(&self) -> bool {
        self.0.has_refs()
    }

    fn create(&mut self, ids: &NewCall, actor: ActorId, route: Route) -> Arc<dyn AnyCall> {
        let call = self.0.create(ids, actor, route);
        self.1 = call.clone().objects().into_iter().next();
        call
    }
}

impl RequestKey {
    pub(crate) fn new(key: u128, content: Arc<OnceLock<u64>>, keeps_reads: bool) -> Arc<Self> {
        Arc::new(Self { key, content, keeps_reads, calls: Mutex::default() })
    }

    /// Whether the calls of this method get keys.
    pub(super) fn covers(&self, method: &MethodEntry) -> bool {
        method.info.exclusive || (self.keeps_reads && self.content.get().is_some())
    }

    /// While the result exists, it applies to each handle without a key of its own.
    pub(crate) fn enter(self: &Arc<Self>) -> impl Drop + use<> {
        struct Leave(Option<Arc<RequestKey>>);
        impl Drop for Leave {
            fn drop(&mut self) {
                CURRENT.set(self.0.take());
            }
        }
        Leave(CURRENT.replace(Some(self.clone())))
    }

    /// `send` makes the next call to this method with its key, and returns its result.
    pub(super) fn number(
        &self,
        to: &Address,
        entry: &MethodEntry,
        send: &mut dyn FnMut(CallKey) -> Option<Arc<dyn Object>>,
    ) {
        let method = entry.own_name();
        let mut calls = self.calls.lock();
        let failed = calls.iter().take(CHECKED_MAX).find(|((of, name), results)| {
            (of, *name) != (to, method) && results.iter().flatten().any(ResultWatch::is_unanswered)
        });
        let failed = failed.filter(|_| entry.is_change()).map(|((_, name), _)| *name);
        let results = calls.entry((to.clone(), method)).or_default();
        let repeated = results.iter().position(|result| result.as_ref().is_some_and(ResultWatch::is_unanswered));
        let number = repeated.unwrap_or(results.len());
        results.resize_with(results.len().max(number + 1), || None);
        results[number] = None;
        drop(calls);
        if let Some(failed) = failed {
            warn_once(&format!(
                "a handler with an Idempotency-Key calls `{method}` after `{failed}` has failed. A repeated request tries `{failed}` again, \
                 but repeats no call that has succeeded; to undo earlier calls, use a workflow"
            ));
        }
        // After a failure, the handler may try other arguments. Their answer must not pass for that of the first ones.
        let request = self.content.get().copied().filter(|_| repeated.is_none());
        let (key, ordinal) = (self.key.to_be_bytes(), (number as u64).to_be_bytes());
        let hash = match request.filter(|_| !entry.is_change()) {
            // Another request with this key reads afresh.
            Some(request) => hash(&[&key, &ordinal, &request.to_be_bytes()]),
            None if number == 0 => self.key,
            None => hash(&[&key, &ordinal]),
        };
        let result = send(CallKey { hash, request });
        self.calls.lock().entry((to.clone(), method)).or_default()[number] = result.map(ResultWatch::new);
    }

    pub(super) fn call(
        &self,
        thread: &ThreadState,
        entity: &EntityRef,
        draft: &mut dyn Draft,
    ) -> Result<(), TaskError> {
        let mut submitted = Ok(());
        self.number(&entity.address, draft.method(), &mut |key| {
            let mut draft = Observed(draft, None);
            submitted =
                entity.with_idempotency_key(HandleKey::Call(key)).and_then(|keyed| keyed.submit(thread, &mut draft));
            draft.1
        });
        submitted
    }
}

impl EntityRef {
    pub(super) fn call_key(&self) -> Option<CallKey> {
        let HandleKey::Call(key) = self.idempotency_key.as_deref()? else { return None };
        Some(*key)
    }

    /// A workflow repeats the calls of a failed attempt. They get no key by default, since a step may poll by them.
    pub(super) fn warn_if_repeated(&self, method: &MethodEntry) {
        let is_in_run = || Activation::current().is_some_and(|(own, _)| own.address.class_name() == run::CLASS);
        if method.info.exclusive && self.idempotency_key.is_none() && is_in_run() {
            let name = method.info.name;
            warn_once_for(&format!("workflow {name}"), || {
                format!(
                    "a workflow calls `{name}` without a key, so a retry or a crash repeats that change; \
                     call it through `idempotent(key)` with the key of its step, or use `tell`"
                )
            });
        }
    }

    /// The request that gives keys to the calls of this handle.
    pub(super) fn request(&self) -> Option<Arc<RequestKey>> {
        match self.idempotency_key.as_deref() {
            Some(HandleKey::Request(request)) => Some(request.clone()),
            // A method can run on the thread of its caller.
            None if self.class.is_durable() => {
                CURRENT.try_with(|current| current.borrow().clone()).ok()?.filter(|_| context::current_task().is_none())
            }
            _ => None,
        }
    }
}
