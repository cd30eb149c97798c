//! Answers the [queries](super::queries) of other processes, and asks the host of an actor whether the actor has ended.

use std::{sync::Arc, time::Instant};

use actinic_actors_base::sorted::SortedSet;
use actinic_actors_engine::runtime::{
    cancel,
    engine::Engine,
    explain::explain,
    last_calls,
    task::TaskState,
    task_registry,
    wait_chain::{core::Chains, local_chains},
};
use actinic_actors_wire::protocol::{
    waits::{Awaited, WaitPoint},
    ActorStatus, CancelMode, DrainStep, ProcessId, Query, QueryResult, WorkReport, WorkerToWorker,
};
use actinic_gcs::{
    spec::{ActorInfo, ActorLocation},
    ActorId, JobId, ObjectId,
};

use super::{actor_client::RemoteActor, actors::host::ActorHost, queries::time_limit, CoreWorker};

impl ActorHost {
    /// Whether an actor has ended although its row in the control store says that it is alive. A caller gets the error of a crash
    /// before the row changes.
    #[must_use]
    pub fn has_ended_in_host(&self, info: &ActorInfo) -> bool {
        let Some(ActorLocation { node, worker }) = info.location else { return false };
        let host = ProcessId { node, worker };
        let query = Query::HasEnded(info.spec.id);
        let began = Instant::now();
        if host == self.link.me() {
            return self.has_ended_here(info.spec.id);
        }
        match self.queries.query_one(host, query) {
            Some(QueryResult::HasEnded(has_ended)) => has_ended,
            // A query that ends early without an answer means that the host was lost.
            _ => {
                let is_host_lost = began.elapsed() < time_limit(query);
                is_host_lost && !info.spec.max_restarts.allows(info.incarnation)
            }
        }
    }

    /// Whether the host of an actor confirms that the actor has ended. The status from the managing node arrives later.
    #[must_use]
    pub fn confirms_end(&self, actor: &RemoteActor) -> bool {
        let ActorStatus::Alive { process, .. } = actor.place() else { return false };
        if process == self.link.me() {
            return self.has_ended_here(actor.id());
        }
        let answer = self.queries.query_one(process, Query::HasEnded(actor.id()));
        matches!(answer, Some(QueryResult::HasEnded(true)))
    }

    /// Whether an actor that this process hosts has ended. After a crash, this waits for the decision of the supervisor.
    fn has_ended_here(&self, actor: ActorId) -> bool {
        let Some(engine) = self.link.engine() else { return false };
        if self.hosted.is_abandoned(actor) {
            return false;
        }
        engine.actors.get(actor).is_none_or(|cell| engine.has_ended(&*cell))
    }
}

impl CoreWorker {
    pub(super) fn known_processes(&self) -> Vec<ProcessId> {
        // The hosts are added because there is no connection to the host of an actor that was never called.
        [self.peers.processes(), self.actors.hosts_of_owned()].concat()
    }

    /// Applies the step of a drain, if there is one, and then reports the work that this process has for the job.
    fn work_for(&self, asker: ProcessId, job: JobId, step: Option<DrainStep>) -> WorkReport {
        let Some(engine) = self.link.engine().filter(|engine| engine.config.job == job) else {
            return WorkReport { known: vec![self.link.me()], ..WorkReport::default() };
        };
        let stats = engine.stats();
        let port = &engine.actors.port;
        if step.is_some() {
            port.begin_drain();
        }
        let has_requests = pass_step_to_services(&engine, step);
        let is_busy = has_requests
            || task_registry::snapshot(engine.tag).iter().any(|task| task.head().state() != TaskState::Done)
            || self.actors.has_ending()
            || engine.actors.has_ending()
            || port.has_side_work();
        let known = [self.known_processes(), vec![asker]].concat();
        WorkReport { is_busy, submitted: stats.tasks_submitted, known }
    }

    /// Asks all processes of this process's job whether they are still busy. Returns `None` if one is, and otherwise the number of their
    /// submitted tasks. One round can miss work that moves between processes, so the job is over only if two rounds in a row agree.
    pub(super) fn work_elsewhere(&self) -> Option<u64> {
        let engine = self.link.engine()?;
        let job = engine.config.job;
        let drain_step = engine.actors.port.drain_step();
        let step = if self.link.is_driver() { drain_step } else { None };
        // Read first, so that the host of an actor that starts meanwhile is known.
        let has_starting = step.is_some() && self.actors.has_starting();
        // A message that waits for a host is not a task yet.
        let has_requests = pass_step_to_services(&engine, step);
        let own_report = self.work_for(self.link.me(), job, step);
        let mut is_busy = self.actors.has_ending() || has_starting || has_requests;
        let mut submitted = own_report.submitted;
        for (_, report) in self.reports_of_others(job, step, own_report.known) {
            match report {
                Some(report) => {
                    is_busy |= report.is_busy;
                    submitted += report.submitted;
                }
                // Without an answer, the process has ended and is soon forgotten, or it may be busy.
                None => is_busy = true,
            }
        }
        if is_busy {
            None
        } else {
            Some(submitted)
        }
    }

    /// Asks the processes in `to_ask` for their work, and then every process that a report names. So all processes of the job get `step`.
    pub(super) fn reports_of_others(
        &self,
        job: JobId,
        step: Option<DrainStep>,
        mut to_ask: Vec<ProcessId>,
    ) -> Vec<(ProcessId, Option<WorkReport>)> {
        let mut asked = SortedSet::from([self.link.me()]);
        let mut reports = Vec::new();
        loop {
            let mut queries = Vec::new();
            for process in to_ask.drain(..).filter(|process| !process.is_manager()) {
                let is_new = asked.insert(process);
                if is_new {
                    queries.push((process, Query::Work(job, step)));
                }
            }
            if queries.is_empty() {
                return reports;
            }
            let answers = self.queries.query(&queries);
            for ((process, _), answer) in queries.iter().zip(answers) {
                if let Some(QueryResult::Work(mut report)) = answer {
                    to_ask.append(&mut report.known);
                    reports.push((*process, Some(report)));
                } else {
                    reports.push((*process, None));
                }
            }
        }
    }

    /// Cancels the task of an object of this process. Returns false if there is none, or if it has ended.
    fn cancel_producer(&self, object: ObjectId, mode: CancelMode) -> bool {
        let task = self.values.references.object(object).and_then(|object| object.producer());
        task.is_some_and(|task| cancel::cancel_as(&task, mode))
    }

    /// Answers a query of the process `from`.
    pub(super) fn answer_query(self: &Arc<Self>, from: ProcessId, number: u64, query: Query) {
        let result = match query {
            Query::Ready => QueryResult::Ready,
            Query::Cancel(id) => QueryResult::Cancelled(self.cancel_producer(id, CancelMode::Settle)),
            Query::CancelAs(id, mode) => QueryResult::Cancelled(self.cancel_producer(id, mode)),
            Query::HoldActor { actor, has_lent } => {
                QueryResult::HeldActor(self.actors.hold_actor_for(from, actor, has_lent))
            }
            Query::FindActor(actor) => QueryResult::HeldActor(self.actors.find_actor_for(from, actor)),
            Query::Work(job, step) => QueryResult::Work(self.work_for(from, job, step)),
            Query::LastCalls(time_left) => {
                let Some(engine) = self.link.engine() else { return };
                self.answer_later(from, number, move |_| {
                    QueryResult::LastCalls(Box::new(last_calls::on_driver_return(&engine, time_left)))
                });
                return;
            }
            Query::Explain(id) => {
                let Some(engine) = self.link.engine() else { return };
                let Some(object) = self.values.references.object(id) else { return };
                self.answer_later(from, number, move |_| QueryResult::Explained(explain(&engine, &object)));
                return;
            }
            Query::Waits(start) => {
                self.answer_later(from, number, move |core| {
                    QueryResult::Waits(chains_here(core, start).into_iter().collect())
                });
                return;
            }
            Query::HasEnded(actor) => {
                self.answer_later(from, number, move |core| QueryResult::HasEnded(core.host.has_ended_here(actor)));
                return;
            }
        };
        self.send_query_result(from, number, result);
    }

    fn send_query_result(&self, to: ProcessId, number: u64, result: QueryResult) {
        let at_once = true;
        let _ = self.peers.send_soon(to, &WorkerToWorker::QueryResult { number, result }, at_once);
    }

    /// Answers on another thread, since `answer` asks an actor that may run on the current thread.
    fn answer_later(
        self: &Arc<Self>,
        to: ProcessId,
        number: u64,
        answer: impl FnOnce(&Self) -> QueryResult + Send + 'static,
    ) {
        let Some(engine) = self.link.engine() else { return };
        let core = self.clone();
        engine.io.spawn_blocking(move || {
            let result = answer(&core);
            core.send_query_result(to, number, result);
        });
    }
}

/// Passes the step of a drain, if there is one, to the services of this process. Returns whether they have work left.
fn pass_step_to_services(engine: &Engine, step: Option<DrainStep>) -> bool {
    let Some(step) = step else { return false };
    let Some(services) = engine.actors.port.services.get() else { return false };
    services.on_drain_step(step)
}

fn chains_here(core: &CoreWorker, start: Awaited) -> Chains {
    let object = match start {
        Awaited::Object(id) => core.values.references.object(id),
        Awaited::Task(_) => None,
    };
    core.link.engine().map(|engine| local_chains(&engine, start, object)).unwrap_or_default()
}

/// What a task or object waits for within its process.
pub(super) fn chains_at(core: &Arc<CoreWorker>, (start, process): WaitPoint) -> Option<Chains> {
    if process == core.link.me() {
        return Some(chains_here(core, start));
    }
    let known = core.queries.known_to(process)?;
    // An empty list means that the build of the process may lack `Query::Waits`.
    if known.is_empty() {
        return None;
    }
    let answer = core.queries.query_one(process, Query::Waits(start))?;
    let QueryResult::Waits(chains) = answer else { return None };
    Some(chains.into_iter().collect())
}
