//! A shop of handlers, plain actors and spawned futures. Each planted bug makes some seed fail. Without a bug, every seed passes.

use std::{
    collections::BTreeSet,
    sync::{
        atomic::{AtomicI64, Ordering::Relaxed},
        Arc, Mutex,
    },
};

use actinic::{
    entity::call_id,
    prelude::*,
    simulation::{shared, Failure, Plan, Simulation},
};
use actix::prelude::*;
use actix_web::{
    test::{call_service, init_service, TestRequest},
    web::{self, Data, Path},
    App, HttpResponse,
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const ORDERS: u64 = 8;
const MAIL_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    None,
    MailFromSpawnedFuture,
    MailFromTokioTask,
    MailFromTimer,
    MailFromStopping,
    MailFromHandler,
    StoreInSpawnedFuture,
    AnswerBeforeStoring,
    RememberOrdersInActor,
    RememberOrdersInKv,
    UnwrapInActor,
    TrustTheIdempotencyKey,
    UnlockInDrop,
}

/// The mock of a mail provider: each order with the idempotency key of its mail.
type Mails = Mutex<BTreeSet<(u64, String)>>;

fn mail(order: u64, key: String) {
    shared::<Mails>().unwrap().lock().unwrap().insert((order, key));
}

/// Holds a lock of another service. The mock counts the held ones.
struct OutsideLock(Arc<AtomicI64>);

impl OutsideLock {
    fn take() -> Self {
        let held = shared::<AtomicI64>().unwrap();
        held.fetch_add(1, Relaxed);
        Self(held)
    }
}

impl Drop for OutsideLock {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

#[remote(durable)]
#[derive(Default, Serialize, Deserialize)]
struct Book {
    orders: Vec<u64>,
}

#[remote]
impl Book {
    fn new(_key: u64) -> Self {
        Self::default()
    }

    fn append(&mut self, order: u64, mails: bool) {
        self.orders.push(order);
        if mails {
            BookHandle::current().unwrap().tell().confirm(order);
        }
    }

    fn append_once(&mut self, order: u64, mails: bool) {
        if !self.orders.contains(&order) {
            self.append(order, mails);
        }
    }

    fn confirm(&mut self, order: u64) {
        mail(order, call_id().unwrap());
    }

    fn orders(&self) -> Vec<u64> {
        self.orders.clone()
    }
}

fn book() -> BookHandle {
    Book::of(0_u64)
}

struct Clerk {
    bug: Bug,
    seen: BTreeSet<u64>,
    unsent: Vec<u64>,
}

impl Clerk {
    fn flush(&mut self) {
        for order in self.unsent.drain(..) {
            mail(order, String::new());
        }
    }

    /// `None` if the order counts as stored.
    fn store(&mut self, order: u64) -> Option<ObjectRef<()>> {
        match self.bug {
            Bug::MailFromSpawnedFuture
            | Bug::MailFromTokioTask
            | Bug::MailFromTimer
            | Bug::MailFromStopping
            | Bug::MailFromHandler => Some(book().append_once(order, false)),
            Bug::AnswerBeforeStoring => {
                book().append_once(order, true);
                None
            }
            Bug::RememberOrdersInActor => self.seen.insert(order).then(|| book().append(order, true)),
            Bug::RememberOrdersInKv => {
                let is_new = Runtime::current().unwrap().kv_put(order.to_string(), "", false).unwrap();
                is_new.then(|| book().append(order, true))
            }
            Bug::TrustTheIdempotencyKey => Some(book().idempotent(order.to_string()).append(order, true)),
            _ => Some(book().append_once(order, true)),
        }
    }
}

impl Actor for Clerk {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        // This timer tests the simulator: a client must be able to stay away for days, although a timer fires meanwhile.
        if self.bug == Bug::TrustTheIdempotencyKey {
            ctx.run_interval(Duration::from_secs(100), |_, _| ());
        }
    }

    fn stopping(&mut self, _ctx: &mut Context<Self>) -> Running {
        self.flush();
        Running::Stop
    }
}

#[derive(Message)]
#[rtype(result = "bool")]
struct Place(u64);

impl Handler<Place> for Clerk {
    type Result = ResponseActFuture<Self, bool>;

    fn handle(&mut self, Place(order): Place, _ctx: &mut Context<Self>) -> Self::Result {
        let Some(stored) = self.store(order) else { return Box::pin(fut::ready(true)) };
        Box::pin(stored.into_actor(self).map(move |stored, clerk, ctx| {
            match clerk.bug {
                Bug::UnwrapInActor => stored.clone().unwrap(),
                Bug::MailFromTimer => drop(ctx.run_later(MAIL_DELAY, move |_, _| mail(order, String::new()))),
                Bug::MailFromStopping => {
                    clerk.unsent.push(order);
                    ctx.run_later(MAIL_DELAY, |clerk, _| clerk.flush());
                }
                _ => {}
            }
            stored.is_ok()
        }))
    }
}

async fn place(order: Path<u64>, bug: Data<Bug>, clerk: Data<Addr<Clerk>>) -> HttpResponse {
    let order = *order;
    if **bug == Bug::StoreInSpawnedFuture {
        actix::spawn(async move {
            while clerk.send(Place(order)).await != Ok(true) {
                sleep(Duration::from_millis(10)).await;
            }
        });
        return HttpResponse::Ok().finish();
    }
    let _lock = (**bug == Bug::UnlockInDrop).then(OutsideLock::take);
    if clerk.send(Place(order)).await != Ok(true) {
        return HttpResponse::ServiceUnavailable().finish();
    }
    let mail_later = async move {
        sleep(MAIL_DELAY).await;
        mail(order, String::new());
    };
    match **bug {
        Bug::MailFromHandler => mail(order, actinic::new_id().to_string()),
        Bug::MailFromSpawnedFuture => drop(actix::spawn(mail_later)),
        Bug::MailFromTokioTask => drop(tokio::spawn(mail_later)),
        _ => {}
    }
    HttpResponse::Ok().finish()
}

async fn run_shop(sim: Simulation, bug: Bug) {
    let shop = sim.start(move || {
        let options = actinic::SpawnOptions::new().name("clerk");
        let clerk = options.restartable(move |_| Clerk { bug, seen: BTreeSet::new(), unsent: Vec::new() }).unwrap();
        let app = App::new().app_data(Data::new(bug)).app_data(Data::new(clerk));
        init_service(app.route("/{order}", web::post().to(place)))
    });
    for order in 0..ORDERS {
        shop.until_ok(|app| async move {
            let request = TestRequest::post().uri(&format!("/{order}")).to_request();
            let status = call_service(&*app, request).await.status();
            status.is_success().then_some(()).ok_or(status)
        })
        .await;
    }
    sim.heal().await;
    sleep(10 * MAIL_DELAY).await;

    let expected: Vec<u64> = (0..ORDERS).collect();
    let mut stored = sim.until_ok(|| async { book().orders().await }).await;
    stored.sort_unstable();
    assert!(expected.iter().all(|order| stored.contains(order)), "an order is lost: {stored:?}");
    assert_eq!(stored, expected, "an order is stored twice");
    let mailed: Vec<u64> = shared::<Mails>().unwrap().lock().unwrap().iter().map(|(order, _)| *order).collect();
    assert!(expected.iter().all(|order| mailed.contains(order)), "a mail is lost: {mailed:?}");
    assert_eq!(mailed, expected, "a mail is sent twice");
    assert_eq!(shared::<AtomicI64>().unwrap().load(Relaxed), 0, "a lock is held for ever");
}

fn check(bug: Bug, seeds: u64) -> Result<(), Failure> {
    Plan::default().seeds(seeds).ordinary_days(true).check(|sim| run_shop(sim, bug))
}

#[test]
fn the_shop_without_a_bug_passes() {
    check(Bug::None, 100).unwrap();
}

/// Returns the faults of the report.
fn assert_is_found(bug: Bug, symptom: &str) -> Vec<String> {
    let failure = check(bug, 1_000).expect_err("no seed finds it");
    assert!(failure.repeats && failure.message.contains(symptom), "{bug:?}: {failure}");
    let faults: Vec<String> = failure.trace.into_iter().filter(|line| line.contains("FAULT: ")).collect();
    println!("{bug:?}: seed {}, {faults:?}", failure.seed);
    assert!(!faults.is_empty(), "{bug:?} needs no fault");
    faults
}

#[test]
fn a_crash_loses_the_mails_of_futures_timers_and_hooks() {
    for bug in [Bug::MailFromSpawnedFuture, Bug::MailFromTokioTask, Bug::MailFromTimer, Bug::MailFromStopping] {
        assert_eq!(assert_is_found(bug, "a mail is lost").len(), 1);
    }
}

#[test]
fn a_crash_runs_no_drop_of_a_handler() {
    assert_is_found(Bug::UnlockInDrop, "a lock is held");
}

#[remote(entity)]
struct Locker;

#[remote]
impl Locker {
    fn new(_key: u64) -> Self {
        Self
    }

    async fn work(&self) {
        let _lock = OutsideLock::take();
        sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn a_crash_runs_no_drop_of_a_method() {
    let failure = Plan::default().seeds(200).check(|sim| async move {
        let work = |key: u64| sim.until_ok(move || async move { Locker::of(key).work().await });
        futures::future::join_all((0..20).map(work)).await;
        sim.heal().await;
        assert_eq!(shared::<AtomicI64>().unwrap().load(Relaxed), 0, "a lock is held for ever");
    });
    assert!(failure.unwrap_err().message.contains("a lock is held"));
}

#[test]
fn a_crash_strikes_between_two_timers() {
    let failure = Plan::default().seeds(500).check(|sim| async move {
        sim.start(|| async {
            actix::spawn(async {
                for change in [1, -1] {
                    sleep(Duration::from_secs(120)).await;
                    shared::<AtomicI64>().unwrap().fetch_add(change, Relaxed);
                }
            });
        });
        sleep(Duration::from_secs(7_200)).await;
        assert_eq!(shared::<AtomicI64>().unwrap().load(Relaxed), 0, "a debit has no credit");
    });
    assert!(failure.unwrap_err().message.contains("a debit has no credit"));
}

#[test]
fn an_answer_before_the_storage_loses_an_order() {
    assert_is_found(Bug::StoreInSpawnedFuture, "an order is lost");
    assert_is_found(Bug::AnswerBeforeStoring, "an order is lost");
}

#[test]
fn the_memory_of_one_replica_does_not_recognise_a_retry() {
    assert_is_found(Bug::RememberOrdersInActor, "stored twice");
    assert_is_found(Bug::RememberOrdersInKv, "stored twice");
}

#[test]
fn a_panic_that_a_retry_hides_is_found() {
    assert_is_found(Bug::UnwrapInActor, "code has panicked at tests/simulation/planted.rs");
}

#[test]
fn a_repeated_request_sends_a_second_mail_and_needs_one_fault() {
    assert_eq!(assert_is_found(Bug::MailFromHandler, "sent twice").len(), 1);
}

#[test]
fn a_retry_after_days_outlives_its_idempotency_key() {
    let faults = assert_is_found(Bug::TrustTheIdempotencyKey, "stored twice");
    assert!(faults.iter().any(|fault| fault.contains("a client is away")), "{faults:?}");
}
