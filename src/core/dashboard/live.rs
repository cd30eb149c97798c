//! The overview, as server-sent events. One thread takes the samples for all browsers.
//!
//! A stream begins with one event `series`, which has the samples of the last day. Each further event has the overview and one sample.
//!
//! The thread samples each second while a browser is connected, and for ten minutes after the start or after the last browser has left.
//! Otherwise it samples twice a minute. Without a browser, samples leave out the actors. The pause grows with the time that a sample
//! takes, so a large cluster is queried less often.

use std::{
    cmp::Reverse,
    convert::Infallible,
    io,
    sync::{mpsc, Arc},
    thread,
    time::{Duration, Instant},
};

use actinic_actors::sorted::OrderBy;
use actinic_actors::{
    sorted::SortedMap,
    state::{now_us, Want},
};
use actinic_gcs::resources::{CPU, GPU};
use bytes::Bytes;
use futures::{future::ready, stream, Stream, StreamExt};
use parking_lot::Mutex;
use serde_json::{json, Value};
use tokio::sync::watch;

use crate::state::{GpuRow, JobRow, MachineRow, NodeRow, Row, State, StateSnapshot};

const SAMPLE_EVERY: Duration = Duration::from_secs(1);
const IDLE_AFTER: Duration = Duration::from_secs(600);
const IDLE_SAMPLE_EVERY: Duration = Duration::from_secs(30);
/// Pairs of an age limit and the length of a step, both in seconds. Samples below that age are merged into one sample for each step.
const STEPS: [(u64, u64); 3] = [(300, 1), (3_600, 15), (86_400, 300)];
/// The overview shows failures up to this age.
const FAILURE_AGE_MAX_US: u64 = 86_400_000_000;
const ROWS_SHOWN: usize = 5;
const EVENTS_SHOWN: usize = 6;
const FAULTS_SHOWN: usize = 10;
const STREAMS_MAX: usize = 64;
/// The limit for read-only users. It is lower than `STREAMS_MAX`, so that some streams are left to operators.
const READ_STREAMS_MAX: usize = 48;

/// The figures of a sample: the time, two counters, and then the levels, which can rise and fall.
const FIGURES: [&str; 17] = [
    "at_us",
    "finished",
    "failed",
    "running",
    "pending",
    "millicpus",
    "millicpus_held",
    "millicpus_used",
    "store_bytes",
    "resident_bytes",
    "memory_used_bytes",
    "nodes",
    "milligpus",
    "milligpus_held",
    "milligpus_used",
    "gpu_memory_bytes",
    "gpu_memory_used_bytes",
];
/// The index of the first level in `FIGURES`.
const FIRST_LEVEL: usize = 3;

type Figures = [u64; FIGURES.len()];

/// The samples of a day, the oldest first. Samples in the same step are merged, and keep the highest value of each level.
#[derive(Default)]
struct TimeSeries(Vec<Figures>);

impl TimeSeries {
    fn add(&mut self, sample: Figures) {
        let [now_us, ..] = sample;
        // Keeps the samples of the last day that are older than the new one. The clock may have been set back.
        self.0.retain(|old| {
            let [at_us, ..] = *old;
            at_us < now_us && step_of(old, now_us).is_some()
        });
        self.0.push(sample);
        // Merges the samples of each step, in place.
        let mut last_kept = 0;
        for index in 1..self.0.len() {
            let later = self.0[index];
            let earlier = &mut self.0[last_kept];
            if step_of(&later, now_us) == step_of(earlier, now_us) {
                earlier[..FIRST_LEVEL].copy_from_slice(&later[..FIRST_LEVEL]);
                for level in FIRST_LEVEL..FIGURES.len() {
                    earlier[level] = earlier[level].max(later[level]);
                }
            } else {
                last_kept += 1;
                self.0[last_kept] = later;
            }
        }
        self.0.truncate(last_kept + 1);
    }
}

/// The step that a sample is in, as its length in seconds and its number. `None` if the sample is at least a day old.
fn step_of([at_us, ..]: &Figures, now_us: u64) -> Option<(u64, u64)> {
    let age_secs = now_us.saturating_sub(*at_us) / 1_000_000;
    let (_, step_secs) = STEPS.iter().find(|(age_limit, _)| age_secs < *age_limit)?;
    let at_secs = at_us / 1_000_000;
    Some((*step_secs, at_secs / step_secs))
}

pub(super) struct Sampler {
    latest: Arc<watch::Sender<Bytes>>,
    series: Arc<Mutex<TimeSeries>>,
    /// Wakes the sampling thread. The thread ends when this sender is dropped.
    wake: mpsc::SyncSender<()>,
}

impl Sampler {
    pub(super) fn start(state: State) -> io::Result<Self> {
        let (latest, _) = watch::channel(Bytes::new());
        let latest = Arc::new(latest);
        let (wake, woken) = mpsc::sync_channel(1);
        let sampler = Self { latest, series: Arc::default(), wake };
        let latest = sampler.latest.clone();
        let series = sampler.series.clone();
        let thread = thread::Builder::new().name("actinic-sampler".to_owned());
        thread.spawn(move || run_sampler(&state, &latest, &series, &woken))?;
        Ok(sampler)
    }

    /// Opens a stream of events that ends after `time`, and wakes the sampling thread. Returns `None` if there are too many streams.
    pub(super) fn stream(
        &self,
        is_operator: bool,
        time: Duration,
    ) -> Option<impl Stream<Item = Result<Bytes, Infallible>> + use<>> {
        let streams_max = if is_operator { STREAMS_MAX } else { READ_STREAMS_MAX };
        if self.latest.receiver_count() >= streams_max {
            return None;
        }
        let mut receiver = self.latest.subscribe();
        receiver.mark_changed();
        let _ = self.wake.try_send(());
        let series = json!({ "figures": FIGURES, "samples": self.series.lock().0 });
        let series_event = Bytes::from(format!("event: series\ndata: {series}\n\n"));
        let first_event = stream::once(ready(Ok(series_event)));
        let later_events = stream::unfold(receiver, |mut receiver| async {
            receiver.changed().await.ok()?;
            let event = receiver.borrow_and_update().clone();
            // A sample that was taken without a browser has no event. An empty comment is sent in its place.
            let event = if event.is_empty() { Bytes::from_static(b":\n\n") } else { event };
            Some((Ok(event), receiver))
        });
        Some(first_event.chain(later_events).take_until(tokio::time::sleep(time)))
    }
}

fn run_sampler(state: &State, latest: &watch::Sender<Bytes>, series: &Mutex<TimeSeries>, woken: &mpsc::Receiver<()>) {
    let mut last_watched = Instant::now();
    loop {
        let began = Instant::now();
        let is_watched = latest.receiver_count() > 0;
        let snapshot = state.measured(if is_watched { &Want::Actors } else { &Want::Usage });
        let measured = snapshot.map(|snapshot| (figures(&snapshot), snapshot));
        if let Ok((figures, _)) = &measured {
            series.lock().add(*figures);
        }
        let watched_pause = (4 * began.elapsed()).clamp(SAMPLE_EVERY, 10 * SAMPLE_EVERY);
        let event = if is_watched {
            let mut overview = match measured {
                Ok((figures, snapshot)) => overview(state, &snapshot, figures),
                Err(error) => json!({ "error": error.to_string() }),
            };
            overview["title"] = state.to_string().into();
            overview["mode"] = state.mode().into();
            overview["now_us"] = now_us().into();
            // The page marks its figures as stale if the next event is overdue.
            overview["next_in_ms"] = ((watched_pause + began.elapsed()).as_millis() as u64).into();
            format!("data: {overview}\n\n")
        } else {
            // The snapshot must not stay in memory during the pause.
            drop(measured);
            // An empty event means "no overview"; `Sampler::stream` sends a comment in its place.
            String::new()
        };
        latest.send_replace(event.into());
        if is_watched {
            last_watched = Instant::now();
        }
        let pause = if is_watched {
            watched_pause
        } else if state.mode() == "history" {
            Duration::MAX
        } else {
            let pause_min = if last_watched.elapsed() < IDLE_AFTER { SAMPLE_EVERY } else { IDLE_SAMPLE_EVERY };
            (30 * began.elapsed()).clamp(pause_min, 2 * IDLE_SAMPLE_EVERY)
        };
        let end_of_pause = woken.recv_timeout(pause);
        if end_of_pause == Err(mpsc::RecvTimeoutError::Disconnected) {
            return;
        }
    }
}

fn living_nodes(snapshot: &StateSnapshot) -> impl Iterator<Item = &NodeRow> {
    snapshot.nodes.iter().filter(|node| ["ALIVE", "DRAINING", "UNKNOWN"].contains(&node.state.as_str()))
}

fn figures(snapshot: &StateSnapshot) -> Figures {
    let tasks = snapshot.tasks();
    let machines = snapshot.machines();
    let sum_of_nodes = |figure: fn(&NodeRow) -> u64| living_nodes(snapshot).map(figure).sum::<u64>();
    let millicpus = sum_of_nodes(|node| (node.resources.of(CPU).units() * 1e3) as u64);
    let millicpus_free = sum_of_nodes(|node| (node.free.of(CPU).units() * 1e3) as u64);
    // Nodes with the same host name and limits measure the same machine.
    let machines: SortedMap<_, _> =
        machines.iter().map(|row| ((&row.hostname, row.millicpus, row.memory_bytes), row)).collect();
    let sum_of_machines =
        |figure: fn(&MachineRow) -> Option<u64>| machines.values().filter_map(|row| figure(row)).sum();
    let milligpus = sum_of_nodes(|node| (node.resources.of(GPU).units() * 1e3) as u64);
    let milligpus_free = sum_of_nodes(|node| (node.free.of(GPU).units() * 1e3) as u64);
    let gpus = snapshot.gpus();
    // Nodes of one machine can measure the same GPU.
    let gpus: SortedMap<_, _> = gpus.iter().map(|row| (&row.uuid, row)).collect();
    let sum_of_gpus = |figure: fn(&GpuRow) -> Option<u64>| gpus.values().filter_map(|row| figure(row)).sum::<u64>();
    [
        now_us(),
        tasks.finished,
        tasks.failed,
        tasks.running,
        tasks.waiting + tasks.queued,
        millicpus,
        millicpus.saturating_sub(millicpus_free),
        sum_of_machines(|row| row.millicpus_used),
        sum_of_nodes(|node| node.store_used_bytes),
        snapshot.workers.iter().map(|worker| worker.resident_bytes).sum(),
        sum_of_machines(|row| row.memory_used_bytes),
        living_nodes(snapshot).count() as u64,
        milligpus,
        milligpus.saturating_sub(milligpus_free),
        sum_of_gpus(|row| row.load_percent.map(|percent| 10 * percent)),
        sum_of_gpus(|row| row.memory_bytes),
        sum_of_gpus(|row| row.memory_used_bytes),
    ]
}

/// A job, with the submission that has started it.
fn job_json(job: &JobRow, submissions: &[Value]) -> Value {
    let has_job = |submission: &&Value| match submission["jobs"].as_array() {
        Some(jobs) => jobs.contains(&job.id.0.into()),
        None => false,
    };
    let mut row = job.to_json();
    row["submission"] = submissions.iter().find(has_job).cloned().unwrap_or_default();
    row
}

/// The submissions and jobs of the last day that have failed or are lost, and the jobs with failed tasks. A job that has a submission is
/// listed only while it runs. Rows that have failed or are lost come first, the latest at the top.
fn failures(snapshot: &StateSnapshot, submissions: &[Value]) -> Vec<Value> {
    let has_failed = |row: &Value| row["state"] == "FAILED" || row["state"] == "LOST";
    let jobs = snapshot.jobs.iter().filter(|job| job.failed > 0 || ["FAILED", "LOST"].contains(&job.state.as_str()));
    let jobs = jobs.map(|job| job_json(job, submissions));
    let jobs = jobs.filter(|job| job["submission"].is_null() || job["state"] == "RUNNING");
    let number = |row: &Value, name: &str| row[name].as_u64().unwrap_or(0);
    let end_us = |row: &Value| {
        let start_us = number(row, "started_at_us").max(number(row, "submitted_at_us"));
        start_us + number(row, "duration_us")
    };
    let failed_submissions = submissions.iter().filter(|row| has_failed(row)).cloned();
    let mut rows: Vec<Value> = failed_submissions.chain(jobs).collect();
    let since = now_us().saturating_sub(FAILURE_AGE_MAX_US);
    rows.retain(|row| end_us(row) >= since);
    rows.order_by_key(|row| (!has_failed(row), Reverse(end_us(row))));
    rows
}

/// Conditions that are not faults of the cluster, but explain why work waits or why figures are too low.
fn notices(snapshot: &StateSnapshot) -> Vec<String> {
    let since = now_us().saturating_sub(FAILURE_AGE_MAX_US);
    let ends = snapshot.events.iter().filter(|event| event.label == "NODE_ENDED" && event.occurred_at_us >= since);
    let lost: Vec<_> = ends.filter(|event| event.severity == "ERROR").collect();
    let mut notices = snapshot.stuck_jobs();
    if let Some(latest) = lost.first() {
        let others = if lost.len() > 1 { format!(" and {} more", lost.len() - 1) } else { String::new() };
        notices.push(format!(
            "lists and counts lack the tasks and the output of the lost node {:.8}{others}",
            latest.subject
        ));
    }
    notices
}

/// The pages that have nothing to show. The menu leaves them out.
fn unused_pages(state: &State, snapshot: &StateSnapshot, submissions: &[Value]) -> Vec<&'static str> {
    let has_metrics = |prefix: &str| snapshot.metrics.iter().any(|(series, _)| series.name.starts_with(prefix));
    let pages = [
        ("submissions", !submissions.is_empty()),
        ("entities", snapshot.has_entities),
        ("messages", snapshot.has_entities),
        ("runs", snapshot.has_entities),
        ("placement-groups", !snapshot.placement_groups.is_empty()),
        ("serve", has_metrics("serve_")),
        ("data", has_metrics("data_")),
        ("tune", has_metrics("tune_")),
        ("shards", !snapshot.shards.is_empty()),
        ("logs", state.mode() != "embedded"),
    ];
    pages.into_iter().filter(|(_, is_used)| !is_used).map(|(page, _)| page).collect()
}

fn overview(state: &State, snapshot: &StateSnapshot, sample: Figures) -> Value {
    let mut actors = SortedMap::<String, u64>::new();
    for actor in &snapshot.actors {
        *actors.entry(actor.state.to_string()).or_default() += 1;
    }
    let mut jobs: Vec<_> = snapshot.jobs.iter().collect();
    // Stuck jobs come first, then the other running ones, the newest at the top.
    jobs.order_by_key(|job| (!job.is_stuck, job.state != "RUNNING", Reverse(job.id)));
    let submissions = state.submissions_beside(snapshot).unwrap_or_default();
    let submissions: Vec<Value> = submissions.iter().map(Row::to_json).collect();
    let failures = failures(snapshot, &submissions);
    json!({
        "nodes": living_nodes(snapshot).count(),
        "dead_nodes": snapshot.nodes.iter().filter(|node| node.state == "DEAD").count(),
        "lost_nodes": snapshot.nodes.iter().filter(|node| node.state == "DEAD" && !node.has_left).count(),
        "stuck_jobs": snapshot.jobs.iter().filter(|job| job.is_stuck).count(),
        "unused_pages": unused_pages(state, snapshot, &submissions),
        "workers": living_nodes(snapshot).map(|node| node.workers).sum::<u64>(),
        "store_bytes": living_nodes(snapshot).map(|node| node.store_bytes).sum::<u64>(),
        "tasks": snapshot.tasks().to_json(),
        "actors": actors,
        "actor_restarts": snapshot.actors.iter().map(|actor| u64::from(actor.restarts)).sum::<u64>(),
        "jobs": jobs.iter().take(ROWS_SHOWN).map(|job| job_json(job, &submissions)).collect::<Value>(),
        "failures": failures[..failures.len().min(ROWS_SHOWN)],
        "failures_total": failures.len(),
        "events": snapshot.events.iter().take(EVENTS_SHOWN).map(Row::to_json).collect::<Value>(),
        "faults": snapshot.faults().into_iter().chain(notices(snapshot)).take(FAULTS_SHOWN).collect::<Value>(),
        "sample": sample,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_of_samples_is_bounded_and_keeps_its_peaks() {
        let mut series = TimeSeries::default();
        let (day, _) = STEPS[2];
        let end = 2 * day;
        let dense_from = end - 4_000;
        let sparse_seconds = (0..dense_from).step_by(100);
        let peak_second = day + 900;
        for second in sparse_seconds.chain(dense_from..end) {
            let mut sample = Figures::default();
            sample[0] = second * 1_000_000;
            sample[1] = second;
            if second == peak_second {
                sample[FIRST_LEVEL] = 1;
            }
            series.add(sample);
        }
        let samples = &series.0;
        assert!((790..=800).contains(&samples.len()), "{}", samples.len());
        assert!((day..day + 300).contains(&samples[0][1]), "{:?}", samples[0]);
        assert!(samples.iter().all(|sample| sample[0] == sample[1] * 1_000_000), "counters keep their time");
        assert_eq!(samples.iter().map(|sample| sample[FIRST_LEVEL]).sum::<u64>(), 1);
    }
}
