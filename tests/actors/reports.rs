//! Failures that no caller reads are reported, also without a subscriber. Runtimes of parallel tests stay apart.

use std::{
    process::Command,
    sync::{
        mpsc::{self, Sender},
        Barrier,
    },
};

use actinic::{message::SendTimeout, prelude::*};

#[remote]
struct Fragile;

#[remote]
impl Fragile {
    fn new() -> Self {
        Self
    }

    fn crash(&mut self) {
        panic!("broken class");
    }

    fn idle(&mut self) {}

    fn flood(&mut self) {
        let own = FragileHandle::current().unwrap();
        for _ in 0..60_000 {
            drop(own.idle());
        }
    }

    fn refuse(&self) -> Result<(), String> {
        Err("refused".to_owned())
    }
}

struct Plain;

impl actix::Supervised for Plain {}

impl actix::Actor for Plain {
    type Context = actix::Context<Self>;

    fn started(&mut self, _: &mut Self::Context) {
        panic!("broken plain actor");
    }
}

struct Slow;

impl actix::Supervised for Slow {}

impl actix::Actor for Slow {
    type Context = actix::Context<Self>;
}

#[derive(actix::Message)]
#[rtype(result = "()")]
struct Work;

#[remote_message]
impl actix::Handler<Work> for Slow {
    type Result = ();

    fn handle(&mut self, Work: Work, ctx: &mut Self::Context) {
        actix::AsyncContext::wait(ctx, actix::fut::wrap_future(tokio::time::sleep(Duration::from_secs(600))));
    }
}

#[derive(actix::Message)]
#[rtype(result = "()")]
struct Note(Sender<()>);

impl actix::Handler<Note> for Slow {
    type Result = ();

    fn handle(&mut self, Note(handled): Note, _: &mut Self::Context) {
        handled.send(()).unwrap();
    }
}

fn fail_in_each_way() {
    let rt = Runtime::builder().num_cpus(2).init().unwrap();
    let fragile = Fragile::options().supervisor(&rt.supervisor().start().unwrap()).remote();
    fragile.flood().get().unwrap();
    for _ in 0..20 {
        drop(fragile.refuse());
    }
    fragile.crash();
    let plain = actinic::spawn_actor_with(actinic::SpawnOptions::new().max_restarts(0), || Plain).unwrap();
    rt.get((fragile.watch(), plain.handle().watch())).unwrap();
    for _ in 0..3 {
        drop(fragile.idle());
    }
    #[cfg(feature = "simulation")]
    actix::System::new().block_on(async {
        let slow = actinic::supervise(|_| Slow).unwrap();
        tokio::time::pause();
        for _ in 0..200 {
            slow.do_send(Work);
        }
        slow.send(Work).await.unwrap();
    });
}

#[test]
fn failures_reach_an_earlier_hook_and_the_error_output() {
    const HOOK: &str = "ACTINIC_TEST_HOOK";
    if let Ok(hook) = std::env::var(HOOK) {
        // The test harness may have set one.
        drop(std::panic::take_hook());
        if hook == "own" {
            std::panic::set_hook(Box::new(|_| eprintln!("the hook runs")));
        }
        return fail_in_each_way();
    }
    for (hook, runs) in [("own", 2), ("default", 0)] {
        let mut program = Command::new(std::env::current_exe().unwrap());
        let output = program.args(["failures_reach_an_earlier_hook", "--nocapture"]).env(HOOK, hook).output().unwrap();
        let log = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() && log.matches("the hook runs").count() == runs, "{log}");
        assert!(log.contains("unread error") && log.contains("`Fragile.crash` panicked on"), "{log}");
        assert_eq!(log.contains("has not been empty"), cfg!(feature = "simulation"), "{log}");
        for text in ["broken plain actor", "set `max_restarts`", "has grown to 50000", "`Fragile.idle` did not run"] {
            assert_eq!(log.matches(text).count(), 1, "{text}: {log}");
        }
    }
}

#[test]
fn a_tokio_task_uses_the_runtime_of_its_own_test() {
    let both_run = Barrier::new(2);
    let test = |name: &str| {
        let found = tokio::runtime::Runtime::new().unwrap().block_on(async {
            let _rt = Runtime::builder().namespace(name).init().unwrap();
            both_run.wait();
            let found = tokio::spawn(async { Runtime::current().unwrap().namespace().to_owned() }).await;
            both_run.wait();
            found
        });
        assert_eq!(found.unwrap(), name);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| test("first"));
        test("second");
    });
}

#[actix::test]
async fn a_reference_shows_the_backlog_and_the_end_of_its_actor() {
    let _rt = Runtime::init().unwrap();
    let slow = actinic::spawn_actor(|| Slow).unwrap();
    slow.send(Work).await.unwrap();
    for _ in 0..1_000 {
        slow.do_send(Work);
    }
    assert_eq!(slow.handle().load().unwrap().0, 1_000);
    assert!(
        matches!(slow.send(Work).timeout(Duration::from_millis(1)).await, Err(actinic::AskError::Task(error)) if error.is_timeout())
    );
    let weak = slow.downgrade();
    assert!(weak.upgrade().is_some_and(|same| same == slow && same.connected()));
    slow.handle().kill();
    slow.handle().watch().await.unwrap();
    assert!(!slow.connected() && weak.upgrade().is_none());
}

#[actix::test]
async fn a_drain_runs_the_actors_of_the_thread_that_it_blocks() {
    let rt = Runtime::init().unwrap();
    let actor = actinic::supervise(|_| Slow).unwrap();
    let (handled, all) = mpsc::channel();
    for _ in 0..1_000 {
        actor.do_send(Note(handled.clone()));
    }
    assert!(rt.drain(crate::processes::PATIENCE));
    assert_eq!(all.try_iter().count(), 1_000);
}

#[actix::test]
async fn a_row_of_bad_messages_does_not_delay_a_good_one() {
    let _rt = Runtime::init().unwrap();
    let actor = actinic::supervise(|_| Slow).unwrap();
    // The handler panics, since the receiver is gone.
    for _ in 0..30 {
        actor.do_send(Note(mpsc::channel().0));
    }
    let (handled, _receiver) = mpsc::channel();
    assert_eq!(actor.send(Note(handled)).timeout(crate::processes::PATIENCE).await, Ok(()));
}

#[cfg(target_os = "linux")]
#[test]
fn the_threads_of_a_test_use_its_runtime() {
    let both_run = Barrier::new(2);
    let test = |name: &str| {
        let _rt = Runtime::builder().namespace(name).init().unwrap();
        both_run.wait();
        let namespace = || Runtime::current().unwrap().namespace().to_owned();
        let found = tokio::runtime::Runtime::new().unwrap().block_on(async {
            [
                tokio::spawn(async move { namespace() }).await.unwrap(),
                tokio::task::spawn_blocking(namespace).await.unwrap(),
            ]
        });
        both_run.wait();
        assert_eq!(found, [name, name]);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| test("first"));
        scope.spawn(|| test("second"));
    });
}

fn lose_work_in_a_drain() {
    actix::System::new().block_on(async {
        let rt = Runtime::init().unwrap();
        let fragile = Fragile::remote();
        let _endless = rt.accept_work().unwrap();
        let own = rt.clone();
        let caller = std::thread::spawn(move || {
            crate::wait_until("the drain begins", || own.is_draining());
            drop(fragile.idle());
            fragile.refuse().get().unwrap_err();
        });
        assert!(!rt.drain(Duration::from_secs(3)));
        caller.join().unwrap();
    });
}

#[test]
fn a_drain_reports_a_dropped_refusal_and_a_blocked_thread() {
    const CHILD: &str = "ACTINIC_TEST_CHILD";
    if std::env::var_os(CHILD).is_some() {
        return lose_work_in_a_drain();
    }
    let mut program = Command::new(std::env::current_exe().unwrap());
    let output = program.args(["a_drain_reports_a_dropped_refusal", "--nocapture"]).env(CHILD, "yes").output().unwrap();
    let log = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{log}");
    assert!(log.contains("it has refused `Fragile.idle`") && log.contains("drain_async"), "{log}");
    assert!(!log.contains("Fragile.refuse"), "an error that the program has read is not reported: {log}");
}
