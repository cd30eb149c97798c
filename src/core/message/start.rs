//! The functions of `actinic-supervise` under a runtime: they start a plain Actix actor on an arbiter of the program.

use std::sync::{Arc, Weak};

use actinic_actors::{
    panics,
    runtime::{context, engine::Engine},
    supervision::RestartPolicy,
    type_names::type_name,
};
use actinic_supervise::host::{new_service, Mailbox, Plan, Rules};
use actix::prelude::*;

use super::{
    caller_thread, faults,
    host::Hosting,
    keeper::{End, Home, KeptHost},
    spawn::{register, SpawnOptions},
};
use crate::{
    error::{Error, Result},
    runtime::{accepted_work::accept_work, simulator},
};

/// The value of `max_restarts` that means no limit.
const UNLIMITED_RESTARTS: i64 = -1;

/// Starts an Actix actor that ends in order after a panic. It takes the place of `actor.start()`.
///
/// After a panic, `stopping` and `stopped` run, and each waiting `send` fails: see [`actinic_supervise::start`].
///
/// Under a runtime, the state API lists the actor, a [drain](crate::Runtime::drain) lets it handle its messages and run its hooks, and it
/// ends with the runtime. Without a runtime, this function is the same as `actinic_supervise::start`. Likewise for [`create`],
/// [`restartable`] and [`supervise`].
///
/// ```
/// use actix::prelude::*;
///
/// struct Session;
///
/// impl Actor for Session {
///     type Context = Context<Self>;
/// }
///
/// #[actix::main]
/// async fn main() -> actinic::Result<()> {
///     let rt = actinic::Runtime::init()?;
///     let session = actinic::start(Session);
///     assert!(rt.drain_async(std::time::Duration::from_secs(30)).await);
///     assert!(!session.connected());
///     Ok(())
/// }
/// ```
///
/// During a drain, only actors and requests can start a further actor. If other code tries, the new actor is dropped without running a
/// hook, and its address is closed. So a loop that accepts connections needs no change. [`supervise`] is never refused.
///
/// # Panics
/// Outside of an Actix system or a `LocalSet`, as `Actor::start`.
pub fn start<A: Actor<Context = Context<A>>>(actor: A) -> Addr<A> {
    create(|_ctx| actor)
}

/// As [`start`], for an actor that needs its context when it is created. It takes the place of `Actor::create`.
///
/// [`actinic_supervise::create`] has an example.
///
/// # Panics
/// As [`start`], and if the closure panics.
pub fn create<A: Actor<Context = Context<A>>>(factory: impl FnOnce(&mut Context<A>) -> A) -> Addr<A> {
    or_closed(SpawnOptions::new().never_restarting().start_here(|mailbox| plan_single(mailbox, factory)))
}

/// Starts an Actix actor that restarts after a panic, with a new state from `factory`. The address and the waiting messages remain.
///
/// The [module](crate::message) has an example, [`actinic_supervise::restartable`] has the rules, and [`start`] says what a runtime adds.
///
/// # Panics
/// As [`start`].
pub fn restartable<A: Actor<Context = Context<A>>>(factory: impl FnMut(&mut Context<A>) -> A + 'static) -> Addr<A> {
    or_closed(SpawnOptions::new().start_here(|mailbox| Plan::restartable(mailbox, factory)))
}

/// Starts an Actix actor that restarts after a panic and after `ctx.stop()`. It takes the place of `actix::Supervisor::start`.
///
/// [`actinic_supervise::supervise`] has an example and the rules, and [`start`] says what a runtime adds.
///
/// As in Actix, `ctx.stop()` and the end of a stream restart the actor with the same state. If the actor must end in these cases, use
/// [`restartable`] or [`start`].
///
/// # Errors
/// Outside of an Actix system or a `LocalSet`.
pub fn supervise<A>(factory: impl FnMut(&mut Context<A>) -> A + 'static) -> Result<Addr<A>>
where
    A: Actor<Context = Context<A>> + Supervised,
{
    SpawnOptions::new().supervise(factory)
}

/// The same as [`SpawnOptions::supervise`].
///
/// # Errors
/// As that method.
pub fn supervise_with<A>(options: SpawnOptions, factory: impl FnMut(&mut Context<A>) -> A + 'static) -> Result<Addr<A>>
where
    A: Actor<Context = Context<A>> + Supervised,
{
    options.supervise(factory)
}

/// Starts a `SystemService` that restarts after a panic. Call it in `SystemService::start_service`.
///
/// [`actinic_supervise::system_service`] has an example, and [`start`] says what a runtime adds.
pub fn system_service<A: SystemService>(arbiter: &ArbiterHandle) -> Addr<A> {
    or_closed(SpawnOptions::new().in_arbiter(arbiter).supervise(new_service))
}

/// The plan for an actor with one life. Normally Actix hides such an actor's messages from the host. To inject faults, the host takes the
/// messages from an inbox.
fn plan_single<A>(mailbox: Mailbox<A>, factory: impl FnOnce(&mut Context<A>) -> A) -> Plan<A>
where
    A: Actor<Context = Context<A>>,
{
    if faults::has_rule_for(type_name::<A>()) {
        Plan::single_with_inbox(mailbox, factory)
    } else {
        Plan::single(mailbox, factory)
    }
}

/// The address of the started actor, or a closed address. Without options, a start fails only if the runtime is drained or ends.
fn or_closed<A: Actor>(started: Result<Addr<A>>) -> Addr<A> {
    started.unwrap_or_else(|_| Mailbox::new(None).address())
}

/// The result of giving an actor its proxy.
enum Registered<A: Actor> {
    New(End),
    /// With `get_if_exists`, another actor has the name.
    Found(Addr<A>),
}

/// These methods start an actor on an arbiter of the program. [`Runtime::get_actor_ref`](crate::Runtime::get_actor_ref) finds it by name.
impl SpawnOptions {
    /// [`start`] with these options.
    ///
    /// # Errors
    /// Outside of an Actix system or a `LocalSet`, if the name is taken, if an option is invalid, or if a drain refuses the actor. A
    /// name needs a runtime.
    pub fn start<A: Actor<Context = Context<A>>>(&self, actor: A) -> Result<Addr<A>> {
        self.create(|_ctx| actor)
    }

    /// [`create`] with these options.
    ///
    /// # Errors
    /// As [`SpawnOptions::start`].
    pub fn create<A: Actor<Context = Context<A>>>(
        &self,
        factory: impl FnOnce(&mut Context<A>) -> A,
    ) -> Result<Addr<A>> {
        self.check_thread()?;
        self.never_restarting().start_here(|mailbox| plan_single(mailbox, factory))
    }

    /// [`restartable`] with these options.
    ///
    /// # Errors
    /// As [`SpawnOptions::start`].
    pub fn restartable<A>(&self, factory: impl FnMut(&mut Context<A>) -> A + 'static) -> Result<Addr<A>>
    where
        A: Actor<Context = Context<A>>,
    {
        self.check_thread()?;
        self.start_here(|mailbox| Plan::restartable(mailbox, factory))
    }

    /// [`supervise`] with these options.
    ///
    /// If `restart_policy` is set to `Never` or `OnFailure`, the actor ends at `ctx.stop()`. If `backoff` is set, it applies to each
    /// restart after `ctx.stop()`. `max_restarts` limits the panics, and also the starts in a row that end in `ctx.stop()`.
    ///
    /// # Errors
    /// As [`SpawnOptions::start`].
    pub fn supervise<A>(&self, factory: impl FnMut(&mut Context<A>) -> A + 'static) -> Result<Addr<A>>
    where
        A: Actor<Context = Context<A>> + Supervised,
    {
        self.check_thread()?;
        let (options, rules) = self.for_supervise();
        options.start_here(|mailbox| Plan::supervised(mailbox, factory, rules))
    }

    /// Runs the actor on another arbiter of the program, as `Actor::start_in_arbiter` does.
    pub fn in_arbiter(self, arbiter: &ArbiterHandle) -> InArbiter {
        InArbiter { options: self, arbiter: arbiter.clone() }
    }

    /// Fails unless the actor can run on the current thread.
    fn check_thread(&self) -> Result<()> {
        // Tokio has no other way to check for a `LocalSet`.
        let has_local_set = || panics::catch(|| tokio::task::spawn_local(async {})).is_ok();
        let can_spawn_here = || Arbiter::try_current().is_some() || has_local_set();
        if !self.own_thread && can_spawn_here() {
            return Ok(());
        }
        let advice = "this actor runs on the arbiter of its caller; start it within `#[actix::main]` or a `LocalSet`, \
                      or use `in_arbiter`";
        Err(Error::Unsupported(advice.to_owned()))
    }

    fn never_restarting(&self) -> Self {
        self.clone().restart_policy(RestartPolicy::Never)
    }

    /// The options and the host's rules for `supervise`. The host itself restarts the actor after `ctx.stop()`, so the proxy needs a
    /// restart policy only for panics.
    fn for_supervise(&self) -> (Self, Rules) {
        let restarts = &self.creation.options.restarts;
        let limit = actinic_supervise::RestartLimit { max_restarts: restarts.max, window: restarts.window };
        let rules = Rules::like_supervisor(self.given.policy, self.given.backoff, limit);
        let mut options = Self { is_for_supervise: true, ..self.clone() };
        if self.given.policy == Some(RestartPolicy::Always) {
            options = options.restart_policy(RestartPolicy::OnFailure);
        }
        (options, rules)
    }

    /// The runtime of this thread. `None` if there is no runtime, and no option needs one.
    fn engine(&self) -> Result<Option<Arc<Engine>>> {
        let options = &self.creation.options;
        match context::with_thread(|thread| thread.engine().clone()) {
            Ok(engine) => Ok(Some(engine)),
            Err(_) if options.name.is_none() && options.supervisor.is_none() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn without_runtime(&self) -> actinic_supervise::SpawnOptions {
        let restarts = self.creation.options.restarts;
        let options = actinic_supervise::SpawnOptions::new()
            .max_restarts(restarts.max.map_or(UNLIMITED_RESTARTS, i64::from))
            .restart_policy(restarts.policy)
            .backoff(restarts.backoff);
        match restarts.window {
            Some(window) => options.restart_window(window),
            None => options,
        }
    }

    fn create_proxy<A: Actor<Context = Context<A>>>(
        &self,
        engine: &Arc<Engine>,
        address: &Addr<A>,
        hosting: Arc<Hosting<A>>,
    ) -> Result<Registered<A>> {
        let end = End::of(&hosting);
        let stops_with_type = !self.is_for_supervise && self.creation.options.supervisor.is_none();
        hosting.lives.set_in_program(stops_with_type);
        // With this guard, a drain either waits until the actor has its proxy, or refuses the actor.
        let _work = if self.is_for_supervise {
            None
        } else {
            let work = accept_work(engine)?;
            Some(work)
        };
        let reference = register(engine.clone(), self, address.clone(), hosting)?;
        match reference.address() {
            Some(found) if found == address => Ok(Registered::New(end)),
            Some(found) => Ok(Registered::Found(found.clone())),
            None => Err(Error::Unsupported(
                "the actor with this name is from `spawn_remote_actor`, and has no `Addr`".to_owned(),
            )),
        }
    }

    fn start_here<A>(&self, make_plan: impl FnOnce(Mailbox<A>) -> Plan<A>) -> Result<Addr<A>>
    where
        A: Actor<Context = Context<A>>,
    {
        let mailbox = Mailbox::new(self.mailbox);
        let engine = self.engine()?;
        let Some(engine) = engine else { return Ok(self.without_runtime().spawn_here(make_plan(mailbox))) };
        let hosting = Hosting::new(Arc::downgrade(&engine), &mailbox, Weak::new());
        let plan = make_plan(mailbox);
        let address = plan.address();
        let outcome = match self.create_proxy(&engine, &address, hosting) {
            Ok(Registered::New(end)) => {
                caller_thread::spawn(KeptHost::new(plan, Home::Program(engine), end));
                return Ok(address);
            }
            Ok(Registered::Found(found)) => Ok(found),
            Err(error) => Err(error),
        };
        plan.discard();
        outcome
    }
}

/// Starts an actor on another arbiter of the program. [`SpawnOptions::in_arbiter`] returns it.
///
/// The closures run on that arbiter, so the actor itself need not be `Send`.
#[derive(Clone, Debug)]
#[must_use = "options start no actor by themselves"]
pub struct InArbiter {
    options: SpawnOptions,
    arbiter: ArbiterHandle,
}

impl InArbiter {
    /// Takes the place of `Actor::start_in_arbiter`; see [`create`].
    ///
    /// # Errors
    /// If the name is taken, or an option is invalid. A name needs a runtime.
    pub fn create<A>(&self, factory: impl FnOnce(&mut Context<A>) -> A + Send + 'static) -> Result<Addr<A>>
    where
        A: Actor<Context = Context<A>>,
    {
        self.start(&self.options.never_restarting(), |mailbox| plan_single(mailbox, factory))
    }

    /// See [`restartable`].
    ///
    /// # Errors
    /// As [`InArbiter::create`].
    pub fn restartable<A>(&self, factory: impl FnMut(&mut Context<A>) -> A + Send + 'static) -> Result<Addr<A>>
    where
        A: Actor<Context = Context<A>>,
    {
        self.start(&self.options, |mailbox| Plan::restartable(mailbox, factory))
    }

    /// Takes the place of `Supervisor::start_in_arbiter`; see [`SpawnOptions::supervise`].
    ///
    /// # Errors
    /// As [`InArbiter::create`].
    pub fn supervise<A>(&self, factory: impl FnMut(&mut Context<A>) -> A + Send + 'static) -> Result<Addr<A>>
    where
        A: Actor<Context = Context<A>> + Supervised,
    {
        let (options, rules) = self.options.for_supervise();
        self.start(&options, move |mailbox| Plan::supervised(mailbox, factory, rules))
    }

    fn start<A: Actor<Context = Context<A>>>(
        &self,
        options: &SpawnOptions,
        make_plan: impl FnOnce(Mailbox<A>) -> Plan<A> + Send + 'static,
    ) -> Result<Addr<A>> {
        simulator::on_escape("an actor of `in_arbiter` or `system_service`");
        let mailbox = Mailbox::new(options.mailbox);
        let address = mailbox.address();
        let engine = options.engine()?;
        let Some(engine) = engine else {
            let options = options.without_runtime();
            self.arbiter.spawn_fn(move || {
                options.spawn_here(make_plan(mailbox));
            });
            return Ok(address);
        };
        let hosting = Hosting::new(Arc::downgrade(&engine), &mailbox, Weak::new());
        let registered = options.create_proxy(&engine, &address, hosting)?;
        match registered {
            Registered::New(end) => {
                let home = Home::Program(engine);
                self.arbiter.spawn_fn(move || caller_thread::spawn(KeptHost::new(make_plan(mailbox), home, end)));
                Ok(address)
            }
            Registered::Found(found) => Ok(found),
        }
    }
}
