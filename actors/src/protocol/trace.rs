//! The context of a distributed trace, as calls and messages carry it.
//!
//! A [`RunTask`] carries state and baggage as its payload, which earlier builds of this protocol ignore. So a call with either cannot
//! be a direct call of an entity, which needs the payload.

use serde::{Deserialize, Serialize};

use super::{RunTask, TraceParent};

/// The span in which a call was made, and the values that travel with it. Stored messages contain it, so its names never change.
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

impl RunTask {
    /// Adds the context of the call.
    pub fn add_trace_context(&mut self, context: Option<&TraceContext>) {
        let Some(context) = context else { return };
        self.trace = Some(Box::new(context.parent));
        if !context.is_bare() {
            let encoded = rmp_serde::to_vec(&(&context.state, &context.baggage));
            self.payload = encoded.expect("invariant: texts can be encoded").into();
        }
    }

    /// The context of the call.
    #[must_use]
    pub fn trace_context(&self) -> Option<Box<TraceContext>> {
        let parent = **self.trace.as_ref()?;
        // The payload of a direct call begins with the high byte of a counter, which is no array.
        let (state, baggage) = rmp_serde::from_slice(&self.payload).unwrap_or_default();
        Some(Box::new(TraceContext { parent, state, baggage }))
    }
}
