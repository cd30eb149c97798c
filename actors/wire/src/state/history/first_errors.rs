//! The first errors of each job: for each function, the earliest attempt in which an error has begun.
//!
//! A first error often causes thousands of later ones, so a list of the latest events would lose it first.

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::JobId;

use crate::state::rows::{TaskRow, TaskStatus};

/// The number of functions of one job. Those that have failed first are kept.
const FUNCTIONS_MAX: usize = 16;
/// The number of rows of all jobs. They fit into one batch.
const ROWS_MAX: usize = 2_000;

#[derive(Default)]
pub(super) struct FirstErrors {
    jobs: SortedMap<JobId, Vec<TaskRow>>,
    len: usize,
}

fn end_us(row: &TaskRow) -> u64 {
    row.started_at_us.unwrap_or(0).saturating_add(row.duration_us.unwrap_or(0))
}

impl FirstErrors {
    /// Keeps `row` if it is a first error. Returns `row` if it is none, or else the row that it has replaced.
    pub(super) fn offer(&mut self, row: TaskRow) -> Option<TaskRow> {
        if row.state != TaskStatus::Failed || row.origin.is_some() {
            return Some(row);
        }
        let kept = self.jobs.entry(row.job).or_default();
        let of_same_function = kept.iter().position(|other| other.name == row.name);
        if of_same_function.is_none() && kept.len() < FUNCTIONS_MAX {
            kept.push(row);
            self.len += 1;
            return None;
        }
        let rival = of_same_function.or_else(|| (0..kept.len()).max_by_key(|at| end_us(&kept[*at])))?;
        if kept[rival] == row {
            // Each file of a history begins with the first errors of the files before it.
            None
        } else if end_us(&row) < end_us(&kept[rival]) {
            Some(std::mem::replace(&mut kept[rival], row))
        } else {
            Some(row)
        }
    }

    /// Removes the oldest job with its rows, if there are too many rows.
    pub(super) fn pop_surplus(&mut self) -> Option<(JobId, Vec<TaskRow>)> {
        if self.len <= ROWS_MAX {
            return None;
        }
        let (job, rows) = self.jobs.pop_first()?;
        self.len -= rows.len();
        Some((job, rows))
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &TaskRow> {
        self.jobs.values().flatten()
    }
}
