//! The record of a detached actor, with its checkpoint, its logged calls and its answers.

use std::{fs, path::Path};

use actinic::{
    cluster::{restore, Cluster, LocalNode, NodeBuilder},
    state::{ActorRow, ActorState, State, StateQuery},
    Runtime,
};
use actinic_actors::{
    node::{
        actor_manager::core::{LoadedActor, Root},
        gcs_membership::core::Permits,
    },
    protocol::{CheckpointHeader, NewActor, SavedAnswer, WireArg, WireOutcome},
    sorted::SortedMap,
};
use actinic_gcs::{
    msgpack,
    store::{Batch, Column, RocksStore, Store},
    tables::keys,
};
use bytes::Bytes;
use tempfile::TempDir;

use crate::{
    control_store::{open, rows},
    data_of,
    processes::wait_until,
    unchanged,
    writers::{
        calls::Refused,
        interrupted::ShelfHandle,
        program::{Tally, TallyHandle},
        services, tables,
    },
    CHANGED, FIFTH, SECOND,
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

/// The outcomes in a saved answer of either version. Version 2 has the stamp of its call besides.
fn outcomes_of(answer: &[u8]) -> Bytes {
    msgpack::from_slice::<SavedAnswer>(answer).expect(CHANGED).outcomes
}

/// A checkpoint of either version, encoded again. The header of version 2 has further fields.
fn with_current_header(checkpoint: &Bytes) -> Bytes {
    let (state, _) = CheckpointHeader::decode(checkpoint).expect(CHANGED);
    CheckpointHeader::of(checkpoint).unwrap().encode(&state.meta, &state.buffers)
}

/// Loads the only record. Returns its bytes that are the same in each run, and checks the encoding of the others.
fn record(store: &RocksStore) -> Vec<Bytes> {
    let mut rows = rows(store, Column::DetachedActors).into_iter();
    let root = Root::decode(&rows.next().unwrap().1).unwrap();
    let parts: SortedMap<_, _> =
        rows.map(|(key, part)| (u64::from_be_bytes(*key.last_chunk().unwrap()), part)).collect();
    assert!(LoadedActor::new(root, &parts).is_some());
    let (new, args): (NewActor, Vec<WireArg>) = unchanged(&parts[&0]);
    assert_eq!([1..FIRST_CALL, FIRST_CALL..FIRST_ANSWER].map(|numbers| parts.range(numbers).count()), [1, 2]);
    let creation = rmp_serde::to_vec(&(new.spec.class, new.options, args)).unwrap().into();
    let answers = parts.range(FIRST_ANSWER..).map(|(_, part)| outcomes_of(part));
    let checkpoint = parts.range(1..FIRST_CALL).map(|(_, part)| with_current_header(part));
    let calls = parts.range(FIRST_CALL..FIRST_ANSWER).map(|(_, part)| part.clone());
    checkpoint.chain(calls).chain(answers).chain([creation]).collect()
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
    assert_eq!(newer[0].1[0], 2, "{CHANGED}");
    newer[0].1 = [&[9], &newer[0].1[1..]].concat().into();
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

fn kept(node: &LocalNode, namespace: &str) -> Runtime {
    Runtime::builder().address(&node.card.address).namespace(namespace).host_entities(false).init().unwrap()
}

#[test]
fn a_detached_actor_of_the_second_release_continues_after_a_restore() {
    let data = data_of(SECOND);
    restore(&[data.path().join("node")], data.path().join("new")).unwrap();
    let node = NodeBuilder::head().gcs_folder(data.path().join("new")).spawn().unwrap();
    let rt = kept(&node, "kept");
    assert_eq!(rt.get(rt.get_actor::<TallyHandle>("kept").unwrap().add(1)).unwrap(), 26);
}

// Guarantee: After an upgrade, a detached actor keeps its name and its state, says what it waits for, and continues in a new build.
#[test]
fn detached_actors_of_another_protocol_wait_for_a_new_build() {
    let data = data_of(FIFTH);
    let builder = NodeBuilder::head().gcs_folder(data.path().join("node"));
    let node = builder.clone().spawn().unwrap();
    let detail = |node: &LocalNode, name: &str| {
        let query = StateQuery::new().filter(format!("name={name}"));
        let row = State::connect(&node.card.address).unwrap().list::<ActorRow>(&query).unwrap().rows.remove(0);
        (row.state, row.detail.unwrap_or_default())
    };
    let waits =
        |node: &LocalNode| detail(node, "shelf").1.contains("with the class `releases::writers::interrupted::Shelf`");
    wait_until("the actor says what it waits for", || waits(&node));

    // Neither a restart nor another application changes that.
    drop(node);
    let node = builder.clone().spawn().unwrap();
    let other = kept(&node, "other");
    wait_until("the actor still waits", || waits(&node));
    drop(other);

    let rt = kept(&node, "kept");
    wait_until("it continues without a call", || detail(&node, "shelf") == (ActorState::Alive, String::new()));
    assert_eq!(rt.get(rt.get_actor::<ShelfHandle>("shelf").unwrap().put("milk")).unwrap(), ["tea", "milk"]);
    assert_eq!(rt.get(rt.get_actor::<TallyHandle>("kept").unwrap().add(1)).unwrap(), 26, "with its logged calls");
    rt.get(rt.get_placement_group("pool").unwrap().unwrap().ready()).unwrap();
    drop(rt);

    drop(node);
    let node = builder.spawn().unwrap();
    wait_until("it restarts without its program", || detail(&node, "shelf").0 == ActorState::Alive);
    let rt = kept(&node, "kept");
    assert_eq!(rt.get(rt.get_actor::<ShelfHandle>("shelf").unwrap().put("jam")).unwrap(), ["tea", "milk", "jam"]);
}

#[test]
fn a_saved_error_and_the_permits_of_the_fifth_release_decode() {
    let data = data_of(FIFTH);
    let store = tables::applied(open(&data.path().join("node/shard-0")));
    let is_answer = |key: &Bytes| key.len() >= 24 && u64::from_be_bytes(*key.last_chunk().unwrap()) >= FIRST_ANSWER;
    let answers = rows(&store, Column::DetachedActors).into_iter().filter(|(key, _)| is_answer(key));
    let outcomes = answers.flat_map(|(_, part)| msgpack::from_slice::<Vec<WireOutcome>>(&outcomes_of(&part)).unwrap());
    let errors: Vec<_> = outcomes.filter_map(Result::err).collect();
    assert_eq!(errors.iter().map(|error| error.downcast_ref()).collect::<Vec<_>>(), [Some(&Refused("tea".to_owned()))]);

    let values = rows(&store, Column::KeyValue);
    let (_, permits) =
        values.iter().find(|(key, _)| *key == keys::scoped(keys::CLUSTER_NAMESPACE, b"permits")).unwrap();
    assert_ne!(unchanged::<Permits>(permits), Permits::default());
}
