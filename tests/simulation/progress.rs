//! A slow storage, and retries that keep their order.

use std::{
    collections::{HashMap, HashSet},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use actinic::{
    prelude::*,
    simulation::{shared, Simulation},
};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::program::Account;

// Guarantee: A slow storage stops no service.
// Also tested by `replicas_serve_and_take_over_with_answers_a_second_late`.
#[actinic::test(seeds = 10)]
async fn calls_complete_while_the_storage_is_slow(sim: Simulation) {
    sim.heal().await;
    sim.slow_storage(Duration::from_millis(sim.random(300..1_001)), Duration::from_secs(600));
    for _ in 0..10 {
        let calls = sim.request(async { join_all((0..12_u64).map(|id| Account::of(id).deposit(1))).await });
        assert_eq!(timeout(Duration::from_secs(15), calls).await, Ok(Ok(vec![Ok(()); 12])));
    }
}

#[actinic::test(seeds = 5)]
async fn replicas_start_and_take_over_while_the_storage_is_slow(sim: Simulation) {
    for round in 0..5_u64 {
        sim.slow_storage(Duration::from_secs(1), Duration::from_secs(600));
        let deposit = sim.until_ok(|| async { Account::of(round).idempotent("a").deposit(1).await });
        timeout(Duration::from_secs(500), deposit).await.unwrap();
    }
}

#[remote(durable)]
#[derive(Clone, Default, Serialize, Deserialize)]
struct Feed {
    numbers: Vec<u64>,
    ids: HashMap<String, HashSet<u64>>,
}

#[remote]
impl Feed {
    fn new(_key: u64) -> Self {
        Self::default()
    }

    fn send(&mut self, numbers: HashSet<u64>) {
        for number in (0..20).filter(|number| numbers.contains(number)) {
            drop(Feed::of(1_u64).tell().publish(number, numbers.clone()));
        }
    }

    /// Every third attempt fails, and so does each one with the number 7.
    #[remote(ordered, max_attempts = 8)]
    fn publish(&mut self, number: u64, all: HashSet<u64>) -> Result<(), String> {
        self.numbers.push(number);
        self.ids.insert(actinic::new_id(), all);
        let attempt = shared::<AtomicU64>().unwrap().fetch_add(1, Relaxed);
        (attempt % 3 != 1 && number != 7).then_some(()).ok_or("busy".to_owned())
    }

    fn numbers(&self) -> Vec<u64> {
        self.numbers.clone()
    }
}

#[actinic::test(seeds = 20)]
async fn ordered_retries_keep_the_order_of_their_sender(sim: Simulation) {
    for first in [0, 10] {
        let numbers = HashSet::from_iter(first..first + 10);
        sim.until_ok(|| async { Feed::of(0_u64).idempotent(first.to_string()).send(numbers.clone()).await }).await;
    }
    sleep(Duration::from_secs(3_600)).await;
    assert_eq!(sim.until_ok(|| async { Feed::of(1_u64).numbers().await }).await, Vec::from_iter((0..7).chain(8..20)));
}
