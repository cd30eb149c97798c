//! Bounds recursion over user data of any depth.
//!
//! Dropping an object may drop the last reference to another one, and a failing task may fail the next one. Linked lists and chains
//! of tasks can have millions of links. [`bounded`] nests such steps up to a small depth, and queues deeper ones for the outermost
//! step.
//!
//! A step can run user code that waits for a task, and the wake-up of that task may be among the queued steps. So a thread calls
//! [`wake_all`] before it sleeps, and runs tasks [`outside`] of its steps.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    mem::ManuallyDrop,
};

/// The maximum number of nested steps on a thread.
const DEPTH_MAX: u32 = 32;

type Step = Box<dyn FnOnce()>;

/// Steps that were nested too deeply. The outermost step runs all of them before it returns.
struct Queued {
    wakes: VecDeque<Step>,
    others: VecDeque<Step>,
}

impl Queued {
    const fn new() -> Self {
        Self { wakes: VecDeque::new(), others: VecDeque::new() }
    }

    fn next(&mut self) -> Option<Step> {
        self.wakes.pop_front().or_else(|| self.others.pop_front())
    }

    #[inline]
    fn is_allocated(&self) -> bool {
        self.wakes.capacity() > 0 || self.others.capacity() > 0
    }
}

thread_local! {
    static DEPTH: Cell<u32> = const { Cell::new(0) };
    /// `ManuallyDrop` leaves this variable without a destructor, so it is usable until the thread has ended.
    static LATER: RefCell<ManuallyDrop<Queued>> = const { RefCell::new(ManuallyDrop::new(Queued::new())) };
}

/// A guard that decrements `DEPTH` when a step ends, even by a panic.
struct Leave;

impl Drop for Leave {
    #[inline]
    fn drop(&mut self) {
        DEPTH.set(DEPTH.get() - 1);
    }
}

/// Runs `step`, which may call this function recursively. If too many steps are nested, it runs later, but before the outermost one
/// returns.
pub fn bounded(step: impl FnOnce() + 'static) {
    run_or_queue(step, |later| &mut later.others);
}

/// As [`bounded`], for a step that wakes a waiter.
pub fn bounded_wake(step: impl FnOnce() + 'static) {
    run_or_queue(step, |later| &mut later.wakes);
}

fn run_or_queue(step: impl FnOnce() + 'static, queue: impl FnOnce(&mut Queued) -> &mut VecDeque<Step>) {
    let depth = DEPTH.get();
    if depth >= DEPTH_MAX {
        LATER.with_borrow_mut(|later| queue(later).push_back(Box::new(step)));
        return;
    }
    DEPTH.set(depth + 1);
    let _leave = Leave;
    step();
    // The queues are allocated if any step was queued, even if `wake_all` has emptied them since.
    if depth == 0 && LATER.with_borrow(|later| later.is_allocated()) {
        run_queued();
    }
}

/// Runs the queued steps, and frees their queues.
#[cold]
fn run_queued() {
    while let Some(step) = LATER.with_borrow_mut(|later| later.next()) {
        step();
    }
    let spare = LATER.with_borrow_mut(|later| std::mem::replace(&mut **later, Queued::new()));
    drop(spare);
}

/// Runs the queued steps that wake waiters. Call this before the thread sleeps, since its own wake-up may depend on one of these steps.
pub fn wake_all() {
    if DEPTH.get() > 0 {
        while let Some(step) = LATER.with_borrow_mut(|later| later.wakes.pop_front()) {
            step();
        }
    }
}

/// Runs `f` outside of the current steps. Wake-ups within `f` run at once. Steps queued before `f` run after it.
pub fn outside<R>(f: impl FnOnce() -> R) -> R {
    struct Restore {
        depth: u32,
        queued: Queued,
    }
    impl Drop for Restore {
        fn drop(&mut self) {
            let Self { depth, queued } = self;
            DEPTH.set(*depth);
            // After the swap, `queued` holds the steps that `f` has queued. Such steps remain only if `f` panics.
            LATER.with_borrow_mut(|later| {
                std::mem::swap(&mut **later, queued);
                later.wakes.append(&mut queued.wakes);
                later.others.append(&mut queued.others);
            });
        }
    }
    if DEPTH.get() == 0 {
        return f();
    }
    wake_all();
    let queued = LATER.with_borrow_mut(|later| std::mem::replace(&mut **later, Queued::new()));
    let depth = DEPTH.replace(0);
    let _restore = Restore { depth, queued };
    f()
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    struct Link {
        next: Option<Rc<Link>>,
        drops: Rc<Cell<u32>>,
    }

    impl Drop for Link {
        fn drop(&mut self) {
            self.drops.set(self.drops.get() + 1);
            let next = self.next.take();
            bounded(move || drop(next));
        }
    }

    /// Nests as many steps as possible, and runs `f` in the innermost one.
    fn in_the_deepest_step(nested: u32, f: impl FnOnce() + 'static) {
        bounded(move || match nested {
            DEPTH_MAX => f(),
            _ => in_the_deepest_step(nested + 1, f),
        });
    }

    #[test]
    fn a_queued_wake_up_runs_before_its_thread_sleeps() {
        let wakes = Rc::new(Cell::new(0));
        let wakes_in_step = wakes.clone();
        let is_dropped = Rc::new(Cell::new(false));
        let is_dropped_in_step = is_dropped.clone();
        in_the_deepest_step(1, move || {
            let wakes_in_wake_up = wakes_in_step.clone();
            bounded(move || is_dropped_in_step.set(true));
            bounded_wake(move || wakes_in_wake_up.set(1));
            assert_eq!(wakes_in_step.get(), 0);
            wake_all();
            assert_eq!(wakes_in_step.get(), 1);
        });
        assert!(is_dropped.get());
        assert_eq!(wakes.get(), 1);
    }

    #[test]
    fn a_task_in_a_deep_step_wakes_waiters_at_once() {
        let log = Rc::new(RefCell::new(Vec::new()));
        let log_in_step = log.clone();
        in_the_deepest_step(1, move || {
            let step_that_logs = |name| {
                let log = log_in_step.clone();
                move || log.borrow_mut().push(name)
            };
            bounded(step_that_logs("a drop"));
            outside(|| {
                bounded_wake(step_that_logs("a wake-up"));
                assert_eq!(*log_in_step.borrow(), ["a wake-up"]);
            });
            bounded_wake(step_that_logs("another wake-up"));
            assert_eq!(log_in_step.borrow().len(), 1);
        });
        assert_eq!(*log.borrow(), ["a wake-up", "another wake-up", "a drop"]);
    }

    #[test]
    fn a_list_of_a_million_links_is_dropped_in_a_loop() {
        let dropped = Rc::new(Cell::new(0));
        let mut last = None;
        for _ in 0..1_000_000 {
            last = Some(Rc::new(Link { next: last, drops: dropped.clone() }));
        }
        drop(last);
        assert_eq!(dropped.get(), 1_000_000);
    }
}
