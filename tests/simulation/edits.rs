//! Generated workflows are edited, deployed and rolled back while their runs fail, retry, wait for days and are cancelled.
//!
//! The rules: each effect happens once, each result reaches its own step, and a run that succeeds accounts for all its effects.

mod code;
mod interpreter;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actinic::{
    entity::Store,
    prelude::*,
    simulation::Simulation,
    workflow::{stopped_runs, Status, StoppedRun},
};
use tokio::time::sleep;

use self::{
    code::{Author, Edit, Node},
    interpreter::{generated, outside, Seen, Tally},
};
use crate::program::DAY;

const RUNS: [&str; 3] = ["a", "b", "c"];
const ROUNDS_MAX: u32 = 60;

struct Operator<'a> {
    sim: &'a Simulation,
    author: Author<'a>,
    /// The builds that a rollback returns to.
    earlier: Vec<Arc<Vec<Node>>>,
    started: usize,
    /// Whether a deploy may have stopped a run.
    may_stop: bool,
    /// Whether the builds have only added steps.
    has_only_added: bool,
    /// The runs and the names for which it has allowed a change. No rule holds for those steps.
    allowed: BTreeSet<(String, String)>,
}

fn signals_of(build: &[Node]) -> Vec<String> {
    let of_node = |node: &Node| match node {
        Node::Signal(name) => vec![name.clone()],
        Node::Loop(body) | Node::Twins(body, _) => signals_of(body),
        Node::Join(one, other) | Node::Race(one, other) => [signals_of(one), signals_of(other)].concat(),
        _ => Vec::new(),
    };
    build.iter().flat_map(of_node).collect()
}

impl<'a> Operator<'a> {
    /// Starts the first run.
    async fn start(sim: &'a Simulation, first_build: fn(&mut Author<'a>) -> Vec<Node>) -> Self {
        // A stopped run keeps its message by a panic.
        sim.expect_panics(" step `");
        let mut author = Author::new(sim);
        let build = Arc::new(first_build(&mut author));
        sim.note(format!("begins with {build:?}"));
        outside(|outside| outside.build = build);
        let mut operator = Self {
            sim,
            author,
            earlier: Vec::new(),
            started: 0,
            may_stop: false,
            has_only_added: true,
            allowed: BTreeSet::new(),
        };
        operator.start_next().await;
        operator
    }

    fn deploy(&mut self, edit: fn(&mut Author<'a>, &mut Vec<Node>) -> Edit) {
        self.may_stop = true;
        let mut build = outside(|outside| (*outside.build).clone());
        self.has_only_added &= edit(&mut self.author, &mut build) == Edit::Addition;
        self.sim.note(format!("deploys {build:?}"));
        self.earlier.push(outside(|outside| std::mem::replace(&mut outside.build, Arc::new(build))));
    }

    fn roll_back(&mut self) {
        if let Some(build) = self.earlier.pop() {
            self.sim.note("rolls back");
            self.has_only_added = false;
            outside(|outside| outside.build = build);
        }
    }

    async fn start_next(&mut self) {
        if let Some(id) = RUNS.get(self.started) {
            self.started += 1;
            self.sim.until_ok(|| async { generated(*id).start((*id).to_owned()).await }).await;
        }
    }

    /// Returns whether the run continues.
    async fn retry(&self, id: &str) -> bool {
        let retry = async || match generated(id).retry().await {
            Err(error) if !error.is_exception() => Err(error),
            retried => Ok(retried.is_ok()),
        };
        self.sim.until_ok(retry).await
    }

    async fn act(&mut self) {
        let sim = self.sim;
        let id = RUNS[sim.random(0..self.started as u64) as usize];
        match sim.random(0..12) {
            0 | 1 => self.start_next().await,
            2..5 => self.deploy(|author, build| author.edit(build, true)),
            5 => self.roll_back(),
            6 if sim.random(0..3) == 0 => sim.until_ok(|| async { unless_ended(generated(id).cancel().await) }).await,
            7 | 8 => _ = self.retry(id).await,
            _ => {
                for name in outside(|outside| signals_of(&outside.build)) {
                    sim.until_ok(|| async { unless_ended(generated(id).signal(&name, ()).await) }).await;
                }
            }
        }
        self.pause().await;
    }

    async fn pause(&self) {
        let pause = [0, 200, 2_000, 100_000, 200_000_000][self.sim.random(0..5) as usize];
        sleep(Duration::from_millis(pause + self.sim.random(0..pause + 1))).await;
    }

    async fn status(&self, id: &str) -> Status<Vec<Seen>> {
        self.sim.until_ok(|| async { generated(id).status().await }).await
    }

    async fn mend(&mut self, id: &str, reason: &str) {
        assert!(self.may_stop, "a run has stopped needlessly: {reason}");
        let list = async || stopped_runs(&Store::of(&Runtime::current()?)?).collect::<Result<Vec<StoppedRun>, _>>();
        let listed = self.sim.until_ok(list).await.into_iter().find(|run| run.id == id);
        // Another build may have stopped it.
        let Some(listed) = listed else {
            self.retry(id).await;
            return;
        };
        assert!(!listed.changed_steps.is_empty(), "no step is named for {reason}");
        if !self.earlier.is_empty() && self.sim.random(0..2) == 0 {
            return self.roll_back();
        }
        for name in listed.changed_steps {
            self.sim.note(format!("allows a change of {name} in {id}"));
            self.sim.until_ok(|| async { generated(id).allow_change(&name).await }).await;
            self.allowed.insert((id.to_owned(), name));
        }
    }

    /// Returns whether the run has ended for good.
    async fn attend(&mut self, id: &str) -> bool {
        match self.status(id).await {
            Status::Done(_) | Status::Cancelled => true,
            Status::Failed(error) => {
                // The first retry may only make up for an added wait.
                let attempts = outside(|outside| outside.attempts);
                for _ in 0..2 {
                    if !self.retry(id).await {
                        return true;
                    }
                    sleep(10 * DAY).await;
                    if attempts != outside(|outside| outside.attempts)
                        || self.status(id).await != Status::Failed(error.clone())
                    {
                        return false;
                    }
                }
                panic!("a retry of {id} has done nothing about: {error}")
            }
            Status::Stopped { reason, .. } => {
                self.mend(id, &reason).await;
                false
            }
            _ => false,
        }
    }

    /// Brings all runs to their ends, and checks the rules.
    async fn finish(mut self) {
        self.sim.heal().await;
        let mut open = RUNS[..self.started].to_vec();
        for round in 0.. {
            assert!(round < ROUNDS_MAX, "a run does not end: {} is {:?}", open[0], self.status(open[0]).await);
            sleep(3 * DAY).await;
            for id in std::mem::take(&mut open) {
                if !self.attend(id).await {
                    open.push(id);
                }
            }
            if open.is_empty() {
                break;
            }
        }
        self.check().await;
    }

    fn is_allowed(&self, effect: &str, name: &str) -> bool {
        self.allowed.contains(&(effect[..1].to_owned(), name.to_owned()))
    }

    fn has_allowed_any(&self, effect: &str) -> bool {
        self.allowed.iter().any(|(id, _)| effect.starts_with(id))
    }

    fn check_seen(&self, all: &[Seen]) {
        let mut stamps = BTreeMap::new();
        for seen in all {
            match seen {
                Seen::Result { name, of, value } => {
                    let has_twins = self.has_allowed_any(of) && of.contains('.');
                    assert!(of == value || self.is_allowed(of, name) || has_twins, "a result is mixed up: {seen:?}");
                }
                Seen::Stamp { of, value } => {
                    let first = *stamps.entry(of).or_insert(value);
                    let may_move = !self.has_only_added || !self.allowed.is_empty();
                    assert!(first == value || may_move, "a stamp has moved: {of} from {first} to {value}");
                }
            }
        }
    }

    async fn check(&self) {
        let mut results = BTreeMap::new();
        for id in &RUNS[..self.started] {
            if let Status::Done(seen) = self.status(id).await {
                results.insert(*id, seen);
            }
        }
        let counts = self.sim.until_ok(|| async { Tally::of(0_u8).counts().await }).await;
        let outside = outside(std::mem::take);
        self.check_seen(&outside.seen.into_iter().chain(results.values().flatten().cloned()).collect::<Vec<_>>());
        for effect in &outside.attempts_after_undo {
            assert!(self.has_allowed_any(effect), "an effect is repeated after its compensation: {effect}");
        }
        for (effect, record) in &outside.effects {
            let has_twins = self.has_allowed_any(effect) && effect.contains('.');
            if has_twins || record.names.iter().any(|name| self.is_allowed(effect, name)) {
                continue;
            }
            let count = counts.get(effect).copied().unwrap_or(0);
            assert!(record.keys.len() == 1 && count <= 1, "an effect has happened twice: {effect}");
            let is_own = |seen: &Seen| matches!(seen, Seen::Result { of, .. } if of == effect);
            let is_lost = results.get(&effect[..1]).is_some_and(|seen| !seen.iter().any(is_own));
            assert!(!(is_lost && record.has_succeeded && !record.is_in_race), "an effect is unaccounted for: {effect}");
        }
    }
}

// Guarantee: Through edits, rollbacks, retries and cancels, each effect of a workflow happens once, and each result reaches its own
// step, or the run stops.
// Also tested by `a_function_that_returns_early_stops_its_run`, `an_added_step_mixes_up_no_branches`.
#[actinic::test(seeds = 60)]
async fn edited_workflows_keep_their_books(sim: Simulation) {
    let mut operator = Operator::start(&sim, |author| author.block(0)).await;
    for _ in 0..10 {
        operator.act().await;
    }
    operator.finish().await;
}

/// The test above accepts any stop of an edited run. Here no step fails, and one build adds a step, so no run may stop.
#[actinic::test(seeds = 20)]
async fn edited_workflows_keep_twins_apart(sim: Simulation) {
    outside(|outside| outside.refuses_nothing = true);
    let mut operator = Operator::start(&sim, Author::twins_before_a_wait).await;
    operator.pause().await;
    operator.deploy(|author, build| author.add_to_twins(build));
    operator.may_stop = false;
    operator.finish().await;
}

/// Accepts the refusal of a run that has ended.
fn unless_ended(result: Result<(), actinic::TaskError>) -> Result<(), actinic::TaskError> {
    result.or_else(|error| if error.is_exception() { Ok(()) } else { Err(error) })
}
