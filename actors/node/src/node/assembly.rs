//! Lets nodes start in any order: a new node waits until its cluster exists, or until it may found it.
//!
//! All nodes can have the same list of *heads*. A listed node that waits answers at its address, as a member of cluster 0.
//!
//! The founder is the head with a restored backup, or else the first one.
//!
//! Invariant: a head founds a cluster only if all other heads answer that they wait. A restored one does not answer. So a replaced
//! disk or a cut network never causes a second cluster, and a restore never an empty one.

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

const AGAIN: Duration = Duration::from_millis(200);

/// How a node finds its cluster.
#[derive(Clone, Debug, Default)]
pub struct Assembly {
    /// Addresses, separated by commas.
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
        // Before any connection. The default address to listen on suits the other nodes.
        address::check(&NodeSettings { join: settings.join.clone().filter(|_| self.has_listen), ..settings.clone() })?;
        let must_wait = self.heads.is_some() || !(options.may_found || self.wait.is_zero());
        let is_listed = match settings.join.clone().filter(|_| must_wait) {
            Some(nodes) => self.wait_for(&nodes, settings, options)?,
            None => false,
        };
        if !self.has_listen && !is_listed {
            settings.listen = NodeSettings::listen_by_default(settings.join.as_deref())?;
        }
        Ok(())
    }

    /// Returns whether this node is one of the heads.
    fn wait_for(&self, nodes: &str, settings: &mut NodeSettings, options: &NodeOptions) -> Result<bool, NodeError> {
        if let Some(node) =
            each_of(nodes).find(|node| node.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()))
        {
            return Err(NodeError::NoCluster { address: node.to_owned(), why: "give HOST:PORT".to_owned() });
        }
        let began = Instant::now();
        let mut place = None;
        let mut reported = String::new();
        loop {
            if settings.token.is_none() {
                let here = run_dir::clusters_at(run_dir::find()?, nodes).into_iter().flatten().next();
                settings.token = here.map(|found| found.card.token).filter(|token| !token.is_empty());
            }
            let credentials = credentials::of_newcomer(settings, options)?;
            if self.heads.is_some() && place.is_none() {
                place = self.take_place(nodes, settings, &credentials)?;
            }
            let own = place.as_ref().map(|place| place.address.as_str());
            let obstacle = match survey(nodes, own, &credentials) {
                Ok(true) => return Ok(own.is_some()),
                Ok(false) if own.is_some() && (is_restored(settings) || own == each_of(nodes).next()) => {
                    settings.join = None;
                    return Ok(true);
                }
                Ok(false) => NodeError::NoCluster { address: nodes.to_owned(), why: "its heads still wait".to_owned() },
                Err(error) => error,
            };
            let why = sentence(&obstacle);
            // One refusal can come from a head that stops waiting. A starting head of this machine has not published its token.
            let lacks_token = settings.token.is_none() && !run_dir::starting().is_empty();
            let is_final = why == reported && !may_pass(&obstacle) && !lacks_token;
            if is_final || began.elapsed() >= self.wait {
                if is_restored(settings) && place.is_some() {
                    return Err(NodeError::Refused(format!(
                        "this head has a restored backup, and needs all other heads to wait with empty folders. Restore on \
                         only one head, and start all. The last error: {why}"
                    )));
                }
                return Err(obstacle);
            }
            if why != reported && may_pass(&obstacle) {
                actinic_actors_base::log!(
                    info,
                    "waiting up to {} s for the cluster (--join-wait): {why}",
                    self.wait.as_secs()
                );
            }
            reported = why;
            std::thread::sleep(AGAIN);
        }
    }

    /// Takes the first of the heads that leads to this node and has a free port.
    fn take_place(
        &self,
        heads: &str,
        settings: &mut NodeSettings,
        credentials: &Membership,
    ) -> Result<Option<Place>, NodeError> {
        let bind = |head| Some((head, TcpListener::bind(self.listen_for(head, settings)?).ok()?));
        let Some((head, listener)) = each_of(heads).find_map(bind) else { return Ok(None) };
        let listen = listener.local_addr()?;
        settings.listen = listen;
        settings.advertise = Some(head.to_owned()).filter(|head| *head != listen.to_string());
        let config =
            ServerConfig { listen, membership: credentials.clone(), shards: Vec::new(), limits: detect::net_limits() };
        let server = match is_restored(settings) || (credentials.tls.is_on() && !credentials.tls.can_answer()) {
            true => None,
            false => Some(GcsServer::start_with(listener.try_clone()?, config, Callers::default().connection_sink())?),
        };
        Ok(Some(Place { address: head.to_owned(), _listener: listener, _server: server }))
    }

    /// The address to listen on, if this node can be the head with this address.
    fn listen_for(&self, head: &str, settings: &NodeSettings) -> Option<SocketAddr> {
        let given = self.has_listen.then_some(settings.listen);
        let (host, port) = head.rsplit_once(':')?;
        let port = port.parse().ok()?;
        if let Some(advertised) = &settings.advertise {
            return (advertised == head).then_some(given.unwrap_or((Ipv4Addr::UNSPECIFIED, port).into()));
        }
        let mut own = address::own_addresses(head);
        if let Some(given) = given {
            return own.any(|at| at == given || (given.ip().is_unspecified() && port == given.port())).then_some(given);
        }
        // Debian resolves the machine's own name to loopback, unlike the other machines.
        let is_name = host != "localhost" && address::bare(host).parse::<IpAddr>().is_err();
        own.next().map(|at| match at.ip() {
            IpAddr::V4(ip) if ip.is_loopback() && is_name => (Ipv4Addr::UNSPECIFIED, port).into(),
            IpAddr::V6(ip) if ip.is_loopback() && is_name => (Ipv6Addr::UNSPECIFIED, port).into(),
            _ => at,
        })
    }
}

fn is_restored(settings: &NodeSettings) -> bool {
    settings.gcs_folder.as_ref().is_some_and(|folder| folder.join(RESTORED).exists())
}

/// Returns true if one of the other nodes has a cluster, and false if all of them wait.
fn survey(nodes: &str, own: Option<&str>, credentials: &Membership) -> Result<bool, NodeError> {
    let mut obstacle: Option<NodeError> = None;
    for node in each_of(nodes).filter(|node| Some(*node) != own) {
        match members::cluster_at(node, credentials) {
            Ok(Some(_)) => return Ok(true),
            Ok(None) => {}
            // The refusal of a running node is more useful than the absence of another one.
            Err(error) => obstacle = obstacle.filter(|earlier| !may_pass(earlier)).or(Some(error.into())),
        }
    }
    obstacle.map_or(Ok(false), Err)
}

fn may_pass(obstacle: &NodeError) -> bool {
    matches!(obstacle, NodeError::NoCluster { .. } | NodeError::Net(NetError::Io { .. } | NetError::Silent { .. }))
}
