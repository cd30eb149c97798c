//! Batch inference: lines of text from files or an object store, their embeddings from a pool of actors, and partitioned Parquet.
//!
//! `cargo run --profile demo -p actinic-models --features data -- index 's3://texts/*.gz' s3://texts/vectors`

use std::sync::Arc;

use actinic::prelude::*;
use actinic_data::{
    arrow::{
        array::{self, ArrayRef, AsArray, ListArray},
        datatypes::Float32Type,
    },
    call, col, lit, Dataset, Files, Output, RecordBatch,
};

use crate::{
    embedder::{self, Embedder, BATCH_MAX},
    Failure, Outcome, Replicas,
};

#[derive(clap::Args)]
pub(crate) struct Settings {
    /// Text files: a path, a pattern or a URL. They can be compressed.
    input: String,
    /// The folder or the URL of the result. It gets a folder `source=NAME` for each file.
    output: String,
    /// A name at the Hugging Face hub, or a folder.
    #[arg(long, default_value = embedder::MODEL)]
    model: String,
    /// The copies of the model.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..))]
    actors: u16,
    /// The text in a block. A crash loses only the blocks that are under way.
    #[arg(long, default_value_t = 1 << 20)]
    block_bytes: u64,
}

#[remote(max_restarts = 3, max_task_retries = 3)]
struct Indexer(Embedder);

#[remote]
impl Indexer {
    fn new(model: String) -> Result<Self, Failure> {
        Embedder::new(model).map(Self)
    }

    /// Adds the column `embedding`. It is null for a text that is too long for the model.
    fn embed(&self, rows: RecordBatch) -> Result<RecordBatch, Failure> {
        let texts = rows["text"].as_string::<i32>().iter().map(|text| text.unwrap_or_default().to_owned());
        let answers = self.0.embed(texts.collect())?;
        let vectors = answers.into_iter().map(|answer| {
            let components = answer.ok()?.vector.as_slice().to_vec();
            Some(components.into_iter().map(Some))
        });
        let vectors = ListArray::from_iter_primitive::<Float32Type, _, _>(vectors);
        let columns: [(&str, ArrayRef); 3] =
            [("source", rows["source"].clone()), ("text", rows["text"].clone()), ("embedding", Arc::new(vectors))];
        Ok(array::RecordBatch::try_from_iter(columns)?.into())
    }
}

pub(crate) fn run(settings: &Settings) -> Outcome {
    let _rt = Runtime::init()?;
    let Replicas { model, count } = Replicas::new(&settings.model, settings.actors.into())?;
    let indexers = (0..count).map(|_| Indexer::remote(model.clone())).collect();
    let written = Dataset::read(Files::lines(&settings.input).path_column("path"))
        .block_bytes(settings.block_bytes)
        .filter(col("text").ne(""))
        .with_column("source", call("split_part", [col("path"), lit("/"), lit(-1)]))
        .map_batches_on(indexers, |actor, rows| actor.embed(rows))
        .batch_rows(BATCH_MAX)
        .write(Output::parquet(&settings.output).partition_by(["source"]))?;
    println!("{} rows in {} files; {} files were kept", written.rows, written.files, written.resumed_files);
    Ok(())
}
