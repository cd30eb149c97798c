//! `Plan`: runs a test with many seeds, and reports the first that fails or does not repeat.

use std::{fmt, future::Future, panic::AssertUnwindSafe, rc::Rc};

use futures::FutureExt;

use super::{
    process::Process,
    trace::Trace,
    world::{self, World},
    Simulation,
};

/// Replays one seed.
const SEED_VARIABLE: &str = "ACTINIC_SIM_SEED";
/// Replaces the number of seeds.
const SEEDS_VARIABLE: &str = "ACTINIC_SIM_SEEDS";
/// The first seeds run twice, and so does one of this many later ones.
const REPEATED: u64 = 32;
const REPEATED_FIRST: u64 = 3;
/// The lines of the trace in a report, unless the seed is replayed.
const LINES_MAX: usize = 60;
const REPLICAS_MAX: u32 = 128;
const STACK_BYTES: usize = 16 << 20;

/// The result of a test: `()`, or a `Result` of it.
pub trait Verdict {
    #[doc(hidden)]
    fn error(self) -> Option<String>;
}

impl Verdict for () {
    fn error(self) -> Option<String> {
        None
    }
}

impl<E: fmt::Debug> Verdict for Result<(), E> {
    fn error(self) -> Option<String> {
        self.err().map(|error| format!("{error:?}"))
    }
}

/// A run that has failed. It is displayed as a report with its trace.
#[derive(Clone)]
#[non_exhaustive]
pub struct Failure {
    /// Its seed.
    pub seed: u64,
    /// The panic or error of the test, or where two runs part.
    pub message: String,
    /// Whether a second run was the same.
    pub repeats: bool,
    /// One line for each fault, warning, note and stored change.
    pub trace: Vec<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, message, trace, .. } = self;
        let left_out = if variable(SEED_VARIABLE).is_some() { 0 } else { trace.len().saturating_sub(LINES_MAX) };
        writeln!(f, "the trace of seed {seed}, without the first {left_out} lines other than faults:")?;
        for (_, line) in trace.iter().enumerate().filter(|(at, line)| *at >= left_out || line.contains("  FAULT: ")) {
            writeln!(f, "  {line}")?;
        }
        write!(f, "seed {seed} fails: {message}\nreplay it with {SEED_VARIABLE}={seed}")
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}; give a number")))
}

/// The settings of a simulated test. `#[actinic::test(seeds = 1000, replicas = 5)]` makes one, and runs it.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Plan {
    seeds: u64,
    replicas: u32,
}

impl Default for Plan {
    fn default() -> Self {
        Self { seeds: 100, replicas: 3 }
    }
}

impl Plan {
    /// The number of runs, 100 by default. The variable `ACTINIC_SIM_SEEDS` replaces it, and `ACTINIC_SIM_SEED` replays one.
    ///
    /// # Panics
    /// If it is zero.
    pub fn seeds(self, seeds: u64) -> Self {
        assert!(seeds > 0, "a simulated test needs at least one seed");
        Self { seeds, ..self }
    }

    /// The number of replicas, 3 by default.
    ///
    /// # Panics
    /// Unless it is 1 to 128.
    pub fn replicas(self, replicas: u32) -> Self {
        assert!((1..=REPLICAS_MAX).contains(&replicas), "a simulation has 1 to {REPLICAS_MAX} replicas");
        Self { replicas, ..self }
    }

    /// Runs the test with each seed.
    ///
    /// # Panics
    /// With the report of the first [`Failure`].
    pub fn run<F: Future<Output: Verdict> + 'static>(self, test: impl Fn(Simulation) -> F + Sync) {
        if let Err(failure) = self.check(test) {
            panic!("{failure}");
        }
    }

    /// As [`Plan::run`], without a panic.
    ///
    /// # Errors
    /// The first run that fails or does not repeat.
    pub fn check<F: Future<Output: Verdict> + 'static>(
        self,
        test: impl Fn(Simulation) -> F + Sync,
    ) -> Result<(), Failure> {
        let all = || 0..=variable(SEEDS_VARIABLE).unwrap_or(self.seeds).max(1) - 1;
        for seed in variable(SEED_VARIABLE).map_or_else(all, |seed| seed..=seed) {
            let (verdict, trace) = self.run_once(seed, &test);
            let is_repeated = verdict.is_err() || seed < REPEATED_FIRST || seed.is_multiple_of(REPEATED);
            let second = is_repeated.then(|| self.run_once(seed, &test));
            let differing = second.filter(|second| second.0.is_ok() != verdict.is_ok() || second.1 != trace);
            let message = match (verdict.err(), &differing) {
                (None, None) => continue,
                (Some(message), None) => message,
                (message, Some((_, second))) => format!(
                    "{}the run does not repeat. Use `actinic::now`, `random` and `new_id`. Avoid statics, threads, and calls in the order of a `HashMap`\n{}",
                    message.map(|message| message + "\nAlso, ").unwrap_or_default(),
                    trace.difference(second),
                ),
            };
            return Err(Failure { seed, message, repeats: differing.is_none(), trace: trace.lines() });
        }
        Ok(())
    }

    /// Each run has a new thread, so that no thread-local value passes to the next.
    fn run_once<F>(self, seed: u64, test: &(impl Fn(Simulation) -> F + Sync)) -> (Result<(), String>, Trace)
    where
        F: Future<Output: Verdict> + 'static,
    {
        let run = || {
            let system = Rc::new(world::system());
            let runtime = system.block_on(async { tokio::runtime::Handle::current() });
            let _entered = runtime.enter();
            let world = World::begin(seed, system);
            (0..self.replicas).for_each(|_| Process::start(&world));
            let (own, test) = (Rc::downgrade(&world), test(Simulation(world.clone())));
            let judge = async move {
                let error = AssertUnwindSafe(test)
                    .catch_unwind()
                    .await
                    .map_or_else(|panic| Some(text_of(&*panic)), Verdict::error);
                own.upgrade().into_iter().zip([error]).for_each(|(world, error)| world.end(error.map_or(Ok(()), Err)));
            };
            let judge = world.in_executor(|| actix_rt::spawn(judge));
            world.run();
            judge.abort();
            (world.verdict.take().unwrap_or(Ok(())), world.trace.take())
        };
        let thread = std::thread::Builder::new().name("actinic-simulation".to_owned()).stack_size(STACK_BYTES);
        let ran = std::thread::scope(|scope| thread.spawn_scoped(scope, run).map(|thread| thread.join()));
        match ran {
            Ok(Ok(ran)) => ran,
            Ok(Err(panic)) => (Err(text_of(&*panic)), Trace::default()),
            Err(error) => (Err(format!("a thread cannot be started: {error}")), Trace::default()),
        }
    }
}

fn text_of(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
    text.unwrap_or("the test has panicked").to_owned()
}
