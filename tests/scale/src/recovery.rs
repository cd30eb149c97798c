//! Recovery in virtual time: the cores of owners, nodes, actors and the control store in one thread, under the faults of one seed.
//!
//! | module | production cores |
//! |---|---|
//! | [`control_store`] | three Raft replicas with their tables |
//! | [`node`] | local and global scheduler, actor manager, takeover |
//! | [`caller`], [`host`] | the order of calls; held and saved answers |
//! | [`graph`] | lineage, and the directory of objects |
//!
//! These modules replace the shells. Several callers append to the lists of actors, and a driver computes a task graph with known
//! answers. Meanwhile workers, callers and nodes are lost or paused, links are cut, sessions end, disks fill and nodes are drained.
//!
//! Half of the seeds have [small bounds](bounds), and bursts of calls beyond them.
//!
//! A seed passes if:
//!
//! - each answered call is in its actor's last state exactly once, at the position of its answer, and in the order of its caller;
//! - no other call is in that state twice;
//! - each call and task ends, and fails only for a documented reason;
//! - no lease, CPU, worker, object or lineage is left at the end.
//!
//! [`planned`] runs the same world under drains that end their nodes.
//!
//! With `ACTINIC_SIM_TRACE=1`, a run prints its events.

mod caller;
mod control_store;
mod graph;
mod host;
mod network;
mod node;
pub(crate) mod planned;

use actinic_actors::{bounds, protocol::ProcessId, sorted::SortedMap};
use actinic_gcs::{ActorId, Millis, NodeId, WorkerId};

use self::{
    caller::Caller,
    graph::Graph,
    host::Host,
    network::{Message, Network},
    node::Node,
    planned::{Operation, Planned},
};
use crate::rng::Rng;

/// The interval of all timers.
const TICK_MS: u64 = 50;
/// Calls, tasks and faults begin within this time.
const BUSY_MS: u64 = 6_000;
/// The longest pause, cut, full disk or drain, and the latest notice of a loss. Sessions outlast it.
const FAULT_MS_MAX: u64 = 4_000;
/// The time limit of each phase after the faults.
const PHASE_MS_MAX: u64 = 60_000;

/// The id of a node. Its number is in the bits that are printed.
const fn node_id(number: u64) -> NodeId {
    NodeId((number as u128) << 96)
}

fn number_of(node: NodeId) -> u64 {
    (node.0 >> 96) as u64
}

const HEAD: NodeId = node_id(1);
/// The driver owns all tasks and actors. Its node is never lost.
const DRIVER: ProcessId = ProcessId { node: node_id(2), worker: WorkerId(ProcessId::FIRST_DRIVER) };

/// A known bug that can be put into the simulated shells, to show that the checks find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A host answers before its checkpoint is saved.
    EarlyAnswer,
    /// A new host replays the log backwards.
    ReplayOutOfOrder,
    /// A new host runs a repeated call that its state contains.
    RepeatedCallRuns,
    /// A new host runs a repeated call whose saved answer has made room for later ones.
    ForgottenCallRuns,
    /// A managing node accepts the checkpoints of a former host.
    MissingFence,
    /// A checkpoint counts as saved before the control store has it.
    EarlySave,
    /// An owner releases a reference twice.
    ReleasedTwice,
    /// A node keeps the lease of an actor that runs elsewhere.
    OrphanKept,
    /// A caller does not watch an actor again after the loss of a node.
    WatchNotRenewed,
    /// A former host drops the references of a detached actor before the next one has them.
    ReferencesDroppedEarly,
    /// No node takes over a detached group.
    GroupWithoutHome,
    /// A node that is about to end begins to move an actor that it manages.
    MovesWhileLeaving,
}

impl Bug {
    pub(crate) const ALL: [Self; 9] = [
        Self::EarlyAnswer,
        Self::ReplayOutOfOrder,
        Self::RepeatedCallRuns,
        Self::ForgottenCallRuns,
        Self::MissingFence,
        Self::EarlySave,
        Self::ReleasedTwice,
        Self::OrphanKept,
        Self::WatchNotRenewed,
    ];
    /// Those that only [`planned`] can find.
    pub(crate) const OF_DRAINS: [Self; 3] =
        [Self::ReferencesDroppedEarly, Self::GroupWithoutHome, Self::MovesWhileLeaving];
}

/// How a seed goes beyond the bounds of tables.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pressure {
    None,
    /// Small bounds, and bursts of calls.
    Bursts,
    /// The same, and the bound in bytes comes first.
    LargeAnswers,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillProcess,
    KillNode,
    PauseProcess,
    PauseNode,
    /// Messages of a node are delayed.
    Cut,
    /// The session of two living nodes ends, and they connect again.
    Split,
    FillDisk,
    Drain,
}

#[derive(Debug)]
enum Event {
    /// A message, with the number of the session in which it was sent.
    Deliver {
        from: ProcessId,
        to: ProcessId,
        session: u64,
        message: Box<Message>,
    },
    Tick,
    Fault(Fault),
    Resume(ProcessId),
    Connect(NodeId, NodeId),
    EndDrain(NodeId),
    Operation(Operation),
}

impl Event {
    fn is_routine(&self) -> bool {
        match self {
            Self::Deliver { message, .. } => {
                matches!(**message, Message::Raft(_) | Message::GcsRequest(..) | Message::GcsReply(..))
            }
            other => matches!(other, Self::Tick),
        }
    }
}

/// What has happened in one seed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) events: u64,
    pub(crate) faults: u64,
    pub(crate) calls: u64,
    /// Calls that got the saved answer of an earlier attempt.
    pub(crate) repeated: u64,
    /// Repeated calls whose saved answer was gone.
    pub(crate) unknown: u64,
    pub(crate) recomputed: u64,
    pub(crate) takeovers: u64,
    pub(crate) moves: u64,
    /// Those that have ended their node.
    pub(crate) drains: u64,
}

struct World {
    now: u64,
    rng: Rng,
    bug: Option<Bug>,
    pressure: Pressure,
    network: Network,
    /// The living nodes and processes.
    nodes: SortedMap<NodeId, Node>,
    hosts: SortedMap<ProcessId, Host>,
    callers: SortedMap<ProcessId, Caller>,
    /// The callers that were lost, for their answers.
    lost_callers: Vec<Caller>,
    actors: Vec<ActorId>,
    /// The callers make calls until this time.
    calls_until: u64,
    graph: Graph,
    planned: Option<Planned>,
    counts: Counts,
    is_traced: bool,
    /// The first violated condition.
    wrong: Option<String>,
}

/// Runs a seed.
///
/// # Errors
/// The violated condition.
///
/// # Panics
/// If a core violates its own invariant.
pub(crate) fn run(seed: u64, bug: Option<Bug>) -> Result<Counts, String> {
    let mut world = World::new(seed, bug, false);
    world.plan_faults();
    world.run("the faults end", |world| world.now > BUSY_MS + 2 * FAULT_MS_MAX + 1_000)?;
    world.make_last_calls();
    world.run("all calls and tasks end", |world| world.have_calls_ended() && world.graph.is_done())?;
    world.check_histories()?;
    world.end_actors();
    world.graph.drop_results();
    world.run("nothing is left", |world| world.leftovers().is_empty())?;
    Ok(world.counts)
}

impl Drop for World {
    fn drop(&mut self) {
        bounds::shrink_on_this_thread(false);
    }
}

impl World {
    fn new(seed: u64, bug: Option<Bug>, is_planned: bool) -> Self {
        let pressure = match seed % 4 {
            _ if is_planned => Pressure::None,
            1 => Pressure::Bursts,
            3 => Pressure::LargeAnswers,
            _ => Pressure::None,
        };
        bounds::shrink_on_this_thread(pressure != Pressure::None);
        let mut rng = Rng::new(seed);
        let ids: Vec<NodeId> = (1..=3 + rng.below(3)).map(node_id).collect();
        let mut world = Self {
            now: 0,
            bug,
            pressure,
            network: Network::new([1, 5, 40][rng.below(3) as usize]),
            nodes: ids.iter().map(|id| (*id, Node::new(*id, &ids, seed))).collect(),
            hosts: SortedMap::new(),
            callers: SortedMap::new(),
            lost_callers: Vec::new(),
            actors: caller::actors(is_planned),
            calls_until: if is_planned { 0 } else { BUSY_MS },
            graph: Graph::new(&mut rng),
            planned: is_planned.then(|| Planned::new(&ids)),
            counts: Counts::default(),
            is_traced: std::env::var_os("ACTINIC_SIM_TRACE").is_some(),
            wrong: None,
            rng,
        };
        world.create_actors(&ids);
        world.network.at(0, Event::Tick);
        world
    }

    fn plan_faults(&mut self) {
        for _ in 0..self.rng.below(9) {
            use Fault::*;
            let all = [
                KillProcess,
                KillProcess,
                KillNode,
                KillNode,
                PauseProcess,
                PauseNode,
                Cut,
                Split,
                Split,
                FillDisk,
                Drain,
            ];
            let fault = all[self.rng.below(all.len() as u64) as usize];
            let at = self.rng.below(BUSY_MS);
            self.network.at(at, Event::Fault(fault));
        }
    }

    fn have_calls_ended(&self) -> bool {
        self.callers.values().all(Caller::is_done)
    }

    fn millis(&self) -> Millis {
        Millis(self.now)
    }

    fn has_bug(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn fail(&mut self, what: String) {
        self.wrong.get_or_insert(format!("at {} ms: {what}", self.now));
    }

    /// Handles events until a condition holds at a tick.
    fn run(&mut self, what: &str, is_over: impl Fn(&Self) -> bool) -> Result<(), String> {
        // The repeated calls of a burst go one at a time, each after the save of the one before it.
        let until = self.now + if self.pressure == Pressure::None { PHASE_MS_MAX } else { 3 * PHASE_MS_MAX };
        while let Some((at, event)) = self.network.pop().filter(|(at, _)| *at < until) {
            let is_tick = matches!(event, Event::Tick);
            self.now = at;
            self.counts.events += 1;
            if self.is_traced && !event.is_routine() {
                println!("{at:>6} {event:?}");
            }
            self.handle(event);
            match self.wrong.take() {
                Some(wrong) => return Err(wrong),
                None if is_tick && is_over(self) => return Ok(()),
                None => {}
            }
        }
        let open = self.callers.values().filter(|caller| !caller.is_done()).map(Caller::describe);
        Err(format!("not in time: {what}; {}", open.chain(self.leftovers()).collect::<Vec<_>>().join("; ")))
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Deliver { from, to, session, message } => {
                if let Some(message) = self.network.accept(from, to, session, message) {
                    self.deliver(from, to, *message);
                }
            }
            Event::Tick => {
                self.network.at(self.now + TICK_MS, Event::Tick);
                let nodes = self.nodes.keys().map(|node| ProcessId::manager(*node));
                let ended = self.planned.iter().flat_map(|planned| planned.replicas.keys());
                let nodes = nodes.chain(ended.map(|node| ProcessId::manager(*node)));
                let all: Vec<ProcessId> = nodes.chain(self.callers.keys().copied()).collect();
                let running: Vec<ProcessId> =
                    all.into_iter().filter(|process| !self.network.is_paused(*process)).collect();
                for process in running {
                    self.deliver(process, process, Message::Tick);
                }
            }
            Event::Fault(fault) => self.cause(fault),
            Event::Resume(process) => {
                for (from, message) in self.network.resume(process) {
                    self.deliver(from, process, message);
                }
            }
            Event::Connect(one, other) => self.connect(one, other),
            Event::EndDrain(node) => {
                for other in self.nodes.values_mut() {
                    other.on_draining(node, false);
                }
            }
            Event::Operation(operation) => self.operate(operation),
        }
    }

    fn deliver(&mut self, from: ProcessId, to: ProcessId, message: Message) {
        if to.is_manager() {
            self.at_node(to.node, from, message);
        } else if self.hosts.contains_key(&to) {
            if self.at_holder(to, &message) {
                self.at_host(to, from, message);
            }
        } else if let Message::Planned(message) = &message {
            if to == DRIVER {
                self.at_reference_owner(from, message);
            }
        } else if self.callers.contains_key(&to) {
            self.at_caller(to, message);
        }
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> Option<T> {
        all.get(self.rng.below(all.len() as u64) as usize).copied()
    }

    fn cause(&mut self, fault: Fault) {
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let processes: Vec<ProcessId> = self.hosts.keys().chain(self.callers.keys()).copied().collect();
        let (Some(node), Some(other), Some(process)) = (self.pick(&nodes), self.pick(&nodes), self.pick(&processes))
        else {
            return;
        };
        let until = self.now + self.rng.below(FAULT_MS_MAX);
        let keeps_majority = control_store::replica_of(node).is_none()
            || self.nodes.values().filter(|node| node.has_replica()).count() == 3;
        match fault {
            Fault::KillProcess if process != DRIVER => self.end_process(process),
            Fault::KillNode if node != DRIVER.node && keeps_majority => self.lose_node(node),
            Fault::Split if node != other && self.network.is_open(node, other) => self.split(node, other),
            Fault::KillProcess | Fault::KillNode | Fault::Split => return,
            Fault::PauseProcess => self.network.pause(process, until),
            Fault::PauseNode => self.network.pause(ProcessId::manager(node), until),
            Fault::Cut => self.network.cut(node, until),
            Fault::FillDisk => {
                if let Some(node) = self.nodes.get_mut(&node) {
                    node.fill_disk(until);
                }
            }
            Fault::Drain => {
                for other in self.nodes.values_mut() {
                    other.on_draining(node, true);
                }
                self.network.at(until, Event::EndDrain(node));
            }
        }
        self.counts.faults += 1;
    }

    fn leftovers(&self) -> Vec<String> {
        let of_nodes = self.nodes.values().flat_map(Node::leftovers);
        let hosts = self.hosts.keys().map(|host| format!("worker {host} is left"));
        of_nodes.chain(hosts).chain(self.graph.leftovers()).collect()
    }
}
