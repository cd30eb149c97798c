//! Tests of the assignment of workers, with simulated processes.

use actinic_actors_base::sorted::SortedSet;
use actinic_actors_wire::protocol::{ExecutableHash, LeaseFor, ProcessId};
use actinic_gcs::NodeId;

use super::*;

mod gpu_memory;

/// How long a worker may be idle.
const IDLE_MS: u64 = 10_000;

fn code(job: u32) -> JobCode {
    code_of(job, NodeId(1))
}

/// The code of a job with its driver on this node.
fn code_of(job: u32, node: NodeId) -> JobCode {
    let driver = ProcessId { node, worker: WorkerId(1_000) };
    JobCode {
        job: JobId(job),
        exe: ExecutableHash([0; 32]),
        exe_bytes: 1,
        namespace: "default".to_owned(),
        driver,
        cwd: String::new(),
        env: Vec::new(),
        functions: 0,
        share: Default::default(),
    }
}

fn lease(number: u64) -> LeaseId {
    LeaseId { node: NodeId(1), number }
}

/// The answer to a lease that waited when its job ended.
fn no_worker(number: u64) -> WorkerPoolEffect {
    WorkerPoolEffect::NoWorker(lease(number), JOB_ENDED.to_owned())
}

/// The effects, without the reports of ended fetches.
fn take(core: &WorkerPoolCore, effects: &mut Vec<WorkerPoolEffect>) -> Vec<WorkerPoolEffect> {
    effects.retain(|effect| !matches!(effect, WorkerPoolEffect::Spread(.., SpreadMessage::Ended { .. })));
    core.sanity_check();
    std::mem::take(effects)
}

fn started(effects: &[WorkerPoolEffect]) -> Vec<u32> {
    let start = |effect: &WorkerPoolEffect| match effect {
        WorkerPoolEffect::Start(worker, _) => Some(worker.0),
        _ => None,
    };
    effects.iter().filter_map(start).collect()
}

#[test]
fn workers_are_started_ahead_of_demand_and_reused() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    core.on_job(&code(1), 2, &mut effects);
    assert_eq!(started(&take(&core, &mut effects)), [1, 2]);
    core.on_ready(Millis(0), WorkerId(1), &mut effects);
    core.on_need(lease(1), LeaseFor::Tasks, &code(1), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Assign(lease(1), WorkerId(1))]);
    core.on_ended(Millis(1), lease(1), LeaseEnd::Idle, &mut effects);
    core.on_need(lease(2), LeaseFor::Tasks, &code(1), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Assign(lease(2), WorkerId(1))]);
}

#[test]
fn the_pool_starts_one_worker_for_each_waiting_lease() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    for number in 0..3 {
        core.on_need(lease(number), LeaseFor::Tasks, &code(1), &mut effects);
    }
    assert_eq!(started(&take(&core, &mut effects)).len(), 3);
    core.on_ready(Millis(0), WorkerId(2), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Assign(lease(0), WorkerId(2))]);
}

#[test]
fn a_worker_serves_its_own_job_only() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    core.on_job(&code(1), 1, &mut effects);
    core.on_ready(Millis(0), WorkerId(1), &mut effects);
    take(&core, &mut effects);
    core.on_need(lease(1), LeaseFor::Tasks, &code(2), &mut effects);
    assert_eq!(started(&take(&core, &mut effects)), [2]);
}

#[test]
fn a_job_without_working_workers_receives_the_reason() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    core.on_need(lease(1), LeaseFor::Tasks, &code(1), &mut effects);
    for worker in 1..=FAILURES_MAX {
        core.on_exit(WorkerId(worker), "exit status 127", &mut effects);
    }
    let effects = take(&core, &mut effects);
    assert!(matches!(effects.last(), Some(WorkerPoolEffect::NoWorker(_, why)) if why.contains("exit status 127")));
}

#[test]
fn an_idle_worker_ends() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    core.on_need(lease(1), LeaseFor::Tasks, &code(1), &mut effects);
    core.on_ready(Millis(0), WorkerId(1), &mut effects);
    core.on_ended(Millis(5), lease(1), LeaseEnd::Idle, &mut effects);
    take(&core, &mut effects);
    core.on_time(Millis(IDLE_MS + 4), &mut effects);
    assert_eq!(take(&core, &mut effects), []);
    core.on_time(Millis(IDLE_MS + 5), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::AskToExit(WorkerId(1), 1)]);
    core.on_may_end(Millis(IDLE_MS + 6), WorkerId(1), 1, true, &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Stop(WorkerId(1))]);
}

#[test]
fn a_worker_with_needed_objects_or_new_tasks_stays() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    core.on_need(lease(1), LeaseFor::Tasks, &code(1), &mut effects);
    core.on_ready(Millis(0), WorkerId(1), &mut effects);
    core.on_ended(Millis(0), lease(1), LeaseEnd::Idle, &mut effects);
    take(&core, &mut effects);
    let mut now = IDLE_MS;
    core.on_time(Millis(now), &mut effects);
    core.on_time(Millis(now + 1), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::AskToExit(WorkerId(1), 1)], "once");
    core.on_may_end(Millis(now), WorkerId(1), 1, false, &mut effects);
    core.on_time(Millis(now + IDLE_MS - 1), &mut effects);
    assert_eq!(take(&core, &mut effects), []);
    now += IDLE_MS;
    core.on_time(Millis(now), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::AskToExit(WorkerId(1), 2)]);
    // The worker gets and returns a lease before its answer arrives.
    core.on_need(lease(2), LeaseFor::Tasks, &code(1), &mut effects);
    core.on_may_end(Millis(now + 1), WorkerId(1), 2, true, &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Assign(lease(2), WorkerId(1))]);
    core.on_ended(Millis(now + 2), lease(2), LeaseEnd::Idle, &mut effects);
    core.on_may_end(Millis(now + 3), WorkerId(1), 2, true, &mut effects);
    assert_eq!(take(&core, &mut effects), []);
}

#[test]
fn a_job_with_failed_workers_may_try_again_later() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    core.on_need(lease(1), LeaseFor::Tasks, &code(1), &mut effects);
    for worker in 1..=FAILURES_MAX {
        core.on_exit(WorkerId(worker), "no space", &mut effects);
    }
    let why = format!("{FAILURES_MAX} workers in a row ended before they were ready; the last: no space");
    let told = take(&core, &mut effects);
    let last = [WorkerPoolEffect::CannotRunJob(JobId(1), why.clone()), WorkerPoolEffect::NoWorker(lease(1), why)];
    assert!(told.ends_with(&last), "{told:?}");
    for tick in 1..SUSPENSION_TICKS {
        core.on_time(Millis(u64::from(tick)), &mut effects);
    }
    assert_eq!(take(&core, &mut effects), []);
    core.on_time(Millis(0), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Fit(JobId(1))]);
    core.on_need(lease(2), LeaseFor::Tasks, &code(1), &mut effects);
    assert_eq!(started(&take(&core, &mut effects)).len(), 1);
}

#[test]
fn workers_end_with_their_job() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    core.on_job(&code(1), 2, &mut effects);
    core.on_ready(Millis(0), WorkerId(1), &mut effects);
    take(&core, &mut effects);
    core.on_job_ended(JobId(1), &mut effects);
    assert_eq!(
        take(&core, &mut effects),
        [
            WorkerPoolEffect::Stop(WorkerId(1)),
            WorkerPoolEffect::Stop(WorkerId(2)),
            WorkerPoolEffect::Unused(ExecutableHash([0; 32]))
        ]
    );
    core.on_ready(Millis(1), WorkerId(2), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Stop(WorkerId(2))]);
}

#[test]
fn workers_beyond_the_start_limit_are_started_in_turn() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let count = STARTING_MAX as u64 + 3;
    for number in 0..count {
        core.on_need(lease(number), LeaseFor::Tasks, &code(1), &mut effects);
    }
    let first = started(&take(&core, &mut effects));
    assert_eq!(first.len(), STARTING_MAX);
    for worker in &first {
        core.on_ready(Millis(0), WorkerId(*worker), &mut effects);
    }
    assert_eq!(started(&take(&core, &mut effects)).len(), 3);
}

/// Starts workers like the shell on a node without their executables.
fn start_without_code(core: &mut WorkerPoolCore, effects: &mut Vec<WorkerPoolEffect>) -> Vec<WorkerPoolEffect> {
    let mut left = take(core, effects);
    let mut done = Vec::new();
    while !left.is_empty() {
        for effect in left {
            match effect {
                WorkerPoolEffect::Start(worker, code) => core.on_code_missing(worker, *code, effects),
                WorkerPoolEffect::Spread(node, exe, SpreadMessage::Wanted) => {
                    core.on_spread(node, exe, SpreadMessage::Source(node), effects)
                }
                other => done.push(other),
            }
        }
        left = take(core, effects);
    }
    done
}

// Guarantee on a cluster: A job continues while its driver's node is disconnected. It ends when that node is dead, or reconnects after
// the driver has ended.
// Also tested by `an_executable_is_fetched_from_another_driver_s_node_if_needed`,
// `without_the_driver_s_node_other_nodes_provide_the_executable`, `a_job_ends_with_its_driver_s_node_but_not_with_a_lost_connection`,
// `a_node_that_connects_is_notified_of_ended_jobs`.
#[test]
fn failed_starts_are_repeated_when_the_driver_s_node_returns() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let exe = ExecutableHash([0; 32]);
    core.on_node(NodeId(2), &mut effects);
    core.on_need(lease(1), LeaseFor::Tasks, &code_of(1, NodeId(2)), &mut effects);
    assert_eq!(start_without_code(&mut core, &mut effects), [WorkerPoolEffect::Fetch(exe, NodeId(2))]);
    core.on_node_disconnected(NodeId(2), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::DropPieces(exe)]);
    assert!(core.is_empty());
    core.on_node(NodeId(2), &mut effects);
    assert_eq!(start_without_code(&mut core, &mut effects), [WorkerPoolEffect::Fetch(exe, NodeId(2))]);
    core.on_code(exe, &mut effects);
    assert_eq!(started(&take(&core, &mut effects)), [2]);
    core.on_ready(Millis(0), WorkerId(2), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Assign(lease(1), WorkerId(2))]);
}

#[test]
fn an_executable_is_fetched_from_another_driver_s_node_if_needed() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let exe = ExecutableHash([0; 32]);
    for node in 2..=4 {
        core.on_node(NodeId(node), &mut effects);
        core.on_need(lease(node as u64), LeaseFor::Tasks, &code_of(node as u32, NodeId(node)), &mut effects);
    }
    assert_eq!(start_without_code(&mut core, &mut effects), [WorkerPoolEffect::Fetch(exe, NodeId(2))]);
    // The node that received the request disconnects after its own job has ended.
    core.on_job_ended(JobId(2), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Stop(WorkerId(1)), no_worker(2)]);
    core.on_node_disconnected(NodeId(2), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Fetch(exe, NodeId(3))]);
    core.on_node_disconnected(NodeId(3), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Fetch(exe, NodeId(4))]);
    core.on_piece(exe, &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Fetch(exe, NodeId(4))]);
    core.on_code(exe, &mut effects);
    assert_eq!(started(&take(&core, &mut effects)), [2, 3], "also the job of the disconnected driver");
}

#[test]
fn without_the_driver_s_node_other_nodes_provide_the_executable() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let exe = ExecutableHash([0; 32]);
    let lacks = || "no such file".to_owned();
    core.on_node(NodeId(3), &mut effects);
    core.on_need(lease(1), LeaseFor::Tasks, &code_of(1, NodeId(2)), &mut effects);
    assert_eq!(start_without_code(&mut core, &mut effects), [WorkerPoolEffect::Fetch(exe, NodeId(3))]);
    core.on_refused(exe, lacks(), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::DropPieces(exe)], "the driver's node may come back");
    core.on_node(NodeId(4), &mut effects);
    assert_eq!(start_without_code(&mut core, &mut effects), [WorkerPoolEffect::Fetch(exe, NodeId(3))]);
    core.on_refused(exe, lacks(), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Fetch(exe, NodeId(4))]);
    core.on_code(exe, &mut effects);
    assert_eq!(started(&take(&core, &mut effects)).len(), 1);
}

#[test]
fn an_executable_missing_on_all_nodes_fails_the_job() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let exe = ExecutableHash([0; 32]);
    core.on_node(NodeId(2), &mut effects);
    core.on_node(NodeId(3), &mut effects);
    core.on_need(lease(1), LeaseFor::Tasks, &code_of(1, NodeId(2)), &mut effects);
    start_without_code(&mut core, &mut effects);
    core.on_refused(exe, "it was deleted".to_owned(), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Fetch(exe, NodeId(3))]);
    core.on_refused(exe, "no such file".to_owned(), &mut effects);
    let told = WorkerPoolEffect::NoWorker(lease(1), "it was deleted".to_owned());
    assert_eq!(
        take(&core, &mut effects),
        [
            WorkerPoolEffect::DropPieces(exe),
            WorkerPoolEffect::CannotRunJob(JobId(1), "it was deleted".to_owned()),
            told
        ]
    );
}

#[test]
fn the_managing_node_fetches_a_detached_actor_s_executable_early() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let exe = ExecutableHash([0; 32]);
    core.on_node(NodeId(2), &mut effects);
    core.on_keep(code_of(1, NodeId(2)), false, &mut effects);
    assert_eq!(start_without_code(&mut core, &mut effects), [WorkerPoolEffect::Fetch(exe, NodeId(2))]);
    // The driver's job has ended in the meantime.
    core.on_job_ended(JobId(7), &mut effects);
    core.on_code(exe, &mut effects);
    assert_eq!(take(&core, &mut effects), []);
    assert!(core.is_empty());
}

#[test]
fn an_executable_is_released_after_the_last_detached_actor() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let detached = JobCode { driver: ProcessId::manager(NodeId(1)), ..code(3) };
    for _ in 0..2 {
        core.on_keep(detached.clone(), true, &mut effects);
    }
    core.on_need(lease(1), LeaseFor::Actor, &detached, &mut effects);
    core.on_ready(Millis(0), WorkerId(1), &mut effects);
    take(&core, &mut effects);
    core.on_release(detached.exe, &mut effects);
    core.on_ended(Millis(1), lease(1), LeaseEnd::Idle, &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::AskRetiredToExit(WorkerId(1), 1)]);
    core.on_may_end(Millis(1), WorkerId(1), 1, true, &mut effects);
    core.on_time(Millis(2), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Stop(WorkerId(1))], "one actor may start again");
    core.on_release(detached.exe, &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Unused(detached.exe)]);
}

#[test]
fn a_node_releases_the_executable_of_a_detached_actor_that_left() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let detached = JobCode { driver: ProcessId::manager(NodeId(2)), ..code(3) };
    core.on_need(lease(1), LeaseFor::Actor, &detached, &mut effects);
    core.on_ready(Millis(0), WorkerId(1), &mut effects);
    core.on_time(Millis(1), &mut effects);
    take(&core, &mut effects);
    core.on_ended(Millis(2), lease(1), LeaseEnd::Idle, &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::AskRetiredToExit(WorkerId(1), 1)]);
    core.on_may_end(Millis(2), WorkerId(1), 1, true, &mut effects);
    core.on_time(Millis(3), &mut effects);
    assert_eq!(
        take(&core, &mut effects),
        [WorkerPoolEffect::Stop(WorkerId(1)), WorkerPoolEffect::Unused(detached.exe)]
    );
}

#[test]
fn the_transfer_of_an_ended_detached_actor_s_executable_stops() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let exe = ExecutableHash([0; 32]);
    core.on_node(NodeId(2), &mut effects);
    core.on_keep(code_of(1, NodeId(2)), false, &mut effects);
    take(&core, &mut effects);
    core.on_release(exe, &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::DropPieces(exe), WorkerPoolEffect::Unused(exe)]);
}

#[test]
fn the_transfer_of_an_unused_executable_stops() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let exe = ExecutableHash([0; 32]);
    core.on_node(NodeId(2), &mut effects);
    core.on_need(lease(1), LeaseFor::Tasks, &code_of(1, NodeId(2)), &mut effects);
    start_without_code(&mut core, &mut effects);
    core.on_job_ended(JobId(1), &mut effects);
    assert_eq!(
        take(&core, &mut effects),
        [
            WorkerPoolEffect::Stop(WorkerId(1)),
            WorkerPoolEffect::DropPieces(exe),
            no_worker(1),
            WorkerPoolEffect::Unused(exe)
        ]
    );
    core.on_piece(exe, &mut effects);
    assert_eq!(take(&core, &mut effects), []);
}

#[test]
fn an_unavailable_executable_fails_all_waiting_leases() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let exe = ExecutableHash([0; 32]);
    core.on_node(NodeId(2), &mut effects);
    core.on_need(lease(1), LeaseFor::Tasks, &code_of(1, NodeId(2)), &mut effects);
    start_without_code(&mut core, &mut effects);
    core.on_no_code(exe, "the disk is full", &mut effects);
    core.on_need(lease(2), LeaseFor::Tasks, &code_of(1, NodeId(2)), &mut effects);
    let why = || "the disk is full".to_owned();
    assert_eq!(
        take(&core, &mut effects),
        [
            WorkerPoolEffect::CannotRunJob(JobId(1), why()),
            WorkerPoolEffect::NoWorker(lease(1), why()),
            WorkerPoolEffect::NoWorker(lease(2), why())
        ]
    );
    assert!(core.is_empty());
}

#[test]
fn a_job_ends_with_its_driver_s_node_but_not_with_a_lost_connection() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let both = SortedSet::from([NodeId(1), NodeId(2)]);
    let one = SortedSet::from([NodeId(1)]);
    core.on_need(lease(1), LeaseFor::Tasks, &code_of(1, NodeId(2)), &mut effects);
    core.on_need(lease(2), LeaseFor::Tasks, &code_of(2, NodeId(1)), &mut effects);
    let detached = JobCode { driver: ProcessId::manager(NodeId(2)), ..code(3) };
    core.on_need(lease(3), LeaseFor::Actor, &detached, &mut effects);
    take(&core, &mut effects);
    for _ in 0..3 {
        core.on_alive(&both, &mut effects);
    }
    core.on_alive(&one, &mut effects);
    core.on_node(NodeId(2), &mut effects);
    for _ in 0..3 {
        core.on_alive(&one, &mut effects);
    }
    assert_eq!(take(&core, &mut effects), [], "disconnected, missing in one list, or connected: alive");
    core.on_node_disconnected(NodeId(2), &mut effects);
    for _ in 0..2 {
        core.on_alive(&one, &mut effects);
    }
    let ended = [WorkerPoolEffect::Stop(WorkerId(1)), no_worker(1), WorkerPoolEffect::JobEnded(JobId(1))];
    assert_eq!(take(&core, &mut effects), ended);
    assert_eq!(core.len(), 2, "workers of other jobs and of detached actors remain");
}

#[test]
fn an_actor_gets_a_worker_without_foreign_objects_or_tasks() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    core.on_need(lease(1), LeaseFor::Tasks, &code(1), &mut effects);
    core.on_ready(Millis(0), WorkerId(1), &mut effects);
    core.on_ended(Millis(0), lease(1), LeaseEnd::Idle, &mut effects);
    take(&core, &mut effects);
    // The first worker has run tasks, so it does not end with an actor.
    core.on_need(lease(2), LeaseFor::Actor, &code(1), &mut effects);
    assert_eq!(started(&take(&core, &mut effects)), [2]);
    core.on_need(lease(3), LeaseFor::Tasks, &code(1), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Assign(lease(3), WorkerId(1))]);
    core.on_ready(Millis(1), WorkerId(2), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Assign(lease(2), WorkerId(2))]);
    core.on_ended(Millis(2), lease(2), LeaseEnd::Idle, &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::AskRetiredToExit(WorkerId(2), 1)]);
}

#[test]
fn the_worker_of_an_ended_actor_stays_while_its_objects_are_needed() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    core.on_need(lease(1), LeaseFor::Actor, &code(1), &mut effects);
    core.on_ready(Millis(0), WorkerId(1), &mut effects);
    take(&core, &mut effects);
    core.on_ended(Millis(0), lease(1), LeaseEnd::Idle, &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::AskRetiredToExit(WorkerId(1), 1)]);
    core.on_may_end(Millis(0), WorkerId(1), 1, false, &mut effects);
    core.on_time(Millis(RETIRED_MS - 1), &mut effects);
    assert_eq!(take(&core, &mut effects), []);
    core.on_need(lease(2), LeaseFor::Tasks, &code(1), &mut effects);
    assert_eq!(started(&take(&core, &mut effects)), [2], "a task must not find the state of an actor");
    core.on_time(Millis(RETIRED_MS), &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::AskRetiredToExit(WorkerId(1), 2)]);
    core.on_may_end(Millis(RETIRED_MS), WorkerId(1), 2, true, &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Stop(WorkerId(1))]);
}

#[test]
fn a_worker_with_tasks_of_a_lost_owner_gets_no_other() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    core.on_need(lease(1), LeaseFor::Tasks, &code(1), &mut effects);
    core.on_ready(Millis(0), WorkerId(1), &mut effects);
    take(&core, &mut effects);
    core.on_ended(Millis(0), lease(1), LeaseEnd::Abandoned, &mut effects);
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::AskRetiredToExit(WorkerId(1), 1)]);
    core.on_need(lease(2), LeaseFor::Tasks, &code(1), &mut effects);
    assert_eq!(started(&take(&core, &mut effects)), [2]);
}

#[test]
fn an_ended_job_gets_no_worker() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    core.on_need(lease(1), LeaseFor::Actor, &code(1), &mut effects);
    take(&core, &mut effects);
    core.on_job_ended(JobId(1), &mut effects);
    assert!(take(&core, &mut effects).contains(&no_worker(1)), "the manager of the actor gives the CPU back");
    core.on_need(lease(2), LeaseFor::Tasks, &code(1), &mut effects);
    assert_eq!(take(&core, &mut effects), [no_worker(2)]);
}

#[test]
fn an_interrupted_fetch_for_a_detached_actor_is_repeated() {
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let detached = JobCode { driver: ProcessId::manager(NodeId(2)), ..code(3) };
    for node in [2, 3] {
        core.on_node(NodeId(node), &mut effects);
    }
    core.on_keep(detached.clone(), false, &mut effects);
    core.on_node_disconnected(NodeId(2), &mut effects);
    core.on_need(lease(1), LeaseFor::Actor, &detached, &mut effects);
    core.on_code_missing(WorkerId(1), detached.clone(), &mut effects);
    core.on_refused(detached.exe, "no such file".to_owned(), &mut effects);
    assert!(core.missing_executables()[0].contains("no connected node has it"));
    take(&core, &mut effects);
    for second in 1..5 {
        core.on_time(Millis(1_000 * second), &mut effects);
    }
    assert_eq!(take(&core, &mut effects), [WorkerPoolEffect::Fetch(detached.exe, NodeId(3))]);
    core.on_code(detached.exe, &mut effects);
    assert_eq!(started(&take(&core, &mut effects)), [2]);
    assert!(core.missing_executables().is_empty());
}

#[test]
fn a_fetch_uses_its_source_then_the_driver_s_node_and_reports_its_end() {
    use WorkerPoolEffect::{Fetch, Spread};
    let mut core = WorkerPoolCore::new(NodeId(1));
    let mut effects = Vec::new();
    let exe = ExecutableHash([0; 32]);
    let driver = NodeId(2);
    let source = NodeId(3);
    for node in [driver, source] {
        core.on_node(node, &mut effects);
    }
    core.on_keep(code_of(1, driver), false, &mut effects);
    core.on_spread(driver, exe, SpreadMessage::Source(source), &mut effects);
    core.on_piece(exe, &mut effects);
    core.on_node_disconnected(source, &mut effects);
    core.on_code(exe, &mut effects);
    let [wanted, ended] =
        [SpreadMessage::Wanted, SpreadMessage::Ended { has_copy: true }].map(|it| Spread(driver, exe, it));
    assert_eq!(effects, [wanted, Fetch(exe, source), Fetch(exe, source), Fetch(exe, driver), ended]);
}
