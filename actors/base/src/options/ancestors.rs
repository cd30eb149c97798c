//! `Ancestors`: the actors above a *captured* child, which is a task or actor that runs in the placement group of its parent.
//!
//! An actor keeps its resources for life, even while it is idle. Two rules keep a child from waiting for ever for its own ancestors:
//! - If no task is computing in a bundle, a child task can borrow the CPUs that actors hold in that bundle.
//! - No other resource can be borrowed. A captured child is refused if no bundle has room for it beside its ancestors.

use actinic_gcs::{resources::CPU, Quantity, ResourceSet};
use serde::{Deserialize, Serialize};

/// For each ancestor: the bundle that it has named, if any, and its demand.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestors(Vec<(Option<u32>, ResourceSet)>);

impl Ancestors {
    pub(super) fn add(&mut self, bundle: Option<u32>, demand: &ResourceSet) {
        if !demand.is_empty() {
            self.0.push((bundle, demand.clone()));
        }
    }

    /// The reason why a child can never start, if its ancestors leave too little room in every bundle that is large enough. `index` is
    /// the bundle that the child has named.
    pub(super) fn refusal<'a>(
        &self,
        bundles: impl Iterator<Item = &'a ResourceSet> + Clone,
        index: Option<u32>,
        demand: &ResourceSet,
        is_actor: bool,
    ) -> Option<String> {
        // Only ancestors with a single possible bundle count, since an ancestor with a choice may be in another bundle.
        let mut located_ancestors = Vec::new();
        for (named_bundle, ancestor_demand) in &self.0 {
            let mut choices = suitable_bundles(bundles.clone(), *named_bundle, ancestor_demand);
            let Some((at, _)) = choices.next() else { continue };
            let has_other_choice = choices.next().is_some();
            if !has_other_choice {
                located_ancestors.push((at, ancestor_demand));
            }
        }
        // After the loop, `held` describes the last suitable bundle. It stays empty if no bundle is suitable.
        let mut held = ResourceSet::new();
        for (at, bundle) in suitable_bundles(bundles, index, demand) {
            held = ResourceSet::new();
            for (ancestor_at, ancestor_demand) in &located_ancestors {
                if *ancestor_at == at {
                    held.add(ancestor_demand);
                }
            }
            if !is_actor {
                // A task can borrow the CPUs of its ancestors.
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

/// The bundles that are large enough for `demand`, with their indices. If `named` is set, only that bundle is considered.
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
