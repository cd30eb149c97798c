//! `Plan`: an actor before it has a host, with the rules of the function that starts it.

use std::{rc::Rc, sync::Arc, time::Duration};

use actinic_actors_supervision::{Backoff, RestartLimit, RestartPolicy};
use actix::{
    dev::{
        channel::{channel, AddressReceiver},
        AsyncContextParts, ContextParts,
    },
    Actor, Addr, Context, Supervised, SystemService,
};

use super::{
    context::{self, Running},
    inbox::Inbox,
    repeated::{Factory, Repeated, SupervisedHooks},
    single::{BlankParts, Single},
    Body, Host, Keeper, Record,
};

/// The default capacity of a mailbox in Actix.
const CAPACITY_DEFAULT: usize = 16;

/// How long the messages to an actor started with `supervise` wait while each start fails.
const SUPERVISE_PATIENCE: Duration = Duration::from_secs(10);

/// What happens after `ctx.stop()` in an actor that still has an address.
#[derive(Clone, Copy, Debug)]
pub enum AfterStop {
    End,
    /// The actor starts again with the same state.
    Resume {
        /// The program's back-off. Without one, only an actor that has taken no message since its last stop waits.
        backoff: Option<Backoff>,
        /// The limit for starts in a row that stop before the actor reads its mailbox.
        limit: RestartLimit,
    },
}

/// The differences between the functions that start an actor.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub after_stop: AfterStop,
    /// Whether `stopping` and `stopped` run on a crashed state, as in Actix. A panic then does not undo a stop.
    pub runs_hooks_after_panic: bool,
    /// Whether a crashed actor restarts although it has no address, since its timers and streams are its work.
    pub restarts_without_address: bool,
    /// How long messages wait while each start fails. `None` for no limit.
    pub patience: Option<Duration>,
    /// Whether a proxy passes the messages on one at a time. If so, pending notifications run before each message, and a closed actor
    /// needs no further life.
    pub is_relayed: bool,
}

impl Rules {
    /// The rules of an actor that is started with `Actor::start`.
    pub const LIKE_START: Self = Self {
        after_stop: AfterStop::End,
        runs_hooks_after_panic: true,
        restarts_without_address: true,
        patience: Some(Duration::ZERO),
        is_relayed: false,
    };

    /// The rules of `actix::Supervisor::start`, except where the program has set an option.
    #[must_use]
    pub fn like_supervisor(policy: Option<RestartPolicy>, backoff: Option<Backoff>, limit: RestartLimit) -> Self {
        let after_stop = match policy {
            None | Some(RestartPolicy::Always) => AfterStop::Resume { backoff, limit },
            Some(RestartPolicy::Never | RestartPolicy::OnFailure) => AfterStop::End,
        };
        Self { after_stop, restarts_without_address: false, patience: Some(SUPERVISE_PATIENCE), ..Self::LIKE_START }
    }
}

/// The factory that Actix has for a `SystemService`.
pub fn new_service<A: SystemService>(ctx: &mut Context<A>) -> A {
    let mut service = A::default();
    service.service_started(ctx);
    service
}

/// The receiving end of an actor's addresses. Unlike a [`Plan`], a mailbox can move to another thread.
pub struct Mailbox<A: Actor>(AddressReceiver<A>);

impl<A: Actor> Mailbox<A> {
    /// A mailbox without an address.
    #[must_use]
    pub fn new(capacity: Option<usize>) -> Self {
        let (_, receiver) = channel(capacity.unwrap_or(CAPACITY_DEFAULT));
        Self(receiver)
    }

    #[must_use]
    pub fn address(&self) -> Addr<A> {
        Addr::new(self.0.sender())
    }

    /// A function that tells whether the mailbox has an address.
    pub fn address_check(&self) -> impl Fn() -> bool + Send + Sync + 'static + use<A> {
        let senders = self.0.sender_producer();
        move || senders.connected()
    }
}

enum Origin<A: Actor<Context = Context<A>>> {
    Value(Box<Running<A>>, BlankParts<A>),
    Factory(AddressReceiver<A>, Factory<A>, Option<SupervisedHooks<A>>),
}

/// An actor that has not started.
pub struct Plan<A: Actor<Context = Context<A>>> {
    origin: Origin<A>,
    rules: Rules,
}

impl<A: Actor<Context = Context<A>>> Plan<A> {
    /// An actor with one life. `create` runs at once, and its panic reaches the caller.
    pub fn single(mailbox: Mailbox<A>, create: impl FnOnce(&mut Context<A>) -> A) -> Self {
        let senders = mailbox.0.sender_producer();
        let blank = Box::new(move || ContextParts::new(senders));
        let mut context = Context::with_receiver(mailbox.0);
        let state = create(&mut context);
        Self { origin: Origin::Value(Box::new(context.into_future(state)), blank), rules: Rules::LIKE_START }
    }

    /// As [`Plan::single`], but each message goes through [`Keeper::run_handler`]. The keeper must not permit a second life.
    pub fn single_with_inbox(mailbox: Mailbox<A>, create: impl FnOnce(&mut Context<A>) -> A) -> Self {
        let mut context = Context::new();
        *context.parts() = ContextParts::new(mailbox.0.sender_producer());
        let state = create(&mut context);
        let mut only_life = Some((state, context));
        Self::restartable(mailbox, move |ctx| {
            let (state, context) = only_life.take().expect("an actor without a factory has one life");
            *ctx = context;
            state
        })
    }

    /// An actor that gets each state from `factory`, and ends at `ctx.stop()`.
    pub fn restartable(mailbox: Mailbox<A>, factory: impl FnMut(&mut Context<A>) -> A + 'static) -> Self {
        Self { origin: Origin::Factory(mailbox.0, Box::new(factory), None), rules: Rules::LIKE_START }
    }

    /// As [`Plan::restartable`], with the hook `restarting` and any rules.
    pub fn supervised(mailbox: Mailbox<A>, factory: impl FnMut(&mut Context<A>) -> A + 'static, rules: Rules) -> Self
    where
        A: Supervised,
    {
        let hooks = SupervisedHooks { restarting: A::restarting, restart_context: Running::restart };
        Self { origin: Origin::Factory(mailbox.0, Box::new(factory), Some(hooks)), rules }
    }

    #[must_use]
    pub fn address(&self) -> Addr<A> {
        match &self.origin {
            Origin::Value(running, _) => running.address(),
            Origin::Factory(receiver, ..) => Addr::new(receiver.sender()),
        }
    }

    #[must_use]
    pub fn has_factory(&self) -> bool {
        matches!(self.origin, Origin::Factory(..))
    }

    /// Drops an actor that will not be started, without running a hook.
    pub fn discard(self) {
        if let Origin::Value(running, _) = self.origin {
            context::discard(*running);
        }
    }

    /// Creates the host. The caller must be on the thread of the actor.
    pub fn into_host(self, record: Arc<Record>, keeper: Rc<dyn Keeper>) -> Host {
        let body: Box<dyn Body> = match self.origin {
            Origin::Value(running, blank) => Box::new(Single::new(running, blank, record.clone(), keeper.clone())),
            Origin::Factory(receiver, factory, hooks) => {
                let inbox = Inbox::new(receiver, record.clone(), keeper.clone());
                Box::new(Repeated::new(inbox, factory, hooks, self.rules.is_relayed))
            }
        };
        Host::new(body, record, self.rules, keeper)
    }
}
