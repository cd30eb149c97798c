//! For the authors of libraries on Actinic, such as `actinic-serve` and `actinic-python`. Programs rarely need it.

use std::path::Path;

use actinic_actors::{core_worker::CoreWorker, runtime::context};
pub use actinic_actors::{
    data::codec::stored,
    environment::variable,
    error::sentence,
    file_lock::FileLock,
    format::FormatVersion,
    panics::lose_worker,
    process_tree::{cpu_time, thread_times, ThreadTimes},
    report::{warn, warn_once},
    runtime::library::{
        max_concurrency, must_end, num_cpus, visible_gpus, warn_if_temporary, with_gpus, ActorLife, Call,
    },
    store::{draft::Draft, machine_memory::machine_memory, Place},
};
use actinic_gcs::spec::{NodeInfo, PlacementGroupInfo};

use crate::{Data, ObjectRef, Result, Runtime};

/// The encoding of arguments and results: MessagePack, with large data in separate buffers.
pub mod codec {
    use actinic_actors::data::codec::Indexed;
    pub use actinic_actors::data::codec::{decode, encode, from_slice, to_vec, CodecError, Encoded, Parts};
    use serde::{de::Error, Deserializer};

    use crate::{Bytes, Data, ObjectRef};

    /// What the codec presents as a newtype to a visitor that accepts any value.
    pub enum Extension<T> {
        /// A separate buffer.
        Buffer(Bytes),
        /// A reference to an object.
        Object(ObjectRef<T>),
    }

    impl<T: Data> Extension<T> {
        /// Reads the content of the newtype.
        ///
        /// # Errors
        /// If it is a handle, a reference of another type, or no part of the value that is being decoded.
        pub fn from_newtype<'de, D: Deserializer<'de>>(content: D) -> Result<Self, D::Error> {
            match Indexed::from_newtype(content)? {
                Indexed::Buffer(bytes) => Ok(Self::Buffer(bytes.into())),
                Indexed::Reference(any) => ObjectRef::from_any(any).map(Self::Object).map_err(D::Error::custom),
            }
        }
    }
}

/// Reserves memory in the object store. `None` without a runtime, and if the store has no room in memory.
#[must_use]
pub fn draft(bytes: usize) -> Option<Draft> {
    let reserved = context::with_thread(|thread| {
        let engine = thread.engine();
        match CoreWorker::of(engine) {
            Some(cluster) => cluster.values.draft(engine, bytes),
            None => engine.store().ok()?.draft(bytes),
        }
    });
    reserved.ok()?
}

/// Checks that a folder for results is a local path, and not a URL. It also [warns if the folder is temporary](warn_if_temporary).
///
/// # Errors
/// The reason, if the path is a URL. If an earlier release has created a local folder named after the URL, this function only warns.
pub fn check_local_folder(folder: &Path) -> Result<(), String> {
    warn_if_temporary(folder);
    let text = folder.to_string_lossy();
    let Some((scheme, _)) = text.split_once("://") else { return Ok(()) };
    let is_url = scheme.chars().all(|c| c.is_ascii_alphanumeric() || c == '+' || c == '-');
    if !is_url {
        return Ok(());
    }
    if !folder.is_dir() {
        return Err("it is a URL; give the path of a local or mounted folder".to_owned());
    }
    warn(&format!(
        "the results go below the local folder `{scheme}:`, and not to a URL; move them, and give their path"
    ));
    Ok(())
}

/// The task or call that computes an object. `None` if that task belongs to another process, or does not exist any more.
#[must_use]
pub fn call_of<T: Data>(object: &ObjectRef<T>) -> Option<Call> {
    object.as_object().producer().map(Call::of_task)
}

/// The records of all nodes. Unlike the state API, it asks only the control store, so a silent node does not delay it.
///
/// # Errors
/// If the control store cannot be reached.
pub fn node_records(runtime: &Runtime) -> Result<Vec<NodeInfo>> {
    runtime.ask(|| runtime.engine.gcs.nodes())
}

/// As [`node_records`], for placement groups.
///
/// # Errors
/// If the control store cannot be reached.
pub fn group_records(runtime: &Runtime) -> Result<Vec<PlacementGroupInfo>> {
    runtime.ask(|| runtime.engine.gcs.groups())
}
