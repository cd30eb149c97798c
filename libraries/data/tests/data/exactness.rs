//! A value arrives exactly, or there is an error that names its column.

use actinic_data::{Expr, Output};

use super::*;

fn query(text: &str) -> Dataset {
    sql(text, [("none", from_rows(&[]))])
}

/// Writes a file as another tool would.
fn put_parquet(path: PathBuf, rows: &Dataset) {
    let table = rows.collect().unwrap();
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let mut writer =
        parquet::arrow::ArrowWriter::try_new(fs::File::create(path).unwrap(), table.schema(), None).unwrap();
    writer.write(&table).unwrap();
    writer.close().unwrap();
}

#[test]
fn a_partition_is_replaced_by_its_value() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let cases = [
        ("2", "2.0", "km:Int64 day:Int64 | 21 2"),
        ("2.0", "CAST(2 AS DOUBLE)", "km:Int64 day:Utf8 | 21 2.0"),
        (
            "2024-01-01%2009%3A00%3A00.000000",
            "TIMESTAMP '2024-01-01 09:00:00'",
            "km:Int64 day:Utf8 | 21 2024-01-01T09:00:00",
        ),
        ("K%C3%B6ln", "'Köln'", "km:Int64 day:Utf8 | 21 Köln"),
    ];
    for (folder_name, value, expected) in cases {
        let table = tempfile::tempdir().unwrap();
        put_parquet(table.path().join(format!("day={folder_name}/0.parquet")), &query("SELECT 20 AS km"));
        fs::write(table.path().join(format!("day={folder_name}/README.md")), "mine").unwrap();
        let correction = query(&format!("SELECT {value} AS day, 21 AS km"));
        correction.write(Output::parquet(&table).partition_by(["day"]).overwrite_partitions()).unwrap();
        assert_eq!(shown(&Dataset::read_parquet(&table)), expected);
        assert!(table.path().join(format!("day={folder_name}/README.md")).exists());
    }
    let table = tempfile::tempdir().unwrap();
    put_parquet(table.path().join("month=01/0.parquet"), &query("SELECT 20 AS km"));
    let refused = query("SELECT 1 AS month, 21 AS km")
        .write(Output::parquet(&table).partition_by(["month"]).overwrite_partitions());
    assert!(refused.unwrap_err().to_string().contains("the text `01`"));
}

#[test]
fn a_table_of_version_2_keeps_a_restored_partition_and_loses_its_garbage() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let manifest = r#"{"id":15,"next_write":3,"columns":{"stored":[{"name":"n","type":"Int64"}],"partitions":[{"name":"k","type":"Int64"}]},
        "commits":[{"token":"a","files":["k=1/part-00000000.csv"],"is_empty":false}],"open":[],"discarded":["part-"]}"#;
    for (last_file, rows) in [("_SUCCESS", "1 1 | 2 2 | 3 3"), ("_lock", "1 1 | 3 3")] {
        let table = folder_of([
            ("_manifest", manifest),
            ("k=1/part-00000000.csv", "n\n1\n"),
            ("k=2/part-w000001-0000000f-00000000.csv", "n\n2\n"),
            (last_file, ""),
        ]);
        query("SELECT 3 AS n, 3 AS k").write(Output::csv(&table).partition_by(["k"]).append()).unwrap();
        assert_eq!(shown(&Dataset::read_csv(&table)), format!("n:Int64 k:Int64 | {rows}"));
    }
}

#[test]
fn a_partition_can_have_long_names_in_any_script() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let write = |letters: usize| {
        let table = tempfile::tempdir().unwrap();
        let rows = query(&format!("SELECT 1 AS km, '{}' AS day", "山".repeat(letters)));
        rows.write(Output::parquet(&table).partition_by(["day"]))
            .map(|_| shown(&Dataset::read_parquet(&table)) == shown(&rows))
    };
    assert!(write(30).unwrap());
    assert!(write(90).unwrap_err().to_string().contains("the column `day` is too long"));
}

#[test]
fn no_cell_of_a_sheet_begins_a_formula() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    query("SELECT 1 AS id, 'fine;=1+1;' AS comment").write(Output::csv(&folder).for_spreadsheets()).unwrap();
    assert_eq!(fs::read_to_string(&parts_in(&folder)[0]).unwrap(), "\u{feff}id,comment\n1,\"fine;'=1+1;\"\n");
}

#[test]
fn a_tensor_rounds_no_integer() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let tensor = |value: &str| query(&format!("SELECT {value} AS id")).tensors(["id"], 1).unwrap().next().unwrap();
    assert_eq!(tensor("16777218").unwrap().as_slice(), [16_777_218.0]);
    for value in ["16777217", "[1, 16777217]", "CAST('1e300' AS DOUBLE)"] {
        assert!(tensor(value).unwrap_err().to_string().contains("the column `id`"), "{value}");
    }
}

#[test]
fn a_time_without_an_offset_is_local_and_a_plain_time_has_no_offset() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let times = query(
        "SELECT TIMESTAMP '2024-06-30 22:00:00' AT TIME ZONE 'America/New_York' AS z, TIMESTAMP '2024-06-30 22:00:00' AS p, \
         '2024-06-30 22:00:00-04:00' AS s",
    );
    let count = |condition: Expr| times.clone().filter(condition).count().unwrap();
    assert_eq!([count(col("z").ge("2024-07-01")), count(col("z").ge("2024-07-01 00:00Z"))], [0, 1]);
    assert_eq!([count(col("z").eq(col("p"))), count(col("p").eq("2024-06-30 22:00:00-04:00"))], [1, 1]);
    assert_eq!(count(col("s").cast(&DataType::Date32).eq("2024-06-30")), 1);
    for condition in [
        "CAST(s AS DATE) = DATE '2024-06-30'",
        "TRY_CAST(s AS TIMESTAMP) = p",
        "CAST('2024-06-30 22:00:00-04:00' AS DATE) = DATE '2024-06-30'",
        "p = '2024-06-30 22:00:00-04:00'",
        "z - p = INTERVAL '0 hours'",
    ] {
        assert_eq!(count(Expr::sql(condition)), 1, "{condition}");
    }
    let joined = sql("SELECT a.z FROM times a JOIN times b ON a.z = b.p", [("times", times.clone())]);
    assert_eq!(joined.count().unwrap(), 1);
}

#[remote]
fn below(block: RecordBatch, limit: i64) -> RecordBatch {
    batch_of(&rows_of(&block).into_iter().filter(|row| row[1] < Some(limit)).collect::<Vec<_>>())
}

#[remote]
struct Sieve;

#[remote]
impl Sieve {
    fn new() -> Self {
        Self
    }

    fn below(&self, block: RecordBatch, limit: i64) -> RecordBatch {
        below.call(block, limit)
    }
}

both! {
    // The first block gives the same rows with both limits.
    fn a_write_resumes_only_with_the_same_arguments(_rt: Runtime) {
        type Step = fn(Dataset, i64) -> Dataset;
        let steps: [Step; 3] = [
            |rows, limit| rows.map_batches(move |block| below.remote(block, limit)),
            |rows, limit| {
                let limit = actinic::put(limit).unwrap();
                rows.map_batches(move |block| below.remote(block, &limit))
            },
            |rows, limit| rows.map_batches_on(vec![Sieve::remote()], move |sieve, block| sieve.below(block, limit)),
        ];
        for step in steps {
            let folder = folder_of([("fault", "")]);
            let fault = folder.path().join("fault");
            let source = from_rows(&numbers(400)).parallelism(1).map_batches(move |block| fail_at.remote(block, 399, fault.clone()));
            let write = |limit| step(source.clone(), limit).write_parquet(folder.path().join("out"));
            write(350).unwrap_err();
            fs::remove_file(folder.path().join("fault")).unwrap();
            let error = write(150).unwrap_err().to_string();
            assert!(error.contains("differs in the arguments of") && error.contains("below`"), "{error}");
            assert_eq!(write(350).unwrap().resumed_files, 3);
        }
    }
}

#[cfg(feature = "python")]
#[test]
fn a_step_in_python_keeps_integers_beside_nulls_and_can_return_nothing() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if !python_steps::has_python() {
        return;
    }
    const SOURCE: &str = "
import pandas as pd

def step(df):
    if len(df) == 1:
        return pd.DataFrame([])
    return pd.DataFrame({'first': df.mails.map(lambda mails: mails[0]['id']), 'all': df.mails.map(lambda mails: [mail['id'] for mail in mails])})
";
    let folder = folder_of([(
        "a.jsonl",
        "{\"mails\":[{\"id\":1152921504606846977},{\"id\":7}]}\n{\"mails\":[{\"id\":null}]}\n{\"mails\":[]}\n",
    )]);
    let step = actinic_data::PythonStep::new(actinic_python::Python::source(SOURCE, "step")).actors(1);
    let found = shown(&Dataset::read_json_lines(&folder).map_python(step).batch_rows(2));
    assert_eq!(found, "first:Int64 all:List(Int64) | 1152921504606846977 [1152921504606846977, 7] | null [null]");

    let rounds = actinic_python::Python::source("def step(df): return df.astype(float)", "step");
    let rounded = query("SELECT 9007199254740993 AS id").map_python(actinic_data::PythonStep::new(rounds).actors(1));
    assert!(rounded.count().unwrap_err().to_string().contains("rounded the integers of the column `id`"));
}
