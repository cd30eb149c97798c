//! Durable steps, with a file as the outside world.

use std::path::{Path, PathBuf};

use actinic::{
    entity::Store,
    prelude::*,
    workflow::{Status, StepError, Steps},
};
use futures::executor::block_on;

use crate::{append, both, in_folder, lines, wait_until};

/// Notes a request, and refuses it so many times.
async fn post(log: &Path, what: &str, key: String, refusals: usize) -> Result<String, String> {
    append(log, &format!("{what} {key}"));
    let attempts = lines(log).iter().filter(|line| line.ends_with(&key)).count();
    (attempts > refusals).then(|| what.to_owned()).ok_or("busy".to_owned())
}

#[remote(workflow)]
async fn order(mut steps: Steps, (log, patience, refusals): (PathBuf, Duration, usize)) -> Result<String, StepError> {
    steps.retries(3, Duration::from_millis(1)).run("charge", |key| post(&log, "charge", key, refusals)).await?;
    match steps.signal::<String>("address", patience).await? {
        Some(address) => steps.run("ship", |key| post(&log, &address, key, 0)).await,
        None => steps.run("refund", |key| post(&log, "refund", key, 0)).await,
    }
}

/// Each of its payments kills its process once, after the request.
#[remote(workflow)]
async fn instalments(mut steps: Steps, log: PathBuf) -> Result<(), StepError> {
    for _ in 0..2 {
        let pay = |key| async {
            post(&log, "pay", key, 1).await.inspect_err(|_| crate::processes::signal("-KILL", std::process::id()))
        };
        steps.run("pay", pay).await?;
        steps.sleep("month", Duration::from_millis(10)).await?;
    }
    Ok(())
}

#[remote(workflow)]
async fn endless(mut steps: Steps, hangs: bool) -> Result<(), StepError> {
    steps.retries(2, Duration::ZERO).time_limit(Duration::from_millis(10));
    loop {
        match hangs {
            true => steps.run("hang", |_| std::future::pending::<Result<(), String>>()).await?,
            // A step that is dropped before it begins counts, too, and needs no write.
            false => futures::FutureExt::now_or_never(steps.sleep("turn", Duration::ZERO)).unwrap_or(Ok(()))?,
        }
    }
}

/// For each key in a row: the request, and how often it was made.
fn requests(log: &Path) -> Vec<String> {
    lines(log)
        .chunk_by(String::eq)
        .map(|same| format!("{} {}", same[0].split(' ').next().unwrap(), same.len()))
        .collect()
}

both! {
    fn a_run_ships_refunds_or_fails(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let log = |id: &str| folder.path().join(id);
        rt.get(order("ships").signal("address", 5)).unwrap();
        rt.get(order("ships").signal("address", "harbour".to_owned())).unwrap();
        for (id, patience, refusals) in [("ships", Duration::MAX, 2), ("refunds", Duration::from_millis(20), 0), ("fails", Duration::MAX, 3)] {
            rt.get([(); 2].map(|()| order(id).start((log(id), patience, refusals)))).unwrap();
        }
        assert_eq!(["ships", "refunds"].map(|id| block_on(order(id).result()).unwrap()), ["harbour", "refund"]);
        assert!(block_on(order("fails").result()).unwrap_err().to_string().contains("step `charge`: busy"));
        assert_eq!(["ships", "refunds", "fails"].map(|id| requests(&log(id)).join(", ")), ["charge 3, harbour 1", "charge 1, refund 1", "charge 3"]);
        rt.get([order("fails").signal("address", "home".to_owned()), order("fails").retry()]).unwrap();
        assert_eq!(block_on(order("fails").result()).unwrap(), "home");
        let store = Store::of(&rt).unwrap();
        rt.get(["ships", "refunds", "fails"].map(|id| order(id).delete())).unwrap();
        wait_until("nothing is left", || store.entities(None).count() + store.reminders().count() == 0);
        order("fails").start((log("fails"), Duration::ZERO, 0));
        block_on(order("fails").result()).unwrap();
        assert_eq!(requests(&log("fails")), ["charge 4", "home 1", "charge 1", "refund 1"]);
    }
}

#[test]
fn a_run_waits_through_a_drain_and_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let rt = in_folder(folder.path());
    let log = folder.path().join("log");
    order("a").start((log.clone(), Duration::MAX, 0));
    wait_until("it waits", || {
        block_on(order("a").status()) == Ok(Status::Running { step: "address".to_owned(), error: None })
    });
    assert!(rt.drain(crate::processes::PATIENCE));
    let _rt = in_folder(folder.path());
    order("a").signal("address", "harbour".to_owned());
    assert_eq!(block_on(order("a").result()).unwrap(), "harbour");
    assert_eq!(requests(&log), ["charge 1", "harbour 1"]);
}

#[test]
fn a_step_keeps_its_key_when_its_process_is_killed() {
    let cluster = actinic::cluster::Cluster::local(1).unwrap();
    let log = tempfile::NamedTempFile::new().unwrap();
    let _rt = crate::on_cluster(&cluster);
    instalments("a").start(log.path().to_owned());
    block_on(instalments("a").result()).unwrap();
    assert_eq!(requests(log.path()), ["pay 2"; 2]);
}

#[test]
fn steps_are_limited_in_time_and_number() {
    let _rt = crate::embedded();
    for (hangs, expected) in [(true, "not ended within 10ms"), (false, "at most 100000 steps")] {
        endless(expected).start(hangs);
        assert!(block_on(endless(expected).result()).unwrap_err().to_string().contains(expected));
    }
}

#[test]
fn a_renamed_step_does_not_run_twice() {
    use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
    static BUILD: AtomicU8 = AtomicU8::new(1);

    #[remote(workflow)]
    async fn changing(mut steps: Steps, log: PathBuf) -> Result<Option<()>, StepError> {
        let is_old = BUILD.load(SeqCst) == 1 || (BUILD.load(SeqCst) == 3 && steps.has_run("charge"));
        steps.run(if is_old { "charge" } else { "pay" }, |key| post(&log, "charge", key, 0)).await?;
        steps.signal("go", Duration::MAX).await
    }

    let rt = crate::embedded();
    let log = tempfile::NamedTempFile::new().unwrap();
    changing("a").start(log.path().to_owned());
    wait_until(
        "it waits",
        || matches!(block_on(changing("a").status()), Ok(Status::Running { step, .. }) if step == "go"),
    );
    BUILD.store(2, SeqCst);
    changing("a").signal("go", ());
    let store = Store::of(&rt).unwrap();
    wait_until("it stops", || {
        store.messages().filter_map(|message| message.unwrap().error).any(|error| error.contains("run charge 1"))
    });
    BUILD.store(3, SeqCst);
    assert_eq!(block_on(changing("a").result()), Ok(Some(())));
    assert_eq!(requests(log.path()), ["charge 1"]);
}

// Guarantee: A step that is added to a workflow runs in its open runs, and a renamed one does not run again. A dropped signal is
// logged.
// Also tested by `a_renamed_step_does_not_run_twice`, `a_signal_that_no_run_takes_is_logged`.
#[test]
fn open_runs_make_up_for_added_steps() {
    use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
    static IS_NEW: AtomicBool = AtomicBool::new(false);

    #[derive(Clone, serde::Serialize, serde::Deserialize)]
    enum Verdict {
        Refused(String),
        Passed { score: u32, is_known: bool },
    }

    /// The stored steps come only after one of the outcomes.
    async fn screen(steps: &mut Steps, log: &Path, is_fraud: bool) -> Result<bool, StepError> {
        let verdict = || {
            if is_fraud {
                Verdict::Refused("stolen".to_owned())
            } else {
                Verdict::Passed { score: 0, is_known: true }
            }
        };
        let verdict = steps.run("screen", |key| async { post(log, "screen", key, 1).await.map(|_| verdict()) }).await?;
        steps.sleep("cool", Duration::ZERO).await?;
        Ok(matches!(verdict, Verdict::Passed { score: 0, is_known: true }))
    }

    #[remote(workflow)]
    async fn growing(mut steps: Steps, (log, is_fraud): (PathBuf, bool)) -> Result<String, StepError> {
        let is_new = IS_NEW.load(SeqCst);
        if is_new && !screen(&mut steps, &log, is_fraud).await? {
            return steps.run("refuse", |key| post(&log, "refuse", key, 0)).await;
        }
        steps.run("charge", |key| post(&log, "charge", key, 0)).await?;
        if is_new {
            let id = steps.run("mail", |key| post(&log, "mail", key, 0)).await?;
            assert!(!id.is_empty());
        }
        steps.run("pack", |key| post(&log, "pack", key, 0)).await?;
        steps.signal::<()>("go", Duration::MAX).await?;
        steps.run("ship", |key| post(&log, "ship", key, 0)).await
    }

    let _rt = crate::embedded();
    let folder = tempfile::tempdir().unwrap();
    let log = |id: &str| folder.path().join(id);
    for id in ["good", "fraud"] {
        growing(id).start((log(id), id == "fraud"));
        wait_until("it waits", || {
            block_on(growing(id).status()) == Ok(Status::Running { step: "go".to_owned(), error: None })
        });
    }
    IS_NEW.store(true, SeqCst);
    for (id, expected) in [("good", "screen 2, mail 1, ship 1"), ("fraud", "screen 2, refuse 1")] {
        growing(id).signal("go", ());
        if id == "fraud" {
            let is_stopped =
                |status| matches!(status, Ok(Status::Stopped { reason, .. }) if reason.contains("reaches `refuse`"));
            wait_until("it stops, since it has charged", || is_stopped(block_on(growing(id).status())));
            for step in ["charge", "pack"] {
                growing(id).allow_change(step).get().unwrap();
            }
        }
        wait_until("it ends", || matches!(block_on(growing(id).status()), Ok(Status::Done(_))));
        assert_eq!(requests(&log(id)).join(", "), format!("charge 1, pack 1, {expected}"));
    }
}

#[test]
fn a_signal_that_no_run_takes_is_logged() {
    const LOG: &str = "ACTINIC_TEST_LATE_SIGNAL";
    if let Ok(log) = std::env::var(LOG) {
        let rt = crate::embedded();
        let run = order("a");
        rt.get([run.signal("early", ()), run.start((log.into(), Duration::ZERO, 0))]).unwrap();
        block_on(run.result()).unwrap();
        return assert!(rt.drain(crate::processes::PATIENCE));
    }
    let mut program = std::process::Command::new(std::env::current_exe().unwrap());
    let log = tempfile::NamedTempFile::new().unwrap();
    program.args(["--exact", "workflows::a_signal_that_no_run_takes_is_logged", "--nocapture"]);
    let printed = String::from_utf8(program.env(LOG, log.path()).output().unwrap().stderr).unwrap();
    assert!(printed.contains(r#"("order", "a") has ended, so its signal `early` is dropped"#), "{printed}");
}
