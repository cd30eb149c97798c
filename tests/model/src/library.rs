//! Functions that many programs use. The printer copies items of this file unchanged.

pub(crate) mod bursts;
pub(crate) mod handovers;
pub(crate) mod situations;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use actinic::{prelude::*, util::Queue};
use serde::{Deserialize, Serialize};

#[remote]
fn one() -> u64 {
    1
}

#[remote]
async fn one_later() -> u64 {
    tokio::task::yield_now().await;
    1
}

#[remote]
fn plus(a: u64, b: u64) -> u64 {
    a + b
}

#[remote]
fn slow(ms: u64) -> u64 {
    std::thread::sleep(Duration::from_millis(ms));
    0
}

#[remote]
fn nested(depth: u64) -> u64 {
    if depth == 0 {
        0
    } else {
        nested.remote(depth - 1).get().unwrap() + 1
    }
}

#[remote]
fn nested_by_wait(depth: u64) -> u64 {
    if depth == 0 {
        return 0;
    }
    let (ready, _) = actinic::wait(&[nested_by_wait.remote(depth - 1)], 1, None).unwrap();
    ready[0].get().unwrap() + 1
}

#[remote]
fn tree(size: u64) -> u64 {
    if size <= 1 {
        return size;
    }
    let half = (size - 1) / 2;
    let first = tree.remote(half);
    let second = tree.options().memory(1 << 20).remote(size - 1 - half);
    first.get().unwrap() + second.get().unwrap() + 1
}

#[remote]
fn one_in_a_thread(by_wait: bool) -> u64 {
    let get = move || {
        let object = one.remote();
        if by_wait {
            let _ = actinic::wait(std::slice::from_ref(&object), 1, None).unwrap();
        }
        object.get().unwrap()
    };
    std::thread::spawn(get).join().unwrap()
}

#[remote]
fn sum_of_threads(count: u64) -> u64 {
    let all: Vec<_> = (0..count).map(|number| one_in_a_thread.remote(number % 2 == 0)).collect();
    let (ready, _) = actinic::wait(&all, all.len(), None).unwrap();
    actinic::get(&ready).unwrap().iter().sum()
}

#[remote]
async fn async_tree(size: u64) -> u64 {
    if size <= 1 {
        return size;
    }
    let half = (size - 1) / 2;
    let first = async_tree.remote(half);
    let second = async_tree.remote(size - 1 - half);
    first.await.unwrap() + second.await.unwrap() + 1
}

#[remote]
struct Hopper;

#[remote]
impl Hopper {
    fn new() -> Self {
        Self
    }

    async fn hop(&self, to: HopperHandle, back: HopperHandle, left: u64) -> u64 {
        match left {
            0 => 0,
            _ => to.hop(back, to.clone(), left - 1).await.unwrap() + 1,
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Link {
    before: Option<ObjectRef<Link>>,
}

#[remote]
struct Counter {
    state: u64,
}

#[remote]
impl Counter {
    fn new() -> Self {
        Self { state: 0 }
    }

    fn add(&mut self) -> u64 {
        self.state += 1;
        1
    }

    fn add_from(&mut self, by: u64) -> u64 {
        self.state += by;
        by
    }
}

#[remote]
struct Meeting {
    barrier: tokio::sync::Barrier,
}

#[remote]
impl Meeting {
    fn new(count: u64) -> Self {
        Self { barrier: tokio::sync::Barrier::new(count as usize) }
    }

    /// Returns when all calls have begun.
    async fn meet(&self) -> u64 {
        self.barrier.wait().await;
        1
    }
}

pub(crate) fn tasks(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|_| one.remote()).collect()
}

pub(crate) fn async_tasks(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|_| one_later.remote()).collect()
}

pub(crate) fn mixed_tasks(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|n| one.options().num_cpus([1.0, 0.5, 0.25][n as usize % 3]).remote()).collect()
}

pub(crate) fn tasks_with_own_memory(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|n| one.options().memory((400 << 20) + n * 4096).remote()).collect()
}

pub(crate) fn puts(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|_| actinic::put(1).unwrap()).collect()
}

pub(crate) fn chain(count: u64) -> Vec<ObjectRef<u64>> {
    vec![(0..count).fold(one.remote(), |last, _| plus.remote(&last, 1))]
}

pub(crate) fn chain_behind_running_task(count: u64) -> Vec<ObjectRef<u64>> {
    let head = slow.remote(100);
    let _ = head.get_timeout(Duration::from_millis(20));
    vec![(0..count).fold(head, |last, _| plus.remote(&last, 1))]
}

pub(crate) fn history(count: u64) -> Vec<ObjectRef<u64>> {
    let mut last = actinic::put(Link { before: None }).unwrap();
    for _ in 0..count {
        last = actinic::put(Link { before: Some(last) }).unwrap();
    }
    Vec::new()
}

pub(crate) fn calls(count: u64) -> Vec<ObjectRef<u64>> {
    let counter = Counter::remote();
    (0..count).map(|_| counter.add()).collect()
}

pub(crate) fn calls_that_wait_for_arguments(count: u64) -> Vec<ObjectRef<u64>> {
    let arguments: Vec<_> = (0..count).map(|_| one_later.remote()).collect();
    let counter = Counter::options().max_pending_calls(1 << 20).remote();
    arguments.iter().rev().map(|argument| counter.add_from(argument)).collect()
}

pub(crate) fn calls_that_wait(count: u64) -> Vec<ObjectRef<u64>> {
    let meeting = Meeting::options().max_pending_calls(1 << 20).max_concurrency(1 << 20).remote(count);
    (0..count).map(|_| meeting.meet()).collect()
}

pub(crate) fn actors(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|_| Counter::remote().add()).collect()
}

pub(crate) fn actors_with_timers(count: u64) -> Vec<ObjectRef<u64>> {
    let with_timer = |_| {
        let counter = Counter::remote();
        counter.every(Duration::from_millis(10), |_| {});
        counter.add()
    };
    (0..count).map(with_timer).collect()
}

pub(crate) fn nested_tasks(count: u64) -> Vec<ObjectRef<u64>> {
    vec![nested.remote(count)]
}

pub(crate) fn nested_tasks_by_wait(count: u64) -> Vec<ObjectRef<u64>> {
    vec![nested_by_wait.remote(count)]
}

pub(crate) fn tree_of_tasks(count: u64) -> Vec<ObjectRef<u64>> {
    vec![tree.remote(count)]
}

pub(crate) fn tasks_with_threads(count: u64) -> Vec<ObjectRef<u64>> {
    vec![sum_of_threads.remote(count)]
}

pub(crate) fn async_tree_of_tasks(count: u64) -> Vec<ObjectRef<u64>> {
    vec![async_tree.remote(count)]
}

pub(crate) fn hops(count: u64) -> Vec<ObjectRef<u64>> {
    let first = Hopper::remote();
    let second = Hopper::remote();
    vec![first.hop(second.clone(), first.clone(), count)]
}

pub(crate) fn calls_to_full_mailbox(count: u64) -> Vec<ObjectRef<u64>> {
    let options =
        Counter::options().max_pending_calls(4).overflow(actinic::options::OverflowPolicy::Block(Duration::MAX));
    let counter = options.remote();
    (0..count).map(|_| counter.add()).collect()
}

pub(crate) fn get(all: &[ObjectRef<u64>]) -> u64 {
    actinic::get(all).unwrap().iter().sum()
}

pub(crate) fn await_each(all: &[ObjectRef<u64>]) -> u64 {
    all.iter().map(|object| block_on(std::future::IntoFuture::into_future(object)).unwrap()).sum()
}

pub(crate) fn wait_one_by_one(all: &[ObjectRef<u64>]) -> u64 {
    let mut pending = all.to_vec();
    let mut sum = 0;
    while !pending.is_empty() {
        let (ready, others) = actinic::wait(&pending, 1, None).unwrap();
        sum += ready[0].get().unwrap();
        pending = others;
    }
    sum
}

pub(crate) fn cancel_each(all: &[ObjectRef<u64>]) -> u64 {
    let rt = Runtime::current().unwrap();
    for object in all {
        rt.cancel(object);
    }
    0
}

pub(crate) fn glance_at_last(all: &[ObjectRef<u64>]) -> u64 {
    let Some(last) = all.last() else { return 0 };
    for _ in all {
        let mut future = std::pin::pin!(std::future::IntoFuture::into_future(last));
        let _ =
            std::future::Future::poll(future.as_mut(), &mut std::task::Context::from_waker(std::task::Waker::noop()));
    }
    0
}

/// Awaits a future outside of the runtime.
pub(crate) fn block_on<T>(future: impl std::future::Future<Output = T>) -> T {
    struct Unpark(std::thread::Thread);
    impl std::task::Wake for Unpark {
        fn wake(self: std::sync::Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = std::task::Waker::from(std::sync::Arc::new(Unpark(std::thread::current())));
    let mut future = std::pin::pin!(future);
    loop {
        match std::future::Future::poll(future.as_mut(), &mut std::task::Context::from_waker(&waker)) {
            std::task::Poll::Ready(value) => return value,
            std::task::Poll::Pending => std::thread::park(),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) enum Tagged {
    Joined { ip: IpAddr, at: SocketAddr, node: actinic::NodeId },
    Left { after: Duration, why: Option<String> },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Untagged {
    Address { ip: IpAddr },
    Number(i64),
    Text(String),
    Object(ObjectRef<u64>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Flat {
    name: String,
    // Before the map, which takes all fields that are left.
    #[serde(flatten)]
    ip: Addressed,
    #[serde(flatten)]
    more: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Addressed {
    ip: IpAddr,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Payload {
    Tagged(Tagged),
    Untagged(Untagged),
    Flat(Flat),
    Wide(u128, i128, char),
    Keys(BTreeMap<(u32, bool), Vec<Option<u8>>>),
    Float(f64, f32),
    Unit,
}

#[remote]
fn echo(payload: Vec<Payload>) -> Vec<Payload> {
    payload
}

pub(crate) fn payload(shape: u32, number: u64) -> Payload {
    let ip: IpAddr = [10, 0, 0, number as u8].into();
    match shape % 11 {
        0 => Payload::Tagged(Tagged::Joined { ip, at: (ip, 80).into(), node: actinic::NodeId(!u128::from(number)) }),
        1 => Payload::Tagged(Tagged::Left { after: Duration::from_millis(number), why: None }),
        2 => Payload::Untagged(Untagged::Address { ip }),
        3 => Payload::Untagged(Untagged::Number(-(number as i64))),
        4 => Payload::Untagged(Untagged::Text(number.to_string())),
        5 => {
            let more = BTreeMap::from([(number.to_string(), number)]);
            Payload::Flat(Flat { name: "flat".to_owned(), more, ip: Addressed { ip } })
        }
        6 => Payload::Wide(u128::MAX - u128::from(number), i128::MIN, 'ß'),
        7 => Payload::Keys(BTreeMap::from([((number as u32, true), vec![None, Some(1)])])),
        8 => Payload::Float(f64::NEG_INFINITY, 0.1),
        9 if number < 100 => Payload::Untagged(Untagged::Object(actinic::put(number).unwrap())),
        _ => Payload::Unit,
    }
}

/// Whether values are unchanged after they pass through a task.
pub(crate) fn echoes(shape: u32, count: u64) -> Result<bool, TaskError> {
    let values: Vec<_> = (0..count).map(|number| payload(shape, number)).collect();
    let found = echo.remote(values.clone()).get()?;
    Ok(format!("{found:?}") == format!("{values:?}"))
}

/// Puts numbers into a queue, and takes them out.
pub(crate) fn queue(items: u64) -> Result<Vec<u64>, String> {
    let queue = Queue::<u64>::new(items as usize + 1);
    for item in 0..items {
        queue.put(item).map_err(|error| error.to_string())?;
    }
    (0..items).map(|_| queue.get().map_err(|error| error.to_string())).collect()
}

#[remote]
fn pair() -> (u64, u64) {
    (0, 1)
}

#[remote]
fn list(count: u64) -> Vec<u64> {
    (0..count).collect()
}

pub(crate) fn split(count: usize, by_tuple: bool) -> Vec<ObjectRef<u64>> {
    if by_tuple {
        let (first, second) = pair.remote();
        vec![first, second]
    } else {
        list.options().num_returns(count).remote(count as u64)
    }
}
