//! Deferred answers: a method keeps a [`Reply`], and fulfils it later.

use std::{fmt, marker::PhantomData, sync::Arc};

use parking_lot::Mutex;

use crate::task::task_cell::{AnyValue, Given};

/// The answer to one call, to be sent later and from anywhere in this process.
///
/// A synchronous method without a return type can take a `Reply<T>` as its last parameter. The caller omits that argument, and gets an
/// `ObjectRef<T>`. The actor runs its next call when the method returns.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote]
/// struct Gate {
///     waiting: Vec<Reply<String>>,
/// }
///
/// #[remote]
/// impl Gate {
///     fn new() -> Self {
///         Self { waiting: Vec::new() }
///     }
///
///     fn wait(&mut self, reply: Reply<String>) {
///         self.waiting.push(reply);
///     }
///
///     fn open(&mut self, word: String) {
///         for reply in self.waiting.drain(..) {
///             reply.send(word.clone());
///         }
///     }
/// }
///
/// let rt = Runtime::init()?;
/// let gate = Gate::remote();
/// let word = gate.wait();
/// gate.open("sesame");
/// assert_eq!(rt.get(word)?, "sesame");
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// An unanswered call keeps its actor alive, unless the actor is an entity. A drain waits for the call.
/// If a reply is dropped, for example with the state of its actor, the caller gets the error `ActorUnavailable`.
///
/// The answer is not part of a checkpoint. With the overflow policy `Block` on a cluster, an unanswered call counts towards the bound of
/// the mailbox.
pub struct Reply<T> {
    slot: SharedSlot,
    erase: fn(T) -> AnyValue,
    /// Gives `Reply<T>` the auto traits of a shared, locked `T`.
    value: PhantomData<Arc<Mutex<T>>>,
}

/// The side of a [`Reply`] that the runtime keeps until the method has returned.
pub struct Deferred<T>(SharedSlot, PhantomData<fn() -> T>);

#[derive(Clone)]
struct SharedSlot(Arc<Mutex<Slot>>);

enum Slot {
    Empty,
    /// The method has answered before it returned. `None` if it has dropped the reply.
    Early(Option<Given<AnyValue>>),
    Bound(Arc<dyn DeferredCall>),
    Used,
}

/// A call that waits for its [`Reply`].
pub(crate) trait DeferredCall: Send + Sync {
    /// Ends the call. `given` is `None` if the reply was dropped.
    fn answer(self: Arc<Self>, given: Option<Given<AnyValue>>);
    fn is_cancelled(&self) -> bool;
}

impl<T> Reply<T> {
    /// For generated code.
    #[doc(hidden)]
    #[must_use]
    pub fn pair() -> (Self, Deferred<T>)
    where
        T: Send + 'static,
    {
        let slot = SharedSlot(Arc::new(Mutex::new(Slot::Empty)));
        let reply = Self { slot: slot.clone(), erase: |value| Box::new(value), value: PhantomData };
        (reply, Deferred(slot, PhantomData))
    }

    /// Answers with a value.
    ///
    /// If the method of this call panics afterwards, the caller gets the panic. If another thread sends the answer after the actor was
    /// killed, the answer arrives only in an embedded runtime.
    pub fn send(self, value: T) {
        let value = (self.erase)(value);
        self.slot.give(Some(Ok(value)));
    }

    /// Answers with an error, like a method that returns `Err`. A durable method that calls this on its own `Reply` is undone.
    pub fn fail(self, error: impl Into<Box<dyn std::error::Error + Send + Sync>>) {
        self.slot.give(Some(Err(error.into())));
    }

    /// Whether the call was cancelled. An answer has no effect then.
    ///
    /// The end of the caller's process does not cancel its accepted calls to an entity.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        matches!(&*self.slot.0.lock(), Slot::Bound(call) if call.is_cancelled())
    }
}

impl SharedSlot {
    fn give(&self, given: Option<Given<AnyValue>>) {
        let mut slot = self.0.lock();
        match std::mem::replace(&mut *slot, Slot::Used) {
            Slot::Empty => *slot = Slot::Early(given),
            Slot::Bound(call) => {
                drop(slot);
                call.answer(given);
            }
            answered => *slot = answered,
        }
    }
}

impl<T> Drop for Reply<T> {
    fn drop(&mut self) {
        // This also runs after `send` and `fail`, where it has no effect: only the first `give` counts.
        self.slot.give(None);
    }
}

impl<T> fmt::Debug for Reply<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reply<{}>", std::any::type_name::<T>())
    }
}

impl<T> Deferred<T> {
    pub(crate) fn erased(self) -> Deferred<AnyValue> {
        Deferred(self.0, PhantomData)
    }
}

impl Deferred<AnyValue> {
    /// Takes the error with which the method has answered before it returned.
    #[cfg(feature = "entities")]
    pub(crate) fn take_failure(&self) -> Option<Given<AnyValue>> {
        let Self(SharedSlot(slot), _) = self;
        match &mut *slot.lock() {
            Slot::Early(given) => given.take_if(|given| given.is_err()),
            _ => None,
        }
    }

    /// Connects the reply to its call, after the method has returned.
    pub(crate) fn bind(self, call: Arc<dyn DeferredCall>) {
        let Self(SharedSlot(slot), _) = &self;
        let mut slot = slot.lock();
        match std::mem::replace(&mut *slot, Slot::Used) {
            Slot::Early(given) => {
                drop(slot);
                call.answer(given);
            }
            _ => *slot = Slot::Bound(call),
        }
    }
}
