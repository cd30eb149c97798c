//! Calls that overlap, and calls that wait for the results of others.

use super::*;

fn overlapping(calls: usize) -> PythonActorHandle {
    PythonActor::options().max_concurrency(calls).remote(subject())
}

// Guarantee: With `max_concurrency`, the calls and streams of a Python actor overlap. Without it, they run in order on the main thread.
#[test]
fn calls_and_streams_overlap_up_to_max_concurrency() {
    in_both_modes(|_| {
        let actor = overlapping(3);
        for method in ["meet", "meet_later"] {
            let calls = [(); 3].map(|()| actor.call(method, (3,)));
            let mut arrivals = calls.map(get::<u8>);
            arrivals.sort_unstable();
            assert_eq!(arrivals, [0, 1, 2]);
        }
        let mut stream = actor.stream("meet_twice", Value::of((2,)).unwrap());
        for _ in 0..2 {
            let call = actor.call("meet", (2,));
            let item: u8 = stream.next().unwrap().get().unwrap().unwrap().decode().unwrap();
            assert_eq!(item + get::<u8>(call), 1);
        }
        assert!(stream.next().is_none());
        assert!(get::<bool>(actor.call("is_main_after_a_hop", ())));

        let serial = PythonActor::remote(subject());
        let calls: Vec<_> = (0..50).map(|_| serial.call("add", (1,))).collect();
        assert!(calls.into_iter().map(get::<u8>).eq(1..=50));
        assert!(get::<bool>(serial.call("evaluate", ("threading.current_thread() is threading.main_thread()",))));
    });
}

#[test]
fn a_cancel_or_an_exception_ends_only_its_own_call() {
    in_both_modes(|_| {
        let actor = overlapping(3);
        let pid: i32 = get(actor.call("evaluate", ("os.getpid()",)));
        let bystander = actor.call("meet", (2,));
        for method in ["spin", "sleep_later", "sleep_on_main"] {
            let call = occupy(&actor, method);
            Runtime::current().unwrap().force_cancel(&call);
            assert!(call.get_timeout(DEADLINE).is_err());
        }
        let error = actor.call("exit_later", ()).get_timeout(DEADLINE).unwrap_err();
        assert!(error.to_string().contains("raised SystemExit: 3"), "{error}");
        get::<u8>(actor.call("meet", (2,)));
        get::<u8>(bystander);
        assert_eq!(get::<i32>(actor.call("evaluate", ("os.getpid()",))), pid);
    });
}

#[test]
fn a_time_limit_interrupts_each_kind_of_shared_call() {
    let process = PythonProcess::start(&subject().time_limit(Duration::from_secs(1))).unwrap();
    std::thread::scope(|scope| {
        for method in ["spin", "sleep_later", "sleep_on_main"] {
            let process = &process;
            scope.spawn(move || {
                let result = process.call_shared::<()>(method, ());
                assert!(matches!(result, Err(Error::TimedOut { traceback: Some(_), .. })), "{method}: {result:?}");
            });
        }
    });
    assert!(process.is_running());
}

#[test]
fn the_end_of_the_process_fails_each_running_call_and_costs_one_restart() {
    in_both_modes(|_| {
        let actor = PythonActor::options().max_concurrency(3).max_restarts(1).remote(subject());
        let family: Vec<i32> = get(actor.call("family", ()));
        let calls = [occupy(&actor, "sleep"), occupy(&actor, "sleep")];
        kill(family[0]);
        for call in calls {
            assert!(call.get_timeout(DEADLINE).is_err());
        }
        assert_eq!(get::<u8>(actor.call("add", (1,))), 1);
    });
}

#[test]
fn a_reference_in_the_arguments_gives_its_value_or_its_error() {
    in_both_modes(|_| {
        let first = PythonActor::remote(subject().args((10,)));
        let second = PythonActor::remote(subject());
        let amount = first.call("add", (1,));
        let times = second.call("echo", (2,));
        assert_eq!(get::<u8>(second.call("add", BTreeMap::from([("amount", amount.clone()), ("times", times)]))), 22);
        assert_eq!(start().call::<u8>("add", (amount,)).unwrap(), 11);

        let error = second.call("add", (first.call("divide", (0,)),)).get_timeout(DEADLINE).unwrap_err();
        assert!(error.to_string().contains("ZeroDivisionError"), "{error}");
    });
}
