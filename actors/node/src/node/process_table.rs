//! The processes of a node: its workers, and the drivers that are connected to it.

use std::sync::{
    atomic::{AtomicU32, Ordering},
    Arc,
};

use actinic_actors_base::{recent::Recent, sorted::SortedMap};
use actinic_actors_wire::protocol::{run_dir::NodeRunDir, Endpoints, JobCode, NodeToNode, ProcessId};
use actinic_gcs::{spec::JobOutcome, JobId, NodeId, WorkerId};
use parking_lot::{Mutex, RwLock};

use super::cgroups::Cgroups;

pub(super) struct ProcessTable {
    node: NodeId,
    /// Whether processes of other nodes on this machine must not use the sockets of this node's processes.
    is_apart: bool,
    /// The host on which workers accept connections from other machines. `None` if only the node's port can be reached.
    host: Option<String>,
    /// `None` if resources are only counted.
    pub(super) cgroups: Option<Cgroups>,
    codes: RwLock<SortedMap<WorkerId, Arc<JobCode>>>,
    /// Addresses at which workers accept connections from other machines.
    addresses: RwLock<SortedMap<WorkerId, String>>,
    next_driver: AtomicU32,
    workers: AtomicU32,
    /// The latest jobs that have ended with their driver on this node.
    ended: Mutex<Recent<JobId, (), 1_024>>,
    outcomes: Mutex<Outcomes>,
}

#[derive(Default)]
struct Outcomes {
    /// What each connected driver has announced. It stays however many later jobs end.
    announced: SortedMap<JobId, JobOutcome>,
    /// The latest jobs whose driver's connection has closed.
    taken: Recent<JobId, (), 4_096>,
}

impl ProcessTable {
    pub(super) fn new(node: NodeId, is_apart: bool, host: Option<String>, cgroups: Option<Cgroups>) -> Self {
        Self {
            node,
            is_apart,
            host,
            cgroups,
            codes: RwLock::default(),
            addresses: RwLock::default(),
            next_driver: AtomicU32::new(ProcessId::FIRST_DRIVER),
            workers: AtomicU32::new(0),
            ended: Mutex::default(),
            outcomes: Mutex::default(),
        }
    }

    /// The number of a new driver.
    pub(super) fn next_driver(&self) -> WorkerId {
        WorkerId(self.next_driver.fetch_add(1, Ordering::Relaxed))
    }

    /// Adds a process, or changes its job.
    pub(super) fn insert(&self, worker: WorkerId, code: &JobCode) {
        self.codes.write().insert(worker, Arc::new(code.clone()));
    }

    /// Removes a process that has ended. Returns its job, or `None` if the process was already removed.
    pub(super) fn remove(&self, worker: WorkerId) -> Option<Arc<JobCode>> {
        let code = self.codes.write().remove(&worker)?;
        self.addresses.write().remove(&worker);
        Some(code)
    }

    /// A driver announces the outcome of its job. Returns that outcome if the job has ended already.
    pub(super) fn announce_outcome(&self, job: JobId, outcome: JobOutcome) -> Option<JobOutcome> {
        let mut outcomes = self.outcomes.lock();
        if outcomes.taken.contains(&job) {
            return Some(outcome);
        }
        outcomes.announced.insert(job, outcome);
        None
    }

    /// Records that the connection of a job's driver has closed, and returns the announced outcome. A job without one counts as succeeded.
    pub(super) fn take_outcome(&self, job: JobId) -> JobOutcome {
        let mut outcomes = self.outcomes.lock();
        outcomes.taken.insert(job, ());
        outcomes.announced.remove(&job).unwrap_or(JobOutcome::Succeeded)
    }

    /// The job that a process belongs to.
    pub(super) fn code_of(&self, worker: WorkerId) -> Option<Arc<JobCode>> {
        self.codes.read().get(&worker).cloned()
    }

    /// Jobs with a driver on this node.
    pub(super) fn jobs(&self) -> Vec<JobId> {
        let codes = self.codes.read();
        codes.iter().filter(|(worker, _)| worker.0 >= ProcessId::FIRST_DRIVER).map(|(_, code)| code.job).collect()
    }

    /// A job has ended with its driver. Call this before the connected nodes are notified. Otherwise a node that connects at that
    /// time might not be notified at all.
    pub(super) fn on_job_ended(&self, job: JobId) {
        self.ended.lock().insert(job, ());
    }

    /// The first messages to a node that has connected. They list ended jobs, since that node may have missed an end and still run tasks.
    pub(super) fn first_messages(&self) -> Vec<NodeToNode> {
        self.ended.lock().keys().map(NodeToNode::JobEnded).collect()
    }

    /// The host on which workers can accept connections from other machines.
    pub(super) fn host(&self) -> Option<String> {
        self.host.clone()
    }

    /// A worker accepts connections from other machines at this address.
    pub(super) fn on_listening(&self, worker: WorkerId, address: String) {
        self.addresses.write().insert(worker, address);
    }

    /// Addresses of a process of this node, as the process `owner` can use them. The sockets are in `folder`.
    pub(super) fn endpoints_of(&self, process: ProcessId, owner: ProcessId, folder: &NodeRunDir) -> Endpoints {
        let may_owner_use_sockets = owner.node == self.node || !self.is_apart;
        let may_use_socket = process.node == self.node && may_owner_use_sockets;
        let socket = may_use_socket.then(|| folder.process_socket(process.worker).to_string_lossy().into_owned());
        Endpoints { socket, address: self.addresses.read().get(&process.worker).cloned() }
    }

    /// Number of worker processes.
    pub(super) fn workers(&self) -> u32 {
        self.workers.load(Ordering::Relaxed)
    }

    pub(super) fn set_workers(&self, count: u32) {
        self.workers.store(count, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announced_failure_outlasts_any_number_of_later_jobs() {
        let processes = ProcessTable::new(NodeId(1), false, None, None);
        let failed = JobOutcome::Failed { message: "it has lost calls".to_owned() };
        processes.announce_outcome(JobId(0), failed.clone());
        for job in 1..10_000 {
            processes.take_outcome(JobId(job));
        }
        assert_eq!(processes.take_outcome(JobId(0)), failed);
    }

    #[test]
    fn a_node_that_connects_is_notified_of_ended_jobs() {
        let processes = ProcessTable::new(NodeId(1), false, None, None);
        assert!(processes.first_messages().is_empty());
        processes.on_job_ended(JobId(7));
        processes.on_job_ended(JobId(8));
        let messages = processes.first_messages();
        assert!(
            matches!(messages[..], [NodeToNode::JobEnded(JobId(7)), NodeToNode::JobEnded(JobId(8))]),
            "{messages:?}"
        );
    }
}
