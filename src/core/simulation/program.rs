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

/// The replicas of a run, together with their start-up code. [`Simulation::start`] creates it, and has an example.
///
/// The start-up code returns one value `S` on each replica. A request gets the value of the replica that serves it.
pub struct Program<S> {
    sim: Simulation,
    /// The result of the start-up code on each replica, by the number of the replica. A future of that replica owns the result.
    states: Rc<RefCell<BTreeMap<u32, Weak<S>>>>,
}

impl<S> Clone for Program<S> {
    fn clone(&self) -> Self {
        Self { sim: self.sim.clone(), states: self.states.clone() }
    }
}

impl Simulation {
    /// Runs the beginning of your `main` on each replica, including replicas that replace others later.
    ///
    /// `start` can start plain Actix actors, spawn futures, and build an `App` with `actix_web::test::init_service`. Within `start`,
    /// `Runtime::current()` is the runtime of the replica. The result of `start` goes to the [requests](Program::request) of that replica.
    /// If `start` panics, the test fails.
    ///
    /// ```
    /// use actinic::simulation::{Plan, Simulation};
    /// use actix::prelude::*;
    ///
    /// struct Greeter;
    ///
    /// impl Actor for Greeter {
    ///     type Context = Context<Self>;
    /// }
    ///
    /// #[derive(Message)]
    /// #[rtype(result = "String")]
    /// struct Greet;
    ///
    /// impl Handler<Greet> for Greeter {
    ///     type Result = String;
    ///
    ///     fn handle(&mut self, _greet: Greet, _ctx: &mut Context<Self>) -> String {
    ///         "hello".to_owned()
    ///     }
    /// }
    ///
    /// async fn a_client_is_greeted(sim: Simulation) {
    ///     let service = sim.start(|| async { actinic::restartable(|_ctx| Greeter) });
    ///     let answer = service.until_ok(|greeter| async move { greeter.send(Greet).await }).await;
    ///     assert_eq!(answer, "hello");
    /// }
    ///
    /// Plan::default().seeds(3).run(a_client_is_greeted);
    /// ```
    ///
    /// Each replica has its own named actors and its own `kv_get`.
    ///
    /// # An `App`
    ///
    /// With the feature `web`, return the service of your `App`. Its middleware and its handlers then run under the faults, without a socket.
    ///
    /// ```
    /// # #[cfg(feature = "web")] {
    /// use actinic::{simulation::{Plan, Simulation}, web::Requests, Runtime};
    /// use actix_web::{error::ErrorServiceUnavailable, test::{self, TestRequest}, web::get, App};
    ///
    /// async fn a_client_gets_the_page(sim: Simulation) {
    ///     let service = sim.start(|| {
    ///         let rt = Runtime::current().unwrap();
    ///         let app = App::new().wrap(Requests::new(&rt)).route("/", get().to(|| async { "hello" }));
    ///         test::init_service(app)
    ///     });
    ///     let body = service.until_ok(|app| async move {
    ///         let response = test::try_call_service(&*app, TestRequest::get().to_request()).await?;
    ///         if !response.status().is_success() {
    ///             // A replica that drains refuses requests, so the client tries again.
    ///             return Err(ErrorServiceUnavailable(response.status()));
    ///         }
    ///         Ok(test::read_body(response).await)
    ///     });
    ///     assert_eq!(body.await, "hello");
    /// }
    ///
    /// Plan::default().seeds(3).run(a_client_gets_the_page);
    /// # }
    /// ```
    ///
    /// # Faults
    ///
    /// The requests of the [`Program`], the plain actors and the spawned futures pause with their replica. After a crash they run no further
    /// line: no hook, and no `Drop` before the end of the run. In a [strict](super::Plan::strict) test, that also holds
    /// for the methods of entities.
    ///
    /// A drain stops the actors of [`start`](crate::start) and its relatives, and those with `stop_at_drain`.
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
                        // This future never ends, so it keeps `state` alive.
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
    /// Runs a handler on a random replica that has finished its start-up code, and passes the result of that code to the handler.
    ///
    /// A request can last as long as a connection: give a session actor one end of `tokio::io::duplex`, and play the client on the other.
    /// After a crash, the future is dropped only at the end of the run, unlike the future of [`Simulation::request`].
    ///
    /// # Errors
    /// If that replica ends first.
    pub async fn request<T, F: Future<Output = T> + 'static>(
        &self,
        handler: impl FnOnce(Rc<S>) -> F,
    ) -> Result<T, Crashed> {
        let answer = self.attempt(handler).await;
        if answer.is_ok() {
            self.sim.0.on_answer();
        }
        answer
    }

    async fn attempt<T, F: Future<Output = T> + 'static>(
        &self,
        handler: impl FnOnce(Rc<S>) -> F,
    ) -> Result<T, Crashed> {
        let world = &self.sim.0;
        let state_of = |process: &Process| self.states.borrow().get(&process.number).and_then(Weak::upgrade);
        loop {
            let process = world.any_serving_with(|process| state_of(process).is_some());
            if let Some(process) = process
                && let Some(state) = state_of(&process)
            {
                let response = process.on_arbiter(world, || handler(state));
                return process.serve(world, response, Process::keep_until_verdict).await;
            }
            sleep(RETRY).await;
        }
    }

    /// Repeats a [request](Self::request) until it returns `Ok`, as [`Simulation::until_ok`] does.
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
