//! Runs as journals, and the queue of a workflow with `max_running`.

use std::fs;

use actinic::{entity::Store, workflow::Status};
use actinic_actors::entities::core::{
    rows::{number_of, split_event},
    run::{Entry, RunState},
};
use futures::executor::block_on;
use serde::{de::DeserializeOwned, Serialize};

use crate::{
    calls::url,
    data_of, embedded,
    entities::{rows_where, server_with},
    processes::wait_until,
    writers::runs::{rent, trip, visa},
    CHANGED, FOURTH,
};

fn status(id: &str) -> Status<[String; 4]> {
    block_on(visa(id).status()).unwrap()
}

fn assert_continues(url: &str) {
    let rt = embedded().storage(url).init().unwrap();
    let (hotel, granted) = block_on(trip("done").result()).unwrap();
    assert_eq!(hotel, "release");
    assert_eq!(granted, ["Peru", "release", "granted", "release"]);
    assert_eq!(status("cancelled"), Status::Cancelled);

    // The parent gets the result of its child. Neither repeats a step.
    assert_eq!(status("ada"), Status::Running { step: "decision".to_owned(), error: None });
    assert_eq!([status("bob"), status("cy")], [Status::Queued, Status::Queued]);
    rt.get(visa("ada").signal("decision", "late".to_owned())).unwrap();
    wait_until("the parent ends", || matches!(block_on(trip("open").status()).unwrap(), Status::Done(_)));
    let (hotel, granted) = block_on(trip("open").result()).unwrap();
    assert_eq!(hotel, "release");
    assert_eq!(granted, ["Peru", "release", "late", "today"]);

    // The queue admits one run at a time. The last one has its signal from the release.
    wait_until("the queue admits the next run", || matches!(status("bob"), Status::Running { .. }));
    assert_eq!(status("cy"), Status::Queued);
    rt.get(visa("bob").signal("decision", "later".to_owned())).unwrap();
    wait_until("the last run ends", || matches!(status("cy"), Status::Done(_)));
    assert_eq!(block_on(visa("bob").result()).unwrap(), ["Fiji", "today", "later", "today"]);
    assert_eq!(block_on(visa("cy").result()).unwrap(), ["Oman", "today", "early", "today"]);

    // A retry has the input with which the run has started over.
    let failed = block_on(rent("failed").status()).unwrap();
    assert_eq!(failed, Status::Failed("step `collect`: refused: no funds".to_owned()));
    rt.get(rent("failed").retry()).unwrap();
    wait_until("the retry ends", || matches!(block_on(rent("failed").status()).unwrap(), Status::Done(_)));
    assert_eq!(block_on(rent("failed").result()).unwrap(), (2, ["release", "today"].map(String::from)));
}

#[test]
fn runs_and_their_queue_continue_in_sqlite() {
    let data = data_of(FOURTH);
    assert_continues(&url(&data.path().join("sqlite")));
}

#[test]
fn runs_and_their_queue_continue_in_postgresql() {
    let Some(server) = server_with(FOURTH, "runs_and_their_queue_continue_in_postgresql") else { return };
    assert_continues(&server.url());
}

#[test]
fn exported_runs_continue_and_have_their_released_bytes() {
    let data = data_of(FOURTH);
    let released = fs::read_to_string(data.path().join("export.json")).unwrap();
    let mut today = Vec::new();
    Store::open_stopped(&url(&data.path().join("sqlite")), "default").unwrap().export(&mut today).unwrap();
    assert_eq!(String::from_utf8(today).unwrap(), released, "{CHANGED}");
    let new = url(&data.path().join("new"));
    Store::import(&new, "default", released.as_bytes()).unwrap();
    assert_continues(&new);
}

#[track_caller]
fn assert_unchanged_with_names<T: Serialize + DeserializeOwned>(bytes: &[u8]) {
    let value: T = rmp_serde::from_slice(bytes).expect(CHANGED);
    assert_eq!(rmp_serde::to_vec_named(&value).unwrap(), bytes, "{CHANGED}");
}

#[test]
fn each_snapshot_and_event_of_a_run_has_its_released_bytes() {
    let data = data_of(FOURTH);
    let rows = rows_where(&data.path().join("sqlite"), "hex(key) LIKE '010B' || hex('actinic.Run') || '%'");
    let (snapshots, events): (Vec<_>, Vec<_>) = rows.into_iter().partition(|(_, key, _)| number_of(key) == Some(0));
    assert!(!snapshots.is_empty() && !events.is_empty());
    for (.., snapshot) in snapshots {
        assert_unchanged_with_names::<RunState>(snapshot.strip_prefix(&2_u32.to_be_bytes()).unwrap());
    }
    for (.., event) in events {
        let (version, method, arguments) = split_event(&event).unwrap();
        assert_eq!((version, method), (2, &b"apply"[..]));
        assert_unchanged_with_names::<(Vec<Entry>,)>(arguments);
    }
}
