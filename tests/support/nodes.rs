//! Common code for tests that place objects on nodes, and lose them.
#![allow(dead_code, reason = "each test binary uses a part of it")]

use std::{fs, path::Path};

use actinic::{
    cluster::{Caller, Cluster, NodeCard, ObjectFigures},
    prelude::*,
    NodeId,
};
use actinic_actors::{core_worker::connect::ask, protocol::run_dir::find};

use crate::processes::{connect, wait_until};

pub(crate) fn figures(card: &NodeCard) -> ObjectFigures {
    let found = find().unwrap().into_iter().find(|found| found.card.node == card.node).unwrap();
    ask(&found, Caller::Status).unwrap().objects
}

pub(crate) fn nothing_is_left(card: &NodeCard) {
    wait_until("its memory is free again", || {
        let figures = figures(card);
        (figures.used_bytes, figures.pinned_bytes, figures.objects) == (0, 0, 0)
    });
}

/// The id of a node of the cluster.
pub(crate) fn id_of(cluster: &mut Cluster, node: usize) -> NodeId {
    NodeId(u128::from_str_radix(&cluster.nodes()[node].card.node, 16).unwrap())
}

/// Two nodes; the driver is at the first one. Returns the strategy for tasks that run at the second one while it lives.
pub(crate) fn two_nodes() -> (Cluster, Runtime, SchedulingStrategy) {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 2.0)], &[("CPU", 2.0)]]).unwrap();
    let rt = connect(cluster.address());
    let node = id_of(&mut cluster, 1);
    (cluster, rt, SchedulingStrategy::NodeAffinity { node, soft: true })
}

/// Records that a task has run.
pub(crate) fn note(folder: &Path, name: &str) {
    fs::write(folder.join(format!("{name}-{}-{:?}", std::process::id(), std::time::SystemTime::now())), "").unwrap();
}

pub(crate) fn runs(folder: &Path, name: &str) -> usize {
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|file| file.starts_with(&format!("{name}-"))).count()
}
