//! `HeldCalls`: stores the failures on which a repeatable request has acted, and holds back the request's later calls until those
//! failures are stored.
//!
//! A failed call usually runs again in a repetition of its request. But if the request has gone on with another change, such as a refund,
//! the repetition must take the same path. So the failure becomes the stored answer of the call.
//!
//! Invariant: no later call or message of the request is sent before the failure is stored. If the failure cannot be stored, none is sent.

use std::{
    any::Any,
    collections::VecDeque,
    sync::{Arc, Weak},
};

use actinic_actors::{
    data::codec::Encoded,
    error::TaskError,
    protocol::RunTask,
    runtime::{
        context::{self, ThreadState},
        engine::Engine,
        slot::Stored,
        task::{RunMark, TaskEncoder, TaskState},
        WireForm,
    },
};
use actinic_gcs::{ActorId, TaskId};
use parking_lot::Mutex;

use crate::{
    actor::call::{
        cell::{AnyCall, Draft},
        entity_routes::HostRoute,
        submit, Route,
    },
    entity::{
        class::{self, EntityType},
        host::hosted_call::ANSWER_BYTES_MAX,
        record::{
            address::Address,
            identity::CallKey,
            wire::{opaque_args, stored_record, Action, Answer, Delivery, Message, Outcome, Urgency},
        },
        route::{
            remote_call::{encode_args, Origin},
            system,
        },
    },
    object_ref::{ObjectCell, ObjectRef},
};

/// A call that has failed. Its caller has read the error.
pub(super) struct FailedCall {
    pub(crate) to: Address,
    pub(crate) method: &'static str,
    pub(crate) key: CallKey,
    pub(crate) error: TaskError,
}

enum Held {
    Failure(FailedCall),
    Call(Arc<dyn AnyCall>),
    Message(Message, Arc<Delivery>),
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Held>,
    /// Whether an entry is being sent, or a failure is being stored.
    is_busy: bool,
    /// Why nothing more is sent.
    refusal: Option<String>,
}

pub(crate) struct HeldCalls {
    engine: Weak<Engine>,
    urgency: Urgency,
    queue: Mutex<Queue>,
}

impl FailedCall {
    fn message(&self) -> Result<Message, TaskError> {
        let encode = |error: &TaskError| stored_record(&Answer::Err(error.clone()));
        let answer = match encode(&self.error) {
            Ok(answer) if answer.len() <= ANSWER_BYTES_MAX => answer,
            _ => {
                let substitute =
                    self.to.unavailable(self.method, "it has failed with an error that could not be stored");
                encode(&substitute)?
            }
        };
        let version = class::named(self.to.class_name()).map_or(0, EntityType::version);
        let action = Action::StoreFailure { method: self.method.to_owned(), answer, version, key: self.key };
        Ok(Message { to: self.to.clone(), action })
    }
}

impl HeldCalls {
    pub(crate) fn new(thread: &ThreadState, to: &Address) -> Arc<Self> {
        let urgency = Urgency { origin: Origin::current(thread, to).partition, ..Urgency::default() };
        Arc::new(Self { engine: Arc::downgrade(thread.engine()), urgency, queue: Mutex::default() })
    }

    pub(super) fn add_failure(self: &Arc<Self>, failed: FailedCall) {
        self.add(Held::Failure(failed));
    }

    pub(crate) fn add_call(self: &Arc<Self>, thread: &ThreadState, to: &Address, key: CallKey, draft: &mut dyn Draft) {
        let route = Route::Host(Box::new(HeldRoute { held: self.clone(), to: to.clone(), key }));
        let (call, _) = submit::create(thread, to.id(), route, draft);
        let is_registered = submit::register(thread, thread.engine(), &call);
        if is_registered {
            self.queue.lock().waiting.push_back(Held::Call(call.clone()));
            submit::arm(&call);
        }
    }

    /// The returned object is ready when the message is stored.
    pub(crate) fn add_message(self: &Arc<Self>, message: Message) -> ObjectRef<()> {
        let added = context::with_thread(|thread| {
            let (_, id) = context::next_put(thread.engine());
            let object = ObjectCell::pending(id);
            let to = message.to.clone();
            let filled = object.clone();
            let on_outcome = move |outcome: Outcome| {
                let answer = outcome.into_answer(&to, "a message");
                filled.fill(answer.map(|_| Stored::Live(())))
            };
            self.add(Held::Message(message, Delivery::of_call(None, self.urgency, Box::new(on_outcome))));
            ObjectRef::of(object)
        });
        added.unwrap_or_else(ObjectRef::failed)
    }

    fn add(self: &Arc<Self>, held: Held) {
        self.queue.lock().waiting.push_back(held);
        self.send_soon();
    }

    fn send_soon(self: &Arc<Self>) {
        let Some(engine) = self.engine.upgrade() else { return };
        let this = self.clone();
        engine.call_back("the held calls of a request", move |engine| {
            this.send_ready(engine);
            if let Some(cluster) = &engine.config.cluster {
                cluster.flush();
            }
        });
    }

    /// Takes the first entry and marks the queue as busy, if that entry can be sent now. Also returns the queue's refusal, if it has one.
    fn claim_next(&self) -> Option<(Held, Option<String>)> {
        let mut queue = self.queue.lock();
        let first = queue.waiting.front()?;
        let lacks_arguments = matches!(first, Held::Call(call) if call.head().state() == TaskState::Waiting);
        if queue.is_busy || lacks_arguments {
            return None;
        }
        let next = queue.waiting.pop_front()?;
        queue.is_busy = true;
        Some((next, queue.refusal.clone()))
    }

    /// Sends the entries in their order, until one is not ready or a failure must be stored first. Runs user code.
    fn send_ready(self: &Arc<Self>, engine: &Arc<Engine>) {
        while let Some((held, refusal)) = self.claim_next() {
            match held {
                Held::Failure(failed) => {
                    if refusal.is_none() {
                        self.store(engine, failed);
                        return;
                    }
                }
                Held::Call(call) => HeldRoute::of(&*call).send(&call, engine, refusal),
                Held::Message(message, delivery) => match refusal {
                    None => system::send(engine, message, delivery),
                    Some(refusal) => {
                        delivery.end(Outcome::Failed(message.to.not_run("a message", refusal)));
                    }
                },
            }
            self.queue.lock().is_busy = false;
        }
    }

    /// Asks the entity to store the failure. The queue stays busy until the entity has answered.
    fn store(self: &Arc<Self>, engine: &Arc<Engine>, failed: FailedCall) {
        let this = self.clone();
        let message = failed.message();
        let on_outcome = move |outcome: Outcome| {
            let FailedCall { to, method, .. } = failed;
            let has_call_failed = outcome.into_answer(&to, method).and_then(|results| match results.first() {
                Some(result) => result.decode(),
                None => Ok(false),
            });
            let cause = match has_call_failed {
                Ok(true) => None,
                Ok(false) => Some("that call has taken effect after all".to_owned()),
                Err(error) => Some(format!("that failure cannot be stored: {error}")),
            };
            let mut queue = this.queue.lock();
            queue.is_busy = false;
            queue.refusal =
                cause.map(|cause| format!("it follows a failure of {to}.{method}, but {cause}; repeat the request"));
            drop(queue);
            this.send_soon();
        };
        let delivery = Delivery::of_call(None, self.urgency, Box::new(on_outcome));
        match message {
            Ok(message) => system::send(engine, message, delivery),
            Err(error) => delivery.end(Outcome::Failed(error)),
        }
    }
}

/// The content of [`Route::Host`] for a held call. The call becomes a request to the host of its entity, even within one process.
struct HeldRoute {
    held: Arc<HeldCalls>,
    to: Address,
    key: CallKey,
}

impl HeldRoute {
    fn of(call: &dyn AnyCall) -> &Self {
        let Route::Host(route) = &call.envelope().route else {
            unreachable!("invariant: `add_call` has set this route")
        };
        (&**route as &dyn Any).downcast_ref().expect("invariant: the queue has no other calls")
    }

    /// Sends the call, unless it has ended. Runs user code.
    fn send(&self, call: &Arc<dyn AnyCall>, engine: &Arc<Engine>, refusal: Option<String>) {
        let head = call.head();
        let method = call.envelope().method.own_name();
        let is_claimed = head.claim();
        if !is_claimed {
            return;
        }
        let Some(encoded) = encode_args(&**call) else { return };
        let sendable = match refusal {
            Some(refusal) => Err(self.to.not_run(method, refusal)),
            None if head.is_withdrawn() => Err(head.cancelled_error()),
            None => encoded,
        };
        let args = match sendable {
            Ok(args) => opaque_args(Encoded::from(args).into()),
            Err(error) => {
                call.cell().end_without_retry(engine, error);
                return;
            }
        };
        head.set_run_mark(RunMark::Elsewhere);
        let message = Message::of_call(self.to.clone(), method, args, head, Some(self.key));
        let task = call.clone();
        let own_engine = engine.clone();
        let to = self.to.clone();
        let on_outcome = move |outcome: Outcome| task.settle(&own_engine, outcome.into_results(&to, method));
        let delivery = Delivery::of_call(None, self.held.urgency, Box::new(on_outcome));
        delivery.set_waiter(Arc::<dyn AnyCall>::downgrade(call));
        system::send(engine, message, delivery);
    }
}

impl HostRoute for HeldRoute {
    fn is_durable(&self) -> bool {
        true
    }

    fn direct_host(&self) -> Option<ActorId> {
        None
    }

    fn send_ready(&self, _caller: TaskId) {
        self.held.send_soon();
    }

    fn export(&self, _call: &dyn AnyCall, _exporter: &dyn TaskEncoder) -> Option<Result<Box<RunTask>, TaskError>> {
        None
    }

    fn on_answer(&self, call: &Arc<dyn AnyCall>, engine: &Engine, outcomes: Vec<Result<WireForm, TaskError>>) {
        call.end(engine, call.cell().fill_received(outcomes));
    }

    fn on_unanswered(&self, call: &Arc<dyn AnyCall>, error: TaskError) {
        call.fail(error);
    }

    fn on_withdrawn(&self) {}

    /// A call that was sent runs to its end.
    fn on_cancel(&self, call: &dyn AnyCall) -> bool {
        call.head().state() != TaskState::Done
    }
}
