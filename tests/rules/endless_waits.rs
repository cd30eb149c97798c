//! Waits for resources and threads that the waiting tasks themselves keep.

use std::{
    fs,
    path::PathBuf,
    sync::{Barrier, LazyLock},
};

use actinic::{
    prelude::*,
    state::{LogRow, StateQuery},
    TaskErrorKind,
};

use crate::{
    cluster, embedded,
    processes::{hold, let_go, wait_until, PATIENCE},
    result,
};

#[remote(num_gpus = 1)]
fn gpu_child() -> u32 {
    7
}

#[remote(num_gpus = 1)]
fn gpu_parent(timeout: Option<Duration>) -> Result<u32, TaskError> {
    let child = gpu_child.remote();
    timeout.map_or_else(|| child.get(), |timeout| child.get_timeout(timeout))
}

#[remote(num_gpus = 1)]
fn one_of_two_parents() -> Result<u32, TaskError> {
    static BOTH_RUN: LazyLock<Barrier> = LazyLock::new(|| Barrier::new(2));
    BOTH_RUN.wait();
    gpu_child.remote().get()
}

#[remote(num_gpus = 1)]
struct GpuActor;

#[remote]
impl GpuActor {
    fn new() -> Self {
        Self
    }

    fn delegate(&self) -> Result<u32, TaskError> {
        gpu_child.remote().get()
    }
}

#[remote]
fn held(folder: PathBuf) -> u32 {
    hold(&folder)
}

#[remote(num_gpus = 1)]
fn waits_for_other_work(folder: PathBuf) -> Result<u32, TaskError> {
    fs::write(folder.join("has a GPU"), "").unwrap();
    held.remote(folder).get()
}

fn is_deadlock(error: &TaskError) -> bool {
    let text = error.to_string();
    text.contains("a cycle of blocking gets") && text.contains("gpu_child, which needs GPU")
}

// Guarantee: Embedded, a wait for a resource or a thread that only waiting tasks have fails.
// Also tested by `a_wait_for_a_gpu_continues_while_another_holder_can_end`, `a_wait_fails_if_no_thread_is_left_for_its_task`.
#[test]
fn a_wait_for_a_gpu_that_the_waiting_task_keeps_fails() {
    let _rt = embedded().num_cpus(2).num_gpus(1).init().unwrap();
    let error = result(gpu_parent.remote(None)).unwrap_err();
    assert!(is_deadlock(&error), "{error}");
    // A wait with a timeout ends by itself.
    let error = gpu_parent.remote(Some(Duration::from_secs(2))).get().unwrap_err();
    assert!(error.is_timeout(), "{error}");
    let error = result(GpuActor::remote().delegate()).unwrap_err();
    assert!(is_deadlock(&error), "{error}");
}

#[test]
fn one_of_the_tasks_that_keep_all_gpus_fails() {
    let _rt = embedded().num_cpus(2).num_gpus(2).init().unwrap();
    let outcomes = [(); 2].map(|()| one_of_two_parents.remote()).map(result);
    assert!(outcomes.contains(&Ok(7)), "{outcomes:?}");
    assert!(outcomes.iter().any(|outcome| outcome.as_ref().is_err_and(is_deadlock)), "{outcomes:?}");
}

#[test]
fn a_wait_for_a_gpu_continues_while_another_holder_can_end() {
    let rt = embedded().num_cpus(3).num_gpus(2).init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let other = waits_for_other_work.remote(folder.path().to_owned());
    wait_until("it has a GPU", || folder.path().join("has a GPU").exists());
    let parent = gpu_parent.remote(None);
    // Long enough for two searches for deadlocks.
    assert!(rt.get_timeout(&parent, Duration::from_secs(2)).unwrap_err().is_timeout());
    let_go(folder.path());
    assert_eq!((result(parent), result(other).is_ok()), (Ok(7), true));
}

#[test]
fn on_a_cluster_that_wait_warns_and_ends_with_a_new_node() {
    let (mut cluster, rt) = cluster(&[&[("CPU", 2.0), ("GPU", 1.0)]]);
    let parent = gpu_parent.remote(None);
    let is_warning = |line: &LogRow| line.text.contains("A task keeps its GPUs while it waits");
    wait_until("it warns", || rt.state().list::<LogRow>(&StateQuery::new()).unwrap().rows.iter().any(is_warning));
    cluster.add_node(&[("CPU", 1.0), ("GPU", 1.0)]).unwrap();
    assert_eq!(result(parent), Ok(7));
}

/// Returns the error of the wait that has failed.
#[remote]
fn nested(depth: u32) -> Option<TaskErrorKind> {
    let child = nested.remote(depth.checked_sub(1)?);
    child.get_timeout(10 * PATIENCE).unwrap_or_else(|error| Some(error.kind().clone()))
}

#[test]
fn a_wait_fails_if_no_thread_is_left_for_its_task() {
    let _rt = embedded().num_cpus(2).worker_threads_max(8).init().unwrap();
    assert_eq!(result(nested.remote(6)), Ok(None));
    let error = result(nested.remote(12)).unwrap();
    assert!(
        matches!(&error, Some(TaskErrorKind::LimitExceeded { what, limit: 8 }) if what.contains("worker_threads_max")),
        "{error:?}"
    );
}
