//! `Lease`: the row by which a process holds a namespace, and notices that the database has lost writes.
//!
//! The row is in partition -1. Its key is the id of the cluster or embedded runtime, and that of the process. Its value is the time
//! of its last write by the server's clock, and the *serial* of that write.
//!
//! Invariants:
//! - Each write of the process raises the serial in its transaction.
//! - If the row is missing, or its serial is lower than a confirmed one, all earlier claims of the process are revoked.

use std::{
    collections::BTreeMap,
    future::Future,
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::try_join3;
use tokio::{
    sync::{Mutex, MutexGuard},
    time::{sleep, timeout},
};
use tokio_postgres::{types::Type, Error};

use super::database::{Connection, Database, Failure, BEGIN, TIMEOUT};
use crate::storage::IN_USE;

/// The time after its last write from which another runtime can take the namespace.
pub(super) const DURATION: Duration = Duration::from_secs(3);
const RENEW_EVERY: Duration = Duration::from_millis(500);
/// The age at which a process deletes the row of another one of its cluster. That one may only be waiting for the database.
const FORGET_AFTER: Duration = Duration::from_secs(86_400);

const READ: &str =
    "SELECT substr(value, 9) FROM actinic_rows WHERE namespace = $1 AND partition = -1 AND key = $2 FOR UPDATE";
const RENEW: &str = "INSERT INTO actinic_rows
    VALUES ($1, -1, $2, int8send((extract(epoch FROM clock_timestamp()) * 1000)::int8) || int8send($3))
    ON CONFLICT (namespace, partition, key) DO UPDATE SET value = excluded.value";
const RELEASE: &str = "DELETE FROM actinic_rows WHERE namespace = $1 AND partition = -1 AND key = $2";
const ONE_AT_A_TIME: &str = "SELECT 1 FROM pg_advisory_xact_lock(hashtext('actinic lease'), hashtext($1))";
const EXPIRE: &str = "DELETE FROM actinic_rows WHERE namespace = $1 AND partition = -1 AND value < int8send(
    (extract(epoch FROM clock_timestamp()) * 1000)::int8 - CASE substr(key, 1, 16) WHEN $2 THEN $3 ELSE $4 END)";
/// A runtime of release a10b2ba6 has no row, but an advisory lock. Those of a cluster share it.
const OTHERS: &str = "SELECT 1 FROM actinic_rows WHERE namespace = $1 AND partition = -1 AND substr(key, 1, 16) <> $2
    UNION ALL SELECT 1 WHERE NOT CASE WHEN $3
        THEN pg_try_advisory_xact_lock_shared(hashtext('actinic ' || current_schema()), hashtext($1))
        ELSE pg_try_advisory_xact_lock(hashtext('actinic ' || current_schema()), hashtext($1)) END";

#[derive(Default)]
struct Claim {
    latest: u64,
    revoked: u64,
}

pub(super) struct Lease {
    database: Database,
    key: Vec<u8>,
    is_of_cluster: bool,
    /// The serial of the last confirmed write. `None` while the lease is not held.
    confirmed: Mutex<Option<i64>>,
    /// The epochs of each partition.
    claims: parking_lot::Mutex<BTreeMap<u16, Claim>>,
}

/// The one transaction at a time in which a process writes.
pub(super) struct Write<'a> {
    pub(super) client: Connection,
    lease: &'a Lease,
    confirmed: MutexGuard<'a, Option<i64>>,
}

impl Lease {
    pub(super) fn new(database: Database, cluster: Option<u128>) -> Self {
        let random = RandomState::new().hash_one(std::process::id());
        let key = [&cluster.unwrap_or(random.into()).to_be_bytes()[..], &random.to_be_bytes()].concat();
        Self {
            database,
            key,
            is_of_cluster: cluster.is_some(),
            confirmed: Mutex::default(),
            claims: Default::default(),
        }
    }

    pub(super) fn is_revoked(&self, partition: u16, epoch: u64) -> bool {
        self.claims.lock().get(&partition).is_some_and(|claim| epoch <= claim.revoked)
    }

    pub(super) fn latest_epochs(&self, partitions: &[u16]) -> Vec<i64> {
        let claims = self.claims.lock();
        partitions.iter().map(|partition| claims.get(partition).map_or(0, |claim| claim.latest as i64)).collect()
    }

    pub(super) fn on_claimed(&self, epochs: &BTreeMap<u16, u64>) {
        let mut claims = self.claims.lock();
        epochs.iter().for_each(|(partition, epoch)| claims.entry(*partition).or_default().latest = *epoch);
    }

    fn revoke_claims(&self) {
        self.claims.lock().values_mut().for_each(|claim| claim.revoked = claim.latest);
    }

    pub(super) async fn write(&self) -> Result<Write<'_>, Failure> {
        let confirmed = self.confirmed.lock().await;
        Ok(Write { client: self.database.connection().await?, lease: self, confirmed })
    }

    /// Begins a write, and takes the lease if necessary. Returns it with its serial, or `None` if another runtime has the namespace.
    pub(super) async fn hold(&self) -> Result<Option<(Write<'_>, i64)>, Failure> {
        let mut write = self.write().await?;
        if let Some((serial, ())) = write.begin(async { Ok(()) }).await? {
            return Ok(Some((write, serial)));
        }
        self.revoke_claims();
        *write.confirmed = None;
        let (namespace, group, client) = (&*self.database.namespace, &self.key[..16], &write.client);
        let [own, other] = [FORGET_AFTER, DURATION].map(|age| age.as_millis() as i64);
        client.query_typed(ONE_AT_A_TIME, &[(&namespace, Type::TEXT)]).await?;
        client
            .query_typed(
                EXPIRE,
                &[(&namespace, Type::TEXT), (&group, Type::BYTEA), (&own, Type::INT8), (&other, Type::INT8)],
            )
            .await?;
        let others = client
            .query_typed(OTHERS, &[(&namespace, Type::TEXT), (&group, Type::BYTEA), (&self.is_of_cluster, Type::BOOL)])
            .await?;
        if others.is_empty() {
            return Ok(Some((write, 1)));
        }
        client.batch_execute("ROLLBACK").await?;
        write.client.reuse();
        Ok(None)
    }

    /// Takes the lease. It waits for that of a runtime that was killed.
    pub(super) async fn acquire(self: Arc<Self>) -> Result<(), Failure> {
        let began = Instant::now();
        loop {
            let is_last = began.elapsed() > DURATION;
            match self.hold().await? {
                Some((write, serial)) => return write.renew(serial).await,
                None if is_last => return Err(IN_USE.into()),
                None => sleep(RENEW_EVERY / 5).await,
            }
        }
    }

    /// Renews the lease while it is held.
    pub(super) async fn keep(self: Arc<Self>) {
        loop {
            sleep(RENEW_EVERY).await;
            if let Ok(Err(error)) = timeout(TIMEOUT, self.renew()).await {
                tracing::debug!(%error, "the lease in PostgreSQL cannot be renewed");
            }
        }
    }

    async fn renew(&self) -> Result<(), Failure> {
        if self.confirmed.lock().await.is_some() {
            let write = self.write().await?;
            match write.begin(async { Ok(()) }).await? {
                Some((serial, ())) => write.renew(serial).await?,
                None => write.revoke(),
            }
        }
        Ok(())
    }

    pub(super) async fn release(self: Arc<Self>) -> Result<(), Failure> {
        if self.confirmed.lock().await.take().is_some() {
            let (client, namespace) = (self.database.connection().await?, &*self.database.namespace);
            client.query_typed(RELEASE, &[(&namespace, Type::TEXT), (&self.key, Type::BYTEA)]).await?;
        }
        Ok(())
    }
}

impl Write<'_> {
    /// Sends `query` with the start of the transaction. Returns the serial of this write, or `None` if the lease is lost.
    pub(super) async fn begin<T>(
        &self,
        query: impl Future<Output = Result<T, Error>>,
    ) -> Result<Option<(i64, T)>, Failure> {
        let (namespace, key) = (&*self.lease.database.namespace, &self.lease.key);
        let read = async { self.client.query_typed(READ, &[(&namespace, Type::TEXT), (key, Type::BYTEA)]).await };
        let ((), rows, result) = try_join3(self.client.batch_execute(BEGIN), read, query).await?;
        let Some((row, confirmed)) = rows.first().zip(*self.confirmed) else { return Ok(None) };
        let stored = i64::from_be_bytes(row.try_get::<_, &[u8]>(0)?.try_into()?);
        Ok((stored >= confirmed).then_some((stored + 1, result)))
    }

    /// Sends `changes` with the end of the transaction. [`Write::confirm`] must follow.
    pub(super) async fn commit<T>(
        &self,
        serial: i64,
        changes: impl Future<Output = Result<T, Error>>,
    ) -> Result<(), Error> {
        let (namespace, key) = (&*self.lease.database.namespace, &self.lease.key);
        let renew = async {
            self.client.query_typed(RENEW, &[(&namespace, Type::TEXT), (key, Type::BYTEA), (&serial, Type::INT8)]).await
        };
        try_join3(changes, renew, self.client.batch_execute("COMMIT")).await.map(drop)
    }

    pub(super) fn confirm(mut self, serial: i64) {
        *self.confirmed = Some(serial);
        self.client.reuse();
    }

    async fn renew(self, serial: i64) -> Result<(), Failure> {
        self.commit(serial, async { Ok(()) }).await?;
        self.confirm(serial);
        Ok(())
    }

    pub(super) fn revoke(mut self) {
        self.lease.revoke_claims();
        *self.confirmed = None;
    }
}
