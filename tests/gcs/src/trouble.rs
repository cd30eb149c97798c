//! Random faults of a cluster's processes.
//!
//! A seed determines the affected processes. Paused processes continue, and killed ones restart from their disks,
//! before the next fault. A longer test has more faults of the same kinds.

use std::{
    fmt, thread,
    time::{Duration, Instant},
};

use crate::{
    cluster::{Cluster, REPLICAS},
    rng::Rng,
};

/// The number of faults of each kind.
#[derive(Clone, Copy, Debug, Default)]
pub struct Troubles {
    /// One random process was killed.
    pub one: u32,
    /// The leader of a shard was killed.
    pub leader: u32,
    /// Most processes were killed.
    pub most: u32,
    /// All processes were killed at the same time.
    pub all: u32,
    /// The leader of a shard was paused.
    pub paused: u32,
}

impl fmt::Display for Troubles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { one, leader, most, all, paused } = self;
        write!(f, "killed: any one {one}, a leader {leader}, two {most}, all three {all}; a leader paused {paused}")
    }
}

/// Waits, so that the processes make progress.
fn pass(rng: &mut Rng, ms_max: u64) {
    let until = Instant::now() + Duration::from_millis(rng.below(ms_max));
    while let Some(left) = until.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) {
        thread::park_timeout(left);
    }
}

/// Causes faults for this time. At the end all processes run.
pub fn make(cluster: &mut Cluster, rng: &mut Rng, duration: Duration) -> Troubles {
    let until = Instant::now() + duration;
    let mut troubles = Troubles::default();
    let shards = cluster.contacts().shards.len();
    let mut next = 0;
    while Instant::now() < until {
        pass(rng, 700);
        let any = rng.index(REPLICAS);
        let leader = cluster.leader(rng.index(shards)).unwrap_or(any);
        // Starts with one fault of each kind, so that a short test includes all.
        let kind = if next < 5 { next } else { rng.below(5) };
        next += 1;
        let (count, victims) = match kind {
            0 => (&mut troubles.leader, vec![leader]),
            1 => (&mut troubles.all, (0..REPLICAS).collect()),
            2 => (&mut troubles.one, vec![any]),
            3 => (&mut troubles.most, (0..REPLICAS).filter(|place| *place != any).collect()),
            _ => (&mut troubles.paused, Vec::new()),
        };
        *count += 1;
        if victims.is_empty() {
            cluster.pause(leader, Duration::from_millis(rng.below(1_000)));
            continue;
        }
        cluster.kill(&victims);
        pass(rng, 500);
        cluster.spawn_all();
    }
    troubles
}
