//! Steps that a program repeats many times: crashes, reopened names, and tasks with demands of their own. Each test runs embedded and on
//! a cluster.

use std::{fs, path::PathBuf};

use actinic::{
    options::Lifetime,
    prelude::*,
    util::{self, Progress},
};

use crate::{
    modes::on_both,
    processes::{wait_until, PATIENCE},
};

#[remote]
struct Fragile;

#[remote]
impl Fragile {
    fn new() -> Self {
        Self
    }

    fn crash(&mut self) {
        panic!("on purpose");
    }

    /// Crashes if it can remove the file: by a panic in the process `driver`, otherwise by the end of its process.
    async fn crash_once(&mut self, file: PathBuf, driver: u32) {
        if fs::remove_file(file).is_ok() {
            assert_ne!(std::process::id(), driver, "on purpose");
            std::process::exit(3);
        }
    }
}

#[remote]
async fn ends_if(ends: bool) {
    if !ends {
        std::future::pending::<()>().await;
    }
}

#[test]
fn a_name_gives_a_new_actor_right_after_a_crash() {
    on_both(|rt, folder| {
        for _ in 0..50 {
            let actor = Fragile::options().name("fragile").lifetime(Lifetime::Detached).get_if_exists(true).remote();
            rt.get(actor.crash_once(folder.join("none"), 0)).unwrap();
            rt.get(actor.crash()).unwrap_err();
        }
    });
}

#[test]
fn a_crash_takes_no_retry_of_the_calls_behind_it() {
    on_both(|rt, folder| {
        let actor = Fragile::options().max_restarts(-1).max_task_retries(1).remote();
        let file = |call: u32| folder.join(call.to_string());
        for call in (0..100).step_by(20) {
            fs::write(file(call), "").unwrap();
        }
        rt.get((0..100).map(|call| actor.crash_once(file(call), std::process::id())).collect::<Vec<_>>()).unwrap();
    });
}

// Guarantee: On a cluster, each distinct demand needs a lease of its own, which takes up to a millisecond. The time is linear in their
// number.
// Also tested by `similar_classes_send_their_demands_in_turn`.
#[test]
fn thousands_of_tasks_can_each_demand_their_own_memory() {
    on_both(|rt, _| {
        let tasks: Vec<_> = (0..6_000).map(|task| ends_if.options().memory(1_000_000 + task).remote(true)).collect();
        rt.get_timeout(tasks, PATIENCE).unwrap();
    });
}

#[test]
fn a_dropped_map_cancels_its_remaining_tasks() {
    on_both(|rt, _| {
        util::map(0..50, |input| ends_if.remote(input == 0), Progress::Hidden).next().unwrap().unwrap();
        wait_until("no task is left", || rt.graph().tasks.is_empty());
    });
}

#[remote(max_restarts = -1, max_task_retries = -1, checkpoint_every = 1)]
#[derive(serde::Serialize, serde::Deserialize)]
struct Flooded(u32);

#[remote]
impl Flooded {
    fn new() -> Self {
        Self(0)
    }

    fn process(&self) -> u32 {
        std::process::id()
    }

    fn count(&mut self, _text: String) -> u32 {
        self.0 += 1;
        self.0
    }
}

#[test]
fn a_kill_during_a_flood_of_calls_loses_none() {
    use rustix::process::{kill_process, Pid, Signal};
    let cluster = actinic::cluster::Cluster::local(1).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    for _ in 0..8 {
        let actor = Flooded::remote();
        let worker = Pid::from_raw(actor.process().get().unwrap() as i32).unwrap();
        let kill = std::thread::spawn(move || kill_process(worker, Signal::KILL));
        let calls: Vec<_> =
            (1..=100).map(|call| actor.count("x".repeat([200_000, 10, 90_000, 10, 10][call % 5]))).collect();
        assert_eq!(rt.get_timeout(calls, Duration::from_secs(60)).unwrap(), (1..=100).collect::<Vec<u32>>());
        kill.join().unwrap().unwrap();
    }
}
