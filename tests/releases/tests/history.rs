//! The history of a cluster.

use std::fs;

use actinic::state::{ActorRow, EventRow, LogRow, State, StateQuery, TaskRow};
use actinic_actors::state::{
    archive::{ArchiveWriter, ENDED_MAX},
    history::Batch,
    report::GcsRows,
};
use actinic_gcs::NodeId;

use crate::{assert_refused_untouched, data_of, files, unchanged, SECOND};

#[test]
fn a_history_opens_whole() {
    let state = State::open(data_of(SECOND).path().join("history")).unwrap();
    let all = StateQuery::new().limit(1_000);
    let tasks = state.list::<TaskRow>(&all).unwrap();
    assert_eq!(tasks.warnings, [""; 0]);
    assert!(tasks.rows.iter().any(|task| task.name.ends_with("square")));
    assert!(format!("{:?}", state.list::<LogRow>(&all).unwrap().rows).contains("squaring 3"));
    assert_eq!(state.list::<ActorRow>(&all.filter("name=tally")).unwrap().total, 1);
    assert!(state.list::<EventRow>(&StateQuery::new()).unwrap().rows.iter().any(|event| event.label == "WORKER_DIED"));
}

#[test]
fn each_record_of_a_history_has_its_released_bytes() {
    let mut batches = Vec::<Batch>::new();
    for (name, bytes) in files(&data_of(SECOND).path().join("history")) {
        if name.extension().unwrap() == "tables" {
            let GcsRows { nodes, jobs, groups, actors, .. } = unchanged(&bytes);
            assert!(![nodes.len(), jobs.len(), groups.len(), actors.len()].contains(&0));
            continue;
        }
        let mut rest = &bytes[..];
        while let Some((len, frames)) = rest.split_first_chunk() {
            let (frame, later) = frames.split_at(u32::from_le_bytes(*len) as usize);
            batches.push(unchanged(frame));
            rest = later;
        }
    }
    let counts = |of: &Batch| [of.tasks.len(), of.logs.len(), of.events.len(), of.functions.len(), of.metrics.len()];
    for kind in 0..5 {
        assert!(batches.iter().any(|batch| counts(batch)[kind] > 0), "no sample has a row of kind {kind}");
    }
}

#[test]
fn each_unreadable_file_of_a_history_is_named() {
    let data = data_of(SECOND);
    let folder = data.path().join("history");
    for (name, bytes) in files(&folder) {
        for damaged in [&bytes[..bytes.len() - 1], &[&[1, 0, 0, 0, 0xc1], &bytes[..]].concat()] {
            fs::write(folder.join(&name), damaged).unwrap();
            let warnings = State::open(&folder).unwrap().list::<TaskRow>(&StateQuery::new()).unwrap().warnings;
            assert!(matches!(&warnings[..], [one] if one.contains(name.to_str().unwrap())), "{warnings:?}");
        }
        fs::write(folder.join(name), bytes).unwrap();
    }
}

#[test]
fn a_newer_history_is_not_read_written_or_removed() {
    let data = data_of(SECOND);
    let folder = data.path().join("history-00000000");
    fs::rename(data.path().join("history"), &folder).unwrap();
    fs::write(folder.join("_format"), "9\n").unwrap();
    let create = |cluster: usize| ArchiveWriter::create(data.path(), NodeId((cluster as u128) << 96), NodeId(1));
    (1..3 * ENDED_MAX).for_each(|cluster| drop(create(cluster).unwrap()));
    assert_refused_untouched(&folder, || State::open(&folder));
    assert_refused_untouched(&folder, || create(0));
}
