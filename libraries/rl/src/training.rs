//! The loop around an algorithm: evaluation, learning curve and checkpoints.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Write as _},
    fs, io,
    path::{Path, PathBuf},
    time::Instant,
};

use actinic::{
    library::{check_local_folder, inert_text, stored, warn_once, Accepts, FormatVersion, Work},
    prelude::*,
};
use actinic_plot::{Line, Plot};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    check_positive,
    evaluation::{Evaluation, Evaluator},
    file::{file_error, replace},
    Error, Policy, Result,
};

/// Version 1 stores the fields of the state by position, and version 2 by name. Version 3 adds fields at the ends of the structs.
/// Version 4 adds those of a module of PyTorch. One reader handles all versions.
const FORMAT: FormatVersion = FormatVersion(4);
const CHECKPOINT_FILE: &str = "checkpoint.msgpack";
/// A training takes this many steps for each step of its evaluations.
const STEPS_PER_EVALUATION_STEP: u64 = 4;
/// An evaluation never cuts an episode before this number of steps. Atari games are truncated after 27,000 steps.
const CUT_AFTER_MIN: u64 = 30_000;
/// In a long training, an evaluation cuts an episode after the training's steps divided by this number.
const CUT_AFTER_DIVISOR: u64 = 16;

/// Measurements of an algorithm, such as its losses, by their names.
pub type Metrics = BTreeMap<String, f32>;

/// What one iteration has sampled.
#[derive(Clone, Debug, Default)]
pub struct Iteration {
    /// The number of steps in environments.
    pub steps: u64,
    /// The returns of the episodes that have ended.
    pub returns: Vec<f32>,
}

/// A learning algorithm that [`Training::run`] can run, such as [`Ppo`](crate::ppo::Ppo).
///
/// # Examples
///
/// Implement it to get evaluations, curves and checkpoints for an algorithm of your own. This one tries random policies:
///
/// ```
/// use actinic::prelude::*;
/// use actinic_rl::{Algorithm, Iteration, Policy, Result, Rng, Training};
/// use actinic_train::nn::Activation;
///
/// struct RandomSearch {
///     best: Policy,
///     rng: Rng,
/// }
///
/// impl Algorithm for RandomSearch {
///     const NAME: &'static str = "random search";
///     type State = Policy;
///
///     fn iterate(&mut self) -> Result<Iteration> {
///         let candidate = Policy::new("CartPole-v1", &[], Activation::Tanh, &mut self.rng)?;
///         let seed = self.rng.u64(..);
///         let (candidate_return, steps) = candidate.evaluate(2, seed)?;
///         let (best_return, _) = self.best.evaluate(2, seed)?;
///         if candidate_return > best_return {
///             self.best = candidate;
///         }
///         Ok(Iteration { steps, returns: vec![candidate_return] })
///     }
///
///     fn policy(&self) -> &Policy {
///         &self.best
///     }
///
///     fn save(&self) -> Policy {
///         self.best.clone()
///     }
///
///     fn restore(&mut self, state: Policy) {
///         self.best = state;
///     }
/// }
///
/// let _rt = Runtime::init()?;
/// let mut rng = Rng::with_seed(1);
/// let best = Policy::new("CartPole-v1", &[], Activation::Tanh, &mut rng)?;
/// let training = Training { evaluate_every: 500, episodes: 4, ..Training::until(50.0) };
/// let outcome = training.run(&mut RandomSearch { best, rng }, |_| {})?;
/// assert!(outcome.is_solved);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait Algorithm {
    /// Its name, for plots and checkpoints.
    const NAME: &'static str;
    /// Everything that the algorithm has learned.
    type State: Data;

    /// Samples and learns once.
    ///
    /// # Errors
    /// If an actor fails. The loss of a worker or a node is not an error.
    fn iterate(&mut self) -> Result<Iteration>;
    /// The current policy.
    fn policy(&self) -> &Policy;
    /// The state for a checkpoint.
    fn save(&self) -> Self::State;
    /// Continues from a checkpoint with the same environment and network.
    fn restore(&mut self, state: Self::State);
    /// The code and the settings that a resumed training must have. The default has only the executable.
    fn work(&self) -> Work {
        Work::of_this_build()
    }
    /// Measurements of the last iteration. The default has none.
    fn metrics(&self) -> Metrics {
        Metrics::new()
    }
}

/// One point of a learning curve: the result of one evaluation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Point {
    /// The steps in environments so far, excluding the steps of evaluations.
    pub steps: u64,
    /// The time of the training so far, including its evaluations.
    pub seconds: f64,
    /// The mean return of the deterministic policy in new episodes.
    pub mean_return: f32,
    /// The mean return of the training episodes, with exploration, since the last point. `None` if no such episode has ended.
    pub training_return: Option<f32>,
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>9} steps {:>7.2} s   mean return {:>8.1}", self.steps, self.seconds, self.mean_return)
    }
}

/// A learning curve: how the policy's mean return has changed during a training.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Curve {
    /// The evaluations, in their order.
    pub points: Vec<Point>,
}

impl Curve {
    /// The points as CSV, with a header.
    #[must_use]
    pub fn csv(&self) -> String {
        let mut text = "steps,seconds,mean_return,training_return\n".to_owned();
        for Point { steps, seconds, mean_return, training_return } in &self.points {
            let training = training_return.map(|mean| mean.to_string()).unwrap_or_default();
            let _ = writeln!(text, "{steps},{seconds:.3},{mean_return},{training}");
        }
        text
    }

    /// The returns over the steps, as SVG.
    ///
    /// # Errors
    /// If the plot cannot be drawn.
    pub fn svg(&self, title: &str) -> Result<String> {
        let mut evaluation = Line { name: "evaluation".to_owned(), points: Vec::new() };
        let mut training = Line { name: "training".to_owned(), points: Vec::new() };
        for point in &self.points {
            let steps = point.steps as f64;
            evaluation.points.push((steps, point.mean_return.into()));
            if let Some(training_return) = point.training_return {
                training.points.push((steps, training_return.into()));
            }
        }
        let lines = vec![evaluation, training];
        let plot = Plot { title, x: "steps in environments", y: "mean return", lines, log: false };
        plot.svg().map_err(|error| Error::Invalid(format!("cannot draw the learning curve: {error}")))
    }
}

/// The result of a training.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Whether the target was reached.
    pub is_solved: bool,
    /// The policy of the best evaluation. [`Algorithm::policy`] has the latest policy.
    pub policy: Policy,
    /// The learning curve, including the points from before a resume.
    pub curve: Curve,
}

#[derive(Serialize, Deserialize)]
struct Checkpoint {
    algorithm: String,
    policy: Policy,
    curve: Curve,
    /// The encoded state of the algorithm.
    state: Bytes,
    /// `None` in an older checkpoint. There, `policy` is the policy of the last point, which need not be the best.
    #[serde(default)]
    ledger: Option<Ledger>,
}

/// What a training records about its evaluations, in addition to the curve.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Ledger {
    /// The mean return of the best policy.
    best_return: Option<f32>,
    /// The steps of the evaluations that have missed the target.
    evaluation_steps: u64,
    /// The steps and the metrics of each point that has metrics.
    metrics: Vec<(u64, Metrics)>,
}

impl Ledger {
    /// The steps that evaluations may still take after `steps` steps of the training. `None` if evaluations have exceeded their share.
    fn credit(&self, steps: u64) -> Option<u64> {
        (steps / STEPS_PER_EVALUATION_STEP).checked_sub(self.evaluation_steps)
    }

    fn metrics_csv(&self) -> String {
        let names: BTreeSet<&String> = self.metrics.iter().flat_map(|(_, metrics)| metrics.keys()).collect();
        let header: Vec<_> = names.iter().map(|name| csv_field(&inert_text(name))).collect();
        let mut text = format!("steps,{}\n", header.join(","));
        for (steps, metrics) in &self.metrics {
            let cell = |name: &String| metrics.get(name).map(f32::to_string).unwrap_or_default();
            let cells: Vec<_> = names.iter().copied().map(cell).collect();
            let _ = writeln!(text, "{steps},{}", cells.join(","));
        }
        text
    }
}

/// Quotes the text if CSV requires that.
fn csv_field(text: &str) -> String {
    if text.contains([',', '"', '\n', '\r']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text.to_owned()
    }
}

/// What a training has recorded so far.
struct Record {
    best: Policy,
    curve: Curve,
    ledger: Ledger,
}

/// Runs an [`Algorithm`] until its policy is good enough. The fields say when it evaluates, saves and ends.
///
/// Create it with [`Training::until`], change the fields that you need, and call [`Training::run`].
///
/// # Examples
///
/// A short training with a folder, and a second one that continues it:
///
/// ```
/// use actinic::prelude::*;
/// use actinic_rl::{ppo::{Ppo, PpoSettings}, Policy, Training};
///
/// let _rt = Runtime::init()?;
/// let folder = tempfile::tempdir()?;
/// let settings = PpoSettings { envs: 2, hidden: vec![8], epochs: 1, ..PpoSettings::for_env("CartPole-v1") };
/// let mut training = Training::until(f32::INFINITY); // no policy reaches this target
/// training.steps_max = 200;
/// training.episodes = 2;
/// training.folder = Some(folder.path().to_owned());
///
/// let mut ppo = Ppo::new(settings.clone())?;
/// let first = training.run(&mut ppo, |point| println!("{point}"))?;
/// assert!(!first.is_solved);
///
/// training.steps_max = 1_000;
/// let mut ppo = Ppo::new(settings)?;
/// let second = training.run(&mut ppo, |point| println!("{point}"))?;
/// assert!(second.curve.points.starts_with(&first.curve.points));
///
/// let saved = Policy::load(folder.path().join("policy.safetensors"))?;
/// assert_eq!(saved, second.policy);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Evaluations
///
/// Evaluations take a fifth of all simulated steps. One actor plays them, in rounds of one episode in each of its four instances. An
/// evaluation has as many rounds as fit into that share, and at least one. If it exceeds the share, the next evaluation comes later.
/// While its mean reaches the target, an evaluation continues until it has played all `episodes`. An evaluation that ends at or above
/// the target does not count towards the share.
///
/// An episode that has not ended after 30,000 steps, or after a sixteenth of the training's steps if that is more, counts with its
/// rewards so far. The training then prints a warning.
#[derive(Clone, Debug)]
pub struct Training {
    /// The training ends when evaluations have this mean return.
    pub target_return: f32,
    /// The number of evaluations in a row that must reach the target.
    pub streak: usize,
    /// The training also ends with the first evaluation after this number of steps.
    pub steps_max: u64,
    /// The minimum number of steps between two evaluations.
    pub evaluate_every: u64,
    /// The number of episodes in an evaluation that reaches the target. Other evaluations may have fewer episodes.
    pub episodes: usize,
    /// The folder for `checkpoint.msgpack`, `curve.csv`, `curve.svg`, `metrics.csv`, and the best policy as `policy.safetensors`.
    /// If the folder has a checkpoint, the training resumes from that checkpoint. Running episodes are not saved.
    ///
    /// A resume fails if the build or the algorithm's settings have changed, apart from its number of actors. The fields of this type can
    /// change.
    pub folder: Option<PathBuf>,
    /// Resumes although the build or the algorithm's settings have changed. The network and the normalisation stay those of the checkpoint.
    pub resume_unchecked: bool,
    /// The minimum time between two checkpoints. A checkpoint is written after an evaluation, and at the end.
    pub checkpoint_every: Duration,
}

impl Training {
    /// Creates a training that ends when an evaluation has this mean return.
    ///
    /// It trains for at most two million steps, with up to 100 episodes of evaluation every 4,000 steps, and without files.
    #[must_use]
    pub fn until(target_return: f32) -> Self {
        let checkpoint_every = Duration::from_secs(1);
        Self {
            target_return,
            streak: 1,
            steps_max: 2_000_000,
            evaluate_every: 4_000,
            episodes: 100,
            folder: None,
            resume_unchecked: false,
            checkpoint_every,
        }
    }

    /// Trains until the policy reaches the target or the steps run out, and returns the best policy.
    ///
    /// It blocks, and uses the runtime of this thread. `progress` is called after each evaluation. [`Training`] has an example.
    ///
    /// # Errors
    /// If the algorithm fails or diverges, a file cannot be written, or the folder belongs to another training.
    pub fn run<A: Algorithm>(&self, algorithm: &mut A, mut progress: impl FnMut(&Point)) -> Result<Outcome> {
        check_positive(&[("episodes", self.episodes), ("streak", self.streak)], &[])?;
        let _lock = match &self.folder {
            Some(folder) => Some(lock(folder)?),
            None => None,
        };
        let mut record = self.resume(algorithm)?;
        let began = Instant::now();
        let mut last_saved = Instant::now();
        let mut evaluator = Evaluator::default();
        let seconds_before = record.curve.points.last().map_or(0.0, |point| point.seconds);
        while !self.is_over(&record.curve) {
            let mut point = self.advance(algorithm, &record)?;
            point.mean_return = self.evaluate(algorithm.policy(), point.steps, &mut evaluator, &mut record)?;
            point.seconds = seconds_before + began.elapsed().as_secs_f64();
            record.curve.points.push(point);
            let metrics = algorithm.metrics();
            if !metrics.is_empty() {
                record.ledger.metrics.push((point.steps, metrics));
            }
            if self.is_over(&record.curve) || last_saved.elapsed() >= self.checkpoint_every {
                self.save(algorithm, &record)?;
                last_saved = Instant::now();
            }
            progress(&point);
        }
        Ok(Outcome { is_solved: self.is_solved(&record.curve), policy: record.best, curve: record.curve })
    }

    fn is_over(&self, curve: &Curve) -> bool {
        let is_out_of_steps = curve.points.last().is_some_and(|last| last.steps >= self.steps_max);
        self.is_solved(curve) || is_out_of_steps
    }

    fn is_solved(&self, curve: &Curve) -> bool {
        self.streak_of(curve) >= self.streak
    }

    /// The number of evaluations at the end of the curve that have reached the target.
    fn streak_of(&self, curve: &Curve) -> usize {
        curve.points.iter().rev().take_while(|point| point.mean_return >= self.target_return).count()
    }

    /// Iterates until the next evaluation is due. The caller sets `mean_return` and `seconds` of the returned point.
    fn advance(&self, algorithm: &mut impl Algorithm, record: &Record) -> Result<Point> {
        let mut steps = record.curve.points.last().map_or(0, |point| point.steps);
        let due_at = steps.saturating_add(self.evaluate_every);
        let mut sum_of_returns = 0.0;
        let mut episodes = 0;
        loop {
            let iteration = algorithm.iterate()?;
            // An iteration without steps counts as one step, so that this loop ends.
            steps += iteration.steps.max(1);
            sum_of_returns += iteration.returns.iter().sum::<f32>();
            episodes += iteration.returns.len();
            let parameters = algorithm.policy().parameters.as_slice();
            let is_finite = parameters.iter().chain(&iteration.returns).all(|number| number.is_finite());
            if !is_finite {
                return Err(Error::Diverged(steps));
            }
            let is_evaluation_due = steps >= due_at && record.ledger.credit(steps).is_some();
            if steps >= self.steps_max || is_evaluation_due {
                let training_return = if episodes > 0 { Some(sum_of_returns / episodes as f32) } else { None };
                return Ok(Point { steps, training_return, ..Point::default() });
            }
        }
    }

    /// Returns the mean return of the policy, and keeps the policy if it is the best one.
    fn evaluate(&self, policy: &Policy, steps: u64, evaluator: &mut Evaluator, record: &mut Record) -> Result<f32> {
        let cut_after = (steps / CUT_AFTER_DIVISOR).max(CUT_AFTER_MIN);
        let evaluation = Evaluation {
            episodes_max: self.episodes,
            steps_max: record.ledger.credit(steps).unwrap_or(0),
            target_return: self.target_return,
            // The seed depends on `steps`, so each evaluation plays new episodes.
            seed: !(steps << 20),
            cut_after: u32::try_from(cut_after).unwrap_or(u32::MAX),
        };
        let score = evaluator.evaluate(policy, evaluation)?;
        if score.is_cut {
            warn_once(&format!(
                "an evaluation has cut an episode of {} that did not end; give the environment a time limit, such as Gymnasium's \
                 `max_episode_steps`",
                policy.env()
            ));
        }
        let mean = score.mean();
        if !mean.is_finite() {
            return Err(Error::Diverged(steps));
        }
        if mean < self.target_return {
            record.ledger.evaluation_steps += score.simulated_steps;
        }
        if record.ledger.best_return.is_none_or(|best| mean >= best) {
            record.best = policy.clone();
            record.ledger.best_return = Some(mean);
        }
        Ok(mean)
    }

    fn resume<A: Algorithm>(&self, algorithm: &mut A) -> Result<Record> {
        let empty = || Record { best: algorithm.policy().clone(), curve: Curve::default(), ledger: Ledger::default() };
        let Some(folder) = &self.folder else { return Ok(empty()) };
        let check_work =
            |accepts| algorithm.work().resume_in(folder, accepts).map_err(|reason| file_error(folder, reason));
        let path = folder.join(CHECKPOINT_FILE);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return check_work(Accepts::AnyChange).map(|()| empty())
            }
            Err(error) => return Err(file_error(&path, error)),
        };
        let (_version, body) = FORMAT.split(&bytes).map_err(|error| file_error(&path, error))?;
        let content = match body.split_last_chunk() {
            Some((content, checksum)) if xxh3_64(content).to_le_bytes() == *checksum => content,
            _ => {
                let reason = "it is damaged (its checksum is wrong); restore it, or choose another folder";
                return Err(file_error(&path, reason));
            }
        };
        let saved: Checkpoint = rmp_serde::from_slice(content)
            .map_err(|error| file_error(&path, format_args!("it cannot be read ({error}); choose another folder")))?;
        let found = format!("{} on {}", saved.algorithm, saved.policy.describe());
        let wanted = format!("{} on {}", A::NAME, algorithm.policy().describe());
        if found != wanted {
            return Err(file_error(&path, format_args!("it has {found}, not {wanted}; choose another folder")));
        }
        let state = stored::read(&saved.state)
            .map_err(|error| file_error(&path, format_args!("the state of {} cannot be loaded: {error}", A::NAME)))?;
        check_work(if self.resume_unchecked { Accepts::AnyChange } else { Accepts::NoChange })?;
        algorithm.restore(state);
        let last_return = saved.curve.points.last().map(|point| point.mean_return);
        let ledger = saved.ledger.unwrap_or(Ledger { best_return: last_return, ..Ledger::default() });
        Ok(Record { best: saved.policy, curve: saved.curve, ledger })
    }

    fn save<A: Algorithm>(&self, algorithm: &A, record: &Record) -> Result<()> {
        let Record { best, curve, ledger } = record;
        let Some(folder) = &self.folder else { return Ok(()) };
        let mut state = Vec::new();
        stored::write(&algorithm.save(), &mut state)
            .map_err(|error| file_error(folder, format_args!("the state of {} cannot be stored: {error}", A::NAME)))?;
        let svg = curve.svg(&format!("{} on {}", A::NAME, best.env()))?;
        let checkpoint = Checkpoint {
            algorithm: A::NAME.to_owned(),
            policy: best.clone(),
            curve: curve.clone(),
            state: state.into(),
            ledger: Some(ledger.clone()),
        };
        // The checkpoint is written last, so that the other files of a finished training are complete.
        replace(&folder.join("curve.csv"), curve.csv().as_bytes())?;
        replace(&folder.join("curve.svg"), svg.as_bytes())?;
        if !ledger.metrics.is_empty() {
            replace(&folder.join("metrics.csv"), ledger.metrics_csv().as_bytes())?;
        }
        best.save(folder.join("policy.safetensors"))?;
        let checkpoint_path = folder.join(CHECKPOINT_FILE);
        let mut bytes = rmp_serde::to_vec(&checkpoint).map_err(|error| file_error(&checkpoint_path, error))?;
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes.insert(0, FORMAT.0);
        replace(&checkpoint_path, &bytes)
    }
}

/// Creates the folder, and keeps other trainings out of it.
fn lock(folder: &Path) -> Result<actinic::library::FileLock> {
    check_local_folder(folder).map_err(|reason| file_error(folder, reason))?;
    fs::create_dir_all(folder).map_err(|error| file_error(folder, error))?;
    let opened = fs::File::open(folder).map_err(|error| file_error(folder, error))?;
    match opened.try_lock() {
        Err(fs::TryLockError::WouldBlock) => Err(file_error(folder, "another training is running in it")),
        // After any other error, the training runs without the lock.
        Ok(()) | Err(fs::TryLockError::Error(_)) => Ok(opened.into()),
    }
}
