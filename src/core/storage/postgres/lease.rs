//! `Lease`: the row by which a process holds a namespace, and notices that the database has lost writes.
//!
//! The row is in partition -1. Its key is the id of the cluster or embedded runtime, followed by the id of the process. Its value is the
//! time of its last write by the server's clock, and the *serial* of that write.
//!
//! Invariants:
//! - Each write of the process raises the serial in its transaction. So an abandoned write has no effect after a later one.
//! - If the row is missing, or its serial is lower than the last confirmed serial, all earlier claims of the process are revoked.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{
    sync::{Mutex, MutexGuard},
    time::{sleep, timeout},
};
use tokio_postgres::types::Type;

use super::{
    database::{Database, Failure, TIMEOUT},
    session::{Parameter, BEGIN},
};
use crate::storage::IN_USE;

/// How long a lease lasts after its last write. Afterwards another runtime can take the namespace.
pub(super) const DURATION: Duration = Duration::from_secs(3);
const RENEW_EVERY: Duration = Duration::from_millis(500);
/// The age at which the row of another process of the same cluster is deleted. The time is long, since the other process may only be
/// waiting for the database.
const FORGET_AFTER: Duration = Duration::from_secs(86_400);
/// The length of the id of the cluster or embedded runtime, with which the key of the row begins.
const RUNTIME_ID_LEN: usize = 16;

/// The value of the row after a write.
const VALUE: &str = "int8send((extract(epoch FROM clock_timestamp()) * 1000)::int8) || int8send($3)";
const NO_CHANGE: &str = "changed AS (SELECT 0 AS partition, 0::int8 AS epoch WHERE false)";
const RELEASE: &str = "DELETE FROM actinic_rows WHERE namespace = $1 AND partition = -1 AND key = $2";
const ONE_AT_A_TIME: &str = "SELECT 1 FROM pg_advisory_xact_lock(hashtext('actinic lease'), hashtext($1))";
const EXPIRE: &str = "DELETE FROM actinic_rows WHERE namespace = $1 AND partition = -1 AND value < int8send(
    (extract(epoch FROM clock_timestamp()) * 1000)::int8 - CASE substr(key, 1, 16) WHEN $2 THEN $3 ELSE $4 END)";
/// Finds other runtimes that hold the namespace.
const OTHERS: &str =
    "SELECT 1 FROM actinic_rows WHERE namespace = $1 AND partition = -1 AND substr(key, 1, 16) <> substr($2, 1, 16)";

#[derive(Default)]
struct Claim {
    /// The epoch of the latest claim.
    latest: u64,
    /// The highest epoch that is revoked.
    revoked: u64,
}

pub(super) struct Lease {
    database: Database,
    key: Vec<u8>,
    serials: Mutex<Serials>,
    /// The epochs of each partition.
    claims: parking_lot::Mutex<BTreeMap<u16, Claim>>,
}

#[derive(Default)]
struct Serials {
    sent: i64,
    /// The serial and the time of the last confirmed write. `None` while the lease is not held.
    confirmed: Option<(i64, Instant)>,
}

/// The right to write. Only one request of a process has it at a time.
pub(super) struct Turn<'a> {
    lease: &'a Lease,
    serials: MutexGuard<'a, Serials>,
}

impl Lease {
    pub(super) fn new(database: Database, cluster: Option<u128>) -> Self {
        let random = RandomState::new().hash_one(std::process::id());
        let runtime_id = cluster.unwrap_or(random.into());
        let key = [runtime_id.to_be_bytes().as_slice(), &random.to_be_bytes()].concat();
        Self { database, key, serials: Mutex::default(), claims: Default::default() }
    }

    pub(super) fn is_revoked(&self, partition: u16, epoch: u64) -> bool {
        self.claims.lock().get(&partition).is_some_and(|claim| epoch <= claim.revoked)
    }

    pub(super) fn latest_epochs(&self, partitions: &[u16]) -> Vec<i64> {
        let claims = self.claims.lock();
        let latest_epoch = |partition| claims.get(partition).map_or(0, |claim| claim.latest as i64);
        partitions.iter().map(latest_epoch).collect()
    }

    pub(super) fn on_claimed(&self, epochs: &BTreeMap<u16, u64>) {
        let mut claims = self.claims.lock();
        for (partition, epoch) in epochs {
            claims.entry(*partition).or_default().latest = *epoch;
        }
    }

    fn revoke_claims(&self) {
        for claim in self.claims.lock().values_mut() {
            claim.revoked = claim.latest;
        }
    }

    pub(super) async fn turn(&self) -> Turn<'_> {
        Turn { lease: self, serials: self.serials.lock().await }
    }

    /// Takes the lease. If a runtime was killed while it held the namespace, waits until its lease expires.
    pub(super) async fn acquire(self: Arc<Self>) -> Result<(), Failure> {
        let began = Instant::now();
        loop {
            let is_last_attempt = began.elapsed() > DURATION;
            let has_lease = self.turn().await.take().await?;
            if has_lease {
                return Ok(());
            }
            if is_last_attempt {
                return Err(IN_USE.into());
            }
            sleep(RENEW_EVERY / 5).await;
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
        let mut turn = self.turn().await;
        if turn.serials.confirmed.is_some_and(|(_, at)| at.elapsed() >= RENEW_EVERY) {
            turn.write(NO_CHANGE, &[], None).await?;
        }
        Ok(())
    }

    pub(super) async fn release(self: Arc<Self>) -> Result<(), Failure> {
        let confirmed = self.serials.lock().await.confirmed.take();
        if confirmed.is_some() {
            let client = self.database.connection().await?;
            let namespace = &*self.database.namespace;
            client.query_typed(RELEASE, &[(&namespace, Type::TEXT), (&self.key, Type::BYTEA)]).await?;
        }
        Ok(())
    }
}

impl Turn<'_> {
    fn next_serial(&mut self) -> i64 {
        self.serials.sent += 1;
        self.serials.sent
    }

    /// Takes a lease that is not held. Returns `false` if another runtime has the namespace.
    pub(super) async fn take(&mut self) -> Result<bool, Failure> {
        let serial = self.next_serial();
        let Lease { database, key, .. } = self.lease;
        let namespace_name = &*database.namespace;
        let namespace: Parameter<'_> = (&namespace_name, Type::TEXT);
        let runtime_id = &key[..RUNTIME_ID_LEN];
        let own_cluster_age_ms = FORGET_AFTER.as_millis() as i64;
        let other_age_ms = DURATION.as_millis() as i64;
        let insert = format!(
            "INSERT INTO actinic_rows SELECT $1, -1, $2, {VALUE} WHERE NOT EXISTS ({OTHERS}) ON CONFLICT (namespace, partition, key)
            DO UPDATE SET value = excluded.value WHERE substr(actinic_rows.value, 9) < int8send($3) RETURNING 1");
        let client = database.connection().await?;
        let (_begun, _locked, _expired, inserted, _committed) = futures::future::try_join5(
            client.batch_execute(BEGIN),
            client.query_typed(ONE_AT_A_TIME, std::slice::from_ref(&namespace)),
            client.query_typed(
                EXPIRE,
                &[
                    namespace.clone(),
                    (&runtime_id, Type::BYTEA),
                    (&own_cluster_age_ms, Type::INT8),
                    (&other_age_ms, Type::INT8),
                ],
            ),
            client.query_typed(&insert, &[namespace.clone(), (key, Type::BYTEA), (&serial, Type::INT8)]),
            client.batch_execute("COMMIT"),
        )
        .await?;
        client.reuse();
        let has_lease = !inserted.is_empty();
        self.serials.confirmed = if has_lease { Some((serial, Instant::now())) } else { None };
        Ok(has_lease)
    }

    /// Renews the lease and runs `changes` in one statement. `changes` are common table expressions that must depend on the row of `lease`.
    /// Their parameters begin at `$5`. Returns the partitions and epochs in the expression `changed`, or `None` if the lease is lost.
    pub(super) async fn write(
        &mut self,
        changes: &str,
        parameters: &[Parameter<'_>],
        lock_timeout: Option<Duration>,
    ) -> Result<Option<BTreeMap<u16, u64>>, Failure> {
        let Some((confirmed_serial, _)) = self.serials.confirmed else { return Ok(None) };
        let serial = self.next_serial();
        let Lease { database, key, .. } = self.lease;
        let statement = format!(
            "WITH lease AS (UPDATE actinic_rows SET value = {VALUE} WHERE namespace = $1 AND partition = -1 AND key = $2
                AND substr(value, 9) >= int8send($4) AND substr(value, 9) < int8send($3) RETURNING 1), {changes}
            SELECT partition, epoch FROM lease LEFT JOIN changed ON true");
        let namespace = &*database.namespace;
        let lease_parameters: [Parameter<'_>; 4] =
            [(&namespace, Type::TEXT), (key, Type::BYTEA), (&serial, Type::INT8), (&confirmed_serial, Type::INT8)];
        let parameters = [&lease_parameters, parameters].concat();
        let rows = database.transact(&statement, &parameters, lock_timeout).await?;
        if rows.is_empty() {
            self.serials.confirmed = None;
            self.lease.revoke_claims();
            return Ok(None);
        }
        self.serials.confirmed = Some((serial, Instant::now()));
        let mut epochs = BTreeMap::new();
        for row in rows {
            // If `changed` is empty, the `LEFT JOIN` gives one row of nulls.
            let partition: Option<i32> = row.try_get(0)?;
            let Some(partition) = partition else { continue };
            let partition = u16::try_from(partition)?;
            let epoch: i64 = row.try_get(1)?;
            let epoch = u64::try_from(epoch)?;
            epochs.insert(partition, epoch);
        }
        Ok(Some(epochs))
    }
}
