//! `GcsServer`: serves the replicas of a process to other processes.
//!
//! Each shard has its own arbiter, and the listener has another thread.
//!
//! Invariants:
//!
//! - If the start fails, no thread remains.
//! - After a shutdown or drop, all threads have ended and all folders are released.
//! - [`GcsServer::shut_down`] transfers the leadership first. A drop is as abrupt as a crash.

mod addresses;
mod admin;
mod connection;
mod leave;
mod listener;
mod open;
mod replica_links;
mod start;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::Future,
    net::{SocketAddr, TcpListener},
    sync::{mpsc, Arc},
    thread::{self, JoinHandle},
    time::Duration,
};

use actinic_actors_base::spawn;
use actinic_gcs::replica::{Bootstrap, ReplicaConfig, ReplicaId, ReplicaStatus};
use actix::prelude::*;
use tokio::{
    sync::Semaphore,
    time::{sleep, Instant},
};

use self::start::{check_store, serve, Common};
pub use self::{
    admin::{ask_admin, AdminReply, AdminRequest, ReplicaSummary},
    leave::HAND_OVER_MAX,
    listener::{ConnectionSink, InboundConnection},
};
use crate::{
    gcs::{
        client::messages::{GetFailure, GetStatus, TransferLeadership},
        GcsShard, ShardStore,
    },
    net::{is_beyond_loopback, rejection_log::RejectionLog, Membership, NetLimits, RejectedCaller, ServerError},
};

/// Time limit for the transfer of the leadership.
const TRANSFER_MAX: Duration = Duration::from_secs(2);
/// Polling interval while a replica opens or transfers its leadership.
const LOOK: Duration = Duration::from_millis(2);
/// Time limit for answers of the server's own thread.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The configuration of one replica.
#[derive(Clone, Debug)]
pub struct ShardSpec {
    /// The index of the shard.
    pub index: usize,
    pub replica: ReplicaConfig,
    /// The initial members, used if the store is empty.
    pub bootstrap: Bootstrap,
    pub store: ShardStore,
}

/// The configuration of a server.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The address to listen on. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// The cluster. If the server listens beyond loopback, the cluster must use encryption, and have a token or require certificates.
    pub membership: Membership,
    /// The replicas, at most one for each shard.
    pub shards: Vec<ShardSpec>,
    pub limits: NetLimits,
}

/// The state of a server.
#[derive(Clone, Debug)]
pub struct ServerStatus {
    /// The status of the replica of each shard; `None` while a replica is not open.
    pub replicas: BTreeMap<usize, Option<ReplicaStatus>>,
    /// By shard: why a replica cannot write, and what to do about it.
    pub failures: BTreeMap<usize, String>,
    /// The number of open connections.
    pub connections: usize,
    /// The latest refused connections.
    pub refused: Vec<RejectedCaller>,
}

/// A running server.
pub struct GcsServer {
    address: SocketAddr,
    system: System,
    thread: Option<JoinHandle<()>>,
    common: Common,
    /// One permit for each connection that may still be opened.
    places: Arc<Semaphore>,
    limits: NetLimits,
    refused: Arc<RejectionLog>,
}

impl GcsServer {
    /// Starts a server. Its replicas are open when this returns.
    ///
    /// # Errors
    /// [`ServerError`]. Then no thread of the server remains.
    pub fn start(config: ServerConfig) -> Result<Self, ServerError> {
        let address = config.listen;
        check(&config)?;
        let listener = TcpListener::bind(address).map_err(|source| ServerError::Listen { address, source })?;
        Self::start_on(listener, config)
    }

    /// Starts a server on a bound socket, for callers that need the address beforehand. The address in the configuration is
    /// ignored.
    ///
    /// # Errors
    /// As [`GcsServer::start`].
    pub fn start_on(listener: TcpListener, config: ServerConfig) -> Result<Self, ServerError> {
        Self::start_for(listener, config, None)
    }

    /// As [`GcsServer::start_on`], for a node: connections of other nodes are passed to `connection_sink`.
    ///
    /// # Errors
    /// As [`GcsServer::start`].
    pub fn start_with(
        listener: TcpListener,
        config: ServerConfig,
        connection_sink: ConnectionSink,
    ) -> Result<Self, ServerError> {
        Self::start_for(listener, config, Some(connection_sink))
    }

    fn start_for(
        listener: TcpListener,
        mut config: ServerConfig,
        connection_sink: Option<ConnectionSink>,
    ) -> Result<Self, ServerError> {
        let unusable = |source| ServerError::Listen { address: config.listen, source };
        let address = listener.local_addr().map_err(unusable)?;
        listener.set_nonblocking(true).map_err(unusable)?;
        config.listen = address;
        check(&config)?;
        for ShardSpec { index, store, .. } in &config.shards {
            check_store(store).map_err(|source| ServerError::Store { shard: *index, source })?;
        }
        let limits = config.limits;
        let places = Arc::new(Semaphore::new(limits.connections_max));
        let refused = Arc::new(RejectionLog::default());
        let (outcome_sender, outcome_receiver) = mpsc::sync_channel(1);
        let common = Common::new(config.membership.clone());
        let thread_places = places.clone();
        let thread_refused = refused.clone();
        let thread_common = common.clone();
        let builder = thread::Builder::new().name("actinic-gcs-net".to_owned());
        let thread = builder
            .spawn(move || {
                serve(
                    listener,
                    config,
                    connection_sink,
                    (thread_places, thread_refused),
                    thread_common,
                    &outcome_sender,
                )
            })
            .map_err(|error| ServerError::Thread(Some(error)))?;
        let Ok(outcome) = outcome_receiver.recv() else { return Err(ServerError::Thread(None)) };
        match outcome {
            Ok(system) => Ok(Self { address, system, thread: Some(thread), common, places, limits, refused }),
            Err(error) => {
                let _ = thread.join();
                Err(error)
            }
        }
    }

    /// The address that the server listens on.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// The state of the server.
    #[must_use]
    pub fn status(&self) -> ServerStatus {
        let shards = self.common.shards();
        let answer = self.run(move || async move {
            let mut replicas = BTreeMap::new();
            let mut failures = BTreeMap::new();
            for (index, shard) in shards {
                let status = shard.send(GetStatus).await.unwrap_or(None);
                replicas.insert(index, status);
                if let Ok(Some(failure)) = shard.send(GetFailure).await {
                    failures.insert(index, failure);
                }
            }
            (replicas, failures)
        });
        let (replicas, failures) = answer.unwrap_or_else(|| {
            let unknown = self.common.shards().into_keys().map(|index| (index, None)).collect();
            (unknown, BTreeMap::new())
        });
        ServerStatus {
            replicas,
            failures,
            connections: self.limits.connections_max - self.places.available_permits(),
            refused: self.refused.last(),
        }
    }

    /// The replica of a shard, if this process has one.
    #[must_use]
    pub fn shard(&self, index: usize) -> Option<Addr<GcsShard>> {
        self.common.routes.read().get(&index).map(|route| route.shard.clone())
    }

    /// Transfers the leadership where possible, so that clients need not wait for an election timeout. Then ends the server.
    pub fn shut_down(self) {
        self.hand_over();
        // The drop of `self` ends the server.
    }

    /// Transfers the leadership of each shard that has another voter.
    pub fn hand_over(&self) {
        let shards: Vec<Addr<GcsShard>> = self.common.shards().into_values().collect();
        let handed_over = self.run(move || async move {
            let outcomes = futures::future::join_all(shards.iter().map(transfer_leadership)).await;
            outcomes.into_iter().all(|has_succeeded| has_succeeded)
        });
        if handed_over != Some(true) {
            tracing::warn!("the control store ends while it leads: the transfer of the leadership took too long");
        }
    }

    /// Runs a future on the server's own thread and waits for its result.
    fn run<T, F>(&self, make: impl FnOnce() -> F + Send + 'static) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let (sender, receiver) = mpsc::sync_channel(1);
        self.system.arbiter().spawn_fn(move || {
            spawn::local(async move {
                let value = make().await;
                let _ = sender.send(value);
            });
        });
        receiver.recv_timeout(ANSWER_MAX).ok()
    }
}

impl Drop for GcsServer {
    fn drop(&mut self) {
        self.system.stop();
        let Some(thread) = self.thread.take() else { return };
        if thread.join().is_err() {
            tracing::error!("the thread of a control store server panicked");
        }
    }
}

impl fmt::Debug for GcsServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GcsServer").field("address", &self.address).finish_non_exhaustive()
    }
}

fn check(config: &ServerConfig) -> Result<(), ServerError> {
    let ServerConfig { listen, membership, shards, .. } = config;
    let tls = &membership.tls;
    let is_exposed = is_beyond_loopback(*listen);
    if is_exposed && membership.token.is_none() && !tls.demands_certificates() {
        return Err(ServerError::OpenToAll(*listen));
    }
    if is_exposed && !tls.is_on() {
        return Err(ServerError::Unencrypted(*listen));
    }
    if tls.is_on() && !tls.can_answer() {
        return Err(ServerError::NoCertificate(*listen));
    }
    let mut seen = BTreeSet::new();
    for ShardSpec { index, replica, .. } in shards {
        let is_new = seen.insert(*index);
        if !is_new {
            return Err(ServerError::Twice(*index));
        }
        if replica.id == ReplicaId(0) {
            return Err(ServerError::Nameless(*index));
        }
    }
    Ok(())
}

/// Transfers the leadership of a replica. Returns false if the replica still leads after the time limit, although there is another voter.
async fn transfer_leadership(shard: &Addr<GcsShard>) -> bool {
    let since = Instant::now();
    let mut asked = false;
    while since.elapsed() < TRANSFER_MAX {
        let Ok(Some(status)) = shard.send(GetStatus).await else { return true };
        if !status.leads || status.voters.len() <= 1 {
            return true;
        }
        if !asked {
            asked = true;
            shard.do_send(TransferLeadership(None));
        }
        sleep(LOOK).await;
    }
    false
}
