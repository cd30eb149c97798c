//! Changes to the storage of a stopped service: export, import, delete, and the retry or drop of a message.

use std::{collections::BTreeMap, path::Path};

use actinic::{
    cluster::Cluster,
    entity::{Store, StoredAddress},
    prelude::*,
    topic::DurableTopic,
    Error,
};
use serde::{Deserialize, Serialize};

use crate::{folder_url, in_folder, wait_until};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Shape {
    Point,
    Circle(f32),
    Box { sides: (f64, f64) },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Label {
    shelf: String,
    number: u128,
}

#[remote(durable)]
#[derive(Debug, Serialize, Deserialize)]
struct Parcel {
    weight: u64,
    photo: Bytes,
    shapes: BTreeMap<(i8, bool), Shape>,
    wide: (u128, i128, u64),
    floats: Vec<f64>,
    note: Option<Option<String>>,
}

#[remote]
impl Parcel {
    fn new(_label: Label) -> Self {
        let shapes = [Shape::Point, Shape::Circle(0.1), Shape::Box { sides: (1.0, -0.0) }];
        Self {
            weight: 100,
            photo: Bytes::from_static(&[255, 0]),
            shapes: (-1..).map(|at| (at, true)).zip(shapes).collect(),
            wide: (u128::MAX / 3, -7, u64::MAX),
            floats: vec![f64::NAN, f64::INFINITY, 1.0, 0.1 + 0.2],
            note: Some(None),
        }
    }

    #[remote(event)]
    fn add(&mut self, weight: u64) {
        self.weight += weight;
    }

    #[remote(max_attempts = 1)]
    fn add_if_under(&mut self, limit: u64) -> Result<(), String> {
        (self.weight < limit).then(|| self.weight += 1).ok_or("too heavy".to_owned())
    }

    fn weight(&self) -> u64 {
        self.weight
    }

    fn describe(&self) -> String {
        format!("{self:?}")
    }
}

fn label(number: u128) -> Label {
    Label { shelf: "north".to_owned(), number }
}

fn parcel(number: u128) -> ParcelHandle {
    Parcel::of(label(number))
}

fn address(number: u128) -> StoredAddress {
    StoredAddress::new("Parcel", &label(number)).unwrap()
}

/// A stopped service after three runs. Parcel 1 weighs 106, with events, two reminders and two messages that are set aside.
fn stopped_service() -> (tempfile::TempDir, String) {
    let folder = tempfile::tempdir().unwrap();
    for run in 0..3 {
        let rt = in_folder(folder.path());
        rt.get([parcel(1).add(1), parcel(1).add(1), parcel(2).tell().add(1)]).unwrap();
        rt.get([parcel(1).remind("once", YEAR).add(7), parcel(1).remind_every("again", YEAR).add(8)]).unwrap();
        rt.get(DurableTopic::<String>::new("news").publish("ä".to_owned())).unwrap();
        if run > 0 {
            rt.get(parcel(1).tell().add_if_under(50)).unwrap();
        }
        let store = Store::of(&rt).unwrap();
        wait_until("the messages settle", || store.messages().all(|message| message.unwrap().is_set_aside));
    }
    let url = folder_url(folder.path());
    (folder, url)
}

fn rows_of(folder: &Path) -> Vec<(u16, Vec<u8>, Vec<u8>)> {
    let database = rusqlite::Connection::open(folder.join("default.sqlite")).unwrap();
    // An import leaves out the marks of SQL tables, so that the next start fills these.
    let mut select = database.prepare("SELECT * FROM rows WHERE key <> x'09' ORDER BY partition, key").unwrap();
    let mut rows: Vec<(u16, Vec<u8>, Vec<u8>)> =
        select.query_map([], |row| row.try_into()).unwrap().map(Result::unwrap).collect();
    // An export can be edited, so its events have no hash of the resulting state.
    for (_, _, event) in rows.iter_mut().filter(|(_, key, _)| key[0] == 1) {
        actinic_actors::entities::core::rows::remove_check(event);
    }
    rows
}

fn stopped(url: &str) -> Store {
    Store::open_stopped(url, "default").unwrap()
}

fn text_of(export: impl FnOnce(&mut Vec<u8>) -> actinic::Result<u64>) -> String {
    let mut bytes = Vec::new();
    export(&mut bytes).unwrap();
    String::from_utf8(bytes).unwrap()
}

fn export(url: &str) -> String {
    text_of(|output| stopped(url).export(output))
}

fn import(url: &str, text: &str) -> actinic::Result<actinic::entity::Imported> {
    Store::import(url, "default", text.as_bytes())
}

// Guarantee: An import restores each byte of an export. An invalid file changes nothing, and a running service refuses each change.
// Also tested by `a_faulty_import_names_its_line_and_changes_nothing`, `a_running_service_refuses_changes_in_a_folder`,
// `a_running_service_refuses_changes_in_postgresql`.
#[test]
fn an_import_restores_each_byte_of_an_export() {
    let (source, url) = stopped_service();
    let target = tempfile::tempdir().unwrap();
    let text = export(&url);
    for (kind, count) in [("entity", 3), ("reminder", 2), ("message", 2), ("publication", 3)] {
        assert_eq!(text.matches(&format!(r#"{{"kind":"{kind}""#)).count(), count, "{text}");
    }
    assert!(text.contains(r#""events":[{"method":"add","arguments":[1]"#) && !text.contains("$raw"), "{text}");
    import(&folder_url(target.path()), &text).unwrap();
    assert_eq!(rows_of(target.path()), rows_of(source.path()));
    // The message takes effect only if its number is above those of the source.
    let [before, after] = [target, source].map(|folder| {
        let rt = in_folder(folder.path());
        rt.get(parcel(2).tell().add(1)).unwrap();
        wait_until("the message arrives", || rt.get(parcel(2).weight()) == Ok(104));
        rt.get(parcel(1).describe()).unwrap()
    });
    assert_eq!(before, after);
}

#[test]
fn a_state_is_repaired_by_editing_its_json() {
    let (folder, url) = stopped_service();
    let text = text_of(|output| stopped(&url).export_entity(&address(1), output));
    let mut record: serde_json::Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    (record["state"]["$v2"]["weight"], record["events"]) = (5.into(), serde_json::json!([]));
    // An editor has sorted the fields, spread them over lines, and saved them for Windows.
    let edited = format!("\u{feff}{record:#}\n").replace('\n', "\r\n");
    assert_eq!(import(&url, &edited).map(|imported| (imported.records, imported.new_entities)).unwrap(), (1, 0));
    let rt = in_folder(folder.path());
    assert_eq!(rt.get([parcel(1).weight(), parcel(2).weight()]).unwrap(), [5, 103]);
    assert_eq!(Store::of(&rt).unwrap().reminders().count(), 2);
}

#[test]
fn a_whole_export_replaces_only_an_unchanged_namespace() {
    let (folder, url) = stopped_service();
    let text = export(&url).replace(r#""arguments":[50]"#, r#""arguments":[500]"#);
    import(&url, &text).unwrap();
    let ids: Vec<_> = stopped(&url).messages().map(|message| message.unwrap().id).collect();
    let store = stopped(&url);
    assert_eq!([store.retry_message(&ids[0]).unwrap(), store.drop_message(&ids[1]).unwrap()], [true; 2]);
    assert_eq!([store.drop_message(&ids[0]).unwrap(), store.retry_message(&ids[1]).unwrap()], [false; 2]);
    drop(store);
    let rt = in_folder(folder.path());
    wait_until("the message arrives", || Store::of(&rt).unwrap().messages().count() == 0);
    assert_eq!(rt.get(parcel(1).weight()), Ok(107));
    drop(rt);
    assert!(import(&url, &text).unwrap_err().to_string().contains("other rows than at the export"));
}

#[test]
fn a_faulty_import_names_its_line_and_changes_nothing() {
    let (folder, url) = stopped_service();
    let whole = export(&url);
    let rows = rows_of(folder.path());
    let of_kind = |kind| whole.lines().find(|line| line.contains(&format!(r#""{kind}","class":"Parcel""#))).unwrap();
    let good = of_kind("entity").replace(r#""weight":10"#, r#""weight":90"#);
    let reminder = of_kind("reminder");
    for (second, cause) in [
        (reminder[..40].to_owned(), "a text is cut off"),
        (reminder[..reminder.len() - 1].to_owned(), "ends within a record"),
        (reminder.replace(r#""version":1"#, r#""version":NaN"#), r#"write {"$f64":"NaN"}"#),
        (reminder.replace(r#""version":1"#, r#""version":1,"#), "remove the comma"),
        (reminder.replace(r#","name""#, r#" "name""#), "invalid JSON in column"),
        (reminder.replace("due_ms", "due"), "`due_ms` is missing"),
        (reminder.replace("period_ms", "period"), r#""period" is unknown"#),
        (reminder.replace(r#""$int128":"1""#, r#""$int128":"x""#), "in `key.1.$int128`"),
        (reminder.replace(r#""kind":"reminder","#, ""), "only the output of `export`"),
        (good.clone(), "line 1 has a record with the same key"),
        (of_kind("message").to_owned(), "belongs to a whole export"),
    ] {
        let Err(Error::Import(error)) = import(&url, &format!("{good}\n\n{second}\n")) else { panic!("{second}") };
        assert!(error.line == 3 && error.cause.contains(cause), "{error}");
    }
    let cut = whole.trim_end().rsplit_once('\n').unwrap().0;
    assert!(import(&url, cut).unwrap_err().to_string().contains("cut off"));
    assert_eq!(rows_of(folder.path()), rows);
}

#[test]
fn a_delete_removes_the_state_and_the_reminders_of_one_entity() {
    let (folder, url) = stopped_service();
    assert_eq!([1, 1, 3].map(|number| stopped(&url).delete(&address(number)).unwrap()), [true, false, false]);
    let rt = in_folder(folder.path());
    assert_eq!(rt.get([parcel(1).weight(), parcel(2).weight()]).unwrap(), [100, 103]);
    assert_eq!(Store::of(&rt).unwrap().reminders().count(), 0);
}

/// Asserts that an embedded runtime and the hosts of a cluster each keep changes out, and are not disturbed.
fn changes_wait_for_the_end_of_the_service(url: &str) {
    let cluster = Cluster::local(2).unwrap();
    for builder in [Runtime::builder(), Runtime::builder().address(cluster.address())] {
        let rt = builder.storage(url).init().unwrap();
        rt.get(parcel(1).add(1)).unwrap();
        let store = Store::of(&rt).unwrap();
        let text = text_of(|output| store.export_class("Parcel", output));
        assert!(import(url, &text).unwrap_err().to_string().contains("another runtime uses it"));
        assert!(store.delete(&address(1)).unwrap_err().to_string().contains("stopped service"));
        rt.get(parcel(1).add(1)).unwrap();
        assert!(rt.drain(crate::processes::PATIENCE));
        wait_until("the service has ended", || import(url, &text).is_ok());
    }
    assert_eq!(Runtime::builder().storage(url).init().unwrap().get(parcel(1).weight()), Ok(102));
}

#[test]
fn a_running_service_refuses_changes_in_a_folder() {
    changes_wait_for_the_end_of_the_service(&folder_url(tempfile::tempdir().unwrap().path()));
}

#[cfg(feature = "postgres")]
#[test]
fn a_running_service_refuses_changes_in_postgresql() {
    let Some(server) = crate::postgres::Server::start("a_running_service_refuses_changes_in_postgresql") else {
        return;
    };
    changes_wait_for_the_end_of_the_service(&server.url());
    let text = export(&stopped_service().1);
    Store::import(&server.url(), "moved", text.as_bytes()).unwrap();
    assert_eq!(text_of(|output| Store::open_stopped(&server.url(), "moved")?.export(output)), text);
}

#[cfg(feature = "cli")]
#[test]
fn the_command_exports_imports_deletes_and_resolves() {
    let (folder, url) = stopped_service();
    let run = |arguments: &[&str]| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_actinic"));
        let output = command.arg("store").args(arguments).env("ACTINIC_STORAGE", &url).output().unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        output.status.success().then_some(stdout).ok_or(stderr)
    };
    let key = r#"{"shelf":"north","number":{"$int128":"1"}}"#;
    let file = folder.path().join("parcel.json");
    let whole = run(&["export"]).unwrap();
    std::fs::write(&file, run(&["export", "Parcel", key]).unwrap()).unwrap();
    run(&["delete", "Parcel", key]).unwrap();
    assert!(run(&["delete", "Parcel", key]).unwrap_err().contains("no such entity"));
    assert_eq!(
        run(&["import", file.to_str().unwrap()]).unwrap(),
        "imported records: 3; entities that had no state: 1\n"
    );
    assert_eq!(run(&["export"]).unwrap(), whole);
    let ids: Vec<_> = stopped(&url).messages().map(|message| message.unwrap().id).collect();
    assert!(run(&["retry", &ids[0]]).is_ok() && run(&["drop", &ids[1]]).is_ok());
    assert!(run(&["drop", &ids[0]]).unwrap_err().contains("no message with this id is set aside"));
    assert_eq!(run(&["messages"]).unwrap().lines().count(), 1);
}

#[cfg(feature = "workflows")]
#[remote(workflow)]
async fn greeting(mut steps: actinic::workflow::Steps, name: String) -> Result<(), actinic::workflow::StepError> {
    steps.run("greet", |_| async { Ok::<_, String>(format!("hello {name}")) }).await?;
    steps.sleep("wait", YEAR).await
}

#[cfg(feature = "workflows")]
#[test]
fn a_run_of_a_workflow_shows_its_values() {
    let folder = tempfile::tempdir().unwrap();
    let rt = in_folder(folder.path());
    let url = folder_url(folder.path());
    greeting("1").start("ada".to_owned());
    let store = Store::of(&rt).unwrap();
    wait_until("the run sleeps", || store.reminders().count() == 1);
    let run = store.entities(Some("actinic.Run")).next().unwrap().unwrap();
    assert!(run.state["input"] == "ada" && format!("{:?}", run.events).contains("hello ada"), "{run:?}");
    drop(rt);
    assert!(export(&url).contains(r#""input":{"$value":"ada"}"#));
}
