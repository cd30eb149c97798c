//! A workflow does what its code says, or stops before the effect.

use std::{collections::HashMap, path::PathBuf};

use actinic::{
    prelude::*,
    workflow::{Run, Status, StepError, Steps},
};
use futures::{executor::block_on, future::join_all};

use crate::{
    append,
    attempts::{cents_when_quiet, Pouch},
    embedded, lines, wait_until,
};

const DAY: Duration = Duration::from_secs(86_400);

async fn nothing() -> Result<(), String> {
    Ok(())
}

fn status<I: actinic::Data, T: actinic::Data>(run: &Run<I, T>) -> Status<T> {
    block_on(run.status()).unwrap()
}

fn reason_of_stop<I: actinic::Data, T: actinic::Data>(run: &Run<I, T>) -> String {
    wait_until("the run stops", || matches!(status(run), Status::Stopped { .. }));
    let Status::Stopped { reason, .. } = status(run) else { panic!("it has continued") };
    reason
}

#[remote(workflow)]
async fn careless(steps: Steps, mistake: String) -> Result<(), StepError> {
    match mistake.as_str() {
        "message" => drop(Pouch::of(1).tell().add(100)),
        "call" => drop(Pouch::of(1).add(100).await),
        "signal" => drop(parcel("other").signal("go", ())),
        "spawn" => drop(tokio::spawn(nothing())),
        _ => drop(tokio::time::timeout(DAY, steps.run("charge", |_| Pouch::of(1).add(100))).await),
    }
    steps.run("charge", |_| Pouch::of(1).add(100)).await.map(drop)
}

// Guarantee: A run stops before code outside of its steps has an effect that a replay would repeat.
#[test]
fn each_effect_outside_of_steps_stops_its_run() {
    let _rt = embedded();
    for (mistake, expected) in [
        ("message", "sends a message to a `Pouch` outside of its steps"),
        ("call", "has called it outside of its steps"),
        ("signal", "sends a message"),
        ("spawn", "spawns a task of Tokio"),
        ("timeout", "uses a timer or a socket of Tokio"),
    ] {
        let run = careless(mistake);
        run.start(mistake.to_owned()).get().unwrap();
        let reason = reason_of_stop(&run);
        assert!(reason.contains(expected), "{reason}");
        assert!(run.retry().get().unwrap_err().to_string().contains("would stop again"));
    }
    assert_eq!(Pouch::of(1).add(0).get(), Ok(0));
}

#[remote(workflow)]
async fn reserving(steps: Steps, (items, has_keys): (HashMap<u32, u32>, bool)) -> Result<(), StepError> {
    for item in items.keys() {
        let steps = if has_keys { steps.keyed(item) } else { steps.clone() };
        steps.run("reserve", |_| Pouch::of(*item).add(1)).await?;
        steps.sleep("pause", Duration::from_millis(1)).await?;
    }
    Ok(())
}

#[remote(workflow)]
async fn repeating(steps: Steps, (): ()) -> Result<(), StepError> {
    join_all((0..2).map(|_| steps.run("quote", |_| nothing()))).await;
    steps.run("mail", |_| nothing()).await?;
    steps.run("mail", |_| nothing()).await?;
    for _ in 0..3 {
        steps.run("poll", async |_| Ok::<_, String>((0..12).map(|key| (key, 1)).collect::<HashMap<u8, u8>>())).await?;
    }
    Ok(())
}

#[test]
fn only_a_loop_that_may_follow_a_hash_map_needs_keys() {
    let rt = embedded();
    let items = || (0..12).map(|item| (item, 1)).collect::<HashMap<_, _>>();
    let reserved = || (0..12).map(|item| Pouch::of(item).add(0).get().unwrap()).collect::<Vec<_>>();
    rt.get([reserving("keys").start((items(), true)), repeating("a").start(())]).unwrap();
    assert_eq!([block_on(reserving("keys").result()), block_on(repeating("a").result())], [Ok(()), Ok(())]);
    assert_eq!(reserved(), [1; 12]);

    reserving("none").start((items(), false)).get().unwrap();
    assert!(reason_of_stop(&reserving("none")).contains("give each turn a key"));
    assert_eq!(reserved().iter().sum::<i64>(), 13);
}

#[remote(workflow)]
async fn paying(mut steps: Steps, log: PathBuf) -> Result<i64, StepError> {
    let pay = async |_| {
        let cents = Pouch::of(1).add(-500).await.map_err(|error| error.to_string())?;
        // The read is fresh in each attempt.
        Pouch::of(2).copies(1).await.unwrap().contains(&1).then_some(cents).ok_or_else(|| {
            append(&log, "attempt");
            "not yet".to_owned()
        })
    };
    steps.retries(1_000, Duration::from_millis(1)).run("pay", pay).await
}

// Guarantee: The calls of a step take effect once, however many attempts it needs.
#[test]
fn a_retried_step_debits_once() {
    let rt = embedded();
    let log = tempfile::NamedTempFile::new().unwrap();
    paying("a").start(log.path().to_owned()).get().unwrap();
    wait_until("two attempts have failed", || lines(log.path()).len() >= 2);
    Pouch::of(2).add(1).get().unwrap();
    assert_eq!((block_on(paying("a").result()), cents_when_quiet(&rt, 1)), (Ok(-500), -500));
}

#[remote(workflow)]
async fn parcel(steps: Steps, (): ()) -> Result<(), StepError> {
    steps.signal::<()>("go", DAY).await?;
    steps.run("ship", |_| Pouch::of(1).add(1)).await.map(drop)
}

#[remote(workflow)]
async fn shipping(steps: Steps, (id, patience): (String, Duration)) -> Result<bool, StepError> {
    tokio::select! {
        shipped = steps.child(parcel(&id), ()) => shipped.map(|()| true),
        slept = steps.sleep("patience", patience) => slept.map(|()| false),
    }
}

#[test]
fn a_dropped_or_deleted_step_cancels_its_child() {
    let _rt = embedded();
    shipping("late").start(("late".to_owned(), Duration::from_millis(50))).get().unwrap();
    assert_eq!(block_on(shipping("late").result()), Ok(false));

    shipping("deleted").start(("deleted".to_owned(), DAY)).get().unwrap();
    wait_until("the child waits", || matches!(status(&parcel("deleted")), Status::Running { .. }));
    shipping("deleted").delete().get().unwrap();
    for id in ["late", "deleted"] {
        wait_until("the child is cancelled", || status(&parcel(id)) == Status::Cancelled);
    }
}

#[test]
fn an_operation_that_cannot_take_effect_is_an_error() {
    let _rt = embedded();
    let run = shipping("a");
    let error = |operation: ObjectRef<()>| operation.get().unwrap_err().to_string();
    for _ in 0..2 {
        run.start(("a".to_owned(), Duration::ZERO)).get().unwrap();
    }
    assert!(error(run.start(("a".to_owned(), DAY))).contains("exists with another input"));
    assert_eq!(block_on(run.result()), Ok(false));
    assert!(error(run.signal("late", ())).contains("has ended"));
    assert!(error(run.cancel()).contains("has ended"));

    wait_until("the child is cancelled", || status(&parcel("a")) == Status::Cancelled);
    assert_eq!(parcel("a").cancel().get(), Ok(()));
    assert!(error(parcel("a").retry()).contains("was cancelled"));
}

#[remote(workflow)]
async fn charging(mut steps: Steps, (): ()) -> Result<(), StepError> {
    steps.run("charge", |_| Pouch::of(1).add(-500)).await?;
    steps.retries(1, Duration::ZERO).run("confirm", async |_| Err("down")).await
}

#[remote(workflow)]
async fn billing(steps: Steps, (): ()) -> Result<(), StepError> {
    steps.child(charging("a"), ()).await
}

#[test]
fn a_retry_does_not_start_a_deleted_child_again() {
    let rt = embedded();
    billing("a").start(()).get().unwrap();
    assert!(!block_on(billing("a").result()).unwrap_err().is_public());
    charging("a").delete().get().unwrap();
    billing("a").retry().get().unwrap();
    let error = block_on(billing("a").result()).unwrap_err();
    assert!(error.to_string().contains("a retry would repeat its steps"), "{error}");
    assert_eq!(cents_when_quiet(&rt, 1), -500);
}

#[remote(workflow)]
async fn racing(steps: Steps, (): ()) -> Result<u32, StepError> {
    tokio::select! {
        biased;
        slept = steps.sleep("long", Duration::from_millis(1_400)) => slept.map(|()| 7),
        slept = steps.sleep("short", Duration::from_millis(1_000)) => slept.map(|()| 5),
    }
}

#[test]
fn the_earlier_timer_wins_after_a_downtime() {
    let folder = tempfile::tempdir().unwrap();
    let rt = crate::in_folder(folder.path());
    racing("a").start(()).get().unwrap();
    wait_until("it sleeps", || !matches!(status(&racing("a")), Status::Running { step, .. } if step.is_empty()));
    rt.shutdown();
    std::thread::sleep(Duration::from_millis(1_500));
    let _rt = crate::in_folder(folder.path());
    assert_eq!(block_on(racing("a").result()), Ok(5));
}

#[remote(workflow)]
async fn approving(steps: Steps, (): ()) -> Result<Option<bool>, StepError> {
    steps.signal("approval", Duration::from_millis(50)).await
}

#[test]
fn a_signal_of_another_type_keeps_its_wait_from_timing_out() {
    let _rt = embedded();
    let run = approving("a");
    run.signal("approval", "yes".to_owned()).get().unwrap();
    run.start(()).get().unwrap();
    assert!(reason_of_stop(&run).contains("does not fit its type"));
    run.allow_change("approval").get().unwrap();
    assert_eq!(block_on(run.result()), Ok(None));
}

#[test]
fn a_signal_can_be_repeated_after_it_has_ended_its_run() {
    let _rt = embedded();
    let run = approving("a");
    run.signal("approval", true).get().unwrap();
    run.start(()).get().unwrap();
    assert_eq!(block_on(run.result()), Ok(Some(true)));
    assert_eq!([true, false].map(|value| run.signal("approval", value).get().is_ok()), [true, false]);
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Offer {
    discount: Option<i64>,
}

/// `Offer` in a later build.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct RenamedOffer {
    rebate: Option<i64>,
}

#[remote(workflow)]
async fn bargaining(steps: Steps, (): ()) -> Result<Option<i64>, StepError> {
    let offer = steps.signal::<RenamedOffer>("offer", Duration::from_millis(50)).await?;
    Ok(offer.and_then(|offer| offer.rebate))
}

#[test]
fn a_renamed_field_does_not_lose_its_value() {
    let _rt = embedded();
    let run = bargaining("a");
    run.signal("offer", Offer { discount: Some(40) }).get().unwrap();
    run.start(()).get().unwrap();
    assert!(reason_of_stop(&run).contains("does not fit its type"));
}
