//! Programs that leave each kind of row in an entity store, and each part of a detached actor's record.

use std::{collections::BTreeMap, net::IpAddr};

use actinic::{prelude::*, topic::DurableTopic};
use serde::{Deserialize, Serialize};

use super::program::Tally;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Profile {
    address: IpAddr,
    number: u128,
    limits: BTreeMap<String, Option<Result<f64, i8>>>,
}

pub(crate) fn profile() -> Profile {
    Profile { address: [192, 0, 2, 1].into(), number: 1 << 100, limits: [("day".to_owned(), Some(Ok(0.5)))].into() }
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
pub(crate) struct Account {
    balance: i64,
    profile: Option<Profile>,
}

#[remote]
impl Account {
    fn new(_owner: String) -> Self {
        Self { balance: 0, profile: None }
    }

    fn open(&mut self, profile: Profile) {
        self.profile = Some(profile);
    }

    #[remote(event)]
    fn deposit(&mut self, amount: i64) {
        self.balance += amount;
    }

    /// Fails while the key `closed` exists, so that its message stays in the outbox.
    fn receive(&mut self, amount: i64) {
        let rt = Runtime::current().unwrap();
        let is_closed = rt.kv_get("closed").unwrap().is_some();
        rt.kv_put(format!("attempt {amount}"), "", true).unwrap();
        assert!(!is_closed, "on purpose");
        self.balance += amount;
    }

    fn balance(&self) -> i64 {
        self.balance
    }

    fn profile(&self) -> Option<Profile> {
        self.profile.clone()
    }
}

/// Leaves a snapshot, an event, a receipt, a reminder, and a topic with a subscription.
pub(crate) fn entities(rt: &Runtime) {
    let ada = Account::of("ada");
    rt.get(ada.open(profile())).unwrap();
    rt.get(ada.deposit(100)).unwrap();
    rt.get(ada.remind_every("century", Duration::from_secs(100 * 365 * 86_400)).deposit(1)).unwrap();
    rt.get(Account::of("bob").tell().deposit(20)).unwrap();
    while rt.get(Account::of("bob").balance()).unwrap() == 0 {}
    let topic = DurableTopic::<String>::new("news");
    let mut reader = topic.subscribe("reader").unwrap();
    for message in ["first", "second"] {
        rt.get(topic.publish(message.to_owned())).unwrap();
    }
    assert_eq!(reader.recv().unwrap(), "first");
    rt.get(reader.ack()).unwrap();
}

/// Leaves a message and the tick of a reminder in the outbox.
pub(crate) fn undelivered(rt: &Runtime) {
    rt.kv_put("closed", "", true).unwrap();
    rt.get(Account::of("cy").tell().receive(3)).unwrap();
    rt.get(Account::of("dee").remind("once", Duration::ZERO).receive(4)).unwrap();
    while rt.kv_keys("attempt").unwrap().len() < 2 {}
}

/// Leaves a detached actor with a checkpoint, logged calls and saved answers.
pub(crate) fn detached(rt: &Runtime) {
    let options = Tally::options().name("kept").lifetime(Lifetime::Detached).max_restarts(-1).max_task_retries(-1);
    let tally = options.checkpoint_every(3).replay_calls(true).remote(10);
    for amount in 1..=5 {
        rt.get(tally.add(amount)).unwrap();
    }
}
