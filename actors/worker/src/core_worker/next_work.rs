//! Work that a thread does once its current user code has returned.
//!
//! User code runs when a value is encoded or dropped, and it may wait for that work: an argument can read the very result that its
//! thread is about to store. So the work stays in a thread-local list meanwhile. When the thread is about to wait, [`hand_over`] gives
//! the work to other threads.

use std::{any::Any, cell::RefCell};

use actinic_actors_base::panics;

pub(super) trait NextWork: Any {
    /// Lets other threads do the work.
    fn hand_over(self: Box<Self>);
}

thread_local! {
/// The work that follows each piece of user code on the stack, the outermost first. `None` marks work that was handed over.
    static NEXT: RefCell<Vec<Option<Box<dyn NextWork>>>> = const { RefCell::new(Vec::new()) };
}

/// Runs `now`, and returns `next`. Returns `None` if `now` has waited, which hands `next` to other threads. A panic is logged.
pub(super) fn run_before<W: NextWork>(next: W, now: impl FnOnce()) -> Option<W> {
    let mut next = Some(Box::new(next) as Box<dyn NextWork>);
    let listed = NEXT.try_with(|list| {
        let work = next.take();
        list.borrow_mut().push(work);
    });
    // A thread that is ending has no list. Then the closure above does not run, and the work stays in `next`.
    let is_listed = listed.is_ok();
    panics::contain("user code of an argument or result", now);
    if is_listed {
        let Ok(Some(entry)) = NEXT.try_with(|list| list.borrow_mut().pop()) else { return None };
        next = entry;
    }
    let next = next?;
    let work = (next as Box<dyn Any>).downcast::<W>().ok()?;
    Some(*work)
}

/// Gives the next work of this thread to other threads, because this thread is about to wait.
pub(super) fn hand_over() {
    let taken = NEXT.try_with(|list| list.borrow_mut().iter_mut().filter_map(Option::take).collect::<Vec<_>>());
    for work in taken.unwrap_or_default() {
        work.hand_over();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Work;

    impl NextWork for Work {
        fn hand_over(self: Box<Self>) {}
    }

    #[test]
    fn a_thread_keeps_its_next_work_unless_it_waits() {
        assert!(run_before(Work, || ()).is_some());
        assert!(run_before(Work, hand_over).is_none());
        assert!(run_before(Work, || ()).is_some(), "the list is empty again");
    }

    #[test]
    fn a_wait_hands_over_the_work_of_all_outer_levels() {
        let mut kept = Vec::new();
        let outer = run_before(Work, || {
            kept.push(run_before(Work, || ()).is_some());
            kept.push(run_before(Work, hand_over).is_some());
            kept.push(run_before(Work, || ()).is_some());
        });
        assert_eq!(kept, [true, false, true], "the last work is new");
        assert!(outer.is_none());
    }

    #[test]
    fn the_next_work_is_done_after_a_panic() {
        assert!(run_before(Work, || panic!("in user code")).is_some());
        NEXT.with_borrow(|all| assert!(all.is_empty()));
    }
}
