//! `TaskCell`: one remote call, with its arguments, state and results in one allocation.
//!
//! A program compiles generic code again for each of its types. So the cell is only storage, and everything that happens to it is
//! written for trait objects, as in Tokio's `runtime/task`:
//!
//! | compiled | what | where |
//! |---|---|---|
//! | for each function or method | a table, and one function that calls the user's code | `FunctionEntry`, `MethodEntry` |
//! | for each signature | the allocation, and methods that forward to the trait objects | this file |
//! | for each type of arguments or results | encode, decode, clone, store, drop | `AnyArgs`, `AnyOutput` |
//! | once | the life of a task, retries, routes, durability, faults and spans | `life`, `function`, `actor::call` |
//!
//! Values pass through the untyped code as `AnyValue`. The downcasts cannot fail, since a table creates only cells of its own signature.

pub(crate) mod args;
pub(crate) mod errors;
pub(crate) mod life;

use std::{
    any::Any,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use actinic_actors::{
    core_worker::user_code,
    error::TaskError,
    panics,
    runtime::{
        slot::{ResultSlot, Waiter, WaiterKey},
        task::{Object, Task, TaskHead},
        RemoteObject, WireForm,
    },
};
use actinic_gcs::ObjectId;
use futures::future::BoxFuture;

use self::args::ArgSlot;
use crate::{
    data::Data,
    object_ref::{encoded, remote, ObjectRef, TypedObject},
    task::arg::ArgSet,
    task::output::{Output, Single},
    task::reply::Deferred,
};

/// The result of user code: a value or an error.
pub type Given<V> = Result<V, Box<dyn std::error::Error + Send + Sync>>;

/// The parameters or the return value of user code. A zero-sized value needs no allocation.
pub(crate) type AnyValue = Box<dyn Any + Send>;

/// The result of `async` user code.
pub(crate) type AnyFuture = BoxFuture<'static, Given<AnyValue>>;

pub(crate) const OWN_TYPE: &str = "invariant: a call gets only values of its own signature";

#[inline]
pub(crate) fn typed<V: 'static>(value: AnyValue) -> V {
    let Ok(value) = value.downcast() else { unreachable!("{OWN_TYPE}") };
    *value
}

/// How user code returns its result.
pub enum Body<V> {
    /// The result is available.
    Now(Given<V>),
    /// The result comes from a future.
    Later(BoxFuture<'static, Given<V>>),
    /// The result comes from a [`Reply`](crate::Reply).
    Deferred(Deferred<V>),
}

impl<V: Send + 'static> Body<V> {
    #[inline]
    pub(crate) fn erased(self) -> Body<AnyValue> {
        match self {
            Self::Now(given) => Body::Now(erased(given)),
            Self::Later(future) => Body::Later(erased_future(future)),
            Self::Deferred(deferred) => Body::Deferred(deferred.erased()),
        }
    }
}

#[inline]
fn erased<V: Send + 'static>(given: Given<V>) -> Given<AnyValue> {
    match given {
        Ok(value) => Ok(Box::new(value)),
        Err(error) => Err(error),
    }
}

pub(crate) fn erased_future<V: Send + 'static>(future: BoxFuture<'static, Given<V>>) -> AnyFuture {
    struct Erased<V>(BoxFuture<'static, Given<V>>);

    impl<V: Send + 'static> Future for Erased<V> {
        type Output = Given<AnyValue>;

        fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
            self.get_mut().0.as_mut().poll(cx).map(erased)
        }
    }

    Box::pin(Erased(future))
}

/// One remote call. `K` holds the untyped state that is specific to a function call or to a method call.
pub struct TaskCell<K, A: ArgSet, O: Output> {
    pub(crate) head: TaskHead,
    pub(crate) kind: K,
    pub(crate) args: ArgSlot<A>,
    pub(crate) out: O,
}

impl<K, A: ArgSet, O: Output> TaskCell<K, A, O> {
    #[inline(always)]
    pub(crate) fn new(head: TaskHead, kind: K, args: Option<A>) -> Arc<Self> {
        Arc::new(Self { out: O::new(head.id, head.options.as_deref()), head, kind, args: ArgSlot::new(args) })
    }
}

impl<K, A: ArgSet, O: Output> Drop for TaskCell<K, A, O> {
    /// A cell can be dropped on any thread. That runs user code if the cell still has arguments, or closures among its options.
    fn drop(&mut self) {
        if user_code::is_node_reader() {
            let results = std::mem::replace(&mut self.out, O::new(self.head.id, None));
            let args = std::mem::replace(&mut self.args, ArgSlot::new(None));
            let options = self.head.options.take();
            user_code::drop_elsewhere(Box::new((args, options, results)));
        } else if !self.args.is_empty() || self.head.options.is_some() {
            args::AnyArgs::clear(&self.args);
            panics::contain_drop(self.head.options.take());
        }
    }
}

/// The methods of [`Task`] that are the same for functions and methods.
macro_rules! common_task_methods {
    () => {
        fn head(&self) -> &TaskHead {
            &self.head
        }

        fn fail(&self, error: TaskError) {
            <dyn AnyCell>::abort(self, error);
        }

        fn fail_results(&self, error: TaskError) {
            <dyn AnyCell>::store_error(self, error);
        }

        fn release_args(&self) {
            self.args.clear();
        }

        fn each_dependency(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
            <dyn AnyArgs>::each_unlocked(&self.args, visit);
        }

        fn is_awaited(&self) -> bool {
            self.out.is_awaited()
        }

        fn is_paused(&self) -> bool {
            self.out.is_paused()
        }

        fn stream(&self) -> Option<&dyn RemoteStream> {
            self.out.stream()
        }
    };
}
pub(crate) use common_task_methods;

impl<K, A: ArgSet, T: Data> Object for TaskCell<K, A, Single<T>>
where
    Self: Task,
{
    fn id(&self) -> ObjectId {
        ObjectId::of_return(self.head.id, 0)
    }

    fn is_ready(&self) -> bool {
        self.out.0.outcome().is_some()
    }

    fn error(&self) -> Option<TaskError> {
        self.out.0.error()
    }

    fn peek_error(&self) -> Option<TaskError> {
        self.out.0.peek_error()
    }

    fn register(&self, waiter: Waiter) -> Option<WaiterKey> {
        self.head.mark_watched();
        self.out.0.register(waiter)
    }

    fn unregister(&self, key: WaiterKey) {
        self.out.0.unregister(key);
    }

    fn producer(self: Arc<Self>) -> Option<Arc<dyn Task>> {
        Some(self)
    }

    fn encoded(&self) -> Option<Result<WireForm, TaskError>> {
        encoded(&self.out.0)
    }

    fn remote(&self) -> Option<Arc<RemoteObject>> {
        remote(&self.out.0)
    }

    fn typed_ref(self: Arc<Self>) -> Option<Arc<dyn Any + Send + Sync>> {
        Some(Arc::new(ObjectRef::<T>::of(self)))
    }
}

impl<K, A: ArgSet, T: Data> TypedObject<T> for TaskCell<K, A, Single<T>>
where
    Self: Task,
{
    fn slot(&self) -> &ResultSlot<T> {
        &self.out.0
    }
}
