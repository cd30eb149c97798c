//! `Scans`: the reads of a process. Those that wait for a connection share the next query, so latency does not limit their rate.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{oneshot, Semaphore};
use tokio_postgres::types::Type;

use super::database::{Database, Failure, TIMEOUT};
use crate::storage::{Page, Scan};
use actinic_actors::error::sentence;

const SCAN: &str = "SELECT number, key, value FROM unnest($2, $3, $4, $5) WITH ORDINALITY AS scan(id, low, high, len, number), LATERAL (
    SELECT key, value FROM actinic_rows WHERE namespace = $1 AND partition = id AND key >= low AND key < high ORDER BY key LIMIT len) AS found";

type Waiting = (Vec<Scan>, oneshot::Sender<Result<Vec<Page>, String>>);

pub(super) struct Scans {
    database: Database,
    waiting: Mutex<Vec<Waiting>>,
    /// Limits the concurrent queries, so that one connection stays free for writes.
    queries: Semaphore,
}

impl Scans {
    pub(super) fn new(database: Database) -> Arc<Self> {
        Arc::new(Self {
            queries: Semaphore::new((database.pool_size() - 1).max(1)),
            database,
            waiting: Mutex::default(),
        })
    }

    pub(super) async fn read(self: Arc<Self>, scans: Vec<Scan>) -> Result<Vec<Page>, Failure> {
        let (sender, pages) = oneshot::channel();
        self.waiting.lock().push((scans, sender));
        // In a task of its own, since it serves other readers after the timeout of this one.
        tokio::spawn(self.serve());
        Ok(pages.await??)
    }

    async fn serve(self: Arc<Self>) {
        let _turn = self.queries.acquire().await;
        let mut waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.retain(|(_, sender)| !sender.is_closed());
        let scans: Vec<&Scan> = waiting.iter().flat_map(|(scans, _)| scans).collect();
        let pages = tokio::time::timeout(TIMEOUT, self.query(&scans))
            .await
            .unwrap_or_else(|_| Err("it has not answered".into()));
        let mut pages = pages.map(Vec::into_iter).map_err(|error| sentence(&*error));
        for (scans, sender) in waiting {
            let _ = sender
                .send(pages.as_mut().map(|pages| pages.take(scans.len()).collect()).map_err(|error| error.clone()));
        }
    }

    async fn query(&self, scans: &[&Scan]) -> Result<Vec<Page>, Failure> {
        let mut pages = vec![Page::default(); scans.len()];
        if scans.is_empty() {
            return Ok(pages);
        }
        let ids: Vec<i32> = scans.iter().map(|scan| scan.partition.into()).collect();
        let (lows, highs): (Vec<_>, Vec<_>) = scans.iter().map(|scan| (&scan.keys.start, &scan.keys.end)).unzip();
        let limits: Vec<i64> = scans.iter().map(|scan| scan.limit.try_into().unwrap_or(i64::MAX)).collect();
        let namespace = &*self.database.namespace;
        let parameters: [super::session::Parameter<'_>; 5] = [
            (&namespace, Type::TEXT),
            (&ids, Type::INT4_ARRAY),
            (&lows, Type::BYTEA_ARRAY),
            (&highs, Type::BYTEA_ARRAY),
            (&limits, Type::INT8_ARRAY),
        ];
        let rows = self.database.transact(SCAN, &parameters, None).await?;
        for row in rows {
            let page =
                pages.get_mut(usize::try_from(row.try_get::<_, i64>(0)? - 1)?).ok_or("a row belongs to no scan")?;
            page.rows.push((row.try_get(1)?, row.try_get(2)?));
        }
        for (page, scan) in pages.iter_mut().zip(scans) {
            page.rows.sort_unstable();
            page.has_more = page.rows.len() == scan.limit;
        }
        Ok(pages)
    }
}
