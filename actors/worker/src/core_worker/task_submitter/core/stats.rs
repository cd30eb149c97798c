//! Queries about tasks and leases.

use actinic_actors_base::sorted::OrderBy;
use actinic_actors_wire::protocol::{ClassSpec, LeaseId, ProcessId};
use actinic_gcs::{NodeId, TaskId};

use super::{leases::HeldLease, waiting::ADDITIONAL_MAX, QueuedTask, TaskSubmitterCore, DEPTH_MAX};

impl<T: QueuedTask + Clone> TaskSubmitterCore<T> {
    /// The worker that has the task.
    #[must_use]
    pub fn worker_of(&self, task: TaskId) -> Option<ProcessId> {
        for (_, held) in self.held.iter() {
            let has_task = held.additional.tasks.contains_key(&task)
                || held.under_way.iter().any(|sent| sent.entry.task.id() == task);
            if has_task {
                return Some(held.worker);
            }
        }
        None
    }

    /// The stealable tasks at a worker, with their leases.
    #[must_use]
    pub fn tasks_at(&self, worker: ProcessId) -> Vec<(LeaseId, T)> {
        let mut tasks = Vec::new();
        for (_, held) in self.held.iter().filter(|(_, held)| held.worker == worker) {
            tasks.extend(held.under_way.iter().map(|sent| (held.lease, sent.entry.task.clone())));
        }
        tasks
    }

    /// Why a task of this class has not started.
    #[must_use]
    pub fn explain(&self, class: &ClassSpec) -> Option<String> {
        let id = self.index.by_spec.get(class)?;
        let state = self.classes.get(id)?;
        let unschedulable = match &state.unschedulable {
            Some(why) => format!("; {why}"),
            None => String::new(),
        };
        Some(format!(
            "it waits for {}: {} tasks of its kind are queued here, {} workers are leased for them, {} are wanted{unschedulable}",
            state.spec,
            state.queue.len(),
            state.leases,
            state.notified
        ))
    }

    /// The leased workers on a node.
    #[must_use]
    pub fn workers_on(&self, node: NodeId) -> Vec<ProcessId> {
        self.held.iter().map(|(_, held)| held.worker).filter(|worker| worker.node == node).collect()
    }

    /// The leases of a worker.
    #[must_use]
    pub fn leases_on(&self, worker: ProcessId) -> Vec<LeaseId> {
        let mut leases: Vec<LeaseId> =
            self.held.iter().filter(|(_, held)| held.worker == worker).map(|(_, held)| held.lease).collect();
        leases.order();
        leases
    }

    /// Whether any task is at a worker.
    #[must_use]
    pub fn has_under_way(&self) -> bool {
        self.under_way > 0
    }

    /// Whether any task is queued.
    #[must_use]
    pub fn has_queued(&self) -> bool {
        self.queued > 0
    }

    /// Whether any task is queued, or any lease is held. If the process ends now, its tasks are lost, and no other owner can use the
    /// leased workers.
    #[must_use]
    pub fn uses_workers(&self) -> bool {
        self.has_queued() || self.holds_any()
    }

    /// Whether any lease is held.
    #[must_use]
    pub fn holds_any(&self) -> bool {
        self.held.len() > 0
    }

    /// Checks the invariants.
    ///
    /// # Panics
    /// If one is violated.
    pub fn sanity_check(&self) {
        for (slot, held) in self.held.iter() {
            let class = &self.classes[&held.class];
            assert!(held.under_way.len() <= DEPTH_MAX, "the number of tasks in flight is limited");
            assert!(held.additional.tasks.len() <= ADDITIONAL_MAX, "the number of additional tasks is limited");
            assert_eq!(held.load_us, held.under_way.iter().map(|sent| sent.share_us).sum::<u64>());
            let rank = if held.is_usable() { Some(held.rank()) } else { None };
            assert_eq!(class.ready.rank(slot), rank, "the heap has the current load of each usable lease");
            let counted = if held.stall.stalled { held.under_way.front().map(|sent| sent.entry.key) } else { None };
            assert_eq!(held.counted, counted, "a stalled lease is counted by its first task");
            assert!(held.is_lingering || !held.is_empty(), "an idle lease has a timer");
            assert!(held.is_watched || held.is_fresh || held.under_way.is_empty(), "a busy lease has a timer");
        }
        for (id, class) in &self.classes {
            let leases = || self.held.iter().map(|(_, held)| held).filter(|held| held.class == *id);
            let open = class.queue.len() + leases().map(HeldLease::in_flight).sum::<usize>();
            let stalled = leases().filter(|held| held.counted.is_some()).count();
            class.pace.sanity_check(open, stalled);
            class.ready.sanity_check();
            if let Some(spread) = &class.spread {
                spread.sanity_check(class.ready.len());
            }
            assert_eq!(class.ready.len(), leases().filter(|held| held.is_usable()).count());
            assert_eq!(class.leases as usize, leases().count(), "the leases of a class are counted");
            let remote = match self.home {
                Some(home) => leases().filter(|held| held.lease.node != home).count(),
                None => 0,
            };
            assert_eq!(class.remote as usize, remote, "the leases on other nodes are counted");
            assert_eq!(class.is_touched, self.touched.contains(id), "changed classes are listed");
            class.queue.sanity_check();
        }
        let queued: usize = self.classes.values().map(|class| class.queue.len()).sum();
        let under_way: usize = self.held.iter().map(|(_, held)| held.in_flight()).sum();
        assert_eq!((queued, under_way), (self.queued, self.under_way), "queued tasks and tasks in flight are counted");
    }
}
