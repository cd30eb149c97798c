//! The supervision tree: actors and nested supervisors, in start order.
//!
//! Invariants:
//! - An actor is the child of one supervisor.
//! - Start orders only grow.
//! - The tree is at most [`DEPTH_MAX`] deep.
//! - An actor is in at most one restart round.
//! - The count of a round is exactly the number of its actors that are still stopping.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    effect::{Cause, MemberId, SupervisorId},
    policy::{ActorSpec, Exit, SupervisorSpec},
    record::Record,
};

/// The maximum number of levels, so that traversals can use recursion.
pub(super) const DEPTH_MAX: usize = 64;

/// The phase of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The actor runs.
    Running,
    /// The shell was told to start the actor.
    Starting,
    /// The shell was told to stop the actor. The `Fate` determines what follows the stop.
    Stopping(Fate),
    /// The actor is down, and will be started alone at this time.
    Waiting(Duration),
    /// The actor is down, and will be started with its group.
    Stopped,
}

impl Phase {
    /// Whether the actor runs or is starting, and was not told to stop.
    pub(super) fn is_up(self) -> bool {
        matches!(self, Self::Running | Self::Starting)
    }
}

/// Why an actor is stopped, which determines what follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It restarts with its group.
    Restart,
    /// A linked actor failed. The stopped actor counts as failed, too.
    Linked(MemberId),
    /// It was killed.
    Kill,
    /// It is no longer needed.
    End,
    /// Its supervisor is being stopped.
    Close(Cause),
}

/// An actor that is not dead.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) supervisor: SupervisorId,
    pub(super) order: u64,
    pub(super) spec: Arc<ActorSpec>,
    pub(super) phase: Phase,
    /// `None` until the first failure, so that an idle actor stays small.
    pub(super) record: Option<Box<Record>>,
}

impl Member {
    /// How often the actor was restarted, alone or with a group.
    pub(super) fn restarts(&self) -> u32 {
        self.record.as_ref().map_or(0, |record| record.restarts)
    }

    /// Removes and returns the failure of the last life, if the actor has not started again since.
    pub(super) fn take_failure(&mut self) -> Option<Exit> {
        self.record.as_mut()?.failure.take()
    }
}

/// A child of a supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Child {
    Actor(MemberId),
    Supervisor(SupervisorId),
}

/// The restart of several children together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Round {
    /// The first start order in the round. Later children belong to it, too, with everything below them.
    pub(super) from: u64,
    /// The earliest time of the restart.
    pub(super) at: Duration,
    /// The number of actors in the round that are still stopping.
    pub(super) outstanding: usize,
}

/// Whether a supervisor accepts children.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Life {
    Open,
    /// Its children are being stopped for ever.
    Closing,
    /// Its children have ended. Only the root stays in this state, since other supervisors are removed.
    Closed,
}

/// A supervisor.
#[derive(Clone, Debug)]
pub(super) struct Branch {
    /// The parent, and this supervisor's start order within the parent. `None` for the root.
    pub(super) parent: Option<(SupervisorId, u64)>,
    pub(super) depth: usize,
    pub(super) spec: SupervisorSpec,
    /// The children by start order. The root lists only its supervisors, since it can have millions of actors and never restarts them
    /// together.
    pub(super) children: BTreeMap<u64, Child>,
    pub(super) record: Record,
    /// The failures of this supervisor itself. Used only if its parent is the root.
    pub(super) escalations: Record,
    pub(super) round: Option<Round>,
    pub(super) life: Life,
}

/// All living actors and supervisors.
#[derive(Clone, Debug)]
pub(super) struct Tree {
    pub(super) members: BTreeMap<MemberId, Member>,
    pub(super) branches: BTreeMap<SupervisorId, Branch>,
    /// The spec of the actor added last. If the next actor has an equal spec, both share this `Arc`.
    latest_spec: Arc<ActorSpec>,
    /// The start order of the next child. If that child is a supervisor, the number is also its id.
    pub(super) next: u64,
}

impl Tree {
    pub(super) fn new(root: SupervisorSpec) -> Self {
        let mut tree =
            Self { members: BTreeMap::new(), branches: BTreeMap::new(), latest_spec: Arc::default(), next: 1 };
        tree.branches.insert(SupervisorId::ROOT, Branch::new(None, 1, root));
        tree
    }

    /// Adds a running actor as the last child of `supervisor`, which must exist.
    pub(super) fn add_actor(&mut self, actor: MemberId, supervisor: SupervisorId, spec: Arc<ActorSpec>) {
        let order = self.next_number();
        let phase = Phase::Running;
        if spec != self.latest_spec {
            self.latest_spec = spec;
        }
        let spec = self.latest_spec.clone();
        let member = Member { supervisor, order, spec, phase, record: None };
        self.members.insert(actor, member);
        if supervisor != SupervisorId::ROOT {
            self.branch_mut(supervisor).children.insert(order, Child::Actor(actor));
        }
    }

    /// Adds a supervisor as the last child of `parent`, which must exist.
    pub(super) fn add_branch(&mut self, parent: SupervisorId, spec: SupervisorSpec) -> SupervisorId {
        let number = self.next_number();
        let id = SupervisorId(number);
        let depth = self.branches[&parent].depth + 1;
        self.branches.insert(id, Branch::new(Some((parent, number)), depth, spec));
        self.branch_mut(parent).children.insert(number, Child::Supervisor(id));
        id
    }

    pub(super) fn branch_mut(&mut self, supervisor: SupervisorId) -> &mut Branch {
        self.branches.get_mut(&supervisor).expect("invariant: a supervisor outlives its children")
    }

    pub(super) fn member_mut(&mut self, actor: MemberId) -> &mut Member {
        self.members.get_mut(&actor).expect("invariant: a supervisor's children are members")
    }

    /// The supervisor whose restart round covers the child at `order` of `supervisor`. It is `supervisor` itself or an ancestor.
    pub(super) fn covering(&self, supervisor: SupervisorId, order: u64) -> Option<SupervisorId> {
        let mut place = Some((supervisor, order));
        while let Some((supervisor, order)) = place {
            let branch = &self.branches[&supervisor];
            if branch.round.is_some_and(|round| order >= round.from) {
                return Some(supervisor);
            }
            place = branch.parent;
        }
        None
    }

    /// The actors and the supervisors in the subtrees of the children of `supervisor`, from start order `from` on. The actors are in start
    /// order, and each supervisor precedes its own children.
    pub(super) fn below(&self, supervisor: SupervisorId, from: u64) -> (Vec<MemberId>, Vec<SupervisorId>) {
        let mut actors = Vec::new();
        let mut supervisors = Vec::new();
        self.collect(supervisor, from, &mut actors, &mut supervisors);
        (actors, supervisors)
    }

    /// The children of `supervisor` from start order `from` on, in that order. For the root, this visits all actors.
    fn children(&self, supervisor: SupervisorId, from: u64) -> impl Iterator<Item = Child> + use<> {
        let listed = self.branches[&supervisor].children.range(from..);
        let mut children: Vec<(u64, Child)> = listed.map(|(order, child)| (*order, *child)).collect();
        if supervisor == SupervisorId::ROOT {
            let unlisted =
                self.members.iter().filter(|(_, member)| member.supervisor == supervisor && member.order >= from);
            children.extend(unlisted.map(|(actor, member)| (member.order, Child::Actor(*actor))));
            children.sort_by_key(|(order, _)| *order);
        }
        children.into_iter().map(|(_, child)| child)
    }

    pub(super) fn has_children(&self, supervisor: SupervisorId) -> bool {
        let has_listed_children = !self.branches[&supervisor].children.is_empty();
        // The root does not list its actors. If it lists no supervisors either, every member is its child.
        has_listed_children || (supervisor == SupervisorId::ROOT && !self.members.is_empty())
    }

    fn collect(
        &self,
        parent: SupervisorId,
        from: u64,
        actors: &mut Vec<MemberId>,
        supervisors: &mut Vec<SupervisorId>,
    ) {
        for child in self.children(parent, from) {
            match child {
                Child::Actor(actor) => actors.push(actor),
                Child::Supervisor(supervisor) => {
                    supervisors.push(supervisor);
                    self.collect(supervisor, 0, actors, supervisors);
                }
            }
        }
    }

    fn next_number(&mut self) -> u64 {
        let number = self.next;
        self.next += 1;
        number
    }

    /// Checks the invariants of this module.
    pub(super) fn sanity_check(&self) {
        let (actors, supervisors) = self.below(SupervisorId::ROOT, 0);
        assert_eq!(actors.iter().collect::<BTreeSet<_>>().len(), actors.len(), "an actor has one supervisor");
        assert!(actors.len() == self.members.len() && actors.iter().all(|actor| self.members.contains_key(actor)));
        assert_eq!(supervisors.len() + 1, self.branches.len(), "every supervisor but the root is a child");
        for (actor, member) in &self.members {
            let child = self.branches[&member.supervisor].children.get(&member.order);
            let listed = if member.supervisor == SupervisorId::ROOT { None } else { Some(Child::Actor(*actor)) };
            assert_eq!(child.copied(), listed);
            let is_in_round = self.covering(member.supervisor, member.order).is_some();
            if !is_in_round && member.spec.role != super::Role::Delegating {
                assert!(member.phase != Phase::Stopped, "an actor that is down with its group is in a round");
            }
        }
        for (id, branch) in &self.branches {
            assert!(branch.depth <= DEPTH_MAX && branch.children.keys().all(|order| *order < self.next));
            let Some(round) = branch.round else { continue };
            assert_eq!(branch.life, Life::Open, "a closed supervisor restarts no child");
            if let Some((parent, order)) = branch.parent {
                assert_eq!(self.covering(parent, order), None, "rounds do not nest");
            }
            let (covered, _) = self.below(*id, round.from);
            let stopping = covered.iter().filter(|actor| matches!(self.members[actor].phase, Phase::Stopping(_)));
            assert_eq!(stopping.count(), round.outstanding);
        }
    }
}

impl Branch {
    fn new(parent: Option<(SupervisorId, u64)>, depth: usize, spec: SupervisorSpec) -> Self {
        Self {
            parent,
            depth,
            spec,
            children: BTreeMap::new(),
            record: Record::default(),
            escalations: Record::default(),
            round: None,
            life: Life::Open,
        }
    }
}
