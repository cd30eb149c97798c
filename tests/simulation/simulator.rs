//! What the simulator finds and reports.

use std::sync::atomic::{AtomicI64, Ordering};

use actinic::{
    prelude::*,
    simulation::{shared, Plan, Simulation},
    web::{self, Of, Requests},
};
use actix_web::{
    post,
    test::{init_service, try_call_service, TestRequest},
    App, Responder,
};

use crate::program::{Account, AccountHandle, DAY};

async fn balance(sim: &Simulation) -> i64 {
    sim.until_ok(|| async { Account::of(1_u64).state().await }).await.balance
}

// Guarantee: A failing seed of a simulation repeats, and a run that does not repeat fails.
// Also tested by `a_run_that_does_not_repeat_is_reported`.
#[test]
fn a_retry_without_a_key_is_found_with_its_trace() {
    let test = |sim: Simulation| async move {
        for _ in 0..10 {
            sim.until_ok(|| async { Account::of(1_u64).deposit(1).await }).await;
        }
        assert_eq!(balance(&sim).await, 10, "a deposit counts twice");
    };
    let failure = Plan::default().seeds(200).check(test).unwrap_err();
    let report = failure.to_string();
    assert!(failure.repeats && failure.message.contains("a deposit counts twice"), "{report}");
    assert!(report.contains("FAULT: ") && report.contains(&format!("ACTINIC_SIM_SEED={}", failure.seed)), "{report}");
    assert!(failure.trace.iter().any(|line| line.contains("stores the event Account(1).deposit(1)")), "{report}");
    assert_eq!(Plan::default().seeds(200).check(test).unwrap_err().trace, failure.trace);
}

#[test]
fn a_run_that_does_not_repeat_is_reported() {
    static AMOUNT: AtomicI64 = AtomicI64::new(70);
    let failure = Plan::default().check(|sim| async move {
        let amount = AMOUNT.fetch_add(1, Ordering::Relaxed);
        sim.until_ok(|| async { Account::of(1_u64).deposit(amount).await }).await;
    });
    let failure = failure.unwrap_err();
    assert!(!failure.repeats && failure.message.contains("does not repeat"), "{failure}");
    assert!(failure.message.contains("\"balance\":70") && failure.message.contains("\"balance\":71"), "{failure}");
}

#[test]
fn a_blocking_get_and_an_endless_wait_fail_the_test() {
    let blocks =
        Plan::default().check(|sim| async move { drop(sim.request(async { Account::of(1_u64).state().get() }).await) });
    assert!(blocks.unwrap_err().message.contains("use `await`"));
    let waits = Plan::default().check(|_| std::future::pending::<()>());
    assert!(waits.unwrap_err().message.contains("still waits"));
    let fails = Plan::default().check(|_| async { Err::<(), _>("on purpose") });
    assert!(fails.unwrap_err().message.contains("on purpose"));
}

#[actinic::test(seeds = 2)]
async fn each_run_has_new_mocks_and_virtual_time(sim: Simulation) {
    assert_eq!([(); 2].map(|()| shared::<AtomicI64>().unwrap().fetch_add(1, Ordering::Relaxed)), [0, 1]);
    tokio::time::sleep(365 * DAY).await;
    assert_eq!(sim.elapsed(), 365 * DAY);
    assert!(std::thread::spawn(|| shared::<AtomicI64>().is_none()).join().unwrap());
}

#[post("/accounts/{key}/deposits")]
async fn deposit(account: Of<AccountHandle>) -> impl Responder {
    web::json(account.deposit(5)).await
}

#[actinic::test(seeds = 30)]
async fn a_handler_with_a_key_counts_each_request_once(sim: Simulation) {
    for number in 0..5 {
        let send = || async {
            let requests = Requests::new(&Runtime::current().unwrap()).timeout(Duration::from_secs(2));
            let app = init_service(App::new().wrap(requests).service(deposit)).await;
            let request = TestRequest::post().uri("/accounts/1/deposits").insert_header(("Idempotency-Key", number));
            let response = try_call_service(&app, request.to_request()).await;
            let status = response.map_or_else(|error| error.error_response().status(), |response| response.status());
            status.is_success().then_some(()).ok_or(status)
        };
        sim.until_ok(send).await;
    }
    assert_eq!(balance(&sim).await, 25);
}
