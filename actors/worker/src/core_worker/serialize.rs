//! Encodes tasks, values and references for other processes.
//!
//! Each reference is registered with the [`ReferenceCounter`](super::reference_counter::ReferenceCounter) before it is sent and
//! after it is received. If a value cannot leave its process, the error names the value.

use std::{
    any::Any,
    cell::RefCell,
    cmp::Reverse,
    sync::{Arc, Weak},
};

use actinic_actors_base::{
    data::codec::{AnyRef, Encoded, Parts},
    error::{TaskError, TaskErrorKind},
    sorted::OrderBy,
    store::draft::Draft,
};
use actinic_actors_engine::runtime::{
    engine::Engine,
    received::ValueReceiver,
    references::{BorrowedRef, LocalValue, OwnedRef},
    task::{Object, TaskEncoder},
    RemoteObject, WireForm,
};
use actinic_actors_wire::{
    net::connection::SendError,
    protocol::{Fingerprint, Locator, ProcessId, WireActor, WireRef, WireValue, WorkerToWorker, VALUES_BYTES_MAX},
};
use actinic_gcs::{NodeId, ObjectId, TaskId};

use super::{
    fingerprints,
    node_link::NodeLink,
    objects::ObjectClient,
    peer_connections::PeerConnections,
    ports::{HandleRef, SharedActor, ValueEvents},
    reference_counter::ReferenceEffect,
    reference_table::ReferenceTable,
};

/// The values and references that this process shares with others.
pub struct Values {
    pub(super) link: Arc<NodeLink>,
    pub(super) peers: Arc<PeerConnections>,
    pub objects: Arc<ObjectClient>,
    pub(super) references: ReferenceTable,
    pub(super) port: Weak<dyn ValueEvents>,
}

/// Encodes values for one process.
pub struct PeerEncoder<'a> {
    values: &'a Values,
    to: ProcessId,
    /// The references that were registered for this message.
    sent: RefCell<Vec<ObjectId>>,
    /// Whether references to objects of this process get fingerprints.
    has_fingerprints: bool,
}

/// The references of a value, and the description of each actor handle among them, with the handle's index in the first list.
type References = (Vec<WireRef>, Vec<(u32, WireActor)>);

pub(super) fn not_sent(task: &str, error: SendError) -> TaskError {
    let message = format!("its arguments or results could not be sent to another process: {error}");
    TaskErrorKind::Failed { task: task.to_owned(), node: "this process".to_owned(), message, causes: Vec::new() }.into()
}

/// The error for a reference that has no meaning in another process.
fn cannot_leave(reference: &(dyn Any + Send + Sync)) -> TaskError {
    match reference.downcast_ref::<LocalValue>() {
        Some(local) => {
            let message = "a `Local` value cannot leave its process, and this call or result goes to another one; \
                           create the actor with `options().in_process(true)`, or pass data instead";
            TaskErrorKind::codec(local.type_name, message.to_owned())
        }
        None => {
            let message =
                "a stream, the handle of an in-process actor or a handle of another runtime cannot leave its process";
            TaskErrorKind::codec("a handle", message.to_owned())
        }
    }
}

impl TaskEncoder for PeerEncoder<'_> {
    fn receiver(&self) -> Option<ProcessId> {
        Some(self.to)
    }

    fn value(&self, value: WireForm) -> Result<WireValue, TaskError> {
        match value {
            WireForm::Inline(Parts { meta, buffers, refs }) => {
                let (refs, actors) = self.references(&refs)?;
                Ok(WireValue { meta, buffers, refs, actors, remote: None })
            }
            WireForm::Remote(remote) => match remote.latest() {
                WireForm::Remote(latest) => self.remote(&latest, || latest.locator().clone()),
                inline => self.value(inline),
            },
        }
    }
}

impl PeerEncoder<'_> {
    /// Fails for an object or an actor of another cluster. This process can be connected to several clusters.
    fn check_cluster(&self, cluster: Option<u128>) -> Result<(), TaskError> {
        if cluster.is_none_or(|cluster| cluster == self.values.link.hello.cluster) {
            return Ok(());
        }
        let message = "it belongs to a runtime of another cluster; pass a value instead, or use `Runtime::enter`";
        Err(TaskErrorKind::codec("a reference or a handle", message.to_owned()))
    }

    fn remote(&self, remote: &RemoteObject, locator: impl FnOnce() -> Locator) -> Result<WireValue, TaskError> {
        self.check_cluster(remote.cluster())?;
        let (refs, actors) = self.references(remote.refs())?;
        // The locator is built after the last step that can fail, since building it may pass the object to the receiver.
        Ok(WireValue { refs, actors, remote: Some(Box::new(locator())), ..WireValue::default() })
    }

    fn references(&self, refs: &[AnyRef]) -> Result<References, TaskError> {
        let mut actors = Vec::new();
        let mut wires = Vec::with_capacity(refs.len());
        for inner in refs {
            if let Some(HandleRef(actor)) = inner.downcast_ref() {
                self.check_cluster(actor.cluster())?;
                let index = wires.len() as u32;
                actors.push((index, actor.wire().clone()));
                wires.push(self.actor(actor));
            } else {
                let wire = self.reference(inner)?;
                wires.push(wire);
            }
        }
        Ok((wires, actors))
    }

    fn reference(&self, inner: &AnyRef) -> Result<WireRef, TaskError> {
        let any: &(dyn Any + Send + Sync) = &**inner;
        if let Some(borrowed) = any.downcast_ref::<BorrowedRef>() {
            return self.send(borrowed);
        }
        let Some(owned) = any.downcast_ref::<OwnedRef>() else { return Err(cannot_leave(any)) };
        let object = owned.object.clone();
        if let Some(borrowed) = object.borrowed() {
            return self.send(&borrowed);
        }
        let fingerprint = if self.has_fingerprints { fingerprints::of_object(&object) } else { Fingerprint::default() };
        let wire = self.values.references.send_owned(object, self.to);
        self.sent.borrow_mut().push(wire.id);
        Ok(WireRef { fingerprint, ..wire })
    }

    /// Encodes a handle to an actor. The handle is counted as sent, unless the actor is detached.
    fn actor(&self, actor: &Arc<dyn SharedActor>) -> WireRef {
        let (object, owner) = actor.counted_as();
        let wire = WireRef::new(object, owner);
        if !actor.wire().detached {
            self.values.references.send_actor(actor, self.to);
            self.sent.borrow_mut().push(wire.id);
        }
        wire
    }

    fn send(&self, borrowed: &BorrowedRef) -> Result<WireRef, TaskError> {
        self.check_cluster(borrowed.port().map(|port| port.cluster_id()))?;
        let wire = borrowed.wire();
        self.values.references.send_borrowed(wire, self.to);
        self.sent.borrow_mut().push(wire.id);
        Ok(wire)
    }
}

impl ValueReceiver for Values {
    fn import(&self, from: ProcessId, value: WireValue) -> WireForm {
        Values::import(self, from, value)
    }
}

impl Values {
    /// Encodes a message for a process. If a part of it fails, the registered references are released.
    pub(super) fn export<T>(
        &self,
        to: ProcessId,
        make: impl FnOnce(&PeerEncoder<'_>) -> Result<T, TaskError>,
    ) -> Result<T, TaskError> {
        let has_fingerprints = false;
        self.export_with(to, has_fingerprints, make)
    }

    pub(super) fn export_with<T>(
        &self,
        to: ProcessId,
        has_fingerprints: bool,
        make: impl FnOnce(&PeerEncoder<'_>) -> Result<T, TaskError>,
    ) -> Result<T, TaskError> {
        let exporter = PeerEncoder { values: self, to, sent: RefCell::default(), has_fingerprints };
        let made = make(&exporter);
        if made.is_err() {
            let sent = exporter.sent.take();
            self.not_gone_out(to, &sent);
        }
        made
    }

    /// Encodes the value of an object for a reader.
    pub(super) fn export_value(&self, to: ProcessId, value: WireForm) -> Result<WireValue, TaskError> {
        // The objects of a driver are never recovered.
        let has_fingerprints = !self.link.is_driver;
        self.export_with(to, has_fingerprints, |exporter| exporter.value(value))
    }

    /// Releases references that were registered and not sent.
    pub(super) fn not_gone_out(&self, to: ProcessId, objects: &[ObjectId]) {
        self.carry_out_refs(self.references.on_release_all(objects, to));
    }

    /// Releases everything that was registered for these values, which were encoded for a process and not sent.
    pub(super) fn take_back(&self, to: ProcessId, values: &[&WireValue]) {
        let objects: Vec<ObjectId> = values.iter().flat_map(|value| &value.refs).map(|wire| wire.id).collect();
        self.not_gone_out(to, &objects);
        let passed = values.iter().filter_map(|value| value.remote.as_deref()).filter(|locator| locator.given);
        for locator in passed {
            self.objects.take_back(locator);
        }
    }

    /// Moves the largest values of a message to the object store until the others fit into its frame. `values` returns the values of one
    /// part. `id` maps the index of a value, counted over all parts, to its object id. The receiver owns the moved values, unless it is an
    /// actor manager, which owns nothing. In that case the moved values are returned, and the caller must keep them.
    ///
    /// # Errors
    /// There is no room in the store.
    pub(super) fn make_fit<T>(
        &self,
        to: ProcessId,
        parts: &mut [T],
        values: fn(&mut T) -> &mut [WireValue],
        id: impl Fn(u32) -> ObjectId,
    ) -> Result<Vec<Arc<RemoteObject>>, TaskError> {
        let mut bytes: usize = parts.iter_mut().flat_map(values).map(|value| value.size_bytes()).sum();
        if bytes <= VALUES_BYTES_MAX {
            return Ok(Vec::new());
        }
        let engine = self.link.engine().ok_or_else(super::disconnected)?;
        let all_values = parts.iter_mut().flat_map(values);
        let mut largest_first: Vec<(u32, &mut WireValue)> = (0..).zip(all_values).collect();
        largest_first.order_by_key(|(_, value)| Reverse(value.size_bytes()));
        let mut moved = Vec::new();
        for (index, value) in largest_first {
            if bytes <= VALUES_BYTES_MAX {
                break;
            }
            bytes -= value.size_bytes();
            let meta = std::mem::take(&mut value.meta);
            let buffers = std::mem::take(&mut value.buffers);
            // The references stay in the message.
            let encoded = Encoded { meta: meta.into(), buffers, refs: Vec::new() };
            let stored = self.objects.put(&engine, id(index), encoded)?;
            moved.push((value, stored));
        }
        // The objects are passed on only after all are stored, so that an error above drops those that were already moved.
        let mut kept = Vec::new();
        for (value, stored) in moved {
            if to.is_manager() {
                value.remote = Some(Box::new(stored.locator().clone()));
                kept.push(stored);
            } else {
                value.remote = Some(Box::new(stored.pass(to)));
            }
        }
        Ok(kept)
    }

    /// Maps the index of an argument that is moved to the object store to its id. These ids count down from the top, since the ids of the
    /// task's own objects count up from 1.
    pub(super) fn argument_id(task: TaskId) -> impl Fn(u32) -> ObjectId {
        move |index| ObjectId::of_put(task, ObjectId::PUT - 1 - index)
    }

    /// Puts an encoded value into the object store of the node.
    ///
    /// # Errors
    /// If the store has no room, or the node has ended.
    pub fn put(&self, engine: &Arc<Engine>, id: ObjectId, value: Encoded) -> Result<Arc<RemoteObject>, TaskError> {
        self.objects.put(engine, id, value)
    }

    /// Reserves memory in the object store of the node. `None` if it has no room.
    pub fn draft(&self, engine: &Arc<Engine>, bytes: usize) -> Option<Draft> {
        self.objects.draft(engine, bytes)
    }

    /// Decodes a received value.
    #[must_use]
    pub fn import(&self, from: ProcessId, value: WireValue) -> WireForm {
        let WireValue { meta, buffers, refs, actors, remote } = value;
        let refs = self.receive_all(from, refs, actors);
        match remote {
            Some(locator) => WireForm::Remote(self.objects.arrived(*locator, refs, from)),
            None => WireForm::Inline(Parts { meta, buffers, refs }),
        }
    }

    /// Decodes the references of a value. `actors` describes each actor handle among them, with the handle's index in `refs`.
    fn receive_all(&self, from: ProcessId, refs: Vec<WireRef>, actors: Vec<(u32, WireActor)>) -> Arc<[AnyRef]> {
        if refs.is_empty() {
            return Arc::default();
        }
        let mut actors = actors.into_iter().peekable();
        let received = refs.into_iter().enumerate().map(|(at, wire)| {
            let handle = actors.next_if(|(index, _)| *index as usize == at);
            if let Some((_, actor)) = handle
                && let Some(port) = self.port.upgrade()
            {
                port.receive_actor(from, (wire.id, wire.owner), actor)
            } else {
                self.receive(from, wire)
            }
        });
        received.collect()
    }

    pub(super) fn receive(&self, from: ProcessId, wire: WireRef) -> AnyRef {
        let effects = self.references.on_receive(wire, from);
        // The object is looked up before the effects are carried out, since they may unpin it.
        let received: AnyRef = if wire.owner == self.link.me()
            && let Some(object) = self.references.object(wire.id)
            && let Some(typed) = object.clone().typed_ref()
        {
            Arc::new(OwnedRef { object, typed })
        } else {
            BorrowedRef::new(wire, self.port.clone())
        };
        if let Some(port) = self.port.upgrade() {
            port.on_reference_received(from, wire);
        }
        self.carry_out_refs(effects);
        received
    }

    /// Encodes a value for a process that is to hold it.
    pub(super) fn give(&self, value: WireForm, to: ProcessId) -> Result<WireValue, TaskError> {
        let has_fingerprints = true;
        self.export_with(to, has_fingerprints, |exporter| match value {
            WireForm::Remote(remote) => exporter.remote(&remote, || remote.pass(to)),
            inline => exporter.value(inline),
        })
    }

    /// Encodes an object of this process for a borrower.
    pub(super) fn answer(&self, object: &Arc<dyn Object>, to: ProcessId) -> Result<WireValue, TaskError> {
        let Some(encoded) = object.encoded() else { return Err(super::disconnected()) };
        self.export_value(to, encoded?)
    }

    pub(super) fn carry_out_refs(&self, effects: Vec<ReferenceEffect>) {
        for effect in effects {
            match effect {
                ReferenceEffect::Release { to, object, count } => {
                    let _ = self.peers.send(to, &WorkerToWorker::Release { object, count });
                }
                ReferenceEffect::Borrow { owner, object } => {
                    let _ = self.peers.send(owner, &WorkerToWorker::Borrow(object));
                }
                ReferenceEffect::Unpin(object) => self.references.unpin(object),
                ReferenceEffect::Forget(object) => {
                    if let Some(port) = self.port.upgrade() {
                        port.on_forgotten(object);
                    }
                }
            }
        }
    }

    /// The last reference of this process to a borrowed object was dropped.
    pub(crate) fn dropped(&self, object: ObjectId) {
        self.carry_out_refs(self.references.on_dropped(object));
    }

    /// Registers this process with the owners of these objects. The managing node has sent references to the objects in the arguments
    /// of a constructor.
    pub fn take_over(&self, managing_node: NodeId, objects: &[ObjectId]) {
        let effects = self.references.on_sender_done(objects, ProcessId::manager(managing_node));
        self.carry_out_refs(effects);
    }
}
