//! Any history of writes, failures and a user's own copies and moves leaves the rows of a model, for Actinic and for DuckDB.
//!
//! `ACTINIC_HISTORY_SEEDS=0..1000` tries more histories.

use std::collections::BTreeSet;

use actinic_data::Output;

use super::*;

const DAYS: i64 = 3;

/// The rows, each a day and the number of its write.
type Rows = BTreeSet<(i64, i64)>;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mode {
    Append,
    Partitions,
    Overwrite,
}

struct History {
    random: fastrand::Rng,
    folder: PathBuf,
    rows: Rows,
    /// The partitions outside of the table, each with its day and its rows.
    moved: Vec<(PathBuf, i64, Rows)>,
    backups: Vec<(PathBuf, i64, Rows)>,
    has_unfinished_write: bool,
    steps: Vec<String>,
}

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

/// Each row is a block.
fn dataset_of(rows: &[Row]) -> Dataset {
    Dataset::from_blocks(rows.iter().map(|row| actinic::put(batch_of(&[*row])).unwrap())).parallelism(1).progress(false)
}

impl History {
    fn partition(&self, day: i64) -> PathBuf {
        self.folder.join(format!("table/key={day}"))
    }

    fn rows_of_day(&self, day: i64) -> Rows {
        self.rows.iter().filter(|row| row.0 == day).copied().collect()
    }

    /// With `fails`, the last block fails. The write may then run again at once.
    fn write(&mut self, mode: Mode, number: i64, fails: bool) {
        let first = self.random.i64(0..DAYS);
        let days = [first, (first + 1) % DAYS];
        let resumes = fails && self.random.bool();
        self.steps.push(format!("{mode:?} {number} of {days:?}, fails: {fails}, resumes: {resumes}"));
        let fault = self.folder.join("fault");
        let path = fault.clone();
        let rows = [[Some(days[0]), Some(number)], [Some(days[1]), Some(-number)]];
        let dataset = dataset_of(&rows).map_batches(move |block| fail_at.remote(block, -number, path.clone()));
        let output = Output::parquet(self.folder.join("table")).partition_by(["key"]);
        let output = match mode {
            Mode::Append => output.append(),
            Mode::Partitions => output.overwrite_partitions(),
            Mode::Overwrite => output.overwrite(),
        };
        if fails {
            fs::write(&fault, "").unwrap();
            dataset.write(output.clone()).unwrap_err();
            fs::remove_file(fault).unwrap();
            self.has_unfinished_write = true;
            if !resumes {
                return;
            }
        }
        if let Err(error) = dataset.write(output) {
            assert!(mode == Mode::Overwrite && error.to_string().contains("other files"), "{error}: {:#?}", self.steps);
            return;
        }
        self.has_unfinished_write = false;
        self.rows.retain(|(day, _)| mode == Mode::Append || (mode == Mode::Partitions && !days.contains(day)));
        self.rows.extend([(days[0], number), (days[1], -number)]);
    }

    fn step(&mut self, number: i64) {
        let day = self.random.i64(0..DAYS);
        let outside = self.folder.join(number.to_string());
        let has_rows = !self.rows_of_day(day).is_empty();
        match self.random.u8(..12) {
            0..6 => {
                let mode = self.random.choice([
                    Mode::Append,
                    Mode::Append,
                    Mode::Partitions,
                    Mode::Partitions,
                    Mode::Overwrite,
                ]);
                let fails = self.random.u8(..3) == 0;
                self.write(mode.unwrap(), number, fails);
            }
            kind @ (6 | 7) => {
                self.steps.push(format!(
                    "copy {number} into {day}, from another {}",
                    if kind == 6 { "table" } else { "tool" }
                ));
                dataset_of(&[[Some(day), Some(number)]])
                    .write(Output::parquet(&outside).partition_by(["key"]))
                    .unwrap();
                let partition = outside.join(format!("key={day}"));
                if kind == 7 {
                    fs::rename(&parts_in(&partition)[0], partition.join(format!("data_{number}.parquet"))).unwrap();
                }
                copy_files(&partition, &self.partition(day));
                self.rows.insert((day, number));
            }
            8 if has_rows => {
                self.steps.push(format!("move {day} away"));
                fs::rename(self.partition(day), &outside).unwrap();
                self.moved.push((outside, day, self.rows_of_day(day)));
                self.rows.retain(|row| row.0 != day);
            }
            9 if has_rows && !self.has_unfinished_write => {
                self.steps.push(format!("back {day} up"));
                copy_files(&self.partition(day), &outside);
                self.backups.push((outside, day, self.rows_of_day(day)));
            }
            _ => {
                // A backup has only some files of a partition that is away.
                let Some((path, day, rows)) = self.moved.pop().or_else(|| self.backups.pop()) else { return };
                self.steps.push(format!("restore {rows:?}"));
                copy_files(&path, &self.partition(day));
                self.rows.extend(rows);
            }
        }
    }

    fn check(&self, seed: u64) {
        let found = match Dataset::read_parquet(self.folder.join("table")).collect() {
            Ok(table) => sorted(rows_of(&table)),
            Err(error) if error.to_string().contains("no files") => Vec::new(),
            Err(error) => panic!("seed {seed}: {error}: {:#?}", self.steps),
        };
        let expected: Vec<Row> = self.rows.iter().map(|(day, number)| [Some(*day), Some(*number)]).collect();
        assert_eq!(found, expected, "seed {seed}: {:#?}", self.steps);
    }
}

// Guarantee: A write removes only the files that it replaces, and those of failed writes.
#[test]
fn any_history_leaves_the_rows_of_its_model() {
    const READ_TABLES: &str = "
import duckdb, sys
for table in sys.argv[1:]:
    print(duckdb.execute('SELECT key, value FROM read_parquet(?) ORDER BY ALL', [table + '/**/*.parquet']).fetchall())
";
    let _rt = Runtime::builder().num_cpus(2).init().unwrap();
    let root = tempfile::tempdir().unwrap();
    let mut tables = Vec::new();
    let mut expected = Vec::new();
    for seed in seeds_in("ACTINIC_HISTORY_SEEDS", 0..25) {
        let mut history = History {
            random: fastrand::Rng::with_seed(seed),
            folder: root.path().join(seed.to_string()),
            rows: Rows::new(),
            moved: Vec::new(),
            backups: Vec::new(),
            has_unfinished_write: false,
            steps: Vec::new(),
        };
        history.write(Mode::Append, 1, false);
        for number in 2..16 {
            history.step(number);
            history.check(seed);
        }
        // Other tools read a table after its write has ended.
        history.write(Mode::Append, 16, false);
        history.check(seed);
        tables.push(history.folder.join("table"));
        expected.push(format!("{:?}", Vec::from_iter(history.rows)));
    }
    let Some(python) = std::env::var_os("ACTINIC_PYTHON").filter(|path| !path.is_empty()) else {
        return skips::skip("DuckDB is not installed; see scripts/python.sh");
    };
    let printed = Command::new(python).args(["-c", READ_TABLES]).args(tables).output().unwrap();
    assert_eq!(String::from_utf8(printed.stdout).unwrap().lines().collect::<Vec<_>>(), expected);
}
