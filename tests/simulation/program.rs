//! The simulated service: accounts, a cache, a workflow with a provider, and reminders. Its `Witness` sees what no crash can undo.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
};

use actinic::{
    entity::call_id,
    prelude::*,
    simulation::shared,
    topic::DurableTopic,
    workflow::{StepError, Steps},
};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, Instant};

pub(crate) const DAY: Duration = Duration::from_secs(86_400);

#[derive(Default)]
pub(crate) struct Witness {
    pub(crate) violations: Vec<String>,
    /// The idempotency keys of the provider's charges, by their purpose.
    pub(crate) charges: BTreeMap<String, BTreeSet<String>>,
    /// The number of activations of each cache.
    activations: BTreeMap<u64, u64>,
}

pub(crate) fn witness<R>(look: impl FnOnce(&mut Witness) -> R) -> R {
    look(&mut shared::<Mutex<Witness>>().unwrap().lock().unwrap())
}

/// It charges, and answers the first request for each purpose with an error.
async fn charge(purpose: String, key: String) -> Result<(), String> {
    let is_first = witness(|witness| {
        let keys = witness.charges.entry(purpose).or_default();
        keys.insert(key) && keys.len() == 1
    });
    sleep(Duration::from_millis(20)).await;
    (!is_first).then_some(()).ok_or_else(|| "the provider's answer was lost".to_owned())
}

#[remote(durable, idle_timeout = Duration::from_millis(400))]
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Account {
    id: u64,
    pub(crate) balance: i64,
    /// The number of transfers to each account.
    pub(crate) sent: BTreeMap<u64, u64>,
    /// The numbers of the transfers from each account, in the order of their effect.
    pub(crate) received: BTreeMap<u64, Vec<u64>>,
    pub(crate) marks: Vec<u64>,
    pub(crate) payments: u32,
}

#[remote]
impl Account {
    fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    #[remote(event)]
    pub(crate) fn deposit(&mut self, amount: i64) {
        self.balance += amount;
    }

    /// Several messages, so that they are under way together.
    pub(crate) fn transfer(&mut self, to: u64, count: u64) {
        for _ in 0..count {
            let number = self.sent.entry(to).or_default();
            *number += 1;
            self.balance -= 1;
            Account::of(to).tell().receive(self.id, *number);
        }
        DurableTopic::<u64>::new("transfers").publish(count);
    }

    async fn receive(&mut self, from: u64, number: u64) {
        sleep(Duration::from_millis(number % 3 * 10)).await;
        self.balance += 1;
        self.received.entry(from).or_default().push(number);
    }

    pub(crate) async fn mark(&mut self, mark: u64) {
        sleep(Duration::from_millis(5)).await;
        self.marks.push(mark);
    }

    pub(crate) async fn pay(&mut self, purpose: String) -> Result<(), String> {
        charge(purpose, call_id().unwrap()).await?;
        self.payments += 1;
        Ok(())
    }

    /// Waits for another account, which can be waiting for this one.
    pub(crate) async fn ask(&mut self, other: u64) -> Result<i64, TaskError> {
        sleep(Duration::from_millis(500)).await;
        Ok(Account::of(other).state().await?.balance)
    }

    pub(crate) fn state(&self) -> Account {
        self.clone()
    }
}

#[remote(entity)]
pub(crate) struct Cache {
    key: u64,
    activation: u64,
}

#[remote]
impl Cache {
    fn new(key: u64) -> Self {
        let count =
            |witness: &mut Witness| *witness.activations.entry(key).and_modify(|count| *count += 1).or_default();
        Self { key, activation: witness(count) }
    }

    pub(crate) async fn touch(&mut self) {
        witness(|witness| {
            if witness.activations[&self.key] != self.activation {
                witness.violations.push(format!("a call of cache {} starts in a replaced activation", self.key));
            }
        });
        // Further calls wait in the mailbox meanwhile.
        sleep(Duration::from_millis(30)).await;
    }
}

#[remote(workflow)]
pub(crate) async fn order(mut steps: Steps, id: u64) -> Result<bool, StepError> {
    steps.run("charge", |key| charge(format!("order {id}"), key)).await?;
    let is_packed = steps.signal::<()>("packed", DAY).await?.is_some();
    if !is_packed {
        steps.run("refund", |key| charge(format!("refund {id}"), key)).await?;
    }
    Ok(is_packed)
}

/// It is passivated between its calls, and each activation sets its reminder again.
#[remote(durable, idle_timeout = Duration::from_secs(60))]
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Subscription {
    pub(crate) bills: u32,
    pub(crate) alarms: Vec<u64>,
}

/// The start of the run.
pub(crate) struct Began(pub(crate) Instant);

impl Default for Began {
    fn default() -> Self {
        Self(Instant::now())
    }
}

#[remote]
impl Subscription {
    fn new(_id: u64) -> Self {
        Self::default()
    }

    #[hook]
    fn started(&mut self) {
        SubscriptionHandle::current().unwrap().remind_every("bill", DAY).bill();
    }

    fn bill(&mut self) {
        self.bills += 1;
    }

    pub(crate) fn set_alarm(&mut self, number: u64, delay: Duration) {
        let due = shared::<Began>().unwrap().0.elapsed() + delay;
        SubscriptionHandle::current().unwrap().remind(&format!("alarm {number}"), delay).alarm(number, due);
    }

    /// Returns whether the alarm has not rung. It takes a while, so that the alarm can become due meanwhile.
    pub(crate) async fn cancel_alarm(&mut self, number: u64) -> bool {
        sleep(Duration::from_millis(100)).await;
        SubscriptionHandle::current().unwrap().cancel_reminder(&format!("alarm {number}"));
        !self.alarms.contains(&number)
    }

    fn alarm(&mut self, number: u64, due: Duration) {
        if shared::<Began>().unwrap().0.elapsed() < due {
            witness(|witness| witness.violations.push(format!("alarm {number} rings early")));
        }
        self.alarms.push(number);
    }

    pub(crate) fn state(&self) -> Subscription {
        self.clone()
    }
}
