//! Deposits into random accounts: as durable calls, and as a handler with one transaction for each request.

use std::{cell::Cell, sync::Arc};

use actinic::prelude::*;
use deadpool_postgres::{Pool, PoolError};
use futures::{stream, StreamExt, TryFutureExt, TryStreamExt};
use serde::{Deserialize, Serialize};

use super::{best_setting, check, in_turns, Database, IN_FLIGHT, TRIAL_DIVISOR};
use crate::{compare, record_rates, Outcome, Scale};

const ACCOUNTS: u64 = 10_000;
const TRANSACTIONS: u64 = 20_000;
const POOL_SIZES: [usize; 4] = [8, 16, 32, 64];

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Wallet {
    balance: u64,
}

#[remote]
impl Wallet {
    fn new(_number: u64) -> Self {
        Self { balance: 0 }
    }

    fn deposit(&mut self, amount: u64) -> u64 {
        self.balance += amount;
        self.balance
    }

    fn balance(&self) -> u64 {
        self.balance
    }
}

/// Selects one of the two [`Handlers`].
#[derive(Clone, Copy)]
enum Handler {
    ReadAndWrite,
    Update,
}

/// Two ways to deposit with SQL. Both prepare each statement once for each connection.
struct Handlers {
    pool: Pool,
    select: String,
    set: String,
    add: String,
}

impl Handlers {
    fn new(pool: Pool, table: &str) -> Self {
        Self {
            pool,
            select: format!("SELECT balance FROM {table} WHERE id = $1 FOR UPDATE"),
            set: format!("UPDATE {table} SET balance = $2 WHERE id = $1"),
            add: format!("UPDATE {table} SET balance = balance + $2 WHERE id = $1 RETURNING balance"),
        }
    }

    /// Rust code decides the new state, as in an entity.
    async fn read_and_write(self: Arc<Self>, id: i64) -> Result<(), PoolError> {
        let mut client = self.pool.get().await?;
        let transaction = client.transaction().await?;
        let select = transaction.prepare_cached(&self.select).await?;
        let row = transaction.query_one(&select, &[&id]).await?;
        let balance: i64 = row.try_get(0)?;
        let set = transaction.prepare_cached(&self.set).await?;
        transaction.execute(&set, &[&id, &(balance + 1)]).await?;
        Ok(transaction.commit().await?)
    }

    /// The cheapest transaction: one round trip, with the logic in SQL.
    async fn update(self: Arc<Self>, id: i64) -> Result<(), PoolError> {
        let client = self.pool.get().await?;
        let add = client.prepare_cached(&self.add).await?;
        client.query_one(&add, &[&id, &1_i64]).await?;
        Ok(())
    }

    /// The rate of `count` deposits, each into a random one of `accounts`.
    fn rate(self: &Arc<Self>, database: &Database, accounts: u64, count: u64, handler: Handler) -> Outcome<f64> {
        let random_account = || fastrand::i64(0..accounts as i64);
        match handler {
            Handler::ReadAndWrite => database.rate(count, |_| self.clone().read_and_write(random_account())),
            Handler::Update => database.rate(count, |_| self.clone().update(random_account())),
        }
    }
}

pub(super) fn run(database: &Database, scale: Scale) -> Outcome {
    let accounts = scale.of(ACCOUNTS);
    let table = format!("{}.accounts", database.name);
    database.execute(&format!(
        "CREATE TABLE {table} (id bigint PRIMARY KEY, balance bigint NOT NULL) WITH (fillfactor = 80);
         INSERT INTO {table} SELECT id, 0 FROM generate_series(0, {accounts} - 1) AS id; ANALYZE {table}"
    ))?;
    let transactions = Cell::new(0);
    let transact = |count: u64, connections: usize, handler: Handler| {
        let pool = database.pool(connections)?;
        let handlers = Arc::new(Handlers::new(pool, &table));
        let warm_up = scale.of(1_000);
        let measured = scale.of(count);
        transactions.set(transactions.get() + warm_up + measured);
        // The warm-up opens the connections.
        handlers.rate(database, accounts, warm_up, handler)?;
        handlers.rate(database, accounts, measured, handler)
    };
    let trial_count = TRANSACTIONS / TRIAL_DIVISOR;
    let pool_size = best_setting(&POOL_SIZES, |connections| transact(trial_count, connections, Handler::ReadAndWrite))?;
    let update_pool_size =
        best_setting(&POOL_SIZES, |connections| transact(trial_count, connections, Handler::Update))?;

    let rt = database.runtime()?;
    let calls = Cell::new(0);
    let deposit = |count, account: &dyn Fn(u64) -> u64| {
        calls.set(calls.get() + count);
        database.rate(count, |number| Wallet::of(account(number)).deposit(1).map_ok(drop))
    };
    // The warm-up activates each account once.
    deposit(accounts, &|number| number)?;
    let durable = || deposit(scale.of(100_000), &|_| fastrand::u64(..accounts));
    let in_transactions = || transact(TRANSACTIONS, pool_size, Handler::ReadAndWrite);
    let in_statements = || transact(TRANSACTIONS, update_pool_size, Handler::Update);
    let [rate, transaction_rate, update_rate] = in_turns(scale, [&durable, &in_transactions, &in_statements])?;

    // A new runtime sees only the stored state.
    drop(rt);
    let _rt = database.runtime()?;
    let balances = stream::iter(0..accounts).map(|number| Wallet::of(number).balance()).buffer_unordered(IN_FLIGHT);
    let balances: Vec<u64> = database.tokio.block_on(balances.try_collect())?;
    check("the sum of the entities", balances.iter().sum(), calls.get())?;
    let sum = database.number(&format!("SELECT sum(balance)::bigint FROM {table}"))?;
    check("the sum of the table", sum, transactions.get())?;

    let row = format!("durable calls on PostgreSQL, {IN_FLIGHT} at a time");
    compare(&row, rate, &format!("BEGIN, SELECT, UPDATE, COMMIT on {pool_size} connections"), transaction_rate);
    compare("", rate, &format!("a single UPDATE on {update_pool_size} connections"), update_rate);
    record_rates(&row, rate, transaction_rate)?;
    record_rates(&format!("{row}, beside one statement"), rate, update_rate)
}
