//! Chooses the number of replicas from the mean number of requests that wait or run, as Ray Serve does.
//!
//! The target rises to the smallest need during `upscale_delay`, and falls to the greatest need during `downscale_delay`.

use std::time::Duration;

use crate::Autoscaling;

/// The time over which the load is averaged.
const WINDOW: Duration = Duration::from_millis(100);

pub(super) struct Autoscaler {
    settings: Autoscaling,
    target: usize,
    /// The number of requests that wait or run.
    requests: usize,
    /// When `requests` was last set.
    requests_since: Duration,
    window_start: Duration,
    /// The integral of `requests` since `window_start`, in request seconds.
    integral: f64,
    /// `Some` while the number of needed replicas stays on one side of the target.
    trend: Option<Trend>,
    /// When a request was last refused, and the number of replicas that ran then.
    refusal: Option<(Duration, usize)>,
}

#[derive(Clone, Copy)]
struct Trend {
    since: Duration,
    /// The number of needed replicas that came closest to the target.
    closest: usize,
}

impl Autoscaler {
    pub(super) fn new(settings: Autoscaling) -> Self {
        // At least one replica starts, since it shows whether the version can start.
        let target = settings.min_replicas.max(1);
        Self {
            settings,
            target,
            requests: 0,
            requests_since: Duration::ZERO,
            window_start: Duration::ZERO,
            integral: 0.0,
            trend: None,
            refusal: None,
        }
    }

    pub(super) fn target(&self) -> usize {
        self.target
    }

    pub(super) fn least(&self) -> usize {
        self.settings.min_replicas
    }

    pub(super) fn set(&mut self, settings: Autoscaling) {
        self.target = self.target.clamp(settings.min_replicas, settings.max_replicas);
        self.settings = settings;
        self.trend = None;
    }

    /// Raises a target of zero to one. Returns whether the target has changed.
    pub(super) fn on_request(&mut self) -> bool {
        let was_zero = self.target == 0;
        if was_zero {
            self.target = 1;
            self.trend = None;
        }
        was_zero
    }

    /// A refusal counts as the need for one more replica, since a short queue caps the load that can be measured.
    pub(super) fn on_refused(&mut self, now: Duration, running: impl FnOnce() -> usize) {
        let has_recent_refusal = self.refusal.is_some_and(|(at, _)| now.saturating_sub(at) < WINDOW);
        if !has_recent_refusal {
            self.refusal = Some((now, running()));
        }
    }

    pub(super) fn on_load(&mut self, now: Duration, requests: usize) {
        let elapsed = now.saturating_sub(self.requests_since);
        self.integral += self.requests as f64 * elapsed.as_secs_f64();
        self.requests = requests;
        self.requests_since = now.max(self.requests_since);
    }

    /// Updates the target at the end of each window. A cold start keeps its replica after its requests have timed out. Otherwise requests
    /// that arrive rarely might never get a replica.
    pub(super) fn on_time(&mut self, now: Duration, is_cold_start: bool) {
        self.on_load(now, self.requests);
        let length = now.saturating_sub(self.window_start);
        if length < WINDOW {
            return;
        }
        let mean = self.integral / length.as_secs_f64();
        self.window_start = now;
        self.integral = 0.0;
        let Autoscaling { min_replicas, max_replicas, target_requests, upscale_delay, downscale_delay } = self.settings;
        // A refusal is forgotten early, so that a single burst does not count for the whole `upscale_delay`.
        let refusal_lifetime = (upscale_delay / 2).max(WINDOW + length);
        if let Some((at, _)) = self.refusal
            && now.saturating_sub(at) > refusal_lifetime
        {
            self.refusal = None;
        }

        // The factor absorbs the rounding of the integral.
        let mut need = (mean / target_requests * (1.0 - 1e-9)).ceil() as usize;
        if is_cold_start || self.requests > 0 {
            need = need.max(1);
        }
        if let Some((_, running)) = self.refusal {
            need = need.max(running + 1);
        }
        let need = need.clamp(min_replicas, max_replicas);
        if need == self.target {
            self.trend = None;
            return;
        }

        let is_rising = need > self.target;
        let (since, closest) = match self.trend {
            Some(Trend { since, closest }) if is_rising && closest > self.target => (since, closest.min(need)),
            Some(Trend { since, closest }) if !is_rising && closest < self.target => (since, closest.max(need)),
            _ => (now, need),
        };
        let delay = if is_rising { upscale_delay } else { downscale_delay };
        if now - since >= delay {
            self.target = closest;
            self.trend = None;
        } else {
            self.trend = Some(Trend { since, closest });
        }
    }
}
