//! A slot is filled once. Each waiter is woken once, or refused because the value is there; a removed one is not woken.
//!
//! These tests fail if `fill` closes the list of waiters before it sets the value.

use std::{
    sync::{
        atomic::{AtomicUsize, Ordering},
        Arc,
    },
    task::{Wake, Waker},
};

use actinic_actors_base::panics;
use loom::thread;

use crate::interleavings::{
    check,
    slot::{Latch, ResultSlot, Stored, Waiter},
    sync::thread::{current, park, Thread},
};

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wakes {
    fn waiter(self: &Arc<Self>) -> Waiter {
        Waiter::Waker(Waker::from(self.clone()))
    }

    fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

// Guarantee: An object is immutable and is set once.
#[test]
fn a_slot_is_filled_once_and_wakes_all_waiters() {
    check(|| {
        let slot = Arc::new(ResultSlot::<i32>::default());
        let signal = Latch::after(2);
        assert!(slot.register(Waiter::Latch(signal.clone())).is_some());
        assert!(slot.register(Waiter::Latch(signal.clone())).is_some());
        let writers = [1, 2].map(|value| {
            let slot = slot.clone();
            thread::spawn(move || slot.fill(Ok(Stored::Live(value))))
        });
        assert!(signal.wait_until(None));
        let value = match slot.outcome() {
            Some(Ok(Stored::Live(value))) => *value,
            _ => panic!("a waiter was woken without a value"),
        };
        let filled = writers.map(|writer| writer.join().unwrap());
        assert_eq!(filled, [value == 1, value == 2]);
    });
}

#[test]
fn each_waiter_is_woken_once_or_finds_the_value() {
    check(|| {
        let slot = Arc::new(ResultSlot::<i32>::default());
        let readers = [(); 2].map(|()| {
            let slot = slot.clone();
            thread::spawn(move || {
                let wakes = Arc::new(Wakes::default());
                let registered = slot.register(wakes.waiter()).is_some();
                assert!(registered || slot.outcome().is_some(), "refused, and there is no value");
                (registered, wakes)
            })
        });
        slot.fill(Ok(Stored::Live(1)));
        for (registered, wakes) in readers.map(|reader| reader.join().unwrap()) {
            assert_eq!(wakes.count(), usize::from(registered));
        }
    });
}

#[test]
fn a_future_that_is_woken_finds_the_value() {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    check(|| {
        let slot = Arc::new(ResultSlot::<i32>::default());
        let writer = thread::spawn({
            let slot = slot.clone();
            move || slot.fill(Ok(Stored::Live(1)))
        });
        // As `GetFuture` polls.
        if slot.outcome().is_none() && slot.register(Waiter::Waker(Arc::new(Unpark(current())).into())).is_some() {
            park();
        }
        assert!(slot.outcome().is_some());
        writer.join().unwrap();
    });
}

// Guarantee: A waiter is woken even if the value becomes ready while it registers.
// Also tested by `a_slot_is_filled_once_and_wakes_all_waiters`.
#[test]
fn a_late_waiter_finds_the_slot_filled() {
    check(|| {
        let slot = ResultSlot::filled(Ok(Stored::Live(1)));
        assert_eq!(slot.register(Waiter::Latch(Latch::after(1))), None);
    });
}

#[test]
fn a_waiter_that_left_is_not_woken() {
    check(|| {
        let slot = Arc::new(ResultSlot::<i32>::default());
        let stays = Arc::new(Wakes::default());
        let first = slot.register(Arc::new(Wakes::default()).waiter()).expect("the slot is open");
        slot.register(stays.waiter()).expect("the slot is open");
        slot.unregister(first);
        let leaver = thread::spawn({
            let slot = slot.clone();
            move || {
                let wakes = Arc::new(Wakes::default());
                if let Some(key) = slot.register(wakes.waiter()) {
                    slot.unregister(key);
                }
                (slot.outcome().is_none(), wakes)
            }
        });
        slot.fill(Ok(Stored::Live(1)));
        let (left_before, wakes) = leaver.join().unwrap();
        assert!(wakes.count() <= usize::from(!left_before));
        assert_eq!(stays.count(), 1);
    });
}

#[test]
fn a_free_list_entry_is_reused() {
    check(|| {
        let slot = ResultSlot::<i32>::default();
        let wait = || slot.register(Arc::new(Wakes::default()).waiter()).expect("the slot is open");
        let _first = wait();
        let second = wait();
        for _ in 0..100 {
            slot.unregister(second);
            assert_eq!(wait(), second);
        }
    });
}

#[test]
fn a_waker_that_panics_does_not_keep_the_others_asleep() {
    struct Broken;
    impl Wake for Broken {
        fn wake(self: Arc<Self>) {
            panic!("a broken executor");
        }
    }
    panics::install_hook();
    check(|| {
        let slot = ResultSlot::<i32>::default();
        let signal = Latch::after(1);
        slot.register(Waiter::Waker(Arc::new(Broken).into()));
        slot.register(Waiter::Latch(signal.clone()));
        assert!(slot.fill(Ok(Stored::Live(1))));
        assert!(signal.is_reached());
    });
}
