//! The fairness key of the running code. Its tasks, calls, messages and runs inherit that key.

use std::{
    cell::RefCell,
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc,
    },
};

use actinic_actors::runtime::context;
use actinic_gcs::TaskId;

/// Whether this process has met a key. Until then, a call reads only this flag.
static IS_USED: AtomicBool = AtomicBool::new(false);

/// The key of [`within`], and the task for which it holds. A blocked thread can run other tasks.
type Given = Option<(Option<TaskId>, Option<Arc<str>>)>;

thread_local! {
    static GIVEN: RefCell<Given> = const { RefCell::new(None) };
}

/// Call it before any code runs with this key.
#[inline]
pub(super) fn on_key(key: Option<&Arc<str>>) {
    if key.is_some() && !IS_USED.load(Ordering::Relaxed) {
        IS_USED.store(true, Ordering::Relaxed);
    }
}

#[inline]
pub(crate) fn current() -> Option<Arc<str>> {
    if IS_USED.load(Ordering::Relaxed) {
        look_up()
    } else {
        None
    }
}

#[cold]
fn look_up() -> Option<Arc<str>> {
    let task = context::current_task();
    match GIVEN.try_with(|given| given.borrow().clone()) {
        Ok(Some((holder, key))) if holder == task.as_ref().map(|task| task.head().id) => key,
        _ => task?.head().fairness_key().cloned(),
    }
}

/// Runs code with this key in place of the key of its task.
#[inline]
pub(crate) fn within<R>(key: Option<&Arc<str>>, run: impl FnOnce() -> R) -> R {
    on_key(key);
    let _restore = IS_USED.load(Ordering::Relaxed).then(|| Restore::enter(key));
    run()
}

struct Restore(Given);

impl Restore {
    fn enter(key: Option<&Arc<str>>) -> Self {
        let given = Some((context::current_task().map(|task| task.head().id), key.cloned()));
        Self(GIVEN.try_with(|current| current.replace(given)).unwrap_or_default())
    }
}

impl Drop for Restore {
    fn drop(&mut self) {
        let _ = GIVEN.try_with(|current| current.replace(self.0.take()));
    }
}
