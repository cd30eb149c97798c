//! Simulation of the replicated control store, in one thread and virtual time.
//!
//! Each seed creates a group of replicas with simulated disks and networks, and random faults. When the faults stop, every client
//! must get its answers, and all replicas must agree. A seed always gives the same trace. The simulation must also find each of the
//! deliberate mistakes in [`Fault`].
//!
//! `ACTINIC_SIM_SEEDS=n` runs n seeds. `ACTINIC_SIM_SEED=x` runs one seed and prints its trace.

mod sim {
    #[path = "../../../tests/support/agenda.rs"]
    pub(crate) mod agenda;
    pub(crate) mod checks;
    pub(crate) mod client;
    pub(crate) mod connect;
    pub(crate) mod effects;
    pub(crate) mod event;
    pub(crate) mod figure8;
    pub(crate) mod finish;
    pub(crate) mod host;
    pub(crate) mod members;
    pub(crate) mod network;
    pub(crate) mod plan;
    #[path = "../../../tests/support/rng.rs"]
    pub(crate) mod rng;
    pub(crate) mod run;
    pub(crate) mod store;
    pub(crate) mod trouble;
    pub(crate) mod watch;
    pub(crate) mod world;
}

use std::time::Instant;

use actinic_gcs::replica::Fault;
use sim::{
    finish,
    plan::Plan,
    run::{run, run_all, setting},
};

const SEEDS: u64 = 300;
/// The number of seeds within which a deliberate mistake must be found.
const HUNT_MAX: u64 = 400;

// Guarantee of a replicated control store: Histories of clients are linearizable, no acknowledged write is lost, subscribers miss no
// change, and replicas converge. This holds under lost, duplicated and reordered messages, partitions, pauses, crashes that lose
// unsynced data, clock drift, full disks and membership changes.
#[test]
fn all_kinds_of_seeded_faults_keep_the_guarantees() {
    if let Some(seed) = setting("ACTINIC_SIM_SEED") {
        let plan = Plan::draw(seed);
        println!("{plan:#?}");
        let outcome = finish::run(plan, true);
        println!("{outcome:#?}");
        assert_eq!(outcome.failure, None);
        return;
    }
    let seeds = setting("ACTINIC_SIM_SEEDS").unwrap_or(SEEDS);
    let begun = Instant::now();
    let counts = run_all(0..seeds);
    let each_second = seeds as f64 / begun.elapsed().as_secs_f64();
    println!("{seeds} seeds, {each_second:.0} a second: {counts:#?}");
    if seeds >= SEEDS {
        let happened = [
            counts.crashes,
            counts.compactions,
            counts.installs,
            counts.later_chunks,
            counts.members_changed,
            counts.resyncs,
            counts.disk_failures,
        ];
        assert!(happened.iter().all(|times| *times > seeds / 10), "a kind of event hardly ever happens");
        assert!(counts.answered > seeds * 50, "hardly any request is answered");
        assert!(counts.undecided * 1_000 < seeds, "too many histories are too long to check");
    }
}

// Guarantee of a replicated control store: A seed reproduces its run.
#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..10 {
        assert_eq!(run(Plan::draw(seed)), run(Plan::draw(seed)), "seed {seed}");
    }
    assert_ne!(run(Plan::draw(1)).hash, run(Plan::draw(2)).hash);
}

/// Runs seeds with a mistake until one fails.
fn hunt(fault: Fault) {
    let found = (0..HUNT_MAX).find_map(|seed| Some((seed, run(Plan::hunt(seed, fault)).failure?)));
    let Some((seed, failure)) = found else { panic!("{fault:?} is not found in {HUNT_MAX} seeds") };
    let detail: String = failure.detail.chars().take(160).collect();
    println!("{fault:?} is found after {} seeds: {}: {detail}", seed + 1, failure.check);
    // The same seed succeeds without the mistake.
    assert_eq!(run(Plan { fault: None, ..Plan::hunt(seed, fault) }).failure, None, "seed {seed} without {fault:?}");
}

// Guarantee of a replicated control store: The simulation behind this guarantee also finds known bugs when a test puts them back into
// the code.
// Also tested by `the_checks_find_an_acknowledgement_before_it_is_durable`, `the_checks_find_an_entry_applied_before_its_commit`.
#[test]
fn the_checks_find_a_vote_before_it_is_durable() {
    hunt(Fault::VoteBeforePersist);
}

#[test]
fn the_checks_find_an_acknowledgement_before_it_is_durable() {
    hunt(Fault::AckBeforePersist);
}

#[test]
fn the_checks_find_a_commit_of_an_older_term() {
    hunt(Fault::CommitOlderTerm);
}

#[test]
fn the_checks_find_an_entry_applied_before_its_commit() {
    hunt(Fault::ApplyBeforeCommit);
}

#[test]
fn the_checks_find_a_read_without_confirmation() {
    hunt(Fault::ReadWithoutConfirmation);
}

#[test]
fn the_checks_find_a_vote_during_a_read_lease() {
    hunt(Fault::VoteDuringLease);
}
