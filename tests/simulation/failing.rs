//! The same rules for an entity of which half the activations fail, and a method panics beside another one.

use std::{collections::BTreeSet, panic::resume_unwind, sync::Mutex};

use actinic::{
    prelude::*,
    simulation::{shared, Simulation},
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const ROUNDS: u64 = 8;

#[derive(Default)]
struct Seen {
    activations: u64,
    is_mended: bool,
    /// The rounds in which the method has panicked, and those in which the read has ended.
    panicked: BTreeSet<u64>,
    read: BTreeSet<u64>,
}

fn seen<R>(look: impl FnOnce(&mut Seen) -> R) -> R {
    look(&mut shared::<Mutex<Seen>>().unwrap().lock().unwrap())
}

#[remote(durable, idle_timeout = Duration::from_millis(100))]
#[derive(Clone, Default, Serialize, Deserialize)]
struct Flaky {
    /// The numbers of the messages, each with whether the read before it had ended.
    messages: Vec<(u64, bool)>,
    calls: Vec<u64>,
}

#[remote]
impl Flaky {
    fn new(_key: u64) -> Self {
        Self::default()
    }

    #[hook]
    fn started(&mut self) {
        seen(|seen| seen.activations += 1);
        if seen(|seen| !seen.is_mended && seen.activations % 2 == 1) {
            resume_unwind(Box::new("on purpose"));
        }
    }

    fn send(&mut self, round: u64) {
        let receiver = Flaky::of(1_u64);
        receiver.tell().push(2 * round, None);
        receiver.tell().read(round);
        receiver.tell().panic_once(round);
        receiver.tell().push(2 * round + 1, Some(round));
    }

    fn push(&mut self, number: u64, after_read: Option<u64>) {
        self.messages.push((number, after_read.is_none_or(|round| seen(|seen| seen.read.contains(&round)))));
    }

    async fn read(&self, round: u64) {
        sleep(Duration::from_millis(20)).await;
        seen(|seen| seen.read.insert(round));
    }

    fn panic_once(&self, round: u64) {
        if seen(|seen| seen.panicked.insert(round)) {
            resume_unwind(Box::new("on purpose"));
        }
    }

    fn call(&mut self, number: u64) {
        self.calls.push(number);
    }

    fn state(&self) -> Flaky {
        self.clone()
    }
}

#[actinic::test(seeds = 30)]
async fn failing_entities_keep_their_rules(sim: Simulation) {
    let mut answered = Vec::new();
    let mut refused = Vec::new();
    for round in 0..ROUNDS {
        for number in 3 * round..3 * round + 3 {
            let called = sim.request(async { Flaky::of(2_u64).call(number).await }).await;
            answered.extend(matches!(called, Ok(Ok(()))).then_some(number));
            refused.extend(matches!(called, Ok(Err(error)) if error.is_safe_to_retry()).then_some(number));
        }
        sim.until_ok(|| async { Flaky::of(0_u64).idempotent(round.to_string()).send(round).await }).await;
        sleep(Duration::from_millis(sim.random(0..300))).await;
    }
    sim.heal().await;
    // Until now, each retry of the first message may have met a failing activation, and that of the second one the good one.
    seen(|seen| seen.is_mended = true);
    sim.heal().await;
    let state = |key: u64| sim.until_ok(move || async move { Flaky::of(key).state().await });
    let expected: Vec<_> = (0..2 * ROUNDS).map(|number| (number, true)).collect();
    assert_eq!(state(1).await.messages, expected, "a message is missing, or has overtaken an earlier one");
    let calls = state(2).await.calls;
    assert_eq!(BTreeSet::from_iter(&calls).len(), calls.len(), "a call has taken effect twice: {calls:?}");
    // The call of a lost replica can arrive after later calls of other replicas.
    let stored: Vec<_> = calls.iter().copied().filter(|number| answered.contains(number)).collect();
    assert_eq!(stored, answered, "an answered call is lost, or has changed its place");
    assert!(!refused.iter().any(|number| calls.contains(number)), "a call that was safe to retry has taken effect");
}
