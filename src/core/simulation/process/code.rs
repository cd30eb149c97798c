//! Runs code as a part of a replica: its requests, its local futures, and its Tokio tasks.

use std::{
    future::{poll_fn, Future},
    pin::{pin, Pin},
    rc::Rc,
    task::Poll,
};

use super::{Counted, Process};
use crate::simulation::{
    faults,
    tokio_tasks::TokioTasks,
    world::{Time, World},
    Crashed,
};

/// Lists a request as open while this value exists.
struct OpenRequest<'a> {
    process: &'a Process,
    world: &'a World,
    began: Time,
}

impl<'a> OpenRequest<'a> {
    fn new(process: &'a Process, world: &'a World) -> Self {
        let began = world.now();
        world.end_doze();
        process.requests.borrow_mut().push(began);
        world.limits.on_progress();
        Self { process, world, began }
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        let mut requests = self.process.requests.borrow_mut();
        if let Some(at) = requests.iter().position(|began| *began == self.began) {
            requests.remove(at);
        }
        self.world.limits.on_progress();
    }
}

impl Process {
    /// Runs `f` as a thread of this replica's engine.
    pub(super) fn within<R>(self: &Rc<Self>, world: &World, f: impl FnOnce() -> R) -> R {
        self.entered(world, || self.seat.within(f))
    }

    /// Runs `f` with this process as the world's current process, and within the process's own Tokio runtime if it has one.
    fn entered<R>(self: &Rc<Self>, world: &World, f: impl FnOnce() -> R) -> R {
        struct Leave<'a> {
            world: &'a World,
            outer: Option<Rc<Process>>,
        }
        impl Drop for Leave<'_> {
            fn drop(&mut self) {
                self.world.switch_to(self.outer.take());
            }
        }
        let _on_stack = Counted::new(&self.depth);
        let outer = world.switch_to(Some(self.clone()));
        let _leave = Leave { world, outer };
        let _tokio = self.tokio_tasks.as_ref().map(|tasks| tasks.handle().enter());
        f()
    }

    /// Runs code that would run on an arbiter in production.
    pub(in crate::simulation) fn on_arbiter<R>(self: &Rc<Self>, world: &World, f: impl FnOnce() -> R) -> R {
        let result = self.within(world, || self.spawned.collect(f));
        self.on_activity(world);
        result
    }

    fn on_activity(&self, world: &World) {
        if let Some(tasks) = &self.tokio_tasks {
            tasks.on_activity(world.now());
        }
    }

    /// Advances the replica's Tokio clock, since its code is about to run.
    pub(in crate::simulation) fn set_clock(&self, world: &World) {
        if let Some(tasks) = &self.tokio_tasks {
            tasks.set_clock(world.clock());
        }
    }

    /// When the replica's own Tokio runtime, if there is one, must next fire its timers.
    pub(in crate::simulation) fn next_tick(&self, world: &World) -> Option<Time> {
        let tasks = self.tokio_tasks.as_ref()?;
        if !self.is_alive() || world.is_dozing() {
            return None;
        }
        Some(tasks.next_tick().max(self.troubles.paused_until.get()))
    }

    /// The number of turns that the replica can run: the turns of its engine, and then one for its Tokio tasks.
    pub(in crate::simulation) fn work_len(&self, world: &World, now: Time) -> usize {
        if !self.runs(now) {
            return 0;
        }
        let has_tasks = self.tokio_tasks.as_ref().is_some_and(|tasks| tasks.needs_turn(now, world.is_dozing()));
        let engine_turns = self.seat.work_len();
        if has_tasks {
            engine_turns + 1
        } else {
            engine_turns
        }
    }

    /// Runs one of the turns that `work_len` counts.
    pub(in crate::simulation) fn run(self: &Rc<Self>, world: &Rc<World>, index: usize) {
        match &self.tokio_tasks {
            // The turn of the Tokio tasks follows the turns of the engine.
            Some(tasks) if index == self.seat.work_len() => self.run_tokio_tasks(world, tasks),
            _ => {
                self.entered(world, || self.seat.run(index));
                self.on_activity(world);
            }
        }
    }

    fn run_tokio_tasks(self: &Rc<Self>, world: &Rc<World>, tasks: &TokioTasks) {
        let now = world.now();
        let has_run_task = self.within(world, || world.without_blocking(|| tasks.run_turn(now)));
        if has_run_task {
            faults::tempt_after_poll(world, self);
        } else {
            world.limits.on_idle_tick();
        }
    }

    /// Runs the handler of a request. If the replica crashes first, `on_crash` gets the unfinished handler.
    pub(in crate::simulation) async fn serve<F: Future>(
        self: Rc<Self>,
        world: &Rc<World>,
        handler: F,
        on_crash: fn(&Self, Pin<Box<F>>),
    ) -> Result<F::Output, Crashed> {
        let _open = OpenRequest::new(&self, world);
        let mut handler = Box::pin(handler);
        let mut changed = pin!(self.changed.notified());
        faults::tempt(world, &self);
        let answer = poll_fn(|cx| {
            // The loop only registers the waker for the next change.
            while changed.as_mut().poll(cx).is_ready() {
                changed.set(self.changed.notified());
            }
            if !self.is_alive() {
                return Poll::Ready(Err(Crashed));
            }
            if !self.runs(world.now()) {
                return Poll::Pending;
            }
            let polled = self.on_arbiter(world, || handler.as_mut().poll(cx));
            if polled.is_pending() {
                faults::tempt_after_poll(world, &self);
            }
            polled.map(Ok)
        })
        .await;
        self.on_arbiter(world, || match &answer {
            Ok(_) => drop(handler),
            Err(Crashed) => on_crash(&self, handler),
        });
        // A handler can respond before its work is stored.
        if answer.is_ok() {
            faults::tempt(world, &self);
        }
        answer
    }

    /// Keeps the handler of a crashed request, so that it is dropped only after the verdict.
    pub(in crate::simulation) fn keep_until_verdict<F: 'static>(&self, handler: Pin<Box<F>>) {
        self.spawned.keep(Box::new(handler));
    }

    pub(in crate::simulation) fn launch(self: &Rc<Self>, world: &World, program: impl Future<Output = ()> + 'static) {
        self.on_arbiter(world, || {
            actix_rt::spawn(program);
        });
    }

    /// Polls the replica's local futures while the replica runs.
    pub(super) async fn drive_futures(self: Rc<Self>) {
        let mut changed = pin!(self.changed.notified());
        poll_fn(|cx| {
            // The loop only registers the waker for the next change.
            while changed.as_mut().poll(cx).is_ready() {
                changed.set(self.changed.notified());
            }
            let Some(world) = World::current() else { return Poll::Ready(()) };
            if !self.is_alive() {
                return Poll::Ready(());
            }
            if self.runs(world.now()) && !world.is_dozing() {
                self.on_arbiter(&world, || self.spawned.poll(cx));
                faults::tempt_after_poll(&world, &self);
                world.count_step();
            }
            Poll::Pending
        })
        .await;
    }

    /// Drops the replica's futures. Called after the verdict.
    pub(in crate::simulation) fn drop_futures(self: &Rc<Self>, world: &World) {
        self.within(world, || {
            if world.settings.is_strict {
                self.running.end_simulated();
            }
            self.spawned.clear();
            if let Some(tasks) = &self.tokio_tasks {
                tasks.clear();
            }
        });
        self.within(world, || self.seat.clear());
    }
}
