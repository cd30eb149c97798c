//! Links and watches, as pairs of actors.
//!
//! Invariant: a failure stops or notifies each actor at most once, whatever the structure of the links. The whole chain is
//! determined at the time of the failure, and an actor that the failure stops does not fire its links again.

use std::collections::{BTreeSet, VecDeque};

use super::{
    core::SupervisionCore,
    effect::{Effect, MemberId},
    policy::Exit,
    tree::{Fate, Tree},
};

/// Ordered pairs, indexed from both sides.
#[derive(Clone, Debug, Default)]
pub(super) struct Pairs {
    forward: BTreeSet<(MemberId, MemberId)>,
    backward: BTreeSet<(MemberId, MemberId)>,
}

/// The second actor of each pair that begins with `first`.
fn partners_in(pairs: &BTreeSet<(MemberId, MemberId)>, first: MemberId) -> impl Iterator<Item = MemberId> + '_ {
    pairs.range((first, MemberId(0))..=(first, MemberId(u128::MAX))).map(|(_, second)| *second)
}

impl Pairs {
    /// Adds a pair. Returns whether it is new.
    pub(super) fn insert(&mut self, first: MemberId, second: MemberId) -> bool {
        self.backward.insert((second, first));
        self.forward.insert((first, second))
    }

    /// Removes a pair. Returns whether it existed.
    pub(super) fn remove(&mut self, first: MemberId, second: MemberId) -> bool {
        self.backward.remove(&(second, first));
        self.forward.remove(&(first, second))
    }

    /// All partners of `first`.
    pub(super) fn seconds(&self, first: MemberId) -> Vec<MemberId> {
        partners_in(&self.forward, first).collect()
    }

    /// All partners of `second`.
    pub(super) fn firsts(&self, second: MemberId) -> Vec<MemberId> {
        partners_in(&self.backward, second).collect()
    }

    /// Removes all pairs of `actor`.
    pub(super) fn forget(&mut self, actor: MemberId) {
        for second in self.seconds(actor) {
            self.remove(actor, second);
        }
        for first in self.firsts(actor) {
            self.remove(first, actor);
        }
    }

    /// Checks that both indexes agree, and that `holds` is true for every pair.
    pub(super) fn sanity_check(&self, holds: impl Fn(MemberId, MemberId) -> bool) {
        assert_eq!(self.forward.len(), self.backward.len());
        assert!(self.forward.iter().all(|(a, b)| self.backward.contains(&(*b, *a)) && holds(*a, *b)));
    }
}

/// The effect of a failure on an actor that is directly or indirectly linked to the failed one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Strike {
    /// The actor is stopped.
    Down(MemberId),
    /// The actor traps exits, and is notified of the failed link.
    Tell { actor: MemberId, failed: MemberId },
}

impl SupervisionCore {
    /// The actors that a failure of `origin` affects, the nearest first. The chain ends at actors that are already down.
    pub(super) fn struck(&self, origin: MemberId) -> Vec<Strike> {
        struck(&self.tree, &self.links, origin)
    }

    /// Carries out the result of [`struck`](Self::struck), as far as it still applies.
    pub(super) fn strike(&mut self, origin: MemberId, strikes: Vec<Strike>, exit: &Exit, effects: &mut Vec<Effect>) {
        for strike in strikes {
            let actor = match strike {
                Strike::Down(actor) => actor,
                Strike::Tell { actor, .. } => actor,
            };
            let is_up = self.tree.members.get(&actor).is_some_and(|member| member.phase.is_up());
            if !is_up {
                continue;
            }
            match strike {
                Strike::Down(actor) => self.request_stop(actor, Fate::Linked(origin), effects),
                Strike::Tell { actor, failed } => {
                    effects.push(Effect::LinkFailed { actor, failed, exit: exit.clone() });
                }
            }
        }
    }
}

fn struck(tree: &Tree, links: &Pairs, origin: MemberId) -> Vec<Strike> {
    let mut strikes = Vec::new();
    let mut seen = BTreeSet::from([origin]);
    let mut failing = VecDeque::from([origin]);
    while let Some(failed) = failing.pop_front() {
        let partners = partners_in(&links.forward, failed).chain(partners_in(&links.backward, failed));
        for actor in partners {
            let Some(member) = tree.members.get(&actor) else { continue };
            if !member.phase.is_up() {
                continue;
            }
            let is_new = seen.insert(actor);
            if !is_new {
                continue;
            }
            if member.spec.trap_exits {
                strikes.push(Strike::Tell { actor, failed });
            } else {
                strikes.push(Strike::Down(actor));
                failing.push_back(actor);
            }
        }
    }
    strikes
}
