//! The tables of classes, reminders that follow a calendar, and the hashes of web requests.

use std::{
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use actinic::{entity::Store, prelude::*};
use tempfile::TempDir;

use crate::{
    calls::url,
    data_of, embedded,
    entities::{database, in_folder, psql, server_with},
    processes::wait_until,
    writers::members::{self, post, yearly, Member},
    CHANGED, FOURTH,
};

const DAY: Duration = Duration::from_secs(86_400);

/// `query` runs a statement that gives one column of text, and returns its rows.
fn assert_table_continues(url: &str, query: impl Fn(&str) -> Vec<String>) {
    let texts = "SELECT key || ' ' || name || ' ' || cents FROM members WHERE namespace = 'default' ORDER BY key";
    assert_eq!(query(texts), ["ada ADA 250", "bob BOB 0", "cy CY -50"]);
    assert_eq!(query("SELECT key FROM members WHERE owes AND euros = 2.5 AND paid IS NULL"), ["ada"]);

    // The row `0x09` shows that the table is current, so the start does not correct this cell.
    query("UPDATE members SET name = 'edited' WHERE key = 'bob' RETURNING key");
    let rt = embedded().storage(url).init().unwrap();
    assert_eq!(rt.get(Member::of("bob").cents()).unwrap(), 0);
    assert_eq!(rt.get(Member::of("ada").bill(50)).unwrap(), 300);
    assert_eq!(query(texts)[..2], ["ada ADA 300", "bob edited 0"]);
    assert_eq!(query("SELECT key FROM members WHERE owes AND euros = 3"), ["ada"]);
}

fn query_sqlite(folder: &Path, sql: &str) -> Vec<String> {
    let database = database(folder);
    let mut statement = database.prepare(sql).unwrap();
    statement.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
}

#[test]
fn the_table_of_a_class_continues_in_sqlite() {
    let data = data_of(FOURTH);
    let folder = data.path().join("sqlite");
    assert_table_continues(&url(&folder), |sql| query_sqlite(&folder, sql));
}

#[test]
fn the_table_of_a_class_continues_in_postgresql() {
    let Some(server) = server_with(FOURTH, "the_table_of_a_class_continues_in_postgresql") else { return };
    assert_table_continues(&server.url(), |sql| psql(&server, sql));
    assert_eq!(psql(&server, "SELECT key FROM members WHERE paid = '2001-09-09 01:46:40.123+00'"), ["bob"]);
}

#[test]
fn a_table_is_filled_again_if_its_mark_is_of_an_earlier_epoch() {
    let data = data_of(FOURTH);
    let folder = data.path().join("sqlite");
    // As after a start of a build without the table.
    database(&folder).execute_batch("UPDATE partitions SET epoch = epoch + 1; DELETE FROM members").unwrap();
    let rt = in_folder(&folder).init().unwrap();
    rt.get(Member::of("bob").cents()).unwrap();
    assert_eq!(query_sqlite(&folder, "SELECT name FROM members WHERE paid = '2001-09-09 01:46:40.123'"), ["BOB"]);
}

fn due_of_fee(url: &str) -> SystemTime {
    let store = Store::open(url, "default").unwrap();
    let fee = store.reminders().map(Result::unwrap).find(|reminder| reminder.name == "fee").unwrap();
    assert_eq!(fee.schedule.as_deref(), Some("0 9 1 7 * Asia/Kolkata"));
    UNIX_EPOCH + Duration::from_millis(fee.due_ms)
}

#[test]
fn a_calendar_reminder_fires_and_gets_its_next_date() {
    let data = data_of(FOURTH);
    let folder = data.path().join("sqlite");
    let url = url(&folder);
    let first_of_july_2027 = UNIX_EPOCH + Duration::from_secs(1_814_412_600);
    assert_eq!(due_of_fee(&url), first_of_july_2027);
    assert_eq!(yearly().next_after(first_of_july_2027 - DAY), Some(first_of_july_2027));

    let due_in_1970 = "UPDATE rows SET value = unhex('0000000000000001' || hex(substr(value, 9)))
        WHERE hex(key) LIKE '0203%' || hex('fee')";
    assert_eq!(database(&folder).execute(due_in_1970, []).unwrap(), 1);
    let start = SystemTime::now();
    let rt = in_folder(&folder).init().unwrap();
    let cents = || rt.get(Member::of("cy").cents()).unwrap();
    wait_until("it fires", || cents() != -50);
    let next_dates = [start, SystemTime::now()].map(|time| yearly().next_after(time).unwrap());
    assert!(next_dates.contains(&due_of_fee(&url)), "{:?}", due_of_fee(&url));
    assert_eq!(cents(), 1_150);
}

#[test]
fn a_released_key_is_refused_with_another_request() {
    let data = data_of(FOURTH);
    let folder = data.path().join("sqlite");
    // An answer expires, so it moves to the current day.
    let update = "UPDATE rows SET key = unhex(printf('05%016x', ?) || hex(substr(key, 10))) WHERE hex(key) LIKE '05%'";
    let today = UNIX_EPOCH.elapsed().unwrap().as_secs() / DAY.as_secs();
    assert_eq!(database(&folder).execute(update, [today.cast_signed()]).unwrap(), 4);
    let rt = in_folder(&folder).init().unwrap();

    // The answer of the call to `ada` cannot reveal the first of these.
    for (path, json) in
        [("/bills?via=app", r#"{"member":"bob","cents":250}"#), ("/bills?via=mail", r#"{"member":"ada","cents":250}"#)]
    {
        let (status, body) = post(&rt, path, "first", json);
        assert_eq!(status, 422, "{body}");
        assert!(body.contains("another body or query"), "{body}");
    }
    let same_in_another_order = r#"{"cents": 250, "member": "ada"}"#;
    assert_eq!(post(&rt, "/bills?via=app", "first", same_in_another_order), (200, "250".to_owned()));
    assert_eq!(post(&rt, "/bills?via=app", "second", same_in_another_order), (200, "500".to_owned()));
    assert_eq!(rt.get(Member::of("bob").cents()).unwrap(), 0);
}

#[test]
fn tables_calendars_and_requests_have_their_released_bytes() {
    let data = data_of(FOURTH);
    let today = TempDir::new().unwrap();
    members::write(&in_folder(today.path()).init().unwrap());
    // Without the days of answers, and the due times of reminders. Of the answers, only that of `ada` is compared, since a request is
    // stored with its response today.
    for sql in [
        "SELECT format('%d %s %s', partition, hex(substr(key, 10)), hex(value)) FROM rows \
         WHERE hex(key) LIKE '05%' AND length(value) NOT IN (0, 16) AND partition = 103",
        "SELECT hex(key) || hex(substr(value, 9)) FROM rows WHERE hex(key) LIKE '0203%' || hex('fee')",
        "SELECT partition || ' ' || hex(value) FROM rows WHERE key = x'09'",
        "SELECT sql FROM sqlite_schema WHERE name = 'members'",
        "SELECT json_array(namespace, key, actinic_claim, name, cents, euros, owes, paid) FROM members",
    ] {
        let sorted = format!("{sql} ORDER BY 1");
        let released = query_sqlite(&data.path().join("sqlite"), &sorted);
        assert!(!released.is_empty(), "no sample for {sql}");
        assert_eq!(query_sqlite(today.path(), &sorted), released, "{sql}: {CHANGED}");
    }
}
