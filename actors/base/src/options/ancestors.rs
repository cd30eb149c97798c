//! `Ancestors`: the actors above a child that runs in the placement group of its parent.
//!
//! An actor keeps its resources for life, also while it is idle. So that no child waits for ever for its own ancestors:
//! - A bundle in which no task computes starts such a task, even if actors hold the CPUs.
//! - Nothing else is lent. A captured child that fits into no bundle beside its ancestors is refused.

use actinic_gcs::{resources::CPU, Quantity, ResourceSet};
use serde::{Deserialize, Serialize};

/// The demand of each actor, and its bundle if it has named one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestors(Vec<(Option<u32>, ResourceSet)>);

impl Ancestors {
    pub(super) fn add(&mut self, bundle: Option<u32>, demand: &ResourceSet) {
        if !demand.is_empty() {
            self.0.push((bundle, demand.clone()));
        }
    }

    /// Why a child can never start, if each bundle that is large enough lacks room for it. `index` is the bundle that it has named.
    pub(super) fn refusal<'a>(
        &self,
        bundles: impl Iterator<Item = &'a ResourceSet> + Clone,
        index: Option<u32>,
        demand: &ResourceSet,
        is_actor: bool,
    ) -> Option<String> {
        // An actor with a choice of bundles may be in another one, so only those with a single choice count.
        let mut certain = Vec::new();
        for (named_bundle, ancestor_demand) in &self.0 {
            let mut choices = suitable_bundles(bundles.clone(), *named_bundle, ancestor_demand);
            let Some((at, _)) = choices.next() else { continue };
            let has_other_choice = choices.next().is_some();
            if !has_other_choice {
                certain.push((at, ancestor_demand));
            }
        }
        let mut held = ResourceSet::new();
        for (at, bundle) in suitable_bundles(bundles, index, demand) {
            held = ResourceSet::new();
            for (ancestor_at, ancestor_demand) in &certain {
                if *ancestor_at == at {
                    held.add(ancestor_demand);
                }
            }
            if !is_actor {
                held.set(CPU, Quantity::default());
            }
            let mut needed = held.clone();
            needed.add(demand);
            if bundle.covers(&needed) {
                return None;
            }
        }
        if held.is_empty() {
            return None;
        }
        Some(format!(
            "its placement group has no room for it beside the actors above it, which keep {held}; \
             add a bundle, or give it a scheduling strategy so that it is not captured"
        ))
    }
}

/// The bundles that are large enough for `demand`, with their indices. If one is `named`, the others are left out.
fn suitable_bundles<'a>(
    bundles: impl Iterator<Item = &'a ResourceSet>,
    named: Option<u32>,
    demand: &ResourceSet,
) -> impl Iterator<Item = (u32, &'a ResourceSet)> {
    (0..).zip(bundles).filter(move |(at, bundle)| {
        let is_allowed = named.is_none() || named == Some(*at);
        is_allowed && bundle.covers(demand)
    })
}
