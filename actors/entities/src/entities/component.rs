//! The Actix actors that drive the components of entities: journal, clock, lease, mover, router, keeper, presence and exchange.
//!
//! A component calls a storage, which blocks and may start an executor of its own. So each component runs in a synchronous Actix actor
//! with its own thread. One arbiter has the mailboxes and timers of all components, and the links between replicas.
//!
//! Invariants:
//! - A ring of the [`Bell`] is followed by the start of a step, unless the component has ended.
//! - The steps of a component do not overlap.

use std::{
    io,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc,
    },
    thread,
    time::{Duration, Instant},
};

use actinic_actors_base::reply;
use actinic_actors_engine::runtime::{context, engine::Engine};
use actix::prelude::*;
use parking_lot::Mutex;
use tokio::{runtime::Handle, task::AbortHandle};

/// When the next step follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    Now,
    /// After this time, even if the bell rings earlier.
    Sleep(Duration),
    /// At a ring of the bell, or when the shorter of `due` and `routine` has passed.
    Wait {
        due: Option<Duration>,
        /// The time until a step that changes nothing while the service has no fault. A simulation leaves such steps out.
        routine: Option<Duration>,
    },
    End,
}

impl Next {
    /// The next step follows at a ring of the bell.
    pub const RING: Self = Self::Wait { due: None, routine: None };

    /// The next step follows at a ring of the bell, or after `due`.
    #[must_use]
    pub fn within(due: Duration) -> Self {
        Self::Wait { due: Some(due), routine: None }
    }
}

/// Work that proceeds in steps. A step waits for nothing but its storage.
pub trait Component: Send + 'static {
    fn step(&mut self, engine: &Arc<Engine>) -> Next;
}

type Wake = Box<dyn Fn() + Send>;

/// Wakes one component, from any thread. The bell may ring before the component starts.
#[derive(Default)]
pub struct Bell {
    is_rung: AtomicBool,
    wake: Mutex<Option<Wake>>,
}

impl Bell {
    pub fn ring(&self) {
        let was_rung = self.is_rung.swap(true, Ordering::SeqCst);
        if !was_rung {
            self.wake();
        }
    }

    /// Unlike `ring`, this method also wakes the component if the bell has already rung.
    fn wake(&self) {
        if let Some(wake) = self.wake.lock().as_ref() {
            wake();
        }
    }

    /// Whether the component has started and not ended.
    #[must_use]
    pub fn is_served(&self) -> bool {
        self.wake.lock().is_some()
    }

    /// Sets or removes the effect of a ring. The driver of the component calls this method.
    pub fn serve(&self, wake: Option<Wake>) {
        *self.wake.lock() = wake;
    }

    /// Forgets the rings so far. The driver of the component calls this method before each step.
    pub fn reset(&self) {
        self.is_rung.store(false, Ordering::SeqCst);
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct Step;

struct Driver {
    engine: Arc<Engine>,
    /// `None` once the component has ended.
    component: Option<Box<dyn Component>>,
    bell: Arc<Bell>,
    timers: Handle,
    timer: Option<AbortHandle>,
    sleeps_until: Option<Instant>,
}

impl Driver {
    fn wake_after(&mut self, delay: Duration) {
        let bell = self.bell.clone();
        let timer = self.timers.spawn(async move {
            tokio::time::sleep(delay).await;
            bell.wake();
        });
        self.timer = Some(timer.abort_handle());
    }

    fn end(&mut self) {
        let was_running = self.component.take().is_some();
        if was_running {
            self.bell.serve(None);
        }
    }
}

impl Actor for Driver {
    type Context = SyncContext<Self>;

    fn started(&mut self, _ctx: &mut Self::Context) {
        context::attach(&self.engine);
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.end();
    }
}

impl Handler<Step> for Driver {
    type Result = ();

    fn handle(&mut self, _: Step, _ctx: &mut Self::Context) {
        if self.sleeps_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        self.sleeps_until = None;
        if let Some(timer) = self.timer.take() {
            timer.abort();
        }
        while let Some(component) = &mut self.component {
            self.bell.reset();
            match component.step(&self.engine) {
                Next::Now => {}
                Next::Sleep(delay) => {
                    self.sleeps_until = Some(Instant::now() + delay);
                    self.wake_after(delay);
                    return;
                }
                Next::Wait { due, routine } => {
                    let shorter = [due, routine].into_iter().flatten().min();
                    if let Some(delay) = shorter {
                        self.wake_after(delay);
                    }
                    return;
                }
                Next::End => self.end(),
            }
        }
    }
}

/// The arbiter of one runtime's components.
pub struct Components {
    system: System,
    timers: Handle,
}

impl Components {
    /// # Errors
    /// If the arbiter's thread cannot be started.
    pub fn start() -> io::Result<Self> {
        let (ready, started) = reply::channel();
        thread::Builder::new().name("actinic-entities".into()).spawn(move || {
            let system = System::new();
            let components = system.block_on(async { Self { system: System::current(), timers: Handle::current() } });
            let _ = ready.send(components);
            let _ = system.run();
        })?;
        started.recv().map_err(io::Error::other)
    }

    #[must_use]
    pub fn arbiter(&self) -> &ArbiterHandle {
        self.system.arbiter()
    }

    /// Starts a component, with a first step.
    ///
    /// # Errors
    /// If its thread cannot be started, or the arbiter has stopped.
    pub fn add(
        &self,
        engine: &Arc<Engine>,
        name: &str,
        bell: Arc<Bell>,
        component: Box<dyn Component>,
    ) -> io::Result<()> {
        let engine = engine.clone();
        let timers = self.timers.clone();
        let component = Some(component);
        let driver = Driver { engine, component, bell: bell.clone(), timers, timer: None, sleeps_until: None };
        let driver = Mutex::new(Some(driver));
        let name = format!("actinic-{name}");
        let (ready, started) = reply::channel();
        self.arbiter().spawn(async move {
            let thread_builder = move || thread::Builder::new().name(name.clone());
            let take_driver = move || driver.lock().take().expect("invariant: a driver does not stop its context");
            let address = SyncArbiter::start_with_thread_builder(1, thread_builder, take_driver);
            let _ = ready.send(address);
        });
        let address = started.recv().map_err(|_| io::Error::other("the runtime has ended, or has too many threads"))?;
        bell.serve(Some(Box::new(move || address.do_send(Step))));
        bell.wake();
        Ok(())
    }

    /// Ends each component after its current step, and all links.
    pub fn stop(&self) {
        self.system.stop();
    }
}

impl Drop for Components {
    fn drop(&mut self) {
        self.stop();
    }
}
