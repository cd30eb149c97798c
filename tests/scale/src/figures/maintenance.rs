//! Many seeds of the [simulation of maintenance](crate::maintenance), and the seed at which it finds each wrong rule.

use std::error::Error;

use super::Options;
use crate::{
    maintenance::{run, shards_of, WrongRule},
    show,
};

/// A wrong rule must lose a cluster within this number of seeds.
const RULE_SEEDS_MAX: u64 = 200;

/// # Errors
/// The first seeds that fail, or a wrong rule that is not found.
pub(crate) fn figure(options: &Options) -> Result<(), Box<dyn Error>> {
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
