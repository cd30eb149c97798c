//! Durable calls and workflows on PostgreSQL, beside what they replace on the same database.
//!
//! The database is that of `POSTGRES_URL`, where the rows of Actinic remain, or else a temporary one. Actinic runs with its defaults. A
//! reference is measured in several settings, and counts with its best one.

mod calls;
#[path = "../../../examples/shop-service/drill/postgres.rs"]
mod server;
mod workflows;

use std::{future::Future, io::ErrorKind, time::Instant};

use actinic::prelude::*;
use deadpool_postgres::{Manager, Pool};
use futures::{stream, StreamExt, TryStreamExt};
use tokio_postgres::NoTls;

use self::server::Postgres;
use crate::{median, Outcome, Scale};

const IN_FLIGHT: usize = 256;
const ROUNDS: u64 = 5;
/// A trial of a reference's setting is this many times shorter than a measurement.
const TRIAL_DIVISOR: u64 = 4;

struct Database {
    url: String,
    /// The name of this run's schema and namespace.
    name: String,
    tokio: tokio::runtime::Runtime,
}

impl Database {
    fn runtime(&self) -> Outcome<Runtime> {
        Ok(Runtime::builder().storage(self.url.clone()).namespace(&self.name).init()?)
    }

    fn pool(&self, connections: usize) -> Outcome<Pool> {
        Ok(Pool::builder(Manager::new(self.url.parse()?, NoTls)).max_size(connections).build()?)
    }

    fn execute(&self, statements: &str) -> Outcome {
        self.tokio.block_on(async { Ok(self.pool(1)?.get().await?.batch_execute(statements).await?) })
    }

    /// The value of a query with one `bigint`.
    fn number(&self, query: &str) -> Outcome<u64> {
        let row =
            self.tokio.block_on(async { Outcome::Ok(self.pool(1)?.get().await?.query_one(query, &[]).await?) })?;
        Ok(row.try_get::<_, i64>(0)?.try_into()?)
    }

    /// The requests per second, with [`IN_FLIGHT`] of them at a time. Each is a task, as in a server.
    fn rate<E, F>(&self, count: u64, request: impl Fn(u64) -> F) -> Outcome<f64>
    where
        E: std::error::Error + Send + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        let began = Instant::now();
        let tasks = stream::iter(0..count).map(|number| tokio::spawn(request(number))).buffer_unordered(IN_FLIGHT);
        self.tokio.block_on(tasks.map(|ended| Outcome::Ok(ended??)).try_collect::<()>())?;
        Ok(count as f64 / began.elapsed().as_secs_f64())
    }
}

pub(crate) fn run(scale: Scale) -> Outcome {
    let (url, _server) = match std::env::var("POSTGRES_URL") {
        Ok(url) => (url, None),
        Err(_) => match Postgres::start() {
            Ok(server) => (server.url(), Some(server)),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                println!("skipped: {error}");
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        },
    };
    let name = format!("benchmark_{:x}", fastrand::u64(..));
    let database = Database { url, name, tokio: tokio::runtime::Runtime::new()? };
    database.execute(&format!("CREATE SCHEMA {}", database.name))?;
    let outcome = calls::run(&database, scale).and_then(|()| workflows::run(&database, scale));
    outcome.and(database.execute(&format!("DROP SCHEMA {} CASCADE", database.name)))
}

/// The setting with the highest rate in one trial each.
fn best_setting(settings: &[usize], trial: impl Fn(usize) -> Outcome<f64>) -> Outcome<usize> {
    let rates = settings.iter().map(|&setting| Ok((trial(setting)?, setting))).collect::<Outcome<Vec<_>>>()?;
    Ok(rates.into_iter().max_by(|one, other| one.0.total_cmp(&other.0)).ok_or("there is no setting")?.1)
}

/// The median rates of measurements that take turns.
fn in_turns<const N: usize>(scale: Scale, measures: [&dyn Fn() -> Outcome<f64>; N]) -> Outcome<[f64; N]> {
    let mut rates = [(); N].map(|()| Vec::new());
    for _ in 0..scale.blocks(ROUNDS)? {
        for (rates, measure) in rates.iter_mut().zip(measures) {
            rates.push(measure()?);
        }
    }
    Ok(rates.map(|rates| median(rates)[1]))
}

fn check(what: &str, found: u64, expected: u64) -> Outcome {
    Ok((found == expected).then_some(()).ok_or(format!("{what}: {found} instead of {expected}"))?)
}
