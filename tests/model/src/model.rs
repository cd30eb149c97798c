//! The sequential model: it predicts each result of a program.
//!
//! Each task runs at once, in the order of the steps. If the answer depends on timing, as after a cancellation, the
//! model accepts every answer.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::program::{Amount, Body, By, Expect, Method, New, Options, Step, Steps, Stream, Task, Var};

/// Where a program runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Machine {
    /// An embedded runtime with this number of CPUs.
    Embedded(u32),
    /// A cluster with this number of nodes, each with two CPUs.
    Cluster(u32),
}

impl Machine {
    pub(crate) fn cpus_of_a_node(self) -> u32 {
        match self {
            Self::Embedded(cpus) => cpus,
            Self::Cluster(_) => 2,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
enum Known {
    Number(u64),
    Object(Expect),
    Actor(Actor),
    Group(Group),
}

/// The state of an actor that only the known steps have called.
#[derive(Clone, Debug, PartialEq)]
struct Actor {
    new: New,
    state: u64,
    is_dead: bool,
    /// The state is unknown: there are other callers, or the actor ends at an unknown time.
    is_loose: bool,
    is_shaky: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Group {
    Placed,
    Pending,
    Removed { was_placed: bool },
}

type Env = BTreeMap<Var, Known>;

/// The result of a list of steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Done,
    Panicked,
    Failed,
}

/// Stores the expected result in each step.
pub(crate) fn foresee(program: &mut [Step], machine: Machine) {
    let mut loose = BTreeSet::new();
    let mut shaky = BTreeSet::new();
    let mut names = BTreeSet::new();
    // Nested code, such as a `Drop`, can run several times. Its runs then share their named actors.
    let of_main: BTreeSet<_> =
        program.iter().filter_map(|step| if let Step::New { out, .. } = step { Some(*out) } else { None }).collect();
    visit(program, &mut |step| match step {
        Step::Cancel { of } | Step::Kill { of } | Step::Restart { of } => drop(loose.insert(*of)),
        // The calls of one caller are ordered, those of several callers are not.
        Step::Task { task, .. } => {
            loose.extend(task.takes.iter().filter(|(_, by)| *by == By::Handle).map(|(var, _)| *var))
        }
        Step::Thread { steps } => {
            let inside =
                steps.iter().filter_map(|step| if let Step::New { out, .. } = step { Some(*out) } else { None });
            let used = steps.iter().filter_map(|step| if let Step::Call { of, .. } = step { Some(*of) } else { None });
            loose.extend(used.chain(inside));
        }
        // A reader that panics may or may not end other readers.
        Step::Call { of, method, body, .. } if !method.changes() && body.steps.contains(&Step::Panic) => {
            shaky.insert(*of);
        }
        // The callback crashes the actor at any time.
        Step::Timer { of, steps, .. } if panics(steps) => drop(loose.insert(*of)),
        Step::New { out, new } if new.name.is_some_and(|name| !names.insert(name) || !of_main.contains(out)) => {
            loose.insert(*out);
        }
        _ => {}
    });
    // The first actor with a shared name.
    let mut shared = BTreeSet::new();
    visit(program, &mut |step| match step {
        Step::New { out, new: New { name: Some(name), .. } } if loose.contains(out) => drop(shared.insert(*name)),
        _ => {}
    });
    visit(program, &mut |step| match step {
        Step::New { out, new: New { name: Some(name), .. } } if shared.contains(name) => drop(loose.insert(*out)),
        _ => {}
    });
    // Cancelling one result cancels the task, and so its other results.
    visit(program, &mut |step| match step {
        Step::Split { outs, .. } if outs.iter().any(|out| loose.contains(out)) => loose.extend(outs.iter().copied()),
        _ => {}
    });
    Model { machine, shaky, loose, repeats: Cell::new(false) }.steps(program, &mut Env::new(), false);
}

/// Whether the steps may end in a panic of their own thread.
fn panics(steps: &[Step]) -> bool {
    steps.iter().any(|step| match step {
        Step::Panic => true,
        Step::Thread { steps } => panics(steps),
        _ => false,
    })
}

/// Calls `see` for each step, including nested ones.
pub(crate) fn visit(list: &[Step], see: &mut dyn FnMut(&Step)) {
    for step in list {
        see(step);
        for inner in step.inner() {
            visit(inner, see);
        }
    }
}

struct Model {
    machine: Machine,
    /// Actors in an unknown state, because readers may panic at any time. But they restart.
    shaky: BTreeSet<Var>,
    /// Objects and actors that are cancelled, killed or shared, so that every answer is valid.
    loose: BTreeSet<Var>,
    /// Whether the present steps may run several times, so that only the first run has the early attempts.
    repeats: Cell<bool>,
}

impl Model {
    /// `loose`: the steps may be interrupted or read unknown values, so every answer is valid.
    fn steps(&self, list: &mut [Step], env: &mut Env, mut loose: bool) -> End {
        for step in list {
            match step {
                Step::Put { out, value } => {
                    let known = if self.loose.contains(out) { Expect::Any } else { Expect::Value(*value) };
                    env.insert(*out, Known::Object(known));
                }
                Step::Task { out, task } => {
                    let known = self.task(*out, task, env, loose);
                    env.insert(*out, Known::Object(known));
                }
                Step::Get { out, of, expect, .. } => {
                    let Some(Known::Object(known)) = env.get(of) else { continue };
                    *expect = if loose { Expect::Any } else { known.clone() };
                    let number = if let Expect::Value(value) = expect { *value } else { 0 };
                    env.insert(*out, Known::Number(number));
                }
                Step::Drop { of } => drop(env.remove(of)),
                Step::New { out, new } => {
                    let actor = self.new_actor(*out, new, env, loose);
                    env.insert(*out, Known::Actor(actor));
                }
                Step::Call { out, of, method, takes, body } => {
                    let takes: Vec<_> = takes.iter().map(|var| (*var, By::Value)).collect();
                    let (mut inner, input) = inputs(&takes, env);
                    let Some(Known::Actor(actor)) = env.get_mut(of) else { continue };
                    let is_cancelled = self.loose.contains(out);
                    let known = self.call(actor, *method, body, &mut inner, input, loose || is_cancelled);
                    // Such a call has changed the state or not.
                    actor.is_loose |= is_cancelled && method.changes();
                    env.insert(*out, Known::Object(known));
                }
                Step::Odd { out, steps, value, .. } => {
                    self.repeats.set(true);
                    let end = self.code(steps, &mut Env::new(), loose);
                    self.repeats.set(false);
                    let known =
                        if end == End::Done && !self.loose.contains(out) { Expect::Value(*value) } else { Expect::Any };
                    env.insert(*out, Known::Object(known));
                }
                Step::Stream { out, stream, read, expect } => {
                    *expect = self.stream(stream, *read, loose);
                    env.insert(*out, Known::Number(if let Expect::Value(count) = expect { *count } else { 0 }));
                }
                Step::Outer { out, task } => {
                    let known = self.task(*out, task, &Env::new(), loose);
                    env.insert(*out, Known::Object(known));
                }
                Step::Split { outs, .. } => {
                    for (value, out) in outs.iter().enumerate() {
                        let known =
                            if loose || self.loose.contains(out) { Expect::Any } else { Expect::Value(value as u64) };
                        env.insert(*out, Known::Object(known));
                    }
                }
                Step::Group { out, .. } => {
                    let placed = env.values().any(|known| *known == Known::Group(Group::Placed));
                    env.insert(*out, Known::Group(if placed { Group::Pending } else { Group::Placed }));
                }
                Step::GetAll { out, of, expect, .. } => {
                    *expect = if loose { Expect::Any } else { gathered(of, env) };
                    env.insert(*out, Known::Number(if let Expect::Value(sum) = expect { *sum } else { 0 }));
                }
                Step::Ending { ending, expect } => {
                    if matches!(self.machine, Machine::Embedded(_)) {
                        ending.attempts = 0;
                    }
                    let retries = ending.retries.unwrap_or(if ending.is_method { 0 } else { 3 });
                    *expect = match ending.attempts > u64::from(retries) {
                        false => Expect::Value(1),
                        true if ending.is_method => Expect::Fails(String::new()),
                        true => Expect::Fails("WorkerLost".to_owned()),
                    };
                }
                Step::InGroup { of, expect, .. } => {
                    let Some(Known::Group(group)) = env.get(of) else { continue };
                    *expect = match group {
                        Group::Placed => Expect::Value(1),
                        Group::Pending => self.not_placed(),
                        Group::Removed { .. } => Expect::Fails(String::new()),
                    };
                }
                Step::RemoveGroup { of } => {
                    let Some(Known::Group(group @ (Group::Placed | Group::Pending))) = env.get_mut(of) else {
                        continue;
                    };
                    let was_placed = *group == Group::Placed;
                    // A cluster of several nodes has room for more groups.
                    *group = Group::Removed { was_placed: was_placed || self.not_placed() == Expect::Any };
                    let mut others = env.values_mut();
                    let next = others.find(|known| was_placed && **known == Known::Group(Group::Pending));
                    if let Some(next) = next {
                        *next = Known::Group(Group::Placed);
                    }
                }
                Step::GroupReady { of, expect } => {
                    let Some(Known::Group(group)) = env.get(of) else { continue };
                    *expect = match group {
                        Group::Placed => Expect::Value(1),
                        Group::Pending => self.not_placed(),
                        // The removal may reach the nodes first.
                        Group::Removed { was_placed: true } => Expect::Any,
                        Group::Removed { was_placed: false } => Expect::Fails(String::new()),
                    };
                }
                Step::Timer { steps, .. } | Step::OnDeath { steps, .. } | Step::Message { steps, .. } => {
                    self.repeats.set(true);
                    self.code(steps, &mut Env::new(), loose);
                    self.repeats.set(false);
                }
                Step::Shutdown { .. } => loose = true,
                Step::Glance { .. } | Step::Cancel { .. } | Step::Sleep { .. } | Step::Kill { .. } => {}
                Step::Restart { .. } | Step::Bulk { .. } | Step::Echo { .. } | Step::Queue { .. } => {}
                Step::Readers { .. } | Step::Flood { .. } | Step::TakenName | Step::Burst(_) => {}
                Step::Panic => return End::Panicked,
                Step::Fail => return End::Failed,
                Step::Thread { steps } => {
                    self.code(steps, env, loose);
                }
            }
        }
        End::Done
    }

    fn code(&self, code: &mut Steps, env: &mut Env, loose: bool) -> End {
        self.steps(Arc::make_mut(code).as_mut_slice(), env, loose)
    }

    fn new_actor(&self, out: Var, new: &mut New, env: &Env, loose: bool) -> Actor {
        let built = self.code(&mut new.constructor, &mut Env::new(), loose);
        self.code(&mut new.drops, &mut Env::new(), loose);
        let takes: Vec<_> = new.takes.iter().map(|var| (*var, By::Value)).collect();
        let (values, input) = inputs(&takes, env);
        let number = |known: &Known| if let Known::Number(number) = known { *number } else { 0 };
        let state = values.values().map(number).fold(new.state, u64::wrapping_add);
        Actor {
            // A restart begins with the same arguments.
            new: New { state, ..new.clone() },
            state,
            // A failed argument ends the actor, whatever its restarts are.
            is_dead: built != End::Done || matches!(input, Some(Expect::Fails(_))),
            is_loose: self.loose.contains(&out) || input == Some(Expect::Any),
            is_shaky: self.shaky.contains(&out),
        }
    }

    /// The prediction for a placement group behind another one.
    fn not_placed(&self) -> Expect {
        match self.machine {
            Machine::Embedded(_) | Machine::Cluster(1) => Expect::NotReady,
            Machine::Cluster(_) => Expect::Any,
        }
    }

    fn task(&self, out: Var, task: &mut Task, env: &Env, loose: bool) -> Expect {
        let (mut inner, input) = inputs(&task.takes, env);
        let loose = loose || self.loose.contains(&out) || input == Some(Expect::Any);
        let input_fails = if let Some(Expect::Fails(kind)) = input { Some(kind) } else { None };
        let result = self.body(&mut task.body, &mut inner, loose || input_fails.is_some());
        if self.refuses(&task.options) {
            return if loose { Expect::Any } else { Expect::Fails(String::new()) };
        }
        let mut predicate_panics = false;
        if let Some((_, predicate)) = &mut task.options.retries {
            // It runs after each failure. On a cluster, each worker counts the early attempts anew.
            let repeats = self.repeats.replace(true);
            predicate_panics = self.code(predicate, &mut Env::new(), loose) != End::Done;
            self.repeats.set(repeats);
        }
        if loose {
            return Expect::Any;
        }
        if let Some(kind) = input_fails {
            return Expect::Fails(kind);
        }
        let retries = task.options.retries.as_ref().map_or(0, |(times, _)| *times);
        match task.trouble.filter(|trouble| trouble.attempts > 0) {
            Some(_) if predicate_panics => Expect::Any,
            Some(_) if self.repeats.get() => Expect::Any,
            Some(trouble) if trouble.attempts > retries => {
                Expect::Fails(if trouble.panics { "Panicked" } else { "Failed" }.to_owned())
            }
            // The last attempt can be the first one of its worker.
            Some(_) if matches!((self.machine, &result), (Machine::Cluster(_), Expect::Fails(_))) => {
                Expect::Fails(String::new())
            }
            _ if predicate_panics && matches!(result, Expect::Fails(_)) => Expect::Any,
            _ => result,
        }
    }

    fn body(&self, body: &mut Body, env: &mut Env, loose: bool) -> Expect {
        match self.code(&mut body.steps, env, loose) {
            End::Panicked => Expect::Fails("Panicked".to_owned()),
            End::Failed => Expect::Fails("Failed".to_owned()),
            End::Done => {
                let number = |var| if let Some(Known::Number(number)) = env.get(var) { *number } else { 0 };
                Expect::Value(body.adds.iter().map(number).fold(body.gives, u64::wrapping_add))
            }
        }
    }

    fn call(
        &self,
        actor: &mut Actor,
        method: Method,
        body: &mut Body,
        env: &mut Env,
        input: Option<Expect>,
        loose: bool,
    ) -> Expect {
        let is_loose = loose || actor.is_loose || actor.is_dead || input.is_some();
        let result = self.body(body, env, is_loose);
        // It is also unknown whether a call with an unknown argument has changed the state.
        actor.is_loose |= input == Some(Expect::Any);
        if loose || actor.is_loose {
            return Expect::Any;
        }
        if actor.is_dead {
            return Expect::Fails(String::new());
        }
        if actor.is_shaky {
            let waits = actor.new.restarts && method == Method::Change;
            return if waits && input.is_none() && matches!(result, Expect::Value(_)) {
                Expect::Success
            } else {
                Expect::Any
            };
        }
        match (input, result) {
            (Some(input), _) => input,
            (None, Expect::Value(adds)) => {
                if method.changes() {
                    actor.state = actor.state.wrapping_add(adds);
                }
                Expect::Value(actor.state)
            }
            (None, Expect::Fails(kind)) => {
                if kind == "Panicked" {
                    actor.is_dead = !actor.new.restarts;
                    if !actor.new.checkpoints {
                        actor.state = actor.new.state;
                    }
                }
                Expect::Fails(kind)
            }
            (None, other) => other,
        }
    }

    fn stream(&self, stream: &mut Stream, read: Option<u64>, loose: bool) -> Expect {
        let mut panics = None;
        if let Some((at, steps)) = &mut stream.at
            && self.code(steps, &mut Env::new(), loose) == End::Panicked
        {
            panics = Some(*at);
        }
        if loose || (self.repeats.get() && stream.panics_at.is_some()) {
            return Expect::Any;
        }
        let count = read.unwrap_or(u64::MAX).min(stream.items);
        let early = stream.panics_at.filter(|_| stream.retries == 0);
        match early.into_iter().chain(panics).min() {
            Some(at) if at < stream.items && at < read.unwrap_or(u64::MAX) => Expect::Fails("Panicked".to_owned()),
            _ => Expect::Value(count),
        }
    }

    /// Whether this demand must be refused.
    fn refuses(&self, options: &Options) -> bool {
        let odd = |amount: &Amount| matches!(amount, Amount::Negative | Amount::NotANumber | Amount::Infinite);
        let all = [options.cpus, options.gpus, options.licence];
        all.iter().flatten().any(odd)
            || options.gpus == Some(Amount::OneAndHalf)
            || options.cpus.is_some_and(|cpus| cpus.units() > f64::from(self.machine.cpus_of_a_node()))
    }
}

/// The sum of several results, or their error.
fn gathered(of: &[Var], env: &Env) -> Expect {
    let known =
        of.iter().filter_map(|var| if let Some(Known::Object(known)) = env.get(var) { Some(known) } else { None });
    let mut sum = 0_u64;
    let mut errors = Vec::new();
    let mut is_known = true;
    for known in known {
        match known {
            Expect::Value(value) => sum = sum.wrapping_add(*value),
            Expect::Fails(kind) => errors.push(kind),
            _ => is_known = false,
        }
    }
    match errors.as_slice() {
        _ if !is_known => Expect::Any,
        [] => Expect::Value(sum),
        [first, others @ ..] if others.iter().all(|kind| kind == first) => Expect::Fails((*first).clone()),
        _ => Expect::Fails(String::new()),
    }
}

/// The numbers of the calls that a full mailbox accepts.
pub(crate) fn accepted(calls: u64, limit: u64, drops_oldest: bool) -> std::ops::Range<u64> {
    if drops_oldest {
        calls - limit..calls
    } else {
        0..limit
    }
}

impl Method {
    /// Whether the method changes the state.
    fn changes(self) -> bool {
        matches!(self, Self::Change | Self::ChangeLater)
    }
}

/// The argument of a task, and its effect on the result: an error of an input, or an unknown value.
fn inputs(takes: &[(Var, By)], env: &Env) -> (Env, Option<Expect>) {
    let mut inner = Env::new();
    let mut result = None;
    for (var, by) in takes {
        let known = match (env.get(var), by) {
            (None, _) => continue,
            (Some(Known::Object(Expect::Value(value))), By::Value) => Known::Number(*value),
            (Some(Known::Object(Expect::Any | Expect::Success)), By::Value) => {
                result = Some(Expect::Any);
                Known::Number(0)
            }
            (Some(Known::Object(Expect::Fails(kind))), By::Value) => {
                result = match result {
                    None => Some(Expect::Fails(kind.clone())),
                    Some(Expect::Fails(_)) => Some(Expect::Fails(String::new())),
                    other => other,
                };
                continue;
            }
            (Some(known), _) => known.clone(),
        };
        inner.insert(*var, known);
    }
    (inner, result)
}

impl Step {
    /// The variables that the step itself sets.
    pub(crate) fn sets(&self) -> Vec<Var> {
        match self {
            Self::Put { out, .. } | Self::Task { out, .. } | Self::Get { out, .. } | Self::New { out, .. } => {
                vec![*out]
            }
            Self::Call { out, .. } | Self::Odd { out, .. } | Self::Stream { out, .. } => vec![*out],
            Self::Outer { out, .. } | Self::Group { out, .. } | Self::GetAll { out, .. } => vec![*out],
            Self::Split { outs, .. } => outs.clone(),
            _ => Vec::new(),
        }
    }

    /// The nested lists of steps.
    pub(crate) fn inner(&self) -> Vec<&Steps> {
        match self {
            Self::Task { task, .. } | Self::Outer { task, .. } => {
                let predicate = task.options.retries.as_ref().map(|(_, predicate)| predicate);
                std::iter::once(&task.body.steps).chain(predicate).collect()
            }
            Self::Thread { steps } | Self::Timer { steps, .. } | Self::OnDeath { steps, .. } => vec![steps],
            Self::Odd { steps, .. } | Self::Message { steps, .. } => vec![steps],
            Self::New { new, .. } => vec![&new.constructor, &new.drops],
            Self::Call { body, .. } => vec![&body.steps],
            Self::Stream { stream: Stream { at: Some((_, steps)), .. }, .. } => vec![steps],
            _ => Vec::new(),
        }
    }

    /// Like [`Step::inner`], but mutable.
    pub(crate) fn inner_mut(&mut self) -> Vec<&mut Vec<Step>> {
        let inner = match self {
            Self::Task { task, .. } | Self::Outer { task, .. } => {
                let predicate = task.options.retries.as_mut().map(|(_, predicate)| predicate);
                std::iter::once(&mut task.body.steps).chain(predicate).collect()
            }
            Self::Thread { steps } | Self::Timer { steps, .. } | Self::OnDeath { steps, .. } => vec![steps],
            Self::Odd { steps, .. } | Self::Message { steps, .. } => vec![steps],
            Self::New { new, .. } => vec![&mut new.constructor, &mut new.drops],
            Self::Call { body, .. } => vec![&mut body.steps],
            Self::Stream { stream: Stream { at: Some((_, steps)), .. }, .. } => vec![steps],
            _ => Vec::new(),
        };
        inner.into_iter().map(Arc::make_mut).collect()
    }
}

impl Step {
    /// The features of the step.
    pub(crate) fn marks(&self) -> Vec<String> {
        let name = format!("{self:?}").split([' ', '{', '(']).next().unwrap_or_default().to_owned();
        let mut marks = Vec::new();
        match self {
            Self::Get { how, .. } => marks.push(format!("{how:?}")),
            Self::New { new, .. } => {
                marks.extend(new.restarts.then(|| "restarts".to_owned()));
                marks.extend(new.checkpoints.then(|| "checkpoints".to_owned()));
                marks.extend((new.retries > 0).then(|| "call retries".to_owned()));
                marks.extend(new.name.map(|_| "name".to_owned()));
                marks.extend(new.cpus.map(|amount| format!("actor cpus {amount:?}")));
                marks.extend((!new.takes.is_empty()).then(|| "constructor arguments".to_owned()));
                marks.extend(new.in_task.then(|| "actor of a task".to_owned()));
                marks.extend(new.concurrency.map(|_| "concurrency".to_owned()));
                marks.extend(new.group.map(|_| "concurrency group".to_owned()));
                marks.extend((!new.constructor.is_empty()).then(|| "constructor".to_owned()));
                marks.extend((!new.drops.is_empty()).then(|| "state drops".to_owned()));
            }
            Self::Call { method, .. } => marks.push(format!("{method:?}")),
            Self::Odd { moment, is_large, .. } => marks.push(format!("odd {moment:?} {is_large}")),
            Self::Stream { stream, .. } => {
                marks.extend(stream.panics_at.map(|_| "stream panics".to_owned()));
                marks.extend((stream.retries > 0).then(|| "stream retries".to_owned()));
                marks.extend(stream.rest.map(|rest| format!("stream {rest:?}")));
            }
            Self::Bulk { make, take, .. } => marks.push(format!("{make:?} {take:?}")),
            Self::Burst(burst) => marks.extend(format!("{burst:?}").split(' ').next().map(str::to_owned)),
            Self::Echo { shape, .. } => marks.push(format!("shape {shape}")),
            Self::GetAll { how, .. } => marks.push(format!("all by {how:?}")),
            Self::Shutdown { waits } => marks.extend(waits.iter().map(|wait| format!("{wait:?}"))),
            Self::Flood { drops_oldest, .. } => marks.push(format!("drops oldest {drops_oldest}")),
            Self::Ending { ending, .. } => marks.push(format!("ending method {}", ending.is_method)),
            Self::InGroup { takes_seat, is_actor, .. } => marks.push(format!("in group {takes_seat} {is_actor}")),
            Self::Message { place, own_thread, .. } => marks.push(format!("{place:?} {own_thread}")),
            Self::Task { task, .. } | Self::Outer { task, .. } => {
                marks.extend(task.is_async.then(|| "async".to_owned()));
                marks.extend(task.takes.iter().map(|(_, by)| format!("{by:?}")));
                marks.extend(task.options.cpus.map(|amount| format!("cpus {amount:?}")));
                marks.extend(task.options.gpus.map(|amount| format!("gpus {amount:?}")));
                marks.extend(task.options.licence.map(|amount| format!("licence {amount:?}")));
                marks.extend(task.options.memory_mib.map(|_| "memory".to_owned()));
                marks.extend(task.trouble.map(|_| "trouble".to_owned()));
                marks.extend(task.options.retries.as_ref().map(|_| "retries".to_owned()));
            }
            _ => {}
        }
        marks.push(name);
        marks
    }
}
