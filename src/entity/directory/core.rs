//! `Directory`: the hosts of a namespace, and the owner of each partition.
//!
//! Each partition is meant for the eligible host with the highest score (rendezvous hashing; Thaler and Ravishankar, 1998). So a host that
//! joins or leaves moves only its own share.
//!
//! Invariants:
//! - A partition passes from a member to another one only after the first has released it.
//! - A partition of a removed member passes on only when that member's lease has certainly ended.
//! - Each change of an owner has a new generation.

use std::collections::{BTreeMap, BTreeSet};

use actinic_gcs::{ActorId, JobId, NodeId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::entity::rows::PARTITIONS;

/// The number of jobs with a keeper that are remembered.
const KEPT_JOBS_MAX: usize = 64;

/// A host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) actor: ActorId,
    pub(crate) node: NodeId,
    pub(crate) job: JobId,
    /// The names of the classes in its executable.
    pub(crate) classes: BTreeSet<String>,
    /// The URL of its storage, without secrets.
    pub(crate) storage: String,
    /// Whether it releases its partitions and ends.
    pub(crate) is_leaving: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) actor: ActorId,
    pub(crate) generation: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Directory {
    pub(crate) members: Vec<Member>,
    pub(crate) owners: BTreeMap<u16, Owner>,
    generation: u64,
    /// The latest jobs in which the driver starts the hosts.
    pub(crate) kept_jobs: BTreeSet<JobId>,
}

impl Directory {
    pub(crate) fn member(&self, actor: ActorId) -> Option<&Member> {
        self.members.iter().find(|member| member.actor == actor)
    }

    pub(crate) fn remove(&mut self, actor: ActorId) {
        self.members.retain(|member| member.actor != actor);
    }

    pub(crate) fn keep(&mut self, job: JobId) {
        self.kept_jobs.insert(job);
        if self.kept_jobs.len() > KEPT_JOBS_MAX {
            self.kept_jobs.pop_first();
        }
    }

    /// The member that `actor` watches. So each member is watched by one other.
    pub(crate) fn successor(&self, actor: ActorId) -> Option<&Member> {
        let at = self.members.iter().position(|member| member.actor == actor)?;
        Some(&self.members[(at + 1) % self.members.len()]).filter(|next| next.actor != actor)
    }

    /// The host that each partition is meant for. A member is not eligible if it leaves, or another one has its classes and more.
    pub(crate) fn assignment(&self) -> Vec<Option<ActorId>> {
        let staying = || self.members.iter().filter(|member| !member.is_leaving);
        let class_sets: BTreeSet<&BTreeSet<String>> = staying().map(|member| &member.classes).collect();
        let is_outdated = |member: &Member| {
            class_sets.iter().any(|more| more.len() > member.classes.len() && more.is_superset(&member.classes))
        };
        let eligible: Vec<ActorId> =
            staying().filter(|member| !is_outdated(member)).map(|member| member.actor).collect();
        let best = |partition: u16| {
            eligible.iter().copied().max_by_key(|actor| xxh3_64_with_seed(&actor.0.to_be_bytes(), partition.into()))
        };
        (0..PARTITIONS).map(best).collect()
    }

    /// The former members that still own partitions.
    pub(crate) fn removed_owners(&self) -> BTreeSet<ActorId> {
        self.owners.values().map(|owner| owner.actor).filter(|actor| self.member(*actor).is_none()).collect()
    }

    /// The partitions that `actor` can take. The leases of the former members in `expired` have ended.
    pub(crate) fn free_for(&self, actor: ActorId, expired: &BTreeSet<ActorId>) -> Vec<u16> {
        let assignment = self.assignment();
        let is_free = |partition: &u16| self.owners.get(partition).is_none_or(|owner| expired.contains(&owner.actor));
        (0..PARTITIONS).filter(|partition| assignment[usize::from(*partition)] == Some(actor)).filter(is_free).collect()
    }

    pub(crate) fn take(&mut self, actor: ActorId, partition: u16) {
        self.generation += 1;
        self.owners.insert(partition, Owner { actor, generation: self.generation });
    }

    pub(crate) fn release(&mut self, actor: ActorId, partition: u16) {
        if self.generation_of(actor, partition).is_some() {
            self.owners.remove(&partition);
        }
    }

    /// `None` if `actor` does not own the partition.
    pub(crate) fn generation_of(&self, actor: ActorId, partition: u16) -> Option<u64> {
        self.owners.get(&partition).filter(|owner| owner.actor == actor).map(|owner| owner.generation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory(hosts: u128) -> Directory {
        let member = |id| Member {
            actor: ActorId(id),
            node: NodeId(id),
            job: JobId(1),
            classes: BTreeSet::new(),
            storage: String::new(),
            is_leaving: false,
        };
        Directory { members: (1..=hosts).map(member).collect(), ..Directory::default() }
    }

    #[test]
    fn a_new_host_takes_only_its_own_share() {
        let (before, after) = (directory(3).assignment(), directory(4).assignment());
        let moved: Vec<_> = before.iter().zip(&after).filter(|(before, after)| before != after).collect();
        assert!(moved.iter().all(|(_, after)| **after == Some(ActorId(4))));
        assert!((16..=48).contains(&moved.len()), "{}", moved.len());
    }

    #[test]
    fn a_partition_passes_on_after_its_release_or_the_lease() {
        let (mut directory, none) = (directory(2), BTreeSet::new());
        (0..PARTITIONS).for_each(|partition| directory.take(ActorId(1), partition));
        assert!(directory.free_for(ActorId(2), &none).is_empty());
        directory.remove(ActorId(1));
        assert!(directory.free_for(ActorId(2), &none).is_empty());
        directory.release(ActorId(1), 7);
        assert_eq!(directory.free_for(ActorId(2), &none), [7]);
        assert_eq!(directory.free_for(ActorId(2), &directory.removed_owners()).len(), usize::from(PARTITIONS));
    }

    #[test]
    fn a_host_with_fewer_classes_gets_no_partition() {
        let mut directory = directory(2);
        directory.members[1].classes.insert("Account".to_owned());
        assert!(directory.assignment().iter().all(|host| *host == Some(ActorId(2))));
        directory.members[1].is_leaving = true;
        assert!(directory.assignment().iter().all(|host| *host == Some(ActorId(1))));
    }
}
