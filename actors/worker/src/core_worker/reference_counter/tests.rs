//! Simulates processes that exchange references in any order and with losses.

use std::collections::VecDeque;

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::{JobId, NodeId, TaskId, WorkerId};

use super::*;

const OBJECT: u32 = 0;

fn process(number: u32) -> ProcessId {
    ProcessId { node: NodeId(1), worker: WorkerId(number) }
}

fn object() -> ObjectId {
    ObjectId::of_return(TaskId::driver(JobId(1)), OBJECT)
}

#[derive(Clone, Copy, Debug)]
enum Message {
    Ref,
    Release(u32),
    Borrow,
}

/// Process 0 owns the object. `held` is the number of references in each process.
struct World {
    cores: Vec<ReferenceCounter>,
    held: Vec<u32>,
    alive: Vec<bool>,
    /// By sender and receiver. Messages between two processes keep their order; others do not.
    wires: SortedMap<(usize, usize), VecDeque<Message>>,
    pinned: bool,
    owner_holds: bool,
    /// How often a child of each process was lost.
    lost: Vec<usize>,
    seed: u64,
}

impl World {
    fn new(processes: u32, seed: u64) -> Self {
        let cores = (0..processes).map(|number| ReferenceCounter::new(process(number))).collect();
        let count = processes as usize;
        Self {
            cores,
            held: vec![0; count],
            alive: vec![true; count],
            wires: SortedMap::new(),
            pinned: false,
            owner_holds: true,
            lost: vec![0; count],
            seed,
        }
    }

    /// Knuth's multiplier and increment for 64 bits (TAOCP volume 2, section 3.3.4).
    fn random(&mut self, below: usize) -> usize {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) as usize % below
    }

    fn carry_out(&mut self, at: usize, effects: Vec<ReferenceEffect>) {
        for effect in effects {
            match effect {
                ReferenceEffect::Release { to, count, .. } => {
                    self.post(at, to.worker.0 as usize, Message::Release(count))
                }
                ReferenceEffect::Borrow { owner, .. } => self.post(at, owner.worker.0 as usize, Message::Borrow),
                ReferenceEffect::Unpin(_) => {
                    assert_eq!(at, 0, "only the owner frees");
                    self.pinned = false;
                }
                ReferenceEffect::Forget(_) => assert_ne!(at, 0),
            }
        }
        self.cores[at].sanity_check();
    }

    fn post(&mut self, from: usize, to: usize, message: Message) {
        if self.alive[to] {
            self.wires.entry((from, to)).or_default().push_back(message);
        }
    }

    fn can_send(&self, at: usize) -> bool {
        if at == 0 {
            self.owner_holds || self.pinned
        } else {
            self.held[at] > 0
        }
    }

    fn send(&mut self, from: usize, to: usize) {
        if self.cores[from].on_send(object(), process(0), process(to as u32)) {
            self.pinned = true;
        }
        self.post(from, to, Message::Ref);
    }

    fn deliver(&mut self, from: usize, to: usize) {
        let Some(message) = self.wires.get_mut(&(from, to)).and_then(VecDeque::pop_front) else { return };
        let mut effects = Vec::new();
        let sender = process(from as u32);
        match message {
            Message::Ref => {
                self.cores[to].on_receive(object(), process(0), sender, &mut effects);
                if to == 0 {
                    self.owner_holds = true;
                } else {
                    self.held[to] += 1;
                }
            }
            Message::Release(count) => self.cores[to].on_release(object(), sender, count, &mut effects),
            Message::Borrow => drop(self.cores[to].on_borrow(object(), sender)),
        }
        self.carry_out(to, effects);
    }

    fn drop_one(&mut self, at: usize) {
        if at == 0 {
            self.owner_holds = false;
        } else if self.held[at] > 0 {
            self.held[at] -= 1;
            let mut effects = Vec::new();
            self.cores[at].on_dropped(object(), &mut effects);
            self.carry_out(at, effects);
        }
    }

    /// The others learn that the process has ended, or only that it is disconnected.
    fn kill(&mut self, gone: usize) {
        let is_notified = self.random(2) == 0;
        self.alive[gone] = false;
        self.held[gone] = 0;
        self.wires.retain(|(from, to), _| *from != gone && *to != gone);
        for at in (0..self.cores.len()).filter(|at| *at != gone) {
            if self.alive[at] {
                let mut effects = Vec::new();
                if is_notified {
                    self.cores[at].on_ended(process(gone as u32));
                }
                self.lost[at] += self.cores[at].on_process_died(process(gone as u32), &mut effects).len();
                self.carry_out(at, effects);
            }
        }
    }

    fn busy_channels(&self) -> Vec<(usize, usize)> {
        self.wires.iter().filter(|(_, wire)| !wire.is_empty()).map(|(ends, _)| *ends).collect()
    }

    fn is_needed(&self) -> bool {
        let under_way = self.wires.values().flatten().any(|message| matches!(message, Message::Ref));
        under_way || self.held.iter().any(|held| *held > 0)
    }

    fn check_no_early_free(&self) {
        assert!(!self.is_needed() || self.pinned || self.owner_holds, "freed while a process needs it");
    }

    fn step(&mut self) {
        let count = self.cores.len();
        match self.random(10) {
            0..=2 => {
                let from = self.random(count);
                let to = self.random(count);
                if from != to && self.alive[from] && self.alive[to] && self.can_send(from) {
                    self.send(from, to);
                }
            }
            3..=4 => {
                let at = self.random(count);
                if self.alive[at] {
                    self.drop_one(at);
                }
            }
            _ => {
                let wires = self.busy_channels();
                if !wires.is_empty() {
                    let (from, to) = wires[self.random(wires.len())];
                    self.deliver(from, to);
                }
            }
        }
    }

    /// All messages have arrived since the last loss.
    fn forget_lost(&mut self) {
        for at in 0..self.cores.len() {
            let mut effects = Vec::new();
            let lost = std::mem::take(&mut self.lost[at]);
            if self.alive[at] {
                self.cores[at].on_lost_over(&vec![object(); lost], &mut effects);
                self.carry_out(at, effects);
            }
        }
    }

    fn settle(&mut self) {
        for at in 0..self.cores.len() {
            while self.alive[at] && (self.held[at] > 0 || (at == 0 && self.owner_holds)) {
                self.drop_one(at);
            }
        }
        loop {
            let wires = self.busy_channels();
            match wires.first().copied() {
                Some((from, to)) => self.deliver(from, to),
                None if self.lost.iter().any(|lost| *lost > 0) => self.forget_lost(),
                None => break,
            }
            for at in 0..self.cores.len() {
                while self.alive[at] && (self.held[at] > 0 || (at == 0 && self.owner_holds)) {
                    self.drop_one(at);
                }
            }
        }
    }
}

#[test]
fn no_order_of_messages_frees_early_or_leaks() {
    for seed in 0..2_000 {
        let mut world = World::new(5, seed);
        for _ in 0..200 {
            world.step();
            world.check_no_early_free();
        }
        world.settle();
        assert!(!world.pinned, "seed {seed}: the owner has freed the object");
        assert!(world.cores.iter().all(ReferenceCounter::is_empty), "seed {seed}: no process keeps a reference");
    }
}

// Guarantee on a cluster: A lost process keeps no object alive.
#[test]
fn lost_processes_leak_no_references() {
    for seed in 0..2_000 {
        let mut world = World::new(5, seed);
        for step in 0..200 {
            world.step();
            if step % 67 == 66 {
                let victim = world.random(5);
                if world.alive[victim] {
                    world.kill(victim);
                }
            }
            assert!(
                !world.alive[0] || !world.is_needed() || world.pinned || world.owner_holds,
                "seed {seed}, step {step}"
            );
        }
        world.settle();
        assert!(!world.pinned || !world.alive[0], "seed {seed}: the owner has freed the object");
        for (at, core) in world.cores.iter().enumerate().filter(|(at, _)| world.alive[*at]) {
            assert!(core.is_empty(), "seed {seed}: process {at} keeps nothing");
        }
    }
}

#[test]
fn a_reference_sent_to_an_ended_process_keeps_no_object() {
    let mut core = ReferenceCounter::new(process(0));
    let mut effects = Vec::new();
    core.on_ended(process(1));
    let lent = core.on_process_died(process(1), &mut effects);
    assert_eq!(lent, []);
    assert!(!core.on_send(object(), process(0), process(1)), "a reference to an ended process does not count");
    assert!(core.is_empty());
}

#[test]
fn a_late_reference_from_an_ended_process_borrows_from_the_owner() {
    let mut core = ReferenceCounter::new(process(2));
    let mut effects = Vec::new();
    core.on_ended(process(1));
    let lent = core.on_process_died(process(1), &mut effects);
    assert_eq!(lent, []);
    core.on_receive(object(), process(0), process(1), &mut effects);
    assert_eq!(effects, [ReferenceEffect::Borrow { owner: process(0), object: object() }]);
    effects.clear();
    core.on_dropped(object(), &mut effects);
    assert_eq!(effects[0], ReferenceEffect::Release { to: process(0), object: object(), count: 1 });
    assert!(core.is_empty());
}

#[test]
fn a_sender_that_is_done_releases_only_the_named_objects() {
    let mut core = ReferenceCounter::new(process(0));
    let mut effects = Vec::new();
    let manager = process(9);
    let [own, named, other] = [1, 2, 3].map(|number| ObjectId::of_return(TaskId(7), number));
    assert!(core.on_send(own, process(0), manager));
    for received in [named, other] {
        core.on_receive(received, process(1), manager, &mut effects);
    }
    core.on_sender_done(&[own, named], manager, &mut effects);
    assert_eq!(effects, [ReferenceEffect::Borrow { owner: process(1), object: named }]);
    assert!(core.is_lent(own, None), "what the sender has received still counts");
}
