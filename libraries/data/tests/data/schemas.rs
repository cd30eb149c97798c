//! What holds for a dataset as a whole, however it is cut into blocks: one schema, one order, and the values of each file.

use actinic_data::Output;
use arrow::array::Float64Array;

use super::*;

/// Gives `p` the integer 0 below this value, and 0.75 from it on. It fails for the value in `failing`, if that file exists.
#[remote]
fn score(batch: RecordBatch, from: i64, failing: PathBuf) -> Result<RecordBatch, String> {
    let first = batch["value"].as_primitive::<Int64Type>().value(0);
    if fs::read_to_string(failing).is_ok_and(|value| value == first.to_string()) {
        return Err("the model has failed".to_owned());
    }
    let rows = batch.num_rows();
    let scores: ArrayRef = if first < from {
        Arc::new(Int64Array::from_value(0, rows))
    } else {
        Arc::new(Float64Array::from_value(0.75, rows))
    };
    Ok(arrow::array::RecordBatch::try_from_iter([("value", batch["value"].clone()), ("p", scores)]).unwrap().into())
}

fn scored(failing: &Path) -> Dataset {
    let failing = failing.to_owned();
    from_rows(&numbers(400)).map_batches(move |batch| score.remote(batch, 200, failing.clone()))
}

fn types_in_files(folder: &Path) -> Vec<String> {
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|file| file.extension().is_some_and(|ending| ending == "parquet"));
    files.map(|file| Dataset::read_parquet(file).schema().unwrap().field(1).data_type().to_string()).collect()
}

both! {
    fn integers_and_floats_of_a_function_become_floats(_rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let scores = scored(&folder.path().join("none"));
        let groups = scores.clone().group_by(["p"], [Aggregate::count()]).sort(["p"]);
        assert_eq!(shown(&groups), "p:Float64 count:Int64 | 0.0 200 | 0.75 200");
        assert_eq!(shown(&sql("SELECT sum(p) AS p FROM scores", [("scores", scores.clone())])), "p:Float64 | 150.0");
        assert_eq!(scores.collect().unwrap()["p"].data_type(), &DataType::Float64);
        let tensors = scores.tensors(["p"], 64).unwrap();
        assert_eq!(tensors.map(|tensor| tensor.unwrap().as_slice().iter().sum::<f32>()).sum::<f32>(), 150.0);
        let error = scores.batches(100).unwrap().find_map(Result::err).unwrap().to_string();
        assert!(error.contains("the column `p` turns into Float64"), "{error}");

        scores.write_parquet(folder.path()).unwrap();
        assert_eq!(types_in_files(folder.path()), ["Float64"; 4]);
    }
}

#[test]
fn a_resumed_write_also_widens_the_files_of_its_earlier_run() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let folder = folder_of([("failing", "200")]);
    let failing = folder.path().join("failing");
    let output = folder.path().join("output");
    scored(&failing).parallelism(1).write_parquet(&output).unwrap_err();
    assert_eq!(types_in_files(&output), ["Int64"; 2]);
    fs::remove_file(&failing).unwrap();
    assert_eq!(scored(&failing).write_parquet(&output).unwrap().resumed_files, 2);
    assert_eq!(types_in_files(&output), ["Float64"; 4]);
    assert_eq!(shown(&Dataset::read_parquet(&output).aggregate([Aggregate::sum("p")])), "sum_p:Float64 | 150.0");
}

#[remote]
fn refuse_empty(batch: RecordBatch) -> RecordBatch {
    assert!(batch.num_rows() > 0);
    batch
}

#[test]
fn the_parts_of_a_split_have_no_empty_blocks() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let (_, test) = from_rows(&numbers(1_000)).shuffle(1).split(0.8).unwrap();
    assert_eq!(test.map_batches(|batch| refuse_empty.remote(batch)).count().unwrap(), 200);
}

#[test]
fn limit_skip_and_split_agree_after_each_kind_of_join() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let table = |header: &str, keys: std::ops::Range<u32>| {
        keys.fold(format!("{header}\n"), |text, key| text + &format!("{key},{},{}\n", key % 9, "wide".repeat(20)))
    };
    let folder = folder_of([("left.csv", table("id,x,a", 0..1_500)), ("right.csv", table("id,y,b", 300..1_800))]);
    let read = |name| Dataset::read_csv(folder.path().join(name)).block_bytes(32 << 10);
    let ids = |dataset: Dataset| -> Vec<i64> {
        dataset.collect().unwrap()["id"].as_primitive::<Int64Type>().values().to_vec()
    };
    for kind in [JoinKind::Inner, JoinKind::Left, JoinKind::Full, JoinKind::Semi] {
        let joined = read("left.csv").join(read("right.csv"), ["id"], kind);
        for dataset in [joined.clone(), joined.sort(["x"])] {
            let (first, second) = dataset.split(0.5).unwrap();
            let first = ids(first);
            let second = ids(second);
            let half = first.len() as u64;
            assert_eq!(ids(dataset.clone().limit(half).select(["id"])), first, "{kind:?}");
            assert_eq!(ids(dataset.clone().select(["id", "x"]).limit(half)), first, "{kind:?}");
            assert_eq!(ids(dataset.skip(half)), second, "{kind:?}");
        }
    }
}

#[test]
fn fields_of_json_keep_their_order() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let folder = folder_of([("houses.jsonl", r#"{"rooms": 3, "age": 40, "at": {"y": 1, "x": 2}}"#)]);
    let houses = Dataset::read(Files::json_lines(&folder));
    assert_eq!(shown(&houses), r#"rooms:Int64 age:Int64 at:Struct("y": Int64, "x": Int64) | 3 40 {y: 1, x: 2}"#);
}

#[test]
fn a_file_keeps_its_decimal_points_and_its_sparse_header() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let locales =
        folder_of([("a.csv", "id;p\n1;1,50\n"), ("b.csv", "id,p\n2,2.125\n"), ("c.csv", "id;p\n3;1.000,5\n")]);
    assert_eq!(shown(&Dataset::read_csv(&locales)), "id:Int64 p:Float64 | 1 1.5 | 2 2.125 | 3 1000.5");
    let sparse = folder_of([("a.csv", "name,,\nAda,Oslo,x\nBo,Rome,y\nCy,Lima,z\n")]);
    assert_eq!(shown(&Dataset::read_csv(&sparse).select(["name"])), "name:Utf8 | Ada | Bo | Cy");
}

#[test]
fn an_append_can_keep_the_types_and_replace_a_partition() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let write = |text: &str| {
        let input = folder_of([("a.csv", text)]);
        Dataset::read_csv(&input).write(Output::parquet(&folder).partition_by(["day"]).overwrite_partitions())
    };
    write("day,v\n1,10\n2,20\n").unwrap();
    write("day,v\n2,21\n3,30\n").unwrap();
    let error = write("day,v\n1,2.6\n").unwrap_err().to_string();
    assert!(error.contains("`v` turns from Int64 into Float64"), "{error}");
    write("day,v\n3,31\n").unwrap();
    assert_eq!(shown(&Dataset::read_parquet(&folder)), "v:Int64 day:Int64 | 10 1 | 21 2 | 31 3");
    for day in 1..=3 {
        assert_eq!(fs::read_dir(folder.path().join(format!("day={day}"))).unwrap().count(), 1);
    }
}

#[test]
fn times_in_nanoseconds_compare_with_far_and_short_constants() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let folder = folder_of([("a.csv", "t\n2024-03-10 06:59:59.999999999\n2024-03-10 07:00:00.000000001\n")]);
    let times = Dataset::read_csv(&folder);
    for (bound, rows) in
        [("9999-12-31", 2), ("2024-03-10 07:00", 1), ("2024-03-10 07:00:00.000000002", 2), ("1500-01-01", 0)]
    {
        assert_eq!(times.clone().filter(col("t").lt(bound)).count().unwrap(), rows, "{bound}");
        let query = sql(&format!("SELECT t FROM times WHERE t < '{bound}'"), [("times", times.clone())]);
        assert_eq!(query.count().unwrap(), rows, "{bound}");
    }
    assert_fails(
        &sql("SELECT count(*) OVER (ORDER BY t RANGE 6 PRECEDING) FROM times", [("times", times)]),
        &["needs a unit"],
    );
}
