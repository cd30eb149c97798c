//! `AcceptedWork`: work outside of tasks for which a drain waits, such as a request in a queue of the program.

use std::sync::{
    atomic::{AtomicUsize, Ordering},
    Arc,
};

use actinic_actors::runtime::{context, engine::Engine, services::refused_by_drain};
use parking_lot::Mutex;

use crate::{runtime::services::Services, Runtime, TaskError};

/// The accepted work of one runtime.
#[derive(Default)]
pub(crate) struct AcceptedCounts {
    /// The number of web requests that are being handled, for each thread of a server.
    pub(crate) requests: Mutex<Vec<Arc<AtomicUsize>>>,
    work: Arc<AtomicUsize>,
}

impl AcceptedCounts {
    pub(crate) fn are_zero(&self) -> bool {
        let is_zero = |count: &Arc<AtomicUsize>| count.load(Ordering::SeqCst) == 0;
        let requests = self.requests.lock();
        requests.iter().all(is_zero) && is_zero(&self.work)
    }
}

/// Makes a [drain](Runtime::drain) wait until this value is dropped. [`Runtime::accept_work`] returns it.
#[derive(Debug)]
#[must_use = "a drain waits only while it exists"]
pub struct AcceptedWork(Arc<AtomicUsize>);

impl Drop for AcceptedWork {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Runtime {
    /// Makes a [drain](Runtime::drain) wait for work that is not a task yet, such as a message that the program has taken from a broker.
    ///
    /// Submit the tasks and calls for that work within [`Runtime::continue_work`], so that the drain does not refuse them.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// #[remote]
    /// fn length(text: String) -> usize {
    ///     text.len()
    /// }
    ///
    /// let rt = Runtime::init()?;
    /// let work = rt.accept_work()?;
    /// let owner = rt.clone();
    /// let drain = std::thread::spawn(move || owner.drain(Duration::from_secs(30)));
    ///
    /// let result = rt.continue_work(|| length.remote("order"));
    /// assert_eq!(rt.get(result)?, 5);
    /// drop(work); // now the drain can end
    /// assert!(drain.join().unwrap());
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// # Errors
    /// `NoRuntime` if a drain would refuse a task of this thread.
    pub fn accept_work(&self) -> Result<AcceptedWork, TaskError> {
        accept_work(&self.engine)
    }

    /// Whether any [accepted work](Runtime::accept_work) or web request has not ended.
    #[must_use]
    pub fn has_accepted_work(&self) -> bool {
        !Services::of(&self.engine).accepted.are_zero()
    }

    /// Runs `submit` in this runtime. A drain does not refuse the tasks and calls of `submit`, so they must belong to
    /// [accepted work](Runtime::accept_work).
    pub fn continue_work<R>(&self, submit: impl FnOnce() -> R) -> R {
        continue_work(&self.engine, submit)
    }
}

/// See [`Runtime::accept_work`].
pub(crate) fn accept_work(engine: &Arc<Engine>) -> Result<AcceptedWork, TaskError> {
    let work = AcceptedWork(Services::of(engine).accepted.work.clone());
    // The work is counted before the check: either the drain sees the work, or the work sees the drain.
    work.0.fetch_add(1, Ordering::SeqCst);
    if engine.actors.port.is_draining() {
        let _entered = context::enter(engine);
        let (parent, _) = context::next_child(engine);
        let is_refused = context::with_thread(|thread| thread.is_refused_by_drain(parent))?;
        if is_refused {
            return Err(refused_by_drain());
        }
    }
    Ok(work)
}

/// See [`Runtime::continue_work`].
pub(crate) fn continue_work<R>(engine: &Arc<Engine>, submit: impl FnOnce() -> R) -> R {
    struct Restore {
        was_of_program: bool,
    }
    impl Drop for Restore {
        fn drop(&mut self) {
            let _ = context::with_thread(|thread| thread.set_of_program(self.was_of_program));
        }
    }
    let _entered = context::enter_if_other(engine);
    // A drain refuses only the work of threads that count as the program's.
    let former_setting = context::with_thread(|thread| thread.set_of_program(false));
    let _restore = former_setting.map(|was_of_program| Restore { was_of_program });
    submit()
}
