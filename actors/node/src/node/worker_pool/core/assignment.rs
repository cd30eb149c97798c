//! Which worker a lease gets, and which workers start for the leases that wait.

use actinic_actors_base::{
    options::Variables,
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{LeaseFor, LeaseId};
use actinic_gcs::{JobId, Millis, WorkerId};

use super::{Worker, WorkerPhase, WorkerPoolCore, WorkerPoolEffect, STARTING_MAX};

/// Idle workers of a job with variables of their own, for each CPU of the node. Each task may have other ones.
const SPECIAL_IDLE_MAX: usize = 4;

/// The kind of worker that a lease needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    pub purpose: LeaseFor,
    pub variables: Variables,
    /// Whether an actor without resource demands waives a worker of its own.
    pub shares: bool,
}

impl From<LeaseFor> for Need {
    fn from(purpose: LeaseFor) -> Self {
        Self { purpose, variables: Variables::new(), shares: false }
    }
}

impl Worker {
    /// The number of actors that share it.
    fn sharers(&self) -> Option<usize> {
        match &self.phase {
            WorkerPhase::Sharing(leases, _) => Some(leases.len()),
            _ => None,
        }
    }

    fn is_idle(&self) -> bool {
        matches!(self.phase, WorkerPhase::Idle(_))
    }
}

impl WorkerPoolCore {
    /// Assigns suitable workers to the waiting leases of a job, the oldest lease first.
    pub(super) fn serve(&mut self, job: JobId, effects: &mut Vec<WorkerPoolEffect>) {
        let Some(mut waiting) = self.jobs.get_mut(&job).map(|of| std::mem::take(&mut of.waiting)) else { return };
        let mut unmet = None;
        waiting.retain(|(lease, need)| {
            if unmet.as_ref() == Some(need) {
                return true;
            }
            let assigned = self.assign(job, *lease, need);
            match assigned {
                Some(id) => effects.push(WorkerPoolEffect::Assign(*lease, id)),
                None => unmet = Some(need.clone()),
            }
            assigned.is_none()
        });
        self.jobs.entry(job).and_modify(|of| of.waiting = waiting);
    }

    /// The number of actors that share a worker; 0 if it is not one for sharing.
    #[must_use]
    pub fn sharers_of(&self, worker: WorkerId) -> usize {
        self.workers.get(&worker).and_then(Worker::sharers).unwrap_or(0)
    }

    fn budget_left(&self) -> usize {
        let alone = self
            .workers
            .values()
            .filter(|worker| matches!(worker.phase, WorkerPhase::Alone(_) | WorkerPhase::Clearing));
        self.alone_max.saturating_sub(alone.count())
    }

    fn suitable<'a>(&'a self, job: JobId, variables: &'a Variables) -> impl Iterator<Item = (WorkerId, &'a Worker)> {
        self.workers
            .iter()
            .filter(move |(_, worker)| worker.job == job && worker.variables == *variables)
            .map(|(id, worker)| (*id, worker))
    }

    /// Gives a lease a worker, if one can serve it now.
    pub(super) fn assign(&mut self, job: JobId, lease: LeaseId, need: &Need) -> Option<WorkerId> {
        let all = || self.suitable(job, &need.variables);
        let first = |is: fn(&Worker) -> bool| all().find(|(_, worker)| is(worker)).map(|(id, _)| id);
        // A worker that can end with its actor must not own objects that others need.
        let fresh = || first(|worker| worker.is_idle() && !worker.used);
        let idle = || first(|worker| worker.is_idle() && worker.used).or_else(fresh);
        let hosts = || all().filter_map(|(id, worker)| Some((worker.sharers()?, id)));
        let (id, phase) = match need.purpose {
            LeaseFor::Tasks => (idle()?, WorkerPhase::Serving(lease)),
            LeaseFor::Actor => (fresh()?, WorkerPhase::Hosting(lease)),
            LeaseFor::LightActor if !need.shares && self.budget_left() > 0 => {
                (first(|worker| worker.sharers() == Some(0)).or_else(fresh)?, WorkerPhase::Alone(lease))
            }
            LeaseFor::LightActor => {
                let further = (hosts().count() < self.hosts_max).then(idle).flatten();
                (further.or_else(|| Some(hosts().min()?.1))?, WorkerPhase::Sharing(SortedSet::from([lease]), Millis(0)))
            }
        };
        let worker = self.workers.get_mut(&id)?;
        worker.asked = None;
        worker.used = true;
        match (&mut worker.phase, phase) {
            (WorkerPhase::Sharing(leases, _), WorkerPhase::Sharing(..)) => _ = leases.insert(lease),
            (former, phase) => *former = phase,
        }
        Some(id)
    }

    /// The variables of each worker that a job lacks.
    fn missing(&self, job: JobId) -> Vec<Variables> {
        let Some(of) = self.jobs.get(&job).filter(|of| of.suspended.is_none()) else { return Vec::new() };
        let none = Variables::new();
        let mut budget = self.budget_left();
        // The numbers of leases that need a whole worker, and of those that share one.
        let mut waiting = SortedMap::from([(&none, (0, 0))]);
        for (_, need) in &of.waiting {
            let (whole, shared) = waiting.entry(&need.variables).or_insert((0_usize, 0_usize));
            let is_light = need.purpose == LeaseFor::LightActor;
            if is_light && (need.shares || budget == 0) {
                *shared += 1;
            } else {
                *whole += 1;
                budget -= usize::from(is_light);
            }
        }
        let lacking = |(variables, (whole, shared)): (&Variables, (usize, usize))| {
            let count =
                |is: fn(&Worker) -> bool| self.suitable(job, variables).filter(|(_, worker)| is(worker)).count();
            let needed = whole + shared.min(self.hosts_max.saturating_sub(count(|worker| worker.sharers().is_some())));
            let kept = if variables.is_empty() { self.kept(of) } else { 0 };
            let ahead = kept.saturating_sub(count(|worker| !matches!(worker.phase, WorkerPhase::Retired(_))));
            std::iter::repeat_n(
                variables.clone(),
                needed.saturating_sub(count(|worker| worker.phase == WorkerPhase::Starting)).max(ahead),
            )
        };
        let starting =
            self.workers.values().filter(|worker| worker.job == job && worker.phase == WorkerPhase::Starting);
        waiting
            .into_iter()
            .flat_map(lacking)
            .take((STARTING_MAX * self.hosts_max).saturating_sub(starting.count()))
            .collect()
    }

    pub(super) fn start_missing(&mut self, job: JobId, effects: &mut Vec<WorkerPoolEffect>) {
        for variables in self.missing(job) {
            let is_spare = |worker: &Worker| {
                worker.job == job && !worker.variables.is_empty() && (worker.is_idle() || worker.sharers() == Some(0))
            };
            let spare = self.workers.iter().rev().filter(|(_, worker)| is_spare(worker));
            let surplus: Vec<WorkerId> = spare.skip(SPECIAL_IDLE_MAX * self.hosts_max).map(|(id, _)| *id).collect();
            for id in surplus {
                self.ask_to_exit(id, effects);
            }
            let worker = self.number();
            self.workers
                .insert(worker, Worker { job, phase: WorkerPhase::Starting, variables, used: false, asked: None });
            effects.push(WorkerPoolEffect::Start(worker, Box::new(self.jobs[&job].code.clone())));
        }
    }
}
