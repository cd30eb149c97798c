//! Checks that no event stays in a queue without a doorbell.
//!
//! These tests fail with each of these faults: a plain store to `rung` in `drain` or `ring`, a missing fence in `push` or
//! `disconnect`, and a full batch without another doorbell.

use std::sync::Arc;

use loom::thread;

use crate::interleavings::{
    check,
    event_queue::{Doorbell, EventQueue},
    sync::Recipient,
};

/// The actor: drains at each doorbell until it has `count` events.
fn receive(events: &EventQueue<u32>, doorbell: &Recipient<Doorbell>, batch: usize, count: usize) -> Vec<u32> {
    let mut received = Vec::new();
    while received.len() < count {
        let Doorbell = doorbell.next();
        events.drain_batch(batch, |event| received.push(event));
    }
    received.sort_unstable();
    received
}

#[test]
fn an_event_without_a_doorbell_is_drained_by_the_running_drain() {
    check(|| {
        let events = Arc::new(EventQueue::default());
        let doorbell = Recipient::default();
        events.connect(doorbell.clone());
        let senders = [1, 2].map(|event| {
            let events = events.clone();
            thread::spawn(move || events.push(event))
        });
        assert_eq!(receive(&events, &doorbell, 8, 2), [1, 2]);
        for sender in senders {
            sender.join().unwrap();
        }
    });
}

#[test]
fn events_beyond_a_batch_ring_again() {
    check(|| {
        let events = Arc::new(EventQueue::default());
        let doorbell = Recipient::default();
        events.connect(doorbell.clone());
        events.push(1);
        let sender = thread::spawn({
            let events = events.clone();
            move || {
                events.push(2);
                events.push(3);
            }
        });
        assert_eq!(receive(&events, &doorbell, 1, 3), [1, 2, 3]);
        sender.join().unwrap();
    });
}

#[test]
fn events_pushed_while_the_actor_connects_are_drained() {
    check(|| {
        let events = Arc::new(EventQueue::default());
        let doorbell = Recipient::default();
        let sender = thread::spawn({
            let events = events.clone();
            move || {
                events.push(1);
                events.push(2);
            }
        });
        events.connect(doorbell.clone());
        assert_eq!(receive(&events, &doorbell, 8, 2), [1, 2]);
        sender.join().unwrap();
    });
}

#[test]
fn an_event_pushed_after_the_actors_end_is_dropped() {
    check(|| {
        let events = Arc::new(EventQueue::default());
        let question = Arc::new(());
        let sender = thread::spawn({
            let events = events.clone();
            let question = question.clone();
            move || events.push(question)
        });
        events.disconnect();
        events.drop_all();
        sender.join().unwrap();
        assert_eq!(Arc::strong_count(&question), 1, "the question is still in the queue");
    });
}
