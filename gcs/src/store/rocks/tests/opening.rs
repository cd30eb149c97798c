//! Tests of opening a store: identity, leftovers of crashes and older builds, and refusals.

use rocksdb::{Options, WriteBatch};

use super::{super::Db, *};

#[test]
fn a_store_folder_is_created_and_reopened() {
    let root = TempDir::new().unwrap();
    let path = root.path().join("not/yet/there");
    open(&path).apply(put(Column::Jobs, b"key")).unwrap();
    assert!(open(&path).get(Column::Jobs, b"key").unwrap().is_some());
}

#[test]
fn a_store_is_not_opened_twice() {
    let root = TempDir::new().unwrap();
    let store = open(root.path());
    assert!(matches!(reason(root.path(), IDENTITY), Unusable::InUse));
    drop(store);
    open(root.path());
}

#[test]
fn a_store_is_opened_by_its_own_replica_only() {
    let root = TempDir::new().unwrap();
    open(root.path());
    let reason = |identity| reason(root.path(), identity).to_string();
    let foreign = reason(StoreIdentity { cluster: 0xdef, ..IDENTITY });
    assert!(foreign.starts_with(
        "it belongs to cluster 00000000000000000000000000000abc, not to 00000000000000000000000000000def;"
    ));
    let shard = reason(StoreIdentity { shard: 3, ..IDENTITY });
    assert!(shard.starts_with("it holds replica 2 of shard 1, not replica 2 of shard 3;"), "{shard}");
    let replica = reason(StoreIdentity { replica: 3, ..IDENTITY });
    assert!(replica.starts_with("it holds replica 2 of shard 1, not replica 3 of shard 1;"), "{replica}");
    open(root.path());
}

/// Opens the folder with RocksDB directly, with all existing families.
fn raw(path: &Path) -> Db {
    let options = Options::default();
    let families = Db::list_cf(&options, path).unwrap();
    Db::open_cf(&options, path, families).unwrap()
}

#[test]
fn a_newer_format_is_refused() {
    let root = TempDir::new().unwrap();
    open(root.path());
    raw(root.path()).put(b"format", 9_u32.to_be_bytes()).unwrap();
    let files = || -> std::collections::BTreeMap<_, _> {
        let paths = fs::read_dir(root.path()).unwrap().map(|entry| entry.unwrap().path());
        paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    };
    // First the format is in the log. Then it is in a table, beside an unknown column.
    for column in ["one", "two"] {
        let before = files();
        assert!(matches!(reason(root.path(), IDENTITY), Unusable::Newer { found: 9, supported: 2 }));
        assert!(files() == before, "a file has changed");
        raw(root.path()).create_cf(column, &Options::default()).unwrap();
    }
}

#[test]
fn an_earlier_format_is_raised_and_keeps_its_generation() {
    let root = TempDir::new().unwrap();
    let mut store = open(root.path());
    store.stage(&[(Column::Jobs, "key".into(), "value".into())]).unwrap();
    store.install(Batch::new()).unwrap();
    drop(store);
    raw(root.path()).put(b"format", 1_u32.to_be_bytes()).unwrap();
    open(root.path());
    assert_eq!(raw(root.path()).get(b"format").unwrap().unwrap(), crate::store::FORMAT.to_be_bytes());
    assert!(open(root.path()).get(Column::Jobs, b"key").unwrap().is_some());
}

#[test]
fn a_store_with_rows_but_without_identity_is_refused() {
    let root = TempDir::new().unwrap();
    open(root.path());
    let forget = || {
        let mut batch = WriteBatch::default();
        for key in [&b"format"[..], b"identity", b"generation"] {
            batch.delete(key);
        }
        raw(root.path()).write(batch).unwrap();
    };
    // As if the creation had been interrupted.
    forget();
    open(root.path()).apply(put(Column::Jobs, b"key")).unwrap();
    forget();
    assert!(matches!(reason(root.path(), IDENTITY), Unusable::Damaged(_)));
}

#[test]
fn a_column_newer_than_the_store_is_empty_and_writable() {
    let root = TempDir::new().unwrap();
    let mut store = open(root.path());
    store.apply(put(Column::Jobs, b"key")).unwrap();
    drop(store);
    let mut db = raw(root.path());
    for name in ["tasks@0", "raft"] {
        db.drop_cf(name).unwrap();
    }
    drop(db);
    let mut store = open(root.path());
    assert!(store.get(Column::Tasks, b"key").unwrap().is_none());
    assert!(store.scan(Column::Raft, b"", b"", 1).unwrap().is_empty());
    store.apply(put(Column::Tasks, b"key")).unwrap();
    store.apply(put(Column::Raft, b"key")).unwrap();
    for column in [Column::Jobs, Column::Tasks, Column::Raft] {
        assert!(store.get(column, b"key").unwrap().is_some());
    }
}

#[test]
fn a_path_that_is_not_a_folder_is_refused() {
    let root = TempDir::new().unwrap();
    let file = root.path().join("file");
    fs::write(&file, b"").unwrap();
    assert!(matches!(reason(&file, IDENTITY), Unusable::Folder(_)));
}

#[test]
fn a_store_that_lost_a_file_is_damaged_and_never_new() {
    let root = TempDir::new().unwrap();
    let mut store = open(root.path());
    store.apply(put(Column::Jobs, b"key")).unwrap();
    store.reclaim().unwrap();
    store.apply(put(Column::Jobs, b"later")).unwrap();
    drop(store);
    let lose = |is_lost: &dyn Fn(&str) -> bool| {
        let copied = TempDir::new().unwrap();
        copy(root.path(), copied.path());
        let names = fs::read_dir(copied.path()).unwrap().map(|entry| entry.unwrap().path());
        let lost: Vec<_> = names.filter(|path| is_lost(path.file_name().unwrap().to_str().unwrap())).collect();
        assert!(!lost.is_empty());
        for path in lost {
            fs::remove_file(path).unwrap();
        }
        reason(copied.path(), IDENTITY)
    };
    for (what, is_lost) in [
        ("CURRENT", &(|name: &str| name == "CURRENT") as &dyn Fn(&str) -> bool),
        ("the manifest", &|name: &str| name.starts_with("MANIFEST")),
        ("the tables", &|name: &str| name.ends_with(".sst")),
        ("the log", &|name: &str| name.ends_with(".log")),
    ] {
        let reason = lose(is_lost);
        assert!(matches!(reason, Unusable::Damaged(_)), "without {what}: {reason}");
    }
}

#[test]
fn views_and_stages_left_by_a_crash_are_removed() {
    let mut fixture = OnDisk::new(Durability::Fsync);
    let mut store = suite::Fixture::open(&mut fixture);
    let view = store.view().unwrap();
    store.stage(&[(Column::Jobs, "key".into(), "value".into())]).unwrap();
    store.db.flush_cf(store.db.cf_handle("jobs@1").unwrap()).unwrap();
    assert_eq!(fs::read_dir(store.path.join("views")).unwrap().count(), 1);
    let store = suite::Fixture::crash(&mut fixture, store);
    assert!(!store.path.join("views").exists());
    assert!(store.db.cf_handle("jobs@1").is_none());
    drop(view);
}

#[test]
fn a_view_takes_its_folder_with_it() {
    let root = TempDir::new().unwrap();
    let store = open(root.path());
    let views = [store.view().unwrap(), store.view().unwrap()];
    assert_eq!(fs::read_dir(root.path().join("views")).unwrap().count(), 2);
    drop(views);
    assert_eq!(fs::read_dir(root.path().join("views")).unwrap().count(), 0);
}
