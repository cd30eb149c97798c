//! Work that c376caed has left half done, and the formats that it has added.

use std::{fs, path::Path, time::UNIX_EPOCH};

use actinic::{entity::Store, workflow::Status};
use futures::executor::block_on;

use crate::{
    calls::url,
    data_of, embedded,
    entities::{database, in_folder, rows_where, server_with},
    processes::wait_until,
    writers::{
        interrupted::{post, refund, search, Wallet},
        runs::{trip, visa},
    },
    FIFTH,
};

/// The rows of the answers that last until their step ends.
const ANSWERS_OF_STEPS: &str = "hex(key) LIKE '05FFFFFFFFFFFFFFFF%'";

fn cents(owner: &str) -> i64 {
    actinic::get(Wallet::of(owner).cents()).unwrap()
}

fn assert_continues(url: &str) {
    let rt = embedded().storage(url).init().unwrap();
    assert_eq!([cents("ada"), cents("bob")], [-30, -7], "an event and a snapshot despite their `Err`");

    wait_until("the waiting messages arrive", || cents("dee") >= 100);
    assert_eq!(cents("dee"), 123);

    // The interrupted step runs again, and gets the stored answer of its call.
    wait_until("the run ends", || matches!(block_on(refund("open").status()).unwrap(), Status::Done(_)));
    assert_eq!(block_on(refund("open").result()).unwrap(), ["release", "release", "today"]);
    assert_eq!(cents("cy"), 500);

    rt.get(visa("ada").signal("decision", "late".to_owned())).unwrap();
    let (hotel, granted) = block_on(trip("open").result()).unwrap();
    assert_eq!(hotel, "release");
    assert_eq!(granted, ["Peru", "release", "late", "today"]);
}

#[test]
fn interrupted_work_continues_in_sqlite() {
    let data = data_of(FIFTH);
    let folder = data.path().join("sqlite");
    assert!(!rows_where(&folder, ANSWERS_OF_STEPS).is_empty());
    assert!(!rows_where(&folder, "hex(key) LIKE '01%' AND instr(value, CAST('debit' AS BLOB))").is_empty());
    assert_continues(&url(&folder));
}

#[test]
fn interrupted_work_continues_in_postgresql() {
    let Some(server) = server_with(FIFTH, "interrupted_work_continues_in_postgresql") else { return };
    assert_continues(&server.url());
}

#[test]
fn interrupted_work_continues_after_an_import() {
    let data = data_of(FIFTH);
    let new = url(&data.path().join("new"));
    Store::import(&new, "default", fs::read(data.path().join("export.json")).unwrap().as_slice()).unwrap();
    assert_continues(&new);
}

/// An answer expires, so this moves the answers of requests to the current day.
fn renew_answers(folder: &Path) {
    let update = format!(
        "UPDATE rows SET key = unhex(printf('05%016x', ?) || hex(substr(key, 10)))
        WHERE hex(key) LIKE '05%' AND NOT {ANSWERS_OF_STEPS}"
    );
    let today = UNIX_EPOCH.elapsed().unwrap().as_secs() / 86_400;
    assert!(database(folder).execute(&update, [today.cast_signed()]).unwrap() > 0);
}

#[test]
fn a_repeated_request_gets_its_released_response() {
    let data = data_of(FIFTH);
    let folder = data.path().join("sqlite");
    renew_answers(&folder);
    let rt = in_folder(&folder).init().unwrap();
    let released = fs::read_to_string(data.path().join("response.json")).unwrap();
    assert!(released.contains("release"));
    assert_eq!(post(&rt, "/stamp"), (200, released));
}

#[test]
fn a_released_message_deletes_the_answers_of_its_step() {
    let data = data_of(FIFTH);
    let folder = data.path().join("forgetting");
    assert!(!rows_where(&folder, ANSWERS_OF_STEPS).is_empty());
    let _rt = in_folder(&folder).init().unwrap();
    wait_until("the answers are deleted", || rows_where(&folder, ANSWERS_OF_STEPS).is_empty());
    assert_eq!(cents("cy"), 500);
}

#[test]
fn a_released_request_for_an_erasure_is_carried_out() {
    let data = data_of(FIFTH);
    let rt = in_folder(&data.path().join("order")).init().unwrap();
    let store = Store::of(&rt).unwrap();
    wait_until("the entity is erased", || store.entity("Wallet", &"ada").unwrap().is_none());
    assert_eq!([cents("ada"), cents("bob")], [0, 5]);
}

#[test]
fn a_search_keeps_the_best_step_of_its_released_trial() {
    let _rt = embedded().init().unwrap();
    let data = data_of(FIFTH);
    let results = search(&data.path().join("tune"), 2);
    assert_eq!((results.trials.len(), results.counted_step(results.best().unwrap())), (2, Some((2, 0.2))));
    assert_eq!(results.best_state().unwrap().as_ref(), b"release 1");
}
