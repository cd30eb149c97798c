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
        self.0.extend((!demand.is_empty()).then(|| (bundle, demand.clone())));
    }

    /// Why a child can never start, if each bundle that is large enough lacks room for it. `index` is the bundle that it has named.
    pub(super) fn refusal<'a>(
        &self,
        bundles: impl Iterator<Item = &'a ResourceSet> + Clone,
        index: Option<u32>,
        demand: &ResourceSet,
        is_actor: bool,
    ) -> Option<String> {
        let suitable = |index: Option<u32>, demand| {
            let all = (0..).zip(bundles.clone());
            all.filter(move |(at, bundle)| index.is_none_or(|index| index == *at) && bundle.covers(demand))
        };
        // An actor with a choice of bundles may be in another one.
        let certain = self.0.iter().filter_map(|(index, demand)| {
            let mut places = suitable(*index, demand);
            places.next().filter(|_| places.next().is_none()).map(|(at, _)| (at, demand))
        });
        let certain: Vec<_> = certain.collect();
        let mut held = ResourceSet::new();
        for (at, bundle) in suitable(index, demand) {
            held = ResourceSet::new();
            for (_, demand) in certain.iter().filter(|(of, _)| *of == at) {
                held.add(demand);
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
        (!held.is_empty()).then(|| {
            format!(
                "its placement group has no room for it beside the actors above it, which keep {held}; \
                 add a bundle, or give it a scheduling strategy so that it is not captured"
            )
        })
    }
}
