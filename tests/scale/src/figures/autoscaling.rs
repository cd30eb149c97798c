//! Many seeds of the [simulation of autoscaling](crate::autoscaling).

use std::error::Error;

use super::Options;
use crate::{
    autoscaling::{run, AutoscalingCounts},
    show,
};

/// # Errors
/// The first seeds that fail.
pub(crate) fn figure(options: &Options) -> Result<(), Box<dyn Error>> {
    let mut sums = [0; 5];
    let mut failures = Vec::new();
    for seed in options.seed..options.seed + options.seeds {
        match run(seed) {
            Ok(AutoscalingCounts { work, launches, drains, cancelled_drains, restarts }) => {
                let counts = [work, launches, drains, cancelled_drains, restarts];
                for (sum, count) in sums.iter_mut().zip(counts) {
                    *sum += count;
                }
            }
            Err(error) => failures.push(format!("seed {seed}: {error}")),
        }
    }
    let head = ["seeds", "tasks and groups", "launches", "drains", "cancelled", "restarts", "seeds that broke a rule"];
    let row = [options.seeds].into_iter().chain(sums).chain([failures.len() as u64]);
    show::table("Autoscaling", &head, &[row.map(|count| count.to_string()).collect()]);
    match failures.is_empty() {
        true => Ok(()),
        false => Err(failures[..failures.len().min(5)].join("\n\n").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn autoscaling_keeps_its_rules_under_faults() {
        let options = Options { seed: 1, nodes: 0, seeds: 20, plots: ".".into() };
        assert_eq!(figure(&options).map_err(|error| error.to_string()), Ok(()));
    }

    #[test]
    fn a_seed_of_autoscaling_repeats_itself() {
        assert_eq!(run(7), run(7));
    }
}
