//! Plain actors and spawned futures share the fate of their replica, and a pass names what it has overlooked.

use std::{collections::BTreeMap, future::pending, sync::Mutex};

use actinic::{
    prelude::*,
    simulation::{shared, Plan, Simulation},
};
use actix::prelude::*;
use tokio::time::sleep;

use crate::program::Account;

/// By the name of each actor, the hooks that it has run.
type Hooks = Mutex<BTreeMap<String, Vec<&'static str>>>;

struct Probe(String);

impl Probe {
    fn new() -> Self {
        Self(actinic::new_id().to_string())
    }

    fn record(&self, hook: &'static str) {
        shared::<Hooks>().unwrap().lock().unwrap().entry(self.0.clone()).or_default().push(hook);
    }
}

impl Actor for Probe {
    type Context = Context<Self>;

    fn started(&mut self, _ctx: &mut Context<Self>) {
        self.record("started");
    }

    fn stopped(&mut self, _ctx: &mut Context<Self>) {
        self.record("stopped");
        actinic::simulation::note("a probe has stopped");
    }
}

impl Supervised for Probe {}

struct Idler;

impl Actor for Idler {
    type Context = Context<Self>;
}

impl Supervised for Idler {}

#[derive(Message)]
#[rtype(result = "()")]
struct Check(bool);

impl Handler<Check> for Probe {
    type Result = ();

    fn handle(&mut self, Check(holds): Check, _ctx: &mut Context<Self>) {
        assert!(holds, "on purpose");
    }
}

async fn deposit_twenty(sim: &Simulation) {
    for _ in 0..20 {
        sim.until_ok(|| async { Account::of(1_u64).deposit(1).await }).await;
    }
    sim.heal().await;
}

/// The trace of the first seed in which a probe from `start` stops.
fn first_stop(start: fn(Probe) -> Addr<Probe>) -> Option<Vec<String>> {
    let checked = Plan::default().seeds(40).check(|sim| async move {
        sim.start(move || async move { start(Probe::new()) });
        deposit_twenty(&sim).await;
        let hooks = shared::<Hooks>().unwrap().lock().unwrap().clone();
        assert!(hooks.len() >= 3, "a replica has not run the start-up code");
        hooks.values().all(|hooks| hooks == &["started"]).then_some(()).ok_or("stopped")
    });
    let failure = checked.err()?;
    assert!(failure.repeats && failure.message == "\"stopped\"", "{failure}");
    Some(failure.trace)
}

// Guarantee: A simulated crash ends the plain actors and spawned futures of its replica, and runs none of their hooks.
// Also tested by `only_living_replicas_run_their_tasks`, `a_crash_loses_the_mails_of_futures_timers_and_hooks`.
#[test]
fn a_crash_runs_no_hook() {
    assert_eq!(first_stop(Probe::start), None);
}

#[test]
fn a_drain_runs_the_hooks_of_the_actors_that_it_knows() {
    let with_stop_at_drain = |probe| {
        Probe::create(|ctx| {
            actinic::stop_at_drain(ctx);
            probe
        })
    };
    for start in [actinic::start, with_stop_at_drain] {
        let trace = first_stop(start).unwrap();
        let is_drain = |line: &&String| line.contains("drains") || line.contains("replaces replica");
        assert!(trace.iter().filter(|line| line.contains("FAULT: ")).all(|line| is_drain(&line)), "{trace:#?}");
    }
}

#[actinic::test(seeds = 40)]
async fn a_named_actor_restarts_after_a_declared_panic(sim: Simulation) {
    sim.expect_panics("on purpose");
    let program =
        sim.start(|| async { actinic::SpawnOptions::new().name("probe").supervise(|_| Probe::new()).unwrap() });
    for _ in 0..5 {
        let crashed = program.request(async |probe| probe.send(Check(false)).await).await;
        assert_ne!(crashed, Ok(Ok(())));
        let by_name = async |_| {
            let found = Runtime::current().unwrap().get_actor_ref::<Probe>("probe");
            found
                .map_err(|error| error.to_string())?
                .address()
                .unwrap()
                .send(Check(true))
                .await
                .map_err(|error| error.to_string())
        };
        program.until_ok(by_name).await;
    }
}

#[test]
fn a_panic_in_the_start_up_code_fails_the_test() {
    let failure = Plan::default().check(|sim| async move {
        sim.start(|| async { panic!("no settings") });
        pending::<()>().await;
    });
    assert!(failure.unwrap_err().message.contains("start-up code of replica 1 has panicked: no settings"));
}

#[test]
fn what_cannot_be_simulated_is_named() {
    let escapes: [(fn(), &str); 3] = [
        (|| drop(actix_web::web::block(|| ())), "`web::block` cannot be simulated"),
        (|| drop(actinic::spawn_actor(|| Idler)), "`spawn_actor` or `spawn_remote_actor` cannot be simulated"),
        (|| drop(actinic::SpawnOptions::new().in_arbiter(&Arbiter::current()).create(|_| Idler)), "`in_arbiter`"),
    ];
    for (escape, name) in escapes {
        let failure = Plan::default().seeds(1).check(|sim| async move {
            sim.heal().await;
            sim.request(async { escape() }).await
        });
        let message = failure.unwrap_err().message;
        assert!(message.contains(name), "{message}");
    }
}

#[test]
fn a_call_from_the_test_itself_is_explained() {
    let failure = Plan::default().seeds(1).check(|_sim| async { Account::of(1_u64).deposit(1).await.map(drop) });
    assert!(failure.unwrap_err().message.contains("belongs to no replica"));
}

async fn a_spawned_future_panics(sim: Simulation) {
    sim.heal().await;
    sim.request(async { drop(actix::spawn(async { panic!("on purpose") })) }).await.unwrap();
    sleep(Duration::from_secs(1)).await;
}

// Guarantee: A simulation names a hidden panic, what it cannot simulate, and what a stalled run waits for.
// Also tested by `what_cannot_be_simulated_is_named`, `a_stalled_request_names_its_actor_and_its_calls`.
#[test]
fn a_hidden_panic_fails_its_seed() {
    let failure = Plan::default().seeds(2).check(a_spawned_future_panics).unwrap_err();
    assert!(failure.message.starts_with("code has panicked at tests/simulation/plain.rs"), "{failure}");
    Plan::default().seeds(2).strict(false).run(a_spawned_future_panics);
}
