//! `MoveCore`: decides which partitions a host takes and releases.
//!
//! The move of a partition:
//!
//! 1. The owner [parks](super::parking) new requests, and waits for the running calls. The steps of workflows go on as *epilogues*,
//!    for which only the end of the host waits.
//! 2. It passivates the entities, and waits for their writes.
//! 3. It releases the partition in the directory, and rejects the parked requests. Their senders look for the next owner.
//! 4. The next owner takes the partition in the directory, and claims it in the storage.
//!
//! Invariants:
//! - After a [`Handover`], nothing is planned until [`MoveCore::on_published`].
//! - A host ends if a later read of the directory contradicts its partitions, as after a failover to an older copy.

use std::{sync::Arc, time::Duration};

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_gcs::{ActorId, JobId};

use super::{
    directory::Directory,
    lease::View,
    parking::{Parking, ParkingStep},
    PARTITIONS,
};

/// The time between two steps while requests are parked.
const PARKED_TICK: Duration = Duration::from_millis(5);
/// The time between two steps while a move waits for its next attempt.
const TICK: Duration = Duration::from_millis(50);

/// The requests and activations of a host. `E` identifies an entity.
pub trait Gates<E> {
    /// Whether the entity has a call, or its passivation has not ended.
    fn is_busy(&self, entity: &E) -> bool;
    /// The active entities of a partition.
    fn entities(&self, partition: u16) -> Vec<E>;
    /// New requests wait from now on.
    fn park(&self, partition: u16);
    /// As [`Gates::park`]. If `slow` is set, only the requests for those entities stay parked, and the other parked requests run.
    fn park_only(&self, partition: u16, slow: Option<&SortedSet<E>>);
    /// Runs the parked calls from entities of the partitions for which `is_origin` holds.
    fn run_parked(&self, partition: u16, is_origin: &dyn Fn(u16) -> bool);
    /// Ends the parking. The parked requests run, or are rejected if there is no generation.
    fn set_generation(&self, partition: u16, generation: Option<u64>);
    /// Passivates the entities if none has a call. Once all entities are gone and written, gives the partition up and returns `true`.
    fn try_release(&self, partition: u16, successor: Option<ActorId>) -> bool;
    /// Whether the host still finishes work of entities that have moved.
    fn has_epilogues(&self) -> bool;
}

/// A change of the directory.
pub struct Handover {
    actor: ActorId,
    pub released: Vec<u16>,
    pub taken: Vec<u16>,
    expired: SortedSet<ActorId>,
    /// Whether a leaving host leaves with its last partition.
    may_leave: bool,
}

impl Handover {
    /// A handover can be applied again if the outcome of the first attempt is unknown.
    pub fn apply(&self, directory: &mut Directory) {
        for partition in &self.released {
            directory.release(self.actor, *partition);
        }
        for partition in directory.free_for(self.actor, &self.expired) {
            if self.taken.contains(&partition) {
                directory.take(self.actor, partition);
            }
        }
        let is_leaving = directory.member(self.actor).is_some_and(|member| member.is_leaving);
        if is_leaving && self.may_leave && directory.owners.values().all(|owner| owner.actor != self.actor) {
            directory.remove(self.actor);
        }
    }
}

/// What the host does next.
pub enum Plan {
    Publish(Handover),
    /// Plan again after this time.
    Wait(Duration),
    /// Plan again after the next read.
    Settled,
    End,
}

pub struct MoveCore<E> {
    actor: ActorId,
    job: JobId,
    has_peers: bool,
    /// The generation of each partition that the host serves.
    held: SortedMap<u16, u64>,
    moves: SortedMap<u16, Parking<E>>,
    directory: Arc<Directory>,
    assignment: Vec<Option<ActorId>>,
    /// When the host has last changed the directory. A read that began earlier may lack that change.
    published_at: Option<Duration>,
    is_settled: bool,
}

impl<E: Ord> MoveCore<E> {
    #[must_use]
    pub fn new(actor: ActorId, job: JobId) -> Self {
        Self {
            actor,
            job,
            has_peers: false,
            held: SortedMap::new(),
            moves: SortedMap::new(),
            directory: Arc::default(),
            assignment: vec![None; PARTITIONS.into()],
            published_at: None,
            is_settled: false,
        }
    }

    fn adopt(&mut self, directory: &Arc<Directory>) {
        if self.directory != *directory {
            self.assignment = directory.assignment();
            self.directory = directory.clone();
            self.is_settled = false;
        }
    }

    /// `peers` is the number of hosts of this job that must have joined before this host takes partitions. Otherwise the first host would
    /// take all partitions, and their entities would lose their state in a move right after their first calls.
    pub fn plan(&mut self, now: Duration, view: &View, peers: usize, gates: &impl Gates<E>) -> Plan {
        if self.published_at.is_none_or(|at| view.began > at) {
            self.adopt(&view.directory);
        }
        if self.is_settled {
            return Plan::Settled;
        }
        let actor = self.actor;
        let directory = self.directory.clone();
        let is_contradicted = (0..PARTITIONS)
            .any(|partition| directory.generation_of(actor, partition) != self.held.get(&partition).copied());
        if is_contradicted {
            return Plan::End;
        }
        let joined = directory.members.iter().filter(|member| member.job == self.job).count();
        if joined >= peers {
            self.has_peers = true;
        }
        let released = self.step_moves(now, gates);
        let mut missing: Vec<u16> = (0..PARTITIONS).filter(|partition| self.is_missing(*partition)).collect();
        let has_whole_share = missing.is_empty();
        let may_take = self.has_peers && now < view.lease_until();
        missing.retain(|partition| may_take && directory.is_free(*partition, &view.expired));
        let taken = missing;
        let is_leaving = directory.member(actor).is_some_and(|member| member.is_leaving);
        let may_leave = !gates.has_epilogues();
        let can_leave = is_leaving && may_leave && self.moves.is_empty();
        if !released.is_empty() || !taken.is_empty() || can_leave {
            // The partitions are parked first, since a sender may read the new owner before this host does.
            for partition in &taken {
                gates.park(*partition);
            }
            return Plan::Publish(Handover { actor, released, taken, expired: view.expired.clone(), may_leave });
        }
        self.is_settled = has_whole_share && self.moves.is_empty() && !is_leaving;
        if self.moves.values().any(Parking::is_active) {
            Plan::Wait(PARKED_TICK)
        } else if self.moves.is_empty() && !is_leaving {
            Plan::Settled
        } else {
            Plan::Wait(TICK)
        }
    }

    /// Whether a partition is meant for this host, but the host does not serve it yet.
    fn is_missing(&self, partition: u16) -> bool {
        self.assignment[usize::from(partition)] == Some(self.actor) && !self.held.contains_key(&partition)
    }

    /// The handover has been applied to the directory. Returns each taken partition with its generation. The generation is `None` if
    /// another host was faster.
    pub fn on_published(
        &mut self,
        now: Duration,
        handover: &Handover,
        directory: &Arc<Directory>,
    ) -> Vec<(u16, Option<u64>)> {
        self.published_at = Some(now);
        self.adopt(directory);
        for partition in &handover.released {
            self.held.remove(partition);
        }
        let mut taken = Vec::with_capacity(handover.taken.len());
        for &partition in &handover.taken {
            let generation = directory.generation_of(self.actor, partition);
            if let Some(generation) = generation {
                self.held.insert(partition, generation);
            }
            taken.push((partition, generation));
        }
        taken
    }

    /// Advances the release of the partitions that are meant for other hosts. Returns those that the host has given up.
    fn step_moves(&mut self, now: Duration, gates: &impl Gates<E>) -> Vec<u16> {
        let Self { actor, held, moves, directory, assignment, .. } = self;
        let is_moving = |partition: u16| {
            let owner = directory.owners.get(&partition).map(|owner| owner.actor);
            assignment.get(usize::from(partition)).is_some_and(|next| *next != owner)
        };
        let is_busy = |entity: &E| gates.is_busy(entity);
        let mut released = Vec::new();
        for (&partition, &generation) in &*held {
            let next_owner = assignment[usize::from(partition)];
            if next_owner == Some(*actor) {
                let was_moving = moves.remove(&partition).is_some();
                if was_moving {
                    gates.set_generation(partition, Some(generation));
                }
                continue;
            }
            let parking = moves.entry(partition).or_default();
            let has_begun = parking.begin(now, is_busy);
            if has_begun {
                gates.park(partition);
            }
            if parking.is_in_window() && gates.try_release(partition, next_owner) {
                moves.remove(&partition);
                released.push(partition);
            } else if parking.is_active() {
                match parking.on_busy(now, || gates.entities(partition), is_busy) {
                    ParkingStep::Keep => {}
                    ParkingStep::RunOfMoving => gates.run_parked(partition, &is_moving),
                    ParkingStep::RunOfEntities => gates.run_parked(partition, &|_| true),
                    ParkingStep::GiveUp => gates.set_generation(partition, Some(generation)),
                }
                gates.park_only(partition, parking.slow());
            }
        }
        released
    }
}
