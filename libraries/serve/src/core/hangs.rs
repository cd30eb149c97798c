//! Tells a hung replica from a working one.
//!
//! A replica hangs if a *straggler*, a call without a caller, does not end. A replica also hangs if it answers neither its health check nor
//! a call, and sends no item. Only time can tell a hang from slow work. So each replacement doubles the [`Patience`], and each late answer
//! raises it to twice that answer's delay. A slow call then costs a few replicas at most.
//!
//! Invariants:
//! - A replica gets no call that could only wait behind stragglers.
//! - A hung replica never gets a call again.

use std::time::Duration;

use super::{Effect, ReplicaId, RouterCore};

/// The least time that a straggler gets to end. On a busy machine, even a cancel can take longer than a short timeout.
const PATIENCE_MIN: Duration = Duration::from_secs(1);
/// How long the patience stays raised after the last event that raised it.
pub(super) const MEMORY: Duration = Duration::from_secs(3_600);

#[derive(Default)]
pub(super) struct Health {
    pub(super) stragglers: usize,
    /// The time of the replica's last answer or item.
    pub(super) alive_at: Duration,
    pub(super) is_hung: bool,
}

/// A temporarily raised time limit for stragglers and health checks. It applies if it exceeds the configured limit.
#[derive(Default)]
pub(super) struct Patience {
    raised: Duration,
    until: Duration,
}

impl Patience {
    fn at(&self, now: Duration) -> Duration {
        if now < self.until {
            self.raised
        } else {
            Duration::ZERO
        }
    }
}

/// A wait for a replica. The limit is fixed when the wait begins, so that replicas that hang together are replaced together.
pub(crate) struct Vigil {
    replica: ReplicaId,
    since: Duration,
    limit: Duration,
}

/// A call that runs on although all its callers have left.
pub(crate) struct Straggler {
    vigil: Vigil,
    is_spared: bool,
}

impl Straggler {
    /// Whether the call must not be cancelled yet, since it loads a model for later requests.
    pub(crate) fn is_spared(&self) -> bool {
        self.is_spared
    }
}

impl<T> RouterCore<T> {
    /// Begins a wait with a limit of `least`, or of the raised patience if that is longer.
    pub(crate) fn vigil(&self, now: Duration, replica: ReplicaId, least: Duration) -> Vigil {
        Vigil { replica, since: now, limit: least.max(self.patience.at(now)) }
    }

    /// Raises the patience to twice `silence`, up to `start_timeout`. A replica was silent for that time, and may only have been slow.
    fn allow_for(&mut self, now: Duration, silence: Duration) {
        let needed = silence.saturating_mul(2).min(self.limits.start_timeout);
        let present = self.patience.at(now);
        // A much shorter silence does not prolong the present patience.
        if needed >= present / 2 {
            self.patience = Patience { raised: needed.max(present), until: now + MEMORY };
        }
    }

    fn straggler_vigil(&self, now: Duration, id: ReplicaId) -> Vigil {
        self.vigil(now, id, self.limits.timeout.max(PATIENCE_MIN))
    }

    /// The last caller of a call has left. [`RouterCore::on_straggler_ended`] must follow.
    pub(crate) fn on_straggler(
        &mut self,
        now: Duration,
        id: ReplicaId,
        is_load: bool,
        effects: &mut Vec<Effect<T>>,
    ) -> Straggler {
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.health.stragglers += 1;
        }
        self.update(id, effects);
        Straggler { vigil: self.straggler_vigil(now, id), is_spared: is_load }
    }

    /// A periodic tick. Returns whether the straggler keeps its place among the replica's calls. Replaces the replica if it hangs.
    pub(crate) fn on_straggler_runs(
        &mut self,
        now: Duration,
        straggler: &mut Straggler,
        effects: &mut Vec<Effect<T>>,
    ) -> bool {
        let Vigil { replica: id, since, limit } = straggler.vigil;
        if self.is_gone(id) || self.is_hung(id) {
            return false;
        }
        let waited = now.saturating_sub(since);
        let is_replica_staying = self.replicas[&id].is_running() && !self.is_closed;
        if straggler.is_spared {
            if !is_replica_staying || waited >= self.limits.start_timeout {
                *straggler = Straggler { vigil: self.straggler_vigil(now, id), is_spared: false };
            }
            return true;
        }
        if !is_replica_staying {
            return waited < self.limits.timeout;
        }
        if waited < limit {
            return true;
        }
        self.allow_for(now, limit);
        let reason = format!(
            "a replica hangs: a call has not returned {limit:.1?} after its caller left or timed out; \
             if it is only slow, raise the `timeout`"
        );
        self.replace_hung(now, id, &reason, effects);
        false
    }

    /// The straggler has ended, or has lost its place. `has_answer` tells whether its method ran to the end, as a synchronous method does.
    pub(crate) fn on_straggler_ended(&mut self, now: Duration, straggler: &Straggler, has_answer: bool) {
        let Vigil { replica: id, since, .. } = straggler.vigil;
        let is_replica_sound = !self.is_gone(id) && !self.is_hung(id);
        if !straggler.is_spared && is_replica_sound {
            self.allow_for(now, now.saturating_sub(since));
        }
        if has_answer && !straggler.is_spared {
            self.overload.on_late_answer();
        }
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.health.stragglers -= 1;
        }
    }

    /// A health check still has no answer. `silence` is the time since the last item of the replica's streams. If the check has failed,
    /// returns the reason.
    pub(crate) fn on_check_waits(&mut self, now: Duration, check: &Vigil, silence: Option<Duration>) -> Option<String> {
        let replica = self.replicas.get_mut(&check.replica)?;
        if let Some(silence) = silence {
            let item_at = now.saturating_sub(silence);
            replica.health.alive_at = replica.health.alive_at.max(item_at);
        }
        let silent_since = replica.health.alive_at.max(check.since);
        if now.saturating_sub(silent_since) < check.limit {
            return None;
        }
        if replica.calls > 0 {
            self.allow_for(now, check.limit);
        }
        Some(format!(
            "a replica has failed its health check: it has given no answer and no item for {:.1?}; \
             if it is only slow, raise `health_check_times`",
            check.limit
        ))
    }

    /// Replaces a hung replica. The replica first completes the calls that run beside its stragglers.
    fn replace_hung(&mut self, now: Duration, id: ReplicaId, reason: &str, effects: &mut Vec<Effect<T>>) {
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        replica.health.is_hung = true;
        if replica.is_blocked() {
            self.on_broken(now, id, reason, effects);
            return;
        }
        self.rollout.last_failure = Some(reason.to_owned());
        self.drain(id, effects);
        self.reconcile(now, effects);
    }

    /// Whether a replica must be killed at its end.
    pub(crate) fn is_hung(&self, id: ReplicaId) -> bool {
        self.replicas.get(&id).is_some_and(|replica| replica.health.is_hung)
    }
}
