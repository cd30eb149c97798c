//! `rt.state()`, embedded and on a cluster.

use std::collections::BTreeSet;

use actinic::{cluster::Cluster, prelude::*, state::*};

use crate::{
    processes::{connect, has_ended, here, holds, let_go, signal, wait_until},
    program::{fails, known, on_both, rows, square, wait_for_counts, HOSTILE},
};

#[test]
fn rows_describe_a_known_program_embedded_and_on_a_cluster() {
    on_both(Runtime::builder(), |rt| {
        let known = known(rt);
        let state = rt.state();
        let count = |filters| rows::<TaskRow>(&state, filters).len();
        assert_eq!(["", "name=square state=finished", "state=queued", "state=running"].map(count), [24, 10, 5, 2]);
        let [waiting] = &rows::<TaskRow>(&state, "state=waiting")[..] else { panic!() };
        assert_eq!((waiting.id, &waiting.inputs[..]), (known.waiting.id().task, &[known.sleeping.id()][..]));
        assert!(waiting.detail.as_ref().unwrap().contains("waits for its argument"), "{waiting:?}");
        assert!(state.explain(&known.waiting.id().to_string()).unwrap()[0].contains("sleeps"));
        assert_eq!(count("name=square state=finished inputs~:8"), 1, "an edge from a small object");
        let first = StateQuery::new().filter("state=running").sort("duration_us").limit(1);
        let page = state.list::<TaskRow>(&first).unwrap();
        let second = state.list::<TaskRow>(&first.after(page.next.unwrap())).unwrap();
        assert!(second.next.is_none() && second.rows[0].id != page.rows[0].id, "durations stand still between pages");
        assert_eq!(count("state=failed detail~purpose duration_us>=0"), 2);

        let [clerk] = &rows::<ActorRow>(&state, "")[..] else { panic!() };
        assert_eq!(
            (clerk.name.as_deref(), clerk.state, clerk.waiting, clerk.running),
            (Some(HOSTILE), ActorState::Alive, 5, 1)
        );
        assert_eq!((clerk.max_pending_calls, clerk.supervisors.len()), (Some(10), 1));
        assert_eq!(rows::<WorkerRow>(&state, "actors=1")[0].id, clerk.worker.unwrap());

        wait_until("workers have dropped the objects", || rows::<ObjectRow>(&state, "").len() == 2);
        let objects = rows::<ObjectRow>(&state, "reference=owner");
        assert_eq!(objects.iter().map(|object| object.size_bytes >> 20).collect::<Vec<_>>(), [2, 1]);
        assert!(objects[0].made_by.as_ref().unwrap().starts_with("put at tests/state/program.rs:"), "{objects:?}");
        assert!(objects[1].made_by.as_ref().unwrap().ends_with("large"), "{objects:?}");

        let [job] = &rows::<JobRow>(&state, "state=running")[..] else { panic!() };
        assert_eq!((job.pending, job.running, job.finished, job.failed), (6, 2, 14, 2));
        assert!(job.duration_us < 600_000_000, "{job:?}");
        wait_until("the group is recorded", || rows::<PlacementGroupRow>(&state, "state=created").len() == 1);
        let nodes = rows::<NodeRow>(&state, "state=alive");
        assert_eq!(nodes.iter().map(|node| node.resources.of("CPU").units()).sum::<f64>(), 2.0);
        assert_eq!(rows::<EventRow>(&state, "label=node_joined").len(), nodes.len());
        let on_cluster = usize::from(state.mode() == "cluster");
        assert_eq!(rows::<ShardRow>(&state, "role=leader").len(), on_cluster);
        wait_until("the line has arrived", || rows::<LogRow>(&state, "name=reports text~line").len() == on_cluster);
    });
}

#[test]
fn tasks_and_actors_are_ended_by_the_beginning_of_their_id() {
    on_both(Runtime::builder(), |rt| {
        let known = known(rt);
        let state = rt.state();
        let task = known.sleeping.id().task.to_string();
        state.cancel_task(&task[..8]).unwrap();
        assert!(known.sleeping.get().unwrap_err().is_cancelled() && known.waiting.get().is_err());
        state.kill_actor(&rows::<ActorRow>(&state, "")[0].id.to_string()[..8]).unwrap();
        assert!(known.stalled.get().is_err() && known.clerk.ping(false).get().is_err());
        wait_for_counts(&state, [0, 0, 0, 14, 9, 2]);
        assert!(matches!(state.cancel_task(&task), Err(StateError::NotFound(_))));
        assert!(matches!(state.cancel_task(""), Err(StateError::Refused(_))));
    });
}

#[remote]
fn refuses_fifties(n: u64) -> Result<u64, String> {
    (n % 100 != 50).then_some(n).ok_or_else(|| format!("{n} is refused"))
}

#[test]
fn each_failed_input_of_a_map_is_listed_and_counted_once() {
    on_both(Runtime::builder(), |rt| {
        assert_eq!(refuses_fifties.map(0..10_000_u64).filter(Result::is_err).count(), 100);
        let failed = rows::<TaskRow>(&rt.state(), "state=failed name=refuses_fifties");
        let details: BTreeSet<_> = failed.iter().map(|task| (task.id, task.detail.clone().unwrap())).collect();
        assert!(details.iter().any(|(_, detail)| detail.ends_with("9950 is refused")), "{details:?}");
        assert_eq!((details.len(), rows::<JobRow>(&rt.state(), "state=running")[0].failed), (100, 100));
    });
}

#[test]
fn force_ends_a_task_that_has_ignored_its_cancel() {
    let cluster = Cluster::local(1).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let rt = connect(cluster.address());
    let stuck = holds.remote(folder.path().to_owned());
    let state = rt.state();
    wait_until("it runs", || !here(folder.path()).is_empty());
    let id = stuck.id().task.to_string();
    state.cancel_task(&id).unwrap();
    assert!(stuck.get().unwrap_err().is_cancelled());
    drop(stuck);
    state.force_cancel_task(&id).unwrap();
    wait_until("its worker has ended", || here(folder.path()).into_iter().all(has_ended));
}

#[test]
fn counts_are_exact_and_dropped_events_are_counted() {
    on_both(Runtime::builder().task_events(100), |rt| {
        rt.get((0..20_000).map(|n| square.remote(n)).collect::<Vec<_>>()).unwrap();
        fails.remote().get().unwrap_err();
        let state = rt.state();
        wait_for_counts(&state, [0, 0, 0, 20_000, 1, 0]);
        let mut query = StateQuery::new().limit(30);
        let mut ids = BTreeSet::new();
        let last = loop {
            let page = state.list::<TaskRow>(&query).unwrap();
            assert!(page.rows.iter().all(|task| ids.insert(task.id)));
            let Some(next) = page.next.clone() else { break page };
            query = query.after(next);
        };
        assert_eq!((ids.len() as u64, last.total + last.dropped), (last.total, 20_001));
        assert!(last.dropped > 10_000);
        assert_eq!(rows::<TaskRow>(&state, "state=failed").len(), 1, "failures have a budget of their own");
    });
}

#[test]
fn a_lost_attempt_and_its_worker_are_listed() {
    let cluster = Cluster::local(1).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let rt = connect(cluster.address());
    let task = holds.remote(folder.path().to_owned());
    let state = rt.state();
    wait_until("it runs", || here(folder.path()).len() == 1);
    let pid = here(folder.path()).pop_first().unwrap();
    wait_until("`ps` shows the function", || {
        std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap() == "ac:holds\n"
    });
    signal("-STOP", pid);
    let silent = state.list::<WorkerRow>(&StateQuery::new().filter("state=unresponsive")).unwrap();
    assert!(silent.rows.iter().any(|worker| worker.pid == pid) && silent.warnings[0].contains("has not answered"));
    assert!(state.snapshot().unwrap().stuck_jobs()[0].contains("does not answer"));
    signal("-KILL", pid);
    let_go(folder.path());
    task.get().unwrap();
    wait_for_counts(&state, [0, 0, 0, 1, 0, 0]);
    assert_eq!(
        ["attempt=0 state=failed is_retried=true detail~SIGKILL", "attempt=1 state=finished"]
            .map(|one| rows::<TaskRow>(&state, one).len()),
        [1, 1]
    );
    assert_eq!(rows::<EventRow>(&state, "label=worker_died").len(), 1);
}

#[test]
fn the_history_of_an_ended_cluster_or_runtime_can_be_read() {
    for is_cluster in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let cluster = is_cluster.then(|| Cluster::builder().history_folder(folder.path()).start(&[&[], &[]]).unwrap());
        let rt = match &cluster {
            Some(cluster) => connect(cluster.address()),
            None => Runtime::builder().history_folder(folder.path()).init().unwrap(),
        };
        rt.get((0..50).map(|n| square.remote(n)).collect::<Vec<_>>()).unwrap();
        wait_until("all are counted", || rt.stats().tasks_finished == 50);
        let live = rt.state();
        let _unfinished = square.remote(crate::program::sleeps.remote());
        rt.shutdown();
        drop(cluster);
        assert!(matches!(live.snapshot(), Err(StateError::Ended(_))));
        let state = State::open(folder.path()).unwrap();
        assert_eq!(rows::<TaskRow>(&state, "state=finished").len(), 50);
        let job = &rows::<JobRow>(&state, "state=finished")[0];
        assert_eq!((job.finished, job.failed, job.cancelled), (50, 0, 2));
        let trace: serde_json::Value =
            serde_json::from_str(&state.timeline(&StateQuery::new().filter("state=finished")).unwrap()).unwrap();
        assert_eq!(trace["traceEvents"].as_array().unwrap().iter().filter(|event| event["ph"] == "X").count(), 50);
    }
}

#[test]
fn the_state_continues_after_the_loss_of_the_head() {
    let mut cluster = Cluster::builder().gcs_replicas(3).start(&[&[], &[], &[]]).unwrap();
    let state = State::connect(cluster.address()).unwrap();
    wait_until("all is well", || {
        state.snapshot().unwrap().faults().is_empty() && rows::<ShardRow>(&state, "lag=0").len() == 3
    });
    cluster.nodes()[0].kill().unwrap();
    wait_until("the head is dead", || rows::<NodeRow>(&state, "is_head=true state=dead").len() == 1);
    wait_until("another node leads", || rows::<ShardRow>(&state, "role=leader").len() == 1);
    assert_eq!(rows::<EventRow>(&state, "severity=error").len(), 1);
    assert!(state.snapshot().unwrap().faults()[0].contains("is lost"));
}

#[test]
fn the_stop_of_an_actor_is_no_failed_task() {
    #[remote]
    struct Quiet;

    #[remote]
    impl Quiet {
        fn new() -> Self {
            Self
        }

        fn ping(&self) {}
    }

    on_both(Runtime::builder(), |rt| {
        let quiet = Quiet::remote();
        let state = rt.state();
        rt.get((quiet.ping(), quiet.stop())).unwrap();
        // Its row arrives after any row of the stop.
        assert!(quiet.ping().get().is_err());
        wait_until("the refused call is listed", || !rows::<TaskRow>(&state, "state=failed name~ping").is_empty());
        assert_eq!(rows::<TaskRow>(&state, "state=failed").len(), 1);
    });
}
