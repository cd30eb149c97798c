//! The requests of nodes and processes to the control store.
//!
//! Counts each request and its bytes. A request that a core decides is counted when its effect is carried out (actors,
//! removed groups). Requests of shells are simulated here: a node's lease and its lists of nodes (`node/members.rs`), a
//! driver's job (`node/local_listener.rs`, `node/dispatch.rs`), and the rows of its groups
//! (`core_worker/placement_groups.rs`). The store itself is not simulated and answers at once. Tasks and objects of a
//! cluster cause no requests, because their owners store that information.

use actinic_actors::{node::topology::list_interval_ms, sorted::SortedMap};
use actinic_gcs::{
    spec::{JobOutcome, JobSpec, NodeInfo, NodeState},
    tables::{limits::PAGE_LEN_MAX, JobWrite, KeyValueRead, NodeRead, NodeWrite, PageRequest, Read, Write},
    JobId, Millis,
};
use bytes::Bytes;

use super::{dispatch::encoded, events::Event, World};
use crate::{meter::Count, model::MS};

/// The interval at which a node renews its lease, as in `node/members.rs`.
const RENEW_NS: u64 = 1_000 * MS;
/// The duration of a lease, as in `node/fence/core.rs`.
const LEASE_MS: u64 = 10_000;

/// The counted requests.
#[derive(Debug, Default)]
pub(crate) struct GcsRequests {
    by_kind: SortedMap<&'static str, Count>,
    /// The number of listed rows.
    pub(crate) rows: u64,
    pub(crate) row_bytes: u64,
}

impl GcsRequests {
    /// The requests of one kind.
    pub(crate) fn of(&self, kind: &str) -> Count {
        self.by_kind.get(kind).copied().unwrap_or_default()
    }

    fn count(&mut self, kind: &'static str, bytes: u64) {
        let count = self.by_kind.entry(kind).or_default();
        count.frames += 1;
        count.bytes += bytes;
    }

    /// Resets all counters.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }
}

impl World {
    /// Counts a write.
    pub(super) fn record(&mut self, write: impl Into<Write>) {
        let write = write.into();
        let kind = match &write {
            Write::Node(_) => "leases of nodes",
            Write::Job(_) => "jobs",
            Write::Actor(_) | Write::History(_) => "actors",
            Write::Group(_) => "placement groups",
            _ => "other writes",
        };
        self.gcs_requests.count(kind, encoded(&write));
    }

    /// Lets all nodes, which have run for a long time, renew their leases and list all nodes periodically.
    pub(crate) fn keep_membership(&mut self) {
        for node in 0..self.settings.nodes {
            let renew = self.rng.below(RENEW_NS);
            let list = self.rng.below(list_interval_ms(self.nodes.len()) * MS);
            self.queue.at(self.now + renew, Event::Renew(node));
            self.queue.at(self.now + list, Event::Members(node));
        }
    }

    pub(super) fn renew(&mut self, at: u32) {
        let node = &self.nodes[at as usize];
        if node.alive {
            let renewal = NodeWrite::Heartbeat { node: node.id, lease_ms: LEASE_MS };
            self.record(renewal);
            self.queue.at(self.now + RENEW_NS, Event::Renew(at));
        }
    }

    /// Lists all nodes, page by page, and reads the row of the membership.
    pub(super) fn members(&mut self, at: u32) {
        if !self.nodes[at as usize].alive {
            return;
        }
        self.queue.at(self.now + list_interval_ms(self.nodes.len()) * MS, Event::Members(at));
        let rows = self.nodes.iter().filter(|node| node.alive).count() as u64;
        for _ in 0..rows.div_ceil(PAGE_LEN_MAX as u64).max(1) {
            self.gcs_requests.count("lists of nodes", encoded(&Read::from(NodeRead::List(PageRequest::default()))));
        }
        self.gcs_requests.rows += rows;
        self.gcs_requests.row_bytes += rows * self.row_bytes;
        let row = KeyValueRead::Get { namespace: "_actinic".into(), key: Bytes::from_static(b"gcs") };
        self.gcs_requests.count("membership", encoded(&Read::from(row)));
    }

    pub(super) fn bytes_of_row(&self) -> u64 {
        let info = |node: &super::node::NodeSim| NodeInfo {
            spec: node.spec.clone(),
            registered_at: Millis(0),
            state: NodeState::Alive,
        };
        self.nodes.last().map_or(0, |node| encoded(&info(node)))
    }

    /// A driver connects.
    pub(super) fn enter_job(&mut self, job: u32, node: u32) {
        self.record(JobWrite::NextId);
        let spec = JobSpec {
            id: JobId(job),
            driver_node: self.nodes[node as usize].id,
            namespace: "default".into(),
            entrypoint: "/usr/bin/simulated --driver".to_owned(),
            executable: None,
            metadata: Default::default(),
        };
        self.record(JobWrite::Add(Box::new(spec)));
    }

    /// A driver has left.
    pub(super) fn leave_job(&mut self, job: JobId) {
        self.record(JobWrite::Finish { job, outcome: JobOutcome::Succeeded });
    }
}
