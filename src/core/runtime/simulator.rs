//! `Simulator`: the interface through which a simulation on this thread, if there is one, replaces the real machine.

#[cfg(feature = "entities")]
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use actinic_actors::runtime::shutdown;
#[cfg(feature = "entities")]
use actinic_actors::{
    entities::component::{Bell, Component},
    runtime::engine::Engine,
};

/// What a simulation puts in place of the machine.
pub(crate) trait Simulator {
    fn wall(&self) -> SystemTime;
    fn lease_time(&self) -> Duration;
    fn random_bits(&self) -> u64;
    #[cfg(feature = "entities")]
    fn start(&self, engine: &Arc<Engine>, bell: Arc<Bell>, component: Box<dyn Component>);
    /// Runs the rest of the simulation until `holds` is true, checking again after `recheck`. Returns `false` if the caller cannot wait.
    fn block(&self, recheck: Option<Duration>, holds: &mut dyn FnMut() -> bool) -> bool;
    /// Reports that the program uses something that the simulation does not control.
    fn on_escape(&self, what: &str);
    /// Adds a line to the trace.
    fn note(&self, text: &str);
}

#[cfg(feature = "simulation")]
thread_local! {
    pub(crate) static SIMULATOR: std::cell::RefCell<Option<std::rc::Rc<dyn Simulator>>> = const { std::cell::RefCell::new(None) };
}

#[inline]
pub(crate) fn simulator() -> Option<std::rc::Rc<dyn Simulator>> {
    #[cfg(feature = "simulation")]
    return SIMULATOR.try_with(|simulator| simulator.borrow().clone()).unwrap_or(None);
    #[cfg(not(feature = "simulation"))]
    None
}

/// See [`Simulator::on_escape`].
pub(crate) fn on_escape(what: &str) {
    if let Some(simulator) = simulator() {
        simulator.on_escape(what);
    }
}

/// Blocks a callback until `holds` returns `true`.
pub(crate) fn wait_until(mut holds: impl FnMut() -> bool) {
    match simulator() {
        Some(simulator) => {
            simulator.block(None, &mut holds);
        }
        None => {
            shutdown::wait_until(None, holds);
        }
    }
}
