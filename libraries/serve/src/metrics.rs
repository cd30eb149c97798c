//! The metrics of a deployment.
//!
//! A request only records its end, under the router's lock. The controller passes these records to the metrics at each tick.

use std::time::Duration;

use actinic::metrics::{Counter, Gauge, Histogram};

use crate::Status;

const LATENCY_BOUNDS: [f64; 17] =
    [1e-4, 2.5e-4, 5e-4, 1e-3, 2.5e-3, 5e-3, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 60.0];

/// The requests that have ended since the last tick.
#[derive(Default)]
pub(crate) struct EndedRequests {
    latencies: Vec<Duration>,
    errors: u64,
}

impl EndedRequests {
    pub(crate) fn on_answer(&mut self, latency: Duration) {
        self.latencies.push(latency);
    }

    pub(crate) fn on_error(&mut self) {
        self.errors += 1;
    }

    /// Takes the records, and leaves room for twice as many latencies.
    pub(crate) fn take(&mut self) -> Self {
        let latencies = Vec::with_capacity(2 * self.latencies.len());
        std::mem::replace(self, Self { latencies, errors: 0 })
    }
}

pub(crate) struct DeploymentMetrics {
    running_replicas: Gauge,
    target_replicas: Gauge,
    ongoing_requests: Gauge,
    queued_requests: Gauge,
    requests: Counter,
    errors: Counter,
    latency: Histogram,
}

impl DeploymentMetrics {
    pub(crate) fn new(deployment: &str) -> Self {
        let gauge = |name, help| Gauge::new(name, help).with("deployment", deployment);
        let counter = |name, help| Counter::new(name, help).with("deployment", deployment);
        let latency = Histogram::new("serve_latency_seconds", "The time until an answer.", &LATENCY_BOUNDS);
        Self {
            running_replicas: gauge("serve_replicas", "Running replicas."),
            target_replicas: gauge("serve_target_replicas", "The intended number of replicas."),
            ongoing_requests: gauge("serve_ongoing_requests", "Requests at replicas."),
            queued_requests: gauge("serve_queued_requests", "Requests that wait for a replica."),
            requests: counter("serve_requests_total", "Requests with an answer or an error."),
            errors: counter("serve_errors_total", "Requests that have failed or were refused."),
            latency: latency.with("deployment", deployment),
        }
    }

    pub(crate) fn on_status(&self, status: &Status) {
        self.running_replicas.set(status.running_replicas as f64);
        self.target_replicas.set(status.target_replicas as f64);
        self.ongoing_requests.set(status.ongoing_requests as f64);
        self.queued_requests.set(status.queued_requests as f64);
    }

    pub(crate) fn on_requests(&self, EndedRequests { latencies, errors }: EndedRequests) {
        for latency in &latencies {
            self.latency.observe(latency.as_secs_f64());
        }
        self.errors.add(errors as f64);
        self.requests.add(latencies.len() as f64 + errors as f64);
    }

    pub(crate) fn on_end(&self) {
        for gauge in [&self.running_replicas, &self.target_replicas, &self.ongoing_requests, &self.queued_requests] {
            gauge.set(0.0);
        }
    }
}
