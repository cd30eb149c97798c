//! The saved state of a loop.
//!
//! | bytes | content |
//! |---|---|
//! | 1 | the version of the format |
//! | 4 | the CRC-32C of the rest, little-endian |
//! | 8 | the step, little-endian |
//! | the rest | the state, as a stored value |

use actinic::{
    library::{stored, FormatVersion},
    Bytes,
};
use serde::{de::DeserializeOwned, Deserialize, Serialize};

use super::TrainError;

const FORMAT: FormatVersion = FormatVersion(1);
const CHECKSUM_AT: usize = 1;
const STEP_AT: usize = 5;
const STATE_AT: usize = 13;

/// The saved state of a training loop, from [`Worker::save`](super::Worker::save). Clones share its bytes.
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
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Bytes", into = "Bytes")]
pub struct Checkpoint(Bytes);

impl Checkpoint {
    /// Encodes a state, for [`Trainer::resume_from`](super::Trainer::resume_from).
    ///
    /// # Errors
    /// If the state does not read back, or contains references or handles.
    pub fn new<T: Serialize + DeserializeOwned>(step: u64, state: &T) -> Result<Self, TrainError> {
        let mut bytes = vec![FORMAT.0];
        // Leave room for the checksum.
        bytes.resize(STEP_AT, 0);
        bytes.extend(step.to_le_bytes());
        stored::write(state, &mut bytes).map_err(|error| TrainError::Checkpoint(error.to_string()))?;
        let checksum = crc32c::crc32c(&bytes[STEP_AT..]);
        bytes[CHECKSUM_AT..STEP_AT].copy_from_slice(&checksum.to_le_bytes());
        Ok(Self(bytes.into()))
    }

    /// The step at which the state was saved.
    #[must_use]
    pub fn step(&self) -> u64 {
        let step = self.0[STEP_AT..].first_chunk().expect("invariant: a checkpoint has a whole header");
        u64::from_le_bytes(*step)
    }

    /// Decodes the state.
    ///
    /// # Errors
    /// If the state has another type than `T`.
    pub fn state<T: DeserializeOwned>(&self) -> Result<T, TrainError> {
        stored::read(&self.0[STATE_AT..]).map_err(|error| {
            let name = std::any::type_name::<T>();
            TrainError::Checkpoint(format!("its state is no {name} ({error}); is it from another training?"))
        })
    }

    /// Its bytes, as in the file `checkpoint.bin` of a folder.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        self.0.clone()
    }

    /// Reads the result of [`Checkpoint::to_bytes`].
    ///
    /// # Errors
    /// If the bytes are damaged, or from a later release.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Result<Self, TrainError> {
        let bytes: Bytes = bytes.into();
        FORMAT.split(&bytes).map_err(|error| TrainError::Checkpoint(error.to_string()))?;
        let is_whole = bytes.len() >= STATE_AT
            && bytes[0] == FORMAT.0
            && bytes[CHECKSUM_AT..STEP_AT] == crc32c::crc32c(&bytes[STEP_AT..]).to_le_bytes();
        if !is_whole {
            return Err(TrainError::Checkpoint("it is cut or damaged; restore it, or remove it to start again".into()));
        }
        Ok(Self(bytes))
    }

    /// A copy on the heap. A view into the object store would depend on the node of that store.
    pub(super) fn copied(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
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
        checkpoint.0
    }
}
