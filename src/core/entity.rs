//! Entities: actors that are addressed by class and key, start when they are called, and can be durable.
//!
//! ```standalone_crate
//! use actinic::prelude::*;
//! use serde::{Deserialize, Serialize};
//!
//! #[remote(durable)]
//! #[derive(Serialize, Deserialize)]
//! struct Account {
//!     balance: u64,
//! }
//!
//! #[remote]
//! impl Account {
//!     fn new(_name: String) -> Self {
//!         Self { balance: 100 }
//!     }
//!
//!     fn deposit(&mut self, amount: u64) {
//!         self.balance += amount;
//!     }
//!
//!     fn transfer(&mut self, to: String, amount: u64) -> Result<u64, String> {
//!         self.balance = self.balance.checked_sub(amount).ok_or("insufficient funds")?;
//!         Account::of(to).tell().deposit(amount); // stored with the new balance, and delivered exactly once
//!         Ok(self.balance)
//!     }
//! }
//!
//! # let folder = tempfile::tempdir()?;
//! # let url = format!("folder:{}", folder.path().display());
//! let rt = Runtime::builder().storage(url).init()?;
//! assert_eq!(rt.get(Account::of("ada").transfer("bob", 30))?, 70); // the answer follows the write
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! The constructor takes the key and nothing else. A key is any [`Data`] with a stable encoding of at most 512 bytes, such as a number, a
//! text or a tuple of them.
//!
//! | option on the type | meaning |
//! |---|---|
//! | `entity` | the state is in memory. It is lost at a stop, an idle timeout, a panic or the loss of its process. A move carries it if it has `Serialize` and `Deserialize` |
//! | `movable` | a move carries the state even if the entity has `stopping`, `Drop`, skipped fields, or timers that `started` has not set |
//! | `durable` | the state is in the [storage](crate::storage). The type needs `Serialize` and `Deserialize` |
//! | `idle_timeout = DURATION` | passivates the entity after this time without calls. The default is two minutes if it is durable, otherwise never |
//! | `entity_name = "…"` | the name in the storage. The default is the name of the type, without its module |
//! | `atomic = false` | a durable call that returns `Err` is stored like any other, as for a counter of wrong PINs. By default it is undone |
//! | `table = TABLE` | keeps a row for each durable entity in an SQL [`Table`] |
//! | `keep_events` | a passivation does not rewrite the state for its events. A later build replays them, so raise `version` when you change an event |
//! | `set_aside_retention = DURATION` | deletes a message to the class when it has been set aside for this time. By default it stays |
//! | `version = N`, `upcast = f`, `upcast_event = g` | see [`Stored`] |
//! | `max_pending_calls`, `max_concurrency`, `concurrency_group` | as for other actors |
//!
//! | option on a method of a durable entity | meaning |
//! |---|---|
//! | `max_attempts = N` | a message that returns `Err` or panics is sent again. After `N` failures, 20 by default, it is set aside: see [`Store`] |
//! | `backoff = DURATION` | the pause after the first failure, 50 ms by default. It doubles ten times at most |
//! | `ordered = false` | later messages overtake one that has failed. By default they wait until it has succeeded, or is set aside |
//! | `time_limit = DURATION` | an `async` call that runs longer is undone, and fails with `LimitExceeded` |
//!
//! After each call on `&mut self`, the state of a durable entity is stored if it has changed. A method with `#[remote(event)]` stores only
//! its arguments, and runs again when the entity is loaded. So it must be deterministic, and suits a large state. The runtime replaces the
//! events by a snapshot when they have become larger than the last one, and at a passivation.
//!
//! `docs/guide/services.md` is the guide, and `docs/reference/entities.md` has the rules.
//!
//! # Passivation
//!
//! - After a move that carries the state, `started` runs, but not the constructor. The handle of a class cannot be stored, so make it a
//!   dependency.
//! - Only calls keep an entity from being idle; its timers and kept replies do not.
//! - `kill` and `restart` act like `stop`. Await the `stop`, or a later call can reach the old activation.
//! - A process runs at most 512 `stopping` hooks at once for each cause. Further entities stay active until their turn.
//! - An entity cannot be linked, and `on_death` never runs for it. `on_child_death` reaches only the activation that has created the
//!   child.
//!
//! # What is stored
//!
//! - Changes by `started` are stored with the next call on `&mut self`, and those by `stopping` are not.
//! - A method on `&self` that changes the state behind a lock fails, and so does a method that sets a timer. Use `remind` in place of the timer.
//! - A load after an undone change, a panic or a cancel fails the `Reply` values that the entity has kept.
//! - Each state, event and message is read back before it is stored, so its `Deserialize` and `Drop` run for a copy. The write fails if
//!   the value does not load, or if an untagged or flattened type loads it with less data. If only its variant changes, the program
//!   prints a warning.
//! - A key with `Some(None)` or `Some(())` is refused.
//! - The replay of events precedes `started`. So a class with that hook and with skipped fields stores its whole state for events, too.

pub(crate) mod class;
pub(crate) mod handle;
pub(crate) mod host;
pub(crate) mod pace;
pub(crate) mod record;
pub(crate) mod route;
pub(crate) mod store;
mod warning;

use std::{
    any::Any,
    sync::Arc,
    time::{Duration, SystemTime},
};

use actinic_actors::{
    error::{TaskError, TaskErrorKind},
    runtime::{context, slot::Stored as Value, task::TaskKind},
};

#[cfg(feature = "calendar")]
pub use self::record::schedule::Schedule;
#[cfg(any(feature = "topics", feature = "workflows"))]
pub(crate) use self::record::wire::stored;
use self::{
    class::EntityClass,
    handle::{reference::EntityRef, request_key::RequestKey},
    pace::unix_ms,
    record::{
        address::Address,
        identity::CallKey,
        wire::{self, Action, Message},
    },
    route::system,
};
pub use self::{
    class::{
        table::{SqlValue, Table},
        upcast::Stored,
    },
    handle::{
        chance::call_id,
        running_store::{drop_message, retry_message},
    },
    store::{
        ImportError, Imported, Store, StoredAddress, StoredCall, StoredEntity, StoredMessage, StoredReminder,
        StoredRun, StoredStep,
    },
};
pub(crate) use self::{
    host::activation::Activation,
    record::wire::{from_stored, Input},
};
#[cfg(feature = "workflows")]
pub(crate) use self::{
    host::activation::{Effects, StateWrite},
    pace::unix_ms as to_unix_ms,
};
#[cfg(any(feature = "web", feature = "workflows"))]
pub(crate) use self::{pace::now_ms, warning::warn};
#[doc(hidden)]
pub use crate::actor::entity_port::Sender;
use crate::{
    actor::{method::MethodEntry, ActorHandle, Handle, Place},
    object_ref::{ObjectCell, ObjectRef},
    task::{
        arg::Arg,
        task_cell::args::{dropped, AnyArgs},
    },
};

/// The maximum size of a reminder's name.
const NAME_BYTES_MAX: usize = 255;

/// The methods of a handle to an entity, besides those of its class and of [`Handle`].
///
/// [`tell`](Entity::tell) and the `remind` methods return a *sender*. It has the methods of the class, but they store the call as a
/// message instead of waiting for its result. They return an `ObjectRef<()>` that is ready when the message is stored.
///
/// Within a method of a durable entity, the message is stored in one write with the new state, or not at all. The reference is then ready
/// at once. The arguments of a message cannot contain object references, or handles other than those to entities.
///
/// A message to a durable entity takes effect exactly once, and one to another entity at least once. Messages from one entity to another
/// keep their order, if their methods take `&mut self`. While the receiver or the storage is not available, they wait.
///
/// If a durable method returns `Err` or panics, the message is undone and sent again, 20 times in about eight minutes. Then it is set aside,
/// and the later messages follow. So return a final refusal as a value. The `Err` of another entity sets the message aside at once.
///
/// Each panic restarts the entity and interrupts its `async` methods, so a thousand of them delay the next message
/// by many seconds. If `started` causes the message that panics, the chain never ends, and a drain times out.
///
/// `of(key)` costs a lookup, so keep the handle in a hot loop. Embedded, a kept handle can retain 2 kB plus twice `size_of` the state.
pub trait Entity: Handle<Actor: EntityClass> {
    /// The key of the entity.
    ///
    /// # Errors
    /// If the key could not be encoded or decoded.
    fn key(&self) -> Result<<Self::Actor as EntityClass>::Key, TaskError> {
        from_stored(address_of(self)?.key())
    }

    /// A handle to a durable entity through which each method on `&mut self` takes effect once for this key, as a call or a message.
    ///
    /// For at least 24 hours, a repetition gets the first answer, or `Failed` if its arguments differ. An `Err` is undone, and runs again with
    /// the same [`call_id`]. An answer is kept if it has no references or `Reply`, and up to 4 MiB, or 64 KiB in the control store.
    /// Otherwise the repetition fails with `ActorUnavailable`. The key applies in this process: an encoded handle has none.
    #[must_use]
    fn idempotent(&self, key: impl AsRef<[u8]>) -> Self {
        with_key(self, CallKey::new(xxhash_rust::xxh3::xxh3_128(key.as_ref()), None))
    }

    /// A sender for a message that is delivered as soon as it is stored.
    fn tell(&self) -> <Self::Actor as EntityClass>::Sender {
        Self::Actor::sender(Dispatch::of(self, None).into_sender())
    }

    /// A sender for a message that is delivered after `delay`, also after restarts. It activates the entity. An earlier reminder of the entity
    /// with this name is replaced, including a due tick that has not started. A name has at most 255 bytes.
    ///
    /// `started` runs at each activation, so it postpones such a reminder. A constructor that sets one stores its state, and so runs
    /// once.
    fn remind(&self, name: &str, delay: Duration) -> <Self::Actor as EntityClass>::Sender {
        Self::Actor::sender(Dispatch::of(self, Some((name.to_owned(), due_after(delay), 0))).into_sender())
    }

    /// As [`Entity::remind`], unless the entity has a reminder with this name that has not fired.
    fn remind_if_absent(&self, name: &str, delay: Duration) -> <Self::Actor as EntityClass>::Sender {
        Self::Actor::sender(
            Dispatch { if_absent: true, ..Dispatch::of(self, Some((name.to_owned(), due_after(delay), 0))) }
                .into_sender(),
        )
    }

    /// As [`Entity::remind`], at a time of the [runtime's clock](crate::now).
    fn remind_at(&self, name: &str, time: SystemTime) -> <Self::Actor as EntityClass>::Sender {
        Self::Actor::sender(
            Dispatch::of(self, Some((name.to_owned(), unix_ms(time).saturating_add(1), 0))).into_sender(),
        )
    }

    /// As [`Entity::remind`], after each `period` until it is cancelled. Ticks that were missed while no runtime ran become one.
    /// In a constructor or `started`, it keeps the due time of a reminder with the same name and period.
    fn remind_every(&self, name: &str, period: Duration) -> <Self::Actor as EntityClass>::Sender {
        let period_ms = u64::try_from(period.as_millis()).unwrap_or(u64::MAX).max(1);
        Self::Actor::sender(Dispatch::of(self, Some((name.to_owned(), due_after(period), period_ms))).into_sender())
    }

    /// As [`Entity::remind_every`], on each date of a schedule. Needs the feature `calendar`.
    #[cfg(feature = "calendar")]
    fn remind_on(&self, name: &str, schedule: &Schedule) -> <Self::Actor as EntityClass>::Sender {
        let due = schedule.next_after(pace::wall()).map_or(u64::MAX, unix_ms);
        let dispatch = Dispatch::of(self, Some((name.to_owned(), due, schedule.period())));
        Self::Actor::sender(Dispatch { schedule: Some(schedule.to_string().into()), ..dispatch }.into_sender())
    }

    /// Cancels the reminder with this name, if there is one. A tick that is due, but has not started, does not run.
    ///
    /// An entity that is not durable must await the result to be sure of that. A durable entity sets the reminder of another entity by
    /// a message, so a cancel from a third caller can arrive first. A cancel in `started` also withdraws the tick that has caused the
    /// activation.
    fn cancel_reminder(&self, name: &str) -> ObjectRef<()> {
        let action = checked(name).map(|name| Action::CancelReminder { name });
        address_of(self).and_then(|to| Ok(Message { to, action: action? })).map_or_else(ObjectRef::failed, post)
    }

    /// Removes all that the storage has about the entity: its state and events, its reminders, the messages that wait for it, its
    /// stored answers, and the row of its [`Table`]. The stored response to a request that has called the entity goes, too.
    ///
    /// ```standalone_crate
    /// # use actinic::prelude::*;
    /// # #[remote(durable)]
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Customer { orders: u32 }
    /// # #[remote]
    /// # impl Customer {
    /// #     fn new(_name: String) -> Self { Self { orders: 0 } }
    /// #     fn order(&mut self) -> u32 { self.orders += 1; self.orders }
    /// # }
    /// # let rt = Runtime::builder().storage("control-store").init()?;
    /// rt.get(Customer::of("ada").order())?;
    /// rt.get(Customer::of("ada").erase())?;
    /// assert_eq!(rt.get(Customer::of("ada").order())?, 1); // a new customer
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// The calls that the entity has accepted run first, and so does its hook `stopping`. A repetition of an earlier idempotent call
    /// fails, and has no effect. What the entity has sent to others stays theirs, such as a message, a publication or a run.
    ///
    /// An erasure is no part of the write of a durable call, so await it. After an error, the messages may be gone while the state is
    /// not; erase the entity again. Its own methods cannot erase it.
    fn erase(&self) -> ObjectRef<()> {
        address_of(self).and_then(|entity| system::erase(&entity)).unwrap_or_else(ObjectRef::failed)
    }
}

impl<H: Handle<Actor: EntityClass>> Entity for H {}

pub(crate) fn with_key<H: Handle>(handle: &H, key: CallKey) -> H {
    let entity = entity_ref(handle).and_then(|entity| entity.with_idempotency_key(key));
    H::from_raw(entity.map_or_else(ActorHandle::nowhere, |entity| ActorHandle::of_entity(Arc::new(entity))))
}

fn address_of(handle: &impl Handle) -> Result<Address, TaskError> {
    Ok(entity_ref(handle)?.address.clone())
}

fn entity_ref(handle: &impl Handle) -> Result<&EntityRef, TaskError> {
    match handle.raw().place()? {
        Place::Entity(entity) => {
            Ok((entity as &dyn Any).downcast_ref().expect("invariant: there is no other `AnyEntity`"))
        }
        _ => Err(TaskErrorKind::codec("a handle", "it refers to no entity".to_owned())),
    }
}

/// Rounded up, so that a reminder never fires early.
fn due_after(delay: Duration) -> u64 {
    pace::wall().checked_add(delay).map_or(u64::MAX, unix_ms).saturating_add(1)
}

fn checked(name: &str) -> Result<String, TaskError> {
    let what = || format!("the name of a reminder has {} bytes", name.len());
    (name.len() <= NAME_BYTES_MAX)
        .then(|| name.to_owned())
        .ok_or_else(|| TaskErrorKind::LimitExceeded { what: what(), limit: NAME_BYTES_MAX }.into())
}

/// The receiver and the time of a message.
#[derive(Clone)]
struct Dispatch {
    to: Result<Address, TaskError>,
    /// The name, the due time and the period.
    reminder: Option<(String, u64, u64)>,
    if_absent: bool,
    schedule: Option<Box<str>>,
    key: Option<CallKey>,
    request: Option<Arc<RequestKey>>,
}

impl Dispatch {
    fn of(handle: &impl Handle, reminder: Option<(String, u64, u64)>) -> Self {
        let entity = entity_ref(handle).ok();
        Self {
            to: address_of(handle),
            reminder,
            if_absent: false,
            schedule: None,
            key: entity.and_then(EntityRef::call_key),
            request: entity.and_then(EntityRef::request_of_messages),
        }
    }

    fn into_sender(self) -> Sender {
        Sender(Box::new(|method, args| self.send(method, args)))
    }

    fn send(self, method: &MethodEntry, args: &dyn AnyArgs) -> ObjectRef<()> {
        let Some((request, to)) = self.request.as_ref().zip(self.to.as_ref().ok()) else {
            return self.message(method, args).map_or_else(fail_message, post);
        };
        let mut sent = None;
        request.number(to, method, &mut |key, held| {
            let message = Self { key: Some(key), ..self.clone() }.message(method, args);
            let send = |message| match held {
                Some(held) => held.add_message(message),
                None => post(message),
            };
            Some(sent.insert(message.map_or_else(fail_message, send)).as_object())
        });
        sent.expect("invariant: `number` calls its function")
    }

    fn message(self, method: &MethodEntry, args: &dyn AnyArgs) -> Result<Message, TaskError> {
        self.to.and_then(|to| {
            // The trace of a periodic reminder would never end.
            let is_once = matches!(self.reminder, None | Some((_, _, 0)));
            let action = Action::Call {
                method: method.own_name().to_owned(),
                input: Input::Stored(
                    method.codec().store(&args.resolve(false).ok_or_else(dropped)??, Vec::new())?.into(),
                ),
                version: class::named(to.class_name()).map_or(0, class::EntityType::version),
                trace: if is_once { crate::task::trace::of_message() } else { None },
                key: self.key.filter(|_| is_once).map(|key| key.hash),
                request: self.key.and_then(|key| key.request),
                first_key: None,
                rules: self.key.map(|key| key.rules).unwrap_or_default(),
                schedule: self.schedule,
            };
            let message = wire::stored_record(&Message { to: to.clone(), action })?;
            let action = match self.reminder {
                Some((name, due, period_ms)) => {
                    // A constructor or the hook `started` may run because of a tick.
                    let creation =
                        context::current_task().filter(|task| matches!(task.head().kind(), TaskKind::Creation(_)));
                    creation.as_deref().and_then(Activation::of_task).inspect(|own| own.on_reminder_of_start());
                    let (keeps_ticks, if_absent) = (creation.is_some(), self.if_absent);
                    Action::Remind { name: checked(&name)?, due, period_ms, message, keeps_ticks, if_absent }
                }
                None => Action::Post(message),
            };
            Ok(Message { to, action })
        })
    }
}

/// A message cannot be stored. A durable method must not take effect without it.
pub(crate) fn fail_message(error: TaskError) -> ObjectRef<()> {
    if let Some((activation, call)) = Activation::current() {
        activation.with_effects(call, |effects| effects.failure = Some(error.clone()));
    }
    ObjectRef::failed(error)
}

/// Adds a message to the call of the durable entity that runs, or else stores it alone.
fn post(message: Message) -> ObjectRef<()> {
    let mut message = Some(message).filter(|_| !crate::is_replaying());
    if let Some((activation, call)) = Activation::current() {
        activation.with_effects(call, |effects| effects.messages.extend(message.take()));
    }
    match message {
        Some(message) => system::request(message, "a message", ()),
        None => context::with_thread(|thread| {
            ObjectRef::of(ObjectCell::filled(context::next_put(&thread.node).1, Ok(Value::Live(()))))
        })
        .unwrap_or_else(ObjectRef::failed),
    }
}

/// Whether a method, the constructor or a hook of a durable entity runs on this thread, or a call is replayed.
#[cfg(any(feature = "topics", feature = "workflows"))]
pub(crate) fn is_in_durable_code() -> bool {
    let entity = || context::with_thread(|thread| system::running_entity(&thread.node)).ok().flatten();
    crate::is_replaying() || entity().is_some_and(|entity| entity.is_durable())
}

/// Within a method on `&mut self` of a durable entity: deletes the stored state when that method returns. The entity then restarts without
/// its hook `stopping`: the constructor and `started` run. The reminders of the entity remain; [`Entity::erase`] removes all.
///
/// Returns `false`, and has no effect, anywhere else.
pub fn delete_state() -> bool {
    let current = Activation::current().filter(|(activation, _)| activation.is_changing());
    current
        .and_then(|(activation, call)| activation.with_effects(call, |effects| effects.deletes_state = true))
        .is_some()
}

/// The handle to the entity of class `A` with this key. For generated code.
#[doc(hidden)]
pub fn entity_of<A: EntityClass>(key: Arg<A::Key>) -> A::Handle {
    let address = key.resolve().and_then(|key| Address::of_key(A::entity_type(), &key));
    let entity = address.map(|address| EntityRef::new(A::entity_type(), address));
    A::Handle::from_raw(entity.map_or_else(ActorHandle::nowhere, |entity| ActorHandle::of_entity(Arc::new(entity))))
}
