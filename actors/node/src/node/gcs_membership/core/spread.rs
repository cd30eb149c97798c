//! Spreads the voters and the leaders of several shards over the nodes.
//!
//! The leader of each shard decides alone, from the same list of all voters. So the leaders agree without exchanging messages.
//!
//! Invariants:
//! - A vote moves only while all shards have all their voters, and only one at a time.
//! - A vote moves only to a node with at least two fewer votes. So the moves come to an end, and with one shard no vote moves.
//! - The intended leaders follow from the voters alone, so a restart of a node does not change them.

use std::cmp::Reverse;

use actinic_gcs::replica::{Addresses, ReplicaId};

/// One shard, together with the voters of all shards.
#[derive(Clone, Copy, Debug, Default)]
pub struct Spread<'a> {
    pub shard: usize,
    /// The voters of each shard, as the control store lists them.
    pub voters: &'a [Addresses],
}

fn votes(replica: ReplicaId, shards: &[Addresses]) -> usize {
    shards.iter().filter(|voters| voters.contains_key(&replica)).count()
}

impl Spread<'_> {
    /// Whether the control store lists exactly `voters` for this shard.
    pub(super) fn lists(&self, voters: &[ReplicaId]) -> bool {
        let Some(listed) = self.voters.get(self.shard) else { return false };
        listed.len() == voters.len() && voters.iter().all(|id| listed.contains_key(id))
    }

    /// The number of other shards in which a node votes.
    pub(super) fn other_votes(&self, replica: ReplicaId) -> usize {
        let votes_in_this_shard = self.voters.get(self.shard).is_some_and(|voters| voters.contains_key(&replica));
        let all_votes = votes(replica, self.voters);
        if votes_in_this_shard {
            all_votes - 1
        } else {
            all_votes
        }
    }

    /// Whether this is the shard that best evens out the votes by moving one vote to another of the `fit` nodes.
    pub(super) fn is_next_to_move(&self, fit: &[ReplicaId], wanted: usize) -> bool {
        for voters in self.voters {
            let is_whole = voters.len() == wanted && voters.keys().all(|voter| fit.contains(voter));
            if !is_whole {
                return false;
            }
        }
        let gaps = self.voters.iter().enumerate().filter_map(|(shard, voters)| {
            let gap = self.gap(voters, fit)?;
            Some((gap, shard))
        });
        gaps.max().is_some_and(|(_, shard)| shard == self.shard)
    }

    /// How many more votes the busiest of `voters` has than the least busy other `fit` node. `None` if a move would not narrow the gap.
    fn gap(&self, voters: &Addresses, fit: &[ReplicaId]) -> Option<usize> {
        let most = voters.keys().map(|voter| votes(*voter, self.voters)).max()?;
        let free = fit.iter().filter(|node| !voters.contains_key(node));
        let least = free.map(|node| votes(*node, self.voters)).min()?;
        if most >= least + 2 {
            Some(most - least)
        } else {
            None
        }
    }

    /// The voter that should lead this shard. `None` if the cluster has only one shard, which any voter may lead.
    pub(super) fn leader(&self) -> Option<ReplicaId> {
        let mut leaders: Vec<ReplicaId> = Vec::new();
        for (shard, voters) in self.voters.iter().enumerate().take(self.shard + 1) {
            let rank = |voter: &ReplicaId| {
                let shards_led = leaders.iter().filter(|leader| *leader == voter).count();
                // The first shard also stores the leases and the actors, so its leader is less preferred.
                // A node with votes in later shards is less preferred, too, since it can still lead one of those shards.
                let leads_first_shard = leaders.first() == Some(voter);
                let later_votes = votes(*voter, &self.voters[shard + 1..]);
                (shards_led, leads_first_shard, later_votes, Reverse(*voter))
            };
            let leader = voters.keys().copied().min_by_key(rank)?;
            leaders.push(leader);
        }
        if self.voters.len() > 1 {
            leaders.get(self.shard).copied()
        } else {
            None
        }
    }
}
