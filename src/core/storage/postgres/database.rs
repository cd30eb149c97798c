//! The pool of connections to PostgreSQL, and the thread that serves them.

use std::{
    future::Future,
    ops::Deref,
    sync::{mpsc, Arc},
    time::Duration,
};

use super::connect::Hosts;
use actinic_actors::error::sentence;
use deadpool::managed::{Object, Pool, PoolError};
use tokio::runtime::{Builder, Runtime};
use tokio_postgres::{Client, Row};

use super::{refusals, session::Parameter, settings::Settings};
use crate::storage::StorageError;

/// The limit for a request, including its wait for a connection.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

const HELD: &str = "invariant: only `reuse` and the drop take the session";

pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone)]
pub(super) struct Database {
    pool: Pool<Hosts>,
    pub(super) namespace: Arc<str>,
}

impl Database {
    pub(super) fn new(settings: Settings, namespace: &str) -> Result<Self, Failure> {
        let size = settings.pool_size;
        let hosts = Hosts::new(settings)?;
        let pool = Pool::builder(hosts).max_size(size).build()?;
        Ok(Self { pool, namespace: namespace.into() })
    }

    pub(super) fn pool_size(&self) -> usize {
        self.pool.status().max_size
    }

    /// Runs one statement as a transaction.
    pub(super) async fn transact(
        &self,
        statement: &str,
        parameters: &[Parameter<'_>],
        lock_timeout: Option<Duration>,
    ) -> Result<Vec<Row>, Failure> {
        let mut connection = self.connection().await?;
        let session = connection.0.as_mut().expect(HELD);
        let rows = session.transact(statement, parameters, lock_timeout).await;
        let is_reusable = match &rows {
            Ok(_) => true,
            Err(error) => refusals::of(error).is_some(),
        };
        if is_reusable {
            connection.reuse();
        }
        Ok(rows?)
    }

    pub(super) async fn connection(&self) -> Result<Connection, Failure> {
        match self.pool.get().await {
            Ok(client) => Ok(Connection(Some(client))),
            Err(PoolError::Backend(error)) => Err(error),
            Err(error) => Err(error.to_string().into()),
        }
    }
}

/// A connection from the pool. Dropping it without `reuse` closes it, since it may be stalled or within a transaction.
pub(super) struct Connection(Option<Object<Hosts>>);

impl Connection {
    /// Returns the connection to the pool.
    pub(super) fn reuse(mut self) {
        // Dropping the `Object` returns it to the pool.
        self.0 = None;
    }
}

impl Deref for Connection {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.0.as_ref().expect(HELD).client
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(pooled) = self.0.take() {
            // `Object::take` detaches the session from the pool, so this drop closes it.
            drop(Object::take(pooled));
        }
    }
}

/// Runs requests on its own Tokio runtime while the calling thread blocks. The calling thread may belong to another runtime.
pub(super) struct Executor {
    /// The URL without secrets.
    name: String,
    runtime: Option<Runtime>,
}

impl Executor {
    pub(super) fn start(name: String) -> Result<Self, StorageError> {
        let runtime =
            Builder::new_multi_thread().worker_threads(1).thread_name("actinic-postgres").enable_all().build();
        let runtime = runtime.map_err(|error| StorageError::new(&name, error))?;
        Ok(Self { name, runtime: Some(runtime) })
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
            let result = match tokio::time::timeout(limit, request).await {
                Ok(result) => result,
                Err(_) => Err(format!("it has not answered within {} s", limit.as_secs()).into()),
            };
            let _ = sender.send(result);
        });
        let result = answer.recv().unwrap_or_else(|error| Err(error.into()));
        result.map_err(|error| self.error(&error))
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
