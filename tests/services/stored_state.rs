//! What a storage holds, as `Store` and `actinic store` show and copy it.

use std::collections::{BTreeMap, BTreeSet};

use actinic::{entity::Store, prelude::*};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    both,
    durable::{Account, Diary, OPENING_BALANCE},
    folder_url, in_folder, wait_until,
};

const DAY: Duration = Duration::from_secs(86_400);

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Trial {
    photos: BTreeMap<u32, Bytes>,
}

#[remote]
impl Trial {
    fn new(_key: (String, u32)) -> Self {
        TrialHandle::current().unwrap().remind("end", DAY).visit();
        Self { photos: [(7, Bytes::from_static(&[255, 0]))].into() }
    }

    #[hook]
    fn started(&mut self) {
        let me = TrialHandle::current().unwrap();
        actinic::get([me.remind_every("bill", DAY).visit(), me.remind_if_absent("ask", DAY).visit()]).unwrap();
    }

    fn visit(&self) {}
}

both! {
    fn an_activation_postpones_no_reminder(rt: Runtime) {
        let (store, trial) = (Store::of(&rt).unwrap(), Trial::of(("north".to_owned(), 1)));
        let [first, second] = [(); 2].map(|()| {
            std::thread::sleep(Duration::from_millis(2));
            rt.get((trial.visit(), trial.stop())).unwrap();
            store.reminders().map(Result::unwrap).collect::<Vec<_>>()
        });
        assert_eq!(first.iter().map(|reminder| &reminder.name).collect::<Vec<_>>(), ["ask", "bill", "end"]);
        assert_eq!(first, second);
        assert_eq!(store.entity("Trial", &("north", 1)).unwrap().unwrap().state, json!({"photos": {"7": [255, 0]}}));
    }

    fn a_passivation_replaces_the_events_by_a_snapshot(rt: Runtime) {
        let stored = || Store::of(&rt).unwrap().entity("Diary", &"ada").unwrap().unwrap();
        rt.get(["a", "b"].map(|entry| Diary::of("ada").write(entry))).unwrap();
        assert_eq!((&stored().state["entries"], &stored().events[0].arguments), (&json!(["a"]), &json!(["b"])));
        rt.get(Diary::of("ada").stop()).unwrap();
        assert_eq!((&stored().state["entries"], stored().events.len()), (&json!(["a", "b"]), 0));
    }

    fn the_keys_of_a_class_are_listed_once(rt: Runtime) {
        rt.get((0..600).map(|number| Account::of(number / 2).transfer(0, 1)).collect::<Vec<_>>()).unwrap();
        rt.get(Diary::of("ada").write("x".repeat(100_000))).unwrap();
        rt.get((0..700).map(|_| Diary::of("ada").write("")).collect::<Vec<_>>()).unwrap();
        let store = Store::of(&rt).unwrap();
        let keys: Vec<u64> = store.keys::<Account>().map(Result::unwrap).collect();
        assert_eq!((keys.len(), BTreeSet::from_iter(keys)), (300, (0..300).collect()));
        assert_eq!(store.entities(Some("Diary")).map(|diary| diary.unwrap().events.len()).collect::<Vec<_>>(), [700]);
    }
}

/// Makes ten transfers in a new runtime, and waits until all of `total` have arrived.
fn transfer_in(url: &str, total: i64) -> Runtime {
    let rt = Runtime::builder().storage(url).init().unwrap();
    for _ in 0..10 {
        rt.get(Account::of(1).transfer(2, 1)).unwrap();
    }
    wait_until("the transfers arrive", || rt.get(Account::of(2).balance()) == Ok(OPENING_BALANCE + total));
    rt
}

#[cfg(feature = "postgres")]
#[test]
fn a_service_moves_from_sqlite_to_postgresql() {
    let Some(server) = crate::postgres::Server::start("a_service_moves_from_sqlite_to_postgresql") else { return };
    let folder = tempfile::tempdir().unwrap();
    let from = folder_url(folder.path());
    let to = server.url();
    let refusal = || Store::copy(&from, &to, "default").unwrap_err().to_string();
    assert!(refusal().contains("does not exist"));
    for total in [10, 20, 30, 40] {
        let _rt = transfer_in(&from, total);
        assert!(refusal().contains("another runtime uses it"));
    }
    Store::copy(&from, &to, "default").unwrap();
    assert!(refusal().contains("copy to an empty one"));
    transfer_in(&to, 50);
}

#[test]
fn a_folder_has_one_cluster_at_a_time() {
    let folder = tempfile::tempdir().unwrap();
    let [mut blue, green] = [(); 2].map(|()| actinic::cluster::Cluster::local(1).unwrap());
    let join = |address: &str| Runtime::builder().address(address).storage(folder_url(folder.path())).init();
    let first = join(blue.address()).unwrap();
    assert_eq!(Account::of(1).deposit(1).get(), Ok(OPENING_BALANCE + 1));
    assert!(join(green.address()).err().unwrap().to_string().contains("another runtime uses it"));
    blue.nodes()[0].kill().unwrap();
    drop(first);
    let has_the_deposit = |_rt| Account::of(1).balance().get() == Ok(OPENING_BALANCE + 1);
    wait_until("the workers have ended", || join(green.address()).is_ok_and(has_the_deposit));
}

#[test]
fn an_interrupted_copy_is_refused_until_it_is_repeated() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [from, to] = folders.each_ref().map(|folder| folder_url(folder.path()));
    transfer_in(&from, 10);
    in_folder(folders[1].path());
    let execute =
        |sql| rusqlite::Connection::open(folders[1].path().join("default.sqlite")).unwrap().execute_batch(sql).unwrap();
    execute(
        "CREATE TRIGGER no_room BEFORE INSERT ON rows WHEN new.partition > 0 BEGIN SELECT raise(FAIL, 'full'); END",
    );
    Store::copy(&from, &to, "default").unwrap_err();
    assert!(Runtime::builder().storage(&to).init().err().unwrap().to_string().contains("interrupted"));
    execute("DROP TRIGGER no_room");
    Store::copy(&from, &to, "default").unwrap();
    transfer_in(&to, 20);
}

#[cfg(feature = "cli")]
#[test]
fn the_command_reads_a_running_service() {
    let folder = tempfile::tempdir().unwrap();
    let rt = in_folder(folder.path());
    rt.get((Diary::of("7").write("\u{9b}ä\n"), Account::of(7).deposit(1), Trial::of(("north".to_owned(), 1)).visit()))
        .unwrap();
    let run = |arguments: &[&str]| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_actinic"));
        let output =
            command.arg("store").args(arguments).env("ACTINIC_STORAGE", folder_url(folder.path())).output().unwrap();
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    };
    let diary = r#"{"class":"Diary","key":"7","version":1,"state":{"entries":["\u009bä\n"]},"events":[]}"#;
    assert_eq!(run(&["get", "Diary", "7"]).unwrap().trim(), diary);
    assert!(run(&["get", "Account", "7"]).is_some() && run(&["get", "Trial", r#"["north",1]"#]).is_some());
    assert_eq!((run(&["get", "Account", "8"]), run(&["entities", "--namespace", "other"])), (None, None));
    assert_eq!(["entities", "reminders", "messages"].map(|list| run(&[list]).unwrap().lines().count()), [3, 3, 0]);
}
