//! `Directory`: the hosts of a namespace, and the owner of each partition.
//!
//! Each partition is meant for the eligible host with the highest score (rendezvous hashing; Thaler and Ravishankar, 1998). So a host that
//! joins or leaves moves only its own share.
//!
//! Invariants:
//! - A partition passes from a member to another one only after the first has released it.
//! - A partition of a removed member passes on only when that member's lease has certainly ended.
//! - The hosts of the selected release get their share of the partitions, and those of the newest other [`Build`] get the rest.
//! - A host gets no partition while another host has a later version of one of its classes, since it could not load those states.
//! - A job hands over only to a job that stays. The last job leaves only after the jobs that have handed over finish their drains.
//! - Each change of an owner has a new generation.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_gcs::{ActorId, JobId, NodeId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::PARTITIONS;
use crate::entities::links::Endpoint;

/// The maximum length of `Directory::kept_jobs`.
const KEPT_JOBS_MAX: usize = 64;
/// How many executables keep their place in the order after their hosts have ended.
const EXECUTABLES_MAX: usize = 64;

/// Set in the generation of a request that a closed host still serves. Once closed, a host rejects all other requests, so the
/// requests of each sender stay in order.
pub const PRIVILEGED: u64 = 1 << 63;

/// A version of the program. A build is newer if it has more classes. Ties go to higher versions, then to the build that joined later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    pub class_count: usize,
    /// The sum of the versions of its classes.
    pub versions: u64,
    /// A hash of the names, versions and method names of its classes.
    pub interface: u64,
    /// The hash of its executable. Zero if it defines no class.
    pub executable: u64,
}

/// A host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub actor: ActorId,
    pub node: NodeId,
    pub job: JobId,
    /// The names of the classes in its executable.
    pub classes: SortedSet<String>,
    #[serde(default)]
    pub build: Build,
    /// The name of its build, by which an operator selects it.
    #[serde(default)]
    pub release: String,
    /// The version of each durable class.
    #[serde(default)]
    pub versions: SortedMap<String, u32>,
    /// `None` unless the host is a replica.
    #[serde(default)]
    pub endpoint: Option<Endpoint>,
    /// The URL of its storage, without secrets.
    pub storage: String,
    /// Whether the host is releasing its partitions in order to end.
    pub is_leaving: bool,
    /// Whether the host's job drains without a successor. The host then rejects clients, whose calls would keep that drain from ending.
    #[serde(default)]
    pub is_closed: bool,
}

impl Member {
    /// A class of which `other` has a later version.
    #[must_use]
    pub fn class_behind(&self, other: &Self) -> Option<&str> {
        for (class, version) in &self.versions {
            if other.versions.get(class).is_some_and(|others_version| others_version > version) {
                return Some(class);
            }
        }
        None
    }
}

/// An operator's choice of a build.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    pub release: String,
    /// Its share of the partitions.
    pub percent: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub actor: ActorId,
    pub generation: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    pub members: Vec<Member>,
    pub owners: SortedMap<u16, Owner>,
    generation: u64,
    /// The latest jobs in which the driver starts the hosts.
    pub kept_jobs: SortedSet<JobId>,
    /// The hashes of the executables, in the order in which their first hosts have joined.
    #[serde(default)]
    executables: Vec<u64>,
    /// The draining jobs that have handed over. Their tasks and hooks can still call entities.
    #[serde(default)]
    pub dependents: SortedSet<JobId>,
    /// The selection has no effect while no host of its release is eligible.
    #[serde(default)]
    pub selection: Option<Selection>,
}

fn is_run_by(members: &[Member], executable: u64) -> bool {
    members.iter().any(|member| member.build.executable == executable)
}

impl Directory {
    pub fn member(&self, actor: ActorId) -> Option<&Member> {
        self.members.iter().find(|member| member.actor == actor)
    }

    pub fn join(&mut self, mut member: Member) {
        if self.dependents.contains(&member.job) {
            member.is_leaving = true;
        }
        self.remove(member.actor);
        if !self.executables.contains(&member.build.executable) {
            self.executables.push(member.build.executable);
        }
        self.members.push(member);
        let excess = self.executables.len().saturating_sub(EXECUTABLES_MAX);
        // Only the oldest executables are forgotten, and only those without a host.
        let recent = self.executables.split_off(excess);
        self.executables.retain(|executable| is_run_by(&self.members, *executable));
        self.executables.extend(recent);
    }

    /// As [`Directory::join`], in place of the replica's earlier host. A build that returns counts as the newest, so that a rollback
    /// takes effect with its first replica.
    pub fn join_as_replica(&mut self, member: Member) {
        self.executables.retain(|executable| is_run_by(&self.members, *executable));
        self.members.retain(|earlier| earlier.job != member.job);
        self.join(member);
    }

    /// Removes a replica that has fallen silent.
    pub fn evict(&mut self, replica: JobId) {
        self.members.retain(|member| member.job != replica);
        self.dependents.remove(&replica);
    }

    /// Another job with a host that stays.
    #[must_use]
    pub fn successor_of(&self, job: JobId) -> Option<JobId> {
        self.members.iter().find(|member| member.job != job && !member.is_leaving).map(|member| member.job)
    }

    /// Takes one step in the drain of a replica. `is_done` means that the replica makes no further call.
    pub fn drain_replica(&mut self, job: JobId, has_host: bool, is_done: bool) {
        if !has_host {
            self.members.retain(|member| member.job != job);
        }
        // `hand_over` inserts the job again if it still makes calls and has a successor.
        self.dependents.remove(&job);
        match self.successor_of(job) {
            Some(_) if is_done => self.leave(job),
            Some(successor) => self.hand_over(job, successor),
            None if is_done => self.leave_unless_needed(job),
            // This replica is the last one, or its successor was lost.
            None => {
                for member in self.members.iter_mut().filter(|member| member.job == job) {
                    member.is_leaving = false;
                }
            }
        }
    }

    /// Whether each partition has the owner for which it is meant, and no host leaves.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let owners = (0..PARTITIONS).map(|partition| self.owner_of(partition));
        self.dependents.is_empty()
            && !self.members.iter().any(|member| member.is_leaving)
            && owners.eq(self.assignment())
    }

    fn owner_of(&self, partition: u16) -> Option<ActorId> {
        self.owners.get(&partition).map(|owner| owner.actor)
    }

    /// The members that stay, and can load the states of the others. If no such member exists, all members that stay.
    fn eligible(&self) -> Vec<&Member> {
        let staying: Vec<&Member> = self.members.iter().filter(|member| !member.is_leaving).collect();
        let mut current = staying.clone();
        current.retain(|member| staying.iter().all(|other| member.class_behind(other).is_none()));
        if current.is_empty() {
            staying
        } else {
            current
        }
    }

    /// The selection, if it has an effect.
    #[must_use]
    pub fn selected(&self) -> Option<&Selection> {
        let selection = self.selection.as_ref()?;
        let has_eligible_host = self.eligible().iter().any(|member| member.release == selection.release);
        has_eligible_host.then_some(selection)
    }

    /// A newer build has a higher rank.
    fn rank(&self, build: Build) -> (usize, u64, usize) {
        let earlier_executables =
            self.executables.iter().take_while(|executable| **executable != build.executable).count();
        (build.class_count, build.versions, earlier_executables)
    }

    /// Whether a host of an older build owns a partition, or could take one.
    pub fn has_older_owner(&self, build: Build) -> bool {
        let owners = self.owners.values().map(|owner| owner.actor);
        let future_owners = self.assignment().into_iter().flatten();
        let mut hosts = owners.chain(future_owners).filter_map(|actor| self.member(actor));
        hosts.any(|host| self.rank(host.build) < self.rank(build))
    }

    /// Whether partitions must still move to a newer build.
    pub fn is_upgrading(&self) -> bool {
        let builds = self.members.iter().map(|member| member.build);
        let Some(newest) = builds.max_by_key(|build| self.rank(*build)) else { return false };
        let has_other_build = self.members.iter().any(|member| member.build != newest);
        has_other_build && self.has_older_owner(newest)
    }

    pub fn remove(&mut self, actor: ActorId) {
        self.members.retain(|member| member.actor != actor);
    }

    fn has_staying_host(&self, job: JobId) -> bool {
        self.members.iter().any(|member| member.job == job && !member.is_leaving)
    }

    pub fn leave(&mut self, job: JobId) {
        for member in self.members.iter_mut().filter(|member| member.job == job) {
            member.is_leaving = true;
        }
    }

    /// Makes a draining job a dependent, unless `successor` has left meanwhile.
    pub fn hand_over(&mut self, job: JobId, successor: JobId) {
        if self.has_staying_host(successor) {
            self.dependents.insert(job);
            self.leave(job);
        }
    }

    /// Closes the hosts of a job that has not handed over. Returns whether any was open.
    pub fn close(&mut self, job: JobId) -> bool {
        if self.dependents.contains(&job) {
            return false;
        }
        let mut had_open = false;
        for member in self.members.iter_mut().filter(|member| member.job == job && !member.is_closed) {
            member.is_closed = true;
            had_open = true;
        }
        had_open
    }

    /// The host and the generation for the requests of `job`. `None` if they must wait.
    ///
    /// A *client* is a job without hosts that does not drain.
    pub fn route(&self, job: JobId, partition: u16) -> Option<Owner> {
        let owner = *self.owners.get(&partition)?;
        let is_closed = self.member(owner.actor)?.is_closed;
        let is_client = !self.dependents.contains(&job) && self.members.iter().all(|member| member.job.origin() != job);
        if !is_client {
            return Some(Owner { generation: owner.generation | PRIVILEGED, ..owner });
        }
        if is_closed {
            return None;
        }
        Some(owner)
    }

    /// Whether `host` may refuse calls of `job`, and must pass its partitions to a newer build.
    pub fn is_outdated_for(&self, job: JobId, host: ActorId) -> bool {
        let caller = self.members.iter().find(|member| member.job == job && !member.is_leaving);
        let Some(caller) = caller else { return false };
        let Some(host) = self.member(host) else { return false };
        if self.selected().is_some() {
            return false;
        }
        caller.build.interface != host.build.interface && self.rank(host.build) < self.rank(caller.build)
    }

    /// Whether the hosts of a job must stay for the drain of another one.
    pub fn is_needed(&self, job: JobId) -> bool {
        !self.dependents.is_empty() && self.has_staying_host(job)
    }

    pub fn leave_unless_needed(&mut self, job: JobId) {
        if !self.is_needed(job) {
            self.leave(job);
        }
    }

    pub fn keep(&mut self, job: JobId) {
        self.kept_jobs.insert(job);
        if self.kept_jobs.len() > KEPT_JOBS_MAX {
            self.kept_jobs.pop_first();
        }
    }

    /// The member that `actor` watches. The members form a ring, so each is watched by one other member.
    pub fn successor(&self, actor: ActorId) -> Option<&Member> {
        let at = self.members.iter().position(|member| member.actor == actor)?;
        let next = &self.members[(at + 1) % self.members.len()];
        if next.actor == actor {
            return None;
        }
        Some(next)
    }

    /// The host that each partition is meant for.
    pub fn assignment(&self) -> Vec<Option<ActorId>> {
        let selection = self.selection.as_ref();
        let is_selected = |member: &&Member| selection.is_some_and(|selection| member.release == selection.release);
        let (selected, mut others): (Vec<&Member>, Vec<&Member>) = self.eligible().into_iter().partition(is_selected);
        let newest = others.iter().map(|member| self.rank(member.build)).max();
        others.retain(|member| Some(self.rank(member.build)) == newest);
        let percent = selection.map_or(0, |selection| u16::from(selection.percent));
        let share = (percent * PARTITIONS).div_ceil(100);
        let mut assignment = Vec::with_capacity(PARTITIONS.into());
        for partition in 0..PARTITIONS {
            let is_in_share = partition < share && !selected.is_empty();
            let hosts = if is_in_share || others.is_empty() { &selected } else { &others };
            let actors = hosts.iter().map(|member| member.actor);
            let best = actors.max_by_key(|actor| xxh3_64_with_seed(&actor.0.to_be_bytes(), partition.into()));
            assignment.push(best);
        }
        assignment
    }

    /// The former members that still own partitions.
    pub fn removed_owners(&self) -> SortedSet<ActorId> {
        self.owners.values().map(|owner| owner.actor).filter(|actor| self.member(*actor).is_none()).collect()
    }

    /// The partitions that `actor` can take. The leases of the former members in `expired` have ended.
    pub fn free_for(&self, actor: ActorId, expired: &SortedSet<ActorId>) -> Vec<u16> {
        let assignment = self.assignment();
        let assigned = (0..PARTITIONS).filter(|partition| assignment[usize::from(*partition)] == Some(actor));
        assigned.filter(|partition| self.is_free(*partition, expired)).collect()
    }

    pub fn is_free(&self, partition: u16, expired: &SortedSet<ActorId>) -> bool {
        self.owners.get(&partition).is_none_or(|owner| expired.contains(&owner.actor))
    }

    pub fn take(&mut self, actor: ActorId, partition: u16) {
        self.generation += 1;
        self.owners.insert(partition, Owner { actor, generation: self.generation });
    }

    pub fn release(&mut self, actor: ActorId, partition: u16) {
        if self.generation_of(actor, partition).is_some() {
            self.owners.remove(&partition);
        }
    }

    /// `None` if `actor` does not own the partition.
    pub fn generation_of(&self, actor: ActorId, partition: u16) -> Option<u64> {
        self.owners.get(&partition).filter(|owner| owner.actor == actor).map(|owner| owner.generation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u128, executable: u64) -> Member {
        Member {
            actor: ActorId(id),
            node: NodeId(id),
            job: JobId(1),
            classes: SortedSet::new(),
            build: Build { executable, ..Build::default() },
            release: executable.to_string(),
            versions: SortedMap::new(),
            endpoint: None,
            storage: String::new(),
            is_leaving: false,
            is_closed: false,
        }
    }

    fn directory(hosts: u128) -> Directory {
        let mut directory = Directory::default();
        for id in 1..=hosts {
            directory.join(member(id, 9));
        }
        directory
    }

    fn assigned(directory: &Directory) -> SortedSet<u128> {
        directory.assignment().into_iter().flatten().map(|actor| actor.0).collect()
    }

    #[test]
    fn no_partition_returns_to_an_older_build() {
        let mut directory = directory(1);
        let new = member(2, 5);
        assert!(directory.has_older_owner(new.build));
        directory.take(ActorId(1), 0);
        directory.join(new.clone());
        assert!(directory.is_upgrading());
        // The old program ends and starts again, and a node joins.
        directory.remove(ActorId(1));
        for member in [member(3, 5), member(4, 9)] {
            directory.join(member);
        }
        assert_eq!((assigned(&directory), directory.is_upgrading()), ([2, 3].into(), false));
        for executable in 100..400 {
            directory.join(member(5, executable));
        }
        directory.remove(ActorId(5));
        assert_eq!((assigned(&directory), directory.executables.len()), ([2, 3].into(), EXECUTABLES_MAX + 2));
    }

    #[test]
    fn a_host_stays_until_the_last_dependent_has_ended() {
        for seed in 0..200 {
            let mut directory = Directory::default();
            let mut random = fastrand::Rng::with_seed(seed);
            for job in 0..3 {
                directory.join(Member { job: JobId(job), ..member(job.into(), 9) });
            }
            for _ in 0..20 {
                let job = JobId(random.u32(..3));
                match random.u8(..3) {
                    0 => {
                        let other_job = JobId((job.0 + random.u32(1..3)) % 3);
                        directory.hand_over(job, other_job);
                    }
                    1 => directory.leave_unless_needed(job),
                    _ => {
                        directory.dependents.remove(&job);
                    }
                }
                assert!(directory.dependents.is_empty() || !assigned(&directory).is_empty(), "seed {seed}");
                assert!(!directory.dependents.iter().any(|job| directory.is_needed(*job)), "seed {seed}");
            }
        }
    }

    #[test]
    fn a_client_reaches_a_closed_host_only_in_its_own_drain() {
        let mut directory = directory(1);
        let own = JobId(1);
        let client = JobId(2);
        let generations = |directory: &Directory| [own, client].map(|job| Some(directory.route(job, 0)?.generation));
        directory.take(ActorId(1), 0);
        assert_eq!(generations(&directory), [Some(1 | PRIVILEGED), Some(1)]);
        assert_eq!([directory.close(own), directory.close(own)], [true, false]);
        assert_eq!(generations(&directory), [Some(1 | PRIVILEGED), None]);
        directory.hand_over(client, own);
        assert_eq!(generations(&directory), [Some(1 | PRIVILEGED); 2]);
    }

    #[test]
    fn only_an_older_host_with_another_interface_is_outdated() {
        let mut directory = directory(1);
        directory.join(Member { job: JobId(2), ..member(2, 5) });
        assert!(!directory.is_outdated_for(JobId(2), ActorId(1)));
        directory.members[1].build.interface = 1;
        assert!(directory.is_outdated_for(JobId(2), ActorId(1)) && !directory.is_outdated_for(JobId(1), ActorId(2)));
        directory.leave(JobId(2));
        assert!(!directory.is_outdated_for(JobId(2), ActorId(1)));
    }

    #[test]
    fn a_later_build_with_lower_versions_gets_no_partition() {
        let mut directory = directory(1);
        directory.members[0].build.versions = 2;
        directory.join(member(2, 5));
        assert_eq!(assigned(&directory), [1].into());
    }

    #[test]
    fn a_selected_release_gets_its_share() {
        let mut directory = directory(2);
        directory.join(member(3, 5));
        let mut share_of_new = |release: &str, percent| {
            directory.selection = Some(Selection { release: release.to_owned(), percent });
            directory.assignment().iter().filter(|host| **host == Some(ActorId(3))).count()
        };
        assert_eq!([share_of_new("9", 100), share_of_new("5", 10), share_of_new("5", 100)], [0, 13, 128]);
        assert_eq!([share_of_new("5", 0), share_of_new("gone", 100)], [0, 128]);
    }

    #[test]
    fn no_selection_gives_a_state_to_an_earlier_version() {
        let mut directory = directory(1);
        directory.members[0].versions.insert("Cart".to_owned(), 1);
        directory.join(Member { versions: [("Cart".to_owned(), 2)].into(), ..member(2, 5) });
        directory.selection = Some(Selection { release: "9".to_owned(), percent: 100 });
        assert_eq!((assigned(&directory), directory.selected()), ([2].into(), None));
    }

    #[test]
    fn a_rollback_of_replicas_takes_effect_with_the_first_one() {
        let replica = |id: u32, executable| Member { job: JobId(id), ..member(id.into(), executable) };
        let mut directory = Directory::default();
        for member in [replica(1, 9), replica(2, 5), replica(3, 9)] {
            directory.join_as_replica(member);
        }
        assert_eq!(assigned(&directory), [2].into());
        for id in [1, 3] {
            directory.evict(JobId(id));
        }
        directory.join_as_replica(replica(4, 9));
        assert_eq!(assigned(&directory), [4].into());
    }

    #[test]
    fn a_new_host_takes_only_its_own_share() {
        let before = directory(3).assignment();
        let after = directory(4).assignment();
        let moved: Vec<_> = before.iter().zip(&after).filter(|(before, after)| before != after).collect();
        assert!(moved.iter().all(|(_, after)| **after == Some(ActorId(4))));
        assert!((16..=48).contains(&moved.len()), "{}", moved.len());
    }

    #[test]
    fn a_partition_passes_on_after_its_release_or_the_lease() {
        let mut directory = directory(2);
        let none = SortedSet::new();
        for partition in 0..PARTITIONS {
            directory.take(ActorId(1), partition);
        }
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
        directory.members[1].build.class_count = 1;
        assert!(directory.assignment().iter().all(|host| *host == Some(ActorId(2))));
        directory.members[1].is_leaving = true;
        assert!(directory.assignment().iter().all(|host| *host == Some(ActorId(1))));
    }
}
