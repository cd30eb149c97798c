//! Enforces a forced cancel, a time limit, a kill or a restart in a worker that does not react, such as a stopped process.
//!
//! A worker that runs asks to be killed if its user code is stuck. So the node only checks that the worker runs.

use actinic_actors_wire::protocol::{NodeToNode, NodeToWorker, ProcessId, GRACE};
use actinic_gcs::WorkerId;
use actix::prelude::*;

use super::{NodeShared, WorkerPool, WorkerPoolEvent};

/// Work in `process` was ended by force.
pub(in crate::node) fn enforce(shared: &NodeShared, process: ProcessId) {
    if process.node == shared.spec.id {
        shared.pool(WorkerPoolEvent::Forced(process.worker));
    } else {
        shared.router.to_node(process.node, &NodeToNode::Forced(process));
    }
}

impl WorkerPool {
    pub(super) fn ping(&mut self, worker: WorkerId, ctx: &mut Context<Self>) {
        if self.pinged.contains_key(&worker) || !self.running.contains_key(&worker) || self.core.is_shared(worker) {
            return;
        }
        self.shared.router.to_process(ProcessId { node: self.shared.spec.id, worker }, NodeToWorker::Ping);
        let timer = ctx.run_later(GRACE, move |pool, ctx| {
            pool.pinged.remove(&worker);
            ctx.notify(WorkerPoolEvent::Kill(worker, "it did not react when its work was ended by force".to_owned()));
        });
        self.pinged.insert(worker, timer);
    }

    pub(super) fn on_pong(&mut self, worker: WorkerId, ctx: &mut Context<Self>) {
        if let Some(timer) = self.pinged.remove(&worker) {
            ctx.cancel_future(timer);
        }
    }
}
