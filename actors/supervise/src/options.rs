//! `SpawnOptions`: how an actor restarts, and where it runs.

use std::{
    any::type_name,
    rc::Rc,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use actinic_actors_supervision::{ActorSpec, Backoff, MemberId, RestartLimit, RestartPolicy};
use actix::{Actor, Addr, ArbiterHandle, Context, Supervised};

use crate::{
    alone::Alone,
    host::{Keeper, Mailbox, Plan, Record, Rules},
    Supervisor,
};

/// Sets how often and how soon an actor restarts, and where it runs. By default an actor restarts after each panic, without a limit.
///
/// ```
/// use std::time::Duration;
///
/// use actinic_supervise::{Backoff, SpawnOptions};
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
/// // The actor from the front page of this crate: `AddShare(0)` panics.
/// let sum = SpawnOptions::new()
///     .max_restarts(1)
///     .restart_window(Duration::from_secs(60))
///     .backoff(Backoff { first: Duration::from_millis(10), ..Backoff::default() })
///     .restartable(|_ctx| Sum(0));
///
/// assert!(sum.send(AddShare(0)).await.is_err());
/// assert_eq!(sum.send(AddShare(4)).await, Ok(25)); // it has restarted
/// assert!(sum.send(AddShare(0)).await.is_err());
/// assert!(sum.send(AddShare(4)).await.is_err()); // the second panic within a minute has ended it
/// # });
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "options start no actor by themselves"]
pub struct SpawnOptions {
    max_restarts: Option<u32>,
    window: Option<Duration>,
    policy: Option<RestartPolicy>,
    backoff: Option<Backoff>,
    mailbox: Option<usize>,
    supervisor: Option<Supervisor>,
}

impl SpawnOptions {
    /// The default options.
    pub fn new() -> Self {
        Self::default()
    }

    /// The maximum number of restarts after a panic; -1 means no limit. A panic beyond the limit ends the actor, and each `send` fails.
    ///
    /// For [`supervise`](Self::supervise), the same limit applies to starts in a row that end in `ctx.stop()`.
    pub fn max_restarts(mut self, times: impl Into<i64>) -> Self {
        self.max_restarts = ActorSpec::of_max_restarts(times.into()).limit.max_restarts;
        self
    }

    /// Counts only the restarts within this time towards [`max_restarts`](Self::max_restarts).
    pub fn restart_window(mut self, window: Duration) -> Self {
        self.window = Some(window);
        self
    }

    /// The kinds of end after which the actor restarts.
    ///
    /// With `Never`, a panic ends the actor. With `Never` or `OnFailure`, an actor of [`supervise`](Self::supervise) also ends at
    /// `ctx.stop()`; the default for such an actor is `Always`. The other functions never restart an actor that has stopped.
    pub fn restart_policy(mut self, policy: RestartPolicy) -> Self {
        self.policy = Some(policy);
        self
    }

    /// The wait before a restart. By default it doubles from 1 ms to 30 s while the actor panics or stops before its first message.
    ///
    /// If this is set, [`supervise`](Self::supervise) waits after each `ctx.stop()`, also if the actor has taken a message.
    pub fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = Some(backoff);
        self
    }

    /// The capacity of the mailbox for `try_send` and `send`, at least 1. The default is 16, as in Actix.
    pub fn mailbox(mut self, messages: usize) -> Self {
        self.mailbox = Some(messages.max(1));
        self
    }

    /// Adds the actor to the group of a supervisor.
    ///
    /// An actor of `start` or `create` cannot restart. It ends when its group restarts, and its own panic restarts no other actor.
    pub fn supervisor(mut self, supervisor: &Supervisor) -> Self {
        self.supervisor = Some(supervisor.clone());
        self
    }

    /// Runs the actor on another arbiter, as `Actor::start_in_arbiter` does.
    pub fn in_arbiter(self, arbiter: &ArbiterHandle) -> InArbiter {
        InArbiter { options: self, arbiter: arbiter.clone() }
    }

    /// [`start`](crate::start) with these options.
    pub fn start<A: Actor<Context = Context<A>>>(&self, actor: A) -> Addr<A> {
        self.create(|_ctx| actor)
    }

    /// [`create`](crate::create) with these options.
    pub fn create<A: Actor<Context = Context<A>>>(&self, create: impl FnOnce(&mut Context<A>) -> A) -> Addr<A> {
        self.spawn_here(Plan::single(Mailbox::new(self.mailbox), create))
    }

    /// [`restartable`](crate::restartable) with these options.
    pub fn restartable<A>(&self, factory: impl FnMut(&mut Context<A>) -> A + 'static) -> Addr<A>
    where
        A: Actor<Context = Context<A>>,
    {
        self.spawn_here(Plan::restartable(Mailbox::new(self.mailbox), factory))
    }

    /// [`supervise`](crate::supervise) with these options.
    pub fn supervise<A>(&self, factory: impl FnMut(&mut Context<A>) -> A + 'static) -> Addr<A>
    where
        A: Actor<Context = Context<A>> + Supervised,
    {
        let rules = self.rules_of_supervise();
        self.spawn_here(Plan::supervised(Mailbox::new(self.mailbox), factory, rules))
    }

    /// Starts the actor of `plan` on the current arbiter. The crate `actinic` calls this with its own plans.
    #[doc(hidden)]
    pub fn spawn_here<A: Actor<Context = Context<A>>>(&self, plan: Plan<A>) -> Addr<A> {
        let address = plan.address();
        let keeper = self.keeper(plan.has_factory());
        spawn(plan, keeper);
        address
    }

    fn limit(&self) -> RestartLimit {
        RestartLimit { max_restarts: self.max_restarts, window: self.window }
    }

    fn rules_of_supervise(&self) -> Rules {
        Rules::like_supervisor(self.policy, self.backoff, self.limit())
    }

    fn keeper(&self, has_factory: bool) -> Box<dyn Keeper + Send> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let number = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let id = MemberId(number.into());
        let can_restart = has_factory && self.policy != Some(RestartPolicy::Never);
        let spec = ActorSpec {
            policy: if can_restart { RestartPolicy::OnFailure } else { RestartPolicy::Never },
            limit: self.limit(),
            backoff: self.backoff.unwrap_or_default(),
            ..ActorSpec::default()
        };
        match &self.supervisor {
            Some(supervisor) => Box::new(supervisor.add(id, spec)),
            None => Box::new(Alone::new(spec, id.0)),
        }
    }
}

fn spawn<A: Actor<Context = Context<A>>>(plan: Plan<A>, keeper: Box<dyn Keeper>) {
    let mut host = plan.into_host(Record::new(type_name::<A>()), Rc::from(keeper));
    host.prepare();
    actix::spawn(host);
}

/// Starts an actor on another arbiter. [`SpawnOptions::in_arbiter`] returns it.
///
/// The closures run on that arbiter, so the actor itself need not be `Send`.
///
/// ```
/// # use actix::prelude::*;
/// # struct Indexer;
/// # impl Actor for Indexer { type Context = Context<Self>; }
/// # System::new().block_on(async {
/// let arbiter = Arbiter::new();
/// let indexer = actinic_supervise::SpawnOptions::new().in_arbiter(&arbiter.handle()).restartable(|_ctx| Indexer);
/// assert!(indexer.connected());
/// # });
/// ```
#[derive(Clone, Debug)]
#[must_use = "options start no actor by themselves"]
pub struct InArbiter {
    options: SpawnOptions,
    arbiter: ArbiterHandle,
}

impl InArbiter {
    /// Takes the place of `Actor::start_in_arbiter`; see [`create`](crate::create).
    pub fn create<A>(&self, create: impl FnOnce(&mut Context<A>) -> A + Send + 'static) -> Addr<A>
    where
        A: Actor<Context = Context<A>>,
    {
        let has_factory = false;
        self.spawn(has_factory, |mailbox| Plan::single(mailbox, create))
    }

    /// Starts an actor that restarts after a panic; see [`restartable`](crate::restartable).
    pub fn restartable<A>(&self, factory: impl FnMut(&mut Context<A>) -> A + Send + 'static) -> Addr<A>
    where
        A: Actor<Context = Context<A>>,
    {
        let has_factory = true;
        self.spawn(has_factory, |mailbox| Plan::restartable(mailbox, factory))
    }

    /// Takes the place of `Supervisor::start_in_arbiter`; see [`supervise`](crate::supervise).
    pub fn supervise<A>(&self, factory: impl FnMut(&mut Context<A>) -> A + Send + 'static) -> Addr<A>
    where
        A: Actor<Context = Context<A>> + Supervised,
    {
        let rules = self.options.rules_of_supervise();
        let has_factory = true;
        self.spawn(has_factory, move |mailbox| Plan::supervised(mailbox, factory, rules))
    }

    fn spawn<A>(&self, has_factory: bool, make_plan: impl FnOnce(Mailbox<A>) -> Plan<A> + Send + 'static) -> Addr<A>
    where
        A: Actor<Context = Context<A>>,
    {
        let mailbox = Mailbox::new(self.options.mailbox);
        let address = mailbox.address();
        let keeper = self.options.keeper(has_factory);
        self.arbiter.spawn_fn(move || spawn(make_plan(mailbox), keeper));
        address
    }
}
