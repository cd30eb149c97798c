//! Writes handwritten digits to Parquet, and trains a network on shuffled batches that stream from there.
//!
//! `cargo run --release -p actinic-data --example stream_to_trainer`

use std::sync::Arc;

use actinic::prelude::*;
use actinic_data::{
    arrow::array::{ArrayRef, Float32Array, RecordBatch, UInt8Array},
    col, Aggregate, Dataset,
};
use actinic_train::nn::{argmax, softmax, Activation, Adam, Mlp};
use ndarray::{s, Ix2};

/// The number of pixels of an image. The table has one column for each pixel, and then the label.
const PIXELS: usize = 64;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let rt = Runtime::init()?;
    let folder = tempfile::tempdir()?;
    let (train, test) = actinic_train::Dataset::digits().split(360);
    let mut names = Vec::new();
    let mut columns: Vec<ArrayRef> = Vec::new();
    for pixel in 0..PIXELS {
        let values = train.features().column(pixel).to_vec();
        names.push(format!("pixel_{pixel}"));
        columns.push(Arc::new(Float32Array::from(values)));
    }
    names.push("label".to_owned());
    columns.push(Arc::new(UInt8Array::from(train.labels().to_vec())));
    let table = RecordBatch::try_from_iter(names.iter().zip(columns))?;
    let block = rt.put(table.into())?;
    Dataset::from_blocks([block]).write_parquet(folder.path())?;

    let digits = Dataset::read_parquet(folder.path()).block_bytes(200 << 10);
    let counts = digits.clone().group_by(["label"], [Aggregate::count()]).filter(col("count").gt(100));
    let frequent = counts.count()?;
    println!("{frequent} digits have over 100 images");

    let network = Mlp::new(PIXELS, &[32], 10, Activation::Relu);
    let mut parameters = network.initialize(1.0, &mut fastrand::Rng::with_seed(0));
    let mut adam = Adam::new(parameters.len());
    for epoch in 1..=5 {
        for batch in digits.clone().shuffle(epoch).tensors(&names, 32)? {
            let batch = batch?;
            let batch = batch.view().into_dimensionality::<Ix2>()?;
            let input = batch.slice(s![.., ..PIXELS]);
            let labels = batch.column(PIXELS);
            let forward = network.forward(&parameters, input);
            // The loop turns the scores of each image into its errors, in place: their softmax, minus 1 at the label.
            let mut errors = forward.output().clone();
            for (mut scores, label) in errors.rows_mut().into_iter().zip(labels) {
                if let Some(row) = scores.as_slice_mut() {
                    softmax(row);
                }
                scores[*label as usize] -= 1.0;
            }
            let mut gradient = vec![0.0; parameters.len()];
            network.backward(&parameters, input, &forward, errors, &mut gradient);
            adam.step(&mut parameters, &gradient, 0.01);
        }
        let forward = network.forward(&parameters, test.features());
        let guesses = forward.output().rows().into_iter().map(argmax);
        let right = guesses.zip(test.labels()).filter(|(guess, label)| *guess == usize::from(**label)).count();
        println!("epoch {epoch}: {:.0} % right", 100.0 * right as f64 / test.len() as f64);
    }
    Ok(())
}
