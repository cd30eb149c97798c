//! `f.map`, embedded and through workers.

use std::{
    cell::Cell,
    collections::BTreeSet,
    ffi::OsString,
    num::ParseIntError,
    os::unix::ffi::OsStringExt,
    path::PathBuf,
    sync::{
        atomic::{AtomicU32, Ordering},
        mpsc, Arc,
    },
};

use actinic::{prelude::*, Bytes, TaskErrorKind};
use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    modes::{cluster, on_both},
    nodes::{note, runs, two_nodes},
    processes::wait_until,
};

/// Returns its input and its task.
#[remote]
fn traced(number: u64, sleep_ms: u64) -> (u64, String) {
    if sleep_ms > 0 {
        std::thread::sleep(Duration::from_millis(sleep_ms));
    }
    (number, format!("{:?}", actinic::task_id()))
}

#[remote]
fn parse(text: String) -> Result<u32, ParseIntError> {
    assert!(text != "4000", "unlucky");
    text.parse()
}

#[remote]
async fn later(number: u32) -> u32 {
    number + 1
}

#[remote]
fn fails_once(folder: PathBuf, number: u32) -> Result<u32, String> {
    let name = number.to_string();
    note(&folder, &name);
    (runs(&folder, &name) == 2).then_some(number).ok_or(name)
}

#[remote]
fn first_waits(folder: PathBuf, number: u32) -> u32 {
    wait_until("it may end", || number > 0 || runs(&folder, "go") > 0);
    number
}

#[test]
fn short_inputs_share_tasks_and_long_ones_do_not() {
    on_both(|_rt, _| {
        let inputs = (0..20_040).map(|number| (number, if number < 20_000 { 0 } else { 35 }));
        let (numbers, tasks): (Vec<_>, Vec<_>) = traced.map(inputs).map(Result::unwrap).unzip();
        assert!(numbers.into_iter().eq(0..20_040));
        assert!(BTreeSet::from_iter(&tasks[..20_000]).len() < 5_000);
        assert!(BTreeSet::from_iter(&tasks[20_000..]).len() >= 20, "a chunk returns what it has not begun");
        assert_eq!(traced.map([]).count(), 0);
        assert_eq!(later.map(0..3).collect::<Result<Vec<_>, _>>().unwrap(), [1, 2, 3]);
    });
}

#[test]
fn an_error_or_a_panic_belongs_to_its_own_input() {
    on_both(|_rt, _| {
        let texts = (0..5_000).map(|number| if number % 7 == 0 { "x".to_owned() } else { number.to_string() });
        let results: Vec<_> = parse.map(texts).collect();
        assert_eq!(results.len(), 5_000);
        for (number, result) in (0..).zip(results) {
            match result.map_err(|error| error.to_string()) {
                Ok(parsed) => assert!(parsed == number && number != 4_000),
                Err(text) if number == 4_000 => assert!(text.contains("unlucky"), "{text}"),
                Err(text) => {
                    assert!(number % 7 == 0 && text.contains("::parse") && text.contains("invalid digit"), "{text}")
                }
            }
        }
    });
}

#[test]
fn retries_repeat_single_inputs() {
    on_both(|_rt, folder| {
        let results =
            fails_once.options().retry_exceptions(|_| true).map((0..50).map(|number| (folder.to_owned(), number)));
        assert!(results.map(Result::unwrap).eq(0..50));
    });
}

#[test]
fn an_endless_unordered_map_passes_a_slow_input() {
    on_both(|_rt, folder| {
        let read = Cell::new(0);
        let mut results = first_waits
            .map_unordered((0..).map(|number| (folder.to_owned(), read.replace(number + 1))))
            .map(Result::unwrap);
        let early: BTreeSet<u32> = results.by_ref().take(20).collect();
        assert!(early.len() == 20 && !early.contains(&0) && read.get() < 2_000, "{early:?} of {read:?}");
        note(folder, "go");
        assert_eq!(results.find(|number| *number == 0), Some(0));
    });
}

#[test]
fn a_map_has_each_result_once_after_the_loss_of_a_node() {
    let (mut cluster, _rt, there) = two_nodes();
    let results = traced.options().scheduling_strategy(there).map((0..1_000).map(|number| (number, 1)));
    let mut numbers = results.map(|result| result.unwrap().0);
    assert!(numbers.by_ref().take(200).eq(0..200));
    cluster.nodes()[1].kill().unwrap();
    assert!(numbers.eq(200..1_000));
}

#[remote]
fn look_up(table: Arc<Vec<u64>>, at: usize) -> u64 {
    table[at]
}

#[test]
fn all_calls_get_the_shared_object() {
    on_both(|rt, _| {
        let table = rt.put(Arc::new((100..40_100).collect::<Vec<u64>>())).unwrap();
        assert!(look_up.map_with(&table, 0..40_000).map(Result::unwrap).eq(100..40_100));
    });
}

#[remote(max_retries = 1)]
fn exits_at_700(number: u32) -> u32 {
    if number == 700 {
        std::process::exit(1);
    }
    number
}

#[test]
fn a_crash_fails_only_its_own_input() {
    let (_cluster, _rt, _) = two_nodes();
    let results: Vec<_> = exits_at_700.map(0..1_000).map(Result::ok).collect();
    assert_eq!(results, (0..1_000).map(|number| (number != 700).then_some(number)).collect::<Vec<_>>());
}

/// The name is in Latin-1 for the number `bad`. Serde refuses such a path.
fn path_of(number: u32, bad: u32) -> PathBuf {
    if number == bad {
        OsString::from_vec(b"caf\xe9".to_vec()).into()
    } else {
        number.to_string().into()
    }
}

#[remote]
fn same_path(path: PathBuf) -> Result<PathBuf, String> {
    let number: u32 = path.to_str().unwrap().parse().unwrap();
    (number % 1_000 != 999).then(|| path_of(number, 5_000)).ok_or("refused".to_owned())
}

#[test]
fn a_value_that_cannot_be_encoded_fails_alone() {
    let (_cluster, _rt, _) = two_nodes();
    let results: Vec<_> = same_path.map((0..6_000).map(|number| path_of(number, 3_000))).collect();
    assert_eq!(results.len(), 6_000);
    for (number, result) in (0..).zip(results) {
        match number {
            3_000 | 5_000 => assert!(matches!(result.unwrap_err().kind(), TaskErrorKind::Codec { .. })),
            _ if number % 1_000 == 999 => assert!(result.unwrap_err().to_string().contains("refused")),
            _ => assert_eq!(result, Ok(number.to_string().into())),
        }
    }
}

#[remote]
fn logs_and_exits_at_700(log: PathBuf, number: u32) {
    let mut file = std::fs::File::options().append(true).open(log).unwrap();
    std::io::Write::write_all(&mut file, format!("{number}\n").as_bytes()).unwrap();
    if number == 700 {
        std::process::exit(1);
    }
}

#[test]
fn the_neighbours_of_a_crash_run_no_more_often_than_their_retries_allow() {
    let (_cluster, _rt, _) = two_nodes();
    for max_retries in [1, 3] {
        let log = tempfile::NamedTempFile::new().unwrap();
        let inputs = (0..1_000).map(|number| (log.path().to_owned(), number));
        let results = logs_and_exits_at_700.options().max_retries(max_retries).map(inputs);
        assert!((0..).zip(results).all(|(number, result)| result.is_ok() == (number != 700)));
        let mut runs = [0; 1_000];
        for line in std::fs::read_to_string(&log).unwrap().lines() {
            runs[line.parse::<usize>().unwrap()] += 1;
        }
        runs[700] = 1;
        assert!(runs.iter().all(|runs| (1..=max_retries + 1).contains(runs)), "{runs:?}");
    }
}

#[remote]
fn meet(folder: PathBuf, count: usize) {
    note(&folder, "here");
    actinic::block_in_place(|| wait_until("all are here", || runs(&folder, "here") >= count));
}

#[test]
fn inputs_that_wait_for_each_other_all_start() {
    on_both(|_rt, folder| assert!(meet.map(vec![(folder.to_owned(), 20); 20]).all(|met| met.is_ok())));
}

#[remote]
fn meet_with_cpu(folder: PathBuf) {
    note(&folder, "here");
    wait_until("all are here", || runs(&folder, "here") >= 6);
}

#[test]
fn a_new_node_gets_waiting_inputs() {
    let (mut cluster, _rt) = cluster(&[&[("CPU", 1.0)]]);
    let folder = tempfile::tempdir().unwrap();
    std::thread::scope(|scope| {
        let map = scope.spawn(|| meet_with_cpu.map(vec![folder.path().to_owned(); 6]).all(|met| met.is_ok()));
        wait_until("the first call runs", || runs(folder.path(), "here") > 0);
        cluster.add_node(&[("CPU", 5.0)]).unwrap();
        assert!(map.join().unwrap());
    });
}

/// The first call ends when the others have stopped coming.
#[remote]
fn large(folder: PathBuf, number: u32) -> Bytes {
    note(&folder, "ran");
    let mut seen = 0;
    while number == 0 && (seen < 4 || seen < runs(&folder, "ran")) {
        seen = runs(&folder, "ran");
        std::thread::sleep(Duration::from_millis(500));
    }
    // As long as a chunk, so that each has one input.
    std::thread::sleep(Duration::from_millis(5));
    vec![0; 16 << 20].into()
}

#[test]
fn large_results_stop_the_reading_early() {
    on_both(|_rt, folder| {
        let read = Cell::new(0);
        let mut results = large.map((0..).map(|number| (folder.to_owned(), read.replace(number + 1))));
        assert_eq!(results.next().unwrap().unwrap().len(), 16 << 20);
        assert!(read.get() < 32, "{read:?}");
    });
}

#[test]
fn results_come_while_a_thread_waits_for_inputs() {
    on_both(|_rt, _| {
        let (sender, receiver) = mpsc::channel();
        let mut results = parse.map(receiver).read_in_thread();
        for burst in [1, 1, 3_000, 1] {
            for number in 0..burst {
                sender.send(number.to_string()).unwrap();
            }
            assert!(results.by_ref().take(burst as usize).map(Result::unwrap).eq(0..burst));
        }
        drop(sender);
        assert!(results.next().is_none());

        let broken = (0..9).map(|number| if number < 5 { number.to_string() } else { panic!("no input") });
        assert!(std::panic::catch_unwind(|| parse.map(broken).read_in_thread().count()).is_err());
    });
}

static DECODED: AtomicU32 = AtomicU32::new(0);

/// Counts its decodings in this process.
#[derive(Clone, Serialize)]
struct Counted;

impl<'de> Deserialize<'de> for Counted {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        DECODED.fetch_add(1, Ordering::SeqCst);
        serde::de::IgnoredAny::deserialize(deserializer).map(|_| Self)
    }
}

#[remote]
fn decodings(_shared: Counted, _number: u32) -> u32 {
    std::thread::sleep(Duration::from_millis(3));
    DECODED.load(Ordering::SeqCst)
}

#[test]
fn a_worker_decodes_the_shared_object_once() {
    let (_cluster, rt) = cluster(&[&[("CPU", 1.0)]]);
    let shared = rt.put(Counted).unwrap();
    assert_eq!(decodings.map_with(&shared, 0..50).map(Result::unwrap).max(), Some(1));
}
