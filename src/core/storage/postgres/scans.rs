//! `Scans`: the reads of a process. Reads that wait for a connection share the next query, so latency does not limit their rate.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{oneshot, Semaphore};
use tokio_postgres::types::Type;

use super::database::{Database, Failure, TIMEOUT};
use crate::storage::{Page, Scan};
use actinic_actors::error::sentence;

const SCAN: &str = "SELECT number, key, value FROM unnest($2, $3, $4, $5) WITH ORDINALITY AS scan(id, low, high, len, number), LATERAL (
    SELECT key, value FROM actinic_rows WHERE namespace = $1 AND partition = id AND key >= low AND key < high ORDER BY key LIMIT len) AS found";

/// A read that waits for a query: its scans, and the sender for their pages.
type Waiting = (Vec<Scan>, oneshot::Sender<Result<Vec<Page>, String>>);

pub(super) struct Scans {
    database: Database,
    waiting: Mutex<Vec<Waiting>>,
    /// Limits the concurrent queries, so that one connection stays free for writes.
    queries: Semaphore,
}

impl Scans {
    pub(super) fn new(database: Database) -> Arc<Self> {
        let queries_max = (database.pool_size() - 1).max(1);
        Arc::new(Self { queries: Semaphore::new(queries_max), database, waiting: Mutex::default() })
    }

    pub(super) async fn read(self: Arc<Self>, scans: Vec<Scan>) -> Result<Vec<Page>, Failure> {
        let (sender, receiver) = oneshot::channel();
        self.waiting.lock().push((scans, sender));
        // `serve` gets its own task, since it must go on serving other readers if this reader times out.
        tokio::spawn(self.serve());
        let answer = receiver.await?;
        Ok(answer?)
    }

    async fn serve(self: Arc<Self>) {
        let _turn = self.queries.acquire().await;
        let mut waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.retain(|(_, sender)| !sender.is_closed());
        let scans: Vec<&Scan> = waiting.iter().flat_map(|(scans, _)| scans).collect();
        let answer = match tokio::time::timeout(TIMEOUT, self.query(&scans)).await {
            Ok(answer) => answer,
            Err(_) => Err("it has not answered".into()),
        };
        match answer {
            Ok(pages) => {
                let mut pages = pages.into_iter();
                for (scans, sender) in waiting {
                    let own_pages = pages.by_ref().take(scans.len()).collect();
                    let _ = sender.send(Ok(own_pages));
                }
            }
            Err(error) => {
                let message = sentence(&*error);
                for (_, sender) in waiting {
                    let _ = sender.send(Err(message.clone()));
                }
            }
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
            let scan_number: i64 = row.try_get(0)?;
            let index = usize::try_from(scan_number - 1)?;
            let page = pages.get_mut(index).ok_or("a row belongs to no scan")?;
            let key = row.try_get(1)?;
            let value = row.try_get(2)?;
            page.rows.push((key, value));
        }
        for (page, scan) in pages.iter_mut().zip(scans) {
            page.rows.sort_unstable();
            page.has_more = page.rows.len() == scan.limit;
        }
        Ok(pages)
    }
}
