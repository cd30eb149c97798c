//! Every submitted task is found, by a worker or by the monitor.
//!
//! These tests fail with each of these faults: a missing fence in `announce`, `monitor_sleeps` or `announce_sleep`, a `flush`
//! without `announce`, a monitor that sleeps while a task waits in the local queue of a busy worker, and a CPU permit that is
//! returned as the scheduler reclaims one, and stays in the run queue.

use std::sync::{
    atomic::{AtomicUsize, Ordering},
    Arc,
};

use actinic_actors_base::error::TaskError;
use actinic_gcs::{JobId, TaskId};
use loom::thread;

use crate::{
    interleavings::{
        check,
        run_queue::{RunQueue, Turn, Work},
        sync::{
            deque::Worker as Deque,
            thread::{current, park},
        },
    },
    runtime::{
        engine::Engine,
        task::{Object, Task, TaskHead, TaskKind},
    },
};

struct Job(TaskHead);

fn job() -> Arc<Job> {
    let driver = TaskId::driver(JobId(1));
    Arc::new(Job(TaskHead::new(driver.child(0), driver, &"f", TaskKind::Function, None, None)))
}

impl Task for Job {
    fn head(&self) -> &TaskHead {
        &self.0
    }

    fn execute(self: Arc<Self>, _engine: &Arc<Engine>) {}

    fn fail(&self, _error: TaskError) {}

    fn each_dependency(&self, _visit: &mut dyn FnMut(Arc<dyn Object>)) {}

    fn help(self: Arc<Self>, _engine: &Arc<Engine>) -> bool {
        false
    }
}

impl Turn for Job {
    fn run(self: Arc<Self>, _engine: &Arc<Engine>) {}
}

/// A run queue, and the number of tasks and turns found. The count is no part of the model: it is always up to date.
struct Pool {
    run_queue: RunQueue,
    found: AtomicUsize,
    expected: usize,
}

impl Pool {
    fn expecting(expected: usize) -> Arc<Self> {
        Arc::new(Self { run_queue: RunQueue::new(2), found: AtomicUsize::new(0), expected })
    }

    fn is_done(&self) -> bool {
        self.found.load(Ordering::SeqCst) == self.expected
    }

    fn note_found(&self) {
        self.found.fetch_add(1, Ordering::SeqCst);
        if self.is_done() {
            // Ends `monitor`.
            self.run_queue.wake_monitor();
        }
    }

    /// The monitor of a pool in which no worker is awake: takes all that it finds until everything is found.
    fn monitor(&self) {
        let own = Deque::new_fifo();
        self.run_queue.set_monitor(current());
        while !self.is_done() {
            if self.run_queue.monitor_sleeps() {
                park();
                self.run_queue.monitor_wakes();
            }
            self.run_queue.flush_stale();
            while self.run_queue.find_turn().is_some() || self.run_queue.find_task(usize::MAX, &own).is_some() {
                self.note_found();
            }
        }
    }
}

fn beside<R: 'static>(pool: &Arc<Pool>, f: impl FnOnce(&Pool) -> R + 'static) -> thread::JoinHandle<R> {
    let pool = pool.clone();
    thread::spawn(move || f(&pool))
}

#[test]
fn a_task_in_the_queue_wakes_the_monitor() {
    check(|| {
        let pool = Pool::expecting(1);
        let submitter = beside(&pool, |pool| pool.run_queue.push(job()));
        pool.monitor();
        submitter.join().unwrap();
    });
}

#[test]
fn a_turn_in_the_queue_wakes_the_monitor() {
    check(|| {
        let pool = Pool::expecting(1);
        let submitter = beside(&pool, |pool| pool.run_queue.push_turn(job()));
        pool.monitor();
        submitter.join().unwrap();
    });
}

#[test]
fn tasks_in_a_lifo_slot_are_found() {
    check(|| {
        let pool = Pool::expecting(2);
        let lifo_slot = pool.run_queue.add_lifo_slot();
        let submitter = beside(&pool, {
            let lifo_slot = lifo_slot.clone();
            move |pool| {
                pool.run_queue.submit(Work::Task(job()), &lifo_slot);
                pool.run_queue.submit(Work::Task(job()), &lifo_slot);
            }
        });
        pool.monitor();
        submitter.join().unwrap();
        drop(lifo_slot);
    });
}

#[test]
fn an_ending_thread_passes_its_last_task_on() {
    check(|| {
        let pool = Pool::expecting(1);
        let submitter = beside(&pool, |pool| {
            let lifo_slot = pool.run_queue.add_lifo_slot();
            pool.run_queue.submit(Work::Task(job()), &lifo_slot);
            // As `ThreadState` does in its `Drop`.
            pool.run_queue.flush(&lifo_slot);
            drop(lifo_slot);
        });
        pool.monitor();
        submitter.join().unwrap();
    });
}

#[test]
fn tasks_behind_a_long_one_are_found() {
    check(|| {
        let pool = Pool::expecting(2);
        pool.run_queue.push(job());
        pool.run_queue.push(job());
        let own = Deque::new_fifo();
        pool.run_queue.add_worker(1, &own);
        // A worker that takes a batch, and is busy with its first task from then on.
        let worker = beside(&pool, move |pool| {
            if pool.run_queue.find_task(1, &own).is_some() {
                pool.note_found();
            }
        });
        pool.monitor();
        worker.join().unwrap();
    });
}

#[test]
fn a_worker_that_falls_asleep_is_woken_for_a_task() {
    check(|| {
        let pool = Pool::expecting(1);
        let worker = beside(&pool, |pool| {
            let run_queue = &pool.run_queue;
            let own = Deque::new_fifo();
            loop {
                run_queue.start_search();
                let found = run_queue.find_task(1, &own).is_some();
                run_queue.end_search();
                if found {
                    break;
                }
                run_queue.announce_sleep(1, None);
                if !run_queue.has_tasks() {
                    park();
                }
                run_queue.retract_sleep(1);
            }
        });
        // As `Engine::rouse` does.
        pool.run_queue.push(job());
        if pool.run_queue.searching() == 0 {
            pool.run_queue.wake_one();
        }
        worker.join().unwrap();
    });
}

#[test]
fn a_permit_that_is_reclaimed_goes_to_the_scheduler() {
    check(|| {
        let pool = Pool::expecting(0);
        assert!(pool.run_queue.take_permit());
        // As `Engine::put_permit` does.
        let worker = beside(&pool, |pool| {
            pool.run_queue.put_permit();
            if pool.run_queue.owes_permits() {
                pool.run_queue.settle()
            } else {
                0
            }
        });
        let mut settled = 0;
        for _ in 0..2 {
            pool.run_queue.reclaim(1);
            settled += pool.run_queue.settle();
        }
        settled += worker.join().unwrap();
        assert_eq!((settled, pool.run_queue.free_permits()), (2, 0));
    });
}
