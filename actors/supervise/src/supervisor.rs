//! `Supervisor`: a group of actors that restart and end together. Supervisors form a tree.

mod member;
mod tree;

use std::{
    fmt,
    future::Future,
    sync::{Arc, OnceLock, Weak},
};

use actinic_actors_supervision::{ActorSpec, Backoff, MemberId, RestartLimit, Strategy, SupervisorId, SupervisorSpec};
use actix::{Actor, Addr};
use tokio::sync::watch;

use self::{
    member::{MemberKeeper, Permit},
    tree::{Alive, Event, Tree},
};

/// Restarts a group of actors by a strategy, as a supervisor of Erlang does.
///
/// ```
/// use actinic_supervise::{SpawnOptions, Strategy, Supervisor};
/// use actix::prelude::*;
/// # struct Sum(u32);
/// # impl Actor for Sum {
/// #     type Context = Context<Self>;
/// # }
/// # #[derive(Message)]
/// # #[rtype(result = "u32")]
/// # struct AddShare(u32);
/// # impl Handler<AddShare> for Sum {
/// #     type Result = u32;
/// #     fn handle(&mut self, AddShare(parts): AddShare, _ctx: &mut Context<Self>) -> u32 {
/// #         self.0 += 100 / parts;
/// #         self.0
/// #     }
/// # }
///
/// # System::new().block_on(async {
/// let supervisor = Supervisor::builder().strategy(Strategy::OneForAll).start();
/// let options = SpawnOptions::new().supervisor(&supervisor);
///
/// // The actor from the front page of this crate: `AddShare(0)` panics.
/// let first = options.restartable(|_ctx| Sum(0));
/// let second = options.restartable(|_ctx| Sum(0));
/// assert_eq!(second.send(AddShare(4)).await, Ok(25));
///
/// assert!(first.send(AddShare(0)).await.is_err());
/// assert_eq!(first.send(AddShare(2)).await, Ok(50));
/// assert_eq!(second.send(AddShare(4)).await, Ok(25)); // this one has a new state, too
///
/// supervisor.stop();
/// supervisor.ended().await;
/// assert!(!second.connected());
/// # });
/// ```
///
/// | strategy | a panic restarts |
/// |---|---|
/// | `OneForOne`, the default | that actor |
/// | `OneForAll` | all actors of the group |
/// | `RestForOne` | that actor, and those that were added after it |
///
/// A supervisor allows five restarts within ten seconds. At the next panic it restarts all its actors, and after five such rounds it
/// ends with them. If bad messages are ordinary, raise its [`limit`](SupervisorBuilder::limit).
///
/// The actors may run on any arbiters, but only actors on the same arbiter stop and start in order. A group restarts once all its actors
/// have stopped.
///
/// The tree itself is an Actix actor on the arbiter that has started the top supervisor. All actors of the tree end with that arbiter.
/// A supervisor stays in its tree until it [is stopped](Self::stop), even after this value is dropped.
#[derive(Clone)]
pub struct Supervisor {
    tree: Addr<Tree>,
    /// The tree sets the id before it handles any message that was sent through this value.
    id: Arc<OnceLock<SupervisorId>>,
    alive: Weak<Alive>,
    /// The sender of this channel is dropped with `alive`.
    end: watch::Receiver<()>,
}

impl Supervisor {
    /// The settings of the top supervisor of a new tree.
    pub fn builder() -> SupervisorBuilder {
        SupervisorBuilder { parent: None, spec: SupervisorSpec::default() }
    }

    /// The settings of a supervisor below this one. A tree has at most 63 levels.
    pub fn child(&self) -> SupervisorBuilder {
        SupervisorBuilder { parent: Some(self.clone()), spec: SupervisorSpec::default() }
    }

    /// Ends all actors and supervisors below this one. Their hooks `stopping` and `stopped` run, and their waiting messages are dropped.
    /// An actor that is added later ends, too.
    pub fn stop(&self) {
        self.tree.do_send(Event::StopSupervisor(self.id.clone()));
    }

    /// Waits until the supervisor has ended with all its actors: after [`stop`](Self::stop), or after too many panics.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        let mut end = self.end.clone();
        async move {
            let _ = end.changed().await;
        }
    }

    pub(crate) fn add(&self, id: MemberId, spec: ActorSpec) -> MemberKeeper {
        let permit = Permit::new();
        let keeper = MemberKeeper::new(id, &permit, self.tree.clone(), self.alive.upgrade());
        self.tree.do_send(Event::AddActor { id, supervisor: self.id.clone(), spec, permit });
        keeper
    }
}

impl fmt::Debug for Supervisor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Supervisor").finish_non_exhaustive()
    }
}

/// The settings of a new [`Supervisor`].
#[derive(Debug)]
#[must_use = "nothing is supervised before start()"]
pub struct SupervisorBuilder {
    parent: Option<Supervisor>,
    spec: SupervisorSpec,
}

impl SupervisorBuilder {
    /// Which actors restart when one panics. The default is `OneForOne`.
    pub fn strategy(mut self, strategy: Strategy) -> Self {
        self.spec.strategy = strategy;
        self
    }

    /// How many restarts of its actors the supervisor allows before it fails. The default is five within ten seconds.
    ///
    /// A parent restarts a failed supervisor with all its actors, and counts that restart towards the parent's own limit. A top supervisor
    /// restarts in this way at most five times within ten seconds, and then [ends](Supervisor::ended). With a limit from
    /// [`RestartLimit::in_all`], a top supervisor ends at its first failure.
    ///
    /// If an actor never starts, its growing back-off keeps it below the limit of a short window. To give up on such an actor, use
    /// `RestartLimit::in_all`.
    pub fn limit(mut self, limit: RestartLimit) -> Self {
        self.spec.limit = limit;
        self
    }

    /// The wait before the supervisor restarts after its own failure. By default it doubles from 1 ms to 30 s, while each failure
    /// follows within ten times the last wait.
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.spec.backoff = backoff;
        self
    }

    /// Starts the supervisor.
    ///
    /// # Panics
    /// For a top supervisor: outside of an Actix system or a `LocalSet`.
    #[must_use]
    pub fn start(self) -> Supervisor {
        let (sender, end) = watch::channel(());
        let above = self.parent.as_ref().and_then(|parent| parent.alive.upgrade());
        let alive = Arc::new(Alive { _end: sender, _parent: above });
        let (tree, parent) = match self.parent {
            Some(parent) => (parent.tree, parent.id),
            None => (Tree::new().start(), Arc::new(OnceLock::from(SupervisorId::ROOT))),
        };
        let supervisor = Supervisor { tree, id: Arc::default(), alive: Arc::downgrade(&alive), end };
        supervisor.tree.do_send(Event::AddSupervisor { id: supervisor.id.clone(), parent, spec: self.spec, alive });
        supervisor
    }
}
