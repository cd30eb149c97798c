//! Each test changes a workflow in one way while a run is open. `edits.rs` generates such changes.

use std::{
    collections::HashMap,
    sync::{
        atomic::{AtomicU32, Ordering::Relaxed},
        Mutex,
    },
};

use actinic::{
    entity::Store,
    prelude::*,
    simulation::{shared, Simulation},
    workflow::{stopped_runs, Run, Status, StepError, Steps, StoppedRun},
    Data,
};
use futures::future::{join_all, select};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::program::DAY;

fn is_new_build() -> bool {
    shared::<AtomicU32>().unwrap().load(Relaxed) == 1
}

fn set_build(number: u32) {
    shared::<AtomicU32>().unwrap().store(number, Relaxed);
}

fn effects() -> Vec<String> {
    shared::<Mutex<Vec<String>>>().unwrap().lock().unwrap().clone()
}

/// An outside effect that takes this time, and returns its own name.
async fn act(name: impl Into<String>, seconds: u64) -> Result<String, String> {
    let name = name.into();
    shared::<Mutex<Vec<String>>>().unwrap().lock().unwrap().push(name.clone());
    sleep(Duration::from_secs(seconds)).await;
    Ok(name)
}

async fn wait_for_go(steps: &Steps) -> Result<(), StepError> {
    steps.signal::<()>("go", Duration::MAX).await.map(drop)
}

/// Starts a run without faults, and deploys the new build ten days later.
async fn start_and_deploy<I: Data + Clone, T: Data>(sim: &Simulation, run: fn() -> Run<I, T>, input: I) {
    sim.heal().await;
    sim.until_ok(|| async { run().start(input.clone()).await }).await;
    sleep(10 * DAY).await;
    set_build(1);
}

async fn status_soon<I: Data, T: Data>(sim: &Simulation, run: fn() -> Run<I, T>) -> Status<T> {
    sleep(Duration::from_secs(60)).await;
    sim.until_ok(|| async { run().status().await }).await
}

async fn go<I: Data, T: Data>(sim: &Simulation, run: fn() -> Run<I, T>) -> Status<T> {
    sim.until_ok(|| async { run().signal("go", ()).await }).await;
    status_soon(sim, run).await
}

async fn stopped(sim: &Simulation) -> Vec<StoppedRun> {
    sim.until_ok(async || stopped_runs(&Store::of(&Runtime::current()?)?).collect()).await
}

/// A run stops by a panic, which names a step.
fn expect_stops(sim: &Simulation) {
    sim.expect_panics(" step `");
}

fn reason_of<T: std::fmt::Debug>(status: Status<T>) -> String {
    let Status::Stopped { reason, .. } = status else { panic!("it has not stopped: {status:?}") };
    reason
}

#[remote(workflow)]
async fn bookings(steps: Steps, (): ()) -> Result<Vec<String>, StepError> {
    let branch = async |number: u64| {
        steps.run("quote", |_| act(format!("quote {number}"), 5 - number)).await?;
        if is_new_build() {
            steps.run("check", |_| act(format!("check {number}"), number)).await?;
        }
        steps.run("book", |_| act(format!("book {number}"), 0)).await
    };
    let booked = join_all((0..3).map(branch)).await;
    wait_for_go(&steps).await?;
    booked.into_iter().collect()
}

#[actinic::test(seeds = 2)]
async fn an_added_step_mixes_up_no_branches(sim: Simulation) {
    start_and_deploy(&sim, || bookings("a"), ()).await;
    assert_eq!(stopped(&sim).await, []);
    let booked = ["book 0", "book 1", "book 2"].map(str::to_owned).to_vec();
    assert_eq!((go(&sim, || bookings("a")).await, effects().len()), (Status::Done(booked), 9));
}

#[remote(workflow, version = 1)]
async fn fanned(steps: Steps, (): ()) -> Result<Vec<String>, StepError> {
    if is_new_build() {
        join_all((0..3).map(|number| steps.run("warn", move |_| act("warn", 3 - number)))).await;
    }
    let branch = async |number: u64| {
        if is_new_build() {
            steps.run("check", |_| act("check", 3 - number)).await?;
        }
        steps.run("book", |_| act(format!("book {number}"), 0)).await
    };
    let booked = join_all((0..3).map(branch)).await;
    wait_for_go(&steps).await?;
    booked.into_iter().collect()
}

#[actinic::test(seeds = 1)]
async fn added_branches_stop_no_run(sim: Simulation) {
    start_and_deploy(&sim, || fanned("a"), ()).await;
    let booked = ["book 0", "book 1", "book 2"].map(str::to_owned).to_vec();
    assert_eq!((go(&sim, || fanned("a")).await, effects().len()), (Status::Done(booked), 9));
}

#[remote(workflow)]
async fn vetted(steps: Steps, (): ()) -> Result<Vec<String>, StepError> {
    let branch = async |number: u64| {
        if is_new_build() {
            steps.keyed(number).run("check", |_| act("check", 3 - number)).await?;
        }
        steps.run("book", |_| act(format!("book {number}"), 0)).await
    };
    let booked = join_all((0..3).map(branch)).await;
    wait_for_go(&steps).await?;
    booked.into_iter().collect()
}

#[actinic::test(seeds = 1)]
async fn added_steps_with_keys_mix_up_no_branches_without_keys(sim: Simulation) {
    start_and_deploy(&sim, || vetted("a"), ()).await;
    let booked = ["book 0", "book 1", "book 2"].map(str::to_owned).to_vec();
    assert_eq!(go(&sim, || vetted("a")).await, Status::Done(booked));
    assert_eq!(effects().len(), 6);
}

#[remote(workflow)]
async fn cheapest(steps: Steps, (): ()) -> Result<(bool, String), StepError> {
    let fast = Box::pin(async { (true, steps.run("quote", |_| act("fast", 1)).await) });
    let slow = Box::pin(async { (false, steps.run("quote", |_| act("slow", 9)).await) });
    // As `select!` does by chance, the replay polls them in the other order.
    let (is_fast, quote) = match is_new_build() {
        true => select(slow, fast).await.factor_first().0,
        false => select(fast, slow).await.factor_first().0,
    };
    wait_for_go(&steps).await?;
    Ok((is_fast, quote?))
}

#[actinic::test(seeds = 1)]
async fn the_loser_of_a_race_does_not_get_the_value_of_its_namesake(sim: Simulation) {
    start_and_deploy(&sim, || cheapest("a"), ()).await;
    assert_eq!(go(&sim, || cheapest("a")).await, Status::Done((true, "fast".to_owned())));
}

#[remote(workflow)]
async fn reminded(steps: Steps, (): ()) -> Result<String, StepError> {
    let pay = Box::pin(async {
        steps.sleep("order", Duration::from_secs(1)).await?;
        if is_new_build() {
            steps.sleep("pause", Duration::from_secs(30)).await?;
        }
        steps.run("pay", |_| act("pay", 0)).await
    });
    let remind = Box::pin(async {
        steps.sleep("deadline", DAY).await?;
        steps.run("remind", |_| act("remind", 0)).await
    });
    let winner = select(pay, remind).await.factor_first().0;
    wait_for_go(&steps).await?;
    winner
}

#[actinic::test(seeds = 1)]
async fn an_added_step_does_not_turn_a_race_that_has_ended(sim: Simulation) {
    start_and_deploy(&sim, || reminded("a"), ()).await;
    assert_eq!(stopped(&sim).await, []);
    assert_eq!(go(&sim, || reminded("a")).await, Status::Done("pay".to_owned()));
    assert_eq!(effects(), ["pay"]);
}

#[remote(workflow)]
async fn mails(steps: Steps, (): ()) -> Result<(), StepError> {
    if is_new_build() {
        steps.run("mail", |_| act("welcome", 0)).await?;
    }
    steps.run("charge", |_| act("charge", 0)).await?;
    steps.run("mail", |_| act("receipt", 0)).await?;
    wait_for_go(&steps).await
}

#[actinic::test(seeds = 1)]
async fn a_namesake_before_a_stored_step_stops_the_run(sim: Simulation) {
    expect_stops(&sim);
    start_and_deploy(&sim, || mails("a"), ()).await;
    assert_eq!(stopped(&sim).await[0].changed_steps, ["mail"]);
    assert!(reason_of(go(&sim, || mails("a")).await).contains("give the new step another name"));
    assert_eq!(effects(), ["charge", "receipt"]);
}

#[remote(workflow)]
async fn reservations(steps: Steps, items: HashMap<String, u32>) -> Result<(), StepError> {
    let mut items: Vec<_> = items.into_keys().collect();
    // The order of a `HashMap` would not repeat with the seed.
    items.sort();
    if is_new_build() {
        items.reverse();
    }
    for item in items {
        let steps = steps.keyed(&item);
        steps.run("reserve", |_| act(&item, 0)).await?;
        steps.sleep("pause", 3 * DAY).await?;
    }
    Ok(())
}

#[actinic::test(seeds = 1)]
async fn a_loop_with_keys_can_change_its_order(sim: Simulation) {
    let items: HashMap<_, _> = (0..8).map(|item| (format!("item {item}"), 1)).collect();
    start_and_deploy(&sim, || reservations("a"), items).await;
    sleep(30 * DAY).await;
    let mut reserved = effects();
    reserved.sort();
    assert_eq!(reserved, Vec::from_iter((0..8).map(|item| format!("item {item}"))));
    assert_eq!(status_soon(&sim, || reservations("a")).await, Status::Done(()));
}

#[remote(workflow)]
async fn screened(steps: Steps, (): ()) -> Result<String, StepError> {
    if is_new_build() && !steps.run("check", |_| async { Ok::<_, String>(false) }).await? {
        return Ok("rejected".to_owned());
    }
    steps.run("charge", |_| act("charge", 0)).await?;
    if let Err(cancelled) = wait_for_go(&steps).await {
        steps.shielded().run("refund", |_| act("refund", 0)).await?;
        return Err(cancelled);
    }
    Ok("shipped".to_owned())
}

#[actinic::test(seeds = 1)]
async fn a_function_that_returns_early_stops_its_run(sim: Simulation) {
    expect_stops(&sim);
    start_and_deploy(&sim, || screened("a"), ()).await;
    assert!(
        reason_of(go(&sim, || screened("a")).await).contains("before it has reached the stored step `run charge 1`")
    );

    // The older build lacks `check`.
    set_build(0);
    assert_eq!(stopped(&sim).await[0].changed_steps, ["check"]);
    sim.until_ok(|| async { screened("a").allow_change("check").await }).await;
    assert_eq!(status_soon(&sim, || screened("a")).await, Status::Done("shipped".to_owned()));
    let mistyped = sim.request(async { screened("a").allow_change("chek").await }).await.unwrap();
    assert!(mistyped.unwrap_err().to_string().contains("has no step `chek`"));
}

#[remote(workflow)]
async fn refused(mut steps: Steps, is_error: bool) -> Result<bool, StepError> {
    steps.retries(1, Duration::ZERO);
    steps.run("reserve", |_| act("reserve", 0)).await?;
    let check = async |_| if is_error { Err("it is refused") } else { Ok(false) };
    if is_new_build() && steps.run("check", check).await != Ok(true) {
        steps.run("release", |_| act("release", 0)).await?;
        return Ok(false);
    }
    steps.run("charge", |_| act("charge", 0)).await?;
    wait_for_go(&steps).await?;
    Ok(true)
}

async fn check_refusal(sim: Simulation, is_error: bool) {
    start_and_deploy(&sim, || refused("a"), is_error).await;
    let reason = reason_of(go(&sim, || refused("a")).await);
    assert!(reason.contains("`release`") && reason.contains("run charge 1"), "{reason}");
    assert_eq!(stopped(&sim).await[0].changed_steps, ["charge"]);
    assert_eq!(effects(), ["reserve", "charge"]);
}

#[actinic::test(seeds = 1)]
async fn the_refusal_of_an_added_step_undoes_no_part_of_a_run(sim: Simulation) {
    expect_stops(&sim);
    check_refusal(sim, false).await;
}

#[actinic::test(seeds = 1)]
async fn the_failure_of_an_added_step_undoes_no_part_of_a_run(sim: Simulation) {
    expect_stops(&sim);
    check_refusal(sim, true).await;
}

#[remote(workflow)]
async fn audited(steps: Steps, (): ()) -> Result<(), StepError> {
    if is_new_build() {
        steps.run("audit", |_| act("audit", 0)).await?;
    }
    steps.run("charge", |_| act("charge", 0)).await?;
    let waited = wait_for_go(&steps).await;
    steps.shielded().run("refund", |_| act("refund", 0)).await?;
    waited
}

#[actinic::test(seeds = 1)]
async fn a_cancel_compensates_behind_an_added_step(sim: Simulation) {
    start_and_deploy(&sim, || audited("a"), ()).await;
    sim.until_ok(|| async { audited("a").cancel().await }).await;
    assert_eq!(status_soon(&sim, || audited("a")).await, Status::Cancelled);
    assert_eq!(effects(), ["charge", "audit", "refund"]);
}

#[remote(workflow)]
async fn awaited(steps: Steps, (): ()) -> Result<bool, StepError> {
    let name = if is_new_build() { "payment" } else { "paid" };
    if steps.signal::<()>(name, Duration::from_secs(1)).await?.is_none() {
        return Ok(false);
    }
    wait_for_go(&steps).await.map(|()| true)
}

#[actinic::test(seeds = 1)]
async fn a_renamed_signal_stops_a_run_that_has_taken_it(sim: Simulation) {
    expect_stops(&sim);
    sim.until_ok(|| async { awaited("a").signal("paid", ()).await }).await;
    start_and_deploy(&sim, || awaited("a"), ()).await;
    assert!(reason_of(go(&sim, || awaited("a")).await).contains("signal paid 1"));
}

#[remote(workflow)]
async fn dated(steps: Steps, (): ()) -> Result<bool, StepError> {
    let added = async |name| if is_new_build() { steps.run(name, |_| act(name, 0)).await.map(drop) } else { Ok(()) };
    added("first").await?;
    let stamp = (actinic::now(), actinic::new_id(), actinic::random(0..u64::MAX));
    let stored = steps.run("charge", |_| async { Ok::<_, String>((stamp.clone(), actinic::now())) }).await?;
    added("second").await?;
    let later = actinic::now().duration_since(stored.1).unwrap();
    wait_for_go(&steps).await?;
    Ok(stored.0 == stamp && later < DAY)
}

#[actinic::test(seeds = 1)]
async fn added_steps_move_no_time_and_no_id(sim: Simulation) {
    start_and_deploy(&sim, || dated("a"), ()).await;
    assert_eq!((go(&sim, || dated("a")).await, effects().len()), (Status::Done(true), 2));
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum OldCarrier {
    Post,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Carrier {
    Post,
    Drone,
}

#[remote(workflow)]
async fn parcels(steps: Steps, (): ()) -> Result<Option<Carrier>, StepError> {
    steps.signal::<OldCarrier>("carrier", Duration::MAX).await?;
    wait_for_go(&steps).await?;
    steps.signal("carrier", Duration::ZERO).await
}

#[actinic::test(seeds = 1)]
async fn a_signal_that_does_not_fit_is_kept(sim: Simulation) {
    for carrier in [|| Carrier::Drone, || Carrier::Post] {
        sim.until_ok(|| async {
            parcels("a").idempotent(format!("{:?}", carrier())).signal("carrier", carrier()).await
        })
        .await;
    }
    start_and_deploy(&sim, || parcels("a"), ()).await;
    assert_eq!(go(&sim, || parcels("a")).await, Status::Done(Some(Carrier::Drone)));
}

#[remote(workflow, version = 7)]
async fn versioned(steps: Steps, (): ()) -> Result<u32, StepError> {
    if is_new_build() {
        drop(actinic::new_id());
    }
    steps.run("charge", |_| act("charge", 0)).await?;
    wait_for_go(&steps).await.map(|()| steps.version())
}

#[actinic::test(seeds = 1)]
async fn a_workflow_with_a_version_stops_where_its_ids_may_have_moved(sim: Simulation) {
    expect_stops(&sim);
    start_and_deploy(&sim, || versioned("a"), ()).await;
    assert_eq!(stopped(&sim).await[0].version, 7);
    assert!(reason_of(go(&sim, || versioned("a")).await).contains("may have moved"));
    sim.until_ok(|| async { versioned("a").allow_change("charge").await }).await;
    assert_eq!(status_soon(&sim, || versioned("a")).await, Status::Done(7));
}
