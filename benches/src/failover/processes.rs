//! The replicas of a measurement: processes of this program.
//!
//! A replica ends with its parent, because the parent's exit closes the replica's standard input.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use actinic_actors::{
    gcs::{
        server::{ask_admin, AdminReply, AdminRequest, ReplicaSummary},
        GcsServer, ServerConfig, ShardSpec, ShardStore,
    },
    net::{
        tls::{Identity, Tls},
        Membership, NetLimits,
    },
};
use actinic_bench_harness::machine::free_address;
use actinic_gcs::{
    replica::{Addresses, Bootstrap, ReplicaConfig, ReplicaId},
    store::{RocksOptions, StoreIdentity},
};

use super::network::Network;
use crate::row::Outcome;

const CLUSTER: u128 = 10;
const REPLICAS: u64 = 3;
/// The port in a separate network, where every port is free.
const PORT: u16 = 7_000;
/// The join token, which is required beyond loopback. It need not be secret, since the cluster exists for a minute in its own
/// network.
const TOKEN: &str = "failover";
/// The maximum time until the replicas agree on a leader.
const AGREE_MAX: Duration = Duration::from_secs(20);

/// Connections beyond loopback are encrypted. The first replica creates the certificate in the replicas' folder.
fn membership(folder: &Path, beyond_loopback: bool) -> Outcome<Membership> {
    let plain = Membership::new(CLUSTER, Some(TOKEN.to_owned()))?;
    if !beyond_loopback {
        return Ok(plain);
    }
    let identity = Identity::at(&folder.join("identity.pem"))?;
    let tls = Tls::of_identity(identity)?;
    Ok(plain.with_tls(tls))
}

pub(super) struct Processes {
    folder: PathBuf,
    network: Option<Network>,
    addresses: Addresses,
    membership: Membership,
    children: Vec<Child>,
}

impl Processes {
    /// Starts the replicas: on loopback, or each in its place of the network.
    ///
    /// # Errors
    /// If a process cannot be started.
    pub(super) fn start(folder: &Path, network: Option<Network>) -> Outcome<Self> {
        let mut addresses = Addresses::new();
        for id in 1..=REPLICAS {
            let address = if network.is_some() {
                format!("{}:{PORT}", Network::address(id))
            } else {
                free_address()?.to_string()
            };
            addresses.insert(ReplicaId(id), address);
        }
        let membership = membership(folder, network.is_some())?;
        let mut this = Self { folder: folder.to_owned(), network, addresses, membership, children: Vec::new() };
        for id in 1..=REPLICAS {
            let child = this.spawn(id)?;
            this.children.push(child);
        }
        Ok(this)
    }

    fn spawn(&self, id: u64) -> Outcome<Child> {
        let program = std::env::current_exe()?;
        let mut command = match &self.network {
            Some(network) => network.command(id, &program),
            None => Command::new(program),
        };
        let addresses: Vec<&str> = self.addresses.values().map(String::as_str).collect();
        command.args(["--gcs-replica", &id.to_string(), &addresses.join(",")]).arg(&self.folder);
        Ok(command.stdin(Stdio::piped()).spawn()?)
    }

    pub(super) fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    pub(super) fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Waits until all replicas have the same leader.
    ///
    /// # Errors
    /// If they do not agree in time.
    pub(super) fn leader(&self) -> Outcome<u64> {
        let start = Instant::now();
        loop {
            let leaders: Vec<_> = self.addresses.values().map(|address| self.leader_at(address)).collect();
            let all_agree = leaders.windows(2).all(|pair| pair[0] == pair[1]);
            if all_agree && let Some(ReplicaId(leader)) = leaders[0] {
                return Ok(leader);
            }
            if start.elapsed() > AGREE_MAX {
                return Err("the replicas do not agree on a leader".into());
            }
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// The leader according to the replica at this address.
    fn leader_at(&self, address: &str) -> Option<ReplicaId> {
        self.status(address)?.leader
    }

    fn status(&self, address: &str) -> Option<ReplicaSummary> {
        match ask_admin(address, &self.membership, &AdminRequest::Status) {
            Ok(AdminReply::Status(replicas)) => replicas.into_iter().next(),
            _ => None,
        }
    }

    fn child(&mut self, id: u64) -> Outcome<&mut Child> {
        let id = usize::try_from(id)?;
        let child = id.checked_sub(1).and_then(|at| self.children.get_mut(at));
        Ok(child.ok_or("this replica does not run")?)
    }

    pub(super) fn pid(&mut self, id: u64) -> Outcome<u32> {
        Ok(self.child(id)?.id())
    }

    /// Kills a replica with `kill -9`.
    pub(super) fn kill(&mut self, id: u64) -> Outcome<()> {
        Ok(self.child(id)?.kill()?)
    }

    /// Starts a killed replica again.
    pub(super) fn revive(&mut self, id: u64) -> Outcome<()> {
        self.child(id)?.wait()?;
        let revived = self.spawn(id)?;
        let child = self.child(id)?;
        *child = revived;
        Ok(())
    }

    /// Cuts or restores the link of a replica.
    pub(super) fn set_link(&self, id: u64, up: bool) -> Outcome<()> {
        let network = self.network.as_ref().ok_or("loopback cannot be cut")?;
        network.set_link(id, up)
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Runs one replica until its standard input is closed: implements `--gcs-replica`.
///
/// # Errors
/// If the server does not start.
pub(crate) fn replica(id: u64, addresses: &str, folder: &Path) -> Outcome<()> {
    let ids = (1..).map(ReplicaId);
    let addresses: Addresses = ids.zip(addresses.split(',').map(str::to_owned)).collect();
    let own_address = addresses.get(&ReplicaId(id)).ok_or("there is no such replica")?;
    let listen: std::net::SocketAddr = own_address.parse()?;
    let store = ShardStore::Rocks {
        path: folder.join(id.to_string()),
        identity: StoreIdentity { cluster: CLUSTER, shard: 0, replica: id },
        options: RocksOptions::default(),
    };
    let shard = ShardSpec {
        index: 0,
        replica: ReplicaConfig::new(ReplicaId(id), u64::from(std::process::id())),
        bootstrap: Bootstrap::Found(addresses),
        store,
    };
    let beyond_loopback = !listen.ip().is_loopback();
    let membership = membership(folder, beyond_loopback)?;
    let config = ServerConfig { listen, membership, shards: vec![shard], limits: NetLimits::default() };
    let server = GcsServer::start(config)?;
    std::io::stdin().read_to_end(&mut Vec::new())?;
    server.shut_down();
    Ok(())
}
