//! Tasks within steps and durable calls belong to their attempt.

use std::path::{Path, PathBuf};

use actinic::{
    cluster::Cluster,
    entity::Store,
    prelude::*,
    workflow::{Status, StepError, Steps},
};
use futures::{executor::block_on, future::select, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};

use crate::{
    append, both_with_sql, lines,
    modes::both,
    processes::{connect, signal},
    wait_until,
};

const DAY: Duration = Duration::from_secs(86_400);

#[remote]
fn parse(log: PathBuf) {
    append(&log, "begun");
    wait_until("it is cancelled", actinic::is_cancelled);
}

/// A force can end the worker of a task, so only the state API can tell that the task has ended.
fn wait_for_end_of_tasks(rt: &Runtime) {
    use actinic::state::{FunctionRow, StateQuery};
    wait_until("its tasks are cancelled", || {
        let rows = rt.state().list::<FunctionRow>(&StateQuery::new().filter("name~parse")).unwrap().rows;
        !rows.is_empty()
            && rows.iter().all(|row| row.cancelled > 0 && row.waiting + row.queued + row.running + row.failed == 0)
    });
}

fn wait_for_start(log: &Path) {
    wait_until("its task runs", || !lines(log).is_empty());
}

#[remote(workflow)]
async fn ingest(mut steps: Steps, (log, limit): (PathBuf, Duration)) -> Result<(), StepError> {
    steps.retries(3, Duration::from_millis(1)).time_limit(limit);
    steps.run("parse", |_| parse.remote(log)).await
}

#[remote(workflow)]
async fn ingest_pages(mut steps: Steps, log: PathBuf) -> Result<Vec<()>, StepError> {
    steps.retries(1, Duration::ZERO).time_limit(Duration::from_millis(300));
    steps.run("parse", |_| TryStreamExt::try_collect(parse.map(std::iter::repeat(log)))).await
}

#[remote(workflow)]
async fn ingest_until_told(steps: Steps, log: PathBuf) -> Result<(), StepError> {
    let parsed = Box::pin(steps.run("parse", |_| parse.remote(log)));
    drop(select(parsed, Box::pin(steps.signal::<()>("enough", DAY))).await);
    steps.sleep("rest", DAY).await
}

#[remote]
fn page_length(page: u64) -> Result<u64, String> {
    if page == 500 {
        return Err("torn".to_owned());
    }
    Ok(2 * page)
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Dossier {
    pages: u32,
}

#[remote]
fn count_dossiers() -> actinic::Result<usize> {
    Ok(Store::of(&Runtime::current()?)?.keys::<Dossier>().count())
}

#[remote]
impl Dossier {
    fn new(_key: u32) -> Self {
        Self { pages: 0 }
    }

    #[remote(time_limit = Duration::from_millis(300))]
    async fn read(&mut self, log: PathBuf) -> Result<(), TaskError> {
        parse.remote(log).await
    }

    fn add_page(&mut self) {
        self.pages += 1;
    }

    fn count(&self) -> actinic::Result<usize> {
        count_dossiers.call()
    }
}

both! {
    // Guarantee: The tasks of a step or a durable call end with its time limit, its cancel or its drop.
    fn the_tasks_of_a_step_end_at_its_time_limit(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        ingest("a").start((folder.path().join("log"), Duration::from_millis(300))).get().unwrap();
        assert!(block_on(ingest("a").result()).unwrap_err().to_string().contains("has not ended within"));
        wait_for_end_of_tasks(&rt);
    }

    fn the_tasks_of_a_step_end_with_the_cancel_of_its_run(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        ingest("a").start((log.clone(), DAY)).get().unwrap();
        wait_for_start(&log);
        ingest("a").cancel().get().unwrap();
        wait_until("the run ends", || block_on(ingest("a").status()) == Ok(Status::Cancelled));
        wait_for_end_of_tasks(&rt);
        assert_eq!(lines(&log).len(), 1);
    }

    fn the_tasks_of_a_dropped_step_end(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        ingest_until_told("a").start(log.clone()).get().unwrap();
        wait_for_start(&log);
        ingest_until_told("a").signal("enough", ()).get().unwrap();
        wait_for_end_of_tasks(&rt);
    }

    fn the_tasks_of_a_durable_call_end_at_its_time_limit(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let error = Dossier::of(1).read(folder.path().join("log")).get().unwrap_err();
        assert!(matches!(error.kind(), actinic::TaskErrorKind::LimitExceeded { .. }), "{error}");
        wait_for_end_of_tasks(&rt);
    }

    fn an_endless_map_ends_at_the_time_limit_of_its_step(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        ingest_pages("a").start(folder.path().join("log")).get().unwrap();
        assert!(block_on(ingest_pages("a").result()).unwrap_err().to_string().contains("has not ended within"));
    }

    fn a_map_gives_the_same_results_as_a_stream(_rt: Runtime) {
        let streamed: Vec<_> = block_on(StreamExt::collect(page_length.map(0..20_000)));
        let expected = (0..20_000).map(|page| (page != 500).then_some(2 * page));
        assert!(streamed.into_iter().map(Result::ok).eq(expected));

        let (pages, received) = std::sync::mpsc::channel();
        let mut lengths = page_length.map(received).read_in_thread();
        assert!(futures::FutureExt::now_or_never(StreamExt::next(&mut lengths)).is_none());
        pages.send(7_u64).unwrap();
        assert_eq!(block_on(StreamExt::next(&mut lengths)), Some(Ok(14)));
        drop(pages);
        assert_eq!(block_on(StreamExt::next(&mut lengths)), None);
    }
}

// Guarantee: Entities and tasks read the storage of their driver.
#[test]
fn entities_and_tasks_see_the_storage_of_their_driver() {
    both_with_sql(|_rt| {
        Dossier::of(1).add_page().get().unwrap();
        assert_eq!([Dossier::of(1).count().get(), count_dossiers.remote().get()], [Ok(1), Ok(1)]);
    });
}

/// Only one runs at a time, and the first one runs until it is cancelled.
#[remote]
fn parse_alone(folder: PathBuf) {
    let lock = std::fs::File::create(folder.join("lock")).unwrap();
    lock.lock().unwrap();
    append(&folder.join("tasks"), &std::process::id().to_string());
    while lines(&folder.join("tasks")).len() == 1 && !actinic::is_cancelled() {
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[remote(workflow)]
async fn ingest_alone(mut steps: Steps, folder: PathBuf) -> Result<(), StepError> {
    let submit = |_| {
        append(&folder.join("hosts"), &std::process::id().to_string());
        parse_alone.remote(&folder)
    };
    steps.time_limit(DAY).run("parse", submit).await
}

#[test]
fn the_tasks_of_a_step_end_with_its_host() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let _rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let [hosts, tasks] = ["hosts", "tasks"].map(|name| folder.path().join(name));
    ingest_alone("a").start(folder.path().to_owned()).get().unwrap();
    wait_for_start(&tasks);
    assert_ne!(lines(&hosts), lines(&tasks));
    signal("-KILL", lines(&hosts)[0].parse().unwrap());
    wait_until("the task of the next attempt has the lock", || lines(&tasks).len() == 2);
    block_on(ingest_alone("a").result()).unwrap();
}

#[remote]
fn own_process() -> u32 {
    std::process::id()
}

#[test]
fn a_service_submits_to_a_cluster_through_a_second_runtime() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let far = connect(cluster.address());
    let _service = crate::embedded();
    let on_cluster = {
        let _entered = far.enter();
        own_process.remote()
    };
    assert_ne!(block_on(on_cluster).unwrap(), std::process::id());
    assert_eq!(block_on(own_process.remote()), Ok(std::process::id()));
}

const TOKENS: u32 = 3_000;

#[remote(workflow)]
async fn dictate(steps: Steps, (): ()) -> Result<(), StepError> {
    let speak = async |_| {
        let mut beat = tokio::time::interval(Duration::from_millis(1));
        for token in 0..TOKENS {
            beat.tick().await;
            steps.topic().publish(token).await?;
        }
        Ok::<_, TaskError>(())
    };
    steps.run("speak", speak).await
}

#[test]
fn a_step_publishes_a_thousand_items_a_second() {
    let folder = tempfile::tempdir().unwrap();
    let _rt = crate::in_folder(folder.path());
    dictate("a").start(()).get().unwrap();
    let tokens: Vec<_> = block_on(dictate("a").topic::<u32>().replay(0).unwrap().try_collect()).unwrap();
    assert!(tokens.into_iter().eq(0..TOKENS));
}

#[remote(workflow)]
async fn proofread(steps: Steps, log: PathBuf) -> Result<(), StepError> {
    for name in ["read", "mark"] {
        let note = async |_| {
            append(&log, name);
            Ok::<_, String>(())
        };
        steps.run(name, note).await?;
    }
    Ok(())
}

#[cfg(feature = "chaos")]
#[test]
fn a_chaos_rule_knows_a_workflow_by_name() {
    use actinic::chaos::{Chaos, Fault};
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let plan = Chaos::with_seed(1).at_call("proofread*", 2, Fault::Panic);
    let rt = Runtime::builder().storage("control-store").chaos(&plan).init().unwrap();
    proofread("a").start(log.clone()).get().unwrap();
    block_on(proofread("a").result()).unwrap();
    let calls: Vec<_> = plan.injected(&rt).unwrap().into_iter().map(|injection| injection.call).collect();
    assert_eq!(calls, ["proofread.mark"]);
    assert_eq!(lines(&log), ["read", "mark"]);
}
