//! Nodes with GPUs, spill files and streams, when the cluster is not as it was.

use std::{fs, path::PathBuf};

use actinic::{
    cluster::{Cluster, NodeBuilder},
    prelude::*,
};

use crate::{
    modes::{on_both, result},
    nodes::{figures, note, runs},
    processes::{connect, parent_of, wait_until, PATIENCE},
};

#[remote]
fn node() -> u32 {
    parent_of(std::process::id())
}

#[remote]
struct Resident;

#[remote]
impl Resident {
    fn new() -> Self {
        Self
    }

    fn node(&self) -> u32 {
        parent_of(std::process::id())
    }
}

#[test]
fn work_without_a_gpu_leaves_the_node_with_one_free() {
    let nodes: [&[(&str, f64)]; 3] = [&[("CPU", 0.0)], &[("CPU", 8.0), ("GPU", 1.0)], &[("CPU", 4.0)]];
    let cluster = Cluster::with_resources(&nodes).unwrap();
    let rt = connect(cluster.address());
    let plain = cluster.pids()[2];
    let resident = Resident::options().num_cpus(1).remote();
    assert_eq!(result(resident.node()), Ok(plain));
    let group = rt.placement_group(vec![ResourceSet::new().with("CPU", 1.0)], PlacementStrategy::Pack).unwrap();
    assert_eq!(result(node.options().placement_group(&group, 0).remote()), Ok(plain));
    assert_eq!(result(node.remote()), Ok(plain));
    let large = Resident::options().num_cpus(5).remote();
    assert_eq!(rt.get_timeout(large.node(), PATIENCE), Ok(cluster.pids()[1]), "what fits only there goes there");
}

#[remote]
fn filled(folder: PathBuf, value: u8) -> Vec<u8> {
    note(&folder, &value.to_string());
    vec![value; 6 << 20]
}

#[remote]
fn last(block: Vec<u8>) -> u8 {
    block[block.len() - 1]
}

/// The tasks that read the objects need this amount of a resource.
fn read_deleted_spill_files(resource: &str, amount: f64) {
    let spills = tempfile::tempdir().unwrap();
    let notes = tempfile::tempdir().unwrap();
    let head = NodeBuilder::head().resource("CPU", 1.0).resource("head", 1.0).gcs_replicas(1).spawn().unwrap();
    let joining = NodeBuilder::join(&head.card.address).token(&head.card.token).spill_dir(spills.path());
    let small = joining
        .resource("small", 2.0)
        .resource("CPU", 2.0)
        .resource("object_store_memory", f64::from(20 << 20))
        .spawn()
        .unwrap();
    let rt = connect(&head.card.address);
    let make = |value| filled.options().resource("small", 1.0).remote(notes.path().to_owned(), value);
    let blocks: Vec<_> = (0..8).map(make).collect();
    wait_until("they spill", || {
        blocks.iter().all(ObjectRef::is_ready) && figures(&small.card).spilled_bytes > 12 << 20
    });
    let folders = fs::read_dir(spills.path()).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_dir());
    for folder in folders {
        wait_until("the cleaner is done", || fs::remove_dir_all(&folder).is_ok());
    }
    for (value, block) in (0..).zip(&blocks) {
        let reader = last.options().resource(resource, amount);
        assert_eq!(rt.get_timeout(reader.remote(block), PATIENCE), Ok(value));
    }
    assert!((0..8).any(|value| runs(notes.path(), &value.to_string()) == 2));
}

#[test]
fn a_deleted_spill_file_is_a_lost_copy_for_other_nodes() {
    read_deleted_spill_files("head", 0.5);
}

#[test]
fn a_reader_of_a_deleted_spill_file_leaves_its_resources_to_the_new_run() {
    read_deleted_spill_files("small", 2.0);
}

/// Its first attempt panics after three items. With `shuffles`, the second one has another order.
#[remote(retry_exceptions = |_| true)]
fn keys(folder: PathBuf, shuffles: bool) -> impl Iterator<Item = u32> {
    note(&folder, "keys");
    let is_first = runs(&folder, "keys") == 1;
    let order = if is_first || !shuffles { [1, 2, 3, 4] } else { [2, 1, 3, 4] };
    order.into_iter().inspect(move |key| assert!(!is_first || *key != 4))
}

// Guarantee: A repeatable stream ends with an error if its retry yields other items.
#[test]
fn a_repeatable_stream_fails_for_other_items() {
    on_both(|_rt, _| {
        let read = |is_repeatable, shuffles| {
            let folder = tempfile::tempdir().unwrap();
            let stream = keys.options().repeatable(is_repeatable).remote(folder.path().to_owned(), shuffles);
            stream.map(|key| key.get()).collect::<Vec<_>>()
        };
        assert_eq!(read(true, false), [1, 2, 3, 4].map(Ok));
        assert_eq!(read(false, true), [1, 2, 3, 4].map(Ok));
        let mut items = read(true, true);
        assert!(items.pop().unwrap().unwrap_err().to_string().contains("first 3 items differ"));
        assert_eq!(items, [1, 2, 3].map(Ok));
    });
}
