//! Tests of pipelines, embedded and on a cluster. Random ones are compared with a model on plain rows.
#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Instant,
};

use actinic::{cluster::Cluster, prelude::*, util::Queue};
use actinic_data::{
    arrow::{
        self,
        array::{ArrayRef, AsArray, Int64Array},
        datatypes::{DataType, Int64Type},
    },
    asc, col, desc, lit, sql, Aggregate, Dataset, Error, Files, JoinKind, RecordBatch,
};

const MODES: modes::Modes = modes::Modes::TWO_CPUS;

#[macro_use]
#[path = "../../../tests/support/modes.rs"]
mod modes;

#[path = "data/commits.rs"]
mod commits;
#[path = "data/exactness.rs"]
mod exactness;
#[path = "data/files.rs"]
mod files;
#[path = "data/histories.rs"]
mod histories;
#[path = "../../../tests/support/minio.rs"]
mod minio;
#[path = "data/pools.rs"]
mod pools;
#[cfg(feature = "python")]
#[path = "data/python_overlap.rs"]
mod python_overlap;
#[cfg(feature = "python")]
#[path = "data/python_steps.rs"]
mod python_steps;
#[path = "data/queries.rs"]
mod queries;
#[path = "data/round_trips.rs"]
mod round_trips;
#[path = "data/schemas.rs"]
mod schemas;
#[path = "data/skew.rs"]
mod skew;
#[path = "../../../tests/support/skips.rs"]
mod skips;
#[path = "data/steps.rs"]
mod steps;
#[path = "data/stores.rs"]
mod stores;
#[path = "data/texts.rs"]
mod texts;
#[cfg(all(feature = "python", feature = "train"))]
#[path = "data/trainings.rs"]
mod trainings;

/// The columns with their types, and then the rows.
fn shown(dataset: &Dataset) -> String {
    use arrow::util::display::{ArrayFormatter, FormatOptions};
    let table = dataset.collect().unwrap();
    let options = FormatOptions::default().with_null("null");
    let columns: Vec<_> = table.columns().iter().map(|of| ArrayFormatter::try_new(of, &options).unwrap()).collect();
    let header = table.schema_ref().fields().iter().map(|of| format!("{}:{}", of.name(), of.data_type())).collect();
    let row = |row| columns.iter().map(|of| of.value(row).to_string()).collect::<Vec<_>>();
    let rows = [header].into_iter().chain((0..table.num_rows()).map(row));
    rows.map(|row: Vec<String>| row.join(" ")).collect::<Vec<_>>().join(" | ")
}

#[track_caller]
fn assert_fails(dataset: &Dataset, parts: &[&str]) {
    let error = dataset.collect().map(|table| table.num_rows()).unwrap_err().to_string();
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
}

/// A folder with these files.
fn folder_of<C: AsRef<[u8]>>(files: impl IntoIterator<Item = (impl AsRef<Path>, C)>) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (name, content) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(&path, content)).unwrap();
    }
    folder
}

/// The data files in a folder, in the order of their names.
fn parts_in(folder: impl AsRef<Path>) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.file_name().unwrap().to_string_lossy().starts_with("part-"));
    paths.sort();
    paths
}

/// The seeds in a variable such as `0..400`.
fn seeds_in(variable: &str, default: std::ops::Range<u64>) -> std::ops::Range<u64> {
    let Ok(seeds) = std::env::var(variable) else { return default };
    let (first, end) = seeds.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

fn wait_until(what: &str, mut has_happened: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(100);
    while !has_happened() {
        assert!(Instant::now() < deadline, "timeout: {what}");
        std::thread::park_timeout(Duration::from_millis(2));
    }
}

type Row = [Option<i64>; 2];

fn batch_of(rows: &[Row]) -> RecordBatch {
    let column = |at: usize| Arc::new(rows.iter().map(|row| row[at]).collect::<Int64Array>()) as ArrayRef;
    arrow::array::RecordBatch::try_from_iter_with_nullable([("key", column(0), true), ("value", column(1), true)])
        .unwrap()
        .into()
}

fn rows_of(batch: &RecordBatch) -> Vec<Row> {
    let column =
        |name| arrow::compute::cast(&batch[name], &DataType::Int64).unwrap().as_primitive::<Int64Type>().clone();
    column("key").iter().zip(&column("value")).map(|(key, value)| [key, value]).collect()
}

fn from_rows(rows: &[Row]) -> Dataset {
    let empty = actinic::put(batch_of(&[])).unwrap();
    Dataset::from_blocks(rows.chunks(100).map(|rows| actinic::put(batch_of(rows)).unwrap()).chain([empty]))
        .block_bytes(2_000)
}

fn numbers(count: i64) -> Vec<Row> {
    (0..count).map(|number| [Some(number % 7), Some(number)]).collect()
}

fn sorted(mut rows: Vec<Row>) -> Vec<Row> {
    rows.sort_unstable();
    rows
}

#[remote]
fn repeat(block: RecordBatch, times: usize) -> RecordBatch {
    arrow::compute::concat_batches(block.schema_ref(), vec![&*block; times]).unwrap().into()
}

fn random_rows(random: &mut fastrand::Rng, most: usize) -> Vec<Row> {
    let keys = random.choice([3, 100, 10_000]).unwrap();
    (0..random.usize(..most)).map(|_| [keys, 50].map(|end| (random.u8(..10) > 0).then(|| random.i64(0..end)))).collect()
}

/// The keys with the right values, or the left rows for a filter.
fn join_with_model(dataset: Dataset, rows: Vec<Row>, right: &[Row], kind: JoinKind) -> (Dataset, Vec<Row>) {
    use JoinKind::{Anti, Full, Left, Right, Semi};
    let has_match = |[key, _]: &Row, others: &[Row]| key.is_some() && others.iter().any(|other| other[0] == *key);
    if matches!(kind, Semi | Anti) {
        let kept = rows.into_iter().filter(|row| has_match(row, right) == (kind == Semi)).collect();
        return (dataset.join(from_rows(right), ["key"], kind), kept);
    }
    let unmatched = right.iter().filter(|row| matches!(kind, Right | Full) && !has_match(row, &rows)).copied();
    let joined = rows.iter().flat_map(|[key, _]| {
        let matches: Vec<Row> = right.iter().filter(|other| key.is_some() && other[0] == *key).copied().collect();
        if matches.is_empty() && matches!(kind, Left | Full) {
            vec![[*key, None]]
        } else {
            matches
        }
    });
    (
        dataset.join(from_rows(right), ["key"], kind).with_column("value", col("value_right")).select(["key", "value"]),
        joined.chain(unmatched).collect(),
    )
}

/// Applies one random step to the dataset and to its model.
fn random_step(random: &mut fastrand::Rng, dataset: Dataset, rows: Vec<Row>) -> (Dataset, Vec<Row>) {
    let bound = random.i64(0..50);
    match random.u8(..12) {
        0 => {
            let condition = col("value").ge(bound) | col("key").is_null();
            (
                dataset.filter(condition),
                rows.into_iter().filter(|[key, value]| *value >= Some(bound) || key.is_none()).collect(),
            )
        }
        1 => {
            let changed =
                rows.into_iter().map(|[key, value]| [key, key.zip(value).map(|(key, value)| 2 * value - key)]);
            (dataset.with_column("value", lit(2) * col("value") - col("key")), changed.collect())
        }
        2 => (dataset.map_batches(|block| repeat.remote(block, 2)), rows.repeat(2)),
        3 => (dataset.shuffle(random.u64(..)), rows),
        7 => (dataset.distinct(), std::collections::BTreeSet::from_iter(rows).into_iter().collect()),
        8 => {
            let mut rows = rows;
            rows.sort_by_key(|[key, value]| (std::cmp::Reverse(*value), key.is_none(), *key));
            let count = random.usize(..=rows.len());
            rows.truncate(count);
            (dataset.sort([desc("value"), asc("key")]).limit(count as u64), rows)
        }
        9 => {
            let more = random_rows(random, 300);
            (dataset.union(from_rows(&more)).repartition(random.u64(1..9)), [rows, more].concat())
        }
        10 => {
            let kept = rows.into_iter().filter(|[_, value]| *value > Some(bound)).collect();
            (sql(&format!("SELECT key, value FROM t WHERE value > {bound} ORDER BY key"), [("t", dataset)]), kept)
        }
        4 => {
            let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for [key, value] in rows {
                groups.entry(key).or_default().push(value);
            }
            type Model = fn(&[Option<i64>]) -> Option<i64>;
            let all: [(Aggregate, Model); 4] = [
                (Aggregate::count(), |values| Some(values.len() as i64)),
                (Aggregate::sum("value"), |values| values.iter().flatten().copied().reduce(|a, b| a + b)),
                (Aggregate::min("value"), |values| values.iter().flatten().copied().min()),
                (Aggregate::max("value"), |values| values.iter().flatten().copied().max()),
            ];
            let (aggregate, model) = random.choice(all).unwrap();
            (
                dataset.group_by(["key"], [aggregate.named("value")]),
                groups.iter().map(|(key, values)| [*key, model(values)]).collect(),
            )
        }
        _ => {
            use JoinKind::{Anti, Full, Inner, Left, Right, Semi};
            let kind = random.choice([Inner, Left, Right, Full, Semi, Anti]).unwrap();
            let right = random_rows(
                random,
                (20_000 / (rows.len() + 1)).clamp(2, 600).max(if rows.len() < 300 { 400 } else { 0 }),
            );
            join_with_model(dataset, rows, &right, kind)
        }
    }
}

/// Fails for the block with a value while a file exists.
#[remote]
fn fail_at(block: RecordBatch, value: i64, file: PathBuf) -> Result<RecordBatch, String> {
    let fails = file.exists() && rows_of(&block).iter().any(|row| row[1] == Some(value));
    (!fails).then_some(block).ok_or("on purpose".to_owned())
}

#[remote]
struct Doubler;

#[remote]
impl Doubler {
    fn new() -> Self {
        Self
    }

    fn double(&self, block: RecordBatch) -> RecordBatch {
        repeat.call(block, 2)
    }
}

#[remote]
fn after_gate(gate: Queue<()>) -> RecordBatch {
    gate.get().unwrap();
    batch_of(&numbers(1))
}

both! {
    // Guarantee: Pipelines give the rows of a sequential model, with any block size.
    // Also tested by `each_format_reads_what_it_has_written`.
    fn random_pipelines_agree_with_the_model(_rt: Runtime) {
        for seed in 0..25 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut rows = random_rows(&mut random, 600);
            let mut dataset = from_rows(&rows);
            for _ in 0..random.usize(1..5) {
                (dataset, rows) = if rows.len() < 2_000 { random_step(&mut random, dataset, rows) } else { (dataset, rows) };
            }
            assert_eq!(sorted(rows_of(&dataset.collect().unwrap())), sorted(rows), "seed {seed}");
        }
    }

    fn each_format_reads_what_it_has_written(_rt: Runtime) {
        let (folder, rows) = (tempfile::tempdir().unwrap(), numbers(2_000));
        let text = "a \"quoted\",\nline";
        let whole = Dataset::from_blocks([actinic::put(batch_of(&rows)).unwrap()]).with_column("text", lit(text));
        let [csv, json, parquet] = ["csv", "json", "parquet"].map(|name| folder.path().join(name));
        assert_eq!([whole.write_csv(&csv), whole.write_json_lines(&json), whole.write_parquet(&parquet)].map(|written| written.unwrap().rows), [2_000; 3]);
        for read in [Dataset::read_csv(csv), Dataset::read_json_lines(json), Dataset::read_parquet(parquet)] {
            let read = read.block_bytes(9_000).filter(col("text").eq(text));
            assert_eq!(rows_of(&read.collect().unwrap()), rows);
            let counts = [0, 1, 2].map(|index| read.clone().shard(index, 3).count().unwrap());
            assert!(counts.iter().sum::<u64>() == 2_000 && !counts.contains(&0), "{counts:?}");
            let mean = read.aggregate([Aggregate::mean("value")]).tensors(["mean_value"], 5).unwrap().next().unwrap().unwrap();
            assert_eq!(mean.as_slice(), [999.5]);
        }
    }

    // Guarantee: A write that resumes after an error or `kill -9` has each row once.
    // Also tested by `a_write_resumes_after_each_kill`.
    fn a_failed_write_resumes_without_a_row_twice(_rt: Runtime) {
        let (folder, rows) = (tempfile::tempdir().unwrap(), numbers(1_000));
        let (fault, out) = (folder.path().join("fault"), folder.path().join("out"));
        fs::write(&fault, "").unwrap();
        let last = rows_of(&from_rows(&rows).shuffle(1).collect().unwrap())[999][1].unwrap();
        let dataset = from_rows(&rows).shuffle(1).map_batches(move |block| fail_at.remote(block, last, fault.clone()));
        assert!(dataset.write_parquet(&out).unwrap_err().to_string().contains("on purpose"));
        assert!(Dataset::read_parquet(&out).count().unwrap_err().to_string().contains("incomplete"));
        fs::remove_file(folder.path().join("fault")).unwrap();
        let written = dataset.write_parquet(&out).unwrap();
        assert!(written.resumed_files > 0 && written.rows < 1_000, "{written:?}");
        assert_eq!(sorted(rows_of(&Dataset::read_parquet(&out).collect().unwrap())), sorted(rows));
        assert!(matches!(dataset.write_parquet(&out), Err(Error::Complete(_))));
    }

    fn a_write_does_not_resume_with_a_changed_function(_rt: Runtime) {
        let (out, fault) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
        let path = fault.path().to_owned();
        let source = from_rows(&numbers(1_000)).map_batches(move |block| fail_at.remote(block, 999, path.clone()));
        let dataset = |times: usize| source.clone().map_batches(move |block| repeat.remote(block, times));
        let fails = |times, expected| {
            let error = dataset(times).write_csv(&out).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        fails(1, "on purpose");
        drop(fault);
        fails(2, "differs in the arguments of `data::repeat`");
        let manifest = fs::read_to_string(out.path().join("_manifest")).unwrap();
        fs::write(out.path().join("_manifest"), manifest.replace(r#"program":""#, r#"program":"0"#)).unwrap();
        fails(1, "differs in the build");
        assert_eq!(dataset(1).resume_unchecked().write_csv(&out).unwrap().rows, 100);
        assert_eq!(rows_of(&Dataset::read_csv(&out).collect().unwrap()), numbers(1_000));
    }

    fn a_reader_that_leaves_cancels_no_block_of_the_source(_rt: Runtime) {
        let gate = Queue::<()>::new(1);
        let blocks = [actinic::put(batch_of(&numbers(1))).unwrap(), after_gate.remote(gate.clone())];
        let dataset = Dataset::from_blocks(blocks);
        dataset.batches(1).unwrap().next().unwrap().unwrap();
        gate.put(()).unwrap();
        assert_eq!(dataset.count().unwrap(), 2);
    }

    fn the_layout_of_a_column_does_not_affect_a_shuffle(_rt: Runtime) {
        let shuffled = |layout: DataType| {
            let text = (col("value") + i64::MAX / 2).cast(&DataType::Utf8).cast(&layout);
            from_rows(&numbers(1_000)).with_column("text", text).shuffle(1).shard(0, 2).collect().unwrap().into_inner()
        };
        for layout in [DataType::Utf8View, DataType::Dictionary(DataType::Int8.into(), DataType::Utf8.into())] {
            assert_eq!(shuffled(layout), shuffled(DataType::Utf8));
        }
    }

    fn slices_of_lists_have_their_own_size(_rt: Runtime) {
        let lists = arrow::array::ListArray::from_iter_primitive::<Int64Type, _, _>(numbers(1_000).into_iter().map(Some));
        let all = arrow::array::RecordBatch::try_from_iter([("lists", Arc::new(lists) as ArrayRef)]).unwrap();
        let slices = Dataset::from_blocks((0..10).map(|at| actinic::put(all.slice(100 * at, 100).into()).unwrap()));
        assert_eq!(slices.block_bytes(30_000).shuffle(1).write_parquet(tempfile::tempdir().unwrap()).unwrap().files, 1);
    }

    fn a_joined_column_can_have_two_endings(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        from_rows(&numbers(5)).with_column("eye_right", col("value")).write_csv(&folder).unwrap();
        let joined = Dataset::read_csv(&folder).join(Dataset::read_csv(&folder), ["key"], JoinKind::Inner);
        assert_eq!(joined.select(["eye_right_right"]).count().unwrap(), 5);
    }

    fn an_expression_can_have_any_depth(_rt: Runtime) {
        let is_even = (0..20_000).fold(lit(false), |any, half| any | col("value").eq(2 * half));
        assert_eq!(from_rows(&numbers(10)).filter(is_even).count().unwrap(), 5);
    }

    fn batches_have_their_size_and_actors_can_map_them(_rt: Runtime) {
        let dataset = from_rows(&numbers(250)).map_batches_on(vec![Doubler::remote(), Doubler::remote()], |actor, block| actor.double(block));
        let sizes = |rows| dataset.batches(rows).unwrap().map(|batch| batch.unwrap().num_rows()).collect::<Vec<_>>();
        assert_eq!((sizes(230), sizes(50)), (vec![230, 230, 40], vec![50; 10]));
    }
}

#[test]
fn a_shuffle_mixes_all_blocks_and_follows_its_seed() {
    let _rt = Runtime::init().unwrap();
    let shuffled = |seed| rows_of(&from_rows(&numbers(10_000)).shuffle(seed).collect().unwrap());
    let first = shuffled(1);
    assert!(first == shuffled(1) && first != shuffled(2));
    let mean = first[..500].iter().map(|row| row[1].unwrap()).sum::<i64>() / 500;
    assert!((4_500..5_500).contains(&mean), "{mean}");
}

#[test]
fn errors_name_the_file_or_the_column() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        fs::write(folder.path().join(name), text).unwrap();
        folder.path().join(name)
    };
    let error = |dataset: Dataset| dataset.collect().unwrap_err().to_string();
    let small = Dataset::read_csv(file("a.csv", "x,y\n1,a\n"));
    assert!(error(small.clone().filter(col("z").gt(0))).contains("no column `z`; the columns are: x, y"));
    assert!(error(small.clone().filter(col("y").gt(0))).contains("Utf8 and Int64"));
    assert!(error(small.clone().aggregate([Aggregate::sum("y")])).contains("sum_y"));
    assert!(error(small.clone().with_column("x", col("x") + i64::MAX)).contains("verflow"));
    assert!(small.write_csv(folder.path()).unwrap_err().to_string().contains("other files"));
    file("b.csv", "y,x\n2,3,4\n");
    assert!(error(Dataset::read_csv(folder.path())).contains("b.csv: line 2"));
    assert!(error(Dataset::read_parquet(folder.path())).contains("a.csv"));
    assert!(error(Dataset::read_csv(file("c.csv", &format!("x\n{}late\n", "1\n".repeat(20_000))))).contains("c.csv"));
    assert!(error(Dataset::read_csv(folder.path().join("missing"))).contains("missing"));
    assert_eq!(Dataset::read_csv(file("d.csv", "x,y\n")).collect().unwrap().num_columns(), 2);
}

#[test]
fn columns_of_other_tools_behave_alike() {
    use arrow::array::{DictionaryArray, Float64Array, LargeStringArray, TimestampSecondArray};
    let rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let block = |first: u32| {
        let names: Vec<String> = (first..first + 100).map(|number| number.to_string()).collect();
        let columns: [(&str, ArrayRef); 4] = [
            (
                "category",
                Arc::new(names.iter().map(String::as_str).collect::<DictionaryArray<arrow::datatypes::Int8Type>>()),
            ),
            ("text", Arc::new(LargeStringArray::from(names))),
            ("time", Arc::new(TimestampSecondArray::from_value(first.into(), 100).with_timezone("Europe/Oslo"))),
            ("zero", Arc::new(Float64Array::from_value(if first == 0 { 0.0 } else { -0.0 }, 100))),
        ];
        rt.put(RecordBatch::from(arrow::array::RecordBatch::try_from_iter(columns).unwrap())).unwrap()
    };
    Dataset::from_blocks([block(0), block(100)]).write_parquet(folder.path().join("day")).unwrap();
    let all = Dataset::read_parquet(folder.path());
    let table = all.collect().unwrap();
    assert_eq!(table["category"].as_string::<i32>(), table["text"].as_string::<i32>());
    assert_eq!(
        all.clone().filter(col("time").lt("1970-01-01 00:00:00.0005Z") & col("zero").ge(0)).count().unwrap(),
        100
    );
    assert_eq!(all.clone().group_by(["zero"], [Aggregate::count()]).count().unwrap(), 1);
    assert_eq!(all.clone().shard(5, 9).aggregate([Aggregate::count(), Aggregate::max("text")]).count().unwrap(), 1);
    assert_eq!(all.write_csv(tempfile::tempdir().unwrap()).unwrap().rows, 200);
    let unfinished = from_rows(&numbers(300)).map_batches(|block| fail_at.remote(block, 299, PathBuf::from("/")));
    unfinished.write_parquet(folder.path().join("next day")).unwrap_err();
    assert!(all.count().unwrap_err().to_string().contains("incomplete"));
}

#[test]
fn a_sparse_column_has_the_type_of_its_first_values() {
    let _rt = Runtime::init().unwrap();
    type WriteRow = fn(&str) -> String;
    let formats: [(&str, WriteRow, &str); 2] = [
        ("key,value\n", |value| format!("1,{value}\n"), ""),
        ("", |value| format!("{{\"key\":1,\"value\":{value}}}\n"), "null"),
    ];
    for ((header, row, null), nulls) in formats.into_iter().flat_map(|format| [(format, 1), (format, 90_000)]) {
        let folder = tempfile::tempdir().unwrap();
        let start = header.to_owned() + &row(null).repeat(nulls);
        let read = if header.is_empty() { Dataset::read_json_lines(&folder) } else { Dataset::read_csv(&folder) };
        let greatest = read.clone().group_by(["key"], [Aggregate::max("value").named("value")]);
        fs::write(folder.path().join("a"), &start).unwrap();
        assert_eq!(rows_of(&greatest.collect().unwrap()), [[Some(1), None]]);
        assert_eq!(from_rows(&numbers(5)).join(greatest.clone(), ["value"], JoinKind::Left).count().unwrap(), 5);
        assert_eq!(read.filter(col("value").gt(1) | col("value")).count().unwrap(), 0);
        fs::write(folder.path().join("b"), start + &row("9") + &row("10")).unwrap();
        assert_eq!(rows_of(&greatest.collect().unwrap()), [[Some(1), Some(10)]]);
    }
}

#[test]
fn values_do_not_depend_on_the_borders_of_files_and_blocks() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    for (name, number) in [("a", "0"), ("b", "0.5")] {
        fs::write(folder.path().join(name), "text,x\n".to_owned() + &format!("\u{feff}a,{number}\n").repeat(500))
            .unwrap();
    }
    let count = |condition| Dataset::read_csv(&folder).block_bytes(1_024).filter(condition).count().unwrap();
    assert_eq!(count(col("text").eq("\u{feff}a")), 1_000);
    assert_eq!(count(col("x").cast(&DataType::Utf8).eq("0.5")), 500);
    assert_eq!(count((col("x") / col("x")).gt(f64::MAX)), 500, "NaN is greater than all numbers");
}

#[test]
fn rare_values_are_exact_or_an_error() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("in"), format!(r#"{{"text":"\\ud842\ud842\udfb7\u00e9","id":{},"x":0.1}}"#, i64::MAX))
        .unwrap();
    let row = Dataset::read_json_lines(folder.path().join("in"));
    let id = col("id").cast(&DataType::Decimal128(38, 2));
    for condition in
        [col("text").eq("\\ud842\u{20bb7}é"), id.gt(i64::MAX - 1), col("x").cast(&DataType::Float32).eq(0.1)]
    {
        assert_eq!(row.clone().filter(condition).count().unwrap(), 1);
    }
    for of in [DataType::Decimal32(9, 2), DataType::Decimal64(9, 2), DataType::Decimal256(9, 2)] {
        let sum = row.clone().with_column("x", col("x").cast(&of)).aggregate([Aggregate::sum("x")]).collect().unwrap();
        assert_eq!(arrow::util::display::array_value_to_string(&sum["sum_x"], 0).unwrap(), "0.10");
    }
    let in_oslo = lit(0).cast(&DataType::Timestamp(arrow::datatypes::TimeUnit::Second, Some("Europe/Oslo".into())));
    let hour = in_oslo.cast(&DataType::Time32(arrow::datatypes::TimeUnit::Second));
    assert_eq!(shown(&row.clone().with_column("at", hour).select(["at"])), "at:Time32(s) | 01:00:00");
    let never = col("id").cast(&DataType::Timestamp(arrow::datatypes::TimeUnit::Microsecond, None));
    let error = row.with_column("at", never).write_json_lines(folder.path().join("out")).unwrap_err();
    assert!(error.to_string().contains("datetime"), "{error}");
}

#[test]
fn a_shard_has_the_same_rows_within_a_join() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    Dataset::from_blocks([actinic::put(batch_of(&numbers(1_000))).unwrap()]).write_csv(&folder).unwrap();
    let all = Dataset::read_csv(&folder);
    let half = all.clone().shard(0, 2).block_bytes(1_024);
    let rows = half.count().unwrap();
    assert!(rows < 1_000);
    assert_eq!(all.join(half, ["value"], JoinKind::Inner).count().unwrap(), rows);
}

#[test]
fn the_year_9999_of_spark_does_not_wrap_around() {
    use parquet::{data_type::Int96Type, file::writer::SerializedFileWriter, schema::parser::parse_message_type};
    const LAST_JULIAN_DAY: u32 = 5_373_484;
    let _rt = Runtime::init().unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let schema = parse_message_type("message rows { required int96 at; }").unwrap();
    let mut writer = SerializedFileWriter::new(&file, schema.into(), Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<Int96Type>().write_batch(&[vec![0, 0, LAST_JULIAN_DAY].into()], None, None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    writer.close().unwrap();
    assert_eq!(Dataset::read_parquet(&file).filter(col("at").eq("9999-12-31")).count().unwrap(), 1);
}

#[test]
fn nested_int96_times_are_read_in_microseconds() {
    use parquet::{
        column::writer::ColumnWriter, file::writer::SerializedFileWriter, schema::parser::parse_message_type,
    };
    const LAST_JULIAN_DAY: u32 = 5_373_484;
    const SCHEMA: &str = "message rows {
        required group s { required int64 nanos (TIMESTAMP(NANOS, false)); required int96 at; }
        required group l (LIST) { repeated group list { required int96 element; } }
        required group m (MAP) { repeated group key_value { required int64 key; required int96 value; } }
    }";
    let _rt = Runtime::init().unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let schema = parse_message_type(SCHEMA).unwrap();
    let mut writer = SerializedFileWriter::new(&file, schema.into(), Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    // One row with one item in each collection. The writer ignores the levels for the columns of the struct.
    let is_defined = Some(&[1_i16][..]);
    let starts_row = Some(&[0_i16][..]);
    while let Some(mut column) = group.next_column().unwrap() {
        let written = match column.untyped() {
            ColumnWriter::Int96ColumnWriter(times) => {
                times.write_batch(&[vec![0, 0, LAST_JULIAN_DAY].into()], is_defined, starts_row)
            }
            ColumnWriter::Int64ColumnWriter(numbers) => numbers.write_batch(&[7], is_defined, starts_row),
            _ => panic!("the schema has no other type"),
        };
        assert_eq!(written.unwrap(), 1);
        column.close().unwrap();
    }
    group.close().unwrap();
    writer.close().unwrap();

    let found = shown(&Dataset::read(Files::parquet(&file)));
    let (_, row) = found.split_once(" | ").unwrap();
    let expected = "{nanos: 1970-01-01T00:00:00.000000007, at: END} [END] {7: END}";
    assert_eq!(row, expected.replace("END", "9999-12-31T00:00:00"));
}

#[test]
fn a_reader_gets_the_blocks_of_an_actor_on_a_lost_node() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let node = [("model", 1.0), ("CPU", 2.0)];
    cluster.add_node_apart(&node).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let actor = Doubler::options().resource("model", 1).max_restarts(1).max_task_retries(1).remote();
    let blocks = vec![rt.put(batch_of(&numbers(100_000))).unwrap(); 8];
    let doubled = Dataset::from_blocks(blocks).map_batches_on(vec![actor], |actor, block| actor.double(block));
    let mut batches = doubled.batches(200_000).unwrap().map(Result::unwrap);
    batches.next();
    wait_until("the next blocks are ready", || {
        rt.graph().tasks.iter().all(|task| !task.name.contains("measure") || task.state == "Done")
    });
    cluster.nodes()[1].kill().unwrap();
    cluster.add_node_apart(&node).unwrap();
    assert_eq!(batches.count(), 7);
}

#[test]
fn later_rows_are_never_cut_to_the_inferred_types() {
    let _rt = Runtime::init().unwrap();
    let read = |files: fn(PathBuf) -> Files, texts: [&str; 2]| {
        let folder = tempfile::tempdir().unwrap();
        for (text, name) in texts.iter().zip(["a", "b"]) {
            fs::write(folder.path().join(name), text).unwrap();
        }
        let greatest = Dataset::read(files(folder.path().to_owned()).sample_rows(10_000))
            .aggregate([Aggregate::max("x")])
            .collect();
        greatest.map(|table| arrow::util::display::array_value_to_string(&table["max_x"], 0).unwrap()).ok()
    };
    // Within the sampled rows the type widens, and after them the value is an error.
    for (rows, is_sampled) in [(1, true), (10_000, false)] {
        let number = read(Files::json_lines, [&"{\"x\":1}\n".repeat(rows), r#"{"x":19.99}"#]);
        assert_eq!(number.as_deref(), is_sampled.then_some("19.99"));
        let code = read(Files::json_lines, [&"{\"x\":0}\n".repeat(rows), r#"{"x":"007"}"#]);
        assert_eq!(code.as_deref(), is_sampled.then_some("007"));
        let time = read(Files::csv, [&format!("x{}", "\n2024-01-01".repeat(rows)), "x\n2024-01-02 13:45:00"]);
        assert_eq!(time.as_deref(), is_sampled.then_some("2024-01-02T13:45:00"));
    }
    assert_eq!(read(Files::csv, ["x\n2024-01-01", "x\n2024-01-02"]).unwrap(), "2024-01-02");
    assert!(read(Files::csv, ["x\n2024-01-01 10:00:00", "x\n2024-01-01 10:00:00.75"]).unwrap().ends_with(".750"));
    assert_eq!(read(Files::csv, ["x\n", "x\n9\n10\n"]).unwrap(), "10");
}

/// Runs the calling test again in a process of its own, where [`child_folder`] gives this folder.
fn child(folder: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([std::thread::current().name().unwrap(), "--exact", "--nocapture"]).env("DATA_TEST_FOLDER", folder);
    command
}

fn child_folder() -> Option<PathBuf> {
    std::env::var_os("DATA_TEST_FOLDER").map(PathBuf::from)
}

#[test]
fn a_write_resumes_after_each_kill() {
    let pipeline = |folder: &Path| {
        Dataset::read_csv(folder.join("in")).block_bytes(1_500).map_batches(|block| repeat.remote(block, 1))
    };
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if let Some(folder) = child_folder() {
        return drop(pipeline(&folder).write_csv(folder.join("out")));
    }
    let folder = tempfile::tempdir().unwrap();
    let rows = numbers(100_000);
    Dataset::from_blocks([actinic::put(batch_of(&rows)).unwrap()]).write_csv(folder.path().join("in")).unwrap();
    let out = folder.path().join("out");
    for files in [20, 60, 100] {
        let mut child = child(folder.path()).spawn().unwrap();
        wait_until("files are written", || fs::read_dir(&out).is_ok_and(|all| all.count() > files));
        child.kill().and_then(|()| child.wait()).unwrap();
    }
    let resumed = pipeline(folder.path()).write_csv(&out);
    assert!(matches!(resumed, Err(Error::Complete(_))) || resumed.unwrap().resumed_files > 90);
    assert_eq!(rows_of(&Dataset::read_csv(&out).collect().unwrap()), rows);
    assert!(fs::read_dir(&out).unwrap().all(|entry| !entry.unwrap().file_name().to_string_lossy().starts_with('.')));
}

/// A figure of this process from `/proc`.
fn status_mib(field: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next()?.parse::<u64>().ok()).unwrap()
        >> 10
}

/// Passes a block on after some milliseconds of work.
#[remote]
fn dawdle(block: RecordBatch) -> RecordBatch {
    let began = Instant::now();
    while began.elapsed() < Duration::from_millis(5) {
        std::thread::yield_now();
    }
    block
}

// Guarantee: The blocks under way stay within the memory limit while steps are slow or multiply their rows.
// Also tested by `the_window_follows_the_largest_recent_block`.
#[test]
fn memory_stays_bounded_while_operators_misbehave() {
    const LIMIT_MIB: u64 = 64;
    const STORE_MIB: u64 = 64;
    if child_folder().is_none() {
        // By default, glibc keeps freed blocks in the arena of each thread: about 40 MiB here, depending on the timing.
        return assert!(child(Path::new(".")).env("MALLOC_MMAP_THRESHOLD_", "131072").status().unwrap().success());
    }
    let rt = Runtime::builder().num_cpus(8).object_store_memory((STORE_MIB << 20) as usize).init().unwrap();
    let small = rt.put(batch_of(&numbers(1_000))).unwrap();
    let before = status_mib("VmRSS:");
    // Each block grows from 16 kB to 4 MB, and all have 1 GB.
    let grown = Dataset::from_blocks(vec![small; 250])
        .map_batches(|block| repeat.remote(block, 250))
        .memory_limit(LIMIT_MIB << 20);
    let slow_reader = grown.batches(250_000).unwrap().map(|batch| dawdle.call(batch.unwrap()).num_rows());
    assert_eq!(slow_reader.sum::<usize>(), 62_500_000);
    assert_eq!(grown.map_batches(|block| dawdle.remote(block)).count().unwrap(), 62_500_000);
    let peak = status_mib("VmHWM:") - before;
    let spilled = rt.store_stats().unwrap().spilled_bytes;
    println!("1,000 MB have passed twice; the peak was {peak} MiB");
    // The pages of the object store stay resident once they were used.
    assert!(peak < LIMIT_MIB + STORE_MIB && spilled == 0, "{peak} MiB, and {spilled} bytes on disk");
}

#[test]
fn a_url_of_another_kind_is_refused_by_its_scheme() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let rows = from_rows(&numbers(3));
    for (scheme, rest) in [("ftp", "//key:secret@host/out"), ("dbfs", "/out")] {
        let url = format!("{scheme}:{rest}");
        let writes = [rows.write_parquet(&url), rows.write_csv(&url), rows.write_json_lines(&url)];
        let reads = [Dataset::read_parquet(&url), Dataset::read_csv(&url), Dataset::read_json_lines(&url)];
        for error in writes.map(Result::err).into_iter().chain(reads.map(|read| read.count().err())) {
            let error = error.unwrap().to_string();
            assert!(error.contains(&format!("scheme `{scheme}`")) && !error.contains("secret"), "{error}");
        }
        assert!(!Path::new(&format!("{scheme}:")).exists());
    }
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("s3:/out");
    rows.write_csv(&path).unwrap();
    assert_eq!(Dataset::read_csv(&path).count().unwrap(), 3);
}
