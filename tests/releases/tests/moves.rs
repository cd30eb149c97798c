//! The rows `0x08`, in which a move carries the states of entities that are not durable.

use std::path::Path;

use actinic_actors::entities::core::{
    directory::Directory,
    rows::{numbered, CARRIED},
};
use actinic_gcs::ActorId;
use rusqlite::params;
use serde::Deserialize;

use crate::{
    data_of,
    entities::{database, rows_where},
    processes::wait_until,
    writers::moves::{add_to_basket, move_all_to, replica},
    FOURTH,
};

const IS_CARRIED: &str = "hex(key) LIKE '08%'";

/// The start of a row `0x08`.
#[derive(Deserialize)]
struct Hosts {
    hosts: Vec<ActorId>,
}

fn host_of(folder: &Path, release: &str) -> ActorId {
    let (.., row) = rows_where(folder, "partition = 128").remove(0);
    let directory: Directory = rmp_serde::from_slice(&row).unwrap();
    directory.members.iter().find(|member| member.release == release).unwrap().actor
}

/// A state continues only in the next epoch, and while a listed host runs. So the row gets the epoch and a host of this test.
#[test]
fn a_move_continues_a_released_state() {
    let data = data_of(FOURTH);
    let folder = data.path().join("moved");
    let (partition, _, released) = rows_where(&folder, IS_CARRIED).remove(0);
    let former = replica(&folder, "former");
    move_all_to(&former, "former");
    wait_until("the first host deletes the row", || rows_where(&folder, IS_CARRIED).is_empty());
    let next = replica(&folder, "next");

    let Hosts { hosts } = rmp_serde::from_slice(&released).unwrap();
    let [ended, running] = [hosts[0], host_of(&folder, "next")].map(|host| rmp_serde::to_vec(&host).unwrap());
    let at = released.windows(ended.len()).position(|part| part == ended).unwrap();
    let row = [&released[..at], &running, &released[at + ended.len()..]].concat();
    let database = database(&folder);
    let epoch: i64 =
        database.query_row("SELECT epoch FROM partitions WHERE id = ?", [partition], |row| row.get(0)).unwrap();
    let key = numbered(CARRIED, &epoch.to_be_bytes(), 0);
    database.execute("INSERT INTO rows VALUES (?, ?, ?)", params![partition, key, row]).unwrap();

    move_all_to(&next, "next");
    assert_eq!(add_to_basket(&next, "today"), ["release", "today"]);
}

#[test]
fn a_carried_state_ends_with_its_service() {
    let data = data_of(FOURTH);
    let folder = data.path().join("moved");
    // As if the service had stopped before the next host claimed the partition.
    let (partition, key, _) = rows_where(&folder, IS_CARRIED).remove(0);
    let epoch = i64::from_be_bytes(*key[CARRIED.len()..].first_chunk().unwrap());
    database(&folder).execute("UPDATE partitions SET epoch = ? WHERE id = ?", params![epoch, partition]).unwrap();
    let rt = replica(&folder, "later");
    assert_eq!(add_to_basket(&rt, "today"), ["today"]);
    wait_until("the host deletes the row", || rows_where(&folder, IS_CARRIED).is_empty());
}
