//! The 22 queries of TPC-H, with the validation parameters from its specification. DuckDB checks the answers.
//!
//! The crate `tpchgen` has the query texts, and its command generates the tables. The figures are not official TPC-H results.

use std::{collections::BTreeMap, fs, path::Path, process::Command, time::Instant};

use actinic::{cluster::Cluster, prelude::*};
use actinic_bench_harness::{cluster::connect, figures::record};
use actinic_data::{sql, Dataset};

use crate::{median_of_three, output_of, peer, script, Options, Outcome};

const TABLES: [&str; 8] = ["customer", "lineitem", "nation", "orders", "part", "partsupp", "region", "supplier"];
/// On the cluster, a node is killed during this query, which scans the largest table three times.
const KILLED_IN_QUERY: usize = 21;

/// The parameters of each query, and a suffix for its text: a sort key that breaks ties, and the row limit.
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
    let (parameters, suffix) = QUERIES[number - 1];
    let template = tpchgen::q_and_a::queries::query(number as i32).ok_or("a query is missing")?;
    let mut text = template.to_owned();
    let values: Vec<&str> = parameters.split('|').collect();
    // The last parameter is replaced first, since `:1` is a prefix of `:10`.
    for (at, value) in values.into_iter().enumerate().rev() {
        text = text.replace(&format!(":{}", at + 1), value);
    }
    let text = text.replace("day (3)", "day").replace("revenue:s", "revenue");
    let statements: Vec<&str> = text.split(';').collect();
    let text = match statements[..] {
        // The view of query 15 becomes a `with` clause of the query.
        [view, query, _drop, _] => {
            let with_clause = view.replace("create view", "with").replacen(" as", " as (", 1);
            format!("{with_clause}) {query}")
        }
        _ => text.replace(';', ""),
    };
    Ok(text.trim_end().to_owned() + suffix)
}

fn query(number: usize, folder: &Path) -> Outcome<Dataset> {
    let table = |name| (name, Dataset::read_parquet(folder.join(format!("{name}.parquet"))));
    let text = text(number)?;
    Ok(sql(&text, TABLES.map(table)).progress(false))
}

/// Runs a command of `peers/tpch.py` with the interpreter of `scripts/python.sh`.
fn python(command: &str, folder: &Path, scale: f64) -> Outcome<String> {
    let python = std::env::var_os("ACTINIC_PYTHON").ok_or("set ACTINIC_PYTHON to the output of scripts/python.sh")?;
    output_of(Command::new(python).arg(peer("tpch.py")).arg(command).arg(folder).arg(scale.to_string()))
}

/// Writes all answers, and lets DuckDB compare them. `before` is called before each query, with the query's number.
fn check(place: &str, folder: &Path, mut before: impl FnMut(usize) -> Outcome) -> Outcome {
    let began = Instant::now();
    for number in 1..=QUERIES.len() {
        before(number)?;
        query(number, folder)?.write_parquet(folder.join(format!("answers/{number}")))?;
    }
    let seconds = began.elapsed().as_secs_f64();
    let unused_scale = 0.0;
    let verdict = python("check", folder, unused_scale)?;
    print!("TPC-H {place}, {seconds:.1} s: {verdict}");
    Ok(fs::remove_dir_all(folder.join("answers"))?)
}

fn check_on_cluster(folder: &Path) -> Outcome {
    let resources: &[_] = &[("CPU", 1.0)];
    let mut cluster = Cluster::builder().gcs_replicas(3).start(&[resources; 3])?;
    let rt = connect(&cluster)?;
    let victim = &mut cluster.nodes()[2];
    std::thread::scope(|scope| {
        let (start, started) = std::sync::mpsc::channel();
        let rt = &rt;
        let killer = scope.spawn(move || {
            // `recv` fails only if `check` has failed before that query.
            let finished_before = started.recv().unwrap_or(0);
            // Waits until two tasks of the query have ended, so that the kill comes while other tasks run.
            while rt.stats().tasks_finished < finished_before + 2 {
                std::thread::yield_now();
            }
            victim.kill()
        });
        let before = move |number| {
            if number == KILLED_IN_QUERY {
                start.send(rt.stats().tasks_finished)?;
            }
            Ok(())
        };
        check("on three nodes, of which one is killed", folder, before)?;
        let killed = killer.join().map_err(|_| "the thread that kills has panicked")?;
        Ok(killed?)
    })
}

/// The seconds of each query that a tool can run.
fn times_of(tool: &str, peers: &Path, folder: &Path) -> Outcome<BTreeMap<usize, f64>> {
    let output = output_of(script(peers, "tpch.py").arg(tool).arg(folder))?;
    let mut times = BTreeMap::new();
    for line in output.lines() {
        if let Some(result) = line.strip_prefix("RESULT ")
            && let Some((number, seconds)) = result.split_once(' ')
        {
            let number = number.parse()?;
            let seconds = seconds.parse()?;
            times.insert(number, seconds);
        }
    }
    Ok(times)
}

fn own_times(folder: &Path) -> Outcome<BTreeMap<usize, f64>> {
    let mut times = BTreeMap::new();
    for number in 1..=QUERIES.len() {
        let (median, ()) = median_of_three(|| {
            query(number, folder)?.collect()?;
            Ok(())
        })?;
        times.insert(number, median.as_secs_f64());
    }
    Ok(times)
}

pub(crate) fn run(options: &Options) -> Outcome {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let default_scale = if options.is_quick { 0.01 } else { 1.0 };
    python("generate", folder, options.scale.unwrap_or(default_scale))?;
    for number in 1..=QUERIES.len() {
        let text = text(number)?;
        fs::write(folder.join(format!("{number}.sql")), text)?;
    }
    check_on_cluster(folder)?;
    let rt = Runtime::init()?;
    check("embedded", folder, |_| Ok(()))?;
    let Some(peers) = &options.peers else { return Ok(()) };
    let our_times = own_times(folder)?;
    drop(rt);
    record("TPC-H", our_times.values().sum(), "s")?;
    let mut tools = vec!["DataFusion"];
    if !options.is_without_ray {
        tools.push("Ray Data");
    }
    for tool in tools {
        let their_times = times_of(tool, peers, folder)?;
        for (number, seconds) in &their_times {
            println!("query {number:<3} Actinic {:>6.2} s   {tool:<11} {seconds:>6.2} s", our_times[number]);
        }
        let our_seconds: f64 = their_times.keys().map(|number| our_times[number]).sum();
        let their_seconds: f64 = their_times.values().sum();
        println!(
            "{} queries: Actinic {our_seconds:.2} s, {tool} {their_seconds:.2} s; Actinic takes {:.2} × its time",
            their_times.len(),
            our_seconds / their_seconds
        );
        record(&format!("TPC-H / {tool}"), their_seconds, "s")?;
    }
    Ok(())
}
