//! The pool of connections to PostgreSQL, and the thread that serves them.
//!
//! Invariant: no setting, lock or prepared statement outlasts a transaction, so a pooler can share the sessions with other clients.

use std::{
    future::Future,
    ops::Deref,
    sync::{mpsc, Arc},
    time::Duration,
};

use actinic_actors::error::sentence;
use deadpool_postgres::{Manager, ManagerConfig, Object, Pool, PoolError};
use tokio::runtime::{Builder, Runtime};
use tokio_postgres::Client;

use super::{settings::Settings, tls::Connector};
use crate::storage::StorageError;

/// The limit for a request, including its wait for a connection.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The default for one host. It leaves time for the further hosts of a URL.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Without statistics, as for a new table, the planner would read all rows for each range.
pub(super) const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = '10s';
    SET LOCAL idle_in_transaction_session_timeout = '10s'; SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off;
    SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off; SET LOCAL jit = off";

pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone)]
pub(super) struct Database {
    pool: Pool,
    pub(super) namespace: Arc<str>,
}

impl Database {
    pub(super) fn new(settings: Settings, namespace: &str) -> Result<Self, Failure> {
        let Settings { mut config, tls, pool_size } = settings;
        let name = config.get_application_name().unwrap_or("actinic").to_owned();
        let connect_timeout = config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT);
        config
            .connect_timeout(connect_timeout)
            .tcp_user_timeout(TIMEOUT)
            .keepalives_idle(TIMEOUT)
            .application_name(name);
        let connector = Connector::new(&tls, &mut config)?;
        let pool = Pool::builder(Manager::from_connect(config, connector, ManagerConfig::default()));
        Ok(Self { pool: pool.max_size(pool_size).build()?, namespace: namespace.into() })
    }

    pub(super) async fn connection(&self) -> Result<Connection, Failure> {
        match self.pool.get().await {
            Ok(client) => Ok(Connection(Some(client))),
            Err(PoolError::Backend(error)) => Err(error.into()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Its drop closes it, since it may be stalled or within a transaction.
pub(super) struct Connection(Option<Object>);

impl Connection {
    /// Returns it to the pool.
    pub(super) fn reuse(mut self) {
        self.0 = None;
    }
}

impl Deref for Connection {
    type Target = Client;

    fn deref(&self) -> &Client {
        self.0.as_ref().expect("invariant: only `reuse` and the drop take the client")
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        drop(self.0.take().map(Object::take));
    }
}

/// Runs requests for threads that block, which may be within another executor.
pub(super) struct Executor {
    /// The URL without secrets.
    name: String,
    runtime: Option<Runtime>,
}

impl Executor {
    pub(super) fn start(name: String) -> Result<Self, StorageError> {
        let runtime =
            Builder::new_multi_thread().worker_threads(1).thread_name("actinic-postgres").enable_all().build();
        Ok(Self { runtime: Some(runtime.map_err(|error| StorageError::new(&name, error))?), name })
    }

    pub(super) fn error(&self, error: &Failure) -> StorageError {
        StorageError::new(&self.name, sentence(&**error))
    }

    pub(super) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = &self.runtime {
            runtime.spawn(future);
        }
    }

    pub(super) fn run<T: Send + 'static>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (sender, answer) = mpsc::sync_channel(1);
        self.spawn(async move {
            let late = |_| Err(format!("it has not answered within {} s", limit.as_secs()).into());
            let _ = sender.send(tokio::time::timeout(limit, request).await.unwrap_or_else(late));
        });
        answer.recv().unwrap_or_else(|error| Err(error.into())).map_err(|error| self.error(&error))
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
