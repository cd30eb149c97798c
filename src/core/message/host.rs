//! Starts the host of a plain Actix actor under a runtime. The host is the future that runs the actor; `actinic-supervise` defines it.
//!
//! The next life begins when the [proxy](super::proxy) has restarted. The [keeper](super::keeper) tells the host of restarts and drains.

use std::{
    marker::PhantomData,
    sync::{Arc, Weak},
};

use actinic_actors::{
    error::TaskErrorKind,
    runtime::{context, engine::Engine},
    type_names::type_name,
};
use actinic_supervise::host::{AfterStop, Mailbox, Plan, Record, Rules};
use actix::prelude::*;

use super::{
    keeper::{End, Home, KeptHost},
    lives::Lives,
};
use crate::{
    error::Result,
    runtime::{running, simulator},
};

/// The state that the host shares with references and messages.
pub(super) struct Hosting<A> {
    actor: PhantomData<fn() -> A>,
    /// Counts the waiting messages from an `ActorRef`: each holds a clone. Actix does not report the length of a mailbox.
    pub(super) waiting: Arc<()>,
    pub(super) lives: Arc<Lives>,
    /// The actor's own thread, while the actor or one of its response futures needs it.
    thread: Weak<OwnThread>,
}

impl<A: Actor> Hosting<A> {
    pub(super) fn new(engine: Weak<Engine>, mailbox: &Mailbox<A>, thread: Weak<OwnThread>) -> Arc<Self> {
        let waiting = Arc::new(());
        let record = Record::new(type_name::<A>());
        let lives = Lives::new(record, engine, Arc::downgrade(&waiting), mailbox.address_check());
        Arc::new(Self { actor: PhantomData, waiting, lives, thread })
    }
}

impl<A> Hosting<A> {
    /// The number of restarts, which is also the number of the current life.
    pub(super) fn restarts(&self) -> u32 {
        self.lives.record.life()
    }

    /// Keeps the actor's own thread alive, if it has one.
    pub(super) fn keep_thread(&self) -> Option<Arc<OwnThread>> {
        self.thread.upgrade()
    }
}

/// A thread that ends with its actor.
pub(super) struct OwnThread(ArbiterHandle);

impl Drop for OwnThread {
    fn drop(&mut self) {
        // Passes the submitted tasks of this thread to other threads.
        context::detach();
        self.0.stop();
    }
}

/// An arbiter of the runtime for an actor, and the options of its host.
pub(super) struct Place {
    pub(super) engine: Weak<Engine>,
    pub(super) arbiter: ArbiterHandle,
    /// Whether the arbiter belongs to this actor alone.
    pub(super) own: bool,
    pub(super) mailbox: Option<usize>,
    /// Whether the actor is from `spawn_remote_actor`. Its proxy passes the messages on, and closes the host only when the proxy ends.
    pub(super) is_from_value: bool,
}

impl Place {
    pub(super) fn new(engine: &Arc<Engine>, own_thread: bool, mailbox: Option<usize>) -> Result<Self> {
        simulator::on_escape("an actor of `spawn_actor` or `spawn_remote_actor`");
        let running =
            running(engine).ok_or_else(|| TaskErrorKind::NoRuntime { hint: "it was shut down".to_owned() })?;
        let arbiter = running.message_arbiter(own_thread)?;
        Ok(Self { engine: Arc::downgrade(engine), arbiter, own: own_thread, mailbox, is_from_value: false })
    }
}

/// Starts the host of an actor on an arbiter of the runtime. The first life of the actor waits until `Lives` permits it.
pub(super) fn start<A>(place: Place, factory: Box<dyn Fn() -> A + Send + Sync>) -> (Addr<A>, Arc<Hosting<A>>)
where
    A: Actor<Context = Context<A>> + Supervised,
{
    let thread = if place.own { Some(Arc::new(OwnThread(place.arbiter.clone()))) } else { None };
    let mailbox = Mailbox::new(place.mailbox);
    let address = mailbox.address();
    let weak_thread = thread.as_ref().map_or_else(Weak::new, Arc::downgrade);
    let hosting = Hosting::new(place.engine, &mailbox, weak_thread);
    let end = End::of(&hosting);
    // As for a class actor, no hook runs on a crashed state. An `ActorRef` withdraws its own sends after a failed start.
    let rules = Rules {
        after_stop: AfterStop::End,
        runs_hooks_after_panic: false,
        restarts_without_address: false,
        patience: None,
        is_relayed: place.is_from_value,
    };
    let home = Home::Runtime { thread, is_from_value: place.is_from_value };
    place.arbiter.spawn_fn(move || {
        let plan = Plan::supervised(mailbox, move |_| factory(), rules);
        actix::spawn(KeptHost::new(plan, home, end));
    });
    (address, hosting)
}
