//! How a starting node enters its cluster: it founds one, joins one, or returns to the cluster of its [predecessor](super::restart).
//!
//! The node connects to the first shard of the control store, which lists the other shards.
//!
//! Invariant: a start that fails or is killed can be repeated.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs},
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors_wire::{
    gcs::{client::fresh_id, GcsServer, RemoteGcs, ServerConfig},
    net::{frame::Refusal, Membership, NetError},
    protocol::run_dir::NodeRunDir,
};
use actinic_gcs::{replica::Addresses, NodeId};

use super::{
    address, backup,
    cgroups::Cgroups,
    credentials::{self, Trusted},
    detect,
    dispatch::Callers,
    gcs_membership::{core::replica_of, GcsMembers, LocalReplicas, ReplicaHome},
    members,
    restart::{NodeFolder, SavedNode},
    settings::NodeOptions,
    NodeError, NodeSettings,
};

/// How long a new node waits for a leader of the control store.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(10);
/// Time limit for finding out whether a process listens at an address. Linux reports an unreachable neighbour after 3 s.
const PROBE_MAX: Duration = Duration::from_secs(5);
/// Pause before the search for the leader is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A node that has reached the control store of its cluster.
pub(super) struct Connected {
    pub(super) id: NodeId,
    pub(super) address: String,
    pub(super) folder: NodeRunDir,
    pub(super) trusted: Trusted,
    pub(super) server: Arc<GcsServer>,
    pub(super) gcs: RemoteGcs,
    pub(super) replicas: LocalReplicas,
    pub(super) cgroups: Option<Cgroups>,
}

/// Founds, joins or continues a cluster. Afterwards, `settings.join` is `None` only for a head.
pub(super) fn connect(
    settings: &mut NodeSettings,
    options: &NodeOptions,
    callers: &Callers,
) -> Result<Connected, NodeError> {
    let mut kept = None;
    let mut predecessor = None;
    if let Some(path) = &settings.gcs_folder {
        let (folder, saved) = NodeFolder::open(path)?;
        kept = Some(folder);
        predecessor = saved;
    }
    let restart = if let Some(kept) = &kept
        && let Some(predecessor) = &predecessor
    {
        Some((kept, predecessor))
    } else {
        None
    };
    adjust_settings(settings, options, kept.as_ref(), predecessor.as_ref())?;
    address::check(settings)?;
    detect::check_resources(settings)?;
    let id = match restart {
        Some((kept, predecessor)) => kept.successor_id(predecessor),
        None => fresh_id(),
    };
    let mut cgroups = None;
    if let Some(root) = &settings.limits.cgroup {
        let opened = Cgroups::open(root, id).map_err(NodeError::Cgroup)?;
        cgroups = Some(opened);
    }
    let listen = settings.listen;
    let listener = TcpListener::bind(listen).map_err(|source| NodeError::Listen { address: listen, source })?;
    let bound = listener.local_addr()?;
    let address = address::advertised(settings, bound)?;
    let folder = NodeRunDir::make(id)?;
    let (membership, token, mut shard_addresses) = if let Some((kept, predecessor)) = restart {
        if predecessor.address != address {
            return Err(kept.unusable(predecessor.moved()));
        }
        let (membership, token, _) =
            credentials::found(settings, predecessor.cluster, (bound, &address), folder.path())?;
        (membership, token, vec![predecessor.contacts(settings)])
    } else if let Some(nodes) = &settings.join {
        credentials::join(settings, options, &without(nodes, &address))?
    } else {
        credentials::found(settings, id.0, (bound, &address), folder.path())?
    };
    let others = without(settings.join.as_deref().unwrap_or_default(), &address);
    let membership = credentials::with_previous(membership, settings, options, &others)?;
    if options.may_found && predecessor.as_ref().is_some_and(|predecessor| predecessor.is_head) {
        settings.join = None;
    }
    address::check_reach(settings, shard_addresses.iter().flatten().map(String::as_str))?;
    let cluster = membership.cluster;
    let is_head = settings.join.is_none();
    let is_founder = is_head && restart.is_none();
    let gcs_folder = settings.gcs_folder.clone().unwrap_or_else(|| folder.path().join("gcs"));
    let home = ReplicaHome { folder: gcs_folder, cluster, node: id, election_timeout: options.election_timeout };
    let founder = Addresses::from([(replica_of(id), address.clone())]);
    let shard_count = options.gcs_shards as usize;
    let shards = if is_founder { home.founded(&founder, shard_count) } else { home.kept() };
    if is_founder && let Some(kept) = &kept {
        kept.begin_founding()?;
        if kept.is_restored() {
            backup::unpack(kept.path(), &shards).map_err(|error| kept.unusable(error.to_string()))?;
        }
    }
    // The node tries its local address first, since the advertised name may not resolve yet. The local address does not work with a
    // certificate of the operator, which is valid only for the advertised name.
    let tries_local_first = !shards.is_empty() && settings.advertise.is_some() && settings.tls.files.is_none();
    let config = ServerConfig { listen: bound, membership: membership.clone(), shards, limits: detect::net_limits() };
    let server = GcsServer::start_with(listener, config, callers.connection_sink())?;
    let server = Arc::new(server);
    let connect_to_gcs = |shard_addresses: &[Vec<String>]| {
        let mut contacts = shard_addresses.to_vec();
        for (shard, addresses) in contacts.iter_mut().enumerate() {
            // Other nodes may join through this node before it has read the control store.
            server.set_known(shard, addresses.clone());
            if tries_local_first {
                addresses.insert(0, local_address(bound).to_string());
            }
        }
        match restart {
            Some(_) => {
                let has_folders = true;
                reconnect(&membership, &contacts, options.gcs_wait(has_folders))
            }
            None => Ok(find_leader(&membership, &contacts, LEADER_WAIT_MAX)?),
        }
    };
    let mut gcs = connect_to_gcs(&shard_addresses)?;
    let row = if is_founder {
        members::found(&gcs, settings.cluster, vec![founder; shard_count])?
    } else {
        await_founding(&gcs, cluster)?
    };
    if shard_count > 1 && shard_count != row.voters.len() {
        tracing::warn!(
            shards = row.voters.len(),
            "--gcs-shards is ignored: the cluster was founded with another number"
        );
    }
    if row.voters.len() > 1 {
        shard_addresses = row.addresses();
        gcs = connect_to_gcs(&shard_addresses)?;
    }
    if let Some(kept) = &kept {
        let advertise = settings.advertise.clone();
        let address = address.clone();
        let token = token.clone();
        let replicas = shard_addresses[0].clone();
        kept.save(SavedNode { cluster, node: id.0, is_head, listen: bound, advertise, address, token, replicas })?;
    }
    let replicas = LocalReplicas::new(&server, home, kept, predecessor.map(|saved| NodeId(saved.node)));
    let trusted = (membership, token, shard_addresses);
    Ok(Connected { id, address, folder, trusted, server, gcs, replicas, cgroups })
}

/// Changes the settings to those of the predecessor, or to those of a head if the node must found its cluster.
fn adjust_settings(
    settings: &mut NodeSettings,
    options: &NodeOptions,
    kept: Option<&NodeFolder>,
    predecessor: Option<&SavedNode>,
) -> Result<(), NodeError> {
    if let Some(kept) = kept
        && let Some(predecessor) = predecessor
    {
        return predecessor.apply(settings, options.previous_token.as_deref()).map_err(|why| kept.unusable(why));
    }
    let Some(nodes) = &settings.join else { return Ok(()) };
    if options.may_found && nodes.split(',').map(str::trim).all(is_vacant) {
        tracing::info!(nodes, "founding a new cluster, since no node runs at these addresses");
        settings.join = None;
    } else if let Some(kept) = kept
        && kept.is_restored()
    {
        return Err(kept.unusable(
            "it has a restored cluster, so its node joins no other; stop the nodes of the cluster that runs, empty their folders, and start this node with `--head` alone, or among the `--heads`".to_owned(),
        ));
    }
    Ok(())
}

/// Waits briefly until the founder has prepared the control store, since the founder would otherwise declare this node dead. The
/// founder registers after that preparation, and its id is the id of the cluster.
fn await_founding(gcs: &RemoteGcs, cluster: u128) -> Result<GcsMembers, NodeError> {
    let began = Instant::now();
    while matches!(gcs.node_info(NodeId(cluster)), Ok(None)) && began.elapsed() < LEADER_WAIT_MAX {
        std::thread::sleep(RETRY_PAUSE / 10);
    }
    let row = GcsMembers::read(gcs).map_err(|error| NodeError::Refused(error.to_string()))?;
    if row.voters.is_empty() {
        return Err(NodeError::Refused("the first node has not finished founding the cluster; see its log".to_owned()));
    }
    Ok(row)
}

/// Whether no process listens at an address. A timeout proves nothing, so it gives `false`.
fn is_vacant(address: &str) -> bool {
    let Ok(mut resolved) = address.to_socket_addrs() else { return true };
    resolved.all(|at| match TcpStream::connect_timeout(&at, PROBE_MAX) {
        Ok(_) => false,
        Err(error) => error.kind() != io::ErrorKind::TimedOut,
    })
}

/// The list of `nodes` without this node, which would not answer yet.
fn without(nodes: &str, own: &str) -> String {
    nodes.split(',').filter(|node| node.trim() != own).collect::<Vec<_>>().join(",")
}

/// The address at which this machine reaches its own listener.
fn local_address(bound: SocketAddr) -> SocketAddr {
    match bound.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST, bound.port()).into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST, bound.port()).into(),
        _ => bound,
    }
}

/// Connects a restarted node to the control store. The store may lack a majority until other nodes have restarted, too.
fn reconnect(membership: &Membership, shards: &[Vec<String>], within: Duration) -> Result<RemoteGcs, NodeError> {
    tracing::info!(replicas = shards.concat().join(","), "restarting; waiting for a majority of the control store");
    find_leader(membership, shards, within).map_err(|error| {
        let lacks_majority = is_of_another_process(&error) || matches!(error, NetError::NoLeader { .. });
        if lacks_majority {
            NodeError::NoMajority { source: error }
        } else {
            error.into()
        }
    })
}

/// Whether an error can mean that another node has taken the address of a voter. Such a node has no replica, or is in another cluster.
fn is_of_another_process(error: &NetError) -> bool {
    matches!(
        error,
        NetError::Tls { .. }
            | NetError::Refused { refusal: Refusal::Shard(_) | Refusal::Cluster { .. } | Refusal::Token, .. }
    )
}

fn find_leader(membership: &Membership, shards: &[Vec<String>], within: Duration) -> Result<RemoteGcs, NetError> {
    let began = Instant::now();
    loop {
        let time_left = within.saturating_sub(began.elapsed());
        let connected = RemoteGcs::connect_within(membership, shards.to_vec(), time_left);
        let has_met_another_process = connected.as_ref().is_err_and(is_of_another_process);
        let should_retry = has_met_another_process && began.elapsed() + 2 * RETRY_PAUSE < within;
        if !should_retry {
            return connected;
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}
