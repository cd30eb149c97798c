//! The saved state of a loop: a manifest and its parts. `manifest.rs` has the format.

use std::{
    fmt,
    io::{self, Write},
    panic::{RefUnwindSafe, UnwindSafe},
    path::Path,
    sync::Arc,
};

use actinic::{library::stored, Bytes};
use serde::{
    de::{value, DeserializeOwned},
    Deserialize, Serialize, Serializer,
};

use super::{
    manifest::{Encoding, Kind, Layout, Manifest, FORMAT},
    part::{Digest, Part},
    TrainError,
};

/// The saved state of a training loop, from [`Worker::save`](super::Worker::save) or
/// [`Worker::save_per_rank`](super::Worker::save_per_rank). Clones share its bytes.
///
/// A large checkpoint of a folder is read on demand. It keeps its files open, so it stays readable after a later one has replaced it.
///
/// # Examples
///
/// ```
/// use actinic_train::Checkpoint;
///
/// let weights = vec![0.5_f32, -1.0];
/// let bytes = Checkpoint::new(7, &weights)?.to_bytes();
///
/// let checkpoint = Checkpoint::from_bytes(bytes)?;
/// assert_eq!(checkpoint.step(), 7);
/// let restored: Vec<f32> = checkpoint.state()?;
/// assert_eq!(restored, weights);
/// # Ok::<(), actinic_train::TrainError>(())
/// ```
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "Bytes")]
pub struct Checkpoint {
    manifest: Arc<Manifest>,
    parts: Arc<[Part]>,
}

// The lock of a part guards only the position of its file, which each read sets anew.
impl UnwindSafe for Checkpoint {}
impl RefUnwindSafe for Checkpoint {}

pub(super) fn invalid(reason: impl fmt::Display) -> TrainError {
    TrainError::Checkpoint(reason.to_string())
}

pub(super) fn encode<T: Serialize + DeserializeOwned>(state: &T) -> Result<Bytes, TrainError> {
    let mut bytes = Vec::new();
    stored::write(state, &mut bytes).map_err(invalid)?;
    Ok(bytes.into())
}

pub(super) fn decode<T: DeserializeOwned>(encoding: Encoding, part: &[u8]) -> Result<T, TrainError> {
    let decoded = match encoding {
        Encoding::Value => stored::read(part).map_err(|error| error.to_string()),
        Encoding::Python => {
            T::deserialize(value::BytesDeserializer::new(part)).map_err(|error: value::Error| error.to_string())
        }
        Encoding::Dcp => {
            return Err(invalid("it is from torch.distributed.checkpoint; read it in Python, with `actinic.load`"));
        }
    };
    let name = std::any::type_name::<T>();
    decoded.map_err(|error| invalid(format!("its state is no {name} ({error}); is it from another training?")))
}

impl Checkpoint {
    /// Encodes a state, for [`Trainer::resume_from`](super::Trainer::resume_from).
    ///
    /// # Errors
    /// If the state does not read back, or contains references or handles.
    pub fn new<T: Serialize + DeserializeOwned>(step: u64, state: &T) -> Result<Self, TrainError> {
        let bytes = encode(state)?;
        let kind = Kind { encoding: Encoding::Value, per_rank: false };
        Ok(Self::of(Manifest { step, kind, parts: vec![Digest::of(&bytes)] }, vec![Part::Memory(bytes)]))
    }

    /// Opens a file such as `checkpoint.bin` of a folder, with the parts beside it.
    ///
    /// # Errors
    /// If a file is missing, damaged, or from a later release.
    pub fn open(file: impl AsRef<Path>) -> Result<Self, TrainError> {
        let file = file.as_ref();
        let checkpoint = Self::open_unchecked(file).and_then(Self::checked);
        checkpoint.map_err(|error| TrainError::File { path: file.to_owned(), reason: error.to_string() })
    }

    /// Reads the result of [`Checkpoint::to_bytes`], or the content of `checkpoint.bin` after [`Worker::save`](super::Worker::save).
    ///
    /// # Errors
    /// If the bytes are damaged, from a later release, or refer to other files.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Result<Self, TrainError> {
        let Layout { manifest, inner_parts, files } = Layout::read(&Part::Memory(bytes.into())).map_err(invalid)?;
        if !files.is_empty() {
            return Err(invalid("it has parts in other files; pass its path to `Checkpoint::open`"));
        }
        Self::of(manifest, inner_parts).checked().map_err(invalid)
    }

    /// The step at which the state was saved.
    #[must_use]
    pub fn step(&self) -> u64 {
        self.manifest.step
    }

    /// The number of ranks that have saved a state. After [`Worker::save`](super::Worker::save), it is 1.
    #[must_use]
    pub fn ranks(&self) -> usize {
        self.parts.len()
    }

    /// Decodes the state of rank 0.
    ///
    /// # Errors
    /// As [`Checkpoint::state_of`].
    pub fn state<T: DeserializeOwned>(&self) -> Result<T, TrainError> {
        self.state_of(0)
    }

    /// Decodes the state that a rank has saved.
    ///
    /// # Errors
    /// If that rank has saved nothing, its file is damaged, or the state has another type than `T`.
    pub fn state_of<T: DeserializeOwned>(&self, rank: usize) -> Result<T, TrainError> {
        decode(self.manifest.kind.encoding, &self.read_part(rank)?)
    }

    /// Its bytes, with the states of all ranks.
    ///
    /// # Panics
    /// If the disk fails to read an open file of the checkpoint.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        self.try_to_bytes()
            .unwrap_or_else(|error| panic!("cannot read the checkpoint of step {}: {error}", self.step()))
    }

    pub(super) fn of(manifest: Manifest, parts: Vec<Part>) -> Self {
        Self { manifest: Arc::new(manifest), parts: parts.into() }
    }

    /// As [`Checkpoint::open`], but does not read the parts to check them.
    pub(super) fn open_unchecked(file: &Path) -> io::Result<Self> {
        let Layout { manifest, inner_parts: mut parts, files } = Layout::read(&Part::open(file)?)?;
        for name in files {
            let part = Part::open(&file.with_file_name(&name));
            parts.push(part.map_err(|error| io::Error::other(format!("cannot read its part {name}: {error}")))?);
        }
        Ok(Self::of(manifest, parts))
    }

    fn checked(self) -> io::Result<Self> {
        for (part, digest) in self.parts.iter().zip(&self.manifest.parts) {
            part.check(*digest)?;
        }
        Ok(self)
    }

    pub(crate) fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    fn part(&self, rank: usize) -> Result<&Part, TrainError> {
        self.parts.get(rank).ok_or_else(|| self.manifest.lacks(rank))
    }

    pub(crate) fn read_part(&self, rank: usize) -> Result<Bytes, TrainError> {
        self.part(rank)?.read_checked(self.manifest.parts[rank]).map_err(invalid)
    }

    pub(super) fn read_range(&self, rank: usize, start: u64, len: u64) -> Result<Bytes, TrainError> {
        self.part(rank)?.slice(start, len).and_then(|range| range.read()).map_err(invalid)
    }

    /// Writes the checkpoint as one file with all parts.
    pub(super) fn write_to(&self, file: &mut impl Write) -> io::Result<()> {
        file.write_all(&[FORMAT.0])?;
        for chunk in self.parts.iter().flat_map(Part::chunks) {
            file.write_all(&chunk?)?;
        }
        file.write_all(&self.manifest.encode(Vec::new()))
    }

    fn try_to_bytes(&self) -> io::Result<Bytes> {
        let mut bytes = Vec::new();
        self.write_to(&mut bytes)?;
        Ok(bytes.into())
    }
}

impl PartialEq for Checkpoint {
    fn eq(&self, other: &Self) -> bool {
        let has_equal_part = |rank| self.read_part(rank).ok() == other.read_part(rank).ok();
        self.manifest == other.manifest && (0..self.ranks()).all(has_equal_part)
    }
}

impl Serialize for Checkpoint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.try_to_bytes().map_err(serde::ser::Error::custom)?.serialize(serializer)
    }
}

impl TryFrom<Bytes> for Checkpoint {
    type Error = TrainError;

    fn try_from(bytes: Bytes) -> Result<Self, TrainError> {
        Self::from_bytes(bytes)
    }
}

impl From<Checkpoint> for Bytes {
    fn from(checkpoint: Checkpoint) -> Self {
        checkpoint.to_bytes()
    }
}
