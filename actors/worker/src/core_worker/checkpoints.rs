//! Passes the checkpoints of hosted actors, and the references in these checkpoints, between processes.
//!
//! The references must outlive the host, so they are counted for the actor's owner, the *keeper*. The actor manager passes them to the
//! keeper when it accepts the checkpoint, and the next host registers with the keeper. So the keeper can serve the objects that it
//! has taken over from a drained node.
//!
//! - Objects that the host owns are lost with the host. The checkpoint contains their values if the values are ready and small.
//! - A detached actor has no keeper. While it restarts, other references must keep its objects alive. During a move, its former host
//!   keeps the objects. It lends those of workers to the next host, and hands them over before it exits.
//! - The children of a detached actor move with it. The former host parks them, and the next host claims them as their new owner.

use std::{sync::Arc, time::Duration};

use actinic_actors_base::{
    data::codec::{check_nesting, AnyRef, Parts},
    error::{TaskError, TaskErrorKind},
    sorted::SortedMap,
};
use actinic_actors_engine::runtime::{
    actor::TimerHandle,
    blocking,
    references::{BorrowedRef, OwnedRef},
    shutdown,
    task::TaskEncoder,
    WireForm,
};
use actinic_actors_wire::{
    net::frame::STATE_BYTES_MAX,
    protocol::{ActorRequest, CheckpointHeader, ProcessId, QueryResult, StateUpdate, WireValue},
};
use actinic_gcs::{ActorId, NodeId, ObjectId};
use bytes::Bytes;

use super::{
    actor_client::{shared::KeptRefs, ActorClient, RemoteActor},
    actors::host::ActorHost,
    user_code::RunsUserCode,
};

/// How long a move waits at most for the calls that the actor has made. Without a limit, two moving actors could wait for each other.
const OWN_CALLS_MAX: Duration = Duration::from_millis(700);

/// The value of a referenced object that would be lost with this process. `None` unless it is ready, small and without references.
fn value_to_embed(reference: &AnyRef) -> Option<WireValue> {
    let value = if let Some(owned) = reference.downcast_ref::<OwnedRef>() {
        match owned.object.borrowed() {
            Some(borrowed) => borrowed.restored()?,
            None => {
                let encoded = owned.object.encoded()?;
                encoded.ok()?
            }
        }
    } else {
        let borrowed = reference.downcast_ref::<BorrowedRef>()?;
        borrowed.restored()?
    };
    match value {
        WireForm::Inline(Parts { meta, buffers, refs }) if refs.is_empty() => {
            Some(WireValue { meta, buffers, ..WireValue::default() })
        }
        _ => None,
    }
}

/// Whether the object outlasts a drain only if each process that lends it hands it over.
fn is_of_worker(borrowed: &BorrowedRef) -> bool {
    borrowed.wire().owner.worker.0 < ProcessId::FIRST_DRIVER
}

/// A request to park a child. Unless the child is claimed first, it continues with this owner after the drop.
struct ParkedChild(Arc<RemoteActor>);

impl Drop for ParkedChild {
    fn drop(&mut self) {
        let Self(child) = self;
        if let Some(client) = child.client() {
            client.link.to_actor_manager(child.managing_node(), ActorRequest::Unpark(child.id()));
        }
    }
}

fn encode(header: &CheckpointHeader, state: &Parts) -> Result<Bytes, String> {
    let checkpoint = header.encode(&state.meta, &state.buffers);
    if checkpoint.len() > STATE_BYTES_MAX {
        return Err(format!("its {} bytes exceed the limit of {STATE_BYTES_MAX} on a cluster", checkpoint.len()));
    }
    Ok(checkpoint)
}

fn ids(value: &WireValue) -> Vec<ObjectId> {
    value.refs.iter().map(|wire| wire.id).collect()
}

impl ActorHost {
    /// See [`ClusterPort::export_checkpoint`](actinic_actors_engine::runtime::cluster_port::ClusterPort::export_checkpoint).
    pub(super) fn export_checkpoint(&self, actor: ActorId, state: &Parts) -> Result<Bytes, String> {
        let owner = self.hosted.owner_of(actor).ok_or("it has ended")?;
        let mut header = self.header_of(state, owner)?;
        if !header.refs.refs.is_empty() && !owner.is_manager() {
            header.keeper = Some(owner);
        }
        let checkpoint = encode(&header, state);
        if header.keeper.is_none() || checkpoint.is_err() {
            self.values.not_gone_out(owner, &ids(&header.refs));
        }
        checkpoint
    }

    /// The references and small values of a state. The references are counted as sent to the process `to`.
    fn header_of(&self, state: &Parts, to: ProcessId) -> Result<CheckpointHeader, String> {
        let mut values = Vec::new();
        for (index, reference) in (0..).zip(state.refs.iter()) {
            if let Some(value) = value_to_embed(reference) {
                values.push((index, value));
            }
        }
        let only_refs = Parts { meta: Bytes::new(), buffers: Vec::new(), refs: state.refs.clone() };
        let exported = self.values.export(to, |exporter| exporter.value(WireForm::Inline(only_refs)));
        let refs = exported.map_err(|error| error.to_string())?;
        Ok(CheckpointHeader { refs, values, ..CheckpointHeader::default() })
    }

    pub(super) fn discard_checkpoint(&self, checkpoint: &Bytes) {
        if let Some(CheckpointHeader { keeper: Some(keeper), refs, .. }) = CheckpointHeader::of(checkpoint) {
            self.values.not_gone_out(keeper, &ids(&refs));
        }
    }

    /// A hosted actor has saved a checkpoint, or has logged a call.
    pub(super) fn on_checkpoint(&self, actor: ActorId, calls: u64, update: StateUpdate) {
        let answers = self.hosted.on_checkpoint(actor, calls, &update);
        if let Some((managing_node, lease)) = self.hosted.lease_of(actor) {
            let request = ActorRequest::Checkpoint { actor, lease, calls, updates: vec![update], answers };
            self.link.to_actor_manager(managing_node, request);
        } else if let StateUpdate::Checkpoint(unsent) = &update {
            self.discard_checkpoint(unsent);
        }
    }

    /// Decodes the checkpoint that a managing node has sent with an actor.
    ///
    /// # Errors
    /// If the checkpoint is damaged.
    pub fn import_checkpoint(&self, managing_node: NodeId, checkpoint: &Bytes) -> Result<Parts, TaskError> {
        let damaged = || TaskErrorKind::codec("a checkpoint", CheckpointHeader::defect(checkpoint));
        let (mut state, values) = CheckpointHeader::decode(checkpoint).ok_or_else(damaged)?;
        let CheckpointHeader { keeper, former_host, children, .. } =
            CheckpointHeader::of(checkpoint).ok_or_else(damaged)?;
        let counted = ids(&state);
        let me = self.link.me();
        let has_left_node = former_host.is_some_and(|former| former.node != me.node);
        for (index, actor) in &state.actors {
            if has_left_node
                && children.contains(&actor.id)
                && let Some(handle) = state.refs.get_mut(*index as usize)
            {
                handle.owner = me;
            }
        }
        let from = ProcessId::manager(managing_node);
        let WireForm::Inline(state) = self.values.import(from, state) else { return Err(damaged()) };
        if let Some(former_host) = former_host {
            self.claim(&children, former_host.node);
        }
        if let Some(lender) = keeper.or(former_host) {
            let borrowed = state.refs.iter().filter_map(|inner| inner.downcast_ref::<BorrowedRef>());
            let lent = borrowed.filter(|borrowed| keeper.is_some() || is_of_worker(borrowed));
            let objects: Vec<ObjectId> = lent.map(|borrowed| borrowed.wire().id).collect();
            let effects = self.values.references.on_restored(&objects, from, lender);
            self.values.carry_out_refs(effects);
        }
        self.values.take_over(managing_node, &counted);
        for (index, value) in values {
            let Some(reference) = state.refs.get(index as usize) else { continue };
            let Some(borrowed) = reference.downcast_ref::<BorrowedRef>() else { continue };
            let value = self.values.import(from, value);
            if keeper.is_none() {
                self.lineage.keep_restored(borrowed, value.clone());
            }
            borrowed.restore(value);
        }
        Ok(state)
    }

    /// Claims the children of a moved actor from the node that has parked them.
    fn claim(&self, children: &[ActorId], former_node: NodeId) {
        for child in children.iter().filter_map(|child| self.actors.find(*child)) {
            if child.owner() == self.link.me() {
                self.actors.on_owned(&child);
            }
            self.link.to_actor_manager(former_node, ActorRequest::Claim(child.id()));
        }
    }

    /// Saves the state of a hosted actor that is about to move.
    pub(super) fn save_for_move(self: &Arc<Self>, actor: ActorId, round: u32) {
        self.on_worker_thread(move |host| {
            let Some(engine) = host.link.engine() else { return };
            let Some(cell) = engine.actors.get(actor) else { return };
            let Some(save) = host.hosted.saver_of(actor) else { return };
            let Some((managing_node, _)) = host.hosted.lease_of(actor) else { return };
            let timers = cell.timers_of_life();
            for timer in &timers {
                timer.pause(round);
            }
            // Without this wait, the calls that the actor makes from its next host could overtake its calls from this host.
            let is_quiet = || {
                if timers.iter().any(TimerHandle::is_ticking) {
                    return false;
                }
                let (waiting, running) = cell.load();
                waiting == 0 && running == 0 && !host.actors.has_any_calls()
            };
            if !is_quiet() {
                blocking::blocked(&engine, || shutdown::wait_until(blocking::deadline_after(OWN_CALLS_MAX), is_quiet));
            }
            let state = if host.actors.timers_for(actor).is_some() {
                Err("its process has set timers for it, which end with that process".to_owned())
            } else if host.actors.has_delayed_calls() {
                Err("its later calls could overtake those that wait in its process".to_owned())
            } else {
                save(cell).and_then(|state| host.export_for_move(actor, round, &state))
            };
            if state.is_err() {
                for timer in &timers {
                    timer.resume(round);
                }
            }
            host.link.to_actor_manager(managing_node, ActorRequest::StateSaved { actor, round, state });
        });
    }

    fn export_for_move(&self, actor: ActorId, round: u32, state: &Parts) -> Result<Bytes, String> {
        check_nesting(state)?;
        let is_detached = self.hosted.owner_of(actor).is_some_and(ProcessId::is_manager);
        if !is_detached || state.refs.is_empty() {
            return self.export_checkpoint(actor, state);
        }
        let Some(Ok(handle)) = self.share_hosted(actor) else { return Err("it has ended".to_owned()) };
        let parked = self.park_children(state)?;
        let me = self.link.me();
        let children = parked.iter().map(|ParkedChild(child)| child.id()).collect();
        // The references are counted for the manager, since the next host can register only for an object that is shared.
        let refs_and_values = self.header_of(state, ProcessId::manager(me.node))?;
        let header = CheckpointHeader { former_host: Some(me), children, ..refs_and_values };
        let kept = KeptRefs::of(&self.actors, ids(&header.refs), Arc::new((parked, state.refs.clone())));
        let checkpoint = encode(&header, state)?;
        self.actors.keep_for_move(&handle, round, kept);
        Ok(checkpoint)
    }

    /// Parks the actors in a state that would end with this process, and waits until their states are saved.
    fn park_children(&self, state: &Parts) -> Result<Vec<ParkedChild>, String> {
        let handles = state.refs.iter().filter_map(RemoteActor::of_ref);
        let owned = handles.filter(|child| self.actors.ends_with_process(child.id()));
        let by_id: SortedMap<ActorId, Arc<RemoteActor>> = owned.map(|child| (child.id(), child)).collect();
        let children: Vec<_> = by_id.into_values().collect();
        if children.is_empty() {
            return Ok(Vec::new());
        }
        let stays =
            |child: &RemoteActor, why: &str| format!("its child {} cannot move with it: {why}", child.wire().label);
        if let Some(child) = children.iter().find(|child| self.values.references.is_lent(child.object(), None)) {
            return Err(stays(child, "another process has a handle to it"));
        }
        let parked: Vec<_> = children.into_iter().map(ParkedChild).collect();
        let node = self.link.me().node;
        let managers = vec![ProcessId::manager(node); parked.len()];
        let answers = self.queries.await_managers(&managers, |index, number| {
            let ParkedChild(child) = &parked[index];
            self.link.to_actor_manager(node, ActorRequest::Park { actor: child.id(), number });
        });
        let unanswered = || "its node has not saved its children".to_owned();
        let answers = answers.map_err(|_| unanswered())?;
        for (ParkedChild(child), answer) in parked.iter().zip(answers) {
            match answer {
                Some(QueryResult::Ready) => {}
                Some(QueryResult::Explained(obstacle)) => return Err(stays(child, &obstacle)),
                _ => return Err(unanswered()),
            }
        }
        Ok(parked)
    }

    /// The manager has refused the saved state, so the actor continues here.
    pub(super) fn stay(self: &Arc<Self>, actor: ActorId, round: u32) {
        // On a worker thread, since dropping the last reference to a timer drops its callback, which is user code.
        self.on_worker_thread(move |host| {
            let cell = host.link.engine().and_then(|engine| engine.actors.get(actor));
            if let Some(cell) = &cell {
                for timer in cell.timers_of_life() {
                    timer.resume(round);
                }
            }
            host.actors.release_round(actor, round);
        });
    }

    /// The managing node of a hosted actor was lost, so no round of its move gets an answer.
    pub(super) fn abandon_move(self: &Arc<Self>, actor: ActorId) {
        let kept = self.actors.take_kept_for_move(actor);
        self.run_user_code(move |_| drop(kept));
    }
}

impl ActorClient {
    /// Keeps the references of a checkpoint in place of those of the previous one. If `is_current` is false, releases the new references.
    pub(super) fn keep_refs(self: &Arc<Self>, actor: ActorId, host: ProcessId, refs: WireValue, is_current: bool) {
        let refs = self.values.import(host, refs);
        // The references are counted for the manager, since a later host can register only for an object that is shared.
        let manager = ProcessId::manager(self.link.me().node);
        let shared = self.values.export(manager, |exporter| exporter.value(refs.clone()));
        let objects = match &shared {
            Ok(shared) => ids(shared),
            Err(_) => Vec::new(),
        };
        let refs = KeptRefs::of(self, objects, Arc::new(refs));
        let unneeded = if is_current { self.replace_refs(actor, refs) } else { Some(refs) };
        self.run_user_code(move |_| drop(unneeded));
    }

    /// Releases the references of a move, once the new host has had time to register.
    pub(super) fn release_refs(self: &Arc<Self>, actor: ActorId) {
        let Some(refs) = self.take_refs(actor) else { return };
        let client = Arc::downgrade(self);
        let delivery = self.link.delivery();
        self.peers.spawn(async move {
            delivery.await;
            if let Some(client) = client.upgrade() {
                client.on_worker_thread(move |_| drop(refs));
            }
        });
    }
}
