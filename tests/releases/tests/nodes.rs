//! The folders and backups of released nodes: restarts and restores.

use crate::control_tables::Tables;
use std::{collections::BTreeSet, fs};

use actinic::{
    cluster::{restore, LocalNode, NodeBuilder},
    state::{ShardRow, State, StateQuery},
    PlacementStrategy, ResourceSet, Runtime,
};
use actinic_actors::node::gcs_membership::GcsMembers;
use actinic_gcs::{store::Column, tables::keys};
use serde_json::Value;

use crate::{
    assert_too_new,
    control_store::{open, rows},
    data_of, files,
    processes::wait_until,
    unchanged,
    writers::tables,
    CHANGED, FIFTH, FIRST, FOURTH, SECOND, THIRD,
};

fn assert_has_values(node: &LocalNode) {
    let rt = Runtime::builder().address(&node.card.address).namespace("kept").host_entities(false).init().unwrap();
    assert_eq!(rt.kv_get("colour").unwrap().unwrap().as_ref(), b"green");
    assert_eq!(rt.kv_get([0, 255]).unwrap().unwrap().as_ref(), [255, 0, 193]);
    assert!(rt.list_actors().unwrap().iter().any(|actor| actor.spec.class_name.ends_with("Tally")));
}

#[test]
fn a_released_node_restarts_with_its_token_and_its_fields() {
    let data = data_of(SECOND);
    let folder = data.path().join("node");
    let file = folder.join("node.json");
    let saved = || serde_json::from_slice::<Value>(&fs::read(&file).unwrap()).unwrap();
    let mut released = saved();
    let builder = NodeBuilder::head().gcs_folder(&folder);
    drop(builder.clone().spawn().unwrap());
    fs::remove_file(data.path().join("node.identity.pem")).unwrap();
    assert_has_values(&builder.clone().spawn().unwrap());
    released["node"] = saved()["node"].take();
    released["format"] = 1.into();
    assert_eq!(saved(), released);

    fs::write(&file, r#"{"format": 9}"#).unwrap();
    let before = files(&folder.join("shard-0"));
    assert_too_new(builder.spawn());
    assert!(files(&folder.join("shard-0")) == before && saved()["format"] == 9);
}

#[test]
fn the_folder_of_each_release_is_restored() {
    for release in [FIRST, SECOND, THIRD, FOURTH, FIFTH] {
        let data = data_of(release);
        restore(&[data.path().join("node")], data.path().join("new")).unwrap();
        assert_has_values(&NodeBuilder::head().gcs_folder(data.path().join("new")).spawn().unwrap());
    }
}

fn assert_succeeds(node: &LocalNode, submission: &str) {
    let state = State::connect(&node.card.address).unwrap();
    wait_until("the submission ends", || state.submission(submission).unwrap().has_ended());
    assert_eq!(state.submission(submission).unwrap().state, "SUCCEEDED");
    assert_eq!(state.submission_log(submission, 0).unwrap().bytes, b"packed green\n");
}

#[test]
fn a_queued_submission_runs_from_its_released_package() {
    let data = data_of(THIRD);
    let node = NodeBuilder::head().gcs_folder(data.path().join("node")).label("zone", "later").spawn().unwrap();
    assert_succeeds(&node, "s2");
}

#[test]
fn a_backup_has_values_submissions_and_names_of_groups() {
    let data = data_of(THIRD);
    restore(&[data.path().join("backup")], data.path().join("new")).unwrap();
    let node = NodeBuilder::head().gcs_folder(data.path().join("new")).spawn().unwrap();
    assert_has_values(&node);
    assert_succeeds(&node, "s1");

    // A group ends with its node, so a new one replaces the released claim of its name.
    let driver = |name| Runtime::builder().address(&node.card.address).namespace(name).host_entities(false).init();
    let claim = || driver("_actinic_groups").unwrap().kv_get("4/kept/pool").unwrap().unwrap();
    assert_eq!(claim().len(), 32);
    let rt = driver("kept").unwrap();
    let group = rt.detached_placement_group("pool", vec![ResourceSet::new().with("CPU", 0.5)], PlacementStrategy::Pack);
    let ids = [group.unwrap().id().0, rt.node_id().0].map(u128::to_be_bytes);
    drop(rt);
    assert_eq!(claim().as_ref(), ids.as_flattened(), "{CHANGED}");
}

fn shards_of(node: &LocalNode) -> usize {
    let shards = State::connect(&node.card.address).unwrap().list::<ShardRow>(&StateQuery::new()).unwrap().rows;
    BTreeSet::from_iter(shards.iter().map(|row| row.shard)).len()
}

fn assert_has_keys_of_all_shards(node: &LocalNode) {
    assert_has_values(node);
    assert_succeeds(node, "s1");
    let rt = Runtime::builder().address(&node.card.address).namespace("kept").host_entities(false).init().unwrap();
    assert_eq!(rt.kv_keys("key ").unwrap().len(), 24);
    for number in 0..24 {
        assert_eq!(rt.kv_get(format!("key {number}")).unwrap().unwrap().as_ref(), format!("value {number}").as_bytes());
    }
}

#[test]
fn a_released_node_restarts_with_its_three_shards() {
    let data = data_of(FOURTH);
    let node = NodeBuilder::head().gcs_folder(data.path().join("node")).spawn().unwrap();
    assert_has_keys_of_all_shards(&node);
    assert_eq!(shards_of(&node), 3);
}

#[test]
fn the_voters_of_three_shards_have_their_released_bytes() {
    let data = data_of(FOURTH);
    let mut voters = Vec::new();
    for shard in 0..3 {
        let store = tables::applied(open(&data.path().join(format!("node/shard-{shard}"))));
        let values = rows(&store, Column::KeyValue);
        assert!(values.iter().any(|(_, value)| value.windows(6).any(|part| part == b"value ")), "shard {shard}");
        voters.extend(values.into_iter().filter(|(key, _)| *key == keys::scoped(keys::CLUSTER_NAMESPACE, b"gcs")));
    }
    let [(_, row)] = &voters[..] else { panic!("{voters:?}") };
    assert_eq!(row[0], 2);
    let members: GcsMembers = unchanged(&row[1..]);
    let addresses: Vec<_> = members.voters.iter().flat_map(|shard| shard.values()).collect();
    assert_eq!(addresses, ["127.0.0.1:27393"; 3]);
}

#[test]
fn three_shards_are_restored_as_any_number() {
    for (source, shards) in [("backup", 1), ("backup", 3), ("node", 2)] {
        let data = data_of(FOURTH);
        assert_eq!(restore(&[data.path().join(source)], data.path().join("new")).unwrap().warnings, [""; 0]);
        let node = NodeBuilder::head().gcs_folder(data.path().join("new")).gcs_shards(shards).spawn().unwrap();
        assert_has_keys_of_all_shards(&node);
        assert_eq!(shards_of(&node), shards as usize);
    }
}
