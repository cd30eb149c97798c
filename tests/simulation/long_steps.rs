//! Steps that take long: their progress, their publications, and their turns.

use std::sync::Mutex;

use actinic::{
    prelude::*,
    simulation::{shared, Simulation},
    topic::DurableTopic,
    workflow::{Status, StepError, Steps},
};
use futures::{join, StreamExt, TryStreamExt};
use tokio::time::sleep;

use crate::program::{Account, DAY};

const ITEMS: u64 = 12;

/// Returns how often it was called with this note before.
fn note(text: String) -> usize {
    let notes = shared::<Mutex<Vec<String>>>().unwrap();
    let mut notes = notes.lock().unwrap();
    let earlier = notes.iter().filter(|note| **note == text).count();
    notes.push(text);
    earlier
}

fn notes() -> Vec<String> {
    shared::<Mutex<Vec<String>>>().unwrap().lock().unwrap().clone()
}

/// Each item has a call, a message and a publication. Progress is stored after each third item, and two items fail once.
async fn work(steps: &Steps, account: u64) -> anyhow::Result<()> {
    for item in steps.progress()?.unwrap_or(0)..ITEMS {
        Account::of(account).deposit(1).await?;
        Account::of(account).tell().deposit(100);
        steps.topic().publish((account, item));
        sleep(Duration::from_millis(700)).await;
        anyhow::ensure!(note(format!("{account} {item}")) > 0 || item % 6 != 4, "a hiccup");
        if item % 3 == 2 {
            steps.store_progress(&(item + 1)).await?;
        }
    }
    Ok(())
}

#[remote(workflow)]
async fn import(mut steps: Steps, (): ()) -> Result<(), StepError> {
    // A whole step takes longer.
    steps.time_limit(Duration::from_secs(6));
    drop(steps.topic::<(u64, u64)>());
    let (first, second) = join!(steps.run("first", |_| work(&steps, 0)), steps.run("second", |_| work(&steps, 1)));
    first.and(second)
}

async fn check_import(sim: &Simulation) {
    assert_eq!(sim.until_ok(|| async { import("a").status().await }).await, Status::Done(()));
    let read = async || anyhow::Ok(import("a").topic::<(u64, u64)>().replay(0)?.try_collect::<Vec<_>>().await?);
    let published = sim.until_ok(read).await;
    for account in 0..2 {
        let items = published.iter().filter(|(of, _)| *of == account).map(|(_, item)| *item);
        assert!(items.eq(0..ITEMS), "{published:?}");
        assert_eq!(sim.until_ok(|| async { Account::of(account).state().await }).await.balance, 101 * ITEMS as i64);
    }
}

// Guarantee: Through crashes and moves, each call, message and publication of a step with progress takes effect once.
#[actinic::test(seeds = 60)]
async fn long_steps_keep_their_rules(sim: Simulation) {
    sim.until_ok(|| async { import("a").start(()).await }).await;
    sleep(DAY).await;
    sim.heal().await;
    check_import(&sim).await;
}

#[actinic::test(seeds = 1)]
async fn an_attempt_continues_from_the_stored_progress(sim: Simulation) {
    sim.heal().await;
    sim.until_ok(|| async { import("a").start(()).await }).await;
    let first = async || anyhow::Ok(import("a").topic::<(u64, u64)>().replay(0)?.next().await);
    assert!(matches!(sim.until_ok(first).await, Some(Ok((_, 0)))));
    assert_eq!(notes(), [""; 0], "the publication has arrived while its step ran");
    sleep(DAY).await;
    check_import(&sim).await;
    let items: Vec<_> = notes().iter().filter_map(|note| note.strip_prefix("0 ")?.parse::<u64>().ok()).collect();
    assert_eq!(items, [0, 1, 2, 3, 4, 3, 4, 5, 6, 7, 8, 9, 10, 9, 10, 11]);

    sim.until_ok(|| async { import("a").delete().await }).await;
    sim.heal().await;
    assert_eq!(sim.until_ok(|| async { import("a").topic::<()>().end().await }).await, 0);
}

#[remote(durable)]
#[derive(serde::Serialize, serde::Deserialize)]
struct Newsroom;

#[remote]
impl Newsroom {
    fn new(_key: u8) -> Self {
        Self
    }

    fn close_down(&mut self) {
        DurableTopic::<String>::new("news").delete();
        actinic::entity::delete_state();
    }
}

#[actinic::test(seeds = 1)]
async fn a_topic_ends_with_its_entity(sim: Simulation) {
    sim.heal().await;
    let topic = || DurableTopic::<String>::new("news");
    for _ in 0..20 {
        sim.until_ok(|| async { topic().publish("x".repeat(10_000)).await }).await;
    }
    let wait = async || anyhow::Ok(topic().replay(20)?.next().await);
    let delete = async {
        sleep(Duration::from_secs(1)).await;
        sim.until_ok(|| async { Newsroom::of(0_u8).close_down().await }).await;
    };
    assert_eq!(join!(sim.until_ok(wait), delete), (None, ()));
    assert!(sim.stored_bytes() < 50_000, "{} bytes are left", sim.stored_bytes());
}

#[remote(workflow, max_running = 1)]
async fn render(steps: Steps, name: String) -> Result<(), StepError> {
    steps.run("render", async |_| Ok::<_, String>(note(name))).await?;
    steps.sleep("cool down", Duration::from_secs(60)).await
}

#[remote(workflow)]
async fn album(steps: Steps, name: String) -> Result<(), StepError> {
    steps.child(render(&name), name.clone()).await
}

// Guarantee: Waiting runs take turns by their fairness keys, which children inherit.
#[actinic::test(seeds = 1)]
async fn the_runs_of_tenants_take_turns(sim: Simulation) {
    sim.heal().await;
    for name in ["a1", "a2", "a3", "a4", "b1", "b2"] {
        sim.until_ok(|| async { album(name).fairness_key(&name[..1]).start(name.to_owned()).await }).await;
        sleep(Duration::from_secs(1)).await;
    }
    sleep(DAY).await;
    assert_eq!(notes(), ["a1", "a2", "b1", "a3", "b2", "a4"]);
}

#[remote]
fn stray() {
    note("stray".to_owned());
}

#[remote(workflow)]
async fn careless(_steps: Steps, (): ()) -> Result<(), TaskError> {
    stray.remote().await
}

#[actinic::test(seeds = 1)]
async fn a_task_outside_of_steps_stops_its_run(sim: Simulation) {
    sim.expect_panics("outside of its steps");
    sim.heal().await;
    sim.until_ok(|| async { careless("a").start(()).await }).await;
    sleep(DAY).await;
    let status = sim.until_ok(|| async { careless("a").status().await }).await;
    assert!(matches!(&status, Status::Stopped { reason, .. } if reason.contains("submits a task")), "{status:?}");
    assert_eq!(notes(), [""; 0]);
}
