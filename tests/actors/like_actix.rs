//! `supervise` beside the supervisor of Actix, which is the control. Then what only `supervise` does.

use std::{cell::RefCell, rc::Rc, time::Duration};

use actinic::{supervise, supervise_with, supervision::Strategy, Runtime, SpawnOptions};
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
    (0..5).for_each(|_| probe.do_send(add(1)));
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
