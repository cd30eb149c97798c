//! A fixed layout for the most frequent messages on direct connections: tasks, calls and their results.
//!
//! With Serde, serialization takes a quarter of the time of an empty task. This layout covers messages with *plain* values, which
//! have no references and no buffers. All other messages are MessagePack. Numbers are little-endian.
//!
//! ```text
//! message   MARKER  RUN     lease  task                    lease    node (16)  number (8)
//!           MARKER  CALL    actor (16)  stamp (8)  task    values   count (4), then for each: length (4)  bytes
//!           MARKER  DONE    lease  task id (16)  ran_us (8)  values
//!           MARKER  ANSWER  actor (16)  task id (16)  values
//! task      id (16)  parent (16)  function (16)  attempt (4)  num_returns (4)  flags (1)  [caller (16)]  inputs  payload  values
//! payload   length (4)  bytes
//! ```

use std::num::NonZeroU64;

use actinic_gcs::{ActorId, FunctionId, NodeId, ObjectId, TaskId};
use bytes::Bytes;

use super::{LeaseId, Payload, RunTask, WireArg, WireOutcome, WireValue, WorkerToWorker};
use crate::net::frame::{self, FrameError};

/// No MessagePack value starts with this byte.
const MARKER: u8 = 0xc1;

const RUN: u8 = 0;
const CALL: u8 = 1;
const DONE: u8 = 2;
const ANSWER: u8 = 3;

const HAS_CPU: u8 = 1;
const IS_ADDITIONAL: u8 = 2;
const HAS_CALLER: u8 = 4;
/// The other bits of the flags are the number of inputs.
const INPUTS_SHIFT: u8 = 3;

/// Appends a message.
///
/// # Errors
/// If it cannot be encoded. A part of it may have been appended.
pub fn encode(message: &WorkerToWorker, out: &mut Vec<u8>) -> Result<(), rmp_serde::encode::Error> {
    let start = out.len();
    match put_message(message, out) {
        Some(()) => Ok(()),
        None => {
            out.truncate(start);
            actinic_gcs::msgpack::write(out, message)
        }
    }
}

/// Decodes a message in either form.
///
/// # Errors
/// If the bytes are not exactly one message.
pub fn decode(bytes: &[u8]) -> Result<WorkerToWorker, FrameError> {
    if let [MARKER, rest @ ..] = bytes {
        let mut input = Input { unread: rest };
        if let Some(message) = input.message()
            && input.unread.is_empty()
        {
            return Ok(message);
        }
    }
    // A damaged message in the fixed layout fails here, since `MARKER` is not valid MessagePack.
    frame::decode(bytes)
}

/// Returns `None` if the layout does not cover the message.
fn put_message(message: &WorkerToWorker, out: &mut Vec<u8>) -> Option<()> {
    match message {
        WorkerToWorker::Run(lease, run) => {
            put_lease_header(RUN, lease, out);
            put_task(run, out)
        }
        WorkerToWorker::Call(actor, run, sent_us) => {
            put_header(CALL, actor.0, out);
            out.extend_from_slice(&sent_us.map_or(0, NonZeroU64::get).to_le_bytes());
            put_task(run, out)
        }
        WorkerToWorker::Done { lease, task, ran_us, outcomes } => {
            put_lease_header(DONE, lease, out);
            out.extend_from_slice(&task.0.to_le_bytes());
            out.extend_from_slice(&ran_us.to_le_bytes());
            put_values(outcomes.iter().map(|outcome| outcome.as_ref().ok()), out)
        }
        WorkerToWorker::Answer { actor, task, outcomes } => {
            put_header(ANSWER, actor.0, out);
            out.extend_from_slice(&task.0.to_le_bytes());
            put_values(outcomes.iter().map(|outcome| outcome.as_ref().ok()), out)
        }
        _ => None,
    }
}

/// Appends the start of a message: the marker, the kind and the first id.
fn put_header(kind: u8, id: u128, out: &mut Vec<u8>) {
    out.extend_from_slice(&[MARKER, kind]);
    out.extend_from_slice(&id.to_le_bytes());
}

/// Appends the start of a message whose first field is a lease.
fn put_lease_header(kind: u8, lease: &LeaseId, out: &mut Vec<u8>) {
    put_header(kind, lease.node.0, out);
    out.extend_from_slice(&lease.number.to_le_bytes());
}

fn put_task(run: &RunTask, out: &mut Vec<u8>) -> Option<()> {
    let RunTask {
        id,
        parent,
        caller,
        attempt,
        function,
        num_returns,
        args,
        gpus,
        has_cpu,
        is_additional,
        name,
        inputs,
        trace,
        surroundings,
        payload,
    } = run;
    let is_plain = gpus.is_empty() && name.is_none() && trace.is_none() && surroundings.is_none();
    let fits_layout = is_plain && inputs.len() <= RunTask::INPUTS_MAX;
    if !fits_layout {
        return None;
    }
    for id in &[id.0, parent.0, function.0] {
        out.extend_from_slice(&id.to_le_bytes());
    }
    for number in &[attempt, num_returns] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    let mut flags = (inputs.len() as u8) << INPUTS_SHIFT;
    if *has_cpu {
        flags |= HAS_CPU;
    }
    if *is_additional {
        flags |= IS_ADDITIONAL;
    }
    if caller.is_some() {
        flags |= HAS_CALLER;
    }
    out.push(flags);
    if let Some(caller) = caller {
        out.extend_from_slice(&caller.0.to_le_bytes());
    }
    for input in inputs {
        out.extend_from_slice(&input.task.0.to_le_bytes());
        out.extend_from_slice(&input.index.to_le_bytes());
    }
    put_bytes(payload, out)?;
    let values = args.iter().map(|arg| match arg {
        WireArg::Value(value) => Some(value),
        _ => None,
    });
    put_values(values, out)
}

/// Returns `None` if one of the `values` is `None` or is not plain.
fn put_values<'a>(values: impl ExactSizeIterator<Item = Option<&'a WireValue>>, out: &mut Vec<u8>) -> Option<()> {
    let count = u32::try_from(values.len()).ok()?;
    out.extend_from_slice(&count.to_le_bytes());
    for value in values {
        let WireValue { meta, buffers, refs, actors, remote } = value?;
        let is_plain = buffers.is_empty() && refs.is_empty() && actors.is_empty() && remote.is_none();
        if !is_plain {
            return None;
        }
        put_bytes(meta, out)?;
    }
    Some(())
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let length = u32::try_from(bytes.len()).ok()?;
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(bytes);
    Some(())
}

/// Reads the fields of a message in order.
struct Input<'a> {
    unread: &'a [u8],
}

impl Input<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.unread.split_first_chunk()?;
        self.unread = rest;
        Some(*taken)
    }

    fn id(&mut self) -> Option<u128> {
        self.take().map(u128::from_le_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }

    fn bytes(&mut self) -> Option<&[u8]> {
        let length = self.u32()? as usize;
        let (bytes, rest) = self.unread.split_at_checked(length)?;
        self.unread = rest;
        Some(bytes)
    }

    fn lease(&mut self) -> Option<LeaseId> {
        let node = self.id().map(NodeId)?;
        let number = self.u64()?;
        Some(LeaseId { node, number })
    }

    fn message(&mut self) -> Option<WorkerToWorker> {
        let [kind] = self.take()?;
        match kind {
            RUN => {
                let lease = self.lease()?;
                let run = self.task()?;
                Some(WorkerToWorker::Run(lease, run))
            }
            CALL => {
                let actor = self.id().map(ActorId)?;
                let sent_us = NonZeroU64::new(self.u64()?);
                let run = self.task()?;
                Some(WorkerToWorker::Call(actor, run, sent_us))
            }
            DONE => {
                let lease = self.lease()?;
                let task = self.id().map(TaskId)?;
                let ran_us = self.u64()?;
                let outcomes = self.values(WireOutcome::Ok)?;
                Some(WorkerToWorker::Done { lease, task, ran_us, outcomes })
            }
            ANSWER => {
                let actor = self.id().map(ActorId)?;
                let task = self.id().map(TaskId)?;
                let outcomes = self.values(WireOutcome::Ok)?;
                Some(WorkerToWorker::Answer { actor, task, outcomes })
            }
            _ => None,
        }
    }

    fn task(&mut self) -> Option<Box<RunTask>> {
        let id = self.id().map(TaskId)?;
        let parent = self.id().map(TaskId)?;
        let function = self.id().map(FunctionId)?;
        let attempt = self.u32()?;
        let num_returns = self.u32()?;
        let [flags] = self.take()?;
        let has_caller = flags & HAS_CALLER != 0;
        let caller = if has_caller { Some(TaskId(self.id()?)) } else { None };
        let input_count = flags >> INPUTS_SHIFT;
        let mut inputs = Vec::new();
        for _ in 0..input_count {
            let task = self.id().map(TaskId)?;
            let index = self.u32()?;
            inputs.push(ObjectId { task, index });
        }
        let has_cpu = flags & HAS_CPU != 0;
        let is_additional = flags & IS_ADDITIONAL != 0;
        let payload = self.bytes().map(Payload::from)?;
        let args = self.values(WireArg::Value)?;
        let run = RunTask {
            id,
            parent,
            caller,
            attempt,
            function,
            num_returns,
            args,
            gpus: Vec::new(),
            has_cpu,
            is_additional,
            name: None,
            inputs,
            trace: None,
            surroundings: None,
            payload,
        };
        Some(Box::new(run))
    }

    fn values<T>(&mut self, wrap: impl Fn(WireValue) -> T) -> Option<Vec<T>> {
        let count = self.u32()? as usize;
        // Each value takes at least four bytes. This check keeps a false count from reserving much memory.
        if count > self.unread.len() / 4 {
            return None;
        }
        let mut values = Vec::with_capacity(count);
        for _ in 0..count {
            let meta = self.bytes().map(Bytes::copy_from_slice)?;
            values.push(wrap(WireValue { meta, ..WireValue::default() }));
        }
        Some(values)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_value() -> impl Strategy<Value = WireValue> {
        (any::<Vec<u8>>(), prop::bool::weighted(0.1)).prop_map(|(meta, has_buffer)| {
            let buffers = if has_buffer { vec![Bytes::new()] } else { Vec::new() };
            WireValue { meta: meta.into(), buffers, ..WireValue::default() }
        })
    }

    fn any_message() -> impl Strategy<Value = WorkerToWorker> {
        let fields = (0..4_u8, any::<[u128; 5]>(), any::<[u32; 3]>(), any::<[bool; 4]>());
        (fields, prop::collection::vec(any_value(), 0..3)).prop_map(|((kind, ids, numbers, flags), values)| {
            let [node_or_actor, task, parent, caller, function] = ids;
            let [lease_number, attempt, num_returns] = numbers;
            let [has_caller, has_gpu, has_cpu, is_additional] = flags;
            let lease = LeaseId { node: NodeId(node_or_actor), number: lease_number.into() };
            let actor = ActorId(node_or_actor);
            let task = TaskId(task);
            // Both sizes reuse the random numbers of other fields. The count can exceed `RunTask::INPUTS_MAX`.
            let input_count = lease_number as usize % 20;
            let payload_len = attempt as usize % 5;
            let run = Box::new(RunTask {
                inputs: vec![ObjectId::of_return(task, 1); input_count],
                trace: None,
                surroundings: None,
                payload: vec![7; payload_len].into(),
                id: task,
                parent: TaskId(parent),
                caller: has_caller.then_some(TaskId(caller)),
                attempt,
                function: FunctionId(function),
                num_returns,
                args: values.iter().cloned().map(WireArg::Value).collect(),
                gpus: if has_gpu { vec![0] } else { Vec::new() },
                has_cpu,
                is_additional,
                name: None,
            });
            let outcomes = values.into_iter().map(Ok).collect();
            match kind {
                RUN => WorkerToWorker::Run(lease, run),
                CALL => WorkerToWorker::Call(actor, run, NonZeroU64::new(attempt.into())),
                DONE => WorkerToWorker::Done { lease, task, ran_us: attempt.into(), outcomes },
                _ => WorkerToWorker::Answer { actor, task, outcomes },
            }
        })
    }

    proptest! {
        #[test]
        fn a_message_reads_back_and_damage_causes_no_panic(message in any_message(), at: usize, byte: u8) {
            let mut bytes = Vec::new();
            encode(&message, &mut bytes).unwrap();
            let as_serde = |message: &WorkerToWorker| rmp_serde::to_vec(message).unwrap();
            prop_assert_eq!(as_serde(&decode(&bytes).unwrap()), as_serde(&message));
            let at = at % bytes.len();
            prop_assert!(decode(&bytes[..at]).is_err());
            bytes[at] = byte;
            let _ = decode(&bytes);
        }
    }
}
