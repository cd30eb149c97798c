//! Runs callbacks of user code for system actors.
//!
//! User code may block, panic or call the runtime. On a system actor's thread it would delay all other work of that actor, or
//! deadlock. So each callback runs in a turn of its own on a worker thread, without a CPU permit.

use std::{cell::Cell, sync::Arc, time::Duration};

use actinic_actors_base::panics;
use parking_lot::Mutex;

use crate::runtime::{engine::Engine, run_queue::Turn};

type Body = Box<dyn FnOnce(&Arc<Engine>) + Send>;

thread_local! {
    /// Whether this thread runs a callback of the program. A drain that this callback starts cannot wait for the callback itself.
    static IS_IN_CALLBACK: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn is_running() -> bool {
    IS_IN_CALLBACK.get()
}

/// Runs a callback of the program, during which `is_running` returns `true`. A panic is logged.
pub(crate) fn run_marked(name: &'static str, body: impl FnOnce()) {
    let was_in_callback = IS_IN_CALLBACK.replace(true);
    panics::contain(name, body);
    IS_IN_CALLBACK.set(was_in_callback);
}

struct Callback {
    /// The name in the log.
    name: &'static str,
    body: Mutex<Option<Body>>,
}

impl Turn for Callback {
    fn is_progress(&self) -> bool {
        false
    }

    fn run(self: Arc<Self>, engine: &Arc<Engine>) {
        let body = self.body.lock().take();
        let Some(body) = body else { return };
        if let Err(panic) = panics::catch(|| body(engine)) {
            tracing::error!(callback = self.name, at = %panic.location, message = %panic.message, "a callback panicked");
        }
    }
}

impl Engine {
    /// As [`Engine::call_back`], for a callback of the program. A drain waits for such a callback.
    pub fn call_program(&self, name: &'static str, body: impl FnOnce(&Arc<Engine>) + Send + 'static) {
        let side_work = self.actors.port.begin_side_work();
        self.call_back(name, move |engine| {
            run_marked(name, || body(engine));
            drop(side_work);
        });
    }

    /// As [`Engine::call_back`], after `delay`. The result can end the timer early.
    pub fn call_back_after(
        self: &Arc<Self>,
        delay: Duration,
        name: &'static str,
        body: impl FnOnce(&Arc<Engine>) + Send + 'static,
    ) -> tokio::task::AbortHandle {
        let engine = Arc::downgrade(self);
        let timer = super::own_tasks::spawn(&self.io, async move {
            tokio::time::sleep(delay).await;
            if let Some(engine) = engine.upgrade() {
                engine.call_back(name, body);
            }
        });
        timer.abort_handle()
    }

    /// Runs `body` on a worker thread. After a shutdown, `body` is dropped instead.
    pub fn call_back(&self, name: &'static str, body: impl FnOnce(&Arc<Engine>) + Send + 'static) {
        if self.is_down() {
            return;
        }
        self.run_queue.push_turn(Arc::new(Callback { name, body: Mutex::new(Some(Box::new(body))) }));
        self.rouse();
    }
}
