//! How a value becomes an object, and how it is read again. Only a value in memory needs its type; the other forms share non-generic code.

use std::{convert::Infallible, sync::Arc, time::Instant};

use actinic_actors::{
    core_worker::CoreWorker,
    data::codec::{self, CodecError, Encodable, Encoded, Measured, Parts},
    error::{sentence, TaskError, TaskErrorKind},
    panics,
    runtime::{
        backlog::{self, Charge, Consumer, Placed},
        context,
        counters::Count,
        engine::Engine,
        slot::{Outcome, ResultSlot, Stored},
        RemoteObject, WireForm,
    },
    store::StoredObject,
    type_names::type_name,
};
use actinic_gcs::ObjectId;

use super::{unique_task_id, ObjectCell, ObjectRef};
use crate::data::Data;

/// An outcome other than a value in memory.
enum Untyped<'a> {
    InStore(&'a Arc<StoredObject>),
    Encoded(&'a Parts),
    Remote(&'a Arc<RemoteObject>),
    Error(&'a TaskError),
}

/// `Ok` with the value if it is in memory, and `Err` with any other outcome.
#[inline]
fn live_or_untyped<T>(outcome: &Outcome<T>) -> Result<&T, Untyped<'_>> {
    match outcome {
        Ok(Stored::Live(value)) => Ok(value),
        Ok(Stored::InStore(object)) => Err(Untyped::InStore(object)),
        Ok(Stored::Encoded(parts)) => Err(Untyped::Encoded(parts)),
        Ok(Stored::Remote(remote)) => Err(Untyped::Remote(remote)),
        Err(error) => Err(Untyped::Error(error)),
    }
}

fn store_error(message: impl Into<String>) -> TaskError {
    TaskErrorKind::ObjectStore { message: message.into() }.into()
}

impl Untyped<'_> {
    /// The encoded value. An object on another node is first fetched to this node.
    fn parts(self, deadline: Option<Instant>) -> Result<Parts, TaskError> {
        match self {
            Self::InStore(object) => object.parts().map_err(|error| store_error(sentence(&error))),
            Self::Encoded(parts) => Ok(parts.clone()),
            Self::Remote(remote) => match context::with_thread(|thread| remote.parts(thread.engine(), deadline)) {
                Ok(parts) => parts,
                Err(_) => Err(store_error(
                    "the value was in the memory of the cluster, and the runtime was shut down; read it before that",
                )),
            },
            Self::Error(error) => Err(error.read()),
        }
    }

    fn wire_form(self) -> Result<WireForm, TaskError> {
        match self {
            Self::Remote(remote) => Ok(WireForm::Remote(remote.clone())),
            here => here.parts(None).map(WireForm::Inline),
        }
    }
}

/// Reads a value: a clone if the value is in memory, or a view if it is in the store.
pub(super) fn read<T: Data>(outcome: &Outcome<T>, deadline: Option<Instant>) -> Result<T, TaskError> {
    match live_or_untyped(outcome) {
        Ok(value) => Ok(value.clone()),
        Err(Untyped::Encoded(parts)) => decode(parts),
        Err(other) => {
            let parts = other.parts(deadline)?;
            decode(&parts)
        }
    }
}

pub(crate) fn decode<T: Data>(parts: &Parts) -> Result<T, TaskError> {
    codec::decode(parts).map_err(|error| codec_error::<T>(&error))
}

pub(crate) fn encode(value: &dyn Encodable) -> Result<Parts, TaskError> {
    let encoded = codec::encode(value).map_err(|error| TaskErrorKind::codec(value.name_of_type(), sentence(&error)))?;
    Ok(encoded.into())
}

pub(crate) fn codec_error<T>(error: &CodecError) -> TaskError {
    TaskErrorKind::codec(type_name::<T>(), sentence(error))
}

/// The wire form of the value in `slot`. `None` if the slot is empty.
pub(crate) fn encoded<T: Data>(slot: &ResultSlot<T>) -> Option<Result<WireForm, TaskError>> {
    /// Encodes a value that another process has requested. If its `Serialize` panics, the panic becomes the error in the answer.
    fn guarded(value: &dyn Encodable) -> Result<WireForm, TaskError> {
        panics::catch(|| encode(value).map(WireForm::Inline))
            .unwrap_or_else(|panic| Err(TaskErrorKind::codec(value.name_of_type(), panic.message)))
    }
    let outcome = slot.outcome()?;
    match live_or_untyped(outcome) {
        Ok(value) => Some(guarded(value)),
        Err(other) => Some(other.wire_form()),
    }
}

/// The locator of the value in `slot`, if the value is large and in the memory of some node.
pub(crate) fn remote<T>(slot: &ResultSlot<T>) -> Option<Arc<RemoteObject>> {
    let Some(Ok(Stored::Remote(remote))) = slot.outcome() else { return None };
    Some(remote.clone())
}

/// The encoded value in `slot`. The value must be on this machine.
pub(crate) fn parts_here(slot: &ResultSlot<()>) -> Result<Parts, TaskError> {
    if let Some(outcome) = slot.outcome()
        && let Err(untyped) = live_or_untyped(outcome)
        && !matches!(untyped, Untyped::Remote(_))
    {
        return untyped.parts(None);
    }
    Err(store_error("its bytes were requested, but are not on this machine"))
}

fn count_object(size_bytes: usize) {
    // The error is ignored, since a task that has run keeps its result even if the runtime has ended.
    let _ = context::with_thread(|thread| {
        thread.counters.add(Count::Objects, 1);
        thread.counters.add(Count::ObjectBytes, size_bytes as u64);
    });
}

/// Whether the size of the type shows that its values stay out of the store.
#[inline]
fn is_small<T>(engine: &Engine) -> bool {
    !std::mem::needs_drop::<T>() && size_of::<T>() <= engine.config.inline_bytes_max
}

/// Gives the type `T` to the outcome of a large value. `Infallible` rules out a value in memory, so no other case is left.
fn typed<T>(large: Outcome<Infallible>) -> Outcome<T> {
    let stored = large?;
    match stored {
        Stored::InStore(object) => Ok(Stored::InStore(object)),
        Stored::Encoded(parts) => Ok(Stored::Encoded(parts)),
        Stored::Remote(remote) => Ok(Stored::Remote(remote)),
    }
}

/// Creates an object of `value`: unencoded if it is small, otherwise in the store.
#[inline]
pub(crate) fn seal<T: Data>(engine: &Arc<Engine>, id: ObjectId, mut value: T) -> Outcome<T> {
    fn take_if_large(engine: &Engine, id: ObjectId, value: &mut dyn Encodable) -> Result<Option<Encoded>, TaskError> {
        let is_hashed = id.is_put() && actinic_actors::core_worker::FingerprintHasher::is_needed(engine);
        let measured = codec::in_key_order(is_hashed, || codec::take_if_larger(value, engine.config.inline_bytes_max));
        match measured {
            Ok(Measured::Large(encoded)) => Ok(Some(encoded)),
            Ok(Measured::Small(size_bytes)) => {
                count_object(size_bytes);
                Ok(None)
            }
            Err(error) => Err(TaskErrorKind::codec((*value).name_of_type(), sentence(&error))),
        }
    }
    if is_small::<T>(engine) {
        count_object(size_of::<T>());
        return live(engine, value);
    }
    let large = take_if_large(engine, id, &mut value)?;
    let Some(encoded) = large else { return live(engine, value) };
    // The value is dropped before the encoding is stored. It may be a view of an object that the store must be able to evict.
    drop(value);
    typed(store(engine, id, encoded))
}

/// The object of a small value.
#[inline]
fn live<T: Data>(engine: &Engine, value: T) -> Outcome<T> {
    #[cold]
    fn encoded_and_decoded<T: Data>(value: &T) -> Outcome<T> {
        let parts = encode(value)?;
        decode(&parts).map(Stored::Live)
    }
    if engine.config.encodes_small_values {
        return encoded_and_decoded(&value);
    }
    Ok(Stored::Live(value))
}

/// Creates an object of an argument if it is to [wait in the store](backlog). Also returns the charge for the waiting argument.
pub(crate) fn seal_if_large<T: Data>(
    engine: &Arc<Engine>,
    value: &T,
    consumer: Consumer,
) -> (Option<ObjectRef<T>>, Option<Charge>) {
    type Large = (ObjectId, Outcome<Infallible>);
    fn place(engine: &Arc<Engine>, value: &dyn Encodable, consumer: Consumer) -> (Option<Large>, Option<Charge>) {
        let Placed { for_store, charge } = backlog::place(engine, value, consumer);
        let Some(encoded) = for_store else { return (None, charge) };
        let id = match consumer {
            Consumer::Remote => context::next_put(engine).1,
            // Whether a consumer is behind depends on timing, which must not change the ids of the task's other objects.
            Consumer::Behind => ObjectId::of_put(unique_task_id(), 1),
        };
        let bytes = encoded.size_bytes();
        match store(engine, id, encoded) {
            // A consumer of this process can do without the store.
            Err(_) if consumer == Consumer::Behind => (None, Charge::of(bytes)),
            stored => (Some((id, stored)), charge),
        }
    }
    if is_small::<T>(engine) {
        return (None, None);
    }
    let (large, charge) = place(engine, value, consumer);
    (large.map(|(id, stored)| ObjectRef::of(ObjectCell::filled(id, typed(stored)))), charge)
}

/// Stores an encoded value in shared memory: the node's memory on a cluster, otherwise the memory of this process.
fn store(engine: &Arc<Engine>, id: ObjectId, encoded: Encoded) -> Outcome<Infallible> {
    count_object(encoded.size_bytes());
    let stored = if let Some(cluster) = CoreWorker::of(engine) {
        let remote = cluster.values.put(engine, id, encoded)?;
        Stored::Remote(remote)
    } else {
        let object =
            engine.store().and_then(|store| store.put(id, encoded)).map_err(|error| store_error(sentence(&error)))?;
        let is_owner = true;
        engine.observer.on_object(&object, (id, object.size_bytes() as u64, engine.id), is_owner);
        Stored::InStore(object)
    };
    let maker = match context::current_task() {
        Some(task) => task.head().name().to_owned(),
        None => "the driver".to_owned(),
    };
    // Large arguments and the values of `Runtime::put` both have such ids. `Runtime::put` replaces this origin afterwards.
    let origin = if id.is_put() { format!("an argument in {maker}") } else { maker };
    engine.observer.on_object_made(id, origin);
    Ok(stored)
}
