//! Removes the replicas of a process from their groups before the process ends.
//!
//! Otherwise the ended replica would count towards the size of the majority until the leader removes it. In a group of two, the
//! remaining replica has no majority alone, so it could not even remove the ended replica.

use std::{
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use actinic_gcs::replica::{can_spare, MembershipChange, ReplicaId};
use actix::Addr;

use super::{ask_admin, AdminReply, AdminRequest, GcsServer, ReplicaSummary};
use crate::{
    gcs::{client::messages::TransferLeadership, GcsShard},
    net::Membership,
};

/// How long an ending process waits for other replicas to take its place.
pub const HAND_OVER_MAX: Duration = Duration::from_secs(60);
/// An ending process stops waiting if no other voter has had a leader for this time. The group has then lost its majority.
const LEADERLESS_MAX: Duration = Duration::from_secs(2);
/// Pause before the search for the leader is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A replica that leaves its group.
struct Leaving {
    shard: usize,
    replica: ReplicaId,
    actor: Addr<GcsShard>,
    /// The addresses of the other members.
    others: Vec<String>,
}

/// The next step of a replica that leaves its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaveStep {
    /// The other process does not have the leader: try the next process.
    FindLeader,
    /// The other process has the leader: request the removal from it.
    Remove,
    /// The majority needs the replica until the leader has removed a lagging voter, or that voter has caught up.
    Wait,
    /// The group has removed the replica.
    Done,
}

/// Decides how `leaving` leaves the group of `shard`, given the status of the replicas in another process.
fn next_step(replicas: &[ReplicaSummary], shard: usize, leaving: ReplicaId) -> LeaveStep {
    let is_leader = |replica: &&ReplicaSummary| replica.shard == shard && replica.leader == Some(replica.id);
    match replicas.iter().find(is_leader) {
        None => LeaveStep::FindLeader,
        Some(leader) if !leader.voters.contains(&leaving) && !leader.learners.contains(&leaving) => LeaveStep::Done,
        Some(leader) if can_spare(leaving, &leader.voters, &leader.matched, leader.committed) => LeaveStep::Remove,
        Some(_) => LeaveStep::Wait,
    }
}

impl GcsServer {
    /// Transfers the leadership of each shard that has another voter, and removes this process's replicas from their groups. Takes
    /// [`HAND_OVER_MAX`] at most. The server still answers the other replicas afterwards.
    pub fn leave(&self) {
        self.hand_over();
        let routes = self.common.routes.read().clone();
        let mut shards = self.common.shards();
        let mut leaving = Vec::new();
        for (shard, route) in routes {
            let Some(actor) = shards.remove(&shard) else { continue };
            let members = self.members(shard);
            let own_address = members.get(&route.replica);
            let mut others = self.common.replica_addresses.addresses(shard);
            others.retain(|address| Some(address) != own_address);
            if !others.is_empty() {
                leaving.push(Leaving { shard, replica: route.replica, actor, others });
            }
        }
        let have_all_left = leave_together(leaving, &self.common.membership);
        if !have_all_left {
            tracing::warn!("the control store ends before its group has removed this replica");
        }
    }
}

/// Removes the replicas from their groups, each on its own thread. Returns whether all have left within [`HAND_OVER_MAX`].
///
/// The groups are independent, so a group without a majority must not hold up the others. The threads are not joined, because a
/// request to an unreachable host can outlast the time limit.
fn leave_together(replicas: Vec<Leaving>, membership: &Membership) -> bool {
    let until = Instant::now() + HAND_OVER_MAX;
    let mut remaining = replicas.len();
    let (report, departures) = mpsc::channel();
    for replica in replicas {
        let membership = membership.clone();
        let report = report.clone();
        let thread = thread::Builder::new().name("actinic-gcs-leave".to_owned());
        // A thread that cannot start reports no departure.
        let _ = thread.spawn(move || {
            let has_left = replica.leave(&membership, until);
            if has_left {
                let _ = report.send(());
            }
        });
    }
    drop(report);
    while remaining > 0 {
        let time_left = until.saturating_duration_since(Instant::now());
        if departures.recv_timeout(time_left).is_err() {
            return false;
        }
        remaining -= 1;
    }
    true
}

impl Leaving {
    /// Returns false if the replica could not leave in time.
    fn leave(&self, membership: &Membership, until: Instant) -> bool {
        let mut leader_seen_at = Instant::now();
        while Instant::now() < until && leader_seen_at.elapsed() < LEADERLESS_MAX {
            // The transfer is repeated, since another ending replica may have handed its leadership over to this replica.
            self.actor.do_send(TransferLeadership(None));
            let mut is_alone = true;
            for address in &self.others {
                let status = ask_admin(address, membership, &AdminRequest::Status);
                let Ok(AdminReply::Status(replicas)) = status else { continue };
                is_alone = false;
                let is_voter_with_leader =
                    |other: &ReplicaSummary| other.leader.is_some() && other.voters.contains(&other.id);
                if replicas.iter().any(|other| other.shard == self.shard && is_voter_with_leader(other)) {
                    leader_seen_at = Instant::now();
                }
                match next_step(&replicas, self.shard, self.replica) {
                    LeaveStep::FindLeader | LeaveStep::Wait => {}
                    LeaveStep::Remove => {
                        let is_removed = self.remove_at(address, membership);
                        if is_removed {
                            return true;
                        }
                    }
                    LeaveStep::Done => return true,
                }
            }
            if is_alone {
                // The other processes have ended, too.
                return true;
            }
            thread::sleep(RETRY_PAUSE);
        }
        false
    }

    /// Requests the removal from the leader at `address`. Returns whether it has succeeded.
    fn remove_at(&self, address: &str, membership: &Membership) -> bool {
        let change = AdminRequest::Change { shard: self.shard, change: MembershipChange::Remove(self.replica) };
        matches!(ask_admin(address, membership, &change), Ok(AdminReply::Done))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A replica of shard 0 in a group of the replicas 1 and 2, and the learner 3.
    fn replica(id: u64, leader: u64) -> ReplicaSummary {
        let voters = vec![ReplicaId(1), ReplicaId(2)];
        let learners = vec![ReplicaId(3)];
        ReplicaSummary {
            leader: Some(ReplicaId(leader)),
            voters,
            learners,
            matched: vec![(ReplicaId(1), 0), (ReplicaId(2), 0)],
            ..ReplicaSummary::new(0, ReplicaId(id), None, None)
        }
    }

    #[test]
    fn a_replica_leaves_through_the_leader_of_its_shard() {
        // Replica 1 follows, and replica 2 leads.
        let replicas = [replica(1, 2), replica(2, 2)];
        assert_eq!(next_step(&[], 0, ReplicaId(1)), LeaveStep::FindLeader);
        assert_eq!(next_step(&replicas[..1], 0, ReplicaId(1)), LeaveStep::FindLeader);
        assert_eq!(next_step(&replicas, 1, ReplicaId(1)), LeaveStep::FindLeader, "it leads another shard");
        assert_eq!(next_step(&replicas, 0, ReplicaId(1)), LeaveStep::Remove);
        assert_eq!(next_step(&replicas, 0, ReplicaId(3)), LeaveStep::Remove, "a learner is a member, too");
        assert_eq!(next_step(&replicas, 0, ReplicaId(4)), LeaveStep::Done);
        let with_a_lost_voter = ReplicaSummary { voters: [1, 2, 5].map(ReplicaId).into(), ..replica(2, 2) };
        assert_eq!(next_step(&[with_a_lost_voter], 0, ReplicaId(1)), LeaveStep::Wait);
    }
}
