//! The record of a detached actor, with its checkpoint, its logged calls and its answers.

use std::{fs, path::Path};

use actinic::{cluster::Cluster, Runtime};
use actinic_actors::{
    node::actor_manager::core::{LoadedActor, Root},
    protocol::{NewActor, SavedAnswer, WireArg},
    sorted::SortedMap,
};
use actinic_gcs::store::{Batch, Column, RocksStore, Store};
use bytes::Bytes;
use tempfile::TempDir;

use crate::{
    control_store::{open, rows},
    data_of, unchanged,
    writers::{
        program::{Tally, TallyHandle},
        services, tables,
    },
    CHANGED, SECOND,
};

const FIRST_CALL: u64 = 1 << 62;
const FIRST_ANSWER: u64 = 1 << 63;

/// Runs a program on a cluster of one node, and returns the store that it leaves.
fn after(folder: &Path, program: impl FnOnce(&Runtime)) -> RocksStore {
    let cluster = Cluster::builder().gcs_folder(folder).start(&[&[("CPU", 4.0)]]).unwrap();
    program(&Runtime::builder().address(cluster.address()).namespace("kept").init().unwrap());
    drop(cluster);
    let mut shards = fs::read_dir(folder).unwrap().map(|node| node.unwrap().path().join("shard-0"));
    tables::applied(open(&shards.find(|shard| shard.exists()).unwrap()))
}

/// Loads the only record. Returns its bytes that are the same in each run, and checks the encoding of the others.
fn record(store: &RocksStore) -> Vec<Bytes> {
    let mut rows = rows(store, Column::DetachedActors).into_iter();
    let root: Root = unchanged(&rows.next().unwrap().1);
    let parts: SortedMap<_, _> =
        rows.map(|(key, part)| (u64::from_be_bytes(*key.last_chunk().unwrap()), part)).collect();
    assert!(LoadedActor::new(root, &parts).is_some());
    let (new, args): (NewActor, Vec<WireArg>) = unchanged(&parts[&0]);
    assert_eq!([1..FIRST_CALL, FIRST_CALL..FIRST_ANSWER].map(|numbers| parts.range(numbers).count()), [1, 2]);
    let creation = rmp_serde::to_vec(&(new.spec.class, new.options, args)).unwrap().into();
    let answers = parts.range(FIRST_ANSWER..).map(|(_, part)| unchanged::<SavedAnswer>(part).outcomes);
    parts.range(1..FIRST_ANSWER).map(|(_, part)| part.clone()).chain(answers).chain([creation]).collect()
}

#[test]
fn a_detached_actor_loads_and_has_its_released_bytes() {
    let data = data_of(SECOND);
    let released = record(&tables::applied(open(&data.path().join("node/shard-0"))));
    let today = TempDir::new().unwrap();
    assert_eq!(record(&after(today.path(), services::detached)), released, "{CHANGED}");
}

#[test]
fn a_newer_record_of_a_detached_actor_stays_untouched() {
    let folder = TempDir::new().unwrap();
    let mut store = after(folder.path(), services::detached);
    let mut newer = rows(&store, Column::DetachedActors);
    newer[0].1 = [&[9], &newer[0].1[..]].concat().into();
    let mut batch = Batch::new();
    batch.put(Column::DetachedActors, newer[0].0.clone(), newer[0].1.clone());
    store.apply_rebuildable(batch).unwrap();
    store.reclaim().unwrap();
    drop(store);
    // The restart of another actor shows that the node has listed all records.
    drop(after(folder.path(), |rt| {
        let other = Tally::options().name("other").lifetime(actinic::options::Lifetime::Detached).max_restarts(-1);
        rt.get(other.remote(0).add(1)).unwrap();
    }));
    let store = after(folder.path(), |rt| {
        rt.get(rt.get_actor::<TallyHandle>("other").unwrap().add(1)).unwrap();
    });
    let kept = rows(&store, Column::DetachedActors);
    assert!(newer.iter().all(|row| kept.contains(row)));
}
