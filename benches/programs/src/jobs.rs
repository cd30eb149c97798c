//! The resources that a node retains after many short jobs, each with a different executable.

use std::{fs, io::Write, path::Path, process::Command};

use actinic::{
    cluster::Cluster,
    prelude::*,
    state::{JobRow, StateQuery},
};
use actinic_bench_harness::{cluster::connect, machine};

use crate::Outcome;

const TABLE_ROWS: u32 = 10;

#[remote]
fn greet(job: u32) -> u32 {
    println!("job {job} has run a task");
    job
}

pub(crate) fn run_one(address: &str) -> Outcome<()> {
    let rt = Runtime::builder().address(address).init()?;
    let job = std::process::id();
    let greeted = rt.get(greet.remote(job))?;
    if greeted != job {
        return Err("the task has a wrong result".into());
    }
    Ok(())
}

fn megabytes_in(folder: &Path) -> f64 {
    machine::bytes_in(folder) as f64 / 1e6
}

fn resident_megabytes(process: u32) -> Outcome<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let bytes = machine::status_bytes(&status, "RssAnon").ok_or("/proc has an unknown format")?;
    Ok(bytes as f64 / 1e6)
}

pub(crate) fn run(count: u32) -> Outcome<()> {
    let folder = tempfile::tempdir()?;
    let gcs = folder.path().join("gcs");
    let history = folder.path().join("history");
    let program = folder.path().join("program");
    let mut cluster = Cluster::builder().gcs_folder(&gcs).history_folder(&history).start(&[&[("CPU", 1.0)]])?;
    let node = cluster.nodes()[0].pid();
    let own_program = std::env::current_exe()?;
    fs::copy(own_program, &program)?;
    println!("\n| jobs | executables | control store | history | memory | open files | rows of jobs |\n|--:|--:|--:|--:|--:|--:|--:|");
    for job in 1..=count {
        // An appended byte makes the executable different. The loader ignores bytes after the end of a program.
        fs::File::options().append(true).open(&program)?.write_all(b" ")?;
        let output = Command::new(&program).args(["one-job", cluster.address()]).output()?;
        if !output.status.success() {
            return Err(format!("job {job} has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        if job.is_multiple_of(count.div_ceil(TABLE_ROWS)) {
            let exe = megabytes_in(&gcs.join("node-0/exe"));
            let store = megabytes_in(&gcs.join("node-0/shard-0"));
            let history = megabytes_in(&history);
            let memory = resident_megabytes(node)?;
            let files = fs::read_dir(format!("/proc/{node}/fd"))?.count();
            let rt = connect(&cluster)?;
            let rows = rt.state().list::<JobRow>(&StateQuery::new())?.total;
            drop(rt);
            println!("| {job} | {exe:.0} MB | {store:.1} MB | {history:.1} MB | {memory:.0} MB | {files} | {rows} |");
        }
    }
    Ok(())
}
