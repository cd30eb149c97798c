//! Tests of the end of workers that have used a GPU.

use actinic_actors_base::placement::DeviceShare;
use actinic_gcs::Quantity;

use super::*;

const WHOLE: u64 = Quantity::UNIT;

struct Kit {
    core: WorkerPoolCore,
    effects: Vec<WorkerPoolEffect>,
    now: Millis,
}

impl Kit {
    fn new() -> Self {
        Self { core: WorkerPoolCore::new(NodeId(1)), effects: Vec::new(), now: Millis(0) }
    }

    /// The effects of the events so far. Workers are ready as soon as they start.
    fn settle(&mut self) -> Vec<WorkerPoolEffect> {
        for worker in started(&self.effects) {
            self.core.on_ready(self.now, WorkerId(worker), &mut self.effects);
        }
        self.effects.retain(|effect| !matches!(effect, WorkerPoolEffect::Start(..)));
        take(&self.core, &mut self.effects)
    }

    fn need(&mut self, number: u64, purpose: LeaseFor, index: u32, share: u64) -> Vec<WorkerPoolEffect> {
        let variables = [("CUDA_VISIBLE_DEVICES".to_owned(), index.to_string())].into();
        let gpus = vec![DeviceShare { index, share: Quantity(share) }];
        self.core.on_need(lease(number), Need { variables, gpus, ..purpose.into() }, &code(1), &mut self.effects);
        self.settle()
    }

    fn end(&mut self, number: u64) -> Vec<WorkerPoolEffect> {
        self.core.on_ended(self.now, lease(number), LeaseEnd::Idle, &mut self.effects);
        self.settle()
    }

    fn answer(&mut self, worker: u32, may_exit: bool) -> Vec<WorkerPoolEffect> {
        self.core.on_may_end(self.now, WorkerId(worker), self.core.questions, may_exit, &mut self.effects);
        self.settle()
    }

    fn tick(&mut self) -> Vec<WorkerPoolEffect> {
        self.now = self.now.after(1_000);
        self.core.on_time(self.now, &mut self.effects);
        self.settle()
    }

    fn exit(&mut self, worker: u32) -> Vec<WorkerPoolEffect> {
        self.core.on_exit(WorkerId(worker), "it has ended", &mut self.effects);
        self.settle()
    }

    fn free(&mut self, worker: u32) -> Vec<WorkerPoolEffect> {
        self.core.on_gpus_freed(WorkerId(worker), &mut self.effects);
        self.settle()
    }
}

fn assigned(number: u64, worker: u32) -> WorkerPoolEffect {
    WorkerPoolEffect::Assign(lease(number), WorkerId(worker))
}

/// Worker 1 is idle after tasks with GPU 0.
fn after_tasks(share: u64) -> Kit {
    let mut kit = Kit::new();
    assert_eq!(kit.need(1, LeaseFor::Tasks, 0, share), [assigned(1, 1)]);
    assert_eq!(kit.end(1), []);
    kit
}

// Guarantee: A worker that has had a GPU ends, with its child processes, before that GPU goes to another process.
#[test]
fn a_gpu_changes_its_process_after_the_end_of_the_last() {
    let mut kit = after_tasks(WHOLE);
    assert!(!kit.core.must_hand_over(WorkerId(1)));
    assert_eq!(kit.need(2, LeaseFor::Actor, 0, WHOLE), [WorkerPoolEffect::AskToExit(WorkerId(1), 1)]);
    assert!(kit.core.must_hand_over(WorkerId(1)));
    assert_eq!(kit.answer(1, false), []);
    assert_eq!(kit.tick(), [WorkerPoolEffect::AskToExit(WorkerId(1), 2)]);
    assert_eq!(kit.answer(1, true), [WorkerPoolEffect::Stop(WorkerId(1))]);
    assert_eq!(kit.exit(1), []);
    assert_eq!(kit.tick(), []);
    assert_eq!(kit.free(1), [assigned(2, 2)]);
}

#[test]
fn tasks_with_the_same_share_keep_their_worker() {
    let mut kit = after_tasks(WHOLE);
    assert_eq!(kit.need(2, LeaseFor::Actor, 1, WHOLE), [assigned(2, 2)]);
    assert_eq!(kit.need(3, LeaseFor::Tasks, 0, WHOLE), [assigned(3, 1)]);
    kit.end(3);
    assert_eq!(kit.need(4, LeaseFor::Tasks, 0, WHOLE / 2), [WorkerPoolEffect::AskToExit(WorkerId(1), 1)]);
}

#[test]
fn an_idle_worker_stays_while_its_share_fits() {
    let mut kit = after_tasks(WHOLE / 2);
    assert_eq!(kit.need(2, LeaseFor::Actor, 0, WHOLE / 2), [assigned(2, 2)]);
    assert_eq!(kit.need(3, LeaseFor::Actor, 0, WHOLE / 4), [WorkerPoolEffect::AskToExit(WorkerId(1), 1)]);
    assert!(!kit.core.must_hand_over(WorkerId(2)));
}

#[test]
fn the_worker_of_an_ended_actor_is_asked_again_at_once() {
    let mut kit = Kit::new();
    kit.need(1, LeaseFor::Actor, 0, WHOLE);
    kit.end(1);
    assert_eq!(kit.answer(1, false), []);
    assert_eq!(kit.need(2, LeaseFor::Actor, 0, WHOLE), [WorkerPoolEffect::AskRetiredToExit(WorkerId(1), 2)]);
    assert_eq!(kit.answer(1, true), [WorkerPoolEffect::Stop(WorkerId(1))]);
}

#[test]
fn a_killed_worker_gets_no_lease_and_is_waited_for() {
    let mut kit = after_tasks(WHOLE);
    kit.core.on_lost(WorkerId(1));
    assert_eq!(kit.need(2, LeaseFor::Tasks, 0, WHOLE), []);
    assert_eq!(kit.exit(1), []);
    assert_eq!(kit.free(1), [assigned(2, 2)]);
}

#[test]
fn a_lease_that_ends_while_it_waits_gets_no_worker() {
    let mut kit = after_tasks(WHOLE);
    kit.need(2, LeaseFor::Actor, 0, WHOLE);
    kit.end(2);
    kit.exit(1);
    assert_eq!(kit.free(1), []);
}

#[test]
fn a_worker_that_must_stay_delays_only_one_lease() {
    let mut kit = after_tasks(WHOLE);
    kit.need(2, LeaseFor::Actor, 0, WHOLE);
    for _ in 1..LEAVE_TICKS_MAX {
        kit.answer(1, false);
        assert!(matches!(kit.tick()[..], [WorkerPoolEffect::AskToExit(WorkerId(1), _)]));
    }
    assert_eq!(kit.tick(), [WorkerPoolEffect::KeepsGpuMemory(WorkerId(1)), assigned(2, 2)]);
    kit.end(2);
    kit.exit(2);
    kit.free(2);
    assert_eq!(kit.need(3, LeaseFor::Actor, 0, WHOLE), [assigned(3, 3)]);
}
