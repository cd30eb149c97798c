//! The loop around an algorithm: evaluation, learning curve and checkpoints.

use std::{
    fmt::{self, Write as _},
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    time::Instant,
};

use actinic::{
    prelude::*,
    util::{stored, FormatVersion},
};
use actinic_plot::{Line, Plot};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{check_positive, Error, Policy, Result};

/// Version 1 has the fields of the state by position, and version 2 by name. One reader serves both.
const FORMAT: FormatVersion = FormatVersion(2);
const CHECKPOINT_FILE: &str = "checkpoint.msgpack";
/// The episodes of one evaluation task.
const EPISODES_PER_TASK: usize = 50;

/// What one iteration has sampled.
#[derive(Clone, Debug, Default)]
pub struct Iteration {
    /// The number of steps in environments.
    pub steps: u64,
    /// The returns of the episodes that have ended.
    pub returns: Vec<f32>,
}

/// A learning algorithm with its actors.
pub trait Algorithm {
    /// Its name, for plots and checkpoints.
    const NAME: &'static str;
    /// All that it has learned.
    type State: Data;

    /// Samples and learns once.
    ///
    /// # Errors
    /// If an actor fails. The loss of a worker or a node is no error.
    fn iterate(&mut self) -> Result<Iteration>;
    /// The current policy.
    fn policy(&self) -> &Policy;
    /// The state for a checkpoint.
    fn save(&self) -> Self::State;
    /// Continues from a checkpoint with the same environment and network.
    fn restore(&mut self, state: Self::State);
}

/// One evaluation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Point {
    /// The steps in environments so far, without those of evaluations.
    pub steps: u64,
    /// The time of the training so far, with its evaluations.
    pub seconds: f64,
    /// The mean return of the deterministic policy in new episodes.
    pub mean_return: f32,
    /// The mean return of the episodes with exploration since the last point. `None` if none has ended.
    pub training_return: Option<f32>,
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>9} steps {:>7.2} s   mean return {:>8.1}", self.steps, self.seconds, self.mean_return)
    }
}

/// A learning curve.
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
            let training = training_return.map_or_else(String::new, |mean| mean.to_string());
            let _ = writeln!(text, "{steps},{seconds:.3},{mean_return},{training}");
        }
        text
    }

    /// The returns over the steps, as SVG.
    ///
    /// # Errors
    /// If the plot cannot be drawn.
    pub fn svg(&self, title: &str) -> Result<String> {
        let line = |name: &str, value: fn(&Point) -> Option<f32>| Line {
            name: name.to_owned(),
            points: self.points.iter().filter_map(|point| Some((point.steps as f64, value(point)?.into()))).collect(),
        };
        let lines =
            vec![line("evaluation", |point| Some(point.mean_return)), line("training", |point| point.training_return)];
        let plot = Plot { title, x: "steps in environments", y: "mean return", lines, log: false };
        plot.svg().map_err(|error| Error::Invalid(format!("cannot draw the learning curve: {error}")))
    }
}

/// The result of a training.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Whether the target was reached.
    pub is_solved: bool,
    /// The policy of the last evaluation.
    pub policy: Policy,
    /// The learning curve, with the part before a resume.
    pub curve: Curve,
}

#[derive(Serialize, Deserialize)]
struct Checkpoint {
    algorithm: String,
    policy: Policy,
    curve: Curve,
    /// The encoded state of the algorithm.
    state: Bytes,
}

/// When a training evaluates, saves and ends.
#[derive(Clone, Debug)]
pub struct Training {
    /// The training ends when evaluations have this mean return.
    pub target_return: f32,
    /// The number of evaluations in a row that must reach the target.
    pub streak: usize,
    /// It also ends with the first evaluation after this number of steps.
    pub steps_max: u64,
    /// The steps between two evaluations, at least.
    pub evaluate_every: u64,
    /// The number of episodes in an evaluation.
    pub episodes: usize,
    /// The folder for `checkpoint.msgpack`, `curve.csv` and `curve.svg`. If it has a checkpoint, the training resumes from it.
    pub folder: Option<PathBuf>,
    /// The time between two checkpoints, at least. They are written after an evaluation, and at the end.
    pub checkpoint_every: Duration,
}

#[remote]
fn evaluate_policy(policy: Policy, episodes: usize, seed: u64) -> Result<f32> {
    Ok(policy.evaluate(episodes, seed)?.0 * episodes as f32)
}

fn file_error(path: &Path, reason: impl fmt::Display) -> Error {
    Error::File { path: path.to_owned(), reason: reason.to_string() }
}

impl Training {
    /// Trains for at most two million steps, with 100 episodes of evaluation every 4,000 steps, and without files.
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
            checkpoint_every,
        }
    }

    /// Trains on the runtime of this thread. `progress` is called after each evaluation.
    ///
    /// # Errors
    /// If the algorithm fails or diverges, a file cannot be written, or the folder belongs to another training.
    pub fn run<A: Algorithm>(&self, algorithm: &mut A, mut progress: impl FnMut(&Point)) -> Result<Outcome> {
        check_positive(&[("episodes", self.episodes), ("streak", self.streak)], &[])?;
        let _lock = self.folder.as_deref().map(lock).transpose()?;
        let mut curve = self.resume(algorithm)?;
        let (began, mut saved) = (Instant::now(), Instant::now());
        let seconds_before = curve.points.last().map_or(0.0, |point| point.seconds);
        let is_solved = |curve: &Curve| {
            curve.points.iter().rev().take_while(|point| point.mean_return >= self.target_return).count() >= self.streak
        };
        let is_over =
            |curve: &Curve| is_solved(curve) || curve.points.last().is_some_and(|last| last.steps >= self.steps_max);
        while !is_over(&curve) {
            let mut point = self.advance(algorithm, curve.points.last().map_or(0, |point| point.steps))?;
            point.seconds = seconds_before + began.elapsed().as_secs_f64();
            curve.points.push(point);
            if is_over(&curve) || saved.elapsed() >= self.checkpoint_every {
                self.save(algorithm, &curve)?;
                saved = Instant::now();
            }
            progress(&point);
        }
        Ok(Outcome { is_solved: is_solved(&curve), policy: algorithm.policy().clone(), curve })
    }

    /// Iterates until the next evaluation, and evaluates.
    fn advance(&self, algorithm: &mut impl Algorithm, mut steps: u64) -> Result<Point> {
        let until = steps.saturating_add(self.evaluate_every).min(self.steps_max).max(steps + 1);
        let (mut sum, mut episodes) = (0.0, 0);
        while steps < until {
            let iteration = algorithm.iterate()?;
            steps += iteration.steps.max(1);
            (sum, episodes) = (sum + iteration.returns.iter().sum::<f32>(), episodes + iteration.returns.len());
            if !algorithm.policy().parameters.as_slice().iter().chain(&iteration.returns).all(|x| x.is_finite()) {
                return Err(Error::Diverged(steps));
            }
        }
        let task = |first: usize| {
            let seed = !(steps << 20) ^ first as u64;
            evaluate_policy.remote(algorithm.policy().clone(), EPISODES_PER_TASK.min(self.episodes - first), seed)
        };
        let sums = actinic::get(&(0..self.episodes).step_by(EPISODES_PER_TASK).map(task).collect::<Vec<_>>())?;
        let mean_return = sums.iter().sum::<f32>() / self.episodes as f32;
        Ok(Point { steps, seconds: 0.0, mean_return, training_return: (episodes > 0).then(|| sum / episodes as f32) })
    }

    fn resume<A: Algorithm>(&self, algorithm: &mut A) -> Result<Curve> {
        let Some(path) = self.folder.as_ref().map(|folder| folder.join(CHECKPOINT_FILE)) else {
            return Ok(Curve::default());
        };
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Curve::default()),
            read => read.map_err(|error| file_error(&path, error))?,
        };
        let (_, bytes) = FORMAT.split(&bytes).map_err(|error| file_error(&path, error))?;
        let damaged =
            |error| file_error(&path, format_args!("it is damaged ({error}); restore it, or choose another folder"));
        let checked = bytes.split_last_chunk().filter(|(content, sum)| xxh3_64(content).to_le_bytes() == **sum);
        let (bytes, _) = checked.ok_or_else(|| {
            file_error(&path, "it is damaged (its checksum is wrong); restore it, or choose another folder")
        })?;
        let saved: Checkpoint = rmp_serde::from_slice(bytes).map_err(damaged)?;
        let describe = |name: &str, policy: &Policy| format!("{name} on {} with {:?}", policy.env(), policy.network());
        let (found, wanted) = (describe(&saved.algorithm, &saved.policy), describe(A::NAME, algorithm.policy()));
        if found != wanted {
            return Err(file_error(&path, format_args!("it has {found}, not {wanted}; choose another folder")));
        }
        let unfit = |error| file_error(&path, format_args!("the state of {} cannot be loaded: {error}", A::NAME));
        algorithm.restore(stored::read(&saved.state).map_err(unfit)?);
        Ok(saved.curve)
    }

    fn save<A: Algorithm>(&self, algorithm: &A, curve: &Curve) -> Result<()> {
        let Some(folder) = &self.folder else { return Ok(()) };
        let not_encoded = |error| file_error(&folder.join(CHECKPOINT_FILE), error);
        let mut state = Vec::new();
        stored::write(&algorithm.save(), &mut state)
            .map_err(|error| file_error(folder, format_args!("the state of {} cannot be stored: {error}", A::NAME)))?;
        let policy = algorithm.policy().clone();
        let svg = curve.svg(&format!("{} on {}", A::NAME, policy.env()))?;
        let checkpoint =
            Checkpoint { algorithm: A::NAME.to_owned(), policy, curve: curve.clone(), state: state.into() };
        // The checkpoint is last, so that the curves of a finished training are complete.
        replace(folder, "curve.csv", curve.csv().as_bytes())?;
        replace(folder, "curve.svg", svg.as_bytes())?;
        let mut bytes = rmp_serde::to_vec(&checkpoint).map_err(not_encoded)?;
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes.insert(0, FORMAT.0);
        replace(folder, CHECKPOINT_FILE, &bytes)
    }
}

/// Creates the folder, and keeps other trainings out of it.
fn lock(folder: &Path) -> Result<actinic::util::FileLock> {
    let opened = fs::create_dir_all(folder).and_then(|()| fs::File::open(folder));
    let opened = opened.map_err(|error| file_error(folder, error))?;
    match opened.try_lock() {
        Err(fs::TryLockError::WouldBlock) => Err(file_error(folder, "another training is running in it")),
        _ => Ok(opened.into()),
    }
}

/// Replaces a file at once, so that a crash leaves the old content or the new one.
fn replace(folder: &Path, name: &str, content: &[u8]) -> Result<()> {
    let write = || {
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(content)?;
        file.as_file().sync_data()?;
        file.persist(folder.join(name)).map(drop).map_err(io::Error::from)
    };
    write().map_err(|error| file_error(&folder.join(name), error))
}
