//! A flood of one tenant's tasks does not delay the task of another tenant.

use std::path::{Path, PathBuf};

use actinic::{
    prelude::*,
    workflow::{StepError, Steps},
};
use futures::{executor::block_on, future::try_join_all};

use crate::{append, lines, modes::Modes, wait_until};

const FLOOD: usize = 1_000;

#[remote]
fn work(log: PathBuf, tenant: String) {
    append(&log, &tenant);
    std::thread::sleep(Duration::from_millis(100));
}

/// Asserts that few tasks of the flood have started since the line `submitted`, and before the quiet tenant's task.
fn check_wait(log: &Path, allowed: usize) {
    let lines = lines(log);
    let place = |wanted: &str| lines.iter().position(|line| line == wanted).unwrap();
    let overtakers = place("quiet").saturating_sub(place("submitted") + 1);
    println!("{overtakers} tasks of the flood have started meanwhile");
    assert!(overtakers <= allowed, "{overtakers} tasks of the flood have started meanwhile");
}

// Guarantee: Waiting tasks take turns by their fairness keys, whatever resources they need.
#[test]
fn a_quiet_tenant_waits_for_about_one_task() {
    for cpus in [1, 2] {
        Modes::ONE_NODE.each(Runtime::builder().storage("control-store"), &|rt| {
            let folder = tempfile::tempdir().unwrap();
            let log = folder.path().join("log");
            let submit = |tenant: &str| work.options().num_cpus(cpus).fairness_key(tenant).remote(&log, tenant);
            let flood: Vec<_> = (0..FLOOD).map(|_| submit("flood")).collect();
            wait_until("the flood runs", || lines(&log).len() >= 6);
            let quiet = submit("quiet");
            append(&log, "submitted");
            // A wait without a timeout could run the task on this thread.
            rt.get_timeout(quiet, Duration::from_secs(600)).unwrap();
            check_wait(&log, 4);
            for task in &flood {
                rt.cancel(task);
            }
        });
    }
}

#[remote(workflow)]
async fn batch(mut steps: Steps, (log, tenant, count): (PathBuf, String, usize)) -> Result<(), StepError> {
    let run_all = async |_| {
        let tasks: Vec<_> = (0..count).map(|_| work.remote(&log, &tenant)).collect();
        if count == 1 {
            append(&log, "submitted");
        }
        try_join_all(tasks).await.map(drop)
    };
    steps.time_limit(Duration::from_secs(600)).run("work", run_all).await
}

/// On a cluster, the quiet runs have the host of the flood, or another one.
#[test]
fn the_tasks_of_a_run_inherit_its_key() {
    Modes::TWO_CPUS.each(Runtime::builder().storage("control-store"), &|_rt| {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        batch("flood").fairness_key("flood").start((log.clone(), "flood".to_owned(), FLOOD)).get().unwrap();
        for id in ["a", "b", "c", "d", "e"] {
            wait_until("the flood runs", || lines(&log).len() >= 6);
            batch(id).fairness_key("quiet").start((log.clone(), "quiet".to_owned(), 1)).get().unwrap();
            block_on(batch(id).result()).unwrap();
            // The task of another host also waits for a worker, which may have to start.
            check_wait(&log, FLOOD / 20);
            std::fs::remove_file(&log).unwrap();
        }
        batch("flood").cancel().get().unwrap();
        assert!(block_on(batch("flood").result()).is_err());
    });
}
