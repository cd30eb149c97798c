//! Labelled images: the handwritten digits of UCI, and files in the format of MNIST.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use actinic::Tensor;
use flate2::read::GzDecoder;
use ndarray::ArrayView2;
use serde::{Deserialize, Serialize};

/// See `libraries/train/data/README.md`.
const DIGITS_CSV_GZ: &[u8] = include_bytes!("../data/digits.csv.gz");
const DIGIT_PIXELS: usize = 8 * 8;
const DIGIT_PIXEL_MAX: f32 = 16.0;

/// Samples with their classes, for training a classifier. In the object store, all workers of a machine read one copy.
///
/// # Examples
///
/// ```
/// use actinic::Tensor;
/// use actinic_train::Dataset;
///
/// let features = Tensor::from_vec([3, 2], vec![0.0, 0.1, 0.9, 1.0, 0.5, 0.5])?;
/// let data = Dataset::new(features, vec![0, 1, 2])?;
/// assert_eq!(data.classes(), 3);
///
/// let (train, test) = data.split(1);
/// assert_eq!(train.labels(), [0, 1]);
/// assert_eq!(test.labels(), [2]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Dataset {
    features: Tensor<f32>,
    labels: Tensor<u8>,
}

fn invalid(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

impl Dataset {
    /// A data set of `features`, `[samples, width]`, and one class for each sample.
    ///
    /// # Errors
    /// If the shapes do not fit.
    pub fn new(features: Tensor<f32>, labels: Vec<u8>) -> io::Result<Self> {
        let has_row_per_label = matches!(features.shape(), [samples, _] if *samples == labels.len());
        if !has_row_per_label {
            return Err(invalid(format!(
                "{} labels do not fit features of shape {:?}",
                labels.len(),
                features.shape()
            )));
        }
        Ok(Self { features, labels: labels.into() })
    }

    /// 1,797 handwritten digits of 8 × 8 pixels, with values from 0 to 1.
    #[must_use]
    pub fn digits() -> Self {
        let mut csv = String::new();
        GzDecoder::new(DIGITS_CSV_GZ).read_to_string(&mut csv).expect("invariant: the included file is valid");
        let numbers: Vec<u8> = csv.split([',', '\n']).filter_map(|number| number.trim().parse().ok()).collect();
        // A row has the pixels of a digit, and then its label.
        let (rows, _) = numbers.as_chunks::<{ DIGIT_PIXELS + 1 }>();
        let features = Tensor::from_fn([rows.len(), DIGIT_PIXELS], |index| {
            let pixel = rows[index[0]][index[1]];
            f32::from(pixel) / DIGIT_PIXEL_MAX
        });
        let labels = rows.iter().map(|row| row[DIGIT_PIXELS]).collect();
        Self { features, labels }
    }

    /// Reads `{part}-images-idx3-ubyte.gz` and `{part}-labels-idx1-ubyte.gz`, with pixels from 0 to 1. MNIST and Fashion-MNIST have
    /// the parts `train` and `t10k`.
    ///
    /// # Errors
    /// If a file is missing or has another format.
    pub fn mnist(folder: &Path, part: &str) -> io::Result<Self> {
        let pixels = read_idx(&folder.join(format!("{part}-images-idx3-ubyte.gz")))?;
        let labels = read_idx(&folder.join(format!("{part}-labels-idx1-ubyte.gz")))?;
        let samples = pixels.shape()[0];
        let width = pixels.len() / samples.max(1);
        let features = pixels.map(|pixel| f32::from(pixel) / 255.0);
        let features = features.reshape([samples, width]).map_err(|error| invalid(error.to_string()))?;
        Self::new(features, labels.into_vec())
    }

    /// The number of samples.
    #[must_use]
    pub fn len(&self) -> usize {
        self.labels.len()
    }

    /// Whether there are no samples.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The features: `[samples, width]`.
    #[must_use]
    pub fn features(&self) -> ArrayView2<'_, f32> {
        self.features.view().into_dimensionality().expect("invariant: features have two axes")
    }

    pub(crate) fn features_mut(&mut self) -> &mut [f32] {
        self.features.make_mut()
    }

    /// The class of each sample.
    #[must_use]
    pub fn labels(&self) -> &[u8] {
        self.labels.as_slice()
    }

    /// The largest label plus one.
    #[must_use]
    pub fn classes(&self) -> usize {
        self.labels().iter().max().map_or(0, |label| usize::from(*label) + 1)
    }

    /// Copies the samples with the given indices.
    ///
    /// # Panics
    /// If a sample does not exist.
    #[must_use]
    pub fn select(&self, samples: &[usize]) -> Self {
        let rows: Vec<&[f32]> = samples.iter().map(|sample| self.features.row(*sample)).collect();
        let width = self.features.shape()[1];
        let features = Tensor::from_vec([samples.len(), width], rows.concat());
        let labels = samples.iter().map(|sample| self.labels()[*sample]).collect();
        Self { features: features.expect("invariant: all rows have one width"), labels }
    }

    /// Splits off the last `held_out` samples. Returns the remaining samples, and then the held-out samples.
    #[must_use]
    pub fn split(&self, held_out: usize) -> (Self, Self) {
        let border = self.len().saturating_sub(held_out);
        let first: Vec<usize> = (0..border).collect();
        let last: Vec<usize> = (border..self.len()).collect();
        (self.select(&first), self.select(&last))
    }
}

/// Reads an IDX file of bytes: `0, 0, 8`, the number of axes, their lengths as big-endian `u32`, and the elements.
fn read_idx(path: &Path) -> io::Result<Tensor<u8>> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| GzDecoder::new(file).read_to_end(&mut bytes));
    read.map_err(|error| io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display())))?;
    parse_idx(&bytes).ok_or_else(|| invalid(format!("{} is not a complete IDX file of bytes", path.display())))
}

fn parse_idx(bytes: &[u8]) -> Option<Tensor<u8>> {
    let [0, 0, 8, axes @ 1..=4, rest @ ..] = bytes else { return None };
    let (lengths, elements) = rest.split_at_checked(4 * usize::from(*axes))?;
    let (lengths, _) = lengths.as_chunks();
    let shape: Vec<usize> = lengths.iter().map(|length| u32::from_be_bytes(*length) as usize).collect();
    Tensor::from_vec(&shape[..], elements.to_vec()).ok()
}
