//! The resources that competing jobs have used on this node. Among jobs with equal shares, the one with less past use comes first.
//!
//! The *past use* of a job is its weighted dominant share, integrated over time. A new job begins with the
//! past use of a running job (Goyal et al., *Start-time Fair Queueing*, SIGCOMM 1996). So an idle job saves up nothing.
//!
//! Present shares alone would starve short, wide work. Past use alone would recall leases all the time.

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::{JobId, Millis};

/// A job that neither runs nor waits for this time counts as new.
const IDLE_MS_MAX: u64 = 1_000;
/// A job's lead in past use is capped at what a rival uses in this time. So the rival's turn to catch up lasts no longer than this.
const LEAD_MS_MAX: u128 = 30_000;
/// The time for which a job is expected to keep its present share.
const HORIZON_MS: u128 = 4_000;
/// A job that has held nothing may fill the node for this time. Turns are this long because each change of turns leaves resources idle.
const TURN_MS: u64 = 2_000;

/// The state of a job between two passes.
#[derive(Clone, Copy, Default)]
pub(super) struct Activity {
    pub(super) priority: i32,
    /// The job's weighted dominant share.
    pub(super) share: u128,
    pub(super) waits: bool,
    /// Whether the job has running or waiting tasks outside of bundles.
    pub(super) has_tasks: bool,
}

/// How well the past use of a job serves as a reference for other jobs; the smallest is the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    RunsAndWaits,
    Runs,
    Waits,
    Idle,
}

impl Activity {
    fn standing(&self) -> Standing {
        match (self.share > 0, self.waits) {
            (true, true) => Standing::RunsAndWaits,
            (true, false) => Standing::Runs,
            (false, true) => Standing::Waits,
            (false, false) => Standing::Idle,
        }
    }

    pub(super) fn is_active(self) -> bool {
        self.share > 0 || self.waits
    }
}

struct Account {
    activity: Activity,
    /// In units of a share times milliseconds.
    used: u128,
    active_at: Millis,
    /// The last time at which the job held nothing.
    unserved_at: Millis,
}

impl Account {
    fn used_after(&self, time_ms: u128) -> u128 {
        self.used.saturating_add(self.activity.share.saturating_mul(time_ms))
    }
}

#[derive(Default)]
pub(super) struct PastUse {
    accounts: SortedMap<JobId, Account>,
    updated: Millis,
}

impl PastUse {
    /// A pass begins.
    pub(super) fn advance(&mut self, now: Millis) {
        let elapsed = u128::from(now.since(self.updated));
        self.updated = now;
        // The limit of past use, by priority. Jobs that both run and wait are the first choice for setting the limit.
        let mut limits: SortedMap<i32, (Standing, u128)> = SortedMap::new();
        for account in self.accounts.values_mut().filter(|account| account.activity.is_active()) {
            account.used = account.used_after(elapsed);
            account.active_at = now;
            if account.activity.share > 0 {
                let candidate = (account.activity.standing(), account.used_after(LEAD_MS_MAX));
                let least = limits.entry(account.activity.priority).or_insert(candidate);
                *least = candidate.min(*least);
            }
        }
        for account in self.accounts.values_mut() {
            if let Some((_, limit)) = limits.get(&account.activity.priority) {
                account.used = account.used.min(*limit);
            }
        }
        self.accounts.retain(|_, account| now.since(account.active_at) < IDLE_MS_MAX);
    }

    /// Sets the present state of all jobs.
    pub(super) fn set_active(&mut self, jobs: impl Iterator<Item = (JobId, Activity)>) {
        let active = jobs.filter(|(_, activity)| activity.is_active());
        let updates: Vec<_> = active.map(|(job, activity)| (job, activity, self.of(job, activity.priority))).collect();
        for Account { activity, .. } in self.accounts.values_mut() {
            activity.share = 0;
            activity.waits = false;
        }
        for (job, activity, used) in updates {
            let new = Account { activity, used, active_at: self.updated, unserved_at: Millis(0) };
            let account = self.accounts.entry(job).or_insert(new);
            account.activity = activity;
            if activity.share == 0 {
                account.unserved_at = self.updated;
            }
        }
    }

    pub(super) fn of(&self, job: JobId, priority: i32) -> u128 {
        if let Some(account) = self.accounts.get(&job) {
            return account.used;
        }
        // A new job starts from a rival that both runs and waits, if there is one. Any other job can be far behind.
        let rival = self.with_priority(priority).min_by_key(|rival| (rival.activity.standing(), rival.used));
        rival.map_or(0, |rival| rival.used)
    }

    /// Whether `job` runs no task because another job has the turn.
    pub(super) fn is_ahead(&self, job: JobId) -> bool {
        let Some(own) = self.accounts.get(&job) else { return false };
        if own.activity.share > 0 {
            return false;
        }
        let mut rivals = self.with_priority(own.activity.priority);
        rivals.any(|rival| rival.activity.share > 0 && rival.activity.waits && rival.used < own.used)
    }

    /// Whether a `rival` of the same priority has a better claim than `job`. `pins` is true if `job` requests a new actor or bundle.
    pub(super) fn precedes(&self, rival: JobId, job: JobId, pins: bool) -> bool {
        let Some(rival) = self.accounts.get(&rival) else { return false };
        let Some(own) = self.accounts.get(&job) else { return false };
        // If the job also has tasks, they would take the same resources. Then holding back its actor or bundle would not reduce its lead.
        let is_futile = pins && own.activity.has_tasks && own.activity.share <= rival.activity.share;
        let has_used_less = rival.used_after(HORIZON_MS) < own.used_after(HORIZON_MS);
        let is_own_turn = pins && self.has_turn(own, rival);
        let is_rivals_turn = pins && self.has_turn(rival, own);
        let keeps_turn =
            is_rivals_turn && rival.used < own.used.saturating_add(rival.activity.share * u128::from(TURN_MS));
        if is_futile || is_own_turn {
            return false;
        }
        keeps_turn || has_used_less
    }

    /// Whether the job of `one` has got resources within [`TURN_MS`], while the job of `other` holds none.
    fn has_turn(&self, one: &Account, other: &Account) -> bool {
        one.activity.share > 0 && other.activity.share == 0 && self.updated.since(one.unserved_at) < TURN_MS
    }

    fn with_priority(&self, priority: i32) -> impl Iterator<Item = &Account> {
        self.accounts.values().filter(move |account| account.activity.priority == priority)
    }
}
