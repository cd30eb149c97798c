//! The faults, their detection, and the connections between nodes.
//!
//! Ends processes, connections and nodes, and replaces the periodic check of `node/members.rs`.

use actinic_actors::node::topology::MESH_NODES_MAX;

use super::{
    events::{Between, Channel, Event, Fault, Up},
    node::{id_of, REPORT_NS},
    World,
};
use crate::model::MS;

/// The interval of the check for missing nodes, as in `node/members.rs`.
const CHECK_NS: u64 = 200 * MS;
/// The time after which a silent connection is closed, as in `net/connection.rs`.
const SILENCE_NS: u64 = 5_000 * MS;

impl World {
    /// All nodes have started, and have their permanent connections.
    pub(super) fn connect_all(&mut self) {
        let count = self.settings.nodes;
        for one in 0..count {
            for other in one + 1..count {
                if self.keeps_connected(one, other) {
                    self.connect_quietly(one, other);
                }
            }
        }
        for node in 0..count {
            let phase = self.rng.below(REPORT_NS);
            self.queue.at(phase, Event::Report(node));
            let phase = self.rng.below(1_000 * MS);
            self.queue.at(phase, Event::PoolCheck(node));
            if self.nodes[node as usize].managing_node.is_some() {
                self.queue.at(0, Event::ActorManagerTimer(node));
            }
        }
    }

    /// In a small cluster with hubs, a dormant session counts as connected, as it does for the real components.
    pub(super) fn keeps_connected(&self, one: u32, other: u32) -> bool {
        self.settings.nodes <= MESH_NODES_MAX || self.topology.keeps_connected(id_of(one), id_of(other))
    }

    /// Connects two nodes for their first message. Real nodes know each other before that; here that would take N² entries in one
    /// process. The handshake takes no time.
    pub(super) fn use_session(&mut self, one: u32, other: u32) {
        let is_missing =
            one != other && !self.keeps_connected(one, other) && !self.nodes[one as usize].router.contains_key(&other);
        if is_missing && self.nodes[other as usize].alive {
            self.connect_quietly(one, other);
        }
    }

    /// Like [`World::connect`], without messages.
    fn connect_quietly(&mut self, one: u32, other: u32) {
        self.conns += 1;
        for (at, peer) in [(one, other), (other, one)] {
            let spec = self.nodes[peer as usize].spec.clone();
            let node = &mut self.nodes[at as usize];
            node.router.insert(peer, self.conns);
            node.local.on_peer(spec.id, spec.resources.clone());
            if spec.shares_memory_with(&node.spec) {
                node.local.on_neighbour(spec.id);
                node.pulls.on_neighbour(spec.id);
            }
            node.pool.on_node(spec.id, &mut Vec::new());
            if let Some(managing_node) = &mut node.managing_node {
                managing_node.on_node(spec.id);
            }
            if let Some(global) = &mut node.global {
                global.on_node(spec);
            }
        }
    }

    pub(super) fn on_fault(&mut self, fault: Fault) {
        match fault {
            Fault::Node(node) => self.lose_node(node),
            Fault::Process(node, which) => self.lose_process(node, which),
            Fault::Driver(driver) => self.end_process(driver),
            Fault::Cut(one, other) => self.cut(one, other),
            Fault::PeerConnection(which) => self.break_connection(which),
        }
    }

    /// A process ends by itself. Its sent messages still arrive.
    pub(super) fn end_process(&mut self, process: u32) {
        let proc = &mut self.procs[process as usize];
        if std::mem::replace(&mut proc.alive, false) {
            self.refs_lost(process);
            self.send_up(process, Up::Closed);
            self.end_connections(process);
        }
    }

    /// A driver's program ends, and its process with it.
    pub(crate) fn end_driver(&mut self, driver: u32) {
        self.end_process(driver);
    }

    fn lose_process(&mut self, node: u32, which: u64) {
        let here = &mut self.nodes[node as usize];
        let workers: Vec<_> = here.running.iter().copied().collect();
        if !here.alive || workers.is_empty() {
            return;
        }
        let worker = workers[(which % workers.len() as u64) as usize];
        // Its node detects the end of its connection and the end of its process.
        here.running.remove(&worker);
        if let Some(number) = here.procs.get(&worker).copied() {
            self.end_process(number);
        }
        let more = self.rng.below(self.model.exit_ns * self.model.jitter + 1);
        self.queue.at(self.now + self.model.exit_ns / 2 + more, Event::Exited(node, worker));
    }

    fn lose_node(&mut self, node: u32) {
        let here = &mut self.nodes[node as usize];
        if !std::mem::replace(&mut here.alive, false) {
            return;
        }
        let peers: Vec<u32> = here.router.keys().copied().collect();
        for process in 0..self.procs.len() as u32 {
            let proc = &mut self.procs[process as usize];
            if proc.node == node && std::mem::replace(&mut proc.alive, false) {
                self.refs_lost(process);
            }
        }
        for peer in peers {
            self.hang_up(node, peer);
        }
        self.lose_connections_of_node(node);
    }

    fn cut(&mut self, one: u32, other: u32) {
        if self.nodes[one as usize].router.contains_key(&other) {
            self.hang_up(one, other);
            self.hang_up(other, one);
        }
    }

    /// The connection from one node to another ends. The other node detects this soon, or by a timeout.
    fn hang_up(&mut self, from: u32, to: u32) {
        let Some(conn) = self.nodes[to as usize].router.get(&from).copied() else { return };
        let silent = self.model.jitter > 0 && self.rng.one_in(4);
        let takes = if silent { SILENCE_NS } else { self.model.tcp_ns };
        let event = Event::Between { to, from, conn, what: Between::Closed };
        // A lost connection loses its messages in flight. This event arrives last, and later connections do not wait
        // for it.
        match silent {
            true => self.queue.at(self.now + takes, event),
            false => self.post(Channel::Between(from, to), self.now, takes, event),
        }
    }

    /// Lets all nodes check for missing nodes from now on, and connect to them.
    pub(crate) fn keep_connected(&mut self) {
        self.queue.at(self.now + CHECK_NS, Event::CheckMembers);
    }

    pub(super) fn check_members(&mut self) {
        self.queue.at(self.now + CHECK_NS, Event::CheckMembers);
        let alive: Vec<u32> = (0..self.settings.nodes).filter(|node| self.nodes[*node as usize].alive).collect();
        for (at, one) in alive.iter().enumerate() {
            for other in &alive[at + 1..] {
                let is_connected = |a: u32, b: u32| self.nodes[a as usize].router.contains_key(&b);
                if !is_connected(*one, *other) && !is_connected(*other, *one) {
                    self.connect(*one, *other);
                }
            }
        }
    }
}
