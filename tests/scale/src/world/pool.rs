//! A node's worker pool: starts, assigns and ends workers.
//!
//! Replaces `node/worker_pool.rs`, and simulates the transfer of the driver's executable.

use std::sync::Arc;

use actinic_actors::{
    node::{
        global_scheduler::GlobalSchedulerEvent,
        local_scheduler::LocalSchedulerEvent,
        worker_pool::{core::WorkerPoolEffect, WorkerPoolEvent},
    },
    protocol::{ExecutableHash, JobCode, NodeToNode, NodeToWorker, ProcessId, WorkerToNode},
};
use actinic_gcs::WorkerId;

use super::{
    events::{Event, Up},
    node::{NodeSim, CHECK_NS, MAIN, PART_BYTES, PROCESSES},
    World,
};
use crate::meter::Core;

impl World {
    pub(super) fn on_pool(&mut self, at: u32, event: WorkerPoolEvent) {
        let now = self.millis(at);
        let node = &mut self.nodes[at as usize];
        if !node.alive {
            return;
        }
        let has_exe = node.has_exe;
        let core = &mut node.pool;
        let mut effects = Vec::new();
        match event {
            WorkerPoolEvent::Lost(worker) => self.kill(at, worker),
            // Output is not simulated.
            WorkerPoolEvent::Flush { .. } => {}
            WorkerPoolEvent::Part(exe, offset, bytes) => self.on_part(at, exe, offset, bytes.err()),
            event => self.meter.timed(Core::Pool, || match event {
                WorkerPoolEvent::Draining(_) => {}
                WorkerPoolEvent::Job(code, ahead) => core.on_job(&code, ahead, &mut effects),
                WorkerPoolEvent::Need(lease, purpose, code) => core.on_need(lease, purpose, &code, &mut effects),
                WorkerPoolEvent::Ended(lease, end) => core.on_ended(now, lease, end, &mut effects),
                WorkerPoolEvent::Ready(worker) => core.on_ready(now, worker, &mut effects),
                WorkerPoolEvent::JobEnded(job) => core.on_job_ended(job, &mut effects),
                WorkerPoolEvent::Node(node) => core.on_node(node, &mut effects),
                WorkerPoolEvent::Alive(nodes) => core.on_alive(&nodes, &mut effects),
                WorkerPoolEvent::NodeDied(node) => core.on_node_disconnected(node, &mut effects),
                WorkerPoolEvent::Keep(code) => core.on_keep(*code, has_exe, &mut effects),
                WorkerPoolEvent::Spread(from, exe, message) => core.on_spread(from, exe, message, &mut effects),
                WorkerPoolEvent::Release(exe) => core.on_release(exe, &mut effects),
                WorkerPoolEvent::MayExit(worker, question, may) => {
                    core.on_may_end(now, worker, question, may, &mut effects);
                }
                WorkerPoolEvent::Lost(_)
                | WorkerPoolEvent::Part(..)
                | WorkerPoolEvent::Kill(..)
                | WorkerPoolEvent::GpusFreed(_)
                | WorkerPoolEvent::Forced(_)
                | WorkerPoolEvent::Pong(_)
                | WorkerPoolEvent::Flush { .. } => {}
            }),
        }
        self.pool_effects(at, effects);
    }

    pub(super) fn pool_effects(&mut self, at: u32, effects: Vec<WorkerPoolEffect>) {
        for effect in effects {
            match effect {
                WorkerPoolEffect::Start(worker, code) => self.start_worker(at, worker, *code),
                WorkerPoolEffect::Assign(lease, worker) => {
                    let worker = ProcessId { node: self.nodes[at as usize].id, worker };
                    self.send_to_local(at, PROCESSES, LocalSchedulerEvent::Worker(lease, worker));
                }
                WorkerPoolEffect::Stop(worker) => self.stop(at, worker),
                WorkerPoolEffect::AskToExit(worker, question)
                | WorkerPoolEffect::AskRetiredToExit(worker, question) => {
                    let worker = ProcessId { node: self.nodes[at as usize].id, worker };
                    self.to_process(at, worker, NodeToWorker::MayExit { question, retired: false });
                }
                WorkerPoolEffect::CannotRunJob(job, why) => {
                    self.send_to_local(at, PROCESSES, LocalSchedulerEvent::CannotRunJob(job, Some(why)))
                }
                WorkerPoolEffect::Fit(job) => {
                    self.send_to_local(at, PROCESSES, LocalSchedulerEvent::CannotRunJob(job, None))
                }
                WorkerPoolEffect::Unused(_) | WorkerPoolEffect::KeepsGpuMemory(_) => {}
                WorkerPoolEffect::JobEnded(job) => {
                    self.send_to_global_at(at, PROCESSES, self.now, GlobalSchedulerEvent::JobEnded(job));
                }
                WorkerPoolEffect::Fetch(exe, from) => {
                    let offset = *self.nodes[at as usize].exe_arriving.get_or_insert(0);
                    self.to_node(at, from, NodeToNode::FetchExecutable { exe, offset });
                }
                WorkerPoolEffect::Spread(to, exe, message) => self.to_node(at, to, NodeToNode::Spread(exe, message)),
                WorkerPoolEffect::DropPieces(_) => self.nodes[at as usize].exe_arriving = None,
                WorkerPoolEffect::NoWorker(lease, why) => {
                    self.send_to_local(at, PROCESSES, LocalSchedulerEvent::NoWorker(lease, why))
                }
            }
        }
        let node = &mut self.nodes[at as usize];
        node.workers = node.pool.len() as u32;
        self.check_node(at);
    }

    pub(super) fn check_pool(&mut self, at: u32) {
        let now = self.millis(at);
        let node = &mut self.nodes[at as usize];
        if !node.alive {
            return;
        }
        self.queue.at(self.now + CHECK_NS, Event::PoolCheck(at));
        let core = &mut node.pool;
        let mut effects = Vec::new();
        self.meter.timed(Core::Pool, || core.on_time(now, &mut effects));
        self.pool_effects(at, effects);
        // Nodes check five times a second. This has an effect only after a loss.
        let is_alive = |node: &&NodeSim| node.alive;
        if self.nodes.iter().any(|node| !node.alive) {
            let alive = self.nodes.iter().filter(is_alive).map(|node| node.id).collect();
            self.send_to_pool(at, MAIN, WorkerPoolEvent::Alive(alive));
        }
    }

    fn start_worker(&mut self, at: u32, worker: WorkerId, code: JobCode) {
        let node = &mut self.nodes[at as usize];
        if node.has_exe {
            return self.spawn(at, worker, &code);
        }
        let mut effects = Vec::new();
        node.pool.on_code_missing(worker, code, &mut effects);
        self.pool_effects(at, effects);
    }

    pub(super) fn spawn(&mut self, at: u32, worker: WorkerId, code: &JobCode) {
        let node = &mut self.nodes[at as usize];
        node.codes.insert(worker, Arc::new(code.clone()));
        node.running.insert(worker);
        let more = if self.model.jitter == 0 { 0 } else { self.rng.below(self.model.start_ns) };
        self.queue.at(self.now + self.model.start_ns + more, Event::Started(at, worker));
    }

    fn on_part(&mut self, at: u32, exe: ExecutableHash, offset: u64, refused: Option<String>) {
        let bytes = self.model.exe_bytes;
        let node = &mut self.nodes[at as usize];
        let Some(come) = node.exe_arriving.as_mut().filter(|come| **come == offset) else { return };
        let mut effects = Vec::new();
        if let Some(why) = refused {
            node.pool.on_refused(exe, why, &mut effects);
            return self.pool_effects(at, effects);
        }
        *come += PART_BYTES;
        if *come < bytes {
            node.pool.on_piece(exe, &mut effects);
        } else {
            node.exe_arriving = None;
            node.has_exe = true;
            node.pool.on_code(exe, &mut effects);
        }
        self.pool_effects(at, effects);
    }

    /// A worker process has started: it connects, is accepted, and reports that it is ready.
    pub(super) fn on_started(&mut self, at: u32, worker: WorkerId) {
        let node = &self.nodes[at as usize];
        let Some(code) = node.codes.get(&worker).filter(|_| node.alive && node.running.contains(&worker)).cloned()
        else {
            return;
        };
        let number = self.add_process(at, ProcessId { node: node.id, worker }, code);
        self.send_up(number, Up::Frame(WorkerToNode::Ready { address: None }));
    }
}
