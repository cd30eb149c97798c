//! Tests of streaming tasks that run at workers.

use std::{
    collections::HashMap,
    fs,
    path::{Path, PathBuf},
};

use actinic::{cluster::Cluster, prelude::*, TaskErrorKind};
use serde::{Deserialize, Serialize};

use crate::{
    modes::on_both,
    nodes::two_nodes,
    processes::{connect, signal, wait_until, PATIENCE},
};

/// Items with their process and GPUs. The folder has the number of items that were computed.
#[remote(repeatable = false)]
fn tokens(folder: PathBuf, count: u64) -> impl Iterator<Item = (u64, u32, Vec<u32>)> {
    (0..count).map(move |number| {
        fs::write(folder.join(number.to_string()), "").unwrap();
        (number, std::process::id(), actinic::gpu_ids())
    })
}

#[remote]
fn blocks(count: u64, fails: bool) -> impl futures::Stream<Item = Vec<u64>> {
    futures::stream::iter((0..=count).filter_map(move |number| {
        assert!(number < count || !fails, "on purpose");
        (number < count).then(|| vec![number; if number % 2 == 0 { 1 } else { 50_000 }])
    }))
}

fn computed(folder: &Path) -> usize {
    fs::read_dir(folder).unwrap().count()
}

fn are_free(rt: &Runtime) -> bool {
    rt.available_resources() == rt.cluster_resources()
}

// Guarantee on a cluster: A streaming task at a worker obeys back-pressure, and ends when its stream is dropped. After the loss of its
// worker or node it runs again, and its consumer gets each item once.
// Also tested by `a_stream_with_a_demand_obeys_back_pressure_and_drop`, `a_stream_continues_after_the_loss_of_its_producer`,
// `a_lost_stream_without_retries_ends_with_an_error`.
#[test]
fn a_stream_with_a_gpu_runs_on_the_node_that_has_one() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 2.0), ("GPU", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let streams = [300, 5].map(|count| tokens.options().num_gpus(1).remote(folder.path().to_owned(), count));
    for (stream, count) in streams.into_iter().zip([300, 5]) {
        let items = rt.get(stream.collect::<Vec<_>>()).unwrap();
        assert!(items.iter().map(|item| item.0).eq(0..count));
        assert!(items.iter().all(|(_, process, gpus)| *process != std::process::id() && gpus == &[0]));
    }
}

#[test]
fn a_stream_with_a_demand_obeys_back_pressure_and_drop() {
    on_both(|rt, folder| {
        let mut stream = tokens.options().num_cpus(2).backpressure(3).remote(folder.to_owned(), 1_000);
        for taken in 0..5 {
            // One more item waits for room.
            wait_until("the task runs ahead", || computed(folder) >= taken + 4);
            assert_eq!(computed(folder), taken + 4);
            assert_eq!(rt.get(stream.next().unwrap()).unwrap().0, taken as u64);
        }
        drop(stream);
        wait_until("the task has ended", || are_free(&rt));
        assert!(computed(folder) <= 9);
    });
}

#[test]
fn a_stream_with_a_demand_has_large_items_and_a_last_error() {
    on_both(|rt, _| {
        let mut items: Vec<_> = blocks.options().num_cpus(2).remote(6, true).collect();
        assert!(rt.get(items.pop().unwrap()).unwrap_err().to_string().contains("on purpose"));
        assert!(rt.get(&items).unwrap().iter().map(|block| block[0]).eq(0..6));
        assert_eq!(blocks.options().num_cpus(2).remote(0, false).count(), 0);
    });
}

#[test]
fn a_stream_continues_after_the_loss_of_its_producer() {
    let (mut cluster, rt, there) = two_nodes();
    let folder = tempfile::tempdir().unwrap();
    let stream = tokens.options().scheduling_strategy(there).backpressure(4).remote(folder.path().to_owned(), 100);
    let mut count = 0;
    for item in stream {
        let (number, process, _) = rt.get(item).unwrap();
        assert_eq!(number, count);
        match number {
            20 => signal("-KILL", process),
            60 => cluster.nodes()[1].kill().unwrap(),
            _ => {}
        }
        count += 1;
    }
    assert_eq!(count, 100);
}

#[test]
fn a_lost_stream_without_retries_ends_with_an_error() {
    let (_cluster, rt, there) = two_nodes();
    let folder = tempfile::tempdir().unwrap();
    let mut stream = tokens.options().scheduling_strategy(there).max_retries(0).remote(folder.path().to_owned(), 1_000);
    signal("-KILL", rt.get(stream.next().unwrap()).unwrap().1);
    let error = rt.get(stream.last().unwrap()).unwrap_err();
    assert!(matches!(error.kind(), TaskErrorKind::WorkerLost { .. }), "{error}");
}

/// Whether this is the first run with this folder.
fn is_first_run(folder: &Path) -> bool {
    fs::File::create_new(folder.join("has run")).is_ok()
}

/// Each attempt has another order, and the first one panics after 100 keys.
#[remote(retry_exceptions = |_| true)]
fn keys_of_hash_map(folder: PathBuf) -> impl Iterator<Item = u32> {
    let is_first = is_first_run(&folder);
    let map: HashMap<u32, ()> = (0..200).map(|key| (key, ())).collect();
    map.into_keys().enumerate().map(move |(at, key)| {
        assert!(!is_first || at < 100, "on purpose");
        key
    })
}

// Guarantee: By default, a stream ends with an error if its retry yields other items. The order within a map does not count.
// Also tested by `a_retry_recognises_maps_in_another_order`, `a_lost_item_is_not_replaced_by_another_one`.
#[test]
fn a_retry_in_another_order_fails_by_default() {
    on_both(|_rt, folder| {
        let mut keys: Vec<_> = keys_of_hash_map.remote(folder.to_owned()).map(|key| key.get()).collect();
        let error = keys.pop().unwrap().unwrap_err().to_string();
        assert!(error.contains("first 100 items differ"), "{error}");
        assert_eq!(keys.len(), 100);
    });
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Counts(HashMap<String, u32>),
}

/// Serde hides the types of these maps.
#[derive(Clone, Serialize, Deserialize)]
struct Record {
    tagged: Tagged,
    #[serde(flatten)]
    blobs: HashMap<String, Bytes>,
}

/// The first attempt panics after two records. The second one adds `change` to each byte.
#[remote(retry_exceptions = |_| true)]
fn records(folder: PathBuf, change: u8) -> impl Iterator<Item = Record> {
    let is_first = is_first_run(&folder);
    let change = if is_first { 0 } else { change };
    (0..3).map(move |at| {
        assert!(!is_first || at < 2, "on purpose");
        let counts = (0..20_u32).map(|key| (key.to_string(), key)).collect();
        let blobs = (0..10_u8).map(|key| (key.to_string(), Bytes::from(vec![key + change; 2_000]))).collect();
        Record { tagged: Tagged::Counts(counts), blobs }
    })
}

#[test]
fn a_retry_recognises_maps_in_another_order() {
    on_both(|_rt, _| {
        let successes = |change: u8| {
            let folder = tempfile::tempdir().unwrap();
            records.remote(folder.path().to_owned(), change).map(|record| record.get().is_ok()).collect::<Vec<_>>()
        };
        assert_eq!(successes(0), [true, true, true]);
        assert_eq!(successes(1), [true, true, false]);
    });
}

#[remote]
struct Reel;

#[remote]
impl Reel {
    fn new() -> Self {
        Self
    }

    /// Three numbers, so it never pauses. The second one waits until the file `gate` exists.
    fn numbers(&self, gate: PathBuf) -> impl Iterator<Item = u32> {
        (0..3).inspect(move |number| wait_until("the gate is open", || *number == 0 || gate.exists()))
    }
}

// Guarantee: The stream of a killed actor ends with `ActorUnavailable`, even if its iterator never pauses.
#[test]
fn a_kill_ends_an_iterator_that_never_pauses() {
    on_both(|_rt, folder| {
        let reel = Reel::remote();
        let mut numbers = reel.numbers(folder.join("gate"));
        // Without a timeout, this thread could run the method itself.
        numbers.ready().get_timeout(PATIENCE).unwrap();
        assert_eq!(numbers.next().unwrap().get(), Ok(0));
        reel.kill();
        reel.raw().watch().get_timeout(PATIENCE).unwrap();
        fs::write(folder.join("gate"), "").unwrap();
        let error = numbers.last().unwrap().get().unwrap_err();
        let is_of_kill =
            matches!(error.kind(), TaskErrorKind::ActorUnavailable { reason, .. } if reason == "it was killed");
        assert!(is_of_kill, "{error:?}");
    });
}
