//! Workflows under faults: parallel steps, races, children, cancels, limits and long loops.

use std::{collections::BTreeSet, future::ready, sync::Mutex};

use actinic::{
    prelude::*,
    simulation::{shared, Simulation},
    workflow::{Run, Status, StepError, Steps},
    Data,
};
use futures::{
    future::{join_all, select, Either},
    stream, StreamExt, TryStreamExt,
};
use tokio::time::sleep;

use crate::program::{Account, DAY};

const HOUR: Duration = Duration::from_secs(3_600);

/// A step that credits an account before it fails by chance.
async fn credit(cents: i64) -> Result<i64, &'static str> {
    Account::of(0_u64).tell().deposit(cents);
    sleep(Duration::from_millis(actinic::random(0..400))).await;
    (actinic::random(0..4) > 0).then_some(cents).ok_or("busy")
}

async fn after_a_day<I: Data, T: Data>(sim: &Simulation, run: impl Fn() -> Run<I, T>) -> (Status<T>, i64) {
    sleep(DAY).await;
    sim.heal().await;
    (
        sim.until_ok(|| async { run().status().await }).await,
        sim.until_ok(|| async { Account::of(0_u64).state().await }).await.balance,
    )
}

#[remote(workflow)]
async fn fan_out(steps: Steps, count: i64) -> Result<bool, StepError> {
    let steps = &steps;
    let branch = |cents| async move {
        let first = steps.run("credit", |_| credit(cents)).await?;
        steps.sleep("rest", Duration::from_millis(actinic::random(0..300))).await?;
        Ok((cents, first + steps.run("credit", |_| credit(cents)).await?))
    };
    let sums: Vec<_> = stream::iter(1..=count).map(branch).buffer_unordered(3).try_collect().await?;
    let seen = (sums, actinic::now(), actinic::new_id());
    let stored = steps.run("note", |_| ready(Ok::<_, String>(seen.clone()))).await?;
    steps.sleep("replay", HOUR).await?;
    Ok(stored == seen && seen.0.iter().all(|(cents, sum)| *sum == 2 * cents))
}

// Guarantee: Parallel steps, children and cancels take effect once.
// Also tested by `a_cancel_at_any_moment_undoes_all_children`.
#[actinic::test(seeds = 20)]
async fn parallel_steps_replay_in_their_order(sim: Simulation) {
    sim.until_ok(|| async { fan_out("a").start(6).await }).await;
    assert_eq!(after_a_day(&sim, || fan_out("a")).await, (Status::Done(true), 42));
}

#[remote(workflow)]
async fn tally(steps: Steps, sum: i64) -> Result<i64, StepError> {
    let [payment, refund] = ["payment", "refund"].map(|name| Box::pin(steps.signal::<i64>(name, HOUR)));
    let cents = match select(payment, refund).await {
        Either::Left((paid, _)) => paid?,
        Either::Right((refunded, _)) => refunded?.map(|cents| -cents),
    };
    let Some(cents) = cents else { return Ok(sum) };
    steps.start_over(sum + cents).await
}

#[actinic::test(seeds = 20)]
async fn signals_with_keys_count_once_in_a_race(sim: Simulation) {
    for (key, name, cents) in
        [("a", "payment", 10), ("a", "refund", 1), ("b", "payment", 10), ("b", "payment", 10), ("c", "payment", 10)]
    {
        sim.until_ok(|| async { tally("a").idempotent(key).signal(name, cents).await }).await;
        sim.until_ok(|| async { tally("a").start(0).await }).await;
    }
    assert_eq!(after_a_day(&sim, || tally("a")).await.0, Status::Done(29));
}

#[remote(workflow, max_running = 2)]
async fn booking(steps: Steps, id: i64) -> Result<i64, StepError> {
    let open = shared::<Mutex<BTreeSet<i64>>>().unwrap();
    let book = |_| {
        let mut open = open.lock().unwrap();
        open.insert(id);
        credit(if open.len() > 2 { 1_000 } else { 1 })
    };
    steps.run("book", book).await?;
    let stayed = steps.sleep("stay", HOUR / 6).await;
    let leave = |_| {
        open.lock().unwrap().remove(&id);
        credit(-i64::from(stayed.is_err()))
    };
    steps.shielded().run("leave", leave).await?;
    stayed.map(|()| id)
}

#[remote(workflow)]
async fn journey(steps: Steps, count: i64) -> Result<i64, StepError> {
    join_all((1..=count).map(|id| steps.child(booking(id.to_string()), id))).await.into_iter().sum()
}

#[actinic::test(seeds = 10)]
async fn children_run_within_their_limit(sim: Simulation) {
    sim.until_ok(|| async { journey("a").start(5).await }).await;
    assert_eq!(after_a_day(&sim, || journey("a")).await, (Status::Done(15), 5));
}

#[actinic::test(seeds = 20)]
async fn a_cancel_at_any_moment_undoes_all_children(sim: Simulation) {
    sim.until_ok(|| async { journey("a").start(3).await }).await;
    sleep(Duration::from_millis(sim.random(0..40).pow(2))).await;
    sim.until_ok(|| async { journey("a").cancel().await }).await;
    assert_eq!(after_a_day(&sim, || journey("a")).await, (Status::Cancelled, 0));
}

#[remote(workflow)]
async fn by_hand(mut steps: Steps, _input: ()) -> Result<i64, actinic::TaskError> {
    steps.retries(1, Duration::ZERO);
    let both = async |id: i64| {
        booking(id.to_string()).start(id).await?;
        booking(id.to_string()).result().await
    };
    Ok(both(1).await? + steps.run("child", |_| both(2)).await.unwrap())
}

#[actinic::test(seeds = 1)]
async fn a_result_can_be_awaited_within_and_outside_of_steps(sim: Simulation) {
    sim.until_ok(|| async { by_hand("a").start(()).await }).await;
    assert_eq!(after_a_day(&sim, || by_hand("a")).await, (Status::Done(3), 2));
}

#[remote(workflow)]
async fn monthly(steps: Steps, months: u32) -> Result<(), StepError> {
    for _ in 0..months {
        join_all((0..100).map(|_| steps.run("bill", |_| Account::of(0_u64).tell().deposit(1)))).await;
        steps.sleep_until("month", actinic::now() + 30 * DAY).await?;
    }
    Ok(())
}

#[actinic::test(seeds = 1)]
async fn a_loop_passes_a_thousand_steps(sim: Simulation) {
    sim.until_ok(|| async { monthly("a").start(12).await }).await;
    sleep(360 * DAY).await;
    assert_eq!(after_a_day(&sim, || monthly("a")).await, (Status::Done(()), 1_200));
}

/// Debits account 0 and pays for account 1. The first payment fails, and is then refunded by chance. Attempts also fail at their end.
#[remote(workflow)]
async fn purchase(mut steps: Steps, number: u64) -> Result<bool, StepError> {
    let refunds = actinic::random(0..2) == 0;
    let buy = async |_| {
        Account::of(0_u64).deposit(-1).await.map_err(|error| error.to_string())?;
        let is_paid = match Account::of(1_u64).pay(format!("purchase {number}")).await {
            Err(error) if !refunds => return Err(error.to_string()),
            paid => paid.is_ok(),
        };
        if !is_paid {
            Account::of(0_u64).deposit(1).await.map_err(|error| error.to_string())?;
        }
        (actinic::random(0..2) == 0).then_some(is_paid).ok_or("busy".to_owned())
    };
    steps.retries(100, Duration::from_millis(50)).idempotent().run("buy", buy).await
}

#[actinic::test(seeds = 20)]
async fn an_idempotent_step_pays_or_refunds(sim: Simulation) {
    for number in 0..8 {
        sim.until_ok(|| async { purchase(number.to_string()).start(number).await }).await;
    }
    let (_, balance) = after_a_day(&sim, || purchase("0")).await;
    let mut paid = 0;
    for number in 0..8 {
        let status = sim.until_ok(|| async { purchase(number.to_string()).status().await }).await;
        assert!(matches!(status, Status::Done(_)), "{status:?}");
        paid += u32::from(status == Status::Done(true));
    }
    let payments = sim.until_ok(|| async { Account::of(1_u64).state().await }).await.payments;
    assert_eq!((payments, balance), (paid, -i64::from(paid)));
}
