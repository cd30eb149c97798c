//! Many seeds of maintenance, for the [control store](crate::maintenance) and for [detached actors](crate::recovery::planned), and the seed
//! at which each wrong rule is found.

use std::{error::Error, panic};

use super::Options;
use crate::{
    maintenance::{run, shards_of, WrongRule},
    recovery::{planned, Bug, Counts},
    show,
};

/// A wrong rule must lose a cluster within this number of seeds.
const RULE_SEEDS_MAX: u64 = 200;
const BUG_SEEDS_MAX: u64 = 3_000;

/// # Errors
/// The first seeds that fail, or a wrong rule that is not found.
pub(crate) fn figure(options: &Options) -> Result<(), Box<dyn Error>> {
    control_store(options)?;
    detached_actors(options)
}

fn drain(seed: u64, bug: Option<Bug>) -> Result<Counts, String> {
    let ran = panic::catch_unwind(|| planned::run(seed, bug));
    ran.unwrap_or_else(|_| Err("a core has violated its invariant".to_owned()))
}

fn detached_actors(options: &Options) -> Result<(), Box<dyn Error>> {
    let mut counts = Vec::new();
    let mut failures = Vec::new();
    for seed in options.seed..options.seed + options.seeds {
        match drain(seed, None) {
            Ok(count) => counts.push(count),
            Err(error) => failures.push(format!("seed {seed}: {error}")),
        }
    }
    let sum = |of: fn(&Counts) -> u64| counts.iter().map(of).sum();
    let row = [
        options.seeds,
        sum(|count| count.drains),
        sum(|count| count.moves),
        sum(|count| count.takeovers),
        sum(|count| count.calls),
        failures.len() as u64,
    ];
    let head = ["seeds", "drains", "moves", "takeovers", "calls", "seeds that broke a rule"];
    show::table("Drains under detached actors", &head, &[row.map(|count| count.to_string()).into()]);
    if !failures.is_empty() {
        return Err(failures[..failures.len().min(20)].join("\n").into());
    }
    let mut rows = Vec::new();
    for bug in Bug::OF_DRAINS {
        let found = (1..=BUG_SEEDS_MAX).find_map(|seed| Some((seed, drain(seed, Some(bug)).err()?)));
        let (seed, error) = found.ok_or_else(|| format!("{bug:?} is not found in {BUG_SEEDS_MAX} seeds"))?;
        rows.push(vec![format!("{bug:?}"), seed.to_string(), error.chars().take(80).collect()]);
    }
    show::table("Known bugs", &["bug", "found after seeds", "as"], &rows);
    Ok(())
}

fn control_store(options: &Options) -> Result<(), Box<dyn Error>> {
    let mut counts = Vec::new();
    let mut failures = Vec::new();
    for seed in options.seed..options.seed + options.seeds {
        match run(seed, shards_of(seed), None) {
            Ok(count) => counts.push(count),
            Err(error) => failures.push(format!("seed {seed}: {error}")),
        }
    }
    let (steps, writes): (Vec<_>, Vec<_>) = counts.into_iter().unzip();
    let row = [options.seeds as usize, steps.iter().sum(), writes.iter().sum(), failures.len()];
    let head = ["seeds", "steps", "acknowledged writes", "seeds that broke a rule"];
    show::table("Maintenance", &head, &[row.map(|count| count.to_string()).into()]);
    if !failures.is_empty() {
        return Err(failures[..failures.len().min(5)].join("\n\n").into());
    }
    let mut rows = Vec::new();
    for (rule, harm) in [
        (WrongRule::FoldersIgnored, "the cluster does not come back"),
        (WrongRule::NoHandOver, "the cluster does not come back"),
        (WrongRule::NoPermits, "a drain has succeeded"),
        (WrongRule::ConnectionsOnly, "a drain has succeeded"),
    ] {
        let loses = |seed: &u64| run(*seed, shards_of(*seed), Some(rule)).is_err_and(|error| error.starts_with(harm));
        let seed = (1..=RULE_SEEDS_MAX)
            .find(loses)
            .ok_or_else(|| format!("{rule:?} is not found in {RULE_SEEDS_MAX} seeds"))?;
        rows.push(vec![format!("{rule:?}"), seed.to_string()]);
    }
    show::table("Wrong rules", &["rule", "loses a cluster or its majority at seed"], &rows);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    // Guarantee on a cluster: Once a node has a folder, only such nodes vote. No order of stops, restarts and losses of power loses an
    // acknowledged write.
    // Also tested by `a_head_with_a_folder_restarts_without_its_plain_nodes`, `the_control_store_moves_to_a_folder_that_joins_later`.
    // Guarantee on a cluster: Overlapping and cancelled drains lose nothing of a detached actor: its state, its children, its
    // references and its group.
    // Also tested by `five_nodes_are_drained_two_at_a_time_under_detached_actors`.
    #[test]
    fn maintenance_loses_nothing_and_wrong_rules_are_found() {
        let options = Options { seed: 1, nodes: 0, seeds: 200, plots: ".".into() };
        assert_eq!(figure(&options).map_err(|error| error.to_string()), Ok(()));
    }

    #[test]
    fn a_late_answer_gives_no_vote_to_a_node_that_has_left() {
        assert_eq!(run(5_623, 1, None).err(), None);
    }
}
