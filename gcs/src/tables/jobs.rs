//! Jobs. Each job id is assigned once. A job ends at the latest when the node of its driver dies.
//!
//! Each new job deletes the rows that have [expired](limits::JOBS_KEPT).

use serde::{Deserialize, Serialize};

use super::{keys, limits, Applied, ApplyError, Bound, Page, PageRequest, Reply, Table, TableError, Txn};
use crate::{
    record,
    spec::{JobInfo, JobOutcome, JobSpec, JobState, NodeInfo, NodeState},
    store::Column,
    JobId, Millis,
};

/// A write of a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum JobWrite {
    /// Assigns a new job id: [`Reply::JobId`].
    NextId,
    /// Adds the job of a new driver. Returns [`Reply::Done`].
    Add(Box<JobSpec>),
    /// Ends a job. Returns [`Reply::Done`]. The caller then frees the job's actors, objects and placement groups.
    Finish { job: JobId, outcome: JobOutcome },
}

/// A read of jobs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum JobRead {
    /// One job: [`Reply::Job`].
    Get(JobId),
    /// All jobs: [`Reply::Jobs`].
    List(PageRequest),
}

/// The job id that was assigned last.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct LastJob(u32);

record::records! { LastJob = "last job" }

const LAST_JOB: &[u8] = b"last_job";

impl JobWrite {
    pub(super) fn apply(&self, now: Millis, txn: &mut Txn<'_>) -> Applied {
        match self {
            Self::NextId => {
                let key = bytes::Bytes::from_static(LAST_JOB);
                let LastJob(last) = txn.record(Column::Meta, &key)?.unwrap_or_default();
                let mut id = JobId(last.wrapping_add(1));
                while has_row(id, txn)? {
                    id.0 = id.0.wrapping_add(1);
                }
                txn.put_record(Column::Meta, key, &LastJob(id.0))?;
                Ok(Reply::JobId(id))
            }
            Self::Add(spec) => {
                Bound::NameBytes.check(spec.namespace.len(), limits::NAME_BYTES_MAX)?;
                let key = keys::job(spec.id);
                let existing = txn.get(Column::Jobs, &key)?;
                if existing.is_some() {
                    return Err(TableError::JobExists(spec.id).into());
                }
                let info = JobInfo { spec: (**spec).clone(), started_at: now, state: JobState::Running };
                txn.put_row(Table::Jobs, key, &info)?;
                expire(spec.id, txn)?;
                Ok(Reply::Done)
            }
            Self::Finish { job, outcome } => {
                let key = keys::job(*job);
                let mut info: JobInfo = txn.record(Column::Jobs, &key)?.ok_or(TableError::JobUnknown(*job))?;
                // A success may be corrected to a failure: the exit code of a driver is known only after its connection has closed.
                let had_succeeded = matches!(info.state, JobState::Finished { outcome: JobOutcome::Succeeded, .. });
                let is_correction = had_succeeded && matches!(outcome, JobOutcome::Failed { .. });
                if info.state != JobState::Running && !is_correction {
                    return Err(TableError::JobFinished(*job).into());
                }
                info.state = JobState::Finished { at: now, outcome: outcome.clone() };
                txn.put_row(Table::Jobs, key, &info)?;
                Ok(Reply::Done)
            }
        }
    }
}

fn has_row(job: JobId, txn: &Txn<'_>) -> Result<bool, ApplyError> {
    let row = txn.get(Column::Jobs, &keys::job(job))?;
    Ok(row.is_some())
}

/// Keeps the last [`limits::JOBS_KEPT`] jobs. Deletes an earlier job if it had ended when the oldest kept job started. The work of one
/// call is bounded; the calls for later jobs do the rest.
fn expire(newest: JobId, txn: &mut Txn<'_>) -> Result<(), ApplyError> {
    const CHUNK_LEN: usize = 8;
    let Some(first_kept) = newest.0.checked_sub(limits::JOBS_KEPT - 1) else { return Ok(()) };
    let kept = txn.scan(Column::Jobs, b"", &keys::job(JobId(first_kept)), 1)?;
    let Some((oldest_kept_key, row)) = kept.into_iter().next() else { return Ok(()) };
    let oldest_kept: JobInfo = record::decode(&row)?;
    let mut from = Vec::new();
    for _ in 0..limits::PAGE_LEN_MAX / CHUNK_LEN {
        let rows = txn.scan(Column::Jobs, b"", &from, CHUNK_LEN)?;
        for (key, row) in rows {
            if key >= oldest_kept_key {
                return Ok(());
            }
            // Appending a zero byte gives the smallest key after `key`.
            from = [&key[..], &[0]].concat();
            let stored = record::decode(&row)?;
            let info = with_current_state(stored, txn)?;
            if let JobState::Finished { at, .. } = info.state
                && at <= oldest_kept.started_at
            {
                txn.delete(Column::Jobs, key);
            }
        }
    }
    Ok(())
}

/// Whether a job has ended: either its row says so, or its row has expired.
pub(super) fn has_ended(job: JobId, txn: &Txn<'_>) -> Result<bool, ApplyError> {
    if let Some(info) = txn.record::<JobInfo>(Column::Jobs, &keys::job(job))? {
        return Ok(info.state != JobState::Running);
    }
    let LastJob(last) = txn.record(Column::Meta, &bytes::Bytes::from_static(LAST_JOB))?.unwrap_or_default();
    Ok(last.saturating_sub(job.0) >= limits::JOBS_KEPT)
}

/// Records each job as finished if the node of its driver is dead, so that this fact outlasts the row of that node.
pub(super) fn record_lost(txn: &mut Txn<'_>) -> Result<(), ApplyError> {
    let rows = txn.scan(Column::Jobs, b"", b"", usize::MAX)?;
    for (key, row) in rows {
        let stored: JobInfo = record::decode(&row)?;
        let info = with_current_state(stored.clone(), txn)?;
        if info.state != stored.state {
            txn.put_row(Table::Jobs, key, &info)?;
        }
    }
    Ok(())
}

/// Returns `info` as finished if the job is running and the node of its driver is dead. The stored row does not change.
fn with_current_state(mut info: JobInfo, txn: &Txn<'_>) -> Result<JobInfo, ApplyError> {
    if info.state == JobState::Running {
        let node = txn.record::<NodeInfo>(Column::Nodes, &keys::wide(info.spec.driver_node.0))?;
        if let Some(node) = node
            && let NodeState::Dead { at, .. } = node.state
        {
            info.state = JobState::Finished { at, outcome: JobOutcome::DriverLost };
        }
    }
    Ok(info)
}

impl JobRead {
    pub(super) fn answer(&self, txn: &Txn<'_>) -> Applied {
        match self {
            Self::Get(job) => {
                let Some(stored) = txn.record(Column::Jobs, &keys::job(*job))? else { return Ok(Reply::Job(None)) };
                let info = with_current_state(stored, txn)?;
                Ok(Reply::Job(Some(Box::new(info))))
            }
            Self::List(page) => {
                let (rows, next) = txn.page(Column::Jobs, b"", page)?;
                let mut items = Vec::with_capacity(rows.len());
                for (_, value) in &rows {
                    let stored = record::decode(value)?;
                    let info = with_current_state(stored, txn)?;
                    items.push(info);
                }
                Ok(Reply::Jobs(Page { items, next }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{job, Bench};

    #[test]
    fn job_ids_are_given_once_and_skip_those_in_use() {
        let mut bench = Bench::new();
        assert_eq!(bench.apply(JobWrite::NextId), Ok(Reply::JobId(JobId(1))));
        bench.apply(JobWrite::Add(Box::new(job(2)))).unwrap();
        assert_eq!(bench.apply(JobWrite::NextId), Ok(Reply::JobId(JobId(3))));
    }

    #[test]
    fn a_job_is_added_once_and_finishes_once() {
        let mut bench = Bench::at(Millis(5));
        bench.apply(JobWrite::Add(Box::new(job(1)))).unwrap();
        assert_eq!(bench.apply(JobWrite::Add(Box::new(job(1)))), Err(TableError::JobExists(JobId(1))));
        bench.now = Millis(9);
        let finish = JobWrite::Finish { job: JobId(1), outcome: JobOutcome::Succeeded };
        assert_eq!(bench.apply(finish.clone()), Ok(Reply::Done));
        assert_eq!(bench.apply(finish), Err(TableError::JobFinished(JobId(1))));
        let Ok(Reply::Job(Some(info))) = bench.read(JobRead::Get(JobId(1))) else { panic!("no job") };
        assert_eq!(info.started_at, Millis(5));
        assert_eq!(info.state, JobState::Finished { at: Millis(9), outcome: JobOutcome::Succeeded });
    }

    #[test]
    fn a_job_expires_a_thousand_jobs_after_its_end() {
        let mut bench = Bench::new();
        let finish = |id| JobWrite::Finish { job: JobId(id), outcome: JobOutcome::Succeeded };
        let kept = limits::JOBS_KEPT;
        // Jobs 2 to 20 never end, and job 1 ends late. Every other job ends at once.
        for id in 1..=3 * kept {
            bench.now = Millis(id.into());
            bench.apply(JobWrite::NextId).unwrap();
            bench.apply(JobWrite::Add(Box::new(job(id)))).unwrap();
            if id > 20 {
                bench.apply(finish(id)).unwrap();
            }
            if id == 2 * kept + 5 {
                bench.apply(finish(1)).unwrap();
            }
        }
        assert_eq!(bench.store.rows(Column::Jobs), kept as usize + 20);
        let is_listed = |id| matches!(bench.read(JobRead::Get(JobId(id))), Ok(Reply::Job(Some(_))));
        assert!(is_listed(1));
        assert!(is_listed(20));
        assert!(!is_listed(21));
        assert!(!is_listed(2 * kept));
        assert!(is_listed(2 * kept + 1));
        let is_ended = |id| has_ended(JobId(id), &Txn::new(&bench.store)).unwrap();
        assert!(is_ended(1));
        assert!(!is_ended(2));
        assert!(is_ended(21));
        assert!(!is_ended(3 * kept + 1));
    }

    #[test]
    fn an_unknown_job_cannot_finish() {
        let finish = JobWrite::Finish { job: JobId(7), outcome: JobOutcome::Stopped };
        assert_eq!(Bench::new().apply(finish), Err(TableError::JobUnknown(JobId(7))));
    }
}
