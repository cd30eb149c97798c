//! Random calls, panics, restarts, stops and kills in random supervisor trees, with all three kinds of actor.
//!
//! The model:
//! - Each call ends. It runs at most once, after the earlier calls of its actor, and its result tells whether it has run.
//! - A call before a stop runs, and one after a stop or a kill does not.
//! - An actor that is neither stopped nor killed survives.
//! - The exit of an actor names a cause that it has had.

use std::{
    path::{Path, PathBuf},
    time::Instant,
};

use actinic::{
    prelude::*,
    spawn_actor_with, spawn_remote_actor,
    supervision::{Backoff, Exit, RestartLimit, Strategy, SupervisorBuilder},
    ActorRef, SpawnOptions, Supervisor,
};
use fastrand::Rng;
use futures::{future::LocalBoxFuture, FutureExt};
use serde::{Deserialize, Serialize};

use crate::{append, both, lines, model::seeds, processes::PATIENCE};

const STEPS: usize = 60;

#[derive(Clone, Serialize, Deserialize, actix::Message)]
#[rtype(result = "()")]
struct Job {
    file: PathBuf,
    number: usize,
    panics: bool,
}

impl Job {
    fn run(self) {
        append(&self.file, &self.number.to_string());
        if self.panics {
            std::panic::resume_unwind(Box::new("on purpose"));
        }
    }
}

#[remote]
struct ClassLeaf;

#[remote]
impl ClassLeaf {
    fn new() -> Self {
        Self
    }

    fn run(&mut self, job: Job) {
        job.run();
    }

    #[remote(inline)]
    fn run_inline(&mut self, job: Job) {
        job.run();
    }
}

#[derive(Serialize, Deserialize)]
struct PlainLeaf;

impl actix::Actor for PlainLeaf {
    type Context = actix::Context<Self>;
}

impl actix::Supervised for PlainLeaf {}

#[remote_message]
impl actix::Handler<Job> for PlainLeaf {
    type Result = ();

    fn handle(&mut self, job: Job, _: &mut Self::Context) {
        job.run();
    }
}

enum Leaf {
    Class(ClassLeafHandle),
    Plain(ActorRef<PlainLeaf>),
}

/// Calls a method that the handles of all kinds have.
macro_rules! on_handle {
    ($leaf:expr, $method:ident) => {
        match &$leaf {
            Leaf::Class(actor) => actor.raw().$method(),
            Leaf::Plain(actor) => actor.handle().$method(),
        }
    };
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Call,
    Panic,
    Restart,
    Stop,
    Kill,
}

/// An error has its text, and tells whether a retry is safe.
type Answer = LocalBoxFuture<'static, Result<(), (String, bool)>>;

struct Member {
    leaf: Leaf,
    file: PathBuf,
    exit: ObjectRef<Exit>,
    steps: Vec<Step>,
    /// By the index of their step.
    answers: Vec<(usize, Answer)>,
}

impl Member {
    fn spawn(supervisor: &Supervisor, file: &Path, random: &mut Rng) -> Self {
        let class = ClassLeaf::options().supervisor(supervisor).max_restarts(-1).backoff(Backoff::NONE);
        let plain = SpawnOptions::new().supervisor(supervisor).max_restarts(-1).backoff(Backoff::NONE);
        let (kind, leaf) = match random.u8(..3) {
            0 => ("class", Leaf::Class(class.in_process(random.bool()).remote())),
            1 => ("local", Leaf::Plain(spawn_actor_with(plain.mailbox(2 * STEPS), || PlainLeaf).unwrap())),
            _ => ("remote", Leaf::Plain(spawn_remote_actor(plain, PlainLeaf).unwrap())),
        };
        let file = file.with_extension(kind);
        let exit = on_handle!(leaf, watch);
        Self { leaf, file, exit, steps: Vec::new(), answers: Vec::new() }
    }

    fn call(&self, panics: bool) -> Answer {
        let job = Job { file: self.file.clone(), number: self.steps.len(), panics };
        match &self.leaf {
            Leaf::Class(actor) => {
                let call = if job.number % 2 == 1 { actor.run(job) } else { actor.run_inline(job) };
                async { call.await.map_err(|error| (error.to_string(), error.is_safe_to_retry())) }.boxed_local()
            }
            Leaf::Plain(actor) => {
                let call = actor.send(job);
                async { call.await.map_err(|error| (error.to_string(), error.is_safe_to_retry())) }.boxed_local()
            }
        }
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Call | Step::Panic => self.answers.push((self.steps.len(), self.call(step == Step::Panic))),
            Step::Restart => on_handle!(self.leaf, restart),
            Step::Stop => drop(on_handle!(self.leaf, stop)),
            Step::Kill => on_handle!(self.leaf, kill),
        }
        self.steps.push(step);
    }

    /// The actor must have been stopped or killed.
    async fn check(self) {
        let steps = &self.steps;
        let place = format!("{}: {:?}", self.file.display(), self.steps);
        let end = steps.iter().position(|step| matches!(step, Step::Stop | Step::Kill)).unwrap();
        let is_killed = steps.contains(&Step::Kill);
        let exit = self.exit.get_timeout(PATIENCE).expect(&place);
        for (at, answer) in self.answers {
            let answer = tokio::time::timeout(PATIENCE, answer).await.expect(&place);
            let has_run = lines(&self.file).contains(&at.to_string());
            let is_right = match &answer {
                Ok(()) => has_run && at < end && steps[at] == Step::Call,
                Err((_, true)) => !has_run && (at > end || is_killed),
                Err((_, false)) => at < end && (is_killed || has_run && steps[at] == Step::Panic),
            };
            assert!(is_right, "{place}: step {at} gave {answer:?}; it has run: {has_run}; {exit:?}");
        }
        let ran: Vec<usize> = lines(&self.file).iter().map(|line| line.parse().unwrap()).collect();
        assert!(ran.is_sorted_by(|earlier, later| earlier < later), "{place}: {ran:?}");
        let is_right = match exit {
            Exit::Normal => steps[end] == Step::Stop,
            Exit::Killed => is_killed,
            Exit::Failed(_) => {
                steps[end] == Step::Stop && steps.iter().any(|step| matches!(step, Step::Panic | Step::Restart))
            }
        };
        assert!(is_right, "{place}: {exit:?}");
    }
}

fn random_tree(rt: &Runtime, random: &mut Rng) -> Vec<Supervisor> {
    let start = |builder: SupervisorBuilder, random: &mut Rng| {
        let strategy = [Strategy::OneForOne, Strategy::OneForAll, Strategy::RestForOne][random.usize(..3)];
        builder.strategy(strategy).limit(RestartLimit::UNLIMITED).backoff(Backoff::NONE).start().unwrap()
    };
    let mut tree = vec![start(rt.supervisor(), random)];
    for _ in 0..random.u8(..3) {
        tree.push(start(tree[random.usize(..tree.len())].child(), random));
    }
    tree
}

/// A sleep would be too coarse.
fn pause(us_max: u64, random: &mut Rng) {
    let until = Instant::now() + Duration::from_micros(random.u64(..=us_max));
    while Instant::now() < until {
        std::thread::yield_now();
    }
}

fn check_all(members: impl IntoIterator<Item = Member>) {
    let executor = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    for member in members {
        executor.block_on(member.check());
    }
}

fn round(rt: &Runtime, folder: &Path, seed: u64) {
    let random = &mut Rng::with_seed(seed);
    let tree = random_tree(rt, random);
    let count = random.usize(2..7);
    let spawn =
        |at| Member::spawn(&tree[random.usize(..tree.len())], &folder.join(format!("seed-{seed}-{at}")), random);
    let mut members: Vec<_> = (0..count).map(spawn).collect();
    let pause_us_max = [0, 300, 3_000][random.usize(..3)];
    for _ in 0..random.usize(..STEPS) {
        members[random.usize(..count)].apply(match random.u8(..40) {
            0 => Step::Kill,
            1..3 => Step::Stop,
            3..6 => Step::Restart,
            6..12 => Step::Panic,
            _ => Step::Call,
        });
        pause(pause_us_max, random);
    }
    for member in &mut members {
        for step in [Step::Call, Step::Stop].into_iter().skip(random.usize(..2)) {
            member.apply(step);
        }
    }
    check_all(members);
    tree[0].stop();
}

#[test]
fn a_message_right_after_a_kill_does_not_run() {
    let rt = crate::embedded();
    let folder = tempfile::tempdir().unwrap();
    let random = &mut Rng::with_seed(1);
    let supervisor = rt.supervisor().start().unwrap();
    for at in 0..3_000 {
        let mut member = Member::spawn(&supervisor, &folder.path().join(at.to_string()), random);
        member.apply(Step::Call);
        pause(200, random);
        for step in [Step::Kill, Step::Call] {
            member.apply(step);
        }
        check_all([member]);
    }
}

/// A plain actor takes messages at once. Here the class actor that stands for it starts later, since it waits for a CPU.
#[test]
fn a_plain_actor_survives_the_restart_of_its_group_right_after_its_spawn() {
    for first_step in [Step::Call, Step::Panic] {
        let rt = (crate::MODES.embedded)(Runtime::builder()).num_cpus(1).init().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let group = rt.supervisor().strategy(Strategy::OneForAll).limit(RestartLimit::UNLIMITED);
        let group = group.backoff(Backoff::NONE).start().unwrap();
        let sibling = ClassLeaf::options().supervisor(&group).max_restarts(-1).remote();
        let cpu_holder = ClassLeaf::options().num_cpus(1).remote();
        crate::wait_until("both have started", || sibling.raw().is_alive() && cpu_holder.raw().is_alive());

        let options = SpawnOptions::new().supervisor(&group).max_restarts(-1).backoff(Backoff::NONE).num_cpus(1);
        let leaf = Leaf::Plain(spawn_actor_with(options, || PlainLeaf).unwrap());
        let exit = on_handle!(leaf, watch);
        let mut member = Member { leaf, file: folder.path().join("plain"), exit, steps: vec![], answers: vec![] };
        // The pauses only make the critical order likely. The model holds in any order.
        let settle = || std::thread::sleep(Duration::from_millis(50));
        member.apply(first_step);
        settle();
        sibling.raw().restart();
        settle();
        member.apply(Step::Call);
        member.apply(Step::Stop);
        settle();
        cpu_holder.raw().kill();
        check_all([member]);
    }
}

both! {
    // Guarantee: In a supervisor tree, each call to a class actor or a plain Actix actor runs at most once and in order, through
    // panics, restarts, stops and kills.
    // Also tested by `a_message_right_after_a_kill_does_not_run`.
    fn random_supervisor_trees_agree_with_the_model(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        seeds(60).for_each(|seed| round(&rt, folder.path(), seed));
        assert!(rt.drain(PATIENCE));
    }
}
