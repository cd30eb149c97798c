//! The arguments within a call, and their untyped interface.
//!
//! Invariant: cloning, encoding and dropping arguments runs user code, so it happens outside of the slot's lock.

use std::{
    any::Any,
    borrow::Borrow,
    sync::{Arc, Weak},
};

use actinic_actors::{
    core_worker::FingerprintHasher,
    error::{TaskError, TaskErrorKind},
    panics,
    protocol::WireArg,
    runtime::{
        backlog::{self, Consumer},
        context::{self, ThreadState},
        engine::Engine,
        received::ReceivedArgs,
        task::{Object, Task, TaskEncoder, TaskHead},
    },
    BriefMutex,
};
use actinic_gcs::ObjectId;
use smallvec::SmallVec;

use super::{typed, AnyValue, OWN_TYPE};
use crate::task::arg::{ArgSet, SharedArgs};

enum Held<A: ArgSet> {
    Nothing,
    /// The arguments of a single attempt.
    Own(A),
    /// Arguments that are kept for another attempt, or are being sent.
    Shared(A::Shared),
}

pub(crate) struct ArgSlot<A: ArgSet>(BriefMutex<Held<A>>);

impl<A: ArgSet> ArgSlot<A> {
    #[inline]
    pub(crate) fn new(args: Option<A>) -> Self {
        let held = match args {
            Some(args) => Held::Own(args),
            None => Held::Nothing,
        };
        Self(BriefMutex::new(held))
    }

    #[inline]
    pub(super) fn is_empty(&mut self) -> bool {
        matches!(self.0.get_mut(), Held::Nothing)
    }

    #[inline]
    fn replace(&self, args: Held<A>) -> Held<A> {
        std::mem::replace(&mut self.0.lock(), args)
    }

    #[inline]
    pub(crate) fn take(&self) -> Option<A> {
        match self.replace(Held::Nothing) {
            Held::Nothing => None,
            Held::Own(args) => Some(args),
            Held::Shared(args) => Some(Self::unshared(args)),
        }
    }

    #[cold]
    fn unshared(args: A::Shared) -> A {
        args.into_owned()
    }

    /// Returns the arguments in their shared form. The slot keeps them, too.
    fn share(&self) -> Option<A::Shared> {
        let mut held = self.0.lock();
        let args = match std::mem::replace(&mut *held, Held::Nothing) {
            Held::Nothing => return None,
            Held::Own(args) => args.into(),
            Held::Shared(args) => args,
        };
        *held = Held::Shared(args.clone());
        Some(args)
    }
}

/// An [`ArgSlot`] of any type. The methods are those of [`ArgSet`], and give `None` if the slot is empty.
pub(crate) trait AnyArgs: Any + Send + Sync {
    /// Fills the slot of a new call.
    fn import(&self, args: ReceivedArgs<'_>) -> Result<(), TaskError>;
    /// Use this only for a call that no other thread can reach.
    fn promote_for(&self, engine: &Arc<Engine>, consumer: Consumer);
    /// Use this only for a call that no other thread can reach.
    fn add_to(&self, hasher: &mut FingerprintHasher) -> Option<()>;
    /// `visit` runs under the lock.
    fn each(&self, visit: &mut dyn FnMut(Arc<dyn Object>));
    fn export(&self, exporter: &dyn TaskEncoder) -> Option<Result<Vec<WireArg>, TaskError>>;
    /// The parameters. With `keeps_args`, they are clones, and the arguments stay in the slot.
    fn resolve(&self, keeps_args: bool) -> Option<Result<AnyValue, TaskError>>;
    fn clear(&self);
}

impl<A: ArgSet> AnyArgs for ArgSlot<A> {
    fn import(&self, args: ReceivedArgs<'_>) -> Result<(), TaskError> {
        let args = A::import(args)?;
        self.replace(Held::Own(args));
        Ok(())
    }

    fn promote_for(&self, engine: &Arc<Engine>, consumer: Consumer) {
        if let Some(args) = self.take() {
            self.replace(Held::Own(args.promoted(engine, consumer)));
        }
    }

    fn add_to(&self, hasher: &mut FingerprintHasher) -> Option<()> {
        let Held::Own(args) = &*self.0.lock() else { return None };
        args.add_to(hasher)
    }

    fn each(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
        match &*self.0.lock() {
            Held::Nothing => {}
            Held::Own(args) => args.each(visit),
            Held::Shared(args) => A::each(args.borrow(), visit),
        }
    }

    fn export(&self, exporter: &dyn TaskEncoder) -> Option<Result<Vec<WireArg>, TaskError>> {
        let args = self.share()?;
        Some(A::export(args.borrow(), exporter))
    }

    fn resolve(&self, keeps_args: bool) -> Option<Result<AnyValue, TaskError>> {
        let args = if keeps_args { self.share()?.into_owned() } else { self.take()? };
        Some(match args.resolve() {
            Ok(params) => Ok(Box::new(params)),
            Err(error) => Err(error),
        })
    }

    fn clear(&self) {
        panics::contain_drop_by(&mut || drop(self.replace(Held::Nothing)));
    }
}

impl dyn AnyArgs {
    /// Moves the large arguments of a new call into the node's shared memory, so that they are not copied with the call.
    #[inline]
    pub(crate) fn promote(&self, thread: &ThreadState) {
        self.promote_for(thread.engine(), Consumer::Remote);
    }

    /// Adds the arguments of a new call to the [`backlog`], if its consumer in this process is behind.
    pub(crate) fn promote_if_behind(&self, head: &TaskHead, downgrade: &dyn Fn() -> Weak<dyn Task>) {
        if backlog::is_behind(head, downgrade)
            && let Ok(thread) = context::running_state()
        {
            self.promote_for(thread.engine(), Consumer::Behind);
            backlog::report(head);
        }
    }

    pub(crate) fn objects(&self) -> Vec<Arc<dyn Object>> {
        let mut objects = Vec::new();
        self.each(&mut |object| objects.push(object));
        objects
    }

    /// As `each`, but `visit` runs outside of the lock, so it may end the task.
    pub(crate) fn each_unlocked(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
        let mut objects = SmallVec::<_, 8>::new();
        self.each(&mut |object| objects.push(object));
        for object in objects {
            visit(object);
        }
    }

    /// The ids of the referenced objects. `None` if there are none.
    pub(crate) fn dependencies(&self) -> Option<Box<[ObjectId]>> {
        let mut ids = SmallVec::<_, 8>::new();
        self.each(&mut |object| ids.push(object.id()));
        if ids.is_empty() {
            None
        } else {
            Some(ids.as_slice().into())
        }
    }
}

/// The parameters for one run of user code.
pub(crate) enum Params<'a> {
    /// Plain values, which are moved out of their slot.
    InSlot(&'a dyn AnyArgs),
    Resolved(AnyValue),
}

impl Params<'_> {
    /// # Errors
    /// If a shutdown has emptied the slot. The shutdown has then already failed the call.
    #[inline]
    pub(crate) fn take<A: ArgSet>(self) -> Result<A::Params, TaskError> {
        match self {
            Self::Resolved(params) => Ok(typed(params)),
            Self::InSlot(slot) => {
                let slot = (slot as &dyn Any).downcast_ref::<ArgSlot<A>>().expect(OWN_TYPE);
                match slot.take() {
                    Some(args) => args.resolve(),
                    None => Err(dropped()),
                }
            }
        }
    }
}

/// The error for an empty slot.
#[cold]
pub(crate) fn dropped() -> TaskError {
    TaskErrorKind::NoRuntime { hint: "it was shut down".to_owned() }.into()
}
