//! Decides which nodes to start and which to drain, from the demand that waits in a cluster.
//!
//! A *kind* describes equal nodes, with bounds on their number. An *instance* is one launch of a kind: a process, a batch job or
//! a pod. A *provider* starts and stops instances. The node of an instance has the labels [`KIND_LABEL`] and [`INSTANCE_LABEL`].
//!
//! ```text
//!  Starting ──joins──► Joined ──idle──► Joined, drained ──ends──► Stopping ──► forgotten
//!     │                 │  ▲◄── needed, or stuck ──┘                 ▲
//!     │                 ▼  │ joins again                             │
//!     │                 Lost ────────────────────────────────────────┤
//!     └── fails, or is late ─────────────────────────────────────────┘
//! ```
//!
//! An *answer* is a report of the nodes about their demand. It is *complete* if each live node has contributed to it.
//!
//! Invariants:
//! - The provider stops an instance only if a complete answer lacks its node. A running node ends only by a drain.
//! - A drain begins only after a complete answer, and never takes a kind below its minimum.
//! - No launch takes a kind above its maximum. An instance counts until it is stopped.
//! - A node without both labels, or of an unknown kind, is left alone. Its free resources count.
//! - Nothing is stored: a new core adopts the nodes by their labels.
//!
//! Launches:
//!
//! - Work without GPUs launches a GPU node only if the other kinds cannot run it or do not start.
//! - After a failed launch, the kind pauses for 5 to 300 seconds. Other kinds take its place.

mod core;

use std::collections::BTreeMap;

use actinic_actors_wire::state::demand::NodeDemand;
use actinic_gcs::{NodeId, ResourceSet};

pub use self::core::AutoscalerCore;
pub use actinic_actors_wire::protocol::INSTANCE_LABEL;

/// The label with the name of a node's kind.
pub const KIND_LABEL: &str = "actinic/kind";

/// A kind as its user declares it. The first node that joins corrects the resources and labels.
#[derive(Clone, Debug, Default)]
pub struct NodeKind {
    pub min: usize,
    pub max: usize,
    pub resources: ResourceSet,
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug)]
pub struct AutoscalerSettings {
    pub kinds: BTreeMap<String, NodeKind>,
    /// A node is drained after this time without work.
    pub idle_ms: u64,
    /// A launch has failed if its node has not joined after this time.
    pub start_ms: u64,
    /// A part of every instance name. It must differ from the `run` of earlier autoscalers, so that names stay unique.
    pub run: String,
}

/// One launch of a kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instance {
    pub name: String,
    pub kind: String,
}

impl Instance {
    /// The instance that these labels name.
    #[must_use]
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Option<Self> {
        let name = labels.get(INSTANCE_LABEL)?;
        if !is_dns_label(name) {
            return None;
        }
        let kind = labels.get(KIND_LABEL)?;
        Some(Self { name: name.clone(), kind: kind.clone() })
    }

    /// The labels by which its node is recognised.
    #[must_use]
    pub fn labels(&self) -> [(&'static str, &str); 2] {
        [(KIND_LABEL, &self.kind), (INSTANCE_LABEL, &self.name)]
    }
}

/// Whether `name` is a lower-case label of RFC 1123. Such a name is safe in a URL and as an argument, and valid for a pod.
#[must_use]
pub fn is_dns_label(name: &str) -> bool {
    let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    is_plain && (1..=63).contains(&name.len()) && !name.starts_with('-') && !name.ends_with('-')
}

/// One report of the nodes about their demand.
#[derive(Clone, Debug, Default)]
pub struct ClusterDemand {
    pub nodes: Vec<NodeDemand>,
    /// Whether each live node has answered.
    pub is_complete: bool,
    /// The addresses of the voting replicas of the control store, and whether their nodes are alive.
    pub voters: BTreeMap<String, bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AutoscalerEffect {
    /// Start the instance. Report a failure with [`AutoscalerCore::on_ended`].
    Start(Instance),
    /// End the start if it still runs, then remove the instance. The shell MUST answer with [`AutoscalerCore::on_stopped`].
    /// The id names the last node of the instance.
    Stop(Instance, Option<NodeId>),
    /// Request a drain (`true`), or cancel it (`false`). The core repeats this until an answer shows the result.
    Drain(NodeId, bool),
    Inform(String),
    Warn(String),
}
