//! Joins the rows of the control store with what nodes and processes have reported.

use actinic_actors::{
    error::KnownCause,
    sorted::OrderBy,
    sorted::{SortedMap, SortedSet},
    state::{
        metrics::{Sample, Series},
        report::{ActorUsage, NodeUsage},
        Report,
    },
};
use actinic_gcs::{
    spec::{
        ActorDeath, ActorInfo, JobInfo, JobOutcome, JobState, Lifetime, Limit, NodeDeath, NodeInfo, NodeState,
        PlacementGroupInfo,
    },
    JobId, Millis,
};

use super::{
    ActorRow, ActorState, EventRow, FunctionRow, JobRow, NodeRow, PlacementGroupRow, ProcessId, ShardRow, State,
    StateQuery, SubmissionRow, WorkerRow, LIMIT_MAX,
};

/// The rows of [`State::snapshot`](super::State::snapshot).
#[derive(Clone, Debug)]
pub struct StateSnapshot {
    /// Living and dead nodes.
    pub nodes: Vec<NodeRow>,
    /// Living processes.
    pub workers: Vec<WorkerRow>,
    /// Running and ended jobs.
    pub jobs: Vec<JobRow>,
    /// Living actors, and the latest dead ones.
    pub actors: Vec<ActorRow>,
    /// The counts of tasks.
    pub functions: Vec<FunctionRow>,
    /// Placement groups.
    pub placement_groups: Vec<PlacementGroupRow>,
    /// The replicas of the control store.
    pub shards: Vec<ShardRow>,
    /// Events, the latest first.
    pub events: Vec<EventRow>,
    /// The number of task events that were dropped.
    pub dropped: u64,
    /// The processes and nodes that have not answered.
    pub warnings: Vec<String>,
    pub(super) usage: Vec<NodeUsage>,
    pub(super) metrics: Vec<(Series, Sample)>,
}

fn micros(time: Millis) -> u64 {
    time.0.saturating_mul(1_000)
}

fn job_of(lifetime: Lifetime) -> Option<JobId> {
    match lifetime {
        Lifetime::Job(job) => Some(job),
        Lifetime::Detached => None,
    }
}

impl StateSnapshot {
    pub(super) fn new(mut report: Report, is_history: bool, at_us: u64) -> Self {
        let ended: SortedSet<_> =
            report.gcs.jobs.iter().filter(|job| job.state != JobState::Running).map(|job| job.spec.id).collect();
        // The row of a job changes before those of its actors.
        for actor in report
            .gcs
            .actors
            .iter_mut()
            .filter(|actor| job_of(actor.spec.lifetime).is_some_and(|job| ended.contains(&job)))
        {
            actor.state = ActorState::Dead;
            actor.death.get_or_insert(ActorDeath::JobFinished);
        }
        let mut functions = SortedMap::new();
        for row in &report.functions {
            functions
                .entry((row.job, row.name.as_str()))
                .or_insert_with(|| FunctionRow::empty(row.job, &row.name))
                .add(row);
        }
        let functions: Vec<FunctionRow> = functions.into_values().collect();
        let mut of_jobs = SortedMap::new();
        for row in &functions {
            of_jobs.entry(row.job).or_insert_with(|| FunctionRow::empty(row.job, "")).add(row);
        }
        let usage: SortedMap<_, _> = report.actors.iter().map(|usage| (usage.actor, usage)).collect();
        let mut supervised: SortedMap<_, _> = std::mem::take(&mut report.supervised).into_iter().collect();
        let actor = |info: &ActorInfo| {
            actor_row(info, usage.get(&info.spec.id).copied(), supervised.remove(&info.spec.id).unwrap_or_default())
        };
        let mut snapshot = Self {
            nodes: report.gcs.nodes.iter().map(|info| node_row(info, &report, is_history)).collect(),
            jobs: report
                .gcs
                .jobs
                .iter()
                .map(|info| job_row(info, of_jobs.get(&info.spec.id), (!is_history).then_some(at_us)))
                .collect(),
            actors: report.gcs.actors.iter().map(actor).collect(),
            functions,
            placement_groups: report.gcs.groups.iter().map(group_row).collect(),
            shards: shard_rows(&report),
            events: events_of(&report),
            dropped: report.tasks.dropped,
            workers: report.workers,
            warnings: report.warnings,
            usage: report.nodes,
            metrics: report.metrics,
        };
        snapshot.events.order_by_key(|event| std::cmp::Reverse(event.occurred_at_us));
        snapshot
    }

    /// The counts of the tasks of all functions and jobs.
    #[must_use]
    pub fn tasks(&self) -> FunctionRow {
        let mut sum = FunctionRow::empty(JobId(0), "");
        for row in &self.functions {
            sum.add(row);
        }
        sum
    }

    /// One sentence for each fault that needs an operator: processes and nodes that do not answer, lost replicas, a shard without
    /// a leader.
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        let silent = self.nodes.iter().filter(|node| node.state == "UNRESPONSIVE");
        let silent = silent.map(|node| format!("node {} is not connected", node.id.short()));
        let lost: SortedSet<_> = self.shards.iter().filter(|row| row.role == "LOST").map(|row| &row.address).collect();
        let lost = lost.into_iter().map(|address| format!("the replica of the control store at {address} is lost"));
        let mut faults: Vec<String> = self.warnings.iter().cloned().chain(silent).chain(lost).collect();
        let has_replica = |node: &&NodeRow| self.shards.iter().any(|replica| replica.node == Some(node.id));
        let drained = self.nodes.iter().filter(|node| node.state == "DRAINING").filter(has_replica);
        faults.extend(
            drained.map(|node| {
                format!("node {} has a replica of the control store, and is being drained", node.id.short())
            }),
        );
        let shards = self.shards.iter().map(|replica| replica.shard + 1).max().unwrap_or(0);
        let has_leader = |shard: &u64| self.shards.iter().any(|row| row.shard == *shard && row.role == "LEADER");
        faults.extend((0..shards).filter(|shard| !has_leader(shard)).map(|shard| match shards {
            1 => "the control store has no leader".to_owned(),
            _ => format!("shard {shard} of the control store has no leader"),
        }));
        faults
    }
}

impl State {
    /// All submissions. `None` if they cannot be read. If `all` has already waited for the control store in vain, this does not.
    pub(crate) fn submissions_beside(&self, all: &StateSnapshot) -> Option<Vec<SubmissionRow>> {
        let is_down = all.warnings.iter().any(|warning| KnownCause::SilentControlStore.is_in(warning));
        (!is_down).then(|| self.list(&StateQuery::new().limit(LIMIT_MAX)).ok()).flatten().map(|page| page.rows)
    }

    /// The dead nodes that have not left in order.
    #[doc(hidden)]
    pub fn lost_nodes(&self) -> super::Result<Vec<NodeRow>> {
        let has_not_left = format!("detail!={}", death_of_node(NodeDeath::Left));
        Ok(self.list(&StateQuery::new().filter("state=dead").filter(has_not_left).limit(LIMIT_MAX))?.rows)
    }
}

fn death_of_node(cause: NodeDeath) -> &'static str {
    match cause {
        NodeDeath::Left => KnownCause::LeftCluster.mark(),
        NodeDeath::LeaseExpired => "it has not renewed its lease",
        _ => "its process has ended",
    }
}

fn node_row(info: &NodeInfo, report: &Report, is_history: bool) -> NodeRow {
    let spec = &info.spec;
    let usage = report.nodes.iter().find(|usage| usage.node == spec.id);
    let waiting = usage.map(|usage| usage.waiting.join("; ")).filter(|text| !text.is_empty());
    let (state, detail) = match (info.state, usage) {
        (NodeState::Dead { cause, .. }, _) => ("DEAD", Some(death_of_node(cause).to_owned())),
        (_, Some(usage)) if usage.is_draining => ("DRAINING", waiting),
        (_, None) => (if is_history { "UNKNOWN" } else { "UNRESPONSIVE" }, None),
        _ => ("ALIVE", waiting),
    };
    NodeRow {
        id: spec.id,
        state: state.to_owned(),
        is_head: spec.head,
        address: spec.address.clone(),
        hostname: spec.hostname.clone(),
        resources: spec.resources.clone(),
        free: usage.map(|usage| usage.free.clone()).unwrap_or_default(),
        labels: spec.labels.clone(),
        workers: report.workers.iter().filter(|worker| worker.node == spec.id && worker.role == "WORKER").count()
            as u64,
        store_bytes: usage.map_or(spec.object_store_bytes, |usage| usage.store.capacity_bytes),
        store_used_bytes: usage.map_or(0, |usage| usage.store.used_bytes),
        spilled_bytes: usage.map_or(0, |usage| usage.store.spilled_bytes),
        started_at_us: micros(info.registered_at),
        detail,
    }
}

fn state_of_job(outcome: &JobOutcome) -> (&'static str, &'static str) {
    match outcome {
        JobOutcome::Succeeded => ("FINISHED", "has ended"),
        JobOutcome::Stopped => ("STOPPED", "was stopped"),
        JobOutcome::DriverLost => ("LOST", "has lost its driver"),
        _ => ("FAILED", "has failed"),
    }
}

/// A history has no `now_us`.
fn job_row(info: &JobInfo, tasks: Option<&FunctionRow>, now_us: Option<u64>) -> JobRow {
    let spec = &info.spec;
    let started_at_us = micros(info.started_at);
    let (state, until) = match &info.state {
        JobState::Running => now_us.map_or(("UNKNOWN", 0), |now| ("RUNNING", now)),
        JobState::Finished { at, outcome } => (state_of_job(outcome).0, micros(*at)),
    };
    let count = |of: fn(&FunctionRow) -> u64| tasks.map_or(0, of);
    JobRow {
        id: spec.id,
        state: state.to_owned(),
        entrypoint: spec.entrypoint.clone(),
        namespace: spec.namespace.to_string(),
        node: spec.driver_node,
        pid: spec.metadata.get("pid").and_then(|pid| pid.parse().ok()),
        started_at_us,
        duration_us: until.saturating_sub(started_at_us),
        pending: count(|tasks| tasks.waiting + tasks.queued),
        running: count(|tasks| tasks.running),
        finished: count(|tasks| tasks.finished),
        failed: count(|tasks| tasks.failed),
        cancelled: count(|tasks| tasks.cancelled),
    }
}

/// The cause, and whether it is a failure.
fn death_of_actor(death: &ActorDeath) -> (String, bool) {
    match death {
        ActorDeath::Killed => ("it was killed".to_owned(), false),
        ActorDeath::Exited => ("it was stopped, or has ended itself".to_owned(), false),
        ActorDeath::OutOfScope => ("no handle to it was left".to_owned(), false),
        ActorDeath::JobFinished => ("its job has ended".to_owned(), false),
        ActorDeath::CreationFailed { message } | ActorDeath::RestartsSpent { message } => (message.clone(), true),
        _ => ("its managing node was lost".to_owned(), true),
    }
}

fn actor_row(info: &ActorInfo, usage: Option<&ActorUsage>, supervisors: Vec<String>) -> ActorRow {
    let spec = &info.spec;
    let location = info.location.map(|at| ProcessId { node: at.node, worker: at.worker });
    let worker = usage.map(|usage| usage.worker).or(location).filter(|_| info.state != ActorState::Dead);
    let is_ready = info.state == ActorState::DependenciesUnready && usage.is_some_and(|usage| usage.has_arguments);
    let death = info.death.as_ref().map(|death| death_of_actor(death).0);
    ActorRow {
        id: spec.id,
        class: spec.class_name.to_string(),
        name: spec.name.as_deref().map(str::to_owned),
        state: if is_ready { ActorState::PendingCreation } else { info.state },
        job: job_of(spec.lifetime),
        node: worker.map(|worker| worker.node),
        worker,
        waiting: usage.map_or(0, |usage| usage.waiting),
        running: usage.map_or(0, |usage| usage.running),
        max_pending_calls: if let Limit::AtMost(calls) = spec.max_pending_calls { Some(calls) } else { None },
        restarts: info.incarnation,
        supervisors,
        resources: spec.resources.clone(),
        since_at_us: micros(info.since),
        detail: death.or_else(|| usage?.constructor_failure.clone()),
    }
}

fn group_row(info: &PlacementGroupInfo) -> PlacementGroupRow {
    PlacementGroupRow {
        id: info.spec.id,
        name: info.spec.name.as_deref().map(str::to_owned),
        state: format!("{:?}", info.state).to_uppercase(),
        strategy: info.spec.strategy.to_string(),
        job: job_of(info.spec.lifetime),
        bundles: info.spec.bundles.clone(),
        nodes: info.nodes.clone(),
        since_at_us: micros(info.since),
    }
}

/// The replicas that have answered, the voters that have not, and those of failed nodes that no other node has replaced.
fn shard_rows(report: &Report) -> Vec<ShardRow> {
    let mut rows = report.shards.clone();
    for row in &mut rows {
        let committed =
            report.shards.iter().filter(|other| other.shard == row.shard).filter_map(|other| other.committed);
        row.lag = committed.max().zip(row.applied).map(|(committed, applied)| committed.saturating_sub(applied));
    }
    for (shard, voters) in (0..).zip(&report.gcs.replicas.shards) {
        // A replica that answers and is not healthy has only the row of a lost one.
        let is_unhealthy = |address: &String| voters.contains(&(address.clone(), false));
        rows.retain(|row| row.shard != shard || row.role == "LEARNER" || !is_unhealthy(&row.address));
        let is_lost = |address: &String| !report.shards.iter().any(|row| row.shard == shard && row.address == *address);
        let has_failed =
            |node: &&NodeInfo| matches!(node.state, NodeState::Dead { cause, .. } if cause != NodeDeath::Left);
        let nodes = &report.gcs.nodes;
        let wanted = report.gcs.replicas.wanted as usize;
        // A voter in a folder stays listed until it is replaced.
        let had_all = !nodes.iter().any(|node| node.spec.labels.contains_key(actinic_actors::gcs::FOLDER_LABEL))
            && nodes.iter().filter(|node| node.is_alive() || has_failed(node)).count() >= wanted;
        let removed = nodes.iter().filter(has_failed).map(|node| &node.spec.address);
        let removed = removed.filter(|address| had_all && voters.iter().all(|(voter, _)| voter != *address));
        let unreplaced = removed.take(wanted.saturating_sub(voters.len()));
        // The successor of a lost voter can have a replica at the same address.
        let lost = voters.iter().filter(|(address, lives)| !lives || is_lost(address)).map(|(address, _)| address);
        for address in lost.chain(unreplaced.filter(|address| is_lost(address))) {
            let (node, term, committed, applied, lag, log_bytes) = Default::default();
            let address = address.clone();
            let role = "LOST".to_owned();
            rows.push(ShardRow { shard, node, address, role, term, committed, applied, lag, log_bytes });
        }
    }
    rows
}

/// The events that nodes have recorded. Each replica records an election, of which the earliest record stays.
fn recorded_events(report: &Report) -> Vec<EventRow> {
    let mut events = report.events.clone();
    let mut elections = SortedSet::new();
    events.order_by_key(|event| event.occurred_at_us);
    events.retain(|event| {
        event.label != "LEADER_ELECTED" || elections.insert((event.subject.clone(), event.message.clone()))
    });
    let mut restarts = events.iter_mut().filter(|event| event.label == "ACTOR_RESTARTED").peekable();
    if restarts.peek().is_some() {
        let restarted = report.gcs.actors.iter().filter(|actor| actor.incarnation > 0);
        let classes: SortedMap<_, _> =
            restarted.map(|actor| (actor.spec.id.to_string(), &*actor.spec.class_name)).collect();
        for event in restarts {
            event.message = format!("{}: {}", classes.get(&event.subject).unwrap_or(&"an actor"), event.message);
        }
    }
    events
}

/// Events about nodes, jobs and actors follow from their rows, so the control store needs no further write for them.
fn events_of(report: &Report) -> Vec<EventRow> {
    let mut events = recorded_events(report);
    let restarts = report.events.iter().filter(|event| event.label == "ACTOR_RESTARTED");
    let restarts: SortedSet<_> =
        restarts.filter_map(|event| Some((event.subject.as_str(), event.message.split_once(':')?.0))).collect();
    let mut add = |at: Millis, severity: &str, label: &str, subject: String, message: String| {
        events.push(EventRow {
            occurred_at_us: micros(at),
            severity: severity.into(),
            label: label.into(),
            subject,
            message,
        });
    };
    for NodeInfo { spec, registered_at, state } in &report.gcs.nodes {
        let name = format!("node {} on {}", spec.id.short(), spec.hostname);
        add(*registered_at, "INFO", "NODE_JOINED", spec.id.to_string(), format!("{name} has joined"));
        if let NodeState::Dead { at, cause } = *state {
            let severity = if cause == NodeDeath::Left { "INFO" } else { "ERROR" };
            add(at, severity, "NODE_ENDED", spec.id.to_string(), format!("{name} is dead: {}", death_of_node(cause)));
        }
    }
    for JobInfo { spec, started_at, state } in &report.gcs.jobs {
        let job = spec.id.0;
        add(
            *started_at,
            "INFO",
            "JOB_STARTED",
            job.to_string(),
            format!("job {job} has started: {:.200}", spec.entrypoint),
        );
        if let JobState::Finished { at, outcome } = state {
            let severity = match outcome {
                JobOutcome::Succeeded => "INFO",
                JobOutcome::Failed { .. } => "ERROR",
                _ => "WARNING",
            };
            let mut message = format!("job {job} {}", state_of_job(outcome).1);
            if let JobOutcome::Failed { message: why } = outcome {
                message = format!("{message}: {why:.200}");
            }
            add(*at, severity, "JOB_ENDED", job.to_string(), message);
        }
    }
    for ActorInfo { spec, incarnation, death, since, .. } in &report.gcs.actors {
        let class = &spec.class_name;
        match death.as_ref().map(death_of_actor) {
            Some((why, true)) => {
                add(*since, "ERROR", "ACTOR_DIED", spec.id.to_string(), format!("{class} is dead: {why}"))
            }
            Some((why, false)) if *incarnation > 0 || *death == Some(ActorDeath::Killed) => {
                let message = format!("{class} is dead after {incarnation} restarts: {why}");
                add(*since, "INFO", "ACTOR_DIED", spec.id.to_string(), message);
            }
            // An embedded runtime records no restarts, and the records of a lost node are gone.
            None if *incarnation > 0 => {
                let subject = spec.id.to_string();
                let restart = format!("restart number {incarnation}");
                if !restarts.contains(&(subject.as_str(), restart.as_str())) {
                    add(*since, "WARNING", "ACTOR_RESTARTED", subject, format!("{class}: {restart}"));
                }
            }
            _ => {}
        }
    }
    events
}
