//! `Lives`: the link between the [host](super::host) of a plain Actix actor and its [proxy](super::proxy), which decides about restarts.

use std::{
    any::Any,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, OnceLock, Weak,
    },
};

use actinic_actors::runtime::{
    actor::{mailbox::ActorPhase, AnyActor},
    engine::Engine,
    shutdown::wait_until,
};
use actix::ArbiterHandle;
use futures::task::AtomicWaker;
use parking_lot::Mutex;

use super::proxy::ActixActorHandle;

/// What the host must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    /// Run the life with this number.
    Life(u32),
    Wait,
    End,
}

/// A crash that the proxy does not have yet.
struct Crash {
    life: u32,
    reason: String,
    has_served: bool,
}

#[derive(Default)]
struct State {
    /// The number of lives of the proxy so far. The first life of the plain actor does not wait for the first of them.
    permits: u32,
    is_permitted: bool,
    must_end: bool,
    has_ended: bool,
    proxy: Option<Weak<dyn AnyActor>>,
    /// Keeps the proxy alive as long as the host runs.
    handle: Option<ActixActorHandle>,
}

pub struct Lives {
    pub(super) type_name: &'static str,
    pub(super) arbiter: ArbiterHandle,
    node: Weak<Engine>,
    state: Mutex<State>,
    /// Locked while the crash is reported.
    crash: Mutex<Option<Crash>>,
    /// Whether the actor refuses new messages, and ends after the accepted ones.
    is_closing: AtomicBool,
    pub(super) host: AtomicWaker,
    /// For a lookup by name: a function that returns the reference to the actor.
    pub(super) reference: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl Lives {
    pub(super) fn new(type_name: &'static str, arbiter: ArbiterHandle, node: Weak<Engine>) -> Arc<Self> {
        let (is_closing, host, reference) = (AtomicBool::new(false), AtomicWaker::new(), OnceLock::new());
        Arc::new(Self {
            type_name,
            arbiter,
            node,
            state: Mutex::default(),
            crash: Mutex::default(),
            is_closing,
            host,
            reference,
        })
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.host.wake();
    }

    /// The proxy exists, so the first life can begin.
    pub(super) fn begin(&self, proxy: &Arc<dyn AnyActor>, handle: ActixActorHandle) {
        let mut state = self.state.lock();
        state.proxy = Some(Arc::downgrade(proxy));
        state.is_permitted |= state.permits == 0;
        if state.has_ended {
            drop(state);
            return proxy.clone().stop();
        }
        state.handle = Some(handle);
        drop(state);
        self.host.wake();
    }

    /// A life of the proxy begins.
    pub(super) fn permit(&self, proxy: Option<&Arc<dyn AnyActor>>) {
        self.change(|state| {
            (state.permits, state.is_permitted, state.proxy) = (state.permits + 1, true, proxy.map(Arc::downgrade))
        });
    }

    /// A life of the proxy has ended.
    pub(super) fn revoke(&self) {
        self.change(|state| state.is_permitted = false);
    }

    /// The proxy is dead.
    pub(super) fn end(&self) {
        self.change(|state| state.must_end = true);
    }

    pub(super) fn close(&self) {
        self.is_closing.store(true, Ordering::SeqCst);
        self.host.wake();
    }

    pub(super) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Acquire)
    }

    pub(super) fn wanted(&self) -> Wanted {
        match &*self.state.lock() {
            State { must_end: true, .. } => Wanted::End,
            State { is_permitted: false, .. } => Wanted::Wait,
            State { permits, .. } => Wanted::Life(permits.saturating_sub(1)),
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// The host has ended. Unless it has crashed, so does the proxy.
    pub(super) fn on_ended(&self, has_crashed: bool) {
        let mut state = self.state.lock();
        let proxy = state.proxy.as_ref().and_then(Weak::upgrade).filter(|_| !state.must_end && !has_crashed);
        state.has_ended = true;
        let handle = state.handle.take();
        drop(state);
        proxy.into_iter().for_each(AnyActor::stop);
        drop(handle);
    }

    /// A life has crashed. A worker thread reports it.
    pub(super) fn on_crash(self: &Arc<Self>, life: u32, reason: String, has_served: bool) {
        *self.crash.lock() = Some(Crash { life, reason, has_served });
        if let Some(node) = self.node.upgrade() {
            let lives = self.clone();
            node.call_back("the crash of an actor", move |_| lives.report_crash());
        }
    }

    /// Ends the life of the proxy that has permitted the crashed one.
    pub(super) fn report_crash(&self) {
        let mut crash = self.crash.lock();
        let proxy = || self.state.lock().proxy.as_ref().and_then(Weak::upgrade);
        let Some((Crash { life, reason, has_served }, proxy)) = crash.take().and_then(|crash| Some((crash, proxy()?)))
        else {
            return;
        };
        // The constructor may not have returned yet.
        let is_current = || self.wanted() == Wanted::Life(life);
        wait_until(None, || !is_current() || !matches!(proxy.phase(), ActorPhase::Pending | ActorPhase::Creating));
        if is_current() {
            if has_served {
                proxy.on_served();
            }
            proxy.crash(reason);
        }
    }
}
