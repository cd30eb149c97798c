//! Replicas of the control store in this process, connected as in a cluster.
//!
//! A group has one server for each replica on loopback, each with its own threads and TCP connections, and one client. The servers
//! end with the group.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::{Duration, Instant};

use actinic_actors::{
    gcs::{
        server::{ask_admin, AdminReply, AdminRequest, ReplicaSummary},
        GcsServer, Pending, RemoteGcs, ServerConfig, ShardSpec, ShardStore,
    },
    net::{Membership, NetLimits},
};
use actinic_gcs::{
    replica::{Addresses, Bootstrap, ReplicaConfig, ReplicaId},
    shard::Request,
    store::{Durability, RocksOptions, StoreIdentity},
    tables::{KeyValueWrite, Reply},
};

use crate::row::Outcome;

const CLUSTER: u128 = 7;
/// The maximum time until a group has a leader.
const PATIENCE: Duration = Duration::from_secs(10);

/// A group and its client.
pub(crate) struct Group {
    pub(crate) client: RemoteGcs,
    membership: Membership,
    addresses: Vec<String>,
    _servers: Vec<GcsServer>,
}

/// The store of replica `id`, in a subfolder of `folder`.
pub(crate) fn on_disk(folder: &Path, id: u64, durability: Durability) -> ShardStore {
    ShardStore::Rocks {
        path: folder.join(id.to_string()),
        identity: StoreIdentity { cluster: CLUSTER, shard: 0, replica: id },
        options: RocksOptions { durability, ..RocksOptions::default() },
    }
}

impl Group {
    /// Starts one shard with `replicas` replicas. `store` returns the store for each id.
    ///
    /// # Errors
    /// If a server does not start, or there is no leader for ten seconds.
    pub(crate) fn start(replicas: usize, store: impl Fn(u64) -> ShardStore) -> Outcome<Self> {
        let membership = Membership::new(CLUSTER, None)?;
        let listeners =
            (0..replicas).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect::<Result<Vec<_>, _>>()?;
        let mut addresses = Addresses::new();
        for (id, listener) in (1..).zip(&listeners) {
            let address = listener.local_addr()?;
            addresses.insert(ReplicaId(id), address.to_string());
        }
        let mut servers = Vec::new();
        for (id, listener) in (1..).zip(listeners) {
            let replica = ReplicaConfig::new(ReplicaId(id), 1);
            let shard =
                ShardSpec { index: 0, replica, bootstrap: Bootstrap::Found(addresses.clone()), store: store(id) };
            let listen = listener.local_addr()?;
            let membership = membership.clone();
            let limits = NetLimits::default();
            let server =
                GcsServer::start_on(listener, ServerConfig { listen, membership, shards: vec![shard], limits })?;
            servers.push(server);
        }
        let addresses: Vec<String> = addresses.into_values().collect();
        let client = RemoteGcs::connect(&membership, vec![addresses.clone()])?;
        let this = Self { client, membership, addresses, _servers: servers };
        this.wait_for_writes()?;
        Ok(this)
    }

    fn wait_for_writes(&self) -> Outcome<()> {
        let namespace = "bench".into();
        let key = "first".into();
        let value = bytes::Bytes::new();
        let first = KeyValueWrite::Put { namespace, key, value, overwrite: true };
        let start = Instant::now();
        while self.client.write(first.clone()).is_err() {
            if start.elapsed() > PATIENCE {
                return Err("the group has found no leader".into());
            }
        }
        Ok(())
    }

    /// Sends `count` requests, with at most `in_flight` of them pending. `check` examines each answer.
    pub(crate) fn pipeline(
        &self,
        count: usize,
        in_flight: usize,
        ask: impl Fn(usize) -> Request,
        check: impl Fn(Reply) -> Outcome<()>,
    ) -> Outcome<()> {
        let mut under_way: VecDeque<Pending> = VecDeque::new();
        for number in 0..count {
            if under_way.len() >= in_flight
                && let Some(oldest) = under_way.pop_front()
            {
                let reply = oldest.wait()?;
                check(reply)?;
            }
            under_way.push_back(self.client.submit(ask(number)));
        }
        for pending in under_way {
            let reply = pending.wait()?;
            check(reply)?;
        }
        Ok(())
    }

    /// The status of the leader.
    ///
    /// # Errors
    /// If no replica leads.
    pub(crate) fn leader(&self) -> Outcome<ReplicaSummary> {
        for address in &self.addresses {
            let reply = ask_admin(address, &self.membership, &AdminRequest::Status)?;
            if let AdminReply::Status(replicas) = reply
                && let Some(leader) = replicas.into_iter().find(|replica| replica.leader == Some(replica.id))
            {
                return Ok(leader);
            }
        }
        Err("no replica leads".into())
    }
}
