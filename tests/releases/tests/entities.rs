//! State, events, messages, reminders and topics in each kind of entity store.

use std::{
    fs::File,
    path::Path,
    process::{Command, Stdio},
};

use actinic::{cluster::Cluster, prelude::*, topic::DurableTopic, RuntimeBuilder};
use rusqlite::Connection;
use tempfile::TempDir;

use crate::{
    assert_refused_untouched, assert_too_new, data_of, embedded,
    postgres::Server,
    processes::wait_until,
    writers::services::{self, Account},
    CHANGED, SECOND,
};

pub(crate) fn in_folder(folder: &Path) -> RuntimeBuilder {
    embedded().storage(format!("folder:{}", folder.display()))
}

pub(crate) fn database(folder: &Path) -> Connection {
    Connection::open(folder.join("default.sqlite")).unwrap()
}

/// The partition, the key and the value of the rows that meet a condition in SQL.
pub(crate) fn rows_where(folder: &Path, condition: &str) -> Vec<(u16, Vec<u8>, Vec<u8>)> {
    let database = database(folder);
    let mut select = database.prepare(&format!("SELECT partition, key, value FROM rows WHERE {condition}")).unwrap();
    select.query_map([], |row| row.try_into()).unwrap().map(Result::unwrap).collect()
}

fn psql_command(server: &Server) -> Command {
    server.shell("\"$0/psql\" -X -v ON_ERROR_STOP=1 -U actinic -h \"$PWD\" -d postgres \"$@\"")
}

/// Runs a statement, and returns the lines of its result.
pub(crate) fn psql(server: &Server, sql: &str) -> Vec<String> {
    let output = psql_command(server).args(["-Atqc", sql]).stdout(Stdio::piped()).output().unwrap();
    assert!(output.status.success(), "{sql}");
    String::from_utf8(output.stdout).unwrap().lines().map(String::from).collect()
}

/// A server with the database of a release. `None` if PostgreSQL is not installed.
pub(crate) fn server_with(release: &str, test: &str) -> Option<Server> {
    let server = Server::start(test)?;
    let dump = File::open(data_of(release).path().join("postgres.sql")).unwrap();
    assert!(psql_command(&server).stdin(dump).status().unwrap().success());
    Some(server)
}

pub(crate) fn assert_whole(builder: RuntimeBuilder) {
    let rt = builder.init().unwrap();
    rt.kv_delete("closed").unwrap();
    assert_eq!(rt.get(Account::of("ada").profile()).unwrap(), Some(services::profile()));
    let balances = || ["ada", "bob", "cy", "dee"].map(|owner| rt.get(Account::of(owner).balance()).ok());
    wait_until("the stored messages arrive", || balances() == [100, 20, 3, 4].map(Some));
    let topic = DurableTopic::<String>::new("news");
    assert_eq!(topic.subscribe("reader").unwrap().recv().unwrap(), "second");
    assert_eq!(topic.replay(0).unwrap().recv().unwrap(), "first");
}

#[test]
fn sqlite_opens_whole_and_refuses_a_newer_format() {
    let data = data_of(SECOND);
    let folder = data.path().join("sqlite");
    assert_whole(in_folder(&folder));
    database(&folder).execute("INSERT INTO rows VALUES (0, x'03', CAST('9' AS BLOB))", []).unwrap();
    assert_refused_untouched(&folder, || in_folder(&folder).init());
    let cluster = Cluster::local(1).unwrap();
    let driver = Runtime::builder().address(cluster.address()).storage(format!("folder:{}", folder.display()));
    assert_refused_untouched(&folder, || driver.init());
}

#[test]
fn the_control_store_opens_whole_and_refuses_a_newer_format() {
    let data = data_of(SECOND);
    let builder = embedded().gcs_folder(data.path().join("entities"));
    assert_whole(builder.clone());
    builder.clone().namespace("actinic.storage/default/0").init().unwrap().kv_put([3], "9", true).unwrap();
    assert_too_new(builder.init());
}

#[test]
fn postgresql_opens_whole_and_refuses_a_newer_format() {
    let Some(server) = server_with(SECOND, "postgresql_opens_whole_and_refuses_a_newer_format") else { return };
    assert_whole(embedded().storage(server.url()));
    psql(&server, "INSERT INTO actinic_rows VALUES ('default', 0, '\\x03', '9')");
    assert_too_new(embedded().storage(server.url()).init());
    assert_eq!(
        psql(&server, "SELECT max(epoch) FROM actinic_partitions"),
        ["2"],
        "the third runtime has claimed nothing"
    );
}

#[test]
fn a_released_reminder_fires_when_it_is_due() {
    let data = data_of(SECOND);
    let folder = data.path().join("sqlite");
    let due_in_1970 = "UPDATE rows SET value = unhex('0000000000000001' || hex(substr(value, 9))) WHERE key > x'0203'";
    assert_eq!(database(&folder).execute(due_in_1970, []).unwrap(), 1);
    let rt = in_folder(&folder).init().unwrap();
    wait_until("it fires", || rt.get(Account::of("ada").balance()).unwrap() == 101);
}

/// The row of an event without its check, which no release has.
fn without_check(key: &[u8], mut value: Vec<u8>) -> Vec<u8> {
    if key[0] == 1 {
        actinic_actors::entities::core::rows::remove_check(&mut value);
    }
    value
}

/// All rows that the release reads, without the due times of reminders.
fn rows(folder: &Path) -> Vec<(u16, bytes::Bytes, bytes::Bytes)> {
    let database = database(folder);
    let query = "SELECT partition, key, iif(key > x'0203', substr(value, 9), value) FROM rows WHERE key < x'04' ORDER BY key, partition";
    let mut select = database.prepare(query).unwrap();
    let rows = select.query_map([], |row| <(u16, Vec<u8>, Vec<u8>)>::try_from(row)).unwrap();
    rows.map(Result::unwrap)
        .map(|(partition, key, value)| (partition, key.clone().into(), without_check(&key, value).into()))
        .collect()
}

#[test]
fn each_row_of_an_entity_store_has_its_released_bytes() {
    let today = TempDir::new().unwrap();
    let rt = in_folder(today.path()).init().unwrap();
    services::entities(&rt);
    services::undelivered(&rt);
    drop(rt);
    let released = rows(&data_of(SECOND).path().join("sqlite"));
    for kind in [&[0][..], &[1], &[2, 1], &[2, 2], &[2, 3]] {
        assert!(released.iter().any(|(_, key, _)| key.starts_with(kind)), "no sample has a row of kind {kind:?}");
    }
    assert_eq!(rows(today.path()), released, "{CHANGED}");
}
