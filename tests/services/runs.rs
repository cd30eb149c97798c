//! Runs of workflows beside their steps: status, cancel, delete, panics, children and lists. `tests/simulation` has their faults.

use std::path::PathBuf;

use actinic::{
    entity::Store,
    prelude::*,
    state::{RunRow, StateQuery},
    workflow::{Status, StepError, Steps},
};
use futures::{executor::block_on, future::join_all};

use crate::{
    append,
    attempts::{cents_when_quiet, Pouch},
    lines,
    modes::both,
    wait_until,
};

/// Three parallel steps that wait for the line `go`, and each credit a cent.
#[remote(workflow)]
async fn gated(steps: Steps, log: PathBuf) -> Result<(), StepError> {
    let credit = |_| async {
        append(&log, "began");
        while !lines(&log).contains(&"go".to_owned()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Pouch::of(1).tell().add(1).await
    };
    join_all((0..3).map(|_| steps.run("credit", credit))).await;
    let shipped = steps.run("ship", |_| Pouch::of(2).tell().add(1)).await;
    if shipped.is_err() {
        steps.shielded().run("undo", |_| Pouch::of(1).tell().add(-3)).await?;
    }
    shipped
}

fn start_gated() -> tempfile::NamedTempFile {
    let log = tempfile::NamedTempFile::new().unwrap();
    gated("a").start(log.path().to_owned());
    wait_until("all three run", || lines(log.path()).len() == 3);
    log
}

#[remote(workflow)]
async fn fragile(mut steps: Steps, log: PathBuf) -> Result<(), StepError> {
    let credit = |_| async {
        Pouch::of(1).tell().add(100);
        append(&log, "attempt");
        assert!(lines(&log).len() > 2, "on purpose");
        (lines(&log).len() > 3).then_some(()).ok_or("busy")
    };
    steps.retries(2, Duration::ZERO).run("credit", credit).await
}

/// Each attempt credits the pouch, and loses the answer. Returns the attempted keys of this step and of the next one.
#[remote(workflow)]
async fn unanswered(mut steps: Steps, log: PathBuf) -> Result<[Option<String>; 2], StepError> {
    let credit = |key: String| async {
        append(&log, &key);
        Pouch::of(1).idempotent(key).add(500).await.unwrap();
        Err::<(), _>("connection reset")
    };
    let credited = steps.retries(20, Duration::from_millis(20)).run("credit", credit).await;
    let shipped = steps.run("ship", |_| Pouch::of(2).add(1)).await;
    // The replay after it must see the same errors.
    steps.shielded().sleep("pause", Duration::from_millis(20)).await?;
    Ok([credited.unwrap_err().attempted_key, shipped.unwrap_err().attempted_key])
}

#[remote(workflow)]
async fn keyless(steps: Steps, cents: i64) -> Result<i64, StepError> {
    steps.run("keyed", |key| Pouch::of(1).idempotent(key).add_at(cents, std::time::UNIX_EPOCH)).await?;
    steps.run("keyless", |_| Pouch::of(1).add(cents)).await
}

#[test]
fn a_step_takes_calls_with_and_without_a_key() {
    let _rt = crate::embedded();
    keyless("a").start(5);
    assert_eq!(block_on(keyless("a").result()), Ok(10));
}

/// Its step makes two equal calls and sends a message, and then fails twice.
#[remote(workflow)]
async fn stubborn(steps: Steps, log: PathBuf) -> Result<[i64; 2], StepError> {
    let credit = async |_| {
        let totals = [Pouch::of(1).add(100).await?, Pouch::of(1).add(100).await?];
        Pouch::of(2).tell().add(1);
        Pouch::of(3).send(2, log.clone()).await.map(|_| totals)
    };
    steps.run("credit", credit).await
}

both! {
    fn an_idempotent_step_makes_each_call_once(rt: Runtime) {
        let log = tempfile::NamedTempFile::new().unwrap();
        stubborn("a").start(log.path().to_owned());
        assert_eq!(block_on(stubborn("a").result()), Ok([100, 200]));
        assert_eq!(([1, 2, 3].map(|key| cents_when_quiet(&rt, key)), lines(log.path()).len()), ([200, 101, -100], 3));
    }

    fn a_cancelled_step_tells_whether_it_was_attempted(rt: Runtime) {
        let log = tempfile::NamedTempFile::new().unwrap();
        unanswered("a").start(log.path().to_owned());
        wait_until("it is tried again", || lines(log.path()).len() > 1);
        unanswered("a").cancel();
        assert_eq!(block_on(unanswered("a").result()), Ok([lines(log.path()).pop(), None]));
        assert_eq!(cents_when_quiet(&rt, 1), 500);
    }

    fn a_cancel_waits_for_attempts_and_compensates(rt: Runtime) {
        let log = start_gated();
        assert_eq!(block_on(gated("a").status()), Ok(Status::Running { step: "credit".to_owned(), error: None }));
        let listed = |filter| rt.state().list::<RunRow>(&StateQuery::new().filter(filter)).unwrap().rows.len();
        assert_eq!(["state=RUNNING", "state=DONE"].map(listed), [1, 0]);
        rt.get(gated("a").cancel()).unwrap();
        block_on(gated("a").status()).unwrap();
        append(log.path(), "go");
        assert!(block_on(gated("a").result()).unwrap_err().is_cancelled());
        assert_eq!([1, 2].map(|key| cents_when_quiet(&rt, key)), [0, 0]);
        let run = Store::of(&rt).unwrap().runs().next().unwrap().unwrap();
        let steps: Vec<_> = run.steps.iter().map(|step| (&*step.name, step.status)).collect();
        assert_eq!((run.status, &steps[2..]), ("CANCELLED", &[("credit", "DONE"), ("ship", "CANCELLED"), ("undo", "DONE")][..]));
    }

    fn a_delete_ends_a_run_after_its_attempts(rt: Runtime) {
        let log = start_gated();
        let run = gated("a");
        let (result, _) = block_on(async { futures::join!(run.result(), async { run.status().await.map(|_| run.delete()) }) });
        assert!(result.unwrap_err().to_string().contains("deleted"));
        append(log.path(), "go");
        wait_until("their messages arrive", || cents_when_quiet(&rt, 1) == 3);
        assert_eq!((cents_when_quiet(&rt, 2), Store::of(&rt).unwrap().runs().count()), (0, 0));
        assert!(run.retry().get().unwrap_err().to_string().contains("has not started"));
    }

    fn a_panicking_step_keeps_its_limit_and_sends_nothing(rt: Runtime) {
        let log = tempfile::NamedTempFile::new().unwrap();
        fragile("a").start(log.path().to_owned());
        let store = Store::of(&rt).unwrap();
        wait_until("further passes have run", || store.messages().any(|message| message.unwrap().failures > 2));
        let status = block_on(fragile("a").status()).unwrap();
        assert!(matches!(&status, Status::Stopped { step, reason } if step == "credit" && reason.contains("on purpose")), "{status:?}");
        assert_eq!(lines(log.path()).len(), 2);
        rt.get(fragile("a").retry()).unwrap();
        block_on(fragile("a").result()).unwrap();
        assert_eq!((cents_when_quiet(&rt, 1), lines(log.path()).len()), (100, 4));
    }
}

#[remote(workflow)]
async fn debiting(mut steps: Steps, gate: PathBuf) -> Result<(), StepError> {
    let debit = async |_| {
        Pouch::of(1).add(-500).await.unwrap();
        gate.exists().then_some(()).ok_or("the provider is down")
    };
    steps.retries(2, Duration::ZERO).run("debit", debit).await
}

#[test]
fn the_answers_of_a_step_are_deleted_with_its_end() {
    let folder = tempfile::tempdir().unwrap();
    let outside = tempfile::tempdir().unwrap();
    let gate = outside.path().join("gate");
    // Returns the number of lasting rows after `work`. An answer has two, and a mark.
    let lasting_after = |work: &dyn Fn()| {
        let rt = crate::in_folder(folder.path());
        work();
        cents_when_quiet(&rt, 1);
        assert!(rt.drain(crate::processes::PATIENCE));
        let mut export = Vec::new();
        Store::open_stopped(&crate::folder_url(folder.path()), "default").unwrap().export(&mut export).unwrap();
        String::from_utf8(export).unwrap().matches(r#""key":"05ffffffffffffffff"#).count()
    };
    let run = |id| debiting(id).start(gate.clone()).get().and_then(|()| block_on(debiting(id).result()));
    assert_eq!(lasting_after(&|| assert!(run("deleted").is_err() && run("retried").is_err())), 6);
    std::fs::write(&gate, "").unwrap();
    let end_all = || {
        run("at once").unwrap();
        debiting("deleted").delete().get().unwrap();
        debiting("retried").retry().get().unwrap();
        block_on(debiting("retried").result()).unwrap();
    };
    assert_eq!(lasting_after(&end_all), 0);
}
