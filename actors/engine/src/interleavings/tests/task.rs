//! A task runs once, ends once, and an async one misses no wake-up.
//!
//! These tests fail with each of these faults: a `wake` of a queued task that does not publish what its caller has written, and a
//! missing fence in `put_back` or `request_cancel`.

use std::sync::Arc;

use actinic_gcs::{JobId, TaskId};
use loom::thread;

use crate::interleavings::{
    check,
    sync::{
        atomic::{AtomicBool, Ordering},
        thread::{current, park},
    },
    task::{TaskHead, TaskKind, TaskState},
};

fn head() -> Arc<TaskHead> {
    let driver = TaskId::driver(JobId(1));
    Arc::new(TaskHead::new(driver.child(0), driver, &"f", TaskKind::Function, None, None))
}

fn queued() -> Arc<TaskHead> {
    let head = head();
    assert!(head.mark_queued());
    head
}

/// Runs `f` on another thread.
fn beside<R: 'static>(head: &Arc<TaskHead>, f: impl FnOnce(&TaskHead) -> R + 'static) -> thread::JoinHandle<R> {
    let head = head.clone();
    thread::spawn(move || f(&head))
}

#[test]
fn only_one_claim_wins() {
    check(|| {
        let head = head();
        assert!(!head.claim());
        assert!(head.mark_queued());
        let workers = [(); 2].map(|()| beside(&head, TaskHead::claim));
        let claims = workers.map(|worker| worker.join().unwrap());
        assert_eq!(claims.iter().filter(|claimed| **claimed).count(), 1);
        assert!(!head.claim());
    });
}

#[test]
fn a_task_is_claimed_or_cancelled_before_its_start() {
    check(|| {
        let head = queued();
        let worker = beside(&head, TaskHead::claim);
        let ended = head.cancel_before_start();
        assert_ne!(worker.join().unwrap(), ended);
        assert!(head.is_cancelled());
    });
}

#[test]
fn a_claimed_task_cancelled_meanwhile_is_not_put_back() {
    check(|| {
        let head = queued();
        assert!(head.claim());
        let canceller = beside(&head, TaskHead::cancel_before_start);
        let ended_here = !head.put_back();
        assert_ne!(canceller.join().unwrap(), ended_here, "one of the two ends it");
        assert_eq!(head.state(), TaskState::Done);
    });
}

#[test]
fn a_wake_during_a_poll_causes_another_poll() {
    check(|| {
        let head = queued();
        assert!(head.claim());
        assert!(!head.wake());
        assert!(!head.suspend());
        assert_eq!(head.state(), TaskState::Queued);
        assert!(head.claim());
        assert!(head.suspend());
        assert!(head.wake());
        assert!(!head.wake());
    });
}

#[test]
fn an_async_task_sees_what_was_written_before_each_wake() {
    check(|| {
        let head = queued();
        let events = Arc::new([AtomicBool::new(false), AtomicBool::new(false)]);
        let worker = current();
        let wakers = [0, 1].map(|event| {
            let events = events.clone();
            let worker = worker.clone();
            beside(&head, move |head| {
                events[event].store(true, Ordering::Relaxed);
                if head.wake() {
                    worker.unpark();
                }
            })
        });
        loop {
            if !head.claim() {
                park();
            } else if events.iter().all(|event| event.load(Ordering::Relaxed)) {
                break;
            } else {
                // If the task was woken in the meantime, it is queued, and the next claim succeeds.
                let _ = head.suspend();
            }
        }
        for waker in wakers {
            waker.join().unwrap();
        }
    });
}

// Guarantee: An error states that a task has not run only if that is certain.
#[test]
fn only_a_task_that_has_never_begun_ends_unstarted() {
    check(|| {
        let fresh = head();
        assert!(fresh.end_unstarted() && !fresh.end_unstarted());
        let head = queued();
        let worker = beside(&head, |head| {
            let began = head.claim();
            if began {
                head.mark_requeued();
            }
            began
        });
        let unstarted = head.end_unstarted();
        assert_ne!(worker.join().unwrap(), unstarted);
        assert_eq!(head.state() == TaskState::Done, unstarted, "the retry of a task that has begun is lost");
    });
}

#[test]
fn an_async_task_between_two_polls_does_not_end_unstarted() {
    check(|| {
        let head = queued();
        let worker = beside(&head, |head| {
            let began = head.claim();
            if began {
                head.mark_inflight();
                assert!(head.suspend());
                assert!(head.wake());
            }
            began
        });
        let unstarted = head.end_unstarted();
        let began = worker.join().unwrap();
        assert_ne!(began, unstarted);
        assert_eq!(head.claim(), began, "the second poll is lost");
    });
}

#[test]
fn a_running_task_is_not_cancelled_before_its_start() {
    check(|| {
        let head = queued();
        assert!(head.claim());
        assert!(!head.cancel_before_start());
        assert!(head.is_cancelled());
    });
}
