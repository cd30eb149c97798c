//! Stored calls and their answers, workflows, exports, leases and the directory of replicas.

use std::{fs, path::Path, time::UNIX_EPOCH};

use actinic::{
    entity::{retry_message, Store},
    prelude::*,
    service::Service,
};
use futures::executor::block_on;

use crate::{
    data_of, embedded,
    entities::{assert_whole, database, in_folder, psql, server_with},
    processes::wait_until,
    writers::calls::{order, Diary, Refused, SECRET},
    CHANGED, THIRD,
};

pub(crate) fn url(folder: &Path) -> String {
    format!("folder:{}", folder.display())
}

fn assert_notes(owner: &str, line: &str) {
    let read = || actinic::get(Diary::of(owner).read()).unwrap();
    wait_until("the diary has a line", || !read().0.is_empty());
    assert_eq!(read(), (vec![line.to_owned()], Some(None)));
}

fn assert_continues(url: &str) {
    assert_whole(embedded().storage(url));
    let rt = embedded().storage(url).init().unwrap();
    assert_notes("ada", "once");
    let store = Store::of(&rt).unwrap();
    for owner in ["bob", "cy"] {
        let mut messages = store.messages().map(Result::unwrap);
        let message = messages.find(|message| message.class == "Diary" && message.key == owner).unwrap();
        assert_eq!((message.is_set_aside, message.failures), (true, 1));
        assert!(rt.get(retry_message(&message.id)).unwrap());
        assert_notes(owner, &message.error.unwrap().split_once("refused: ").unwrap().1[..32]);
    }
    assert_eq!(block_on(order("finished").result()).unwrap(), ["tea", "release", "here", "release"]);
    rt.get(order("open").signal("address", "there".to_owned())).unwrap();
    assert_eq!(block_on(order("open").result()).unwrap(), ["tea", "release", "there", "today"]);
}

#[test]
fn messages_and_workflows_continue_in_sqlite() {
    assert_continues(&url(&data_of(THIRD).path().join("sqlite")));
}

#[test]
fn an_export_is_imported_and_has_its_released_bytes() {
    let data = data_of(THIRD);
    let released = fs::read_to_string(data.path().join("export.json")).unwrap();
    let mut today = Vec::new();
    Store::open_stopped(&url(&data.path().join("sqlite")), "default").unwrap().export(&mut today).unwrap();
    assert_eq!(String::from_utf8(today).unwrap(), released, "{CHANGED}");
    let new = url(&data.path().join("new"));
    Store::import(&new, "default", released.as_bytes()).unwrap();
    assert_continues(&new);
}

#[test]
fn a_lease_holds_postgresql_until_it_expires() {
    let Some(server) = server_with(THIRD, "a_lease_holds_postgresql_until_it_expires") else { return };
    let renew_at = |ms: i64| {
        let update = format!("UPDATE actinic_rows SET value = int8send({ms}) || substr(value, 9) WHERE partition = -1");
        psql(&server, &update);
    };
    renew_at(i64::MAX);
    let error = embedded().storage(server.url()).init().err().unwrap().to_string();
    assert!(error.contains("another runtime"), "{error}");
    renew_at(1);
    assert_continues(&server.url());
}

#[test]
fn an_idempotent_call_runs_again_only_after_an_error() {
    let data = data_of(THIRD);
    let folder = data.path().join("sqlite");
    // An answer expires, so it moves to the current day.
    let update = "UPDATE rows SET key = unhex(printf('05%016x', ?) || hex(substr(key, 10))) WHERE hex(key) LIKE '05%'";
    assert_eq!(
        database(&folder).execute(update, [UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed() / 86_400]).unwrap(),
        1
    );
    let rt = in_folder(&folder).init().unwrap();
    let ada = Diary::of("ada");
    assert_eq!(rt.get(ada.idempotent("ok").note("once", Some(None))).unwrap(), "release");
    rt.get(ada.idempotent("ok").note("other arguments", None)).unwrap_err();
    assert_notes("ada", "once");
    assert_eq!(rt.get(ada.idempotent("err").refuse()).unwrap_err().downcast_ref(), Some(&Refused("today".into())));
}

/// The receipt names the codec of the error.
#[test]
fn an_error_in_a_receipt_keeps_its_type() {
    let data = data_of(THIRD);
    let select = "SELECT substr(value, instr(value, x'81a3')) FROM rows WHERE hex(key) LIKE '0201%'";
    let answer: Vec<u8> = database(&data.path().join("receipts")).query_row(select, [], |row| row.get(0)).unwrap();
    let answer: Result<(), TaskError> = rmp_serde::from_slice(&answer).unwrap();
    assert_eq!(answer.unwrap_err().downcast_ref(), Some(&Refused("release".into())));
}

#[test]
fn a_reminder_fires_with_arguments_of_version_2() {
    let data = data_of(THIRD);
    let folder = data.path().join("sqlite");
    let due_in_1970 = "UPDATE rows SET value = unhex('0000000000000001' || hex(substr(value, 9)))
        WHERE hex(key) LIKE '0203%' || hex('later')";
    assert_eq!(database(&folder).execute(due_in_1970, []).unwrap(), 1);
    let _rt = in_folder(&folder).init().unwrap();
    assert_notes("dee", "reminded");
}

#[test]
fn the_stored_classes_reveal_a_renamed_field() {
    let data = data_of(THIRD);
    let folder = data.path().join("sqlite");
    let row =
        database(&folder).query_row("SELECT value FROM rows WHERE key = x'06'", [], |row| row.get::<_, Vec<u8>>(0));
    let mut schema: serde_json::Value = rmp_serde::from_slice(&row.unwrap()).unwrap();
    schema["classes"]["Diary"]["fields"][0] = "pages".into();
    // A build that the row lists gets only a warning.
    schema["builds"][0] = 0.into();
    let update = "UPDATE rows SET value = ? WHERE key = x'06'";
    database(&folder).execute(update, [rmp_serde::to_vec(&schema).unwrap()]).unwrap();
    let error = in_folder(&folder).init().err().unwrap().to_string();
    assert!(error.contains("the field `pages` is gone"), "{error}");
}

#[test]
fn a_message_is_set_aside_after_its_counted_crashes() {
    let data = data_of(THIRD);
    let rt = in_folder(&data.path().join("crashes")).init().unwrap();
    let message = || Store::of(&rt).unwrap().messages().next().expect("it has run again").unwrap();
    wait_until("it is set aside", || message().is_set_aside);
    assert!(message().error.unwrap().contains("crashes"));
}

#[test]
fn a_replica_takes_over_from_a_released_one() {
    let data = data_of(THIRD);
    let url = url(&data.path().join("replica"));
    let status = Service::open(&url, "default").unwrap().status().unwrap();
    let replicas: Vec<_> = status.replicas.iter().map(|replica| (&*replica.release, replica.partitions)).collect();
    assert_eq!(replicas, [("v1", 128)]);
    assert_eq!(status.selection.unwrap().percent, 40);
    let rt = embedded().storage(url).replica("127.0.0.1:0", SECRET).release("v2").init().unwrap();
    wait_until("it has the entity", || rt.get(Diary::of("ada").read()).is_ok_and(|(lines, _)| lines == ["shared"]));
}
