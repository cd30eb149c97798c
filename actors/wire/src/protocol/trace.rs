//! The context that calls and messages carry: the context of a distributed trace, and the [`Surroundings`] of a function.
//!
//! A [`RunTask`] carries the trace's state and baggage in its payload, which earlier builds of this protocol ignore. A direct call of
//! an entity needs the payload for itself, so a call with state or baggage cannot be direct.

use actinic_actors_base::options::GroupContext;
use serde::{Deserialize, Serialize};

use super::{RunTask, TraceParent};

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

impl TraceContext {
    /// Whether it has neither state nor baggage.
    #[must_use]
    pub fn is_bare(&self) -> bool {
        self.state.is_empty() && self.baggage.is_empty()
    }
}

/// The options of a function that concern its children and its threads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Surroundings {
    pub group: Option<GroupContext>,
    /// Whether the function runs as an ordinary task without retries.
    pub runs_once: bool,
    /// The function's CPUs, rounded up, if it has more than one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpus: Option<u32>,
}

/// The payload of a call that is not direct.
#[derive(Default, Serialize, Deserialize)]
struct Carried {
    state: String,
    baggage: Vec<(String, String, String)>,
    #[serde(default)]
    surroundings: Surroundings,
}

impl RunTask {
    fn carried(&self) -> Carried {
        // A direct call's payload does not decode as `Carried`: it begins with the high byte of a counter, which never marks an array.
        rmp_serde::from_slice(&self.payload).unwrap_or_default()
    }

    /// Adds the surroundings to the payload. Call this after [`RunTask::add_trace_context`], which can overwrite the payload.
    pub fn add_surroundings(&mut self, surroundings: Surroundings) {
        if surroundings != Surroundings::default() {
            let encoded = actinic_gcs::msgpack::to_vec(&Carried { surroundings, ..self.carried() });
            self.payload = encoded.expect("invariant: texts and ids can be encoded").into();
        }
    }

    #[must_use]
    pub fn surroundings(&self) -> Surroundings {
        if self.payload.is_empty() {
            Surroundings::default()
        } else {
            self.carried().surroundings
        }
    }

    /// Adds the context of the call.
    pub fn add_trace_context(&mut self, context: Option<&TraceContext>) {
        let Some(context) = context else { return };
        self.trace = Some(Box::new(context.parent));
        if !context.is_bare() {
            // `carried` decodes this pair as the first two fields of `Carried`.
            let encoded = actinic_gcs::msgpack::to_vec(&(&context.state, &context.baggage));
            self.payload = encoded.expect("invariant: texts can be encoded").into();
        }
    }

    /// The context of the call.
    #[must_use]
    pub fn trace_context(&self) -> Option<Box<TraceContext>> {
        let parent = self.trace.as_deref().copied()?;
        let Carried { state, baggage, .. } = self.carried();
        Some(Box::new(TraceContext { parent, state, baggage }))
    }
}
