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
    /// The number of requests, and the time of its last change.
    load: (usize, Duration),
    /// The start of the window, and the integral of the load since then, in request seconds.
    window: (Duration, f64),
    /// While the number of needed replicas stays on one side of the target: since when, and the needed number that came closest to the
    /// target.
    trend: Option<(Duration, usize)>,
    /// When a request was last refused, and the number of replicas that ran then.
    refusal: Option<(Duration, usize)>,
}

impl Autoscaler {
    pub(super) fn new(settings: Autoscaling) -> Self {
        // At least one replica starts, since it shows whether the version can start.
        let target = settings.min_replicas.max(1);
        Self { settings, target, load: (0, Duration::ZERO), window: (Duration::ZERO, 0.0), trend: None, refusal: None }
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

    /// Returns whether the request raises the target from zero.
    pub(super) fn on_request(&mut self) -> bool {
        let is_first = self.target == 0;
        if is_first {
            self.target = 1;
            self.trend = None;
        }
        is_first
    }

    /// A refusal counts as the need for one more replica, since a short queue caps the load that can be measured.
    pub(super) fn on_refused(&mut self, now: Duration, running: impl FnOnce() -> usize) {
        let has_recent_refusal = self.refusal.is_some_and(|(at, _)| now.saturating_sub(at) < WINDOW);
        if !has_recent_refusal {
            self.refusal = Some((now, running()));
        }
    }

    pub(super) fn on_load(&mut self, now: Duration, requests: usize) {
        let (former_requests, changed_at) = self.load;
        let (_, integral) = &mut self.window;
        *integral += former_requests as f64 * now.saturating_sub(changed_at).as_secs_f64();
        self.load = (requests, now.max(changed_at));
    }

    /// A cold start continues after its requests have timed out. Otherwise requests that arrive rarely might never get a replica.
    pub(super) fn on_time(&mut self, now: Duration, is_cold_start: bool) {
        let (requests, _) = self.load;
        self.on_load(now, requests);
        let (start, integral) = self.window;
        let length = now.saturating_sub(start);
        if length < WINDOW {
            return;
        }
        self.window = (now, 0.0);
        let mean = integral / length.as_secs_f64();
        let Autoscaling { min_replicas, max_replicas, target_requests, upscale_delay, downscale_delay } = self.settings;
        // A refusal is forgotten early, so that a single burst does not count for the whole `upscale_delay`.
        let remembered = (upscale_delay / 2).max(WINDOW + length);
        if let Some((at, _)) = self.refusal
            && now.saturating_sub(at) > remembered
        {
            self.refusal = None;
        }

        // The factor absorbs the rounding of the integral.
        let mut need = (mean / target_requests * (1.0 - 1e-9)).ceil() as usize;
        if is_cold_start || requests > 0 {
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
            Some((since, closest)) if is_rising && closest > self.target => (since, closest.min(need)),
            Some((since, closest)) if !is_rising && closest < self.target => (since, closest.max(need)),
            _ => (now, need),
        };
        let delay = if is_rising { upscale_delay } else { downscale_delay };
        if now - since >= delay {
            self.target = closest;
            self.trend = None;
        } else {
            self.trend = Some((since, closest));
        }
    }
}
