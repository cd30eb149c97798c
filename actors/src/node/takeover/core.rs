//! Decides which detached actors this node takes over, which orphaned leases it ends, and which executables it keeps. A core.
//!
//! Every decision follows from a current list of the control store, so a missed event only delays it.

use std::collections::{BTreeMap, BTreeSet};

use actinic_gcs::{ActorId, NodeId};

use crate::protocol::{ExecutableHash, JobCode, LeaseId, ProcessId};

/// The number of nodes that keep the executables of all detached actors: the oldest ones.
const KEEPERS: usize = 3;

/// A detached actor, as the control store lists it.
pub(super) struct ListedActor {
    pub(super) id: ActorId,
    pub(super) manager: NodeId,
    pub(super) host: Option<(ProcessId, LeaseId)>,
    pub(super) code: JobCode,
}

#[derive(Debug, PartialEq)]
pub(super) enum TakeoverEffect {
    /// Take over the actor with this index in the list.
    TakeOver(usize),
    /// End the actor that runs under this lease, and return the lease.
    Abandon(ProcessId, LeaseId),
    Keep(Box<JobCode>),
    Release(ExecutableHash),
}

pub(super) struct TakeoverCore {
    me: NodeId,
    /// Leases of detached actors on this node without a session to their managing node, with their workers.
    orphans: BTreeMap<LeaseId, ProcessId>,
    kept: BTreeSet<ExecutableHash>,
}

impl TakeoverCore {
    pub(super) fn new(me: NodeId) -> Self {
        Self { me, orphans: BTreeMap::new(), kept: BTreeSet::new() }
    }

    pub(super) fn on_orphaned(&mut self, lease: LeaseId, worker: ProcessId) {
        self.orphans.insert(lease, worker);
    }

    /// Whether this node keeps the executables. `alive` lists the living nodes, the oldest first.
    pub(super) fn is_keeper(&self, alive: &[NodeId]) -> bool {
        alive.iter().take(KEEPERS).any(|node| *node == self.me)
    }

    /// The detached actors were listed. Returns whether they must be listed again soon.
    pub(super) fn on_list(
        &mut self,
        actors: &[ListedActor],
        alive: &[NodeId],
        effects: &mut Vec<TakeoverEffect>,
    ) -> bool {
        let living: BTreeSet<NodeId> = alive.iter().copied().collect();
        let (mut is_settled, mut orphans) = (true, BTreeMap::new());
        for (at, actor) in actors.iter().enumerate() {
            let orphan = actor.host.and_then(|(_, lease)| self.orphans.remove_entry(&lease));
            orphans.extend(orphan.filter(|_| actor.manager != self.me));
            if living.contains(&actor.manager) {
                continue;
            }
            is_settled = false;
            // The node of the host continues the actor. Other actors are spread over all nodes.
            let of_host = actor.host.map(|(host, _)| host.node).filter(|node| living.contains(node));
            let by_id = || alive.get(actor.id.0.checked_rem(alive.len() as u128)? as usize).copied();
            if of_host.or_else(by_id) == Some(self.me) {
                effects.push(TakeoverEffect::TakeOver(at));
            }
        }
        // No record names the remaining leases: their actors have ended, or restart elsewhere.
        let outdated = std::mem::replace(&mut self.orphans, orphans);
        effects.extend(outdated.into_iter().map(|(lease, worker)| TakeoverEffect::Abandon(worker, lease)));
        self.keep_executables(if self.is_keeper(alive) { actors } else { &[] }, effects);
        !is_settled || !self.orphans.is_empty()
    }

    fn keep_executables(&mut self, actors: &[ListedActor], effects: &mut Vec<TakeoverEffect>) {
        let mut former = std::mem::take(&mut self.kept);
        for ListedActor { code, .. } in actors {
            if self.kept.insert(code.exe) && !former.remove(&code.exe) {
                effects.push(TakeoverEffect::Keep(Box::new(code.clone())));
            }
        }
        effects.extend(former.into_iter().map(TakeoverEffect::Release));
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{JobId, WorkerId};

    use super::*;

    const EXE: ExecutableHash = ExecutableHash([0; 32]);

    fn host(node: u128) -> (ProcessId, LeaseId) {
        (ProcessId { node: NodeId(node), worker: WorkerId(1) }, LeaseId { node: NodeId(node), number: 1 })
    }

    fn actor(manager: u128, host_node: u128) -> ListedActor {
        let (namespace, cwd, env, driver) = (String::new(), String::new(), Vec::new(), host(1).0);
        let code = JobCode { job: JobId(1), exe: EXE, exe_bytes: 1, namespace, driver, cwd, env, functions: 0 };
        ListedActor { id: ActorId(7), manager: NodeId(manager), host: Some(host(host_node)), code }
    }

    /// Returns the effects, and whether the list is needed again.
    fn list(core: &mut TakeoverCore, actors: &[ListedActor], alive: &[u128]) -> (Vec<TakeoverEffect>, bool) {
        let (alive, mut effects): (Vec<_>, _) = (alive.iter().copied().map(NodeId).collect(), Vec::new());
        let again = core.on_list(actors, &alive, &mut effects);
        (effects, again)
    }

    #[test]
    fn exactly_one_node_takes_over_and_prefers_the_host() {
        let successors = |host_node| -> Vec<u128> {
            let takes = |node: &u128| {
                let effects = list(&mut TakeoverCore::new(NodeId(*node)), &[actor(1, host_node)], &[2, 3, 4]).0;
                effects.contains(&TakeoverEffect::TakeOver(0))
            };
            (2..=4).filter(takes).collect()
        };
        assert_eq!((successors(2), successors(4), successors(1).len()), (vec![2], vec![4], 1));
    }

    #[test]
    fn an_orphaned_lease_ends_when_its_record_names_another() {
        let (mut core, alive, (worker, lease)) = (TakeoverCore::new(NodeId(4)), [1, 2, 3, 4], host(4));
        core.on_orphaned(lease, worker);
        assert_eq!(list(&mut core, &[actor(1, 4)], &alive), (vec![], true));
        assert_eq!(list(&mut core, &[actor(1, 2)], &alive), (vec![TakeoverEffect::Abandon(worker, lease)], false));
        core.on_orphaned(lease, worker);
        assert_eq!(list(&mut core, &[actor(4, 4)], &alive), (vec![], false), "this node has taken it over");
    }

    #[test]
    fn the_oldest_nodes_keep_each_executable_once() {
        let (mut core, actors) = (TakeoverCore::new(NodeId(2)), [actor(1, 1), actor(1, 2)]);
        assert!(matches!(list(&mut core, &actors, &[1, 2]).0[..], [TakeoverEffect::Keep(_)]));
        assert_eq!(list(&mut core, &actors[..1], &[1, 2]).0, []);
        assert_eq!(list(&mut core, &[], &[1, 2]).0, [TakeoverEffect::Release(EXE)]);
    }
}
