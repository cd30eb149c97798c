//! The images of handwritten digits: reading and splitting them, and shifting them by a pixel for more training data.

use std::io::Read;

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use crate::random::Random;

/// The handwritten digits of UCI as gzipped CSV; see `libraries/train/data/README.md`.
const DIGITS_CSV_GZ: &[u8] = include_bytes!("../../../libraries/train/data/digits.csv.gz");

/// The width and height of an image in pixels.
pub(crate) const SIDE: usize = 8;
pub(crate) const PIXELS: usize = SIDE * SIDE;
/// The number of digits.
pub(crate) const CLASSES: usize = 10;
/// The number of shifts of an image: by -1, 0 or 1 pixels on each axis.
pub(crate) const SHIFTS: usize = 9;
/// The value of a black pixel in the CSV.
const INK_MAX: f32 = 16.0;

/// Images with their labels.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Digits {
    /// The pixels, from 0 (white) to 1 (black), with the shape `[images, 64]`.
    pub(crate) images: Tensor<f32>,
    /// The digits, with the shape `[images]`.
    pub(crate) labels: Tensor<u8>,
}

impl Digits {
    pub(crate) fn load() -> std::io::Result<Self> {
        let mut csv = String::new();
        flate2::read::GzDecoder::new(DIGITS_CSV_GZ).read_to_string(&mut csv)?;
        let mut pixels = Vec::new();
        let mut labels = Vec::new();
        for line in csv.lines() {
            let numbers: Vec<u8> = line.split(',').filter_map(|number| number.parse().ok()).collect();
            let (image, label) = numbers.split_at(PIXELS);
            pixels.extend(image.iter().map(|&ink| f32::from(ink) / INK_MAX));
            labels.push(label[0]);
        }
        Ok(Self::from_parts(pixels, labels))
    }

    fn from_parts(pixels: Vec<f32>, labels: Vec<u8>) -> Self {
        let images = Tensor::from_vec([labels.len(), PIXELS], pixels).expect("every image has 64 pixels");
        Self { images, labels: labels.into() }
    }

    pub(crate) fn len(&self) -> usize {
        self.labels.len()
    }

    pub(crate) fn select(&self, rows: impl IntoIterator<Item = usize>) -> Self {
        let mut pixels = Vec::new();
        let mut labels = Vec::new();
        for row in rows {
            pixels.extend_from_slice(self.images.row(row));
            labels.push(self.labels.as_slice()[row]);
        }
        Self::from_parts(pixels, labels)
    }

    /// Shuffles the images and separates the last `held_out` ones. Returns the training data and the test data.
    pub(crate) fn split(&self, held_out: usize, random: &mut Random) -> (Self, Self) {
        let rows = random.shuffled(self.len());
        let (train, test) = rows.split_at(self.len() - held_out);
        (self.select(train.iter().copied()), self.select(test.iter().copied()))
    }

    /// Returns each image and its copies shifted by one pixel in the eight directions, in random order.
    pub(crate) fn shifted(&self, random: &mut Random) -> Self {
        let mut pixels = Vec::new();
        let mut labels = Vec::new();
        for at in random.shuffled(self.len() * SHIFTS) {
            let row = at / SHIFTS;
            let shift = at % SHIFTS;
            let image = self.images.row(row);
            for pixel in 0..PIXELS {
                // The source of this pixel, counted from 1. The coordinates 0 and `SIDE + 1` are outside the image.
                let y = pixel / SIDE + shift / 3;
                let x = pixel % SIDE + shift % 3;
                let inside = (1..=SIDE).contains(&y) && (1..=SIDE).contains(&x);
                pixels.push(if inside { image[(y - 1) * SIDE + x - 1] } else { 0.0 });
            }
            labels.push(self.labels.as_slice()[row]);
        }
        Self::from_parts(pixels, labels)
    }
}
