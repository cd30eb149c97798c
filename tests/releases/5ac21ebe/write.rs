//! Writes the data of 5ac21ebe to the working directory, and to the cluster and the database that `make.sh` has started.

#[path = "../writers"]
#[allow(dead_code, reason = "a10b2ba6 has the samples of the formats that are unchanged")]
mod writers {
    pub(crate) mod calls;
    pub(crate) mod learning;
    pub(crate) mod libraries;
    pub(crate) mod program;
    pub(crate) mod services;
}

use std::{env, fs, process};

use actinic::{entity::Store, prelude::*, service::Service, state::NewSubmission, workflow::Status};
use actinic_data::Output;
use futures::executor::block_on;
use writers::{
    calls::{order, Diary, CENTURY, SECRET},
    learning, libraries, program, services,
};

const BUILD: &str = "release";

fn main() {
    if let [_, part, url] = &env::args().collect::<Vec<_>>()[..] {
        crash_after(part, url);
    }
    cluster();
    let run = |part, url| {
        assert!(process::Command::new(env::current_exe().unwrap()).args([part, url]).status().unwrap().success());
    };
    let postgres = env::var("POSTGRES_URL").unwrap();
    run("entities", "folder:sqlite");
    run("entities", &postgres);
    run("replica", "folder:replica");
    // The first two crashes are not counted, and three more are the limit.
    (0..5).for_each(|_| run("message", "folder:crashes"));
    Store::open_stopped("folder:sqlite", "default").unwrap().export(fs::File::create("export.json").unwrap()).unwrap();
    folders_of_libraries();
}

fn cluster() {
    let builder = Runtime::builder().address("auto");
    let rt = builder.clone().namespace("kept").host_entities(false).init().unwrap();
    program::run(&rt);
    let group = rt.detached_placement_group("pool", vec![ResourceSet::new().with("CPU", 0.5)], PlacementStrategy::Pack);
    rt.get(group.unwrap().ready()).unwrap();
    fs::create_dir("package").unwrap();
    fs::write("package/run.sh", "echo packed $COLOUR").unwrap();
    let new = NewSubmission::new(["sh", "run.sh"]).working_dir("package").env("COLOUR", "green");
    let ended = rt.state().submit(&new).unwrap().id;
    while !rt.state().submission(&ended).unwrap().has_ended() {}
    rt.state().submit(&new.label_selector("zone", "later")).unwrap();
    fs::remove_dir_all("package").unwrap();
    assert!(process::Command::new("../actinic").args(["backup", "backup"]).status().unwrap().success());
    drop(rt);
    // An `Err` is stored only in the receipt of a call from another process.
    let rt = builder.storage("folder:receipts").init().unwrap();
    rt.get(Diary::of("ada").refuse()).unwrap_err();
}

/// Ends the process without a shutdown, which would delete its lease, its entry in the directory and the count of crashes.
fn crash_after(part: &str, url: &str) -> ! {
    let mut builder = Runtime::builder().storage(url);
    if part == "replica" {
        builder = builder.replica("127.0.0.1:0", SECRET).release("v1");
    }
    let rt = builder.init().unwrap();
    match part {
        "entities" => entities(&rt),
        "replica" => {
            rt.get(Diary::of("ada").note("shared", None)).unwrap();
            Service::of(&rt).select("v1", 40).unwrap();
        }
        _ => loop {
            if Store::of(&rt).unwrap().messages().count() == 0 {
                rt.get(Diary::of("ada").tell().end_process()).unwrap();
            }
            std::thread::park();
        },
    }
    process::exit(0)
}

fn entities(rt: &Runtime) {
    services::entities(rt);
    rt.get(Diary::of("ada").idempotent("ok").note("once", Some(None))).unwrap();
    rt.get(Diary::of("ada").idempotent("err").refuse()).unwrap_err();
    rt.get(Diary::of("bob").tell().note_id(Some(None))).unwrap();
    rt.get(Diary::of("cy").idempotent("key").tell().note_id(Some(None))).unwrap();
    rt.get(Diary::of("dee").remind_if_absent("later", CENTURY).note("reminded", Some(None))).unwrap();
    for id in ["open", "finished"] {
        rt.get(order(id).start("tea".to_owned())).unwrap();
        while !matches!(block_on(order(id).status()).unwrap(), Status::Running { step, .. } if step == "address") {}
    }
    rt.get(order("finished").signal("address", "here".to_owned())).unwrap();
    block_on(order("finished").result()).unwrap();
    while !Store::of(rt).unwrap().messages().all(|message| message.unwrap().is_set_aside) {}
    services::undelivered(rt);
}

fn folders_of_libraries() {
    let _rt = Runtime::builder().num_cpus(2).storage("control-store").init().unwrap();
    learning::search("tune".as_ref(), 2);
    let policy = libraries::training("ppo".as_ref()).run(&mut learning::normalized_ppo(), |_| ()).unwrap().policy;
    fs::write("action.txt", policy.act_once(&learning::OBSERVATION).unwrap()[0].to_string()).unwrap();
    actinic_train::Trainer::new(1).folder("trainer").run(&learning::OneStep).unwrap();
    for output in [Output::csv("appended"), Output::csv("appended").append(), Output::csv("parts").partition_by(["n"])]
    {
        libraries::pipeline().write(output).unwrap();
    }
    for unwritten in ["appended/_SUCCESS", "parts/_SUCCESS"] {
        fs::remove_file(unwritten).unwrap();
    }
}
