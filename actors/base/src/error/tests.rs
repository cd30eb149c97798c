//! Tests of errors that pass through tasks and between processes.

use super::*;

fn cancelled() -> TaskError {
    TaskErrorKind::Cancelled { task: "inner".to_owned() }.into()
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
enum Trade {
    #[error("{by} too much")]
    TooLarge { by: u32 },
    #[error("the quote failed: {0}")]
    Quote(#[source] TaskError),
}

inventory::submit! { RegisteredError { codec: || Some(ErrorCodec::of::<Trade>()) } }

fn sent(error: &TaskError) -> TaskError {
    rmp_serde::from_slice(&rmp_serde::to_vec(error).unwrap()).unwrap()
}

#[test]
fn an_error_passed_on_by_tasks_keeps_its_kind_and_text() {
    let mut error = cancelled();
    for task in ["parent", "parent", "main"] {
        error = TaskError::failed(task, "here", Box::new(error));
    }
    for error in [sent(&error), error] {
        assert!(error.is_cancelled() && error.is_exception() && !error.is_timeout());
        let text = "task `inner` was cancelled\n  passed on by task `parent`, 2 times\n  passed on by task `main`";
        assert_eq!(error.to_string(), text);
        assert_eq!(format!("{error:?}"), text);
        assert_eq!(error.origin(), &cancelled());
        assert!(matches!(error.kind(), TaskErrorKind::Failed { task, .. } if task == "main"));
    }
}

#[test]
fn an_error_passed_on_by_many_tasks_has_a_bounded_text() {
    let mut error = cancelled();
    for task in 0..10_000 {
        error = TaskError::failed(&task.to_string(), "here", Box::new(error));
    }
    assert!(error.to_string().len() < 1_000 && error.to_string().contains("9992 more"), "{error}");
}

#[test]
fn an_error_value_keeps_its_type_between_processes() {
    let error = TaskError::failed("buy", "here", Box::new(Trade::TooLarge { by: 7 }));
    let outer = TaskError::failed("main", "here", Box::new(error.clone()));
    for error in [sent(&error), sent(&sent(&outer)), error, outer] {
        assert!(matches!(error.downcast_ref(), Some(Trade::TooLarge { by: 7 })), "{error}");
        assert!(error.downcast_ref::<fmt::Error>().is_none());
    }
}

#[test]
fn a_nested_task_error_decides_is_cancelled_and_prints_once() {
    let error = TaskError::failed("buy", "here", Box::new(Trade::Quote(cancelled())));
    assert_eq!(error.to_string(), "task `buy` failed on node here: the quote failed: task `inner` was cancelled");
    assert!(error.is_cancelled() && sent(&error).is_cancelled());
}

#[test]
fn an_unregistered_error_value_leaves_its_text() {
    let error = sent(&TaskError::failed("buy", "here", Box::new(fmt::Error)));
    assert!(error.downcast_ref::<fmt::Error>().is_none());
    assert_eq!(error.to_string(), format!("task `buy` failed on node here: {}", fmt::Error));
}
