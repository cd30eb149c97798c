//! `supervise` beside the supervisor of Actix, which is the control. Then what only the starts of this crate do.

use std::{cell::RefCell, rc::Rc, time::Duration};

use actinic::{
    state, supervise, supervise_with,
    supervision::{Backoff, Exit, RestartPolicy, Strategy},
    Runtime, SpawnOptions,
};
use actix::prelude::*;

use crate::processes::PATIENCE;

type Log = Rc<RefCell<Vec<&'static str>>>;
type Factory = Box<dyn FnMut(&mut Context<Probe>) -> Probe>;

/// Its state is not `Send`, and its handler is generic.
#[derive(Default)]
struct Probe {
    sum: u32,
    log: Log,
}

impl Actor for Probe {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Context<Self>) {
        self.log.borrow_mut().push("started");
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        self.log.borrow_mut().push("stopped");
    }
}

impl Supervised for Probe {
    fn restarting(&mut self, _: &mut Context<Self>) {
        self.log.borrow_mut().push("restarting");
    }
}

impl SystemService for Probe {}

impl StreamHandler<u32> for Probe {
    fn handle(&mut self, item: u32, _: &mut Context<Self>) {
        self.sum += item;
    }
}

/// Runs a closure in the actor, and returns the sum.
struct Run<F>(F);

impl<F> Message for Run<F> {
    type Result = u32;
}

impl<F: FnOnce(&mut Probe, &mut Context<Probe>)> Handler<Run<F>> for Probe {
    type Result = u32;

    fn handle(&mut self, run: Run<F>, ctx: &mut Context<Self>) -> u32 {
        run.0(self, ctx);
        self.sum
    }
}

fn run<F: FnOnce(&mut Probe, &mut Context<Probe>)>(code: F) -> Run<F> {
    Run(code)
}

fn add(amount: u32) -> Run<impl FnOnce(&mut Probe, &mut Context<Probe>)> {
    run(move |probe, _| probe.sum += amount)
}

fn logging(log: &Log) -> Factory {
    let log = log.clone();
    Box::new(move |_| Probe { sum: 0, log: log.clone() })
}

async fn until(holds: impl Fn() -> bool) {
    let began = std::time::Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn on_both(behaviour: impl AsyncFn(fn(Factory) -> Addr<Probe>, Log)) {
    System::new().block_on(behaviour(Supervisor::start, Log::default()));
    println!("the control has passed");
    let _rt = Runtime::init().unwrap();
    System::new().block_on(behaviour(|factory| supervise(factory).unwrap(), Log::default()));
}

#[test]
fn a_stop_of_the_context_restarts_with_the_same_state() {
    on_both(async |start, log| {
        let probe = start(logging(&log));
        probe.do_send(add(1));
        probe.do_send(run(|_, ctx| ctx.stop()));
        assert_eq!(probe.send(add(2)).await, Ok(3));
        assert_eq!(*log.borrow(), ["started", "stopped", "restarting", "started"]);
        drop(probe);
        until(|| Rc::strong_count(&log) == 1).await;
        assert_eq!(log.borrow()[4..], ["stopped"]);
    });
}

#[test]
fn the_end_of_a_stream_restarts_a_plain_actor() {
    on_both(async |start, log| {
        let probe = start(logging(&log));
        probe.do_send(run(|_, ctx| _ = ctx.add_stream(futures::stream::iter([1, 2, 3]))));
        until(|| log.borrow().contains(&"restarting")).await;
        assert_eq!(probe.send(add(0)).await, Ok(6));
    });
}

#[test]
fn a_system_service_exists_once() {
    on_both(async |start, log| {
        Probe::from_registry().do_send(add(10));
        start(logging(&log)).send(run(|_, _| Probe::from_registry().do_send(add(1)))).await.unwrap();
        assert_eq!(Probe::from_registry().send(add(0)).await, Ok(11));
    });
}

#[test]
fn a_factory_sets_the_capacity_of_its_mailbox_at_once() {
    on_both(async |start, _| {
        let probe = start(Box::new(|ctx| {
            ctx.set_mailbox_capacity(2);
            Probe::default()
        }));
        assert_eq!((0..10).filter(|_| probe.try_send(add(1)).is_ok()).count(), 2);
        assert_eq!(probe.send(add(0)).await, Ok(2));
    });
}

#[test]
fn a_wait_delays_messages_and_a_notification_follows_them() {
    on_both(async |start, log| {
        let probe = start(logging(&log));
        probe.do_send(run(|_, ctx| ctx.notify(run(|probe, _| probe.sum *= 10))));
        assert_eq!(probe.send(add(1)).await, Ok(1));
        probe.do_send(run(|probe, ctx| {
            ctx.wait(tokio::task::yield_now().into_actor(probe).map(|(), probe, _| probe.sum *= 10));
        }));
        assert_eq!(probe.send(add(1)).await, Ok(101));
    });
}

#[cfg(feature = "simulation")]
#[test]
fn timers_of_a_plain_actor_follow_paused_time() {
    on_both(async |start, log| {
        const HOUR: Duration = Duration::from_secs(3_600);
        tokio::time::pause();
        let probe = start(logging(&log));
        probe.send(run(|_, ctx| _ = ctx.run_interval(HOUR, |probe, _| probe.sum += 1))).await.unwrap();
        tokio::time::sleep(24 * HOUR + HOUR / 2).await;
        assert_eq!(probe.send(add(0)).await, Ok(24));
    });
}

#[test]
fn a_handler_stops_the_system_of_its_program() {
    let _rt = Runtime::init().unwrap();
    assert!(supervise(|_| Probe::default()).unwrap_err().to_string().contains("#[actix::main]"));
    let system = System::new();
    let probe = system.block_on(async { supervise(|_| Probe::default()).unwrap() });
    probe.do_send(run(|_, _| System::current().stop_with_code(7)));
    assert_eq!(system.run_with_code().unwrap(), 7);
}

#[actix::test]
async fn a_panic_restarts_a_group_and_keeps_its_messages() {
    let rt = Runtime::init().unwrap();
    let group = rt.supervisor().strategy(Strategy::OneForAll).start().unwrap();
    let log = Log::default();
    let first = supervise_with(SpawnOptions::new().supervisor(&group), |_| Probe::default()).unwrap();
    let second = supervise_with(SpawnOptions::new().supervisor(&group).name("second"), logging(&log)).unwrap();
    assert_eq!(rt.get_actor_ref::<Probe>("second").unwrap().address(), Some(&second));
    assert_eq!((first.send(add(5)).await, second.send(add(5)).await), (Ok(5), Ok(5)));
    let crash = first.send(run(|_, _| panic!("broken")));
    let next = first.send(add(1));
    assert_eq!((crash.await, next.await), (Err(MailboxError::Closed), Ok(1)));
    until(|| log.borrow().contains(&"restarting")).await;
    assert_eq!(second.send(add(1)).await, Ok(1));
}

#[actix::test]
async fn the_messages_of_a_dead_plain_actor_are_dead_letters() {
    let rt = Runtime::init().unwrap();
    let probe = supervise_with(SpawnOptions::new().max_restarts(0), |_| Probe::default()).unwrap();
    probe.do_send(run(|_, _| panic!("broken")));
    for _ in 0..5 {
        probe.do_send(add(1));
    }
    until(|| !probe.connected()).await;
    assert_eq!(rt.dead_letters().1, 5);
}

#[actinic::remote]
fn nothing() {}

#[actix::test]
async fn a_drain_accepts_the_calls_of_supervised_actors() {
    let rt = Runtime::init().unwrap();
    let log = Log::default();
    let probe = supervise(logging(&log)).unwrap();
    let answer = probe.send(run(|probe, _| probe.sum = nothing.remote().get().is_ok().into()));
    let drained = tokio::task::spawn_blocking({
        let rt = rt.clone();
        move || rt.drain(PATIENCE)
    });
    crate::wait_until("the drain begins", || rt.is_draining());
    assert_eq!(answer.await, Ok(1));
    assert!(drained.await.unwrap());
    assert_eq!(*log.borrow(), ["started", "stopped"]);
}

#[actix::test]
async fn a_drain_does_not_wait_for_actors_of_its_own_thread() {
    let rt = Runtime::init().unwrap();
    let probe = supervise_with(SpawnOptions::new().name("probe"), |_| Probe::default()).unwrap();
    probe.send(add(1)).await.unwrap();
    assert!(rt.drain(PATIENCE / 4));
    until(|| !probe.connected()).await;
}

fn crash() -> Run<impl FnOnce(&mut Probe, &mut Context<Probe>)> {
    run(|_, _| panic!("broken"))
}

fn stop() -> Run<impl FnOnce(&mut Probe, &mut Context<Probe>)> {
    run(|_, ctx| ctx.stop())
}

/// Runs the behaviour without a runtime, where the crate `actinic-supervise` decides, and with one.
fn with_and_without_runtime(behaviour: impl AsyncFn(Log)) {
    System::new().block_on(behaviour(Log::default()));
    println!("it has passed without a runtime");
    let _rt = Runtime::init().unwrap();
    System::new().block_on(behaviour(Log::default()));
}

#[test]
fn an_actor_of_start_ends_at_a_panic_with_its_hooks() {
    with_and_without_runtime(async |log| {
        let probe = actinic::start(Probe { sum: 0, log: log.clone() });
        let answers = futures::join!(probe.send(crash()), probe.send(add(1)));
        assert_eq!(answers, (Err(MailboxError::Closed), Err(MailboxError::Closed)));
        assert_eq!(*log.borrow(), ["started", "stopped"]);
        assert!(!probe.connected());
    });
}

#[test]
fn a_restartable_actor_survives_a_panic_and_ends_at_a_stop() {
    with_and_without_runtime(async |log| {
        let probe = actinic::restartable(logging(&log));
        let answers = futures::join!(probe.send(add(5)), probe.send(crash()), probe.send(add(1)));
        assert_eq!(answers, (Ok(5), Err(MailboxError::Closed), Ok(1)));
        probe.do_send(stop());
        until(|| !probe.connected()).await;
        assert_eq!(*log.borrow(), ["started", "stopped", "started", "stopped"]);
    });
}

#[test]
fn supervise_runs_the_hooks_of_a_crashed_state() {
    with_and_without_runtime(async |log| {
        let probe = supervise(logging(&log)).unwrap();
        probe.do_send(crash());
        assert_eq!(probe.send(add(1)).await, Ok(1));
        assert_eq!(*log.borrow(), ["started", "stopped", "restarting", "started"]);
    });
}

#[test]
fn supervise_obeys_a_policy_after_a_stop_of_the_context() {
    with_and_without_runtime(async |_| {
        let closed = Err(MailboxError::Closed);
        let options = SpawnOptions::new;
        let cases = [
            (options().restart_policy(RestartPolicy::Never), closed),
            (options().restart_policy(RestartPolicy::OnFailure), closed),
            (options().restart_policy(RestartPolicy::Always), Ok(1)),
            (options().max_restarts(0), Ok(1)),
        ];
        for (options, answer) in cases {
            let probe = options.supervise(|_| Probe::default()).unwrap();
            probe.do_send(stop());
            assert_eq!(probe.send(add(1)).await, answer, "{options:?}");
        }
    });
}

#[test]
fn supervise_obeys_max_restarts_if_each_start_stops() {
    struct Quitter(Log);

    impl Actor for Quitter {
        type Context = Context<Self>;

        fn started(&mut self, ctx: &mut Context<Self>) {
            self.0.borrow_mut().push("started");
            ctx.stop();
        }
    }

    impl Supervised for Quitter {}

    with_and_without_runtime(async |log| {
        let starts = log.clone();
        let quitter = SpawnOptions::new().max_restarts(3).supervise(move |_| Quitter(starts.clone())).unwrap();
        until(|| !quitter.connected()).await;
        assert_eq!(*log.borrow(), ["started"; 4]);
    });
}

#[cfg(feature = "simulation")]
#[test]
fn supervise_obeys_a_backoff_after_a_stop_of_the_context() {
    with_and_without_runtime(async |_| {
        const MINUTE: Duration = Duration::from_secs(60);
        tokio::time::pause();
        let options = SpawnOptions::new().backoff(Backoff { first: MINUTE, max: MINUTE, ..Backoff::NONE });
        let probe = options.supervise(|_| Probe::default()).unwrap();
        let began = tokio::time::Instant::now();
        probe.do_send(stop());
        probe.do_send(stop());
        assert_eq!(probe.send(add(1)).await, Ok(1));
        assert_eq!(began.elapsed().as_secs(), 120);
    });
}

#[cfg(feature = "simulation")]
#[test]
fn a_paused_clock_waits_for_a_restart() {
    with_and_without_runtime(async |_| {
        tokio::time::pause();
        let probe = supervise(|_| Probe::default()).unwrap();
        for _ in 0..20 {
            probe.do_send(crash());
            assert_eq!(probe.send(add(1)).timeout(Duration::from_secs(60)).await, Ok(1));
        }
    });
}

#[test]
fn a_send_fails_if_the_factory_cannot_run_again() {
    with_and_without_runtime(async |_| {
        let once = || {
            let mut socket = Some(Probe::default());
            move |_: &mut Context<Probe>| socket.take().unwrap()
        };
        for probe in [actinic::restartable(once()), supervise(once()).unwrap()] {
            probe.do_send(crash());
            assert_eq!(probe.send(add(1)).timeout(PATIENCE).await, Err(MailboxError::Closed));
        }
    });
}

#[test]
fn supervise_works_in_a_local_set() {
    let _rt = Runtime::init().unwrap();
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tokio::task::LocalSet::new().block_on(&executor, async {
        let probe = supervise(|_| Probe::default()).unwrap();
        probe.do_send(crash());
        assert_eq!(probe.send(add(1)).await, Ok(1));
    });
}

#[test]
fn actors_run_on_another_arbiter_of_the_program() {
    with_and_without_runtime(async |_| {
        let arbiter = Arbiter::new();
        let there = SpawnOptions::new().in_arbiter(&arbiter.handle());
        let own = std::thread::current().id();
        let closed = Err(MailboxError::Closed);
        let cases = [
            (there.create(|_| Probe::default()).unwrap(), closed),
            (there.restartable(|_| Probe::default()).unwrap(), Ok(1)),
            (there.supervise(|_| Probe::default()).unwrap(), Ok(1)),
            (actinic::system_service(&arbiter.handle()), Ok(1)),
        ];
        for (probe, after_panic) in cases {
            assert_eq!(probe.send(run(move |_, _| assert_ne!(std::thread::current().id(), own))).await, Ok(0));
            probe.do_send(crash());
            assert_eq!(probe.send(add(1)).await, after_panic);
        }
    });
}

fn actor_rows(rt: &Runtime) -> Vec<state::ActorRow> {
    rt.state().list(&state::StateQuery::default().limit(2_000)).unwrap().rows
}

#[actix::test]
async fn an_actor_of_start_has_a_name_a_row_and_an_exit() {
    let rt = Runtime::init().unwrap();
    let probe = SpawnOptions::new().name("session").start(Probe::default()).unwrap();
    let found = rt.get_actor_ref::<Probe>("session").unwrap();
    assert_eq!(found.address(), Some(&probe));
    let rows = actor_rows(&rt);
    assert!(rows.iter().any(|row| row.name.as_deref() == Some("session")), "{rows:?}");

    let log = Log::default();
    assert!(SpawnOptions::new().name("session").create(logging(&log)).is_err());
    assert!(log.borrow().is_empty(), "a refused actor runs no hook");

    probe.do_send(crash());
    assert!(matches!(found.handle().watch().await.unwrap(), Exit::Failed(reason) if reason.contains("broken")));
}

#[actix::test]
async fn a_stop_of_an_actor_of_start_follows_its_messages() {
    let rt = Runtime::init().unwrap();
    let log = Log::default();
    let probe = SpawnOptions::new().name("session").create(logging(&log)).unwrap();
    for _ in 0..5_000 {
        probe.do_send(run(|probe, _| probe.log.borrow_mut().push("handled")));
    }
    assert_eq!(rt.get_actor_ref::<Probe>("session").unwrap().stop().await.unwrap(), Exit::Normal);
    assert_eq!(log.borrow().len(), 5_002);
    assert_eq!(log.borrow().last(), Some(&"stopped"));
}

#[actix::test]
async fn ended_sessions_leave_no_living_row() {
    let rt = Runtime::init().unwrap();
    let log = Log::default();
    for number in 0..1_000 {
        let session = actinic::create(logging(&log));
        match number % 3 {
            0 => session.do_send(crash()),
            1 => session.do_send(stop()),
            _ => drop(session),
        }
    }
    until(|| Rc::strong_count(&log) == 1).await;
    assert_eq!(log.borrow().iter().filter(|event| **event == "stopped").count(), 1_000);
    until(|| actor_rows(&rt).iter().all(|row| row.state == state::ActorState::Dead)).await;
}
