//! Random deployments with few resources, long calls, faulty versions, canaries and lost replicas together.

use super::*;

const LONG_TICKS: u32 = 150;

struct World {
    kit: Kit,
    random: fastrand::Rng,
    /// The number of replicas for which there are resources.
    seats: usize,
    /// The end of each open request's call, at the earliest.
    open: BTreeMap<u32, Duration>,
    next: u32,
    /// The start of the current change.
    changing_since: Duration,
    /// Whether the versions with the remainder 2 die at each call.
    has_crashes: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let seats = random.usize(1..7);
        let surge_max = random.usize(..3);
        let queued_max = 1 << random.u32(..9);
        let limits = Limits { surge_max, queued_max, start_timeout: 30 * TICK, ..limits(Autoscaling::fixed(1)) };
        let kit = Kit::new(limits, intake(2, 2));
        Self { changing_since: kit.now, kit, random, seats, open: BTreeMap::new(), next: 0, has_crashes: true }
    }

    fn lose(&mut self, id: ReplicaId) {
        self.kit.event(|core, now, effects| core.on_broken(now, id, "lost", effects));
    }

    fn request(&mut self) {
        self.next += 1;
        let model = self.random.bool().then(|| self.random.u8(..).to_string());
        let ticks = if self.random.u8(..40) == 0 { LONG_TICKS } else { 0 };
        if self.kit.request(self.next, model.as_deref()) {
            self.open.insert(self.next, self.kit.now + ticks * TICK);
        }
    }

    /// One action of the program, or one loss.
    fn disturb(&mut self) {
        let Self { kit, random, .. } = self;
        self.next += 1;
        let intake = Intake { batch_wait: random.u32(..2) * TICK, ..intake(random.usize(1..4), random.usize(1..4)) };
        let version = (!kit.core.has_canary()).then_some((VersionId(self.next.into()), intake));
        let share = f64::from(random.u8(..=4)) / 4.0;
        let least = random.usize(..4);
        let scaling =
            Autoscaling { downscale_delay: 5 * TICK, ..Autoscaling::between(least, least + random.usize(1..3)) };
        match random.u8(..5) {
            0 => kit.event(|core, now, effects| core.on_scaling(now, scaling, effects)),
            1 => {
                if let Some(id) = random.choice(kit.core.replicas.keys().copied()) {
                    self.lose(id);
                }
            }
            _ if kit.core.is_changing() => {}
            2 => kit.event(|core, now, effects| core.on_update(now, version, effects)),
            3 => kit.event(|core, now, effects| core.on_canary(now, version, share, effects)),
            _ => kit.event(RouterCore::on_canary_removed),
        }
    }

    fn tick(&mut self) {
        for _ in 0..self.kit.calls.len() {
            let (id, requests) = self.kit.calls[0].clone();
            if self.has_crashes && self.kit.versions[&id] % 5 == 2 {
                self.lose(id);
            }
            if self.kit.core.is_gone(id) || requests.iter().all(|request| self.open[request] <= self.kit.now) {
                for request in &requests {
                    assert!(self.open.remove(request).is_some());
                }
                self.kit.end_call();
            } else {
                self.kit.calls.rotate_left(1);
            }
        }
        while !self.kit.stopping.is_empty() {
            self.kit.step(|_| true);
        }
        if !self.kit.starting.is_empty() && self.kit.core.replicas.len() - self.kit.starting.len() < self.seats {
            self.kit.starting.rotate_left(self.random.usize(..self.kit.starting.len()));
            self.kit.step(|version| version % 5 != 1);
        }
        self.kit.tick();
        self.check();
    }

    fn check(&mut self) {
        let Kit { core, now, refused, .. } = &self.kit;
        let status = core.status();
        assert!(refused.is_empty(), "an accepted request is refused");
        assert_eq!(status.queued_requests + status.ongoing_requests, self.open.len());
        let is_loading = |name: &Arc<str>| {
            core.replicas
                .values()
                .flat_map(|replica| &replica.models)
                .any(|model| model.name == *name && model.load.is_some())
        };
        let may_wait = |head: Head| {
            head.ticket.lane.model.is_some_and(|model| *now - head.since < EVICTION_PATIENCE || is_loading(&model))
        };
        assert!(
            core.open[0].is_empty() || core.queue.head_from(0, [true, false]).is_none_or(may_wait),
            "a replica is left idle"
        );
        if core.is_changing() {
            assert!(*now - self.changing_since < 15 * LONG_TICKS * TICK, "a change does not end: {status:?}");
            return;
        }
        if *now - std::mem::replace(&mut self.changing_since, *now) > TICK {
            // The next tick follows the target again.
            return;
        }
        let running = core.replicas.values().filter(|replica| replica.phase == Phase::Running);
        let versions: BTreeSet<_> =
            running.map(|replica| replica.version).filter(|id| core.rollout.pool_of(*id) == 0).collect();
        assert!(
            core.is_closed() || versions.len() == 1 || !versions.contains(&core.rollout.main),
            "a former version serves"
        );
        let is_replaced = status.running_replicas + status.starting_replicas >= status.target_replicas;
        assert!(
            is_replaced || core.is_closed() || core.rollout.is_backing_off(*now),
            "replicas are missing: {status:?}"
        );
    }
}

// Guarantee: Each change of a deployment ends, also with scarce resources and lost replicas. A lasting overload does not stop all
// answers.
// Also tested by `a_lasting_overload_leaves_most_of_the_capacity_for_answers`.
#[test]
fn each_change_ends_and_each_request_gets_a_replica() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        let run = std::panic::AssertUnwindSafe(|| {
            for _ in 0..60 {
                world.disturb();
                let load = world.random.choice([0, 1, 8]).unwrap();
                let ticks = world.random.u32(..30);
                let is_patient = world.random.bool();
                for tick in 0.. {
                    if tick >= ticks && !(is_patient && world.kit.core.is_changing()) {
                        break;
                    }
                    for _ in 0..load {
                        world.request();
                    }
                    world.tick();
                }
            }
            world.has_crashes = false;
            world.disturb();
            let closes_early = world.random.bool();
            for tick in 0..2_000 {
                if tick == if closes_early { 0 } else { 1_900 } {
                    assert!(closes_early || world.open.is_empty(), "requests starve: {:?}", world.kit.core.status());
                    world.kit.event(RouterCore::on_close);
                }
                world.tick();
            }
            assert!(world.kit.core.is_over() && world.open.is_empty());
        });
        assert!(std::panic::catch_unwind(run).is_ok(), "seed {seed}");
    }
}
