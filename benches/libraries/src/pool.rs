//! Measures how busy one small file keeps a pool of actors, and how the memory of a pipeline depends on the size of its input.

use std::{
    fs,
    io::{BufWriter, Write},
    path::Path,
    process::Command,
};

use actinic::prelude::*;
use actinic_bench_harness::{cluster::connect, figures::record, machine::status_bytes, timing::since_epoch};
use actinic_data::{
    arrow::{array, error::ArrowError},
    col, Dataset, RecordBatch,
};

use crate::{output_of, script, Options, Outcome};

const ACTORS: usize = 4;
const BATCH_ROWS: usize = 64;
/// The time per batch. The actor only waits, as it would for a model on a GPU.
const BATCH_TIME: Duration = Duration::from_millis(20);

fn now() -> f64 {
    since_epoch().as_secs_f64()
}

fn column_of(time: f64) -> array::ArrayRef {
    std::sync::Arc::new(array::Float64Array::from(vec![time]))
}

#[remote]
struct Model;

#[remote]
impl Model {
    fn new() -> Self {
        Self
    }

    /// Returns the start time and the end time of the call.
    fn infer(&mut self, _batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
        let began = now();
        std::thread::sleep(BATCH_TIME);
        let times = array::RecordBatch::try_from_iter([("began", column_of(began)), ("ended", column_of(now()))])?;
        Ok(times.into())
    }
}

fn write_prompts(path: &Path, rows: u64) -> Outcome {
    let mut file = BufWriter::new(fs::File::create(path)?);
    writeln!(file, "id,prompt")?;
    for id in 0..rows {
        let item = id.wrapping_mul(2_654_435_761);
        writeln!(file, "{id},Describe the item {item} in one sentence")?;
    }
    Ok(file.flush()?)
}

/// The share of the time in which the actors work, from the first call to the last.
fn busy_share(prompts: &Path) -> Outcome<f64> {
    let models = (0..ACTORS).map(|_| Model::remote()).collect();
    let inferred =
        Dataset::read_csv(prompts).map_batches_on(models, |model, batch| model.infer(batch)).batch_rows(BATCH_ROWS);
    let calls = inferred.rows::<(f64, f64)>()?.collect::<Result<Vec<_>, _>>()?;
    let first_began = calls.iter().map(|(began, _)| *began).fold(f64::MAX, f64::min);
    let last_ended = calls.iter().map(|(_, ended)| *ended).fold(0.0, f64::max);
    let busy_seconds: f64 = calls.iter().map(|(began, ended)| ended - began).sum();
    Ok(busy_seconds / (last_ended - first_began) / ACTORS as f64)
}

/// Converts the file in this process, and prints the peak resident memory of the process, in bytes.
pub(crate) fn convert(prompts: &Path) -> Outcome {
    let _rt = Runtime::init()?;
    let target = tempfile::tempdir()?;
    Dataset::read_csv(prompts).filter(col("id").gt(0)).progress(false).write_parquet(&target)?;
    let status = fs::read_to_string("/proc/self/status")?;
    let peak = status_bytes(&status, "VmHWM").ok_or("the peak of the memory is unknown")?;
    println!("{peak}");
    Ok(())
}

pub(crate) fn run(options: &Options) -> Outcome {
    let folder = tempfile::tempdir()?;
    let prompts = folder.path().join("prompts.csv");
    write_prompts(&prompts, if options.is_quick { 2_000 } else { 100_000 })?;
    let rt = Runtime::init()?;
    let share = busy_share(&prompts)?;
    let mut shares = vec![("embedded".to_owned(), share)];
    drop(rt);
    let cluster = actinic::cluster::Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]])?;
    let rt = connect(&cluster)?;
    let share = busy_share(&prompts)?;
    shares.push(("on two nodes".to_owned(), share));
    drop(rt);
    drop(cluster);
    if let Some(peers) = &options.peers
        && !options.is_without_ray
    {
        let settings = [ACTORS.to_string(), BATCH_ROWS.to_string(), BATCH_TIME.as_secs_f64().to_string()];
        let output = output_of(script(peers, "ray_pool.py").arg(&prompts).args(settings))?;
        let share = output.lines().find_map(|line| line.strip_prefix("RESULT ")).ok_or("Ray Data gives no result")?;
        let share = share.parse()?;
        shares.push(("in Ray Data".to_owned(), share));
    }
    for (place, share) in shares {
        println!("a pool of {ACTORS} actors {place} is {:.1} % busy", 100.0 * share);
        record(&format!("pool / {place}"), share, "")?;
    }
    let rows = if options.is_quick { 2_000 } else { 5_000_000 };
    for factor in [1, 10] {
        write_prompts(&prompts, factor * rows)?;
        let program = std::env::current_exe()?;
        let printed = output_of(Command::new(program).arg("--convert").arg(&prompts))?;
        let peak: f64 = printed.trim().parse()?;
        let csv_bytes = fs::metadata(&prompts)?.len();
        println!("{} MB of CSV to Parquet: a peak of {:.0} MB", csv_bytes / 1_000_000, peak / 1e6);
        record(&format!("peak / {factor}"), peak, "B")?;
    }
    Ok(())
}
