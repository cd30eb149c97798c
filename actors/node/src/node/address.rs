//! Chooses the address on which a node listens, and the one that it advertises to other nodes.
//!
//! Invariants:
//! - A node never advertises an address that other machines cannot use, such as `0.0.0.0`.
//! - A node of a cluster with several machines does not advertise a loopback address.
//! - No packet is sent to find a route.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket},
};

use actinic_actors_wire::net::own_address::{own_address_towards, ELSEWHERE};

use super::{NodeError, NodeSettings};

/// The reason why other machines cannot use an advertised address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misadvertised {
    /// It does not have the form `HOST:PORT`.
    Form,
    /// Its port is 0.
    Port,
    /// Its host is `0.0.0.0` or `[::]`.
    Host,
}

impl fmt::Display for Misadvertised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Form => "it is not of the form HOST:PORT",
            Self::Port => "its port is 0, which accepts no connections",
            Self::Host => "it means any address, which other machines cannot use",
        })
    }
}

impl NodeSettings {
    /// The default address to listen on, with any free port. The default is loopback, unless a node in `join` has another address. Then it
    /// is this machine's address on the route to that node.
    ///
    /// # Errors
    /// [`NodeError::NoCluster`] if no address in `join` can be resolved or reached.
    pub fn listen_by_default(join: Option<&str>) -> Result<SocketAddr, NodeError> {
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let Some(nodes) = join else { return Ok(loopback) };
        let failed = |why: String| NodeError::NoCluster { address: nodes.to_owned(), why };
        let mut found: Vec<SocketAddr> = Vec::new();
        let mut errors = Vec::new();
        for node in each_of(nodes) {
            match node.to_socket_addrs() {
                Ok(addresses) => found.extend(addresses),
                Err(error) => errors.push(error),
            }
        }
        if found.is_empty() {
            let why = match errors.first() {
                Some(error) => error.to_string(),
                None => "no address was given".to_owned(),
            };
            return Err(failed(why));
        }
        found.retain(|at| !is_loopback(at.ip()));
        if found.is_empty() {
            return Ok(loopback);
        }
        match found.iter().find_map(|at| own_address_towards(at.ip())) {
            Some(own) => Ok(SocketAddr::new(own, 0)),
            None => Err(failed("no route leads there from this machine".to_owned())),
        }
    }
}

/// Checks the addresses in the settings before anything starts.
pub(super) fn check(settings: &NodeSettings) -> Result<(), NodeError> {
    if let Some(address) = &settings.advertise {
        let refused = |why| NodeError::Misadvertised { address: address.clone(), why };
        let (host, port) = address.rsplit_once(':').ok_or(refused(Misadvertised::Form))?;
        let bare_host = bare(host);
        let is_v6_without_brackets = bare_host == host && host.contains(':');
        let port: u16 = port.parse().map_err(|_| refused(Misadvertised::Form))?;
        if bare_host.is_empty() || is_v6_without_brackets {
            return Err(refused(Misadvertised::Form));
        }
        if port == 0 {
            return Err(refused(Misadvertised::Port));
        }
        if bare_host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_unspecified()) {
            return Err(refused(Misadvertised::Host));
        }
    }
    check_reach(settings, joined_nodes(settings))
}

fn joined_nodes(settings: &NodeSettings) -> impl Iterator<Item = &str> {
    each_of(settings.join.as_deref().unwrap_or_default())
}

/// Refuses a loopback address if one of `others` is on another machine. A node there could not connect, and would declare this node
/// dead.
pub(super) fn check_reach<'a>(
    settings: &NodeSettings,
    others: impl IntoIterator<Item = &'a str>,
) -> Result<(), NodeError> {
    if !is_loopback(settings.listen.ip()) {
        return Ok(());
    }
    let advertises_other_address = settings.advertise.as_deref().is_some_and(|address| !leads_to_loopback(address));
    if advertises_other_address {
        return Ok(());
    }
    match others.into_iter().find(|other| leads_beyond_loopback(other)) {
        None => Ok(()),
        Some(other) => Err(NodeError::Loopback { listen: settings.listen, other: other.to_owned() }),
    }
}

/// The address that a node advertises if its listener is bound to `bound`.
pub(super) fn advertised(settings: &NodeSettings, bound: SocketAddr) -> Result<String, NodeError> {
    if let Some(address) = &settings.advertise {
        return Ok(address.clone());
    }
    let bound_ip = bound.ip().to_canonical();
    if !bound_ip.is_unspecified() {
        return Ok(bound.to_string());
    }
    // A listener on 0.0.0.0 does not receive IPv6.
    let can_receive = |ip: &IpAddr| ip.is_ipv4() || bound_ip.is_ipv6();
    let joined_ips = joined_nodes(settings).flat_map(resolve).map(|at| at.ip().to_canonical());
    let remote_ips = joined_ips.filter(|ip| !is_loopback(*ip));
    let mut destinations = remote_ips.chain(ELSEWHERE).filter(can_receive);
    let address = match destinations.find_map(own_address_towards) {
        Some(own) if !is_loopback(own) => SocketAddr::new(own, bound.port()).to_string(),
        _ => return Err(NodeError::Unspecified { listen: settings.listen }),
    };
    tracing::info!(%bound, address, "advertising this address; `--advertise` sets another one");
    Ok(address)
}

/// The host of an address, without the brackets of IPv6.
pub(super) fn bare(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

/// Splits a list at commas.
pub(super) fn each_of(nodes: &str) -> impl Iterator<Item = &str> {
    nodes.split(',').map(str::trim).filter(|node| !node.is_empty())
}

/// The socket addresses to which `address` resolves and that belong to this machine.
pub(super) fn own_addresses(address: &str) -> impl Iterator<Item = SocketAddr> + use<> {
    resolve(address).into_iter().filter(|at| UdpSocket::bind((at.ip(), 0)).is_ok())
}

/// The address on which a restarted node listens: `former` if this machine still has it, or else the address of the `advertised` name.
pub(super) fn listen_again(former: SocketAddr, advertised: Option<&str>) -> SocketAddr {
    let is_own = UdpSocket::bind((former.ip(), 0)).is_ok();
    if is_own {
        return former;
    }
    let Some(name) = advertised else { return former };
    let ip = match own_addresses(name).next().map(|own| own.ip()) {
        // On Debian, the machine's own name resolves to loopback, but other machines resolve it differently.
        // So the node listens on all addresses.
        Some(own) if is_loopback(own) && !name.starts_with("localhost:") => match own {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        },
        Some(own) => own,
        None => former.ip(),
    };
    SocketAddr::new(ip, former.port())
}

/// The host at which other machines reach the workers of a node with this `address`. `None` for a forwarded port, since such a port
/// leads only to the node.
pub(super) fn host_of_workers(settings: &NodeSettings, address: &str) -> Option<String> {
    if settings.advertise.is_none() {
        return address.rsplit_once(':').map(|(host, _)| bare(host).to_owned());
    }
    // The workers are addressed by IP, but a certificate of the operator is valid only for the name.
    let may_use_ip = settings.tls.files.is_none();
    let is_direct = |at: &SocketAddr| at.port() == settings.listen.port();
    own_addresses(address).find(|at| !is_loopback(at.ip()) && is_direct(at) && may_use_ip).map(|at| at.ip().to_string())
}

fn resolve(address: &str) -> Vec<SocketAddr> {
    match address.to_socket_addrs() {
        Ok(addresses) => addresses.collect(),
        Err(_) => Vec::new(),
    }
}

fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

fn leads_to_loopback(address: &str) -> bool {
    let resolved = resolve(address);
    !resolved.is_empty() && resolved.iter().all(|at| is_loopback(at.ip()))
}

fn leads_beyond_loopback(address: &str) -> bool {
    resolve(address).iter().any(|at| !is_loopback(at.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use actinic_actors_wire::net::own_address::own_address;

    fn settings(listen: &str, join: Option<&str>, advertise: Option<&str>) -> NodeSettings {
        NodeSettings {
            join: join.map(str::to_owned),
            token: None,
            tls: Default::default(),
            listen: listen.parse().unwrap(),
            advertise: advertise.map(str::to_owned),
            resources: Default::default(),
            labels: Default::default(),
            gcs_folder: None,
            history_folder: None,
            dashboard: None,
            cluster: Default::default(),
            limits: crate::node::WorkerLimits::NONE,
            idle_worker_timeout: Default::default(),
            attached: true,
            apart: false,
        }
    }

    #[test]
    fn the_default_address_is_that_of_the_route_to_the_cluster() {
        let by_default = |join: Option<&str>| NodeSettings::listen_by_default(join).map(|at| at.to_string());
        for join in [None, Some("127.0.0.1:7000"), Some("localhost:7000"), Some("127.0.0.1:7000,127.0.0.1:7001")] {
            assert_eq!(by_default(join).unwrap(), "127.0.0.1:0", "{join:?}");
        }
        let nowhere = by_default(Some(" , ")).unwrap_err().to_string();
        assert!(nowhere.contains("no address was given"), "{nowhere}");
        let unreachable = by_default(Some("no port here")).unwrap_err().to_string();
        assert!(unreachable.contains("no cluster found at no port here"), "{unreachable}");
        let Some(own) = own_address().filter(IpAddr::is_ipv4) else {
            println!("the rest is passed over: this machine has no default route");
            return;
        };
        // The route to an address of this machine starts at that same address.
        for join in [format!("{own}:7000"), format!("127.0.0.1:7000, {own}:7000")] {
            assert_eq!(by_default(Some(&join)).unwrap(), format!("{own}:0"));
        }
    }

    #[test]
    fn a_loopback_node_joins_no_cluster_of_other_hosts() {
        let local = [None, Some("127.0.0.1:7000"), Some("[::1]:7000,127.0.0.1:7000")];
        for join in local {
            check(&settings("127.0.0.1:0", join, None)).unwrap();
        }
        for (listen, join) in [("127.0.0.1:0", "10.0.0.1:7000"), ("[::1]:0", "127.0.0.1:1,10.0.0.1:7000")] {
            let refused = check(&settings(listen, Some(join), None)).unwrap_err().to_string();
            assert!(refused.contains(listen) && refused.contains("10.0.0.1:7000"), "{refused}");
            assert!(refused.contains("leave `--listen` out"), "{refused}");
        }
        let remote = Some("10.0.0.1:7000");
        check(&settings("10.0.0.2:0", remote, None)).unwrap();
        check(&settings("0.0.0.0:0", remote, None)).unwrap();
        // Another program forwards the connections.
        check(&settings("127.0.0.1:0", remote, Some("10.0.0.2:7000"))).unwrap();
        check(&settings("127.0.0.1:0", remote, Some("127.0.0.1:7001"))).unwrap_err();
        // The joined node may list others.
        check_reach(&settings("127.0.0.1:0", None, None), ["127.0.0.1:1"]).unwrap();
        check_reach(&settings("127.0.0.1:0", None, None), ["127.0.0.1:1", "10.0.0.1:1"]).unwrap_err();
    }

    #[test]
    fn an_invalid_advertised_address_is_refused() {
        let refused = |address| check(&settings("127.0.0.1:0", None, Some(address))).unwrap_err().to_string();
        for address in ["0.0.0.0:7000", "[::]:7000", "[::ffff:0.0.0.0]:7000"] {
            assert!(refused(address).contains("means any address"), "{address}");
        }
        assert!(refused("10.0.0.1:0").contains("port is 0"));
        for address in ["10.0.0.1", ":7000", "10.0.0.1:http", "fe80::1:7000", "10.0.0.1:70000"] {
            assert!(refused(address).contains("of the form HOST:PORT"), "{address}");
        }
        for address in ["10.0.0.1:7000", "head.example:7000", "[fe80::1]:7000"] {
            check(&settings("127.0.0.1:0", None, Some(address))).unwrap();
        }
    }

    #[test]
    fn a_wildcard_listener_advertises_the_node_s_own_address() {
        let advertised_for = |listen: &str, join: Option<&str>, advertise: Option<&str>| {
            let bound = listen.replace(":0", ":7000").parse().unwrap();
            advertised(&settings(listen, join, advertise), bound)
        };
        assert_eq!(advertised_for("127.0.0.1:0", None, None).unwrap(), "127.0.0.1:7000");
        assert_eq!(advertised_for("0.0.0.0:0", None, Some("head.example:1")).unwrap(), "head.example:1");
        match own_address().filter(IpAddr::is_ipv4) {
            Some(own) => {
                assert_eq!(advertised_for("0.0.0.0:0", None, None).unwrap(), format!("{own}:7000"));
                assert_eq!(advertised_for("0.0.0.0:0", Some("127.0.0.1:1"), None).unwrap(), format!("{own}:7000"));
                assert_eq!(
                    advertised_for("0.0.0.0:0", Some(&format!("{own}:1")), None).unwrap(),
                    format!("{own}:7000")
                );
                let everywhere: SocketAddr =
                    advertised_for("[::]:0", Some(&format!("{own}:1")), None).unwrap().parse().unwrap();
                assert_eq!(everywhere, SocketAddr::new(own, 7000));
            }
            None => {
                let refused = advertised_for("0.0.0.0:0", None, None).unwrap_err().to_string();
                assert!(refused.contains("--advertise HOST:PORT"), "{refused}");
            }
        }
    }
}
