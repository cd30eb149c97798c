//! `Doubts`: the reasons why a run that has passed may prove nothing.

use std::cell::RefCell;

use actinic_actors::panics::Panic;

use super::{trace::Note, world::World};

#[derive(Default)]
pub(super) struct Doubts {
    /// The message fragments of the panics that the test has declared as expected.
    expected: RefCell<Vec<String>>,
    first: RefCell<Option<String>>,
}

impl Doubts {
    pub(super) fn expect_panics(&self, text: &str) {
        self.expected.borrow_mut().push(text.to_owned());
    }

    fn add(&self, doubt: String) {
        self.first.borrow_mut().get_or_insert(doubt);
    }

    /// Records that the program has used `what`, which runs outside of its replica.
    pub(super) fn add_escape(&self, what: &str) {
        self.add(format!("{what} cannot be simulated: it has no virtual time, or survives the crash of its replica"));
    }

    pub(super) fn take_first(&self) -> Option<String> {
        self.first.take()
    }
}

/// Detects `spawn_blocking`: Tokio calls this function on the spawning thread, to get the name for a new blocking thread.
pub(super) fn on_blocking_thread() -> String {
    if let Some(world) = World::current() {
        world.doubts.add_escape("`spawn_blocking` or `web::block`");
    }
    "actinic-simulation-blocking".to_owned()
}

/// Records an unexpected panic as a doubt and in the trace. The panic hook calls this function.
pub(super) fn on_panic(Panic { message, location, .. }: &Panic) {
    let Some(world) = World::current() else { return };
    if world.verdict.borrow().is_some() {
        return;
    }
    let is_expected = world.doubts.expected.borrow().iter().any(|text| message.contains(text));
    if is_expected {
        return;
    }
    world.doubts.add(format!("code has panicked at {location}: {message}"));
    // A panic can begin while the trace is borrowed.
    let is_trace_free = world.trace.try_borrow_mut().is_ok();
    if is_trace_free {
        // The trace leaves out the message, which may differ between two runs, for example in the order of a `HashMap`.
        world.add_to_trace(Note::Panic { location: location.clone() });
    }
}
