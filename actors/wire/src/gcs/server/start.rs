//! The server's own thread, which starts and ends the parts of the server.
//!
//! The listener starts before the replicas are open, so that replicas that start together can reach each other. The server's thread
//! ends only after the threads of its shards have ended.

use std::{
    io,
    net::TcpListener,
    sync::{mpsc, Arc},
    time::Duration,
};

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::store::StoreError;
use actix::prelude::*;
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{sleep, Instant},
};

use super::{ServerConfig, ShardSpec, LOOK};
use crate::{
    gcs::{
        client::messages::GetStatus,
        server::{
            addresses::ReplicaAddresses,
            connection::NewestConnections,
            listener::{Admission, Listener, Routes, ShardRoute},
            replica_links::TcpLinks,
            ConnectionSink,
        },
        GcsShard, ShardSetup, ShardStore,
    },
    net::{rejection_log::RejectionLog, Membership, ServerError},
};

/// Time limit for opening a replica.
const OPEN_MAX: Duration = Duration::from_secs(30);

/// The data that the server's thread shares with its owner.
#[derive(Clone)]
pub(super) struct Common {
    pub(super) membership: Membership,
    pub(super) routes: Routes,
    pub(super) replica_addresses: Arc<ReplicaAddresses>,
    /// The arbiters of the replicas, one for each. The server's thread stops them.
    arbiters: Arc<Mutex<Vec<Arbiter>>>,
}

impl Common {
    pub(super) fn new(membership: Membership) -> Self {
        Self { membership, routes: Routes::default(), replica_addresses: Arc::default(), arbiters: Arc::default() }
    }

    pub(super) fn shards(&self) -> SortedMap<usize, Addr<GcsShard>> {
        self.routes.read().iter().map(|(index, route)| (*index, route.shard.clone())).collect()
    }

    /// Starts a replica, which is not open yet. Must be called on the server's thread.
    pub(super) fn start(&self, spec: ShardSpec) -> Result<Addr<GcsShard>, ServerError> {
        let index = spec.index;
        let arbiter = Arbiter::try_new().map_err(|error: io::Error| ServerError::Thread(Some(error)))?;
        let route = start_shard(spec, self.membership.clone(), self.replica_addresses.clone(), arbiter.handle());
        let shard = route.shard.clone();
        self.routes.write().insert(index, route);
        self.arbiters.lock().push(arbiter);
        Ok(shard)
    }
}

/// Opens the store and closes it again, so that the caller gets an error instead of a log line.
pub(super) fn check_store(store: &ShardStore) -> Result<(), StoreError> {
    match store {
        ShardStore::Memory => Ok(()),
        #[cfg(feature = "rocksdb")]
        ShardStore::Rocks { path, identity, options } => {
            actinic_gcs::store::RocksStore::open(path, *identity, options.clone()).map(drop)
        }
    }
}

/// The main function of the server's thread.
pub(super) fn serve(
    listener: TcpListener,
    config: ServerConfig,
    connection_sink: Option<ConnectionSink>,
    (places, refused): (Arc<Semaphore>, Arc<RejectionLog>),
    common: Common,
    started: &mpsc::SyncSender<Result<System, ServerError>>,
) {
    let runner = System::new();
    let system = System::current();
    let beginning = runner.block_on(async {
        let address = config.listen;
        let listener =
            tokio::net::TcpListener::from_std(listener).map_err(|source| ServerError::Listen { address, source })?;
        for spec in config.shards {
            common.start(spec)?;
        }
        let routes = common.routes.clone();
        let replica_addresses = common.replica_addresses.clone();
        let newest = Arc::new(NewestConnections::default());
        let membership = config.membership;
        let limits = config.limits;
        Listener::new(
            listener,
            Admission { membership, routes, limits, places, refused, newest, replica_addresses, connection_sink },
        )
        .start();
        for (shard, addr) in &common.shards() {
            opened(*shard, addr).await?;
        }
        Ok(system.clone())
    });
    let has_begun = beginning.is_ok();
    let is_reported = started.send(beginning).is_ok();
    let served = if has_begun && is_reported { runner.run() } else { Ok(()) };
    if let Err(error) = served {
        tracing::error!(%error, "the thread of the control store server failed");
    }
    for arbiter in std::mem::take(&mut *common.arbiters.lock()) {
        arbiter.stop();
        if arbiter.join().is_err() {
            tracing::error!("the thread of a shard panicked");
        }
    }
}

fn start_shard(
    spec: ShardSpec,
    membership: Membership,
    replica_addresses: Arc<ReplicaAddresses>,
    arbiter: ArbiterHandle,
) -> ShardRoute {
    let ShardSpec { index, replica, bootstrap, store } = spec;
    let id = replica.id;
    let shard = GcsShard::start_in_arbiter(&arbiter, move |ctx| {
        let links = TcpLinks::new(index, id, membership, ctx.address().recipient(), replica_addresses);
        GcsShard::new(ShardSetup { index, replica, bootstrap, store, links: Some(Box::new(links)) })
    });
    ShardRoute { replica: id, shard, arbiter }
}

pub(super) async fn opened(shard: usize, addr: &Addr<GcsShard>) -> Result<(), ServerError> {
    let since = Instant::now();
    while since.elapsed() < OPEN_MAX {
        match addr.send(GetStatus).await {
            Ok(Some(_)) => return Ok(()),
            Ok(None) => sleep(LOOK).await,
            Err(_) => break,
        }
    }
    Err(ServerError::Unopened { shard, waited: since.elapsed() })
}
