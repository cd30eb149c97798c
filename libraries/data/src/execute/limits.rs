//! `Limits`: the settings of a pipeline as a whole, and their defaults on a cluster.

use actinic::{
    resources::{CPU, MEMORY},
    Runtime,
};

/// The default memory limit per CPU: enough for two blocks of the default size, each with its copies.
const BYTES_PER_CPU: f64 = (256 << 20) as f64;
/// The lower bound of the default memory limit.
const DEFAULT_MEMORY_BYTES_MIN: u64 = 1 << 30;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) block_bytes: u64,
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) parallelism: Option<usize>,
    /// The total number of actors in all pools.
    pub(crate) actors: usize,
    /// Whether a resumed write checks that the functions have not changed.
    pub(crate) checks_functions: bool,
    pub(crate) shows_progress: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            block_bytes: 16 << 20,
            memory_bytes: None,
            parallelism: None,
            actors: 0,
            checks_functions: true,
            shows_progress: true,
        }
    }
}

impl Limits {
    pub(crate) fn blocks_max(&self, rt: &Runtime) -> usize {
        let blocks = self.parallelism.unwrap_or_else(|| {
            let cpus = rt.cluster_resources().of(CPU).units() as usize;
            2 * self.actors.max(cpus)
        });
        blocks.max(1)
    }

    pub(crate) fn memory_bytes(&self, rt: &Runtime) -> u64 {
        self.memory_bytes.unwrap_or_else(|| {
            let resources = rt.cluster_resources();
            let workers = resources.of(CPU).units().max(self.actors as f64);
            let half_of_memory = resources.of(MEMORY).units() / 2.0;
            let bytes = (BYTES_PER_CPU * workers).min(half_of_memory) as u64;
            bytes.max(DEFAULT_MEMORY_BYTES_MIN)
        })
    }

    /// The CPUs that a built-in step requests. It is zero if there is a pool, since the pool's actors may hold all CPUs.
    pub(crate) fn task_cpus(&self) -> f64 {
        if self.actors == 0 {
            1.0
        } else {
            0.0
        }
    }
}
