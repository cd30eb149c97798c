//! The parent of everything that is submitted outside of tasks: the driver's task, or a task of the worker's own.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use actinic_gcs::{ObjectId, PlacementGroupId, TaskId};

use super::engine::EngineConfig;

/// The number of engines that this process has started.
static ENGINES: AtomicU32 = AtomicU32::new(0);

pub struct DriverTask {
    id: TaskId,
    /// The source of new ids. It differs between the engines of a process, since their references can meet.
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
                driver.child(me.node.0 as u64).child((me.node.0 >> 64) as u64).child(u64::from(me.worker.0))
            }
            _ => driver,
        };
        let seed = id.attempt(number.unwrap_or_else(|| ENGINES.fetch_add(1, Ordering::Relaxed)));
        Self { id, seed, children: AtomicU64::new(0), puts: AtomicU32::new(0), groups: AtomicU64::new(0) }
    }

    #[must_use]
    pub fn id(&self) -> TaskId {
        self.id
    }

    #[inline]
    pub(super) fn next_child(&self) -> TaskId {
        self.seed.child(self.children.fetch_add(1, Ordering::Relaxed) + 1)
    }

    #[inline]
    pub(super) fn next_put(&self) -> ObjectId {
        ObjectId::of_put(self.seed, self.puts.fetch_add(1, Ordering::Relaxed) + 1)
    }

    pub(super) fn next_group(&self) -> PlacementGroupId {
        PlacementGroupId::of_task(self.seed, self.groups.fetch_add(1, Ordering::Relaxed) + 1)
    }
}
