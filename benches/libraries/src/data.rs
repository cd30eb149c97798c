//! Three pipelines on the flights from New York in 2013. `peers/tables.py` runs the same ones, and all results must agree.

use std::{path::Path, time::Instant};

use actinic::prelude::*;
use actinic_data::{col, Aggregate, Dataset, JoinKind};

use crate::{figures::record, script, Options, Outcome};

const PIPELINES: [&str; 3] = ["CSV: filter, group", "Parquet: filter, add a column, write", "Parquet: join, group"];

/// Returns a number that depends on all rows.
fn pipeline(number: usize, folder: &Path) -> Outcome<u64> {
    let total = |groups: Dataset| -> Outcome<u64> {
        let counts = groups.tensors(["count"], 10_000)?.next().ok_or("no groups")??;
        Ok(counts.as_slice().iter().map(|count| *count as u64).sum())
    };
    let flights = Dataset::read_parquet(folder.join("flights.parquet"));
    let by = [Aggregate::count(), Aggregate::mean("arr_delay")];
    match number {
        0 => total(
            Dataset::read_csv(folder.join("flights.csv"))
                .filter(col("distance").gt(500))
                .group_by(["carrier", "origin"], by),
        ),
        1 => {
            let late = flights.filter(col("dep_delay").gt(0)).with_column("gain", col("dep_delay") - col("arr_delay"));
            Ok(late.write_parquet(tempfile::tempdir()?)?.rows)
        }
        _ => total(
            flights
                .join(Dataset::read_parquet(folder.join("planes.parquet")), ["tailnum"], JoinKind::Inner)
                .group_by(["manufacturer"], by),
        ),
    }
}

fn write_synthetic(folder: &Path, rows: u64) -> Outcome {
    let flight = |n: u64| format!("C{},O{},N{},{},{},{}\n", n % 16, n % 3, n % 4_000, n % 1_500, n % 40, n % 55);
    let flights =
        "carrier,origin,tailnum,distance,dep_delay,arr_delay\n".to_owned() + &(0..rows).map(flight).collect::<String>();
    let planes =
        "tailnum,manufacturer\n".to_owned() + &(0..3_000).map(|n| format!("N{n},M{}\n", n % 35)).collect::<String>();
    for (name, text) in [("flights", flights), ("planes", planes)] {
        let csv = folder.join(format!("{name}.csv"));
        std::fs::write(&csv, text)?;
        Dataset::read_csv(csv).write_parquet(folder.join(format!("{name}.parquet")))?;
    }
    Ok(())
}

pub(crate) fn run(options: &Options) -> Outcome {
    let rt = Runtime::init()?;
    let synthetic = tempfile::tempdir()?;
    let folder = match &options.peers {
        Some(peers) => peers.join("flights"),
        None => write_synthetic(synthetic.path(), if options.is_quick { 10_000 } else { 5_000_000 })
            .map(|()| synthetic.path().to_owned())?,
    };
    let mut ours = Vec::new();
    for (number, name) in PIPELINES.iter().enumerate() {
        let timed = |_| {
            let began = Instant::now();
            pipeline(number, &folder).map(|result| (began.elapsed(), result))
        };
        let mut runs = (0..3).map(timed).collect::<Outcome<Vec<_>>>()?;
        runs.sort();
        println!("{name:<38} {:<11} {:>6.2} s", "Actinic", runs[1].0.as_secs_f64());
        record(name, runs[1].0.as_secs_f64(), "s")?;
        ours.push(runs[1]);
    }
    drop(rt);
    for tool in ["Polars", "DataFusion"].into_iter().chain((!options.is_without_ray).then_some("Ray Data")) {
        let Some(peers) = &options.peers else { break };
        let output = script(peers, "tables.py").arg(tool).arg(&folder).output()?;
        let text = String::from_utf8(output.stdout)?;
        let results: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("RESULT ")?.split_once(' ')).collect();
        if results.len() != ours.len() {
            return Err(format!("{tool} has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        for ((name, (time, expected)), (seconds, result)) in PIPELINES.iter().zip(&ours).zip(results) {
            (result == expected.to_string())
                .then_some(())
                .ok_or(format!("{name}: {tool} gives {result}, and Actinic {expected}"))?;
            let seconds: f64 = seconds.parse()?;
            record(&format!("{name} / {tool}"), seconds, "s")?;
            println!(
                "{name:<38} {tool:<11} {seconds:>6.2} s   Actinic has {:.2} × its speed",
                seconds / time.as_secs_f64()
            );
        }
    }
    Ok(())
}
