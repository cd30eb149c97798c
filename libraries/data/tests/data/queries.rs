//! Generated queries on small tables, in SQL and with the methods. Each gives DuckDB's answer, or an error.
//!
//! `ACTINIC_QUERY_SEEDS=0..400` runs 20,000 of them. With `ACTINIC_QUERY_TIMES=1`, all are on times.

use arrow::{
    array::{
        BooleanArray, Date32Array, Decimal128Array, Float32Array, Float64Array, Int32Array, StringArray,
        TimestampMicrosecondArray,
    },
    util::display::{ArrayFormatter, FormatOptions},
};
use serde_json::json;

use super::*;

#[path = "queries/expressions.rs"]
mod expressions;
#[path = "queries/shapes.rs"]
mod shapes;
#[path = "queries/times.rs"]
mod times;

/// The first letter of each begins the names of its columns. They are not in the order of the alphabet.
const TABLES: [&str; 3] = ["orders", "customers", "items"];
const QUERIES_OF_SEED: usize = 50;
const CENTS: [i64; 10] = [6_999, 10, 20, 30, 50, 0, -250, 100, 1_999, 2_000_050];
const TEXTS: [&str; 7] = ["a", "b", "ab", "Ab", "", " a ", "Köln"];

fn table(random: &mut fastrand::Rng, name: &str) -> RecordBatch {
    fn values<T: Copy>(random: &mut fastrand::Rng, rows: usize, usual: &[T], rare: &[T]) -> Vec<Option<T>> {
        let pool = [usual, if random.u8(..3) == 0 { rare } else { &[] }].concat();
        let nulls = random.choice([0, 2, 2, 2, 2, 5, 10]).unwrap();
        (0..rows).map(|_| (random.u8(..10) >= nulls).then(|| pool[random.usize(..pool.len())])).collect()
    }
    let rows = random.choice([0, 1, 3, 8, 8, 20, 30]).unwrap();
    let prices = CENTS.map(|cents| cents as f64 / 100.0);
    let decimals = Decimal128Array::from(values(random, rows, &CENTS.map(i128::from), &[999_999_999_999]));
    let mut times = || TimestampMicrosecondArray::from(values(random, rows, &times::USUAL, &times::RARE));
    let plain_times = times();
    let zoned_times = times().with_timezone("America/New_York");
    let columns: [(&str, ArrayRef); 11] = [
        ("p", Arc::new(plain_times)),
        ("z", Arc::new(zoned_times)),
        ("id", Arc::new(Int64Array::from_iter_values(0..rows as i64))),
        ("i", Arc::new(Int64Array::from(values(random, rows, &[0, 1, 2, 9, -3, 1_000_000], &[i64::MAX, -i64::MAX])))),
        ("n", Arc::new(Int32Array::from(values(random, rows, &[0, 1, 2, 7, -1], &[50_000, i32::MAX])))),
        ("f", Arc::new(Float64Array::from(values(random, rows, &prices, &[f64::NAN, -f64::NAN, -0.0, 1e-20])))),
        ("r", Arc::new(Float32Array::from(values(random, rows, &prices.map(|of| of as f32), &[f32::NAN])))),
        ("d", Arc::new(decimals.with_precision_and_scale(12, 2).unwrap())),
        ("s", Arc::new(StringArray::from(values(random, rows, &TEXTS, &[])))),
        ("t", Arc::new(Date32Array::from(values(random, rows, &[19_723, 19_753, 19_782, 19_783, 20_088], &[-1])))),
        ("b", Arc::new(BooleanArray::from(values(random, rows, &[true, false], &[])))),
    ];
    let key = ("k".to_owned(), Arc::new(Int64Array::from(values(random, rows, &[0, 1, 2, 3, 4, 5], &[]))) as _, true);
    let mut columns = columns.map(|(column, values)| (format!("{}_{column}", &name[..1]), values, true)).to_vec();
    columns.rotate_left(2);
    columns.insert(1, key);
    arrow::array::RecordBatch::try_from_iter_with_nullable(columns).unwrap().into()
}

fn answer(dataset: &Dataset) -> serde_json::Value {
    let table = match dataset.collect() {
        Ok(table) => table,
        Err(error) => return json!({ "error": error.to_string() }),
    };
    let cell = |values: &ArrayRef, row: usize| {
        let is_valid = values.logical_nulls().is_none_or(|nulls| nulls.is_valid(row));
        is_valid.then(|| ArrayFormatter::try_new(values, &FormatOptions::default()).unwrap().value(row).to_string())
    };
    let rows: Vec<Vec<_>> =
        (0..table.num_rows()).map(|row| table.columns().iter().map(|of| cell(of, row)).collect()).collect();
    json!({ "types": table.columns().iter().map(|of| of.data_type().to_string()).collect::<Vec<_>>(), "rows": rows })
}

fn compare(seeds: std::ops::Range<u64>) {
    let Some(python) = std::env::var_os("ACTINIC_PYTHON").filter(|path| !path.is_empty()) else {
        return skips::skip("DuckDB is not installed; see scripts/python.sh");
    };
    let folder = tempfile::tempdir().unwrap();
    for seed in seeds {
        let mut random = fastrand::Rng::with_seed(seed);
        let own = folder.path().join(seed.to_string());
        let tables = TABLES.map(|name| {
            let block = actinic::put(table(&mut random, name)).unwrap();
            Dataset::from_blocks([block]).write_parquet(own.join(name)).unwrap();
            Dataset::read_parquet(own.join(name)).block_bytes(1_024).progress(false)
        });
        let case = |_| {
            let shapes::Case { text, is_ordered, methods } = shapes::case(&mut random, &tables);
            let by_sql = || sql(&text, TABLES.into_iter().zip(tables.clone()));
            let kind = if methods.is_some() { "methods" } else { "SQL" };
            json!({ "sql": text, "ordered": is_ordered, "kind": kind, "answer": answer(&methods.unwrap_or_else(by_sql)) })
        };
        fs::write(own.join("cases.json"), json!((0..QUERIES_OF_SEED).map(case).collect::<Vec<_>>()).to_string())
            .unwrap();
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/queries/compare.py");
    assert!(Command::new(python).arg(script).arg(folder.path()).status().unwrap().success());
}

// Guarantee: SQL and the methods give DuckDB's answer, or an error.
#[test]
fn generated_queries_give_the_answers_of_duckdb() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let seeds = std::env::var("ACTINIC_QUERY_SEEDS").unwrap_or("0..8".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    compare(first.parse().unwrap()..end.parse().unwrap());
}

#[test]
fn generated_queries_give_the_same_answers_on_a_cluster() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    compare(8..10);
}
