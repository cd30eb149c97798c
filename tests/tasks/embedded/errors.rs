//! Tests of errors at their callers: their type, their text after several tasks, and their kind.

use std::{fmt, sync::Arc};

use actinic::{prelude::*, TaskErrorKind};

use super::{
    kit::{failure, test, Gate, PATIENCE},
    pass, runtime,
};

/// It has no serde data, so its value exists in this process only.
#[derive(Debug)]
enum Trade {
    TooLarge { by: u32, log: Arc<str> },
    Busy,
}

impl fmt::Display for Trade {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge { by, log } => write!(f, "{by} too much: {log}"),
            Self::Busy => f.write_str("busy"),
        }
    }
}

impl std::error::Error for Trade {}

#[remote]
fn buy(amount: u32, tries: Gate) -> Result<u32, Trade> {
    tries.arrive();
    match amount {
        1 if tries.arrived() < 3 => Err(Trade::Busy),
        2.. => Err(Trade::TooLarge { by: amount - 1, log: "the limit is 1".into() }),
        _ => Ok(amount),
    }
}

#[remote]
fn buy_for_another(amount: u32) -> Result<u32, TaskError> {
    buy.remote(amount, Gate::new()).get()
}

#[remote]
fn main_program(amount: u32) -> actinic::Result<u32> {
    Ok(buy_for_another.remote(amount).get()?)
}

// Guarantee: `TaskError::downcast_ref` returns the original error value. Between processes, the type must implement `Serialize` and
// `Deserialize`, and the value must have at most 256 KiB and no references or handles. Otherwise only the text is sent.
// Also tested by `an_error_of_another_process_comes_back_as_its_type`.
#[test]
fn an_error_keeps_its_type() {
    test(|| {
        let rt = runtime(2);
        let error = failure(rt.get(&buy.remote(5, Gate::new())));
        assert!(matches!(error.downcast_ref(), Some(Trade::TooLarge { by: 4, log }) if &**log == "the limit is 1"));
        assert!(error.downcast_ref::<fmt::Error>().is_none());
    });
}

#[test]
fn the_type_of_an_error_decides_about_retries() {
    test(|| {
        let rt = runtime(2);
        let if_busy = |error: &TaskError| matches!(error.downcast_ref(), Some(Trade::Busy));
        assert_eq!(rt.get(&buy.options().retry_exceptions(if_busy).remote(1, Gate::new())).unwrap(), 1);
        let tries = Gate::new();
        failure(rt.get(&buy.options().retry_exceptions(if_busy).remote(5, tries)));
        assert_eq!(tries.arrived(), 1);
    });
}

// Guarantee: If a task returns the error of another task, the error keeps its type and text, and `is_cancelled` and `is_timeout` still
// hold.
// Also tested by `timeouts_and_cancellations_inside_a_task_reach_its_caller`.
#[test]
fn an_error_passed_on_by_tasks_keeps_type_and_text() {
    test(|| {
        let rt = runtime(1);
        let error = failure(rt.get(&main_program.remote(5)));
        assert!(matches!(error.downcast_ref(), Some(Trade::TooLarge { by: 4, .. })), "{error}");
        let text = error.to_string();
        assert_eq!((text.matches("failed on node").count(), text.matches("passed on").count()), (1, 2), "{text}");
        assert!(text.contains("::buy` failed") && text.contains("::main_program`"), "{text}");
    });
}

#[remote]
fn waits(gate: Gate) -> Result<i64, TaskError> {
    let inner = pass.remote(gate);
    gate.wait_for(1);
    failure(inner.get_timeout(Duration::ZERO)).is_timeout().then_some(()).expect("it waits");
    inner.get_timeout(Duration::ZERO)
}

#[remote]
fn cancels(gate: Gate) -> Result<i64, TaskError> {
    let blocked = pass.remote(gate);
    let inner = super::add.remote(&blocked, 1);
    actinic::Runtime::current().expect("a runtime").cancel(&inner);
    inner.get()
}

#[test]
fn timeouts_and_cancellations_inside_a_task_reach_its_caller() {
    test(|| {
        let rt = runtime(4);
        let gate = Gate::new();
        let error = failure(rt.get_timeout(&waits.remote(gate), PATIENCE));
        assert!(error.is_timeout() && !error.is_cancelled(), "{error}");
        assert!(!error.is_safe_to_retry(), "the outer task ran");
        let error = failure(rt.get_timeout(&cancels.remote(gate), PATIENCE));
        assert!(error.is_cancelled() && !error.is_timeout(), "{error}");
        gate.open();
    });
}

#[test]
fn debug_output_of_an_error_is_its_message() {
    let error = TaskError::from(TaskErrorKind::Cancelled { task: "add".to_owned() });
    assert_eq!(format!("{:?}", actinic::Error::from(error)), "task `add` was cancelled");
    let io = std::io::Error::other("the disk is full");
    assert_eq!(format!("{:?}", actinic::Error::from(io)), "an I/O operation failed: the disk is full");
}
