//! `Mover`: the component that takes and releases the partitions of a [member](super::member). It carries out the plans of [`MoveCore`].

use std::{
    sync::{atomic::Ordering, Arc},
    time::{Duration, Instant},
};

use actinic_actors::{
    entities::{
        component::{Component, Next},
        core::{
            lease::LEASE,
            moves::{Gates, Handover, MoveCore, Plan},
        },
    },
    runtime::engine::Engine,
};
use actinic_gcs::JobId;

use super::{directory::Roster, member::Member};
use crate::entity::{pace, record::address::Address, warning::warn};

/// The longest pause after the first failed change of the directory, on a fast storage.
const RETRY_MAX: Duration = Duration::from_millis(50);

enum Phase {
    Plan,
    /// The outcome of a failed publication is unknown, so the gates stay closed until a publication succeeds.
    Publish(Handover),
    /// The taken partitions with their new generations. A generation is `None` if another host was faster.
    Open(Vec<(u16, Option<u64>)>),
}

pub(super) struct Mover {
    member: Arc<Member>,
    roster: Roster,
    core: MoveCore<Address>,
    phase: Phase,
    /// Whether the latest change of the directory has failed.
    has_failed: bool,
}

impl Mover {
    pub(crate) fn new(member: Arc<Member>, job: JobId, roster: Roster) -> Self {
        Self { core: MoveCore::new(member.actor, job), member, roster, phase: Phase::Plan, has_failed: false }
    }

    fn plan(&mut self) -> Next {
        let view = self.member.view();
        let peers = self.member.peers.load(Ordering::Relaxed);
        match self.core.plan(pace::lease_time(), &view, peers, &*self.member) {
            Plan::Publish(handover) => self.phase = Phase::Publish(handover),
            Plan::Wait(time) => return Next::Sleep(time),
            Plan::Settled => return Next::RING,
            Plan::End => {
                const REASON: &str = "the directory has lost changes, as at a failover to an older copy";
                warn(|| format!("a host of entities starts again: {REASON}"));
                self.member.end(REASON, Instant::now());
            }
        }
        Next::Now
    }

    fn publish(&mut self, engine: &Engine, handover: Handover) -> Next {
        let Ok(directory) = self.roster.update(engine, |directory| handover.apply(directory)) else {
            self.phase = Phase::Publish(handover);
            let is_repeated = self.has_failed;
            self.has_failed = true;
            // A change of the directory makes the concurrent changes of other hosts fail. A slow storage lengthens both those changes and
            // the lease, so the pause grows with the lease.
            let slowness = self.member.view().lease.saturating_sub(LEASE / 2);
            let is_very_slow = slowness > LEASE / 2;
            let longest_pause = if is_repeated || is_very_slow { slowness.max(RETRY_MAX) } else { RETRY_MAX };
            return Next::Sleep(pace::jitter(self.member.actor.0, longest_pause));
        };
        self.has_failed = false;
        self.phase = Phase::Open(self.core.on_published(pace::lease_time(), &handover, &directory));
        for partition in &handover.released {
            self.member.set_generation(*partition, None);
        }
        Next::Now
    }

    fn open(&self, taken: &[(u16, Option<u64>)]) -> Next {
        let host = &self.member.host;
        for (partition, _) in taken.iter().filter(|(_, generation)| generation.is_some()) {
            host.partitions[usize::from(*partition)].is_owned.store(true, Ordering::Release);
        }
        if !taken.is_empty()
            && let Err(error) = host.open()
        {
            warn(|| format!("a host cannot load its partitions, and tries again: {error}"));
        }
        for (partition, generation) in taken {
            self.member.set_generation(*partition, *generation);
        }
        Next::Now
    }
}

impl Component for Mover {
    fn step(&mut self, engine: &Arc<Engine>) -> Next {
        if self.member.has_ended() || engine.is_down() {
            self.member.close_gates();
            return Next::End;
        }
        let phase = std::mem::replace(&mut self.phase, Phase::Plan);
        let next = match phase {
            Phase::Plan => self.plan(),
            Phase::Publish(handover) => self.publish(engine, handover),
            Phase::Open(taken) => self.open(&taken),
        };
        self.member.host.flush(engine);
        next
    }
}
