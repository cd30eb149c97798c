//! Generates random programs from a seed.

use std::sync::Arc;

use crate::{
    program::{
        Amount, Body, Burst, By, Ending, Expect, Gather, How, Make, Method, Moment, New, Options, Place, Rest, Step,
        Steps, Stream, Take, Task, Trouble, Var, Wait,
    },
    rng::Rng,
};

/// The maximum nesting depth of code.
const DEPTH_MAX: u32 = 3;

/// Generates the program of `seed`.
pub(crate) fn generate(seed: u64) -> Vec<Step> {
    let mut rng = Rng::new(seed);
    let steps = 3 + rng.below(10);
    let mut generator = Generator { rng, next: 0, has_group: false };
    let mut scope = Scope { is_main: true, is_outside: true, may_wait: true, ..Scope::default() };
    // A burst and an ending are at the beginning, since the actors of a worker end with it.
    let mut list = Vec::from_iter(burst(&mut Rng::new(!seed)).map(Step::Burst));
    if generator.rng.chance(5) {
        list.push(generator.ending());
    }
    list.extend(generator.steps(steps, &mut scope));
    // Waits for all remaining results.
    for of in std::mem::take(&mut scope.objects) {
        list.push(generator.get(of, true));
    }
    if generator.rng.chance(5) {
        let waits = [Wait::Death, Wait::Group, Wait::Inner, Wait::Mailbox];
        list.push(Step::Shutdown { waits: waits.into_iter().filter(|_| generator.rng.chance(30)).collect() });
        list.extend(generator.after_shutdown());
    }
    list
}

/// The burst of a program, if it has one.
fn burst(rng: &mut Rng) -> Option<Burst> {
    match rng.below(100) {
        0..=3 => {
            let items = 100 + rng.below(500);
            let awaits_change = rng.chance(30);
            // A reader can wait for the change only if the rest of the stream is within the bound.
            let item_bytes = if awaits_change { 8 } else { *rng.pick(&[4_000, 50_000, 120_000]) };
            Some(Burst::PausedReader { items, item_bytes, read_first: 1 + rng.below(30), awaits_change })
        }
        4..=6 => Some(Burst::LateWatch { others: 10 + rng.below(40), is_killed: rng.chance(30) }),
        7..=10 => {
            let calls = 50 + rng.below(250);
            let answer_bytes = *rng.pick(&[8, 15_000, 60_000, 120_000]);
            Some(Burst::CountedCalls { calls, answer_bytes, crash_at: 1 + rng.below(calls), pauses: rng.chance(60) })
        }
        _ => None,
    }
}

/// The variables and rights of the current code.
#[derive(Clone, Default)]
struct Scope {
    objects: Vec<Var>,
    numbers: Vec<Var>,
    actors: Vec<Var>,
    groups: Vec<Var>,
    depth: u32,
    may_fail: bool,
    is_main: bool,
    /// Whether the code runs on its own thread, where every kind of wait is allowed. In a task, only waits of the
    /// runtime let other tasks run.
    is_outside: bool,
    may_wait: bool,
    /// Whether the code runs in a task that holds resources. It must not wait for tasks that may need them.
    holds: bool,
    /// Whether the code can run twenty times. Its large steps would exceed the time limit of a program.
    is_repeated: bool,
}

impl Scope {
    /// The scope of nested code that the runtime runs, such as a task.
    fn inside(&self) -> Self {
        let Self { depth, holds, is_repeated, .. } = *self;
        Self { depth: depth + 1, may_fail: true, may_wait: true, holds, is_repeated, ..Self::default() }
    }
}

struct Generator {
    rng: Rng,
    next: Var,
    /// Whether a placement group may hold the seats.
    has_group: bool,
}

impl Generator {
    fn var(&mut self) -> Var {
        self.next += 1;
        self.next
    }

    fn one_of(&mut self, of: &[Var]) -> Option<Var> {
        if of.is_empty() {
            None
        } else {
            Some(*self.rng.pick(of))
        }
    }

    fn steps(&mut self, count: u64, scope: &mut Scope) -> Vec<Step> {
        (0..count).map(|_| self.step(scope)).collect()
    }

    fn get(&mut self, of: Var, is_outside: bool) -> Step {
        let all = [How::Get, How::GetTimeout, How::GetForever, How::Wait, How::Await, How::Poll];
        let how = *self.rng.pick(if is_outside { &all } else { &all[..4] });
        Step::Get { out: self.var(), of, how, expect: Expect::Any }
    }

    fn step(&mut self, scope: &mut Scope) -> Step {
        match self.rng.below(100) {
            0..=44 => self.plain(scope),
            45..=69 => self.with_actor(scope),
            70..=74 if scope.is_main => self.with_group(scope),
            75..=89 if scope.may_wait => self.special(scope),
            _ => self.submission(scope),
        }
    }

    fn submission(&mut self, scope: &mut Scope) -> Step {
        let out = self.var();
        let step = if scope.may_wait && self.rng.chance(10) {
            let empty = Scope { depth: scope.depth, holds: scope.holds, ..Scope::default() };
            Step::Outer { out, task: self.task(&empty) }
        } else {
            Step::Task { out, task: self.task(scope) }
        };
        scope.objects.push(out);
        step
    }

    fn plain(&mut self, scope: &mut Scope) -> Step {
        let object = self.one_of(&scope.objects);
        match (self.rng.below(50), object) {
            (0..=3, _) => {
                let out = self.var();
                scope.objects.push(out);
                Step::Put { out, value: self.rng.below(100) }
            }
            (4..=14, Some(of)) if scope.may_wait => {
                let step = self.get(of, scope.is_outside);
                if let Step::Get { out, .. } = step {
                    scope.numbers.push(out);
                }
                step
            }
            (15..=16, Some(of)) => Step::Glance { of },
            (17..=19, Some(of)) => Step::Cancel { of },
            (20..=23, Some(of)) => {
                scope.objects.retain(|var| *var != of);
                Step::Drop { of }
            }
            (24..=26, _) => Step::Sleep { ms: self.rng.below(5) },
            (27..=30, _) if scope.may_fail => Step::Panic,
            (31..=32, _) if scope.may_fail => Step::Fail,
            (33..=37, _) => {
                let count = 1 + self.rng.below(3);
                let before = (scope.may_fail, scope.is_main, scope.may_wait);
                // A task that joins a thread keeps its CPU.
                scope.may_fail = false;
                scope.is_main = false;
                scope.may_wait = scope.is_outside;
                let steps = Arc::new(self.steps(count, scope));
                (scope.may_fail, scope.is_main, scope.may_wait) = before;
                Step::Thread { steps }
            }
            _ => self.submission(scope),
        }
    }

    fn with_actor(&mut self, scope: &mut Scope) -> Step {
        let Some(of) = self.one_of(&scope.actors).filter(|_| self.rng.chance(85)) else {
            let out = self.var();
            let new = self.new_actor(scope);
            // An actor that never starts answers no call.
            if !(new.restarts && new.constructor.iter().any(|step| matches!(step, Step::Panic | Step::Fail))) {
                scope.actors.push(out);
            }
            return Step::New { out, new };
        };
        match self.rng.below(100) {
            0..=3 => Step::Kill { of },
            4..=6 => Step::Restart { of },
            7..=12 => {
                let repeats = self.rng.chance(60);
                Step::Timer { of, ms: 1 + self.rng.below(10), repeats, steps: self.code(scope) }
            }
            13..=17 => Step::OnDeath { of, steps: self.code(scope) },
            18..=24 => {
                scope.actors.retain(|var| *var != of);
                Step::Drop { of }
            }
            25..=29 => Step::Readers { of, calls: 2 + self.rng.below(5) },
            _ => {
                let takes = self.one_of(&scope.objects).filter(|_| self.rng.chance(20)).into_iter().collect::<Vec<_>>();
                let mut inner = Scope { numbers: takes.clone(), ..scope.inside() };
                let count = if scope.depth >= DEPTH_MAX { 0 } else { self.rng.below(3) };
                let steps = Arc::new(self.steps(count, &mut inner));
                let body = Body { steps, gives: self.rng.below(10), adds: inner.numbers };
                let readers = [Method::Read, Method::ReadLater, Method::ReadInGroup];
                let changers = [Method::Change, Method::ChangeLater];
                let method = if self.rng.chance(50) { *self.rng.pick(&changers) } else { *self.rng.pick(&readers) };
                let out = self.var();
                scope.objects.push(out);
                Step::Call { out, of, method, takes, body }
            }
        }
    }

    fn new_actor(&mut self, scope: &Scope) -> New {
        let empty = Steps::default;
        let name = self.rng.chance(15).then(|| self.rng.below(2) as u32);
        // Actors that share a name would have other arguments.
        let takes = self.one_of(&scope.objects).filter(|_| name.is_none() && self.rng.chance(20));
        New {
            state: self.rng.below(100),
            in_task: scope.may_wait && takes.is_none() && self.rng.chance(10),
            takes: takes.into_iter().collect(),
            constructor: if name.is_none() && self.rng.chance(15) { self.code(scope) } else { empty() },
            drops: if self.rng.chance(15) { self.code(scope) } else { empty() },
            restarts: self.rng.chance(50),
            retries: if self.rng.chance(20) { 1 } else { 0 },
            checkpoints: self.rng.chance(15),
            name,
            cpus: self.rng.chance(5).then_some(Amount::Zero),
            concurrency: self.rng.chance(20).then(|| 1 + self.rng.below(3) as usize),
            group: self.rng.chance(20).then(|| 1 + self.rng.below(3) as usize),
        }
    }

    fn with_group(&mut self, scope: &mut Scope) -> Step {
        let Some(of) = self.one_of(&scope.groups).filter(|_| self.rng.chance(70)) else {
            let out = self.var();
            scope.groups.push(out);
            self.has_group = true;
            return Step::Group { out, bundles: 2 };
        };
        match self.rng.below(5) {
            0..=1 => Step::RemoveGroup { of },
            2 => Step::GroupReady { of, expect: Expect::Any },
            _ => {
                let bundle = self.rng.chance(50).then(|| self.rng.below(2) as u32);
                let takes_seat = self.rng.chance(50);
                let is_actor = self.rng.chance(50);
                Step::InGroup { of, bundle, takes_seat, is_actor, expect: Expect::Any }
            }
        }
    }

    fn ending(&mut self) -> Step {
        let retries = self.rng.chance(50).then(|| self.rng.below(3) as u32);
        let attempts = 1 + self.rng.below(4);
        let exits = self.rng.chance(50);
        let is_method = self.rng.chance(50);
        Step::Ending { ending: Ending { attempts, exits, retries, is_method }, expect: Expect::Any }
    }

    fn get_all(&mut self, scope: &mut Scope) -> Step {
        let out = self.var();
        scope.numbers.push(out);
        let of = scope.objects.iter().copied().filter(|_| self.rng.chance(60)).collect();
        let how = *self.rng.pick(&[Gather::List, Gather::AsCompleted, Gather::Wait, Gather::Pool]);
        Step::GetAll { out, of, how, expect: Expect::Any }
    }

    fn special(&mut self, scope: &mut Scope) -> Step {
        match self.rng.below(18) {
            0..=4 => {
                let moment = *self.rng.pick(&[Moment::Clone, Moment::Drop, Moment::Encode, Moment::Decode]);
                let out = self.var();
                scope.objects.push(out);
                let is_large = self.rng.chance(30);
                let value = self.rng.below(100);
                Step::Odd { out, moment, is_large, value, steps: self.code(scope) }
            }
            5..=7 => {
                let out = self.var();
                scope.numbers.push(out);
                let stream = self.stream(scope);
                let some = if stream.rest.is_some() { Some(stream.items + 1) } else { None };
                let read = some.or_else(|| self.rng.chance(25).then_some(10)).map(|below| self.rng.below(below));
                Step::Stream { out, stream, read, expect: Expect::Any }
            }
            8..=9 => {
                let by_tuple = self.rng.chance(40);
                let count = if by_tuple { 2 } else { 1 + self.rng.below(4) };
                let outs: Vec<_> = (0..count).map(|_| self.var()).collect();
                scope.objects.extend(&outs);
                Step::Split { outs, by_tuple }
            }
            10 => Step::Echo { shape: self.rng.below(11) as u32, count: *self.rng.pick(&[1, 100, 20_000]) },
            11 => Step::Queue { items: self.rng.below(5) },
            12..=13 if scope.depth < 2 => self.bulk(scope),
            14..=15 => self.get_all(scope),
            // On a cluster, it takes a second.
            16 if scope.depth < 2 && !scope.is_repeated && self.rng.chance(20) => Step::TakenName,
            // A cancelled task would leave a call that waits for ever.
            16 if scope.depth == 0 => {
                let limit = 1 + self.rng.below(4);
                Step::Flood { calls: limit + self.rng.below(5), limit, drops_oldest: self.rng.chance(50) }
            }
            _ if !scope.is_outside => self.submission(scope),
            _ => {
                let places = [Place::Handler, Place::Future, Place::ActorFuture, Place::Later, Place::Started];
                let own_thread = self.rng.chance(30);
                Step::Message { place: *self.rng.pick(&places), own_thread, steps: self.code(scope) }
            }
        }
    }

    fn bulk(&mut self, scope: &Scope) -> Step {
        // Held resources would block a surrounding task.
        if scope.depth == 0 && self.rng.chance(10) {
            let make = *self.rng.pick(&[Make::TasksForHeldGpus, Make::TasksForHeldCpus]);
            return Step::Bulk { make, take: Take::CancelEach, count: make.count_max(Take::CancelEach) };
        }
        if scope.depth == 0 && self.rng.chance(20) {
            let make = *self.rng.pick(&Make::SITUATIONS);
            if !(self.has_group && matches!(make, Make::SeatsOfEndedActors | Make::OversizedPools)) {
                return Step::Bulk { make, take: Take::Get, count: make.count_max(Take::Get) };
            }
        }
        let makes = [
            Make::Tasks,
            Make::AsyncTasks,
            Make::MixedTasks,
            Make::TasksWithOwnMemory,
            Make::Puts,
            Make::Chain,
            Make::ChainBehindRunningTask,
            Make::History,
            Make::Calls,
            Make::CallsThatWaitForArguments,
            Make::CallsThatWait,
            Make::Actors,
            Make::ActorsWithTimers,
            Make::Nested,
            Make::NestedByWait,
            Make::Tree,
            Make::TasksWithThreads,
            Make::AsyncTree,
            Make::Hops,
            Make::CallsToFullMailbox,
            Make::CallsWithFeedback,
            Make::TasksWithoutCpus,
        ];
        let takes = [Take::Get, Take::AwaitEach, Take::WaitOneByOne, Take::CancelEach, Take::GlanceAtLast, Take::Drop];
        let make = *self.rng.pick(&makes);
        let take = *self.rng.pick(&takes);
        let count =
            make.count_max(take) / *self.rng.pick(if scope.is_repeated { &[20, 100][..] } else { &[1, 10, 100] });
        Step::Bulk { make, take, count }
    }

    fn stream(&mut self, scope: &Scope) -> Stream {
        let items = self.rng.below(10);
        let at = self.rng.chance(30).then(|| (self.rng.below(10), self.code(scope)));
        let panics_at = self.rng.chance(30).then(|| self.rng.below(10));
        let rests = [Rest::Runs, Rest::Blocks, Rest::Awaits];
        let rest = self.rng.chance(20).then(|| *self.rng.pick(&rests));
        // An endless stream would fill the memory.
        let backpressure = (rest.is_some() || self.rng.chance(30)).then(|| 1 + self.rng.below(3));
        let retries = if self.rng.chance(50) { 3 } else { 0 };
        Stream { items, is_async: self.rng.chance(40), at, panics_at, retries, backpressure, rest }
    }

    /// Code without captured variables.
    fn code(&mut self, scope: &Scope) -> Steps {
        let count = if scope.depth >= DEPTH_MAX { 0 } else { 1 + self.rng.below(2) };
        let mut inner = scope.inside();
        // Half of all faults need only these steps.
        if self.rng.chance(40) {
            return Arc::new(vec![Step::Panic]);
        }
        Arc::new(self.steps(count, &mut inner))
    }

    fn task(&mut self, scope: &Scope) -> Task {
        let mut inner = scope.inside();
        let has_retries = scope.depth < DEPTH_MAX && self.rng.chance(10);
        inner.is_repeated |= has_retries;
        let mut options = if self.rng.chance(30) { self.options(scope.holds) } else { Options::default() };
        inner.holds |= options.gpus.is_some() || options.licence.is_some();
        let mut takes = Vec::new();
        for &var in &scope.objects {
            if takes.len() < 3 && self.rng.chance(25) {
                let by = if inner.holds || self.rng.chance(60) { By::Value } else { By::Reference };
                let list = if by == By::Value { &mut inner.numbers } else { &mut inner.objects };
                list.push(var);
                takes.push((var, by));
            }
        }
        if let Some(actor) = self.one_of(&scope.actors).filter(|_| !inner.holds && self.rng.chance(10)) {
            inner.actors.push(actor);
            takes.push((actor, By::Handle));
        }
        let count = if scope.depth >= DEPTH_MAX { 0 } else { self.rng.below(4) };
        let steps = Arc::new(self.steps(count, &mut inner));
        let mut adds = inner.numbers;
        adds.truncate(4);
        let body = Body { steps, gives: self.rng.below(100), adds };
        let mut trouble = None;
        if has_retries {
            options.retries = Some((20, self.code(&Scope { is_repeated: true, ..scope.clone() })));
            trouble = Some(Trouble { attempts: 1, panics: self.rng.chance(50) });
        }
        Task { is_async: self.rng.chance(30), body, takes, options, trouble }
    }

    fn options(&mut self, holds: bool) -> Options {
        use Amount as A;
        let mut options = Options::default();
        let some = [A::Zero, A::Quarter, A::Half, A::One, A::One, A::Two];
        let odd = [A::OneAndHalf, A::Negative, A::NotANumber, A::Infinite];
        let amount = |rng: &mut Rng| Some(if rng.chance(5) { *rng.pick(&odd) } else { *rng.pick(&some) });
        match self.rng.below(4) {
            0 => options.cpus = amount(&mut self.rng).filter(|amount| *amount != A::Two),
            1 if !holds => options.gpus = amount(&mut self.rng),
            2 if !holds => options.licence = amount(&mut self.rng),
            _ => options.memory_mib = Some(1 + self.rng.below(64)),
        }
        options
    }

    /// Steps after the shutdown, which must fail at once.
    fn after_shutdown(&mut self) -> Vec<Step> {
        let outs: Vec<_> = (0..3).map(|_| self.var()).collect();
        let get = self.get(outs[2], true);
        let mut scope = Scope { depth: DEPTH_MAX, ..Scope::default() };
        let task = self.submission(&mut scope);
        let get_task = self.get(scope.objects[0], true);
        vec![Step::Split { outs, by_tuple: false }, get, task, get_task]
    }
}
