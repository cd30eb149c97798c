//! Tests of hung and slow replicas.

use super::*;
use crate::core::hangs::{Straggler, MEMORY};

const TIMEOUT: Duration = Duration::from_secs(2);
const FOR_EVER: Duration = Duration::MAX;

fn deployment(replicas: usize, intake: Intake) -> Kit {
    Kit::new(Limits { timeout: TIMEOUT, ..limits(Autoscaling::fixed(replicas)) }, intake)
}

impl Kit {
    /// The caller of the first call leaves.
    fn abandon(&mut self, is_load: bool) -> Straggler {
        let id = self.calls[0].0;
        let mut straggler = None;
        self.event(|core, now, effects| straggler = Some(core.on_straggler(now, id, is_load, effects)));
        straggler.unwrap()
    }

    fn keeps(&mut self, straggler: &mut Straggler) -> bool {
        let mut keeps = false;
        self.event(|core, now, effects| keeps = core.on_straggler_runs(now, straggler, effects));
        keeps
    }

    /// The first call runs on for this time, or until it loses its place. Returns the time.
    fn run_on(&mut self, mut straggler: Straggler, time: Duration) -> Duration {
        let began = self.now;
        while self.now - began < time && self.keeps(&mut straggler) {
            self.tick();
        }
        self.core.on_straggler_ended(self.now, &straggler, self.now - began >= time);
        self.end_call();
        self.now - began
    }

    /// A call runs on for this time without its caller. Returns the time until its end, or that of its replica.
    fn straggle(&mut self, time: Duration) -> Duration {
        self.request(0, None);
        let straggler = self.abandon(false);
        let ran = self.run_on(straggler, time);
        self.settle(|_| true);
        ran
    }

    /// The time until a health check without an answer fails, if that is within a minute.
    fn check(&mut self, mut each_tick: impl FnMut(&mut Self) -> Option<Duration>) -> Option<Duration> {
        let began = self.now;
        let id = *self.core.replicas.keys().next().unwrap();
        let vigil = self.core.vigil(began, id, TIMEOUT);
        (0..600).find_map(|_| {
            self.tick();
            let silence = each_tick(self);
            self.core.on_check_waits(self.now, &vigil, silence).map(|_| self.now - began)
        })
    }
}

#[test]
fn a_hung_replica_gets_no_call_and_is_replaced() {
    for intake in [default_intake(), Intake { concurrency: 1, ..intake(8, 1) }] {
        let mut kit = deployment(2, intake);
        kit.request(0, None);
        let hung = kit.calls[0].0;
        let straggler = kit.abandon(false);
        for n in 1..20 {
            let _ = kit.request(n, None);
        }
        assert!(kit.calls.iter().skip(1).all(|(id, _)| *id != hung));
        assert_eq!(kit.run_on(straggler, FOR_EVER), TIMEOUT);
        assert!(kit.core.is_hung(hung) && kit.stopping == [hung] && kit.starting.len() == 1);
        assert!(kit.core.status().last_failure.unwrap().contains("has not returned 2.0s after"));
    }
}

#[test]
fn a_hung_replica_completes_the_calls_beside_its_straggler() {
    let mut kit = deployment(1, intake(3, 1));
    kit.request(0, None);
    let straggler = kit.abandon(false);
    kit.request(1, None);
    kit.run_on(straggler, FOR_EVER);
    kit.request(2, None);
    kit.settle(|_| true);
    assert_eq!(kit.calls, [(ReplicaId(1), vec![1]), (ReplicaId(2), vec![2])]);
    kit.end_call();
    assert_eq!(kit.stopping, [ReplicaId(1)]);
}

#[test]
fn a_call_within_the_timeout_costs_no_replica() {
    let mut kit = deployment(1, default_intake());
    for _ in 0..20 {
        let _ = kit.straggle(TIMEOUT - TICK);
    }
    assert_eq!((kit.versions.len(), kit.core.status().last_failure), (1, None));
}

#[test]
fn a_slower_call_costs_only_a_few_replicas() {
    let mut kit = deployment(1, default_intake());
    let began = kit.now;
    while kit.now < began + 3 * MEMORY {
        kit.straggle(TICK);
        kit.straggle(7 * TIMEOUT);
        kit.now += MEMORY / 20;
    }
    assert_eq!(kit.versions.len(), 4);
}

#[test]
fn the_patience_with_hangs_is_bounded_and_forgotten() {
    let mut kit = deployment(1, default_intake());
    assert_eq!([(); 7].map(|()| kit.straggle(FOR_EVER).as_secs()), [2, 4, 8, 16, 32, 60, 60]);
    kit.now += MEMORY;
    assert_eq!(kit.straggle(FOR_EVER), TIMEOUT);
}

#[test]
fn replicas_that_hang_together_are_replaced_together() {
    let mut kit = deployment(4, default_intake());
    for n in 0..4 {
        let _ = kit.request(n, None);
    }
    let abandon_next = |kit: &mut Kit| (kit.abandon(false), kit.calls.rotate_left(1)).0;
    let stragglers = [(); 4].map(|()| abandon_next(&mut kit));
    assert_eq!(stragglers.map(|straggler| kit.run_on(straggler, FOR_EVER).as_secs()), [2, 0, 0, 0]);
}

#[test]
fn a_load_is_cancelled_only_after_the_start_timeout() {
    let mut kit = deployment(1, default_intake());
    kit.request(0, Some("a"));
    let began = kit.now;
    let mut straggler = kit.abandon(true);
    while kit.keeps(&mut straggler) && straggler.is_spared() {
        kit.tick();
    }
    assert_eq!((kit.now - began, kit.run_on(straggler, FOR_EVER)), (kit.core.limits.start_timeout, TIMEOUT));
}

#[test]
fn a_shutdown_cancels_a_load() {
    let mut kit = deployment(1, default_intake());
    kit.request(0, Some("a"));
    let mut straggler = kit.abandon(true);
    kit.event(RouterCore::on_close);
    assert!(kit.keeps(&mut straggler) && !straggler.is_spared());
}

#[test]
fn a_replica_with_a_straggler_is_the_first_to_end() {
    let mut kit = deployment(2, default_intake());
    kit.request(0, None);
    let id = kit.calls[0].0;
    let straggler = kit.abandon(false);
    kit.event(|core, now, effects| core.on_scaling(now, Autoscaling::fixed(1), effects));
    assert_eq!(kit.run_on(straggler, FOR_EVER), TIMEOUT);
    assert_eq!((kit.stopping, kit.core.status().last_failure), ([id].into(), None));
}

#[test]
fn items_and_answers_keep_a_health_check_waiting() {
    let mut kit = deployment(1, default_intake());
    assert_eq!(kit.check(|_| Some(TIMEOUT - TICK)), None);
    assert_eq!(kit.check(|kit| (kit.request(0, None), kit.end_call(), None).2), None);
    let last_item = kit.now + 5 * TICK;
    assert_eq!(kit.check(|kit| Some(kit.now.saturating_sub(last_item))), Some(TIMEOUT + 5 * TICK));
}

#[test]
fn only_a_check_behind_a_call_raises_the_patience() {
    let mut kit = deployment(1, default_intake());
    assert_eq!([(); 2].map(|()| kit.check(|_| None)), [Some(TIMEOUT); 2]);
    kit.request(0, None);
    assert_eq!([(); 2].map(|()| kit.check(|_| None)), [Some(TIMEOUT), Some(2 * TIMEOUT)]);
}
