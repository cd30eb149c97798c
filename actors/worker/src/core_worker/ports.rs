//! What a part of the core worker reports to the parts above it. These traits are its only way to them.

use std::sync::{Arc, Weak};

use actinic_gcs::{ActorId, ObjectId, TaskId};

use super::{
    actor_client::RemoteActor, poller::connection::PeerConnection, relayed::Relayed, remote_connections::DeferredEvent,
    CoreWorker,
};
use crate::{
    data::codec::AnyRef,
    protocol::{Locator, ProcessId, WireActor, WireRef, WorkerToWorker},
    runtime::{
        cluster_port::ClusterPort,
        engine::Engine,
        remote_object::OnRecovered,
        task::{Task, TaskHead},
    },
};

pub(super) trait PeerEvents: Send + Sync {
    fn on_received(self: Arc<Self>, from: ProcessId, message: WorkerToWorker);
    fn on_not_sent(&self, to: ProcessId, message: &WorkerToWorker);
    /// A connection attempt has ended, for which this event has waited.
    fn on_reached(&self, process: ProcessId, event: DeferredEvent);
    /// A connection has ended. The node reports whether its process has, too.
    fn on_closed(self: Arc<Self>, process: ProcessId, peer: &Weak<PeerConnection>, reason: &str);
    /// Messages to or from a living process are lost.
    fn on_connection_lost(&self, process: ProcessId, reason: &str);
}

pub(super) trait ValueEvents: ClusterPort {
    fn receive_actor(&self, from: ProcessId, counted_as: (ObjectId, ProcessId), actor: WireActor) -> AnyRef;
    fn on_reference_received(&self, from: ProcessId, reference: WireRef);
    /// This process has no reference to an object of another one any more.
    fn on_forgotten(&self, object: ObjectId);
    /// A node was lost, and the directory of objects no longer lists it.
    fn on_copies_lost(&self);
    /// A reader could not read an object.
    fn recover(&self, lost: &Locator, sender: Option<ProcessId>, then: OnRecovered);
    fn engine(&self) -> Option<Arc<Engine>>;
}

/// What the lineage needs to run a task or call again.
pub(super) trait Reruns: Send + Sync {
    fn submit_again(&self, task: Arc<dyn Task>);
    fn cancel_again(&self, task: &TaskHead);
    fn actor(&self, actor: ActorId) -> Option<Arc<RemoteActor>>;
    /// The task of a stream that has not ended.
    fn open_stream(&self, task: TaskId) -> Option<Arc<dyn Task>>;
}

impl PeerEvents for CoreWorker {
    fn on_received(self: Arc<Self>, from: ProcessId, message: WorkerToWorker) {
        self.on_message(from, message);
    }

    fn on_not_sent(&self, to: ProcessId, message: &WorkerToWorker) {
        self.values.take_back(to, &message.values());
    }

    fn on_reached(&self, process: ProcessId, event: DeferredEvent) {
        match event {
            DeferredEvent::Granted { class, lease, gpus } => self.submitter.granted(class, lease, process, gpus),
            DeferredEvent::Recalled(lease) => self.submitter.recalled(lease),
            DeferredEvent::Actor(actor, place) => self.actors.update_actor(actor, place),
        }
    }

    fn on_closed(self: Arc<Self>, process: ProcessId, peer: &Weak<PeerConnection>, reason: &str) {
        if !self.peers.remote_connection_ended(process, peer, reason) {
            self.peers.on_closed(process, peer);
        }
        if let Some(reason) = self.peers.on_read_to_end(process, peer) {
            self.on_relayed(process, Relayed::End(reason));
        }
    }

    fn on_connection_lost(&self, process: ProcessId, reason: &str) {
        self.connection_lost(process, reason);
    }
}

impl ValueEvents for CoreWorker {
    fn receive_actor(&self, from: ProcessId, counted_as: (ObjectId, ProcessId), actor: WireActor) -> AnyRef {
        self.actors.receive_actor(from, counted_as, actor)
    }

    fn on_reference_received(&self, from: ProcessId, reference: WireRef) {
        self.lineage.on_reference_received(from, reference);
    }

    fn on_forgotten(&self, object: ObjectId) {
        self.lineage.on_forgotten(object);
    }

    fn on_copies_lost(&self) {
        self.lineage.on_node_died();
    }

    fn recover(&self, lost: &Locator, sender: Option<ProcessId>, then: OnRecovered) {
        self.lineage.recover(lost, sender, then);
    }

    fn engine(&self) -> Option<Arc<Engine>> {
        self.link.engine()
    }
}

impl Reruns for CoreWorker {
    fn submit_again(&self, task: Arc<dyn Task>) {
        self.submitter.submit(task);
    }

    fn cancel_again(&self, task: &TaskHead) {
        self.cancel(task);
    }

    fn actor(&self, actor: ActorId) -> Option<Arc<RemoteActor>> {
        self.actors.find(actor)
    }

    fn open_stream(&self, task: TaskId) -> Option<Arc<dyn Task>> {
        Some(self.submitter.streams.unfinished(task)?.1)
    }
}
