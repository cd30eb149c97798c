//! Tests of streaming tasks.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use actinic::{prelude::*, TaskErrorKind};
use futures::{executor::block_on, stream, Stream};
use serde::{Deserialize, Serialize, Serializer};

use super::{
    add,
    kit::{eventually, failure, test, wait_for_start, Gate, PATIENCE},
    numbers, pass, runtime,
};

#[remote]
fn numbers_async(n: u64, gate: Gate) -> impl Stream<Item = u64> {
    stream::unfold(0, move |at| async move {
        tokio::task::yield_now().await;
        gate.arrive();
        (at < n).then_some((at, at + 1))
    })
}

#[remote]
fn broken_numbers(n: u64) -> impl Iterator<Item = u64> {
    (0..=n).inspect(move |at| assert!(*at < n, "no more than {n}"))
}

// Guarantee: Items arrive in the order in which they were yielded, from iterators and from async streams.
// Also tested by `an_async_stream_streams_in_order_to_async_and_blocking_consumers`.
#[test]
fn a_synchronous_iterator_streams_in_order() {
    test(|| {
        let rt = runtime(2);
        let all: Vec<u64> = numbers.remote(1_000, Gate::new()).map(|item| rt.get(&item).unwrap()).collect();
        assert_eq!(all, (0..1_000).collect::<Vec<u64>>());
    });
}

#[test]
fn an_async_stream_streams_in_order_to_async_and_blocking_consumers() {
    test(|| {
        let rt = runtime(2);
        let blocking: Vec<u64> = numbers_async.remote(500, Gate::new()).map(|item| rt.get(&item).unwrap()).collect();
        assert_eq!(blocking, (0..500).collect::<Vec<u64>>());
        let mut items = numbers_async.remote(500, Gate::new());
        let awaited = block_on(async {
            let mut all = Vec::new();
            while let Some(item) = futures::StreamExt::next(&mut items).await {
                all.push(item.await.unwrap());
            }
            all
        });
        assert_eq!(awaited, (0..500).collect::<Vec<u64>>());
    });
}

// Guarantee: The task runs ahead of its consumer by no more items than `backpressure` allows, and one more that waits for room.
#[test]
fn a_stream_is_never_further_ahead_than_its_back_pressure_allows() {
    test(|| {
        let rt = runtime(2);
        for with_async in [false, true] {
            let made = Gate::new();
            let mut items = if with_async {
                numbers_async.options().backpressure(4).remote(100, made)
            } else {
                numbers.options().backpressure(4).remote(100, made)
            };
            // Four items are in the queue, and a fifth one is complete and waits for space.
            made.wait_for(5);
            for taken in 1..=100_usize {
                let item = items.next().unwrap();
                assert_eq!(rt.get(&item).unwrap(), taken as u64 - 1);
                assert!(made.arrived() <= taken + 5, "{} made, {taken} taken", made.arrived());
            }
            assert!(items.next().is_none());
        }
    });
}

// Guarantee: An error is the last item.
// Also tested by `an_item_that_cannot_be_encoded_is_the_last_one`.
#[test]
fn the_error_of_a_stream_is_its_last_item() {
    test(|| {
        let rt = runtime(2);
        let all: Vec<_> = broken_numbers.remote(3).map(|item| rt.get(&item)).collect();
        assert_eq!(all.len(), 4);
        assert_eq!(all[..3].iter().map(|item| *item.as_ref().unwrap()).collect::<Vec<_>>(), [0, 1, 2]);
        let error = failure(all[3].clone());
        assert!(
            matches!(error.kind(), TaskErrorKind::Panicked { message, .. } if message == "no more than 3"),
            "{error}"
        );
    });
}

// Guarantee: When the consumer drops the stream, the task ends: before its next value, or at once if it waits at an `await`. It is not
// retried.
// Also tested by `a_dropped_consumer_ends_a_task_that_waits_for_its_next_value`,
// `a_dropped_consumer_ends_a_task_that_waits_before_its_stream`, `a_failing_stream_is_not_retried_without_a_consumer`.
#[test]
fn a_dropped_consumer_ends_the_stream_s_task() {
    test(|| {
        let rt = runtime(2);
        let made = Gate::new();
        for with_async in [false, true] {
            let mut items = if with_async {
                numbers_async.options().backpressure(2).remote(u64::MAX, made)
            } else {
                numbers.options().backpressure(2).remote(u64::MAX, made)
            };
            assert!(items.next().is_some());
            drop(items);
        }
        eventually("both tasks are gone", || rt.graph().tasks.is_empty());
    });
}

#[remote]
fn one_number(gate: Gate) -> impl Stream<Item = u64> {
    let waits = stream::poll_fn(move |_| {
        gate.arrive();
        Poll::Pending
    });
    futures::StreamExt::chain(stream::iter([1]), waits)
}

#[test]
fn a_dropped_consumer_ends_a_task_that_waits_for_its_next_value() {
    test(|| {
        let rt = runtime(1);
        let waits = Gate::new();
        let mut items = one_number.remote(waits);
        assert_eq!(rt.get(&items.next().unwrap()).unwrap(), 1);
        waits.wait_for(1);
        drop(items);
        eventually("the task is gone", || rt.graph().tasks.is_empty());
    });
}

#[remote]
async fn numbers_of_connection(gate: Gate) -> impl Stream<Item = u64> {
    gate.arrive();
    std::future::pending::<()>().await;
    stream::iter([1])
}

#[test]
fn a_dropped_consumer_ends_a_task_that_waits_before_its_stream() {
    test(|| {
        let rt = runtime(1);
        let waits = Gate::new();
        let items = numbers_of_connection.remote(waits);
        waits.wait_for(1);
        drop(items);
        eventually("the task is gone", || rt.graph().tasks.is_empty());
        assert_eq!(rt.stats().tasks_failed, 0);
    });
}

#[remote]
fn fails_before_its_first_value(tries: Gate) -> Result<impl Iterator<Item = u64>, String> {
    tries.arrive();
    Err::<std::ops::Range<u64>, _>("no connection".to_owned())
}

#[test]
fn a_failing_stream_is_not_retried_without_a_consumer() {
    test(|| {
        let rt = runtime(1);
        let tries = Gate::new();
        let items = fails_before_its_first_value.options().retry_exceptions(|_| true).max_retries(-1).remote(tries);
        tries.wait_for(3);
        drop(items);
        eventually("the task is gone", || rt.graph().tasks.is_empty());
    });
}

/// An item that notes its drop.
#[derive(Clone, Serialize, Deserialize)]
struct Noted(Gate);

impl Drop for Noted {
    fn drop(&mut self) {
        self.0.note("dropped");
    }
}

#[remote]
fn two_and_a_late_one(gate: Gate) -> impl Iterator<Item = Noted> {
    (0..3).map(move |at| {
        if at == 2 {
            gate.pass();
        }
        Noted(gate)
    })
}

// Guarantee: A dropped stream frees its queued items at once.
#[test]
fn a_dropped_consumer_frees_the_queued_items_at_once() {
    test(|| {
        let _rt = runtime(1);
        let gate = Gate::new();
        let items = two_and_a_late_one.remote(gate);
        gate.wait_for(1);
        drop(items);
        assert_eq!(gate.log().len(), 2);
        gate.open();
    });
}

// Guarantee: A task that waits for its consumer holds neither a CPU nor a thread.
#[test]
fn paused_streams_hold_no_worker_thread() {
    test(|| {
        let rt = Runtime::builder().num_cpus(2).worker_threads_max(2).init().unwrap();
        let mut all: Vec<_> = (0..5).map(|_| numbers.options().backpressure(1).remote(10, Gate::new())).collect();
        for expected in 0..10 {
            for items in &mut all {
                assert_eq!(rt.get(&items.next().unwrap()).unwrap(), expected);
            }
        }
    });
}

#[remote]
async fn numbers_of_page(n: u64, gate: Gate) -> impl Iterator<Item = u64> {
    tokio::task::yield_now().await;
    numbers.call(n, gate)
}

// Guarantee: When the consumer takes an item, an iterator that waited for it continues, even if no CPU is free.
#[test]
fn a_paused_iterator_continues_without_a_free_cpu() {
    test(|| {
        let rt = runtime(1);
        for with_async in [false, true] {
            let made = Gate::new();
            let busy = Gate::new();
            let mut items = if with_async {
                numbers_of_page.options().backpressure(1).remote(10, made)
            } else {
                numbers.options().backpressure(1).remote(10, made)
            };
            assert!(items.next().is_some());
            made.wait_for(3);
            let occupies = pass.remote(busy);
            wait_for_start(&rt, &occupies, busy, 1);
            assert_eq!(items.count(), 9);
            busy.open();
            assert_eq!(rt.get_timeout(&occupies, PATIENCE).unwrap(), 1);
        }
    });
}

/// Some numbers. The drop waits until the gate is open, as if it wrote the last data.
struct Buffered {
    left: u64,
    gate: Gate,
}

impl Iterator for Buffered {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        self.left = self.left.checked_sub(1)?;
        Some(self.left)
    }
}

impl Drop for Buffered {
    fn drop(&mut self) {
        self.gate.pass();
    }
}

#[remote]
fn buffered(left: u64, gate: Gate) -> impl Iterator<Item = u64> {
    Buffered { left, gate }
}

#[test]
fn a_gpu_is_free_after_the_drop_of_the_stream_s_iterator() {
    test(|| {
        let rt = Runtime::builder().num_cpus(1).num_gpus(1).init().unwrap();
        let free = || rt.available_resources().of("GPU").units();
        let gate = Gate::new();
        let mut items = buffered.options().num_gpus(1).backpressure(1).remote(u64::MAX, gate);
        assert!(items.next().is_some());
        drop(items);
        gate.wait_for(1);
        assert_eq!(free(), 0.0);
        gate.open();
        eventually("the GPU is free", || free() == 1.0);
    });
}

// Guarantee: The iterator is dropped before its stream ends and before its task returns its resources.
// Also tested by `a_gpu_is_free_after_the_drop_of_the_stream_s_iterator`.
#[test]
fn a_stream_ends_after_the_drop_of_its_iterator() {
    test(|| {
        let _rt = runtime(1);
        let gate = Gate::new();
        let mut items = buffered.remote(1, gate);
        assert!(items.next().is_some());
        gate.wait_for(1);
        assert!(futures::FutureExt::now_or_never(futures::StreamExt::next(&mut items)).is_none());
        gate.open();
        assert!(items.next().is_none());
    });
}

#[remote]
fn sums_by_an_executor_of_its_own(n: i64) -> impl Iterator<Item = i64> {
    (0..n).map(|at| block_on(async { add.remote(at, 1).await.unwrap() }))
}

// Guarantee: An iterator can block, like any other synchronous task.
#[test]
fn an_iterator_with_its_own_executor_lends_the_only_cpu() {
    test(|| {
        let rt = runtime(1);
        let sums = sums_by_an_executor_of_its_own.remote(5).map(|item| rt.get(&item).unwrap());
        assert_eq!(sums.collect::<Vec<_>>(), [1, 2, 3, 4, 5]);
        let gets = sums_of_gets.remote(5).map(|item| rt.get(&item).unwrap());
        assert_eq!(gets.collect::<Vec<_>>(), [1, 2, 3, 4, 5]);
    });
}

#[remote]
fn sums_of_gets(n: i64) -> impl Iterator<Item = i64> {
    (0..n).map(|at| actinic::get(&add.remote(at, 1)).unwrap())
}

#[remote]
struct Total;

#[remote]
impl Total {
    fn new() -> Self {
        Self
    }

    fn one(&mut self) -> i64 {
        1
    }

    fn sum(&mut self, me: TotalHandle) -> Result<i64, TaskError> {
        ones_of.remote(me).map(|item| actinic::get(&item)).sum()
    }
}

#[remote]
fn ones_of(total: TotalHandle) -> impl Iterator<Item = i64> {
    (0..3).map(move |_| actinic::get(&total.one()).unwrap())
}

#[test]
fn a_cycle_through_a_stream_is_a_deadlock_error() {
    test(|| {
        let rt = runtime(2);
        let total = Total::remote();
        let error = failure(rt.get_timeout(&total.sum(&total), PATIENCE)).to_string();
        assert!(error.contains("a cycle of blocking gets") && error.contains("ones_of"), "{error}");
    });
}

#[remote]
fn sum_of_stream(n: u64) -> u64 {
    numbers.remote(n, Gate::new()).map(|item| actinic::get(&item).unwrap()).sum()
}

#[test]
fn a_task_consumes_another_s_stream_on_one_cpu() {
    test(|| {
        let rt = runtime(1);
        assert_eq!(rt.get(&sum_of_stream.remote(1_000)).unwrap(), 499_500);
    });
}

#[remote]
fn last_of_endless(gate: Gate) -> String {
    let mut items = numbers.options().backpressure(1).remote(u64::MAX, gate);
    loop {
        match items.next().map(|item| actinic::get(&item)) {
            Some(Ok(_)) if actinic::is_cancelled() => gate.wait_for(1),
            Some(Ok(_)) => {}
            Some(Err(error)) => return error.to_string(),
            None => return "it ended like a complete stream".to_owned(),
        }
    }
}

#[remote]
fn leave_endless(gate: Gate) -> usize {
    let items = numbers.options().backpressure(1).remote(u64::MAX, gate);
    gate.hold();
    items.count()
}

// Guarantee: The task of a stream can be cancelled between any two values.
// Also tested by `a_stream_that_is_always_ready_can_be_cancelled`.
#[test]
fn a_cancelled_stream_ends_with_an_error_even_while_blocked() {
    test(|| {
        let rt = runtime(2);
        let gate = Gate::new();
        let parent = last_of_endless.remote(gate);
        wait_for_start(&rt, &parent, gate, 10);
        assert!(rt.interrupt(&parent));
        let last = rt.get_timeout(&parent, PATIENCE).unwrap();
        assert!(last.contains("was cancelled"), "{last}");

        let gate = Gate::new();
        let parent = leave_endless.remote(gate);
        wait_for_start(&rt, &parent, gate, 2);
        assert!(rt.interrupt(&parent));
        eventually("its task has ended", || {
            rt.graph().tasks.iter().all(|task| !task.name.ends_with("numbers") || task.state == "Done")
        });
        gate.open();
        assert_eq!(rt.get_timeout(&parent, PATIENCE).unwrap(), 2, "the items before the error, and the error");
    });
}

#[remote]
fn always_ready(gate: Gate) -> impl Stream<Item = u64> {
    futures::StreamExt::map(stream::iter(0..), move |at| {
        gate.arrive();
        at
    })
}

#[remote]
fn read_always_ready(gate: Gate) -> Option<TaskError> {
    always_ready.remote(gate).find_map(|item| actinic::get(&item).err())
}

#[remote]
fn ends_at_its_cancel(gate: Gate) -> impl Iterator<Item = u64> {
    std::iter::from_fn(move || {
        gate.arrive();
        eventually("it is cancelled", actinic::is_cancelled);
        None
    })
}

#[remote]
fn read_until_cancel(gate: Gate) -> Option<TaskError> {
    ends_at_its_cancel.remote(gate).find_map(|item| actinic::get(&item).err())
}

#[test]
fn a_stream_that_ends_at_its_cancel_is_not_complete() {
    test(|| {
        let rt = runtime(2);
        let gate = Gate::new();
        let parent = read_until_cancel.remote(gate);
        wait_for_start(&rt, &parent, gate, 1);
        assert!(rt.interrupt(&parent));
        assert!(rt.get_timeout(&parent, PATIENCE).unwrap().unwrap().is_cancelled());
    });
}

#[test]
fn a_stream_that_is_always_ready_can_be_cancelled() {
    test(|| {
        let rt = runtime(2);
        let gate = Gate::new();
        let parent = read_always_ready.remote(gate);
        wait_for_start(&rt, &parent, gate, 1_000);
        assert!(rt.interrupt(&parent));
        let last = rt.get_timeout(&parent, PATIENCE).unwrap().unwrap();
        assert!(last.is_cancelled(), "{last}");
    });
}

/// Cannot be encoded if it is odd.
#[derive(Clone, Deserialize)]
struct Even(Vec<u64>);

impl Serialize for Even {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0[0] % 2 {
            0 => self.0.serialize(serializer),
            _ => Err(serde::ser::Error::custom("odd")),
        }
    }
}

#[remote]
fn large_numbers() -> impl Iterator<Item = Even> {
    (0..4).map(|at| Even(vec![at; 100_000]))
}

#[test]
fn an_item_that_cannot_be_encoded_is_the_last_one() {
    test(|| {
        let rt = runtime(1);
        let all: Vec<_> = large_numbers.remote().map(|item| rt.get(&item)).collect();
        assert_eq!(all.len(), 2);
        assert!(matches!(all[1].as_ref().err().unwrap().kind(), TaskErrorKind::Codec { .. }));
    });
}

#[remote]
fn interrupted(tries: Gate, shorter: bool) -> impl Iterator<Item = u64> {
    tries.arrive();
    let first = tries.arrived() == 1;
    let end = if shorter && !first { 1 } else { 4 };
    (0..end).inspect(move |at| assert!(!(first && *at == 2), "the connection was reset"))
}

#[remote]
fn interrupted_async(tries: Gate, shorter: bool) -> impl Stream<Item = u64> {
    futures::StreamExt::then(stream::iter(interrupted.call(tries, shorter)), |at| async move {
        tokio::task::yield_now().await;
        at
    })
}

// Guarantee: If the task is retried, the stream still delivers each item once. The new attempt starts at the first item, and the stream
// skips the items that it has delivered. If the new attempt yields fewer items than that, the stream fails.
// Also tested by `a_retried_stream_that_is_shorter_fails`.
#[test]
fn a_retried_stream_gives_each_item_once() {
    test(|| {
        let rt = runtime(2);
        let items = interrupted.options().retry_exceptions(|_| true).remote(Gate::new(), false);
        assert_eq!(items.map(|item| rt.get(&item).unwrap()).collect::<Vec<_>>(), [0, 1, 2, 3]);
        let items = interrupted_async.options().retry_exceptions(|_| true).remote(Gate::new(), false);
        assert_eq!(items.map(|item| rt.get(&item).unwrap()).collect::<Vec<_>>(), [0, 1, 2, 3]);
    });
}

#[test]
fn a_retried_stream_that_is_shorter_fails() {
    test(|| {
        let rt = runtime(2);
        let items = interrupted.options().retry_exceptions(|_| true).remote(Gate::new(), true);
        let mut items: Vec<_> = items.map(|item| rt.get(&item)).collect();
        let error = failure(items.pop().unwrap()).to_string();
        assert!(error.contains("yielded 1 items, after 2 in an earlier attempt"), "{error}");
        assert_eq!(items.into_iter().map(Result::unwrap).collect::<Vec<_>>(), [0, 1]);
    });
}

/// An executor that polls in `wake` itself.
struct Eager {
    stream: parking_lot::Mutex<Option<ObjectRefStream<u64>>>,
    taken: Gate,
}

impl std::task::Wake for Eager {
    fn wake(self: Arc<Self>) {
        let stream = self.stream.lock().take();
        if let Some(mut stream) = stream {
            let polled = Pin::new(&mut stream).poll_next(&mut Context::from_waker(std::task::Waker::noop()));
            assert!(matches!(polled, Poll::Ready(Some(_))));
            self.taken.arrive();
        }
    }
}

#[test]
fn a_waker_may_poll_its_stream_at_once() {
    test(|| {
        let _rt = runtime(1);
        let gate = Gate::new();
        let taken = Gate::new();
        let mut stream = numbers_after.remote(gate);
        let eager = Arc::new(Eager { stream: parking_lot::Mutex::new(None), taken });
        let waker = std::task::Waker::from(eager.clone());
        assert!(Pin::new(&mut stream).poll_next(&mut Context::from_waker(&waker)).is_pending());
        *eager.stream.lock() = Some(stream);
        gate.open();
        taken.wait_for(1);
    });
}

#[remote]
fn numbers_after(gate: Gate) -> impl Iterator<Item = u64> {
    (0..3).inspect(move |_| gate.hold())
}

/// Reads a stream after the future of its first item was dropped.
#[remote]
fn reads_after_a_dropped_future(first: Gate, computes: Gate) -> usize {
    let mut items = numbers_after.remote(first);
    assert!(futures::FutureExt::now_or_never(futures::StreamExt::next(&mut items)).is_none());
    first.open();
    let count = Iterator::by_ref(&mut items).count();
    computes.pass();
    count
}

#[test]
fn a_task_that_has_read_a_stream_holds_its_cpu_again() {
    test(|| {
        let rt = runtime(1);
        let first = Gate::new();
        let computes = Gate::new();
        let count = reads_after_a_dropped_future.remote(first, computes);
        wait_for_start(&rt, &count, computes, 1);
        let next = add.remote(1, 1);
        let why = rt.explain(&next);
        assert!(why.contains("0 of 1 are free"), "{why}");
        computes.open();
        assert_eq!(rt.get_timeout(&count, PATIENCE).unwrap(), 3);
    });
}

#[remote]
fn numbers_after_arrival(gate: Gate) -> impl Iterator<Item = u64> {
    gate.arrive();
    0..10
}

// Guarantee: If the stream of a function is dropped before the task has started, the task is cancelled.
#[test]
fn a_stream_that_is_dropped_early_never_starts() {
    test(|| {
        let rt = runtime(1);
        let first = Gate::new();
        let second = Gate::new();
        let _running = pass.remote(first);
        first.wait_for(1);
        drop(numbers_after_arrival.remote(second));
        first.open();
        assert_eq!(rt.get_timeout(&add.remote(1, 1), PATIENCE).unwrap(), 2);
        assert_eq!(second.arrived(), 0);
    });
}

#[remote]
fn runs_until_cancelled(gate: Gate) {
    gate.arrive();
    eventually("the task is cancelled", actinic::is_cancelled);
    gate.arrive();
}

#[remote]
fn results_of_children(gate: Gate) -> impl Stream<Item = bool> {
    stream::once(async move { runs_until_cancelled.remote(gate).await.is_ok() })
}

// Guarantee: `ObjectRefStream::cancel` cancels the task and its children. A drop leaves the children running.
#[test]
fn a_cancelled_stream_ends_its_children() {
    test(|| {
        let _rt = runtime(2);
        let gate = Gate::new();
        let items = results_of_children.remote(gate);
        gate.wait_for(1);
        assert!(items.cancel());
        gate.wait_for(2);
        assert!(failure(items.last().unwrap().get()).is_cancelled());
    });
}
