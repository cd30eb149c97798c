//! Tests a service under crashes and other faults, on simulated replicas in one thread and virtual time. Needs the feature `simulation`.
//!
//! Entities, workflows, topics, handlers and plain actors run the same code as in production. Only the clock, the storage and the links
//! between the replicas are replaced, so a test needs no database. A test has many *runs*, each with a *seed*. The seed decides the order of
//! all work and each fault, so a failing run repeats exactly.
//!
//! ```toml
//! [dev-dependencies]
//! # The same crate as in [dependencies].
//! actinic = { package = "actinic-service", path = "../actinic/src/service", features = ["simulation"] }
//! serde = { version = "1", features = ["derive"] }
//! tokio = { version = "1", features = ["time"] } # for `tokio::time::sleep`, which lets virtual time pass
//!
//! [profile.dev.package."*"]
//! opt-level = 1 # seeds run several times faster
//! ```
//!
//! This test, a whole file in `tests/`, checks that each order is charged once. Without `idempotent`, a run that loses an answer
//! charges twice.
//!
//! ```rust,standalone_crate,test_harness
//! use std::{collections::BTreeSet, sync::Mutex};
//!
//! use actinic::{entity::call_id, prelude::*, simulation::{shared, Simulation}};
//!
//! /// The mock of a payment provider: the idempotency keys of its charges.
//! type Charges = Mutex<BTreeSet<String>>;
//!
//! #[remote(durable)]
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Customer {
//!     paid: usize,
//! }
//!
//! #[remote]
//! impl Customer {
//!     fn new(_id: u64) -> Self {
//!         Self { paid: 0 }
//!     }
//!
//!     fn pay(&mut self) {
//!         shared::<Charges>().unwrap().lock().unwrap().insert(call_id().unwrap());
//!         self.paid += 1;
//!     }
//!
//!     fn paid(&self) -> usize {
//!         self.paid
//!     }
//! }
//!
//! #[actinic::test(seeds = 10)] // give a real test hundreds of seeds
//! async fn each_order_is_charged_once(sim: Simulation) {
//!     for order in 0..5 {
//!         // A client repeats its request until it has an answer.
//!         sim.until_ok(|| async { Customer::of(7).idempotent(format!("order {order}")).pay().await }).await;
//!     }
//!     sim.heal().await; // ends the faults
//!     assert_eq!(sim.until_ok(|| async { Customer::of(7).paid().await }).await, 5);
//!     assert_eq!(shared::<Charges>().unwrap().lock().unwrap().len(), 5);
//! }
//! ```
//!
//! Your test plays the role of the service's clients. So call entities only within [requests](Simulation::request), and join futures to
//! model several clients. The options of the attribute are the settings of a [`Plan`]. [`Simulation::start`] runs plain Actix actors and an
//! `App` on each replica, and [`Simulation::provide`] replaces a dependency with a mock.
//!
//! # Faults
//!
//! A run has up to ten faults. They strike at requests and commits, and after timers and uses of mocks.
//!
//! - A replica crashes, loses its machine, pauses, drains, or is replaced by another release.
//! - A replica is cut off from the others, or from the storage.
//! - The storage fails, stalls, slows down or loses answers.
//!
//! [`Plan::ordinary_days`] adds faults of clients and of the clock. For the faults of an outside service, let its mock fail.
//!
//! # Read a failure
//!
//! A failing seed runs again with subsets of its faults. Of the runs that fail in the same way, the report shows the one with the fewest
//! faults. It lists the faults, the panics, and the last warnings and stored changes of that run. `ACTINIC_SIM_SEED=17 cargo test NAME`
//! replays seed 17 with the whole trace.
//!
//! A run that hangs fails after two virtual years, or five million *steps* such as polls and messages. Its report lists the open requests,
//! and which calls wait for which other calls. It also lists the blocked actors of [`start`](crate::start) and its relatives.
//!
//! # What simulated code must avoid
//!
//! | avoid | use |
//! |---|---|
//! | `get`, `recv`, `thread::sleep`, a lock that is held across an `await` | `await`, and Tokio's timers and locks |
//! | `SystemTime::now()`, `std::time::Instant` | [`now`](crate::now), which starts on 1 January 2030 |
//! | other random numbers | [`random`](crate::random), [`new_id`](crate::new_id) |
//! | sockets, files, threads, `web::block` | a mock in [`shared`] |
//! | a further `Arbiter`, a `SyncArbiter`, `spawn_actor` | [`start`](crate::start) and its relatives |
//! | statics that change, also a `SystemService` | [`shared`]. The replicas share the statics of the test's process |
//! | calls in the order of a `HashMap` | a `BTreeMap` |
//! | a `select!` that chooses at random | `biased;` |
//!
//! A run that uses `web::block`, `spawn_blocking`, `spawn_actor` or `in_arbiter` fails. The simulation
//! cannot see threads, arbiters and services that you start without Actinic. To find such code, the simulation runs some seeds twice. If
//! the two traces differ, the test fails and shows the first difference.
//!
//! If a replica calls `tokio::spawn`, the run begins again, with one Tokio runtime for each replica. Tokio's timers are then late by up to
//! 2 ms plus 5 %, and each tick of a timer costs about sixty times as much. With `actix::spawn` alone, timers are exact.

mod client;
mod database;
mod doubts;
mod faults;
mod limits;
mod links;
mod pacing;
mod process;
mod program;
mod run;
mod script;
mod shrink;
mod spawned;
mod tokio_tasks;
mod trace;
mod world;

use std::{any::TypeId, fmt, future::Future, ops::Range, rc::Rc, sync::Arc, time::Duration};

use tokio::time::sleep;

use self::world::World;
pub use self::{
    program::Program,
    run::{Failure, Plan, Verdict},
};

/// The pause before a client tries again.
const RETRY: Duration = Duration::from_millis(100);
/// The longest wait of [`Simulation::heal`] for stored messages.
const MESSAGES_MAX: Duration = Duration::from_secs(600);

/// The argument of a simulated test. It sends requests to the replicas of one run, and controls the faults.
///
/// The test acts as the clients of the service, so it calls entities only within [`Simulation::request`] and [`Simulation::until_ok`].
/// The [module](crate::simulation) has an example.
#[derive(Clone)]
pub struct Simulation(Rc<World>);

/// The error of a request if its replica has ended before the answer. The request may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replica has ended before its answer")]
pub struct Crashed;

impl Simulation {
    /// Runs a future on a random replica, as the handler of a request. If no replica is running, this method waits for one.
    ///
    /// The future can borrow from the test, so a crash must drop it. To test code that cleans up in `Drop`, use [`Program::request`].
    ///
    /// # Errors
    /// If that replica ends first.
    pub async fn request<T>(&self, handler: impl Future<Output = T>) -> Result<T, Crashed> {
        let answer = self.attempt(handler).await;
        if answer.is_ok() {
            self.0.on_answer();
        }
        answer
    }

    async fn attempt<T>(&self, handler: impl Future<Output = T>) -> Result<T, Crashed> {
        loop {
            match self.0.any_serving() {
                Some(process) => return process.serve(&self.0, handler, |_, handler| drop(handler)).await,
                None => sleep(RETRY).await,
            }
        }
    }

    /// Repeats a [request](Self::request) until it returns `Ok`, as a client does, and returns that value.
    ///
    /// A failed attempt may have taken effect. So give a call that changes something an [idempotency key](crate::Entity::idempotent), as the
    /// example of the [module](crate::simulation) does.
    ///
    /// # Panics
    /// After 1,000 attempts.
    pub async fn until_ok<T, E: fmt::Display, F: Future<Output = Result<T, E>>>(
        &self,
        mut handler: impl FnMut() -> F,
    ) -> T {
        // The `async` block delays the call of `handler` until a replica polls it.
        let request = async || self.attempt(async { handler().await }).await;
        client::until_ok(&self.0, request).await
    }

    /// Declares that later panics with `text` in their message are intended, so they do not fail the run.
    pub fn expect_panics(&self, text: &str) {
        self.0.doubts.expect_panics(text);
    }

    /// Ends the faults of this run, and waits until the service has recovered. Call it before the final assertions.
    ///
    /// It waits until all replicas are back, and the stored messages have taken effect or have failed. It waits at most ten minutes for
    /// the messages, and does not wait for reminders.
    pub async fn heal(&self) {
        self.0.faults.stop();
        while let Some(left) = self.0.time_until_calm() {
            sleep(left).await;
        }
        let until = self.elapsed() + MESSAGES_MAX;
        let mut pause = Duration::from_millis(10);
        while self.0.database.borrow().has_messages() && self.elapsed() < until {
            sleep(pause).await;
            pause = (2 * pause).min(Duration::from_secs(1));
        }
    }

    /// Slows down the storage for the duration `time`. Its answers to commits, leases and takeovers reach all replicas `delay` late.
    pub fn slow_storage(&self, delay: Duration, time: Duration) {
        let capped_millis = |time: Duration| u64::from(u32::try_from(time.as_millis()).unwrap_or(u32::MAX));
        faults::slow_down(&self.0, capped_millis(delay), capped_millis(time));
    }

    /// Gives all replicas this [`dependency`](crate::dependency()), such as a mock. It survives their crashes.
    ///
    /// The code under test needs no change: in production, it gets the value of [`RuntimeBuilder::provide`](crate::RuntimeBuilder::provide).
    ///
    /// ```
    /// use std::sync::Arc;
    ///
    /// use actinic::simulation::{Plan, Simulation};
    ///
    /// trait Prices: Send + Sync {
    ///     fn cents(&self) -> u32;
    /// }
    ///
    /// /// The code under test.
    /// fn price_of_two() -> actinic::Result<u32> {
    ///     Ok(2 * actinic::dependency::<dyn Prices>()?.cents())
    /// }
    ///
    /// struct FixedPrices;
    ///
    /// impl Prices for FixedPrices {
    ///     fn cents(&self) -> u32 {
    ///         150
    ///     }
    /// }
    ///
    /// async fn two_cost_twice_as_much(sim: Simulation) {
    ///     sim.provide::<dyn Prices>(Arc::new(FixedPrices));
    ///     assert_eq!(sim.until_ok(|| async { price_of_two() }).await, 300);
    /// }
    ///
    /// Plan::default().seeds(2).run(two_cost_twice_as_much);
    /// ```
    pub fn provide<T: ?Sized + Send + Sync + 'static>(&self, value: Arc<T>) {
        self.0.shared.borrow_mut().insert(TypeId::of::<Arc<T>>(), Arc::new(value));
    }

    /// A random number in `range` for the test. The seed decides the number.
    ///
    /// # Panics
    /// If the range is empty.
    #[must_use]
    pub fn random(&self, range: Range<u64>) -> u64 {
        self.0.random(range)
    }

    /// The virtual time since the start of the run. `tokio::time::sleep` advances it.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        Duration::from_millis(self.0.now())
    }

    /// The size of all keys and values in the storage. A test can use it to check that old data is deleted.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        self.0.database.borrow().size_bytes()
    }

    /// Adds a line to the trace, which the report of a failure shows.
    pub fn note(&self, text: impl fmt::Display) {
        self.0.note(text.to_string());
    }
}

/// Returns the one value of type `T` that the test and all replicas share, such as the mock of an outside service.
///
/// Each run begins with `T::default()`, and the value survives crashes. Outside of a simulation, the result is `None`.
///
/// ```
/// use std::sync::atomic::{AtomicU32, Ordering};
///
/// use actinic::simulation::{shared, Plan, Simulation};
///
/// /// The mock of a mail server.
/// #[derive(Default)]
/// struct SentMails(AtomicU32);
///
/// fn send_mail() {
///     match shared::<SentMails>() {
///         Some(mock) => _ = mock.0.fetch_add(1, Ordering::Relaxed),
///         None => println!("a real mail"),
///     }
/// }
///
/// async fn one_mail_is_sent(sim: Simulation) {
///     sim.heal().await;
///     sim.request(async { send_mail() }).await.unwrap();
///     assert_eq!(shared::<SentMails>().unwrap().0.load(Ordering::Relaxed), 1);
/// }
///
/// Plan::default().seeds(2).run(one_mail_is_sent);
/// ```
///
/// For code that must also compile without the feature `simulation`, use [`Simulation::provide`].
#[must_use]
pub fn shared<T: Default + Send + Sync + 'static>() -> Option<Arc<T>> {
    let world = World::current()?;
    world.faults.on_use_of_mock();
    let found = world.shared.borrow().get(&TypeId::of::<T>()).cloned();
    let value = found.unwrap_or_else(|| Arc::new(T::default()));
    world.shared.borrow_mut().insert(TypeId::of::<T>(), value.clone());
    value.downcast().ok()
}

/// Within a simulation: adds a line to the trace, as from a mock or a method. It does nothing anywhere else.
pub fn note(text: impl fmt::Display) {
    if let Some(world) = &World::current() {
        world.note(text.to_string());
    }
}

pub(crate) fn provided(key: TypeId) -> Option<Arc<dyn std::any::Any + Send + Sync>> {
    let world = World::current()?;
    world.faults.on_use_of_mock();
    world.shared.borrow().get(&key).cloned()
}
