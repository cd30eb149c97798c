//! `RunSettings`: the options that concern the process of a task or actor, and its children.
//!
//! The records of options, demands and stored actors have fixed fields. Each of these records contains a label selector, so the
//! settings travel in that selector, as one condition that every node meets.

use std::{collections::BTreeMap, num::NonZeroU32, time::Duration};

use actinic_gcs::{
    spec::{LabelMatch, LabelSelector},
    PlacementGroupId, ResourceSet,
};
use serde::{Deserialize, Serialize};

use super::{ActorOptions, Ancestors, SchedulingStrategy};

const KEY: &str = "actinic.settings";
/// The limit on the total size of the variables' names and values. Linux refuses a single variable of 128 KiB.
const VARIABLES_BYTES_MAX: usize = 64 << 10;

/// Environment variables by name.
pub type Variables = BTreeMap<String, String>;

/// The settings of one task or actor. The stored records of detached actors contain them, so the field names never change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RunSettings {
    pub variables: Variables,
    /// The number of tasks after which the worker process ends.
    pub max_calls: Option<NonZeroU32>,
    /// The longest time for one attempt of a task.
    pub time_limit: Option<Duration>,
    /// Whether an actor can share a process, rather than have its own.
    pub shares_process: bool,
    /// Whether children are *captured*: they run in the same placement group as this task or actor.
    pub captures: bool,
    /// The actors above this task or actor. Set only if it runs in the placement group of its parent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ancestors: Option<Ancestors>,
    /// Whether a retried stream may yield other items than those that its reader already has.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub items_may_differ: bool,
}

impl RunSettings {
    #[must_use]
    pub fn of(labels: &LabelSelector) -> Self {
        let Some(LabelMatch::NotIn(texts)) = labels.0.get(KEY) else { return Self::default() };
        let Some(text) = texts.first() else { return Self::default() };
        serde_json::from_str(text).unwrap_or_default()
    }

    pub fn change(labels: &mut LabelSelector, change: impl FnOnce(&mut Self)) {
        let mut settings = Self::of(labels);
        change(&mut settings);
        *labels = settings.with_conditions(labels);
    }

    /// A selector that contains these settings and the node conditions of `labels`.
    #[must_use]
    pub fn with_conditions(&self, labels: &LabelSelector) -> LabelSelector {
        let mut selector = Self::conditions(labels);
        if *self != Self::default() {
            let text = serde_json::to_string(self).expect("invariant: texts and numbers can be encoded");
            selector.0.insert(KEY.to_owned(), LabelMatch::NotIn(vec![text]));
        }
        selector
    }

    /// The conditions on nodes, without the settings. Only the conditions may be printed, since a variable can be a secret.
    #[must_use]
    pub fn conditions(labels: &LabelSelector) -> LabelSelector {
        let mut labels = labels.clone();
        labels.0.remove(KEY);
        labels
    }

    /// The reason why the variables cannot be set, if any. `has_process` says that the work runs in a worker of a cluster.
    #[must_use]
    pub fn refusal(&self, has_process: bool) -> Option<String> {
        let size_bytes: usize = self.variables.iter().map(|(name, value)| name.len() + value.len()).sum();
        if size_bytes > VARIABLES_BYTES_MAX {
            return Some(format!("its variables exceed {VARIABLES_BYTES_MAX} bytes"));
        }
        for (name, value) in &self.variables {
            let is_invalid = name.is_empty() || name.contains(['=', '\0']) || value.contains('\0');
            if is_invalid {
                return Some(format!("the variable {name:?} has an empty name, a '=' in its name, or a zero byte"));
            }
        }
        if !has_process && !self.variables.is_empty() {
            let advice = "`env_var` needs a worker process; connect to a cluster, such as `Cluster::local(1)`";
            return Some(advice.to_owned());
        }
        None
    }

    /// The reason why a captured child can never start in these bundles, if any. See [`Ancestors`].
    #[doc(hidden)]
    pub fn group_refusal<'a>(
        &self,
        bundles: impl Iterator<Item = &'a ResourceSet> + Clone,
        index: Option<u32>,
        demand: &ResourceSet,
        is_actor: bool,
    ) -> Option<String> {
        if !self.captures {
            return None;
        }
        let ancestors = self.ancestors.as_ref()?;
        ancestors.refusal(bundles, index, demand, is_actor)
    }
}

/// The placement group in which a task or actor runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupContext {
    pub id: PlacementGroupId,
    /// See [`RunSettings::captures`].
    pub captures: bool,
    /// The ancestors that the children of this task or actor will have. For an actor, they include the actor itself.
    #[serde(default)]
    pub ancestors: Ancestors,
}

impl GroupContext {
    #[must_use]
    pub fn of(strategy: &SchedulingStrategy, labels: &LabelSelector) -> Option<Self> {
        let id = strategy.group()?;
        let RunSettings { captures, ancestors, .. } = RunSettings::of(labels);
        Some(Self { id, captures, ancestors: ancestors.unwrap_or_default() })
    }

    #[must_use]
    pub fn of_actor(options: &ActorOptions) -> Option<Self> {
        let SchedulingStrategy::PlacementGroup { bundle, .. } = options.strategy else { return None };
        let mut context = Self::of(&options.strategy, &options.labels)?;
        context.ancestors.add(bundle, &options.demand);
        Some(context)
    }
}
