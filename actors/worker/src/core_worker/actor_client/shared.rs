//! The forms in which other modules hold a remote actor: as a handle within a value, and as the next work of a thread.

use std::{
    any::Any,
    sync::{Arc, Weak},
};

use actinic_actors_base::data::codec::AnyRef;
use actinic_actors_engine::runtime::{remote_object::RemoteObject, task::Task};
use actinic_actors_wire::protocol::{ProcessId, WireActor};
use actinic_gcs::{ObjectId, TaskId};

use super::{ActorClient, RemoteActor};
use crate::core_worker::{
    next_work::NextWork,
    ports::{HandleRef, SharedActor},
};

impl RemoteActor {
    /// The form of a handle within an encoded value.
    pub fn into_ref(self: Arc<Self>) -> AnyRef {
        Arc::new(HandleRef(self))
    }

    /// `None` if the reference is not a handle to a remote actor.
    #[must_use]
    pub fn of_ref(reference: &AnyRef) -> Option<Arc<Self>> {
        let HandleRef(actor) = reference.downcast_ref::<HandleRef>()?;
        Self::of_shared(actor.clone())
    }

    pub(in crate::core_worker) fn of_shared(actor: Arc<dyn SharedActor>) -> Option<Arc<Self>> {
        (actor as AnyRef).downcast().ok()
    }
}

impl SharedActor for RemoteActor {
    fn wire(&self) -> &WireActor {
        &self.wire
    }

    fn counted_as(&self) -> (ObjectId, ProcessId) {
        (self.object, self.owner)
    }

    fn cluster(&self) -> Option<u128> {
        self.client().map(|client| client.link.hello.cluster)
    }

    fn may_have_moved(&self) -> bool {
        RemoteActor::may_have_moved(self)
    }

    fn call_again(self: Arc<Self>, task: Arc<dyn Task>) {
        // The call counts as its own caller, so it does not wait behind a call that lacks arguments.
        let caller = task.head().id;
        self.call(task, caller, true);
    }
}

/// The work of sending further calls to an actor. If a caller is given, its next calls wait until its current call is sent.
pub(super) struct FurtherCalls(pub(super) Arc<RemoteActor>, pub(super) Option<TaskId>);

impl NextWork for FurtherCalls {
    fn hand_over(self: Box<Self>) {
        let Self(actor, caller) = *self;
        actor.leave_to_others(caller);
    }
}

/// References that were sent to the managing node with a constructor's arguments or a checkpoint. A host registers directly with the
/// owners of these objects. So this process, the actor's owner, releases the references on behalf of the managing node.
pub(crate) struct KeptRefs {
    pub(crate) client: Weak<ActorClient>,
    pub(crate) managing_node: ProcessId,
    pub(crate) objects: Vec<ObjectId>,
    /// The arguments, and those of their values that were moved to the object store.
    pub(crate) _kept: (Arc<dyn Any + Send + Sync>, Vec<Arc<RemoteObject>>),
}

impl KeptRefs {
    /// `objects` were registered for the managing node, and `kept` keeps these objects alive.
    pub(crate) fn of(client: &Arc<ActorClient>, objects: Vec<ObjectId>, kept: Arc<dyn Any + Send + Sync>) -> Self {
        let managing_node = ProcessId::manager(client.link.me().node);
        Self { client: Arc::downgrade(client), managing_node, objects, _kept: (kept, Vec::new()) }
    }
}

impl Drop for KeptRefs {
    fn drop(&mut self) {
        let Some(client) = self.client.upgrade() else { return };
        let effects = client.values.references.on_release_all(&self.objects, self.managing_node);
        client.values.carry_out_refs(effects);
    }
}
