//! Keeps Tokio from the function of a workflow. A replay cannot repeat a timer, a connection or a task of Tokio, so only steps get them.
//!
//! The function runs within a runtime that has no drivers, and never runs. So the use of a timer or a socket panics at once.

use std::mem::ManuallyDrop;

use actinic_actors::panics::{self, Panic};
use tokio::runtime::{Builder, Handle, Runtime};

const ADVICE: &str = "outside of its steps, where a replay cannot repeat that; \
                      move it into `steps.run`, or wait with `steps.sleep` or the timeout of `steps.signal`";

thread_local! {
    // It has no thread or file. It is never dropped, since Tokio's own state of the thread may be gone by then.
    static INERT: ManuallyDrop<Runtime> =
        ManuallyDrop::new(Builder::new_current_thread().build().expect("invariant: it needs nothing of the system"));
}

/// Runs code of the function. The error is the reason why its run must stop.
pub(super) fn run<R>(code: impl FnOnce() -> R) -> Result<R, String> {
    let inert: Handle = INERT.with(|runtime| runtime.handle().clone());
    let tasks_before = inert.metrics().num_alive_tasks();
    let result = {
        let _entered = inert.enter();
        panics::catch(code)
    };
    if inert.metrics().num_alive_tasks() > tasks_before {
        return Err(format!("it spawns a task of Tokio {ADVICE}"));
    }
    result.map_err(|panic| {
        if panic.message.starts_with("A Tokio") {
            format!("at {}, it uses a timer or a socket of Tokio {ADVICE}", panic.location)
        } else {
            describe(&panic)
        }
    })
}

pub(super) fn describe(panic: &Panic) -> String {
    format!("it has panicked at {}: {}", panic.location, panic.message)
}
