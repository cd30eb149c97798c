//! `World`: the scheduler of one run. It decides what runs next, and advances the time when nothing can run.
//!
//! Three kinds of work share the thread: the scheduler's own events, the turns of the replicas' engines, and the futures of a paused Tokio
//! runtime. A turn that blocks, as when it waits for a lease, runs the scheduler within itself.
//!
//! While the service is *calm*, the routine steps of components are left out, and the time of leases stands still. So simulating a month
//! costs only as much as the reminders of that month.

use std::{
    any::{Any, TypeId},
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::{poll_fn, Future},
    ops::Range,
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::{Poll, Waker},
    time::{Duration, SystemTime},
};

use actinic_actors::{
    entities::component::{Bell, Component},
    panics,
    runtime::{context::seat, engine::Engine},
};
use actix_rt::{Arbiter, SystemRunner};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    time::Instant,
};

use super::{
    database::Database,
    doubts::{self, Doubts},
    faults::Faults,
    limits::Limits,
    links::Links,
    process::Process,
    program::Launch,
    script::{Script, Strike},
    tokio_tasks::SpawnWatch,
    trace::{Note, Trace},
};
use crate::runtime::simulator::{Simulator, SIMULATOR};

/// Milliseconds since the start of the run.
pub(super) type Time = u64;
/// The time of an event, and its serial number. The number keeps events of the same time in the order of their creation.
pub(super) type EventKey = (Time, u64);
pub(super) type Event = Box<dyn FnOnce(&Rc<World>)>;

/// The time without a disturbance after which the service is calm. It is long enough for the removal of a silent replica.
const CALM_AFTER: Time = 2_500;
/// The longest virtual time of a run. It is within the range of Tokio's timers.
pub(super) const TIME_MAX: Time = 2 * 365 * DAY;
const DAY: Time = 86_400_000;
/// How far the clock of a run begins ahead of the real clock. A Tokio runtime that is created later begins at the real time.
const HEAD_START: Duration = Duration::from_secs(86_400);
/// The first of January 2030.
const WALL_START: Time = 1_893_456_000_000;
/// Even if the scheduler has other work, one in this many steps polls the futures.
const TOKIO_STEP_ONE_IN: u64 = 16;

thread_local! {
    static WORLD: RefCell<Option<Rc<World>>> = const { RefCell::new(None) };
}

/// The latest period in which the service is not calm. The time of leases passes only within such periods.
#[derive(Clone, Copy)]
struct Unrest {
    since: Time,
    until: Time,
    /// The time of leases at `since`.
    base: Time,
}

#[derive(Default)]
struct Events {
    planned: BTreeMap<EventKey, Event>,
    latest_number: u64,
}

/// The state of the scheduler while it waits for Tokio.
#[derive(Default)]
struct Idle {
    until: Time,
    waker: Option<Waker>,
    is_over: bool,
}

/// The inputs of a run. Runs with equal settings take the same course.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) seed: u64,
    pub(super) is_strict: bool,
    pub(super) has_ordinary_days: bool,
    /// See [`tokio_tasks`](super::tokio_tasks).
    pub(super) has_runtime_per_replica: bool,
    /// If set, these strikes replace the faults of the seed.
    pub(super) strikes: Option<Vec<Strike>>,
    /// Whether the panics of this run are not printed, since an earlier run of the seed has already printed its panics.
    pub(super) is_quiet: bool,
}

pub(super) struct World {
    pub(super) settings: Settings,
    pub(super) limits: Limits,
    /// The number of absent clients that let the replicas doze.
    pub(super) dozes: Cell<usize>,
    /// Set when a replica has spawned a task on the shared Tokio runtime. The outcome of the run is then discarded.
    pub(super) needs_runtime_per_replica: Cell<bool>,
    executor: Executor,
    random: RefCell<fastrand::Rng>,
    /// Gives `random` its seed after each answer.
    seeds: RefCell<fastrand::Rng>,
    events: RefCell<Events>,
    unrest: Cell<Unrest>,
    /// The processes that have not ended, or that still have a blocked turn.
    pub(super) processes: RefCell<Vec<Rc<Process>>>,
    /// The processes that have ended. They keep their futures until the verdict.
    pub(super) ended: RefCell<Vec<Rc<Process>>>,
    pub(super) programs: RefCell<Vec<Launch>>,
    /// The thread of the replicas' control stores.
    pub(super) control: Arbiter,
    /// The process whose code is running.
    pub(super) current: RefCell<Option<Rc<Process>>>,
    pub(super) database: RefCell<Database>,
    pub(super) links: RefCell<Links>,
    pub(super) faults: Faults,
    pub(super) doubts: Doubts,
    pub(super) trace: RefCell<Trace>,
    pub(super) shared: RefCell<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>,
    pub(super) verdict: RefCell<Option<Result<(), String>>>,
}

struct Executor {
    system: Rc<SystemRunner>,
    tokio: Handle,
    spawns: SpawnWatch,
    began: Instant,
    wall_start: Time,
    /// `Some` while the scheduler waits for Tokio.
    idle: RefCell<Option<Idle>>,
    /// Whether a Tokio runtime is polling its tasks. The scheduler cannot run within such a task.
    is_polling: Cell<bool>,
}

/// A Tokio runtime with a paused clock, and without sockets.
pub(super) fn tokio_runtime(configure: impl FnOnce(&mut Builder) -> &mut Builder) -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true).thread_name_fn(doubts::on_blocking_thread);
    configure(&mut builder).build().expect("invariant: it opens no file")
}

/// The Actix system of a run.
pub(super) fn system() -> SystemRunner {
    let on_park = || {
        if let Some(world) = &World::current() {
            world.end_idle_if_due();
        }
    };
    let system = actix_rt::System::with_tokio_rt(|| tokio_runtime(|builder| builder.on_thread_park(on_park)));
    system.block_on(tokio::time::advance(HEAD_START));
    system
}

impl World {
    /// Creates the world of this thread. The thread must have entered the runtime of `system`.
    pub(super) fn begin(settings: Settings, system: Rc<SystemRunner>) -> Rc<Self> {
        let mut random = fastrand::Rng::with_seed(settings.seed);
        let wall_start = WALL_START + random.u64(..DAY);
        let world = Rc::new(Self {
            executor: Executor {
                system,
                tokio: Handle::current(),
                spawns: SpawnWatch::new(Handle::current()),
                began: Instant::now(),
                wall_start,
                idle: RefCell::default(),
                is_polling: Cell::new(false),
            },
            faults: Faults::new(&mut random, settings.has_ordinary_days, Script::new(settings.strikes.clone())),
            limits: Limits::new(settings.is_strict),
            settings,
            needs_runtime_per_replica: Cell::new(false),
            dozes: Cell::new(0),
            doubts: Doubts::default(),
            random: RefCell::new(random.fork()),
            seeds: RefCell::new(random),
            events: RefCell::default(),
            unrest: Cell::new(Unrest { since: 0, until: CALM_AFTER, base: DAY }),
            processes: RefCell::default(),
            ended: RefCell::default(),
            programs: RefCell::default(),
            control: Arbiter::new(),
            current: RefCell::default(),
            database: RefCell::default(),
            links: RefCell::default(),
            trace: RefCell::default(),
            shared: RefCell::default(),
            verdict: RefCell::default(),
        });
        seat::isolate_thread();
        panics::show_to(doubts::on_panic);
        panics::set_quiet(world.settings.is_quiet);
        WORLD.set(Some(world.clone()));
        SIMULATOR.set(Some(Rc::new(world.clone())));
        world
    }

    /// Runs until the test has a verdict, and all replicas have ended.
    pub(super) fn run(self: &Rc<Self>) {
        while self.verdict.borrow().is_none() || !self.processes.borrow().is_empty() {
            self.step();
        }
        for process in self.ended.take() {
            process.drop_futures(self);
        }
        self.control.stop();
        let events = self.events.take();
        let programs = self.programs.take();
        let links = self.links.take();
        let simulator = SIMULATOR.take();
        let world = WORLD.take();
        drop((events, programs, links, simulator, world));
    }

    pub(super) fn current() -> Option<Rc<Self>> {
        WORLD.try_with(|world| world.borrow().clone()).unwrap_or(None)
    }

    /// Records the verdict, and kills all replicas. Does nothing if the run already has a verdict.
    pub(super) fn end(self: &Rc<Self>, verdict: Result<(), String>) {
        if self.verdict.borrow().is_none() {
            self.verdict.replace(Some(verdict));
            self.trace.borrow_mut().close();
            self.faults.stop();
            for process in &self.processes() {
                process.kill(self, 0);
            }
        }
    }

    /// The Tokio runtime of the test.
    pub(super) fn tokio(&self) -> &Handle {
        &self.executor.tokio
    }

    /// The present time, as Tokio gives it to the test.
    pub(super) fn clock(&self) -> Instant {
        let _entered = self.tokio().enter();
        Instant::now()
    }

    pub(super) fn now(&self) -> Time {
        (self.clock() - self.executor.began).as_millis() as u64
    }

    /// Makes `next` the process whose code is running, and returns the former process.
    pub(super) fn switch_to(&self, next: Option<Rc<Process>>) -> Option<Rc<Process>> {
        if let Some(process) = &next {
            process.set_clock(self);
        }
        let former = self.current.replace(next);
        let is_watching = !self.settings.has_runtime_per_replica && self.verdict.borrow().is_none();
        // `has_new_task` resets the watch. It also runs after code of the test, so that the test's tasks do not count as a replica's.
        let has_new_task = is_watching && self.executor.spawns.has_new_task();
        if has_new_task && former.is_some() {
            self.needs_runtime_per_replica.set(true);
            // This verdict only ends the run, whose outcome is discarded.
            self.at(self.now(), |world| world.end(Ok(())));
            self.end_idle_if_due();
        }
        former
    }

    /// Records that a client has received its answer. It also reseeds `random`, so that an earlier fault changes fewer later numbers.
    pub(super) fn on_answer(&self) {
        self.faults.script.on_answer();
        self.random.replace(self.seeds.borrow_mut().fork());
    }

    /// Runs `f` with the random numbers of `seed`.
    pub(super) fn with_seed<R>(&self, seed: u64, f: impl FnOnce() -> R) -> R {
        let former = self.random.replace(fastrand::Rng::with_seed(seed));
        let result = f();
        self.random.replace(former);
        result
    }

    pub(super) fn random(&self, range: Range<u64>) -> u64 {
        self.random.borrow_mut().u64(range)
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.random(0..count) == 0
    }

    /// The latency of a packet or of a request to the storage.
    pub(super) fn latency(&self) -> Time {
        let is_slow = self.one_in(30);
        let latency_max = if is_slow { 30 } else { 3 };
        self.random(0..latency_max)
    }

    pub(super) fn note(&self, text: String) {
        self.add_to_trace(Note::Plain(text));
    }

    pub(super) fn note_fault(&self, fault: String) {
        self.add_to_trace(Note::Fault(fault));
    }

    pub(super) fn add_to_trace(&self, note: Note) {
        let process = self.current.borrow().as_ref().map(|process| process.number);
        self.limits.on_progress();
        self.trace.borrow_mut().note(self.now(), process, note);
    }

    pub(super) fn processes(&self) -> Vec<Rc<Process>> {
        self.processes.borrow().clone()
    }

    pub(super) fn process(&self, number: u32) -> Option<Rc<Process>> {
        self.processes.borrow().iter().find(|process| process.number == number && process.is_alive()).cloned()
    }

    /// A random one of the replicas that take requests.
    pub(super) fn any_serving(&self) -> Option<Rc<Process>> {
        self.any_serving_with(|_| true)
    }

    pub(super) fn any_serving_with(&self, suits: impl Fn(&Process) -> bool) -> Option<Rc<Process>> {
        let mut serving = self.processes();
        serving.retain(|process| process.is_serving() && suits(process));
        if serving.is_empty() {
            return None;
        }
        let index = self.random(0..serving.len() as u64) as usize;
        Some(serving.swap_remove(index))
    }

    pub(super) fn has_open_request(&self) -> bool {
        self.processes.borrow().iter().any(|process| process.has_requests())
    }

    /// Whether the timers of plain actors and spawned futures are suspended until the next request. They catch up then.
    pub(super) fn is_dozing(&self) -> bool {
        self.dozes.get() > 0 && !self.has_open_request()
    }

    /// Wakes the futures of dozing replicas. Must be called before a change that can end a doze.
    pub(super) fn end_doze(&self) {
        if self.is_dozing() {
            for process in self.processes() {
                process.changed.notify_waiters();
            }
        }
    }

    // --- time ------------------------------------------------------------------------------------------------------

    pub(super) fn at(&self, time: Time, event: impl FnOnce(&Rc<Self>) + 'static) -> EventKey {
        let mut events = self.events.borrow_mut();
        events.latest_number += 1;
        let key = (time, events.latest_number);
        events.planned.insert(key, Box::new(event));
        key
    }

    pub(super) fn cancel(&self, key: EventKey) {
        let event = self.events.borrow_mut().planned.remove(&key);
        drop(event);
    }

    /// Keeps the service from being calm for at least `time`.
    pub(super) fn disturb(&self, time: Time) {
        let now = self.now();
        let mut unrest = self.unrest.get();
        if now > unrest.until {
            let lease_time = unrest.base + unrest.until - unrest.since;
            unrest = Unrest { since: now, until: now, base: lease_time };
        }
        unrest.until = unrest.until.max(now + time + CALM_AFTER);
        self.unrest.set(unrest);
        for process in self.processes.borrow().iter() {
            process.resume_routines(self);
        }
    }

    pub(super) fn is_calm_at(&self, time: Time) -> bool {
        time > self.unrest.get().until
    }

    pub(super) fn time_until_calm(&self) -> Option<Duration> {
        let left = self.unrest.get().until.checked_sub(self.now())?;
        Some(Duration::from_millis(left + 1))
    }

    // --- the scheduler ---------------------------------------------------------------------------------------------

    fn first_event_time(&self) -> Option<Time> {
        self.events.borrow().planned.keys().next().map(|(time, _)| *time)
    }

    fn take_first_event(&self) -> Option<Event> {
        self.events.borrow_mut().planned.pop_first().map(|(_, event)| event)
    }

    /// Finds the turn with this index among the turns of all processes. Returns its process, and its index within that process.
    fn find_turn(&self, mut index: usize, now: Time) -> Option<(Rc<Process>, usize)> {
        for process in self.processes.borrow().iter() {
            let turns = process.work_len(self, now);
            if index < turns {
                return Some((process.clone(), index));
            }
            index -= turns;
        }
        None
    }

    /// The time of the next event or tick, at most `TIME_MAX`.
    fn next_due_time(&self) -> Time {
        let event = self.first_event_time().unwrap_or(TIME_MAX);
        let processes = self.processes.borrow();
        let tick = processes.iter().filter_map(|process| process.next_tick(self)).min().unwrap_or(TIME_MAX);
        event.min(tick).min(TIME_MAX)
    }

    /// Counts a step, and ends the run if it has exceeded its limits.
    pub(super) fn count_step(self: &Rc<Self>) {
        self.limits.on_step();
        let Some(reason) = self.limits.find_excess(self.now(), || self.has_open_request()) else { return };
        let mut lines = vec![reason];
        for process in self.processes() {
            lines.extend(process.describe_waits(self));
        }
        self.end(Err(lines.join("\n  ")));
    }

    fn step(self: &Rc<Self>) {
        self.count_step();
        let now = self.now();
        let turns: usize = self.processes.borrow().iter().map(|process| process.work_len(self, now)).sum();
        let has_event = self.first_event_time().is_some_and(|time| time <= now);
        let choices = if has_event { turns + 1 } else { turns };
        if choices == 0 || self.one_in(TOKIO_STEP_ONE_IN) {
            self.run_tokio();
            return;
        }
        let choice = self.random(0..choices as u64) as usize;
        // The choice after the last turn stands for the event.
        let turn = self.find_turn(choice, now);
        let ran = panics::catch(|| match turn {
            Some((process, index)) => process.run(self, index),
            None => {
                if let Some(event) = self.take_first_event() {
                    event(self);
                }
            }
        });
        if let Err(panic) = ran {
            self.end(Err(format!("the runtime has panicked at {}: {}", panic.location, panic.message)));
        }
    }

    /// Runs `f` within the executor, where it can start Actix actors and local futures.
    pub(super) fn in_executor<R>(&self, f: impl FnOnce() -> R) -> R {
        self.executor.system.block_on(async { f() })
    }

    /// Runs `f`, which polls Tokio tasks. These tasks cannot block.
    pub(super) fn without_blocking<R>(&self, f: impl FnOnce() -> R) -> R {
        self.executor.is_polling.set(true);
        let result = f();
        self.executor.is_polling.set(false);
        result
    }

    /// Polls the futures until all are idle. If the scheduler then has no work, the time advances to the next timer or event.
    fn run_tokio(&self) {
        let Executor { system, began, idle, .. } = &self.executor;
        let until = self.next_due_time();
        if self.needs_runtime_per_replica.get() {
            // The tasks are not awaited: a task of the program may never be idle, and only the end of the replicas matters in this run.
            let wait = Duration::from_millis(until.saturating_sub(self.now()));
            system.block_on(tokio::time::advance(wait));
            return;
        }
        idle.replace(Some(Idle { until, ..Idle::default() }));
        let is_later = until > self.now();
        let idle_wait = async {
            let mut timer = pin!(tokio::time::sleep_until(*began + Duration::from_millis(until)));
            poll_fn(|cx| {
                let Some(idle) = &mut *idle.borrow_mut() else { return Poll::Ready(()) };
                if idle.is_over {
                    return Poll::Ready(());
                }
                idle.waker = Some(cx.waker().clone());
                if is_later {
                    timer.as_mut().poll(cx)
                } else {
                    // `end_idle_if_due` ends this wait as soon as the futures are idle.
                    Poll::Pending
                }
            })
            .await;
        };
        self.without_blocking(|| system.block_on(idle_wait));
        idle.take();
    }

    /// Ends the wait for Tokio if the scheduler has work. Tokio calls this before it advances the time.
    fn end_idle_if_due(&self) {
        let Some(idle) = &mut *self.executor.idle.borrow_mut() else { return };
        let now = self.now();
        let next = self.next_due_time();
        let has_turns = || self.processes.borrow().iter().any(|process| process.work_len(self, now) > 0);
        let is_due = next.min(idle.until) <= now;
        let has_earlier_event = next < idle.until;
        if is_due || has_earlier_event || has_turns() {
            idle.is_over = true;
            if let Some(waker) = &idle.waker {
                waker.wake_by_ref();
            }
        }
    }
}

impl Simulator for Rc<World> {
    fn wall(&self) -> SystemTime {
        let unstepped = self.executor.wall_start + self.now();
        let wall = unstepped.saturating_add_signed(self.faults.clock_offset.get());
        SystemTime::UNIX_EPOCH + Duration::from_millis(wall)
    }

    fn random_bits(&self) -> u64 {
        self.random.borrow_mut().u64(..)
    }

    fn lease_time(&self) -> Duration {
        let Unrest { since, until, base } = self.unrest.get();
        let stopped_now = self.now().min(until);
        Duration::from_millis(base + stopped_now - since)
    }

    fn start(&self, _engine: &Arc<Engine>, bell: Arc<Bell>, component: Box<dyn Component>) {
        let process = self.current.borrow().clone();
        if let Some(process) = process {
            process.add(self, bell, component);
        }
    }

    fn block(&self, recheck: Option<Duration>, holds: &mut dyn FnMut() -> bool) -> bool {
        let process = self.current.borrow().clone();
        let Some(process) = process else { return false };
        if self.executor.is_polling.get() {
            return false;
        }
        let mut next_check = None;
        while !process.may_continue(self.now()) || !holds() {
            if let Some(recheck) = recheck
                && next_check.is_none_or(|at| at <= self.now())
            {
                self.disturb(0);
                let check_at = self.now() + 1 + recheck.as_millis() as u64;
                // The empty event keeps the clock from skipping `check_at`.
                self.at(check_at, |_| ());
                next_check = Some(check_at);
            }
            let _entered = self.tokio().enter();
            self.switch_to(None);
            seat::aside(|| self.step());
            self.switch_to(Some(process.clone()));
        }
        true
    }

    fn on_escape(&self, what: &str) {
        self.doubts.add_escape(what);
    }

    fn note(&self, text: &str) {
        World::note(self, text.to_owned());
    }
}
