//! Recognises threads that tasks start, and threads that descend from the thread that has started an engine.
//!
//! A task may use threads of its own, such as a thread pool, and wait until they have ended. If one of them waits for an object, the
//! CPU of the task must be available to others, or the tasks that produce the object may never run.
//!
//! So the runtime must recognise such a thread. Linux gives a new thread the timer slack of the thread that creates it
//! (`PR_SET_TIMERSLACK` in prctl(2)). Threads that run tasks have a timer slack that identifies their engine. It exceeds the default
//! of 50 µs by 10 µs at most. On other systems, threads that tasks start count as threads outside of tasks.
//!
//! The thread that starts an engine gets a timer slack up to 10 µs below the default. So in a process with several engines, the workers
//! of a web server find the engine of their own test.
//!
//! Each thread of a task lends a CPU while it waits, even if other CPUs are free. The runtime cannot tell which tasks wait for the thread,
//! and such a task may take the last free CPU later. So each waiting thread can add one running task beyond the number of CPUs.

use std::cell::Cell;

/// The default timer slack, in nanoseconds.
const DEFAULT_NS: u64 = 50_000;

/// The number of engines that a process can distinguish.
const ENGINES: u64 = 10_000;

fn task_slack_of(tag: u32) -> u64 {
    DEFAULT_NS + 1 + u64::from(tag) % ENGINES
}

fn program_slack_of(tag: u32) -> u64 {
    DEFAULT_NS - 1 - u64::from(tag) % ENGINES
}

#[cfg(target_os = "linux")]
mod os {
    pub(super) fn slack() -> Option<u64> {
        rustix::thread::current_timer_slack().ok()
    }

    pub(super) fn set_slack(slack: u64) {
        // A system that refuses the call is treated as a system without timer slack.
        let _ = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(slack));
    }
}

#[cfg(not(target_os = "linux"))]
mod os {
    pub(super) fn slack() -> Option<u64> {
        None
    }

    pub(super) fn set_slack(_slack: u64) {}
}

/// The origin of a thread, as far as its timer slack shows it.
#[derive(Clone, Copy)]
pub struct Origin(Option<u64>);

impl Origin {
    /// The origin of this thread.
    #[must_use]
    pub fn current() -> Self {
        Self(os::slack())
    }

    /// Whether a task of the engine with this tag has started the thread.
    #[must_use]
    pub fn is_task_of(self, tag: u32) -> bool {
        self.0 == Some(task_slack_of(tag))
    }

    /// Whether the thread descends from the one that has started the engine with this tag.
    #[must_use]
    pub fn is_program_of(self, tag: u32) -> bool {
        self.0 == Some(program_slack_of(tag))
    }
}

/// Marks this thread as the one that has started the engine with this tag. A task's mark, or a slack that the program has set, is kept.
pub fn mark_program(tag: u32) {
    let replaceable = DEFAULT_NS - ENGINES..=DEFAULT_NS;
    if os::slack().is_some_and(|slack| replaceable.contains(&slack)) {
        os::set_slack(program_slack_of(tag));
    }
}

thread_local! {
    /// The tag with which this thread is marked; zero if it is not.
    static MARK: Cell<u32> = const { Cell::new(0) };
}

/// Marks this thread, so that the threads that it starts from now on count as started by a task of the engine with this tag.
pub fn mark_thread(tag: u32) {
    os::set_slack(task_slack_of(tag));
    MARK.set(tag);
}

/// Marks this thread until the result is dropped. If it has this mark already, no system call is made.
#[must_use]
pub fn mark_for_now(tag: u32) -> Marked {
    let tag_before = MARK.get();
    if tag_before == tag {
        return Marked { before: None };
    }
    let slack_before = os::slack();
    mark_thread(tag);
    Marked { before: slack_before.map(|slack| FormerMark { slack, tag: tag_before }) }
}

/// The result of [`mark_for_now`]. Dropping it restores the thread's former mark.
pub struct Marked {
    before: Option<FormerMark>,
}

#[derive(Clone, Copy)]
struct FormerMark {
    slack: u64,
    tag: u32,
}

impl Drop for Marked {
    fn drop(&mut self) {
        if let Some(FormerMark { slack, tag }) = self.before {
            os::set_slack(slack);
            MARK.set(tag);
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn threads_of_a_marked_thread_are_recognised_and_others_are_not() {
        let is_new_thread_recognised = || {
            let new_thread = thread::spawn(|| Origin::current().is_task_of(7));
            new_thread.join().expect("the thread ends")
        };
        assert!(!is_new_thread_recognised());
        {
            let _marked = mark_for_now(7);
            drop(mark_for_now(7));
            assert!(is_new_thread_recognised());
            drop(mark_for_now(8));
            assert!(is_new_thread_recognised());
            assert!(!Origin::current().is_task_of(8));
        }
        assert!(!is_new_thread_recognised());
    }
}
