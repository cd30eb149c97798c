//! Tests of user code that waits while a value is encoded, decoded or dropped.

use std::{
    sync::atomic::{AtomicBool, AtomicI64, Ordering},
    time::Duration,
};

use actinic::{cluster::Cluster, prelude::*};
use serde::{de, Deserialize, Deserializer, Serialize, Serializer};

use super::{connect, wait_until};

const PATIENCE: Duration = Duration::from_secs(60);

static IS_ENCODING: AtomicBool = AtomicBool::new(false);
static IS_WRITTEN: AtomicBool = AtomicBool::new(false);

/// Its encoding waits until the test has written an object, as for a lock that the test holds.
#[derive(Clone, Deserialize)]
struct Guarded(i64);

impl Serialize for Guarded {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        IS_ENCODING.store(true, Ordering::Release);
        wait_until("the object is written", || IS_WRITTEN.load(Ordering::Acquire));
        self.0.serialize(serializer)
    }
}

#[remote]
fn open(value: Guarded) -> i64 {
    value.0
}

// Guarantee on a cluster: `Serialize`, `Deserialize` and `Drop` of arguments may call `get` and `put`, and may wait for a lock while
// another thread calls `put`.
// Also tested by `arguments_may_wait_for_objects_while_they_are_decoded`, `an_argument_may_read_an_earlier_result_while_it_is_encoded`,
// `messages_do_not_wait_for_a_handler_that_waits`, `ready_connections_do_not_wait_for_a_handler_that_waits`.
#[test]
fn an_object_is_written_while_an_argument_is_encoded() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    // It is encoded when the first lease arrives.
    let task = open.remote(Guarded(7));
    wait_until("it is encoded", || IS_ENCODING.load(Ordering::Acquire));
    let large = rt.put(vec![1_u8; 1 << 20]).unwrap();
    IS_WRITTEN.store(true, Ordering::Release);
    assert_eq!(rt.get_timeout(&task, PATIENCE).unwrap(), 7);
    assert_eq!(rt.get(&large).unwrap().len(), 1 << 20);
}

/// Reads its object while it is decoded.
#[derive(Clone, Serialize)]
struct Eager {
    object: ObjectRef<Vec<u8>>,
    #[serde(skip)]
    len: usize,
}

impl<'de> Deserialize<'de> for Eager {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Lazy {
            object: ObjectRef<Vec<u8>>,
        }
        let Lazy { object } = Lazy::deserialize(deserializer)?;
        let len = object.get().map_err(de::Error::custom)?.len();
        Ok(Self { object, len })
    }
}

/// Makes a call when it is dropped in the process that has created it.
#[derive(Clone, Serialize, Deserialize)]
struct Parting {
    #[serde(skip)]
    meter: Option<MeterHandle>,
}

static LAST: AtomicI64 = AtomicI64::new(-1);

impl Drop for Parting {
    fn drop(&mut self) {
        if let Some(meter) = self.meter.take() {
            LAST.store(meter.total().get().map_or(-2, |len| len as i64), Ordering::Release);
        }
    }
}

#[remote]
struct Meter {
    len: usize,
}

#[remote]
impl Meter {
    fn new(eager: Eager) -> Self {
        Self { len: eager.len }
    }

    fn add(&mut self, eager: Eager) -> usize {
        self.len += eager.len;
        self.len
    }

    fn add_total(&mut self, total: Total) -> usize {
        self.len += usize::from(total);
        self.len
    }

    fn part(&self, _parting: Parting) -> usize {
        self.len
    }

    fn total(&self) -> usize {
        self.len
    }
}

#[remote]
fn measure(eager: Eager) -> usize {
    eager.len
}

#[test]
fn arguments_may_wait_for_objects_while_they_are_decoded() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    for len in [10, 1 << 20] {
        let eager = Eager { object: rt.put(vec![1_u8; len]).unwrap(), len: 0 };
        assert_eq!(rt.get_timeout(&measure.remote(eager.clone()), PATIENCE).unwrap(), len);
        let meter = Meter::remote(eager.clone());
        assert_eq!(rt.get_timeout(&meter.add(eager), PATIENCE).unwrap(), 2 * len);
    }
}

#[test]
fn an_argument_may_call_its_actor_while_it_is_dropped() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    let meter = Meter::remote(Eager { object: rt.put(vec![1_u8; 5]).unwrap(), len: 0 });
    let parting = Parting { meter: Some(meter.clone()) };
    assert_eq!(rt.get_timeout(&meter.part(parting), PATIENCE).unwrap(), 5);
    wait_until("the call in its destructor has returned", || LAST.load(Ordering::Acquire) == 5);
}

/// Replaces the reference by its value while it is encoded.
#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "i64", into = "i64")]
enum Late {
    Reference(ObjectRef<i64>),
    Value(i64),
}

impl From<i64> for Late {
    fn from(value: i64) -> Self {
        Self::Value(value)
    }
}

impl From<Late> for i64 {
    fn from(late: Late) -> Self {
        match late {
            Late::Reference(object) => object.get().unwrap(),
            Late::Value(value) => value,
        }
    }
}

#[remote]
fn successor(late: Late) -> i64 {
    i64::from(late) + 1
}

#[test]
fn an_argument_may_read_an_earlier_result_while_it_is_encoded() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    // Such tasks are sent one by one: each when the result of the one before arrives.
    let next = |late| successor.options().max_retries(0).remote(late);
    let last = (0..5).fold(next(Late::Value(0)), |before, _| next(Late::Reference(before)));
    assert_eq!(rt.get_timeout(&last, PATIENCE).unwrap(), 6);
}

/// Calls an actor while it is encoded.
#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "usize", into = "usize")]
enum Total {
    Of(MeterHandle),
    Known(usize),
}

impl From<usize> for Total {
    fn from(total: usize) -> Self {
        Self::Known(total)
    }
}

impl From<Total> for usize {
    fn from(total: Total) -> Self {
        match total {
            Total::Of(meter) => meter.total().get().unwrap(),
            Total::Known(total) => total,
        }
    }
}

// Guarantee on a cluster: Arguments may also call the actor that gets the argument, and wait for the result. A call that `Serialize`
// makes runs before the one that it encodes.
// Also tested by `an_argument_may_call_its_actor_while_it_is_dropped`.
#[test]
fn an_argument_may_call_its_actor_while_it_is_encoded() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(&cluster);
    let meter = Meter::remote(Eager { object: rt.put(vec![1_u8; 5]).unwrap(), len: 0 });
    // A worker thread encodes the first one, when the actor has started.
    for len in [10, 20, 40] {
        assert_eq!(rt.get_timeout(&meter.add_total(Total::Of(meter.clone())), PATIENCE).unwrap(), len);
    }
}

/// Waits in its `Drop` for a task that needs another worker.
#[derive(Clone, Serialize, Deserialize)]
struct Tidy;

impl Drop for Tidy {
    fn drop(&mut self) {
        #[remote(num_cpus = 0.5)]
        fn clean_up() {}

        let _ = clean_up.remote().get();
    }
}

// Guarantee on a cluster: The `Drop` of a result may wait for a task, whichever thread has the last reference.
#[test]
fn the_drop_of_a_result_in_a_worker_may_wait_for_a_task() {
    #[remote]
    fn make() -> Tidy {
        Tidy
    }

    #[remote]
    fn pass(value: Tidy) -> Tidy {
        value
    }

    #[remote]
    fn take(_value: Tidy) {}

    #[remote]
    fn chain() {
        take.remote(pass.remote(make.remote())).get().unwrap();
    }

    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(&cluster);
    for _ in 0..20 {
        rt.get_timeout(chain.remote(), PATIENCE).unwrap();
    }
}
