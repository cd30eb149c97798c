//! The context that calls and messages carry: the context of a distributed trace, and the [`Surroundings`] of a function.

use actinic_actors_base::options::GroupContext;
use serde::{Deserialize, Serialize};

use super::TraceParent;

/// The span in which a call was made, and the values that travel with the call. Stored messages contain this type, so its field names
/// never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TraceContext {
    pub parent: TraceParent,
    /// The value of the header `tracestate`.
    pub state: String,
    /// The name, the value and the metadata of each entry.
    pub baggage: Vec<(String, String, String)>,
}

impl From<TraceParent> for TraceContext {
    fn from(parent: TraceParent) -> Self {
        Self { parent, state: String::new(), baggage: Vec::new() }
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
