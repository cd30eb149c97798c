//! Writes the data of c376caed to the working directory, and to the cluster and the database that `make.sh` has started.
#![allow(clippy::unwrap_used)]

#[path = "../writers"]
#[allow(dead_code, reason = "earlier releases have the samples of the formats that are unchanged")]
mod writers {
    pub(crate) mod calls;
    pub(crate) mod interrupted;
    pub(crate) mod program;
    pub(crate) mod runs;
    pub(crate) mod services;
}

use std::{env, fs, process};

use actinic::{
    cluster::NodeBuilder,
    entity::{Store, StoredAddress},
    prelude::*,
    workflow::Status,
};
use futures::executor::block_on;
use rusqlite::Connection;
use writers::{
    interrupted::{self, post, refund, Shelf, Wallet},
    program,
    runs::{trip, visa},
    services,
};

const BUILD: &str = "release";

fn main() {
    if let [_, part, url] = &env::args().collect::<Vec<_>>()[..] {
        match part.as_str() {
            "work" => work(url),
            "forgetting" => forgetting(url),
            _ => order(url),
        }
    }
    cluster();
    let postgres = env::var("POSTGRES_URL").unwrap();
    for part in [["work", "folder:sqlite"], ["work", &postgres], ["forgetting", "folder:forgetting"], ["order", "folder:order"]] {
        assert!(process::Command::new(env::current_exe().unwrap()).args(part).status().unwrap().success());
    }
    Store::open_stopped("folder:sqlite", "default").unwrap().export(fs::File::create("export.json").unwrap()).unwrap();
    let _rt = Runtime::builder().num_cpus(2).storage("control-store").init().unwrap();
    interrupted::search("tune".as_ref(), 1);
}

/// Leaves two detached actors, a detached placement group, and the permit of a node that has left.
fn cluster() {
    let rt = Runtime::builder().address("auto").namespace("kept").host_entities(false).init().unwrap();
    program::run(&rt);
    services::detached(&rt);
    let shelf = Shelf::options().name("shelf").lifetime(Lifetime::Detached).max_restarts(-1).max_task_retries(-1);
    let shelf = shelf.checkpoint_every(1).remote();
    rt.get(shelf.put("tea")).unwrap();
    rt.get(shelf.put("tea")).unwrap_err();
    let group = rt.detached_placement_group("pool", vec![ResourceSet::new().with("CPU", 0.5)], PlacementStrategy::Pack);
    rt.get(group.unwrap().ready()).unwrap();
    let head = actinic_actors::core_worker::connect::node_of("auto").unwrap().card;
    let mut other = NodeBuilder::join(&head.address).token(&head.token).spawn().unwrap();
    other.drain(Duration::from_secs(60)).unwrap();
}

/// Ends the process in the middle of a step and of a message.
fn work(url: &str) -> ! {
    let rt = Runtime::builder().storage(url).init().unwrap();
    rt.get(Wallet::of("ada").credit(100)).unwrap();
    rt.get(Wallet::of("ada").debit(130)).unwrap_err();
    rt.get(Wallet::of("bob").fine(7)).unwrap_err();

    let (_, response) = post(&rt, "/stamp");
    if url == "folder:sqlite" {
        fs::write("response.json", response).unwrap();
    }
    assert_eq!(post(&rt, "/stall").0, 504);

    rt.get(trip("open").start("ada".to_owned())).unwrap();
    while !matches!(block_on(visa("ada").status()).unwrap(), Status::Running { step, .. } if step == "decision") {}
    rt.get(refund("open").start(("cy".to_owned(), false))).unwrap();
    while rt.get(Wallet::of("cy").cents()).unwrap() == 0 {}

    for cents in 1..=3 {
        rt.get(Wallet::of("dee").tell().credit_later(cents)).unwrap();
    }
    process::exit(0)
}

/// An ended step sends a message that deletes its answers. Triggers undo that message, as if the process had crashed before it.
fn forgetting(url: &str) -> ! {
    let rt = Runtime::builder().storage(url).init().unwrap();
    rt.get(Wallet::of("cy").cents()).unwrap();
    let database = Connection::open("forgetting/default.sqlite").unwrap();
    let triggers = "
        CREATE TABLE undone (key);
        CREATE TRIGGER answers BEFORE DELETE ON rows WHEN hex(old.key) LIKE '05%'
            BEGIN INSERT INTO undone VALUES (old.key); SELECT RAISE(IGNORE); END;
        CREATE TRIGGER outbox BEFORE DELETE ON rows WHEN hex(old.key) LIKE '0202%' AND instr(old.value, CAST('answers' AS BLOB))
            BEGIN SELECT RAISE(IGNORE); END;
        CREATE TRIGGER receipts BEFORE INSERT ON rows WHEN hex(new.key) LIKE '0201%' BEGIN SELECT RAISE(IGNORE); END;";
    database.execute_batch(triggers).unwrap();
    rt.get(refund("done").start(("cy".to_owned(), true))).unwrap();
    block_on(refund("done").result()).unwrap();
    while !database.prepare("SELECT * FROM undone").unwrap().exists([]).unwrap() {}
    drop(rt);
    database.execute_batch("DROP TRIGGER answers; DROP TRIGGER outbox; DROP TRIGGER receipts; DROP TABLE undone").unwrap();
    drop(database);
    process::exit(0)
}

/// Ends the process while its request for an erasure waits for a host.
fn order(url: &str) -> ! {
    let rt = Runtime::builder().storage(url).init().unwrap();
    rt.get(["ada", "bob"].map(|owner| Wallet::of(owner).credit(5)).to_vec()).unwrap();
    drop(rt);
    let store = Store::open(url, "default").unwrap();
    std::thread::spawn(move || store.erase(&StoredAddress::new("Wallet", &"ada").unwrap()));
    let database = Connection::open("order/default.sqlite").unwrap();
    while !database.prepare("SELECT * FROM rows WHERE partition = 130").unwrap().exists([]).unwrap() {}
    process::exit(0)
}
