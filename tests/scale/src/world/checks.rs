//! The conditions that must always hold.
//!
//! Checks the invariants of the cores that an event has affected. At the end it checks the whole cluster: no lost
//! tasks, no leaked leases, and no workers of ended jobs.

use actinic_gcs::{resources::CPU, Millis};

use super::World;

impl World {
    pub(super) fn check_node(&self, at: u32) {
        if self.settings.check {
            let node = &self.nodes[at as usize];
            node.local.sanity_check();
            node.pool.sanity_check();
        }
    }

    pub(super) fn check_process(&self, process: u32) {
        if self.settings.check {
            self.procs[process as usize].submit.sanity_check();
        }
    }

    /// The violated conditions in a cluster without living drivers.
    pub(crate) fn leaks(&self) -> Vec<String> {
        let mut found = Vec::new();
        for node in self.nodes.iter().filter(|node| node.alive) {
            let load = node.local.load(Millis(0), 0, 0);
            let free = load.free.of(CPU);
            let all = self.resources().of(CPU);
            if free != all {
                let held = node.local.held().join(", ");
                found.push(format!("node {}: {} of {} CPUs are free: {held}", node.id.0, free.units(), all.units()));
            }
            if load.waiting > 0 {
                found.push(format!(
                    "node {}: {} leases are wanted: {:?}",
                    node.id.0,
                    load.waiting,
                    node.local.waiting()
                ));
            }
            if !node.pool.is_empty() {
                found.push(format!("node {}: {} workers are left", node.id.0, node.pool.len()));
            }
        }
        found
    }

    /// Describes the unfinished tasks of a driver.
    pub(crate) fn left_of(&self, driver: u32) -> String {
        let proc = &self.procs[driver as usize];
        let Some(program) = proc.program() else { return String::new() };
        let left = program.progress.left();
        let some: Vec<String> = left
            .iter()
            .take(5)
            .map(|number| {
                let (task, class, _) = program.plan.task(program.id, *number);
                let worker = proc.submit.worker_of(task.id);
                format!("{number} (class {class}, at {worker:?})")
            })
            .collect();
        let class = left.first().map_or(0, |number| program.plan.task(program.id, *number).1);
        let explained = proc.submit.explain(&program.plan.classes[class]);
        format!("{} tasks of driver {} are left: {}; {explained:?}", left.len(), proc.id, some.join(", "))
    }

    /// Whether the process of a driver is alive.
    pub(crate) fn is_alive(&self, driver: u32) -> bool {
        self.procs[driver as usize].alive
    }

    /// The number of a driver's tasks that ended, and of those that failed.
    pub(crate) fn outcome(&self, driver: u32) -> (u32, u32) {
        self.procs[driver as usize].program().map_or((0, 0), |program| (program.progress.done, program.progress.failed))
    }

    /// The submission time and the end time of each task of a driver with objects.
    pub(crate) fn times(&self, driver: u32) -> &[(u64, u64)] {
        self.procs[driver as usize].program().map_or(&[], |program| &program.times)
    }

    /// The nodes on which tasks have run.
    pub(crate) fn nodes_that_ran(&self) -> u32 {
        let with_work = self.procs.iter().filter(|proc| proc.run_queue.ran_ns() > 0).map(|proc| proc.node);
        with_work.collect::<std::collections::BTreeSet<u32>>().len() as u32
    }
}
