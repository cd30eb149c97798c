//! Tests of actors: order, handles, concurrency, mailboxes, names, timers and deaths.

use actinic::{prelude::*, TaskErrorKind};

use crate::{
    handles,
    kit::{self, failure, Gate},
};

use crate::{leftovers, mailboxes as shared_mailboxes};

mod concurrency;
mod endings;
mod failures;
mod lives;
mod mailboxes;
mod names;
mod order;
mod timers;
mod unread;

pub(crate) fn runtime(cpus: u32) -> Runtime {
    Runtime::builder().num_cpus(cpus).init().unwrap()
}

#[remote]
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct Log {
    entries: Vec<i64>,
}

#[remote]
impl Log {
    fn new() -> Self {
        Self { entries: Vec::new() }
    }

    fn push(&mut self, entry: i64) -> usize {
        self.entries.push(entry);
        self.entries.len()
    }

    fn entries(&self) -> Vec<i64> {
        self.entries.clone()
    }

    fn pass(&mut self, gate: Gate) -> usize {
        gate.pass();
        self.entries.len()
    }

    fn fall(&mut self, message: String) -> i64 {
        panic!("{message}")
    }

    const FIRST: usize = 2;

    /// `Self` in a signature is the class.
    fn merge(&mut self, other: Self) -> [i64; Self::FIRST] {
        self.entries.extend(other.entries);
        std::array::from_fn(|at| self.entries[at])
    }

    fn state(&self) -> Self {
        self.clone()
    }

    fn sum_with(&self, other: i64) -> Result<i64, String> {
        match self.entries.len() {
            0 => Err("there are no entries".to_owned()),
            _ => Ok(self.entries.iter().sum::<i64>() + other),
        }
    }
}

#[remote]
pub(crate) fn id(value: i64) -> i64 {
    value
}

#[remote]
pub(crate) fn pass(gate: Gate) -> i64 {
    gate.pass();
    7
}

pub(crate) fn died<T>(result: Result<T, TaskError>) -> String {
    let error = failure(result);
    match error.kind() {
        TaskErrorKind::ActorDied { reason, .. } => reason.clone(),
        _ => panic!("{error}"),
    }
}

#[remote]
pub(crate) struct Room {
    visits: usize,
}

#[remote]
impl Room {
    fn new() -> Self {
        Self { visits: 0 }
    }

    async fn meet_async(&self, gate: Gate, count: usize) -> usize {
        let _inside = gate.enter();
        gate.wait_for_async(count).await;
        count
    }

    async fn visit_async(&mut self, gate: Gate) -> usize {
        let _inside = gate.enter();
        for _ in 0..3 {
            tokio::task::yield_now().await;
        }
        self.visits += 1;
        self.visits
    }

    async fn fall_async(&self) -> i64 {
        tokio::task::yield_now().await;
        panic!("fell between awaits")
    }

    /// The first attempt never ends.
    async fn answer_again(&self, tries: Gate) -> usize {
        tries.arrive();
        if tries.arrived() == 1 {
            std::future::pending().await
        }
        tries.arrived()
    }

    async fn meet_and_fall(&self, gate: Gate, count: usize) -> i64 {
        gate.arrive();
        gate.wait_for_async(count).await;
        panic!("all fell")
    }

    async fn wait_for_ever(&self, gate: Gate) -> i64 {
        gate.arrive();
        std::future::pending().await
    }

    fn meet(&self, gate: Gate, count: usize) -> usize {
        let _inside = gate.enter();
        gate.wait_for(count);
        count
    }

    fn stay(&self, gate: Gate) -> usize {
        let _inside = gate.enter();
        gate.hold();
        1
    }

    #[remote(concurrency_group = "io")]
    fn stay_io(&self, gate: Gate) -> usize {
        let _inside = gate.enter();
        gate.hold();
        2
    }

    fn visit(&mut self, gate: Gate) -> usize {
        let _inside = gate.enter();
        self.visits += 1;
        self.visits
    }

    fn visits(&self) -> usize {
        self.visits
    }
}

#[remote]
pub(crate) struct Shelf;

#[remote]
impl Shelf {
    fn new() -> Self {
        Self
    }

    /// Without a yield, which takes a whole time slice on a busy machine.
    fn glance(&self, gate: Gate) -> usize {
        let _inside = gate.enter();
        1
    }

    fn read(&self, gate: Gate) -> usize {
        let _inside = gate.enter();
        std::thread::yield_now();
        1
    }
}
