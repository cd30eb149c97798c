//! The connection to the leader: its unanswered requests, and how long it may be silent.
//!
//! While a request is unanswered, a ping is in transit or will be sent soon.

use actinic_gcs::{shard::RequestId, Millis};

use crate::gcs::{client::messages::Frame, request_map::RequestMap};

/// Silence before a ping while requests are unanswered: a fifth of the shortest time in which a group notices the loss of its
/// leader.
pub(super) const PING_WAITING_MS: u64 = 40;
/// Silence before a ping while no request is unanswered. Servers close a connection only after a longer silence.
pub(super) const PING_IDLE_MS: u64 = 2_000;
/// Silence after a ping before the other replicas are probed.
pub(super) const ASK_OTHERS_MS: u64 = 60;
/// A false alarm is a silence that ends after the probes of the other replicas have begun. Each one doubles `ASK_OTHERS_MS`, up to this
/// number of times. Otherwise the handshakes of probes would keep a busy leader silent.
const DOUBLINGS_MAX: u64 = 4;
/// The time after which one doubling is undone.
const CALM_MS: u64 = 10_000;
/// Silence after a ping before the connection is closed. After that time TCP retransmits so rarely that a new connection is faster.
pub(crate) const SILENCE_MS_MAX: u64 = 2_000;

/// The next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
    /// Send a ping.
    Ping,
    /// Probe the other replicas.
    AskOthers,
    /// Close the connection.
    Leave,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doubt {
    No,
    /// The leader has been silent since a ping at this time.
    Pinged(Millis),
    /// The leader is still silent after the ping at this time, so the other replicas are being probed.
    Silent(Millis),
}

pub(super) struct Leader {
    pub(super) attempt: u64,
    /// The index of the leader's address.
    pub(super) place: usize,
    unanswered: RequestMap<()>,
    /// The time of the latest message, or of the first unanswered request if that is later.
    quiet_since: Millis,
    doubt: Doubt,
    /// The time at which all doublings of [`ASK_OTHERS_MS`] are undone.
    calm_at: Millis,
}

impl Leader {
    pub(super) fn new(attempt: u64, place: usize, now: Millis) -> Self {
        Self { attempt, place, unanswered: RequestMap::default(), quiet_since: now, doubt: Doubt::No, calm_at: now }
    }

    /// The time of the next step if nothing arrives.
    pub(super) fn deadline(&self) -> Millis {
        let after = |since: Millis, ms: u64| Millis(since.0.saturating_add(ms));
        match self.doubt {
            Doubt::No if self.unanswered.is_empty() => after(self.quiet_since, PING_IDLE_MS),
            Doubt::No => after(self.quiet_since, PING_WAITING_MS),
            Doubt::Pinged(at) => {
                let doublings = self.calm_at.since(at).div_ceil(CALM_MS);
                after(at, ASK_OTHERS_MS << doublings)
            }
            Doubt::Silent(at) => after(at, SILENCE_MS_MAX),
        }
    }

    pub(super) fn on_time(&mut self, now: Millis) -> Option<Due> {
        if now < self.deadline() {
            return None;
        }
        match self.doubt {
            // The silence is measured from now, so that a delay of this process does not count as silence of the leader.
            Doubt::No => {
                self.doubt = Doubt::Pinged(now);
                Some(Due::Ping)
            }
            Doubt::Pinged(at) => {
                self.doubt = Doubt::Silent(at);
                Some(Due::AskOthers)
            }
            Doubt::Silent(_) => Some(Due::Leave),
        }
    }

    /// Notes the requests among the frames that were sent to the leader.
    pub(super) fn on_sent(&mut self, now: Millis, frames: &[Frame]) {
        let was_idle = self.unanswered.is_empty();
        for frame in frames {
            if let Frame::Request { request, .. } | Frame::StaleRead { request, .. } = frame {
                self.unanswered.insert(*request, ());
            }
        }
        if was_idle && !self.unanswered.is_empty() {
            self.quiet_since = now;
        }
    }

    /// Notes that the leader has sent something, which ends its silence.
    pub(super) fn on_received(&mut self, now: Millis) {
        if matches!(self.doubt, Doubt::Silent(_)) {
            let with_another_doubling = self.calm_at.max(now).after(CALM_MS);
            let latest = now.after(DOUBLINGS_MAX * CALM_MS);
            self.calm_at = with_another_doubling.min(latest);
        }
        self.quiet_since = now;
        self.doubt = Doubt::No;
    }

    /// A request was answered, by any replica.
    pub(super) fn on_answered(&mut self, request: RequestId) {
        self.unanswered.remove(request);
    }

    pub(super) fn has_answered_all(&self) -> bool {
        self.unanswered.is_empty()
    }

    #[cfg(test)]
    pub(super) fn is_silent(&self) -> bool {
        matches!(self.doubt, Doubt::Silent(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets the leader answer just after the other replicas were probed. Returns the silence from the ping until then.
    fn false_alarm(leader: &mut Leader) -> u64 {
        let pinged = leader.deadline();
        assert_eq!(leader.on_time(pinged), Some(Due::Ping));
        let asked = leader.deadline();
        assert_eq!(leader.on_time(asked), Some(Due::AskOthers));
        leader.on_received(asked);
        asked.since(pinged)
    }

    #[test]
    fn false_alarms_delay_the_next_probes_for_a_while() {
        let mut leader = Leader::new(1, 0, Millis(0));
        let silences: Vec<u64> = (0..6).map(|_| false_alarm(&mut leader)).collect();
        assert_eq!(silences, [60, 120, 240, 480, 960, 960]);
        leader.on_received(Millis(100_000));
        assert_eq!(false_alarm(&mut leader), 60);
    }
}
