//! Decides which demands this node serves, and which spill to a global scheduler.
//!
//! If another node stores most of a demand's inputs, and their transfer would take about a millisecond or longer at the measured
//! bandwidth, the demand waits up to [`LOCALITY_MS`] for that node. A demand also waits if it prefers labels that this node lacks, or if
//! it needs no GPU and this node has one. After the wait, this node serves the demand.
//!
//! Invariant: every demand that this node can serve is served here in the end, if no other node serves it.

use std::cell::LazyCell;

use actinic_actors_base::{
    options::SchedulingStrategy,
    placement::{blocks_gpus, starvation},
    sorted::SortedMap,
};
use actinic_actors_wire::protocol::{ClassSpec, InheritedPriority, SpilledDemand};
use actinic_gcs::{Millis, NodeId};

use super::{
    bundles::group_of, fair_share::Shares, ClassDemand, DemandKey, LocalSchedulerCore, LocalSchedulerEffect,
    LOCALITY_MS, RECALL_AFTER_MS, REFRESH_MS, SPILL_AFTER_MS, TELL_EVERY_MS,
};
use crate::node::global_scheduler::core::cost::fetch_us;

/// A demand without a lease is reported as unserved after this time, plus the time for a slow transfer of its inputs.
const UNSERVED_MS: u64 = 1_000;
const UNSERVED_BYTES_PER_MS: u64 = 100_000;

/// A shorter transfer is not worth a request to the node that stores the inputs.
const FETCH_US_MIN: u64 = 900;

/// The latest request to other nodes for one demand.
pub(super) struct SpillRecord {
    /// The number of leases requested from a global scheduler.
    leases: u32,
    /// The number of leases requested from each node of the placement group.
    shares: SortedMap<NodeId, u32>,
    /// The time of the last request.
    at: Millis,
    /// Whether the demand has changed since the last request, so that an update is due.
    is_update_owed: bool,
}

impl SpillRecord {
    /// A record without a request.
    pub(super) fn new(now: Millis) -> Self {
        Self { leases: 0, shares: SortedMap::new(), at: now, is_update_owed: false }
    }

    /// Whether no other node is involved.
    pub(super) fn is_empty(&self) -> bool {
        self.leases == 0 && self.shares.is_empty()
    }

    fn leases(&self) -> u32 {
        self.leases
    }

    pub(super) fn shares(&self) -> &SortedMap<NodeId, u32> {
        &self.shares
    }

    /// Sets the number of leases to request from a global scheduler. Returns false if the request must wait: the number changes
    /// continuously while an owner works through a long queue.
    fn set_leases(&mut self, now: Millis, leases: u32) -> bool {
        let is_too_soon = leases > 0 && self.leases > 0 && now.since(self.at) < TELL_EVERY_MS;
        self.is_update_owed = is_too_soon;
        if is_too_soon {
            return false;
        }
        self.leases = leases;
        self.at = now;
        true
    }

    /// Sets the number of leases to request from each node, and returns the previous numbers.
    pub(super) fn set_shares(&mut self, now: Millis, shares: SortedMap<NodeId, u32>) -> SortedMap<NodeId, u32> {
        self.at = now;
        std::mem::replace(&mut self.shares, shares)
    }

    /// Forgets the requested leases, when no global scheduler can be reached.
    pub(super) fn clear(&mut self) {
        self.leases = 0;
    }

    /// Whether to repeat the request.
    pub(super) fn is_stale(&self, now: Millis) -> bool {
        !self.is_empty() && now >= self.at.after(REFRESH_MS)
    }

    /// The time of the next request, if other nodes are involved.
    fn next_update(&self) -> Option<Millis> {
        if self.is_empty() {
            return None;
        }
        let wait_ms = if self.is_update_owed { TELL_EVERY_MS } else { REFRESH_MS };
        Some(self.at.after(wait_ms))
    }
}

impl LocalSchedulerCore {
    /// Whether this node may grant leases for a demand now.
    pub(super) fn is_for_here(&self, now: Millis, key: &DemandKey, wanted: &ClassDemand) -> bool {
        if self.start_failures.contains_key(&wanted.code.job) || self.is_turned_away(wanted) {
            return false;
        }
        if self.recalls.expiry.is_unresponsive(key.owner) {
            return false;
        }
        if key.placed {
            return true;
        }
        let spec = &wanted.spec;
        if group_of(wanted).is_some() || self.bound_to(wanted).is_some() || self.waits_for_lost(spec) {
            return false;
        }
        if spec.strategy == SchedulingStrategy::Spread || !spec.admits(&self.labels) {
            return false;
        }
        let has_waited = wanted.unmet_since.is_some_and(|since| now >= since.after(LOCALITY_MS));
        has_waited || self.is_bound_here(wanted) || !self.would_rather_be_elsewhere(wanted)
    }

    /// Whether the demand has most of its inputs on another connected node, prefers labels that this node does not have, or would
    /// block the GPUs of this node.
    fn would_rather_be_elsewhere(&self, wanted: &ClassDemand) -> bool {
        if self.peers.is_empty() {
            return false;
        }
        let inputs = &wanted.work.inputs;
        let is_on_this_machine = |node: NodeId| node == self.node || self.peers.is_neighbour(node);
        let saved_bytes = match inputs.home() {
            Some(home) if self.peers.is_connected(home) && !is_on_this_machine(home) => {
                inputs.at(home).saturating_sub(inputs.at_any(is_on_this_machine))
            }
            _ => 0,
        };
        let has_inputs_elsewhere = fetch_us(saved_bytes, self.peers.bandwidth()) >= FETCH_US_MIN;
        if has_inputs_elsewhere {
            return true;
        }
        let prefers_other_labels = wanted.spec.has_preference() && !wanted.spec.prefers(&self.labels);
        prefers_other_labels || self.spares_gpus(wanted)
    }

    /// Whether a node without GPUs could serve the demand in place of this node. Inputs on this node and affinity take precedence.
    fn spares_gpus(&self, wanted: &ClassDemand) -> bool {
        let ClassSpec { demand, strategy, .. } = &wanted.spec;
        let blocks = self.placement.node(self.node).is_some_and(|node| blocks_gpus(node.total(), demand));
        if !blocks || *strategy != SchedulingStrategy::Default {
            return false;
        }
        let has_inputs_here = fetch_us(wanted.work.inputs.at(self.node), self.peers.bandwidth()) >= FETCH_US_MIN;
        !has_inputs_here && self.peers.has_room_beside_gpus(demand)
    }

    /// Whether the demand spills without a delay.
    fn goes_at_once(&self, wanted: &ClassDemand) -> bool {
        wanted.spec.strategy == SchedulingStrategy::Spread
            || self.bound_to(wanted).is_some()
            || self.never_here(wanted)
            || self.would_rather_be_elsewhere(wanted)
    }

    pub(super) fn never_here(&self, wanted: &ClassDemand) -> bool {
        !wanted.spec.admits(&self.labels)
            || self.placement.can_ever_fit(&wanted.spec.demand).is_err()
            || self.start_failures.contains_key(&wanted.code.job)
            || self.is_turned_away(wanted)
    }

    /// The other node to which a demand is bound, if that node is connected. With soft affinity, the node must be able to serve the demand.
    pub(super) fn bound_to(&self, wanted: &ClassDemand) -> Option<NodeId> {
        let spec = &wanted.spec;
        let SchedulingStrategy::NodeAffinity { node, soft } = spec.strategy else { return None };
        let total = self.peers.resources(node)?;
        if soft && !self.takes(node, wanted.code.job, total, spec) {
            return None;
        }
        Some(node)
    }

    /// Whether a demand is bound to a node that is not connected.
    pub(super) fn waits_for_lost(&self, spec: &ClassSpec) -> bool {
        let SchedulingStrategy::NodeAffinity { node, soft: false } = spec.strategy else { return false };
        node != self.node && !self.peers.is_connected(node)
    }

    /// Sends demands that have been unmet for too long to a global scheduler, and repeats them. Also updates `unmet_since` and
    /// `is_unserved` of each active demand.
    pub(super) fn spill(&mut self, now: Millis, shares: &Shares, effects: &mut Vec<LocalSchedulerEffect>) {
        let active: Vec<DemandKey> = self.wanted.active().map(|(key, _)| *key).collect();
        for key in &active {
            let Some(wanted) = self.wanted.change(key) else { continue };
            if wanted.unmet() == 0 {
                wanted.unmet_since = None;
            } else if wanted.unmet_since.is_none() {
                wanted.unmet_since = Some(now);
            }
            let patience_ms = UNSERVED_MS + wanted.work.inputs.total / UNSERVED_BYTES_PER_MS;
            wanted.is_unserved =
                wanted.held == 0 && wanted.unmet_since.is_some_and(|since| now.since(since) >= patience_ms);
        }
        let mut due = Vec::new();
        for (key, wanted) in self.wanted.active() {
            if let Some(leases) = self.leases_to_request(now, key, wanted) {
                due.push((*key, leases));
            }
        }
        let received = self.wanted.inherited_priorities(now);
        for (key, leases) in due {
            let bound = self.wanted.get(&key).and_then(|wanted| self.bound_to(wanted));
            let Some(wanted) = self.wanted.change(&key) else { continue };
            let may_request = wanted.spilled.set_leases(now, leases);
            if !may_request {
                continue;
            }
            self.revision += 1;
            let job = wanted.code.job;
            let passed_on = received.get(&job).and_then(|inherited| inherited.passed_on());
            let from_holders = shares.priority_from_holders(job).map(InheritedPriority::new);
            let demand = Box::new(SpilledDemand {
                owner: key.owner,
                code: wanted.code.clone(),
                class: key.class,
                spec: wanted.spec.clone(),
                want: leases,
                elsewhere: wanted.elsewhere,
                work: wanted.work.share(leases, wanted.want),
                revision: self.revision,
                inherited_priority: from_holders.max(passed_on),
            });
            effects.push(match bound {
                Some(node) => LocalSchedulerEffect::Place(node, demand),
                None => LocalSchedulerEffect::Spill(demand),
            });
        }
    }

    /// The number of leases to request from other nodes, if a global scheduler must be notified now.
    fn leases_to_request(&self, now: Millis, key: &DemandKey, wanted: &ClassDemand) -> Option<u32> {
        let stays = self.is_bound_here(wanted) || self.waits_for_lost(&wanted.spec);
        if key.placed || group_of(wanted).is_some() || stays {
            return None;
        }
        let at_once = self.goes_at_once(wanted);
        let has_waited = wanted.unmet_since.is_some_and(|since| now >= since.after(SPILL_AFTER_MS));
        let needs_more = wanted.unmet() > 0 && (at_once || has_waited);
        // Leases that other nodes have granted remain part of the demand.
        let has_leases_elsewhere = wanted.spilled.leases() > 0 && wanted.elsewhere > 0;
        let leases = if needs_more || has_leases_elsewhere { wanted.want.saturating_sub(wanted.held) } else { 0 };
        let is_pointless = self.peers.is_empty() && !at_once && wanted.spilled.leases() == 0;
        let is_due = leases != wanted.spilled.leases() || wanted.spilled.is_stale(now);
        if is_due && !is_pointless {
            Some(leases)
        } else {
            None
        }
    }

    /// When the next pass is due, as the last pass has computed.
    #[must_use]
    pub fn deadline(&self) -> Option<Millis> {
        self.due
    }

    /// The next deadline after this pass. Overdue demands have no deadline: only an event can change their situation.
    pub(super) fn next_due(&self, now: Millis) -> Option<Millis> {
        let room_expires = self.groups.room.as_ref().map(|request| request.expires);
        let deadlines = [self.next_revoked(), self.next_unbound(now), room_expires, self.loans.next_overdue()];
        let group_expiries = self.groups.waiting.values().map(|group| group.expires);
        let reservation_ends = self.groups.kept.values().map(|(_, until)| *until);
        let mut due = deadlines.into_iter().flatten().chain(group_expiries).chain(reservation_ends).min();
        let mut wake_at = |time: Millis| {
            if time > now && due.is_none_or(|due| time < due) {
                due = Some(time);
            }
        };
        let next_grant = self.loans.next_grant();
        let next_recall = self.recalls.next_overdue(now);
        let next_turn = LazyCell::new(|| {
            self.recallable_leases().map(|(_, lease, _)| lease.turn_ends()).filter(|at| *at > now).min()
        });
        for (key, wanted) in self.wanted.active() {
            let served_elsewhere = !key.placed && group_of(wanted).is_some();
            if wanted.unmet() > 0 {
                wake_at(next_grant);
                wake_at(self.loans.next_blocking_grant());
            }
            if !served_elsewhere && let Some(since) = wanted.unmet_since {
                let may_spill = wanted.spilled.leases() == 0 && !key.placed && !self.peers.is_empty();
                if may_spill {
                    wake_at(since.after(SPILL_AFTER_MS));
                }
                if self.wanted.has_several_jobs() {
                    wake_at(since.after(RECALL_AFTER_MS));
                    if let Some(next) = next_recall {
                        wake_at(next);
                    }
                    if let Some(next) = self.recalls.next_expired(now) {
                        wake_at(next);
                    }
                    if let Some(next) = *next_turn {
                        wake_at(next);
                    }
                }
                if wanted.held == 0 {
                    // This also covers the time after which this node serves a demand that prefers another node.
                    wake_at(since.after(RECALL_AFTER_MS.min(LOCALITY_MS)));
                    if let Some(next) = next_recall {
                        wake_at(next);
                    }
                    if !self.recalls.candidates().is_empty() {
                        let next_change_ms = starvation::next_change(now.since(since));
                        wake_at(since.after(next_change_ms));
                    }
                }
            }
            if let Some(update) = wanted.spilled.next_update() {
                wake_at(update);
            }
            if wanted.want > 0
                && let Some(until) = wanted.until
            {
                wake_at(until);
            }
        }
        due
    }
}
