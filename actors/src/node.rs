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
//! | `state_server` | the node's task events and output; requests of the state API |
//! | `gcs_membership` | the node's replica of the control store |
//! | [`restart`] | the folder from which a node starts again |
//!
//! The first five are Actix actors with a deterministic core each. All share a [`NodeShared`].
//!
//! Every node runs all components, so after the start of a cluster nothing depends on the head.
//!
//! # Invariants
//!
//! - A node that cannot start reports why and leaves nothing behind.
//! - The workers of a node end with it, however it ends.
//! - A node that was declared dead, or may be soon, ends itself (`fence`).

mod actor_addresses;
pub mod actor_manager;
pub mod address;
mod cgroups;
mod cluster_view;
pub mod credentials;
mod detect;
mod dispatch;
mod drainer;
pub mod error;
pub mod executables;
mod fence;
pub(crate) mod gcs_membership;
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
pub mod takeover;
pub mod topology;
pub mod worker_pool;

use std::{io, net::TcpListener, path::PathBuf, sync::Arc};

use actinic_gcs::{spec::NodeSpec, Millis, NodeId};
use actix::prelude::*;
use tokio::signal::unix::{signal, SignalKind};

pub use self::object_manager::{ObjectEvent, ObjectManager};
use self::{
    actor_addresses::ActorAddresses,
    actor_manager::ActorManagerEvent,
    cluster_view::ClusterState,
    credentials::Trusted,
    dispatch::Callers,
    executables::ExecutableStore,
    gcs_membership::LocalReplicas,
    global_scheduler::GlobalSchedulerEvent,
    input_monitor::InputMonitor,
    lifecycle::Lifecycle,
    local_scheduler::LocalSchedulerEvent,
    object_manager::store_config,
    process_table::ProcessTable,
    restart::{NodeFolder, SavedNode, MAJORITY_WAIT_MAX},
    router::Router,
    sessions::NodeSessions,
    state_server::{Reporter, StateEvent},
    worker_pool::WorkerPoolEvent,
};
pub use self::{
    address::{own_address, Misadvertised},
    cluster_view::ClusterView,
    credentials::NodeTls,
    detect::machine_memory,
    error::NodeError,
    gcs_membership::GcsMembers,
    settings::{check_name, check_resource, check_text, NodeSettings, WorkerLimits},
};
use crate::{
    gcs::{client::fresh_id, GcsServer, RemoteGcs, ServerConfig},
    net::{tls::TlsFiles, Membership, NetError},
    protocol::{
        placement_groups::PlacementGroupMessage,
        run_dir::{NodeCard, NodeRunDir},
        Endpoints, NodeToNode, ProcessId,
    },
    state::archive::ArchiveWriter,
};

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
    /// `None` if resources are only counted.
    cgroups: Option<cgroups::Cgroups>,
}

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
        match node == self.spec.id {
            true => self.spec.object_store_bytes,
            false => self.cluster.object_store_bytes(node),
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

    /// The head, whether or not it is connected, while it is alive.
    #[must_use]
    pub fn head_node(&self) -> Option<NodeId> {
        if self.spec.head {
            Some(self.spec.id)
        } else {
            self.cluster.head()
        }
    }

    /// The node that places the spilled demands of this one.
    #[must_use]
    pub fn scheduler_node(&self) -> NodeId {
        let view = self.cluster_view();
        let head = (view.topology == topology::Topology::Mesh).then(|| self.head_node()).flatten();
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

/// Runs a node until it is asked to end. Calls `ready` when drivers can connect. If that fails, the node ends in order. A
/// detached node starts its own session, so that signals from the terminal do not reach it.
///
/// # Errors
/// [`NodeError`]: nothing is left of the node.
pub fn run(settings: NodeSettings, ready: impl FnOnce(&NodeCard) -> io::Result<()>) -> Result<(), NodeError> {
    if !settings.attached {
        // Fails only for the leader of a process group, which is not affected by the terminal of other processes.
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
    // First, because a start can take long, too.
    let input = settings.attached.then(|| InputMonitor::start(io::stdin(), || ()));
    let input = input.transpose().map_err(NodeError::Folder)?;
    let (shared, server, callers) = assemble(settings.clone())?;
    let system = System::new();
    let mut ended = system.block_on(serve(shared.clone(), &settings, &callers, input.as_ref(), ready));
    if let Some(why) = shared.lifecycle.fenced() {
        // The node cannot write to the control store any more.
        ended = Err(NodeError::Fenced(why.to_owned()));
    } else {
        members::leave(&shared);
        server.leave();
        drop(server);
    }
    // An ending thread may still hold a reference to `shared`, so its drop is not awaited.
    shared.folder.remove();
    ended
}

/// Checks the settings against the machine.
fn check(settings: &NodeSettings) -> Result<(), NodeError> {
    address::check(settings)?;
    Ok(detect::check_resources(settings)?)
}

/// A node that has reached the control store of its cluster.
struct Connected {
    id: NodeId,
    address: String,
    folder: NodeRunDir,
    trusted: Trusted,
    server: Arc<GcsServer>,
    gcs: RemoteGcs,
    replicas: LocalReplicas,
    cgroups: Option<cgroups::Cgroups>,
}

/// Founds, joins or continues a cluster. For a restart, this changes the settings to those of the predecessor.
fn connect(settings: &mut NodeSettings, callers: &Callers) -> Result<Connected, NodeError> {
    let (kept, predecessor) = settings.gcs_folder.as_deref().map(NodeFolder::open).transpose()?.unzip();
    let predecessor = predecessor.flatten();
    let restart = kept.as_ref().zip(predecessor.as_ref());
    if let Some((kept, predecessor)) = restart {
        predecessor.apply(settings).map_err(|why| kept.unusable(why))?;
    }
    check(settings)?;
    let id = restart.map_or_else(fresh_id, |(kept, predecessor)| kept.successor_id(predecessor));
    let cgroups = settings
        .limits
        .cgroup
        .as_deref()
        .map(|root| cgroups::Cgroups::open(root, id))
        .transpose()
        .map_err(NodeError::Cgroup)?;
    let listen = settings.listen;
    let listener = TcpListener::bind(listen).map_err(|source| NodeError::Listen { address: listen, source })?;
    let bound = listener.local_addr()?;
    let address = address::advertised(settings, bound)?;
    let folder = NodeRunDir::make(id)?;
    let trusted = match (restart, &settings.join) {
        (Some((kept, before)), _) if before.address != address => return Err(kept.unusable(before.moved())),
        (Some((_, before)), _) => {
            let own = credentials::found(settings, before.cluster, (bound, &address), folder.path())?;
            (own.0, own.1, vec![before.contacts(settings)])
        }
        (None, None) => credentials::found(settings, id.0, (bound, &address), folder.path())?,
        (None, Some(nodes)) => credentials::join(settings, nodes)?,
    };
    let (membership, token, given) = &trusted;
    address::check_reach(settings, given.iter().flatten().map(String::as_str))?;
    let (cluster, is_head) = (membership.cluster, settings.join.is_none());
    let is_founder = is_head && restart.is_none();
    let gcs_folder = settings.gcs_folder.clone().unwrap_or_else(|| folder.path().join("gcs"));
    let shards = gcs_membership::at_start(&gcs_folder, cluster, id, is_founder.then_some(&address));
    let config = ServerConfig { listen: bound, membership: membership.clone(), shards, limits: detect::net_limits() };
    let server = Arc::new(GcsServer::start_with(listener, config, callers.connection_sink())?);
    let gcs = match restart {
        Some(_) => reconnect(membership, given.clone())?,
        None => RemoteGcs::connect(membership, given.clone())?,
    };
    if is_founder {
        members::found(&gcs, settings.cluster)?;
    }
    if let Some(kept) = &kept {
        let (advertise, address, token) = (settings.advertise.clone(), address.clone(), token.clone());
        let replicas = given.concat();
        kept.save(SavedNode { cluster, node: id.0, is_head, listen: bound, advertise, address, token, replicas })?;
    }
    let replicas = LocalReplicas::new(&server, gcs_folder, kept, predecessor.map(|before| NodeId(before.node)));
    Ok(Connected { id, address, folder, trusted, server, gcs, replicas, cgroups })
}

/// Connects a restarted node to the control store, which needs the return of other nodes, too.
fn reconnect(membership: &Membership, shards: Vec<Vec<String>>) -> Result<RemoteGcs, NodeError> {
    tracing::info!(replicas = shards.concat().join(","), "restarting; waiting for a majority of the control store");
    RemoteGcs::connect_within(membership, shards, MAJORITY_WAIT_MAX).map_err(|error| match error {
        NetError::NoLeader { .. } => NodeError::NoMajority { source: error },
        error => error.into(),
    })
}

/// Everything that must exist before the first actor. Errors here are errors of the start.
fn assemble(mut settings: NodeSettings) -> Result<(Arc<NodeShared>, Arc<GcsServer>, Callers), NodeError> {
    settings.check().map_err(NodeError::Refused)?;
    let callers = Callers::default();
    let Connected { id, address, folder, trusted, server, gcs, replicas, cgroups } = connect(&mut settings, &callers)?;
    let (membership, token, given) = trusted;
    let (cluster, is_head) = (membership.cluster, settings.join.is_none());
    let head = settings.join.clone().unwrap_or_else(|| address.clone());
    let spec = detect::spec(&settings, id, &address);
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
        Some(kept) => ExecutableStore::open_durable(&kept.path().join("exe"))?,
        None => ExecutableStore::open(&folder.path().join("exe"))?,
    };
    // Other machines reach an advertised address that is not the node's own only at the node's port, not at its workers.
    let host = card.address.rsplit_once(':').filter(|_| settings.advertise.is_none());
    let host = host.map(|(host, _)| address::bare(host).to_owned());
    let shared = Arc::new(NodeShared {
        addresses: ActorAddresses::default(),
        processes: ProcessTable::new(spec.id, settings.apart, host),
        cluster: ClusterState::new(given),
        sessions: NodeSessions::default(),
        replicas,
        lifecycle: Lifecycle::begin(),
        cgroups,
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

/// Starts the actors, and waits until the node must end.
async fn serve(
    shared: Arc<NodeShared>,
    settings: &NodeSettings,
    callers: &Callers,
    input: Option<&InputMonitor>,
    ready: impl FnOnce(&NodeCard) -> io::Result<()>,
) -> Result<(), NodeError> {
    // First, so that a signal during the start ends the node in order.
    let mut asked = signal(SignalKind::terminate()).map_err(NodeError::Folder)?;
    let mut interrupted = signal(SignalKind::interrupt()).map_err(NodeError::Folder)?;
    let (scheduling, processes, bulk) = (Arbiter::new(), Arbiter::new(), Arbiter::new());
    let config = store_config(Some(shared.spec.object_store_bytes as f64));
    let objects = ObjectManager::new(shared.clone(), config)?;
    let store = objects.store();
    shared.addresses.set_objects(ObjectManager::start_in_arbiter(&bulk.handle(), |_| objects));
    let observing = Arbiter::new();
    let create = |root: &PathBuf| ArchiveWriter::create(root, NodeId(shared.membership.cluster), shared.spec.id);
    let archive = settings.history_folder.as_ref().map(create).transpose().map_err(NodeError::Folder)?;
    shared.addresses.start_state_server(&shared, &observing.handle(), archive);
    shared.addresses.start(&shared, &scheduling.handle(), &processes.handle(), settings.idle_worker_timeout);
    // Before the node registers: other nodes may then place demands here, and their workers connect to this socket.
    local_listener::open(shared.clone())?;
    callers.open(&shared, Arbiter::current());
    let members = members::start(shared.clone(), Arbiter::current())?;
    let groups = gcs_membership::start(shared.clone())?;
    let fence = actix_rt::spawn(fence::keep(shared.clone()));
    let memory = actix_rt::spawn(memory_monitor::keep(shared.clone(), settings.limits.memory_threshold));
    members::acquainted(&shared).await;
    shared.folder.publish(|| shared.card_now())?;
    let reported = ready(&shared.card);
    tokio::select! {
        () = std::future::ready(()), if reported.is_err() => tracing::info!("the node ends: its start was interrupted"),
        () = shared.lifecycle.stopped() => tracing::info!("the node ends as requested"),
        _ = asked.recv() => tracing::info!("the node ends: received SIGTERM"),
        _ = interrupted.recv() => tracing::info!("the node ends: received SIGINT"),
        () = input_closed(input) => tracing::info!("the node ends: its standard input was closed"),
    }
    if shared.lifecycle.fenced().is_none() {
        shared.addresses.save_history().await;
    }
    observing.stop();
    fence.abort();
    memory.abort();
    drop((members, groups));
    // Dropping the pool closes the standard inputs of the workers, which then exit.
    processes.stop();
    scheduling.stop();
    bulk.stop();
    store.close();
    let _ = processes.join();
    let _ = scheduling.join();
    Ok(())
}

async fn input_closed(input: Option<&InputMonitor>) {
    match input {
        Some(input) => input.closed().await,
        None => std::future::pending().await,
    }
}
