//! Trials, and their forms as a table, CSV and JSON.

use std::{cmp::Ordering, fmt};

use comfy_table::{presets::UTF8_BORDERS_ONLY, Table};
use serde::{Deserialize, Serialize};

use crate::{Config, Study, Value};

/// The trials in the table of [`Results`].
const SHOWN_MAX: usize = 10;

/// The state of a trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// It has not ended.
    Running,
    /// It has taken all steps.
    Finished,
    /// The scheduler has ended it early.
    Stopped,
    /// A step has returned an error or a score that is not finite, or the trial was lost four times.
    Failed(String),
}

impl Status {
    fn name(&self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Finished => "finished",
            Self::Stopped => "stopped",
            Self::Failed(_) => "failed",
        }
    }

    fn error(&self) -> &str {
        match self {
            Self::Failed(error) => error,
            _ => "",
        }
    }
}

/// One configuration with its scores.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Trial {
    /// Its number, from 0.
    pub id: usize,
    /// Its configuration; with population-based training the last one.
    pub config: Config,
    /// The score of each step.
    pub scores: Vec<f64>,
    /// Its state.
    pub status: Status,
}

impl Trial {
    /// The score of its last step.
    #[must_use]
    pub fn score(&self) -> Option<f64> {
        self.scores.last().copied()
    }

    /// Infinite if it has failed.
    pub(crate) fn loss(&self, study: &Study) -> f64 {
        let score = self.score().filter(|_| !matches!(self.status, Status::Failed(_)));
        score.map_or(f64::INFINITY, |score| study.loss(score))
    }

    /// Finished trials come first, and among them the better ones.
    pub(crate) fn rank(&self, other: &Self, study: &Study) -> Ordering {
        let is_unfinished = |trial: &Self| trial.status != Status::Finished;
        is_unfinished(self).cmp(&is_unfinished(other)).then(self.loss(study).total_cmp(&other.loss(study)))
    }

    fn cells(&self, study: &Study, number: fn(f64) -> String) -> Vec<String> {
        let score = self.score().map(number).unwrap_or_default();
        let value = |name: &str| match self.config.0.get(name) {
            Some(Value::Float(value)) => number(*value),
            other => other.map(Value::to_string).unwrap_or_default(),
        };
        let own = [self.id.to_string(), self.status.name().to_owned(), self.scores.len().to_string(), score];
        own.into_iter().chain(study.space.names().map(value)).collect()
    }
}

fn header(study: &Study) -> impl Iterator<Item = String> + '_ {
    const OWN: [&str; 4] = ["trial", "status", "steps", "score"];
    let unique =
        |name: &str| if OWN.contains(&name) || name == "error" { format!("config.{name}") } else { name.to_owned() };
    OWN.map(str::to_owned).into_iter().chain(study.space.names().map(unique))
}

/// A text that cannot control a terminal.
fn printable(text: String) -> String {
    text.replace(char::is_control, " ")
}

pub(crate) fn table<'a>(study: &Study, trials: impl Iterator<Item = &'a Trial>) -> Table {
    let short =
        |x: f64| if x == 0.0 || (0.01..1e6).contains(&x.abs()) { format!("{x:.4}") } else { format!("{x:.3e}") };
    let mut table = Table::new();
    table
        .load_preset(UTF8_BORDERS_ONLY)
        .set_header(header(study).map(printable))
        .add_rows(trials.map(|trial| trial.cells(study, short).into_iter().map(printable)));
    table
}

/// All trials of a search. `Display` shows the best ones as a table, and the first failure.
#[derive(Clone, Debug)]
pub struct Results {
    pub(crate) study: Study,
    /// The trials, by number.
    pub trials: Vec<Trial>,
}

impl Results {
    /// The finished trial with the best last score, or else the best stopped one. `None` if all have failed.
    #[must_use]
    pub fn best(&self) -> Option<&Trial> {
        let best = self.trials.iter().min_by(|a, b| a.rank(b, &self.study));
        best.filter(|trial| trial.loss(&self.study).is_finite())
    }

    /// One row for each trial: `trial`, `status`, `steps`, the last `score`, the hyperparameters, and `error`. A hyperparameter with
    /// one of these names gets the prefix `config.`.
    #[must_use]
    pub fn csv(&self) -> String {
        let write = || {
            let mut writer = csv::Writer::from_writer(Vec::new());
            writer.write_record(header(&self.study).chain(["error".to_owned()])).ok()?;
            for trial in &self.trials {
                let cells = trial.cells(&self.study, |number| number.to_string());
                writer.write_record(cells.iter().map(|cell| &**cell).chain([trial.status.error()])).ok()?;
            }
            String::from_utf8(writer.into_inner().ok()?).ok()
        };
        write().expect("invariant: rows of texts with one length can be written to memory")
    }

    /// An array of the trials, with all their scores.
    #[must_use]
    pub fn json(&self) -> String {
        serde_json::to_string(&self.trials).expect("invariant: trials contain only texts and numbers")
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut ranked: Vec<&Trial> = self.trials.iter().collect();
        ranked.sort_by(|a, b| a.rank(b, &self.study));
        let with = |name: &'static str| self.trials.iter().filter(move |trial| trial.status.name() == name);
        writeln!(f, "{}", table(&self.study, ranked.into_iter().take(SHOWN_MAX)))?;
        let [finished, stopped, failed] = ["finished", "stopped", "failed"].map(|name| with(name).count());
        write!(f, "{} trials: {finished} finished, {stopped} stopped early, {failed} failed", self.trials.len())?;
        with("failed").take(1).try_for_each(|trial| write!(f, "\ntrial {}: {}", trial.id, trial.status.error()))
    }
}
