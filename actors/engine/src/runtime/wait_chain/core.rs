//! Decides whether a call is in a deadlock, and which call of that deadlock fails. The module does no I/O.
//!
//! A vertex is *stuck* if it remains after every vertex that can end is removed. An unknown vertex can end. Each process that examines
//! a deadlock selects the same call: the least of the calls that block a mailbox or keep a resource.

use std::collections::VecDeque;

use actinic_actors_base::sorted::{Entry, OrderBy, SortedMap};
use actinic_actors_wire::protocol::waits::{Hindrance, WaitPoint, WaitVertex};

pub type Chains = SortedMap<WaitPoint, WaitVertex>;

fn can_end(vertex: &WaitVertex, chains: &Chains) -> bool {
    let ended = vertex.next.iter().filter(|next| !chains.contains_key(next)).count();
    let have_all_ended = ended == vertex.next.len();
    have_all_ended || (ended > 0 && !vertex.needs_all)
}

fn stuck(mut chains: Chains) -> Chains {
    loop {
        let ending: Vec<WaitPoint> =
            chains.iter().filter(|(_, vertex)| can_end(vertex, &chains)).map(|(at, _)| *at).collect();
        if ending.is_empty() {
            return chains;
        }
        for at in &ending {
            chains.remove(at);
        }
    }
}

/// The vertices that `from` waits for, directly or not, each with its predecessor on a shortest path.
fn reached(chains: &Chains, from: WaitPoint) -> SortedMap<WaitPoint, WaitPoint> {
    let mut predecessors = SortedMap::new();
    let mut open = VecDeque::from([from]);
    while let Some(at) = open.pop_front() {
        let Some(vertex) = chains.get(&at) else { continue };
        for next in vertex.next.iter().filter(|next| chains.contains_key(next)) {
            if let Entry::Vacant(entry) = predecessors.entry(*next) {
                open.push_back(*next);
                entry.insert(at);
            }
        }
    }
    predecessors
}

/// The cycle from `call` back to `call`, with the name of each vertex. `None` unless `call` is the call that must fail.
#[must_use]
pub fn cycle_to_break(chains: Chains, call: WaitPoint) -> Option<Vec<(WaitPoint, String)>> {
    let chains = stuck(chains);
    let predecessors = reached(&chains, call);
    let last = *predecessors.get(&call)?;
    let queued = predecessors
        .keys()
        .map(|at| &chains[at])
        .filter(|vertex| matches!(vertex.hindrance, Hindrance::Mailbox | Hindrance::AsyncRead | Hindrance::Resources));
    let mut blockers: Vec<WaitPoint> = queued.flat_map(|vertex| vertex.next.clone()).collect();
    blockers.order();
    blockers.dedup();
    let least_in_cycle = blockers.into_iter().find(|at| reached(&chains, *at).contains_key(&call))?;
    if least_in_cycle != call {
        return None;
    }
    let mut cycle = vec![call, last];
    let mut at = last;
    while at != call {
        at = predecessors[&at];
        cycle.push(at);
    }
    Some(cycle.into_iter().rev().map(|at| (at, chains[&at].name.clone())).collect())
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{NodeId, TaskId};

    use super::*;
    use actinic_actors_wire::protocol::{waits::Awaited, ProcessId};

    fn point(id: u128) -> WaitPoint {
        (Awaited::Task(TaskId(id)), ProcessId::manager(NodeId(1)))
    }

    /// The calls that fail. Each entry of `edges` is `(id, needs_all, next)`. Ids from 10 on are those of queued calls.
    fn failing(edges: &[(u128, bool, &[u128])]) -> Vec<u128> {
        let vertex = |&(id, needs_all, next): &(u128, bool, &[u128])| {
            let hindrance = if id < 10 { Hindrance::Get } else { Hindrance::Mailbox };
            let next = next.iter().copied().map(point).collect();
            (point(id), WaitVertex { name: id.to_string(), hindrance, needs_all, next })
        };
        (0..10).filter(|id| cycle_to_break(edges.iter().map(vertex).collect(), point(*id)).is_some()).collect()
    }

    #[test]
    fn one_call_of_a_cycle_fails_and_none_before_it() {
        assert_eq!(
            failing(&[(1, true, &[12]), (2, true, &[13, 7]), (3, true, &[12]), (12, true, &[2]), (13, true, &[3])]),
            [2]
        );
    }

    #[test]
    fn a_cycle_with_a_way_out_is_no_deadlock() {
        assert!(failing(&[(1, true, &[10]), (2, true, &[]), (10, false, &[1, 2])]).is_empty());
        assert_eq!(failing(&[(1, true, &[10]), (2, true, &[10]), (10, false, &[1, 2])]), [1]);
    }
}
