//! The 22 queries of TPC-H, with the parameters that its specification validates with. DuckDB checks the answers.
//!
//! The crate `tpchgen` has the texts, and its command makes the tables. These are no official results of that benchmark.

use std::{collections::BTreeMap, fs, path::Path, process::Command, time::Instant};

use actinic::{cluster::Cluster, prelude::*};
use actinic_data::{sql, Dataset};

use crate::{figures::record, output_of, peer, script, Options, Outcome};

const TABLES: [&str; 8] = ["customer", "lineitem", "nation", "orders", "part", "partsupp", "region", "supplier"];
/// On the cluster, a node is killed during this query, which scans the largest table three times.
const KILLED_IN: usize = 21;

/// The parameters of each query, and its end: a key that decides ties, and the limit of its rows.
const QUERIES: [(&str, &str); 22] = [
    ("90", ""),
    ("15|BRASS|EUROPE", " limit 100"),
    ("BUILDING|1995-03-15", ", l_orderkey limit 10"),
    ("1993-07-01", ""),
    ("ASIA|1994-01-01", ""),
    ("1994-01-01|0.06|24", ""),
    ("FRANCE|GERMANY", ""),
    ("BRAZIL|AMERICA|ECONOMY ANODIZED STEEL", ""),
    ("green", ""),
    ("1993-10-01", ", c_custkey limit 20"),
    ("GERMANY|0.0001", ", ps_partkey"),
    ("MAIL|SHIP|1994-01-01", ""),
    ("special|requests", ""),
    ("1995-09-01", ""),
    ("1996-01-01", ""),
    ("Brand#45|MEDIUM POLISHED|49|14|23|45|19|3|36|9", ""),
    ("Brand#23|MED BOX", ""),
    ("300", ", o_orderkey limit 100"),
    ("Brand#12|Brand#23|Brand#34|1|10|20", ""),
    ("forest|1994-01-01|CANADA", ""),
    ("SAUDI ARABIA", " limit 100"),
    ("13|31|23|29|30|18|17", ""),
];

fn text(number: usize) -> Outcome<String> {
    let (parameters, end) = QUERIES[number - 1];
    let mut text = tpchgen::q_and_a::queries::query(number as i32).ok_or("a query is missing")?.to_owned();
    for (at, value) in parameters.split('|').enumerate().collect::<Vec<_>>().into_iter().rev() {
        text = text.replace(&format!(":{}", at + 1), value);
    }
    // The view of query 15 becomes a part of it.
    let text = text.replace("day (3)", "day").replace("revenue:s", "revenue");
    let text = match text.split(';').collect::<Vec<_>>()[..] {
        [view, query, _drop, _] => {
            format!("{}) {query}", view.replace("create view", "with").replacen(" as", " as (", 1))
        }
        _ => text.replace(';', ""),
    };
    Ok(text.trim_end().to_owned() + end)
}

fn query(number: usize, folder: &Path) -> Outcome<Dataset> {
    let table = |name| (name, Dataset::read_parquet(folder.join(format!("{name}.parquet"))));
    Ok(sql(&text(number)?, TABLES.map(table)).progress(false))
}

/// With the interpreter of `scripts/python.sh`.
fn python(command: &str, folder: &Path, scale: f64) -> Outcome<String> {
    let python = std::env::var_os("ACTINIC_PYTHON").ok_or("set ACTINIC_PYTHON to the output of scripts/python.sh")?;
    output_of(Command::new(python).arg(peer("tpch.py")).arg(command).arg(folder).arg(scale.to_string()))
}

/// Writes all answers, and lets DuckDB compare them. `before` gets the number of each query.
fn check(place: &str, folder: &Path, mut before: impl FnMut(usize) -> Outcome) -> Outcome {
    let began = Instant::now();
    for number in 1..=QUERIES.len() {
        before(number)?;
        query(number, folder)?.write_parquet(folder.join(format!("answers/{number}")))?;
    }
    print!("TPC-H {place}, {:.1} s: {}", began.elapsed().as_secs_f64(), python("check", folder, 0.0)?);
    Ok(fs::remove_dir_all(folder.join("answers"))?)
}

fn check_on_cluster(folder: &Path) -> Outcome {
    let mut cluster = Cluster::builder().gcs_replicas(3).start(&[&[("CPU", 1.0)][..]; 3])?;
    let rt = Runtime::builder().address(cluster.address()).init()?;
    let victim = &mut cluster.nodes()[2];
    std::thread::scope(|scope| {
        let (start, started) = std::sync::mpsc::channel();
        let rt = &rt;
        let killer = scope.spawn(move || {
            let finished = started.recv().unwrap_or(0);
            // Tasks of the query have ended, and others run.
            while rt.stats().tasks_finished < finished + 2 {
                std::thread::yield_now();
            }
            victim.kill()
        });
        let before = move |number| match number {
            KILLED_IN => Ok(start.send(rt.stats().tasks_finished)?),
            _ => Ok(()),
        };
        check("on three nodes, of which one is killed", folder, before)?;
        Ok(killer.join().map_err(|_| "the thread that kills has panicked")??)
    })
}

/// The seconds of each query that a tool can run.
fn times_of(tool: &str, peers: &Path, folder: &Path) -> Outcome<BTreeMap<usize, f64>> {
    let output = output_of(script(peers, "tpch.py").arg(tool).arg(folder))?;
    let results = output.lines().filter_map(|line| line.strip_prefix("RESULT ")?.split_once(' '));
    results.map(|(number, seconds)| Ok((number.parse()?, seconds.parse()?))).collect()
}

fn own_times(folder: &Path) -> Outcome<BTreeMap<usize, f64>> {
    let median = |number| {
        let timed = |_| {
            let began = Instant::now();
            query(number, folder)?.collect()?;
            Ok(began.elapsed())
        };
        let mut runs = (0..3).map(timed).collect::<Outcome<Vec<_>>>()?;
        runs.sort();
        Ok((number, runs[1].as_secs_f64()))
    };
    (1..=QUERIES.len()).map(median).collect()
}

pub(crate) fn run(options: &Options) -> Outcome {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    python("generate", folder, options.scale.unwrap_or(if options.is_quick { 0.01 } else { 1.0 }))?;
    for number in 1..=QUERIES.len() {
        fs::write(folder.join(format!("{number}.sql")), text(number)?)?;
    }
    check_on_cluster(folder)?;
    let rt = Runtime::init()?;
    check("embedded", folder, |_| Ok(()))?;
    let Some(peers) = &options.peers else { return Ok(()) };
    let own = own_times(folder)?;
    drop(rt);
    record("TPC-H", own.values().sum(), "s")?;
    for tool in ["DataFusion"].into_iter().chain((!options.is_without_ray).then_some("Ray Data")) {
        let theirs = times_of(tool, peers, folder)?;
        for (number, seconds) in &theirs {
            println!("query {number:<3} Actinic {:>6.2} s   {tool:<11} {seconds:>6.2} s", own[number]);
        }
        let ours: f64 = theirs.keys().map(|number| own[number]).sum();
        let seconds: f64 = theirs.values().sum();
        println!(
            "{} queries: Actinic {ours:.2} s, {tool} {seconds:.2} s; Actinic takes {:.2} × its time",
            theirs.len(),
            ours / seconds
        );
        record(&format!("TPC-H / {tool}"), seconds, "s")?;
    }
    Ok(())
}
