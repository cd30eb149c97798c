//! Folders, patterns, partitions, changing columns, and the modes of a write.

use actinic_data::{Files, Output};

use super::*;

fn names(folder: &Path) -> Vec<String> {
    let files = Dataset::read(Files::binary(folder)).select(["path"]).rows::<(String,)>().unwrap();
    files.map(|row| Path::new(&row.unwrap().0).strip_prefix(folder).unwrap().display().to_string()).collect()
}

#[test]
fn files_are_chosen_by_patterns_and_matched_by_their_columns() {
    let _rt = Runtime::init().unwrap();
    let files =
        [("y=1/a.csv", "x,t\n1,a\n"), ("y=2/b.txt", "new;x\ntrue;2\n"), ("README.md", "# Data"), ("_old/c.csv", "?")];
    let folder = folder_of(files);
    assert_eq!(shown(&Dataset::read_csv(&folder)), "x:Int64 t:Utf8 new:Boolean y:Int64 | 1 a null 1 | 2 null true 2");
    assert_eq!(shown(&Dataset::read_csv(folder.path().join("y=*/*.csv"))), "x:Int64 t:Utf8 y:Int64 | 1 a 1");
    let listed = Files::lines(format!("file://{}/y=2", folder.path().display())).and([folder.path().join("README.md")]);
    assert_eq!(shown(&Dataset::read(listed)), "text:Utf8 | new;x | true;2 | # Data");
    assert_fails(&Dataset::read_csv(folder.path().join("*.tsv")), &["no file matches"]);
    assert_eq!(names(folder_of([("_DSC1.JPG", "a"), ("_SUCCESS", ""), (".DS_Store", "")]).path()), ["_DSC1.JPG"]);
    fs::create_dir(folder.path().join("_delta_log")).unwrap();
    assert_fails(&Dataset::read_csv(&folder), &["Delta Lake"]);
}

#[test]
fn parquet_files_can_gain_and_widen_columns() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, query: &str| {
        sql(query, [("none", from_rows(&[]))]).write_parquet(folder.path().join(name)).unwrap()
    };
    write("a", "SELECT arrow_cast(1, 'Int32') AS x, named_struct('p', 1) AS s");
    write("b", "SELECT named_struct('q', 'v', 'p', 2) AS s, 'b' AS y, 5000000000 AS x");
    let all = Dataset::read_parquet(&folder);
    let expected =
        "x:Int64 s:Struct(\"p\": Int64, \"q\": Utf8) y:Utf8 | 1 {p: 1, q: null} null | 5000000000 {p: 2, q: v} b";
    assert_eq!(shown(&all), expected);
    write("c", "SELECT 7 AS y");
    assert_fails(&all, &["c/part-", "`y`", "column_type"]);
    assert_eq!(all.select(["x"]).count().unwrap(), 3);
    let texts = Dataset::read(Files::parquet(&folder).column_type("y", DataType::Utf8));
    assert_eq!(shown(&texts.select(["y"])), "y:Utf8 | null | b | 7");
}

#[test]
fn a_filter_reads_only_the_row_groups_that_can_match() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    from_rows(&numbers(300)).write_parquet(&folder).unwrap();
    // The pages of the first file become invalid, and its footer stays.
    let first = parts_in(&folder).remove(0);
    let mut bytes = fs::read(&first).unwrap();
    bytes[4..60].fill(0xff);
    fs::write(first, bytes).unwrap();
    let all = Dataset::read_parquet(&folder);
    assert_fails(&all, &["-00000000.parquet"]);
    assert_eq!(shown(&all.clone().filter(col("value").eq(250))), "key:Int64 value:Int64 | 5 250");
    assert_eq!(
        shown(&sql("SELECT sum(key) AS n FROM t WHERE value IN (100, 299)", [("t", all.clone())])),
        "n:Int64 | 7"
    );
    assert_eq!(shown(&all.filter(col("value").lt(0))), "key:Int64 value:Int64");
}

#[test]
fn small_files_share_a_block_and_empty_blocks_give_no_file() {
    let _rt = Runtime::init().unwrap();
    let out = tempfile::tempdir().unwrap();
    let folder = folder_of((0..300).map(|n| (format!("{n:03}.csv"), format!("n\n{n}\n"))));
    let write = |name: &str, condition| {
        Dataset::read_csv(&folder).filter(condition).write_parquet(out.path().join(name)).unwrap().files
    };
    assert_eq!([write("all", lit(true)), write("one", col("n").eq(200)), write("none", lit(false))], [5, 1, 1]);
    assert_eq!(shown(&Dataset::read_parquet(out.path().join("none"))), "n:Int64");
}

#[test]
fn partitions_keep_any_text_and_resume_by_blocks() {
    let _rt = Runtime::init().unwrap();
    let out = tempfile::tempdir().unwrap();
    let folder = folder_of([(
        "a.jsonl",
        "{\"k\":\"../a b%\",\"n\":1}\n{\"n\":2}\n{\"k\":\"\",\"n\":3}\n{\"k\":\"NA\",\"n\":4}\n",
    )]);
    let try_write =
        || Dataset::read_json_lines(&folder).repartition(2).write(Output::parquet(&out).partition_by(["k"]));
    let write = || try_write().unwrap();
    let read = Dataset::read_parquet(&out).sort(["n"]);
    assert_eq!(write().files, 4);
    let name = &names(out.path())[1];
    assert!(name.starts_with("k=..%2Fa%20b%25/part-") && name.ends_with("-00000000-00001-of-2.parquet"), "{name}");
    let expected = "n:Int64 k:Utf8 | 1 ../a b% | 2 null | 3  | 4 NA";
    assert_eq!(shown(&read), expected);
    // A file in the place of its last folder fails a write half-way.
    let obstacle = out.path().join("k=NA");
    fs::remove_dir_all(&out).unwrap();
    from_rows(&[]).write(Output::parquet(&out)).unwrap();
    fs::write(&obstacle, "").unwrap();
    let try_write =
        || Dataset::read_json_lines(&folder).repartition(2).write(Output::parquet(&out).partition_by(["k"]).append());
    let write = || try_write().unwrap();
    try_write().unwrap_err();
    fs::remove_file(obstacle).unwrap();
    let resumed = write();
    assert_eq!((resumed.rows, resumed.resumed_files, shown(&read)), (2, 2, expected.to_owned()));
    assert_eq!(shown(&Dataset::read_parquet(&out).filter(col("k").is_null())), "n:Int64 k:Utf8 | 2 null");
}

#[test]
fn a_failed_append_or_overwrite_loses_no_earlier_row() {
    let _rt = Runtime::init().unwrap();
    let out = tempfile::tempdir().unwrap();
    let fault = tempfile::NamedTempFile::new().unwrap();
    let path = fault.path().to_owned();
    let failing = from_rows(&numbers(300)).map_batches(move |block| fail_at.remote(block, 299, path.clone()));
    let count = || Dataset::read_csv(&out).count().unwrap();
    from_rows(&numbers(10)).write(Output::csv(&out).file_rows(4)).unwrap();
    assert!(failing.write(Output::csv(&out).overwrite()).is_err());
    assert!(failing.write(Output::csv(&out).append()).is_err());
    assert!(matches!(from_rows(&numbers(1)).write_csv(&out), Err(Error::Complete(_))));
    drop(fault);
    assert_eq!((failing.write(Output::csv(&out).append()).unwrap().resumed_files, count()), (2, 310));
    assert_eq!((failing.write(Output::csv(&out).append()).unwrap().resumed_files, count()), (0, 610));
    let in_place = Dataset::read_csv(&out).write(Output::csv(&out).overwrite());
    assert!(in_place.unwrap_err().to_string().contains("reads it"));
    assert_eq!((from_rows(&numbers(5)).write(Output::csv(&out).overwrite()).unwrap().files, count()), (1, 5));
    fs::write(out.path().join("notes.txt"), "mine").unwrap();
    assert!(failing.write(Output::csv(&out).overwrite()).unwrap_err().to_string().contains("other files"));
}

#[test]
fn an_append_that_would_break_the_table_is_refused_before_it_writes() {
    let _rt = Runtime::init().unwrap();
    let out = tempfile::tempdir().unwrap();
    let append = |text: &str, keys: &[&str]| {
        let folder = folder_of([("a.csv", format!("day,zip,price\n{text}"))]);
        Dataset::read_csv(&folder).write(Output::parquet(&out).partition_by(keys).append().keep_columns(false))
    };
    append("1,01234,5", &["day"]).unwrap();
    assert!(append("2,01235,open", &["day"])
        .unwrap_err()
        .to_string()
        .contains("`price` has the type Int64, and not Utf8"));
    assert!(append("2,01235,5", &[]).unwrap_err().to_string().contains("partition_by"));
    append("3,,5.5", &["day"]).unwrap();
    assert_eq!(shown(&Dataset::read_parquet(&out)), "zip:Utf8 price:Float64 day:Int64 | 01234 5.0 1 | null 5.5 3");
}
