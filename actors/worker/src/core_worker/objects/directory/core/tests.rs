//! Tests of the object directory with fake nodes.

use super::*;

fn node(n: u128) -> NodeId {
    NodeId(n)
}

const STORED: StoredId = StoredId { node: NodeId(1), serial: 1 };

struct Bench(DirectoryCore);

impl Bench {
    fn new() -> Self {
        let mut core = DirectoryCore::default();
        core.on_owned(STORED);
        Self(core)
    }

    /// The chosen sources, by node.
    fn act(&mut self, act: impl FnOnce(&mut DirectoryCore, &mut Vec<DirectoryEffect>)) -> Vec<(u128, Option<u128>)> {
        let mut effects = Vec::new();
        act(&mut self.0, &mut effects);
        self.0.sanity_check();
        let told = effects.into_iter().map(|effect| match effect {
            DirectoryEffect::Source { to, from, .. } => (to.0, from.ok().map(|from| from.0)),
            DirectoryEffect::Free { at, .. } => (at.0, None),
        });
        told.collect()
    }

    fn locate(&mut self, to: u128, failed: Option<u128>) -> Vec<(u128, Option<u128>)> {
        self.act(|core, effects| core.on_locate(STORED, node(to), failed.map(node), vec![], effects))
    }

    /// A request by a node that has other nodes on its machine.
    fn locate_beside(&mut self, to: u128, failed: Option<u128>, local: &[u128]) -> Vec<(u128, Option<u128>)> {
        let local: Vec<NodeId> = local.iter().copied().map(node).collect();
        self.act(|core, effects| core.on_locate(STORED, node(to), failed.map(node), local, effects))
    }

    fn copied(&mut self, at: u128) -> Vec<(u128, Option<u128>)> {
        self.act(|core, effects| core.on_copied(STORED, node(at), effects))
    }
}

#[test]
fn many_pullers_of_an_object_form_a_tree() {
    let mut bench = Bench::new();
    assert_eq!(bench.locate(2, None), [(2, Some(1))]);
    assert_eq!(bench.locate(3, None), [(3, Some(1))]);
    for to in 4..=7 {
        assert_eq!(bench.locate(to, None), [], "the only copy is at its limit");
    }
    // Each complete copy becomes a source at once, in addition to the place that became free.
    assert_eq!(bench.copied(2), [(4, Some(2)), (5, Some(2)), (6, Some(1))]);
    assert_eq!(bench.copied(3), [(7, Some(3))]);
}

#[test]
fn a_failed_source_is_chosen_last() {
    let mut bench = Bench::new();
    bench.locate(2, None);
    bench.copied(2);
    assert_eq!(bench.locate(3, None), [(3, Some(2))]);
    assert_eq!(bench.locate(3, Some(2)), [(3, Some(1))]);
    assert_eq!(bench.act(|core, effects| core.on_node_died(node(1), effects)), []);
    assert_eq!(bench.locate(3, Some(1)), [(3, Some(2))], "it is the only source");
    assert_eq!(bench.act(|core, effects| core.on_node_died(node(2), effects)), []);
    assert_eq!(bench.locate(3, Some(2)), [(3, None)]);
}

#[test]
fn successive_pullers_fetch_from_different_copies() {
    let mut bench = Bench::new();
    for to in 2..=5 {
        assert_eq!(bench.locate(to, None), [(to, Some(to - 1))]);
        bench.copied(to);
    }
}

#[test]
fn waiting_pullers_are_notified_when_the_last_copy_is_lost() {
    let mut bench = Bench::new();
    for to in 2..=4 {
        bench.locate(to, None);
    }
    assert_eq!(bench.act(|core, effects| core.on_node_died(node(1), effects)), [(4, None)]);
}

#[test]
fn a_cancelled_pull_frees_its_source_for_the_next_one() {
    let mut bench = Bench::new();
    for to in 2..=4 {
        bench.locate(to, None);
    }
    assert_eq!(bench.act(|core, effects| core.on_dropped(STORED, node(2), effects)), [(4, Some(1))]);
}

#[test]
fn freeing_an_object_notifies_all_copies_and_running_pulls() {
    let mut bench = Bench::new();
    bench.locate(2, None);
    bench.copied(2);
    bench.locate(3, None);
    bench.0.on_owned(STORED);
    assert_eq!(bench.act(|core, effects| core.on_released(STORED, effects)), [], "one reference is left");
    assert_eq!(bench.act(|core, effects| core.on_released(STORED, effects)), [(2, None), (3, None)]);
    assert!(bench.0.is_empty());
    assert_eq!(bench.locate(4, None), [(4, None)]);
    assert_eq!(bench.copied(3), [(3, None)], "a copy that completes late is freed too");
}

#[test]
fn a_node_waits_for_a_transfer_to_another_node_of_its_machine() {
    let mut bench = Bench::new();
    assert_eq!(bench.locate_beside(2, None, &[3]), [(2, Some(1))]);
    assert_eq!(bench.locate_beside(3, None, &[2]), [], "it waits although a source is free");
    assert_eq!(bench.locate(4, None), [(4, Some(1))], "a node on another machine does not wait");
    assert_eq!(bench.copied(2), [(3, Some(2))]);
    // Reading in place uses no capacity: two more nodes can fetch from 2.
    assert_eq!(bench.locate(5, None), [(5, Some(2))]);
    assert_eq!(bench.locate(6, None), [(6, Some(2))]);
    assert_eq!(bench.locate(7, None), [(7, Some(1))]);
}

#[test]
fn a_node_is_notified_when_the_transfer_to_its_machine_fails() {
    let mut bench = Bench::new();
    bench.locate_beside(2, None, &[3]);
    bench.locate_beside(3, None, &[2]);
    assert_eq!(bench.act(|core, effects| core.on_node_died(node(2), effects)), [(3, Some(1))]);
    bench.copied(3);
    assert_eq!(
        bench.locate_beside(2, Some(3), &[3]),
        [(2, Some(1))],
        "a node that cannot read the copy in place fetches the object"
    );
}
