//! Tests of two-phase placement, with simulated nodes.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_gcs::{resources::CPU, WorkerId};

use super::*;

const GROUP: PlacementGroupId = PlacementGroupId(7);
/// A group that is created after `GROUP`. Its smaller id shows that the age decides.
const LATER: PlacementGroupId = PlacementGroupId(3);

struct Kit {
    core: PlacementGroupCore,
    total: SortedMap<NodeId, ResourceSet>,
    free: SortedMap<NodeId, ResourceSet>,
    effects: Vec<PlacementGroupEffect>,
}

fn asker() -> Requester {
    let job = GroupJob { id: JobId(1), share: JobShare::default() };
    Requester { process: ProcessId { node: NodeId(1), worker: WorkerId(1) }, job }
}

fn cpus(units: f64) -> ResourceSet {
    ResourceSet::new().with(CPU, units)
}

fn kit(nodes: &[(u128, f64)]) -> Kit {
    let total: SortedMap<_, _> = nodes.iter().map(|(id, units)| (NodeId(*id), cpus(*units))).collect();
    Kit { core: PlacementGroupCore::new(NodeId(1)), free: total.clone(), total, effects: Vec::new() }
}

impl Kit {
    fn create(&mut self, bundles: &[f64], strategy: PlacementStrategy) {
        self.create_with_id(GROUP, bundles, strategy);
    }

    fn create_with_id(&mut self, id: PlacementGroupId, bundles: &[f64], strategy: PlacementStrategy) {
        let bundles = bundles.iter().map(|units| cpus(*units)).collect();
        let request = GroupRequest { id, bundles, strategy, wait_for_nodes: true };
        self.core.on_create(asker(), request, &mut self.effects);
    }

    fn pass(&mut self, now: u64) -> Vec<PlacementGroupEffect> {
        let node = |(id, free): (&NodeId, &ResourceSet)| {
            (
                *id,
                ReportedResources {
                    free: free.clone(),
                    after_recalls: free.clone(),
                    total: self.total.get(id).unwrap_or(free).clone(),
                    ..ReportedResources::default()
                },
            )
        };
        let nodes = self.free.iter().map(node).collect();
        self.core.pass(Millis(now), || nodes, &mut self.effects);
        // The simulation of competing jobs tests these.
        self.effects
            .retain(|effect| !matches!(effect, PlacementGroupEffect::Send(_, PlacementGroupMessage::Waits { .. })));
        self.take()
    }

    fn take(&mut self) -> Vec<PlacementGroupEffect> {
        self.core.sanity_check();
        std::mem::take(&mut self.effects)
    }

    fn answer(&mut self, now: u64, node: u128, round: u64, taken: bool) -> Vec<PlacementGroupEffect> {
        self.core.on_prepared(Millis(now), NodeId(node), (GROUP, round), taken, &mut self.effects);
        self.take()
    }
}

/// The nodes that must reserve bundles, and the attempt.
fn prepared(effects: &[PlacementGroupEffect]) -> (Vec<u128>, u64) {
    let asked = effects.iter().filter_map(|effect| match effect {
        PlacementGroupEffect::Send(node, PlacementGroupMessage::Prepare { round, .. }) => Some((node.0, *round)),
        _ => None,
    });
    let all: Vec<_> = asked.collect();
    (all.iter().map(|(node, _)| *node).collect(), all.first().map_or(0, |(_, round)| *round))
}

/// The groups for which nodes must reserve bundles.
fn requested(effects: &[PlacementGroupEffect]) -> Vec<PlacementGroupId> {
    let group = |effect: &PlacementGroupEffect| match effect {
        PlacementGroupEffect::Send(_, PlacementGroupMessage::Prepare { group, .. }) => Some(*group),
        _ => None,
    };
    effects.iter().filter_map(group).collect()
}

fn updates_in(effects: &[PlacementGroupEffect]) -> Vec<PlacementGroupUpdate> {
    let update = |effect: &PlacementGroupEffect| match effect {
        PlacementGroupEffect::Tell(_, _, news) => Some(news.clone()),
        _ => None,
    };
    effects.iter().filter_map(update).collect()
}

#[test]
fn a_group_is_placed_once_all_nodes_have_reserved() {
    let mut kit = kit(&[(1, 2.0), (2, 2.0)]);
    kit.create(&[1.0, 1.0], PlacementStrategy::StrictSpread);
    let (nodes, round) = prepared(&kit.pass(0));
    assert_eq!(nodes, [1, 2]);
    assert_eq!(updates_in(&kit.answer(1, 1, round, true)), []);
    let placed = kit.answer(1, 2, round, true);
    let commits = placed
        .iter()
        .filter(|effect| matches!(effect, PlacementGroupEffect::Send(_, PlacementGroupMessage::Commit(_))));
    assert_eq!(commits.count(), 2);
    assert_eq!(updates_in(&placed), [PlacementGroupUpdate::Placed(vec![NodeId(1), NodeId(2)])]);
    assert!(!kit.core.is_busy());
}

#[test]
fn one_refusal_releases_all_bundles_and_the_group_is_retried() {
    let mut kit = kit(&[(1, 2.0), (2, 2.0)]);
    kit.create(&[1.0, 1.0], PlacementStrategy::StrictSpread);
    let (_, round) = prepared(&kit.pass(0));
    kit.answer(0, 1, round, true);
    let undone = kit.answer(0, 2, round, false);
    let released = undone
        .iter()
        .filter(|effect| matches!(effect, PlacementGroupEffect::Send(_, PlacementGroupMessage::Release(..))));
    assert_eq!(released.count(), 2);
    assert_eq!(kit.pass(RETRY_MS - 1), []);
    let (nodes, again) = prepared(&kit.pass(RETRY_MS));
    assert_eq!(nodes.len(), 2);
    assert_eq!(kit.answer(RETRY_MS, 1, round, true), [], "an answer to the first attempt is ignored");
    assert!(again > round);
}

#[test]
fn a_missing_reply_counts_as_a_refusal() {
    let mut kit = kit(&[(1, 2.0)]);
    kit.create(&[1.0], PlacementStrategy::Pack);
    kit.pass(0);
    let undone = kit.pass(ANSWER_MS_MAX);
    assert!(matches!(&undone[..], [PlacementGroupEffect::Send(_, PlacementGroupMessage::Release(..))]), "{undone:?}");
}

#[test]
fn a_group_that_does_not_fit_reserves_nothing_and_waits() {
    let mut kit = kit(&[(1, 2.0)]);
    kit.create(&[1.0, 1.0], PlacementStrategy::StrictSpread);
    assert_eq!(kit.pass(0), []);
    assert_eq!(kit.core.waiting().len(), 1);
    kit.free.insert(NodeId(2), cpus(1.0));
    assert_eq!(prepared(&kit.pass(RETRY_MS)).0, [1, 2]);
}

#[test]
fn bundles_of_a_lost_node_are_placed_again_and_the_others_stay() {
    let mut kit = kit(&[(1, 1.0), (2, 1.0)]);
    kit.create(&[1.0, 1.0], PlacementStrategy::StrictSpread);
    let (_, round) = prepared(&kit.pass(0));
    kit.answer(0, 1, round, true);
    kit.answer(0, 2, round, true);
    kit.core.on_node_died(Millis(100), NodeId(2), &mut kit.effects);
    assert_eq!(updates_in(&kit.take()), [PlacementGroupUpdate::Lost(NodeId(2))]);
    kit.free = [(NodeId(1), cpus(0.0)), (NodeId(3), cpus(1.0))].into();
    let (nodes, round) = prepared(&kit.pass(200));
    assert_eq!(nodes, [3]);
    let placed = kit.answer(200, 3, round, true);
    let mut at = match &updates_in(&placed)[..] {
        [PlacementGroupUpdate::Placed(at)] => at.clone(),
        other => panic!("{other:?}"),
    };
    at.sort_unstable();
    assert_eq!(at, [NodeId(1), NodeId(3)]);
}

#[test]
fn a_group_removed_during_placement_is_released_everywhere() {
    let mut kit = kit(&[(1, 1.0)]);
    kit.create(&[1.0], PlacementStrategy::Pack);
    kit.pass(0);
    kit.core.on_job_ended(JobId(1), &mut kit.effects);
    let effects = kit.take();
    let [release, gone, record] = &effects[..] else { panic!("{effects:?}") };
    assert!(matches!(release, PlacementGroupEffect::Send(_, PlacementGroupMessage::Release(..))));
    assert_eq!(
        (gone, record),
        (&PlacementGroupEffect::Broadcast(PlacementGroupMessage::Gone(GROUP)), &PlacementGroupEffect::Record(GROUP))
    );
}

#[test]
fn an_invalid_request_is_refused() {
    let mut kit = kit(&[(1, 1.0)]);
    kit.create(&[], PlacementStrategy::Pack);
    assert!(matches!(&updates_in(&kit.take())[..], [PlacementGroupUpdate::Refused(_)]));
}

fn unplaceable(effects: &[PlacementGroupEffect]) -> Vec<&str> {
    let texts = effects.iter().filter_map(|effect| match effect {
        PlacementGroupEffect::Tell(_, _, PlacementGroupUpdate::Unplaceable(text)) => Some(text.as_str()),
        _ => None,
    });
    texts.collect()
}

#[test]
fn the_owner_of_a_group_that_no_nodes_can_hold_is_notified_once() {
    let mut kit = kit(&[(1, 2.0), (2, 2.0)]);
    kit.create(&[2.0, 2.0, 1.0], PlacementStrategy::Spread);
    let early: Vec<_> = (0..UNPLACEABLE_MS).step_by(50).flat_map(|now| kit.pass(now)).collect();
    assert_eq!(early, []);
    let later: Vec<_> = (UNPLACEABLE_MS..5 * UNPLACEABLE_MS).step_by(50).flat_map(|now| kit.pass(now)).collect();
    let [text] = unplaceable(&later)[..] else { panic!("{later:?}") };
    assert!(
        text.contains("the bundles need: {CPU: 2}; {CPU: 2}; {CPU: 1}; the nodes have: {CPU: 2}; {CPU: 2};"),
        "{text}"
    );
    kit.free.insert(NodeId(3), cpus(1.0));
    let (nodes, _) = prepared(&kit.pass(5 * UNPLACEABLE_MS));
    assert_eq!(nodes, [1, 2, 3]);
}

#[test]
fn a_group_that_waits_for_busy_nodes_is_not_reported() {
    let mut kit = kit(&[(1, 2.0), (2, 2.0)]);
    kit.free.insert(NodeId(2), cpus(0.0));
    kit.create(&[2.0, 2.0], PlacementStrategy::StrictSpread);
    let effects: Vec<_> = (0..3 * UNPLACEABLE_MS).step_by(50).flat_map(|now| kit.pass(now)).collect();
    assert_eq!(effects, []);
}

// Guarantee on a cluster: On a cluster, a waiting placement group has priority over later groups that the same node manages, unless
// their job has a higher priority. It loses this priority after 16 refusals, or while more than 32 groups wait.
// Also tested by `a_refused_group_is_not_overtaken_by_a_larger_one`, `a_group_that_is_always_refused_does_not_block_later_ones`.
#[test]
fn a_group_between_two_attempts_is_tried_before_a_later_one() {
    let mut kit = kit(&[(1, 4.0), (2, 2.0)]);
    let idle = std::mem::take(&mut kit.free);
    kit.create(&[2.0], PlacementStrategy::Pack);
    assert_eq!(kit.pass(0), []);
    kit.free = idle;
    kit.create_with_id(LATER, &[1.0; 5], PlacementStrategy::Pack);
    assert_eq!(requested(&kit.pass(1)), [GROUP]);
}

#[test]
fn a_refused_group_is_not_overtaken_by_a_larger_one() {
    let mut kit = kit(&[(1, 4.0), (2, 2.0)]);
    kit.create(&[2.0], PlacementStrategy::Pack);
    let (_, round) = prepared(&kit.pass(0));
    kit.create_with_id(LATER, &[1.0; 5], PlacementStrategy::Pack);
    assert_eq!(kit.pass(1), [], "the resources of the first attempt are not free");
    kit.answer(2, 1, round, false);
    let retried = kit.pass(1 + RETRY_MS);
    assert_eq!(requested(&retried), [GROUP], "only the later group is due");
    let placed = kit.answer(60, 1, prepared(&retried).1, true);
    assert_eq!(updates_in(&placed), [PlacementGroupUpdate::Placed(vec![NodeId(1)])]);
}

#[test]
fn a_group_that_is_always_refused_does_not_block_later_ones() {
    let mut kit = kit(&[(1, 1.0)]);
    kit.create(&[1.0], PlacementStrategy::Pack);
    kit.create_with_id(LATER, &[0.5], PlacementStrategy::Pack);
    for attempt in 0..u64::from(REFUSALS_MAX) {
        let effects = kit.pass(attempt * RETRY_MS);
        assert_eq!(requested(&effects), [GROUP]);
        kit.answer(attempt * RETRY_MS, 1, prepared(&effects).1, false);
    }
    assert_eq!(requested(&kit.pass(u64::from(REFUSALS_MAX) * RETRY_MS)), [GROUP, LATER]);
}

#[test]
fn a_group_ends_with_the_process_that_has_created_it() {
    let mut kit = kit(&[(1, 1.0)]);
    kit.create(&[1.0], PlacementStrategy::Pack);
    kit.core.on_process_died(ProcessId { worker: WorkerId(2), ..asker().process }, &mut kit.effects);
    assert_eq!(kit.take(), []);
    kit.core.on_process_died(asker().process, &mut kit.effects);
    assert!(kit.take().contains(&PlacementGroupEffect::Record(GROUP)));
}

#[test]
fn a_waiting_group_follows_a_removed_one_at_once() {
    let mut kit = kit(&[(1, 1.0)]);
    kit.create(&[1.0], PlacementStrategy::Pack);
    kit.create_with_id(LATER, &[1.0], PlacementStrategy::Pack);
    let (_, round) = prepared(&kit.pass(0));
    kit.answer(0, 1, round, true);
    kit.core.on_resources_freed();
    assert_eq!(kit.pass(1), []);
    kit.core.on_remove(GROUP, &mut kit.effects);
    kit.core.on_resources_freed();
    assert_eq!(prepared(&kit.pass(2)).0, [1]);
}

#[test]
fn a_job_requests_room_on_each_node_with_another_job() {
    for (holder, expected) in [(JobId(1), 1), (JobId(2), 2)] {
        let mut kit = kit(&[]);
        for id in [GROUP, LATER] {
            kit.create_with_id(id, &[1.0], PlacementStrategy::Pack);
        }
        let holders = vec![(holder, JobShare::default(), cpus(4.0))];
        let load = NodeLoad { recallable: cpus(4.0), holders, ..NodeLoad::default() };
        let nodes = [1, 2].map(|node| (NodeId(node), ReportedResources::of(&load, &cpus(4.0))));
        kit.core.pass(Millis(0), || nodes.into(), &mut kit.effects);
        let receivers = kit.take().into_iter().filter_map(|effect| match effect {
            PlacementGroupEffect::Send(node, PlacementGroupMessage::MakeRoom { .. }) => Some(node),
            _ => None,
        });
        assert_eq!(receivers.collect::<SortedSet<_>>().len(), expected);
    }
}

#[test]
fn the_owner_of_a_group_that_stays_incomplete_is_warned_once() {
    let mut kit = kit(&[(1, 1.0), (2, 1.0), (3, 1.0)]);
    kit.free.insert(NodeId(3), ResourceSet::new());
    kit.create(&[1.0, 1.0], PlacementStrategy::StrictSpread);
    let (_, round) = prepared(&kit.pass(0));
    for node in [1, 2] {
        drop(kit.answer(1, node, round, true));
    }
    kit.free.remove(&NodeId(2));
    kit.core.on_node_died(Millis(0), NodeId(2), &mut Vec::new());
    let updates = [100, INCOMPLETE_MS, 2 * INCOMPLETE_MS].map(|now| updates_in(&kit.pass(now)).len());
    assert_eq!(updates, [0, 1, 0]);
}

/// A group with a bundle on each of the nodes 1 and 2, and node 2 is drained.
fn drained_kit() -> Kit {
    let mut kit = kit(&[(1, 2.0), (2, 2.0)]);
    kit.create(&[1.0, 1.0], PlacementStrategy::StrictSpread);
    let (_, round) = prepared(&kit.pass(0));
    kit.answer(0, 1, round, true);
    kit.answer(0, 2, round, true);
    kit.core.on_draining(NodeId(2), true, &mut kit.effects);
    kit
}

/// The node of each bundle in the last location.
fn location(effects: &[PlacementGroupEffect]) -> Option<Vec<Option<u128>>> {
    effects.iter().rev().find_map(|effect| match effect {
        PlacementGroupEffect::Broadcast(PlacementGroupMessage::Where(site)) => {
            Some(site.bundles.iter().map(|(_, node)| node.map(|node| node.0)).collect())
        }
        _ => None,
    })
}

fn releases_on(node: u128, effects: &[PlacementGroupEffect]) -> bool {
    let is_release = |effect: &PlacementGroupEffect| matches!(effect, PlacementGroupEffect::Send(to, PlacementGroupMessage::Release(..)) if to.0 == node);
    effects.iter().any(is_release)
}

#[test]
fn a_bundle_leaves_a_drained_node_once_another_has_reserved_it() {
    let mut kit = drained_kit();
    for now in [1, 10_000, 20_000] {
        assert_eq!(kit.pass(now), [], "no node has room, and the owner gets no warning");
    }
    let missing = kit.core.missing();
    assert_eq!((missing[0].missing.len(), &missing[0].placed[..]), (1, &[NodeId(1)][..]));
    kit.free.insert(NodeId(3), cpus(1.0));
    let asked = kit.pass(30_000);
    let (nodes, round) = prepared(&asked);
    assert_eq!((nodes, location(&asked), releases_on(2, &asked)), (vec![3], None, false));
    let moved = kit.answer(30_000, 3, round, true);
    let mut nodes = location(&moved).unwrap();
    nodes.sort_unstable();
    assert_eq!((nodes, releases_on(2, &moved), releases_on(1, &moved)), (vec![Some(1), Some(3)], true, false));
    assert!(moved.iter().any(|effect| matches!(effect, PlacementGroupEffect::RecordMove { from: NodeId(2), .. })));
    assert!(!kit.core.is_busy() && updates_in(&moved).is_empty());
}

#[test]
fn a_cancelled_drain_leaves_the_bundle_in_its_place() {
    let mut kit = drained_kit();
    kit.free.insert(NodeId(3), cpus(1.0));
    let (_, round) = prepared(&kit.pass(1));
    kit.core.on_draining(NodeId(2), false, &mut kit.effects);
    let effects = kit.answer(2, 3, round, true);
    assert_eq!((location(&effects), releases_on(3, &effects), releases_on(2, &effects)), (None, true, false));
    assert!(!kit.core.is_busy());
}

#[test]
fn the_end_of_a_drained_node_during_a_move_is_a_loss() {
    let mut kit = drained_kit();
    kit.free.insert(NodeId(3), cpus(1.0));
    kit.pass(1);
    kit.free.remove(&NodeId(2));
    kit.core.on_node_died(Millis(2), NodeId(2), &mut kit.effects);
    assert_eq!(updates_in(&kit.take()), [PlacementGroupUpdate::Lost(NodeId(2))]);
    let (_, round) = prepared(&kit.pass(100));
    assert!(matches!(updates_in(&kit.answer(100, 3, round, true))[..], [PlacementGroupUpdate::Placed(_)]));
    assert!(!kit.core.is_busy());
}

#[test]
fn a_lost_bundle_does_not_wait_for_room_for_a_drained_one() {
    let mut kit = drained_kit();
    kit.free.remove(&NodeId(1));
    kit.core.on_node_died(Millis(1), NodeId(1), &mut kit.effects);
    kit.free.insert(NodeId(3), cpus(1.0));
    let (nodes, round) = prepared(&kit.pass(100));
    assert_eq!(nodes, [3]);
    assert!(!releases_on(2, &kit.answer(100, 3, round, true)) && kit.core.is_busy());
}
