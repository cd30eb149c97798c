//! The forms in which `get` and `cancel` take references: one, a list, or a tuple.

use std::{sync::Arc, time::Instant};

use actinic_actors::{
    core_worker::CoreWorker,
    protocol::CancelMode,
    runtime::{blocking, cancel, context, task::Object},
};

#[cfg(doc)]
use super::Runtime;
use crate::{
    data::Data,
    error::{Result, TaskError, TaskErrorKind},
    object_ref::{borrowed, ObjectRef},
};

/// One or several references, for [`Runtime::get`]: an [`ObjectRef`], a vector, slice or array of them, or a tuple of up to six.
/// They can be given by value or borrowed.
pub trait Get {
    /// The type of the values.
    type Value;
    /// Waits for the values.
    ///
    /// # Errors
    /// The error of a reference, as soon as any reference fails.
    fn get_until(self, deadline: Option<Instant>) -> Result<Self::Value, TaskError>;

    /// Visits the object of each reference, or `None` for a reference that already has a value.
    #[doc(hidden)]
    fn each_open(&self, _visit: Visit<'_>) {}
}

type Visit<'a> = &'a mut dyn FnMut(Option<Arc<dyn Object>>);

/// Waits until all references are ready, or one has failed.
///
/// This function also returns `Ok` if only one reference has no value, if there is no runtime, or if the deadline passes. The caller's
/// reads then wait, or report the error.
fn wait_all(refs: &impl Get, deadline: Option<Instant>) -> Result<(), TaskError> {
    let mut open = Vec::new();
    refs.each_open(&mut |object| {
        if let Some(object) = object {
            open.push(object);
        }
    });
    if open.len() < 2 {
        return Ok(());
    }
    let waited = context::with_thread(|thread| blocking::wait_all(thread.engine(), &open, deadline));
    let Ok(Err(error)) = waited else { return Ok(()) };
    let is_own_timeout = deadline.is_some() && matches!(error.kind(), TaskErrorKind::TimedOut { .. });
    if is_own_timeout {
        Ok(())
    } else {
        Err(error)
    }
}

impl<T: Data> Get for &ObjectRef<T> {
    type Value = T;

    fn each_open(&self, visit: Visit<'_>) {
        visit(self.unless_succeeded());
    }

    fn get_until(self, deadline: Option<Instant>) -> Result<T, TaskError> {
        ObjectRef::get_until(self, deadline)
    }
}

/// For closures over iterators of references, such as the closure of `filter`.
impl<T: Data> Get for &&ObjectRef<T> {
    type Value = T;

    fn each_open(&self, visit: Visit<'_>) {
        visit(self.unless_succeeded());
    }

    fn get_until(self, deadline: Option<Instant>) -> Result<T, TaskError> {
        ObjectRef::get_until(self, deadline)
    }
}

impl<T: Data> Get for &[ObjectRef<T>] {
    type Value = Vec<T>;

    fn each_open(&self, visit: Visit<'_>) {
        for object in *self {
            visit(object.unless_succeeded());
        }
    }

    fn get_until(self, deadline: Option<Instant>) -> Result<Vec<T>, TaskError> {
        wait_all(&self, deadline)?;
        ObjectRef::get_all(self, deadline)
    }
}

impl<T: Data> Get for ObjectRef<T> {
    type Value = T;

    fn each_open(&self, visit: Visit<'_>) {
        visit(self.unless_succeeded());
    }

    fn get_until(self, deadline: Option<Instant>) -> Result<T, TaskError> {
        Get::get_until(&self, deadline)
    }
}

macro_rules! get_list {
    ($([$($more_generics:tt)*] $refs:ty;)*) => {
        $(impl<T: Data $($more_generics)*> Get for $refs {
            type Value = Vec<T>;

            fn each_open(&self, visit: Visit<'_>) {
                self.as_slice().each_open(visit);
            }

            fn get_until(self, deadline: Option<Instant>) -> Result<Vec<T>, TaskError> {
                self.as_slice().get_until(deadline)
            }
        })*
    };
}

get_list! {
    [] Vec<ObjectRef<T>>;
    [] &Vec<ObjectRef<T>>;
    [, const N: usize] [ObjectRef<T>; N];
    [, const N: usize] &[ObjectRef<T>; N];
}

macro_rules! get_tuple {
    ($($name:ident $at:tt),+) => {
        impl<$($name: Get),+> Get for ($($name,)+) {
            type Value = ($($name::Value,)+);

            fn each_open(&self, visit: Visit<'_>) {
                $(self.$at.each_open(visit));+;
            }

            fn get_until(self, deadline: Option<Instant>) -> Result<Self::Value, TaskError> {
                wait_all(&self, deadline)?;
                Ok(($(self.$at.get_until(deadline)?,)+))
            }
        }

        impl<$($name: Data),+> Get for &($(ObjectRef<$name>,)+) {
            type Value = ($($name,)+);

            fn each_open(&self, visit: Visit<'_>) {
                $(self.$at.each_open(visit));+;
            }

            fn get_until(self, deadline: Option<Instant>) -> Result<Self::Value, TaskError> {
                wait_all(&self, deadline)?;
                Ok(($(Get::get_until(&self.$at, deadline)?,)+))
            }
        }
    };
}

get_tuple!(A 0, B 1);
get_tuple!(A 0, B 1, C 2);
get_tuple!(A 0, B 1, C 2, D 3);
get_tuple!(A 0, B 1, C 2, D 3, E 4);
get_tuple!(A 0, B 1, C 2, D 3, E 4, F 5);

/// A reference, several references or a stream, for [`Runtime::cancel`].
pub trait Cancel {
    /// Cancels the tasks of the references. Returns whether there was a task to cancel.
    fn cancel(self) -> bool;

    /// Cancels in the given mode, for [`Runtime::force_cancel`] and [`Runtime::interrupt`].
    #[doc(hidden)]
    fn cancel_as(self, _mode: CancelMode) -> bool
    where
        Self: Sized,
    {
        self.cancel()
    }
}

fn cancel_object(object: &Arc<dyn Object>, mode: CancelMode) -> bool {
    if let Some(task) = object.clone().producer() {
        // A result is visible before its task counts as ended.
        let had_result = object.is_ready();
        let is_cancelled = cancel::cancel_as(&task, mode);
        return is_cancelled && !had_result;
    }
    // An object that is one of several results loses its link to the task at the first cancel, so a forced cancel uses the task's id.
    if mode == CancelMode::Force && object.error().is_some() {
        let _ = context::with_thread(|thread| {
            if let Some(core) = CoreWorker::of(thread.engine()) {
                core.submitter.force_at_worker(object.id().task);
            }
        });
    }
    object.cancel_children();
    borrowed::cancel(&**object, mode)
}

impl<T: Data> Cancel for &ObjectRef<T> {
    fn cancel(self) -> bool {
        cancel_object(&self.as_object(), CancelMode::Settle)
    }

    fn cancel_as(self, mode: CancelMode) -> bool {
        cancel_object(&self.as_object(), mode)
    }
}

impl<T: Data> Cancel for &[ObjectRef<T>] {
    fn cancel(self) -> bool {
        self.cancel_as(CancelMode::Settle)
    }

    fn cancel_as(self, mode: CancelMode) -> bool {
        let mut had_task = false;
        for object in self {
            let is_cancelled = Cancel::cancel_as(object, mode);
            had_task |= is_cancelled;
        }
        had_task
    }
}

impl<T: Data> Cancel for &Vec<ObjectRef<T>> {
    fn cancel(self) -> bool {
        self.as_slice().cancel()
    }

    fn cancel_as(self, mode: CancelMode) -> bool {
        self.as_slice().cancel_as(mode)
    }
}

impl<T: Data, const N: usize> Cancel for &[ObjectRef<T>; N] {
    fn cancel(self) -> bool {
        self.as_slice().cancel()
    }

    fn cancel_as(self, mode: CancelMode) -> bool {
        self.as_slice().cancel_as(mode)
    }
}

impl<C: Cancel + Copy> Cancel for &C {
    fn cancel(self) -> bool {
        (*self).cancel()
    }

    fn cancel_as(self, mode: CancelMode) -> bool {
        (*self).cancel_as(mode)
    }
}
