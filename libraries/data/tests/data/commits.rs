//! A table has exactly the writes that have succeeded, for its own readers and for those of a plain pattern.

use std::collections::BTreeSet;

use actinic_data::{Files, Output};

use super::{minio::Minio, stores::serve, *};

/// A folder, or a bucket behind an address.
#[derive(Clone)]
struct Place(String, Option<String>);

impl Place {
    fn local(folder: &Path) -> Self {
        Self(folder.join("table").display().to_string(), None)
    }

    fn s3(address: &str) -> Self {
        Self("s3://test/table".to_owned(), Some(address.to_owned()))
    }

    fn output(&self) -> Output {
        self.1.iter().fold(Output::parquet(&self.0), |output, address| stores::at(output, address))
    }

    fn read(&self) -> Dataset {
        let files = Files::parquet(&self.0);
        self.1.as_ref().map_or_else(|| Dataset::read(files.clone()), |address| stores::read(files.clone(), address))
    }

    /// The numbers of the writes. Each must be there whole, and once.
    fn writes(&self) -> Result<BTreeSet<i64>, Error> {
        let rows = sorted(rows_of(&self.read().collect()?));
        let writes: BTreeSet<i64> = rows.iter().map(|row| row[0].unwrap()).collect();
        assert_eq!(rows, writes.iter().flat_map(|write| rows_of_write(*write)).collect::<Vec<_>>());
        Ok(writes)
    }
}

fn rows_of_write(write: i64) -> Vec<Row> {
    (0..250).map(|value| [Some(write), Some(value)]).collect()
}

fn write_of(number: i64) -> Dataset {
    from_rows(&rows_of_write(number)).progress(false)
}

/// The last block creates the file `reached`, and waits while the file `gate` exists.
#[remote(num_cpus = 0)]
fn pause(block: RecordBatch, reached: PathBuf, gate: PathBuf) -> RecordBatch {
    if rows_of(&block).iter().any(|row| row[1] == Some(249)) {
        fs::write(reached, "").unwrap();
        actinic::block_in_place(|| wait_until("the gate opens", || !gate.exists()));
    }
    block
}

fn paused(number: i64, folder: &Path) -> Dataset {
    let reached = folder.join(format!("reached {number}"));
    let gate = folder.join(format!("gate {number}"));
    write_of(number).map_batches(move |block| pause.remote(block, reached.clone(), gate.clone()))
}

fn failing(number: i64) -> Dataset {
    write_of(number).map_batches(|block| fail_at.remote(block, 249, PathBuf::from("/")))
}

fn parquet_files(folder: &Path) -> usize {
    let count = |path: PathBuf| match path.extension() {
        Some(ending) if ending == "parquet" => 1,
        _ if path.is_dir() => parquet_files(&path),
        _ => 0,
    };
    fs::read_dir(folder).unwrap().map(|entry| count(entry.unwrap().path())).sum()
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Writer {
    Appends,
    Overwrites,
    FailsToAppend,
    FailsToOverwrite,
    IsKilled,
}

/// `None` if its process was killed, so that it may or may not count.
fn run_writer(writer: Writer, number: i64, delay: Duration, place: &Place, folder: &Path) -> Option<bool> {
    let output = place.output().partition_by(["key"]);
    std::thread::park_timeout(delay);
    let written = match writer {
        Writer::Appends => write_of(number).write(output.append()),
        Writer::Overwrites => write_of(number).write(output.overwrite()),
        Writer::FailsToAppend => failing(number).write(output.append()),
        Writer::FailsToOverwrite => failing(number).write(output.overwrite()),
        Writer::IsKilled => {
            let mut command = child(folder);
            command.env("WRITE", number.to_string()).envs(place.1.iter().map(|address| ("STORE", address)));
            let mut child = command.spawn().unwrap();
            let has_ended = || folder.join(format!("reached {number}")).exists() || child.try_wait().unwrap().is_some();
            wait_until("the child writes", has_ended);
            std::thread::park_timeout(delay / 4);
            child.kill().and_then(|()| child.wait()).unwrap();
            return None;
        }
    };
    let is_expected = |error: &Error| match writer {
        _ if place.1.is_none() && error.to_string().contains("another run writes") => true,
        Writer::Appends | Writer::Overwrites => false,
        _ => error.to_string().contains("on purpose"),
    };
    assert!(written.as_ref().err().is_none_or(is_expected), "{writer:?}: {written:?}");
    Some(written.is_ok())
}

/// In each round, three writers and a reader run at once. `on_disk` has the files.
fn interleave(place: &Place, on_disk: &Path, folder: &Path, rounds: i64) {
    let seed = std::env::var("ACTINIC_SIM_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    let mut random = fastrand::Rng::with_seed(seed);
    let rt = Runtime::current().unwrap();
    let append = |number| assert_eq!(run_writer(Writer::Appends, number, Duration::ZERO, place, folder), Some(true));
    append(0);
    let mut before = BTreeSet::from([0]);
    for round in 1..=rounds {
        use Writer::{Appends, FailsToAppend, FailsToOverwrite, IsKilled, Overwrites};
        let first = random.choice([Appends, Overwrites, FailsToOverwrite]).unwrap();
        let last = if round % 3 == 0 { IsKilled } else { Appends };
        let writers = [first, random.choice([Appends, FailsToAppend]).unwrap(), last];
        let (outcomes, seen) = std::thread::scope(|scope| {
            let start = |(writer, number): (Writer, i64)| {
                let delay = Duration::from_millis(random.u64(..200));
                let rt = &rt;
                // A child process runs the test with the name of its thread.
                let thread = std::thread::Builder::new().name(std::thread::current().name().unwrap().to_owned());
                let run = move || (rt.enter(), run_writer(writer, number, delay, place, folder)).1;
                thread.spawn_scoped(scope, run).unwrap()
            };
            let threads: Vec<_> = writers.into_iter().zip(3 * round..).map(start).collect();
            let mut seen = BTreeSet::new();
            while !threads.iter().all(|thread| thread.is_finished()) {
                seen.insert(place.writes().unwrap());
                std::thread::park_timeout(Duration::from_millis(20));
            }
            (threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>(), seen)
        });
        let with = |outcome| (3 * round..).zip(&outcomes).filter(move |of| *of.1 == outcome).map(|of| of.0);
        let possible: BTreeSet<i64> = with(Some(true)).chain(with(None)).collect();
        let replacement = Some(3 * round).filter(|number| first == Overwrites && possible.contains(number));
        let after = place.writes().unwrap();
        for state in seen.iter().chain([&after]) {
            let kept = if replacement.is_some_and(|of| state.contains(&of)) { BTreeSet::new() } else { before.clone() };
            assert_eq!(state - &possible, kept, "seed {seed}, round {round}: {writers:?} give {outcomes:?}");
        }
        let certain: BTreeSet<i64> = replacement.map_or_else(|| with(Some(true)).collect(), |of| [of].into());
        assert!(after.is_superset(&certain), "seed {seed}, round {round}: {after:?} lacks some of {certain:?}");
        before = after;
    }
    append(1);
    assert_eq!(parquet_files(on_disk), 3 * (before.len() + 1), "a plain pattern finds only the table's files");
    assert!(on_disk.join("_SUCCESS").exists());
}

/// Whether this process is a writer that will be killed.
fn writes_as_child() -> bool {
    let Some(folder) = child_folder() else { return false };
    let place = std::env::var("STORE").map_or_else(|_| Place::local(&folder), |address| Place::s3(&address));
    let number = std::env::var("WRITE").unwrap().parse().unwrap();
    drop(paused(number, &folder).write(place.output().partition_by(["key"]).append()));
    true
}

// Guarantee: A table has exactly the writes that have committed.
// Also tested by `writers_readers_failures_and_kills_interleave_on_s3`, `a_commit_with_a_lost_answer_counts_once`.
#[test]
fn writers_readers_failures_and_kills_interleave_in_a_folder() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if writes_as_child() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let place = Place::local(folder.path());
    interleave(&place, Path::new(&place.0), folder.path(), 15);
    let Some(python) = std::env::var_os("ACTINIC_PYTHON").filter(|path| !path.is_empty()) else { return };
    let query = "import duckdb, sys; print(duckdb.execute('FROM read_parquet(?) SELECT count(*), sum(key)', sys.argv[1:]).fetchone())";
    let printed = Command::new(python).args(["-c", query, &format!("{}/**/*.parquet", place.0)]).output().unwrap();
    let writes = place.writes().unwrap();
    let expected = format!("({}, {})\n", 250 * writes.len(), 250 * writes.iter().sum::<i64>());
    assert_eq!(String::from_utf8(printed.stdout).unwrap(), expected);
}

#[test]
fn writers_readers_failures_and_kills_interleave_on_s3() {
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    if writes_as_child() {
        return;
    }
    let Some(server) = Minio::start("writers_readers_failures_and_kills_interleave_on_s3") else { return };
    interleave(&Place::s3(&server.address), &server.path_of("table"), tempfile::tempdir().unwrap().path(), 5);
}

#[test]
fn two_equal_appends_that_overlap_both_count() {
    let Some(server) = Minio::start("two_equal_appends_that_overlap_both_count") else { return };
    let rt = Runtime::init().unwrap();
    let folder = folder_of([("gate 1", "")]);
    let place = Place::s3(&server.address);
    write_of(0).write(place.output()).unwrap();
    std::thread::scope(|scope| {
        let start = || {
            let append = || (rt.enter(), paused(1, folder.path()).write(place.output().append()).unwrap()).1;
            let thread = scope.spawn(append);
            wait_until("it writes", || fs::remove_file(folder.path().join("reached 1")).is_ok());
            thread
        };
        let slow = [start(), start()];
        write_of(2).sort(["value"]).write(place.output().append()).unwrap();
        assert_eq!(place.writes().unwrap(), [0, 2].into());
        assert!(!server.path_of("table/_SUCCESS").exists());
        fs::remove_file(folder.path().join("gate 1")).unwrap();
        assert_eq!(slow.map(|thread| thread.join().unwrap().rows), [250; 2]);
    });
    assert_eq!(place.read().filter(col("key").eq(1)).count().unwrap(), 500);
    assert_eq!(place.read().count().unwrap(), 1_000);
}

#[test]
fn a_commit_with_a_lost_answer_counts_once() {
    let Some(server) = Minio::start("a_commit_with_a_lost_answer_counts_once") else { return };
    let _rt = Runtime::init().unwrap();
    let target = server.address.clone();
    let place = Place::s3(&serve(move |head, body| {
        let answer = stores::forward(&target, head, body);
        if head.starts_with("PUT /test/table/_manifest") {
            Vec::new()
        } else {
            answer
        }
    }));
    for number in 0..2 {
        assert_eq!(write_of(number).write(place.output().append()).unwrap().rows, 250);
    }
    assert_eq!(place.writes().unwrap(), [0, 1].into());
}

#[test]
fn a_store_without_conditional_puts_needs_a_sole_writer() {
    let Some(server) = Minio::start("a_store_without_conditional_puts_needs_a_sole_writer") else { return };
    let _rt = Runtime::init().unwrap();
    let target = server.address.clone();
    let place = Place::s3(&serve(move |head, body| match head.contains("\r\nif-") && head.starts_with("PUT") {
        true => b"HTTP/1.1 200 OK\r\netag: \"0\"\r\ncontent-length: 0\r\nconnection: close\r\n\r\n".to_vec(),
        false => stores::forward(&target, head, body),
    }));
    write_of(0).write(place.output().sole_writer()).unwrap();
    let disabled = Place::s3(&server.address).output().store_option("conditional_put", "disabled");
    for output in [place.output().append(), place.output().overwrite(), disabled.append()] {
        let error = write_of(1).write(output).unwrap_err().to_string();
        assert!(error.contains("no conditional puts") && error.contains("sole_writer"), "{error}");
    }
    write_of(2).write(place.output().append().sole_writer()).unwrap();
    assert_eq!(place.writes().unwrap(), [0, 2].into());
}

#[test]
fn a_partition_shows_the_last_complete_write() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let output = || Output::parquet(&folder).partition_by(["key"]);
    from_rows(&[[Some(1), Some(7)]]).write(output()).unwrap();
    for failed in [output().overwrite(), output().append()] {
        failing(1).write(failed).unwrap_err();
        for path in ["", "key=1", "key=1/*.parquet", "key=*/*"] {
            assert_eq!(shown(&Dataset::read_parquet(folder.path().join(path)).select(["value"])), "value:Int64 | 7");
        }
    }
}

#[test]
fn changes_by_hand_lose_no_row_unseen() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let place = Place::local(folder.path());
    let table = folder.path().join("table");
    let append = |number| write_of(number).write(place.output().partition_by(["key"]).append()).unwrap();
    for number in 0..2 {
        let _ = append(number);
    }
    fs::remove_file(table.join("_SUCCESS")).unwrap();
    append(2);
    assert_eq!(place.writes().unwrap(), [0, 1, 2].into());

    write_of(3).write(Output::parquet(folder.path().join("other")).partition_by(["key"])).unwrap();
    fs::rename(folder.path().join("other/key=3"), table.join("key=3")).unwrap();
    fs::remove_dir_all(table.join("key=1")).unwrap();
    assert_eq!(place.writes().unwrap(), [0, 2, 3].into());
    append(1);
    assert_eq!(place.writes().unwrap(), [0, 1, 2, 3].into());

    fs::remove_file(&parts_in(table.join("key=0"))[1]).unwrap();
    assert_fails(&place.read(), &["key=0/part-", "-00000001.parquet is missing"]);
    assert_eq!(Dataset::read_parquet(table.join("key=2")).count().unwrap(), 250);
}

#[test]
fn a_released_folder_without_its_last_mark_is_not_swept() {
    let _rt = Runtime::init().unwrap();
    let files =
        [("_plan", "csv 0f 1\n"), ("part-00000000.csv", "n\n1\n"), ("part-w000001-0000000f-00000000.csv", "n\n2\n")];
    let folder = folder_of(files);
    let append = || sql("SELECT 3 AS n", [("none", from_rows(&[]))]).write(Output::csv(&folder).append());
    assert_fails(&Dataset::read_csv(&folder), &["incomplete"]);
    assert!(append().unwrap_err().to_string().contains("create this empty file"));
    fs::write(folder.path().join("_SUCCESS"), "").unwrap();
    append().unwrap();
    assert_eq!(shown(&Dataset::read_csv(&folder)), "n:Int64 | 1 | 2 | 3");
}

#[test]
fn partitions_come_back_with_their_types() {
    let _rt = Runtime::init().unwrap();
    let query =
        "SELECT 1 AS n, TIMESTAMP '2024-01-01 09:00:00' AS t, '7' AS id, true AS b, 1.50 AS d, CAST(2024 AS INT) AS y";
    let rows = sql(query, [("none", from_rows(&[]))]);
    type Format = (fn(PathBuf) -> Output, fn(PathBuf) -> Dataset);
    let formats: [Format; 2] = [(Output::parquet, Dataset::read_parquet), (Output::csv, Dataset::read_csv)];
    for (output, read) in formats {
        let folder = tempfile::tempdir().unwrap();
        let daily = output(folder.path().into()).partition_by(["t", "id", "b", "d", "y"]).append();
        rows.clone().filter(lit(false)).write(daily.clone()).unwrap();
        rows.write(daily).unwrap();
        let table = read(folder.path().into());
        let expected = "n:Int64 t:Timestamp(ns) id:Utf8 b:Boolean d:Decimal128(3, 2) y:Int64 | 1 2024-01-01T09:00:00 7 true 1.50 2024";
        assert_eq!(shown(&table), expected);
        assert_eq!(table.filter(col("t").ge("2024-01-01 12:00:00")).count().unwrap(), 0);
    }
    // An earlier release has kept the file of a write without rows.
    let released = folder_of([("a.csv", "day,v\n"), ("day=2/b.csv", "v\n20\n")]);
    assert_eq!(shown(&Dataset::read_csv(&released).filter(col("day").eq(2))), "day:Int64 v:Int64 | 2 20");
}

#[test]
fn an_append_takes_the_types_of_its_table() {
    let _rt = Runtime::init().unwrap();
    let folder = folder_of([
        ("first.csv", "day,price,kg,note\n2024-03-02,0.10,2.4,a\n"),
        ("whole.csv", "day,price,kg\n2024-03-01,3,3\n"),
        ("api.json", r#"[{"day": "2024-03-03", "price": 0.2, "kg": null, "note": "b"}]"#),
        ("none.json", "[]"),
        ("short.csv", "day,price\n15.03.24,1\n"),
        ("fine.csv", "day,price\n2024-03-04,0.125\n"),
    ]);
    let path = |name| folder.path().join(name);
    let append =
        |files: Files| Dataset::read(files).write(Output::parquet(path("table")).partition_by(["day"]).append());
    append(Files::csv(path("first.csv")).column_type("price", DataType::Decimal128(12, 2))).unwrap();
    append(Files::csv(path("whole.csv"))).unwrap();
    append(Files::json_lines(path("api.json"))).unwrap();
    assert_eq!(append(Files::json_lines(path("none.json"))).unwrap().rows, 0);
    let refusal = append(Files::csv(path("short.csv"))).unwrap_err().to_string();
    assert!(refusal.contains("`day` has the type Date32"), "{refusal}");
    let types = "price:Decimal128(12, 2) kg:Float64 note:Utf8";
    assert_eq!(shown(&Dataset::read_parquet(path("table/day=2024-03-01"))), format!("{types} | 3.00 3.0 null"));
    let rows = "3.00 3.0 null 2024-03-01 | 0.10 2.4 a 2024-03-02 | 0.20 null b 2024-03-03";
    assert_eq!(shown(&Dataset::read_parquet(path("table"))), format!("{types} day:Date32 | {rows}"));
    let refusal = append(Files::csv(path("fine.csv"))).unwrap_err().to_string();
    assert!(refusal.contains("`price` turns from Decimal128(12, 2) into Float64"), "{refusal}");
    let widening = Output::parquet(path("table")).partition_by(["day"]).append().keep_columns(false);
    Dataset::read_csv(path("fine.csv")).write(widening).unwrap();
    assert_eq!(
        shown(&Dataset::read_parquet(path("table")).select(["price"])),
        "price:Float64 | 3.0 | 0.1 | 0.2 | 0.125"
    );
}

#[test]
fn days_with_few_and_with_many_ids_as_keys_share_a_table() {
    let _rt = Runtime::init().unwrap();
    let day = |(ids, score, zip): (u32, &str, &str)| -> String {
        (0..ids).map(|id| format!("{{\"zip\": {zip}, \"scores\": {{\"u{id}\": {score}}}}}\n")).collect()
    };
    let days = [(20, "1", "\"01067\""), (400, "2", "10115"), (400, "2.5", "10115"), (9, "3", "10115")];
    let table = tempfile::tempdir().unwrap();
    for folder in days.map(|of| folder_of([("day.jsonl", day(of))])) {
        Dataset::read_json_lines(&folder).write(Output::parquet(&table).append().keep_columns(false)).unwrap();
    }
    let of_one = Dataset::read_parquet(&table).with_column("u7", col("scores").field("u7")).filter(col("u7").gt(0));
    assert_eq!(
        shown(&of_one.select(["zip", "u7"])),
        "zip:Utf8 u7:Float64 | 01067 1.0 | 10115 2.0 | 10115 2.5 | 10115 3.0"
    );
}
