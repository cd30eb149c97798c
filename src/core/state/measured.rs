//! The rows that derive from the metrics of a report: the use of machines, and the metrics of programs and libraries.

use std::collections::BTreeMap;

use actinic_actors::{
    sorted::SortedMap,
    state::{
        gpu_metrics, machine,
        metrics::{MetricType, Sample, Series},
        now_us, Want,
    },
};
use actinic_gcs::resources::GPU;
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};

use super::{rows::rows, Column, ColumnType, Result, Row, RowPage, State, StateQuery, StateSnapshot, StateSource};

rows! {
    /// What all processes use of the machine of a node, or of the cgroup that limits the node.
    MachineRow("machines", key(node), sort("node"), brief("node hostname millicpus_used millicpus memory_used_bytes memory_bytes disk_used_bytes disk_bytes")) {
        /// The id of the node.
        node: String as Id,
        /// The name of the machine.
        hostname: String as Text,
        /// The CPUs that the node may use, in thousandths.
        millicpus: Option<u64> as Integer,
        /// The busy ones: the mean since the previous request, of two minutes at most.
        millicpus_used: Option<u64> as Integer,
        /// The memory of the machine, or of the fullest cgroup around the node.
        memory_bytes: Option<u64> as Integer,
        /// The part in use, without caches.
        memory_used_bytes: Option<u64> as Integer,
        /// The size of the disk to which objects spill.
        disk_bytes: Option<u64> as Integer,
        /// The part in use.
        disk_used_bytes: Option<u64> as Integer,
    }

    /// A series of a metric that a program or a library defines.
    MetricRow("metrics", key(name, labels), sort("name"), brief("name kind value count labels")) {
        /// The name.
        name: String as Text,
        /// COUNTER, GAUGE or HISTOGRAM.
        kind: String as Text,
        /// The labels. A gauge also has `worker`, any other metric `node`.
        labels: BTreeMap<String, String> as Map,
        /// The number as a text, since it can be `NaN` or `inf`. For a histogram: the sum of the observations.
        value: String as Text,
        /// The number of observations of a histogram.
        count: Option<u64> as Integer,
        /// The finite bounds of a histogram, each with the number of observations up to it.
        buckets: Vec<(String, u64)> as List,
        /// What is measured.
        help: String as Text,
    }
}

fn metric_row((series, sample): (Series, Sample)) -> MetricRow {
    let kind = match sample.of {
        MetricType::Counter => "COUNTER",
        MetricType::Gauge => "GAUGE",
        MetricType::Histogram => "HISTOGRAM",
    };
    let finite = sample.buckets.iter().filter(|(bound, _)| bound.is_finite());
    MetricRow {
        name: series.name,
        kind: kind.to_owned(),
        labels: series.labels,
        value: sample.value.to_string(),
        count: sample.buckets.last().map(|(_, count)| *count as u64),
        buckets: finite.map(|(bound, count)| (bound.to_string(), *count as u64)).collect(),
        help: sample.help,
    }
}

impl StateSnapshot {
    /// A row for each node that has answered.
    pub(crate) fn machines(&self) -> Vec<MachineRow> {
        let mut values = SortedMap::new();
        for (series, sample) in &self.metrics {
            if let Some(name) = series.name.strip_prefix("actinic_machine_")
                && let Some(node) = series.labels.get("node")
            {
                values.insert((node.as_str(), name), sample.value);
            }
        }
        let mut rows = Vec::new();
        for node in self.nodes.iter().filter(|node| self.has_answered(node)) {
            let short_id = node.id.short();
            let scaled = |name, factor: f64| {
                let value = values.get(&(short_id.as_str(), name))?;
                Some((value * factor) as u64)
            };
            rows.push(MachineRow {
                node: node.id.to_string(),
                hostname: node.hostname.clone(),
                millicpus: scaled("cpus", 1e3),
                millicpus_used: scaled("cpus_used", 1e3),
                memory_bytes: scaled("memory_bytes", 1.0),
                memory_used_bytes: scaled("memory_used_bytes", 1.0),
                disk_bytes: scaled("disk_bytes", 1.0),
                disk_used_bytes: scaled("disk_used_bytes", 1.0),
            });
        }
        rows
    }
}

impl State {
    /// A snapshot with the metrics of machines and GPUs. An embedded runtime has no node process that reports them, so this method adds them.
    pub(crate) fn measured(&self, want: &Want) -> Result<StateSnapshot> {
        let mut snapshot = self.snapshot_of(want, now_us())?;
        if let StateSource::Embedded(engine) = &self.0
            && let Some(engine) = engine.upgrade()
        {
            let folder = engine.config.store.spill_dir.clone().unwrap_or_else(std::env::temp_dir);
            snapshot.metrics.extend(machine::metrics(engine.id, &folder));
            let gpus = engine.config.resources.of(GPU).units();
            snapshot.metrics.extend(gpu_metrics::measure(engine.id, gpus, &snapshot.workers));
        }
        Ok(snapshot)
    }

    pub(super) fn machines(&self, query: &StateQuery) -> Result<RowPage<MachineRow>> {
        let mut snapshot = self.measured(&Want::Usage)?;
        // The CPU load is computed from two readings.
        let lacks_load = snapshot.machines().iter().any(|row| row.millicpus.is_some() && row.millicpus_used.is_none());
        if lacks_load {
            super::blocking(|| std::thread::sleep(machine::LOAD_TIME_MIN));
            snapshot = self.measured(&Want::Usage)?;
        }
        let page = RowPage::select(query, &snapshot.machines())?;
        Ok(RowPage { warnings: snapshot.warnings, ..page })
    }

    pub(super) fn metrics(&self, query: &StateQuery) -> Result<RowPage<MetricRow>> {
        let snapshot = self.snapshot_of(&Want::Usage, query.at_us())?;
        let user_metrics = snapshot.metrics.into_iter().filter(|(series, _)| !series.name.starts_with("actinic_"));
        let rows: Vec<_> = user_metrics.map(metric_row).collect();
        let page = RowPage::select(query, &rows)?;
        Ok(RowPage { warnings: snapshot.warnings, ..page })
    }
}
