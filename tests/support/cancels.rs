//! Programs about cancelling that must behave the same embedded and on a cluster.

use std::{
    fs,
    path::{Path, PathBuf},
};

use actinic::prelude::*;

use super::wait_until;

const PATIENCE: Duration = Duration::from_secs(60);
const CHILDREN: usize = 3;

/// Writes a file on drop.
struct Guard(PathBuf);

impl Drop for Guard {
    fn drop(&mut self) {
        let _ = fs::write(&self.0, "");
    }
}

#[remote]
async fn never() -> u64 {
    std::future::pending().await
}

#[remote]
fn next(n: u64) -> u64 {
    n + 1
}

#[remote]
async fn guarded(folder: PathBuf, number: usize) -> u64 {
    let _guard = Guard(folder.join(format!("dropped-{number}")));
    fs::write(folder.join(format!("started-{number}")), "").unwrap();
    std::future::pending().await
}

#[remote]
fn waits_for_children(folder: PathBuf) -> Result<u64, TaskError> {
    let children: Vec<_> = (0..CHILDREN).map(|number| guarded.remote(folder.clone(), number)).collect();
    Ok(actinic::get(&children)?.iter().sum())
}

/// Submits a task after its own cancellation, and waits for it.
#[remote]
fn submits_late(folder: PathBuf) -> bool {
    for number in 0..CHILDREN {
        fs::write(folder.join(format!("started-{number}")), "").unwrap();
    }
    wait_until("the task is cancelled", actinic::is_cancelled);
    never.remote().get().unwrap_err().is_cancelled()
}

fn wait_for_files(folder: &Path, prefix: &str) {
    let exists = |number| folder.join(format!("{prefix}-{number}")).exists();
    wait_until(&format!("all children are {prefix}"), || (0..CHILDREN).all(exists));
}

/// Tasks are cancelled while they are on their way to a worker.
pub(crate) fn a_cancel_right_after_the_submission_ends_the_task(rt: &Runtime) {
    for round in 0..20 {
        let short: Vec<_> = (0..10).map(|n| next.remote(n)).collect();
        let endless: Vec<_> = (0..10).map(|_| never.remote()).collect();
        rt.cancel(&endless);
        for task in &endless {
            let error = rt.get_timeout(task, PATIENCE).unwrap_err();
            assert!(error.is_cancelled(), "round {round}: {error}");
        }
        assert_eq!(rt.get(&short).unwrap(), (1..=10).collect::<Vec<_>>());
    }
}

/// The error of the task is the cancellation, and the futures of its children are dropped.
pub(crate) fn a_cancelled_task_that_waits_for_children_ends_with_them(rt: &Runtime) {
    let folder = tempfile::tempdir().unwrap();
    let parent = waits_for_children.remote(folder.path().to_owned());
    wait_for_files(folder.path(), "started");
    assert!(rt.cancel(&parent));
    let error = rt.get_timeout(&parent, PATIENCE).unwrap_err();
    assert!(error.is_cancelled(), "{error}");
    wait_for_files(folder.path(), "dropped");
}

/// A cancelled task leaves no others behind, even if it submits them later.
pub(crate) fn a_task_that_a_cancelled_one_submits_is_cancelled(rt: &Runtime) {
    let folder = tempfile::tempdir().unwrap();
    let parent = submits_late.remote(folder.path().to_owned());
    wait_for_files(folder.path(), "started");
    assert!(rt.interrupt(&parent));
    match rt.get_timeout(&parent, PATIENCE) {
        Ok(was_cancelled) => assert!(was_cancelled),
        Err(error) => assert!(error.is_cancelled(), "{error}"),
    }
}

#[remote]
#[derive(Default)]
struct Desk {
    notes: Vec<String>,
}

#[remote]
impl Desk {
    fn new() -> Self {
        Self::default()
    }

    /// Keeps the actor busy until the test releases it.
    fn hold(&mut self, folder: PathBuf) {
        wait_until("the actor is released", || folder.join("released").exists());
    }

    fn write(&mut self, note: String) {
        self.notes.push(note);
    }

    fn notes(&self) -> Vec<String> {
        self.notes.clone()
    }

    async fn never(&self) {
        std::future::pending().await
    }
}

#[remote]
fn completes_a_call(desk: DeskHandle, folder: PathBuf) -> Result<(), TaskError> {
    let calls = Runtime::current().unwrap().as_completed(&[desk.never()]);
    fs::write(folder.join("started"), "").unwrap();
    calls.into_iter().next().unwrap().get()
}

#[remote]
fn cleans_up_when_cancelled(desk: DeskHandle, folder: PathBuf) -> Vec<String> {
    fs::write(folder.join("started"), "").unwrap();
    wait_until("the task is cancelled", actinic::is_cancelled);
    desk.write("clean".to_owned()).get().unwrap();
    desk.notes().get().unwrap()
}

#[remote]
fn waits_for_a_call(desk: DeskHandle, folder: PathBuf) -> Result<(), TaskError> {
    let call = desk.never();
    fs::write(folder.join("started"), "").unwrap();
    call.get()
}

/// It could not end otherwise.
pub(crate) fn a_cancelled_task_does_not_wait_for_a_call(rt: &Runtime) {
    for round in 0..6 {
        let folder = tempfile::tempdir().unwrap();
        let desk = Desk::remote();
        let task = match round % 2 {
            0 => waits_for_a_call.remote(desk, folder.path().to_owned()),
            _ => completes_a_call.remote(desk, folder.path().to_owned()),
        };
        wait_until("the task has started", || folder.path().join("started").exists());
        assert!(rt.interrupt(&task));
        assert!(rt.get_timeout(&task, PATIENCE).unwrap_err().is_cancelled());
    }
    // What it calls afterwards is not cancelled, however often the task is.
    let folder = tempfile::tempdir().unwrap();
    let task = cleans_up_when_cancelled.remote(Desk::remote(), folder.path().to_owned());
    wait_until("the task has started", || folder.path().join("started").exists());
    wait_until("the task ends", || !rt.interrupt(&task));
    assert_eq!(rt.get_timeout(&task, PATIENCE).unwrap(), ["clean"]);
}

#[remote]
fn writes_before_and_after_its_cancel(desk: DeskHandle, folder: PathBuf) {
    drop(desk.write("before".to_owned()));
    fs::write(folder.join("started"), "").unwrap();
    wait_until("the task is cancelled", actinic::is_cancelled);
    drop(desk.write("after".to_owned()));
}

/// Otherwise the state of an actor would depend on how far the task had come.
pub(crate) fn the_calls_of_a_cancelled_task_run(rt: &Runtime) {
    let folder = tempfile::tempdir().unwrap();
    let desk = Desk::remote();
    let path = folder.path().to_owned();
    drop(desk.hold(path.clone()));
    let task = writes_before_and_after_its_cancel.remote(desk.clone(), path.clone());
    wait_until("the task has started", || path.join("started").exists());
    assert!(rt.cancel(&task));
    let _ = rt.get_timeout(&task, PATIENCE);
    fs::write(path.join("released"), "").unwrap();
    wait_until("both calls have run", || rt.get(&desk.notes()).unwrap() == ["before", "after"]);
}
