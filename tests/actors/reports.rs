//! Failures that no caller reads are reported, also without a subscriber. Runtimes of parallel tests stay apart.

use std::{process::Command, sync::Barrier};

use actinic::prelude::*;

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

    fn refuse(&self) -> Result<(), String> {
        Err("refused".to_owned())
    }

    async fn change(&mut self, started: Local<Barrier>) {
        started.wait();
        std::future::pending::<()>().await;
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

fn fail_in_each_way() {
    let rt = Runtime::builder().num_cpus(2).init().unwrap();
    let fragile = Fragile::options().supervisor(&rt.supervisor().start().unwrap()).remote();
    for _ in 0..2 {
        let started = Local::new(Barrier::new(2));
        let change = fragile.change(started.clone());
        actinic::block_in_place(|| started.wait());
        rt.cancel(&change);
        assert!(change.get().unwrap_err().is_cancelled());
    }
    (0..20).for_each(|_| drop(fragile.refuse()));
    fragile.crash();
    let plain =
        actinic::spawn_actor_with(actinic::SpawnOptions::new().max_restarts(0).max_pending_calls(2), || Plain).unwrap();
    rt.get((fragile.watch(), plain.handle().watch())).unwrap();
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
        for text in ["broken class", "broken plain actor", "half changed", "set `max_restarts`", "set `mailbox`"] {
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
