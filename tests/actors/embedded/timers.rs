//! Tests of timers.

use actinic::{prelude::*, supervision::Backoff};

use super::{
    died,
    kit::{eventually, test, Gate, PATIENCE},
    runtime, Log,
};

const SOON: Duration = Duration::from_millis(1);
const LATE: Duration = Duration::from_secs(100_000);

/// Waits until a timer of a new actor has ticked this number of times. Other timers had the same time.
fn wait_for_ticks(count: usize) {
    let log = Log::remote();
    let ticks = Gate::new();
    let timer = log.every(SOON, move |_| ticks.arrive());
    ticks.wait_for(count);
    timer.cancel();
}

/// Arrives at its gate on drop.
struct Held(Gate);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.arrive();
    }
}

#[test]
fn timers_end_with_their_actor_and_drop_their_callbacks() {
    test(|| {
        let rt = runtime(2);
        let dropped = Gate::new();
        for ended_by in 0..3 {
            let log = Log::remote();
            let one = Held(dropped);
            let other = Held(dropped);
            log.every(LATE, move |_| {
                let _ = &one;
            });
            let timer = log.after(LATE, move |_| {
                let _ = &other;
            });
            match ended_by {
                0 => drop(log),
                1 => log.kill(),
                _ => {
                    timer.cancel();
                    dropped.wait_for(5);
                    drop(log);
                }
            }
            dropped.wait_for(2 * (ended_by + 1));
        }
        eventually("none is left", || rt.actor_count() == 0);
    });
}

// Guarantee: A panic in a timer's callback is a crash of the actor.
#[test]
fn a_panic_of_a_timers_callback_is_a_crash_of_its_actor() {
    test(|| {
        let rt = runtime(2);
        let log = Log::options().max_restarts(-1).backoff(Backoff::NONE).remote();
        assert_eq!(rt.get(&log.push(1)).unwrap(), 1);
        let ticks = Gate::new();
        log.every(SOON, move |_| ticks.arrive());
        log.after(SOON, |_| panic!("on time"));
        eventually("it is restarted", || rt.actor_restarts() == 1);
        assert!(rt.get_timeout(&log.entries(), PATIENCE).unwrap().is_empty());
        let _ = rt.get_timeout(&log.fall("on purpose"), PATIENCE);
        assert_eq!(rt.get_timeout(&log.push(1), PATIENCE).unwrap(), 1, "it is still supervised");
        let so_far = ticks.arrived();
        ticks.wait_for(so_far + 3);

        let mortal = Log::remote();
        mortal.after(SOON, |_| panic!("on time"));
        let exit = mortal.watch();
        assert!(rt.get_timeout(&exit, PATIENCE).unwrap().is_abnormal());
        let reason = died(rt.get_timeout(&mortal.push(1), PATIENCE));
        assert!(reason.contains("timer") && reason.contains("on time"), "{reason}");
    });
}

#[test]
fn a_single_timer_outlives_a_restart() {
    test(|| {
        let rt = runtime(2);
        let log = Log::options().max_restarts(-1).backoff(Backoff::NONE).remote();
        let expired = Gate::new();
        log.after(Duration::from_millis(50), move |log| {
            log.push(7);
            expired.arrive();
        });
        let _ = rt.get_timeout(&log.fall("before it is due"), PATIENCE);
        expired.wait_for(1);
        assert_eq!(rt.get_timeout(&log.entries(), PATIENCE).unwrap(), [7]);
    });
}

// Guarantee: A timer's callback may block. Ticks do not accumulate behind a slow method.
// Also tested by `ticks_do_not_pile_up_behind_a_slow_method`.
#[test]
fn blocking_callbacks_delay_no_other_timer_and_no_restart() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let blocked: Vec<_> = (0..8).map(|_| Log::remote()).collect();
        for log in &blocked {
            log.after(SOON, move |log| {
                log.pass(gate).get().unwrap();
            });
        }
        gate.wait_for(8);
        wait_for_ticks(5);
        let log = Log::options().max_restarts(-1).backoff(Backoff::NONE).remote();
        let _ = rt.get_timeout(&log.fall("on purpose"), PATIENCE);
        assert_eq!(rt.get_timeout(&log.push(1), PATIENCE).unwrap(), 1);
        gate.open();
    });
}

#[test]
fn ticks_do_not_pile_up_behind_a_slow_method() {
    test(|| {
        let rt = runtime(2);
        let log = Log::remote();
        let gate = Gate::new();
        log.every(SOON, |log| drop(log.push(1)));
        let slow = log.pass(gate);
        gate.wait_for(1);
        wait_for_ticks(30);
        assert!(log.load().unwrap().0 <= 1, "{:?}", log.load());
        gate.open();
        rt.get_timeout(&slow, PATIENCE).unwrap();
        let so_far = rt.get(&log.entries()).unwrap().len();
        eventually("it ticks again", || rt.get(&log.entries()).unwrap().len() > so_far + 3);
    });
}

#[test]
fn a_tick_waits_for_its_call_in_the_batch_of_a_slow_method() {
    test(|| {
        let rt = runtime(2);
        let log = Log::remote();
        let first = Gate::new();
        let second = Gate::new();
        let ticks = Gate::new();
        drop(log.pass(first));
        first.wait_for(1);
        let slow = log.pass(second);
        log.every(SOON, move |log| {
            drop(log.push(1));
            ticks.arrive();
        });
        ticks.wait_for(1);
        first.open();
        second.wait_for(1);
        wait_for_ticks(30);
        assert_eq!(ticks.arrived(), 1);
        second.open();
        rt.get_timeout(&slow, PATIENCE).unwrap();
        ticks.wait_for(3);
    });
}

#[test]
fn timers_and_weak_handles_live_as_long_as_the_last_handle() {
    test(|| super::handles::timers_and_weak_handles_live_as_long_as_the_last_handle(&runtime(2)));
}

#[test]
fn a_panic_of_a_timers_callback_restarts_its_actor() {
    test(|| super::handles::a_panic_of_a_timers_callback_restarts_its_actor(&runtime(2)));
}

/// Its constructor starts a timer.
#[remote]
struct Ticking;

#[remote]
impl Ticking {
    fn new(dropped: Gate) -> Self {
        let held = Held(dropped);
        let this = TickingHandle::current().unwrap();
        this.every(LATE, move |_| {
            let _ = &held;
        });
        Self
    }

    fn fail(&mut self) {
        panic!("on request");
    }
}

#[test]
fn a_restart_replaces_the_timers_of_the_constructor() {
    test(|| {
        let rt = runtime(2);
        let dropped = Gate::new();
        let ticking = Ticking::options().max_restarts(-1).remote(dropped);
        for restarts in 1..=5 {
            assert!(rt.get(&ticking.fail()).is_err());
            eventually("the earlier timer has ended", || dropped.arrived() == restarts);
        }
    });
}
