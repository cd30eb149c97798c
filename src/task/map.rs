//! `f.map(inputs)`: calls of one function, in chunks of a few milliseconds.
//!
//! Invariant: each input that was read is in one place: returned by a chunk, in a running one, or among the results.

pub(crate) mod chunk;
mod core;

use std::{
    collections::{BTreeMap, VecDeque},
    iter::Fuse,
    sync::Arc,
    time::{Duration, Instant},
    vec,
};

use actinic_actors::{
    error::{TaskError, TaskErrorKind},
    options::{RunSettings, TaskOptions},
};
use actinic_gcs::{resources::CPU, FunctionId};
use rustix::time::{clock_gettime, ClockId};

use self::chunk::{ChunkResult, Errors, Packed};
use super::{
    arg::Arg,
    function::{submit, RegisteredFunction},
};
use crate::{
    data::Data,
    object_ref::{as_completed::Completions, ObjectRef},
    runtime::{Cancel, Runtime},
};

/// The submitted chunks for each one that can run.
const CHUNKS_PER_SLOT: usize = 4;
/// The ended chunks that can wait for an earlier one, for each that can run.
const ENDED_PER_SLOT: usize = 32;
/// Tasks without a demand for CPUs count as having this one.
const CPUS_MIN: f64 = 1.0 / 64.0;
/// A cluster can grow, so its CPUs are counted again after this time.
const SLOTS_AGE_MAX: Duration = Duration::from_secs(1);

/// Exact to a few milliseconds, and cheap enough to read after each input.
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
    /// On a cluster, the inputs are kept in case of a crash.
    encoded: Option<Packed>,
}

/// The chunks that have not ended. Dropping it cancels them.
struct Running {
    function: FunctionId,
    shared: Option<Result<Packed, TaskError>>,
    options: Arc<TaskOptions>,
    chunks: Completions<ChunkResult, Span>,
    /// The number of chunks that can run at once, and when that was found.
    slots: Option<(usize, Instant)>,
}

impl Running {
    fn slots(&mut self) -> usize {
        self.slots.take_if(|(_, found)| found.elapsed() > SLOTS_AGE_MAX);
        let count = || {
            let cpus = Runtime::current().map_or(1.0, |runtime| runtime.cluster_resources().of(CPU).units().max(1.0));
            ((cpus / self.options.resources().of(CPU).units().max(CPUS_MIN)).ceil() as usize, Instant::now())
        };
        self.slots.get_or_insert_with(count).0
    }

    fn submit(&mut self, start: usize, len: usize, inputs: Result<Packed, TaskError>) {
        let encoded = inputs.as_ref().ok().filter(|inputs| inputs.encoded_bytes() > 0).cloned();
        let args = inputs.and_then(|inputs| {
            Ok((Arg::Value(self.function), Arg::Value(self.shared.clone().transpose()?), Arg::Value(inputs)))
        });
        let task = args.map_or_else(ObjectRef::failed, |args| submit::<chunk::chunk>(args, Some(self.options.clone())));
        self.chunks.push(task, Span { start, len, encoded });
    }

    /// Whether an option counts or limits single calls.
    fn needs_single_inputs(&self) -> bool {
        let settings = RunSettings::of(&self.options.labels);
        self.options.retry_exceptions.is_some()
            || self.options.max_retries == Some(0)
            || settings.time_limit.is_some()
            || settings.max_calls.is_some()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.chunks.refs().for_each(|running| _ = running.cancel());
    }
}

/// The results of `f.map(inputs)` or `f.map_unordered(inputs)`: one for each input. A function with several parameters takes tuples.
/// `f.map_with(&object, inputs)` and `f.map_unordered_with` pass a clone of one object as the first argument of each call.
///
/// One task handles as many inputs as take about 5 ms. The iterator reads inputs and starts tasks only within `next`, and only a few
/// tasks for each CPU ahead, so the inputs can be endless. Dropping it cancels the rest.
///
/// An `Err`, a panic or a crash is the result of its own input.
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
#[must_use = "nothing is called before the results are read"]
pub struct Map<I: Iterator, O> {
    inputs: Fuse<I>,
    read: usize,
    /// Inputs that chunks have not begun, by the position of the first.
    returned: BTreeMap<usize, VecDeque<I::Item>>,
    running: Running,
    chunk_len: usize,
    ended: BTreeMap<usize, Vec<Result<O, TaskError>>>,
    /// The position of the next chunk to hand out. `None` for any order.
    due: Option<usize>,
    current: vec::IntoIter<Result<O, TaskError>>,
}

impl<I: Iterator, O> Map<I, O> {
    /// For generated code only.
    #[doc(hidden)]
    pub fn new(function: &RegisteredFunction, mut options: TaskOptions, inputs: I, is_ordered: bool) -> Self {
        options.name.get_or_insert_with(|| function.name.into());
        Self {
            inputs: inputs.fuse(),
            read: 0,
            returned: BTreeMap::new(),
            running: Running {
                function: (function.id)(),
                shared: None,
                options: options.into(),
                chunks: Completions::new(),
                slots: None,
            },
            chunk_len: 1,
            ended: BTreeMap::new(),
            due: is_ordered.then_some(0),
            current: Vec::new().into_iter(),
        }
    }

    /// For generated code only.
    #[doc(hidden)]
    pub fn sharing<S: Data>(mut self, shared: &ObjectRef<S>) -> Self {
        self.running.shared = Some(Packed::of(shared.clone()));
        self
    }
}

impl<I: Iterator<Item: Data>, O: Data> Map<I, O> {
    fn take_returned(&mut self) -> Option<(usize, Vec<I::Item>)> {
        let (start, mut rest) = self.returned.pop_first()?;
        let inputs: Vec<_> = rest.drain(..self.chunk_len.min(rest.len())).collect();
        if !rest.is_empty() {
            self.returned.insert(start + inputs.len(), rest);
        }
        Some((start, inputs))
    }

    /// Inputs that are slow to read are large, or come from far away. So a chunk also ends after a time.
    fn read_inputs(&mut self) -> Option<(usize, Vec<I::Item>)> {
        let deadline = coarse_time() + core::DURATION;
        let mut inputs = Vec::with_capacity(self.chunk_len);
        for input in self.inputs.by_ref().take(self.chunk_len) {
            inputs.push(input);
            if coarse_time() > deadline {
                break;
            }
        }
        self.read += inputs.len();
        (!inputs.is_empty()).then(|| (self.read - inputs.len(), inputs))
    }

    fn submit_chunks(&mut self) {
        let slots = self.running.slots();
        let began = Instant::now();
        // Before the first result, further chunks would have a single input.
        let chunks_max = if self.read == 0 { slots } else { CHUNKS_PER_SLOT * slots };
        while self.running.chunks.len() < chunks_max {
            let has_room = self.ended.len() < ENDED_PER_SLOT * slots;
            let Some((start, inputs)) = self.take_returned().or_else(|| has_room.then(|| self.read_inputs())?) else {
                return;
            };
            self.running.submit(start, inputs.len(), Packed::of(inputs));
            if self.running.chunks.has_next() && began.elapsed() > core::DURATION {
                return;
            }
        }
    }

    fn results_of(
        &mut self,
        ended: ObjectRef<ChunkResult>,
        span: &Span,
    ) -> Result<Vec<Result<O, TaskError>>, TaskError> {
        let ChunkResult { values, errors, rest, setup, took } = ended.get()?;
        // Otherwise the values would be cloned.
        drop(ended);
        let bytes = (span.encoded.as_ref().map_or(0, Packed::encoded_bytes) + values.encoded_bytes())
            .saturating_sub(rest.encoded_bytes());
        let mut values = values.unpack::<Vec<O>>()?.into_iter().map(Ok);
        let mut results = Vec::with_capacity(values.len());
        for (at, error) in errors.unpack::<Errors>()? {
            results.extend(values.by_ref().take(at - results.len()));
            results.push(Err(error));
        }
        results.extend(values);
        if results.len() < span.len {
            self.returned.insert(span.start + results.len(), rest.unpack::<Vec<I::Item>>()?.into());
        }
        if !self.running.needs_single_inputs() {
            self.chunk_len = core::next_len(results.len(), setup, took, bytes);
        }
        Ok(results)
    }

    fn on_failed(&mut self, span: Span, error: TaskError) {
        let is_divided = span.len > 1 && matches!(error.kind(), TaskErrorKind::WorkerLost { .. });
        let Some(Ok(inputs)) = span.encoded.filter(|_| is_divided).map(Packed::unpack::<Vec<I::Item>>) else {
            self.ended.insert(span.start, vec![Err(error); span.len]);
            return;
        };
        let part_len = span.len.div_ceil(core::PARTS_AFTER_CRASH);
        for (number, part) in inputs.chunks(part_len).enumerate() {
            self.running.submit(span.start + number * part_len, part.len(), Packed::of(part.to_vec()));
        }
    }

    fn next_chunk(&mut self) -> Option<Vec<Result<O, TaskError>>> {
        loop {
            if let Some(first) = self.ended.first_entry().filter(|first| self.due.is_none_or(|due| due == *first.key()))
            {
                self.due = self.due.map(|due| due + first.get().len());
                return Some(first.remove());
            }
            self.submit_chunks();
            let (ended, span) = self.running.chunks.next()?;
            match self.results_of(ended, &span) {
                Ok(results) => drop(self.ended.insert(span.start, results)),
                Err(error) => self.on_failed(span, error),
            }
        }
    }
}

impl<I: Iterator<Item: Data>, O: Data> Iterator for Map<I, O> {
    type Item = Result<O, TaskError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.current.len() == 0 {
            self.current = self.next_chunk()?.into_iter();
        }
        self.current.next()
    }
}
