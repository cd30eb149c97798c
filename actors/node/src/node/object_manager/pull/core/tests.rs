//! Tests of pulls in virtual time.

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_worker::core_worker::objects::directory::core::{DirectoryCore, DirectoryEffect};
use actinic_gcs::{Millis, WorkerId};

use super::*;

const STORED: StoredId = StoredId { node: NodeId(1), serial: 1 };
const OWNER: ProcessId = ProcessId { node: NodeId(1), worker: WorkerId(1) };
const LIMITS: PullLimits = PullLimits { admitted_bytes_max: 64 << 20, chunks_max: 4 };

fn fetches(effects: &mut Vec<PullEffect>) -> Vec<(Chunk, NodeId)> {
    let mut all = Vec::new();
    effects.retain(|effect| match effect {
        PullEffect::Fetch(chunk, from) => {
            all.push((*chunk, *from));
            false
        }
        _ => true,
    });
    all
}

/// A pull with this number of chunks, with reserved memory and node 2 as its source.
fn fetching(chunks: u64) -> (PullCore, Vec<(Chunk, NodeId)>) {
    let mut core = PullCore::new(LIMITS);
    let mut effects = Vec::new();
    core.on_wanted(STORED, OWNER, chunks * CHUNK_BYTES, &mut effects);
    assert_eq!(effects, [PullEffect::Reserve { stored: STORED, pull: 1, bytes: chunks * CHUNK_BYTES }]);
    effects.clear();
    core.on_room(STORED, 1, Ok(()), &mut effects);
    assert_eq!(effects, [PullEffect::Locate { stored: STORED, owner: OWNER, failed: None, near: vec![] }]);
    core.on_source(STORED, Ok(NodeId(2)), &mut effects);
    let asked = fetches(&mut effects);
    core.sanity_check();
    (core, asked)
}

#[test]
fn an_object_is_complete_once_each_chunk_was_received() {
    let (mut core, mut asked) = fetching(6);
    assert_eq!(asked.len(), 4, "chunks under way are limited");
    let mut effects = Vec::new();
    let mut offsets = Vec::new();
    while let Some((chunk, from)) = asked.pop() {
        offsets.push(chunk.offset);
        core.on_chunk(chunk, from, true, &mut effects);
        core.sanity_check();
        asked.extend(fetches(&mut effects));
    }
    offsets.sort_unstable();
    assert_eq!(offsets, (0..6).map(|n| n * CHUNK_BYTES).collect::<Vec<_>>());
    assert_eq!(effects, [PullEffect::Complete(STORED, OWNER)]);
}

#[test]
fn a_lost_source_is_replaced_and_received_chunks_are_kept() {
    let (mut core, asked) = fetching(4);
    let mut effects = Vec::new();
    core.on_chunk(asked[0].0, NodeId(2), true, &mut effects);
    for (chunk, from) in &asked[1..3] {
        core.on_chunk(*chunk, *from, false, &mut effects);
    }
    let locate = PullEffect::Locate { stored: STORED, owner: OWNER, failed: Some(NodeId(2)), near: vec![] };
    assert_eq!(effects, [locate], "one request for any number of failed chunks");
    effects.clear();
    core.on_source(STORED, Ok(NodeId(3)), &mut effects);
    let again = fetches(&mut effects);
    assert_eq!(
        again.iter().map(|(chunk, from)| (chunk.offset, from.0)).collect::<Vec<_>>(),
        [(asked[1].0.offset, 3), (asked[2].0.offset, 3)]
    );
    // The last chunk from the old source arrives late.
    core.on_chunk(asked[3].0, NodeId(2), true, &mut effects);
    for (chunk, from) in &again {
        core.on_chunk(*chunk, *from, true, &mut effects);
    }
    assert_eq!(effects, [PullEffect::Complete(STORED, OWNER)]);
}

#[test]
fn inputs_that_never_fit_into_memory_together_are_refused() {
    let mut core = PullCore::new(LIMITS);
    let inputs = |each: u64| [1, 2, 3].map(|node| (StoredId { node: NodeId(node), serial: 1 }, each));
    let refused = |core: &PullCore, each| core.room_for(NodeId(1), &inputs(each), |_| 100).is_err();
    assert!(!refused(&core, 33) && refused(&core, 34), "all inputs need memory of this node");
    core.on_neighbour(NodeId(2));
    core.on_neighbour(NodeId(3));
    assert!(!refused(&core, 100), "all inputs are read through shared mappings");
    assert!(refused(&core, 134), "inputs beyond the neighbour's memory need memory of this node");
}

#[test]
fn a_repeatedly_failing_source_is_retried_after_pauses() {
    let (mut core, mut asked) = fetching(1);
    let mut effects = Vec::new();
    let mut pauses = Vec::new();
    while let Some((chunk, from)) = asked.pop() {
        core.on_chunk(chunk, from, false, &mut effects);
        core.sanity_check();
        if let Some(PullEffect::Pause { pull, pause_ms, .. }) = effects.first().cloned() {
            pauses.push(pause_ms);
            effects.clear();
            core.on_paused(STORED, pull, &mut effects);
        }
        if matches!(effects.pop(), Some(PullEffect::Locate { .. })) {
            core.on_source(STORED, Ok(from), &mut effects);
            asked = fetches(&mut effects);
        }
    }
    assert_eq!(core.len(), 0, "the pull fails in the end");
    assert_eq!(pauses[..3], [PAUSE_MS_MIN, 2 * PAUSE_MS_MIN, 4 * PAUSE_MS_MIN]);
    assert_eq!(pauses.len(), FAILURES_MAX as usize - 1);
    assert!(
        pauses.iter().sum::<u64>() > actinic_actors_wire::net::session::DELAY_MS_MAX,
        "a pull outlasts a suspended session: {pauses:?}"
    );
}

#[test]
fn a_received_chunk_resets_the_attempts_of_a_pull() {
    let chunks = 3 * u64::from(FAILURES_MAX);
    let (mut core, mut asked) = fetching(chunks);
    let mut effects = Vec::new();
    for _ in 0..chunks {
        let came = asked.remove(0);
        core.on_chunk(came.0, came.1, true, &mut effects);
        asked.extend(fetches(&mut effects));
        let Some(lost) = asked.first().copied() else { break };
        core.on_chunk(lost.0, lost.1, false, &mut effects);
        asked.remove(0);
        core.on_source(STORED, Ok(lost.1), &mut effects);
        asked.extend(fetches(&mut effects));
        assert!(!effects.iter().any(|effect| matches!(effect, PullEffect::Failed(..))));
    }
    assert_eq!(core.len(), 0);
}

#[test]
fn a_chunk_of_an_earlier_pull_does_not_count_for_a_later() {
    let (mut core, asked) = fetching(1);
    let mut effects = Vec::new();
    core.on_unwanted(STORED, &mut effects);
    assert_eq!(effects, [PullEffect::GaveUp(STORED, OWNER)]);
    effects.clear();
    core.on_wanted(STORED, OWNER, CHUNK_BYTES, &mut effects);
    core.on_room(STORED, 2, Ok(()), &mut effects);
    core.on_source(STORED, Ok(NodeId(2)), &mut effects);
    assert_eq!(fetches(&mut effects).len(), 1);
    effects.clear();
    core.on_chunk(asked[0].0, NodeId(2), true, &mut effects);
    core.sanity_check();
    assert_eq!((effects, core.len()), (vec![], 1));
}

#[test]
fn an_object_of_a_neighbour_node_is_mapped_without_a_reservation() {
    let mut core = PullCore::new(LIMITS);
    let mut effects = Vec::new();
    core.on_neighbour(STORED.node);
    core.on_wanted(STORED, OWNER, 9 * CHUNK_BYTES, &mut effects);
    let from = MappingSource { node: STORED.node, number: 1 };
    assert_eq!(effects, [PullEffect::Borrow(STORED, from)]);
    effects.clear();
    core.on_lent(STORED, from, true, &mut effects);
    assert_eq!(effects, [PullEffect::Borrowed(STORED, from)]);
    effects.clear();
    // The process ends and another one needs the object before the first answer arrives.
    core.on_wanted(STORED, OWNER, 9 * CHUNK_BYTES, &mut effects);
    core.on_unwanted(STORED, &mut effects);
    effects.clear();
    let late = MappingSource { number: 2, ..from };
    core.on_lent(STORED, late, true, &mut effects);
    assert_eq!(effects, [PullEffect::Return(STORED, late)]);
}

#[test]
fn an_object_that_cannot_be_mapped_is_transferred() {
    for gone in [false, true] {
        let mut core = PullCore::new(LIMITS);
        let mut effects = Vec::new();
        core.on_neighbour(STORED.node);
        core.on_wanted(STORED, OWNER, CHUNK_BYTES, &mut effects);
        effects.clear();
        match gone {
            true => core.on_node_died(STORED.node, &mut effects),
            false => core.on_lent(STORED, MappingSource { node: STORED.node, number: 1 }, false, &mut effects),
        }
        assert_eq!(effects, [PullEffect::Reserve { stored: STORED, pull: 1, bytes: CHUNK_BYTES }]);
        core.on_room(STORED, 1, Ok(()), &mut effects);
        core.on_source(STORED, Ok(STORED.node), &mut effects);
        assert_eq!(fetches(&mut effects).len(), 1, "a shared mapping is requested once");
    }
}

#[test]
fn a_copy_on_the_same_machine_replaces_the_reservation() {
    let mut core = PullCore::new(LIMITS);
    let mut effects = Vec::new();
    core.on_neighbour(NodeId(7));
    core.on_wanted(STORED, OWNER, CHUNK_BYTES, &mut effects);
    core.on_room(STORED, 1, Ok(()), &mut effects);
    let near = vec![NodeId(7)];
    assert_eq!(effects.pop(), Some(PullEffect::Locate { stored: STORED, owner: OWNER, failed: None, near }));
    effects.clear();
    core.on_source(STORED, Ok(NodeId(7)), &mut effects);
    core.sanity_check();
    let from = MappingSource { node: NodeId(7), number: 1 };
    let gave_up = PullEffect::GaveUp(STORED, OWNER);
    assert_eq!(effects, [PullEffect::GiveBack(STORED), gave_up, PullEffect::Borrow(STORED, from)]);
}

#[test]
fn an_object_is_transferred_to_a_machine_once() {
    const CHUNKS: u64 = 10;
    for seed in 0..100 {
        let mut world = World::new(seed, 16, 0).on_machines(4);
        for node in 1..16 {
            world.want(node, CHUNKS * CHUNK_BYTES);
        }
        while world.step() {}
        let served = world.complete.iter().zip(&world.borrowed).all(|(complete, borrowed)| *complete || *borrowed);
        assert!(served, "seed {seed}");
        assert_eq!(world.sent.iter().sum::<u64>(), 3 * CHUNKS, "seed {seed}: one transfer to each other machine");
    }
}

#[test]
fn refused_mappings_and_lost_nodes_are_recovered_on_shared_machines() {
    const CHUNKS: u64 = 6;
    for seed in 0..200 {
        let mut world = World::new(seed, 9, 5).on_machines(3);
        for node in 1..9 {
            world.want(node, CHUNKS * CHUNK_BYTES);
        }
        while world.directory.places(STORED).len() < 3 {
            assert!(world.step(), "seed {seed}");
        }
        world.kill(0);
        while world.step() {}
        let served = (1..9).all(|node| world.complete[node] || world.borrowed[node]);
        assert!(served, "seed {seed}: {:?} {:?}", world.complete, world.borrowed);
    }
}

#[test]
fn cancelled_and_repeated_pulls_leave_nothing_behind() {
    const BYTES: u64 = 5 * CHUNK_BYTES;
    for seed in 0..300 {
        // Some neighbours connect late, and machines have more nodes than a request lists.
        let of = [1, 3, 22][seed as usize % 3];
        let mut world = World::new(seed, 22, 5);
        for node in 1..22 {
            world.later(Event::Want(node, BYTES));
            for _ in 0..world.rng.below(4) {
                world.now = Millis(world.now.0 + world.rng.below(4));
                world.later(Event::Unwant(node));
                world.later(Event::Want(node, BYTES));
            }
        }
        world.now = Millis(0);
        for _ in 0..world.rng.below(60) {
            world.step();
        }
        world = world.on_machines_of(of);
        while world.step() {}
        for node in 1..22 {
            world.later(Event::Want(node, BYTES));
        }
        while world.step() {}
        let served = (0..22).all(|node| world.complete[node] || world.borrowed[node]);
        assert!(served, "seed {seed}: {:?} {:?}", world.complete, world.borrowed);
        assert!(world.nodes.iter().all(PullCore::is_empty), "seed {seed}");
        assert_eq!(world.directory.under_way(STORED), 0, "seed {seed}: the owner counts no transfer in progress");
    }
}

#[test]
fn admitted_pulls_are_bounded_but_the_first_always_runs() {
    let mut core = PullCore::new(LIMITS);
    let mut effects = Vec::new();
    let of = |serial| StoredId { node: NodeId(1), serial };
    core.on_wanted(of(1), OWNER, LIMITS.admitted_bytes_max * 2, &mut effects);
    core.on_wanted(of(2), OWNER, 1, &mut effects);
    core.on_wanted(of(2), OWNER, 1, &mut effects);
    core.sanity_check();
    assert_eq!(effects, [PullEffect::Reserve { stored: of(1), pull: 1, bytes: LIMITS.admitted_bytes_max * 2 }]);
    effects.clear();
    core.on_room(of(1), 1, Err("the store is full".to_owned()), &mut effects);
    let failed = PullEffect::Failed(of(1), "the store is full".to_owned());
    assert_eq!(
        effects,
        [failed, PullEffect::GaveUp(of(1), OWNER), PullEffect::Reserve { stored: of(2), pull: 2, bytes: 1 }]
    );
}

#[test]
fn pulls_without_a_source_cost_others_nothing() {
    const COUNT: u64 = 20_000;
    let limits = PullLimits { admitted_bytes_max: u64::MAX, ..LIMITS };
    let mut core = PullCore::new(limits);
    let mut effects = Vec::new();
    let of = |serial| StoredId { node: NodeId(1), serial };
    for serial in 1..=COUNT {
        core.on_wanted(of(serial), OWNER, 1, &mut effects);
        core.on_room(of(serial), serial, Ok(()), &mut effects);
    }
    effects.clear();
    core.on_source(of(COUNT), Ok(NodeId(2)), &mut effects);
    core.on_source(of(1), Ok(NodeId(2)), &mut effects);
    let asked = fetches(&mut effects);
    assert_eq!(asked.iter().map(|(chunk, _)| chunk.stored.serial).collect::<Vec<_>>(), [COUNT, 1]);
    for serial in 2..COUNT {
        core.on_unwanted(of(serial), &mut effects);
    }
    core.sanity_check();
    assert_eq!(core.len(), 2);
}

#[test]
fn pulls_fetch_their_chunks_in_turn() {
    let mut core = PullCore::new(LIMITS);
    let mut effects = Vec::new();
    let of = |serial| StoredId { node: NodeId(1), serial };
    for serial in 1..=3 {
        core.on_wanted(of(serial), OWNER, 5 * CHUNK_BYTES, &mut effects);
        core.on_room(of(serial), serial, Ok(()), &mut effects);
        core.on_source(of(serial), Ok(NodeId(2)), &mut effects);
    }
    // The first pull had no competitors.
    let asked = fetches(&mut effects);
    assert!(asked.iter().all(|(chunk, _)| chunk.stored == of(1)));
    for (chunk, from) in asked {
        core.on_chunk(chunk, from, true, &mut effects);
    }
    core.sanity_check();
    let next: Vec<u64> = fetches(&mut effects).iter().map(|(chunk, _)| chunk.stored.serial).collect();
    assert_eq!(next, [2, 3, 1, 2]);
}

// Guarantee on a cluster: The transfer of a stopped process's object delays others by two seconds at most.
// Also tested by `a_gather_with_a_stalled_transfer_delays_no_other`.
#[test]
fn a_stopped_owner_delays_no_transfer_of_others() {
    let mut core = PullCore::new(LIMITS);
    let mut effects = Vec::new();
    let of = |serial| StoredId { node: NodeId(1), serial };
    let bytes = LIMITS.admitted_bytes_max - CHUNK_BYTES;
    core.on_wanted(of(1), OWNER, bytes, &mut effects);
    core.on_room(of(1), 1, Ok(()), &mut effects);
    assert!(core.on_time(Millis(0), false, &mut effects).is_empty());
    core.on_wanted(of(2), OWNER, bytes, &mut effects);
    effects.clear();
    for now in [5_000, 4_999 + SILENCE_MS_MAX] {
        assert!(core.on_time(Millis(now), false, &mut effects).is_empty() && effects.is_empty());
    }
    assert_eq!(core.on_time(Millis(5_000 + SILENCE_MS_MAX), false, &mut effects), [of(1)]);
    core.sanity_check();
    assert_eq!(effects, [PullEffect::GiveBack(of(1)), PullEffect::Reserve { stored: of(2), pull: 2, bytes }]);
    effects.clear();
    // The owner continues.
    core.on_source(of(1), Ok(NodeId(2)), &mut effects);
    core.sanity_check();
    assert_eq!(effects, [], "the pull waits for memory again");
    core.on_unwanted(of(2), &mut effects);
    assert_eq!(effects.pop(), Some(PullEffect::Reserve { stored: of(1), pull: 1, bytes }));
    core.on_room(of(1), 1, Ok(()), &mut effects);
    core.sanity_check();
    assert_eq!(fetches(&mut effects).len(), LIMITS.chunks_max, "its source is known");
}

/// A generator that gives the same numbers for a seed on every machine.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }
}

enum Event {
    GaveUp(usize),
    Want(usize, u64),
    Unwant(usize),
    Chunk(usize, Chunk, NodeId, bool),
    Source(usize, Result<NodeId, String>),
    Locate(usize, Option<NodeId>, Vec<NodeId>),
    Lent(usize, MappingSource, bool),
    Copied(usize),
    Room(usize, u64),
    Paused(usize, u64),
}

/// An owner, and nodes that all need its object. Node 0 has it.
struct World {
    rng: Rng,
    now: Millis,
    directory: DirectoryCore,
    nodes: Vec<PullCore>,
    alive: Vec<bool>,
    complete: Vec<bool>,
    borrowed: Vec<bool>,
    events: SortedMap<(Millis, u64), Event>,
    count: u64,
    sent: Vec<u64>,
    lost_percent: u64,
    /// Arrival of the last message between each node and the owner; messages arrive in order.
    to_owner: Vec<Millis>,
    from_owner: Vec<Millis>,
}

fn id(node: usize) -> NodeId {
    NodeId(node as u128 + 1)
}

impl World {
    fn new(seed: u64, nodes: usize, lost_percent: u64) -> Self {
        let mut directory = DirectoryCore::default();
        directory.on_owned(STORED);
        let mut complete = vec![false; nodes];
        complete[0] = true;
        Self {
            rng: Rng(seed * 2 + 1),
            now: Millis(0),
            directory,
            nodes: (0..nodes).map(|_| PullCore::new(LIMITS)).collect(),
            alive: vec![true; nodes],
            complete,
            borrowed: vec![false; nodes],
            events: SortedMap::new(),
            count: 0,
            sent: vec![0; nodes],
            lost_percent,
            to_owner: vec![Millis(0); nodes],
            from_owner: vec![Millis(0); nodes],
        }
    }

    /// Distributes the nodes over machines with this number of nodes each.
    fn on_machines(self, of: usize) -> Self {
        assert_eq!(self.nodes.len() % of, 0);
        self.on_machines_of(of)
    }

    /// The last machine may have fewer.
    fn on_machines_of(mut self, of: usize) -> Self {
        let all = self.nodes.len();
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let machine = at / of * of;
            let others = (machine..(machine + of).min(all)).filter(|other| *other != at);
            for other in others {
                node.on_neighbour(id(other));
            }
        }
        self
    }

    fn later(&mut self, event: Event) {
        self.count += 1;
        let at = Millis(self.now.0 + 1 + self.rng.below(20));
        self.events.insert((at, self.count), event);
    }

    fn later_in_order(&mut self, node: usize, to_owner: bool, event: Event) {
        let at = self.now.0 + 1 + self.rng.below(20);
        let last = if to_owner { &mut self.to_owner[node] } else { &mut self.from_owner[node] };
        *last = Millis(at.max(last.0));
        self.count += 1;
        self.events.insert((*last, self.count), event);
    }

    fn want(&mut self, node: usize, bytes: u64) {
        let mut effects = Vec::new();
        self.nodes[node].on_wanted(STORED, OWNER, bytes, &mut effects);
        self.pulled(node, effects);
    }

    fn pulled(&mut self, node: usize, mut effects: Vec<PullEffect>) {
        // Some answers of the owner take longer than a pull waits for them.
        let _ = self.nodes[node].on_time(Millis(self.now.0 * SILENCE_MS_MAX / 10), true, &mut effects);
        self.nodes[node].sanity_check();
        for effect in effects {
            match effect {
                PullEffect::Locate { failed, near, .. } => {
                    self.later_in_order(node, true, Event::Locate(node, failed, near));
                }
                PullEffect::Pause { pull, pause_ms, .. } => {
                    self.count += 1;
                    self.events.insert((Millis(self.now.0 + pause_ms), self.count), Event::Paused(node, pull));
                }
                PullEffect::Borrow(_, from) => {
                    let of = from.node.0 as usize - 1;
                    let lends = self.complete[of] && self.alive[of] && self.rng.below(100) >= self.lost_percent;
                    self.later(Event::Lent(node, from, lends));
                }
                PullEffect::Borrowed(..) => self.borrowed[node] = true,
                PullEffect::Return(..) | PullEffect::GiveBack(_) => {}
                PullEffect::Reserve { pull, .. } => self.later(Event::Room(node, pull)),
                PullEffect::Fetch(chunk, from) => {
                    let source = from.0 as usize - 1;
                    assert!(self.complete[source], "a source has the complete object");
                    let came = self.alive[source] && self.rng.below(100) >= self.lost_percent;
                    self.sent[source] += u64::from(came);
                    self.later(Event::Chunk(node, chunk, from, came));
                }
                PullEffect::Complete(..) => {
                    self.complete[node] = true;
                    self.later_in_order(node, true, Event::Copied(node));
                }
                PullEffect::Failed(_, why) => panic!("node {node}: {why}"),
                PullEffect::GaveUp(..) => self.later_in_order(node, true, Event::GaveUp(node)),
            }
        }
    }

    fn directed(&mut self, effects: Vec<DirectoryEffect>) {
        self.directory.sanity_check();
        for effect in effects {
            if let DirectoryEffect::Source { to, from, .. } = effect {
                let node = to.0 as usize - 1;
                self.later_in_order(node, false, Event::Source(node, from));
            }
        }
    }

    fn kill(&mut self, node: usize) {
        self.alive[node] = false;
        let mut effects = Vec::new();
        self.directory.on_node_died(id(node), &mut effects);
        self.directed(effects);
        for other in 0..self.nodes.len() {
            let mut effects = Vec::new();
            self.nodes[other].on_node_died(id(node), &mut effects);
            self.pulled(other, effects);
        }
    }

    fn step(&mut self) -> bool {
        let Some(((at, _), event)) = self.events.pop_first() else { return false };
        self.now = at;
        let mut pulled = Vec::new();
        let mut directed = Vec::new();
        let node = match event {
            Event::Chunk(node, chunk, from, came) => {
                self.nodes[node].on_chunk(chunk, from, came, &mut pulled);
                node
            }
            Event::Source(node, from) => {
                self.nodes[node].on_source(STORED, from, &mut pulled);
                node
            }
            Event::Room(node, pull) => {
                self.nodes[node].on_room(STORED, pull, Ok(()), &mut pulled);
                node
            }
            Event::Paused(node, pull) => {
                self.nodes[node].on_paused(STORED, pull, &mut pulled);
                node
            }
            Event::GaveUp(node) => {
                if self.alive[node] {
                    self.directory.on_dropped(STORED, id(node), &mut directed);
                }
                node
            }
            Event::Want(node, bytes) => {
                if !self.complete[node] && !self.borrowed[node] {
                    self.nodes[node].on_wanted(STORED, OWNER, bytes, &mut pulled);
                }
                node
            }
            Event::Unwant(node) => {
                self.nodes[node].on_unwanted(STORED, &mut pulled);
                node
            }
            Event::Locate(node, failed, near) => {
                if self.alive[node] {
                    self.directory.on_locate(STORED, id(node), failed, near, &mut directed);
                }
                node
            }
            Event::Lent(node, from, lends) => {
                self.nodes[node].on_lent(STORED, from, lends, &mut pulled);
                node
            }
            Event::Copied(node) => {
                if self.alive[node] {
                    self.directory.on_copied(STORED, id(node), &mut directed);
                }
                node
            }
        };
        if self.alive[node] {
            self.pulled(node, pulled);
        }
        self.directed(directed);
        true
    }
}

#[test]
fn a_broadcast_spreads_as_a_tree() {
    const CHUNKS: u64 = 10;
    for seed in 0..50 {
        let mut world = World::new(seed, 16, 0);
        for node in 1..16 {
            world.want(node, CHUNKS * CHUNK_BYTES);
        }
        while world.step() {}
        assert!(world.complete.iter().all(|complete| *complete), "seed {seed}");
        assert_eq!(world.sent.iter().sum::<u64>(), 15 * CHUNKS, "seed {seed}: no chunk is sent twice");
        let busiest = world.sent.iter().max().copied().unwrap();
        assert!(busiest <= 8 * CHUNKS, "seed {seed}: one node sent {busiest} chunks of {}", 15 * CHUNKS);
    }
}

#[test]
fn lost_chunks_and_lost_nodes_are_recovered() {
    const CHUNKS: u64 = 20;
    for seed in 0..200 {
        let mut world = World::new(seed, 6, 3);
        world.want(1, CHUNKS * CHUNK_BYTES);
        while !world.complete[1] {
            assert!(world.step(), "seed {seed}");
        }
        while world.directory.places(STORED).len() < 2 {
            assert!(world.step(), "seed {seed}");
        }
        for node in 2..6 {
            world.want(node, CHUNKS * CHUNK_BYTES);
        }
        for _ in 0..30 {
            world.step();
        }
        world.kill(0);
        while world.step() {}
        assert!(world.complete.iter().all(|complete| *complete), "seed {seed}");
    }
}
