//! Keeps user code away from the thread that reads from the node.
//!
//! User code runs when a value is encoded or dropped. It may wait for an answer of the node, such as memory in the object store, or
//! for a lock whose holder waits for such an answer. Only one thread reads these answers: the *node reader*, which is the arbiter of the
//! node's connection. So that thread leaves user code to worker threads. All other threads run user code at once.
//!
//! The node reader may temporarily hold the last reference to a task. So the drop of a task checks its thread, too ([`drop_elsewhere`]).

use std::{
    cell::{Cell, RefCell},
    sync::{Arc, Weak},
};

use actinic_actors_base::panics::Contained;
use actinic_actors_engine::runtime::engine::Engine;

use super::node_link::NodeLink;

thread_local! {
    static READS_FROM_NODE: Cell<bool> = const { Cell::new(false) };
    static ENGINE: RefCell<Weak<Engine>> = const { RefCell::new(Weak::new()) };
}

/// Marks this thread as the one that reads from the node.
pub(super) fn mark_node_reader(engine: &Arc<Engine>) {
    ENGINE.set(Arc::downgrade(engine));
    READS_FROM_NODE.set(true);
}

/// Whether this thread must leave user code to others.
#[must_use]
#[inline]
pub fn is_node_reader() -> bool {
    READS_FROM_NODE.get()
}

/// Passes user values from the node reader to a worker thread, which drops them. After a shutdown, this thread drops them.
#[cold]
pub fn drop_elsewhere(values: Box<dyn Send>) {
    let values = Contained::new(values);
    if let Ok(Some(engine)) = ENGINE.try_with(|engine| engine.borrow().upgrade()) {
        engine.call_back("the drop of a task", move |_| drop(values));
    }
}

/// Lets a part of the core worker run user code without blocking the thread that reads from the node.
pub(super) trait RunsUserCode: Send + Sync + Sized + 'static {
    fn link(&self) -> &NodeLink;

    /// Runs `work`, which may contain user code. The node reader passes it to a worker thread, and any other thread runs it at once.
    fn run_user_code(self: &Arc<Self>, work: impl FnOnce(&Arc<Self>) + Send + 'static) {
        if is_node_reader() {
            self.on_worker_thread(work);
        } else {
            work(self);
        }
    }

    /// Runs `work` on a worker thread, or on this one if the engine has ended.
    fn on_worker_thread(self: &Arc<Self>, work: impl FnOnce(&Arc<Self>) + Send + 'static) {
        match self.link().engine().filter(|engine| !engine.is_down()) {
            Some(engine) => {
                let part = self.clone();
                engine.call_back("the handler of a message", move |_| work(&part));
            }
            None => work(self),
        }
    }
}
