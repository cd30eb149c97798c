//! Joins the rows of the control store with what nodes and processes have reported.

use actinic_actors::{
    sorted::OrderBy,
    sorted::{SortedMap, SortedSet},
    state::{
        history::Forgotten,
        metrics::{Sample, Series},
        report::{ActorUsage, NodeUsage},
        Report,
    },
};
use actinic_gcs::{
    spec::{
        ActorDeath, ActorInfo, JobInfo, JobOutcome, JobState, Lifetime, Limit, NodeDeath, NodeInfo, NodeState,
        PlacementGroupInfo, PlacementGroupState,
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
    is_gcs_silent: bool,
    pub(super) forgotten: Forgotten,
    #[cfg(feature = "dashboard")]
    pub(crate) has_entities: bool,
    pub(super) usage: Vec<NodeUsage>,
    pub(crate) metrics: Vec<(Series, Sample)>,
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
        // A job's row is updated before the rows of its actors, so the actors of an ended job may still be listed as alive.
        for actor in &mut report.gcs.actors {
            if let Some(job) = job_of(actor.spec.lifetime)
                && ended.contains(&job)
            {
                actor.state = ActorState::Dead;
                actor.death.get_or_insert(ActorDeath::JobFinished);
            }
        }
        let mut functions = SortedMap::new();
        for row in &report.functions {
            functions
                .entry((row.job, row.name.as_str()))
                .or_insert_with(|| FunctionRow::empty(row.job, &row.name))
                .add(row);
        }
        let functions: Vec<FunctionRow> = functions.into_values().collect();
        let mut tasks_by_job = SortedMap::new();
        for row in &functions {
            tasks_by_job.entry(row.job).or_insert_with(|| FunctionRow::empty(row.job, "")).add(row);
        }
        let usage: SortedMap<_, _> = report.actors.iter().map(|usage| (usage.actor, usage)).collect();
        let mut supervised: SortedMap<_, _> = std::mem::take(&mut report.supervised).into_iter().collect();
        let mut missing_builds: SortedMap<_, _> = std::mem::take(&mut report.missing_builds).into_iter().collect();
        let mut actors = Vec::with_capacity(report.gcs.actors.len());
        for info in &report.gcs.actors {
            let supervisors = supervised.remove(&info.spec.id).unwrap_or_default();
            let mut row = actor_row(info, usage.get(&info.spec.id).copied(), supervisors);
            row.detail = row.detail.or(missing_builds.remove(&info.spec.id));
            actors.push(row);
        }
        let now_us = if is_history { None } else { Some(at_us) };
        let row_of_job = |info: &JobInfo| job_row(info, tasks_by_job.get(&info.spec.id), &report, now_us);
        let mut snapshot = Self {
            nodes: report.gcs.nodes.iter().map(|info| node_row(info, &report, is_history)).collect(),
            jobs: report.gcs.jobs.iter().map(row_of_job).collect(),
            actors,
            functions,
            placement_groups: report.gcs.groups.iter().map(group_row).collect(),
            shards: shard_rows(&report),
            events: events_of(&report),
            dropped: report.tasks.dropped,
            workers: report.workers,
            warnings: report.warnings,
            is_gcs_silent: report.is_gcs_silent,
            forgotten: report.forgotten,
            #[cfg(feature = "dashboard")]
            has_entities: report.has_entities,
            usage: report.nodes,
            metrics: report.metrics,
        };
        snapshot.events.order_by_key(|event| std::cmp::Reverse(event.occurred_at_us));
        snapshot
    }

    /// Whether the node has reported its usage.
    pub(super) fn has_answered(&self, node: &NodeRow) -> bool {
        self.usage.iter().any(|usage| usage.node == node.id)
    }

    /// One sentence for each job that is stuck, with the reason. Unlike a [fault](Self::faults), this is no problem of the cluster.
    #[must_use]
    pub fn stuck_jobs(&self) -> Vec<String> {
        let stuck = self.jobs.iter().filter(|job| job.is_stuck);
        stuck.map(|job| format!("job {} is stuck: {}", job.id.0, job.detail.as_deref().unwrap_or_default())).collect()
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
        let mut faults = self.warnings.clone();
        for node in self.nodes.iter().filter(|node| node.state == "UNRESPONSIVE") {
            faults.push(format!("node {} is not connected", node.id.short()));
        }
        let lost: SortedSet<_> = self.shards.iter().filter(|row| row.role == "LOST").map(|row| &row.address).collect();
        for address in lost {
            faults.push(format!("the replica of the control store at {address} is lost"));
        }
        for node in self.nodes.iter().filter(|node| node.state == "DRAINING") {
            let has_replica = self.shards.iter().any(|replica| replica.node == Some(node.id));
            if has_replica {
                faults
                    .push(format!("node {} has a replica of the control store, and is being drained", node.id.short()));
            }
        }
        let shard_count = self.shards.iter().map(|replica| replica.shard + 1).max().unwrap_or(0);
        for shard in 0..shard_count {
            let has_leader = self.shards.iter().any(|row| row.shard == shard && row.role == "LEADER");
            if !has_leader {
                faults.push(match shard_count {
                    1 => "the control store has no leader".to_owned(),
                    _ => format!("shard {shard} of the control store has no leader"),
                });
            }
        }
        faults
    }
}

impl State {
    /// All submissions, or `None` if they cannot be read. Makes no request if `snapshot` warns that the control store is silent.
    pub(crate) fn submissions_beside(&self, snapshot: &StateSnapshot) -> Option<Vec<SubmissionRow>> {
        if snapshot.is_gcs_silent {
            return None;
        }
        let page = self.list(&StateQuery::new().limit(LIMIT_MAX)).ok()?;
        Some(page.rows)
    }

    /// The dead nodes, except those that have left the cluster gracefully.
    #[doc(hidden)]
    pub fn lost_nodes(&self) -> super::Result<Vec<NodeRow>> {
        let page = self.list(&StateQuery::new().filter("state=dead").filter("has_left=false").limit(LIMIT_MAX))?;
        Ok(page.rows)
    }
}

fn death_of_node(cause: NodeDeath) -> &'static str {
    match cause {
        NodeDeath::Left => "it has left the cluster",
        NodeDeath::LeaseExpired => "it has not renewed its lease",
        _ => "its process has ended",
    }
}

fn node_row(info: &NodeInfo, report: &Report, is_history: bool) -> NodeRow {
    let spec = &info.spec;
    let usage = report.nodes.iter().find(|usage| usage.node == spec.id);
    let waiting = usage.map(|usage| usage.waiting.join("; ")).filter(|text| !text.is_empty());
    let (state, detail) = match info.state {
        NodeState::Dead { cause, .. } => ("DEAD", Some(death_of_node(cause).to_owned())),
        _ => match usage {
            Some(usage) if usage.is_draining => ("DRAINING", waiting),
            Some(_) => ("ALIVE", waiting),
            None if is_history => ("UNKNOWN", None),
            None => ("UNRESPONSIVE", None),
        },
    };
    let workers = report.workers.iter().filter(|worker| worker.node == spec.id && worker.role == "WORKER");
    NodeRow {
        id: spec.id,
        state: state.to_owned(),
        is_head: spec.head,
        address: spec.address.clone(),
        hostname: spec.hostname.clone(),
        resources: spec.resources.clone(),
        free: usage.map(|usage| usage.free.clone()).unwrap_or_default(),
        labels: spec.labels.clone(),
        workers: workers.count() as u64,
        store_bytes: usage.map_or(spec.object_store_bytes, |usage| usage.store.capacity_bytes),
        store_used_bytes: usage.map_or(0, |usage| usage.store.used_bytes),
        spilled_bytes: usage.map_or(0, |usage| usage.store.spilled_bytes),
        started_at_us: micros(info.registered_at),
        has_left: matches!(info.state, NodeState::Dead { cause: NodeDeath::Left, .. }),
        detail,
    }
}

fn state_of_job(outcome: &JobOutcome) -> &'static str {
    match outcome {
        JobOutcome::Succeeded => "FINISHED",
        JobOutcome::Stopped => "STOPPED",
        JobOutcome::DriverLost => "LOST",
        _ => "FAILED",
    }
}

fn ending_of_job(outcome: &JobOutcome) -> &'static str {
    match outcome {
        JobOutcome::Succeeded => "has ended",
        JobOutcome::Stopped => "was stopped",
        JobOutcome::DriverLost => "has lost its driver",
        _ => "has failed",
    }
}

/// The waits of a running job that may never end.
fn stuck_waits(info: &JobInfo, report: &Report) -> Vec<String> {
    const WAITS_MAX: usize = 3;
    let job = info.spec.id;
    let silent = report.workers.iter().filter(|worker| worker.job == Some(job) && worker.state == "UNRESPONSIVE");
    let mut waits: Vec<String> = silent.map(|worker| format!("its process {} does not answer", worker.id)).collect();
    if !report.nodes.iter().any(|usage| usage.node == info.spec.driver_node) {
        waits.push("the node of its driver does not answer".to_owned());
    }
    waits.extend(report.stuck.iter().filter(|(of, _)| *of == job).map(|(_, why)| why.clone()));
    let living = || report.gcs.nodes.iter().filter(|node| node.is_alive());
    for PlacementGroupInfo { spec, state, .. } in &report.gcs.groups {
        let is_waiting = matches!(state, PlacementGroupState::Pending | PlacementGroupState::Rescheduling);
        if is_waiting
            && job_of(spec.lifetime) == Some(job)
            && let Some(bundle) =
                spec.bundles.iter().find(|bundle| !living().any(|node| node.spec.resources.covers(bundle)))
        {
            waits.push(format!("placement group {:.8} waits for {bundle}, which fits on no node", spec.id.to_string()));
        }
    }
    waits.truncate(WAITS_MAX);
    waits
}

/// `now_us` is `None` if the state is read from a history.
fn job_row(info: &JobInfo, tasks: Option<&FunctionRow>, report: &Report, now_us: Option<u64>) -> JobRow {
    let spec = &info.spec;
    let started_at_us = micros(info.started_at);
    let (state, duration_us) = match &info.state {
        JobState::Running if let Some(now_us) = now_us => ("RUNNING", now_us.saturating_sub(started_at_us)),
        JobState::Running => ("UNKNOWN", 0),
        JobState::Finished { at, outcome } => (state_of_job(outcome), micros(*at).saturating_sub(started_at_us)),
    };
    let mut details = match &info.state {
        JobState::Running if now_us.is_some() => stuck_waits(info, report),
        JobState::Finished { outcome: JobOutcome::Failed { message }, .. } => vec![message.clone()],
        JobState::Finished { outcome: JobOutcome::DriverLost, .. } => {
            vec!["its driver has ended without an exit code: by a signal, or with its node".to_owned()]
        }
        _ => Vec::new(),
    };
    let is_stuck = state == "RUNNING" && !details.is_empty();
    if Some(spec.id) <= report.forgotten.through_job {
        details.push("some of its counts and first errors may have been dropped for those of newer jobs".to_owned());
    }
    let count = |column: fn(&FunctionRow) -> u64| tasks.map_or(0, column);
    JobRow {
        id: spec.id,
        state: state.to_owned(),
        entrypoint: spec.entrypoint.clone(),
        namespace: spec.namespace.to_string(),
        node: spec.driver_node,
        pid: spec.metadata.get("pid").and_then(|pid| pid.parse().ok()),
        started_at_us,
        duration_us,
        pending: count(|tasks| tasks.waiting + tasks.queued),
        running: count(|tasks| tasks.running),
        finished: count(|tasks| tasks.finished),
        failed: count(|tasks| tasks.failed),
        cancelled: count(|tasks| tasks.cancelled),
        is_stuck,
        detail: if details.is_empty() { None } else { Some(details.join("; ")) },
    }
}

fn death_of_actor(death: &ActorDeath) -> String {
    match death {
        ActorDeath::Killed => "it was killed".to_owned(),
        ActorDeath::Exited => "it was stopped, has ended itself, or had no handle left".to_owned(),
        ActorDeath::OutOfScope => "no handle to it was left".to_owned(),
        ActorDeath::JobFinished => "its job has ended".to_owned(),
        ActorDeath::CreationFailed { message } | ActorDeath::RestartsSpent { message } => message.clone(),
        _ => "its managing node was lost".to_owned(),
    }
}

fn is_failure(death: &ActorDeath) -> bool {
    !matches!(death, ActorDeath::Killed | ActorDeath::Exited | ActorDeath::OutOfScope | ActorDeath::JobFinished)
}

fn actor_row(info: &ActorInfo, usage: Option<&ActorUsage>, supervisors: Vec<String>) -> ActorRow {
    let spec = &info.spec;
    let location = info.location.map(|at| ProcessId { node: at.node, worker: at.worker });
    let reported_worker = usage.map(|usage| usage.worker);
    let worker = if info.state == ActorState::Dead { None } else { reported_worker.or(location) };
    let have_arguments_arrived =
        info.state == ActorState::DependenciesUnready && usage.is_some_and(|usage| usage.has_arguments);
    let detail = match &info.death {
        Some(death) => Some(death_of_actor(death)),
        None => usage.and_then(|usage| usage.constructor_failure.clone()),
    };
    ActorRow {
        id: spec.id,
        class: spec.class_name.to_string(),
        name: spec.name.as_deref().map(str::to_owned),
        state: if have_arguments_arrived { ActorState::PendingCreation } else { info.state },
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
        has_failed: info.death.as_ref().is_some_and(is_failure),
        detail,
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

/// One row for each replica that has answered. A silent voter gets a `LOST` row, and so does a failed node's replica without a successor.
fn shard_rows(report: &Report) -> Vec<ShardRow> {
    let mut rows = report.shards.clone();
    for row in &mut rows {
        let replicas = report.shards.iter().filter(|other| other.shard == row.shard);
        let committed = replicas.filter_map(|replica| replica.committed).max();
        row.lag = match (committed, row.applied) {
            (Some(committed), Some(applied)) => Some(committed.saturating_sub(applied)),
            _ => None,
        };
    }
    for (shard, voters) in (0..).zip(&report.gcs.replicas.shards) {
        // An unhealthy replica gets only a `LOST` row, even if it answers.
        let is_unhealthy = |address: &String| voters.iter().any(|(voter, is_healthy)| voter == address && !is_healthy);
        let is_unhealthy_voter =
            |row: &ShardRow| row.shard == shard && row.role != "LEARNER" && is_unhealthy(&row.address);
        rows.retain(|row| !is_unhealthy_voter(row));
        let is_silent =
            |address: &String| !report.shards.iter().any(|row| row.shard == shard && row.address == *address);
        // The successor of a lost voter can have a replica at the same address.
        for (address, is_healthy) in voters {
            if !is_healthy || is_silent(address) {
                rows.push(lost_replica_row(shard, address));
            }
        }
        let nodes = &report.gcs.nodes;
        let wanted = report.gcs.replicas.wanted as usize;
        // A voter that keeps its data in a folder stays listed until it is replaced, so the loop above has covered it.
        let uses_folders = nodes.iter().any(|node| node.spec.labels.contains_key(actinic_actors::gcs::FOLDER_LABEL));
        if uses_folders {
            continue;
        }
        let alive_or_failed = nodes.iter().filter(|node| node.is_alive() || has_failed(node)).count();
        if alive_or_failed < wanted {
            continue;
        }
        let is_voter = |address: &String| voters.iter().any(|(voter, _)| voter == address);
        let failed = nodes.iter().filter(|node| has_failed(node)).map(|node| &node.spec.address);
        let removed = failed.filter(|address| !is_voter(address));
        let vacancies = wanted.saturating_sub(voters.len());
        for address in removed.take(vacancies) {
            if is_silent(address) {
                rows.push(lost_replica_row(shard, address));
            }
        }
    }
    rows
}

fn has_failed(node: &NodeInfo) -> bool {
    matches!(node.state, NodeState::Dead { cause, .. } if cause != NodeDeath::Left)
}

fn lost_replica_row(shard: u64, address: &str) -> ShardRow {
    ShardRow {
        shard,
        node: None,
        address: address.to_owned(),
        role: "LOST".to_owned(),
        term: None,
        committed: None,
        applied: None,
        lag: None,
        log_bytes: None,
    }
}

fn is_restart(event: &EventRow) -> bool {
    event.label == "ACTOR_RESTARTED"
}

/// The events that nodes have recorded. Every replica records the same election, so only the earliest record of each election is kept.
fn recorded_events(report: &Report) -> Vec<EventRow> {
    let mut events = report.events.clone();
    let mut elections = SortedSet::new();
    events.order_by_key(|event| event.occurred_at_us);
    events.retain(|event| {
        if event.label != "LEADER_ELECTED" {
            return true;
        }
        let election = (event.subject.clone(), event.message.clone());
        elections.insert(election)
    });
    if events.iter().any(is_restart) {
        let restarted = report.gcs.actors.iter().filter(|actor| actor.incarnation > 0);
        let classes: SortedMap<_, _> =
            restarted.map(|actor| (actor.spec.id.to_string(), &*actor.spec.class_name)).collect();
        for event in events.iter_mut().filter(|event| is_restart(event)) {
            let class = classes.get(&event.subject).unwrap_or(&"an actor");
            event.message = format!("{class}: {}", event.message);
        }
    }
    events
}

/// All events. Those about nodes, jobs and actors are derived from their rows, so they cost no extra write to the control store.
fn events_of(report: &Report) -> Vec<EventRow> {
    let mut events = recorded_events(report);
    let mut recorded_restarts = SortedMap::<&str, u32>::new();
    for event in report.events.iter().filter(|event| is_restart(event)) {
        *recorded_restarts.entry(event.subject.as_str()).or_default() += 1;
    }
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
            let mut message = format!("job {job} {}", ending_of_job(outcome));
            if let JobOutcome::Failed { message: why } = outcome {
                message = format!("{message}: {why:.200}");
            }
            add(*at, severity, "JOB_ENDED", job.to_string(), message);
        }
    }
    for ActorInfo { spec, incarnation, death, since, .. } in &report.gcs.actors {
        let class = &spec.class_name;
        if let Some(death) = death {
            let why = death_of_actor(death);
            if is_failure(death) {
                add(*since, "ERROR", "ACTOR_DIED", spec.id.to_string(), format!("{class} is dead: {why}"));
            } else if *incarnation > 0 || *death == ActorDeath::Killed {
                let message = format!("{class} is dead after {incarnation} restarts: {why}");
                add(*since, "INFO", "ACTOR_DIED", spec.id.to_string(), message);
            }
        }
        if *incarnation > 0 {
            let subject = spec.id.to_string();
            let recorded = recorded_restarts.get(subject.as_str()).copied().unwrap_or(0);
            let unknown = incarnation.saturating_sub(recorded);
            if unknown > 0 {
                let message = format!(
                    "{class}: the causes of {unknown} of its {incarnation} restarts are unknown, since their records were dropped or lost"
                );
                add(*since, "WARNING", "ACTOR_RESTARTED", subject, message);
            }
        }
    }
    events
}
