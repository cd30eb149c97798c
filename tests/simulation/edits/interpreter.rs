//! The workflow that runs a generated tree, and the outside world that records what it does.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use actinic::{
    prelude::*,
    simulation::shared,
    workflow::{StepError, Steps},
};
use futures::{
    future::{join, select, BoxFuture},
    FutureExt,
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::code::{Node, Step};

/// An effect is known by its run, its turns in loops and branches, and the id of its step.
pub(super) type EffectId = String;

#[derive(Default)]
pub(super) struct Record {
    /// The names that its step has had.
    pub(super) names: BTreeSet<String>,
    pub(super) keys: BTreeSet<String>,
    pub(super) has_succeeded: bool,
    /// A race can drop it, so the function need not get its result.
    pub(super) is_in_race: bool,
    pub(super) is_undone: bool,
    /// How many attempts the provider will still refuse.
    refusals: u64,
}

#[derive(Default)]
pub(super) struct Outside {
    /// The code of the build that runs.
    pub(super) build: Arc<Vec<Node>>,
    pub(super) effects: BTreeMap<EffectId, Record>,
    pub(super) attempts: u64,
    /// What the function had seen when it began each attempt.
    pub(super) seen: Vec<Seen>,
    pub(super) attempts_after_undo: Vec<EffectId>,
    pub(super) refuses_nothing: bool,
    races: u64,
}

pub(super) fn outside<R>(code: impl FnOnce(&mut Outside) -> R) -> R {
    code(&mut shared::<Mutex<Outside>>().unwrap().lock().unwrap())
}

/// What a step or a stamp has given to the function.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Seen {
    Result { name: String, of: EffectId, value: EffectId },
    Stamp { of: String, value: String },
}

/// Counts each effect.
#[remote(durable)]
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Tally(BTreeMap<EffectId, u32>);

#[remote]
impl Tally {
    fn new(_key: u8) -> Self {
        Self::default()
    }

    fn count(&mut self, effect: EffectId) {
        *self.0.entry(effect).or_default() += 1;
    }

    pub(super) fn counts(&self) -> BTreeMap<EffectId, u32> {
        self.0.clone()
    }
}

#[derive(Clone)]
struct Place {
    steps: Steps,
    path: String,
    is_in_race: bool,
    seen: Arc<Mutex<Vec<Seen>>>,
}

enum End {
    Failed(StepError),
    Refused,
}

impl Place {
    fn new(mut steps: Steps, path: String) -> Self {
        steps.retries(2, Duration::from_millis(50));
        Self { steps: steps.idempotent(), path, is_in_race: false, seen: Arc::default() }
    }

    fn within(&self, turn: u8) -> Self {
        Self { path: format!("{}.{turn}", self.path), ..self.clone() }
    }

    fn effect_of(&self, id: u32) -> EffectId {
        format!("{}:{id}", self.path)
    }

    fn see(&self, seen: Seen) {
        self.seen.lock().unwrap().push(seen);
    }

    /// Changes an entity, and then calls a provider that may refuse.
    async fn attempt(&self, step: &Step, key: String) -> Result<EffectId, String> {
        let effect = self.effect_of(step.id);
        let refusals = [0, 0, 0, 0, 0, 1, 2, 3][actinic::random(0..8) as usize];
        outside(|outside| {
            let refusals = if outside.refuses_nothing { 0 } else { refusals };
            outside.attempts += 1;
            outside.seen.extend(self.seen.lock().unwrap().iter().cloned());
            let record = outside.effects.entry(effect.clone()).or_insert(Record { refusals, ..Record::default() });
            record.names.insert(step.name.clone());
            record.keys.insert(key);
            record.is_in_race = self.is_in_race;
            outside.attempts_after_undo.extend(record.is_undone.then(|| effect.clone()));
        });
        Tally::of(0_u8).count(effect.clone()).await.map_err(|error| error.to_string())?;
        sleep(Duration::from_millis(actinic::random(0..300))).await;
        outside(|outside| {
            let record = outside.effects.get_mut(&effect).unwrap();
            let is_refused = record.refusals > 0;
            record.refusals -= u64::from(is_refused);
            record.has_succeeded |= !is_refused;
            (!is_refused).then_some(effect).ok_or("busy".to_owned())
        })
    }

    async fn effect(&self, step: &Step) -> Result<(), StepError> {
        let value = if step.is_other_site {
            self.steps.run(&step.name, |key| self.attempt(step, key)).await?
        } else {
            self.steps.run(&step.name, |own_key| self.attempt(step, own_key)).await?
        };
        self.see(Seen::Result { name: step.name.clone(), of: self.effect_of(step.id), value });
        Ok(())
    }

    async fn saga(&self, step: &Step, undo: &Step) -> Result<(), StepError> {
        let Err(error) = self.effect(step).await else { return Ok(()) };
        let mark = |key| {
            outside(|outside| outside.effects.get_mut(&self.effect_of(step.id)).map(|record| record.is_undone = true));
            self.attempt(undo, key)
        };
        let value = self.steps.shielded().run(&undo.name, mark).await?;
        self.see(Seen::Result { name: undo.name.clone(), of: self.effect_of(undo.id), value });
        Err(error)
    }

    async fn child(&self, id: u32) -> Result<(), StepError> {
        let path = self.effect_of(id);
        let value = self.steps.child(errand(&path), (path.clone(), self.is_in_race)).await?;
        self.see(Seen::Result { name: format!("errand({path})"), of: format!("{path}:0"), value });
        Ok(())
    }

    /// As `select!`, it polls its branches in another order each time.
    async fn race(&self, one: &[Node], other: &[Node]) -> Result<(), End> {
        let place = Self { is_in_race: true, ..self.clone() };
        let is_reversed = outside(|outside| {
            outside.races += 1;
            outside.races % 3 == 0
        });
        // Ids depend on the order of their calls, which a program must then leave out.
        let has_stamps = format!("{one:?}{other:?}").contains("Stamp");
        let (first, second) = if is_reversed && !has_stamps { (other, one) } else { (one, other) };
        let (result, _loser) = select(place.block(first), place.block(second)).await.factor_first();
        result
    }

    async fn node(&self, node: &Node) -> Result<(), End> {
        let done = match node {
            Node::Effect(step) => self.effect(step).await,
            Node::Refusal(step) => return Err(self.effect(step).await.map_or_else(End::Failed, |()| End::Refused)),
            Node::Saga(step, undo) => self.saga(step, undo).await,
            Node::Child(id) => self.child(*id).await,
            Node::Sleep(name, seconds) => self.steps.sleep(name, Duration::from_secs(*seconds)).await,
            Node::Signal(name) => self.steps.signal::<()>(name, Duration::from_secs(3 * 86_400)).await.map(drop),
            Node::Stamp(step) => {
                let value = format!("{:?} {}", actinic::now(), actinic::new_id());
                let stamp = Seen::Stamp { of: self.effect_of(step.id), value };
                let record = |key| {
                    outside(|outside| outside.seen.push(stamp.clone()));
                    self.attempt(step, key)
                };
                let value = self.steps.run(&step.name, record).await.map_err(End::Failed)?;
                self.see(stamp);
                self.see(Seen::Result { name: step.name.clone(), of: self.effect_of(step.id), value });
                Ok(())
            }
            Node::Loop(body) => {
                self.within(0).block(body).await?;
                return self.within(1).block(body).await;
            }
            Node::Twins(body, has_keys) => {
                let [one, other] = [0, 1].map(|turn| match has_keys {
                    true => Self { steps: self.steps.keyed(turn), ..self.within(turn) },
                    false => self.within(turn),
                });
                let (one, other) = join(one.block(body), other.block(body)).await;
                return one.and(other);
            }
            Node::Join(one, other) => {
                let (one, other) = join(self.block(one), self.block(other)).await;
                return one.and(other);
            }
            Node::Race(one, other) | Node::Namesakes(one, other) => return self.race(one, other).await,
        };
        done.map_err(End::Failed)
    }

    fn block<'a>(&'a self, nodes: &'a [Node]) -> BoxFuture<'a, Result<(), End>> {
        async move {
            for node in nodes {
                self.node(node).await?;
            }
            Ok(())
        }
        .boxed()
    }
}

#[remote(workflow, version = 1)]
async fn errand(steps: Steps, (path, is_in_race): (String, bool)) -> Result<EffectId, StepError> {
    let place = Place { is_in_race, ..Place::new(steps, path.clone()) };
    let step = Step { id: 0, name: format!("errand({path})"), is_other_site: false };
    place.steps.run("errand", |key| place.attempt(&step, key)).await
}

#[remote(workflow, version = 1)]
pub(super) async fn generated(steps: Steps, id: String) -> Result<Vec<Seen>, StepError> {
    let build = outside(|outside| outside.build.clone());
    let place = Place::new(steps, id);
    match place.block(&build).await {
        Ok(()) | Err(End::Refused) => Ok(place.seen.lock().unwrap().clone()),
        Err(End::Failed(error)) => Err(error),
    }
}
