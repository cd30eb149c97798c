//! Durable calls and workflows on PostgreSQL, compared with the approaches that they replace, on the same database.
//!
//! `POSTGRES_URL` names the database, and Actinic's rows remain there after the run. Without that variable, a temporary database is used.
//! Actinic runs with its defaults. A reference is measured with several settings, and its best setting counts.

mod calls;
#[path = "../../../examples/shop-service/drill/postgres.rs"]
mod server;
mod workflows;

use std::{future::Future, io::ErrorKind};

use actinic::prelude::*;
use actinic_bench_harness::{stats::upper_median, timing};
use deadpool_postgres::{Manager, Pool};
use futures::{stream, StreamExt, TryStreamExt};
use tokio_postgres::NoTls;

use self::server::Postgres;
use crate::{Outcome, Scale};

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
        let config = self.url.parse()?;
        Ok(Pool::builder(Manager::new(config, NoTls)).max_size(connections).build()?)
    }

    fn execute(&self, statements: &str) -> Outcome {
        self.tokio.block_on(async {
            let pool = self.pool(1)?;
            let client = pool.get().await?;
            Ok(client.batch_execute(statements).await?)
        })
    }

    /// The value of a query with one `bigint`.
    fn number(&self, query: &str) -> Outcome<u64> {
        let row = self.tokio.block_on(async {
            let pool = self.pool(1)?;
            let client = pool.get().await?;
            Outcome::Ok(client.query_one(query, &[]).await?)
        })?;
        let number: i64 = row.try_get(0)?;
        Ok(number.try_into()?)
    }

    /// The requests per second, with [`IN_FLIGHT`] of them at a time. Each request is a tokio task, as in a server.
    fn rate<E, F>(&self, count: u64, request: impl Fn(u64) -> F) -> Outcome<f64>
    where
        E: std::error::Error + Send + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        let tasks = stream::iter(0..count).map(|number| tokio::spawn(request(number))).buffer_unordered(IN_FLIGHT);
        let outcomes = tasks.map(|joined| -> Outcome {
            let outcome = joined?;
            Ok(outcome?)
        });
        timing::rate(count, || self.tokio.block_on(outcomes.try_collect::<()>()))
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
    let tokio = tokio::runtime::Runtime::new()?;
    let database = Database { url, name, tokio };
    database.execute(&format!("CREATE SCHEMA {}", database.name))?;
    let outcome = calls::run(&database, scale).and_then(|()| workflows::run(&database, scale));
    let dropped = database.execute(&format!("DROP SCHEMA {} CASCADE", database.name));
    outcome.and(dropped)
}

/// Runs one trial of each setting, and returns the setting with the highest rate.
fn best_setting(settings: &[usize], trial: impl Fn(usize) -> Outcome<f64>) -> Outcome<usize> {
    let mut trials = Vec::new();
    for &setting in settings {
        let rate = trial(setting)?;
        trials.push((setting, rate));
    }
    let best = trials.into_iter().max_by(|(_, rate), (_, other_rate)| rate.total_cmp(other_rate));
    let (setting, _) = best.ok_or("there is no setting")?;
    Ok(setting)
}

/// The median rates of measurements that take turns.
fn in_turns<const N: usize>(scale: Scale, measures: [&dyn Fn() -> Outcome<f64>; N]) -> Outcome<[f64; N]> {
    let rounds = scale.blocks(ROUNDS)?;
    let rates = timing::in_turns(rounds as usize, N, |at| measures[at]())?;
    Ok(std::array::from_fn(|at| upper_median(rates[at].clone())))
}

fn check(what: &str, found: u64, expected: u64) -> Outcome {
    if found != expected {
        return Err(format!("{what}: {found} instead of {expected}").into());
    }
    Ok(())
}
