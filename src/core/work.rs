//! `Work`: what a write, a training or a search consists of, so that a later run can tell whether it is the same.

pub(crate) mod rehearsal;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufRead, BufReader, Write},
    path::Path,
    sync::{Arc, LazyLock},
};

use actinic_actors::{
    data::codec::{
        self,
        digest::{self, Outside},
        AnyRef, Parts,
    },
    panics,
    replace::{is_draft, replace_file, Readers},
    runtime::{
        blocking, context,
        references::{BorrowedRef, OwnedRef},
        task::Object,
        WireForm,
    },
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::object_ref::borrowed::BorrowedObject;

const FILE: &str = "work.json";
const BUILD: &str = "the build of the program";

/// The code, arguments, inputs and settings of long work. It has a hash for each part, by the part's name for messages.
///
/// A reference counts by the value of its object, for which the methods wait. A handle of an actor does not count.
///
/// ```
/// use actinic::library::Work;
///
/// let first = Work::of_this_build().with("the threshold", &0.5);
/// let second = Work::of_this_build().with("the threshold", &0.7);
/// assert!(second.check(&first, "choose another folder").is_err_and(|why| why.contains("the threshold")));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct Work(BTreeMap<String, String>);

/// Which changes of its work a run accepts when it resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accepts {
    /// The work must be the same.
    NoChange,
    /// Only the executable can differ.
    NewBuild,
    /// The program has said so with `resume_unchecked`.
    AnyChange,
}

fn hash_of_executable() -> io::Result<u64> {
    // This path still leads to the running executable after a new build has replaced it.
    let file = File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?))?;
    let mut reader = BufReader::with_capacity(1 << 20, file);
    let mut hasher = Xxh3::new();
    while let bytes @ [_, ..] = reader.fill_buf()? {
        hasher.update(bytes);
        let length = bytes.len();
        reader.consume(length);
    }
    Ok(hasher.digest())
}

/// Zero for an object that has failed.
fn hash_of_object(object: &Arc<dyn Object>) -> u64 {
    let value = blocking::wait_here(object, None).ok().and_then(|()| codec::in_key_order(true, || object.encoded()));
    value.and_then(Result::ok).map_or(0, hash_of_value)
}

fn hash_of_reference(reference: &AnyRef) -> u64 {
    if let Some(owned) = reference.downcast_ref::<OwnedRef>() {
        return hash_of_object(&owned.object);
    }
    let Ok(borrowed) = reference.clone().downcast::<BorrowedRef>() else { return 0 };
    // The object is never decoded, so its type does not matter.
    let object: Arc<dyn Object> = Arc::new(BorrowedObject::<()>::new(borrowed));
    hash_of_object(&object)
}

fn hash_of_value(value: WireForm) -> u64 {
    let parts = match value {
        WireForm::Inline(parts) => Ok(parts),
        WireForm::Remote(remote) => context::running_state().and_then(|thread| remote.parts(thread.engine(), None)),
    };
    parts.map_or(0, |parts| with_outside(&parts, digest::of_encoded))
}

fn with_outside<R>(parts: &Parts, hash: fn(&[u8], Outside<'_>) -> R) -> R {
    let references: Vec<u64> = parts.refs.iter().map(hash_of_reference).collect();
    hash(&parts.meta, Outside { buffers: &parts.buffers, references: &references })
}

/// `None` for a value that cannot be encoded. Such a value cannot reach a worker either.
fn encoded<T: Serialize + 'static>(value: &T) -> Option<Parts> {
    codec::in_key_order(true, || codec::encode(value)).ok().map(Into::into)
}

impl Work {
    /// Work whose code is the running executable.
    pub fn of_this_build() -> Self {
        static EXECUTABLE: LazyLock<u64> = LazyLock::new(|| hash_of_executable().unwrap_or(0));
        Self::default().with_hash(BUILD.to_owned(), *EXECUTABLE)
    }

    fn with_hash(mut self, name: String, hash: u64) -> Self {
        self.0.insert(name, format!("{hash:016x}"));
        self
    }

    /// Adds a value.
    pub fn with<T: Serialize + 'static>(self, name: &str, value: &T) -> Self {
        self.with_hash(name.to_owned(), encoded(value).map_or(0, |parts| with_outside(&parts, digest::of_encoded)))
    }

    /// Adds each field of a struct, so that a refusal can name it. Any other value is added as a whole.
    pub fn with_fields<T: Serialize + 'static>(self, name: &str, value: &T) -> Self {
        let Some(fields) = encoded(value).and_then(|parts| with_outside(&parts, digest::of_fields)) else {
            return self.with(name, value);
        };
        fields.into_iter().fold(self, |work, (field, hash)| work.with_hash(format!("`{field}` of {name}"), hash))
    }

    /// Adds the arguments of the tasks, calls and actors that `submit` starts. None of them runs: each fails as if it were cancelled.
    pub fn with_calls(self, submit: &mut dyn FnMut()) -> Self {
        // The function may wait for a result, and panic at its error.
        let calls = rehearsal::rehearse(&mut || drop(panics::catch(&mut *submit)));
        let mut hashes = BTreeMap::<&str, u64>::new();
        for (function, argument) in calls {
            let hash = match argument {
                rehearsal::Argument::Value(value) => hash_of_value(value),
                rehearsal::Argument::Object(object) => hash_of_object(&object),
            };
            let of_function = hashes.entry(function).or_default();
            *of_function = digest::chain(*of_function, hash);
        }
        hashes
            .into_iter()
            .fold(self, |work, (function, hash)| work.with_hash(format!("the arguments of `{function}`"), hash))
    }

    /// Checks that this work can continue the `earlier` one. Work that an earlier release has begun has no parts, and always continues.
    ///
    /// # Errors
    /// What differs, and how to go on. `start_again` says how to start from the beginning.
    pub fn check(&self, earlier: &Self, start_again: &str) -> Result<(), String> {
        let changed = self.0.keys().filter(|name| self.0.get(*name) != earlier.0.get(*name));
        let removed = earlier.0.keys().filter(|name| !self.0.contains_key(*name));
        let names: Vec<&str> = changed.chain(removed).map(String::as_str).collect();
        if names.is_empty() || earlier.0.is_empty() {
            return Ok(());
        }
        Err(format!(
            "it has the results of other work, which differs in {}. To start again, {start_again}. To keep these results and continue \
             with the changes, use `resume_unchecked`",
            names.join(", and in ")
        ))
    }

    /// Checks this work against the file `work.json` of a folder, and then stores it there. Also removes the drafts of a killed run, so
    /// the caller must have locked the folder.
    ///
    /// # Errors
    /// As [`Work::check`], or if the file cannot be used.
    pub fn resume_in(&self, folder: &Path, accepts: Accepts) -> Result<(), String> {
        let path = folder.join(FILE);
        if accepts != Accepts::AnyChange && path.exists() {
            let content = fs::read(&path).map_err(|error| format!("cannot read its {FILE}: {error}"))?;
            let mut earlier: Self = serde_json::from_slice(&content)
                .map_err(|error| format!("its {FILE} is damaged ({error}); restore it, or use `resume_unchecked`"))?;
            if accepts == Accepts::NewBuild
                && let Some(build) = self.0.get(BUILD)
            {
                earlier.0.insert(BUILD.to_owned(), build.clone());
            }
            self.check(&earlier, "choose another folder")?;
        }
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            if is_draft(&entry.file_name().to_string_lossy()) {
                let _ = fs::remove_file(entry.path());
            }
        }
        let stored =
            replace_file(&path, Readers::ByUmask, &mut |file| file.write_all(&serde_json::to_vec_pretty(self)?));
        stored.map_err(|error| format!("cannot write its {FILE}: {error}"))
    }
}
