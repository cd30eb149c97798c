//! Named tensors, and their files in the safetensors format.

use std::{
    collections::BTreeMap,
    fmt, fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use actinic::{
    data::Element,
    library::{replace_file, Readers},
    Bytes, Tensor,
};
use safetensors::{tensor::TensorView, Dtype, SafeTensorError, SafeTensors};
use serde::{Deserialize, Serialize};

/// Named tensors of any element types, as in PyTorch's `state_dict`. It can be an argument, a result or a part of a checkpoint.
///
/// A Python actor receives and returns it as `{"tensors": {name: array}}`. Python reads a saved file with `safetensors.torch.load_file`.
/// Tensors of `f16` and `bf16` need the feature `half`. Tensors of unsupported types, such as `bool`, are kept and saved, but cannot be
/// read.
///
/// ```
/// use actinic::Tensor;
/// use actinic_train::Weights;
///
/// # let folder = tempfile::tempdir()?;
/// # let path = folder.path().join("model.safetensors");
/// let mut weights = Weights::new();
/// weights.insert("head.bias", &Tensor::from(vec![0.5_f32, -1.0]));
/// weights.save(&path)?;
///
/// let loaded = Weights::load(&path)?;
/// let bias = loaded.get::<f32>("head.bias")?;
/// assert_eq!(bias.as_slice(), [0.5, -1.0]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Weights {
    tensors: BTreeMap<String, Entry>,
    /// The texts in the header of a loaded file.
    #[serde(default)]
    metadata: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(into = "EncodedEntry", try_from = "EncodedEntry")]
struct Entry {
    dtype: Dtype,
    shape: Vec<usize>,
    bytes: Bytes,
}

/// The encoded form of a [`Tensor`], so that Python receives and returns entries as arrays.
#[derive(Serialize, Deserialize)]
struct EncodedEntry(EncodedDtype, Vec<usize>, Bytes);

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum EncodedDtype {
    /// An index of [`ELEMENTS`].
    Code(usize),
    Other(Dtype),
}

/// The element types of tensors, in the order of their codes.
const ELEMENTS: [Dtype; 12] = {
    use Dtype::{BF16, F16, F32, F64, I16, I32, I64, I8, U16, U32, U64, U8};
    [F32, F64, I8, I16, I32, I64, U8, U16, U32, U64, F16, BF16]
};

impl From<Entry> for EncodedEntry {
    fn from(Entry { dtype, shape, bytes }: Entry) -> Self {
        let dtype = match ELEMENTS.iter().position(|element| *element == dtype) {
            Some(code) => EncodedDtype::Code(code),
            None => EncodedDtype::Other(dtype),
        };
        Self(dtype, shape, bytes)
    }
}

impl TryFrom<EncodedEntry> for Entry {
    type Error = &'static str;

    fn try_from(EncodedEntry(dtype, shape, bytes): EncodedEntry) -> Result<Self, Self::Error> {
        let dtype = match dtype {
            EncodedDtype::Code(code) => *ELEMENTS.get(code).ok_or("a tensor has an unknown element type")?,
            EncodedDtype::Other(dtype) => dtype,
        };
        Ok(Self { dtype, shape, bytes })
    }
}

/// Why weights cannot be read or written.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum WeightsError {
    /// A file cannot be read or written.
    #[error("cannot {action} the weights {}: {source}", .path.display())]
    File {
        /// `load` or `save`.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the system, or a [`WeightsError::Format`] with the kind `InvalidData`.
        source: io::Error,
    },
    /// The bytes are not a complete safetensors file, or the weights do not fit that format.
    #[error("{0}")]
    Format(String),
    /// There is no tensor with this name.
    #[error("the weights have no tensor `{0}`; `Weights::names` lists those that they have")]
    Missing(String),
    /// A tensor has another type or shape than the caller needs.
    #[error("the tensor `{name}` {reason}")]
    Mismatch {
        /// The name of the tensor.
        name: String,
        /// How it differs.
        reason: String,
    },
}

impl fmt::Debug for WeightsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The header has its metadata under this name.
const RESERVED_NAME: &str = "__metadata__";

fn dtype_of<T: Element>() -> Dtype {
    let name = T::DTYPE.to_string();
    ELEMENTS
        .into_iter()
        .find(|dtype| dtype.to_string().eq_ignore_ascii_case(&name))
        .expect("invariant: safetensors has each element type")
}

impl Weights {
    /// Creates weights without tensors.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds or replaces a tensor, without a copy of its elements.
    pub fn insert<T: Element>(&mut self, name: impl Into<String>, tensor: &Tensor<T>) {
        let entry = Entry { dtype: dtype_of::<T>(), shape: tensor.shape().to_vec(), bytes: tensor.to_bytes().into() };
        self.tensors.insert(name.into(), entry);
    }

    /// The names of the tensors, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.tensors.keys().map(String::as_str)
    }

    /// Whether there is a tensor with this name and with elements of type `T`.
    #[must_use]
    pub fn has<T: Element>(&self, name: &str) -> bool {
        self.tensors.get(name).is_some_and(|entry| entry.dtype == dtype_of::<T>())
    }

    /// A tensor with elements of type `T`.
    ///
    /// # Errors
    /// If it is missing, or has another type.
    pub fn get<T: Element>(&self, name: &str) -> Result<Tensor<T>, WeightsError> {
        let entry = self.tensors.get(name).ok_or_else(|| WeightsError::Missing(name.to_owned()))?;
        let mismatch = |reason: String| WeightsError::Mismatch { name: name.to_owned(), reason };
        if entry.dtype != dtype_of::<T>() {
            let lacks_feature = matches!(entry.dtype, Dtype::F16 | Dtype::BF16) && !cfg!(feature = "half");
            let hint = if lacks_feature { "; turn on the feature `half` of actinic-train" } else { "" };
            return Err(mismatch(format!("has elements of type {}, not {}{hint}", entry.dtype, dtype_of::<T>())));
        }
        let tensor = Tensor::from_bytes(&entry.shape[..], entry.bytes.clone().into());
        tensor.map_err(|error| mismatch(format!("cannot be read: {error}")))
    }

    /// A tensor of `f32`, `f64`, `f16` or `bf16`, converted to `f32`.
    ///
    /// # Errors
    /// If it is missing, or has another type.
    pub fn to_f32(&self, name: &str) -> Result<Tensor<f32>, WeightsError> {
        match self.tensors.get(name).map(|entry| entry.dtype) {
            Some(Dtype::F64) => Ok(self.get::<f64>(name)?.map(|value| value as f32)),
            #[cfg(feature = "half")]
            Some(Dtype::F16) => Ok(self.get::<half::f16>(name)?.map(f32::from)),
            #[cfg(feature = "half")]
            Some(Dtype::BF16) => Ok(self.get::<half::bf16>(name)?.map(f32::from)),
            _ => self.get(name),
        }
    }

    /// The content of a safetensors file.
    ///
    /// # Errors
    /// If a tensor is named `__metadata__`, or the names and shapes take more than 100 MB.
    pub fn to_bytes(&self) -> Result<Bytes, WeightsError> {
        let unfit = |reason: String| WeightsError::Format(format!("the weights do not fit safetensors: {reason}"));
        if self.tensors.contains_key(RESERVED_NAME) {
            return Err(unfit(format!("the name `{RESERVED_NAME}` is reserved")));
        }
        let mut views = Vec::new();
        for (name, Entry { dtype, shape, bytes }) in &self.tensors {
            let view = TensorView::new(*dtype, shape.clone(), bytes).map_err(|error| unfit(error.to_string()))?;
            views.push((name, view));
        }
        let metadata = if self.metadata.is_empty() { None } else { Some(self.metadata.clone().into_iter().collect()) };
        safetensors::serialize(views, metadata).map(Bytes::from).map_err(|error| unfit(error.to_string()))
    }

    /// Reads the content of a safetensors file. The tensors are views of `bytes`.
    ///
    /// # Errors
    /// If the bytes are truncated, or have another format.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Result<Self, WeightsError> {
        let bytes: Bytes = bytes.into();
        let refuse = |error: SafeTensorError| WeightsError::Format(explain(&bytes, &error));
        let (header_len, header) = SafeTensors::read_metadata(&bytes).map_err(refuse)?;
        let data_start = size_of::<u64>() + header_len;
        let data = bytes.slice(data_start..);
        if header.data_len() != data.len() {
            return Err(refuse(SafeTensorError::MetadataIncompleteBuffer));
        }
        let mut tensors = BTreeMap::new();
        for (name, info) in header.tensors() {
            let (start, end) = info.data_offsets;
            tensors.insert(name, Entry { dtype: info.dtype, shape: info.shape.clone(), bytes: data.slice(start..end) });
        }
        let metadata = header.metadata().clone().unwrap_or_default();
        Ok(Self { tensors, metadata: metadata.into_iter().collect() })
    }

    /// Writes a safetensors file. A crash leaves the former file as it was.
    ///
    /// # Errors
    /// As [`Weights::to_bytes`], or if the file cannot be written.
    pub fn save(&self, path: impl AsRef<Path>) -> Result<(), WeightsError> {
        let path = path.as_ref();
        let bytes = self.to_bytes()?;
        let written = replace_file(path, Readers::ByUmask, &mut |file| file.write_all(&bytes));
        written.map_err(|source| WeightsError::File { action: "save", path: path.to_owned(), source })
    }

    /// Reads a whole safetensors file into memory.
    ///
    /// # Errors
    /// If the file cannot be read, is truncated, or has another format.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, WeightsError> {
        let path = path.as_ref();
        let cannot_load = |source| WeightsError::File { action: "load", path: path.to_owned(), source };
        let bytes = fs::read(path).map_err(cannot_load)?;
        Self::from_bytes(bytes).map_err(|error| cannot_load(io::Error::new(io::ErrorKind::InvalidData, error)))
    }
}

/// Explains why `bytes` are not a safetensors file, and what to do.
fn explain(bytes: &[u8], error: &SafeTensorError) -> String {
    // The header is a JSON object, and follows its length, which is a `u64`.
    let has_header = bytes.get(size_of::<u64>()) == Some(&b'{');
    let cause = match error {
        SafeTensorError::HeaderTooSmall => "it is empty or cut; copy it again",
        SafeTensorError::InvalidHeaderLength | SafeTensorError::MetadataIncompleteBuffer if has_header => {
            "its size differs from that in its header, so it is cut or damaged; copy it again"
        }
        _ if has_header => return format!("invalid safetensors: {error}"),
        _ => explain_other_format(bytes),
    };
    format!("invalid safetensors: {cause}")
}

/// Names the format of a file by its first bytes.
fn explain_other_format(bytes: &[u8]) -> &'static str {
    match bytes {
        [b'P', b'K', 3, 4, ..] | [0x80, 2..=5, ..] => {
            "it is a ZIP archive or a pickle, as `torch.save` writes; convert it with `safetensors.torch.save_file`"
        }
        [0x1f, 0x8b, ..] => "it is compressed with gzip; unpack it",
        [b'{', ..] => "it is JSON; if it is the index of a model in several files, load each of them",
        _ if bytes.starts_with(b"version https://git-lfs") => "it is a pointer of Git LFS; run `git lfs pull`",
        _ => "it has another format",
    }
}
