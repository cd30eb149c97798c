//! Tests of the router in virtual time.

mod contention;
mod hangs;
mod sharing;
mod slow_calls;
mod tenants;
mod worlds;

use super::*;

const TICK: Duration = Duration::from_millis(100);

fn intake(ongoing_max: usize, batch_max: usize) -> Intake {
    Intake { ongoing_max, is_fixed: true, concurrency: ongoing_max, batch_max, batch_wait: Duration::ZERO }
}

/// That of a version with default settings.
fn default_intake() -> Intake {
    Intake { is_fixed: false, concurrency: 1, ..intake(8, 1) }
}

fn limits(scaling: Autoscaling) -> Limits {
    Limits {
        scaling,
        queued_max: 1_000,
        surge_max: 1,
        models_max: 2,
        start_timeout: Duration::from_secs(60),
        timeout: 120 * TICK,
    }
}

/// A shell that carries out effects when the test says so.
struct Kit {
    core: RouterCore<u32>,
    now: Duration,
    calls: VecDeque<(ReplicaId, Vec<u32>)>,
    /// Those of the calls that bring a model.
    loads: Vec<((ReplicaId, Vec<u32>), Load)>,
    starting: VecDeque<ReplicaId>,
    stopping: VecDeque<ReplicaId>,
    versions: BTreeMap<ReplicaId, u64>,
    settled: Vec<Result<(), String>>,
    refused: Vec<u32>,
}

impl Kit {
    fn new(limits: Limits, intake: Intake) -> Self {
        let core = RouterCore::new(limits, (VersionId(0), intake));
        let (calls, loads, starting, stopping, versions, settled, refused) = Default::default();
        let mut kit = Self { core, now: Duration::ZERO, calls, loads, starting, stopping, versions, settled, refused };
        kit.tick();
        kit.settle(|_| true);
        assert_eq!(std::mem::take(&mut kit.settled), [Ok(())]);
        kit
    }

    fn event(&mut self, event: impl FnOnce(&mut RouterCore<u32>, Duration, &mut Vec<Effect<u32>>)) {
        let mut effects = Vec::new();
        event(&mut self.core, self.now, &mut effects);
        for effect in effects {
            match effect {
                Effect::Call(replica, requests, load) => {
                    assert!(!self.stopping.contains(&replica) && !self.starting.contains(&replica));
                    self.loads.extend(load.map(|load| ((replica, requests.clone()), load)));
                    self.calls.push_back((replica, requests));
                }
                Effect::Start(replica, version) => {
                    self.versions.insert(replica, version.0);
                    self.starting.push_back(replica);
                }
                Effect::Stop(replica) => {
                    self.starting.retain(|other| *other != replica);
                    self.stopping.extend(self.core.replicas.contains_key(&replica).then_some(replica));
                }
                Effect::Settled(result) => self.settled.push(result),
                Effect::Refuse(requests) => self.refused.extend(requests),
            }
        }
        for (id, replica) in &self.core.replicas {
            assert!(replica.calls <= replica.intake.ongoing_max);
            assert_eq!(
                replica.open_at.and_then(|(pool, rank)| self.core.open[pool].get(&rank)).map(|rank| (rank.0, rank.2)),
                replica.has_room(&self.core.overload).then_some((replica.calls, *id))
            );
        }
    }

    fn tick(&mut self) {
        self.now += TICK;
        self.event(RouterCore::on_time);
    }

    fn request(&mut self, request: u32, model: Option<&str>) -> bool {
        // The shell tries this unless the timeout of the request is short.
        let mut is_lone = false;
        if model.is_none() && request % 2 == 1 {
            self.event(|core, now, effects| {
                let place = core.on_lone_request(now, effects);
                is_lone = place.is_some();
                effects.extend(place.map(|(_, replica)| Effect::Call(replica, vec![request], None)));
            });
        }
        if is_lone {
            return true;
        }
        let Some(ticket) = self.core.ticket(self.now, model.map(Arc::from)) else { return false };
        self.event(|core, now, effects| {
            core.on_request(now, &ticket, Queued { request, since: now, part: None }, effects)
        });
        true
    }

    fn end_call(&mut self) -> Option<(ReplicaId, Vec<u32>)> {
        let (replica, requests) = self.calls.pop_front()?;
        if let Some(at) = self.loads.iter().position(|(call, _)| (call.0, &call.1) == (replica, &requests)) {
            self.core.on_load_ended(self.now, replica, self.loads.remove(at).1);
        }
        self.event(|core, now, effects| {
            core.on_call_ended(now, replica, requests.len(), super::CallEnd::Answer, effects)
        });
        Some((replica, requests))
    }

    /// Ends the next stop or start. `works` tells which versions can start.
    fn step(&mut self, works: impl Fn(u64) -> bool) {
        match self.stopping.pop_front().map(|id| (id, false)).or_else(|| self.starting.pop_front().map(|id| (id, true)))
        {
            Some((id, true)) if works(self.versions[&id]) => {
                self.event(|core, now, effects| core.on_running(now, id, effects))
            }
            Some((id, _)) => self.event(|core, now, effects| core.on_ended(now, id, "no weights", effects)),
            None => self.tick(),
        }
    }

    fn settle(&mut self, works: impl Fn(u64) -> bool) {
        for _ in 0..200 {
            self.step(&works);
        }
    }

    fn live_versions(&self) -> Vec<u64> {
        self.core.replicas.values().map(|replica| replica.version.0).collect()
    }
}

#[test]
fn a_busy_replica_loses_against_any_other() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(3)), intake(10, 1));
    kit.request(0, None);
    let (stuck, _) = kit.calls.pop_front().unwrap();
    let served: BTreeSet<_> =
        (1..100).map(|n| kit.request(n, None).then(|| kit.end_call().unwrap().0).unwrap()).collect();
    assert!(served.len() == 2 && !served.contains(&stuck));
}

#[test]
fn a_batch_takes_the_requests_that_have_waited() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(1)), intake(1, 3));
    for n in 0..6 {
        let _ = kit.request(n, None);
    }
    let batches: Vec<_> = std::iter::from_fn(|| kit.end_call()).map(|(_, batch)| batch).collect();
    assert_eq!(batches, [vec![0], vec![1, 2, 3], vec![4, 5]]);
}

#[test]
fn a_batch_waits_until_it_is_full_or_due() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(1)), Intake { batch_wait: TICK, ..intake(9, 3) });
    for n in 0..4 {
        let _ = kit.request(n, None);
    }
    assert_eq!((kit.end_call().unwrap().1, kit.end_call()), (vec![0, 1, 2], None));
    kit.tick();
    assert_eq!(kit.end_call().unwrap().1, [3]);
}

#[test]
fn a_full_queue_refuses_requests() {
    let mut kit = Kit::new(Limits { queued_max: 2, ..limits(Autoscaling::fixed(1)) }, intake(1, 1));
    assert_eq!([0, 1, 2, 3].map(|n| kit.request(n, None)), [true, true, true, false]);
}

#[test]
fn each_model_stays_on_one_replica_until_that_is_busy() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(2)), intake(1, 1));
    let mut homes = BTreeSet::new();
    for model in ["a", "b", "c", "d"].repeat(5) {
        kit.request(0, Some(model));
        homes.insert((model, kit.end_call().unwrap().0));
    }
    assert_eq!(homes.len(), 4);
    kit.now += MODEL_IN_USE;
    for n in 0..2 {
        let _ = kit.request(n, Some("a"));
    }
    assert_eq!(kit.calls.len(), 1);
    kit.tick();
    assert_eq!(kit.calls.len(), 2);
}

#[test]
fn replicas_follow_the_load_after_their_delays() {
    let scaling = Autoscaling { target_requests: 2.0, ..Autoscaling::between(0, 4) };
    let mut kit = Kit::new(limits(scaling), intake(2, 1));
    for n in 0..6 {
        let _ = kit.request(n, None);
    }
    for _ in 0..5 {
        kit.tick();
    }
    assert_eq!(kit.core.status().target_replicas, 1);
    kit.settle(|_| true);
    assert_eq!(kit.core.status().running_replicas, 3);
    while kit.end_call().is_some() {}
    kit.settle(|_| true);
    assert_eq!(kit.core.status().running_replicas, 3);
    kit.settle(|_| true);
    assert_eq!(kit.live_versions(), [0; 0]);
    kit.request(9, None);
    kit.step(|_| true);
    assert_eq!(kit.end_call().unwrap().1, [9]);
}

#[test]
fn an_update_keeps_capacity_and_surge_within_their_bounds() {
    for surge_max in [0, 1, 2] {
        let mut kit = Kit::new(Limits { surge_max, ..limits(Autoscaling::fixed(3)) }, intake(1, 1));
        kit.event(|core, now, effects| core.on_update(now, Some((VersionId(1), intake(1, 1))), effects));
        for _ in 0..20 {
            let status = kit.core.status();
            assert!(status.running_replicas >= 2 + surge_max.min(1), "{status:?}");
            let ending = if surge_max == 0 { status.stopping_replicas } else { 0 };
            assert!(status.running_replicas + status.starting_replicas + ending <= 3 + surge_max, "{status:?}");
            kit.step(|_| true);
        }
        assert_eq!((kit.live_versions(), &kit.settled[..]), (vec![1; 3], &[Ok(())][..]));
    }
}

#[test]
fn a_version_that_cannot_start_is_rolled_back() {
    for surge_max in [0, 1] {
        let mut kit = Kit::new(Limits { surge_max, ..limits(Autoscaling::fixed(2)) }, intake(1, 1));
        kit.event(|core, now, effects| core.on_update(now, Some((VersionId(1), intake(1, 1))), effects));
        kit.settle(|version| version == 0);
        assert_eq!((kit.live_versions(), &kit.settled[..]), (vec![0; 2], &[Err("no weights".to_owned())][..]));
    }
}

#[test]
fn a_canary_gets_its_share_and_can_be_promoted() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(2)), intake(1, 1));
    kit.event(|core, now, effects| core.on_canary(now, Some((VersionId(1), intake(1, 1))), 0.25, effects));
    kit.settle(|_| true);
    let replicas: Vec<_> = (0..100).map(|n| kit.request(n, None).then(|| kit.end_call().unwrap().0).unwrap()).collect();
    assert_eq!(replicas.iter().map(|replica| kit.versions[replica]).sum::<u64>(), 25);
    kit.event(|core, now, effects| core.on_update(now, None, effects));
    kit.settle(|_| true);
    assert_eq!(kit.live_versions(), [1, 1]);
}

#[test]
fn a_canary_keeps_its_share_after_a_time_without_load() {
    let scaling = Autoscaling { downscale_delay: TICK, ..Autoscaling::between(0, 1) };
    let mut kit = Kit::new(limits(scaling), intake(100, 1));
    kit.event(|core, now, effects| core.on_canary(now, Some((VersionId(1), intake(100, 1))), 0.25, effects));
    kit.settle(|_| true);
    for n in 0..100 {
        let _ = kit.request(n, None);
    }
    kit.settle(|_| true);
    assert_eq!((kit.calls.len(), kit.calls.iter().map(|(replica, _)| kit.versions[replica]).sum()), (100, 25));
}

#[test]
fn a_failed_update_ends_when_its_replicas_get_no_more_requests() {
    for surge_max in 0..2 {
        let mut kit = Kit::new(Limits { surge_max, ..limits(Autoscaling::fixed(3)) }, intake(1, 1));
        kit.event(|core, now, effects| core.on_update(now, Some((VersionId(1), intake(1, 1))), effects));
        while kit.settled.is_empty() {
            let is_first = kit.versions.values().sum::<u64>() == 1;
            kit.step(|version| version == 0 || is_first);
        }
        for n in 0..3 {
            let _ = kit.request(n, None);
        }
        assert_eq!(kit.settled, [Err("no weights".to_owned())]);
        assert!(kit.calls.iter().all(|(replica, _)| kit.versions[replica] == 0));
    }
}

#[test]
fn new_models_spread_over_full_replicas() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(3)), intake(1, 1));
    for n in 0..120 {
        kit.request(n, Some(&format!("{} {}", n / 60, n % 6)));
        kit.end_call();
    }
    assert_eq!(kit.core.loads, 12);
}

#[test]
fn an_update_without_a_surge_needs_no_more_replicas_than_ran_before() {
    let mut kit = Kit::new(Limits { surge_max: 0, ..limits(Autoscaling::fixed(2)) }, intake(1, 1));
    kit.event(|core, now, effects| core.on_scaling(now, Autoscaling::fixed(3), effects));
    kit.event(|core, now, effects| core.on_update(now, Some((VersionId(1), intake(1, 1))), effects));
    while kit.settled.is_empty() {
        let has_room = kit.core.status().running_replicas < 2;
        kit.step(|_| has_room);
    }
    assert_eq!(kit.settled, [Ok(())]);
}

#[test]
fn one_version_remains_after_an_update_with_few_resources() {
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let count = random.usize(1..4);
        let surge_max = random.usize(..3);
        let seats = count + random.usize(..2);
        let mut good_starts = random.usize(..5);
        let can_succeed = good_starts >= count && (surge_max == 0 || seats > count);
        let limits = Limits { surge_max, start_timeout: 20 * TICK, ..limits(Autoscaling::fixed(count)) };
        let mut kit = Kit::new(limits, intake(1, 1));
        for n in 0..random.u32(..=count as u32) {
            let _ = kit.request(n, None);
        }
        kit.event(|core, now, effects| core.on_update(now, Some((VersionId(1), intake(1, 1))), effects));
        kit.event(|core, now, effects| core.on_scaling(now, Autoscaling::fixed(count + random.usize(..3)), effects));
        for round in 1..1_000 {
            let has_seat = kit.core.replicas.len() - kit.starting.len() < seats;
            match kit.starting.front() {
                _ if !kit.settled.is_empty() => break,
                _ if round % 100 == 0 => drop(kit.end_call()),
                _ if !kit.stopping.is_empty() => kit.step(|_| true),
                Some(next) if has_seat => {
                    let is_new = kit.versions[next] == 1;
                    kit.step(|_| !is_new || good_starts > 0);
                    good_starts = good_starts.saturating_sub(is_new.into());
                }
                _ => kit.tick(),
            }
        }
        assert_eq!(kit.settled.first().map(Result::is_ok), Some(can_succeed), "seed {seed}");
        let mut running = kit.core.replicas.values().filter(|replica| replica.phase == Phase::Running);
        assert!(running.all(|replica| replica.version == VersionId(can_succeed.into())), "seed {seed}");
    }
}

#[test]
fn a_shutdown_replaces_the_last_replica_for_its_accepted_requests() {
    for can_start in [true, false] {
        let mut kit = Kit::new(limits(Autoscaling::fixed(1)), intake(1, 1));
        for n in 0..2 {
            let _ = kit.request(n, None);
        }
        kit.event(RouterCore::on_close);
        kit.event(|core, now, effects| core.on_broken(now, ReplicaId(1), "lost", effects));
        kit.end_call();
        kit.settle(|_| can_start);
        assert_eq!((kit.end_call().is_some(), kit.refused.is_empty()), (can_start, can_start));
        kit.settle(|_| can_start);
        assert!(kit.core.is_over());
    }
}

#[test]
fn a_model_spreads_before_the_queue_is_full() {
    let mut kit = Kit::new(Limits { queued_max: 3, ..limits(Autoscaling::fixed(2)) }, intake(5, 1));
    assert!((0..13).all(|n| kit.request(n, Some("hot"))));
}

#[test]
fn a_canary_takes_all_requests_while_the_main_version_is_lost() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(1)), intake(1, 1));
    kit.event(|core, now, effects| core.on_canary(now, Some((VersionId(1), intake(1, 1))), 0.25, effects));
    kit.settle(|_| true);
    kit.event(|core, now, effects| core.on_broken(now, ReplicaId(1), "lost", effects));
    for expected in [8, 2] {
        let served: Vec<_> = (0..8).map(|n| kit.request(n, None).then(|| kit.end_call().unwrap().0).unwrap()).collect();
        assert_eq!(served.iter().map(|replica| kit.versions[replica]).sum::<u64>(), expected);
        kit.settle(|_| true);
    }
}

#[test]
fn failed_starts_during_an_earlier_peak_do_not_fail_a_promotion() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(1)), intake(1, 1));
    kit.event(|core, now, effects| core.on_canary(now, Some((VersionId(1), intake(1, 1))), 0.5, effects));
    for count in [1, 4, 1] {
        kit.event(|core, now, effects| core.on_scaling(now, Autoscaling::fixed(count), effects));
        kit.settle(|_| count == 1);
    }
    kit.event(|core, now, effects| core.on_update(now, None, effects));
    assert_eq!(kit.settled, [Ok(()), Ok(())]);
}

#[test]
fn a_slow_canary_does_not_fill_the_queue() {
    let mut kit = Kit::new(Limits { queued_max: 4, ..limits(Autoscaling::fixed(1)) }, intake(100, 1));
    kit.event(|core, now, effects| core.on_canary(now, Some((VersionId(1), intake(1, 1))), 0.25, effects));
    kit.settle(|_| true);
    assert!((0..100).all(|n| kit.request(n, None)));
}

#[test]
fn random_events_lose_no_request_and_leave_no_replica() {
    for seed in 0..200 {
        let mut random = fastrand::Rng::with_seed(seed);
        let limits = Limits { surge_max: random.usize(..3), ..limits(Autoscaling::between(random.usize(..3), 4)) };
        let mut kit = Kit::new(limits, intake(2, 3));
        let mut open = BTreeSet::new();
        let mut lost = BTreeSet::new();
        let works = |version| version % 3 != 1;
        let end_call = |kit: &mut Kit, open: &mut BTreeSet<u32>| {
            for n in kit.end_call().into_iter().flat_map(|(_, batch)| batch) {
                assert!(open.remove(&n), "seed {seed}");
            }
        };
        for n in 1..500 {
            let version = Some((VersionId(n.into()), intake(random.usize(1..4), random.usize(1..4))));
            let can_change = !kit.core.is_changing();
            match random.u32(..40) {
                0 if can_change && !kit.core.has_canary() => {
                    kit.event(|core, now, effects| core.on_update(now, version, effects))
                }
                1 if can_change && !kit.core.has_canary() => {
                    kit.event(|core, now, effects| core.on_canary(now, version, 0.3, effects))
                }
                2 if can_change => kit.event(|core, now, effects| core.on_update(now, None, effects)),
                3 if can_change => kit.event(RouterCore::on_canary_removed),
                4 => kit
                    .event(|core, now, effects| core.on_scaling(now, Autoscaling::fixed(random.usize(1..5)), effects)),
                5 => {
                    let Some(id) = random.choice(kit.core.replicas.keys().copied().collect::<Vec<_>>()) else {
                        continue;
                    };
                    lost.insert(id);
                    kit.event(|core, now, effects| core.on_broken(now, id, "lost", effects));
                }
                6..=18 => {
                    open.extend(kit.request(n, random.choice([None, Some("a"), Some("b")]).flatten()).then_some(n))
                }
                19..=30 => end_call(&mut kit, &mut open),
                _ => kit.step(works),
            }
            let is_stopped_early = |(id, _): &(ReplicaId, _)| kit.stopping.contains(id) && !lost.contains(id);
            assert!(!kit.calls.iter().any(is_stopped_early), "seed {seed}");
        }
        for _ in 0..1_000 {
            end_call(&mut kit, &mut open);
            kit.step(works);
        }
        assert!(open.is_empty() && !kit.core.is_changing() && kit.refused.is_empty(), "seed {seed}");
        kit.event(RouterCore::on_close);
        kit.settle(works);
        assert!(kit.core.is_over(), "seed {seed}");
    }
}

#[test]
fn a_batch_does_not_wait_when_the_queue_is_full() {
    let limits = Limits { queued_max: 2, ..limits(Autoscaling::fixed(1)) };
    let mut kit = Kit::new(limits, Intake { batch_wait: TICK, ..intake(3, 8) });
    assert!((0..8).all(|n| kit.request(n, None)));
}

#[test]
fn an_update_can_shorten_the_wait_for_a_batch() {
    let waiting = |batch_wait| Intake { batch_wait, ..intake(1, 8) };
    let mut kit = Kit::new(limits(Autoscaling::fixed(1)), waiting(TICK));
    kit.event(|core, now, effects| core.on_update(now, Some((VersionId(1), waiting(TICK / 50))), effects));
    kit.settle(|_| true);
    let ticket = kit.core.ticket(kit.now, None).unwrap();
    assert_eq!([Duration::ZERO, TICK / 50].map(|waited| kit.core.patience(&ticket, waited)), [Some(TICK / 50), None]);
}

#[test]
fn lasting_refusals_add_replicas_and_one_burst_does_not() {
    for (bursts, expected) in [(1, 1), (60, 3)] {
        let mut kit = Kit::new(Limits { queued_max: 1, ..limits(Autoscaling::between(1, 9)) }, intake(1, 1));
        for round in 0..60 {
            for n in (0..4).filter(|_| round < bursts) {
                let _ = kit.request(n, None);
            }
            kit.step(|_| true);
            while kit.end_call().is_some() {}
        }
        assert_eq!(kit.core.status().target_replicas, expected);
    }
}

#[test]
fn a_draining_replica_serves_again_when_it_is_needed() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(2)), intake(1, 1));
    for n in 0..2 {
        let _ = kit.request(n, None);
    }
    for count in [1, 2] {
        kit.event(|core, now, effects| core.on_scaling(now, Autoscaling::fixed(count), effects));
        assert_eq!((kit.core.status().running_replicas, kit.starting.len()), (count, 0));
    }
}

#[test]
fn a_cold_start_outlasts_its_request() {
    let mut kit = Kit::new(limits(Autoscaling { downscale_delay: TICK, ..Autoscaling::between(0, 1) }), intake(1, 1));
    let ticket = kit.core.ticket(kit.now, None).unwrap();
    kit.event(|core, now, effects| {
        core.on_request(now, &ticket, Queued { request: 0, since: now, part: None }, effects);
        core.on_withdrawn(now, &ticket, effects);
    });
    for _ in 0..50 {
        kit.tick();
    }
    assert_eq!(kit.starting.len(), 1);
    kit.settle(|_| true);
    assert_eq!(kit.live_versions(), [0; 0]);
}

#[test]
fn replicas_that_fail_together_count_as_one_attempt() {
    let mut kit = Kit::new(Limits { surge_max: 5, ..limits(Autoscaling::fixed(5)) }, intake(1, 1));
    kit.event(|core, now, effects| core.on_update(now, Some((VersionId(1), intake(1, 1))), effects));
    for _ in 0..5 {
        kit.step(|_| false);
    }
    kit.settle(|_| true);
    assert_eq!(kit.settled, [Ok(())]);
}

#[test]
fn a_shutdown_keeps_its_replicas_for_a_failed_call() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(1)), intake(1, 1));
    kit.request(0, None);
    kit.event(RouterCore::on_close);
    kit.core.on_call_failed();
    kit.end_call();
    assert!(kit.stopping.is_empty());
    kit.event(RouterCore::on_failure_handled);
    assert_eq!(kit.stopping.len(), 1);
}

#[test]
fn models_stay_on_their_replicas_under_a_backlog() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(4)), intake(1, 1));
    let mut random = fastrand::Rng::with_seed(1);
    for n in 0..800 {
        let _ = kit.request(n, Some(&random.u8(..8).to_string()));
    }
    while kit.end_call().is_some() {
        kit.tick();
    }
    assert!(kit.core.loads < 50, "{} loads", kit.core.loads);
}

#[test]
fn a_canary_is_promoted_although_the_target_is_out_of_reach() {
    let scaling = Autoscaling { target_requests: 1.0, ..Autoscaling::between(2, 6) };
    let mut kit = Kit::new(limits(scaling), intake(1, 1));
    kit.event(|core, now, effects| core.on_canary(now, Some((VersionId(1), intake(1, 1))), 0.05, effects));
    kit.settle(|_| true);
    for n in 0..500 {
        let _ = kit.request(n, None);
    }
    for _ in 0..20 {
        kit.tick();
    }
    kit.event(|core, now, effects| core.on_update(now, None, effects));
    while kit.core.is_changing() {
        kit.end_call();
        let can_step = !kit.stopping.is_empty() || kit.core.replicas.len() - kit.starting.len() < 3;
        if can_step {
            kit.step(|_| true)
        } else {
            kit.tick()
        }
    }
    assert_eq!((kit.core.status().target_replicas, &kit.settled[..]), (6, &[Ok(()), Ok(())][..]));
}

#[test]
fn a_shutdown_rolls_an_update_back_for_its_requests() {
    let mut kit = Kit::new(Limits { surge_max: 0, ..limits(Autoscaling::fixed(1)) }, intake(1, 1));
    kit.event(|core, now, effects| core.on_update(now, Some((VersionId(1), intake(1, 1))), effects));
    kit.request(7, None);
    kit.event(RouterCore::on_close);
    kit.settle(|version| version == 0);
    assert_eq!(kit.end_call().unwrap().1, [7]);
}

#[test]
fn a_busy_replica_causes_no_early_eviction_at_another() {
    let mut kit = Kit::new(Limits { models_max: 1, ..limits(Autoscaling::fixed(2)) }, intake(1, 1));
    for model in ["a", "b", "b"] {
        let _ = kit.request(0, Some(model));
    }
    kit.end_call();
    for loads in [2, 3] {
        kit.now += MODEL_IN_USE / 2;
        kit.tick();
        assert_eq!(kit.core.loads, loads);
    }
}

#[test]
fn a_model_in_steady_use_is_evicted_only_after_a_long_wait() {
    let mut kit = Kit::new(Limits { models_max: 1, ..limits(Autoscaling::fixed(2)) }, intake(1, 1));
    for model in ["a", "b", "b"] {
        let _ = kit.request(0, Some(model));
    }
    let began = kit.now;
    kit.end_call();
    while kit.core.loads == 2 {
        kit.request(1, Some("a"));
        kit.calls.rotate_right(1);
        kit.end_call();
        kit.tick();
    }
    assert_eq!(kit.now - began, kit.core.limits.patience_max());
}

#[test]
fn a_lasting_overload_leaves_most_of_the_capacity_for_answers() {
    let work = 5 * TICK;
    let timeout = 100 * TICK;
    let mut kit = Kit::new(limits(Autoscaling::fixed(1)), intake(1, 1));
    let mut arrivals = Vec::new();
    let mut began = kit.now;
    let mut answers = 0;
    for _ in 0..5_000 {
        if (kit.now.as_millis() / TICK.as_millis()).is_multiple_of(3) {
            let request = arrivals.len() as u32;
            let ticket = kit.core.ticket(kit.now, None).unwrap();
            kit.event(|core, now, effects| {
                core.on_request(now, &ticket, Queued { request, since: now, part: None }, effects)
            });
            arrivals.push((kit.now + timeout, ticket));
        }
        kit.tick();
        if let Ok(at) = arrivals.binary_search_by_key(&kit.now, |(deadline, _)| *deadline) {
            kit.event(|core, now, effects| _ = core.on_withdrawn(now, &arrivals[at].1, effects));
        }
        match kit.calls.front().map(|(_, requests)| arrivals[requests[0] as usize].0) {
            Some(deadline) if kit.now >= deadline => kit.event(RouterCore::on_abandoned),
            Some(_) if kit.now >= began + work => answers += 1,
            _ => continue,
        }
        kit.end_call();
        began = kit.now;
    }
    assert!(answers > 900, "{answers} of 1,000");
}

#[test]
fn an_idle_replica_takes_the_late_requests_of_a_canary() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(1)), intake(1, 1));
    kit.event(|core, now, effects| core.on_canary(now, Some((VersionId(1), intake(1, 1))), 1.0, effects));
    kit.settle(|_| true);
    for n in 0..2 {
        let _ = kit.request(n, None);
    }
    for calls in [1, 2] {
        for _ in 0..6 {
            kit.tick();
        }
        assert_eq!(kit.calls.len(), calls);
    }
}

#[test]
fn failed_surplus_replicas_delay_no_replacement() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(1)), intake(1, 1));
    kit.event(|core, now, effects| core.on_scaling(now, Autoscaling::fixed(3), effects));
    kit.settle(|_| false);
    kit.event(|core, now, effects| core.on_broken(now, ReplicaId(1), "lost", effects));
    assert_eq!(kit.starting.len(), 3);
}

#[test]
fn only_synchronous_replicas_get_fewer_calls_in_an_overload() {
    for (is_synchronous, calls) in [(true, 1), (false, 8)] {
        let mut kit = Kit::new(limits(Autoscaling::fixed(1)), intake(8, 1));
        for n in 0..300 {
            let _ = kit.request(n, None);
        }
        for _ in 0..150 {
            kit.event(RouterCore::on_abandoned);
            is_synchronous.then(|| kit.core.overload.on_late_answer());
            kit.end_call();
        }
        assert_eq!(kit.calls.len(), calls);
        for _ in 0..100 {
            let _ = kit.end_call();
        }
        kit.tick();
        assert_eq!(kit.calls.len(), calls.max(2));
        for _ in 0..300 {
            kit.tick();
        }
        assert_eq!(kit.calls.len(), 8);
    }
}

#[test]
fn a_rollback_keeps_the_last_replica_until_another_runs() {
    let mut kit = Kit::new(Limits { surge_max: 0, ..limits(Autoscaling::fixed(2)) }, intake(1, 1));
    kit.event(|core, now, effects| core.on_update(now, Some((VersionId(1), intake(1, 1))), effects));
    for _ in 0..2 {
        kit.step(|_| true);
    }
    kit.settle(|_| false);
    assert_eq!((kit.core.status().running_replicas, kit.settled.len()), (1, 1));
    kit.settle(|_| true);
    assert_eq!(kit.live_versions(), [0, 0]);
}

#[test]
fn an_update_without_a_surge_replaces_a_lost_replica_first() {
    let mut kit = Kit::new(Limits { surge_max: 0, ..limits(Autoscaling::fixed(2)) }, intake(1, 1));
    kit.event(|core, now, effects| core.on_broken(now, ReplicaId(1), "lost", effects));
    kit.event(|core, now, effects| core.on_update(now, Some((VersionId(1), intake(1, 1))), effects));
    while kit.core.is_changing() {
        assert!(kit.core.status().running_replicas > 0);
        kit.step(|_| true);
    }
}

#[test]
fn a_request_wakes_the_former_version_during_an_update() {
    let mut kit = Kit::new(limits(Autoscaling { downscale_delay: TICK, ..Autoscaling::between(0, 1) }), intake(1, 1));
    kit.event(|core, now, effects| core.on_update(now, Some((VersionId(1), intake(1, 1))), effects));
    kit.request(0, None);
    assert_eq!(kit.live_versions(), [1, 0]);
}

#[test]
fn one_load_serves_the_requests_that_wait_for_its_model() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(1)), intake(1, 1));
    for n in 0..100 {
        let _ = kit.request(n, Some(&(n % 10).to_string()));
    }
    assert_eq!((std::iter::from_fn(|| kit.end_call()).count(), kit.core.loads), (100, 10));
}
