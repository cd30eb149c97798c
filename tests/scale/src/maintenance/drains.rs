//! The model of the shell of a drain, around the production judgement of health and the permits.

use actinic_actors::{
    node::replica_placement::{healthy_replicas, replica_of, Permits, Quorums},
    sorted::SortedSet,
};
use actinic_gcs::replica::{ReplicaId, ReplicaStatus};

use super::{machine::Phase, Checked, Fact, Site, WrongRule, ROUND_TICKS};

/// The rounds with a permit after which a node ends.
const CLEAR_ROUNDS: u32 = 2;
/// A drain cannot know of a loss for so long.
const NOTICE_TICKS: u64 = 15 * ROUND_TICKS;

impl Site {
    /// The healthy replicas of each shard, as this node judges them.
    fn healthy(&self, at: usize) -> Vec<SortedSet<ReplicaId>> {
        let mut connected = Vec::new();
        for machine in self.machines.iter().filter(|machine| machine.phase != Phase::Off) {
            if self.machines[at].view.iter().any(|(node, _)| *node == machine.node) {
                let reports = if self.wrong == Some(WrongRule::ConnectionsOnly) { &[] } else { &machine.reports[..] };
                connected.push((replica_of(machine.node), reports));
            }
        }
        (0..self.shards).map(|shard| healthy_replicas(shard, &connected)).collect()
    }

    /// Applies `change` to the permits. Returns whether it succeeds, and the row already has its result.
    fn update_permits(&mut self, at: usize, change: impl FnOnce(&mut Permits) -> bool) -> bool {
        let mut permits = self.known.permits.clone();
        let is_listed = |holder| self.machines[at].view.iter().any(|(node, _)| *node == holder);
        permits.retain(|holder| is_listed(holder) || !self.known.dead.contains(&holder));
        let is_granted = change(&mut permits);
        if permits != self.known.permits {
            self.write(Fact::Permits(self.known.permits.clone(), permits));
            return false;
        }
        is_granted && self.leader(0).is_some()
    }

    pub(super) fn has_permit_to_change(&mut self, at: usize) -> bool {
        let node = self.machines[at].node;
        self.update_permits(at, |permits| permits.request_change(node))
    }

    pub(super) fn return_unused_permits(&mut self, at: usize) {
        let machine = &self.machines[at];
        let node = machine.node;
        let is_changing = machine.shards.iter().any(|part| part.changing_until.is_some());
        let is_drained = machine.drain.is_some();
        if machine.phase == Phase::Off {
            return;
        }
        let mut permits = self.known.permits.clone();
        if !is_changing {
            permits.return_change(node);
        }
        if !is_drained {
            permits.return_leave(node);
        }
        if permits != self.known.permits {
            self.write(Fact::Permits(self.known.permits.clone(), permits));
        }
    }

    /// One survey of a drained node. `leaders` has the machine and the status of each shard's leader.
    pub(super) fn advance_drain(&mut self, at: usize, leaders: &[Option<(usize, ReplicaStatus)>]) -> Checked {
        let machine = &self.machines[at];
        let Some(clear_rounds) = machine
            .drain
            .filter(|_| machine.phase == Phase::Running && machine.ends_at.is_none() && self.is_registered(at))
        else {
            return Ok(());
        };
        let node = machine.node;
        let voters = self.known.voters.clone();
        let healthy = self.healthy(at);
        let quorums = Quorums { voters: &voters, healthy: &healthy };
        let may_leave = match self.wrong {
            Some(WrongRule::NoPermits) => quorums.can_spare(node, &[]).is_ok(),
            _ => self.update_permits(at, |permits| permits.request_leave(node, &quorums).is_ok()),
        };
        self.machines[at].drain = Some(if may_leave { clear_rounds + 1 } else { 0 });
        if may_leave && clear_rounds + 1 >= CLEAR_ROUNDS {
            self.note("drained", at);
            self.check_majority(at, leaders)?;
            self.begin_end(at);
        }
        Ok(())
    }

    /// Fails unless most true voters of each shard work without this node, and without those that end.
    fn check_majority(&self, at: usize, leaders: &[Option<(usize, ReplicaStatus)>]) -> Checked {
        for (shard, leader) in leaders.iter().enumerate().filter(|_| self.now > self.harmed_at + NOTICE_TICKS) {
            let listed = || self.known.voters[shard].keys().copied().collect();
            let voters: Vec<ReplicaId> = leader.as_ref().map_or_else(listed, |(_, status)| status.voters.clone());
            let staying = self.machines.iter().enumerate().filter(|(other, machine)| {
                let works = machine.ends_at.is_none() && machine.shards[shard].replica.is_some();
                *other != at && works && voters.contains(&machine.id())
            });
            if staying.count() <= voters.len() / 2 {
                return Err(format!("a drain has succeeded, and left shard {shard} without a majority").into());
            }
        }
        Ok(())
    }

    /// Cancels all drains, repairs all disks, and waits for the nodes that end.
    pub(super) fn end_maintenance(&mut self) -> Checked {
        for machine in self.machines.iter_mut().filter(|machine| machine.phase != Phase::Off) {
            machine.drain.take_if(|_| machine.ends_at.is_none());
            machine.open_written()?;
        }
        self.until("a node does not end", |site| site.machines.iter().all(|machine| machine.ends_at.is_none()))
    }
}
