//! Both layouts of the control store.

use crate::control_tables::Tables;
use std::{os::unix::process::ExitStatusExt, path::Path, process::Command};

use actinic_gcs::{
    record,
    spec::{ActorInfo, Limit},
    store::{Column, RocksOptions, RocksStore, Row, Store},
};
use tempfile::TempDir;

use crate::{
    data_of, embedded,
    writers::{program, second_layout, tables},
    CHANGED, FIRST, SECOND,
};

pub(crate) fn open(folder: &Path) -> RocksStore {
    RocksStore::open(folder, RocksStore::identity_of(folder).unwrap(), RocksOptions::default()).unwrap()
}

pub(crate) fn rows(store: &RocksStore, column: Column) -> Vec<Row> {
    store.scan(column, b"", b"", usize::MAX).unwrap()
}

/// The rows of all tables after the whole log, with actors in today's layout.
fn contents(folder: &Path) -> Vec<(Column, bytes::Bytes, bytes::Bytes)> {
    let mut rows = tables::applied(open(folder)).view().unwrap().rows(None, usize::MAX).unwrap();
    for (_, _, value) in rows.iter_mut().filter(|(column, ..)| *column == Column::Actors) {
        *value = record::encode(&record::decode::<ActorInfo>(value).unwrap()).unwrap();
    }
    rows
}

#[test]
fn logs_and_tables_of_both_layouts_open_whole() {
    for (release, writes) in [(FIRST, tables::writes()), (SECOND, second_layout::writes())] {
        let data = data_of(release);
        let today = TempDir::new().unwrap();
        tables::write(today.path(), &writes);
        let expected = contents(&today.path().join("log"));
        for name in ["log", "tables"] {
            let folder = data.path().join(name);
            assert_eq!(rows(&open(&folder), Column::Actors).is_empty(), name == "log");
            let (found, further): (Vec<_>, Vec<_>) =
                contents(&folder).into_iter().partition(|row| expected.contains(row));
            assert_eq!(found, expected, "{release}/{name}");
            // The first release has also stored its replies to the two heartbeats.
            let replies = if (release, name) == (FIRST, "tables") { 2 } else { 0 };
            assert_eq!(further.iter().map(|row| row.0).collect::<Vec<_>>(), vec![Column::Requests; replies]);
        }
    }
}

#[test]
fn each_row_and_log_entry_has_its_released_bytes() {
    let data = data_of(SECOND);
    let today = TempDir::new().unwrap();
    tables::write(today.path(), &second_layout::writes());
    let [released, written] = [&data, &today].map(|folder| open(&folder.path().join("tables")));
    for column in Column::ALL {
        let [released, written] = [&released, &written].map(|store| rows(store, *column));
        assert!(!released.is_empty(), "no sample has the column {column}");
        assert_eq!(written.len(), released.len(), "{column}: {CHANGED}");
        for (written, released) in written.iter().zip(&released) {
            assert_eq!(written, released, "{column}: {CHANGED}");
        }
    }
}

#[test]
fn a_program_continues_in_the_folder_of_each_release() {
    for release in [FIRST, SECOND] {
        let data = data_of(release);
        for runs in 1..=2 {
            let rt = embedded().gcs_folder(data.path().join("embedded")).init().unwrap();
            assert_eq!(rt.kv_get("colour").unwrap().unwrap().as_ref(), b"green");
            assert_eq!(rt.kv_get([0, 255]).unwrap().unwrap().as_ref(), [255, 0, 193]);
            let actors = rt.list_actors().unwrap();
            assert_eq!([actors.len(), rt.list_placement_groups().unwrap().len()], [runs; 2], "{release}");
            for ActorInfo { spec, .. } in actors {
                let found = (spec.name.as_deref(), spec.max_restarts, spec.checkpoint_every);
                assert_eq!(found, (Some("tally"), Limit::AtMost(2), Some(1)));
            }
            program::run(&rt);
        }
    }
}

#[test]
fn the_replica_of_a_node_of_each_release_opens() {
    for (release, store) in [(FIRST, "node"), (SECOND, "node/shard-0")] {
        let rows = contents(&data_of(release).path().join(store));
        assert!(rows.iter().any(|(_, key, value)| key.ends_with(b"colour") && value.ends_with(b"green")));
        assert!(rows.iter().any(|(column, ..)| *column == Column::Actors));
    }
}

/// `strace` kills the process at the first call of a kind, then at the second one, until it ends by itself.
#[test]
fn an_upgrade_survives_a_kill_at_each_change_of_a_file() {
    const TEST: &str = "an_upgrade_survives_a_kill_at_each_change_of_a_file";
    const FOLDER: &str = "UPGRADED_FOLDER";
    if let Some(folder) = std::env::var_os(FOLDER) {
        return drop(tables::applied(open(folder.as_ref())));
    }
    if !Command::new("strace").arg("true").output().is_ok_and(|traced| traced.status.success()) {
        return crate::skips::passed_over(TEST, "strace is not installed, or not permitted");
    }
    let expected = contents(&data_of(FIRST).path().join("log"));
    let kills_at = |call: &str| {
        let is_killed = |number: &u32| {
            let data = data_of(FIRST);
            let folder = data.path().join("log");
            let mut strace = Command::new("strace");
            strace.args([
                "-f",
                "-e",
                &format!("trace={call}"),
                "-e",
                &format!("inject={call}:signal=KILL:when={number}"),
            ]);
            strace.arg(std::env::current_exe().unwrap()).args([TEST, "--quiet"]);
            let ended = strace.env(FOLDER, &folder).output().unwrap();
            assert_eq!(contents(&folder), expected, "killed at {call} {number}");
            assert!(ended.status.success() || ended.status.signal() == Some(9), "{ended:?}");
            !ended.status.success()
        };
        (1..).take_while(is_killed).count()
    };
    let calls = ["write", "fsync", "fdatasync", "ftruncate", "fallocate", "/^rename", "/^unlink"];
    let kills =
        std::thread::scope(|scope| calls.map(|call| scope.spawn(move || kills_at(call))).map(|of| of.join().unwrap()));
    println!("kills at {calls:?}: {kills:?}");
    assert!(kills.iter().sum::<usize>() > 20, "{kills:?}");
}
