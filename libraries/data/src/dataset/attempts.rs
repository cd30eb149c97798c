//! A run starts again if it has failed while a write replaced its files. So it reads either the old table or the new one.

use std::time::Instant;

use super::Dataset;
use crate::Result;

const ATTEMPTS_MAX: u32 = 20;

pub(crate) struct Attempts {
    pub(crate) dataset: Dataset,
    began: Instant,
    count: u32,
}

impl Attempts {
    pub(crate) fn of(dataset: &Dataset) -> Self {
        Self { dataset: dataset.clone(), began: Instant::now(), count: 1 }
    }

    /// An attempt has failed. Returns whether another one begins.
    pub(crate) fn begin_another(&mut self) -> bool {
        let has_lost_file = self.dataset.files().iter().any(|files| files.has_lost_file_since(self.began));
        self.began = Instant::now();
        self.count += 1;
        has_lost_file && self.count <= ATTEMPTS_MAX
    }

    pub(crate) fn run<T>(&mut self, attempt: impl Fn(&Dataset) -> Result<T>) -> Result<T> {
        loop {
            let result = attempt(&self.dataset);
            if result.is_ok() || !self.begin_another() {
                return result;
            }
        }
    }
}
