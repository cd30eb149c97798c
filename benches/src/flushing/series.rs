//! One series of the endless load, in a separate process.
//!
//! It records the chain of tasks, deletes their lineage outside of the window, and prints samples of memory and disk space. This
//! process keeps only the ids of the window and the pending writes in memory.

use std::collections::VecDeque;
use std::fs;
use std::io::{Read, Write as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use actinic_actors::gcs::{Pending, ShardStore};
use actinic_bench_harness::machine::{self, bytes_in};
use actinic_gcs::{
    shard::Request,
    spec::{Limit, SchedulingStrategy, TaskArg, TaskKind, TaskSpec},
    store::Durability,
    tables::{Reply, TaskRead, TaskWrite, Write},
    FunctionId, JobId, ObjectId, ResourceSet, TaskId,
};

use super::{Kind, Sample, Series};
use crate::gcs_group::{on_disk, Group};
use crate::row::Outcome;

/// The number of tasks in one write.
const BATCH: u64 = 500;
/// The number of pending writes.
const IN_FLIGHT: usize = 16;
/// The number of tasks whose lineage is still needed. The window is at most `1 / WINDOW_PART` of all tasks of the series.
const WINDOW: u64 = 500_000;
const WINDOW_PART: u64 = 10;
const SAMPLE_EVERY: Duration = Duration::from_millis(500);
/// The maximum time until the store has freed the disk at the end.
const PATIENCE: Duration = Duration::from_secs(30);

/// Runs one series, and prints a line for each sample.
///
/// # Errors
/// If the replicas do not start, a write is refused, or the lineage is wrong.
pub(crate) fn run(series: &Series) -> Outcome<()> {
    end_with_parent(series.folder.clone());
    let store = |id| match series.kind {
        Kind::Flushed => on_disk(&series.folder, id, Durability::Fsync),
        Kind::Kept => ShardStore::Memory,
    };
    let group = Group::start(series.replicas, store)?;
    let mut load = Load::new(&group, series);
    load.print_sample()?;
    let recorded = load.record()?;
    load.check_lineage()?;
    if series.kind == Kind::Flushed {
        load.delete_below(recorded)?;
        load.wait_for_all()?;
        load.wait_for_disk()?;
    }
    Ok(())
}

/// Ends the process with its parent, and removes the folder.
fn end_with_parent(folder: std::path::PathBuf) {
    std::thread::spawn(move || {
        // The parent writes nothing. The read returns when the parent's exit closes the pipe.
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        let _ = fs::remove_dir_all(folder);
        std::process::exit(1);
    });
}

/// The chain and its state.
struct Load<'a> {
    group: &'a Group,
    series: &'a Series,
    began: Instant,
    last_sample_at: Instant,
    under_way: VecDeque<Pending>,
    chain: Chain,
    /// The ids of recorded tasks that were not deleted. The first one is task number `deleted`.
    lineage: VecDeque<TaskId>,
    deleted: u64,
}

impl<'a> Load<'a> {
    fn new(group: &'a Group, series: &'a Series) -> Self {
        let now = Instant::now();
        let under_way = VecDeque::new();
        let lineage = VecDeque::new();
        Self { group, series, began: now, last_sample_at: now, under_way, chain: Chain::new(), lineage, deleted: 0 }
    }

    /// Records tasks until the series is complete or the memory limit is reached. Returns the number of recorded tasks.
    fn record(&mut self) -> Outcome<u64> {
        let window = WINDOW.min(self.series.tasks / WINDOW_PART);
        let mut recorded = 0;
        while recorded < self.series.tasks {
            let batch = BATCH.min(self.series.tasks - recorded);
            let specs: Vec<Arc<TaskSpec>> = (0..batch).map(|_| Arc::new(self.chain.next())).collect();
            self.lineage.extend(specs.iter().map(|spec| spec.id));
            self.submit(TaskWrite::Put(specs))?;
            recorded += batch;
            if self.series.kind == Kind::Flushed {
                self.delete_below(recorded.saturating_sub(window))?;
            }
            if self.last_sample_at.elapsed() >= SAMPLE_EVERY {
                self.print_sample()?;
                if machine::resident_bytes().unwrap_or_default() >= self.series.memory_bytes_max {
                    break;
                }
            }
        }
        self.wait_for_all()?;
        self.print_sample()?;
        Ok(recorded)
    }

    fn submit(&mut self, write: TaskWrite) -> Outcome<()> {
        if self.under_way.len() >= IN_FLIGHT {
            self.wait_for_oldest()?;
        }
        self.under_way.push_back(self.group.client.submit(Request::Write(Write::from(write))));
        Ok(())
    }

    fn wait_for_oldest(&mut self) -> Outcome<()> {
        let Some(oldest) = self.under_way.pop_front() else { return Ok(()) };
        match oldest.wait()? {
            Reply::Done => Ok(()),
            other => Err(format!("the control store answered {other:?}").into()),
        }
    }

    fn wait_for_all(&mut self) -> Outcome<()> {
        while !self.under_way.is_empty() {
            self.wait_for_oldest()?;
        }
        Ok(())
    }

    /// Deletes the lineage of the tasks before number `below`, in batches. An incomplete batch is deleted only at the end of the series.
    fn delete_below(&mut self, below: u64) -> Outcome<()> {
        while self.deleted < below {
            let batch = BATCH.min(below - self.deleted);
            let is_end_of_series = below >= self.series.tasks;
            if batch < BATCH && !is_end_of_series {
                return Ok(());
            }
            let count = usize::try_from(batch)?;
            let ids = self.lineage.drain(..count).collect();
            self.submit(TaskWrite::Delete(ids))?;
            self.deleted += batch;
        }
        Ok(())
    }

    /// Checks that needed lineage exists, with each task depending on its predecessor, and that deleted lineage is gone.
    fn check_lineage(&self) -> Outcome<()> {
        let first_checked = self.lineage.len().saturating_sub(1_000);
        let ids: Vec<TaskId> = self.lineage.range(first_checked..).copied().collect();
        let reply = self.group.client.read(TaskRead::Get(ids.clone()))?;
        let Reply::Tasks(specs) = reply else {
            return Err("the lineage cannot be read".into());
        };
        for (&[previous, id], spec) in ids.array_windows::<2>().zip(specs.iter().skip(1)) {
            let spec = spec.as_ref().ok_or("needed lineage is missing")?;
            let needs_previous = spec.dependencies().eq([ObjectId::of_return(previous, 0)]);
            if spec.id != id || !needs_previous {
                return Err(format!("the lineage of {id} is not what was recorded").into());
            }
        }
        let first = Chain::new().next().id;
        let is_first_kept = self.deleted == 0;
        match self.group.client.read(TaskRead::Get(vec![first]))? {
            Reply::Tasks(specs) if specs[0].is_some() == is_first_kept => Ok(()),
            other => Err(format!("the first task was deleted or not, and its lineage is {other:?}").into()),
        }
    }

    /// Waits until only the remains of the logs are on the disk.
    fn wait_for_disk(&mut self) -> Outcome<()> {
        let bytes_max = super::DISK_BYTES_LEFT_MAX_EACH * self.series.replicas as u64;
        let start = Instant::now();
        loop {
            self.print_sample()?;
            if bytes_in(&self.series.folder) <= bytes_max || start.elapsed() >= PATIENCE {
                return Ok(());
            }
            std::thread::sleep(SAMPLE_EVERY);
        }
    }

    fn print_sample(&mut self) -> Outcome<()> {
        self.last_sample_at = Instant::now();
        let kept = self.lineage.len() as u64;
        let sample = Sample {
            seconds: self.began.elapsed().as_secs_f64(),
            tasks: self.deleted + kept,
            kept,
            memory_bytes: machine::resident_bytes().unwrap_or_default(),
            disk_bytes: bytes_in(&self.series.folder),
        };
        println!("{}", sample.to_line());
        Ok(std::io::stdout().flush()?)
    }
}

/// No-op tasks, each with the result of the previous one as its argument.
struct Chain {
    parent: TaskId,
    next_index: u64,
    previous: Option<TaskId>,
    function: FunctionId,
    name: Arc<str>,
    demand: Arc<ResourceSet>,
}

impl Chain {
    fn new() -> Self {
        let demand = Arc::new(ResourceSet::new().with("CPU", 1.0));
        let parent = TaskId::driver(JobId(1));
        let function = FunctionId::of("no_op", "()");
        Self { parent, next_index: 0, previous: None, function, name: "no_op".into(), demand }
    }

    fn next(&mut self) -> TaskSpec {
        let id = self.parent.child(self.next_index);
        self.next_index += 1;
        let previous = self.previous.replace(id);
        let argument = previous.map(|previous| TaskArg::Object(ObjectId::of_return(previous, 0)));
        TaskSpec {
            id,
            parent: self.parent,
            job: JobId(1),
            function: self.function,
            name: self.name.clone(),
            args: argument.into_iter().collect(),
            num_returns: 1,
            demand: self.demand.clone(),
            max_retries: Limit::AtMost(3),
            retry_exceptions: false,
            scheduling: SchedulingStrategy::Default,
            kind: TaskKind::Plain,
        }
    }
}
