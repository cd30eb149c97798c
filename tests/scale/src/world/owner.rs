//! A process as the owner of tasks: the shell of the task submitter.
//!
//! Replaces the parts of `core_worker.rs` and `core_worker/dispatch.rs` for tasks, leases and lost workers, and runs a
//! driver's program. A process handles one event at a time, and each takes some time.

use std::{collections::VecDeque, sync::Arc};

use actinic_actors::{
    core_worker::{
        objects::directory::core::DirectoryCore,
        task_submitter::core::{TaskSubmitterCore, TaskSubmitterEffect},
    },
    protocol::{
        objects::ObjectUpdate, workload::InputBytes, ClassId, ClassSpec, JobCode, LeaseEnd, LeaseId, NodeToWorker,
        ProcessId,
    },
    sorted::SortedMap,
};
use actinic_gcs::{ActorId, Millis, TaskId};

use super::{
    actors::Script,
    connections::RemoteConnections,
    events::{Channel, Data, Down, Event, Up},
    refs::{References, SimRef},
    worker::WorkerQueue,
    World,
};
use crate::{
    meter::Core,
    model::MS,
    plan::{Plan, Progress, SimInput, SimTask},
};

/// The interval of the tick while tasks wait, as in `core_worker.rs`.
const BUSY_TICK_NS: u64 = MS;
/// The interval of the tick while tasks are in flight, as in `core_worker.rs`.
const WORK_TICK_NS: u64 = 5 * MS;
/// The interval of the tick while leases are held, as in `core_worker.rs`.
const IDLE_TICK_NS: u64 = 50 * MS;
/// The number of retries of a task after the loss of its worker, as in `core_worker.rs`.
const MAX_RETRIES: u32 = 3;
/// The number of tasks that a driver submits in one event.
const CHUNK: usize = 32;
/// The time for a frame without a task.
const RECEIVE_NS: u64 = 1_000;

/// A driver's program and its progress.
pub(super) struct Program {
    pub(super) id: TaskId,
    pub(super) plan: Plan,
    pub(super) progress: Progress,
    pub(super) ended_at: u64,
    /// The objects that its tasks read.
    inputs: Vec<SimInput>,
    /// The submission time and the end time of each task. Only for programs with objects.
    pub(super) times: Vec<(u64, u64)>,
    ready: VecDeque<u32>,
}

/// A process: a driver or a worker.
pub(super) struct Proc {
    pub(super) id: ProcessId,
    pub(super) node: u32,
    pub(super) is_driver: bool,
    pub(super) alive: bool,
    /// Whether it has reported that it may end, and has had no work since.
    pub(super) parts: bool,
    pub(super) code: Arc<JobCode>,
    pub(super) submit: TaskSubmitterCore<SimTask>,
    pub(super) run_queue: WorkerQueue,
    pub(super) directory: DirectoryCore,
    pub(super) refs: References,
    pub(super) remote_connections: RemoteConnections,
    /// The actors that run in it, and those that it creates.
    pub(super) hosted: SortedMap<ActorId, LeaseId>,
    pub(super) script: Script,
    pub(super) groups_left: u32,
    pub(super) free_at: u64,
    classes: Vec<ClassId>,
    retries: SortedMap<TaskId, u32>,
    program: Option<Program>,
    epoch_ms: u64,
    ticking: bool,
    notified: bool,
}

impl Proc {
    pub(super) fn new(id: ProcessId, node: u32, code: Arc<JobCode>, epoch_ms: u64) -> Self {
        let mut submit = TaskSubmitterCore::at(id.node);
        let classes = vec![submit.class(&crate::plan::plain())];
        Self {
            id,
            node,
            parts: false,
            is_driver: code.driver == id,
            alive: true,
            code,
            submit,
            run_queue: WorkerQueue::default(),
            directory: DirectoryCore::default(),
            refs: References::new(id),
            remote_connections: RemoteConnections::default(),
            hosted: SortedMap::new(),
            script: Script::default(),
            groups_left: 0,
            free_at: 0,
            classes,
            retries: SortedMap::new(),
            program: None,
            epoch_ms,
            ticking: false,
            notified: false,
        }
    }

    pub(super) fn begin(&mut self, id: TaskId, plan: Plan) {
        self.classes = plan.classes.iter().map(|spec| self.submit.class(spec)).collect();
        let (progress, first) = Progress::new(&plan);
        let ready = first.into();
        let times = if plan.objects.is_empty() { Vec::new() } else { vec![(0, 0); plan.len() as usize] };
        self.program = Some(Program { id, plan, progress, ended_at: 0, inputs: Vec::new(), times, ready });
    }

    pub(super) fn has_objects(&mut self, inputs: Vec<SimInput>) {
        if let Some(program) = &mut self.program {
            program.inputs.clone_from(&inputs);
        }
    }

    pub(super) fn program(&self) -> Option<&Program> {
        self.program.as_ref()
    }
}

impl World {
    pub(super) fn process_millis(&self, process: u32) -> Millis {
        Millis(self.procs[process as usize].epoch_ms + self.now / MS)
    }

    /// A driver submits ready tasks, a few at a time.
    pub(super) fn drive(&mut self, process: u32) {
        let proc = &mut self.procs[process as usize];
        if !proc.alive {
            return;
        }
        // One processor for submissions and results, like the measured rate.
        if proc.free_at > self.now {
            return self.queue.at(proc.free_at, Event::Drive(process));
        }
        let Some(program) = &mut proc.program else { return };
        let count = program.ready.len().min(CHUNK);
        let chunk: Vec<u32> = program.ready.drain(..count).collect();
        proc.free_at = self.now + count as u64 * self.model.submit_ns;
        let at = proc.free_at;
        let more = !program.ready.is_empty();
        let wait = program.plan.each_task_waits_ns;
        self.make_ready(process, chunk, wait);
        if more {
            self.queue.at(at, Event::Drive(process));
        }
    }

    fn make_ready(&mut self, process: u32, tasks: Vec<u32>, wait_ns: u64) {
        if tasks.is_empty() {
            return;
        }
        if wait_ns == 0 {
            return self.submit(process, &tasks);
        }
        self.queue.at(self.now + wait_ns, Event::Ready(process, tasks));
    }

    /// Like `TaskSubmitter::submit`, for each task.
    pub(super) fn submit(&mut self, process: u32, tasks: &[u32]) {
        if !self.procs[process as usize].alive {
            return;
        }
        let made: Vec<(SimTask, ClassId)> = tasks.iter().filter_map(|task| self.made(process, *task)).collect();
        for (task, _) in &made {
            self.task_takes(process, task.id);
        }
        self.submit_made(process, made);
    }

    /// A task of a driver with its class, which includes the node of a large input.
    fn made(&mut self, process: u32, number: u32) -> Option<(SimTask, ClassId)> {
        let now = self.now;
        let Proc { program, classes, submit, directory, .. } = &mut self.procs[process as usize];
        let program = program.as_mut()?;
        let (mut task, class, object) = program.plan.task(program.id, number);
        let Some(object) = object else { return Some((task, classes[class])) };
        if program.times[number as usize].0 == 0 {
            program.times[number as usize].0 = now;
        }
        let mut input = program.inputs[object as usize].clone();
        if program.plan.locality {
            let places = directory.places(input.stored).into_iter().map(|node| (node, input.bytes));
            input.known = InputBytes::new(input.bytes, places);
        }
        let near = input.known.home();
        task.input = Some(Box::new(input));
        if near.is_none() {
            return Some((task, classes[class]));
        }
        let spec = ClassSpec { near, ..program.plan.classes[class].clone() };
        let class = self.meter.timed(Core::Submit, || submit.class(&spec));
        Some((task, class))
    }

    pub(super) fn submit_made(&mut self, process: u32, tasks: Vec<(SimTask, ClassId)>) {
        let core = &mut self.procs[process as usize].submit;
        let mut effects = Vec::new();
        let mut notify = false;
        self.meter.timed(Core::Submit, || {
            for (task, class) in tasks {
                let before = effects.len();
                core.on_submit(class, task, &mut effects);
                notify |= core.settle_new(class, &mut effects) || effects.len() == before;
            }
        });
        if notify {
            self.notify(process);
        }
        self.carry_out(process, effects);
    }

    /// Like `TaskSubmitter::carry_out`. Tasks for one worker are sent together.
    pub(super) fn carry_out(&mut self, process: u32, effects: Vec<TaskSubmitterEffect<SimTask>>) {
        let mut runs: SortedMap<ProcessId, Vec<Data>> = SortedMap::new();
        for effect in effects {
            match effect {
                TaskSubmitterEffect::Demand(demand) => {
                    self.send_up(process, Up::Frame(actinic_actors::protocol::WorkerToNode::Demand(*demand)));
                }
                TaskSubmitterEffect::Return(lease) => {
                    self.send_up(
                        process,
                        Up::Frame(actinic_actors::protocol::WorkerToNode::Return(lease, LeaseEnd::Idle)),
                    );
                }
                TaskSubmitterEffect::Send { lease, worker, mut task, .. } => {
                    task.refs = self.send_args(process, task.id, worker);
                    runs.entry(worker).or_default().push(Data::Run(lease, task));
                }
                TaskSubmitterEffect::StealTasks { lease, worker, tasks } => {
                    self.send_data(process, worker, vec![Data::TakeBack(lease, tasks)]);
                }
                TaskSubmitterEffect::Cancelled(task) | TaskSubmitterEffect::Infeasible(task, _) => {
                    self.ended(process, &task, true)
                }
                TaskSubmitterEffect::Lost { task, .. } => self.lost(process, task),
                TaskSubmitterEffect::Discard(_) => {}
            }
        }
        for (worker, data) in runs {
            self.send_data(process, worker, data);
        }
        self.check_process(process);
    }

    /// Directly to a process of this machine or by a connection, otherwise relayed by the node.
    pub(super) fn send_data(&mut self, process: u32, to: ProcessId, data: Vec<Data>) {
        self.procs[process as usize].refs.contacted(to);
        let here = &self.procs[process as usize];
        let from = here.id;
        match self.by_id.get(&to).copied() {
            Some(number) if self.procs[number as usize].node == here.node => {
                self.count_data(&data);
                let takes = self.model.unix_ns;
                let event = Event::Down(number, Down::Data(from, data));
                self.post(Channel::Beside(process, number), self.now, takes, event);
            }
            _ => {
                if let Some(data) = self.send_directly(process, to, data) {
                    self.send_up(process, Up::Relay(to, data));
                }
            }
        }
    }

    // --- received messages -----------------------------------------------------------------------------------------

    /// A message has arrived. It is processed once the process is free.
    pub(super) fn on_down(&mut self, process: u32, down: Down) {
        let proc = &mut self.procs[process as usize];
        if !proc.alive {
            return;
        }
        let takes = match &down {
            Down::Data(_, data) => {
                let done = data.iter().filter(|one| matches!(one, Data::Done { .. })).count();
                done as u64 * self.model.done_ns
            }
            Down::Frame(_) | Down::ConnectionEnded(..) => RECEIVE_NS,
        };
        proc.free_at = proc.free_at.max(self.now) + takes;
        let at = proc.free_at;
        self.queue.at(at, Event::Decoded(process, down));
    }

    pub(super) fn on_received(&mut self, process: u32, down: Down) {
        if !self.procs[process as usize].alive {
            return;
        }
        let mut effects = Vec::new();
        match down {
            Down::Data(from, data) => return self.on_data(process, from, data),
            Down::ConnectionEnded(other, connection) => return self.on_connection_ended(process, other, connection),
            Down::Frame(NodeToWorker::Object(ObjectUpdate::Pinned { request, place })) => {
                return self.pinned(process, request, place.is_ok());
            }
            Down::Frame(NodeToWorker::Object(news)) => return self.on_object_update(process, news),
            Down::Frame(NodeToWorker::Group(group, news)) => return self.on_group_update(process, group, news),
            Down::Frame(
                frame @ (NodeToWorker::Host(_) | NodeToWorker::EndActor { .. } | NodeToWorker::Actor { .. }),
            ) => {
                return self.on_actor_status(process, frame);
            }
            Down::Frame(NodeToWorker::Granted { class, lease, worker, .. }) => {
                if self.reaches(process, worker, class, lease) {
                    self.granted(process, class, lease, worker);
                }
                return;
            }
            Down::Frame(NodeToWorker::Recall(lease)) => {
                if !self.procs[process as usize].remote_connections.defer_recall(lease) {
                    self.recalled(process, lease);
                }
                return;
            }
            Down::Frame(NodeToWorker::MayExit { question, .. }) => return self.may_end(process, question),
            Down::Frame(NodeToWorker::ResourceShortage { class, node, lacking }) => {
                self.procs[process as usize].submit.on_resource_shortage(class, node, lacking, &mut effects);
            }
            Down::Frame(NodeToWorker::SpreadNodes { class, nodes }) => {
                self.procs[process as usize].submit.on_spread_nodes(class, &nodes, &mut effects);
            }
            Down::Frame(NodeToWorker::Infeasible { class, reason }) => {
                self.procs[process as usize].submit.on_infeasible(class, &reason, &mut effects);
            }
            Down::Frame(NodeToWorker::ProcessDied { process: gone, .. }) => {
                self.procs[process as usize].refs.ended(gone);
                return self.on_process_died(process, gone);
            }
            Down::Frame(NodeToWorker::NodeDied { node, .. }) => {
                let mut gone = self.procs[process as usize].submit.workers_on(node);
                gone.extend(self.procs[process as usize].refs.known_on(node));
                gone.extend(self.procs[process as usize].remote_connections.known_on(node));
                gone.sort_unstable();
                gone.dedup();
                for gone in gone {
                    self.on_process_died(process, gone);
                }
                return;
            }
            Down::Frame(_) => {}
        }
        self.carry_out(process, effects);
    }

    /// A worker is leased and has a route.
    pub(super) fn granted(&mut self, process: u32, class: ClassId, lease: LeaseId, worker: ProcessId) {
        let now = self.process_millis(process);
        let mut effects = Vec::new();
        let core = &mut self.procs[process as usize].submit;
        self.meter.timed(Core::Submit, || core.on_granted(now, class, lease, worker, &mut effects));
        self.notify(process);
        self.carry_out(process, effects);
    }

    pub(super) fn recalled(&mut self, process: u32, lease: LeaseId) {
        let core = &mut self.procs[process as usize].submit;
        let mut effects = Vec::new();
        self.meter.timed(Core::Submit, || core.on_recalled(lease, &mut effects));
        self.carry_out(process, effects);
    }

    fn on_process_died(&mut self, process: u32, gone: ProcessId) {
        self.remote_process_died(process, gone);
        let core = &mut self.procs[process as usize].submit;
        let mut effects = Vec::new();
        self.meter.timed(Core::Submit, || {
            core.on_process_died(gone, &mut effects);
            core.settle(&mut effects);
        });
        self.carry_out(process, effects);
        self.refs_gone(process, gone);
        self.notify(process);
    }

    fn on_data(&mut self, process: u32, from: ProcessId, data: Vec<Data>) {
        self.procs[process as usize].refs.contacted(from);
        let mut runs = Vec::new();
        let mut dones = Vec::new();
        for one in data {
            match one {
                Data::Run(lease, task) => runs.push((lease, task)),
                Data::Done { lease, task, ran_us, refs } => dones.push((lease, task, ran_us, refs)),
                one @ (Data::Release(..) | Data::Borrow(_) | Data::Fetch(_) | Data::Object(..)) => {
                    self.on_reference_message(process, from, one);
                }
                Data::GivenUp(names) => self.on_connections_closed(process, from, &names),
                Data::TakeBack(lease, tasks) => self.give_back(process, from, lease, &tasks),
                Data::GivenBack(lease, tasks) => {
                    let now = self.process_millis(process);
                    let core = &mut self.procs[process as usize].submit;
                    let mut effects = Vec::new();
                    self.meter.timed(Core::Submit, || core.on_tasks_stolen(now, lease, &tasks, &mut effects));
                    self.carry_out(process, effects);
                    self.notify(process);
                }
            }
        }
        if !runs.is_empty() {
            self.take_in(process, from, runs);
        }
        if !dones.is_empty() {
            self.on_done(process, from, &dones);
        }
    }

    fn on_done(&mut self, process: u32, from: ProcessId, dones: &[(LeaseId, TaskId, u64, Vec<SimRef>)]) {
        let now = self.process_millis(process);
        let core = &mut self.procs[process as usize].submit;
        let mut effects = Vec::new();
        let ended: Vec<SimTask> = self.meter.timed(Core::Submit, || {
            let done = dones.iter();
            done.filter_map(|(lease, task, ran_us, _)| core.on_done(now, *lease, *task, *ran_us, &mut effects))
                .collect()
        });
        self.carry_out(process, effects);
        for (_, task, _, refs) in dones.iter().filter(|(_, _, _, refs)| !refs.is_empty()) {
            let is_awaited = ended.iter().any(|ended| ended.id == *task);
            self.result_came(process, from, is_awaited.then_some(*task), refs);
        }
        for task in &ended {
            self.ended(process, task, false);
        }
    }

    /// A task of this process has a result, or will never have one.
    fn ended(&mut self, process: u32, task: &SimTask, failed: bool) {
        let now = self.now;
        self.task_left(process, task.id);
        let proc = &mut self.procs[process as usize];
        proc.retries.remove(&task.id);
        let Some(program) = &mut proc.program else { return self.child_ended(process, task) };
        let ready = program.progress.on_end(task.number, failed);
        program.ended_at = now;
        if let Some(times) = program.times.get_mut(task.number as usize) {
            times.1 = now;
        }
        self.open -= u32::from(program.progress.is_over());
        let wait = program.plan.each_task_waits_ns;
        self.make_ready(process, ready, wait);
    }

    /// The worker of a task is lost: the task runs again or fails.
    fn lost(&mut self, process: u32, task: SimTask) {
        let proc = &mut self.procs[process as usize];
        let tries = proc.retries.entry(task.id).or_insert(0);
        *tries += 1;
        if *tries > MAX_RETRIES {
            return self.ended(process, &task, true);
        }
        if let Some(claimed) = &task.claimed {
            claimed.set(false);
        }
        let plain = proc.classes[0];
        let made = self.made(process, task.number);
        let again = made.map_or((task.clone(), plain), |(made, class)| (SimTask { input: made.input, ..task }, class));
        self.submit_made(process, vec![again]);
    }

    /// The class of the tasks that a worker submits.
    pub(super) fn plain_class(&self, process: u32) -> ClassId {
        self.procs[process as usize].classes[0]
    }

    // --- the tick --------------------------------------------------------------------------------------------------

    /// Like `Notify::notify_one`: wakes the tick, or ends its next wait at once.
    pub(super) fn notify(&mut self, process: u32) {
        let proc = &mut self.procs[process as usize];
        if proc.ticking {
            proc.notified = true;
        } else {
            proc.ticking = true;
            self.queue.at(self.now + self.model.same_arbiter_ns, Event::Tick(process));
        }
    }

    pub(super) fn tick(&mut self, process: u32) {
        let now = self.process_millis(process);
        let proc = &mut self.procs[process as usize];
        if !proc.alive {
            return;
        }
        let core = &mut proc.submit;
        let mut effects = Vec::new();
        self.meter.timed(Core::Submit, || core.on_time(now, &mut effects));
        let submit = &proc.submit;
        let pause = match (submit.has_queued(), submit.has_under_way(), submit.holds_any()) {
            (true, ..) => Some(BUSY_TICK_NS),
            (_, true, _) => Some(WORK_TICK_NS),
            (.., true) => Some(IDLE_TICK_NS),
            _ => None,
        };
        if let Some(pause) = pause {
            self.queue.at(self.now + pause, Event::Tick(process));
        } else if std::mem::take(&mut proc.notified) {
            self.queue.at(self.now, Event::Tick(process));
        } else {
            proc.ticking = false;
        }
        self.carry_out(process, effects);
    }
}
