//! The CPU that a thread holds, and how it is lent while the thread waits.
//!
//! A thread that waits for an object lends its CPU meanwhile. A task can also wait in an executor of its own, which the runtime does
//! not see. But such an executor polls with its own wakers. So the task lends its CPU from the first pending future with an unknown
//! waker ([`PendingAwait`]) until the last such future has ended. The executor may sleep at any time in between.
//!
//! Invariants:
//!
//! - A lent CPU is taken back exactly once: after the last future, at the end of the task, or at the end of the thread.
//! - The CPU is taken back without waiting for a free one. So more tasks than there are CPUs may run for a moment.

use std::{
    cell::{Cell, RefCell},
    future::Future,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;

use super::state;
use crate::runtime::engine::Engine;

/// The CPU that a thread holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cpu {
    /// The thread holds no CPU: it belongs to the driver, or runs an actor.
    None,
    /// A permit of the run queue, which may belong to the task that has started the thread.
    Permit,
    /// A grant of the resource scheduler, with its number.
    Granted(u64),
    /// The CPU is lent, since the task waits for a future in an executor of its own.
    Lent,
}

impl Cpu {
    /// Whether the thread holds a CPU at present.
    #[must_use]
    #[inline]
    pub fn is_held(self) -> bool {
        matches!(self, Self::Permit | Self::Granted(_))
    }
}

#[derive(Default)]
struct LoanState {
    /// The number of pending futures.
    awaits: usize,
    /// Whether the thread has set its CPU aside to run other code. The loan does not end meanwhile.
    is_suspended: bool,
    is_over: bool,
}

/// A lent CPU. The futures that keep it lent can end on any thread.
struct Loan {
    engine: Weak<Engine>,
    /// What the thread held before: [`Cpu::Permit`] or [`Cpu::Granted`].
    cpu: Cpu,
    state: Mutex<LoanState>,
}

impl Loan {
    /// Applies `change`. Then ends the loan if no future is pending and the loan is not suspended.
    fn update(&self, change: impl FnOnce(&mut LoanState)) {
        let mut state = self.state.lock();
        change(&mut state);
        let must_end = state.awaits == 0 && !state.is_suspended && !state.is_over;
        if must_end {
            state.is_over = true;
        }
        drop(state);
        if must_end {
            self.take_back();
        }
    }

    fn take_back(&self) {
        let Some(engine) = self.engine.upgrade() else { return };
        match self.cpu {
            Cpu::Granted(grant) => engine.scheduler.unblocked(grant),
            _ => engine.run_queue.force_permit(),
        }
    }
}

/// The loan of the current task. Dropping it ends the loan.
struct OwnLoan(Arc<Loan>);

impl Drop for OwnLoan {
    fn drop(&mut self) {
        let was_over = std::mem::replace(&mut self.0.state.lock().is_over, true);
        if !was_over {
            self.0.take_back();
        }
    }
}

thread_local! {
    static CPU: Cell<Cpu> = const { Cell::new(Cpu::None) };
    /// Set while `CPU` is [`Cpu::Lent`].
    static LOAN: RefCell<Option<OwnLoan>> = const { RefCell::new(None) };
    /// The data pointer of the waker with which the runtime polls this thread's task. It is an `Option`, since a no-op waker has
    /// null data.
    static POLLED_WITH: Cell<Option<*const ()>> = const { Cell::new(None) };
}

/// Polls the future of a task.
pub fn poll_with(waker: &Waker, future: Pin<&mut (impl Future<Output = ()> + ?Sized)>) -> Poll<()> {
    struct Restore(Option<*const ()>);
    impl Drop for Restore {
        fn drop(&mut self) {
            POLLED_WITH.set(self.0);
        }
    }
    let former_waker = POLLED_WITH.replace(Some(waker.data()));
    let _restore = Restore(former_waker);
    future.poll(&mut Context::from_waker(waker))
}

/// Whether `waker` is the waker with which the runtime polls this thread's task. If so, the thread does not block on a pending future.
#[must_use]
pub fn is_polled_with(waker: &Waker) -> bool {
    POLLED_WITH.get() == Some(waker.data())
}

fn replace_loan(loan: Option<OwnLoan>) -> Option<OwnLoan> {
    LOAN.try_with(|slot| slot.replace(loan)).unwrap_or_default()
}

/// The CPU that this thread holds.
#[must_use]
#[inline]
pub fn cpu() -> Cpu {
    match CPU.get() {
        Cpu::Lent => lent_cpu(),
        cpu => cpu,
    }
}

/// The CPU of a thread that has lent it. The loan may be over, since its last future can end on another thread.
#[cold]
fn lent_cpu() -> Cpu {
    let Some(taken_back) = cpu_of_ended_loan() else { return Cpu::Lent };
    drop(replace_loan(None));
    CPU.set(taken_back);
    taken_back
}

/// The CPU that this thread has lent, if that loan is over.
fn cpu_of_ended_loan() -> Option<Cpu> {
    let cpu = LOAN.try_with(|slot| match &*slot.borrow() {
        Some(OwnLoan(loan)) if loan.state.lock().is_over => Some(loan.cpu),
        _ => None,
    });
    cpu.unwrap_or_default()
}

/// The CPU of `engine` that this thread holds. A task of one engine may wait for another engine, which has not given it a CPU.
#[must_use]
#[inline]
pub fn cpu_of(engine: &Arc<Engine>) -> Cpu {
    let cpu = cpu();
    if cpu == Cpu::None {
        return Cpu::None;
    }
    let is_thread_of_engine = state().is_some_and(|state| Arc::ptr_eq(&state.node, engine));
    if is_thread_of_engine {
        cpu
    } else {
        Cpu::None
    }
}

/// Sets the CPU of this thread. The former one is forgotten; if it was lent, the loan ends.
pub(super) fn replace(cpu: Cpu) {
    CPU.set(cpu);
    drop(replace_loan(None));
}

/// A guard that sets aside the CPU of its thread, and restores that CPU when dropped.
pub(super) struct Suspended {
    cpu: Cpu,
    loan: Option<OwnLoan>,
}

/// Suspends the CPU of this thread.
#[inline]
pub(super) fn suspend() -> Suspended {
    suspend_for(Cpu::None)
}

/// Suspends the CPU of this thread, which holds `substitute` meanwhile.
#[inline]
fn suspend_for(substitute: Cpu) -> Suspended {
    let cpu = CPU.replace(substitute);
    // Every task calls this function, and few tasks have lent their CPU, so the loan is handled on a cold path.
    let loan = if matches!(cpu, Cpu::Lent) { suspend_loan() } else { None };
    Suspended { cpu, loan }
}

#[cold]
fn suspend_loan() -> Option<OwnLoan> {
    let own = replace_loan(None)?;
    own.0.update(|state| state.is_suspended = true);
    Some(own)
}

#[cold]
fn resume_loan(loan: Option<OwnLoan>) {
    if let Some(own) = &loan {
        own.0.update(|state| state.is_suspended = false);
    }
    drop(replace_loan(loan));
}

impl Drop for Suspended {
    #[inline]
    fn drop(&mut self) {
        let former = CPU.replace(self.cpu);
        // A loan that began during the suspension ends here: `resume_loan` replaces it, also with `None`.
        if matches!(former, Cpu::Lent) || self.loan.is_some() {
            resume_loan(self.loan.take());
        }
    }
}

/// Makes this thread's CPU available to others. The loan ends with the last [`PendingAwait`], with the task, or with the task's poll.
///
/// This is for tasks that block in an executor of their own, and for threads that a task has started. Returns `false` if there is no CPU
/// to lend.
pub fn lend_cpu(engine: &Arc<Engine>) -> bool {
    let cpu = cpu();
    if !cpu.is_held() {
        return false;
    }
    let loan = Loan { engine: Arc::downgrade(engine), cpu, state: Mutex::default() };
    let own = OwnLoan(Arc::new(loan));
    drop(replace_loan(Some(own)));
    CPU.set(Cpu::Lent);
    match cpu {
        Cpu::Granted(grant) => engine.scheduler.blocked(grant),
        _ => engine.put_permit(),
    }
    true
}

/// A future for which a task waits. While any of them is pending, the task's CPU stays lent.
#[derive(Default)]
pub struct PendingAwait(Option<Arc<Loan>>);

impl PendingAwait {
    /// Records that the future is pending. Call this after [`lend_cpu`]. Returns `false` if the CPU was taken back in between; the caller
    /// must then lend the CPU again.
    #[must_use]
    pub fn begin(&mut self) -> bool {
        if CPU.get() != Cpu::Lent {
            return true;
        }
        let current = LOAN.try_with(|slot| slot.borrow().as_ref().map(|OwnLoan(loan)| loan.clone()));
        let Ok(Some(loan)) = current else { return true };
        if self.0.as_ref().is_some_and(|known| Arc::ptr_eq(known, &loan)) {
            return true;
        }
        let mut state = loan.state.lock();
        if state.is_over {
            return false;
        }
        state.awaits += 1;
        drop(state);
        self.end();
        self.0 = Some(loan);
        true
    }

    /// Records that the future is ready or was dropped. The loan ends if this was its last pending future.
    pub fn end(&mut self) {
        if let Some(loan) = self.0.take() {
            loan.update(|state| state.awaits -= 1);
        }
    }
}

impl Drop for PendingAwait {
    fn drop(&mut self) {
        self.end();
    }
}

/// Runs `f` while this thread holds `cpu`.
#[inline]
pub fn with_cpu<R>(cpu: Cpu, f: impl FnOnce() -> R) -> R {
    let _suspended = suspend_for(cpu);
    f()
}

/// Whether this thread neither holds nor has lent a CPU.
#[inline(always)]
pub(crate) fn has_no_cpu() -> bool {
    matches!(CPU.get(), Cpu::None)
}

/// Runs `f` while this thread holds a CPU permit of the run queue.
#[inline]
pub fn with_permit<R>(f: impl FnOnce() -> R) -> R {
    with_cpu(Cpu::Permit, f)
}

#[cfg(test)]
mod tests {
    use actinic_gcs::NodeId;

    use super::*;
    use crate::runtime::{context, engine::EngineConfig};

    /// An engine without threads, which this thread joins. It has one free permit while this thread runs a task.
    fn engine() -> Arc<Engine> {
        let io = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let engine = Engine::new(EngineConfig::for_tests(), NodeId(1), io.handle().clone());
        context::attach(&engine);
        engine
    }

    fn pending(engine: &Arc<Engine>) -> PendingAwait {
        let mut pending = PendingAwait::default();
        lend_cpu(engine);
        assert!(pending.begin());
        pending
    }

    #[test]
    fn a_cpu_stays_lent_until_the_last_future_has_ended() {
        let engine = engine();
        let free = engine.run_queue.free_permits();
        with_permit(|| {
            let mut first = pending(&engine);
            let second = pending(&engine);
            first.end();
            assert_eq!((cpu(), engine.run_queue.free_permits()), (Cpu::Lent, free + 1));
            drop(second);
            assert_eq!((cpu(), engine.run_queue.free_permits()), (Cpu::Permit, free));
            // The end of the task ends the loan, too.
            std::mem::forget(pending(&engine));
        });
        assert_eq!(engine.run_queue.free_permits(), free);
    }

    #[test]
    fn a_future_that_ends_on_another_thread_ends_the_loan() {
        let engine = engine();
        let free = engine.run_queue.free_permits();
        with_permit(|| {
            let first = pending(&engine);
            std::thread::spawn(move || drop(first)).join().unwrap();
            assert_eq!((cpu(), engine.run_queue.free_permits()), (Cpu::Permit, free));
            let second = pending(&engine);
            with_cpu(Cpu::None, || {
                std::thread::spawn(move || drop(second)).join().unwrap();
                assert_eq!(engine.run_queue.free_permits(), free + 1, "this thread waits");
            });
            assert_eq!((cpu(), engine.run_queue.free_permits()), (Cpu::Permit, free));
        });
    }

    #[test]
    fn a_loan_ends_at_the_engine_where_it_began() {
        let original = engine();
        let free = original.run_queue.free_permits();
        with_permit(|| {
            let first = pending(&original);
            let next = engine();
            drop(first);
            assert_eq!((original.run_queue.free_permits(), next.run_queue.free_permits()), (free, free));
        });
    }
}
