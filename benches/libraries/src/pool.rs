//! How busy a pool of actors is with one small file, and how the memory of a pipeline follows its input.

use std::{
    fs,
    io::{BufWriter, Write},
    path::Path,
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

use actinic::prelude::*;
use actinic_data::{
    arrow::{array, error::ArrowError},
    col, Dataset, RecordBatch,
};

use crate::{figures::record, output_of, script, Options, Outcome};

const ACTORS: usize = 4;
const BATCH_ROWS: usize = 64;
/// As for a model on a GPU, the actor only waits.
const BATCH_TIME: Duration = Duration::from_millis(20);

fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

#[remote]
struct Model;

#[remote]
impl Model {
    fn new() -> Self {
        Self
    }

    /// Returns when the call began and ended.
    fn infer(&mut self, _batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
        let began = now();
        std::thread::sleep(BATCH_TIME);
        let time = |at: f64| std::sync::Arc::new(array::Float64Array::from(vec![at])) as array::ArrayRef;
        Ok(array::RecordBatch::try_from_iter([("began", time(began)), ("ended", time(now()))])?.into())
    }
}

fn write_prompts(path: &Path, rows: u64) -> Outcome {
    let mut file = BufWriter::new(fs::File::create(path)?);
    writeln!(file, "id,prompt")?;
    (0..rows).try_for_each(|id| {
        writeln!(file, "{id},Describe the item {} in one sentence", id.wrapping_mul(2_654_435_761))
    })?;
    Ok(file.flush()?)
}

/// The share of the time in which the actors work, from the first call to the last.
fn busy_share(prompts: &Path) -> Outcome<f64> {
    let models = (0..ACTORS).map(|_| Model::remote()).collect();
    let calls =
        Dataset::read_csv(prompts).map_batches_on(models, |model, batch| model.infer(batch)).batch_rows(BATCH_ROWS);
    let calls = calls.rows::<(f64, f64)>()?.collect::<Result<Vec<_>, _>>()?;
    let (first, last) = calls.iter().fold((f64::MAX, 0.0), |(first, last), call| (call.0.min(first), call.1.max(last)));
    Ok(calls.iter().map(|(began, ended)| ended - began).sum::<f64>() / (last - first) / ACTORS as f64)
}

/// Converts the file in this process, and prints its peak of resident bytes.
pub(crate) fn convert(prompts: &Path) -> Outcome {
    let _rt = Runtime::init()?;
    Dataset::read_csv(prompts).filter(col("id").gt(0)).progress(false).write_parquet(tempfile::tempdir()?)?;
    let status = fs::read_to_string("/proc/self/status")?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    println!("{}", kib.ok_or("the peak of the memory is unknown")?.parse::<u64>()? << 10);
    Ok(())
}

pub(crate) fn run(options: &Options) -> Outcome {
    let folder = tempfile::tempdir()?;
    let prompts = folder.path().join("prompts.csv");
    write_prompts(&prompts, if options.is_quick { 2_000 } else { 100_000 })?;
    let rt = Runtime::init()?;
    let mut shares = vec![("embedded".to_owned(), busy_share(&prompts)?)];
    drop(rt);
    let cluster = actinic::cluster::Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]])?;
    let rt = Runtime::builder().address(cluster.address()).init()?;
    shares.push(("on two nodes".to_owned(), busy_share(&prompts)?));
    drop((rt, cluster));
    if let Some(peers) = options.peers.as_ref().filter(|_| !options.is_without_ray) {
        let settings = [ACTORS.to_string(), BATCH_ROWS.to_string(), BATCH_TIME.as_secs_f64().to_string()];
        let output = output_of(script(peers, "ray_pool.py").arg(&prompts).args(settings))?;
        let share = output.lines().find_map(|line| line.strip_prefix("RESULT ")).ok_or("Ray Data gives no result")?;
        shares.push(("in Ray Data".to_owned(), share.parse()?));
    }
    for (place, share) in shares {
        println!("a pool of {ACTORS} actors {place} is {:.1} % busy", 100.0 * share);
        record(&format!("pool / {place}"), share, "")?;
    }
    for times in [1, 10] {
        write_prompts(&prompts, times * if options.is_quick { 2_000 } else { 5_000_000 })?;
        let peak: f64 =
            output_of(Command::new(std::env::current_exe()?).arg("--convert").arg(&prompts))?.trim().parse()?;
        println!("{} MB of CSV to Parquet: a peak of {:.0} MB", fs::metadata(&prompts)?.len() / 1_000_000, peak / 1e6);
        record(&format!("peak / {times}"), peak, "B")?;
    }
    Ok(())
}
