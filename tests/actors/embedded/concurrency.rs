//! Tests of the concurrency of an actor's calls.

use actinic::{prelude::*, Error};

use super::{
    died, id,
    kit::{eventually, failure, test, wait_for_start, Gate, PATIENCE},
    runtime, Log, Room, Shelf,
};

/// Its methods run beside each other.
#[remote]
struct Service;

#[remote]
impl Service {
    fn new() -> Self {
        Self
    }

    fn run(&self, until: Gate) -> i64 {
        until.hold();
        1
    }

    fn status(&self) -> i64 {
        2
    }

    fn ask_itself(&self, this: ServiceHandle) -> i64 {
        status_of.remote(this).get().unwrap()
    }

    fn ask_after_another(&self, this: ServiceHandle) -> i64 {
        let other = this.status();
        this.status().get().unwrap() + other.get().unwrap()
    }
}

/// Has methods of all kinds, and the default limits.
#[remote]
struct Mixed;

#[remote]
impl Mixed {
    fn new() -> Self {
        Self
    }

    async fn hold(&self, until: Gate) {
        until.arrive();
        until.hold_async().await;
    }

    fn read(&self) -> i64 {
        1
    }

    fn write(&mut self) -> i64 {
        2
    }

    fn get_read(&self, this: MixedHandle) -> Result<i64, TaskError> {
        this.read().get()
    }

    fn get_write(&self, this: MixedHandle) -> Result<i64, TaskError> {
        this.write().get()
    }
}

#[test]
fn a_reader_that_gets_a_call_of_its_own_actor_receives_a_deadlock_error() {
    test(|| {
        let rt = runtime(2);
        let mixed = Mixed::remote();
        let gate = Gate::new();
        let held = mixed.hold(gate);
        wait_for_start(&rt, &held, gate, 1);
        for failed in [mixed.get_read(mixed.clone()), mixed.get_write(mixed.clone())] {
            let error = failure(rt.get_timeout(&failed, PATIENCE)).to_string();
            assert!(error.contains("a cycle of blocking gets"), "{error}");
        }
        gate.open();
        rt.get(&held).unwrap();
    });
}

#[remote]
fn status_of(service: ServiceHandle) -> i64 {
    service.status().get_timeout(PATIENCE).unwrap()
}

#[test]
fn a_caller_that_waits_runs_no_other_concurrent_call() {
    test(|| {
        let rt = runtime(2);
        let service = Service::options().max_concurrency(2).remote();
        let gate = Gate::new();
        let running = service.run(gate);
        assert_eq!(rt.get(&service.status()).unwrap(), 2);
        gate.open();
        assert_eq!(rt.get(&running).unwrap(), 1);
    });
}

#[test]
fn a_call_that_can_start_closes_no_cycle() {
    test(|| {
        let rt = runtime(2);
        let service = Service::options().max_concurrency(2).remote();
        for _ in 0..100 {
            assert_eq!(rt.get_timeout(&service.ask_itself(service.clone()), PATIENCE).unwrap(), 2);
            assert_eq!(rt.get_timeout(&service.ask_after_another(service.clone()), PATIENCE).unwrap(), 4);
        }
    });
}

// Guarantee: `async` methods on `&self` interleave at `await`, within `max_concurrency`.
// Also tested by `max_concurrency_bounds_async_methods`.
#[test]
fn async_methods_interleave_at_await() {
    test(|| {
        let rt = runtime(1);
        let room = Room::remote();
        let gate = Gate::new();
        let all: Vec<_> = (0..200).map(|_| room.meet_async(gate, 200)).collect();
        assert_eq!(rt.get_timeout(&all, PATIENCE).unwrap(), [200; 200]);
        assert_eq!(gate.inside_most(), 200);
    });
}

#[test]
fn max_concurrency_bounds_async_methods() {
    test(|| {
        let rt = runtime(2);
        let room = Room::options().max_concurrency(3).remote();
        let gate = Gate::new();
        let all: Vec<_> = (0..50).map(|_| room.meet_async(gate, 3)).collect();
        rt.get_timeout(&all, PATIENCE).unwrap();
        assert_eq!(gate.inside_most(), 3);
    });
}

#[test]
fn async_methods_that_change_the_state_run_alone_and_in_order() {
    test(|| {
        let rt = runtime(2);
        let room = Room::remote();
        let gate = Gate::new();
        let all: Vec<_> = (0..100).map(|_| room.visit_async(gate)).collect();
        assert_eq!(rt.get_timeout(&all, PATIENCE).unwrap(), (1..=100).collect::<Vec<usize>>());
        assert_eq!(gate.inside_most(), 1);
    });
}

// Guarantee: Synchronous calls run one at a time unless `max_concurrency` allows more.
#[test]
fn synchronous_methods_run_one_at_a_time_by_default() {
    test(|| {
        let rt = runtime(4);
        let shelf = Shelf::remote();
        let gate = Gate::new();
        let all: Vec<_> = (0..500).map(|_| shelf.read(gate)).collect();
        rt.get_timeout(&all, PATIENCE).unwrap();
        assert_eq!(gate.inside_most(), 1);

        let room = Room::options().max_concurrency(4).remote();
        let gate = Gate::new();
        let all: Vec<_> = (0..4).map(|_| room.meet(gate, 4)).collect();
        assert_eq!(rt.get_timeout(&all, PATIENCE).unwrap(), [4; 4]);
        let gate = Gate::new();
        let waiting: Vec<_> = (0..9).map(|_| room.stay(gate)).collect();
        wait_for_start(&rt, &waiting, gate, 4);
        assert_eq!(gate.arrived(), 4);
        gate.open();
        rt.get_timeout(&waiting, PATIENCE).unwrap();
        assert_eq!(gate.inside_most(), 4);
    });
}

// Guarantee: A method on `&mut self` runs alone.
// Also tested by `async_methods_that_change_the_state_run_alone_and_in_order`.
#[test]
fn a_method_that_changes_the_state_runs_alone() {
    test(|| {
        let rt = runtime(4);
        let room = Room::options().max_concurrency(8).remote();
        let gate = Gate::new();
        let all: Vec<_> = (0..500).map(|_| room.visit(gate)).collect();
        assert_eq!(rt.get_timeout(&all, PATIENCE).unwrap(), (1..=500).collect::<Vec<usize>>());
        assert_eq!(gate.inside_most(), 1);
    });
}

// Guarantee: Each concurrency group has its own limit. If the options declare groups, they must declare that of each method. If they
// declare none, all methods share the limit of the actor. Synchronous methods outside of the groups still run one at a time, unless
// `max_concurrency` allows more.
// Also tested by `a_method_in_an_undeclared_group_is_an_invalid_setting`.
#[test]
fn concurrency_groups_have_limits_of_their_own() {
    test(|| {
        let rt = runtime(2);
        let room = Room::options().concurrency_group("io", 2).remote();
        let plain = Gate::new();
        let io = Gate::new();
        let later = Gate::new();
        let plains: Vec<_> = (0..3).map(|_| room.stay(plain)).collect();
        let met = room.meet_async(later, 1);
        let ios: Vec<_> = (0..5).map(|_| room.stay_io(io)).collect();
        wait_for_start(&rt, &plains, plain, 1);
        io.wait_for(2);
        io.open();
        assert_eq!(rt.get_timeout(&ios, PATIENCE).unwrap(), [2; 5], "the full default group blocks none of them");
        assert_eq!((plain.arrived(), io.inside_most()), (1, 2));
        assert_eq!(later.arrived(), 0, "an async call overtook earlier synchronous ones");
        plain.open();
        rt.get_timeout(&plains, PATIENCE).unwrap();
        rt.get_timeout(&met, PATIENCE).unwrap();
        assert_eq!(plain.inside_most(), 1);
    });
}

#[test]
fn a_method_in_an_undeclared_group_is_an_invalid_setting() {
    test(|| {
        let rt = runtime(1);
        let options = || Room::options().concurrency_group("oi", 2).concurrency_group("compute", 1);
        let refused = options().try_remote().unwrap_err();
        assert!(matches!(refused, Error::Setting { name: "concurrency_group", .. }), "{refused}");
        let reason = died(rt.get(options().remote().visits()));
        for part in ["'io'", "oi, compute"] {
            assert!(refused.to_string().contains(part) && reason.contains(part), "{refused}; {reason}");
        }
        let gate = Gate::new();
        gate.open();
        assert_eq!(rt.get(Room::remote().stay_io(gate)).unwrap(), 2, "without declared groups there is only one");
    });
}

// Guarantee: An actor that blocks in a method delays no other actor.
#[test]
fn blocked_actors_delay_no_other() {
    test(|| {
        let rt = runtime(1);
        let gate = Gate::new();
        let blocked: Vec<_> = (0..8).map(|_| Log::remote()).collect();
        let waiting: Vec<_> = blocked.iter().map(|log| log.pass(gate)).collect();
        let free = Log::remote();
        for n in 1..=100 {
            assert_eq!(rt.get_timeout(&free.push(1), PATIENCE).unwrap(), n);
        }
        assert_eq!(rt.get_timeout(&id.remote(3), PATIENCE).unwrap(), 3);
        gate.wait_for(8);
        assert!(waiting.iter().all(|object| !object.is_ready()));
        gate.open();
        assert_eq!(rt.get_timeout(&waiting, PATIENCE).unwrap(), [0; 8]);
    });
}

// Guarantee: Ten thousand idle actors fit into a process and respond.
#[test]
fn ten_thousand_idle_actors_fit_and_answer() {
    test(|| {
        let rt = runtime(2);
        let all: Vec<_> = (0..10_000).map(|_| Log::remote()).collect();
        let first: Vec<_> = all.iter().map(|log| log.push(1)).collect();
        assert_eq!(rt.get_timeout(&first, PATIENCE).unwrap(), [1; 10_000]);
        assert_eq!(rt.actor_count(), 10_000);
        let second: Vec<_> = all.iter().map(|log| log.push(1)).collect();
        assert_eq!(rt.get(&second).unwrap(), [2; 10_000]);
        drop(all);
        eventually("all have ended", || rt.actor_count() == 0);
    });
}

// Guarantee: Synchronous and `async` calls of an actor share one mailbox and start in the order of the calls.
// Also tested by `a_synchronous_turn_ends_at_an_async_call`, `no_call_outside_of_groups_overtakes_a_synchronous_one`.
#[test]
fn methods_of_every_kind_run_in_order_behind_each_other() {
    test(|| {
        let rt = runtime(2);
        let room = Room::remote();
        let gate = Gate::new();
        let all: Vec<_> = (0..400)
            .map(|n| match n % 4 {
                0 | 1 => room.visit(gate),
                2 => room.visit_async(gate),
                _ => room.visits(),
            })
            .collect();
        let visits: Vec<usize> = (0..400).map(|n| n / 4 * 3 + (n % 4 + 1).min(3)).collect();
        assert_eq!(rt.get_timeout(&all, PATIENCE).unwrap(), visits);
        assert_eq!(gate.inside_most(), 1);
    });
}

// Guarantee: A synchronous `&self` method runs beside `async` methods that wait at an `await`.
// Also tested by `a_reader_runs_beside_waiting_async_calls_and_otherwise_alone`.
#[test]
fn a_synchronous_reader_runs_beside_async_readers_that_wait() {
    test(|| {
        let rt = runtime(2);
        let room = Room::remote();
        let gate = Gate::new();
        let waiting = room.wait_for_ever(gate);
        gate.wait_for(1);
        assert_eq!(rt.get_timeout(&room.visits(), PATIENCE).unwrap(), 0);
        let met: Vec<_> = (0..3).map(|_| room.meet_async(gate, 4)).collect();
        assert_eq!(rt.get_timeout(&room.visits(), PATIENCE).unwrap(), 0);
        assert_eq!(rt.get_timeout(&met, PATIENCE).unwrap(), [4; 3]);
        let visit = room.visit(gate);
        assert!(failure(rt.get_timeout(&visit, Duration::from_millis(1))).is_timeout());
        assert!(rt.cancel(&waiting));
        assert_eq!(rt.get_timeout(&visit, PATIENCE).unwrap(), 1, "a method that changes the state waits for them");
    });
}

/// Only one of its two methods is compiled. The other one names types that do not exist.
#[remote]
struct Platform;

#[remote]
impl Platform {
    fn new() -> Self {
        Self
    }

    #[cfg(test)]
    fn name(&self) -> Result<String, String> {
        Ok("test".to_owned())
    }

    #[cfg(not(test))]
    async fn name(&self, of: Missing) -> Result<Missing, MissingError> {
        of.name().await
    }
}

#[test]
fn a_method_that_is_not_compiled_has_no_remote_call() {
    test(|| assert_eq!(runtime(1).get(&Platform::remote().name()).unwrap(), "test"));
}

/// Asks itself in its constructor.
#[remote]
struct Eager;

#[remote]
impl Eager {
    fn new() -> Self {
        let this: EagerHandle = Runtime::current().unwrap().get_actor("eager").unwrap();
        this.answer().get().unwrap_or_else(|error| panic!("{error}"));
        Self
    }

    fn answer(&self) -> i64 {
        1
    }
}

#[test]
fn a_constructor_that_waits_for_its_own_actor_receives_a_deadlock_error() {
    test(|| {
        let rt = runtime(2);
        let eager = Eager::options().name("eager").remote();
        let error = failure(rt.get_timeout(&eager.answer(), PATIENCE)).to_string();
        assert!(error.contains("a cycle of blocking gets"), "{error}");
    });
}

/// Sends itself messages for ever.
#[remote]
struct Spinner;

#[remote]
impl Spinner {
    fn new() -> Self {
        Self
    }

    fn spin(&mut self, this: SpinnerHandle, gate: Gate) {
        gate.arrive();
        let _ = this.spin(this.clone(), gate);
    }
}

#[test]
fn busy_actors_leave_the_cpu_to_tasks() {
    test(|| {
        let rt = runtime(1);
        let spinners = [Spinner::remote(), Spinner::remote()];
        let gate = Gate::new();
        for spinner in &spinners {
            drop(spinner.spin(spinner.clone(), gate));
        }
        gate.wait_for(1_000);
        for n in 0..100 {
            assert_eq!(rt.get_timeout(&id.remote(n), PATIENCE).unwrap(), n);
        }
        for spinner in &spinners {
            spinner.kill();
        }
    });
}
