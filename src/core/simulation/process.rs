//! `Process`: one life of a simulated replica, with its engine and its components.

mod code;
mod waits;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors::{
    entities::component::{Bell, Component, Next},
    runtime::{context::seat::Seat, start::RunningEngine},
};
use actinic_gcs::{JobId, NodeId};
use tokio::sync::Notify;

use super::{
    database,
    faults::Troubles,
    links,
    spawned::Spawned,
    tokio_tasks::TokioTasks,
    world::{Event, EventKey, Time, World},
};
use crate::{
    entity::route::{
        replica::{roster::StoredRoster, Replica, Stage},
        system::EntitySystem,
    },
    error::Result,
    message::system::MessageSystem,
    runtime::services::{Entities, Services},
    storage::Role,
    Runtime,
};

/// The time after which a drain gives up.
const DRAIN_MAX: Time = 10_000;
const DRAIN_TICK: Time = 20;
/// The longest normal wait of a step for the storage. A longer wait is the result of a fault.
const STORAGE_WAIT_MAX: Time = 200;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Life {
    Serves,
    Drains,
    /// No code of the replica runs, and it reaches neither the storage nor a link.
    Killed,
    /// The replica is shut down, and its blocked turns may return.
    Closed,
}

/// A component of the replica, with the schedule of its steps.
struct Part {
    /// `None` during a step, and after the component has ended.
    component: Option<Box<dyn Component>>,
    bell: Arc<Bell>,
    /// The event of the next step, if one is planned.
    step: Option<EventKey>,
    /// A ring of the bell has no effect before this time.
    not_before: Time,
    /// The time of a routine step that was left out.
    skipped_routine: Option<Time>,
}

pub(super) struct Process {
    pub(super) number: u32,
    runtime: Runtime,
    running: Arc<RunningEngine>,
    seat: Seat,
    parts: RefCell<Vec<Part>>,
    spawned: Spawned,
    /// `None` while the replicas share one Tokio runtime.
    tokio_tasks: Option<TokioTasks>,
    life: Cell<Life>,
    pub(super) troubles: Troubles,
    /// How many times this process is currently entered on the stack of the thread.
    depth: Cell<usize>,
    /// When each open request has begun.
    requests: RefCell<Vec<Time>>,
    /// Wakes the requests and futures of this process when it is killed, or when its pause or a doze ends.
    pub(super) changed: Notify,
}

/// Adds one to a counter while this value exists.
struct Counted<'a>(&'a Cell<usize>);

impl<'a> Counted<'a> {
    fn new(count: &'a Cell<usize>) -> Self {
        count.set(count.get() + 1);
        Self(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

fn millis_rounded_up(time: Duration) -> Time {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

impl Process {
    /// Starts a replica of the current release, unless the test has ended.
    pub(super) fn start(world: &Rc<World>) {
        if world.verdict.borrow().is_some() {
            return;
        }
        if let Err(error) = Self::try_start(world) {
            world.end(Err(format!("a replica cannot start: {error}")));
        }
    }

    fn try_start(world: &Rc<World>) -> Result<()> {
        let number = world.faults.next_number();
        let release = world.faults.release();
        let settings = Runtime::builder().num_cpus(2).num_gpus(0).memory(1 << 30).task_events(0);
        let config = settings.config()?;
        let random_bits = world.random(0..u64::MAX);
        let id = (u128::from(number) << 96) | (u128::from(random_bits) << 32);
        let tokio_tasks = if world.settings.has_runtime_per_replica {
            Some(TokioTasks::new(world.now(), world.clock()))
        } else {
            None
        };
        let io = match &tokio_tasks {
            Some(tasks) => tasks.handle().clone(),
            None => world.tokio().clone(),
        };
        let control = world.control.handle();
        let running = world.in_executor(|| RunningEngine::start_simulated(config, NodeId(id), number, io, &control));
        let process = Rc::new(Self {
            number,
            runtime: Runtime::own(running.clone()),
            seat: Seat::new(running.engine()),
            running,
            parts: RefCell::default(),
            spawned: Spawned::new(),
            tokio_tasks,
            life: Cell::new(Life::Serves),
            troubles: Troubles::default(),
            depth: Cell::new(0),
            requests: RefCell::default(),
            changed: Notify::new(),
        });
        world.processes.borrow_mut().push(process.clone());
        world.disturb(0);
        world.in_executor(|| {
            actix_rt::spawn(super::pacing::paced(process.clone().drive_futures()));
        });
        process.within(world, || {
            world.note(format!("starts as release {release}"));
            crate::entity::class::check()?;
            let engine = &process.runtime.engine;
            let url = database::url();
            let roster = StoredRoster::open(&url, &engine.config.kv_namespace, Role::Driver)?;
            let job_bits = world.random(0..1 << 15) as u32;
            let job = JobId((job_bits << 16) | number);
            let listen = |on_event| Ok(links::listen(world, number, on_event));
            Replica::start(engine, (job, release), (url, roster), listen).map(drop)
        })?;
        for launch in world.programs.borrow().clone() {
            launch(world, &process);
        }
        Ok(())
    }

    pub(super) fn is_alive(&self) -> bool {
        matches!(self.life.get(), Life::Serves | Life::Drains)
    }

    pub(super) fn is_serving(&self) -> bool {
        self.life.get() == Life::Serves
    }

    pub(super) fn has_requests(&self) -> bool {
        !self.requests.borrow().is_empty()
    }

    /// Whether the replica is alive and not paused.
    fn runs(&self, now: Time) -> bool {
        self.is_alive() && now >= self.troubles.paused_until.get()
    }

    /// Whether a blocked turn may return.
    pub(super) fn may_continue(&self, now: Time) -> bool {
        self.runs(now) || self.life.get() == Life::Closed
    }

    // --- components ------------------------------------------------------------------------------------------------

    pub(super) fn add(&self, world: &World, bell: Arc<Bell>, component: Box<dyn Component>) {
        let number = self.number;
        let index = self.parts.borrow().len();
        bell.serve(Some(Box::new(move || {
            let Some(world) = World::current() else { return };
            if let Some(process) = &world.process(number) {
                process.plan(&world, index, world.now());
            }
        })));
        self.parts.borrow_mut().push(Part {
            component: Some(component),
            bell,
            step: None,
            not_before: 0,
            skipped_routine: None,
        });
        self.plan(world, index, world.now());
    }

    /// Plans a step of a component, unless an earlier step is already planned.
    fn plan(&self, world: &World, index: usize, time: Time) {
        let number = self.number;
        let part = &mut self.parts.borrow_mut()[index];
        let time = time.max(part.not_before);
        if part.step.is_some_and(|(planned, _)| planned <= time) {
            return;
        }
        let step = world.at(time, move |world| {
            if let Some(process) = &world.process(number) {
                process.step(world, index);
            }
        });
        let replaced = part.step.replace(step);
        if let Some(later) = replaced {
            world.cancel(later);
        }
    }

    pub(super) fn resume_routines(&self, world: &World) {
        if !self.is_alive() {
            return;
        }
        let len = self.parts.borrow().len();
        for index in 0..len {
            let routine = self.parts.borrow_mut()[index].skipped_routine.take();
            if let Some(time) = routine {
                self.plan(world, index, time.max(world.now()));
            }
        }
    }

    fn step(self: &Rc<Self>, world: &Rc<World>, index: usize) {
        let now = world.now();
        self.parts.borrow_mut()[index].step = None;
        if !self.runs(now) {
            // `plan` calls this method only for a living replica, so the replica is paused.
            self.plan(world, index, self.troubles.paused_until.get());
            return;
        }
        let Some(mut component) = self.parts.borrow_mut()[index].component.take() else { return };
        let bell = self.parts.borrow()[index].bell.clone();
        bell.reset();
        self.troubles.answers_at.set(now);
        let next = self.within(world, || component.step(&self.runtime.engine));
        if next == Next::End {
            self.within(world, || drop(component));
            bell.serve(None);
            return;
        }
        // A step that has called the storage ends when the storage's answer arrives.
        let ends_at = self.troubles.answers_at.get();
        let storage_wait = ends_at.saturating_sub(now);
        // A late answer lengthens leases, so the removal of a silent replica takes longer.
        if storage_wait > STORAGE_WAIT_MAX {
            world.disturb(5 * storage_wait);
        }
        let after_step = |time| ends_at.saturating_add(millis_rounded_up(time));
        let not_before = match next {
            Next::Sleep(time) => after_step(time),
            Next::Wait { .. } | Next::Now | Next::End => ends_at,
        };
        let (due, routine) = match next {
            Next::Wait { due, routine } => (due.map(after_step), routine.map(after_step)),
            Next::Sleep(time) => (Some(after_step(time)), None),
            Next::Now | Next::End => (Some(ends_at), None),
        };
        let is_routine_skipped = routine.is_some_and(|time| world.is_calm_at(time));
        let planned_routine = if is_routine_skipped { None } else { routine };
        let step_of_ring = {
            let part = &mut self.parts.borrow_mut()[index];
            part.component = Some(component);
            part.not_before = not_before;
            part.skipped_routine = if is_routine_skipped { routine } else { None };
            part.step.take()
        };
        // If the bell has rung during this step, the next step follows as soon as this step ends.
        let mut due_by_ring = None;
        if let Some(step) = step_of_ring {
            world.cancel(step);
            due_by_ring = Some(ends_at);
        }
        let earliest = [due, due_by_ring, planned_routine].into_iter().flatten().min();
        if let Some(time) = earliest {
            self.plan(world, index, time);
        }
        if matches!(next, Next::Sleep(_)) {
            world.disturb(0);
        }
    }

    // --- the end ---------------------------------------------------------------------------------------------------

    /// Ends the process at once. Its peers notice the end after `silence`.
    pub(super) fn kill(self: &Rc<Self>, world: &Rc<World>, silence: Time) {
        if !self.is_alive() {
            return;
        }
        self.life.set(Life::Killed);
        self.changed.notify_waiters();
        links::break_all(world, self.number, silence);
        world.disturb(silence);
        let process = self.clone();
        world.at(world.now(), move |world| process.close(world));
    }

    fn close(self: Rc<Self>, world: &Rc<World>) {
        self.within(world, || {
            let entities = EntitySystem::of(&self.runtime.engine);
            if let Some(replica) = &entities.replica() {
                replica.end_lease();
            }
            entities.shut_down(Services::of(&self.runtime.engine), Instant::now());
            for part in self.parts.take() {
                drop(part.component);
                part.bell.serve(None);
            }
        });
        self.life.set(Life::Closed);
        self.free(world);
    }

    /// Moves the process to the ended ones, as soon as none of its code is on the stack.
    fn free(self: Rc<Self>, world: &Rc<World>) {
        if self.depth.get() > 0 {
            world.at(world.now() + DRAIN_TICK, move |world| self.free(world));
            return;
        }
        // Ending the engine drops the futures of its methods. A strict test postpones that, so that no `Drop` runs before the verdict.
        if !world.settings.is_strict {
            self.within(world, || {
                self.running.end_simulated();
                self.seat.clear();
            });
        }
        world.processes.borrow_mut().retain(|process| process.number != self.number);
        world.ended.borrow_mut().push(self);
    }

    /// Ends the process in order, as `Runtime::drain` does, and calls `then` afterwards.
    pub(super) fn drain(self: &Rc<Self>, world: &Rc<World>, then: impl FnOnce(&Rc<World>) + 'static) {
        self.life.set(Life::Drains);
        self.running.begin_simulated_drain();
        // Without a program, a subscription lasts as long as its request.
        if !world.programs.borrow().is_empty() {
            Services::of(&self.runtime.engine).is_closing.send_replace(true);
        }
        if let Some(replica) = &EntitySystem::of(&self.runtime.engine).replica() {
            replica.advance(Stage::Drains);
        }
        self.clone().go_on_draining(world, world.now() + DRAIN_MAX, Box::new(then));
    }

    /// Stops the plain actors once they are not in use, or if their stop is overdue. Returns whether all of them have ended.
    fn stop_actors(&self, is_overdue: bool) -> bool {
        let engine = &self.runtime.engine;
        let is_in_use = || self.has_requests() || Services::of(engine).drain_watchers.have_actors();
        if !is_overdue && is_in_use() {
            return false;
        }
        MessageSystem::of(engine).close_all()
    }

    /// Stops the plain actors, and then leaves the service, as far as each is possible now. Returns whether the replica has left.
    fn try_finish_drain(self: &Rc<Self>, world: &Rc<World>, is_overdue: bool) -> bool {
        if !self.runs(world.now()) {
            return false;
        }
        let have_actors_ended = self.stop_actors(is_overdue);
        if !have_actors_ended || self.has_requests() {
            return false;
        }
        let entities = EntitySystem::of(&self.runtime.engine);
        self.within(world, || {
            if entities.has_calls() {
                return false;
            }
            let Some(replica) = entities.replica() else { return false };
            replica.try_leave()
        })
    }

    fn go_on_draining(self: Rc<Self>, world: &Rc<World>, until: Time, then: Event) {
        let planned_at = world.now();
        let half_time = until - DRAIN_MAX / 2;
        world.disturb(DRAIN_TICK);
        world.at(planned_at + DRAIN_TICK, move |world| {
            let is_overdue = planned_at >= half_time;
            let has_left = self.try_finish_drain(world, is_overdue);
            if self.is_alive() && !has_left && planned_at < until {
                self.go_on_draining(world, until, then);
                return;
            }
            if self.is_alive() {
                let how = if has_left { "in order" } else { "at the timeout of its drain" };
                world.note(format!("replica {} ends {how}", self.number));
            }
            self.kill(world, 0);
            then(world);
        });
    }
}
