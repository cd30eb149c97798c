//! Tests of the placement of replicas.

use actinic_actors_base::sorted::SortedSet;
use actinic_gcs::replica::{Addresses, ReplicaWork};

use super::*;

fn node(number: u64) -> NodeId {
    NodeId(u128::from(number))
}

fn nodes(numbers: &[u64]) -> Vec<(NodeId, String)> {
    numbers.iter().map(|number| (node(*number), format!("host:{number}"))).collect()
}

/// The status of a group with replica 1 as its leader.
fn group(voters: &[u64], learners: &[(u64, u64)]) -> ReplicaStatus {
    ReplicaStatus {
        id: ReplicaId(1),
        term: 1,
        leader: Some(ReplicaId(1)),
        leads: true,
        last: 1_000,
        committed: 1_000,
        applied: 1_000,
        log_entries: 0,
        log_bytes: 0,
        waiting: 0,
        voters: voters.iter().copied().map(ReplicaId).collect(),
        learners: learners.iter().map(|(id, _)| ReplicaId(*id)).collect(),
        silent: Vec::new(),
        matched: voters
            .iter()
            .map(|id| (*id, 1_000))
            .chain(learners.iter().copied())
            .map(|(id, index)| (ReplicaId(id), index))
            .collect(),
        work: ReplicaWork::default(),
    }
}

fn next(core: &mut GcsMembershipCore, wanted: usize, status: &ReplicaStatus, alive: &[u64]) -> Vec<MembershipStep> {
    core.next(
        status,
        &Roster {
            wanted,
            nodes: &nodes(alive),
            in_folders: &SortedSet::new(),
            is_ending: false,
            spread: Spread::default(),
        },
    )
}

/// The first steps towards three voters, if the nodes in `folders` have one.
fn with_folders(status: &ReplicaStatus, alive: &[u64], folders: &[u64]) -> Vec<MembershipStep> {
    let in_folders = &folders.iter().copied().map(ReplicaId).collect();
    GcsMembershipCore::default().next(
        status,
        &Roster { wanted: 3, nodes: &nodes(alive), in_folders, is_ending: false, spread: Spread::default() },
    )
}

fn removal(replica: u64) -> MembershipStep {
    MembershipStep::Change(MembershipChange::Remove(ReplicaId(replica)))
}

#[test]
fn a_voter_with_a_folder_stays_until_another_has_replaced_it() {
    let folders = [1, 2, 3, 6];
    assert_eq!(with_folders(&group(&[1], &[]), &[1, 4, 5], &folders), []);
    assert_eq!(with_folders(&group(&[1, 2, 3], &[]), &[1, 2, 4, 5], &folders), []);
    assert_eq!(with_folders(&group(&[1, 2, 3], &[]), &[1, 2, 4, 6], &folders), [MembershipStep::Hold(node(6))]);
    assert_eq!(with_folders(&group(&[1, 2, 3, 6], &[]), &[1, 2, 4, 6], &folders), [removal(3)]);
    assert_eq!(with_folders(&group(&[1, 2, 3], &[(6, 9)]), &[1, 2, 6, 3], &folders), [removal(6)], "it has returned");
}

#[test]
fn the_votes_move_to_the_first_node_with_a_folder() {
    assert_eq!(with_folders(&group(&[1, 2, 3], &[]), &[1, 2, 3, 4], &[4]), [MembershipStep::Hold(node(4))]);
    let all = group(&[1, 2, 3, 4], &[]);
    assert_eq!(with_folders(&all, &[1, 2, 3, 4], &[4]), [MembershipStep::Transfer(ReplicaId(4))]);
    assert_eq!(with_folders(&all, &[1, 2, 3, 4], &[1]), [removal(2)]);
    let mut needs_the_second = group(&[1, 2, 3], &[]);
    needs_the_second.matched[2].1 -= 1;
    assert_eq!(with_folders(&needs_the_second, &[1, 2, 3], &[1]), [removal(3)]);
}

#[test]
fn the_third_node_raises_the_replicas_from_one_to_three() {
    let mut core = GcsMembershipCore::default();
    assert_eq!(next(&mut core, 3, &group(&[1], &[]), &[1, 2]), []);
    assert_eq!(next(&mut core, 3, &group(&[1], &[]), &[1, 2, 3]), [MembershipStep::Hold(node(2))]);
    let learner = MembershipStep::Change(MembershipChange::AddLearner(ReplicaId(2), "host:2".to_owned()));
    assert_eq!(next(&mut core, 3, &group(&[1], &[]), &[1, 2, 3]), [learner, MembershipStep::Hold(node(2))]);
}

#[test]
fn the_third_replica_starts_on_a_node_without_one() {
    let mut core = GcsMembershipCore::default();
    assert_eq!(next(&mut core, 3, &group(&[1, 2], &[]), &[1, 2, 3]), [MembershipStep::Hold(node(3))]);
    assert_eq!(next(&mut core, 3, &group(&[1, 2], &[]), &[1, 3, 2]), {
        let learner = MembershipStep::Change(MembershipChange::AddLearner(ReplicaId(3), "host:3".to_owned()));
        [learner, MembershipStep::Hold(node(3))]
    });
}

#[test]
fn a_learner_votes_once_it_has_caught_up() {
    let mut core = GcsMembershipCore::default();
    assert_eq!(next(&mut core, 3, &group(&[1], &[(2, 0)]), &[1, 2, 3]), [MembershipStep::Hold(node(2))]);
    assert_eq!(next(&mut core, 3, &group(&[1], &[(2, 900)]), &[1, 2, 3]), [MembershipStep::Hold(node(2))]);
    let voter = MembershipStep::Change(MembershipChange::AddVoter(ReplicaId(2), "host:2".to_owned()));
    assert_eq!(next(&mut core, 3, &group(&[1], &[(2, 990)]), &[1, 2, 3]), [voter]);
}

// Guarantee on a cluster: A node that cannot start a replica of the control store is replaced after 30 s by another node, if there is
// one.
#[test]
fn a_node_that_cannot_start_its_replica_is_replaced() {
    let mut core = GcsMembershipCore::default();
    // The rounds until the replica of a node is given up, at most 1,000, and the last step after that.
    let mut rounds = |learner: u64, alive: &[u64]| {
        let status = ReplicaStatus { silent: vec![ReplicaId(learner)], ..group(&[1, 2], &[(learner, 0)]) };
        let held = |_: &u32| next(&mut core, 3, &status, alive) == [MembershipStep::Hold(node(learner))];
        let rounds = (1..=1_000).take_while(held).count();
        (rounds, next(&mut core, 3, &group(&[1, 2], &[]), alive).pop())
    };
    let held = |number| Some(MembershipStep::Hold(node(number)));
    let given_up = SILENT_ROUNDS_MAX as usize - 1;
    assert_eq!(rounds(3, &[1, 2, 3]), (1_000, held(3)), "no other node could have the replica");
    assert_eq!(rounds(4, &[1, 2, 3, 4]), (given_up, held(3)));
    assert_eq!(rounds(3, &[1, 2, 3, 4]), (given_up, held(3)), "both have failed, and the oldest is tried again");
    assert_eq!(rounds(3, &[1, 2, 3, 4]), (given_up, held(4)));
}

#[test]
fn a_learner_that_answers_may_take_its_time() {
    let mut core = GcsMembershipCore::default();
    let receives = group(&[1, 2], &[(3, 0)]);
    assert!((0..1_000).all(|_| next(&mut core, 3, &receives, &[1, 2, 3, 4]) == [MembershipStep::Hold(node(3))]));
}

#[test]
fn a_dead_node_s_replica_is_removed_before_another_is_added() {
    let mut core = GcsMembershipCore::default();
    let removed = [MembershipStep::Change(MembershipChange::Remove(ReplicaId(2)))];
    assert_eq!(next(&mut core, 3, &group(&[1, 2, 3], &[]), &[1, 3, 4]), removed);
    assert_eq!(next(&mut core, 3, &group(&[1, 3], &[(2, 5)]), &[1, 3, 4]), removed);
    assert_eq!(next(&mut core, 3, &group(&[1, 3], &[]), &[1, 3, 4]), [MembershipStep::Hold(node(4))]);
}

#[test]
fn without_a_replacement_the_other_replicas_stay() {
    let mut core = GcsMembershipCore::default();
    assert_eq!(next(&mut core, 3, &group(&[1, 3], &[]), &[1, 3]), []);
    assert_eq!(next(&mut core, 5, &group(&[1, 2, 3, 4], &[]), &[1, 2, 3, 4]), []);
}

#[test]
fn without_a_node_list_the_membership_stays() {
    assert_eq!(next(&mut GcsMembershipCore::default(), 3, &group(&[1, 2, 3], &[]), &[]), []);
    assert_eq!(next(&mut GcsMembershipCore::default(), 3, &group(&[1, 2, 3], &[]), &[2, 3, 4]), []);
}

/// Runs the leaders of shards that began on node 1 until they rest. Returns the groups, and the number of voters that were added.
fn spread_over(node_count: u64, shards: usize, wanted: usize) -> (Vec<ReplicaStatus>, usize) {
    let numbers: Vec<u64> = (1..=node_count).collect();
    let nodes = &nodes(&numbers);
    let in_folders = &numbers.iter().copied().map(ReplicaId).collect();
    let mut groups: Vec<_> = (0..shards).map(|_| (GcsMembershipCore::default(), group(&[1], &[]))).collect();
    let mut added = 0;
    let mut calm_rounds = 0;
    for _ in 0..2_000 {
        let listed = |status: &ReplicaStatus| status.voters.iter().map(|voter| (*voter, String::new())).collect();
        let voters: &Vec<Addresses> = &groups.iter().map(|(_, status)| listed(status)).collect();
        calm_rounds += 1;
        for (shard, (core, status)) in groups.iter_mut().enumerate() {
            status.last += 1;
            status.matched = numbers.iter().map(|id| (ReplicaId(*id), status.last)).collect();
            let roster = Roster { wanted, nodes, in_folders, is_ending: false, spread: Spread { shard, voters } };
            for step in core.next(status, &roster) {
                calm_rounds = 0;
                match step {
                    MembershipStep::Hold(_) => {}
                    MembershipStep::Transfer(to) => {
                        status.id = to;
                        *core = GcsMembershipCore::default();
                    }
                    MembershipStep::Change(MembershipChange::AddLearner(id, _)) => status.learners.push(id),
                    MembershipStep::Change(MembershipChange::AddVoter(id, _)) => {
                        status.learners.clear();
                        status.voters.push(id);
                        added += 1;
                    }
                    MembershipStep::Change(MembershipChange::Remove(id)) => {
                        status.learners.retain(|learner| *learner != id);
                        status.voters.retain(|voter| *voter != id);
                    }
                }
            }
        }
        if calm_rounds > 2 * CALM_ROUNDS {
            return (groups.into_iter().map(|(_, status)| status).collect(), added);
        }
    }
    panic!("{shards} shards with {wanted} replicas on {node_count} nodes do not come to rest");
}

// Guarantee on a cluster: Several shards spread over the folders, and outlast the same maintenance as one. Their backup has one moment,
// and a restore can change their number.
// Also tested by `four_shards_spread_and_outlast_restarts_and_a_restore`, `the_runbook_works_with_four_shards`,
// `four_shards_are_maintained_and_restored_as_two`, `a_backup_of_four_shards_has_one_moment`,
// `nodes_without_folders_hand_all_shards_on`.
#[test]
fn votes_and_leaders_are_spread_over_the_folders() {
    for (wanted, shards) in [1, 3, 5].into_iter().flat_map(|wanted| [1, 2, 3, 4, 8].map(|shards| (wanted, shards))) {
        for nodes in wanted as u64..=12 {
            let (groups, added) = spread_over(nodes, shards, wanted);
            let count = |has: &dyn Fn(&ReplicaStatus, ReplicaId) -> bool| -> Vec<usize> {
                (1..=nodes).map(|node| groups.iter().filter(|group| has(group, ReplicaId(node))).count()).collect()
            };
            let votes = count(&|group, id| group.voters.contains(&id));
            let led = count(&|group, id| group.id == id);
            let case = format!("{shards} × {wanted} on {nodes}: votes {votes:?}, leaders {led:?}, {added} added");
            assert!(groups.iter().all(|group| group.voters.len() == wanted), "{case}");
            assert!(votes.iter().max().unwrap() - votes.iter().min().unwrap() <= 1, "{case}");
            let slack = usize::from(shards > 4);
            assert!(*led.iter().max().unwrap() <= shards.div_ceil(nodes as usize) + slack, "{case}");
            assert!(added <= (2 * wanted - 1) * shards && (shards > 1 || added == wanted - 1), "{case}");
        }
    }
}

#[test]
fn no_vote_moves_without_folders_or_while_a_voter_is_absent() {
    let all: Addresses = [1, 2, 3].map(|id| (ReplicaId(id), String::new())).into();
    let with_fifth: Addresses = [1, 2, 5].map(|id| (ReplicaId(id), String::new())).into();
    let steps = |voters: &[Addresses], folders: &[u64]| {
        let in_folders = &folders.iter().copied().map(ReplicaId).collect();
        let nodes = &nodes(&[1, 2, 3, 4]);
        let spread = Spread { shard: 1, voters };
        let roster = Roster { wanted: 3, nodes, in_folders, is_ending: false, spread };
        GcsMembershipCore::default().next(&group(&[1, 2, 3], &[]), &roster)
    };
    assert_eq!(steps(&[all.clone(), all.clone()], &[1, 2, 3, 4]), [MembershipStep::Hold(node(4))]);
    assert_eq!(steps(&[all.clone(), all.clone()], &[]), []);
    assert_eq!(steps(&[with_fifth, all], &[1, 2, 3, 4, 5]), []);
}
