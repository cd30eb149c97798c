//! Tracks the leases that lend their CPUs, wait to get them back, or can be recalled.
//!
//! Lent CPUs go to the tasks of their lender first. Otherwise a recursion would run breadth-first, and would hold a process for each
//! blocked task.

use actinic_actors_base::{
    recent::Recent,
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::ProcessId;
use actinic_gcs::{JobId, Millis, Quantity};

use super::{
    expiry::Expiry, fair_share::EXPECT_MS_MAX, past_use::PastUse, patience::Patience, LENT_MAX, LENT_PAUSE_MS,
    LENT_PAUSE_MS_MAX, MOVING_PAUSE_MS_MAX, OWED_MS_MAX, RECALL_AGAIN_MS, STILL_MS,
};

/// The number of jobs for which the order of turns is kept.
const JOBS_MAX: usize = 1_024;

/// Workers without a lease. The next leases of the same job reuse these workers, so no further process starts.
#[derive(Default)]
pub(super) struct SpareWorkers {
    workers: SortedMap<JobId, SortedSet<ProcessId>>,
    /// The number of leases that wait for a worker.
    awaited: SortedMap<JobId, usize>,
}

impl SpareWorkers {
    /// Whether a spare worker is left for the next lease of the job.
    fn has_one(&self, job: JobId) -> bool {
        let spare = self.workers.get(&job).map_or(0, SortedSet::len);
        spare > self.awaited.get(&job).copied().unwrap_or(0)
    }

    /// A lease waits for a worker.
    pub(super) fn on_awaited(&mut self, job: JobId) {
        *self.awaited.entry(job).or_default() += 1;
    }

    /// A lease has got its worker, or has ended before that.
    pub(super) fn on_served(&mut self, job: JobId, worker: Option<ProcessId>) {
        if let Some(awaited) = self.awaited.get_mut(&job) {
            *awaited -= 1;
            if *awaited == 0 {
                self.awaited.remove(&job);
            }
        }
        if let Some(worker) = worker {
            self.remove(worker);
        }
    }

    /// The lease of a worker has ended, and the worker can get another lease.
    pub(super) fn insert(&mut self, job: JobId, worker: ProcessId) {
        self.workers.entry(job).or_default().insert(worker);
    }

    /// The worker has ended, or has a lease.
    pub(super) fn remove(&mut self, worker: ProcessId) {
        self.workers.retain(|_, workers| {
            workers.remove(&worker);
            !workers.is_empty()
        });
    }
}

/// The state of a lease that runs without its CPUs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Debt {
    /// No pass has seen the debt yet.
    New,
    /// The time at which the debt will have lasted for [`OWED_MS_MAX`].
    Until(Millis),
    Overdue,
}

/// Blocked leases lend their CPUs, up to [`LENT_MAX`] at the same time.
#[derive(Default)]
pub(super) struct CpuLoans {
    /// The number of leases that lend their CPUs.
    lent: usize,
    /// The CPUs that these leases lend, except CPUs of bundles.
    cpus: Quantity,
    /// Blocked leases that keep their CPUs, because [`LENT_MAX`] others already lend theirs.
    keeping: SortedSet<u64>,
    /// The resources of ended leases, except their CPUs. The key is the retired worker that may still use these resources.
    pub(super) of_retired: SortedMap<ProcessId, actinic_actors_base::placement::Lease>,
    /// Leases that wait to get their CPUs back.
    owed: SortedMap<u64, Debt>,
    /// The earliest time for the next grant on lent CPUs that needs another process.
    pause_ends: Millis,
    /// As `pause_ends`, for a blocking demand.
    next_blocking_grant: Millis,
    /// Whether a lender has continued or ended since the last grant on lent CPUs that needed another process.
    is_moving: bool,
    /// Whether a lender has continued or ended since the last pass.
    has_just_moved: bool,
    /// When a lender last continued or ended, or a grant on lent CPUs last needed another process, whichever is later.
    still_since: Millis,
    /// Whether all CPUs of the machine are in use.
    is_machine_busy: bool,
    pub(super) spare: SpareWorkers,
}

impl CpuLoans {
    /// All tasks of the lease are blocked.
    pub(super) fn on_blocked(&mut self, lease: u64) {
        self.keeping.insert(lease);
    }

    /// The next blocked lease that should lend its CPUs, if the limit of lenders allows another.
    pub(super) fn next_lender(&mut self) -> Option<u64> {
        if self.lent < LENT_MAX {
            self.keeping.pop_first()
        } else {
            None
        }
    }

    /// The lease lends its CPUs from now on, including any CPUs that it still waits to get back.
    pub(super) fn on_lent(&mut self, lease: u64, cpus: Quantity) {
        self.owed.remove(&lease);
        self.lent += 1;
        self.cpus.0 += cpus.0;
    }

    /// The lease continues. `lent` are the CPUs that it has lent.
    pub(super) fn on_unblocked(&mut self, lease: u64, lent: Option<Quantity>) {
        self.keeping.remove(&lease);
        if let Some(cpus) = lent {
            self.end_loan(cpus);
            self.owed.insert(lease, Debt::New);
        }
    }

    fn end_loan(&mut self, cpus: Quantity) {
        self.is_moving = true;
        self.has_just_moved = true;
        self.lent -= 1;
        self.cpus.0 -= cpus.0;
    }

    /// A pass begins.
    pub(super) fn on_pass(&mut self, now: Millis) {
        if self.has_just_moved {
            self.has_just_moved = false;
            self.still_since = now;
        }
    }

    /// Whether the job may get a lease on lent CPUs.
    pub(super) fn may_grant(&self, now: Millis, job: JobId, is_blocking: bool) -> bool {
        now >= self.next_grant() || self.spare.has_one(job) || (is_blocking && now >= self.next_blocking_grant)
    }

    /// As [`CpuLoans::next_grant`], for a blocking demand.
    pub(super) fn next_blocking_grant(&self) -> Millis {
        self.next_blocking_grant
    }

    /// The earliest time at which a lease that needs another process may be granted.
    pub(super) fn next_grant(&self) -> Millis {
        self.pause_ends.min(self.still_since.after(STILL_MS))
    }

    /// A job is about to get a lease on lent CPUs. The node has `total` CPUs.
    pub(super) fn on_grant(&mut self, now: Millis, job: JobId, total: Quantity) {
        if self.spare.has_one(job) {
            return;
        }
        let cpus = (total.0 / Quantity::UNIT).max(1);
        let lent = self.lent as u64;
        let linear_pause = (LENT_PAUSE_MS * lent / cpus).min(LENT_PAUSE_MS_MAX);
        let has_moved = std::mem::take(&mut self.is_moving);
        let pause = if has_moved || self.is_machine_busy {
            (LENT_PAUSE_MS * lent * lent / (cpus * cpus)).min(MOVING_PAUSE_MS_MAX)
        } else {
            // The blocked tasks may all wait for a task that has no worker yet.
            linear_pause
        };
        self.pause_ends = now.after(pause);
        self.still_since = now;
        self.next_blocking_grant = now.after(linear_pause);
    }

    pub(super) fn set_machine_busy(&mut self, is_busy: bool) {
        self.is_machine_busy = is_busy;
    }

    pub(super) fn has_lenders(&self) -> bool {
        self.lent > 0
    }

    /// Whether any lease runs without its CPUs.
    pub(super) fn has_debts(&self) -> bool {
        !self.owed.is_empty()
    }

    /// All lent CPUs.
    pub(super) fn cpus(&self) -> Quantity {
        self.cpus
    }

    /// The lease waits for its CPUs.
    pub(super) fn wait_for_cpus(&mut self, lease: u64) {
        self.owed.insert(lease, Debt::New);
    }

    /// Offers CPUs to the leases that wait for them, in their order. `offer` returns whether the lease still waits.
    pub(super) fn give_back(&mut self, mut offer: impl FnMut(u64) -> bool) {
        self.owed.retain(|lease, _| offer(*lease));
    }

    /// The leases that have run without their CPUs for [`OWED_MS_MAX`] by now. Each is returned once.
    /// Also starts the timer of each new debt.
    pub(super) fn take_overdue(&mut self, now: Millis) -> Vec<u64> {
        let mut overdue = Vec::new();
        for (lease, debt) in &mut self.owed {
            match *debt {
                Debt::New => *debt = Debt::Until(now.after(OWED_MS_MAX)),
                Debt::Until(until) if until <= now => {
                    *debt = Debt::Overdue;
                    overdue.push(*lease);
                }
                Debt::Until(_) | Debt::Overdue => {}
            }
        }
        overdue
    }

    /// The next time at which a lease is overdue.
    pub(super) fn next_overdue(&self) -> Option<Millis> {
        let deadlines = self.owed.values().filter_map(|debt| match debt {
            Debt::Until(until) => Some(*until),
            Debt::New | Debt::Overdue => None,
        });
        deadlines.min()
    }

    /// The lease has ended. `lent` are the CPUs that it has lent.
    pub(super) fn remove(&mut self, lease: u64, lent: Option<Quantity>) {
        self.owed.remove(&lease);
        self.keeping.remove(&lease);
        if let Some(cpus) = lent {
            self.end_loan(cpus);
        }
    }

    /// Asserts that this state matches the leases that wait for their CPUs (`owed`) and the leases that lend them (`lending`).
    pub(super) fn sanity_check(&self, owed: &[u64], lending: &[u64]) {
        assert!(owed.iter().eq(self.owed.keys()), "`owed` lists the leases that wait for their CPUs");
        assert!(
            !lending.iter().any(|lease| self.keeping.contains(lease)),
            "a lease that lends its CPUs does not keep them"
        );
        assert_eq!(lending.len(), self.lent, "`lent` counts the leases that lend their CPUs");
    }
}

/// The recalls of leases in favor of demands that have no lease.
#[derive(Default)]
pub(super) struct Recalls {
    /// Leases that can be recalled.
    candidates: SortedSet<u64>,
    /// Recalled leases that hold CPUs, with the time of the recall.
    pending: SortedMap<u64, Millis>,
    /// The latest lease of each job. Among jobs with equal claims, the job whose latest lease is the oldest has the next turn.
    pub(super) latest_leases: Recent<JobId, u64, JOBS_MAX>,
    /// The past use that decides between tasks. It counts only the time in which a job runs tasks, so that a job's actors cannot starve
    /// its tasks.
    pub(super) task_use: PastUse,
    /// The past use that decides between new actors and bundles.
    pub(super) total_use: PastUse,
    pub(super) expiry: Expiry,
    /// How long actors and bundles are expected to live.
    pub(super) pinned_patience: Patience,
    /// How long a recalled lease is expected to take until it ends.
    pub(super) task_patience: Patience,
    /// The jobs that inherit a priority through their blocked leases, as of the last pass.
    pub(super) inheriting: Vec<(JobId, i32)>,
}

impl Recalls {
    pub(super) fn add(&mut self, lease: u64) {
        self.candidates.insert(lease);
    }

    pub(super) fn candidates(&self) -> &SortedSet<u64> {
        &self.candidates
    }

    /// The number of recalled leases that will probably free CPUs soon.
    pub(super) fn pending(&self, now: Millis) -> usize {
        self.pending.values().filter(|recalled| now < recalled.after(RECALL_AGAIN_MS)).count()
    }

    /// The next time at which a recalled lease no longer counts as pending.
    pub(super) fn next_overdue(&self, now: Millis) -> Option<Millis> {
        self.pending.values().map(|recalled| recalled.after(RECALL_AGAIN_MS)).filter(|at| *at > now).min()
    }

    /// The next time at which the node stops keeping resources idle for the end of a recalled lease.
    pub(super) fn next_expired(&self, now: Millis) -> Option<Millis> {
        self.pending.values().map(|recalled| recalled.after(EXPECT_MS_MAX)).filter(|at| *at > now).min()
    }

    /// A lease was recalled at this time and holds CPUs.
    pub(super) fn on_recalled(&mut self, at: Millis, lease: u64) {
        self.candidates.remove(&lease);
        self.pending.insert(lease, at);
    }

    /// A lease lends its CPUs.
    pub(super) fn on_cpus_lent(&mut self, lease: u64) {
        self.pending.remove(&lease);
    }

    pub(super) fn remove(&mut self, lease: u64) {
        self.candidates.remove(&lease);
        self.pending.remove(&lease);
    }

    /// Asserts that this state matches the leases that can be recalled (`candidates`) and the recalled leases that hold CPUs (`pending`).
    pub(super) fn sanity_check(&self, candidates: &[u64], pending: &[u64]) {
        assert!(candidates.iter().eq(&self.candidates), "`candidates` lists the leases that can be recalled");
        assert!(pending.iter().eq(self.pending.keys()), "`pending` lists the recalled leases that hold CPUs");
    }
}
