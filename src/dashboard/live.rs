//! The overview, as server-sent events. One thread takes the samples for all browsers.
//!
//! It samples only while a browser is connected, and for ten minutes after that and after the start. It pauses in proportion to the
//! time of a sample, so a large cluster is asked less often.

use std::{
    collections::{BTreeMap, VecDeque},
    convert::Infallible,
    io,
    sync::{mpsc, Arc},
    thread,
    time::{Duration, Instant},
};

use actinic_actors::state::now_us;
use actinic_gcs::resources::CPU;
use bytes::Bytes;
use futures::{stream, Stream, StreamExt};
use serde_json::{json, Value};
use tokio::sync::watch;

use crate::state::{Row, State, StateSnapshot};

const SAMPLE_EVERY: Duration = Duration::from_secs(1);
const UNWATCHED_MAX: Duration = Duration::from_secs(600);
const SAMPLES_MAX: usize = 300;
const STREAMS_MAX: usize = 64;
/// Readers leave some streams to operators.
const READ_STREAMS_MAX: usize = 48;

pub(super) struct Sampler {
    latest: Arc<watch::Sender<Bytes>>,
    /// The thread ends when this is dropped.
    wake: mpsc::SyncSender<()>,
}

impl Sampler {
    pub(super) fn start(state: State) -> io::Result<Self> {
        let (latest, (wake, woken)) = (Arc::new(watch::channel(Bytes::new()).0), mpsc::sync_channel(1));
        let shared = latest.clone();
        thread::Builder::new().name("actinic-sampler".to_owned()).spawn(move || sample(&state, &shared, &woken))?;
        Ok(Self { latest, wake })
    }

    /// `None` if there are too many streams.
    pub(super) fn stream(
        &self,
        is_operator: bool,
        time: Duration,
    ) -> Option<impl Stream<Item = Result<Bytes, Infallible>>> {
        let streams_max = if is_operator { STREAMS_MAX } else { READ_STREAMS_MAX };
        let mut receiver = (self.latest.receiver_count() < streams_max).then(|| self.latest.subscribe())?;
        receiver.mark_changed();
        let _ = self.wake.try_send(());
        let events = stream::unfold(receiver, |mut receiver| async {
            receiver.changed().await.ok()?;
            let event = receiver.borrow_and_update().clone();
            Some((Ok(if event.is_empty() { Bytes::from_static(b":\n\n") } else { event }), receiver))
        });
        Some(events.take_until(tokio::time::sleep(time)))
    }
}

fn sample(state: &State, latest: &watch::Sender<Bytes>, woken: &mpsc::Receiver<()>) {
    let (mut series, mut watched) = (VecDeque::new(), Instant::now());
    loop {
        let began = Instant::now();
        let mut overview = match state.snapshot() {
            Ok(all) => overview(&all, &mut series),
            Err(error) => json!({ "error": error.to_string() }),
        };
        (overview["title"], overview["mode"]) = (state.to_string().into(), state.mode().into());
        overview["now_us"] = now_us().into();
        latest.send_replace(format!("data: {overview}\n\n").into());
        let is_watched = latest.receiver_count() > 0;
        watched = if is_watched { Instant::now() } else { watched };
        let pause = match is_watched {
            true => (4 * began.elapsed()).min(10 * SAMPLE_EVERY),
            false if watched.elapsed() < UNWATCHED_MAX => 30 * began.elapsed(),
            false => Duration::MAX,
        };
        if woken.recv_timeout(pause.max(SAMPLE_EVERY)) == Err(mpsc::RecvTimeoutError::Disconnected) {
            return;
        }
    }
}

fn overview(all: &StateSnapshot, series: &mut VecDeque<Value>) -> Value {
    let tasks = all.tasks();
    let nodes: Vec<_> =
        all.nodes.iter().filter(|node| ["ALIVE", "DRAINING", "UNKNOWN"].contains(&node.state.as_str())).collect();
    let cpus: f64 = nodes.iter().map(|node| node.resources.of(CPU).units()).sum();
    series.drain(..series.len().saturating_sub(SAMPLES_MAX - 1));
    series.push_back(json!({
        "at_us": now_us(),
        "finished": tasks.finished,
        "failed": tasks.failed,
        "running": tasks.running,
        "pending": tasks.waiting + tasks.queued,
        "cpus": cpus,
        "cpus_held": cpus - nodes.iter().map(|node| node.free.of(CPU).units()).sum::<f64>(),
        "store_bytes": nodes.iter().map(|node| node.store_used_bytes).sum::<u64>(),
        "resident_bytes": all.workers.iter().map(|worker| worker.resident_bytes).sum::<u64>(),
    }));
    let mut actors = BTreeMap::<String, u64>::new();
    all.actors.iter().for_each(|actor| *actors.entry(actor.state.to_string()).or_default() += 1);
    let mut jobs: Vec<_> = all.jobs.iter().collect();
    jobs.sort_by_key(|job| (job.state != "RUNNING", std::cmp::Reverse(job.id)));
    json!({
        "nodes": nodes.len(),
        "dead_nodes": all.nodes.iter().filter(|node| node.state == "DEAD").count(),
        "workers": nodes.iter().map(|node| node.workers).sum::<u64>(),
        "store_bytes": nodes.iter().map(|node| node.store_bytes).sum::<u64>(),
        "tasks": tasks.to_json(),
        "actors": actors,
        "jobs": jobs.iter().take(5).map(|job| job.to_json()).collect::<Value>(),
        "events": all.events.iter().take(6).map(Row::to_json).collect::<Value>(),
        "faults": all.faults().into_iter().take(10).collect::<Value>(),
        "series": series,
    })
}
