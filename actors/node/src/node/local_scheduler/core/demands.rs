//! The demands on this node, with an index of those that a pass must examine.
//!
//! A demand is *at rest* if it holds all requested leases and no other node is involved. An actor keeps its lease for life, so a
//! node can have ten thousand such demands. A pass examines only the active ones, which wait or have spilled.
//!
//! Invariant: every demand that is not at rest is active.

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::protocol::{workload::Workload, ClassId, InheritedPriority, JobShare, ProcessId};
use actinic_gcs::{JobId, Millis};

use super::{ClassDemand, DemandKey};

impl ClassDemand {
    /// Whether the demand is unaffected by time and by messages from other nodes.
    fn is_at_rest(&self) -> bool {
        self.unmet() == 0 && self.held > 0 && self.spilled.is_empty()
    }

    /// Whether the demand can be removed.
    fn is_over(&self) -> bool {
        self.want == 0 && self.held == 0 && self.spilled.is_empty()
    }

    /// Whether the demand requests leases, but was not repeated in time.
    fn is_late(&self, now: Millis) -> bool {
        self.want > 0 && self.until.is_some_and(|until| now >= until)
    }
}

#[derive(Default)]
pub(super) struct Demands {
    all: SortedMap<DemandKey, ClassDemand>,
    active: SortedSet<DemandKey>,
    /// Demands with a known task duration.
    timed: SortedSet<DemandKey>,
    /// Placed demands with an inherited priority.
    inheriting: SortedMap<DemandKey, InheritedPriority>,
    /// Number of demands of each owner.
    classes: SortedMap<ProcessId, usize>,
    /// The share of each job, and the number of its demands.
    jobs: SortedMap<JobId, (JobShare, usize)>,
}

impl Demands {
    pub(super) fn get(&self, key: &DemandKey) -> Option<&ClassDemand> {
        self.all.get(key)
    }

    /// Returns a demand for modification, and marks it as active.
    pub(super) fn change(&mut self, key: &DemandKey) -> Option<&mut ClassDemand> {
        let wanted = self.all.get_mut(key)?;
        self.active.insert(*key);
        Some(wanted)
    }

    /// Returns a demand for modification, and marks it as active. Inserts the result of `make` if the demand is missing.
    pub(super) fn change_or(&mut self, key: DemandKey, make: impl FnOnce() -> ClassDemand) -> &mut ClassDemand {
        self.active.insert(key);
        self.all.entry(key).or_insert_with(|| {
            *self.classes.entry(key.owner).or_insert(0) += 1;
            let wanted = make();
            let (_, count) = self.jobs.entry(wanted.code.job).or_insert((wanted.code.share, 0));
            *count += 1;
            wanted
        })
    }

    pub(super) fn set_work(&mut self, key: &DemandKey, work: Workload) {
        let Some(wanted) = self.all.get_mut(key) else { return };
        if work.task_us > 0 {
            self.timed.insert(*key);
        } else {
            self.timed.remove(key);
        }
        wanted.work = work;
    }

    pub(super) fn set_inherited_priority(&mut self, key: DemandKey, inherited: Option<InheritedPriority>) {
        if let Some(inherited) = inherited {
            self.inheriting.insert(key, inherited);
        } else {
            self.inheriting.remove(&key);
        }
    }

    /// The highest priority that each job has received with a demand. A demand at rest counts, since a task under one of its leases may
    /// wait for children.
    pub(super) fn inherited_priorities(&self, now: Millis) -> SortedMap<JobId, InheritedPriority> {
        let mut highest = SortedMap::new();
        for (key, &inherited) in &self.inheriting {
            if let Some(wanted) = self.all.get(key)
                && wanted.until.is_some_and(|until| now < until)
            {
                let of_job = highest.entry(wanted.code.job).or_insert(inherited);
                *of_job = inherited.max(*of_job);
            }
        }
        highest
    }

    pub(super) fn remove(&mut self, key: &DemandKey) {
        let Some(wanted) = self.all.remove(key) else { return };
        if let Some((_, left)) = self.jobs.get_mut(&wanted.code.job) {
            *left -= 1;
            if *left == 0 {
                self.jobs.remove(&wanted.code.job);
            }
        }
        self.active.remove(key);
        self.inheriting.remove(key);
        self.timed.remove(key);
        if let Some(left) = self.classes.get_mut(&key.owner) {
            *left -= 1;
            if *left == 0 {
                self.classes.remove(&key.owner);
            }
        }
    }

    pub(super) fn of_owner(&self, owner: ProcessId) -> usize {
        self.classes.get(&owner).copied().unwrap_or(0)
    }

    pub(super) fn has_several_jobs(&self) -> bool {
        self.jobs.len() > 1
    }

    pub(super) fn jobs(&self) -> impl Iterator<Item = (JobId, JobShare)> + '_ {
        self.jobs.iter().map(|(job, (share, _))| (*job, *share))
    }

    pub(super) fn owners(&self) -> impl Iterator<Item = ProcessId> + '_ {
        self.classes.keys().copied()
    }

    pub(super) fn remove_owner(&mut self, owner: ProcessId) {
        for key in &self.keys_of(owner) {
            self.remove(key);
        }
    }

    /// As [`Demands::remove_owner`], but a demand remains until its leases have ended.
    pub(super) fn withdraw_owner(&mut self, owner: ProcessId) {
        for key in self.keys_of(owner) {
            match self.change(&key) {
                Some(wanted) if wanted.held > 0 => wanted.want = 0,
                _ => self.remove(&key),
            }
        }
    }

    fn keys_of(&self, owner: ProcessId) -> Vec<DemandKey> {
        let from = DemandKey { owner, class: ClassId(0), placed: false };
        self.all.range(from..).map(|(key, _)| *key).take_while(|key| key.owner == owner).collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&DemandKey, &ClassDemand)> {
        self.all.iter()
    }

    /// Demands that a pass must examine.
    pub(super) fn active(&self) -> impl Iterator<Item = (&DemandKey, &ClassDemand)> {
        self.active.iter().filter_map(|key| self.all.get_key_value(key))
    }

    /// Demands with a known task duration.
    pub(super) fn timed(&self) -> impl Iterator<Item = (&DemandKey, &ClassDemand)> {
        self.timed.iter().filter_map(|key| self.all.get_key_value(key))
    }

    /// Stops granting leases to placed demands that were not repeated in time. Such a demand is removed once it holds no lease.
    pub(super) fn forget_late(&mut self, now: Millis) {
        let late: Vec<DemandKey> =
            self.active().filter(|(_, wanted)| wanted.is_late(now)).map(|(key, _)| *key).collect();
        for key in late {
            if let Some(wanted) = self.all.get_mut(&key) {
                wanted.want = 0;
            }
        }
    }

    /// After a pass: removes finished demands, and marks the demands at rest as inactive.
    pub(super) fn settle(&mut self) {
        let over: Vec<DemandKey> = self.active().filter(|(_, wanted)| wanted.is_over()).map(|(key, _)| *key).collect();
        for key in &over {
            self.remove(key);
        }
        let Self { all, active, .. } = self;
        active.retain(|key| all.get(key).is_some_and(|wanted| !wanted.is_at_rest()));
    }

    pub(super) fn sanity_check(&self) {
        let not_at_rest = self.all.iter().filter(|(_, wanted)| !wanted.is_at_rest());
        for (key, _) in not_at_rest {
            assert!(self.active.contains(key), "a demand that is not at rest is active");
        }
        assert!(self.active.iter().all(|key| self.all.contains_key(key)), "an active demand exists");
        let timed = self.all.iter().filter(|(_, wanted)| wanted.work.task_us > 0).map(|(key, _)| *key);
        assert!(timed.eq(self.timed.iter().copied()), "`timed` lists the demands with a known task duration");
        assert_eq!(self.classes.values().sum::<usize>(), self.all.len(), "`classes` counts the demands of each owner");
    }
}
