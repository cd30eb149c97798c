//! The node process: starts and ends the components of a node.
//!
//! | component | responsibility |
//! |---|---|
//! | [`LocalScheduler`](local_scheduler::LocalScheduler) | grants leases of this node's workers |
//! | [`GlobalScheduler`](global_scheduler::GlobalScheduler) | chooses nodes for spilled demands and placement groups |
//! | [`WorkerPool`](worker_pool::WorkerPool) | starts and ends worker processes |
//! | [`ActorManager`](actor_manager::ActorManager) | places and restarts actors |
//! | [`ObjectManager`] | the node's object store, and transfers between nodes |
//! | [`Router`] | connections to this node's processes and to other nodes |
//! | `sessions` | resumes broken connections to other nodes |
//! | `members` | the node's lease in the control store, and the list of nodes |
//! | `takeover` | continues detached actors after the loss of their managing node |
//! | `drainer` | moves actors and objects away before the node ends |
//! | `disk_room` | keeps room for the control store |
//! | `state_server` | the node's task events and output; requests of the state API |
//! | `gcs_membership` | the node's replica of the control store |
//! | [`submissions`] | runs submitted programs as drivers |
//! | [`tools`] | requests of tools, also from other machines |
//! | [`assembly`] | waits for the cluster before the start |
//! | `entry` | founds, joins or continues a cluster |
//! | [`backup`] | copies of the control store, and new clusters from them |
//! | [`restart`] | the folder from which a node starts again |
//!
//! The first five components are Actix actors with a deterministic core each. All components share a [`NodeShared`].
//!
//! Every node runs all components, so after the start of a cluster nothing depends on the head.
//!
//! # Invariants
//!
//! - A node that cannot start reports why and leaves nothing behind.
//! - The workers of a node end with it, however it ends.
//! - A node that may be declared dead soon pauses its workers (`fence`). A node that was declared dead ends itself.

mod actor_addresses;
pub mod actor_manager;
pub mod address;
pub mod assembly;
pub mod backup;
mod cgroups;
mod cluster_view;
pub mod credentials;
mod detect;
mod disk_room;
mod dispatch;
pub mod drainer;
mod entry;
pub mod error;
mod executable_cache;
pub mod executables;
mod fence;
pub mod gcs_membership;
pub mod global_scheduler;
pub mod input_monitor;
mod lifecycle;
mod local_listener;
pub mod local_scheduler;
pub mod log_file;
mod members;
mod memory_monitor;
pub mod object_manager;
pub mod placement_groups;
mod process_table;
pub mod restart;
pub mod router;
mod sessions;
pub mod settings;
mod state_server;
pub mod submissions;
pub mod takeover;
pub mod tools;
pub mod topology;
pub mod worker_pool;

use std::{io, sync::Arc, time::Duration};

use actinic_actors_base::spawn;
use actinic_actors_wire::{
    gcs::{GcsServer, RemoteGcs},
    net::{tls::TlsFiles, Membership},
    protocol::{
        placement_groups::PlacementGroupMessage,
        run_dir::{NodeCard, NodeRunDir},
        Endpoints, NodeToNode, ProcessId,
    },
    state::archive::ArchiveWriter,
};
use actinic_gcs::{spec::NodeSpec, Millis, NodeId};
use actix::prelude::*;
use tokio::signal::unix::{signal, SignalKind};

/// For the simulation of maintenance.
#[doc(hidden)]
pub use self::gcs_membership::core as replica_placement;
pub use self::object_manager::{ObjectEvent, ObjectManager};
use self::{
    actor_addresses::ActorAddresses,
    actor_manager::ActorManagerEvent,
    cluster_view::ClusterState,
    dispatch::Callers,
    entry::Connected,
    executables::ExecutableStore,
    gcs_membership::LocalReplicas,
    global_scheduler::GlobalSchedulerEvent,
    input_monitor::InputMonitor,
    lifecycle::{Fenced, Lifecycle},
    local_scheduler::LocalSchedulerEvent,
    object_manager::store_config,
    process_table::ProcessTable,
    router::Router,
    sessions::NodeSessions,
    state_server::{Reporter, StateEvent},
    worker_pool::WorkerPoolEvent,
};
pub use self::{
    address::Misadvertised,
    cluster_view::ClusterView,
    credentials::NodeTls,
    error::NodeError,
    gcs_membership::GcsMembers,
    settings::{check_name, check_resource, check_text, NodeOptions, NodeSettings, WorkerLimits},
};

/// The longest time for the orderly end of a node: another node copies its replica of the control store, and then the group removes the
/// replica.
pub const STOP_MAX: Duration = Duration::from_secs(2 * actinic_actors_wire::gcs::server::HAND_OVER_MAX.as_secs() + 5);

/// A successor replaces a node that was declared dead. To join, it contacts the replicas of the control store, and at most this many
/// nodes from the list of nodes.
const CONTACTS_MAX: usize = 16;

/// State that all components of a node share.
pub struct NodeShared {
    /// The node's entry in the control store.
    pub spec: NodeSpec,
    /// The descriptor for processes on the same machine.
    pub card: NodeCard,
    /// The node's folder in the run directory.
    pub folder: NodeRunDir,
    pub router: Arc<Router>,
    pub exes: ExecutableStore,
    /// The cluster and the credentials of this node.
    pub membership: Membership,
    /// Certificate files of the operator.
    pub tls_files: Option<TlsFiles>,
    /// A client of the control store.
    pub gcs: RemoteGcs,
    addresses: ActorAddresses,
    processes: ProcessTable,
    cluster: ClusterState,
    sessions: NodeSessions,
    replicas: LocalReplicas,
    lifecycle: Lifecycle,
    submissions: submissions::Submissions,
}

actinic_actors_base::thread_safe!(NodeShared {
    spec,
    card,
    folder,
    router,
    exes,
    membership,
    tls_files,
    gcs,
    addresses,
    processes,
    cluster,
    sessions,
    replicas,
    lifecycle,
    submissions
});

impl NodeShared {
    /// Time since the node started.
    #[must_use]
    pub fn now(&self) -> Millis {
        self.lifecycle.now()
    }

    /// As [`NodeShared::now`], in microseconds.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        self.lifecycle.now_us()
    }

    /// Sends an event to the local scheduler.
    pub fn local(&self, event: LocalSchedulerEvent) {
        self.addresses.local(event);
    }

    /// Sends an event to this node's global scheduler.
    pub fn global(&self, event: GlobalSchedulerEvent) {
        self.addresses.global(event);
    }

    /// Delivers a message about a placement group to the component that handles it.
    pub fn group_frame(&self, from: NodeId, frame: PlacementGroupMessage) {
        match frame {
            PlacementGroupMessage::Gone(group) if from != self.spec.id => {
                self.global(GlobalSchedulerEvent::GroupGone(group));
                self.local(LocalSchedulerEvent::Group(from, Box::new(frame)));
            }
            PlacementGroupMessage::Prepared { group, round, taken } => {
                self.global(GlobalSchedulerEvent::GroupPrepared { from, group, round, taken });
            }
            frame => self.local(LocalSchedulerEvent::Group(from, Box::new(frame))),
        }
    }

    /// Sends a message about a placement group to another node or to this one.
    pub fn to_group_node(&self, node: NodeId, frame: PlacementGroupMessage) {
        if node == self.spec.id {
            self.group_frame(node, frame);
        } else {
            self.router.to_node(node, &NodeToNode::Group(frame));
        }
    }

    /// Sends an event to the worker pool.
    pub fn pool(&self, event: WorkerPoolEvent) {
        self.addresses.pool(event);
    }

    /// Sends an event to the object manager.
    pub fn objects(&self, event: ObjectEvent) {
        self.addresses.objects(event);
    }

    /// The address of a connected node.
    #[must_use]
    pub fn address_of(&self, node: NodeId) -> Option<String> {
        self.cluster.address_of(node)
    }

    /// Capacity of a node's object store in bytes; 0 if the node is not connected.
    #[must_use]
    pub fn object_store_bytes(&self, node: NodeId) -> u64 {
        if node == self.spec.id {
            self.spec.object_store_bytes
        } else {
            self.cluster.object_store_bytes(node)
        }
    }

    /// Sends an event to the actor manager.
    pub fn actors(&self, event: ActorManagerEvent) {
        self.addresses.actors(event);
    }

    /// Addresses of a process of this node, as another process can use them.
    #[must_use]
    pub fn endpoints_of(&self, process: ProcessId, owner: ProcessId) -> Endpoints {
        self.processes.endpoints_of(process, owner, &self.folder)
    }

    /// The head node while it is alive, whether or not it is connected.
    #[must_use]
    pub fn head_node(&self) -> Option<NodeId> {
        if self.spec.head {
            Some(self.spec.id)
        } else {
            self.cluster.head()
        }
    }

    /// The node that places the spilled demands of this node.
    #[must_use]
    pub fn scheduler_node(&self) -> NodeId {
        let view = self.cluster_view();
        let head = if view.topology == topology::Topology::Mesh { self.head_node() } else { None };
        view.topology.scheduler_of(self.spec.id, head, |node| self.router.has_node(node))
    }

    /// A process of this node has ended. The local scheduler notifies all other components and nodes.
    pub fn process_died(&self, process: ProcessId, reason: &str) {
        self.router.remove_process(process.worker);
        let Some(code) = self.processes.remove(process.worker) else { return };
        let _ = std::fs::remove_file(self.folder.process_socket(process.worker));
        self.addresses.state(StateEvent::Ended(Reporter::Process(process)));
        self.local(LocalSchedulerEvent::Ended(process, reason.to_owned()));
        if process == code.driver {
            self.processes.on_job_ended(code.job);
            self.pool(WorkerPoolEvent::JobEnded(code.job));
            self.global(GlobalSchedulerEvent::JobEnded(code.job));
            self.router.to_all_nodes(&NodeToNode::JobEnded(code.job));
        } else {
            self.pool(WorkerPoolEvent::Lost(process.worker));
        }
    }
}

/// Runs a node until it is asked to end. Calls `ready` when drivers can connect. If `ready` fails, the node ends in order. A
/// detached node starts its own session, so that signals from the terminal do not reach it.
///
/// # Errors
/// [`NodeError`]: nothing is left of the node.
pub fn run(settings: NodeSettings, ready: impl FnOnce(&NodeCard) -> io::Result<()>) -> Result<(), NodeError> {
    if !settings.attached {
        // `setsid` fails only for the leader of a process group. A terminal's signals for other groups do not reach such a leader.
        let _ = rustix::process::setsid();
    }
    run_in_session(settings, ready)
}

/// Like [`run`], in the session of the calling process.
///
/// # Errors
/// [`NodeError`]: nothing is left of the node.
pub fn run_in_session(
    settings: NodeSettings,
    ready: impl FnOnce(&NodeCard) -> io::Result<()>,
) -> Result<(), NodeError> {
    run_with(settings, NodeOptions::default(), ready).map(drop)
}

/// Like [`run_in_session`], with further options. If the node was declared dead and should join again, this returns the settings of its
/// successor.
///
/// # Errors
/// [`NodeError`]: nothing is left of the node.
pub fn run_with(
    settings: NodeSettings,
    options: NodeOptions,
    ready: impl FnOnce(&NodeCard) -> io::Result<()>,
) -> Result<Option<NodeSettings>, NodeError> {
    // Watch the standard input before anything else, because the start of a node can take long.
    let input = if settings.attached {
        let monitor = InputMonitor::start(io::stdin(), || ()).map_err(NodeError::System)?;
        Some(monitor)
    } else {
        None
    };
    let (shared, server, callers) = assemble(settings.clone(), options)?;
    let system = System::new();
    let served = system.block_on(serve(shared.clone(), &settings, &callers, input.as_ref(), ready));
    let outcome = match shared.lifecycle.fenced() {
        Some(Fenced::DeclaredDead) if shared.lifecycle.options.rejoins => {
            let settings = NodeSettings { listen: server.local_addr(), ..settings };
            Ok(Some(successor(&shared, settings)))
        }
        Some(why) => Err(NodeError::Fenced(why.to_string())),
        None => {
            members::leave(&shared);
            // A replica in a folder keeps its vote, since it can return.
            match shared.replicas.kept() {
                Some(_) => server.hand_over(),
                None => server.leave(),
            }
            Ok(None)
        }
    };
    // Threads of the arbiters may wait for a control store that has no majority.
    shared.gcs.disconnect();
    let served = match served {
        Ok(arbiters) => {
            for arbiter in arbiters {
                let _ = arbiter.join();
            }
            Ok(())
        }
        Err(error) => Err(error),
    };
    drop(server);
    // The cleanup does not wait for the drop of `shared`, since an ending thread may still hold a reference to it.
    if let Some(folder) = shared.replicas.kept() {
        folder.release();
    }
    shared.folder.remove();
    served?;
    outcome
}

/// The settings for the node that replaces this one. A successor with a `gcs_folder` finds its cluster there, and needs no `join`.
fn successor(shared: &NodeShared, settings: NodeSettings) -> NodeSettings {
    let mut nodes = shared.gcs_addresses().concat();
    nodes.extend(shared.card_now().nodes.into_iter().take(CONTACTS_MAX));
    let join = match shared.replicas.kept() {
        Some(_) => None,
        None => Some(nodes.join(",")),
    };
    NodeSettings { join, token: Some(shared.card.token.clone()), ..settings }
}

/// Creates everything that must exist before the first actor. An error here means that the node cannot start.
fn assemble(
    mut settings: NodeSettings,
    mut options: NodeOptions,
) -> Result<(Arc<NodeShared>, Arc<GcsServer>, Callers), NodeError> {
    settings.check().map_err(NodeError::Refused)?;
    options.check().map_err(NodeError::Refused)?;
    credentials::normalise(&mut settings, &mut options)?;
    let callers = Callers::default();
    let Connected { id, address, folder, trusted, server, gcs, replicas, cgroups } =
        entry::connect(&mut settings, &options, &callers)?;
    let (membership, token, gcs_addresses) = trusted;
    let cluster = membership.cluster;
    let is_head = settings.join.is_none();
    let head = settings.join.clone().unwrap_or_else(|| address.clone());
    let mut spec = detect::spec(&settings, id, &address);
    credentials::announce_tokens(&mut spec, [Some(&token), options.previous_token.as_deref()], &gcs)?;
    let card = NodeCard {
        node: spec.id.to_string(),
        pid: std::process::id(),
        address,
        head,
        cluster: format!("{cluster:032x}"),
        token,
        is_head,
        nodes: Vec::new(),
        attached: settings.attached,
    };
    let exes = match replicas.kept() {
        Some(kept) => ExecutableStore::open_durable(&kept.path().join(restart::EXECUTABLES))?,
        None => ExecutableStore::open(&folder.path().join("exe"))?,
    };
    let cache = executable_cache::ExecutableCache::from_environment()?;
    let exes = exes.with_cache(cache);
    let host = address::host_of_workers(&settings, &card.address);
    let shared = Arc::new(NodeShared {
        addresses: ActorAddresses::default(),
        processes: ProcessTable::new(spec.id, settings.apart, host, cgroups),
        cluster: ClusterState::new(gcs_addresses),
        sessions: NodeSessions::default(),
        replicas,
        lifecycle: Lifecycle::begin(options),
        submissions: submissions::Submissions::default(),
        router: Router::new(spec.id),
        spec,
        card,
        folder,
        exes,
        membership,
        tls_files: settings.tls.files.clone(),
        gcs,
    });
    Ok((shared, server, callers))
}

/// Starts the actors, and waits until the node must end. Returns the stopped arbiters that must be awaited.
async fn serve(
    shared: Arc<NodeShared>,
    settings: &NodeSettings,
    callers: &Callers,
    input: Option<&InputMonitor>,
    ready: impl FnOnce(&NodeCard) -> io::Result<()>,
) -> Result<[Arbiter; 2], NodeError> {
    // Install the signal handlers first, so that a signal during the start ends the node in order.
    let mut terminated = signal(SignalKind::terminate()).map_err(NodeError::System)?;
    let mut interrupted = signal(SignalKind::interrupt()).map_err(NodeError::System)?;
    let scheduling = Arbiter::new();
    let processes = Arbiter::new();
    let bulk = Arbiter::new();
    let mut config = store_config(Some(shared.spec.object_store_bytes as f64));
    config.spill_dir.clone_from(&shared.lifecycle.options.spill_dir);
    let objects = ObjectManager::new(shared.clone(), config)?;
    let store = objects.store();
    shared.addresses.set_objects(ObjectManager::start_in_arbiter(&bulk.handle(), |_| objects));
    let observing = Arbiter::new();
    let mut archive = None;
    if let Some(root) = &settings.history_folder {
        let writer = ArchiveWriter::create(root, NodeId(shared.membership.cluster), shared.spec.id)
            .map_err(NodeError::Folder)?;
        shared.submissions.keep_history(writer.submissions());
        archive = Some(writer);
    }
    shared.addresses.start_state_server(&shared, &observing.handle(), archive);
    shared.addresses.start(&shared, &scheduling.handle(), &processes.handle(), settings.idle_worker_timeout);
    // The socket opens before the node registers. Other nodes may place demands on a registered node, and its workers need the socket.
    local_listener::open(shared.clone())?;
    callers.open(&shared, Arbiter::current());
    let members = members::start(shared.clone(), Arbiter::current())?;
    let groups = gcs_membership::start(shared.clone())?;
    let fence = spawn::local(fence::keep(shared.clone()));
    let memory = spawn::local(memory_monitor::keep(shared.clone(), settings.limits.memory_threshold));
    let disk = spawn::local(disk_room::keep(shared.clone()));
    members::acquainted(&shared).await;
    tools::open(shared.clone())?;
    let submitting = submissions::start(&shared);
    shared.folder.publish(|| shared.card_now())?;
    let reported = ready(&shared.card);
    let mut hands_replica_over = true;
    tokio::select! {
        // If `ready` has failed, this branch ends the wait at once.
        () = std::future::ready(()), if reported.is_err() => tracing::info!("the node ends: its start was interrupted"),
        () = shared.lifecycle.stopped() => {
            if shared.lifecycle.fenced().is_none() {
                tracing::info!("the node ends as requested");
            }
        }
        _ = terminated.recv() => {
            tracing::info!("the node ends: received SIGTERM");
            tokio::select! {
                () = drainer::drain_for_grace(&shared) => {}
                _ = terminated.recv() => {}
                _ = interrupted.recv() => {}
            }
        }
        _ = interrupted.recv() => tracing::info!("the node ends: received SIGINT"),
        () = input_closed(input) => {
            tracing::info!("the node ends: its standard input was closed");
            hands_replica_over = false;
        }
    }
    shared.submissions.close();
    if shared.lifecycle.fenced().is_none() {
        if hands_replica_over {
            gcs_membership::hand_over(&shared).await;
        }
        shared.addresses.save_history().await;
        drainer::hand_history_over(&shared).await;
    }
    submitting.stop();
    observing.stop();
    fence.abort();
    memory.abort();
    disk.abort();
    drop((members, groups));
    // No worker may run once the node has left, so all are paused here. Dropping the pool kills them.
    fence::signal_workers(&shared, rustix::process::Signal::STOP).await;
    shared.submissions.signal(rustix::process::Signal::KILL);
    processes.stop();
    scheduling.stop();
    bulk.stop();
    store.close();
    Ok([processes, scheduling])
}

async fn input_closed(input: Option<&InputMonitor>) {
    match input {
        Some(input) => input.closed().await,
        None => std::future::pending().await,
    }
}
