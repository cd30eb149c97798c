//! What a node keeps of many short jobs, each with another executable.

use std::{fs, io::Write, path::Path, process::Command};

use actinic::{
    cluster::Cluster,
    prelude::*,
    state::{JobRow, StateQuery},
};

use crate::Outcome;

const ROWS: u32 = 10;

#[remote]
fn greet(job: u32) -> u32 {
    println!("job {job} has run a task");
    job
}

pub(crate) fn run_one(address: &str) -> Outcome<()> {
    let rt = Runtime::builder().address(address).init()?;
    let job = std::process::id();
    (rt.get(greet.remote(job))? == job).then_some(()).ok_or_else(|| "the task has a wrong result".into())
}

/// The size of the files in a folder and below it. Those that are deleted meanwhile do not count.
fn megabytes_in(folder: &Path) -> f64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => megabytes_in(&entry.path()),
        meta => meta.map_or(0.0, |meta| meta.len() as f64 / 1e6),
    };
    fs::read_dir(folder).into_iter().flatten().flatten().map(size).sum()
}

fn resident_megabytes(process: u32) -> Outcome<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).ok_or("/proc has an unknown format")?;
    Ok(line.trim_end_matches("kB").trim().parse::<f64>()? * 1_024.0 / 1e6)
}

pub(crate) fn run(count: u32) -> Outcome<()> {
    let folder = tempfile::tempdir()?;
    let [gcs, history, program] = ["gcs", "history", "program"].map(|name| folder.path().join(name));
    let mut cluster = Cluster::builder().gcs_folder(&gcs).history_folder(&history).start(&[&[("CPU", 1.0)]])?;
    let node = cluster.nodes()[0].pid();
    fs::copy(std::env::current_exe()?, &program)?;
    println!("\n| jobs | executables | control store | history | memory | open files | rows of jobs |\n|--:|--:|--:|--:|--:|--:|--:|");
    for job in 1..=count {
        // The loader ignores bytes after the end of a program.
        fs::File::options().append(true).open(&program)?.write_all(b" ")?;
        let output = Command::new(&program).args(["one-job", cluster.address()]).output()?;
        if !output.status.success() {
            return Err(format!("job {job} has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        if job.is_multiple_of(count.div_ceil(ROWS)) {
            let [exe, store] = ["exe", "shard-0"].map(|part| megabytes_in(&gcs.join("node-0").join(part)));
            let history = megabytes_in(&history);
            let memory = resident_megabytes(node)?;
            let files = fs::read_dir(format!("/proc/{node}/fd"))?.count();
            let rows =
                Runtime::builder().address(cluster.address()).init()?.state().list::<JobRow>(&StateQuery::new())?.total;
            println!("| {job} | {exe:.0} MB | {store:.1} MB | {history:.1} MB | {memory:.0} MB | {files} | {rows} |");
        }
    }
    Ok(())
}
