//! Random deployments that share nodes and fractions of GPUs, with updates, canaries and losses together.

use super::{
    tenants::{Tenant, Tenants, WHOLE},
    *,
};

fn demand(random: &mut fastrand::Rng) -> usize {
    random.choice([1, 2, 3, WHOLE, WHOLE, WHOLE, 2 * WHOLE]).unwrap()
}

fn scaling(random: &mut fastrand::Rng) -> Autoscaling {
    let least = random.usize(..4);
    Autoscaling::between(least, (least + random.choice([0, 2, 6]).unwrap()).max(1))
}

fn disturb(tenants: &mut Tenants, random: &mut fastrand::Rng) {
    let at = random.usize(..tenants.all.len());
    let (kit, demands) = &mut tenants.all[at];
    let demand = if random.bool() { demand(random) } else { demands[kit.core.rollout.main.0 as usize] };
    let demand = (!kit.core.has_canary()).then_some(demand);
    match random.u8(..10) {
        0 | 1 => tenants.scale(at, scaling(random)),
        2 => {
            if let Some(id) = random.choice(tenants.replicas(at)) {
                tenants.lose((at, id));
            }
        }
        3 => {
            let node = random.usize(..tenants.nodes.len());
            tenants.lose_node(node);
            tenants.nodes[node] = random.u32(..4);
        }
        _ if kit.core.is_changing() => {}
        4 | 5 => tenants.update(at, demand),
        6..=8 => tenants.canary(at, demand, f64::from(random.u8(..=4)) / 4.0),
        _ => kit.event(RouterCore::on_canary_removed),
    }
}

/// Whether `demand` fits after the end of some of these replicas. It tries all choices that keep each pool's minimum.
fn could_fit(tenants: &mut Tenants, demand: usize, candidates: &[Tenant]) -> bool {
    let Some((&(at, id), rest)) = candidates.split_first() else { return tenants.place_for(demand).is_some() };
    let core = &tenants.all[at].0.core;
    let pool = core.rollout.pool_of(core.replicas[&id].version);
    let granted = core.pool(pool).filter(|(id, _)| tenants.grants.contains_key(&(at, **id))).count();
    let fits_without = granted > core.guaranteed(pool) && {
        let grant = tenants.grants.remove(&(at, id)).unwrap();
        let fits = could_fit(tenants, demand, rest);
        tenants.grants.insert((at, id), grant);
        fits
    };
    fits_without || could_fit(tenants, demand, rest)
}

fn check_minimum(tenants: &mut Tenants, at: usize, version: VersionId) {
    let core = &tenants.all[at].0.core;
    let demand = tenants.all[at].1[version.0 as usize];
    let pool = core.rollout.pool_of(version);
    if core.placed(pool).count() >= core.guaranteed(pool) {
        return;
    }
    for node in 0..tenants.nodes.len() {
        let there: Vec<_> =
            tenants.grants.iter().filter(|(_, (on, _))| *on == node).map(|(tenant, _)| *tenant).collect();
        assert!(!could_fit(tenants, demand, &there), "pool {pool} of deployment {at} starves");
    }
}

fn check_after_a_calm(tenants: &mut Tenants) {
    let is_changing = |tenants: &Tenants| tenants.all.iter().any(|(kit, _)| kit.core.is_changing());
    assert!((0..500).any(|_| !tenants.run(10).is_empty() && !is_changing(tenants)), "a change does not end");
    tenants.run(300);
    let before = tenants.grants.clone();
    tenants.run(100);
    assert!(before.keys().all(|tenant| tenants.grants.contains_key(tenant)), "replicas keep ending");
    for at in 0..tenants.all.len() {
        let rollout = &tenants.all[at].0.core.rollout;
        let versions = [Some(rollout.main), rollout.canary.map(|(version, _)| version)];
        for version in versions.into_iter().flatten() {
            check_minimum(tenants, at, version);
        }
    }
}

/// An update to the same demand has room if one replica may end first.
fn check_update(tenants: &mut Tenants) {
    let (kit, demands) = &tenants.all[0];
    let core = &kit.core;
    let main = kit.core.rollout.main;
    let running = core.placed(0).filter(|replica| replica.version == main).count();
    if !core.has_canary() && running > core.guaranteed(0) {
        tenants.update(0, Some(demands[main.0 as usize]));
        check_after_a_calm(tenants);
        assert_eq!(tenants.all[0].0.settled.last(), Some(&Ok(())));
    }
}

#[test]
fn no_deployment_starves_beside_spare_replicas() {
    let run = |seed| {
        let random = &mut fastrand::Rng::with_seed(seed);
        let nodes: Vec<_> = (0..random.u8(1..4)).map(|_| random.u32(1..5)).collect();
        let deployments: Vec<_> = (0..random.u8(1..4)).map(|_| (scaling(random), demand(random))).collect();
        let mut tenants = Tenants::new(&nodes, &deployments, random.usize(..3));
        [tenants.call_ticks, tenants.start_ticks] = [(); 2].map(|()| random.choice([0, 3, 15]).unwrap());
        for _ in 0..random.u8(1..12) {
            disturb(&mut tenants, random);
            tenants.run(random.usize(..100));
        }
        check_after_a_calm(&mut tenants);
        check_update(&mut tenants);
    };
    let seeds = std::env::var("ACTINIC_SIM_SEEDS").map_or(200, |seeds| seeds.parse().unwrap());
    let failed: Vec<u64> = (0..seeds).filter(|seed| std::panic::catch_unwind(|| run(*seed)).is_err()).collect();
    assert!(failed.is_empty(), "seeds {failed:?}");
}
