//! How the data of barriers and reductions moves. The ranks agree on a route in their first barrier or reduction.

use std::sync::Arc;

use actinic_actors::{
    core_worker::{
        neighbours::{Neighbours, RingListener},
        CoreWorker,
    },
    runtime::context,
};
use parking_lot::Mutex;

use super::{
    communicator::Outcome,
    member::Member,
    window::{self, Window},
    Algorithm,
};
use crate::{data::Tensor, error::TaskError, util::presence::Presence, Runtime};

pub(super) enum Route {
    Window(Window),
    Streams(Box<Neighbours>),
    /// Through the group's actor and the object stores, for ranks that cannot reach each other.
    Relayed(Algorithm),
}

impl Route {
    pub(super) fn choose(member: &mut Member, operation: &str) -> Outcome<Self> {
        let chosen = member.group.algorithm;
        let operation = match chosen {
            Some(chosen) => format!("{operation}, with the algorithm {chosen:?}"),
            None => operation.to_owned(),
        };
        if chosen != Some(Algorithm::Ring)
            && let Some(window) = map_window(member, &operation)?
        {
            return Ok(Self::Window(window));
        }
        if chosen != Some(Algorithm::Direct)
            && member.group.size > 1
            && let Some(neighbours) = connect(member, &operation)?
        {
            return Ok(Self::Streams(Box::new(neighbours)));
        }
        Ok(Self::Relayed(chosen.unwrap_or(Algorithm::Ring)))
    }
}

/// Returns this rank's `value` only if every rank has one. All ranks take a step for this.
fn keep_if_on_all_ranks<T>(member: &mut Member, operation: &str, value: Option<T>) -> Outcome<Option<T>> {
    let has_value = Tensor::from(vec![u8::from(value.is_some())]);
    let flags = member.gather(operation, &has_value)?;
    let is_on_all_ranks = flags.iter().all(|flag| flag.item() == Some(1));
    Ok(if is_on_all_ranks { value } else { None })
}

fn map_window(member: &mut Member, operation: &str) -> Outcome<Option<Window>> {
    let size = member.group.size;
    let created = if member.rank == 0 { window::create(size).ok() } else { None };
    let own_memory = shared_memory_id()?;
    let offer = match &created {
        Some((_, [process, descriptor, token])) => vec![own_memory, *process, *descriptor, *token],
        None => Vec::new(),
    };
    let offers = member.gather::<u64>(operation, &Tensor::from(offer))?;
    let window = match *offers[0].as_slice() {
        [memory, process, descriptor, token] if memory == own_memory => {
            Window::open([process, descriptor, token], member.rank, size).ok()
        }
        _ => None,
    };
    keep_if_on_all_ranks(member, operation, window)
}

fn connect(member: &mut Member, operation: &str) -> Outcome<Option<Neighbours>> {
    let core = context::with_thread(|thread| CoreWorker::of(thread.engine()))?;
    let listener = core.and_then(|core| RingListener::bind(&core.link, &core.peers));
    let own_address = match &listener {
        Some(listener) => listener.address.bytes().collect(),
        None => Vec::new(),
    };
    let addresses = member.gather::<u8>(operation, &Tensor::from(own_address))?;
    let Some(listener) = listener else { return Ok(None) };
    if addresses.iter().any(Tensor::is_empty) {
        return Ok(None);
    }
    let size = addresses.len();
    let previous_rank = (member.rank + size - 1) % size;
    let previous_address = String::from_utf8_lossy(addresses[previous_rank].as_slice()).into_owned();
    let signal = Presence::<()>::new();
    let ready = signal.object();
    let slot = Arc::new(Mutex::new(None));
    let slot_to_fill = slot.clone();
    listener.connect(
        previous_address,
        super::ring::ahead_bytes_max(size),
        Box::new(move |connected| {
            match connected {
                Ok(connected) => *slot_to_fill.lock() = Some(connected),
                Err(error) => {
                    tracing::warn!(%error, "cannot connect the ranks of a collective group; the nodes relay their data")
                }
            }
            drop(signal);
        }),
    );
    if let Some(ready) = ready {
        ready.get()?;
    }
    let neighbours = slot.lock().take();
    keep_if_on_all_ranks(member, operation, neighbours)
}

/// A number that is equal in processes that share the memory of their object stores.
fn shared_memory_id() -> Result<u64, TaskError> {
    let runtime = Runtime::current()?;
    let node = runtime.node_id();
    let nodes = runtime.ask(|| runtime.engine.gcs.nodes()).unwrap_or_default();
    let own_node = nodes.iter().find(|info| info.spec.id == node);
    let shared_memory = own_node.and_then(|info| info.spec.shared_memory);
    Ok(shared_memory.unwrap_or(node.0 as u64))
}
