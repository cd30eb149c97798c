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
    /// The number of requests, and its last change.
    load: (usize, Duration),
    /// The start of the window, and the integral of the load since then, in request seconds.
    window: (Duration, f64),
    /// Since when the needed replicas have stayed above, or below, the target, and the needed number closest to the target since then.
    trend: Option<(Duration, usize)>,
    /// When a request was last refused, and the number of replicas that ran then.
    refusal: Option<(Duration, usize)>,
}

impl Autoscaler {
    pub(super) fn new(settings: Autoscaling) -> Self {
        // The first replica shows whether the version can start.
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

    /// A short queue bounds the load, so a refusal counts as the need for one more replica.
    pub(super) fn on_refused(&mut self, now: Duration, running: impl FnOnce() -> usize) {
        if self.refusal.is_none_or(|(at, _)| now.saturating_sub(at) >= WINDOW) {
            self.refusal = Some((now, running()));
        }
    }

    pub(super) fn on_load(&mut self, now: Duration, requests: usize) {
        self.window.1 += self.load.0 as f64 * now.saturating_sub(self.load.1).as_secs_f64();
        self.load = (requests, now.max(self.load.1));
    }

    /// A cold start continues after its requests have timed out. Otherwise rare requests might never get a replica.
    pub(super) fn on_time(&mut self, now: Duration, is_cold_start: bool) {
        self.on_load(now, self.load.0);
        let length = now.saturating_sub(self.window.0);
        if length < WINDOW {
            return;
        }
        let mean = std::mem::replace(&mut self.window, (now, 0.0)).1 / length.as_secs_f64();
        let Autoscaling { min_replicas, max_replicas, target_requests, upscale_delay, downscale_delay } = self.settings;
        // One burst must not outlast the delay.
        let remembered = (upscale_delay / 2).max(WINDOW + length);
        self.refusal.take_if(|(at, _)| now.saturating_sub(*at) > remembered);
        // The factor absorbs the rounding of the integral.
        let need = ((mean / target_requests * (1.0 - 1e-9)).ceil() as usize)
            .max(usize::from(is_cold_start || self.load.0 > 0))
            .max(self.refusal.map_or(0, |(_, running)| running + 1))
            .clamp(min_replicas, max_replicas);
        let (since, closest) = match self.trend.take() {
            _ if need == self.target => return,
            Some((since, closest)) if need > self.target && closest > self.target => (since, closest.min(need)),
            Some((since, closest)) if need < self.target && closest < self.target => (since, closest.max(need)),
            _ => (now, need),
        };
        match now - since >= if need > self.target { upscale_delay } else { downscale_delay } {
            true => self.target = closest,
            false => self.trend = Some((since, closest)),
        }
    }
}
