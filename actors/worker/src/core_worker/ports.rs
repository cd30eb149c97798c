//! The traits through which a lower layer of the core worker reports events to the layers above it. There is no other way up.

use std::{
    any::Any,
    sync::{Arc, Weak},
};

use actinic_actors_base::data::codec::AnyRef;
use actinic_actors_engine::runtime::{
    cluster_port::ClusterPort,
    engine::Engine,
    remote_object::OnRecovered,
    task::{Task, TaskHead},
};
use actinic_actors_wire::protocol::{Locator, ProcessId, WireActor, WireRef, WorkerToWorker};
use actinic_gcs::{ActorId, ObjectId, TaskId};

use super::{poller::connection::PeerConnection, remote_connections::DeferredEvent};

pub(super) trait PeerEvents: Send + Sync {
    fn on_received(self: Arc<Self>, from: ProcessId, message: WorkerToWorker);
    fn on_not_sent(&self, to: ProcessId, message: &WorkerToWorker);
    /// The connection attempt for which `event` was queued has ended.
    fn on_reached(&self, process: ProcessId, event: DeferredEvent);
    /// A connection has ended. The node reports whether the process has ended, too.
    fn on_closed(self: Arc<Self>, process: ProcessId, peer: &Weak<PeerConnection>, reason: &str);
    /// Messages to or from a living process are lost.
    fn on_connection_lost(&self, process: ProcessId, reason: &str);
}

pub(super) trait ValueEvents: ClusterPort {
    fn receive_actor(&self, from: ProcessId, counted_as: (ObjectId, ProcessId), actor: WireActor) -> AnyRef;
    fn on_reference_received(&self, from: ProcessId, reference: WireRef);
    /// This process has dropped its last reference to an object of another process.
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
    fn actor(&self, actor: ActorId) -> Option<Arc<dyn SharedActor>>;
    /// The task of a stream that has not ended.
    fn open_stream(&self, task: TaskId) -> Option<Arc<dyn Task>>;
}

/// An actor of another process, for the parts that count its handles and repeat its calls.
pub(super) trait SharedActor: Any + Send + Sync {
    fn wire(&self) -> &WireActor;
    /// The object by which its handles are counted, and the owner of that object.
    fn counted_as(&self) -> (ObjectId, ProcessId);
    /// `None` if the runtime of the handle has ended.
    fn cluster(&self) -> Option<u128>;
    fn may_have_moved(&self) -> bool;
    /// Submits a call as if from a new caller, since later calls of the original caller may wait for the result.
    fn call_again(self: Arc<Self>, task: Arc<dyn Task>);
}

/// A handle among the references of an encoded value.
pub(super) struct HandleRef(pub(super) Arc<dyn SharedActor>);
