//! A *rehearsal* shows which arguments a closure passes to its tasks, calls and actors. None of them starts.

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

use actinic_actors::{
    data::codec::in_key_order,
    error::{TaskError, TaskErrorKind},
    protocol::WireValue,
    runtime::{
        task::{Object, TaskEncoder},
        WireForm,
    },
};

pub(super) enum Argument {
    Value(WireForm),
    Object(Arc<dyn Object>),
}

thread_local! {
    static IS_ON: Cell<bool> = const { Cell::new(false) };
    /// Each argument, with the name of its function.
    static ARGUMENTS: RefCell<Vec<(&'static str, Argument)>> = const { RefCell::new(Vec::new()) };
}

struct Recorder(&'static str);

impl TaskEncoder for Recorder {
    fn value(&self, value: WireForm) -> Result<WireValue, TaskError> {
        ARGUMENTS.with_borrow_mut(|arguments| arguments.push((self.0, Argument::Value(value))));
        Ok(WireValue::default())
    }

    fn dependency(&self, object: &Arc<dyn Object>) -> Option<Result<WireValue, TaskError>> {
        ARGUMENTS.with_borrow_mut(|arguments| arguments.push((self.0, Argument::Object(object.clone()))));
        Some(Ok(WireValue::default()))
    }
}

/// `submit` must not panic.
pub(super) fn rehearse(submit: &mut dyn FnMut()) -> Vec<(&'static str, Argument)> {
    IS_ON.set(true);
    submit();
    IS_ON.set(false);
    ARGUMENTS.take()
}

#[inline(always)]
pub(crate) fn is_on() -> bool {
    IS_ON.get()
}

/// Records the arguments that `export` passes to its encoder. Returns the error with which the call ends.
#[cold]
pub(crate) fn record(function: &'static str, export: &dyn Fn(&dyn TaskEncoder)) -> TaskError {
    in_key_order(true, || export(&Recorder(function)));
    TaskErrorKind::Cancelled { task: function.to_owned() }.into()
}
