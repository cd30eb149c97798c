//! Tests of deployments that compete for GPUs.

use super::{
    tenants::{Tenants, WHOLE},
    *,
};

fn greedy(demand: usize) -> (Autoscaling, usize) {
    (Autoscaling::between(1, 20), demand)
}

fn single(demand: usize) -> (Autoscaling, usize) {
    (Autoscaling::fixed(1), demand)
}

#[test]
fn spare_replicas_give_way_after_a_loss_and_for_an_update() {
    for (demand, surge_max) in [(WHOLE, 0), (WHOLE, 1), (2 * WHOLE, 0), (2 * WHOLE, 1)] {
        let mut tenants = Tenants::new(&[8], &[greedy(WHOLE), greedy(WHOLE), single(demand)], surge_max);
        tenants.lose((2, ReplicaId(1)));
        assert_eq!((tenants.run(5)[2], tenants.run(100)[2], tenants.free()), (0, 1, 0));
        tenants.update(2, Some(demand));
        assert_eq!((tenants.run(150)[2], tenants.free()), (1, 0));
        assert_eq!(tenants.all[2].0.settled, [Ok(())]);
    }
}

#[test]
fn no_replica_ends_for_a_claim_that_cannot_be_served() {
    let mut tenants = Tenants::new(&[6], &[greedy(WHOLE), single(3 * WHOLE)], 1);
    tenants.update(1, Some(3 * WHOLE));
    for _ in 0..100 {
        assert_eq!(tenants.run(1), [3, 1]);
    }
}

#[test]
fn an_update_ends_with_fewer_replicas_after_a_lost_node() {
    for surge_max in [0, 1] {
        let mut tenants = Tenants::new(&[2, 2 + surge_max as u32], &[(Autoscaling::fixed(4), WHOLE)], surge_max);
        tenants.update(0, Some(WHOLE));
        tenants.run(1);
        tenants.lose_node(0);
        assert_eq!(tenants.run(100), [2 + surge_max]);
        assert_eq!(tenants.all[0].0.settled, [Ok(())]);
    }
}

#[test]
fn a_claim_that_no_node_takes_costs_few_replicas() {
    let mut tenants = Tenants::new(&[5], &[greedy(WHOLE), single(WHOLE)], 1);
    (tenants.unplaceable, tenants.all[1].0.core.limits.start_timeout) = (Some(1), Duration::MAX);
    tenants.update(1, Some(WHOLE));
    let running: Vec<_> = (0..600).map(|_| tenants.run(1)[0]).collect();
    assert_eq!(running.windows(2).filter(|pair| pair[1] < pair[0]).count(), 4);
}

#[test]
fn an_update_goes_on_if_another_deployment_takes_its_room() {
    for surge_max in [0, 1] {
        let mut tenants = Tenants::new(&[5], &[single(WHOLE), greedy(WHOLE)], surge_max);
        tenants.update(1, Some(WHOLE));
        tenants.scale(0, Autoscaling::fixed(2));
        assert_eq!(tenants.run(300), [2, 3]);
        assert_eq!(tenants.all[1].0.settled, [Ok(())]);
    }
}

#[test]
fn the_replicas_that_give_way_share_a_node_and_a_gpu() {
    for (small, large) in [(WHOLE, 2 * WHOLE), (1, WHOLE)] {
        let mut tenants = Tenants::new(&[2, 2, 1], &[single(large), greedy(small)], 1);
        let before = tenants.run(200)[1];
        tenants.scale(0, Autoscaling::fixed(2));
        let least = (0..100).map(|_| tenants.run(1)[1]).min();
        assert_eq!((least, tenants.run(1)[0]), (Some(before - large / small), 2));
    }
}

#[test]
fn a_replica_on_a_drained_node_serves_until_it_is_replaced() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(1)), intake(1, 1));
    for _ in 0..100 {
        kit.core.on_placement(kit.now, ReplicaId(1), Placement { delays_drain: true, ..Placement::default() });
        kit.tick();
    }
    assert!(kit.stopping.is_empty() && kit.core.usage(kit.now).claims.len() == 1);
    kit.step(|_| true);
    assert_eq!(kit.stopping, [ReplicaId(1)]);
}

#[test]
fn a_canary_and_its_main_version_make_room_for_each_other() {
    let mut tenants = Tenants::new(&[1; 4], &[(Autoscaling::between(2, 9), WHOLE)], 1);
    let after_a_while = |tenants: &mut Tenants| (tenants.run(200)[0], tenants.all[0].0.core.status().canary_replicas);
    for (demand, share, expected) in [(Some(WHOLE), 0.1, 1), (None, 1.0, 2)] {
        tenants.canary(0, demand, share);
        assert_eq!(after_a_while(&mut tenants), (4, expected));
    }
    assert_eq!(tenants.all[0].0.settled, [Ok(()), Ok(())]);
    tenants.scale(0, Autoscaling::fixed(3));
    assert_eq!(after_a_while(&mut tenants), (4, 1));
}

#[test]
fn an_update_that_cannot_start_keeps_no_spare_replicas_from_others() {
    let mut tenants = Tenants::new(&[4], &[greedy(WHOLE), single(WHOLE)], 1);
    tenants.update(0, Some(4 * WHOLE));
    tenants.scale(1, Autoscaling::fixed(2));
    assert_eq!(tenants.run(100), [2, 2]);
}

#[test]
fn a_long_call_delays_a_claim_only_for_a_while() {
    for (stuck, expected) in [(1, [4, 2]), (5, [3, 1])] {
        let mut tenants = Tenants::new(&[6], &[greedy(WHOLE), single(WHOLE)], 1);
        tenants.stuck.extend((1..=stuck).map(|id| (0, ReplicaId(id))));
        tenants.scale(1, Autoscaling::fixed(2));
        assert_eq!((tenants.run(30), tenants.run(400)), (vec![4, 1], expected.to_vec()));
        tenants.stuck.clear();
        assert_eq!(tenants.run(50), [4, 2]);
    }
}

#[test]
fn a_slow_update_gives_way_to_the_minimum_of_another_deployment() {
    for (surge_max, demand, ticks) in (0..18).map(|n| (n % 3, (n / 3 % 2 + 1) * WHOLE, n / 6 * 500 + 10)) {
        let mut tenants = Tenants::new(&[9], &[(Autoscaling::between(1, 7), WHOLE), single(demand)], surge_max);
        (tenants.start_ticks, tenants.all[0].0.core.limits.start_timeout) = (200, 1_000 * TICK);
        tenants.update(0, Some(WHOLE));
        tenants.run(ticks);
        tenants.scale(1, Autoscaling::fixed(2));
        tenants.run(60);
        assert_eq!(tenants.all[1].0.core.placed(0).count(), 2, "{surge_max} {demand} {ticks}");
        tenants.run(2_000);
        assert_eq!(tenants.all[0].0.settled, [Ok(())]);
    }
}
