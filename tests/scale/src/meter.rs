//! Counters of the simulation: messages, their bytes, and the processor time of the cores.
//!
//! Processor time is measured, but does not influence the simulation.

use std::time::{Duration, Instant};

use actinic_actors::sorted::SortedMap;

/// The kinds of cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Core {
    /// The task submitter.
    Submit,
    /// The local scheduler.
    Local,
    /// The global scheduler.
    Global,
    /// The worker pool.
    Pool,
    /// The cores of objects: two of the node, and one of the owner.
    Objects,
    /// The actor manager.
    Actors,
}

/// The messages of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) frames: u64,
    /// Their encoded size.
    pub(crate) bytes: u64,
}

/// The start of a measurement.
#[derive(Debug)]
pub(crate) struct Began {
    at: Instant,
    on: Option<Duration>,
}

impl Began {
    /// The current time.
    pub(crate) fn now() -> Self {
        Self { at: Instant::now(), on: on_processor() }
    }
}

/// The time for which this thread has had a processor, if the system reports it.
fn on_processor() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    Some(Duration::from_nanos(text.split(' ').next()?.parse().ok()?))
}

/// The counters.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    sent: SortedMap<&'static str, Count>,
    spent: [Duration; 6],
    /// The messages and bytes that the first node, the head, received from other nodes.
    pub(crate) at_head: Count,
    /// The load reports among them.
    pub(crate) load_at_head: Count,
    /// The number of lost connections to living processes, counted at each end.
    pub(crate) connections_lost: u64,
}

impl Meter {
    /// Counts a sent message.
    pub(crate) fn sent(&mut self, kind: &'static str, frames: u64, bytes: u64) {
        let count = self.sent.entry(kind).or_default();
        count.frames += frames;
        count.bytes += bytes;
    }

    /// Runs a function of a core, and measures its time.
    pub(crate) fn timed<T>(&mut self, core: Core, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let done = work();
        self.spent[core as usize] += began.elapsed();
        done
    }

    /// The processor time of one kind of core.
    pub(crate) fn spent(&self, core: Core) -> Duration {
        self.spent[core as usize]
    }

    /// The sent messages by kind.
    pub(crate) fn kinds(&self) -> impl Iterator<Item = (&'static str, Count)> + '_ {
        self.sent.iter().map(|(kind, count)| (*kind, *count))
    }

    /// The sent messages of one kind.
    pub(crate) fn of(&self, kind: &str) -> Count {
        self.sent.get(kind).copied().unwrap_or_default()
    }

    /// The share of the time since `began` in which this thread had a processor. Other programs may run at the same
    /// time.
    pub(crate) fn share(began: &Began) -> f64 {
        let wall = began.at.elapsed();
        let on = on_processor();
        match (began.on, on) {
            (Some(before), Some(now)) if wall > Duration::ZERO => {
                (now.saturating_sub(before).as_secs_f64() / wall.as_secs_f64()).clamp(0.01, 1.0)
            }
            _ => 1.0,
        }
    }

    /// Resets all counters before the measured part.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }
}
