//! Passes each event to all parts of the worker that it concerns. Most events come from the [ports](super::ports) of lower parts.

use std::sync::{Arc, Weak};

use actinic_actors_base::{data::codec::AnyRef, placement::GROUP_REMOVED, supervision::Exit};
use actinic_actors_engine::runtime::{
    engine::Engine,
    remote_object::OnRecovered,
    resource_scheduler::group_refused,
    task::{Task, TaskHead},
};
use actinic_actors_wire::protocol::{
    placement_groups::PlacementGroupRequest, ActorRequest, ActorStatus, Locator, ProcessId, WireActor, WireRef,
    WorkerToNode, WorkerToWorker,
};
use actinic_gcs::{ActorId, NodeId, ObjectId, PlacementGroupId, TaskId};

use super::{
    poller::connection::PeerConnection,
    ports::{PeerEvents, Reruns, SharedActor, ValueEvents},
    relayed::Relayed,
    remote_connections::DeferredEvent,
    CoreWorker,
};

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
        let may_be_alive = self.peers.remote_connection_ended(process, peer, reason);
        if !may_be_alive {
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
        self.actors.receive_actor(from, counted_as, actor).into_ref()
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

    fn actor(&self, actor: ActorId) -> Option<Arc<dyn SharedActor>> {
        let actor = self.actors.find(actor)?;
        Some(actor)
    }

    fn open_stream(&self, task: TaskId) -> Option<Arc<dyn Task>> {
        let (_, stream_task) = self.submitter.streams.unfinished(task)?;
        Some(stream_task)
    }
}

impl CoreWorker {
    /// Removes a group. Everything that runs in it ends.
    pub fn remove_group(&self, group: PlacementGroupId) {
        let effects = self.submitter.on_group_removed(group);
        self.submitter.carry_out(effects);
        self.link.send(&WorkerToNode::Group(PlacementGroupRequest::Remove(group)));
        // The nodes also end the group's actors, but a later call of this process could reach an actor before that happens.
        for actor in &self.actors.in_group(group) {
            let drain = false;
            actor.end(GROUP_REMOVED, drain);
        }
        let waiting = self.groups.remove(group);
        if let Some(engine) = self.link.engine() {
            engine.gcs.group_removed(group);
        }
        if let Some(on_placed) = waiting {
            on_placed(Err(group_refused(group, "it was removed before it was placed")));
        }
    }

    /// A node was lost, and with it all actors that it managed, except the detached actors.
    pub(super) fn managing_node_died(&self, node: NodeId, reason: &str) {
        let reason = format!("its managing node was lost: {reason}");
        self.queries.on_lost(|_, to| to == ProcessId::manager(node));
        let mut owners = self.actors.owners();
        let lowest_id = ActorId(0);
        owners.extend(self.actors.timed_from(lowest_id));
        for (actor, owner) in owners {
            if owner.is_manager() {
                // The lost node may have managed the detached actor, so the last request may be lost. That request is sent again.
                if self.actors.has_ended(actor) {
                    let end = ActorRequest::End { actor, reason: "it was killed".to_owned(), drain: false };
                    self.link.to_manager_of(actor, owner, end);
                }
                self.link.to_manager_of(actor, owner, ActorRequest::Watch(actor));
            } else if owner.node == node {
                let reason = reason.clone();
                let exit = Exit::Failed(reason.clone());
                self.actors
                    .on_actor_status(actor, ActorStatus::Dead { reason, exit, cause: None, host_answers: false });
            }
        }
        self.host.abandon_hosted(|hosted| hosted.managing_node == node && !hosted.is_detached, &reason);
    }
}
