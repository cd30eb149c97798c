//! The actor of all tests. It logs its hooks, and runs the closures that a test gives it.

use std::{future::Future, io, sync::Arc, time::Duration};

use actinic_supervise::{Backoff, SpawnOptions};
use actix::{dev::Request, io::WriteHandler, prelude::*};
use tokio::{sync::watch, time::timeout};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const CLOSED: Result<u32, MailboxError> = Err(MailboxError::Closed);
pub(crate) const ONE_SECOND_EACH: Backoff = Backoff { first: SECOND, factor: 1.0, max: SECOND, jitter: 0.0 };

/// Runs a test in virtual time. A test that hangs fails at once.
pub(crate) fn paused(test: impl Future<Output = ()>) {
    // Otherwise each panic is reported on the error output, which the harness does not capture.
    log::set_max_level(log::LevelFilter::Error);
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    System::with_tokio_rt(runtime).block_on(async { timeout(3600 * SECOND, test).await.expect("the test hangs") });
}

/// Runs a test with several threads, which share no virtual time.
pub(crate) fn threaded(test: impl Future<Output = ()>) {
    System::new().block_on(async { timeout(30 * SECOND, test).await.expect("the test hangs") });
}

/// Lets all actors finish their work, in virtual time.
pub(crate) async fn settle() {
    tokio::time::sleep(SECOND / 10).await;
}

type Hook = Arc<dyn Fn(&mut Probe, &mut Context<Probe>) + Send + Sync>;

/// The hooks and the log of a probe. Clones share the log.
#[derive(Clone, Default)]
pub(crate) struct Script {
    prefix: String,
    hooks: Vec<(&'static str, Hook)>,
    log: watch::Sender<Vec<String>>,
}

impl Script {
    /// A script with the same log, in which its events are `name.event`.
    pub(crate) fn named(&self, name: &str) -> Self {
        Self { prefix: format!("{name}."), ..self.clone() }
    }

    /// Runs `hook` after `event` is logged. The event of the factory is `created`.
    pub(crate) fn on(
        mut self,
        event: &'static str,
        hook: impl Fn(&mut Probe, &mut Context<Probe>) + Send + Sync + 'static,
    ) -> Self {
        self.hooks.push((event, Arc::new(hook)));
        self
    }

    /// Panics at `event` in these lives.
    pub(crate) fn failing(self, event: &'static str, lives: std::ops::Range<u32>) -> Self {
        self.on(event, move |probe, _| assert!(!lives.contains(&probe.life), "a planned panic"))
    }

    pub(crate) fn factory(&self) -> impl FnMut(&mut Context<Probe>) -> Probe + Send + 'static + use<> {
        let script = self.clone();
        let mut life = 0;
        move |ctx| {
            life += 1;
            let mut probe = Probe { script: script.clone(), life, handled: 0, lingers: false };
            probe.reach("created", ctx);
            probe
        }
    }

    pub(crate) fn note(&self, event: &str) {
        self.log.send_modify(|log| log.push(format!("{}{event}", self.prefix)));
    }

    /// Removes the events from the log.
    pub(crate) fn take(&self) -> String {
        self.log.send_replace(Vec::new()).join(" ")
    }

    /// Empties the log, and returns only the events with these endings.
    pub(crate) fn take_only(&self, endings: &[&str]) -> String {
        let mut log = self.log.send_replace(Vec::new());
        log.retain(|event| endings.iter().any(|ending| event.ends_with(ending)));
        log.join(" ")
    }

    pub(crate) fn count(&self, event: &str) -> usize {
        self.log.borrow().iter().filter(|logged| *logged == event).count()
    }

    pub(crate) async fn wait_for(&self, event: &str, times: usize) {
        let mut changes = self.log.subscribe();
        while self.count(event) < times {
            changes.changed().await.unwrap();
        }
    }
}

#[derive(Default)]
pub(crate) struct Probe {
    pub(crate) script: Script,
    /// The run of the factory that has created this state, from 1.
    pub(crate) life: u32,
    /// Whether `stopping` returns `Running::Continue`.
    pub(crate) lingers: bool,
    handled: u32,
}

impl Probe {
    fn reach(&mut self, event: &str, ctx: &mut Context<Self>) {
        self.script.note(event);
        for (name, hook) in self.script.hooks.clone() {
            if name == event {
                hook(self, ctx);
            }
        }
    }
}

impl Actor for Probe {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.reach("started", ctx);
    }

    fn stopping(&mut self, ctx: &mut Context<Self>) -> Running {
        self.reach("stopping", ctx);
        if self.lingers {
            Running::Continue
        } else {
            Running::Stop
        }
    }

    fn stopped(&mut self, ctx: &mut Context<Self>) {
        self.reach("stopped", ctx);
    }
}

impl Supervised for Probe {
    fn restarting(&mut self, ctx: &mut Context<Self>) {
        self.reach("restarting", ctx);
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.script.note("dropped");
    }
}

type Action = Box<dyn FnOnce(&mut Probe, &mut Context<Probe>) + Send>;

/// The result is the number of these messages that the state has handled. So 1 shows a new state.
#[derive(Message)]
#[rtype(result = "u32")]
pub(crate) struct Run(Action);

pub(crate) fn run(action: impl FnOnce(&mut Probe, &mut Context<Probe>) + Send + 'static) -> Run {
    Run(Box::new(action))
}

impl Handler<Run> for Probe {
    type Result = u32;

    fn handle(&mut self, Run(action): Run, ctx: &mut Context<Self>) -> u32 {
        action(self, ctx);
        self.handled += 1;
        self.handled
    }
}

impl StreamHandler<Run> for Probe {
    fn handle(&mut self, Run(action): Run, ctx: &mut Context<Self>) {
        action(self, ctx);
    }
}

/// Only appears in the log.
#[derive(Clone, Message)]
#[rtype(result = "()")]
pub(crate) struct Note(pub(crate) &'static str);

impl Handler<Note> for Probe {
    type Result = ();

    fn handle(&mut self, Note(event): Note, _ctx: &mut Context<Self>) {
        self.script.note(event);
    }
}

impl WriteHandler<io::Error> for Probe {}

// These three put their message into the mailbox at once, also without an `await`.

pub(crate) fn ping(probe: &Addr<Probe>) -> Request<Probe, Run> {
    probe.send(run(|_, _| {}))
}

pub(crate) fn crash(probe: &Addr<Probe>) -> Request<Probe, Run> {
    probe.send(run(|_, _| panic!("a bad message")))
}

pub(crate) fn stop(probe: &Addr<Probe>) -> Request<Probe, Run> {
    probe.send(run(|_, ctx| ctx.stop()))
}

/// Makes the probe panic, and waits for the consequences in virtual time.
pub(crate) async fn crash_and_settle(probe: &Addr<Probe>) {
    assert_eq!(crash(probe).await, CLOSED);
    settle().await;
}

pub(crate) type Start = fn(SpawnOptions, &Script) -> Addr<Probe>;

pub(crate) const CREATE: Start = |options, script| options.create(script.factory());
pub(crate) const RESTARTABLE: Start = |options, script| options.restartable(script.factory());
pub(crate) const SUPERVISE: Start = |options, script| options.supervise(script.factory());
