//! The keeper of an actor with a supervisor. It reports the end of each life to the [tree](super::tree), which permits the next life.

use std::{
    cell::Cell,
    sync::{
        atomic::{AtomicU64, Ordering},
        Arc,
    },
    task::Context,
};

use actinic_actors_supervision::{Exit, MemberId};
use actix::Addr;
use futures_util::task::AtomicWaker;

use super::tree::{Alive, Event, Tree};
use crate::host::{Admission, Crash, Keeper, LifeStage, Wanted};

/// The flags of `Orders::word`. The lower 32 bits of the word hold the number of the latest permitted life.
const MUST_WAIT: u64 = 1 << 32;
const MUST_END: u64 = 1 << 33;
const NO_FLAGS: u64 = 0;

#[derive(Default)]
struct Orders {
    word: AtomicU64,
    host: AtomicWaker,
}

impl Orders {
    fn latest_life(&self) -> u32 {
        self.word.load(Ordering::Acquire) as u32
    }

    fn set(&self, life: u32, flags: u64) {
        self.word.store(u64::from(life) | flags, Ordering::Release);
        self.host.wake();
    }

    /// What the host must do, and the number of the latest permitted life.
    fn read(&self) -> (Wanted, u32) {
        let word = self.word.load(Ordering::Acquire);
        let life = word as u32;
        let wanted = match word & (MUST_WAIT | MUST_END) {
            NO_FLAGS => Wanted::Life(life),
            MUST_WAIT => Wanted::Wait,
            _ => Wanted::End,
        };
        (wanted, life)
    }
}

/// The tree's handle to an actor. A new `Permit` allows the first life, and dropping it ends the actor.
pub(super) struct Permit(Arc<Orders>);

impl Permit {
    pub(super) fn new() -> Self {
        Self(Arc::default())
    }

    pub(super) fn latest_life(&self) -> u32 {
        self.0.latest_life()
    }

    pub(super) fn stop_life(&self) {
        self.0.set(self.latest_life(), MUST_WAIT);
    }

    pub(super) fn next_life(&self) {
        self.0.set(self.latest_life() + 1, NO_FLAGS);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.set(self.latest_life(), MUST_END);
    }
}

pub(crate) struct MemberKeeper {
    id: MemberId,
    orders: Arc<Orders>,
    tree: Addr<Tree>,
    has_life: Cell<bool>,
    /// The latest life for which `Event::Exited` was sent to the tree.
    reported: Cell<Option<u32>>,
    /// Makes the supervisors above the actor outlive its host, even if the tree ends first or has never added the actor.
    _supervisor: Option<Arc<Alive>>,
}

impl MemberKeeper {
    pub(super) fn new(id: MemberId, permit: &Permit, tree: Addr<Tree>, supervisor: Option<Arc<Alive>>) -> Self {
        Self {
            id,
            orders: permit.0.clone(),
            tree,
            has_life: Cell::new(false),
            reported: Cell::new(None),
            _supervisor: supervisor,
        }
    }

    fn report(&self, life: u32, exit: Exit, has_served: bool) {
        let last_reported = self.reported.replace(Some(life));
        if last_reported != Some(life) {
            self.tree.do_send(Event::Exited { id: self.id, life, exit, has_served });
        }
    }

    /// Reads the orders, and reports a requested stop to the tree once the actor has no state. The stopped life may never have begun.
    fn read_orders_and_report_stop(&self) -> Wanted {
        let (wanted, life) = self.orders.read();
        if wanted == Wanted::Wait && !self.has_life.get() {
            let has_served = false;
            self.report(life, Exit::Normal, has_served);
        }
        wanted
    }
}

impl Keeper for MemberKeeper {
    fn wanted(&self, cx: &mut Context<'_>) -> Wanted {
        self.orders.host.register(cx.waker());
        self.read_orders_and_report_stop()
    }

    fn admission(&self, life: u32) -> Admission {
        let (wanted, _) = self.orders.read();
        if wanted == Wanted::Life(life) {
            Admission::Open
        } else {
            Admission::Over
        }
    }

    fn on_crash(&self, crash: Crash) {
        let has_served = matches!(crash.stage, LifeStage::InFirstMessage | LifeStage::HasServed);
        self.report(crash.life, Exit::Failed(crash.panic.message), has_served);
    }

    fn on_life_begun(&self) {
        self.has_life.set(true);
    }

    fn on_life_over(&self) {
        self.has_life.set(false);
        self.read_orders_and_report_stop();
    }
}

impl Drop for MemberKeeper {
    fn drop(&mut self) {
        self.tree.do_send(Event::Ended(self.id));
    }
}
