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

/// A supervisor. It exists until it is stopped, or fails more often than its limit allows. In that case its parent decides.
///
/// # Examples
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
///     let [first, second] = [(); 2].map(|()| Stage::options().supervisor(&supervisor).max_restarts(-1).remote());
///     assert_eq!(rt.get(second.work(1))?, 1);
///     assert!(rt.get(first.work(0)).is_err()); // a panic
///     rt.get(first.work(1))?; // waits for the restart
///     assert_eq!(rt.get(second.work(1))?, 1); // it has a new state, too
///     Ok(())
/// }
/// ```
#[derive(Clone)]
pub struct Supervisor {
    id: SupervisorId,
    runtime: Runtime,
}

/// The settings of a new supervisor.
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

    /// The settings of a supervisor below this one.
    pub fn child(&self) -> SupervisorBuilder {
        SupervisorBuilder {
            runtime: self.runtime.clone(),
            parent: self.id,
            spec: SupervisorSpec::default(),
            on_failure: None,
        }
    }

    /// Ends the supervisor with all its actors. No call starts that this process makes afterwards. This does not wait for running
    /// calls.
    pub fn stop(&self) {
        let engine = &self.runtime.engine;
        for actor in engine.supervisor.stop_supervisor(self.id) {
            match CoreWorker::of(engine) {
                Some(core) => core.actors.on_supervisor_stopped(actor),
                None => engine.actors.get(actor).iter().for_each(|cell| cell.refuse_calls()),
            }
        }
    }
}

impl SupervisorBuilder {
    /// Which actors restart when one fails.
    ///
    /// The restarts are requested in start order, but the constructors can overlap. On a cluster, two actors that fail
    /// within the time of one message can each restart twice.
    pub fn strategy(mut self, strategy: Strategy) -> Self {
        self.spec.strategy = strategy;
        self
    }

    /// The number of failures before the supervisor fails its parent, which restarts it with all its actors (escalation). The
    /// restart clears failures that were counted within a window, but not those of the whole life.
    ///
    /// A supervisor directly below the root restarts at most five times within ten seconds. If its limit is for the whole life
    /// ([`RestartLimit::in_all`]), it does not restart. Then it ends with all its actors.
    pub fn limit(mut self, limit: RestartLimit) -> Self {
        self.spec.limit = limit;
        self
    }

    /// The wait before a group restarts.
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
    /// The settings of a supervisor below the root.
    pub fn supervisor(&self) -> SupervisorBuilder {
        let mut runtime = self.clone();
        runtime.disown();
        SupervisorBuilder { runtime, parent: SupervisorId::ROOT, spec: SupervisorSpec::default(), on_failure: None }
    }
}
