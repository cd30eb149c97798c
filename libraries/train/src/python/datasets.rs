//! The datasets of a loop in Python, by their names. Python asks for each batch by its step, so it can have several epochs open.

use std::collections::{BTreeMap, VecDeque};

use actinic_python::Value;
use serde::{Deserialize, Serialize};

use crate::{Epoch, Failure, PythonLoop, Samples, Worker};

/// The maximum number of epochs that keep their windows in memory between two batches.
const OPEN_EPOCHS_MAX: usize = 4;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Datasets(BTreeMap<String, Samples>);

#[derive(Clone, PartialEq, Deserialize)]
pub(super) struct EpochKey {
    dataset: String,
    batch: std::num::NonZeroUsize,
    seed: u64,
}

pub(super) struct Reader<'a> {
    datasets: &'a Datasets,
    /// The most recently used epoch is first.
    open: VecDeque<(EpochKey, Epoch)>,
}

impl PythonLoop {
    /// Gives the loop a dataset, which the loop reads with `worker.epoch(name, batch, seed)`. This needs the feature `arrow`, and the
    /// package PyArrow.
    #[must_use]
    pub fn dataset(mut self, name: impl Into<String>, samples: Samples) -> Self {
        self.datasets.0.insert(name.into(), samples);
        self
    }
}

impl<'a> Reader<'a> {
    pub(super) fn new(datasets: &'a Datasets) -> Self {
        Self { datasets, open: VecDeque::new() }
    }

    fn samples(&self, name: &str) -> Result<&'a Samples, Failure> {
        let Datasets(by_name) = self.datasets;
        let Some(samples) = by_name.get(name) else {
            let known = by_name.keys();
            return Err(
                format!("the loop has no dataset `{name}`, only {known:?}; add it with `PythonLoop::dataset`").into()
            );
        };
        Ok(samples)
    }

    pub(super) fn rows(&self, name: &str) -> Result<Value, Failure> {
        let samples = self.samples(name)?;
        Ok(Value::of(samples.rows())?)
    }

    /// The rows as an Arrow stream, and their weight.
    pub(super) fn batch(&mut self, worker: &Worker, key: EpochKey, step: usize) -> Result<Value, Failure> {
        let position = self.open.iter().position(|(other, _)| *other == key);
        let found = position.and_then(|at| self.open.remove(at));
        let mut epoch = match found {
            Some((_, epoch)) => epoch,
            None => {
                let samples = self.samples(&key.dataset)?;
                worker.epoch(samples, key.batch.get(), key.seed)
            }
        };
        let batch = epoch.batch(step)?;
        let is_last_step = step + 1 >= epoch.len();
        if !is_last_step {
            self.open.push_front((key, epoch));
            self.open.truncate(OPEN_EPOCHS_MAX);
        }
        Ok(Value::of((batch.rows, batch.weight))?)
    }
}
