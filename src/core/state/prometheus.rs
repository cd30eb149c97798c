//! Metrics in the text format of Prometheus, version 0.0.4. `docs/reference/metrics.md` lists them.

use actinic_actors::{
    sorted::{SortedMap, SortedSet},
    state::{
        metrics::{MetricType, Sample, Series},
        now_us, Want,
    },
};
use prometheus::{proto, TextEncoder};

use super::{ActorState, Result, State, StateSnapshot};

#[derive(Default)]
struct Exposition(SortedMap<Series, Sample>);

impl Exposition {
    /// The value of a series, which starts at zero. A name that ends in `_total` is a counter.
    fn value_mut(&mut self, name: &str, help: &str, labels: &[(&str, &str)]) -> &mut f64 {
        let (series, sample) = Series::of_runtime(name, help, labels, 0.0);
        &mut self.0.entry(series).or_insert(sample).value
    }

    /// Adds `value` to the value of a series.
    fn add(&mut self, name: &str, help: &str, labels: &[(&str, &str)], value: f64) {
        *self.value_mut(name, help, labels) += value;
    }

    fn add_nodes(&mut self, snapshot: &StateSnapshot) {
        for state in ["ALIVE", "DRAINING", "UNRESPONSIVE", "DEAD"] {
            let count = snapshot.nodes.iter().filter(|node| node.state == state).count();
            self.add("nodes", "Nodes by state.", &[("state", state)], count as f64);
        }
        for node in snapshot.nodes.iter().filter(|node| snapshot.has_answered(node)) {
            let id = node.id.short();
            for (resource, total) in node.resources.iter() {
                let labels = [("node", id.as_str()), ("resource", resource)];
                self.add("resource_capacity", "Units of a resource.", &labels, total.units());
                self.add(
                    "resource_free",
                    "Units that no task or actor holds.",
                    &labels,
                    node.free.of(resource).units(),
                );
            }
        }
        for usage in &snapshot.usage {
            let id = usage.node.short();
            let store = &usage.store;
            for (name, help, bytes) in [
                ("object_store_capacity_bytes", "The capacity of the object store.", store.capacity_bytes),
                ("object_store_used_bytes", "The memory of the object store in use.", store.used_bytes),
                ("object_store_spilled_bytes", "Objects that are only on disk.", store.spilled_bytes),
                ("object_sent_bytes_total", "Objects sent to other nodes.", store.sent_bytes),
                ("object_received_bytes_total", "Objects received from other nodes.", store.fetched_bytes),
            ] {
                self.add(name, help, &[("node", &id)], bytes as f64);
            }
        }
        for worker in &snapshot.workers {
            let node = worker.node.short();
            let id = worker.id.to_string();
            let labels = [("node", node.as_str()), ("worker", &id), ("role", &worker.role)];
            self.add("process_cpu_seconds_total", "Processor time of a process.", &labels, worker.cpu_us as f64 / 1e6);
            self.add("process_resident_bytes", "Resident memory of a process.", &labels, worker.resident_bytes as f64);
            self.add("process_threads", "Threads of a process.", &labels, worker.threads as f64);
        }
        for replica in &snapshot.shards {
            let shard = replica.shard.to_string();
            for role in ["LEADER", "FOLLOWER", "LEARNER", "LOST"] {
                let count = if replica.role == role { 1.0 } else { 0.0 };
                self.add(
                    "gcs_replicas",
                    "Replicas of the control store by role.",
                    &[("shard", &shard), ("role", role)],
                    count,
                );
            }
            let labels = [("shard", shard.as_str()), ("address", &replica.address)];
            if let Some(term) = replica.term
                && let Some(lag) = replica.lag
            {
                self.add("gcs_term", "The Raft term of a replica.", &labels, term as f64);
                self.add("gcs_lag_entries", "Committed entries that a replica has not applied.", &labels, lag as f64);
            }
        }
        self.add(
            "unanswered_requests",
            "Processes and nodes that are missing in this scrape.",
            &[],
            snapshot.warnings.len() as f64,
        );
    }

    fn add_work(&mut self, snapshot: &StateSnapshot) {
        for state in ["RUNNING", "FINISHED", "FAILED", "LOST", "STOPPED"] {
            let count = snapshot.jobs.iter().filter(|job| job.state == state).count();
            self.add("jobs", "Jobs by state.", &[("state", state)], count as f64);
        }
        for row in &snapshot.functions {
            for (state, count) in [("WAITING", row.waiting), ("QUEUED", row.queued), ("RUNNING", row.running)] {
                self.add(
                    "tasks",
                    "Unfinished tasks and calls.",
                    &[("function", &row.name), ("state", state)],
                    count as f64,
                );
            }
        }
        for actor in &snapshot.actors {
            let class = ("class", actor.class.as_str());
            self.add("actors", "Actors by state.", &[class, ("state", &actor.state.to_string())], 1.0);
            if actor.state != ActorState::Dead {
                self.add("actor_restarts", "Restarts of living actors.", &[class], actor.restarts.into());
                self.add("actor_mailbox_calls", "Calls that wait in mailboxes.", &[class], actor.waiting as f64);
                let capacity = actor.max_pending_calls.unwrap_or(u32::MAX).max(1);
                let fill_ratio = actor.waiting as f64 / f64::from(capacity);
                let fullest = self.value_mut("actor_mailbox_fill_ratio", "The fullest mailbox, from 0 to 1.", &[class]);
                *fullest = fullest.max(fill_ratio);
            }
        }
    }

    fn text(&self) -> String {
        let mut families = SortedMap::new();
        let histograms: SortedSet<&str> = self
            .0
            .iter()
            .filter(|(_, sample)| sample.of == MetricType::Histogram)
            .map(|(series, _)| &*series.name)
            .collect();
        for (series, sample) in &self.0 {
            if series.name.is_empty() || is_taken_by_histogram(&series.name, &histograms) {
                continue;
            }
            let (metric_type, metric) = metric_of(series, sample);
            let family = families.entry(&series.name).or_insert_with(|| {
                let mut family = proto::MetricFamily::default();
                family.set_name(series.name.clone());
                family.set_help(sample.help.clone());
                family.set_field_type(metric_type);
                family
            });
            // Processes can give the same name to metrics of different types.
            if family.get_field_type() == metric_type {
                family.mut_metric().push(metric);
            }
        }
        let families: Vec<_> = families.into_values().collect();
        TextEncoder.encode_to_string(&families).expect("invariant: each family has a name and a metric")
    }
}

/// Whether the encoder gives this name to the sum, the count or the buckets of one of the `histograms`.
fn is_taken_by_histogram(name: &str, histograms: &SortedSet<&str>) -> bool {
    let mut bases = ["_sum", "_count", "_bucket"].iter().filter_map(|suffix| name.strip_suffix(suffix));
    bases.any(|base| histograms.contains(base))
}

/// Converts a runtime gauge named `*_since_ms`, which holds a timestamp or zero, into the seconds since that timestamp.
fn as_age((mut series, mut sample): (Series, Sample)) -> (Series, Sample) {
    if let Some(name) = series.name.strip_suffix("_since_ms")
        && name.starts_with("actinic_")
    {
        let since_ms = sample.value;
        let age_ms = if since_ms > 0.0 { (now_us() / 1_000) as f64 - since_ms } else { 0.0 };
        series.name = format!("{name}_seconds");
        sample.value = age_ms.max(0.0) / 1e3;
    }
    (series, sample)
}

fn metric_of(series: &Series, sample: &Sample) -> (proto::MetricType, proto::Metric) {
    let labels = series.labels.iter().map(|(name, value)| {
        let mut label = proto::LabelPair::default();
        label.set_name(name.clone());
        label.set_value(value.clone());
        label
    });
    let mut metric = proto::Metric::from_label(labels.collect());
    match sample.of {
        MetricType::Counter => {
            let mut counter = proto::Counter::default();
            counter.set_value(sample.value);
            metric.set_counter(counter);
            (proto::MetricType::COUNTER, metric)
        }
        MetricType::Gauge => {
            let mut gauge = proto::Gauge::default();
            gauge.set_value(sample.value);
            metric.set_gauge(gauge);
            (proto::MetricType::GAUGE, metric)
        }
        MetricType::Histogram => {
            // The encoder adds the `+Inf` bucket by itself. If it were given an infinite bound, it would spell the bound `inf`.
            let buckets = sample.buckets.iter().filter(|(bound, _)| bound.is_finite()).map(|&(bound, count)| {
                let mut bucket = proto::Bucket::default();
                bucket.set_upper_bound(bound);
                bucket.set_cumulative_count(count as u64);
                bucket
            });
            let mut histogram = proto::Histogram::default();
            histogram.set_bucket(buckets.collect());
            histogram.set_sample_sum(sample.value);
            histogram.set_sample_count(sample.buckets.last().map_or(0, |&(_, count)| count as u64));
            metric.set_histogram(histogram);
            (proto::MetricType::HISTOGRAM, metric)
        }
    }
}

impl State {
    /// The metrics of all nodes and processes, and those of [`metrics`](crate::metrics), in the text format of Prometheus.
    ///
    /// # Errors
    /// If no node answers.
    pub fn prometheus(&self) -> Result<String> {
        let mut snapshot = self.measured(&Want::Actors)?;
        let metrics = std::mem::take(&mut snapshot.metrics);
        let mut exposition = Exposition(metrics.into_iter().map(as_age).collect());
        exposition.add_nodes(&snapshot);
        exposition.add_work(&snapshot);
        if let Some(submissions) = self.submissions_beside(&snapshot) {
            for state in ["QUEUED", "RUNNING", "SUCCEEDED", "FAILED", "STOPPED", "LOST"] {
                let count = submissions.iter().filter(|submission| submission.state == state).count();
                exposition.add("submissions", "Submissions by state.", &[("state", state)], count as f64);
            }
        }
        Ok(exposition.text())
    }
}
