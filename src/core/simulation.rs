//! Tests of a service on simulated replicas, in one thread and virtual time. Needs the feature `simulation`.
//!
//! The entities, workflows, topics, handlers and plain actors of the program run on the code of production. Only clock, storage and links
//! are replaced. A seed decides the order of all work and each fault, so a failing run repeats exactly. `docs/guide/simulation.md` is the guide.
//!
//! ```no_run,standalone_crate
//! use actinic::{prelude::*, simulation::Simulation};
//!
//! #[remote(durable)]
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Counter(u32);
//!
//! #[remote]
//! impl Counter {
//!     fn new(_name: String) -> Self {
//!         Self(0)
//!     }
//!
//!     fn add(&mut self) -> u32 {
//!         self.0 += 1;
//!         self.0
//!     }
//! }
//!
//! #[actinic::test(seeds = 1000)]
//! async fn a_repeated_request_counts_once(sim: Simulation) {
//!     for number in 1..=5 {
//!         let add = || async move { Counter::of("visits").idempotent(format!("{number}")).add().await };
//!         assert_eq!(sim.until_ok(add).await, number);
//!     }
//! }
//! # fn main() {}
//! ```

mod client;
mod database;
mod doubts;
mod faults;
mod limits;
mod links;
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

/// One run. The test stands for the clients of the service: it makes no call itself, but sends requests.
#[derive(Clone)]
pub struct Simulation(Rc<World>);

/// The replica of a request has ended before its answer. The request may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replica has ended before its answer")]
pub struct Crashed;

impl Simulation {
    /// Runs a future on a random replica, as the handler of a request. If none runs, it waits for one.
    ///
    /// The future can borrow from the test, so a crash must drop it. To test code that cleans up in `Drop`, use [`Program::request`].
    ///
    /// # Errors
    /// If that replica ends first.
    pub async fn request<T>(&self, handler: impl Future<Output = T>) -> Result<T, Crashed> {
        let answer = self.attempt(handler).await;
        answer.inspect(|_| self.0.on_answer())
    }

    async fn attempt<T>(&self, handler: impl Future<Output = T>) -> Result<T, Crashed> {
        loop {
            match self.0.any_serving() {
                Some(process) => return process.serve(&self.0, handler, |_, handler| drop(handler)).await,
                None => sleep(RETRY).await,
            }
        }
    }

    /// Repeats a [request](Self::request) until it returns `Ok`, as a client does.
    ///
    /// # Panics
    /// After 1,000 attempts.
    pub async fn until_ok<T, E: fmt::Display, F: Future<Output = Result<T, E>>>(
        &self,
        mut handler: impl FnMut() -> F,
    ) -> T {
        client::until_ok(&self.0, async || self.attempt(async { handler().await }).await).await
    }

    /// Declares the later panics that have `text` in their message. [`Plan::strict`] then accepts them.
    pub fn expect_panics(&self, text: &str) {
        self.0.doubts.expect_panics(text);
    }

    /// Injects no further fault. Waits until all replicas are back, and the stored messages have taken effect or have failed.
    /// It waits for no reminder, and at most ten minutes for messages.
    pub async fn heal(&self) {
        self.0.faults.stop();
        while let Some(left) = self.0.time_until_calm() {
            sleep(left).await;
        }
        let (until, mut pause) = (self.elapsed() + MESSAGES_MAX, Duration::from_millis(10));
        while self.0.database.borrow().has_messages() && self.elapsed() < until {
            sleep(pause).await;
            pause = (2 * pause).min(Duration::from_secs(1));
        }
    }

    /// For the next `time`, the storage answers the commits, leases and takeovers of all replicas `delay` late.
    pub fn slow_storage(&self, delay: Duration, time: Duration) {
        let [delay, time] = [delay, time].map(|time| u64::from(u32::try_from(time.as_millis()).unwrap_or(u32::MAX)));
        faults::slow_down(&self.0, delay, time);
    }

    /// Gives all replicas this [`dependency`](crate::dependency), such as a mock. It survives their crashes.
    pub fn provide<T: ?Sized + Send + Sync + 'static>(&self, value: Arc<T>) {
        self.0.shared.borrow_mut().insert(TypeId::of::<Arc<T>>(), Arc::new(value));
    }

    /// A number that the seed decides.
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

    /// The size of all keys and values in the storage. With a retention, it stops growing.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        self.0.database.borrow().size_bytes()
    }

    /// Adds a line to the trace.
    pub fn note(&self, text: impl fmt::Display) {
        self.0.note(text.to_string());
    }
}

/// Within a simulation: the value of this type, which is new in each run and survives crashes. It suits the mock of an outside service.
/// `None` anywhere else.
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
    World::current().iter().for_each(|world| world.note(text.to_string()));
}

pub(crate) fn provided(key: TypeId) -> Option<Arc<dyn std::any::Any + Send + Sync>> {
    let world = World::current()?;
    world.faults.on_use_of_mock();
    world.shared.borrow().get(&key).cloned()
}
