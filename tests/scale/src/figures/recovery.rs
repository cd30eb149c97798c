//! Many seeds of the [simulation of recovery](crate::recovery), and the number of seeds after which each known bug is found.

use std::{error::Error, panic};

use super::Options;
use crate::{
    recovery::{run, Bug, Counts},
    show,
};

/// A known bug must be found within this number of seeds.
const BUG_SEEDS_MAX: u64 = 3_000;

/// Runs a seed. A violated invariant of a core is an error, too.
pub(crate) fn one(seed: u64, bug: Option<Bug>) -> Result<Counts, String> {
    panic::catch_unwind(|| run(seed, bug)).unwrap_or_else(|_| Err("a core has violated its invariant".to_owned()))
}

/// The first seed that finds a bug, and the violated condition.
pub(crate) fn find(bug: Bug) -> Option<(u64, String)> {
    (1..=BUG_SEEDS_MAX).find_map(|seed| Some((seed, one(seed, Some(bug)).err()?)))
}

/// # Errors
/// The first violated conditions, or a bug that is not found.
pub(crate) fn figure(options: &Options) -> Result<(), Box<dyn Error>> {
    let mut sums = [0; 8];
    let mut wrong = Vec::new();
    for seed in options.seed..options.seed + options.seeds {
        match one(seed, None) {
            Ok(Counts { events, faults, calls, repeated, unknown, recomputed, takeovers, moves, .. }) => {
                let counts = [events, faults, calls, repeated, unknown, recomputed, takeovers, moves];
                for (sum, count) in sums.iter_mut().zip(counts) {
                    *sum += count;
                }
            }
            Err(error) => wrong.push(format!("seed {seed}: {error}")),
        }
    }
    let row = [options.seeds].into_iter().chain(sums).chain([wrong.len() as u64]).map(|count| count.to_string());
    let head = [
        "seeds",
        "events",
        "faults",
        "calls",
        "repeated",
        "unknown",
        "tasks run again",
        "takeovers",
        "moves",
        "seeds that broke a rule",
    ];
    show::table("Recovery", &head, &[row.collect()]);
    if !wrong.is_empty() {
        return Err(wrong.into_iter().take(10).collect::<Vec<_>>().join("\n").into());
    }
    let mut rows = Vec::new();
    for bug in Bug::ALL {
        let (seed, error) = find(bug).ok_or_else(|| format!("{bug:?} is not found in {BUG_SEEDS_MAX} seeds"))?;
        rows.push(vec![format!("{bug:?}"), seed.to_string(), error.chars().take(80).collect()]);
    }
    show::table("Known bugs", &["bug", "found after seeds", "as"], &rows);
    Ok(())
}
