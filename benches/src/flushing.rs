//! Endless load on the control store: Figure 10b of the paper.
//!
//! The load is a chain of no-op tasks, each with the result of the previous one as its argument. In the paper, unflushed lineage stays
//! in memory and grows until the machine is full. Here lineage is recorded and deleted in batches. The lineage of a task is no longer
//! needed when its result and everything computed from that result are out of scope. For a chain, only a window of the latest tasks is
//! kept. There are two series, each in a separate process:
//!
//! - *flushed*: replicas with RocksDB and fsync. Lineage outside of the window is deleted, and at the end all lineage is deleted.
//! - *kept*: one replica in memory. Nothing is deleted until a limit is reached.
//!
//! [`series`](mod@series) runs one series, and [`plot`] draws `flushing.svg`. A series ends with its parent, because the parent's exit
//! closes the standard input of the series.

mod plot;
mod series;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

pub(crate) use series::run as series;

use crate::row::Outcome;

/// The file name of the plot, in the current folder.
const PLOT: &str = "flushing.svg";
/// The maximum memory of the process including its client: a constant, and an amount for each replica.
const MEMORY_BYTES_MAX: u64 = 128 << 20;
const MEMORY_BYTES_MAX_EACH: u64 = 160 << 20;
/// The maximum disk space of each replica: with the lineage of a window, and after all lineage was deleted. The second limit allows for
/// RocksDB's own log: 64 MiB, plus the data written until the log is truncated.
const DISK_BYTES_MAX_EACH: u64 = 768 << 20;
const DISK_BYTES_LEFT_MAX_EACH: u64 = 128 << 20;
/// The memory at which the series without deletion ends.
const KEPT_BYTES_MAX: u64 = 1 << 30;
const KEPT_BYTES_MAX_QUICK: u64 = 192 << 20;
/// The number of tasks with `--quick`.
const TASKS_QUICK: u64 = 300_000;

/// The kind of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// On disk, with old lineage deleted.
    Flushed,
    /// In memory, without deletion.
    Kept,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Flushed => "flushed",
            Self::Kept => "kept",
        }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        [Self::Flushed, Self::Kept].into_iter().find(|kind| kind.name() == name)
    }
}

/// The parameters of a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Series {
    pub(crate) kind: Kind,
    pub(crate) tasks: u64,
    pub(crate) replicas: usize,
    /// The memory at which the series ends.
    pub(crate) memory_bytes_max: u64,
    pub(crate) folder: PathBuf,
}

/// One sample of a series.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Sample {
    seconds: f64,
    /// The number of recorded tasks.
    tasks: u64,
    /// The number of tasks with stored lineage.
    kept: u64,
    memory_bytes: u64,
    disk_bytes: u64,
}

impl Sample {
    fn to_line(self) -> String {
        let Self { seconds, tasks, kept, memory_bytes, disk_bytes } = self;
        format!("{seconds} {tasks} {kept} {memory_bytes} {disk_bytes}")
    }

    fn from_line(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let seconds = words.next()?.parse().ok()?;
        let tasks = words.next()?.parse().ok()?;
        let kept = words.next()?.parse().ok()?;
        let memory_bytes = words.next()?.parse().ok()?;
        let disk_bytes = words.next()?.parse().ok()?;
        Some(Self { seconds, tasks, kept, memory_bytes, disk_bytes })
    }
}

/// Runs both series, prints their samples, checks the limits and writes the plot.
///
/// # Errors
/// If a series fails or exceeds a limit.
pub(crate) fn run(quick: bool, tasks: u64, replicas: usize) -> Outcome<()> {
    let tasks = if quick { tasks.min(TASKS_QUICK) } else { tasks };
    let kept_max = if quick { KEPT_BYTES_MAX_QUICK } else { KEPT_BYTES_MAX };
    let kept = measure(Kind::Kept, tasks, 1, kept_max, quick)?;
    let flushed = measure(Kind::Flushed, tasks, replicas, u64::MAX, quick)?;
    fs::write(Path::new(PLOT), plot::svg(&flushed, &kept))?;
    eprintln!("written: {PLOT}");
    judge(&flushed, &kept, tasks, replicas as u64)
}

/// Checks the limits of memory and disk.
fn judge(flushed: &[Sample], kept: &[Sample], tasks: u64, replicas: u64) -> Outcome<()> {
    let last = flushed.last().ok_or("a series is empty")?;
    let before_growth = kept.first().ok_or("a series is empty")?;
    let grown = kept.last().ok_or("a series is empty")?;
    let most_memory = flushed.iter().map(|sample| sample.memory_bytes).max().unwrap_or_default();
    let most_disk = flushed.iter().map(|sample| sample.disk_bytes).max().unwrap_or_default();
    let recorded = flushed.iter().find(|sample| sample.tasks >= tasks).ok_or("not all tasks were recorded")?;
    println!("{tasks} tasks, {:.0} k/s over all", tasks as f64 / recorded.seconds / 1e3);
    let bounds = [
        ("memory at most", most_memory, MEMORY_BYTES_MAX + MEMORY_BYTES_MAX_EACH * replicas),
        ("disk at most", most_disk, DISK_BYTES_MAX_EACH * replicas),
        ("disk at the end, all lineage deleted", last.disk_bytes, DISK_BYTES_LEFT_MAX_EACH * replicas),
    ];
    let mut broken = Vec::new();
    for (what, bytes, max) in bounds {
        println!("{what}: {} MiB (bound: {} MiB)", bytes >> 20, max >> 20);
        if bytes > max {
            broken.push(what);
        }
    }
    let added_bytes = grown.memory_bytes.saturating_sub(before_growth.memory_bytes);
    let added_tasks = (grown.kept - before_growth.kept).max(1);
    let bytes_per_task = added_bytes as f64 / added_tasks as f64;
    let gib_for_all_tasks = bytes_per_task * tasks as f64 / f64::from(1 << 30);
    println!(
        "nothing deleted, in memory: {} MiB after {} tasks, {bytes_per_task:.0} bytes a task; \
         {tasks} tasks would take {gib_for_all_tasks:.1} GiB",
        grown.memory_bytes >> 20,
        grown.tasks
    );
    if broken.is_empty() {
        Ok(())
    } else {
        Err(format!("out of bounds: {}", broken.join(", ")).into())
    }
}

/// A child process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn measure(kind: Kind, tasks: u64, replicas: usize, memory_max: u64, quick: bool) -> Outcome<Vec<Sample>> {
    let folder = tempfile::tempdir()?;
    let program = std::env::current_exe()?;
    let child = Command::new(program)
        .args(["--flushing-series", kind.name(), &tasks.to_string(), &replicas.to_string(), &memory_max.to_string()])
        .arg(folder.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut running = Running(child);
    let stdout = running.0.stdout.take().ok_or("a series has no output")?;
    println!("== {}: {replicas} replica(s)", kind.name());
    println!("   seconds       tasks   tasks/s    lineage   memory MiB   disk MiB");
    let mut samples: Vec<Sample> = Vec::new();
    let mut printed = Sample::default();
    for line in BufReader::new(stdout).lines() {
        let line = line?;
        let sample = Sample::from_line(&line).ok_or("invalid output of a series")?;
        if quick || sample.seconds - printed.seconds >= 5.0 {
            print_row(sample, printed);
            printed = sample;
        }
        samples.push(sample);
    }
    if let Some(&last) = samples.last()
        && last != printed
    {
        print_row(last, printed);
    }
    let status = running.0.wait()?;
    if !status.success() {
        return Err(format!("the series '{}' failed: {status}", kind.name()).into());
    }
    Ok(samples)
}

fn print_row(now: Sample, before: Sample) {
    let seconds = (now.seconds - before.seconds).max(1e-9);
    let rate = (now.tasks - before.tasks) as f64 / seconds;
    println!(
        "{:10.1} {:11} {rate:9.0} {:10} {:12} {:10}",
        now.seconds,
        now.tasks,
        now.kept,
        now.memory_bytes >> 20,
        now.disk_bytes >> 20
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_read_back_from_its_line() {
        let sample = Sample { seconds: 1.25, tasks: 7, kept: 6, memory_bytes: 5, disk_bytes: 4 };
        assert_eq!(Sample::from_line(&sample.to_line()), Some(sample));
        assert_eq!(Sample::from_line("1.25 7 6"), None);
    }

    #[test]
    fn the_error_names_a_violated_bound() {
        let sample = |memory_bytes, disk_bytes| Sample { seconds: 1.0, tasks: 10, kept: 10, memory_bytes, disk_bytes };
        let kept = [sample(1_000, 0)];
        assert!(judge(&[sample(1 << 20, 1 << 20)], &kept, 10, 1).is_ok());
        let broken = judge(&[sample(1 << 40, 1 << 20)], &kept, 10, 1).expect_err("too much memory").to_string();
        assert_eq!(broken, "out of bounds: memory at most");
        assert!(judge(&[sample(1 << 20, 1 << 20)], &kept, 11, 1).is_err(), "not all were recorded");
    }
}
