//! The ends of work: no cancel leaves a state half changed, a force always succeeds, and an exit is never guessed.

use std::{
    fs,
    path::{Path, PathBuf},
};

use actinic::{options::OverflowPolicy, prelude::*, supervision::Exit};
use serde::{Deserialize, Serialize};

use crate::{both, cluster, processes::signal, result, wait_until};

#[remote]
#[derive(Serialize, Deserialize)]
struct Books {
    debit: i64,
    credit: i64,
}

#[remote]
impl Books {
    fn new() -> Self {
        Self { debit: 100, credit: 0 }
    }

    async fn transfer_until_cancelled(&mut self, started: PathBuf) -> bool {
        self.debit -= 40;
        fs::write(started, "").unwrap();
        while !actinic::is_cancelled() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        self.credit += 40;
        true
    }

    async fn transfer_for_ever(&mut self, started: PathBuf) {
        self.debit -= 40;
        fs::write(started, "").unwrap();
        std::future::pending::<()>().await;
    }

    fn transfer_after_a_task(&mut self, started: PathBuf) -> Result<(), TaskError> {
        self.debit -= 40;
        waits_for_a_file.remote(started).get()?;
        self.credit += 40;
        Ok(())
    }

    fn wait_for_a_file(&mut self, started: PathBuf) {
        wait_for_go(&started);
    }

    fn accounts(&self) -> Vec<i64> {
        vec![self.debit, self.credit]
    }

    fn crash(&mut self) {
        panic!("a crash");
    }
}

fn wait_for_go(started: &Path) {
    fs::write(started, std::process::id().to_string()).unwrap();
    wait_until("the test continues", || started.with_file_name("go").exists());
}

#[remote]
fn waits_for_a_file(started: PathBuf) {
    wait_for_go(&started);
}

#[remote]
fn awaits_a_transfer(books: BooksHandle, started: PathBuf) -> Result<bool, TaskError> {
    books.transfer_until_cancelled(started).get()
}

#[remote]
fn fills_a_mailbox(books: BooksHandle, started: PathBuf) -> bool {
    drop((books.wait_for_a_file(started.clone()), books.accounts()));
    wait_until("the first call runs", || started.exists());
    fs::write(started.with_file_name("full"), "").unwrap();
    books.accounts().get().is_err_and(|error| error.is_cancelled())
}

fn marker() -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let started = folder.path().join("started");
    (folder, started)
}

both! {
    // Guarantee: No cancel interrupts a method on `&mut self`. The method sees `is_cancelled`, and its result counts.
    fn a_cancelled_change_runs_to_its_end(rt: Runtime) {
        let books = Books::remote();
        let (_folder, started) = marker();
        let transfer = books.transfer_until_cancelled(started.clone());
        wait_until("it runs", || started.exists());
        assert!(rt.cancel(&transfer));
        assert_eq!(result(transfer), Ok(true));

        let (_folder, started) = marker();
        let parent = awaits_a_transfer.remote(books.clone(), started.clone());
        wait_until("it runs", || started.exists());
        rt.cancel(&parent);
        assert_eq!(result(books.accounts()), Ok(vec![20, 80]));

        let (folder, started) = marker();
        let transfer = books.transfer_after_a_task(started.clone());
        wait_until("its child runs", || started.exists());
        rt.cancel(&transfer);
        fs::write(folder.path().join("go"), "").unwrap();
        assert_eq!(result(transfer), Ok(()));
        assert_eq!(result(books.accounts()), Ok(vec![-20, 120]));
    }

    // Guarantee: A method that does not end after a forced cancel restarts its actor, or ends it.
    fn a_force_restores_or_ends_the_actor(rt: Runtime) {
        let restored = Books::options().max_restarts(1).checkpoint_every(1).remote();
        let ended = Books::remote();
        for books in [&restored, &ended] {
            let (_folder, started) = marker();
            let transfer = books.transfer_for_ever(started.clone());
            wait_until("it runs", || started.exists());
            rt.force_cancel(&transfer);
            assert!(result(transfer).unwrap_err().is_cancelled());
        }
        assert_eq!(result(restored.accounts()), Ok(vec![100, 0]));
        assert!(matches!(result(ended.watch()), Ok(Exit::Failed(why)) if why.contains("forced cancel")));
    }

    fn an_interrupt_ends_the_wait_for_room_in_a_mailbox(rt: Runtime) {
        let block = OverflowPolicy::Block(Duration::from_secs(600));
        let books = Books::options().max_pending_calls(1).overflow(block).remote();
        let (folder, started) = marker();
        let filler = fills_a_mailbox.remote(books, started);
        wait_until("the mailbox is full", || folder.path().join("full").exists());
        rt.interrupt(&filler);
        assert_eq!(result(filler), Ok(true));
        fs::write(folder.path().join("go"), "").unwrap();
    }

    // Guarantee: The drop of the runtime completes the tasks and calls that were submitted, also those of other tasks.
    fn the_end_of_main_completes_the_submitted_work(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        for number in 0..20 {
            drop(writes_a_file.remote(folder.path().join(number.to_string())));
        }
        drop(rt);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 20);
    }

    fn the_error_of_a_timeout_does_not_deny_its_cancel(rt: Runtime) {
        let (_folder, started) = marker();
        let transfer = Books::remote().transfer_until_cancelled(started);
        let error = futures::executor::block_on(transfer.clone().timeout(Duration::from_millis(1))).unwrap_err();
        assert!(error.is_timeout() && !error.to_string().contains("not cancelled"), "{error}");
        assert!(rt.get(transfer).unwrap_or_else(|error| error.is_cancelled()));
    }
}

#[remote]
fn writes_a_file(file: PathBuf) {
    std::thread::sleep(Duration::from_millis(20));
    fs::write(file, "").unwrap();
}

// Guarantee on a cluster: The node kills a worker that does not react to a forced cancel or a time limit.
#[test]
fn a_force_frees_the_cpu_of_a_stopped_worker() {
    let (_cluster, rt) = cluster(&[&[("CPU", 1.0)]]);
    for time_limit in [None, Some(Duration::from_secs(3))] {
        let (folder, started) = marker();
        let stuck = match time_limit {
            Some(limit) => waits_for_a_file.options().time_limit(limit).remote(started.clone()),
            None => waits_for_a_file.remote(started.clone()),
        };
        let worker = || fs::read_to_string(&started).ok()?.parse::<u32>().ok();
        wait_until("it runs", || worker().is_some());
        signal("-STOP", worker().unwrap());
        // The threads of a process run on until one of them has taken the signal.
        wait_until("all of its threads have stopped", || {
            let threads = fs::read_dir(format!("/proc/{}/task", worker().unwrap())).into_iter().flatten().flatten();
            threads.flat_map(|thread| fs::read_to_string(thread.path().join("stat"))).all(|stat| stat.contains(") T "))
        });
        if time_limit.is_none() {
            rt.force_cancel(&stuck);
        }
        result(stuck).unwrap_err();
        result(writes_a_file.remote(folder.path().join("next"))).unwrap();
    }
}

// Guarantee: The exit of an actor is its real one, or the error that it is unknown.
#[test]
fn a_late_watch_gives_the_real_exit() {
    let rt = Runtime::builder().num_cpus(2).init().unwrap();
    let crashed = Books::remote();
    result(crashed.crash()).unwrap_err();
    for _ in 0..66 {
        let ends: Vec<_> = (0..1_000).map(|_| Books::remote().watch()).collect();
        rt.get(ends).unwrap();
    }
    assert!(matches!(result(crashed.watch()), Ok(Exit::Failed(why)) if why.contains("a crash")));
}
