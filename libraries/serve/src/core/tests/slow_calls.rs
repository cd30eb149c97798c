//! Tests of the choice of replicas with default settings, for calls from microseconds to seconds.

use super::{pace::QUICK, *};

const SECOND_US: u32 = 1_000_000;

/// Replicas that run one call at a time. A request is its duration in microseconds.
struct Farm {
    kit: Kit,
    /// The end of each running call.
    running: BTreeMap<ReplicaId, Duration>,
    next_tick: Duration,
    /// The most calls that a replica has had.
    depth_max: usize,
}

impl Farm {
    fn new(scaling: Autoscaling) -> Self {
        let kit = Kit::new(limits(scaling), default_intake());
        Self { next_tick: kit.now + TICK, kit, running: BTreeMap::new(), depth_max: 0 }
    }

    /// Goes on to the next end of a call, or the next tick.
    fn step(&mut self) {
        let kit = &mut self.kit;
        while !kit.starting.is_empty() {
            kit.step(|_| true);
        }
        for (id, requests) in &kit.calls {
            self.running.entry(*id).or_insert(kit.now + Duration::from_micros(requests[0].into()));
            self.depth_max = self.depth_max.max(kit.core.replicas[id].calls);
        }
        match self.running.iter().map(|(id, end)| (*end, *id)).min().filter(|(end, _)| *end < self.next_tick) {
            Some((end, id)) => {
                self.running.remove(&id);
                let call = kit.calls.remove(kit.calls.iter().position(|call| call.0 == id).unwrap());
                kit.calls.push_front(call.unwrap());
                kit.now = end;
                kit.end_call();
            }
            None => {
                kit.now = self.next_tick;
                self.next_tick += TICK;
                kit.event(RouterCore::on_time);
            }
        }
    }

    /// Answers requests of so many clients. Returns the time that this takes.
    fn serve(&mut self, clients: usize, model: Option<&str>, requests: impl IntoIterator<Item = u32>) -> Duration {
        let began = self.kit.now;
        let mut requests = requests.into_iter();
        self.depth_max = 0;
        loop {
            let open = self.kit.core.ongoing + self.kit.core.queue.len();
            for request in requests.by_ref().take(clients - open) {
                assert!(self.kit.request(request, model));
            }
            if self.kit.core.ongoing + self.kit.core.queue.len() == 0 {
                return self.kit.now - began;
            }
            self.step();
        }
    }
}

#[test]
fn new_replicas_take_the_rest_of_a_burst() {
    let mut farm = Farm::new(Autoscaling { target_requests: 1.0, ..Autoscaling::between(1, 8) });
    assert!(farm.serve(8, None, [2 * SECOND_US; 8]) < Duration::from_millis(3_300));
}

#[test]
fn short_calls_pass_a_long_one() {
    let requests = [8 * SECOND_US].into_iter().chain([SECOND_US / 2; 4]);
    assert_eq!(Farm::new(Autoscaling::fixed(2)).serve(5, None, requests), Duration::from_secs(8));
}

#[test]
fn one_model_spreads_over_idle_replicas() {
    let took = Farm::new(Autoscaling::fixed(4)).serve(8, Some("a"), [400_000; 32]);
    assert!(took <= Duration::from_millis(3_200) + TICK, "{took:?}");
}

// Guarantee: A slow request waits in the queue, and not at a busy replica.
// Also tested by `a_replica_gets_only_the_calls_that_it_can_run`, `a_method_with_a_reply_gets_further_calls`,
// `new_replicas_take_the_requests_of_a_burst`, `short_streams_pass_a_long_one`, `requests_for_one_model_use_all_replicas`.
#[test]
fn no_replica_is_idle_while_a_slow_request_waits() {
    for seed in 0..50 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut farm = Farm::new(Autoscaling::fixed(random.usize(2..9)));
        for _ in 0..300 {
            let us = if random.bool() { 100 } else { random.u32(20_000..3 * SECOND_US) };
            for _ in 0..random.u8(..3) {
                let _ = farm.kit.request(us, None);
            }
            farm.step();
            let has_idle = farm.kit.core.replicas.values().any(|replica| replica.calls == 0);
            assert!(farm.depth_max <= 1 && !(has_idle && farm.kit.core.queue.len() > 0), "seed {seed}");
        }
    }
}

#[test]
fn replicas_get_calls_ahead_while_those_are_quick() {
    let mut farm = Farm::new(Autoscaling::fixed(2));
    farm.serve(64, None, [50; 1_000]);
    assert_eq!(farm.depth_max, 8);
    farm.kit.now += 2 * QUICK;
    assert_eq!(farm.serve(8, None, [SECOND_US; 8]), Duration::from_secs(4));
    // Rare slow calls still take most of the time.
    farm.serve(64, None, (1..3_000).map(|n| if n % 500 == 0 { SECOND_US } else { 1_000 }));
    assert_eq!(farm.depth_max, 1);
    farm.serve(64, None, std::iter::repeat_n(50, 13_000));
    assert_eq!(farm.depth_max, 8);
}

#[test]
fn stalls_of_a_busy_machine_do_not_make_quick_calls_slow() {
    let mut farm = Farm::new(Autoscaling::fixed(1));
    farm.serve(64, None, (0..600).map(|n| if n % 15 == 0 { 40_000 } else { 50 }));
    assert_eq!(farm.depth_max, 8);
}

#[test]
fn quick_calls_of_one_client_bind_no_later_burst() {
    let mut farm = Farm::new(Autoscaling::fixed(2));
    farm.serve(1, None, [100; 1_000]);
    farm.serve(8, None, [SECOND_US; 8]);
    assert_eq!(farm.depth_max, 1);
}

#[test]
fn concurrent_replicas_get_more_calls_and_share_them_evenly() {
    for (concurrency, calls) in [(3, 3), (1_000, 8)] {
        let mut kit = Kit::new(limits(Autoscaling::fixed(5)), default_intake());
        kit.event(|core, now, effects| core.on_concurrency(now, ReplicaId(1), concurrency, effects));
        kit.event(|core, now, effects| core.on_scaling(now, Autoscaling::fixed(9), effects));
        kit.settle(|_| true);
        for round in 1..=10 {
            for n in 0..9 {
                let _ = kit.request(n, None);
            }
            assert!(kit.core.replicas.values().all(|replica| replica.calls == round.min(calls)));
        }
    }
}

#[test]
fn calls_that_wait_for_a_load_leave_room_for_other_models() {
    let mut kit = Kit::new(limits(Autoscaling::fixed(1)), intake(8, 1));
    kit.request(0, Some("loaded"));
    kit.end_call();
    for n in 1..20 {
        let _ = kit.request(n, Some("loading"));
    }
    kit.settle(|_| true);
    kit.request(20, Some("loaded"));
    assert_eq!(kit.calls.iter().map(|(_, requests)| requests[0]).collect::<Vec<_>>(), [1, 2, 3, 4, 20]);
    kit.end_call();
    assert_eq!(kit.calls.len(), 8);
}
