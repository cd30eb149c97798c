//! Supervisors: groups of actors that restart and end together.

use std::sync::Arc;

use actinic_actors::{
    core_worker::CoreWorker,
    runtime::supervisor::OnFailure,
    supervision::{SupervisorId, SupervisorSpec},
};
pub use actinic_actors::{
    runtime::supervisor::SupervisorFailure,
    supervision::{Backoff, DeadLetter, DeadLetterReason, Exit, RestartLimit, RestartPolicy, Strategy},
};

use crate::{error::Result, runtime::Runtime};

/// Restarts a group of actors together when one of them fails, as in Erlang.
///
/// Start one with [`Runtime::supervisor`], and create its actors with the option `supervisor`. An actor restarts only within its own
/// `max_restarts`. For a `#[remote]` class that option is 0 by default, so give supervised actors `max_restarts(-1)`.
///
/// ```
/// use actinic::{prelude::*, supervision::Strategy};
///
/// #[remote]
/// struct Stage(u32);
///
/// #[remote]
/// impl Stage {
///     fn new() -> Self {
///         Self(0)
///     }
///
///     fn work(&mut self, divisor: u32) -> u32 {
///         self.0 += 1;
///         self.0 / divisor
///     }
/// }
///
/// fn main() -> actinic::Result<()> {
///     let rt = Runtime::init()?;
///     let supervisor = rt.supervisor().strategy(Strategy::OneForAll).start()?;
///     let first = Stage::options().supervisor(&supervisor).max_restarts(-1).remote();
///     let second = Stage::options().supervisor(&supervisor).max_restarts(-1).remote();
///     assert_eq!(rt.get(second.work(1))?, 1);
///     assert!(rt.get(first.work(0)).is_err()); // a panic
///     rt.get(first.work(1))?; // waits for the restart
///     assert_eq!(rt.get(second.work(1))?, 1); // it has a new state, too
///     Ok(())
/// }
/// ```
///
/// | [`Strategy`] | when an actor fails, the supervisor restarts |
/// |---|---|
/// | `OneForOne`, the default | that actor |
/// | `OneForAll` | all its actors |
/// | `RestForOne` | that actor, and those that were started after it |
///
/// Supervisors form a tree: see [`child`](Self::child). A supervisor that exceeds its [limit](SupervisorBuilder::limit) fails, and its
/// parent treats it like a failed actor. An actor that was ended by `kill` never restarts.
///
/// Dropping this value does not end the supervisor; [`stop`](Self::stop) does. Supervised actors can run on any node. They end with the
/// process that created the supervisor, even if they are detached.
#[derive(Clone)]
pub struct Supervisor {
    id: SupervisorId,
    runtime: Runtime,
}

/// Configures a [`Supervisor`] before it starts. Get one from [`Runtime::supervisor`] or [`Supervisor::child`].
///
/// This supervisor allows one restart. After the second failure, it ends with its actors, and reports that to the program.
///
/// ```
/// use actinic::{
///     prelude::*,
///     supervision::{RestartLimit, SupervisorFailure},
/// };
///
/// #[remote]
/// struct Parser;
///
/// #[remote]
/// impl Parser {
///     fn new() -> Self {
///         Self
///     }
///
///     fn parse(&self, text: String) -> u32 {
///         text.parse().expect("a number")
///     }
/// }
///
/// let rt = Runtime::init()?;
/// let (sender, failures) = std::sync::mpsc::channel();
/// let report = move |failure| sender.send(failure).unwrap();
/// let supervisor = rt.supervisor().limit(RestartLimit::in_all(1)).on_failure(report).start()?;
/// let parser = Parser::options().supervisor(&supervisor).max_restarts(-1).remote();
///
/// assert!(rt.get(parser.parse("one")).is_err());
/// assert_eq!(rt.get(parser.parse("1"))?, 1); // it has restarted
/// assert!(rt.get(parser.parse("two")).is_err());
/// assert!(matches!(failures.recv(), Ok(SupervisorFailure::Ended)));
/// # Ok::<(), actinic::Error>(())
/// ```
#[must_use = "nothing is supervised before start()"]
pub struct SupervisorBuilder {
    runtime: Runtime,
    parent: SupervisorId,
    spec: SupervisorSpec,
    on_failure: Option<OnFailure>,
}

impl Supervisor {
    /// The id of the supervisor.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id.0
    }

    /// Returns a builder for a child supervisor. If the child exceeds its limit, this supervisor handles the failure.
    pub fn child(&self) -> SupervisorBuilder {
        SupervisorBuilder {
            runtime: self.runtime.clone(),
            parent: self.id,
            spec: SupervisorSpec::default(),
            on_failure: None,
        }
    }

    /// Ends the supervisor with all its actors. Calls that this process makes afterwards never start. This does not wait for running
    /// calls.
    pub fn stop(&self) {
        let engine = &self.runtime.engine;
        for actor in engine.supervisor.stop_supervisor(self.id) {
            match CoreWorker::of(engine) {
                Some(core) => core.actors.on_supervisor_stopped(actor),
                None => {
                    if let Some(cell) = engine.actors.get(actor) {
                        cell.refuse_calls();
                    }
                }
            }
        }
    }
}

impl SupervisorBuilder {
    /// Sets which actors restart when one fails. The default is [`Strategy::OneForOne`].
    ///
    /// The restarts are requested in start order, but the constructors can overlap. On a cluster, if two actors fail
    /// within the latency of one message, each can restart twice.
    pub fn strategy(mut self, strategy: Strategy) -> Self {
        self.spec.strategy = strategy;
        self
    }

    /// Sets how many restarts the supervisor allows before it fails itself. The default is five within ten seconds.
    ///
    /// The parent then restarts the supervisor with all its actors (escalation). That restart clears the failures that were counted
    /// within a window, but not the failures that count for the whole life.
    ///
    /// A supervisor directly below the root restarts at most five times within ten seconds. If its limit is for the whole life
    /// ([`RestartLimit::in_all`]), it does not restart. When it has no restart left, it ends with all its actors.
    pub fn limit(mut self, limit: RestartLimit) -> Self {
        self.spec.limit = limit;
        self
    }

    /// Sets the wait before the parent restarts this supervisor with all its actors. The default doubles from 1 ms up to 30 s.
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.spec.backoff = backoff;
        self
    }

    /// Calls `on_failure` each time the supervisor exceeds its limit. The callback runs on a worker thread and may block.
    pub fn on_failure(mut self, on_failure: impl Fn(SupervisorFailure) + Send + Sync + 'static) -> Self {
        self.on_failure = Some(Arc::new(on_failure));
        self
    }

    /// Starts the supervisor.
    ///
    /// # Errors
    /// If the parent has ended, or the tree is too deep.
    pub fn start(self) -> Result<Supervisor> {
        let id = self.runtime.engine.supervisor.add_supervisor(self.parent, self.spec, self.on_failure)?;
        Ok(Supervisor { id, runtime: self.runtime })
    }
}

impl Runtime {
    /// Returns a builder for a [`Supervisor`] at the top of the tree, directly below the root.
    pub fn supervisor(&self) -> SupervisorBuilder {
        let mut runtime = self.clone();
        runtime.disown();
        SupervisorBuilder { runtime, parent: SupervisorId::ROOT, spec: SupervisorSpec::default(), on_failure: None }
    }
}
