//! Work that stalls does not keep other work from running.

use std::{
    io::{BufRead, BufReader},
    process::{Command, Stdio},
};

use actinic::prelude::*;

use crate::{both, processes::wait_until, result};

#[remote]
fn sleep_for(seconds: u64) {
    std::thread::sleep(Duration::from_secs(seconds));
}

#[remote]
struct Shelf(u32);

#[remote]
impl Shelf {
    fn new(len: u32) -> Self {
        Self(len)
    }

    fn books(&self) -> impl Iterator<Item = u32> + '_ {
        0..self.0
    }

    fn remove_one(&mut self) -> u32 {
        self.0 -= 1;
        self.0
    }
}

#[remote]
struct Latch(tokio::sync::Notify);

#[remote]
impl Latch {
    fn new() -> Self {
        Self(tokio::sync::Notify::new())
    }

    async fn wait(&self) {
        self.0.notified().await;
    }

    fn set(&mut self) {
        self.0.notify_one();
    }
}

fn names_calls_and_cure(text: &str) -> bool {
    ["Latch.set`", "Latch.wait`", "`&mut self`", "keep a `Reply`"].iter().all(|part| text.contains(part))
}

#[test]
fn a_change_behind_a_waiting_method_is_logged() {
    const MODE: &str = "ACTINIC_TEST_BLOCKED_CHANGE";
    if let Ok(mode) = std::env::var(MODE) {
        let cluster = (mode == "cluster").then(|| crate::cluster(&[&[("CPU", 1.0)]]));
        let _rt = cluster.is_none().then(|| Runtime::builder().init().unwrap());
        let latch = Latch::remote();
        let calls = [latch.wait(), latch.set()];
        // The test closes the input once it has seen the line.
        let (closed, on_closed) = std::sync::mpsc::channel();
        std::thread::spawn(move || closed.send(std::io::stdin().lines().count()));
        let _ = on_closed.recv_timeout(crate::processes::PATIENCE);
        return drop(calls);
    }
    let programs = ["embedded", "cluster"].map(|mode| {
        let mut program = Command::new(std::env::current_exe().unwrap());
        program.args(["--exact", "stalls::a_change_behind_a_waiting_method_is_logged", "--nocapture"]).env(MODE, mode);
        program.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    });
    for mut program in programs {
        let mut log = BufReader::new(program.stderr.take().unwrap()).lines().map(Result::unwrap);
        let is_logged = log.any(|line| names_calls_and_cure(&line));
        drop(program.stdin.take());
        log.for_each(drop);
        assert!(program.wait().unwrap().success() && is_logged);
    }
}

both! {
    // Guarantee: A call on `&mut self` that waits for an `async` call on `&self` is explained and logged.
    // Also tested by `a_change_behind_a_waiting_method_is_logged`.
    fn a_change_behind_a_waiting_method_is_explained(rt: Runtime) {
        let latch = Latch::remote();
        let (wait, set) = (latch.wait(), latch.set());
        wait_until("it is explained", || names_calls_and_cure(&rt.explain(&set)));
        rt.cancel(&wait);
        assert_eq!(result(set), Ok(()));
    }

    fn the_reader_of_a_method_can_change_its_actor(_rt: Runtime) {
        let shelf = Shelf::remote(300_u32);
        let sums = shelf.books().map(|book| result(book).unwrap() + result(shelf.remove_one()).unwrap());
        assert_eq!(sums.collect::<Vec<_>>(), [299; 300]);
    }

    fn an_endless_unread_stream_yields_to_a_change(_rt: Runtime) {
        let shelf = Shelf::remote(u32::MAX);
        let books = shelf.books();
        assert_eq!(result(shelf.remove_one()), Ok(u32::MAX - 1));
        assert!(result(books.last().unwrap()).unwrap_err().to_string().contains("unread items"));
    }

    fn tasks_over_their_time_limit_leave_their_cpus(_rt: Runtime) {
        let stuck = [1, 1, 1, 1, 2, 2].map(|cpus| match sleep_for.options().time_limit(Duration::from_millis(50)) {
            options if cpus == 1 => options.remote(3_600_u64),
            options => options.num_cpus(2).remote(3_600_u64),
        });
        for task in stuck {
            assert!(result(task).is_err());
        }
        result([sleep_for.remote(0_u64), sleep_for.options().num_cpus(2).remote(0_u64)]).unwrap();
    }
}
