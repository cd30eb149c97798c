//! `RemoteGcs`: a [`GcsPort`] to a cluster's control store, for processes without an engine, such as nodes, tests and tools.
//!
//! A `RemoteGcs` has a thread of its own, on which the [`GcsClient`] and the links to all shards run.

use std::{
    fmt,
    ops::Deref,
    sync::{mpsc, Arc},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use actinic_gcs::{
    shard::ClientId,
    spec::{JobSpec, NodeSpec},
    NodeId,
};
use actix::{Actor, System};

use super::{
    client::{fresh_id, ClientHost, GcsClient, GcsPort},
    LeaderUpdate, LinkSetup, LinkUpdate, ShardLink,
};
use crate::net::{Membership, NetError};

/// Time limit for the first search for the leaders.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// Interval at which unanswered requests are checked. It is short, since a node must renew its lease in time.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

struct Host {
    id: NodeId,
    port: GcsPort,
}

impl ClientHost for Host {
    fn id(&self) -> NodeId {
        self.id
    }

    fn port(&self) -> &GcsPort {
        &self.port
    }

    fn registration(&self) -> Option<(NodeSpec, JobSpec)> {
        None
    }

    fn check_interval(&self) -> Duration {
        CHECK_INTERVAL
    }
}

/// The access to a cluster's control store, for any number of threads. It has all methods of [`GcsPort`].
pub struct RemoteGcs {
    host: Arc<Host>,
    system: System,
    thread: Option<JoinHandle<()>>,
}

impl RemoteGcs {
    /// Connects to a cluster. `shards` has the addresses of each shard's replicas. Returns once the leader of each shard is found.
    ///
    /// # Errors
    /// [`NetError`], if a shard refuses the connection, or has no leader for ten seconds.
    pub fn connect(membership: &Membership, shards: Vec<Vec<String>>) -> Result<Self, NetError> {
        Self::connect_within(membership, shards, CONNECT_MAX)
    }

    /// As [`RemoteGcs::connect`], with another time limit.
    ///
    /// # Errors
    /// As [`RemoteGcs::connect`].
    pub fn connect_within(
        membership: &Membership,
        shards: Vec<Vec<String>>,
        within: Duration,
    ) -> Result<Self, NetError> {
        if shards.is_empty() {
            return Err(NetError::NoAddress { shard: 0 });
        }
        if let Some(shard) = shards.iter().position(Vec::is_empty) {
            return Err(NetError::NoAddress { shard });
        }
        let shard_count = shards.len();
        let membership = membership.clone();
        let host = Arc::new(Host { id: fresh_id(), port: GcsPort::default() });
        let (news, news_receiver) = mpsc::channel();
        let (system_sender, system_receiver) = mpsc::sync_channel(1);
        let host_for_client = host.clone();
        let builder = thread::Builder::new().name("actinic-gcs-remote".to_owned());
        let spawned = builder.spawn(move || {
            let runner = System::new();
            runner.block_on(async { start_client(host_for_client, &membership, shards, &news) });
            // The links have their own clones of this sender.
            drop(news);
            let _ = system_sender.send(System::current());
            if let Err(error) = runner.run() {
                tracing::error!(%error, "the thread of a control store client failed");
            }
        });
        let thread = spawned.map_err(|error| NetError::Thread(Some(error)))?;
        let system = system_receiver.recv().map_err(|_| NetError::Thread(None))?;
        let remote = Self { host, system, thread: Some(thread) };
        wait_for_leaders(shard_count, &news_receiver, within)?;
        Ok(remote)
    }
}

/// Starts a client and its links on this thread.
fn start_client(host: Arc<Host>, membership: &Membership, shards: Vec<Vec<String>>, news: &mpsc::Sender<LinkUpdate>) {
    let client = ClientId(host.id.0);
    let link = |(shard, addresses)| {
        let membership = membership.clone();
        let news = Some(news.clone());
        ShardLink::new(LinkSetup { shard, addresses, membership, client, news, on_demand: None }).start().recipient()
    };
    let links = shards.into_iter().enumerate().map(link).collect();
    GcsClient::new(host, links).start();
}

impl Deref for RemoteGcs {
    type Target = GcsPort;

    fn deref(&self) -> &GcsPort {
        &self.host.port
    }
}

impl Drop for RemoteGcs {
    fn drop(&mut self) {
        self.host.port.disconnect();
        self.system.stop();
        let Some(thread) = self.thread.take() else { return };
        if thread.join().is_err() {
            tracing::error!("the thread of a control store client panicked");
        }
    }
}

impl fmt::Debug for RemoteGcs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteGcs").field("port", &self.host.port).finish_non_exhaustive()
    }
}

/// Waits until the leader of each shard is found, or until an error is final.
fn wait_for_leaders(shards: usize, received: &mpsc::Receiver<LinkUpdate>, within: Duration) -> Result<(), NetError> {
    let since = Instant::now();
    let mut missing: Vec<usize> = (0..shards).collect();
    let mut last_error = "no answer arrived".to_owned();
    while let Some(shard) = missing.first().copied() {
        let waited = since.elapsed();
        let Ok(news) = received.recv_timeout(within.saturating_sub(waited)) else {
            return Err(NetError::NoLeader { shard, waited, last: last_error });
        };
        match news.what {
            LeaderUpdate::Leader(_) => missing.retain(|shard| *shard != news.shard),
            LeaderUpdate::NoLeader(Some(error)) if error.is_final() => return Err(error),
            LeaderUpdate::NoLeader(Some(error)) => last_error = with_source(&error),
            LeaderUpdate::NoLeader(None) => {}
        }
    }
    Ok(())
}

fn with_source(error: &NetError) -> String {
    match std::error::Error::source(error) {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}
