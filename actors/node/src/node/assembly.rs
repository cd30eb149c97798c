//! Lets nodes start in any order: a new node waits until its cluster exists, or until the node may found the cluster.
//!
//! All nodes can have the same list of *heads*. A listed node that waits answers at its address, as a member of cluster 0.
//!
//! The founder is the head with a restored backup, or else the first head in the list.
//!
//! Invariant: a head founds a cluster only if all other heads answer that they wait. A restored head does not answer. So a replaced
//! disk or a cut network never causes a second cluster, and a restore never results in an empty cluster.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    time::{Duration, Instant},
};

use actinic_actors_base::error::sentence;
use actinic_actors_wire::{
    gcs::{GcsServer, ServerConfig},
    net::{Membership, NetError},
    protocol::run_dir,
};

use super::{
    address::{self, each_of},
    credentials, detect,
    dispatch::Callers,
    members,
    restart::{has_saved_node, RESTORED},
    NodeError, NodeOptions, NodeSettings,
};

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How a node finds its cluster.
#[derive(Clone, Debug, Default)]
pub struct Assembly {
    /// The addresses of the heads, separated by commas.
    pub heads: Option<String>,
    pub wait: Duration,
    /// Whether the settings have an address to listen on.
    pub has_listen: bool,
}

/// This node's entry in the list of heads. Its listener keeps the port bound while the node waits.
struct Place {
    address: String,
    _listener: TcpListener,
    _server: Option<GcsServer>,
}

/// What the other nodes have answered.
enum Survey {
    /// One of them has a cluster.
    ClusterExists,
    AllWait,
}

impl Assembly {
    /// Waits, and completes the settings for a start that joins, founds or returns.
    ///
    /// # Errors
    /// The last obstacle, if the time is over or another attempt would not help.
    pub fn complete(&self, settings: &mut NodeSettings, options: &mut NodeOptions) -> Result<(), NodeError> {
        credentials::normalise(settings, options)?;
        let is_restart = settings.gcs_folder.as_deref().is_some_and(has_saved_node);
        if let Some(heads) = &self.heads {
            settings.join = Some(heads.clone());
            // A returning founder stays the head.
            options.may_found = is_restart;
        }
        if is_restart {
            return Ok(());
        }
        if self.heads.is_some() && settings.token.is_none() && settings.tls.files.is_none() {
            let why = "--heads needs the same ACTINIC_TOKEN on all nodes; `actinic token --new` prints one";
            return Err(NodeError::Refused(why.to_owned()));
        }
        // This check precedes any connection. It ignores `join` if no address to listen on is given, since the default address is
        // chosen to suit the nodes in `join`.
        let join = if self.has_listen { settings.join.clone() } else { None };
        address::check(&NodeSettings { join, ..settings.clone() })?;
        let waits_to_join = !options.may_found && !self.wait.is_zero();
        let must_wait = self.heads.is_some() || waits_to_join;
        let mut is_listed = false;
        if must_wait && let Some(nodes) = settings.join.clone() {
            is_listed = self.wait_for(&nodes, settings, options)?;
        }
        if !self.has_listen && !is_listed {
            settings.listen = NodeSettings::listen_by_default(settings.join.as_deref())?;
        }
        Ok(())
    }

    /// Waits until the cluster exists, or until this node may found it. Returns whether this node is one of the heads.
    fn wait_for(&self, nodes: &str, settings: &mut NodeSettings, options: &NodeOptions) -> Result<bool, NodeError> {
        if let Some(node) = each_of(nodes).find(|node| !has_port(node)) {
            return Err(NodeError::NoCluster { address: node.to_owned(), why: "give HOST:PORT".to_owned() });
        }
        let began = Instant::now();
        let mut place = None;
        let mut previous_why: Option<String> = None;
        loop {
            if settings.token.is_none() {
                let local_nodes = run_dir::find()?;
                let local_member = run_dir::clusters_at(local_nodes, nodes).into_iter().flatten().next();
                settings.token = local_member.map(|found| found.card.token).filter(|token| !token.is_empty());
            }
            let credentials = credentials::of_newcomer(settings, options)?;
            if self.heads.is_some() && place.is_none() {
                place = self.take_place(nodes, settings, &credentials)?;
            }
            let own_address = place.as_ref().map(|place| place.address.as_str());
            let is_listed = own_address.is_some();
            let obstacle = match survey(nodes, own_address, &credentials) {
                Ok(Survey::ClusterExists) => return Ok(is_listed),
                Ok(Survey::AllWait) => {
                    let is_founder = is_listed && (is_restored(settings) || own_address == each_of(nodes).next());
                    if is_founder {
                        settings.join = None;
                        return Ok(true);
                    }
                    NodeError::NoCluster { address: nodes.to_owned(), why: "its heads still wait".to_owned() }
                }
                Err(error) => error,
            };
            let why = sentence(&obstacle);
            let is_repeated = previous_why.as_ref() == Some(&why);
            // A refusal is final only if it repeats, since a single one can come from a head that stops waiting. It is also not final while
            // a starting head on this machine has yet to publish its token.
            let lacks_token = settings.token.is_none() && !run_dir::starting().is_empty();
            let is_final = is_repeated && !is_temporary(&obstacle) && !lacks_token;
            if is_final || began.elapsed() >= self.wait {
                if is_restored(settings) && place.is_some() {
                    return Err(NodeError::Refused(format!(
                        "this head has a restored backup, and needs all other heads to wait with empty folders. Restore on \
                         only one head, and start all. The last error: {why}"
                    )));
                }
                return Err(obstacle);
            }
            if !is_repeated && is_temporary(&obstacle) {
                tracing::info!("waiting up to {} s for the cluster (--join-wait): {why}", self.wait.as_secs());
            }
            previous_why = Some(why);
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    /// Takes the first address in `heads` that leads to this node and has a free port.
    fn take_place(
        &self,
        heads: &str,
        settings: &mut NodeSettings,
        credentials: &Membership,
    ) -> Result<Option<Place>, NodeError> {
        let bind = |head| {
            let listen = self.listen_for(head, settings)?;
            let listener = TcpListener::bind(listen).ok()?;
            Some((head, listener))
        };
        let Some((head, listener)) = each_of(heads).find_map(bind) else { return Ok(None) };
        let listen = listener.local_addr()?;
        settings.listen = listen;
        settings.advertise = if head == listen.to_string() { None } else { Some(head.to_owned()) };
        let config =
            ServerConfig { listen, membership: credentials.clone(), shards: Vec::new(), limits: detect::net_limits() };
        let lacks_certificate = credentials.tls.is_on() && !credentials.tls.can_answer();
        let server = if is_restored(settings) || lacks_certificate {
            None
        } else {
            let listener = listener.try_clone()?;
            let server = GcsServer::start_with(listener, config, Callers::default().connection_sink())?;
            Some(server)
        };
        Ok(Some(Place { address: head.to_owned(), _listener: listener, _server: server }))
    }

    /// The address to listen on, if this node can be the head at the address `head`.
    fn listen_for(&self, head: &str, settings: &NodeSettings) -> Option<SocketAddr> {
        let (host, port) = head.rsplit_once(':')?;
        let port = port.parse().ok()?;
        if let Some(advertised) = &settings.advertise {
            if advertised != head {
                return None;
            }
            return Some(if self.has_listen { settings.listen } else { (Ipv4Addr::UNSPECIFIED, port).into() });
        }
        let mut own_addresses = address::own_addresses(head);
        if self.has_listen {
            let given = settings.listen;
            let covers_any_own_address = given.ip().is_unspecified() && port == given.port();
            let leads_to_given = if covers_any_own_address {
                own_addresses.next().is_some()
            } else {
                own_addresses.any(|at| at == given)
            };
            return leads_to_given.then_some(given);
        }
        // On Debian, the machine's own name resolves to loopback, but other machines resolve it differently.
        // So the node listens on all addresses.
        let is_name = host != "localhost" && address::bare(host).parse::<IpAddr>().is_err();
        own_addresses.next().map(|at| match at.ip() {
            IpAddr::V4(ip) if ip.is_loopback() && is_name => (Ipv4Addr::UNSPECIFIED, port).into(),
            IpAddr::V6(ip) if ip.is_loopback() && is_name => (Ipv6Addr::UNSPECIFIED, port).into(),
            _ => at,
        })
    }
}

fn has_port(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
}

fn is_restored(settings: &NodeSettings) -> bool {
    settings.gcs_folder.as_ref().is_some_and(|folder| folder.join(RESTORED).exists())
}

/// Asks the other nodes whether they have a cluster.
fn survey(nodes: &str, own_address: Option<&str>, credentials: &Membership) -> Result<Survey, NodeError> {
    let mut obstacle: Option<NodeError> = None;
    for node in each_of(nodes).filter(|node| Some(*node) != own_address) {
        match members::cluster_at(node, credentials) {
            Ok(Some(_)) => return Ok(Survey::ClusterExists),
            Ok(None) => {}
            // The refusal of a running node is more useful than the absence of another one.
            Err(error) => {
                if obstacle.as_ref().is_none_or(is_temporary) {
                    obstacle = Some(error.into());
                }
            }
        }
    }
    match obstacle {
        Some(obstacle) => Err(obstacle),
        None => Ok(Survey::AllWait),
    }
}

fn is_temporary(obstacle: &NodeError) -> bool {
    matches!(obstacle, NodeError::NoCluster { .. } | NodeError::Net(NetError::Io { .. } | NetError::Silent { .. }))
}
