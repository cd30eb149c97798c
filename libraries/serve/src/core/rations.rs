//! A replica that answers with errors at once is always the least busy one, so it would get most requests. It is therefore *rationed*: it
//! gets one call, and then rests until each sound replica could have got one, too.
//!
//! The errors can be the callers' fault. So no replica rests without a sound one, and no rest is long enough for a request to time out.

use std::time::Duration;

use super::{Effect, ReplicaId, RouterCore};

/// A replica is rationed after this many errors in a row.
const ERRORS_MAX: u32 = 3;

/// How a call has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallEnd {
    Answer,
    /// The method has returned an error.
    Error,
    /// The method has not returned.
    Unfinished,
}

#[derive(Default)]
pub(super) struct Ration {
    errors: u32,
    is_rationed: bool,
    /// The calls of sound replicas for which this replica still rests.
    calls_owed: usize,
    rests_until: Duration,
}

impl Ration {
    fn is_sound(&self) -> bool {
        self.errors < ERRORS_MAX
    }

    pub(super) fn calls_max(&self) -> usize {
        if self.is_rationed {
            usize::from(self.calls_owed == 0)
        } else {
            usize::MAX
        }
    }
}

impl<T> RouterCore<T> {
    /// The caller must update the replica afterwards.
    pub(super) fn ration(&mut self, now: Duration, id: ReplicaId, end: CallEnd) {
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        match end {
            CallEnd::Answer => replica.ration = Ration::default(),
            CallEnd::Error => replica.ration.errors = replica.ration.errors.saturating_add(1),
            CallEnd::Unfinished => return,
        }
        if replica.ration.is_sound() {
            return;
        }
        let pool = self.rollout.pool_of(replica.version);
        let sound = self.replicas.values().filter(|other| self.runs_in(other, pool) && other.ration.is_sound()).count();
        let rests_until = now + self.limits.patience_max();
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.ration = Ration { is_rationed: sound > 0, calls_owed: sound, rests_until, ..replica.ration };
        }
        if sound == 0 {
            // The last sound replica has failed, too, so no call would end the rests of the others.
            for other in self.replicas.values_mut() {
                other.ration.rests_until = now;
            }
        } else if !self.resting.contains(&id) {
            self.resting.push(id);
        }
    }

    /// Ends the rests that are over. `called` is a replica that has just got a call.
    pub(super) fn end_rests(&mut self, now: Duration, called: Option<ReplicaId>, effects: &mut Vec<Effect<T>>) {
        if self.resting.is_empty() {
            return;
        }
        let sound = called.and_then(|id| self.replicas.get(&id)).filter(|replica| replica.ration.is_sound());
        let called_pool = sound.map(|replica| self.rollout.pool_of(replica.version));
        for id in std::mem::take(&mut self.resting) {
            let Some(replica) = self.replicas.get_mut(&id) else { continue };
            let paid = usize::from(called_pool == Some(self.rollout.pool_of(replica.version)));
            let Ration { calls_owed, rests_until, .. } = &mut replica.ration;
            *calls_owed = if now < *rests_until { calls_owed.saturating_sub(paid) } else { 0 };
            if *calls_owed > 0 {
                self.resting.push(id);
            } else {
                self.update(id, effects);
            }
        }
    }
}
