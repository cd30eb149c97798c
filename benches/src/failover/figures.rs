//! Statistics of the failures. Each wait counts either for an event (the start or end of a failure) or for the remaining time.

use std::time::Duration;

use actinic_actors::gcs::REPLICA_TICK;
use actinic_bench_harness::stats::{percentile, sorted};
use actinic_gcs::replica::{ReplicaConfig, ReplicaId};
use serde::{Deserialize, Serialize};

use super::Trouble;

/// The maximum wait of a client in the paper.
pub(super) const GOAL: Duration = Duration::from_millis(30);
/// A wait belongs to an event if it overlaps this period after the event. The period is longer than any election.
const AFTERMATH: Duration = Duration::from_millis(500);

/// One failure, with its start and end in seconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Episode {
    pub(super) began: f64,
    pub(super) ended: f64,
}

/// The measurements for one kind of failure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Measured {
    /// The start and duration of each request in seconds.
    pub(super) waits: Vec<(f64, f64)>,
    pub(super) episodes: Vec<Episode>,
}

impl Measured {
    /// The longest wait soon after `moment`.
    pub(super) fn after(&self, moment: f64) -> f64 {
        let soon = self.waits.iter().filter(|request| is_soon(**request, moment));
        soon.map(|(_, wait)| *wait).fold(0.0, f64::max)
    }

    /// The longest wait that belongs to no event.
    fn longest_outside_events(&self) -> f64 {
        let moments: Vec<f64> = self.episodes.iter().flat_map(|episode| [episode.began, episode.ended]).collect();
        let mut longest: f64 = 0.0;
        for &(at, wait) in &self.waits {
            let follows_event = moments.iter().any(|moment| is_soon((at, wait), *moment));
            if !follows_event {
                longest = longest.max(wait);
            }
        }
        longest
    }
}

/// Whether a request, given as its start and its duration, overlaps the `AFTERMATH` of the event at `moment`.
fn is_soon((at, wait): (f64, f64), moment: f64) -> bool {
    at + wait >= moment && at <= moment + AFTERMATH.as_secs_f64()
}

/// Prints the statistics of one kind of failure.
pub(super) fn report(trouble: Trouble, measured: &Measured) {
    let waits = sorted(measured.waits.iter().map(|(_, wait)| *wait).collect());
    let percentile_ms = |percent| percentile(&waits, percent).unwrap_or(0.0) * 1e3;
    println!(
        "{}: {} writes, p50 {:.2} ms, p99 {:.2} ms",
        trouble.name(),
        waits.len(),
        percentile_ms(50),
        percentile_ms(99)
    );
    let wait_ms_after = |moment| measured.after(moment) * 1e3;
    let after_failure: Vec<f64> = measured.episodes.iter().map(|episode| wait_ms_after(episode.began)).collect();
    let after_return: Vec<f64> = measured.episodes.iter().map(|episode| wait_ms_after(episode.ended)).collect();
    let other_ms = measured.longest_outside_events() * 1e3;
    println!("  longest wait each time: {}{}", listed(&after_failure), judged(trouble, &after_failure));
    println!("  longest wait each time it came back: {}; any other: {other_ms:.1} ms", listed(&after_return));
}

fn listed(waits: &[f64]) -> String {
    let texts: Vec<String> = waits.iter().map(|wait| format!("{wait:.1}")).collect();
    let worst = waits.iter().copied().fold(0.0, f64::max);
    format!("{} ms; worst {worst:.1} ms", texts.join(", "))
}

fn judged(trouble: Trouble, waits_ms: &[f64]) -> String {
    if trouble == Trouble::Killed {
        let goal = GOAL.as_secs_f64() * 1e3;
        let met = waits_ms.iter().filter(|wait| **wait <= goal).count();
        return format!(" (goal: {goal} ms, met {met} times of {})", waits_ms.len());
    }
    let (least, most) = election_timeout();
    format!(" (the election timeout decides: {} to {} ms)", least.as_millis(), most.as_millis())
}

/// The minimum and maximum election timeout.
pub(super) fn election_timeout() -> (Duration, Duration) {
    let ticks = ReplicaConfig::new(ReplicaId(1), 0).election_ticks;
    let least = REPLICA_TICK * u32::try_from(ticks).unwrap_or(u32::MAX);
    (least, 2 * least)
}
