//! The history of a cluster.

use std::fs;

use actinic::state::{ActorRow, EventRow, LogRow, State, StateQuery, TaskRow};
use actinic_actors::state::{
    archive::{ArchiveWriter, ENDED_MAX},
    history::Batch,
    report::GcsRows,
    submission::{LogPart, Submission},
};
use actinic_gcs::NodeId;

use crate::{assert_refused_untouched, data_of, files, unchanged, FOURTH, SECOND};

fn frames(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut frames = Vec::new();
    while let Some((len, rest)) = bytes.split_first_chunk() {
        let (frame, later) = rest.split_at(u32::from_le_bytes(*len) as usize);
        frames.push(frame);
        bytes = later;
    }
    frames
}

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
        batches.extend(frames(&bytes).into_iter().map(unchanged::<Batch>));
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
    for cluster in 1..3 * ENDED_MAX {
        drop(create(cluster).unwrap());
    }
    assert_refused_untouched(&folder, || State::open(&folder));
    assert_refused_untouched(&folder, || create(0));
}

#[test]
fn a_history_has_the_status_and_the_log_of_submissions() {
    let data = data_of(FOURTH);
    let state = State::open(data.path().join("history")).unwrap();
    for (id, status, exit_code, log) in
        [("s1", "SUCCEEDED", 0, "packed green\n"), ("s2", "FAILED", 3, "out of paint\n")]
    {
        let row = state.submission(id).unwrap();
        assert_eq!((&*row.state, row.exit_code, &*row.command), (status, Some(exit_code), "sh run.sh"));
        assert_eq!(state.submission_log(id, 0).unwrap().bytes, log.as_bytes());
    }
}

#[test]
fn a_submission_in_a_history_has_its_released_bytes() {
    let files = files(&data_of(FOURTH).path().join("history"));
    for id in ["s1", "s2"] {
        let (_, bytes) = files.iter().find(|(name, _)| name.extension().unwrap() == id).unwrap();
        let [record, log] = frames(bytes)[..] else { panic!("{id} does not have two frames") };
        unchanged::<Submission>(record);
        unchanged::<LogPart>(log);
    }
}
