//! Workflows of three steps that only add numbers, compared with DBOS. Each workflow is measured from its start to its stored result.

use std::{cell::Cell, convert::Infallible, io, path::Path, process::Stdio};

use actinic::{
    prelude::*,
    workflow::{Status, StepError, Steps},
};
use actinic_bench_harness::peers::python;
use futures::{
    future::{ready, Ready},
    stream, StreamExt, TryStreamExt,
};

use super::{best_setting, check, in_turns, Database, IN_FLIGHT, TRIAL_DIVISOR};
use crate::{compare, record, record_rates, Outcome, Scale};

/// The total numbers of DBOS threads to try, over all processes. Each thread has a connection, and PostgreSQL allows 100 by default.
const DBOS_THREADS: [usize; 4] = [4, 8, 24, 64];
const DBOS_PROCESSES_MAX: usize = 8;
const DBOS_WORKFLOWS: u64 = 1_000;

/// A step that adds two numbers.
fn add(number: u64, more: u64) -> impl Fn(String) -> Ready<Result<u64, Infallible>> {
    move |_key| ready(Ok(number + more))
}

#[remote(workflow)]
async fn three_steps(mut steps: Steps, number: u64) -> Result<u64, StepError> {
    let number = steps.run("first", add(number, 1)).await?;
    let number = steps.run("second", add(number, 2)).await?;
    steps.run("third", add(number, 3)).await
}

/// Measures the rate of DBOS. DBOS gets a process for each core, since the threads of a process share one Python interpreter.
fn dbos(database: &Database, peers: &Path, count: u64, threads: usize) -> Outcome<f64> {
    let cores = std::thread::available_parallelism()?.get();
    let processes = cores.min(DBOS_PROCESSES_MAX).min(threads);
    let threads_per_process = threads / processes;
    let schema = &database.name;
    let mut command = python(peers);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("peers/dbos_workflows.py")).arg(schema);
    command.arg(count.to_string()).arg(threads_per_process.to_string()).arg(processes.to_string());
    // The environment is cleared, since some variables would connect DBOS to its cloud.
    let output = command.env_clear().env("POSTGRES_URL", &database.url).stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("DBOS has failed: {}", output.status).into());
    }
    let workflows = format!("SELECT count(*) FROM {schema}.workflow_status");
    let stored = database.number(&workflows)?;
    let succeeded = database.number(&format!("{workflows} WHERE status = 'SUCCESS'"))?;
    // This checks two things: every stored workflow has succeeded, and at least `count` are stored.
    check("the successful workflows of DBOS", succeeded, stored.max(count))?;
    let steps = database.number(&format!("SELECT count(*) FROM {schema}.operation_outputs"))?;
    check("the steps of DBOS", steps, 3 * stored)?;
    let printed = String::from_utf8(output.stdout)?;
    Ok(printed.trim().parse()?)
}

/// Runs the workflow with this number, and checks its result.
async fn run_one(number: u64) -> io::Result<()> {
    let run = three_steps(number.to_string());
    run.start(number).await.map_err(io::Error::other)?;
    let result = run.result().await.map_err(io::Error::other)?;
    if result != number + 6 {
        return Err(io::Error::other("a workflow has a wrong result"));
    }
    Ok(())
}

/// Whether the workflow with this number has ended with the right result.
async fn is_stored(number: u64) -> Outcome<bool> {
    let status = three_steps(number.to_string()).status().await?;
    Ok(status == Status::Done(number + 6))
}

pub(super) fn run(database: &Database, scale: Scale) -> Outcome {
    let runs = Cell::new(0);
    let measure = |count| {
        let first = runs.get();
        runs.set(first + count);
        database.rate(count, |number| run_one(first + number))
    };
    // Each turn has its own runtime, since a runtime that stayed alive would passivate its runs while DBOS is measured.
    let with_actinic = || {
        let _rt = database.runtime()?;
        // The first batch is a warm-up.
        measure(scale.of(1_000))?;
        measure(scale.of(10_000))
    };
    let (rate, peer) = match std::env::var_os("DBOS_FOLDER") {
        None => {
            let [rate] = in_turns(scale, [&with_actinic])?;
            (rate, None)
        }
        Some(peers) => {
            let with_dbos = |count, threads| dbos(database, peers.as_ref(), scale.of(count), threads);
            let threads = best_setting(&DBOS_THREADS, |threads| with_dbos(DBOS_WORKFLOWS / TRIAL_DIVISOR, threads))?;
            let [rate, peer_rate] = in_turns(scale, [&with_actinic, &|| with_dbos(DBOS_WORKFLOWS, threads)])?;
            (rate, Some((threads, peer_rate)))
        }
    };

    // A new runtime sees only the stored state.
    let _rt = database.runtime()?;
    let checks = stream::iter(0..runs.get()).map(is_stored).buffer_unordered(IN_FLIGHT);
    let verdicts: Vec<bool> = database.tokio.block_on(checks.try_collect())?;
    let stored = verdicts.into_iter().filter(|verdict| *verdict).count();
    check("the stored results", stored as u64, runs.get())?;

    let row = format!("workflows of three steps, {IN_FLIGHT} at a time");
    let Some((threads, peer_rate)) = peer else {
        println!("{row:<52} {rate:>10.0}/s   `make postgres` adds DBOS");
        return record(&row, rate, "1/s");
    };
    compare(&row, rate, &format!("DBOS for Python with {threads} threads"), peer_rate);
    record_rates(&row, rate, peer_rate)
}
