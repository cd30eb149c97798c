//! Tests of producers that are faster than their consumers.
//!
//! `ACTINIC_TEST_ARGUMENTS=10000` runs the tests `large_arguments_wait_*` at their full size, which needs 10 GB of disk.

use std::{
    path::PathBuf,
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
};

use actinic::{cluster::Cluster, prelude::*, TaskErrorKind};
use serde::{Deserialize, Serialize, Serializer};
use tempfile::TempDir;

use super::{allocated_bytes, ALLOCATOR, SERIAL};

const MB: usize = 1_000_000;

/// Holds up a consumer in any process until it is opened or dropped.
struct Gate(TempDir);

impl Gate {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self) -> PathBuf {
        self.0.path().to_owned()
    }

    fn open(self) {
        self.0.close().unwrap();
    }
}

#[remote]
fn pass(gate: PathBuf) {
    while gate.exists() {
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// The first number of an argument, its length, and the heap of the process that has read it.
type Seen = (usize, usize, usize);

fn seen(bytes: &[u8]) -> Seen {
    (bytes[0].into(), bytes.len(), allocated_bytes())
}

#[derive(Clone, Serialize, Deserialize)]
struct Document {
    text: String,
    image: Bytes,
}

#[remote]
struct Sink;

#[remote]
impl Sink {
    fn new() -> Self {
        Self
    }

    fn pass(&mut self, gate: PathBuf) {
        pass.call(gate);
    }

    fn vector(&mut self, bytes: Vec<u8>) -> Seen {
        seen(&bytes)
    }

    fn text(&mut self, text: String) -> Seen {
        seen(text.as_bytes())
    }

    fn floats(&mut self, floats: Vec<f32>) -> Seen {
        (floats[0] as usize, size_of_val(&floats[..]), allocated_bytes())
    }

    fn bytes(&mut self, bytes: Bytes) -> Seen {
        seen(&bytes)
    }

    fn document(&mut self, document: Document) -> Seen {
        read_document.call((), document)
    }

    fn counted(&mut self, _value: Counted) {}

    fn nothing(&mut self) {}
}

/// An actor that does not start before its gate opens.
#[remote]
struct Late;

#[remote]
impl Late {
    fn new(gate: PathBuf) -> Self {
        pass.call(gate);
        Self
    }

    fn nothing(&mut self) {}
}

#[remote]
fn read_document(_after: (), document: Document) -> Seen {
    (document.image[0].into(), document.text.len() + document.image.len(), allocated_bytes())
}

#[remote]
fn read_bytes(_after: (), bytes: Bytes) -> Seen {
    seen(&bytes)
}

fn embedded() -> Runtime {
    Runtime::builder().num_cpus(2).object_store_memory(128 * MB).init().unwrap()
}

fn on_cluster() -> (Cluster, Runtime) {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0), ("object_store_memory", 128e6)]]).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    (cluster, rt)
}

fn document(mark: u8) -> Document {
    Document { text: "x".repeat(MB / 2), image: vec![mark; MB / 2].into() }
}

/// Submits an argument of 1 MB that begins with a mark: to the actor, or to a task that waits for the object.
type Submit = fn(&SinkHandle, &ObjectRef<()>, u8) -> ObjectRef<Seen>;

const KINDS: [Submit; 6] = [
    |sink, _, mark| sink.vector(vec![mark; MB]),
    |sink, _, mark| sink.text(char::from(mark).to_string().repeat(MB)),
    |sink, _, mark| sink.floats([f32::from(mark)].repeat(MB / 4)),
    |sink, _, mark| sink.bytes(Bytes::from(vec![mark; MB])),
    |sink, _, mark| sink.document(document(mark)),
    |_, passed, mark| read_document.remote(passed, document(mark)),
];

/// Submits arguments of these kinds in turn, before their consumers read any. Checks the results, and returns the largest heap of the
/// producer or a consumer.
fn peak_of_backlog(count: usize, kinds: &[Submit]) -> usize {
    let gate = Gate::new();
    let sink = Sink::remote();
    let passed = sink.pass(gate.path());
    let mark_of = |at: usize| (at % 128) as u8;
    let mut producer_bytes = 0;
    let mut results = Vec::new();
    for at in 0..count {
        results.push(kinds[at % kinds.len()](&sink, &passed, mark_of(at)));
        producer_bytes = producer_bytes.max(allocated_bytes());
    }
    gate.open();
    let mut consumer_bytes = 0;
    for (at, result) in results.iter().enumerate() {
        let (mark, len, heap_bytes) = result.get().unwrap();
        assert_eq!((mark, len), (usize::from(mark_of(at)), MB), "argument {at}");
        consumer_bytes = consumer_bytes.max(heap_bytes);
    }
    let [producer, consumer] = [producer_bytes / MB, consumer_bytes / MB];
    println!("{count} arguments of 1 MB: {producer} MB of heap in the producer, {consumer} MB in a consumer");
    producer_bytes.max(consumer_bytes)
}

fn arguments_or(default: usize) -> usize {
    std::env::var("ACTINIC_TEST_ARGUMENTS").map_or(default, |count| count.parse().unwrap())
}

// Guarantee: The large arguments of waiting tasks and calls take a bounded part of the heap. The others wait in the object store.
// Also tested by `large_arguments_wait_in_the_store_of_a_node`, `each_kind_of_large_argument_leaves_the_heap`.
#[test]
fn large_arguments_wait_in_the_store() {
    let _serial = SERIAL.lock();
    let _rt = embedded();
    assert!(peak_of_backlog(arguments_or(360), &KINDS) < 280 * MB);
}

#[test]
fn large_arguments_wait_in_the_store_of_a_node() {
    let _serial = SERIAL.lock();
    let (_cluster, _rt) = on_cluster();
    let count = arguments_or(180);
    assert!(peak_of_backlog(count, &KINDS) < 20 * MB + count * 5_000);
}

#[test]
fn each_kind_of_large_argument_leaves_the_heap() {
    let _serial = SERIAL.lock();
    let _rt = embedded();
    for (at, kind) in KINDS.into_iter().enumerate() {
        assert!(peak_of_backlog(160, &[kind]) < 140 * MB, "kind {at}");
    }
}

#[test]
fn clones_of_one_buffer_are_not_stored_for_each_task() {
    let _serial = SERIAL.lock();
    let rt = embedded();
    let gate = Gate::new();
    let passed = pass.remote(gate.path());
    let shared = Bytes::from(vec![7; MB]);
    let results: Vec<_> = (0..500).map(|_| read_bytes.remote(&passed, &shared)).collect();
    gate.open();
    assert!(rt.get(&results).unwrap().iter().all(|(mark, len, _)| (*mark, *len) == (7, MB)));
    let stored_bytes = rt.stats().object_bytes;
    assert!(stored_bytes < 2 * MB as u64, "{stored_bytes} bytes");
}

static ENCODINGS: AtomicUsize = AtomicUsize::new(0);

#[derive(Clone, Deserialize)]
struct Counted(String);

impl Serialize for Counted {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ENCODINGS.fetch_add(1, Ordering::Relaxed);
        self.0.serialize(serializer)
    }
}

#[test]
fn nothing_is_encoded_for_a_consumer_that_keeps_up() {
    let _serial = SERIAL.lock();
    let rt = embedded();
    let sink = Sink::remote();
    for _ in 0..100 {
        rt.get([(); 4].map(|()| sink.counted(Counted("x".repeat(MB))))).unwrap();
    }
    assert_eq!(ENCODINGS.load(Ordering::Relaxed), 0);
}

// Guarantee on a cluster: A backlog of calls without retries keeps its small arguments in one process only.
#[test]
fn a_caller_releases_the_small_arguments_of_a_backlog() {
    const COUNT: usize = 2_200;
    let _serial = SERIAL.lock();
    let (_cluster, rt) = on_cluster();
    let sink = Sink::remote();
    rt.get(sink.nothing()).unwrap();
    let gate = Gate::new();
    sink.pass(gate.path());
    let results: Vec<_> = (0..COUNT).map(|at| sink.vector(vec![at as u8; 50_000])).collect();
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    while allocated_bytes() > 90 * MB {
        assert!(std::time::Instant::now() < deadline, "the caller keeps {} bytes", allocated_bytes());
        std::thread::sleep(Duration::from_millis(10));
    }
    gate.open();
    for (at, (mark, len, _)) in rt.get(&results).unwrap().into_iter().enumerate() {
        assert_eq!((mark, len), (at % 256, 50_000));
    }
}

// Guarantee: A warning names the function and the size when the small arguments of waiting tasks or calls take 256 MiB.
#[test]
fn a_backlog_is_reported_by_its_bytes() {
    const CONSUMER: &str = "ACTINIC_TEST_CONSUMER";
    let _serial = SERIAL.lock();
    if let Ok(consumer) = std::env::var(CONSUMER) {
        let rt = embedded();
        let gate = Gate::new();
        let sink = Sink::remote();
        let passed = sink.pass(gate.path());
        let small = Bytes::from(vec![1; 100_000]);
        let submit = |_| if consumer == "read_bytes" { read_bytes.remote(&passed, &small) } else { sink.bytes(&small) };
        let results: Vec<_> = (0..3_000).map(submit).collect();
        gate.open();
        rt.get(results).unwrap();
        return;
    }
    for consumer in ["read_bytes", "Sink.bytes"] {
        let mut program = Command::new(std::env::current_exe().unwrap());
        let output = program.args(["a_backlog_is_reported", "--nocapture"]).env(CONSUMER, consumer).output().unwrap();
        let log = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{log}");
        assert_eq!(log.matches("take 256 MiB in this process").count(), 1, "{log}");
        assert!(log.contains(&format!("{consumer}`; await results")), "{log}");
    }
}

// Guarantee: A thread that publishes without awaiting the results keeps at most 32 MiB of unanswered publications.
#[cfg(feature = "topics")]
#[test]
fn a_publisher_that_does_not_wait_is_slowed() {
    let _serial = SERIAL.lock();
    let (_cluster, rt) = on_cluster();
    let topic = actinic::topic::Topic::<Bytes>::new("flood").capacity(1);
    let mut results = std::collections::VecDeque::new();
    for _ in 0..800 {
        results.push_back(topic.publish(vec![1; 90_000].into()));
        if results.len() > (32 << 20) / 90_000 {
            assert!(results.pop_front().unwrap().try_get().is_some_and(|result| result.is_ok()));
        }
    }
    rt.get(Vec::from(results)).unwrap();
}

/// The bytes that are allocated for each call while the calls of a full mailbox are cancelled and replaced, in a scattered order.
/// A rebuild of the queue allocates all of it, so the bytes count that work.
fn bytes_of_a_replacement(rt: &Runtime, places: usize) -> usize {
    let gate = Gate::new();
    let sink = Late::options().max_pending_calls(places).remote(gate.path());
    let mut calls: Vec<_> = (0..places).map(|_| sink.nothing()).collect();
    let before = ALLOCATOR.stats().bytes_allocated;
    for turn in 0..2 * places {
        let call = &mut calls[turn * 7 % places];
        rt.cancel(&*call);
        *call = sink.nothing();
    }
    let bytes = ALLOCATOR.stats().bytes_allocated - before;
    let refused = sink.nothing().get().unwrap_err();
    assert!(matches!(refused.kind(), TaskErrorKind::PendingCallsLimitExceeded { .. }), "{refused}");
    gate.open();
    rt.get(calls).unwrap();
    bytes / (2 * places)
}

// Guarantee: A cancelled call frees its place in a full mailbox at once, at a cost that does not depend on the size of the mailbox.
#[test]
fn cancels_at_a_full_mailbox_cost_linear_work() {
    let _serial = SERIAL.lock();
    let check = |rt: &Runtime| {
        let [short, long] = [100, 1_000].map(|places| bytes_of_a_replacement(rt, places));
        assert!(long < 2 * short, "{short} and {long} bytes");
    };
    check(&embedded());
    let (_cluster, rt) = on_cluster();
    check(&rt);
}
