//! The context that calls and messages carry: their [`TraceContext`], and the [`Surroundings`] of a function.

use std::sync::Arc;

use actinic_actors_base::{options::GroupContext, tracing_copies::Record};
use serde::{Deserialize, Serialize};

use super::TraceParent;

/// What a call inherits from its caller. Stored messages contain this type, so its field names never change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TraceContext {
    /// The span of OpenTelemetry in which the call was made.
    pub parent: Option<TraceParent>,
    /// The value of the header `tracestate`.
    pub state: String,
    /// The name, the value and the metadata of each entry.
    pub baggage: Vec<(String, String, String)>,
    /// The spans of `tracing` in which the call was made, the outermost first. Empty if the call stays in its process.
    #[serde(default)]
    pub spans: Vec<Record>,
    #[serde(default)]
    pub fairness_key: Option<Arc<str>>,
}

impl From<TraceParent> for TraceContext {
    fn from(parent: TraceParent) -> Self {
        Self { parent: Some(parent), ..Self::default() }
    }
}

/// The options of a function that concern its children and its threads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Surroundings {
    pub group: Option<GroupContext>,
    /// Whether the function runs as an ordinary task without retries.
    pub runs_once: bool,
    /// The function's CPUs, rounded up, if it has more than one.
    pub cpus: Option<u32>,
}
