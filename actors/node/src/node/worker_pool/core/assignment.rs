//! Which worker a lease gets, and which workers start for the leases that wait.

use actinic_actors_base::{
    options::Variables,
    placement::DeviceShare,
    sorted::{SortedMap, SortedSet},
};
use actinic_actors_wire::protocol::{LeaseFor, LeaseId};
use actinic_gcs::{JobId, Millis, WorkerId};

use super::{Worker, WorkerPhase, WorkerPoolCore, WorkerPoolEffect, STARTING_MAX};

/// The limit for a job's idle workers with variables of their own, per CPU of the node. It is needed since the variables can differ
/// from task to task.
const SPECIAL_IDLE_MAX: usize = 4;

/// The kind of worker that a lease needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    pub purpose: LeaseFor,
    pub variables: Variables,
    /// Whether an actor without resource demands waives a worker of its own.
    pub shares: bool,
    /// The lease's shares of the GPUs that `variables` make visible. Logical GPUs have no memory, and are not listed.
    pub gpus: Vec<DeviceShare>,
}

impl From<LeaseFor> for Need {
    fn from(purpose: LeaseFor) -> Self {
        Self { purpose, variables: Variables::new(), shares: false, gpus: Vec::new() }
    }
}

/// The numbers of waiting leases with the same variables.
#[derive(Default)]
struct WaitingLeases {
    /// The leases that need a whole worker.
    whole: usize,
    /// The leases that share a worker.
    shared: usize,
}

impl Worker {
    /// The number of actors that share this worker; `None` if it is not a shared worker.
    fn sharers(&self) -> Option<usize> {
        match &self.phase {
            WorkerPhase::Sharing(leases, _) => Some(leases.len()),
            _ => None,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        matches!(self.phase, WorkerPhase::Idle(_))
    }
}

impl WorkerPoolCore {
    /// Assigns suitable workers to the waiting leases of a job, the oldest lease first.
    pub(super) fn serve(&mut self, job: JobId, effects: &mut Vec<WorkerPoolEffect>) {
        let Some(job_state) = self.jobs.get_mut(&job) else { return };
        let mut waiting = std::mem::take(&mut job_state.waiting);
        let mut last_unmet = None;
        waiting.retain(|(lease, need)| {
            // No search is needed for a need that has just found no worker.
            if last_unmet.as_ref() == Some(need) {
                return true;
            }
            let Some(id) = self.assign(job, *lease, need) else {
                last_unmet = Some(need.clone());
                return true;
            };
            effects.push(WorkerPoolEffect::Assign(*lease, id));
            false
        });
        if let Some(job_state) = self.jobs.get_mut(&job) {
            job_state.waiting = waiting;
        }
    }

    /// The number of actors that share a worker; 0 if it is not a shared worker.
    #[must_use]
    pub fn sharers_of(&self, worker: WorkerId) -> usize {
        self.workers.get(&worker).and_then(Worker::sharers).unwrap_or(0)
    }

    /// How many more actors without resource demands can get a worker of their own.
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

    /// The first suitable worker that passes `test`.
    fn first_suitable(&self, job: JobId, variables: &Variables, test: fn(&Worker) -> bool) -> Option<WorkerId> {
        self.suitable(job, variables).find(|(_, worker)| test(worker)).map(|(id, _)| id)
    }

    /// The number of suitable workers that pass `test`.
    fn count_suitable(&self, job: JobId, variables: &Variables, test: fn(&Worker) -> bool) -> usize {
        self.suitable(job, variables).filter(|(_, worker)| test(worker)).count()
    }

    /// An idle worker that has served no lease. A worker that can end with its actor must not own objects that others need.
    fn fresh_worker(&self, job: JobId, variables: &Variables) -> Option<WorkerId> {
        self.first_suitable(job, variables, |worker| worker.is_idle() && !worker.used)
    }

    /// An idle worker that has served a lease with the same variables and the same shares of GPUs.
    pub(super) fn used_worker(&self, job: JobId, need: &Need) -> Option<WorkerId> {
        let mut used = self.suitable(job, &need.variables).filter(|(_, worker)| worker.is_idle() && worker.used);
        used.find(|(id, _)| self.gpus.shares_of(*id) == need.gpus).map(|(id, _)| id)
    }

    /// An idle worker, if possible a used one.
    fn idle_worker(&self, job: JobId, need: &Need) -> Option<WorkerId> {
        self.used_worker(job, need).or_else(|| self.fresh_worker(job, &need.variables))
    }

    /// The worker for a sharing actor. This is an idle worker if the job may have another shared worker (a host).
    /// Otherwise it is the host with the fewest actors.
    fn shared_worker(&self, job: JobId, need: &Need) -> Option<WorkerId> {
        let variables = &need.variables;
        let hosts = self.count_suitable(job, variables, |worker| worker.sharers().is_some());
        if hosts < self.hosts_max
            && let Some(idle) = self.idle_worker(job, need)
        {
            return Some(idle);
        }
        let loads = self.suitable(job, variables).filter_map(|(id, worker)| {
            let sharers = worker.sharers()?;
            Some((sharers, id))
        });
        loads.min().map(|(_, id)| id)
    }

    /// Gives a lease a worker, if one can serve it now.
    pub(super) fn assign(&mut self, job: JobId, lease: LeaseId, need: &Need) -> Option<WorkerId> {
        let variables = &need.variables;
        let (id, phase) = match need.purpose {
            LeaseFor::Tasks => {
                let id = self.idle_worker(job, need)?;
                (id, WorkerPhase::Serving(lease))
            }
            LeaseFor::Actor => {
                let id = self.fresh_worker(job, variables)?;
                (id, WorkerPhase::Hosting(lease))
            }
            LeaseFor::LightActor if !need.shares && self.budget_left() > 0 => {
                let empty_host = self.first_suitable(job, variables, |worker| worker.sharers() == Some(0));
                let id = empty_host.or_else(|| self.fresh_worker(job, variables))?;
                (id, WorkerPhase::Alone(lease))
            }
            LeaseFor::LightActor => {
                let id = self.shared_worker(job, need)?;
                // The time is a placeholder: it is read only while the set is empty.
                (id, WorkerPhase::Sharing(SortedSet::from([lease]), Millis(0)))
            }
        };
        let worker = self.workers.get_mut(&id)?;
        worker.asked = None;
        worker.used = true;
        self.gpus.on_assigned(id, &need.gpus);
        let shares = matches!(phase, WorkerPhase::Sharing(..));
        if shares && let WorkerPhase::Sharing(leases, _) = &mut worker.phase {
            leases.insert(lease);
        } else {
            worker.phase = phase;
        }
        Some(id)
    }

    /// The workers that a job still needs, each given by its variables.
    fn missing(&self, job: JobId) -> Vec<Variables> {
        let Some(job_state) = self.jobs.get(&job) else { return Vec::new() };
        if job_state.suspended.is_some() {
            return Vec::new();
        }
        let no_variables = Variables::new();
        let mut budget = self.budget_left();
        // This entry exists even if no lease waits, so that the last loop counts the workers to start in advance.
        let mut waiting = SortedMap::from([(&no_variables, WaitingLeases::default())]);
        for (_, need) in &job_state.waiting {
            let leases = waiting.entry(&need.variables).or_default();
            let is_light = need.purpose == LeaseFor::LightActor;
            if is_light && (need.shares || budget == 0) {
                leases.shared += 1;
            } else {
                leases.whole += 1;
                if is_light {
                    budget -= 1;
                }
            }
        }
        let starting =
            self.workers.values().filter(|worker| worker.job == job && worker.phase == WorkerPhase::Starting);
        let starts_max = (STARTING_MAX * self.hosts_max).saturating_sub(starting.count());
        let mut missing = Vec::new();
        for (variables, WaitingLeases { whole, shared }) in waiting {
            let starts_left = starts_max - missing.len();
            if starts_left == 0 {
                break;
            }
            let hosts = self.count_suitable(job, variables, |worker| worker.sharers().is_some());
            let further_hosts = shared.min(self.hosts_max.saturating_sub(hosts));
            let starting = self.count_suitable(job, variables, |worker| worker.phase == WorkerPhase::Starting);
            let for_leases = (whole + further_hosts).saturating_sub(starting);

            let kept = if variables.is_empty() { self.kept(job_state) } else { 0 };
            let present =
                self.count_suitable(job, variables, |worker| !matches!(worker.phase, WorkerPhase::Retired(_)));
            let ahead = kept.saturating_sub(present);

            let starts = for_leases.max(ahead).min(starts_left);
            missing.extend(std::iter::repeat_n(variables.clone(), starts));
        }
        missing
    }

    /// Starts the workers that a job needs. Before each start, surplus idle workers with variables of their own are asked to exit.
    pub(super) fn start_missing(&mut self, job: JobId, effects: &mut Vec<WorkerPoolEffect>) {
        for variables in self.missing(job) {
            let is_spare = |worker: &Worker| {
                let is_vacant = || worker.is_idle() || worker.sharers() == Some(0);
                worker.job == job && !worker.variables.is_empty() && is_vacant()
            };
            let spare = self.workers.iter().rev().filter(|(_, worker)| is_spare(worker));
            let surplus: Vec<WorkerId> = spare.skip(SPECIAL_IDLE_MAX * self.hosts_max).map(|(id, _)| *id).collect();
            for id in surplus {
                self.ask_to_exit(id, effects);
            }
            let worker = self.next_worker_id();
            self.workers
                .insert(worker, Worker { job, phase: WorkerPhase::Starting, variables, used: false, asked: None });
            effects.push(WorkerPoolEffect::Start(worker, Box::new(self.jobs[&job].code.clone())));
        }
    }
}
