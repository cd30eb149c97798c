//! `f.map(inputs)`: calls of one function, in chunks of a few milliseconds.
//!
//! Invariant: each input that was read is in exactly one place: in `returned`, in a running chunk, or among the results.

pub(crate) mod chunk;
mod shared;
mod stream;

use std::{
    collections::{BTreeMap, VecDeque},
    iter::Fuse,
    sync::Arc,
    time::{Duration, Instant},
    vec,
};

use actinic_actors::{
    error::{TaskError, TaskErrorKind},
    options::{RunSettings, TaskOptions, MAX_RETRIES_DEFAULT},
};
use actinic_gcs::{resources::CPU, FunctionId};
use rustix::time::{clock_gettime, ClockId};

use actinic_actors::runtime::{
    chunking::{self, Ahead},
    feed::{self, Feed},
};

use self::chunk::{ChunkResult, Errors, Packed};
use super::{
    arg::Arg,
    function::{submit, RegisteredFunction},
};
use crate::{
    data::Data,
    object_ref::{as_completed::Completions, ObjectRef},
    runtime::{simulator::simulator, Cancel, Runtime},
};

/// The CPU demand that is assumed for a task that demands less, or no CPU at all.
const CPUS_MIN: f64 = 1.0 / 64.0;
/// A cluster can grow, so its CPUs are counted again after this time. If no chunk has ended meanwhile, the map has stalled.
const SLOTS_AGE_MAX: Duration = Duration::from_secs(1);

/// A clock that is accurate to a few milliseconds, and cheap enough to read after each input.
#[inline]
fn coarse_time() -> Duration {
    #[cfg(target_os = "linux")]
    let now = clock_gettime(ClockId::MonotonicCoarse);
    #[cfg(not(target_os = "linux"))]
    let now = clock_gettime(ClockId::Monotonic);
    now.try_into().unwrap_or_default()
}

/// The position of a chunk among the inputs.
struct Span {
    start: usize,
    len: usize,
    /// The size of the chunk's inputs, or 0 if it is not known.
    bytes: usize,
    /// On a cluster, a chunk with several inputs keeps them here, in case it fails.
    kept: Option<Packed>,
}

/// The inputs of a chunk that is about to be submitted.
struct NextChunk<T> {
    /// The position of the first input among all inputs of the map.
    start: usize,
    inputs: Vec<T>,
    is_retry: bool,
}

/// Consecutive inputs that must be submitted again.
struct Returned<T> {
    inputs: VecDeque<T>,
    /// Whether the chunk of these inputs has failed. Each input then runs in a chunk of its own.
    is_retry: bool,
}

/// The results of a chunk that has ended, and their size.
struct Ended<O> {
    results: Vec<Result<O, TaskError>>,
    bytes: usize,
}

/// The chunks that have not ended. Dropping this value cancels them.
struct Running {
    function: FunctionId,
    shared: Option<Result<Packed, TaskError>>,
    options: Arc<TaskOptions>,
    /// On a cluster: the options of a chunk with several inputs.
    options_of_several: Arc<TaskOptions>,
    /// On a cluster: the options for the retry of a single input, after its chunk has failed.
    options_of_retry: Arc<TaskOptions>,
    chunks: Completions<ChunkResult, Span>,
    /// The number of chunks that can run at once, and when that number was computed.
    slots: Option<(usize, Instant)>,
    /// The size of the known inputs of the running chunks, and of the results that wait for an earlier chunk.
    bytes: usize,
    /// The size of the results of the latest chunk for which that size is known.
    result_bytes: usize,
    /// See [`Ahead::stalled`].
    stalled: usize,
    /// Set once the map is read as a stream.
    polled: Option<stream::Polled>,
}

impl Running {
    fn new(function: &RegisteredFunction, mut options: TaskOptions) -> Self {
        options.name.get_or_insert_with(|| function.name.into());
        let (of_several, of_retry) = chunking::retries(options.max_retries.unwrap_or(MAX_RETRIES_DEFAULT));
        let with_retries = |retries| Arc::new(TaskOptions { max_retries: Some(retries), ..options.clone() });
        let options_of_several = with_retries(of_several);
        let options_of_retry = with_retries(of_retry);
        Self {
            function: (function.id)(),
            shared: None,
            options_of_several,
            options_of_retry,
            options: options.into(),
            chunks: Completions::new(),
            slots: None,
            bytes: 0,
            result_bytes: 0,
            stalled: 0,
            polled: None,
        }
    }

    fn count_slots(&mut self) {
        let is_fresh = self.slots.is_some_and(|(_, counted_at)| counted_at.elapsed() <= SLOTS_AGE_MAX);
        if is_fresh {
            return;
        }
        let cpus = match Runtime::current() {
            Ok(runtime) => runtime.cluster_resources().of(CPU).units().max(1.0),
            Err(_) => 1.0,
        };
        let cpus_per_task = self.options.resources().of(CPU).units().max(CPUS_MIN);
        let slots = (cpus / cpus_per_task).ceil() as usize;
        self.slots = Some((slots, Instant::now()));
    }

    fn ahead(&self, ended: usize) -> Ahead {
        let running = self.chunks.len();
        let slots = self.slots.map_or(1, |(slots, _)| slots);
        let bytes = self.bytes + running * self.result_bytes;
        Ahead { slots, running, ended, bytes, stalled: self.stalled }
    }

    fn start_chunk(&self, inputs: Packed, options: &Arc<TaskOptions>) -> ObjectRef<ChunkResult> {
        let shared = match self.shared.clone().transpose() {
            Ok(shared) => shared,
            Err(error) => return ObjectRef::failed(error),
        };
        let args = (Arg::Value(self.function), Arg::Value(shared), Arg::Value(inputs));
        submit::<chunk::chunk>(args, Some(options.clone()))
    }

    fn submit(&mut self, span: Span, inputs: Result<Packed, TaskError>, is_retry: bool) {
        let options = if is_retry {
            &self.options_of_retry
        } else if span.kept.is_some() {
            &self.options_of_several
        } else {
            &self.options
        };
        let task = match inputs {
            Ok(inputs) => self.start_chunk(inputs, options),
            Err(error) => ObjectRef::failed(error),
        };
        self.bytes += span.bytes;
        self.chunks.push(task, span);
    }

    /// Waits for the end of a chunk. Returns `None` if the wait ends early, since the map may be able to submit more chunks.
    fn wait(&mut self) -> Option<(ObjectRef<ChunkResult>, Span)> {
        let deadline = Instant::now() + SLOTS_AGE_MAX;
        let has_ended = self.chunks.wait(Some(deadline));
        if !has_ended {
            if Instant::now() >= deadline {
                self.stalled = self.chunks.len();
            }
            return None;
        }
        self.stalled = 0;
        let (ended, span) = self.chunks.next()?;
        self.bytes -= span.bytes;
        Some((ended, span))
    }

    /// Whether an option counts or limits single calls. In a simulation, the chunks must not depend on the machine's clock.
    fn needs_single_inputs(&self) -> bool {
        let settings = RunSettings::of(&self.options.labels);
        self.options.retry_exceptions.is_some()
            || self.options.max_retries == Some(0)
            || settings.time_limit.is_some()
            || settings.max_calls.is_some()
            || simulator().is_some()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        for running in self.chunks.refs() {
            let _ = running.cancel();
        }
    }
}

/// Calls a remote function for many inputs in parallel, and yields one result for each input.
///
/// `f.map(inputs)` yields the results in the order of the inputs, and `f.map_unordered(inputs)` as they are ready.
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote]
/// fn square(n: u64) -> u64 { n * n }
///
/// let _rt = Runtime::init()?;
/// assert_eq!(square.map(1..=1_000).sum::<Result<u64, _>>()?, 333_833_500);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// In `async` code, read it as a `Stream`, since the iterator blocks. If both traits are in scope, name one:
///
/// ```
/// use actinic::prelude::*;
/// use futures::StreamExt;
///
/// #[remote]
/// fn square(n: u64) -> u64 { n * n }
///
/// #[actix_web::main]
/// async fn main() -> actinic::Result<()> {
///     let _rt = Runtime::init()?;
///     let mut squares = square.map(2..4);
///     assert_eq!(StreamExt::next(&mut squares).await, Some(Ok(4)));
///     Ok(())
/// }
/// ```
///
/// A function with several parameters takes tuples.
/// `f.map_with(&object, inputs)` and `f.map_unordered_with` pass a clone of one object as the first argument of each call.
///
/// One task handles about 5 ms worth of inputs. The iterator reads inputs and starts tasks only within `next`. As long as tasks keep
/// ending, it stays only a few tasks per CPU ahead, so the inputs can be endless. Dropping the iterator cancels the remaining tasks.
///
/// An `Err`, a panic, a crash, or a value that cannot be encoded affects only the result of the input that has caused it.
///
/// Options come first: `f.options().num_gpus(1).map(..)`. Each call clones the shared object, so put a large one into an `Arc` or a
/// `Tensor`.
///
/// # Chunks
///
/// A *chunk* is one task with up to 65,536 inputs: about 5 ms of work, and on a cluster at most about 1 MiB of inputs and results. A chunk
/// that runs four times as long as planned returns the inputs that it has not begun. A shared object that is slow to read makes chunks
/// longer.
///
/// For each CPU, four chunks are submitted, and 32 finished chunks can wait for an earlier chunk. Beyond two chunks for each CPU, the map
/// stops reading at 128 MiB of inputs and results. Each second in which no chunk ends doubles the number of submitted chunks, up to 1,024,
/// so that long calls count as demand. A dropped map discards the inputs of its submitted chunks.
///
/// If a chunk has crashed its worker, each of its inputs runs again in a task of its own. The attempts of the chunk count for
/// `max_retries`. Each input has its own task if the function is `async`, or has `max_retries(0)`, `retry_exceptions`, `time_limit` or
/// `max_calls`.
#[must_use = "nothing is called before the results are read"]
pub struct Map<I: Iterator, O> {
    inputs: Fuse<I>,
    /// The number of inputs that have been read.
    read: usize,
    /// Whether the inputs are a [`Feed`].
    is_fed: bool,
    /// Inputs that a chunk has not begun or whose chunk has failed, by the position of the first input.
    returned: BTreeMap<usize, Returned<I::Item>>,
    running: Running,
    chunk_len: usize,
    /// The results that have not been handed out, by the position of their chunk.
    ended: BTreeMap<usize, Ended<O>>,
    /// The position of the next chunk to hand out. `None` for any order.
    due: Option<usize>,
    current: vec::IntoIter<Result<O, TaskError>>,
}

impl<I: Iterator, O> Map<I, O> {
    /// For generated code only.
    #[doc(hidden)]
    pub fn new(function: &RegisteredFunction, options: TaskOptions, inputs: I, is_ordered: bool) -> Self {
        Self {
            inputs: inputs.fuse(),
            read: 0,
            is_fed: false,
            returned: BTreeMap::new(),
            running: Running::new(function, options),
            chunk_len: 1,
            ended: BTreeMap::new(),
            due: if is_ordered { Some(0) } else { None },
            current: Vec::new().into_iter(),
        }
    }

    /// For generated code only.
    #[doc(hidden)]
    pub fn sharing<S: Data>(mut self, shared: &ObjectRef<S>) -> Self {
        self.running.shared = Some(Packed::of(shared.clone()));
        self
    }

    /// Reads the inputs on a thread of their own. Use it for inputs that block, such as a channel: the map then returns its results
    /// while it waits for the next input. A panic of the input iterator is resumed in `next`.
    ///
    /// # Panics
    /// If the system cannot start a thread.
    pub fn read_in_thread(self) -> Map<impl Iterator<Item = I::Item>, O>
    where
        I: Iterator<Item: Send> + Send + 'static,
    {
        let Self { inputs, read, returned, running, chunk_len, ended, due, current, .. } = self;
        let inputs = Feed::start(inputs, running.chunks.bell()).fuse();
        Map { inputs, read, is_fed: true, returned, running, chunk_len, ended, due, current }
    }
}

/// The size that `values` would have if encoded, for an embedded runtime, which does not encode them. `None` unless the map is far ahead.
fn measure_bytes<T: Data>(values: &T, ahead: Ahead) -> Option<usize> {
    if !ahead.is_far() {
        return None;
    }
    Some(Packed::encoded(values).map_or(0, |encoded| encoded.encoded_bytes()))
}

impl<I: Iterator<Item: Data>, O: Data> Map<I, O> {
    fn ahead(&self) -> Ahead {
        self.running.ahead(self.ended.len())
    }

    fn take_returned(&mut self) -> Option<NextChunk<I::Item>> {
        let (start, Returned { inputs: mut rest, is_retry }) = self.returned.pop_first()?;
        let len = if is_retry { 1 } else { self.chunk_len.min(rest.len()) };
        let inputs: Vec<_> = rest.drain(..len).collect();
        if !rest.is_empty() {
            self.returned.insert(start + inputs.len(), Returned { inputs: rest, is_retry });
        }
        Some(NextChunk { start, inputs, is_retry })
    }

    /// Reads the inputs of one chunk. Reading also stops after a time, since inputs that are slow to read are large or come from far away.
    fn read_inputs(&mut self) -> Option<NextChunk<I::Item>> {
        let deadline = coarse_time() + chunking::DURATION;
        let mut inputs = Vec::with_capacity(self.chunk_len);
        while inputs.len() < self.chunk_len {
            let has_work = !inputs.is_empty() || self.running.chunks.len() > 0;
            if self.is_fed && (has_work || self.running.polled.is_some()) && feed::is_empty(self.inputs.size_hint()) {
                break;
            }
            let Some(input) = self.inputs.next() else { break };
            inputs.push(input);
            if coarse_time() > deadline {
                break;
            }
        }
        if inputs.is_empty() {
            return None;
        }
        let start = self.read;
        self.read += inputs.len();
        Some(NextChunk { start, inputs, is_retry: false })
    }

    fn submit(&mut self, start: usize, mut inputs: Vec<I::Item>, is_retry: bool) {
        let len = inputs.len();
        let (bytes, packed, kept) = match Packed::on_cluster(&inputs) {
            Ok(Some(encoded)) => {
                let kept = if len > 1 { Some(Packed::live(inputs)) } else { None };
                (encoded.encoded_bytes(), Ok(encoded), kept)
            }
            Ok(None) => {
                let bytes = measure_bytes(&inputs, self.ahead()).unwrap_or(0);
                (bytes, Ok(Packed::live(inputs)), None)
            }
            // Splitting the chunk in halves isolates the inputs that cannot be encoded.
            Err(_) if len > 1 => {
                let later = inputs.split_off(len / 2);
                self.submit(start, inputs, is_retry);
                self.submit(start + len / 2, later, is_retry);
                return;
            }
            Err(error) => (0, Err(error), None),
        };
        self.running.submit(Span { start, len, bytes, kept }, packed, is_retry);
    }

    fn submit_chunks(&mut self) {
        self.running.count_slots();
        let began = Instant::now();
        while self.ahead().may_submit() {
            let mut next = self.take_returned();
            if next.is_none() && self.ahead().may_read() {
                next = self.read_inputs();
            }
            let Some(NextChunk { start, inputs, is_retry }) = next else { return };
            self.submit(start, inputs, is_retry);
            if self.running.chunks.has_next() && began.elapsed() > chunking::DURATION && simulator().is_none() {
                return;
            }
        }
    }

    /// Unpacks the results of a chunk. Also puts the inputs that it has not begun into `returned`, and adapts the length of later chunks.
    fn unpack_chunk(&mut self, result: ChunkResult, span: &Span) -> Result<Ended<O>, TaskError> {
        let ChunkResult { values, errors, rest, setup, took } = result;
        let sent_bytes = values.encoded_bytes();
        let values = values.unpack::<Vec<O>>()?;
        let errors = errors.unpack::<Errors>()?;
        let mut transferred_bytes = 0;
        if sent_bytes > 0 {
            self.running.result_bytes = sent_bytes;
            transferred_bytes = (span.bytes + sent_bytes).saturating_sub(rest.encoded_bytes());
        } else if let Some(measured_bytes) = measure_bytes(&values, self.ahead()) {
            self.running.result_bytes = measured_bytes;
        }
        let mut values = values.into_iter().map(Ok);
        let mut results = Vec::with_capacity(values.len());
        for (at, error) in errors {
            let values_before_error = at - results.len();
            results.extend(values.by_ref().take(values_before_error));
            results.push(Err(error));
        }
        results.extend(values);
        if results.len() < span.len {
            let unbegun = rest.unpack::<Vec<I::Item>>()?;
            self.returned.insert(span.start + results.len(), Returned { inputs: unbegun.into(), is_retry: false });
        }
        if !self.running.needs_single_inputs() {
            self.chunk_len = chunking::next_len(results.len(), setup, took, transferred_bytes);
        }
        Ok(Ended { results, bytes: self.running.result_bytes })
    }

    /// Any input of a chunk may have caused its failure, so each runs again alone.
    fn on_failed(&mut self, span: Span, error: TaskError) {
        let is_final = error.is_cancelled() || matches!(error.kind(), TaskErrorKind::NoRuntime { .. });
        if let Some(kept) = span.kept
            && !is_final
            && let Ok(inputs) = kept.unpack::<Vec<I::Item>>()
        {
            self.returned.insert(span.start, Returned { inputs: inputs.into(), is_retry: true });
        } else {
            self.ended.insert(span.start, Ended { results: vec![Err(error); span.len], bytes: 0 });
        }
    }

    /// `task` is dropped first. Otherwise `unpack` would have to clone the values.
    fn on_ended(&mut self, task: ObjectRef<ChunkResult>, span: Span, result: Result<ChunkResult, TaskError>) {
        drop(task);
        match result.and_then(|result| self.unpack_chunk(result, &span)) {
            Ok(ended) => {
                self.running.bytes += ended.bytes;
                self.ended.insert(span.start, ended);
            }
            Err(error) => self.on_failed(span, error),
        }
    }

    /// The results of the next chunk, if it has ended.
    fn take_due(&mut self) -> Option<Vec<Result<O, TaskError>>> {
        let first = self.ended.first_entry().filter(|first| self.due.is_none_or(|due| due == *first.key()))?;
        let Ended { results, bytes } = first.remove();
        self.due = self.due.map(|due| due + results.len());
        self.running.bytes -= bytes;
        Some(results)
    }

    fn next_chunk(&mut self) -> Option<Vec<Result<O, TaskError>>> {
        loop {
            if let Some(results) = self.take_due() {
                return Some(results);
            }
            let fetched = self.running.polled.take().and_then(stream::Polled::into_fetched);
            self.submit_chunks();
            if self.running.chunks.len() == 0 && fetched.is_none() {
                return None;
            }
            let Some((task, span)) = fetched.or_else(|| self.running.wait()) else { continue };
            let result = task.get();
            self.on_ended(task, span, result);
        }
    }
}

impl<I: Iterator<Item: Data>, O: Data> Iterator for Map<I, O> {
    type Item = Result<O, TaskError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.current.len() == 0 {
            // Each chunk has at least one result, so the `next` below finds one.
            self.current = self.next_chunk()?.into_iter();
        }
        self.current.next()
    }
}
