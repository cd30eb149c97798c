//! The Actix addresses of the node's components. Events that arrive before a component has started are dropped.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use actinic_actors_wire::{
    protocol::ClusterStatus,
    state::{archive::ArchiveWriter, demand::NodeDemand},
};
use actinic_gcs::{NodeId, WorkerId};
use actix::prelude::*;
use bytes::Bytes;

use super::{
    actor_manager::{ActorManager, ActorManagerEvent, Unsettled},
    drainer::{Drainer, DrainerEvent, Survey},
    global_scheduler::{GetManagedGroups, GetOverview, GetWaitingGroups, GlobalScheduler, GlobalSchedulerEvent},
    local_scheduler::{core::Served, Describe, GetDemand, Leases, LocalScheduler, LocalSchedulerEvent, Vacate},
    object_manager::{BulkCaller, Figures, LastCopies, ObjectEvent, ObjectManager},
    state_server::{Backlog, HandOver, SaveTables, StateEvent, StateServer, ToolRequest},
    takeover::{Takeover, TakeoverEvent},
    worker_pool::{Processes, WorkerPool, WorkerPoolEvent},
    NodeShared,
};

/// How long an ending node waits for the control store in order to complete the node's history.
const SAVE_WAIT_MAX: Duration = Duration::from_millis(300);

#[derive(Default)]
pub(super) struct ActorAddresses {
    local: OnceLock<Addr<LocalScheduler>>,
    global: OnceLock<Addr<GlobalScheduler>>,
    pool: OnceLock<Addr<WorkerPool>>,
    objects: OnceLock<Addr<ObjectManager>>,
    actors: OnceLock<Addr<ActorManager>>,
    takeover: OnceLock<Addr<Takeover>>,
    drainer: OnceLock<Addr<Drainer>>,
    state: OnceLock<Addr<StateServer>>,
    pub(super) backlog: Backlog,
}

fn send<A, E>(to: &OnceLock<Addr<A>>, event: E)
where
    A: Actor<Context = Context<A>> + Handler<E>,
    E: Message<Result = ()> + Send + 'static,
{
    if let Some(to) = to.get() {
        to.do_send(event);
    }
}

impl ActorAddresses {
    /// Records the address of the object manager, which has started.
    pub(super) fn set_objects(&self, objects: Addr<ObjectManager>) {
        let _ = self.objects.set(objects);
    }

    /// Starts the other actors: those that schedule on the arbiter `scheduling`, and the rest on `processes`. The pool ends
    /// workers that are idle for `idle_max`.
    pub(super) fn start(
        &self,
        shared: &Arc<NodeShared>,
        scheduling: &ArbiterHandle,
        processes: &ArbiterHandle,
        idle_max: Duration,
    ) {
        let for_local = shared.clone();
        let for_global = shared.clone();
        let for_pool = shared.clone();
        let for_actors = shared.clone();
        let local = LocalScheduler::start_in_arbiter(scheduling, move |_| LocalScheduler::new(for_local));
        let global = GlobalScheduler::start_in_arbiter(scheduling, move |_| GlobalScheduler::new(for_global));
        let actor_processes = shared.lifecycle.options.actor_processes;
        let pool =
            WorkerPool::start_in_arbiter(processes, move |_| WorkerPool::new(for_pool, idle_max, actor_processes));
        let actors = ActorManager::start_in_arbiter(scheduling, move |_| ActorManager::new(for_actors));
        let manager = actors.clone();
        shared.router.set_manager(move |frame| manager.do_send(ActorManagerEvent::Received(Box::new(frame))));
        let _ = self.local.set(local);
        let _ = self.global.set(global);
        let _ = self.pool.set(pool);
        let _ = self.actors.set(actors);
        let takeover = Takeover::new(shared.clone());
        let _ = self.takeover.set(Takeover::start_in_arbiter(processes, |_| takeover));
        let drainer = Drainer::new(shared.clone());
        let _ = self.drainer.set(Drainer::start_in_arbiter(processes, |_| drainer));
    }

    pub(super) fn start_state_server(
        &self,
        shared: &Arc<NodeShared>,
        arbiter: &ArbiterHandle,
        archive: Option<ArchiveWriter>,
    ) {
        let shared = shared.clone();
        let _ = self.state.set(StateServer::start_in_arbiter(arbiter, |_| StateServer::new(shared, archive)));
    }

    pub(super) fn state(&self, event: StateEvent) {
        if self.backlog.admits(&event) {
            send(&self.state, event);
        }
    }

    /// The encoded report for a tool. `None` once the node ends.
    pub(super) async fn report(&self, want: Bytes) -> Option<Bytes> {
        let server = self.state.get()?;
        server.send(ToolRequest(want)).await.ok()
    }

    pub(super) async fn save_history(&self) {
        if let Some(server) = self.state.get() {
            let _ = server.send(SaveTables).timeout(SAVE_WAIT_MAX).await;
        }
    }

    /// Gives the task events and the output of this node to the node `heir`.
    pub(super) async fn hand_history_over(&self, heir: NodeId) {
        if let Some(server) = self.state.get() {
            let _ = server.send(HandOver(heir)).await;
        }
    }

    /// What the schedulers wait for. `None` once the node ends.
    pub(super) async fn demand(&self) -> Option<NodeDemand> {
        let global = self.global.get()?;
        let groups = global.send(GetWaitingGroups).await.ok()?;
        let local = self.local.get()?;
        let demand = local.send(GetDemand).await.ok()?;
        Some(NodeDemand { groups, ..demand })
    }

    pub(super) fn drainer(&self, event: DrainerEvent) {
        send(&self.drainer, event);
    }

    /// Requests the return of all leases, and collects what the actors still have. `None` once the node ends.
    pub(super) async fn survey(&self) -> Option<Survey> {
        // The components are surveyed in the order in which work passes through them.
        let local = self.local.get()?;
        let mut leases = local.send(Vacate).await.ok()?;
        let global = self.global.get()?;
        let groups = global.send(GetManagedGroups).await.ok()?;
        leases.extend(groups.into_iter().map(|group| (None, group)));
        let pool = self.pool.get()?;
        let processes = pool.send(Processes).await.ok()?;
        let object_manager = self.objects.get()?;
        let objects = object_manager.send(LastCopies).await.ok()?;
        let actor_manager = self.actors.get()?;
        let actors = actor_manager.send(Unsettled).await.ok()?;
        Some(Survey { leases, workers: processes.len(), objects, actors, ..Survey::default() })
    }

    pub(super) fn takeover(&self, event: TakeoverEvent) {
        send(&self.takeover, event);
    }

    pub(super) fn local(&self, event: LocalSchedulerEvent) {
        send(&self.local, event);
    }

    pub(super) fn global(&self, event: GlobalSchedulerEvent) {
        send(&self.global, event);
    }

    pub(super) fn pool(&self, event: WorkerPoolEvent) {
        send(&self.pool, event);
    }

    pub(super) fn objects(&self, event: ObjectEvent) {
        send(&self.objects, event);
    }

    pub(super) fn actors(&self, event: ActorManagerEvent) {
        send(&self.actors, event);
    }

    /// Another node has connected to transfer objects.
    pub(super) fn object_connection(&self, caller: BulkCaller) {
        send(&self.objects, caller);
    }

    /// The workers that serve a lease, and the ids of all worker processes. `None` once the node ends.
    pub(super) async fn workers(&self) -> Option<(Vec<Served>, Vec<(WorkerId, u32)>)> {
        let local = self.local.get()?;
        let leases = local.send(Leases).await.ok()?;
        let pool = self.pool.get()?;
        let processes = pool.send(Processes).await.ok()?;
        Some((leases, processes))
    }

    pub(super) async fn missing_builds(&self) -> Vec<(actinic_gcs::ActorId, String)> {
        let Some(actors) = self.actors.get() else { return Vec::new() };
        actors.send(super::actor_manager::MissingBuilds).await.unwrap_or_default()
    }

    /// The state of the cluster, as far as the actors know it.
    pub(super) async fn status(&self) -> ClusterStatus {
        let mut status = ClusterStatus::default();
        if let Some(global) = self.global.get()
            && let Ok(overview) = global.send(GetOverview).await
        {
            status.nodes = overview.nodes;
            status.waiting =
                overview.unschedulable.iter().map(|(_, why)| why.clone()).chain(overview.obstacles).collect();
            status.unschedulable = overview.unschedulable;
        }
        if let Some(local) = self.local.get() {
            let (waiting, leases) = local.send(Describe).await.unwrap_or_default();
            status.waiting.extend(waiting);
            status.leases = leases;
        }
        if let Some(pool) = self.pool.get() {
            let missing = pool.send(super::worker_pool::MissingExecutables).await.unwrap_or_default();
            status.waiting.extend(missing);
        }
        let missing_builds = self.missing_builds().await.into_iter();
        status.waiting.extend(missing_builds.map(|(actor, why)| format!("actor {actor}: {why}")));
        if let Some(objects) = self.objects.get() {
            status.objects = objects.send(Figures).await.unwrap_or_default();
        }
        status
    }
}
