//! The steps of a program that loses workers and nodes, and their generator.

use crate::rng::Rng;

/// How a task computes its value.
#[derive(Clone, Copy, Debug)]
pub(super) enum Way {
    Plain,
    /// It waits for a child.
    Nested,
    Awaiting,
    /// It returns the reference of a child.
    Delegating,
    /// It returns the reference of a `put`.
    Storing,
    Streaming,
}

/// What ends code that would run for ever.
#[derive(Clone, Copy, Debug)]
pub(super) enum Force {
    Cancel,
    CancelOfParent,
    TimeLimit,
    Kill,
    Restart,
}

/// Each index counts modulo the length of its list, so any step can be left out.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Task { way: Way, inputs: Vec<usize>, is_large: bool, lasts_ms: u64, crashes: bool },
    Book { ledger: usize, input: usize, crashes: bool },
    Read(usize),
    Forget(usize),
    Stuck(Force),
    LoseNode(usize),
}

fn index(rng: &mut Rng) -> usize {
    rng.below(60) as usize
}

fn step(rng: &mut Rng) -> Step {
    use {Force::*, Way::*};
    match rng.below(100) {
        0..50 => Step::Task {
            way: *rng.pick(&[Plain, Plain, Plain, Nested, Awaiting, Delegating, Storing, Streaming]),
            inputs: (0..rng.below(4)).map(|_| index(rng)).collect(),
            is_large: rng.chance(50),
            lasts_ms: *rng.pick(&[0, 0, 2, 30]),
            crashes: rng.chance(10),
        },
        50..72 => Step::Book { ledger: index(rng), input: index(rng), crashes: rng.chance(10) },
        72..82 => Step::Read(index(rng)),
        82..92 => Step::Forget(index(rng)),
        92..97 => Step::Stuck(*rng.pick(&[Cancel, CancelOfParent, TimeLimit, Kill, Restart])),
        _ => Step::LoseNode(index(rng)),
    }
}

pub(super) fn generate(seed: u64) -> Vec<Step> {
    let mut rng = Rng::new(seed);
    (0..20 + rng.below(60)).map(|_| step(&mut rng)).collect()
}
