//! Nodes and their labels.
//!
//! The lease of a node has its own row, since the lease is renewed far more often than the node changes.
//!
//! Invariant: a dead node never returns. A restarted process is a new node with a new id.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::{Millis, NodeId, ResourceSet};

/// The specification of a node, which it registers when it joins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    /// The id. A node gets a new id each time its process starts.
    pub id: NodeId,
    /// The address for other nodes, `host:port`.
    pub address: String,
    /// The name of the machine, for display.
    pub hostname: String,
    /// Whether the node is the head.
    pub head: bool,
    /// The total resources of the node.
    pub resources: ResourceSet,
    pub labels: BTreeMap<String, String>,
    /// The size of the object store in bytes.
    pub object_store_bytes: u64,
    /// The id of the shared memory that the node's processes can map. Nodes with the same value read each other's objects in place.
    /// `None` if the memory is not shared.
    #[serde(default)]
    pub shared_memory: Option<u64>,
}

impl NodeSpec {
    /// Whether the processes of both nodes can read each other's objects in place.
    #[must_use]
    pub fn shares_memory_with(&self, other: &NodeSpec) -> bool {
        self.shared_memory.is_some() && self.shared_memory == other.shared_memory
    }
}

/// The row of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    pub spec: NodeSpec,
    /// The time at which the node joined.
    pub registered_at: Millis,
    /// Whether the node is alive.
    pub state: NodeState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// The node has a lease.
    Alive,
    /// The node is dead for ever.
    Dead {
        /// The time of death.
        at: Millis,
        /// The cause.
        cause: NodeDeath,
    },
}

/// Why a node is dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum NodeDeath {
    /// The node left the cluster.
    Left,
    /// The node did not renew its lease.
    LeaseExpired,
    /// The node's process has ended.
    ConnectionLost,
}

impl NodeInfo {
    /// Whether the node is alive.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.state == NodeState::Alive
    }
}

/// A condition on the value of a node's label.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LabelMatch {
    /// The value is one of these.
    In(Vec<String>),
    /// The label is absent, or its value is none of these.
    NotIn(Vec<String>),
    /// The label exists.
    Exists,
    /// The label does not exist.
    Absent,
}

impl LabelMatch {
    /// Parses Ray's syntax: `value`, `!value`, `in(a, b)`, `!in(a, b)`.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let (is_negated, condition) = match text.strip_prefix('!') {
            Some(condition) => (true, condition),
            None => (false, text),
        };
        let list = condition.strip_prefix("in(").and_then(|rest| rest.strip_suffix(')'));
        let values = match list {
            Some(list) => list.split(',').map(|value| value.trim().to_owned()).collect(),
            None => vec![condition.to_owned()],
        };
        if is_negated {
            Self::NotIn(values)
        } else {
            Self::In(values)
        }
    }

    /// Whether a label with this value meets the condition. `None` stands for an absent label.
    fn accepts(&self, value: Option<&String>) -> bool {
        match self {
            Self::In(values) => value.is_some_and(|value| values.contains(value)),
            Self::NotIn(values) => value.is_none_or(|value| !values.contains(value)),
            Self::Exists => value.is_some(),
            Self::Absent => value.is_none(),
        }
    }
}

impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (key, wanted)) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str(", ")?;
            }
            match wanted {
                LabelMatch::In(values) => write!(f, "{key} in({})", values.join(", "))?,
                LabelMatch::NotIn(values) => write!(f, "{key} !in({})", values.join(", "))?,
                LabelMatch::Exists => write!(f, "{key} present")?,
                LabelMatch::Absent => write!(f, "{key} absent")?,
            }
        }
        Ok(())
    }
}

/// Conditions on a node's labels, by key. All must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LabelSelector(pub BTreeMap<String, LabelMatch>);

impl LabelSelector {
    /// Adds a condition on the label `key`, in Ray's syntax: see [`LabelMatch::parse`].
    #[must_use]
    pub fn with(mut self, key: &str, text: &str) -> Self {
        self.0.insert(key.to_owned(), LabelMatch::parse(text));
        self
    }

    /// Whether there is no condition.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `labels` satisfy all conditions.
    #[must_use]
    pub fn fits(&self, labels: &BTreeMap<String, String>) -> bool {
        self.0.iter().all(|(key, wanted)| wanted.accepts(labels.get(key)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_is_written_as_in_ray() {
        let values = |text: &[&str]| text.iter().map(|value| (*value).to_owned()).collect::<Vec<_>>();
        assert_eq!(LabelMatch::parse("a"), LabelMatch::In(values(&["a"])));
        assert_eq!(LabelMatch::parse("!a"), LabelMatch::NotIn(values(&["a"])));
        assert_eq!(LabelMatch::parse("in(a, b)"), LabelMatch::In(values(&["a", "b"])));
        assert_eq!(LabelMatch::parse("!in(a,b)"), LabelMatch::NotIn(values(&["a", "b"])));
        let selector = LabelSelector::default().with("zone", "!in(a,b)").with("rack", "1");
        assert_eq!(selector.to_string(), "rack in(1), zone !in(a, b)");
    }

    #[test]
    fn labels_fit_only_if_every_demand_does() {
        let labels = BTreeMap::from([("zone".to_owned(), "a".to_owned())]);
        let selector = |key: &str, wanted| LabelSelector(BTreeMap::from([(key.to_owned(), wanted)]));
        let values = |value: &str| vec![value.to_owned()];
        assert!(LabelSelector::default().fits(&labels));
        assert!(selector("zone", LabelMatch::In(values("a"))).fits(&labels));
        assert!(!selector("zone", LabelMatch::In(values("b"))).fits(&labels));
        assert!(!selector("rack", LabelMatch::In(values("a"))).fits(&labels));
        assert!(!selector("zone", LabelMatch::NotIn(values("a"))).fits(&labels));
        assert!(selector("rack", LabelMatch::NotIn(values("a"))).fits(&labels));
        assert!(selector("zone", LabelMatch::Exists).fits(&labels));
        assert!(!selector("zone", LabelMatch::Absent).fits(&labels));
    }
}
