//! One connection to PostgreSQL, which runs single-statement transactions.
//!
//! Invariant: behind a pooler, no setting, lock or prepared statement outlasts a transaction, so the server's sessions can be shared
//! with other clients. A direct connection to a server keeps its settings and plans, since planning would dominate a small commit.

mod backend_key;

use std::{collections::HashMap, future::Future, time::Duration};

use futures::future::{join, join3};
use tokio::task::JoinHandle;
use tokio_postgres::{
    types::{ToSql, Type},
    Client, Error, Row, Statement,
};

/// The `enable_*` settings force index scans. Without statistics, as for a new table, the planner would read all rows for each range.
pub(super) const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = '10s';
    SET LOCAL idle_in_transaction_session_timeout = '2s'; SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off;
    SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off; SET LOCAL jit = off";
/// The replacement for `BEGIN` after `ADOPT` has made the other settings the defaults of the session.
const BEGIN_ADOPTED: &str = "BEGIN; SET LOCAL idle_in_transaction_session_timeout = '2s'";
/// Makes the settings of `BEGIN` the defaults of the session, if the peer has announced the id of the server's process. A pooler
/// announces an id of its own.
const ADOPT: &str =
    "SELECT set_config(name, value, false) FROM (VALUES ('default_transaction_isolation', 'read committed'),
    ('statement_timeout', '10s'), ('enable_seqscan', 'off'), ('enable_bitmapscan', 'off'), ('enable_hashjoin', 'off'),
    ('enable_mergejoin', 'off'), ('jit', 'off'), ('plan_cache_mode', 'force_generic_plan')) AS setting(name, value)
    WHERE pg_backend_pid() = $1";
/// The limit of prepared statements in a session. The statement of a commit differs for each set of changed tables.
const PREPARED_MAX: usize = 64;

pub(super) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

enum Peer {
    Unknown,
    Pooler,
    /// A direct connection to the server. The map holds the prepared statements, by their texts.
    Server(HashMap<String, Statement>),
}

pub(super) struct Session {
    pub(super) client: Client,
    peer: Peer,
    socket: JoinHandle<Result<(), Error>>,
}

impl Session {
    pub(super) fn new(client: Client, socket: JoinHandle<Result<(), Error>>) -> Self {
        Self { client, peer: Peer::Unknown, socket }
    }

    /// Runs a statement as a transaction, in one round trip.
    pub(super) async fn transact(
        &mut self,
        statement: &str,
        parameters: &[Parameter<'_>],
        lock_timeout: Option<Duration>,
    ) -> Result<Vec<Row>, Error> {
        let client = &self.client;
        // This future sends nothing before its first poll. It stays unused if the statement is already prepared.
        let unprepared = client.query_typed(statement, parameters);
        match &mut self.peer {
            Peer::Unknown => {
                let process = backend_key::process_id(client).await;
                let transaction = within_transaction(client, BEGIN, lock_timeout, unprepared);
                let (adopted, rows) = join(client.query_typed(ADOPT, &[(&process, Type::INT4)]), transaction).await;
                let is_server = adopted.is_ok_and(|settings| !settings.is_empty());
                self.peer = if is_server { Peer::Server(HashMap::new()) } else { Peer::Pooler };
                rows
            }
            Peer::Pooler => within_transaction(client, BEGIN, lock_timeout, unprepared).await,
            Peer::Server(prepared) => {
                let request = async {
                    let (values, types): (Vec<_>, Vec<_>) = parameters.iter().cloned().unzip();
                    if let Some(known) = prepared.get(statement) {
                        return client.query(known, &values).await;
                    }
                    if prepared.len() == PREPARED_MAX {
                        prepared.clear();
                    }
                    let (new_statement, rows) = join(client.prepare_typed(statement, &types), unprepared).await;
                    let new_statement = new_statement?;
                    prepared.insert(statement.to_owned(), new_statement);
                    rows
                };
                match lock_timeout {
                    Some(_) => within_transaction(client, BEGIN_ADOPTED, lock_timeout, request).await,
                    None => request.await,
                }
            }
        }
    }
}

/// Runs `request` between `begin` and `COMMIT`. The request must be sent whole at its first poll.
/// If the request fails, the `COMMIT` rolls the transaction back.
async fn within_transaction(
    client: &Client,
    begin: &str,
    lock_timeout: Option<Duration>,
    request: impl Future<Output = Result<Vec<Row>, Error>>,
) -> Result<Vec<Row>, Error> {
    let begin = match lock_timeout {
        Some(timeout) => format!("{begin}; SET LOCAL lock_timeout = {}", timeout.as_millis()),
        None => begin.to_owned(),
    };
    let (begun, rows, committed) = join3(client.batch_execute(&begin), request, client.batch_execute("COMMIT")).await;
    begun?;
    let rows = rows?;
    committed?;
    Ok(rows)
}

impl Drop for Session {
    fn drop(&mut self) {
        self.socket.abort();
    }
}
