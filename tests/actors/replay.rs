//! Tests of actors that replay the calls after their last checkpoint.

use actinic::{cluster::Cluster, prelude::*};
use serde::{Deserialize, Serialize};

use crate::{
    modes::on_both,
    processes::{connect, here, report_here, signal, wait_until, PATIENCE},
};

#[remote(max_restarts = -1, checkpoint_every = 50, replay_calls = true)]
#[derive(Serialize, Deserialize)]
struct Ledger {
    entries: Vec<u64>,
    /// Of this incarnation.
    #[serde(skip)]
    replayed: u64,
}

#[remote]
impl Ledger {
    fn new() -> Self {
        Self { entries: Vec::new(), replayed: 0 }
    }

    fn append(&mut self, entry: u64) -> usize {
        self.replayed += u64::from(actinic::is_replaying());
        self.entries.push(entry);
        self.entries.len()
    }

    async fn append_later(&mut self, entry: u64) -> usize {
        tokio::time::sleep(Duration::from_millis(1)).await;
        self.append(entry)
    }

    fn append_first(&mut self, entries: Vec<ObjectRef<u64>>) -> Result<usize, TaskError> {
        Ok(self.append(entries[0].get()?))
    }

    fn append_unless_cancelled(&mut self, folder: std::path::PathBuf) {
        report_here(&folder);
        wait_until("it is cancelled", || actinic::is_cancelled() || actinic::is_replaying());
        self.append(u64::from(actinic::is_cancelled()));
    }

    fn spoil(&mut self) -> usize {
        self.entries.clear();
        panic!("on purpose");
    }

    fn read(&self) -> (Vec<u64>, u64, u32) {
        (self.entries.clone(), self.replayed, std::process::id())
    }
}

// Guarantee: With `replay_calls`, a restart also runs the calls again that have followed the checkpoint, in their order. So no answered
// call is lost, however rare checkpoints are. With `max_task_retries`, each call takes effect once, under the same conditions as above.
// Also tested by `calls_of_several_callers_count_once_while_hosts_are_killed`, `a_record_keeps_each_acknowledged_call_once`.
#[test]
fn a_restart_replays_the_calls_after_the_last_checkpoint() {
    on_both(|rt, _| {
        let ledger = Ledger::remote();
        for (end, replayed) in [(20, 20), (70, 22)] {
            let first = if end == 20 { 0 } else { 20 };
            for entry in first..end {
                drop(if entry % 2 == 0 { ledger.append(entry) } else { ledger.append_later(entry) });
            }
            rt.get(ledger.spoil()).unwrap_err();
            let (entries, count, _) = ledger.read();
            assert_eq!(rt.get(entries).unwrap(), (0..end).collect::<Vec<u64>>());
            // The first call after a crash is followed by a checkpoint.
            assert!(rt.get(&count).unwrap() <= replayed && (end > 20 || rt.get(count).unwrap() == 20));
        }
    });
}

// Guarantee: A call that cannot be logged is followed by a checkpoint: one with references or more than 100 KiB in its arguments, one
// that can overlap with others, one that was cancelled, and the first one after an interrupted call. So is a call that would take the
// log beyond 1 MiB, and each call while the last checkpoint has an `ObjectRef`.
// Also tested by `a_call_that_may_read_a_lost_object_is_not_replayed`, `a_call_with_references_is_saved_by_a_checkpoint`,
// `no_call_is_logged_behind_a_change_that_is_not_saved`, `a_full_log_is_followed_by_a_checkpoint`.
#[test]
fn a_cancelled_call_is_not_replayed() {
    on_both(|rt, folder| {
        let ledger = Ledger::remote();
        let call = ledger.append_unless_cancelled(folder.to_owned());
        wait_until("it runs", || !here(folder).is_empty());
        rt.cancel(&call);
        rt.get(ledger.spoil()).unwrap_err();
        assert_eq!(rt.get(ledger.read().0).unwrap(), [1]);
    });
}

#[test]
fn a_call_with_references_is_saved_by_a_checkpoint() {
    on_both(|rt, _| {
        let ledger = Ledger::remote();
        drop((ledger.append(0), ledger.append_first(vec![rt.put(1).unwrap()]), ledger.append(2), ledger.spoil()));
        let (entries, replayed, _) = ledger.read();
        assert_eq!((rt.get(entries).unwrap(), rt.get(replayed).unwrap()), (vec![0, 1, 2], 1));
    });
}

#[test]
fn a_log_without_checkpoints_is_an_invalid_setting() {
    let _rt = Runtime::init().unwrap();
    let refused = Plain::options().replay_calls(true).try_remote();
    assert!(matches!(refused, Err(actinic::Error::Setting { name: "replay_calls", .. })));
}

#[remote]
struct Plain;

#[remote]
impl Plain {
    fn new() -> Self {
        Self
    }
}

/// Returns the position that each entry has got.
#[remote]
fn append_all(ledger: LedgerHandle, first: u64, count: u64) -> Result<Vec<(u64, usize)>, TaskError> {
    (first..first + count).map(|entry| Ok((entry, ledger.append(entry).get()?))).collect()
}

#[test]
fn calls_of_several_callers_count_once_while_hosts_are_killed() {
    const CALLS: u64 = 1_500;
    let cluster = Cluster::with_resources(&[&[("CPU", 4.0)]]).unwrap();
    let rt = connect(cluster.address());
    let ledger = Ledger::options().num_cpus(1).max_task_retries(-1).remote();
    let callers: Vec<_> = (0..3).map(|caller| append_all.remote(ledger.clone(), caller * CALLS, CALLS)).collect();
    for kill in 1..=5 {
        let host = loop {
            let (entries, _, host) = ledger.read();
            if rt.get_timeout(entries, PATIENCE).unwrap().len() >= kill * 500 {
                break rt.get(host).unwrap();
            }
        };
        // A repeated call can have the answer of a former host.
        if !crate::processes::has_ended(host) {
            signal("-KILL", host);
        }
    }
    let answers = rt.get_timeout(&callers, PATIENCE).unwrap().concat();
    let entries = rt.get(ledger.read().0).unwrap();
    assert_eq!(entries.len() as u64, 3 * CALLS);
    assert!(answers.into_iter().all(|(entry, position)| entries[position - 1] == entry), "each answer stays true");
}
