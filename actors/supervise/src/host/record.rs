//! `Record`: how far the present life of an actor has come, and why it has crashed.
//!
//! The host shares the record with response futures, which can end a life from outside of the life's context. Only the thread of the
//! host writes the record.

use std::sync::{
    atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    Arc,
};

use parking_lot::Mutex;

use super::Panic;

/// How far a life has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LifeStage {
    /// In the factory, `restarting`, `started`, or a `ctx.wait` of the start.
    Starting,
    Started,
    /// The life has taken one message, and is not known to have answered it.
    InFirstMessage,
    HasServed,
}

/// The end of a life by a panic.
#[derive(Clone, Debug)]
pub struct Crash {
    pub life: u32,
    pub stage: LifeStage,
    pub panic: Panic,
}

#[derive(Default)]
pub struct Record {
    actor: &'static str,
    life: AtomicU32,
    has_crashed: AtomicBool,
    /// Whether the life has looked for a message since its last start.
    has_started: AtomicBool,
    taken: AtomicU32,
    has_answered: AtomicBool,
    /// The last life that has crashed, and its panic.
    last_crash: Mutex<Option<(u32, Panic)>>,
}

impl Record {
    /// `actor` is the name of the actor's type.
    #[must_use]
    pub fn new(actor: &'static str) -> Arc<Self> {
        Arc::new(Self { actor, ..Self::default() })
    }

    pub fn actor(&self) -> &'static str {
        self.actor
    }

    /// The number of the present life, which is the number of restarts.
    pub fn life(&self) -> u32 {
        self.life.load(Relaxed)
    }

    pub fn has_crashed(&self) -> bool {
        self.has_crashed.load(Relaxed)
    }

    /// The panic of the life with this number. `None` if that life has not panicked, or a later life has crashed.
    pub fn panic_of(&self, life: u32) -> Option<Panic> {
        let (crashed_life, panic) = self.last_crash.lock().clone()?;
        (crashed_life == life).then_some(panic)
    }

    /// The life with this number has answered a message.
    pub fn on_answered(&self, life: u32) {
        if life == self.life() {
            self.has_answered.store(true, Relaxed);
        }
    }

    /// Records the crash of the life with this number. Returns `None` if that life has already ended.
    ///
    /// The caller passes the result to the keeper, and wakes the host.
    #[must_use]
    pub fn crash(&self, life: u32, panic: Panic) -> Option<Crash> {
        if life != self.life() {
            return None;
        }
        let had_crashed = self.has_crashed.swap(true, Relaxed);
        if had_crashed {
            return None;
        }
        let taken = self.taken();
        let stage = if !self.has_started() {
            LifeStage::Starting
        } else if taken == 0 {
            LifeStage::Started
        } else if taken == 1 && !self.has_answered.load(Relaxed) {
            LifeStage::InFirstMessage
        } else {
            // With a backlog, a handler can panic before any response future of the earlier handlers is polled.
            LifeStage::HasServed
        };
        *self.last_crash.lock() = Some((life, panic.clone()));
        Some(Crash { life, stage, panic })
    }

    pub(super) fn begin(&self, life: u32) {
        self.life.store(life, Relaxed);
        self.has_crashed.store(false, Relaxed);
        self.has_started.store(false, Relaxed);
        self.taken.store(0, Relaxed);
        self.has_answered.store(false, Relaxed);
    }

    pub(super) fn on_started(&self) {
        self.has_started.store(true, Relaxed);
    }

    /// The life starts again after a stop. Returns whether its last start was complete.
    pub(super) fn on_resumed(&self) -> bool {
        self.has_started.swap(false, Relaxed)
    }

    pub(super) fn has_started(&self) -> bool {
        self.has_started.load(Relaxed)
    }

    pub(super) fn on_message(&self) {
        self.taken.store(self.taken().saturating_add(1), Relaxed);
    }

    /// The number of messages that the life has taken.
    pub(super) fn taken(&self) -> u32 {
        self.taken.load(Relaxed)
    }
}
