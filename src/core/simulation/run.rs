//! `Plan`: runs a test with many seeds, and reports the first seed that fails or does not repeat.

use std::{fmt, future::Future, panic::AssertUnwindSafe, rc::Rc};

use futures::FutureExt;

use super::{
    pacing::paced,
    process::Process,
    script::Strike,
    shrink,
    trace::Trace,
    world::{self, Settings, World},
    Simulation,
};

/// The environment variable that names one seed to replay.
const SEED_VARIABLE: &str = "ACTINIC_SIM_SEED";
/// The environment variable that replaces the number of seeds.
const SEEDS_VARIABLE: &str = "ACTINIC_SIM_SEEDS";
/// The number of initial seeds that always run twice.
const REPEATED_FIRST: u64 = 3;
/// Of the later seeds, one in this many runs twice.
const REPEATED_ONE_IN: u64 = 32;
/// The number of trace lines in a report. A replayed seed shows all lines.
const LINES_MAX: usize = 60;
const REPLICAS_MAX: u32 = 128;
const STACK_BYTES: usize = 16 << 20;

/// The result of a test: `()` or `Result<(), E>`.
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
    /// The seed of the run.
    pub seed: u64,
    /// The panic or error of the test, or the first difference between two runs of the seed.
    pub message: String,
    /// Whether a second run of the seed had the same trace, and also failed.
    pub repeats: bool,
    /// One line for each fault, panic, warning, note and stored change. The trace is from this seed's failing run with the fewest faults.
    pub trace: Vec<String>,
    /// The positions of the faults and panics in `trace`.
    causes: Vec<usize>,
}

impl Failure {
    fn new(seed: u64, message: String, trace: &Trace) -> Self {
        Self { seed, message, repeats: true, trace: trace.lines(), causes: trace.positions_of_causes() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, message, trace, causes, .. } = self;
        let left_out = if variable(SEED_VARIABLE).is_some() { 0 } else { trace.len().saturating_sub(LINES_MAX) };
        match left_out {
            0 => writeln!(f, "the trace of seed {seed}:")?,
            _ => writeln!(
                f,
                "the trace of seed {seed}; of its first {left_out} lines, only faults and panics are shown:"
            )?,
        }
        for (at, line) in trace.iter().enumerate() {
            if at >= left_out || causes.contains(&at) {
                writeln!(f, "  {line}")?;
            }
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

/// The number in the environment variable `name`, unless the variable is unset or empty.
fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    if text.is_empty() {
        return None;
    }
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}; give a number")))
}

/// The settings of a simulated test: its seeds, its replicas, and how strict it is.
///
/// `#[actinic::test(seeds = 2)]` on an `async fn` builds a plan, and runs the function with it. The attribute also has the options
/// `replicas`, `strict` and `ordinary_days`. Without the attribute:
///
/// ```
/// use std::time::Duration;
///
/// use actinic::simulation::{Plan, Simulation};
///
/// async fn a_month_passes_at_once(sim: Simulation) {
///     let month = Duration::from_secs(30 * 86_400);
///     tokio::time::sleep(month).await;
///     assert_eq!(sim.elapsed(), month);
/// }
///
/// Plan::default().seeds(2).run(a_month_passes_at_once);
/// ```
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Plan {
    seeds: u64,
    replicas: u32,
    is_strict: bool,
    has_ordinary_days: bool,
}

/// The result of one run.
pub(super) struct Outcome {
    pub(super) verdict: Result<(), String>,
    trace: Trace,
    pub(super) strikes: Vec<Strike>,
    pub(super) steps: u64,
    needs_runtime_per_replica: bool,
}

impl Outcome {
    fn aborted(reason: String) -> Self {
        Self {
            verdict: Err(reason),
            trace: Trace::default(),
            strikes: Vec::new(),
            steps: 0,
            needs_runtime_per_replica: false,
        }
    }

    fn is_repeated_by(&self, second: &Self) -> bool {
        self.verdict.is_ok() == second.verdict.is_ok() && self.trace == second.trace
    }
}

impl Default for Plan {
    fn default() -> Self {
        Self { seeds: 100, replicas: 3, is_strict: true, has_ordinary_days: false }
    }
}

impl Plan {
    /// The number of runs, 100 by default. The variable `ACTINIC_SIM_SEEDS` replaces this number, and `ACTINIC_SIM_SEED` replays one run.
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

    /// Whether a run fails if code has panicked, even if a retry has made up for the panic, or if it has used something that cannot be
    /// simulated. The default is `true`. [`Simulation::expect_panics`] declares intended panics.
    ///
    /// A strict run also fails if a request is open, and 100,000 steps pass without a stored change, an answer or a
    /// [note](super::note).
    pub fn strict(self, is_strict: bool) -> Self {
        Self { is_strict, ..self }
    }

    /// Adds the faults of clients and of the clock. It is off by default.
    ///
    /// - A client of `until_ok` is away for up to eight days before an attempt.
    /// - A client of `until_ok` repeats an answered request.
    /// - The wall clock steps forward or back by up to an hour.
    ///
    /// During a long absence of a client, frequent timers of plain actors and spawned futures are suspended. They catch up at the next
    /// request. If an open request or an entity keeps the replicas busy, the client returns early.
    pub fn ordinary_days(self, has_ordinary_days: bool) -> Self {
        Self { has_ordinary_days, ..self }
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

    /// Runs the test with each seed, and returns the first failure instead of a panic. Use it to show that a test finds a known bug.
    ///
    /// ```
    /// use actinic::simulation::{Plan, Simulation};
    ///
    /// async fn always_fails(_sim: Simulation) -> Result<(), &'static str> {
    ///     Err("the balance is wrong")
    /// }
    ///
    /// let failure = Plan::default().seeds(2).check(always_fails).unwrap_err();
    /// assert!(failure.message.contains("the balance is wrong"));
    /// assert!(failure.repeats);
    /// ```
    ///
    /// # Errors
    /// The first run that fails or does not repeat.
    pub fn check<F: Future<Output: Verdict> + 'static>(
        self,
        test: impl Fn(Simulation) -> F + Sync,
    ) -> Result<(), Failure> {
        let seeds = match variable(SEED_VARIABLE) {
            Some(seed) => seed..=seed,
            None => {
                let count = variable(SEEDS_VARIABLE).unwrap_or(self.seeds).max(1);
                0..=count - 1
            }
        };
        for seed in seeds {
            let (settings, first) = self.run_first(seed, &test);
            let run = |strikes| self.run_once(Settings { strikes, is_quiet: true, ..settings.clone() }, &test);
            let is_sampled = seed < REPEATED_FIRST || seed.is_multiple_of(REPEATED_ONE_IN);
            if first.verdict.is_err() || is_sampled {
                // With `None`, the seed chooses the faults, as in the first run.
                let second = run(None);
                if !first.is_repeated_by(&second) {
                    return Err(not_repeated(seed, first, &second));
                }
            }
            if first.verdict.is_err() {
                let smallest = shrink::find_smallest(first, |strikes| run(Some(strikes)));
                let message = smallest.verdict.err().unwrap_or_default();
                return Err(Failure::new(seed, message, &smallest.trace));
            }
            if variable(SEED_VARIABLE).is_some() {
                println!("seed {seed} passes:\n  {}", first.trace.lines().join("\n  "));
            }
        }
        Ok(())
    }

    /// Runs a seed for the first time, and starts over if each replica needs its own Tokio runtime. Returns the final settings and outcome.
    fn run_first<F>(self, seed: u64, test: &(impl Fn(Simulation) -> F + Sync)) -> (Settings, Outcome)
    where
        F: Future<Output: Verdict> + 'static,
    {
        let Self { is_strict, has_ordinary_days, .. } = self;
        let mut settings = Settings {
            seed,
            is_strict,
            has_ordinary_days,
            has_runtime_per_replica: false,
            strikes: None,
            is_quiet: false,
        };
        let mut outcome = self.run_once(settings.clone(), test);
        if outcome.needs_runtime_per_replica {
            settings.has_runtime_per_replica = true;
            outcome = self.run_once(settings.clone(), test);
        }
        (settings, outcome)
    }

    /// Runs the test once, on a new thread, so that no thread-local value passes to the next run.
    fn run_once<F>(self, settings: Settings, test: &(impl Fn(Simulation) -> F + Sync)) -> Outcome
    where
        F: Future<Output: Verdict> + 'static,
    {
        let run = || {
            let system = Rc::new(world::system());
            let runtime = system.block_on(async { tokio::runtime::Handle::current() });
            let _entered = runtime.enter();
            let world = World::begin(settings, system);
            for _ in 0..self.replicas {
                Process::start(&world);
            }
            let weak_world = Rc::downgrade(&world);
            let test_future = test(Simulation(world.clone()));
            let judge = async move {
                let error = match AssertUnwindSafe(test_future).catch_unwind().await {
                    Ok(result) => result.error(),
                    Err(panic) => Some(text_of(&*panic)),
                };
                let verdict = match error {
                    Some(error) => Err(error),
                    None => Ok(()),
                };
                if let Some(world) = weak_world.upgrade() {
                    world.end(verdict);
                }
            };
            let judge_task = world.in_executor(|| actix_rt::spawn(paced(judge)));
            world.run();
            judge_task.abort();
            let doubt = world.doubts.take_first();
            let needs_runtime_per_replica = world.needs_runtime_per_replica.get();
            let test_verdict = world.verdict.take();
            let verdict = if needs_runtime_per_replica {
                Ok(())
            } else if let Some(Err(message)) = test_verdict {
                Err(message)
            } else if self.is_strict
                && let Some(doubt) = &doubt
            {
                Err(doubt.clone())
            } else {
                Ok(())
            };
            Outcome {
                verdict,
                trace: world.trace.take(),
                strikes: world.faults.script.take_strikes(),
                steps: world.limits.steps(),
                needs_runtime_per_replica,
            }
        };
        let thread = std::thread::Builder::new().name("actinic-simulation".to_owned()).stack_size(STACK_BYTES);
        std::thread::scope(|scope| match thread.spawn_scoped(scope, run) {
            Ok(running) => running.join().unwrap_or_else(|panic| Outcome::aborted(text_of(&*panic))),
            Err(error) => Outcome::aborted(format!("a thread cannot be started: {error}")),
        })
    }
}

fn not_repeated(seed: u64, first: Outcome, second: &Outcome) -> Failure {
    let failure = match first.verdict {
        Ok(()) => String::new(),
        Err(message) => message + "\nAlso, ",
    };
    let message = format!(
"{failure}the run does not repeat. Use `actinic::now`, `random` and `new_id`. Avoid statics, threads, further arbiters, a `select!` without `biased;`, and calls in the order of a `HashMap`\n{}",
        first.trace.difference(&second.trace),
    );
    Failure { repeats: false, ..Failure::new(seed, message, &first.trace) }
}

pub(super) fn text_of(panic: &(dyn std::any::Any + Send)) -> String {
    if let Some(text) = panic.downcast_ref::<String>() {
        return text.clone();
    }
    let text = panic.downcast_ref::<&str>().copied();
    text.unwrap_or("the test has panicked").to_owned()
}
