//! The life of one instance: its phases, and the changes that follow from the presence or absence of its node.

use actinic_actors_wire::state::demand::NodeDemand;
use actinic_gcs::{Millis, NodeId};

use super::kind::KindState;
use crate::autoscaler::{AutoscalerEffect, Instance};

/// A lost node has this time to join again.
const LOST_MS_MAX: u64 = 10_000;
/// A node that is lost within this time after its join counts as a failed launch.
const STABLE_MS: u64 = 60_000;
/// A drain that lasts this long is cancelled. The next drain of that node then waits for the same length of time.
const DRAIN_MS_MAX: u64 = 60_000;
/// The pause after a failed stop. It doubles with each further failure.
const STOP_PAUSE_MS: u64 = 2_000;
const STOPS_MAX: u32 = 6;

#[derive(Debug)]
pub(super) enum InstancePhase {
    Starting {
        since: Millis,
        /// Whether the provider has reported the end of the instance.
        has_failed: bool,
    },
    Joined(JoinedNode),
    Lost {
        since: Millis,
        node: NodeId,
    },
    Stopping {
        node: Option<NodeId>,
        failures: u32,
        /// `None` while the provider stops the instance.
        retry_at: Option<Millis>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DrainState {
    Off,
    /// Requested by the autoscaler at this time.
    Requested(Millis),
    /// The drain is cancelled, but no answer has confirmed that yet.
    Cancelled,
    /// Begun by an operator or a signal. The autoscaler does not cancel it.
    Foreign,
}

#[derive(Debug)]
pub(super) struct JoinedNode {
    pub(super) id: NodeId,
    pub(super) drain: DrainState,
    /// The last time at which the node had work, was needed, or was not observed.
    pub(super) used_at: Millis,
    /// No drain begins before this time.
    pub(super) kept_until: Millis,
    /// The time of the join, until the node has proved stable.
    on_trial_since: Option<Millis>,
}

#[derive(Debug)]
pub(super) struct InstanceState {
    pub(super) id: Instance,
    pub(super) phase: InstancePhase,
}

impl InstanceState {
    pub(super) fn starting(now: Millis, id: Instance) -> Self {
        Self { id, phase: InstancePhase::Starting { since: now, has_failed: false } }
    }

    pub(super) fn joined(&self) -> Option<&JoinedNode> {
        match &self.phase {
            InstancePhase::Joined(node) => Some(node),
            _ => None,
        }
    }

    pub(super) fn is_starting(&self) -> bool {
        matches!(self.phase, InstancePhase::Starting { has_failed: false, .. })
    }

    /// Whether its node takes work.
    pub(super) fn is_serving(&self) -> bool {
        self.joined().is_some_and(|node| matches!(node.drain, DrainState::Off | DrainState::Cancelled))
    }

    /// Whether the autoscaler drains the node of this instance.
    pub(super) fn is_draining(&self) -> bool {
        self.joined().is_some_and(|node| matches!(node.drain, DrainState::Requested(_)))
    }

    /// An answer of the cluster lists the node of this instance. With `inherits_drains`, a drain under way counts as requested by an
    /// earlier autoscaler, so this autoscaler may cancel it.
    pub(super) fn on_present(
        &mut self,
        now: Millis,
        seen: &NodeDemand,
        inherits_drains: bool,
        kind: &mut KindState,
        effects: &mut Vec<AutoscalerEffect>,
    ) {
        let Instance { name, kind: kind_name } = &self.id;
        let id = seen.spec.id;
        let is_being_stopped = matches!(self.phase, InstancePhase::Stopping { retry_at: None, .. });
        let is_new_node = self.joined().is_none_or(|node| node.id != id);
        if is_new_node && !is_being_stopped {
            effects.push(AutoscalerEffect::Inform(format!("{name} runs as node {}", id.short())));
            let lacks_declared = kind.learn(&seen.spec);
            if lacks_declared {
                effects.push(AutoscalerEffect::Warn(format!(
                    "{name} lacks resources or labels that the kind {kind_name} declares; further nodes are expected to \
                     have {} and {:?}",
                    kind.resources, kind.labels
                )));
            }
            let drain = if inherits_drains && seen.is_draining { DrainState::Requested(now) } else { DrainState::Off };
            let node = JoinedNode { id, drain, used_at: now, kept_until: now, on_trial_since: Some(now) };
            self.phase = InstancePhase::Joined(node);
        }
        let InstancePhase::Joined(node) = &mut self.phase else { return };
        if let Some(since) = node.on_trial_since
            && now.since(since) >= STABLE_MS
        {
            node.on_trial_since = None;
            kind.on_success();
        }
        if seen.is_busy {
            node.used_at = now;
        }
        match node.drain {
            DrainState::Off if seen.is_draining => node.drain = DrainState::Foreign,
            DrainState::Cancelled if seen.is_draining => effects.push(AutoscalerEffect::Drain(id, false)),
            DrainState::Foreign if seen.is_draining => {}
            DrainState::Off | DrainState::Cancelled | DrainState::Foreign => node.drain = DrainState::Off,
            DrainState::Requested(since) => {
                if seen.is_busy {
                    self.cancel_drain(now, "it has work", effects);
                } else if now.since(since) >= DRAIN_MS_MAX {
                    node.kept_until = now.after(DRAIN_MS_MAX);
                    self.cancel_drain(now, "its drain does not finish", effects);
                } else if !seen.is_draining {
                    effects.push(AutoscalerEffect::Drain(id, true));
                }
            }
        }
    }

    /// A complete answer lacks the node of this instance.
    pub(super) fn on_absent(
        &mut self,
        now: Millis,
        start_ms: u64,
        kind: &mut KindState,
        effects: &mut Vec<AutoscalerEffect>,
    ) {
        match self.phase {
            InstancePhase::Starting { has_failed: true, .. } => self.stop(None, effects),
            InstancePhase::Starting { since, .. } if now.since(since) >= start_ms => {
                self.fail(now, &format!("it has not joined in {} s", start_ms / 1_000), kind, effects);
                self.stop(None, effects);
            }
            InstancePhase::Joined(JoinedNode { id, drain: DrainState::Off, on_trial_since, .. }) => {
                match on_trial_since {
                    Some(_) => self.fail(now, "its node was lost soon after it joined", kind, effects),
                    None => effects.push(AutoscalerEffect::Warn(format!("the node of {} is lost", self.id.name))),
                }
                self.phase = InstancePhase::Lost { since: now, node: id };
            }
            InstancePhase::Joined(JoinedNode { id, drain, .. }) => {
                if drain != DrainState::Foreign {
                    kind.on_success();
                }
                self.stop(Some(id), effects);
            }
            InstancePhase::Lost { since, node } if now.since(since) >= LOST_MS_MAX => self.stop(Some(node), effects),
            InstancePhase::Stopping { node, failures, retry_at: Some(at) } if now >= at => {
                self.stop_after_failures(node, failures, effects);
            }
            _ => {}
        }
    }

    /// The provider reports the end of this instance. Once a node has joined, only the answers of the cluster count.
    pub(super) fn on_ended(
        &mut self,
        now: Millis,
        why: &str,
        kind: &mut KindState,
        effects: &mut Vec<AutoscalerEffect>,
    ) {
        if let InstancePhase::Starting { has_failed, .. } = &mut self.phase
            && !*has_failed
        {
            *has_failed = true;
            self.fail(now, why, kind, effects);
        }
    }

    /// Returns whether the stop is tried again. Also returns `true` if the instance is not stopping, so that the core keeps it.
    pub(super) fn on_stop_failed(&mut self, now: Millis, why: &str, effects: &mut Vec<AutoscalerEffect>) -> bool {
        let InstancePhase::Stopping { failures, retry_at, .. } = &mut self.phase else { return true };
        *retry_at = Some(now.after(STOP_PAUSE_MS << *failures));
        *failures += 1;
        let is_retried = *failures < STOPS_MAX;
        let next = if is_retried { "trying again" } else { "remove it by hand" };
        effects.push(AutoscalerEffect::Warn(format!("cannot stop {}: {why}; {next}", self.id.name)));
        is_retried
    }

    fn fail(&self, now: Millis, why: &str, kind: &mut KindState, effects: &mut Vec<AutoscalerEffect>) {
        let seconds = kind.on_failure(now);
        let Instance { name, kind: kind_name } = &self.id;
        let text = format!("{name} has failed: {why}; the kind {kind_name} pauses for {seconds} s");
        effects.push(AutoscalerEffect::Warn(text));
    }

    fn stop(&mut self, node: Option<NodeId>, effects: &mut Vec<AutoscalerEffect>) {
        self.stop_after_failures(node, 0, effects);
    }

    fn stop_after_failures(&mut self, node: Option<NodeId>, failures: u32, effects: &mut Vec<AutoscalerEffect>) {
        self.phase = InstancePhase::Stopping { node, failures, retry_at: None };
        effects.push(AutoscalerEffect::Stop(self.id.clone(), node));
    }

    pub(super) fn begin_drain(&mut self, now: Millis, why: &str, effects: &mut Vec<AutoscalerEffect>) {
        let InstancePhase::Joined(node) = &mut self.phase else { return };
        node.drain = DrainState::Requested(now);
        effects.push(AutoscalerEffect::Inform(format!("draining {}: {why}", self.id.name)));
        effects.push(AutoscalerEffect::Drain(node.id, true));
    }

    pub(super) fn cancel_drain(&mut self, now: Millis, why: &str, effects: &mut Vec<AutoscalerEffect>) {
        let InstancePhase::Joined(node) = &mut self.phase else { return };
        node.drain = DrainState::Cancelled;
        node.used_at = now;
        effects.push(AutoscalerEffect::Inform(format!("keeping {}: {why}", self.id.name)));
        effects.push(AutoscalerEffect::Drain(node.id, false));
    }

    /// Restarts the idle time of the node.
    pub(super) fn touch(&mut self, now: Millis) {
        if let InstancePhase::Joined(node) = &mut self.phase {
            node.used_at = now;
        }
    }
}
