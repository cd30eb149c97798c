//! Decides which detached actors this node takes over, which orphaned leases it ends, which executables it keeps, and where requests go.
//! This module does no I/O.
//!
//! The caller works in *passes*: [`TakeoverCore::begin_pass`] names the requests for the control store, the answers follow as events,
//! and [`TakeoverCore::end_pass`] comes last. An unanswered request is repeated in the next pass. A node that cannot reach the control
//! store ends itself, which bounds these retries.
//!
//! Invariants:
//!
//! - At most one pass runs.
//! - Every decision follows from a current answer of the control store, so a missed event only delays the decision.
//! - A lease is abandoned only on the basis of a list that was requested after the lease became an orphan.
//! - A takeover is repeated until it is settled. Once its write may have been applied, no other node takes the actor.

use actinic_actors_base::{
    error::KnownCause,
    sorted::{SortedMap, SortedSet},
    supervision::Exit,
};
use actinic_actors_wire::protocol::{ActorRequest, ActorStatus, ExecutableHash, JobCode, LeaseId, ProcessId};
use actinic_gcs::{
    spec::{ActorDeath, ActorInfo, ActorState},
    ActorId, Millis, NodeId,
};

use crate::node::actor_manager::core::UNKNOWN_MS_MAX;

/// The minimum time between two passes.
const PAUSE_MS: u64 = 200;
/// A long list extends the pause to one millisecond per `LISTED_PER_MS` actors, so that listing takes a bounded share of the time.
const LISTED_PER_MS: u64 = 10;

/// For each actor, the maximum number of ordered requests that may wait for the actor's takeover.
const ORDERED_REQUESTS_MAX: usize = 16_384;

/// A detached actor, as the control store lists it.
pub struct ListedActor {
    pub id: ActorId,
    pub manager: NodeId,
    pub host: Option<(ProcessId, LeaseId)>,
    pub code: JobCode,
}

/// The requests of one pass to the control store, in their order.
#[derive(Debug, Default, PartialEq)]
pub struct Pass {
    /// Actors to take over, with their dead managing nodes.
    pub takeovers: Vec<(ActorId, NodeId)>,
    /// Whether to list the detached actors.
    pub lists: bool,
    /// Actors with waiting requests. Their rows name the present managing nodes.
    pub rows: Vec<ActorId>,
}

#[derive(Debug, PartialEq)]
pub enum TakeoverEffect {
    /// End the actor that runs under this lease, and return the lease.
    Abandon(ProcessId, LeaseId),
    Keep(Box<JobCode>),
    Release(ExecutableHash),
    /// Send the request of a process to the actor manager of a node, possibly this one.
    Forward {
        to: NodeId,
        from: ProcessId,
        request: ActorRequest,
    },
    /// Send the status of an actor to a process.
    Tell(ProcessId, ActorId, ActorStatus),
}

/// The requests for one actor. One `Watch` and one `End` are kept per process.
struct WaitingRequests {
    since: Millis,
    /// Requests about links and new builds, in their order. At most [`ORDERED_REQUESTS_MAX`].
    in_order: Vec<(ProcessId, ActorRequest)>,
    /// The other requests. The key is the sender, and whether the request is an `End`.
    requests: SortedMap<(ProcessId, bool), ActorRequest>,
}

pub struct TakeoverCore {
    me: NodeId,
    /// The leases of detached actors on this node that have lost the session to their managing node. Each maps to its worker.
    orphans: SortedMap<LeaseId, ProcessId>,
    /// Leases that have become orphans since the start of the last pass.
    new_orphans: SortedMap<LeaseId, ProcessId>,
    kept: SortedSet<ExecutableHash>,
    /// Takeovers that are not settled, with the dead managing nodes.
    taking: SortedMap<ActorId, NodeId>,
    waiting: SortedMap<ActorId, WaitingRequests>,
    is_list_due: bool,
    /// Whether the running pass has requested a list that has not arrived.
    is_listing: bool,
    /// The pause after the running pass.
    pause_ms: u64,
    /// The earliest time of the next pass. `None` during a pass.
    next_pass: Option<Millis>,
}

impl TakeoverCore {
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            orphans: SortedMap::new(),
            new_orphans: SortedMap::new(),
            kept: SortedSet::new(),
            taking: SortedMap::new(),
            waiting: SortedMap::new(),
            is_list_due: false,
            is_listing: false,
            pause_ms: PAUSE_MS,
            next_pass: Some(Millis(0)),
        }
    }

    // --- events --------------------------------------------------------------------------------------------------------

    pub fn on_nodes_changed(&mut self) {
        self.is_list_due = true;
    }

    /// `alive` lists the living nodes, the oldest first.
    pub fn on_actors_changed(&mut self, alive: &[NodeId]) {
        if alive.contains(&self.me) {
            self.is_list_due = true;
        }
    }

    pub fn on_orphaned(&mut self, lease: LeaseId, worker: ProcessId) {
        self.new_orphans.insert(lease, worker);
        self.is_list_due = true;
    }

    pub fn on_request(&mut self, now: Millis, from: ProcessId, actor: ActorId, request: ActorRequest) {
        let no_requests = || WaitingRequests { since: now, in_order: Vec::new(), requests: SortedMap::new() };
        let waiting = self.waiting.entry(actor).or_insert_with(no_requests);
        let is_ordered =
            matches!(request, ActorRequest::Link { .. } | ActorRequest::LinkFailed(..) | ActorRequest::NewBuild(..));
        if !is_ordered {
            let is_end = matches!(request, ActorRequest::End { .. });
            waiting.requests.insert((from, is_end), request);
        } else if waiting.in_order.len() < ORDERED_REQUESTS_MAX {
            waiting.in_order.push((from, request));
        }
    }

    // --- passes --------------------------------------------------------------------------------------------------------

    /// The time of the next pass. `None` during a pass, and if a pass would have nothing to do.
    #[must_use]
    pub fn deadline(&self) -> Option<Millis> {
        let is_unsettled = self.is_list_due || !self.taking.is_empty() || !self.waiting.is_empty();
        if is_unsettled {
            self.next_pass
        } else {
            None
        }
    }

    /// Starts a pass, if one is due.
    pub fn begin_pass(&mut self, now: Millis) -> Option<Pass> {
        let deadline = self.deadline()?;
        if deadline > now {
            return None;
        }
        self.next_pass = None;
        self.pause_ms = PAUSE_MS;
        self.orphans.extend(std::mem::take(&mut self.new_orphans));
        self.is_listing = std::mem::take(&mut self.is_list_due);
        let takeovers = self.taking.iter().map(|(actor, from)| (*actor, *from)).collect();
        Some(Pass { takeovers, lists: self.is_listing, rows: self.waiting.keys().copied().collect() })
    }

    /// This node has taken over the actor, or the control store has refused the takeover.
    pub fn on_settled(&mut self, actor: ActorId) {
        self.taking.remove(&actor);
    }

    /// The detached actors were listed. `alive` lists the living nodes, the oldest first.
    pub fn on_list(&mut self, actors: &[ListedActor], alive: &[NodeId], effects: &mut Vec<TakeoverEffect>) {
        self.is_listing = false;
        self.pause_ms = PAUSE_MS.max(actors.len() as u64 / LISTED_PER_MS);
        let living: SortedSet<NodeId> = alive.iter().copied().collect();
        let mut remaining_orphans = SortedMap::new();
        for actor in actors {
            if let Some((_, lease)) = actor.host {
                let orphan = self.orphans.remove(&lease);
                if let Some(worker) = orphan
                    && actor.manager != self.me
                {
                    remaining_orphans.insert(lease, worker);
                }
            }
            if living.contains(&actor.manager) {
                continue;
            }
            self.is_list_due = true;
            // The node of the actor's host takes the actor over. Actors without a living host are spread over all nodes.
            let heir = match actor.host {
                Some((host, _)) if living.contains(&host.node) => host.node,
                _ if alive.is_empty() => continue,
                _ => {
                    let index = actor.id.0 % alive.len() as u128;
                    alive[index as usize]
                }
            };
            if heir == self.me {
                let is_new = self.taking.insert(actor.id, actor.manager).is_none();
                if is_new {
                    self.pause_ms = 0;
                }
            }
        }
        // No record names the leases that are still in `self.orphans`: their actors have ended, or restart elsewhere.
        let outdated = std::mem::replace(&mut self.orphans, remaining_orphans);
        effects.extend(outdated.into_iter().map(|(lease, worker)| TakeoverEffect::Abandon(worker, lease)));
        self.keep_executables(actors, effects);
        if !self.orphans.is_empty() {
            // An orphan must end soon after its actor restarts elsewhere.
            self.is_list_due = true;
            self.pause_ms = self.pause_ms.min(PAUSE_MS);
        }
    }

    /// The row of an actor was read. The waiting requests go to the actor's managing node, once that node is connected.
    pub fn on_row(
        &mut self,
        now: Millis,
        actor: ActorId,
        row: Option<&ActorInfo>,
        is_connected: impl Fn(NodeId) -> bool,
        effects: &mut Vec<TakeoverEffect>,
    ) {
        let Some(waiting) = self.waiting.get(&actor) else { return };
        let manager = row.and_then(|row| row.spec.owner).map(|owner| owner.node);
        let manager = manager.filter(|node| *node == self.me || is_connected(*node));
        let is_dead = match row {
            Some(row) => row.state == ActorState::Dead,
            None => now.0 > waiting.since.0 + UNKNOWN_MS_MAX,
        };
        if manager.is_none() && !is_dead {
            return;
        }
        let Some(waiting) = self.waiting.remove(&actor) else { return };
        // Any manager answers a request about a dead actor.
        let to = manager.unwrap_or(self.me);
        for (from, request) in waiting.in_order {
            effects.push(TakeoverEffect::Forward { to, from, request });
        }
        for ((from, is_end), request) in waiting.requests {
            // `End` is forwarded even if the row is dead. A process that kills an actor writes the death itself, to free the name,
            // so the actor may still be running.
            let should_forward = is_end || !is_dead;
            if should_forward && let Some(to) = manager {
                effects.push(TakeoverEffect::Forward { to, from, request });
            }
            if is_dead {
                let death = row.and_then(|row| row.death.as_ref());
                effects.push(TakeoverEffect::Tell(from, actor, dead(death)));
            }
        }
    }

    pub fn end_pass(&mut self, now: Millis) {
        if self.is_listing {
            self.is_listing = false;
            self.is_list_due = true;
        }
        self.next_pass = Some(now.after(self.pause_ms));
    }

    /// Every node keeps all executables, so that any one folder can restore the cluster.
    fn keep_executables(&mut self, actors: &[ListedActor], effects: &mut Vec<TakeoverEffect>) {
        let mut former = std::mem::take(&mut self.kept);
        for ListedActor { code, .. } in actors {
            let is_first_mention = self.kept.insert(code.exe);
            if !is_first_mention {
                continue;
            }
            let was_kept = former.remove(&code.exe);
            if !was_kept {
                effects.push(TakeoverEffect::Keep(Box::new(code.clone())));
            }
        }
        effects.extend(former.into_iter().map(TakeoverEffect::Release));
    }
}

fn dead(death: Option<&ActorDeath>) -> ActorStatus {
    let reason = match death {
        Some(ActorDeath::Killed) => "it was killed",
        Some(ActorDeath::Exited) => "it was stopped",
        Some(ActorDeath::CreationFailed { message } | ActorDeath::RestartsSpent { message }) => message,
        Some(ActorDeath::OwnerDied) => "its managing node was lost during its creation",
        Some(_) => "it has ended",
        None => "its exit is unknown: it ended long ago, or was never created",
    };
    let exit = match death {
        Some(ActorDeath::Killed) => Exit::Killed,
        Some(ActorDeath::Exited | ActorDeath::OutOfScope) => Exit::Normal,
        _ => Exit::Failed(reason.to_owned()),
    };
    let cause = death.is_none().then_some(KnownCause::ForgottenExit);
    ActorStatus::Dead { reason: reason.to_owned(), exit, cause, host_answers: false }
}

#[cfg(test)]
mod tests;
