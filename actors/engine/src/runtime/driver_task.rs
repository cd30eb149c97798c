//! The parent of everything that is submitted outside of tasks. In a driver, it is the driver's task; each worker has its own.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use actinic_gcs::{ObjectId, PlacementGroupId, TaskId};

use super::engine::EngineConfig;

/// The number of engines that this process has started.
static ENGINES: AtomicU32 = AtomicU32::new(0);

pub struct DriverTask {
    id: TaskId,
    /// The source of new ids. It differs between the engines of a process, since the references of different engines can be mixed.
    seed: TaskId,
    children: AtomicU64,
    puts: AtomicU32,
    groups: AtomicU64,
}

impl DriverTask {
    /// The task of an engine with this configuration. A simulation gives a `number`, so that its ids repeat in each run.
    pub(super) fn of(config: &EngineConfig, number: Option<u32>) -> Self {
        let driver = TaskId::driver(config.job);
        let id = match &config.cluster {
            Some(cluster) if !cluster.is_driver() => {
                let me = cluster.me();
                let node_low = me.node.0 as u64;
                let node_high = (me.node.0 >> 64) as u64;
                driver.child(node_low).child(node_high).child(u64::from(me.worker.0))
            }
            _ => driver,
        };
        let number = number.unwrap_or_else(|| ENGINES.fetch_add(1, Ordering::Relaxed));
        let seed = id.attempt(number);
        Self { id, seed, children: AtomicU64::new(0), puts: AtomicU32::new(0), groups: AtomicU64::new(0) }
    }

    #[must_use]
    pub fn id(&self) -> TaskId {
        self.id
    }

    #[inline]
    pub(super) fn next_child(&self) -> TaskId {
        let earlier = self.children.fetch_add(1, Ordering::Relaxed);
        self.seed.child(earlier + 1)
    }

    #[inline]
    pub(super) fn next_put(&self) -> ObjectId {
        let earlier = self.puts.fetch_add(1, Ordering::Relaxed);
        ObjectId::of_put(self.seed, earlier + 1)
    }

    pub(super) fn next_group(&self) -> PlacementGroupId {
        let earlier = self.groups.fetch_add(1, Ordering::Relaxed);
        PlacementGroupId::of_task(self.seed, earlier + 1)
    }
}
