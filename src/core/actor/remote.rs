//! The registry of this executable's classes and methods. Other processes of a cluster create and call actors through it.
//!
//! Classes and methods are found by name. The names are the same in all processes of a job, since all run the same executable.

#[cfg_attr(not(feature = "cluster"), path = "remote/no_cluster.rs")]
mod cluster;

use std::{
    any::TypeId,
    marker::PhantomData,
    time::{Duration, Instant},
};

use actinic_actors::{
    core_worker::ActorImporter,
    runtime::{actor::CheckpointFns, received::CallImporter},
    sorted::SortedMap,
};
use actinic_gcs::FunctionId;
use serde::{de::DeserializeOwned, Serialize};

pub use self::cluster::*;
use super::{class::ClassEntry, create::checkpoint_fns, method::MethodEntry, ActorClass, ActorHandle, Place};

/// An actor class of this program, collected at link time.
pub struct RegisteredClass {
    /// The function [`class_id`] for this class.
    pub id: fn() -> FunctionId,
    /// Creates an actor in this process for its managing node.
    pub import: ActorImporter,
}

/// The methods of one `impl` block, collected at link time.
pub struct RegisteredMethods {
    /// The type of the class.
    pub class: fn() -> TypeId,
    /// The methods.
    pub methods: &'static [RegisteredMethod],
}

/// All methods of a class.
pub struct ClassMethods {
    /// Whether there are `async` methods on `&self`. Only these can overlap by default.
    pub(crate) has_async_readers: bool,
    /// The concurrency groups of all methods.
    pub(crate) groups: Vec<&'static str>,
    /// The methods by name. The keys omit the name of the class.
    pub(crate) by_name: SortedMap<&'static str, &'static MethodEntry>,
}

impl ClassMethods {
    /// Collects the methods of a class.
    #[must_use]
    pub fn of(class: TypeId) -> Self {
        let blocks = all_methods().filter(|block| (block.class)() == class);
        let entries: Vec<&MethodEntry> = blocks.flat_map(|block| block.methods).map(|method| method.entry).collect();
        Self {
            has_async_readers: entries.iter().any(|method| method.info.is_async && !method.info.exclusive),
            groups: entries.iter().filter_map(|method| method.info.group).collect(),
            by_name: entries.into_iter().map(|method| (method.own_name(), method)).collect(),
        }
    }
}

/// A method of [`RegisteredMethods`].
pub struct RegisteredMethod {
    /// The id of the method.
    pub id: fn() -> FunctionId,
    /// Converts a call from another process into a call of this process.
    pub import: CallImporter,
    pub(crate) entry: &'static MethodEntry,
}

inventory::collect!(RegisteredClass);
inventory::collect!(RegisteredMethods);

/// A class of this crate with `#[remote(built_in = true)]`. It is linked only into executables that can create or call such an actor.
pub(crate) type BuiltIn = (RegisteredClass, RegisteredMethods);
/// A function that returns a built-in class if the executable links that class.
pub(crate) struct IfLinked(pub(crate) fn() -> Option<&'static BuiltIn>);

inventory::collect!(IfLinked);

fn built_in() -> impl Iterator<Item = &'static BuiltIn> {
    inventory::iter::<IfLinked>.into_iter().filter_map(|IfLinked(class_if_linked)| class_if_linked())
}

pub(super) fn all_methods() -> impl Iterator<Item = &'static RegisteredMethods> {
    inventory::iter::<RegisteredMethods>.into_iter().chain(built_in().map(|(_, methods)| methods))
}

/// The id of a class, by which a worker finds it.
#[must_use]
pub fn class_id<A: ActorClass>() -> FunctionId {
    ClassEntry::of::<A>().id()
}

/// Detects at compile time whether a state can be encoded: the macro selects [`Saved`] if possible, otherwise [`NotSaved`].
pub struct Probe<A>(PhantomData<fn() -> A>);

impl<A> Probe<A> {
    /// Creates a probe.
    #[must_use]
    #[allow(clippy::new_without_default)]
    pub fn new() -> Self {
        Self(PhantomData)
    }
}

/// A state that can be encoded.
pub trait Saved<A> {
    /// The functions that save and load it.
    fn fns(&self, every: u64) -> Option<CheckpointFns<A>>;
}

impl<A: Serialize + DeserializeOwned + 'static> Saved<A> for Probe<A> {
    fn fns(&self, every: u64) -> Option<CheckpointFns<A>> {
        Some(checkpoint_fns::<A>(every))
    }
}

/// A state that cannot be encoded.
pub trait NotSaved<A> {
    /// Always `None`.
    fn fns(&self, every: u64) -> Option<CheckpointFns<A>>;
}

impl<A> NotSaved<A> for &Probe<A> {
    fn fns(&self, _every: u64) -> Option<CheckpointFns<A>> {
        None
    }
}

/// Waits briefly for the status of actors that are new to this process. Until its status arrives, an actor counts as starting.
pub(crate) fn wait_for_status<'a, A: Send + Sync + 'static>(actors: impl IntoIterator<Item = &'a ActorHandle<A>>) {
    const STATUS_WAIT_MAX: Duration = Duration::from_secs(1);
    let until = Instant::now() + STATUS_WAIT_MAX;
    for actor in actors {
        if let Ok(Place::There(remote)) = actor.place() {
            actinic_actors::runtime::shutdown::wait_until(Some(until), || remote.has_status());
        }
    }
}
