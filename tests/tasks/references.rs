//! Tests of references within values, and of queues. The results are the same as in one process.

use std::sync::atomic::{AtomicBool, Ordering};

use serde::{ser::SerializeStruct, Deserialize, Serialize, Serializer};

use super::*;

/// Starts a task that runs until the test releases it, and returns a reference to it.
#[remote]
fn starts(folder: PathBuf) -> Vec<ObjectRef<u32>> {
    vec![holds.remote(folder)]
}

#[remote]
fn until_cancelled(folder: PathBuf) -> bool {
    report_here(&folder);
    wait_until("it is cancelled", actinic::is_cancelled);
    std::fs::write(folder.join("cancelled"), "").unwrap();
    true
}

/// Nested tasks with this depth. Each waits for the next one in another worker.
#[remote]
fn waits_for_its_child(folder: PathBuf, generations: u32) -> bool {
    let child = match generations {
        1 => until_cancelled.options().memory(1 << 20).remote(folder),
        _ => waits_for_its_child.options().memory(1 << 20).remote(folder, generations - 1),
    };
    child.get().unwrap_or_default()
}

// Guarantee on a cluster: A reference inside a value can be polled, explained and cancelled like any other. The first poll takes a
// round trip to the owner.
// Also tested by `a_reference_inside_a_result_can_be_cancelled`.
#[test]
fn a_reference_inside_a_result_can_be_polled_without_a_wait() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let started = rt.get(&starts.remote(folder.path().to_owned())).unwrap();
    wait_until("it runs", || !here(folder.path()).is_empty());
    assert!(!started[0].is_ready() && started[0].try_get().is_none());
    assert_eq!(rt.wait(&started, 1, Duration::ZERO).unwrap().0.len(), 0);
    assert!(rt.explain(&started[0]).contains("holds"), "{}", rt.explain(&started[0]));
    let_go(folder.path());
    wait_until("its value is seen", || started[0].is_ready());
    assert!(here(folder.path()).contains(&started[0].try_get().unwrap().unwrap()));
    // An object that was ready before it arrived is ready at the first poll.
    let ready = rt.get(&boxed.remote(20)).unwrap();
    assert_eq!(ready[0].try_get(), Some(Ok(20)));
    let ready = rt.get(&boxed.remote(30)).unwrap();
    assert_eq!(rt.wait(&ready[..1], 1, Duration::ZERO).unwrap().0.len(), 1);
}

#[test]
fn a_reference_inside_a_result_can_be_cancelled() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let started = rt.get(&starts_cancellable.remote(folder.path().to_owned())).unwrap();
    wait_until("it runs", || !here(folder.path()).is_empty());
    assert!(rt.cancel(&started[0]));
    wait_until("it is cancelled", || folder.path().join("cancelled").exists());
    wait_until("it ends", || started[0].is_ready());
    assert!(!rt.cancel(&started[0]), "it has ended");
}

#[remote]
fn starts_cancellable(folder: PathBuf) -> Vec<ObjectRef<bool>> {
    vec![until_cancelled.remote(folder)]
}

#[test]
fn a_cancel_reaches_children_in_other_workers() {
    let cluster = Cluster::with_resources(&[&[("CPU", 4.0), ("memory", 1e9)]]).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let parent = waits_for_its_child.remote(folder.path().to_owned(), 2);
    wait_until("the youngest runs", || !here(folder.path()).is_empty());
    assert!(rt.cancel(&parent));
    wait_until("the youngest is cancelled", || folder.path().join("cancelled").exists());
    let _ = rt.get_timeout(&parent, Duration::from_secs(60));
    assert!(parent.is_ready());
}

#[remote]
fn leaves_its_child(folder: PathBuf) -> bool {
    drop(until_cancelled.remote(folder));
    true
}

#[test]
fn a_cancel_of_a_task_that_has_ended_reaches_its_children() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let parent = leaves_its_child.remote(folder.path().to_owned());
    assert!(rt.get_timeout(&parent, Duration::from_secs(60)).unwrap());
    wait_until("the child runs", || !here(folder.path()).is_empty());
    wait_until("the task itself has ended", || !rt.cancel(&parent));
    wait_until("the child is cancelled", || folder.path().join("cancelled").exists());
}

/// Fails at its first attempt, after it has submitted a task. The second attempt waits.
#[remote]
fn leaves_its_child_and_fails(folder: PathBuf, cancelled: PathBuf) -> Result<bool, String> {
    if here(&folder).is_empty() {
        drop(until_cancelled.remote(folder.clone()));
        wait_until("the child runs", || !here(&folder).is_empty());
        return Err("the first attempt fails".to_owned());
    }
    Ok(waits_for_its_child.remote(cancelled, 1).get().unwrap())
}

#[test]
fn a_cancel_reaches_the_children_of_an_earlier_attempt() {
    let cluster = Cluster::with_resources(&[&[("CPU", 4.0), ("memory", 1e9)]]).unwrap();
    let rt = connect(&cluster);
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [first, second] = folders.each_ref().map(|folder| folder.path().to_owned());
    let options = leaves_its_child_and_fails.options().max_retries(1).retry_exceptions(|_| true);
    let parent = options.remote(first.clone(), second.clone());
    wait_until("the second attempt has a child", || !here(&second).is_empty());
    assert!(rt.cancel(&parent));
    wait_until("both children are cancelled", || {
        [&first, &second].iter().all(|folder| folder.join("cancelled").exists())
    });
}

#[test]
fn a_cancel_right_after_the_submission_ends_a_remote_task() {
    let cluster = Cluster::local(2).unwrap();
    crate::cancels::a_cancel_right_after_the_submission_ends_the_task(&connect(&cluster));
}

#[test]
fn a_cancelled_remote_task_that_waits_for_children_ends_with_them() {
    let cluster = Cluster::local(2).unwrap();
    crate::cancels::a_cancelled_task_that_waits_for_children_ends_with_them(&connect(&cluster));
}

#[test]
fn a_task_that_a_cancelled_remote_one_submits_is_cancelled() {
    let cluster = Cluster::local(2).unwrap();
    crate::cancels::a_task_that_a_cancelled_one_submits_is_cancelled(&connect(&cluster));
}

#[test]
fn the_calls_of_a_cancelled_remote_task_run() {
    let cluster = Cluster::local(2).unwrap();
    crate::cancels::the_calls_of_a_cancelled_task_run(&connect(&cluster));
}

#[test]
fn a_cancelled_remote_task_does_not_wait_for_a_call() {
    let cluster = Cluster::local(2).unwrap();
    crate::cancels::a_cancelled_task_does_not_wait_for_a_call(&connect(&cluster));
}

/// Set while a thread of the driver encodes a [`SlowToSend`], and once the test has cancelled its task.
static IS_SENDING: AtomicBool = AtomicBool::new(false);
static IS_CANCELLED: AtomicBool = AtomicBool::new(false);

/// Stays on its way to the worker until the test has cancelled the task.
#[derive(Clone, Deserialize)]
struct SlowToSend {
    /// The process and the thread that submit the task.
    submitter: (u32, String),
}

impl SlowToSend {
    fn here() -> (u32, String) {
        (std::process::id(), format!("{:?}", std::thread::current().id()))
    }
}

impl Serialize for SlowToSend {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let here = Self::here();
        if here.0 == self.submitter.0 && here.1 != self.submitter.1 {
            IS_SENDING.store(true, Ordering::SeqCst);
            wait_until("the task is cancelled", || IS_CANCELLED.load(Ordering::SeqCst));
        }
        let mut fields = serializer.serialize_struct("SlowToSend", 1)?;
        fields.serialize_field("submitter", &self.submitter)?;
        fields.end()
    }
}

#[remote]
async fn never_ends(_arg: SlowToSend) -> u32 {
    std::future::pending().await
}

#[test]
fn a_cancel_reaches_a_task_that_is_being_sent() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    let task = never_ends.remote(SlowToSend { submitter: SlowToSend::here() });
    wait_until("it is being sent", || IS_SENDING.load(Ordering::SeqCst));
    assert!(rt.cancel(&task));
    IS_CANCELLED.store(true, Ordering::SeqCst);
    assert!(rt.get_timeout(&task, Duration::from_secs(60)).unwrap_err().is_cancelled());
}

#[remote]
fn aborts_when_cancelled(folder: PathBuf) -> u32 {
    report_here(&folder);
    wait_until("it is cancelled", actinic::is_cancelled);
    std::process::abort()
}

#[test]
fn a_cancelled_task_with_a_lost_worker_counts_as_cancelled() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let task = aborts_when_cancelled.remote(folder.path().to_owned());
    wait_until("it runs", || !here(folder.path()).is_empty());
    assert!(rt.cancel(&task));
    let error = rt.get_timeout(&task, Duration::from_secs(60)).unwrap_err();
    assert!(error.is_cancelled(), "{error}");
}

#[remote]
fn fills(queue: Queue<String>, count: u32) -> u32 {
    for n in 0..count {
        queue.put(format!("{n}")).unwrap();
    }
    count
}

#[test]
fn a_queue_is_shared_by_a_driver_and_tasks() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(&cluster);
    let queue = Queue::<String>::new(10);
    queue.put("first".to_owned()).unwrap();
    assert_eq!(queue.get().unwrap(), "first");
    let filled = fills.remote(queue.clone(), 50);
    let all: Vec<String> = (0..50).map(|_| queue.get().unwrap()).collect();
    assert_eq!(all, (0..50).map(|n| n.to_string()).collect::<Vec<_>>());
    assert_eq!(rt.get(&filled).unwrap(), 50);
    assert!(queue.is_empty().unwrap());
}

#[remote]
fn puts_and_aborts(queue: Queue<String>) {
    queue.put("kept".to_owned()).unwrap();
    std::process::abort();
}

#[remote]
fn takes_one(queue: Queue<String>, folder: PathBuf) -> String {
    report_here(&folder);
    queue.get().unwrap()
}

#[test]
fn a_queue_loses_no_item_when_its_users_are_killed() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(&cluster);
    let queue = Queue::<String>::new(10);
    let folder = tempfile::tempdir().unwrap();
    // A consumer that is killed while it waits.
    let consumer = takes_one.options().max_retries(0).remote(queue.clone(), folder.path().to_owned());
    wait_until("the consumer runs", || !here(folder.path()).is_empty());
    for worker in &here(folder.path()) {
        crate::processes::signal("-KILL", *worker);
    }
    assert!(rt.get_timeout(&consumer, Duration::from_secs(60)).is_err());
    // A producer that is killed after its item was accepted.
    let producer = puts_and_aborts.options().max_retries(0).remote(queue.clone());
    assert!(rt.get_timeout(&producer, Duration::from_secs(60)).is_err());
    assert_eq!(queue.get_timeout(Duration::from_secs(60)).unwrap(), "kept");
}

#[test]
fn after_a_shutdown_nothing_waits_for_the_cluster() {
    let cluster = Cluster::local(2).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let never = rt.placement_group(vec![ResourceSet::new().with("tpu", 1.0)], PlacementStrategy::Pack).unwrap();
    let placed = never.ready();
    let ticks = super::handles::Ticks::remote();
    let exit = ticks.raw().watch();
    let started = rt.get(&starts.remote(folder.path().to_owned())).unwrap();
    assert_eq!(rt.wait(&started, 1, Duration::ZERO).unwrap().0.len(), 0, "this requests the value");
    rt.shutdown();
    assert!(matches!(placed.try_get(), Some(Err(_))));
    assert!(matches!(exit.try_get(), Some(Err(_))));
    assert!(matches!(started[0].try_get(), Some(Err(_))));
}
