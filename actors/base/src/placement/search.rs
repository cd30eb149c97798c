//! A bounded backtracking search for the nodes of bundles that fit only tightly.
//!
//! Two symmetries keep the search short: of several nodes in the same state only one is tried, and equal bundles go to nodes in
//! ascending order.

use actinic_gcs::{NodeId, ResourceSet};

use super::{
    node::NodeResources,
    plan::{NoPlan, Nodes},
};

/// The limit on the steps of one search; a step examines one node. A limit is needed, since a waiting group is planned many times a second.
const STEPS_MAX: usize = 10_000;

/// Returns a node for each of `bundles`. The bundles fit on those nodes if they are allocated in the given order.
pub(super) fn search(nodes: &Nodes, bundles: &[(usize, &ResourceSet)]) -> Result<Vec<NodeId>, NoPlan> {
    let mut ids = Vec::new();
    let mut pools = Vec::new();
    for (id, node) in nodes {
        // The smallest bundles are last, and are the most likely to fit.
        let takes_a_bundle = bundles.iter().rev().any(|(_, demand)| node.resources.fits(demand));
        if takes_a_bundle {
            ids.push(*id);
            pools.push(node.resources.clone());
        }
    }
    let mut search = Search { pools, chosen: Vec::new(), steps_left: STEPS_MAX };
    search.place(bundles, 0)?;
    Ok(search.chosen.iter().rev().map(|at| ids[*at]).collect())
}

struct Search {
    pools: Vec<NodeResources>,
    /// The pool of each bundle, from the last bundle to the first.
    chosen: Vec<usize>,
    steps_left: usize,
}

impl Search {
    /// Places all bundles, the first one in pool `from` or a later one. The recursion is as deep as the number of bundles.
    fn place(&mut self, bundles: &[(usize, &ResourceSet)], from: usize) -> Result<(), NoPlan> {
        let Some(((_, demand), rest)) = bundles.split_first() else { return Ok(()) };
        let next_is_equal = rest.first().is_some_and(|(_, next)| next == demand);
        let mut tried: Vec<usize> = Vec::new();
        for at in from..self.pools.len() {
            if self.steps_left == 0 {
                return Err(NoPlan::Undecided);
            }
            self.steps_left -= 1;
            if !self.pools[at].fits(demand) {
                continue;
            }
            let equals_a_tried_pool = tried.iter().any(|other| self.pools[*other] == self.pools[at]);
            if equals_a_tried_pool {
                continue;
            }
            let Ok(allocation) = self.pools[at].try_allocate(demand) else { continue };
            let next_from = if next_is_equal { at } else { 0 };
            match self.place(rest, next_from) {
                Ok(()) => {
                    self.chosen.push(at);
                    return Ok(());
                }
                Err(NoPlan::Impossible) => self.pools[at].release(allocation),
                Err(NoPlan::Undecided) => return Err(NoPlan::Undecided),
            }
            tried.push(at);
        }
        Err(NoPlan::Impossible)
    }
}
