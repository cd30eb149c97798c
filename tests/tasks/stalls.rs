//! Work that stalls does not keep other work from running.

use std::{
    fs::File,
    io::{BufRead, BufReader},
    path::PathBuf,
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

    /// Pages of `page_bytes` each. The length of the file `printed` is their number so far.
    fn pages(&self, page_bytes: usize, printed: PathBuf) -> impl Iterator<Item = String> + '_ {
        let printed = File::create(printed).unwrap();
        (1..=self.0).map(move |page| {
            printed.set_len(page.into()).unwrap();
            "x".repeat(page_bytes)
        })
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

/// Runs `program` with small bounds, embedded and on a cluster, each time in a new process that runs the test `name`. The program gets a
/// function that waits until its log has the expected line.
fn with_expected_line(name: &str, is_expected: fn(&str) -> bool, program: fn(&dyn Fn())) {
    const MODE: &str = "ACTINIC_TEST_BLOCKED_CHANGE";
    if let Ok(mode) = std::env::var(MODE) {
        let cluster = (mode == "cluster").then(|| crate::cluster(&[&[("CPU", 1.0)]]));
        let _rt = cluster.is_none().then(|| Runtime::builder().init().unwrap());
        // The test closes the input once it has seen the line.
        let (closed, on_closed) = std::sync::mpsc::channel();
        std::thread::spawn(move || closed.send(std::io::stdin().lines().count()));
        return program(&|| _ = on_closed.recv_timeout(crate::processes::PATIENCE));
    }
    let children = ["embedded", "cluster"].map(|mode| {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child
            .args(["--exact", &format!("stalls::{name}"), "--nocapture"])
            .env(MODE, mode)
            .env("ACTINIC_SMALL_BOUNDS", "1");
        child.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    });
    for mut child in children {
        let mut log = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
        let is_logged = log.by_ref().inspect(|line| println!("{line}")).any(|line| is_expected(&line));
        drop(child.stdin.take());
        let rest: Vec<_> = log.collect();
        assert!(child.wait().unwrap().success() && is_logged, "{rest:?}");
    }
}

#[test]
fn a_change_behind_a_waiting_method_is_logged() {
    with_expected_line("a_change_behind_a_waiting_method_is_logged", names_calls_and_cure, |wait_for_line| {
        let latch = Latch::remote();
        let _calls = [latch.wait(), latch.set()];
        wait_for_line();
    });
}

// Guarantee: A streaming method that blocks a call runs at most 64 MiB further ahead of its reader. Then it warns and follows its reader,
// and neither the stream nor the call fails.
// Also tested by `the_reader_of_a_method_can_change_its_actor`.
#[test]
fn a_method_follows_its_reader_while_a_change_waits() {
    let names_stream = |line: &str| line.contains("Shelf.pages`, which is 256 KiB ahead of its reader");
    with_expected_line("a_method_follows_its_reader_while_a_change_waits", names_stream, |wait_for_line| {
        const PAGE_BYTES: u64 = 8 << 10;
        // The usual room, the small bound in bytes, and one page that waits for room.
        const AHEAD_MAX: u64 = 64 + (256 << 10) / PAGE_BYTES + 1;
        let folder = tempfile::tempdir().unwrap();
        let printed = folder.path().join("printed");
        let shelf = Shelf::remote(400_u32);
        let pages = shelf.pages(PAGE_BYTES as usize, printed.clone());
        let change = shelf.remove_one();
        wait_for_line();
        let mut read = 0;
        for page in pages {
            assert_eq!(result(page).unwrap().len() as u64, PAGE_BYTES);
            read += 1;
            let ahead = printed.metadata().unwrap().len() - read;
            assert!(ahead <= AHEAD_MAX, "{ahead} pages ahead");
        }
        assert_eq!((read, result(change)), (400, Ok(399)));
    });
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
