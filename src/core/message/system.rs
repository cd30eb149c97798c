//! What a runtime keeps about its plain actors and recipients.

use std::{any::Any, sync::Arc, time::Instant};

use actinic_actors::runtime::engine::Engine;
use actinic_gcs::ActorId;

use super::{forwarder::Forwarders, local_actors::LocalActors, proxy::ValueHosts};
use crate::runtime::services::{Messages, Services};

#[derive(Default)]
pub(crate) struct MessageSystem {
    pub(super) value_hosts: ValueHosts,
    pub(super) forwarders: Forwarders,
    pub(super) local_actors: LocalActors,
}

impl MessageSystem {
    #[inline]
    pub(crate) fn of(engine: &Arc<Engine>) -> &Self {
        let messages = Services::of(engine).messages.get_or_init(|| Box::<Self>::default());
        let untyped: &dyn Any = &**messages;
        untyped.downcast_ref().expect("invariant: only this function sets that service")
    }

    /// Closes the plain actors, as a step of a simulated drain. Returns whether all of them have ended.
    #[cfg(feature = "simulation")]
    pub(crate) fn close_all(&self) -> bool {
        self.local_actors.close_all()
    }

    /// For the report of a simulation: the types of the plain actors that are not idle.
    #[cfg(feature = "simulation")]
    pub(crate) fn busy_types(&self) -> Vec<&'static str> {
        self.local_actors.busy_types()
    }
}

impl Messages for MessageSystem {
    fn begin_drain(&self) {
        self.local_actors.begin_drain();
    }

    fn wait_for_recipients(&self, until: Option<Instant>) -> bool {
        self.forwarders.wait_for_all(until)
    }

    fn flush(&self, actor: Option<ActorId>, guard: Arc<dyn Send + Sync>) {
        self.forwarders.flush(actor, guard);
    }

    fn settle(&self, engine: &Engine, until: Option<Instant>) {
        self.local_actors.settle(engine, &self.forwarders, until);
    }

    fn close_restless(&self, engine: &Engine, until: Option<Instant>) {
        self.local_actors.close_restless(engine, &self.forwarders, until);
    }

    fn stop_type(&self, type_name: &str, until: Option<Instant>) -> bool {
        self.local_actors.stop_type(type_name, until)
    }

    fn type_left(&self) -> Option<&'static str> {
        self.local_actors.type_left()
    }

    fn waiting(&self, proxy: ActorId) -> usize {
        self.local_actors.0.lock().get(&proxy).map_or(0, |lives| lives.waiting())
    }

    fn close(&self, proxy: ActorId) -> bool {
        self.local_actors.close(proxy)
    }
}
