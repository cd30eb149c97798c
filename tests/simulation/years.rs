//! A service that runs for a long time: retentions, erasures, and a clock that steps.

use actinic::{
    entity::Store,
    prelude::*,
    simulation::Simulation,
    workflow::{Status, StepError, Steps},
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::program::{Account, DAY};

const WEEK: Duration = Duration::from_secs(7 * 86_400);

#[remote(durable, atomic, set_aside_retention = WEEK)]
#[derive(Serialize, Deserialize)]
struct Subscriber {
    bills: u32,
}

#[remote]
impl Subscriber {
    fn new(_key: u32) -> Self {
        Self { bills: 0 }
    }

    fn subscribe(&mut self, period: Duration) {
        SubscriberHandle::current().unwrap().remind_every("bill", period).bill();
    }

    fn bill(&mut self) -> u32 {
        self.bills += 1;
        self.bills
    }

    fn refuse(&mut self) -> Result<(), String> {
        Err("on purpose".to_owned())
    }

    fn bills(&self) -> u32 {
        self.bills
    }
}

#[remote(workflow, retention = WEEK)]
async fn renewal(mut steps: Steps, fails: bool) -> Result<(), StepError> {
    steps.retries(1, Duration::ZERO);
    let bill = async |_| {
        Subscriber::of(0).bill().await.map_err(|error| error.to_string())?;
        (!fails).then_some(()).ok_or("declined".to_owned())
    };
    steps.idempotent().run("bill", bill).await
}

#[remote(workflow, retention = WEEK)]
async fn patient(steps: Steps, (): ()) -> Result<Option<u8>, StepError> {
    steps.sleep("wait", 4 * WEEK).await?;
    steps.signal("go", DAY).await
}

async fn stored<T>(sim: &Simulation, read: fn(&Store) -> T) -> T {
    sim.until_ok(|| async { Store::of(&Runtime::current()?).map(|store| read(&store)) }).await
}

// Guarantee: With retentions, a constant load leaves a store of constant size.
#[actinic::test(seeds = 1)]
async fn a_year_of_load_leaves_a_store_of_constant_size(sim: Simulation) {
    let mut sizes = Vec::new();
    for day in 0..365 {
        for number in 0..4 {
            let id = format!("{day:03}-{number}");
            sim.until_ok(|| async { renewal(&id).start(number == 0).await }).await;
            sim.until_ok(|| async { Subscriber::of(0).idempotent(&id).bill().await }).await;
        }
        sim.until_ok(|| async { renewal(format!("{day:03}-?")).signal("mistyped", ()).await }).await;
        sim.until_ok(|| async { Subscriber::of(0).tell().refuse().await }).await;
        sleep(DAY).await;
        sizes.push(sim.stored_bytes());
    }
    sim.heal().await;
    // A partition keeps one receipt for each other one that has sent to it, so that part ends its growth later.
    let [first, third, last] = [0..90, 180..270, 275..365].map(|days| sizes[days].iter().sum::<usize>() / 90);
    assert!(last < third + third / 20, "the quarters have {first}, {third} and {last} bytes");
    let (runs, messages) = stored(&sim, |store| (store.runs().count(), store.messages().count())).await;
    assert!((30..50).contains(&runs) && (6..10).contains(&messages), "{runs} runs and {messages} messages");

    sleep(2 * WEEK).await;
    assert_eq!(stored(&sim, |store| (store.runs().count(), store.messages().count())).await, (0, 0));
}

#[actinic::test(seeds = 10)]
async fn a_retention_spares_open_runs_and_recent_ones(sim: Simulation) {
    sim.until_ok(|| async { patient("a").signal("go", 7_u8).await }).await;
    sleep(6 * DAY).await;
    sim.until_ok(|| async { patient("a").start(()).await }).await;
    sleep(4 * WEEK + 6 * DAY).await;
    assert_eq!(sim.until_ok(|| async { patient("a").status().await }).await, Status::Done(Some(7)));
    sim.heal().await;
    sleep(3 * DAY).await;
    assert_eq!(sim.until_ok(|| async { patient("a").status().await }).await, Status::NotStarted);
}

#[actinic::test(seeds = 10)]
async fn answers_expire_without_a_further_write(sim: Simulation) {
    for key in 0..300 {
        sim.until_ok(|| async { Account::of(0_u64).idempotent(key.to_string()).deposit(1).await }).await;
    }
    sim.heal().await;
    let before = sim.stored_bytes();
    sleep(3 * DAY).await;
    assert!(sim.stored_bytes() < before - 300 * 70, "{before} and {}", sim.stored_bytes());
}

#[actinic::test(seeds = 100, ordinary_days = true)]
async fn an_erased_entity_stays_away_through_faults(sim: Simulation) {
    let period = Duration::from_millis(sim.random(200..2_000));
    for key in [1, 2] {
        sim.until_ok(|| async { Subscriber::of(key).subscribe(period).await }).await;
    }
    for _ in 0..sim.random(0..20) {
        sim.until_ok(|| async { Subscriber::of(1).tell().bill().await }).await;
        sim.until_ok(|| async { Subscriber::of(1).tell().refuse().await }).await;
    }
    sim.until_ok(|| async { Subscriber::of(1).erase().await }).await;
    sim.heal().await;
    let bills = sim.until_ok(|| async { Subscriber::of(2).bills().await }).await;
    sleep(10 * period).await;
    // Also after a step of the clock.
    assert!(sim.until_ok(|| async { Subscriber::of(2).bills().await }).await > bills + 5);
    let is_left = |store: &Store| {
        store.entity("Subscriber", &1).unwrap().is_some()
            || store.reminders().any(|reminder| reminder.unwrap().key == 1)
            || store.messages().any(|message| message.unwrap().key == 1)
    };
    assert!(!stored(&sim, is_left).await);
}
