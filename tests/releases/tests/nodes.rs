//! The folders of released nodes: a restart from one, and a restore from each.

use std::fs;

use actinic::{
    cluster::{restore, LocalNode, NodeBuilder},
    Runtime,
};
use serde_json::Value;

use crate::{assert_too_new, data_of, files, FIRST, SECOND};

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
    for release in [FIRST, SECOND] {
        let data = data_of(release);
        restore(&[data.path().join("node")], data.path().join("new")).unwrap();
        assert_has_values(&NodeBuilder::head().gcs_folder(data.path().join("new")).spawn().unwrap());
    }
}
