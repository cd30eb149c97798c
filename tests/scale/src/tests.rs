//! Runs the short form of the figures, and checks the simulation itself.
#![allow(clippy::unwrap_used)]

use crate::{
    figures::{
        allreduce, control,
        empty_tasks::{flat_within, linear_within, measure},
        locality, recovery, spread, trouble,
    },
    recovery::Bug,
    world::LoadTo,
};

#[test]
fn throughput_is_linear_in_the_number_of_nodes() {
    let rows = [1, 10, 40].map(|nodes| measure(nodes, 1_000, LoadTo::Scheduler, 1).unwrap());
    linear_within(&rows, 0.05).unwrap();
    let per_node = rows.map(|row| row.loads_per_node_s);
    assert!(per_node[2] < 41.0, "two messages for each report, however many nodes there are: {per_node:?}");
}

#[test]
fn a_nonlinear_figure_fails_the_check() {
    let row = measure(1, 100, LoadTo::Scheduler, 1).unwrap();
    let mut other = row.clone();
    other.nodes = 10;
    assert!(linear_within(&[row, other], 0.05).is_err());
}

#[test]
fn a_task_cost_that_grows_with_the_nodes_fails_the_check() {
    let mut row = measure(10, 100, LoadTo::Scheduler, 1).unwrap();
    row.equal_ns = [900.0, 500.0];
    flat_within(&[row.clone()], 2.0).unwrap();
    assert!(flat_within(&[row], 1.5).is_err());
}

#[test]
fn an_idle_connection_sends_a_keepalive_after_a_second() {
    // Each node sends its load to one of the others ten times a second. So with nine others a connection is seldom idle
    // for a second.
    let [few, many] = [10, 40].map(|nodes| control::measure(nodes, 0, 0, 1).unwrap());
    assert!(few.signs_s[0] < 2.0, "{few:?}");
    assert!((10.0..39.0).contains(&many.signs_s[0]) && (10.0..39.0).contains(&many.signs_s[1]), "{many:?}");
    assert_eq!(many.sign_bytes_s, many.signs_s.map(|signs| 20.0 * signs));
}

#[test]
fn heartbeats_of_a_node_are_constant_in_large_clusters() {
    let rows = [100, 400].map(|nodes| control::measure(nodes, 0, 0, 1).unwrap());
    let [few, many] = rows.each_ref().map(|row| row.loads_s[0] + row.signs_s[0]);
    assert!(many < 1.2 * few && many < 20.0, "{rows:?}");
}

#[test]
fn one_driver_keeps_a_cluster_with_hubs_busy() {
    let row = spread::measure(100, 100, 20, 1).unwrap();
    assert!(row.reached_ms[1].unwrap() < 300, "the driver's node alone would send executables for 500 ms: {row:?}");
    assert!(row.busy > 0.9 * row.cpus, "{row:?}");
}

#[test]
fn tasks_go_to_their_inputs_or_wait_for_the_network() {
    let run_on = |one_machine, bytes, locality| {
        let case = locality::Case {
            nodes: 2,
            bytes,
            link_bytes_per_s: locality::LINKS[0].0,
            one_machine,
            locality,
            tasks: 200,
        };
        locality::measure(&case, 1).unwrap()
    };
    let run = |bytes, locality| run_on(false, bytes, locality);
    let small = run(1 << 20, true);
    let large = run(100 << 20, true);
    assert!(large.mean_ms < 2.0 * small.mean_ms, "with locality the time is constant: {small:?}, {large:?}");
    let without = run(100 << 20, false);
    assert!(without.mean_ms > 10.0 * large.mean_ms, "{large:?}, {without:?}");
    let beside = run_on(true, 100 << 20, false);
    assert_eq!(beside.moved_bytes, 0, "within one machine nothing is transferred");
    assert!(beside.mean_ms < without.mean_ms / 10.0, "{beside:?}, {without:?}");
}

#[test]
fn an_actor_s_control_store_cost_is_independent_of_the_nodes() {
    let rows = [1, 10].map(|nodes| control::measure(nodes, 200, 10, 1).unwrap());
    assert_eq!(rows.clone().map(|row| row.writes_per_actor), [4.0, 4.0], "created, placed, started, ended");
    let [_, groups] = rows.clone().map(|row| row.writes_s[3]);
    assert_eq!(groups, 3.0, "three rows for each of ten groups in ten seconds");
    assert!(rows[1].load_bytes_s[0] < 10_000.0, "{rows:?}");
}

#[test]
fn one_driver_keeps_ten_nodes_busy() {
    let row = spread::measure(10, 100, 10, 1).unwrap();
    assert!(row.busy > 0.9 * row.cpus, "{row:?}");
    assert!(row.reached_ms[1].unwrap() < 1_000, "{row:?}");
}

#[test]
fn a_slow_scheduler_delays_each_task_but_no_lease_that_is_held() {
    let time = |task, lease| allreduce::measure(100 << 20, task, lease, false, 1).unwrap();
    let quick = time(0, 0);
    let slow_tasks = time(5, 0);
    let slow_leases = time(0, 5);
    assert!(slow_tasks > 2.0 * quick, "{quick} ms, {slow_tasks} ms");
    assert!(slow_leases < 1.05 * quick, "{quick} ms, {slow_leases} ms");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let one = trouble::one(7);
    let again = trouble::one(7);
    let other = trouble::one(8);
    assert_eq!(one, again);
    assert_ne!(one.unwrap().digest, other.unwrap().digest);
}

// Guarantee on a cluster: Under random loss of processes, nodes and connections, no task of a living driver is lost and no lease is
// leaked.
// Also tested by `a_late_demand_of_an_ended_owner_is_ignored`.
#[test]
fn random_faults_lose_no_task_and_no_lease() {
    for seed in 1..=40 {
        if let Err(error) = trouble::one(seed) {
            panic!("seed {seed}: {error}; `make sim-scale SEED={seed} SEEDS=1` repeats it");
        }
    }
}

// Guarantee on a cluster: In a simulation with Raft, takeovers, moves and lineage, each answered call takes effect once, in its
// caller's order, and each task graph gives its known answers. Nothing is left afterwards.
// Also tested by `each_known_bug_of_recovery_is_found`.
#[test]
fn histories_and_results_are_right_after_random_losses() {
    // In the further seeds, a session begins between a dropped call and the notice of its loss.
    for seed in (1..=300).chain([1_586, 1_822, 5_178]) {
        if let Err(error) = recovery::one(seed, None) {
            panic!("seed {seed}: {error}; `make sim-recovery SEED={seed} SEEDS=1` repeats it");
        }
    }
    assert_eq!(recovery::one(7, None), recovery::one(7, None));
}

#[test]
fn each_known_bug_of_recovery_is_found() {
    for bug in Bug::ALL {
        assert!(recovery::find(bug).is_some(), "{bug:?}");
    }
}
