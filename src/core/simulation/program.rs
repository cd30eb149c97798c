//! `Program`: the start-up code of an application, which each replica runs.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fmt,
    future::Future,
    panic::AssertUnwindSafe,
    rc::{Rc, Weak},
};

use futures::FutureExt;
use tokio::time::sleep;

use super::{process::Process, run::text_of, world::World, Crashed, Simulation, RETRY};

/// Makes one replica run a program.
pub(super) type Launch = Rc<dyn Fn(&Rc<World>, &Rc<Process>)>;

/// From [`Simulation::start`]. Its requests get the value that the start-up code has returned on their replica.
pub struct Program<S> {
    sim: Simulation,
    /// By the number of the replica. A future of that replica owns each value.
    states: Rc<RefCell<BTreeMap<u32, Weak<S>>>>,
}

impl<S> Clone for Program<S> {
    fn clone(&self) -> Self {
        Self { sim: self.sim.clone(), states: self.states.clone() }
    }
}

impl Simulation {
    /// Runs `start` on each replica, as the beginning of `main`, and again on each one that replaces another.
    ///
    /// It can start plain Actix actors, spawn futures, and build an `App`. They pause and crash with their replica. If it
    /// panics, the test fails.
    pub fn start<S: 'static, F: Future<Output = S> + 'static>(&self, start: impl Fn() -> F + 'static) -> Program<S> {
        let program = Program { sim: self.clone(), states: Rc::default() };
        let states = program.states.clone();
        let start = Rc::new(start);
        let launch: Launch = Rc::new(move |world, process| {
            let start = start.clone();
            let states = states.clone();
            let number = process.number;
            process.launch(world, async move {
                match AssertUnwindSafe(async { start().await }).catch_unwind().await {
                    Ok(state) => {
                        let state = Rc::new(state);
                        states.borrow_mut().insert(number, Rc::downgrade(&state));
                        std::future::pending::<()>().await;
                    }
                    Err(panic) => fail_start(number, &text_of(&*panic)),
                }
            });
        });
        for process in self.0.processes() {
            launch(&self.0, &process);
        }
        self.0.programs.borrow_mut().push(launch);
        program
    }
}

fn fail_start(replica: u32, reason: &str) {
    if let Some(world) = World::current() {
        world.end(Err(format!("the start-up code of replica {replica} has panicked: {reason}")));
    }
}

impl<S: 'static> Program<S> {
    /// As [`Simulation::request`], on a replica that has finished its start-up code. A request can last as long as a connection.
    /// After a crash, its future is dropped only at the end of the run.
    ///
    /// # Errors
    /// If that replica ends first.
    pub async fn request<T, F: Future<Output = T> + 'static>(
        &self,
        handler: impl FnOnce(Rc<S>) -> F,
    ) -> Result<T, Crashed> {
        let answer = self.attempt(handler).await;
        answer.inspect(|_| self.sim.0.on_answer())
    }

    async fn attempt<T, F: Future<Output = T> + 'static>(
        &self,
        handler: impl FnOnce(Rc<S>) -> F,
    ) -> Result<T, Crashed> {
        let world = &self.sim.0;
        let state_of = |process: &Process| self.states.borrow().get(&process.number).and_then(Weak::upgrade);
        loop {
            let process = world.any_serving_with(|process| state_of(process).is_some());
            if let Some((state, process)) = process.and_then(|process| Some((state_of(&process)?, process))) {
                let handler = process.on_arbiter(world, || handler(state));
                return process.serve(world, handler, Process::keep_until_verdict).await;
            }
            sleep(RETRY).await;
        }
    }

    /// As [`Simulation::until_ok`], with [these requests](Self::request).
    ///
    /// # Panics
    /// After 1,000 attempts.
    pub async fn until_ok<T, E: fmt::Display, F: Future<Output = Result<T, E>> + 'static>(
        &self,
        mut handler: impl FnMut(Rc<S>) -> F,
    ) -> T {
        super::client::until_ok(&self.sim.0, async || self.attempt(&mut handler).await).await
    }
}
