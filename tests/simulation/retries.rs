//! What a run remembers for a retry, and the control of runs: retries, reused ids and cancels.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use actinic::{
    prelude::*,
    simulation::{shared, Simulation},
    workflow::{Run, Status, StepError, Steps},
    Data,
};
use futures::join;
use tokio::time::sleep;

use crate::program::{Account, DAY};

/// It refuses until the test mends it.
async fn provider() -> Result<(), String> {
    shared::<AtomicBool>().unwrap().load(Relaxed).then_some(()).ok_or("the provider is down".to_owned())
}

fn mend_provider() {
    shared::<AtomicBool>().unwrap().store(true, Relaxed);
}

async fn status_after<I: Data, T: Data>(sim: &Simulation, time: Duration, run: impl Fn() -> Run<I, T>) -> Status<T> {
    sleep(time).await;
    sim.until_ok(|| async { run().status().await }).await
}

async fn balance(sim: &Simulation) -> i64 {
    sim.until_ok(|| async { Account::of(0_u64).state().await }).await.balance
}

#[remote(workflow)]
async fn debit(mut steps: Steps, has_own_key: bool) -> Result<(), StepError> {
    steps.retries(2, Duration::from_secs(1));
    let steps = if has_own_key { steps } else { steps.idempotent() };
    let attempt = async |key: String| {
        let account = if has_own_key { Account::of(0_u64).idempotent(key) } else { Account::of(0_u64) };
        account.deposit(-500).await.map_err(|error| error.to_string())?;
        provider().await
    };
    steps.run("debit", attempt).await
}

// Guarantee: An idempotent step keeps its answers until it cannot run again.
// Also tested by `the_answers_of_a_step_are_deleted_with_its_end`.
#[actinic::test(seeds = 10)]
async fn a_retry_after_a_year_debits_once(sim: Simulation) {
    for has_own_key in [false, true] {
        sim.until_ok(|| async { debit(has_own_key.to_string()).start(has_own_key).await }).await;
    }
    sleep(365 * DAY).await;
    sim.heal().await;
    // A write with a key deletes the old answers of its partition.
    sim.until_ok(|| async { Account::of(0_u64).idempotent("other").deposit(0).await }).await;
    mend_provider();
    for id in ["false", "true"] {
        sim.until_ok(|| async { debit(id).retry().await }).await;
        assert_eq!(status_after(&sim, DAY, || debit(id)).await, Status::Done(()));
    }
    assert_eq!(balance(&sim).await, -1_000);
}

#[remote(workflow)]
async fn courier(mut steps: Steps, (): ()) -> Result<(), StepError> {
    steps.retries(1, Duration::ZERO).run("call", |_| provider()).await?;
    steps.sleep("drive", DAY).await
}

#[remote(workflow)]
async fn branches(mut steps: Steps, refunds: bool) -> Result<(), StepError> {
    steps.retries(1, Duration::ZERO);
    let later = async {
        steps.sleep("pause", Duration::from_secs(5)).await?;
        steps.run("charge", |_| Account::of(0_u64).tell().deposit(1)).await
    };
    let (first, later, child) = join!(steps.run("first", |_| provider()), later, steps.child(courier("a"), ()));
    if refunds && first.is_err() {
        steps.run("refund", |_| Account::of(0_u64).tell().deposit(-1)).await?;
    }
    first.and(later).and(child)
}

#[actinic::test(seeds = 5)]
async fn a_retry_continues_each_failed_branch_and_child(sim: Simulation) {
    sim.until_ok(|| async { branches("a").start(false).await }).await;
    assert!(matches!(status_after(&sim, DAY, || branches("a")).await, Status::Failed(_)));
    mend_provider();
    sim.until_ok(|| async { branches("a").retry().await }).await;
    assert_eq!((status_after(&sim, 2 * DAY, || branches("a")).await, balance(&sim).await), (Status::Done(()), 1));
}

#[actinic::test(seeds = 1)]
async fn a_retry_after_a_refund_is_refused(sim: Simulation) {
    sim.heal().await;
    sim.until_ok(|| async { branches("a").start(true).await }).await;
    sleep(DAY).await;
    mend_provider();
    let error = sim.request(async { branches("a").retry().await }).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("later steps have acted on the failure"), "{error}");
    assert_eq!(balance(&sim).await, 0);
}

#[remote(workflow)]
async fn bill(steps: Steps, month: i64) -> Result<(), StepError> {
    steps.run("bill", |_| Account::of(0_u64).tell().deposit(month)).await
}

#[remote(workflow)]
async fn subscription(steps: Steps, month: i64) -> Result<(), StepError> {
    steps.child(bill("always the same"), month).await?;
    steps.start_over(month + 1).await
}

#[actinic::test(seeds = 3)]
async fn a_child_id_with_another_input_is_an_error(sim: Simulation) {
    sim.until_ok(|| async { subscription("a").start(1).await }).await;
    let status = status_after(&sim, DAY, || subscription("a")).await;
    assert!(matches!(&status, Status::Failed(error) if error.contains("exists with another input")), "{status:?}");
}

#[remote(workflow, max_running = 1)]
async fn scarce(mut steps: Steps, is_broken: bool) -> Result<(), StepError> {
    assert!(!is_broken, "on purpose");
    steps.retries(1, Duration::ZERO).time_limit(30 * DAY);
    let work = async |_| {
        steps.cancelled().await;
        Err("interrupted")
    };
    steps.run("work", work).await
}

#[actinic::test(seeds = 1)]
async fn a_cancel_frees_a_place_and_reaches_a_step(sim: Simulation) {
    sim.expect_panics("on purpose");
    sim.heal().await;
    let soon = Duration::from_secs(5);
    for (id, is_broken) in [("broken", true), ("next", false)] {
        sim.until_ok(|| async { scarce(id).start(is_broken).await }).await;
        sleep(soon).await;
    }
    assert_eq!(status_after(&sim, soon, || scarce("next")).await, Status::Queued);
    sim.until_ok(|| async { scarce("broken").cancel().await }).await;
    assert!(matches!(status_after(&sim, soon, || scarce("next")).await, Status::Running { .. }));
    sim.until_ok(|| async { scarce("next").cancel().await }).await;
    assert_eq!(status_after(&sim, soon, || scarce("next")).await, Status::Cancelled);
    let error = sim.request(async { scarce("next").result().await }).await.unwrap().unwrap_err();
    assert_eq!((error.is_cancelled(), actix_web::ResponseError::status_code(&error).as_u16()), (true, 409));
}

#[remote(workflow)]
async fn opaque(mut steps: Steps, (): ()) -> Result<(), StepError> {
    let connect = async |_| Err::<(), _>(anyhow::anyhow!("no route").context("cannot connect"));
    steps.retries(1, Duration::ZERO).run("connect", connect).await
}

#[actinic::test(seeds = 1)]
async fn an_error_of_anyhow_keeps_its_cause_and_stays_opaque(sim: Simulation) {
    sim.heal().await;
    sim.until_ok(|| async { opaque("a").start(()).await }).await;
    let error = sim.request(async { opaque("a").result().await }).await.unwrap().unwrap_err();
    assert!(error.is_opaque() && error.to_string().contains("cannot connect: no route"), "{error}");
}

#[remote(durable)]
#[derive(serde::Serialize, serde::Deserialize)]
struct Impatient;

#[remote]
impl Impatient {
    fn new(_key: u8) -> Self {
        Self
    }

    async fn order(&mut self) -> Result<(), TaskError> {
        bill("own").start(1).await?;
        bill("own").result().await
    }
}

#[actinic::test(seeds = 1)]
async fn a_durable_method_cannot_await_the_run_that_it_starts(sim: Simulation) {
    sim.heal().await;
    let error = sim.request(async { Impatient::of(0_u8).order().await }).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("cannot await that run"), "{error}");
}

/// Fails in its first `failures` attempts, and counts them in an account.
async fn flaky(failures: i64) -> Result<(), String> {
    let attempts = Account::of(1_u64).idempotent(actinic::new_id());
    attempts.deposit(1).await.map_err(|error| error.to_string())?;
    let made = attempts.state().await.map_err(|error| error.to_string())?.balance;
    (made > failures).then_some(()).ok_or_else(|| "not yet".to_owned())
}

#[remote(workflow)]
async fn chunks(mut steps: Steps, (): ()) -> Result<u64, StepError> {
    steps.time_limit(DAY);
    let began = actinic::now();
    let slow = steps.run("slow", async |_| {
        sleep(Duration::from_secs(3_600)).await;
        Ok::<_, String>(())
    });
    let quick = async {
        let debit = async |_| {
            Account::of(0_u64).deposit(-500).await.map_err(|error| error.to_string())?;
            flaky(3).await
        };
        steps.run("debit", debit).await?;
        steps.run("time", async |_| actinic::now().duration_since(began)).await
    };
    let (slow, quick) = join!(slow, quick);
    slow.and(quick).map(|took| took.as_secs())
}

// Guarantee: A retry waits for no other step.
#[actinic::test(seeds = 3)]
async fn a_retry_does_not_wait_for_a_slow_step(sim: Simulation) {
    sim.heal().await;
    sim.until_ok(|| async { chunks("a").start(()).await }).await;
    let status = status_after(&sim, DAY, || chunks("a")).await;
    assert!(matches!(status, Status::Done(seconds) if seconds < 60), "{status:?}");
    assert_eq!(balance(&sim).await, -500);
}

#[remote(workflow)]
async fn lost_race(mut steps: Steps, (): ()) -> Result<(), StepError> {
    steps.time_limit(DAY);
    let pause = |minutes: u64| async move {
        sleep(Duration::from_secs(60 * minutes)).await;
        Ok::<_, String>(())
    };
    let late_debit = async |_| {
        flaky(1).await?;
        pause(20).await?;
        Account::of(0_u64).deposit(-500).await.map_err(|error| error.to_string())
    };
    drop(
        futures::future::select(Box::pin(steps.run("debit", late_debit)), Box::pin(steps.run("wins", |_| pause(10))))
            .await,
    );
    steps.run("goes on", |_| pause(30)).await
}

#[actinic::test(seeds = 3)]
async fn a_dropped_retry_ends(sim: Simulation) {
    sim.heal().await;
    sim.until_ok(|| async { lost_race("a").start(()).await }).await;
    assert_eq!(status_after(&sim, DAY, || lost_race("a")).await, Status::Done(()));
    let attempts = sim.until_ok(|| async { Account::of(1_u64).state().await }).await.balance;
    assert_eq!((balance(&sim).await, attempts), (0, 2));
}

#[remote]
fn double(number: u64) -> u64 {
    2 * number
}

#[remote(workflow)]
async fn doubling(steps: Steps, (): ()) -> Result<Vec<u64>, StepError> {
    steps.run("double", |_| futures::TryStreamExt::try_collect(double.map(0..20))).await
}

#[actinic::test(seeds = 10)]
async fn a_step_can_map(sim: Simulation) {
    sim.until_ok(|| async { doubling("a").start(()).await }).await;
    sim.heal().await;
    let doubles = (0..20).map(|number| 2 * number).collect();
    assert_eq!(status_after(&sim, DAY, || doubling("a")).await, Status::Done(doubles));
}

#[remote(workflow)]
async fn slow_debit(steps: Steps, (): ()) -> Result<(), StepError> {
    steps.run("debit", |_| Account::of(0_u64).deposit(-500)).await?;
    steps.sleep("settle", DAY).await
}

#[remote(workflow)]
async fn race_with_child(mut steps: Steps, (): ()) -> Result<(), StepError> {
    steps.retries(2, Duration::from_secs(60));
    let child = Box::pin(steps.child(slow_debit("a"), ()));
    let call = Box::pin(async {
        steps.run("call", |_| provider()).await?;
        steps.sleep("pause", 2 * DAY).await
    });
    let (result, _loser) = futures::future::select(child, call).await.factor_first();
    result
}

#[actinic::test(seeds = 3)]
async fn a_retry_repeats_no_effect_of_a_dropped_child(sim: Simulation) {
    sim.heal().await;
    sim.until_ok(|| async { race_with_child("a").start(()).await }).await;
    assert!(matches!(status_after(&sim, DAY, || race_with_child("a")).await, Status::Failed(_)));
    mend_provider();
    sim.until_ok(|| async { race_with_child("a").retry().await }).await;
    let status = status_after(&sim, 3 * DAY, || race_with_child("a")).await;
    assert!(matches!(&status, Status::Failed(error) if error.contains("cancelled")), "{status:?}");
    assert_eq!(balance(&sim).await, -500);
}
