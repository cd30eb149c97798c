//! For the authors of libraries on Actinic, such as `actinic-serve` and `actinic-python`. Programs rarely need it.

use std::path::Path;

use actinic_actors::{core_worker::CoreWorker, environment::UPLOAD_FOLDER, runtime::context};
pub use actinic_actors::{
    data::codec::stored,
    environment::variable,
    error::sentence,
    file_lock::FileLock,
    format::FormatVersion,
    panics::lose_worker,
    process_tree::{cpu_time, thread_times, ThreadTimes},
    replace::{is_draft, replace_file, Readers},
    report::{warn, warn_once},
    runtime::library::{max_concurrency, must_end, num_cpus, visible_gpus, with_gpus, ActorLife, Call},
    store::{draft::Draft, machine_memory::machine_memory, Place},
};
use actinic_gcs::spec::{NodeInfo, PlacementGroupInfo};

pub use crate::work::{Accepts, Work};
use crate::{Data, ObjectRef, Result, Runtime};

/// The encoding of arguments and results: MessagePack, with large data in separate buffers.
pub mod codec {
    use actinic_actors::data::codec::Indexed;
    pub use actinic_actors::data::codec::{
        decode, encode, from_slice, in_key_order, to_vec, CodecError, Encoded, Parts,
    };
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

/// Checks that a folder for results is a local path that lasts.
///
/// # Errors
/// The reason, if the path is a URL, or lies in the uploaded working folder of a submission.
pub fn check_local_folder(folder: &Path) -> Result<(), String> {
    if let Some((scheme, _)) = folder.to_string_lossy().split_once("://")
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || c == '+' || c == '-')
    {
        return Err("it is a URL; give the path of a local or mounted folder".to_owned());
    }
    if let Some(upload) = variable(UPLOAD_FOLDER).and_then(|upload| std::fs::canonicalize(upload).ok())
        && std::path::absolute(folder).is_ok_and(|folder| folder.starts_with(upload))
    {
        let why = "it lies in the working folder of this submission, which its node will remove";
        return Err(format!("{why}; give an absolute path on a lasting disk"));
    }
    Ok(())
}

/// The text with `'` before each sign that would begin a formula in a spreadsheet.
///
/// A spreadsheet that uses another separator than the comma also begins a cell after a semicolon, a tab or a line break. It may skip
/// spaces and quotes before the sign.
///
/// ```
/// assert_eq!(actinic::library::inert_text("-3;=1+1"), "'-3;'=1+1");
/// ```
#[must_use]
pub fn inert_text(text: &str) -> String {
    let mut inert = String::with_capacity(text.len());
    let mut begins_cell = true;
    for letter in text.chars() {
        if begins_cell && "=+-@＝＋－＠".contains(letter) {
            inert.push('\'');
        }
        let is_skipped = letter.is_whitespace() || letter.is_control() || letter == '"';
        begins_cell = matches!(letter, ';' | '\t' | '\r' | '\n') || (begins_cell && is_skipped);
        inert.push(letter);
    }
    inert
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
