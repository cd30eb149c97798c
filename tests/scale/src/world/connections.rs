//! Direct connections between processes of different nodes.
//!
//! Replaces `core_worker/remote_connections.rs`: the owner connects to each leased worker, and messages to unreachable
//! workers are relayed by the nodes. A connection ends with a process, or breaks while both processes are alive. Each
//! end detects this independently.

use actinic_actors::{
    core_worker::remote_connections::core::{ConnectionEnd, RemoteConnectionsCore, GONE_MS_MAX},
    protocol::{ClassId, ConnectionId, LeaseEnd, LeaseId, ProcessId, WorkerToNode},
    sorted::SortedMap,
};
use actinic_gcs::NodeId;

use super::{
    events::{Channel, Data, Down, Event, Up},
    World,
};
use crate::{meter::Core, model::MS};

/// The time after which a silent connection is closed. The simulation does not resume sessions (`net/session.rs`).
const SILENCE_NS: u64 = 7_000 * MS;

/// The number of a direct connection.
pub(super) type PeerConnectionId = u32;

/// An event about a process, deferred until the connection attempt finishes.
enum DeferredEvent {
    Granted(ClassId, LeaseId),
    Recalled(LeaseId),
}

/// The routes of a process to those of other nodes.
#[derive(Default)]
pub(super) struct RemoteConnections {
    core: RemoteConnectionsCore<PeerConnectionId>,
    /// By a direct connection, or relayed by the nodes.
    routes: SortedMap<ProcessId, Option<PeerConnectionId>>,
    coming: SortedMap<ProcessId, Vec<DeferredEvent>>,
}

impl RemoteConnections {
    /// The processes on a node that have a route or a pending one.
    pub(super) fn known_on(&self, node: NodeId) -> Vec<ProcessId> {
        self.routes.keys().chain(self.coming.keys()).copied().filter(|process| process.node == node).collect()
    }

    /// A lease is recalled. Returns whether this is deferred until its worker is connected.
    pub(super) fn defer_recall(&mut self, lease: LeaseId) -> bool {
        let of_lease = |later: &DeferredEvent| matches!(later, DeferredEvent::Granted(_, granted) if *granted == lease);
        let waiting = self.coming.values_mut().find(|waiting| waiting.iter().any(of_lease));
        waiting.map(|waiting| waiting.push(DeferredEvent::Recalled(lease))).is_some()
    }
}

impl World {
    // --- connecting ------------------------------------------------------------------------------------------------

    /// Whether a leased worker has a route. If not, connects to it.
    pub(super) fn reaches(&mut self, process: u32, worker: ProcessId, class: ClassId, lease: LeaseId) -> bool {
        let here = &mut self.procs[process as usize];
        if !self.settings.peer_connections || worker.node == here.id.node {
            return true;
        }
        if let Some(waiting) = here.remote_connections.coming.get_mut(&worker) {
            waiting.push(DeferredEvent::Granted(class, lease));
            return false;
        }
        if here.remote_connections.routes.contains_key(&worker) {
            return true;
        }
        // A firewall allows only connections to the nodes' own ports, from the start or from now on.
        if self.rng.one_in(6) {
            here.remote_connections.routes.insert(worker, None);
            return true;
        }
        here.remote_connections.coming.insert(worker, vec![DeferredEvent::Granted(class, lease)]);
        let takes = 4 * self.model.tcp_ns;
        let more = self.rng.below(takes * self.model.jitter + 1);
        self.queue.at(self.now + takes + more, Event::ConnectionAttempted(process, worker));
        false
    }

    /// A connection attempt has succeeded or failed.
    pub(super) fn on_connection_attempted(&mut self, process: u32, worker: ProcessId) {
        let me = self.procs[process as usize].id;
        let alive = |world: &Self, number: u32| {
            let proc = &world.procs[number as usize];
            proc.alive && world.nodes[proc.node as usize].alive
        };
        if !alive(self, process) {
            return;
        }
        let Some(waiting) = self.procs[process as usize].remote_connections.coming.remove(&worker) else { return };
        let called = self.by_id.get(&worker).copied().filter(|number| alive(self, *number));
        let connection = called.map(|number| {
            self.peer_connections_made += 1;
            let connection = self.peer_connections_made;
            self.peer_connections.insert(connection, (process, number));
            let (call, closed_connections) = self.procs[process as usize].remote_connections.core.on_call(worker);
            let name = ConnectionId { caller: me, number: call };
            self.on_connected(process, worker, (connection, name), &[]);
            self.on_connected(number, me, (connection, name), &closed_connections);
            connection
        });
        self.procs[process as usize].remote_connections.routes.entry(worker).or_insert(connection);
        for later in waiting {
            match later {
                DeferredEvent::Granted(class, lease) => self.granted(process, class, lease, worker),
                DeferredEvent::Recalled(lease) => self.recalled(process, lease),
            }
        }
    }

    fn on_connected(
        &mut self,
        at: u32,
        other: ProcessId,
        (connection, name): (PeerConnectionId, ConnectionId),
        closed_connections: &[ConnectionId],
    ) {
        let remote = &mut self.procs[at as usize].remote_connections;
        let gone = remote.core.on_given_up(other, closed_connections);
        let lost = remote.core.on_connection(other, name, connection) || gone.is_some();
        remote.routes.entry(other).or_insert(Some(connection));
        if lost {
            remote.routes.insert(other, Some(connection));
            self.close_connections(gone.unwrap_or_default());
            self.connection_lost(at, other);
        }
    }

    /// Closes connections at this end. The other ends detect this soon if they are reachable.
    fn close_connections(&mut self, connections: Vec<PeerConnectionId>) {
        for connection in connections {
            self.lose_connection(connection, [self.model.tcp_ns, self.model.tcp_ns]);
        }
    }

    // --- messages --------------------------------------------------------------------------------------------------

    /// Sends messages by a direct connection. Returns those that must be relayed.
    pub(super) fn send_directly(&mut self, process: u32, to: ProcessId, data: Vec<Data>) -> Option<Vec<Data>> {
        if !self.settings.peer_connections {
            return Some(data);
        }
        let remote = &mut self.procs[process as usize].remote_connections;
        let Some(connection) = *remote.routes.entry(to).or_insert(None) else { return Some(data) };
        // After a lost connection nothing is sent until it is known whether the other process is alive.
        let (caller, called) = *self.peer_connections.get(&connection)?;
        let (other, back) = if caller == process { (called, 0) } else { (caller, 1) };
        self.count_data(&data);
        let down = Down::Data(self.procs[process as usize].id, data);
        self.post(
            Channel::PeerConnection(connection, back),
            self.now,
            self.model.tcp_ns,
            Event::PeerConnection(other, connection, down),
        );
        None
    }

    /// A message of a direct connection arrives, unless the connection broke in the meantime.
    pub(super) fn on_connection(&mut self, process: u32, connection: PeerConnectionId, down: Down) {
        if self.peer_connections.contains_key(&connection) {
            self.on_down(process, down);
        }
    }

    // --- lost connections ------------------------------------------------------------------------------------------

    /// Breaks a connection. Each end detects this independently, at the latest by a timeout.
    pub(super) fn break_connection(&mut self, which: u64) {
        let all: Vec<PeerConnectionId> = self.peer_connections.keys().copied().collect();
        let Some(connection) = all.get((which % all.len().max(1) as u64) as usize) else { return };
        self.lose_connection(*connection, [SILENCE_NS, SILENCE_NS]);
    }

    /// A process has ended: its sent messages still arrive, followed by the end of its connections.
    pub(super) fn end_connections(&mut self, process: u32) {
        let id = self.procs[process as usize].id;
        let of_process = self.peer_connections.iter().filter(|(_, (a, b))| *a == process || *b == process);
        let all: Vec<(PeerConnectionId, (u32, u32))> =
            of_process.map(|(connection, ends)| (*connection, *ends)).collect();
        for (connection, (caller, called)) in all {
            let (other, back) = if caller == process { (called, 0) } else { (caller, 1) };
            let event = Event::PeerConnection(other, connection, Down::ConnectionEnded(id, connection));
            self.post(Channel::PeerConnection(connection, back), self.now, self.model.tcp_ns, event);
        }
    }

    /// A machine is lost and sends nothing more.
    pub(super) fn lose_connections_of_node(&mut self, node: u32) {
        let is_of = |process: &u32| self.procs[*process as usize].node == node;
        let of_node =
            self.peer_connections.iter().filter(|(_, (a, b))| is_of(a) || is_of(b)).map(|(connection, _)| *connection);
        for connection in of_node.collect::<Vec<_>>() {
            self.lose_connection(connection, [SILENCE_NS, SILENCE_NS]);
        }
    }

    fn lose_connection(&mut self, connection: PeerConnectionId, within: [u64; 2]) {
        let Some((caller, called)) = self.peer_connections.remove(&connection) else { return };
        for ((end, other), within) in [(caller, called), (called, caller)].into_iter().zip(within) {
            let takes = if self.rng.one_in(2) { self.model.tcp_ns } else { self.rng.below(within) };
            let other = self.procs[other as usize].id;
            self.queue.at(self.now + takes.min(within), Event::Down(end, Down::ConnectionEnded(other, connection)));
        }
    }

    /// A process detects the end of a connection.
    pub(super) fn on_connection_ended(&mut self, process: u32, other: ProcessId, connection: PeerConnectionId) {
        let now = self.process_millis(process);
        let remote = &mut self.procs[process as usize].remote_connections;
        match remote.core.on_ended(now, other, |ended| *ended == connection) {
            ConnectionEnd::Known => {}
            ConnectionEnd::NotOurs => remote.routes.retain(|to, way| *to != other || *way != Some(connection)),
            ConnectionEnd::First(connections) => {
                self.close_connections(connections);
                self.queue.at(self.now + GONE_MS_MAX * MS, Event::ConnectionsDue(process));
            }
        }
    }

    /// The processes that are considered alive by now, although their connections have ended.
    pub(super) fn on_connections_due(&mut self, process: u32) {
        if self.procs[process as usize].alive {
            let now = self.process_millis(process);
            let due = self.procs[process as usize].remote_connections.core.due(now);
            for other in due {
                self.connection_lost(process, other);
            }
        }
    }

    /// Like `CoreWorker::connection_lost`.
    fn connection_lost(&mut self, process: u32, other: ProcessId) {
        let remote = &mut self.procs[process as usize].remote_connections;
        let names = remote.core.closed_connections(other);
        match remote.core.connections(other).find(|connection| self.peer_connections.contains_key(connection)) {
            Some(connection) => drop(remote.routes.insert(other, Some(*connection))),
            None => drop(remote.routes.remove(&other)),
        }
        self.meter.connections_lost += 1;
        self.send_up(process, Up::Relay(other, vec![Data::GivenUp(names)]));
        let core = &mut self.procs[process as usize].submit;
        let mut effects = Vec::new();
        let leases = core.leases_on(other);
        self.meter.timed(Core::Submit, || {
            core.on_process_died(other, &mut effects);
            core.settle(&mut effects);
        });
        self.carry_out(process, effects);
        for lease in leases {
            self.send_up(process, Up::Frame(WorkerToNode::Return(lease, LeaseEnd::Abandoned)));
        }
        self.notify(process);
    }

    /// Another process has closed these connections.
    pub(super) fn on_connections_closed(&mut self, process: u32, from: ProcessId, names: &[ConnectionId]) {
        let gone = self.procs[process as usize].remote_connections.core.on_given_up(from, names);
        if let Some(gone) = gone {
            self.close_connections(gone);
            self.connection_lost(process, from);
        }
    }

    /// Another process or its node has ended.
    pub(super) fn remote_process_died(&mut self, process: u32, gone: ProcessId) {
        let remote = &mut self.procs[process as usize].remote_connections;
        remote.coming.remove(&gone);
        remote.core.on_process_died(gone);
        if let Some(connection) = remote.routes.remove(&gone).flatten() {
            self.lose_connection(connection, [self.model.tcp_ns, self.model.tcp_ns]);
        }
    }
}
