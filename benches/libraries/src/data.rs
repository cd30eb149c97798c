//! Three pipelines on the flights from New York in 2013. `peers/tables.py` runs the same ones, and all results must agree.

use std::path::Path;

use actinic::prelude::*;
use actinic_bench_harness::figures::record;
use actinic_data::{col, Aggregate, Dataset, JoinKind};

use crate::{median_of_three, script, Options, Outcome};

const PIPELINES: [&str; 3] = ["CSV: filter, group", "Parquet: filter, add a column, write", "Parquet: join, group"];

/// The sum of the column `count` of all groups. The groups must fit into one batch.
fn total(groups: Dataset) -> Outcome<u64> {
    let first_batch = groups.tensors(["count"], 10_000)?.next().ok_or("no groups")?;
    let counts = first_batch?;
    Ok(counts.as_slice().iter().map(|count| *count as u64).sum())
}

/// Runs the pipeline that `PIPELINES[number]` names. Returns a checksum that depends on all rows.
fn pipeline(number: usize, folder: &Path) -> Outcome<u64> {
    let flights = Dataset::read_parquet(folder.join("flights.parquet"));
    let aggregates = [Aggregate::count(), Aggregate::mean("arr_delay")];
    match number {
        0 => {
            let long = Dataset::read_csv(folder.join("flights.csv")).filter(col("distance").gt(500));
            total(long.group_by(["carrier", "origin"], aggregates))
        }
        1 => {
            let late = flights.filter(col("dep_delay").gt(0)).with_column("gain", col("dep_delay") - col("arr_delay"));
            let target = tempfile::tempdir()?;
            let written = late.write_parquet(&target)?;
            Ok(written.rows)
        }
        _ => {
            let planes = Dataset::read_parquet(folder.join("planes.parquet"));
            let joined = flights.join(planes, ["tailnum"], JoinKind::Inner);
            total(joined.group_by(["manufacturer"], aggregates))
        }
    }
}

fn write_synthetic(folder: &Path, rows: u64) -> Outcome {
    let flight = |n: u64| {
        let carrier = n % 16;
        let origin = n % 3;
        let tailnum = n % 4_000;
        let distance = n % 1_500;
        let dep_delay = n % 40;
        let arr_delay = n % 55;
        format!("C{carrier},O{origin},N{tailnum},{distance},{dep_delay},{arr_delay}\n")
    };
    let mut flights = "carrier,origin,tailnum,distance,dep_delay,arr_delay\n".to_owned();
    flights.extend((0..rows).map(flight));
    let mut planes = "tailnum,manufacturer\n".to_owned();
    planes.extend((0..3_000).map(|n| format!("N{n},M{}\n", n % 35)));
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
        None => {
            let rows = if options.is_quick { 10_000 } else { 5_000_000 };
            write_synthetic(synthetic.path(), rows)?;
            synthetic.path().to_owned()
        }
    };
    let mut ours = Vec::new();
    for (number, name) in PIPELINES.iter().enumerate() {
        let (median, result) = median_of_three(|| pipeline(number, &folder))?;
        println!("{name:<38} {:<11} {:>6.2} s", "Actinic", median.as_secs_f64());
        record(name, median.as_secs_f64(), "s")?;
        ours.push((median, result));
    }
    drop(rt);
    let Some(peers) = &options.peers else { return Ok(()) };
    let mut tools = vec!["Polars", "DataFusion"];
    if !options.is_without_ray {
        tools.push("Ray Data");
    }
    for tool in tools {
        let output = script(peers, "tables.py").arg(tool).arg(&folder).output()?;
        let text = String::from_utf8(output.stdout)?;
        let lines = text.lines().filter_map(|line| line.strip_prefix("RESULT "));
        let results: Vec<_> = lines.filter_map(|line| line.split_once(' ')).collect();
        if results.len() != ours.len() {
            return Err(format!("{tool} has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        for (number, (seconds, result)) in results.into_iter().enumerate() {
            let name = PIPELINES[number];
            let (our_time, expected) = ours[number];
            if result != expected.to_string() {
                return Err(format!("{name}: {tool} gives {result}, and Actinic {expected}").into());
            }
            let seconds: f64 = seconds.parse()?;
            record(&format!("{name} / {tool}"), seconds, "s")?;
            println!(
                "{name:<38} {tool:<11} {seconds:>6.2} s   Actinic has {:.2} × its speed",
                seconds / our_time.as_secs_f64()
            );
        }
    }
    Ok(())
}
