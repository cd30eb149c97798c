//! The tasks of `tokio::spawn` belong to their replica.

use std::sync::Mutex;

use actinic::{
    prelude::*,
    service::ReplicaId,
    simulation::{shared, Simulation},
};
use tokio::time::{sleep, Instant};

use crate::program::Account;

#[actinic::test(seeds = 40)]
async fn a_task_can_call_an_entity(sim: Simulation) {
    for number in 1..=10 {
        let deposit = move || async move { Account::of(1_u64).idempotent(format!("{number}")).deposit(1).await };
        sim.until_ok(|| async { tokio::spawn(deposit()).await.unwrap() }).await;
    }
    sim.heal().await;
    assert_eq!(sim.until_ok(|| async { Account::of(1_u64).state().await }).await.balance, 10);
}

/// The replica of each beat.
type Beats = Mutex<Vec<ReplicaId>>;

async fn beat() {
    let replica = ReplicaId::of(&Runtime::current().unwrap());
    loop {
        sleep(Duration::from_secs(1)).await;
        shared::<Beats>().unwrap().lock().unwrap().push(replica);
    }
}

#[actinic::test(seeds = 40)]
async fn only_living_replicas_run_their_tasks(sim: Simulation) {
    sim.start(|| async { drop(tokio::spawn(beat())) });
    for _ in 0..20 {
        sim.until_ok(|| async { Account::of(1_u64).deposit(1).await }).await;
    }
    sim.heal().await;
    let beats = shared::<Beats>().unwrap();
    beats.lock().unwrap().clear();
    sleep(Duration::from_secs(2)).await;
    let mut replicas = beats.lock().unwrap().clone();
    replicas.sort_unstable();
    replicas.dedup();
    assert_eq!(replicas.len(), 3);
}

#[remote(entity)]
struct Spawner;

#[remote]
impl Spawner {
    fn new(_key: u64) -> Self {
        Self
    }

    async fn deposit(&self) -> bool {
        tokio::spawn(async { Account::of(1_u64).deposit(1).await.is_ok() }).await.unwrap()
    }
}

#[actinic::test(seeds = 5)]
async fn a_method_can_spawn_a_task(sim: Simulation) {
    sim.heal().await;
    assert!(sim.until_ok(|| async { Spawner::of(1_u64).deposit().await }).await);
}

#[actinic::test(seeds = 3)]
async fn the_replicas_have_the_clock_of_the_test_and_timers_are_hardly_late(sim: Simulation) {
    sim.heal().await;
    for delay in [1, 7, 150, 2_000, 3_600_000, 30 * 86_400_000].map(Duration::from_millis) {
        let before = Instant::now();
        let timed = async move {
            let began = Instant::now();
            sleep(delay).await;
            (began, Instant::now())
        };
        let (began, ended) = sim.request(async { tokio::spawn(timed).await.unwrap() }).await.unwrap();
        assert_eq!((began, ended), (before, Instant::now()));
        let latest = delay + delay / 20 + Duration::from_millis(2);
        assert!((delay..=latest).contains(&(ended - began)), "{delay:?} has taken {:?}", ended - began);
    }
}
