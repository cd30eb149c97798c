//! Writes the data of 44262130 to the working directory, and to the cluster and the database that `make.sh` has started.
#![allow(clippy::unwrap_used)]

#[path = "../writers"]
#[allow(dead_code, reason = "earlier releases have the samples of the formats that are unchanged")]
mod writers {
    pub(crate) mod calls;
    pub(crate) mod libraries;
    pub(crate) mod members;
    pub(crate) mod moves;
    pub(crate) mod outputs;
    pub(crate) mod program;
    pub(crate) mod runs;
}

use std::{env, fs, process::Command};

use actinic::{entity::Store, prelude::*, state::NewSubmission, workflow::Status};
use futures::executor::block_on;
use rusqlite::Connection;
use writers::{
    members,
    moves::{add_to_basket, move_all_to, replica},
    outputs, program,
    runs::{rent, trip, visa},
};

const BUILD: &str = "release";

fn main() {
    cluster();
    for url in ["folder:sqlite", &env::var("POSTGRES_URL").unwrap()] {
        let rt = Runtime::builder().storage(url).init().unwrap();
        members::write(&rt);
        runs(&rt);
    }
    Store::open_stopped("folder:sqlite", "default").unwrap().export(fs::File::create("export.json").unwrap()).unwrap();
    carried_state();
    let _rt = Runtime::builder().num_cpus(2).storage("control-store").init().unwrap();
    outputs::write(".".as_ref());
}

/// The cluster has three shards.
fn cluster() {
    let rt = Runtime::builder().address("auto").namespace("kept").host_entities(false).init().unwrap();
    program::run(&rt);
    // Enough keys for each shard to have some.
    for number in 0..24 {
        rt.kv_put(format!("key {number}"), format!("value {number}"), true).unwrap();
    }
    fs::create_dir("package").unwrap();
    for script in ["echo packed green", "echo out of paint; exit 3"] {
        fs::write("package/run.sh", script).unwrap();
        let id = rt.state().submit(&NewSubmission::new(["sh", "run.sh"]).working_dir("package")).unwrap().id;
        while !rt.state().submission(&id).unwrap().has_ended() {}
    }
    fs::remove_dir_all("package").unwrap();
    assert!(Command::new("../actinic").args(["backup", "backup"]).status().unwrap().success());
}

/// Leaves a run in each phase. The visa of `ada` is the child of a trip, and those of `bob` and `cy` wait behind it.
fn runs(rt: &Runtime) {
    let status = |id: &str| block_on(visa(id).status()).unwrap();
    let waits_for_decision = |id| matches!(status(id), Status::Running { step, .. } if step == "decision");

    rt.get(trip("done").start("done".to_owned())).unwrap();
    rt.get(visa("done").signal("decision", "granted".to_owned())).unwrap();
    block_on(trip("done").result()).unwrap();

    rt.get(visa("cancelled").start("Chad".to_owned())).unwrap();
    while !waits_for_decision("cancelled") {}
    rt.get(visa("cancelled").cancel()).unwrap();
    block_on(visa("cancelled").result()).unwrap_err();

    rt.get(rent("failed").start(1)).unwrap();
    block_on(rent("failed").result()).unwrap_err();

    rt.get(trip("open").start("ada".to_owned())).unwrap();
    while !waits_for_decision("ada") {}
    let store = Store::of(rt).unwrap();
    for (id, country) in [("bob", "Fiji"), ("cy", "Oman")] {
        rt.get(visa(id).start(country.to_owned())).unwrap();
        while status(id) != Status::Queued || store.messages().count() > 0 {}
    }
    rt.get(visa("cy").signal("decision", "early".to_owned())).unwrap();
    while store.messages().count() > 0 {}
}

/// The next host deletes the rows `0x08` of a move at once. A trigger keeps them, as if that host had crashed after its claim.
fn carried_state() {
    let old = replica("moved".as_ref(), "old");
    move_all_to(&old, "old");
    add_to_basket(&old, BUILD);
    let new = replica("moved".as_ref(), "new");
    let database = Connection::open("moved/default.sqlite").unwrap();
    let keep = "CREATE TRIGGER keep BEFORE DELETE ON rows WHEN hex(old.key) LIKE '08%' BEGIN SELECT RAISE(IGNORE); END";
    database.execute(keep, []).unwrap();
    move_all_to(&new, "new");
    assert_eq!(add_to_basket(&new, "moved"), [BUILD, "moved"]);
    // In the other order, the state would move back.
    drop(old);
    drop(new);
    database.execute("DROP TRIGGER keep", []).unwrap();
}
