//! The rows of GPUs and of the processes that use them. They derive from the metrics of a report.

use std::collections::BTreeMap;

use actinic_actors::{sorted::SortedMap, state::Want};
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};

use super::{rows::rows, Column, ColumnType, Result, Row, RowPage, State, StateQuery, StateSnapshot};

rows! {
    /// A GPU of a node, with what all processes of its machine use of it.
    GpuRow("gpus", key(node, gpu), sort("node"), brief("node gpu model load_percent memory_used_bytes memory_bytes")) {
        /// The id of the node.
        node: String as Id,
        /// The index within the node, as in `gpu_ids`.
        gpu: u32 as Integer,
        /// The name of the product.
        model: String as Text,
        /// The id that NVIDIA's tools show.
        uuid: String as Text,
        /// The part of the last moment in which it has computed.
        load_percent: Option<u64> as Integer,
        /// Its memory.
        memory_bytes: Option<u64> as Integer,
        /// The part in use.
        memory_used_bytes: Option<u64> as Integer,
    }

    /// What a worker or driver uses of a GPU, together with the processes that it has started.
    GpuWorkerRow("gpu-workers", key(worker, gpu), sort("-memory_bytes"), brief("worker gpu load_percent memory_bytes actors")) {
        /// The node and the number of the process.
        worker: String as Text,
        /// The id of the node.
        node: String as Id,
        /// The index of the GPU within the node.
        gpu: u32 as Integer,
        /// The classes of the actors in the process.
        actors: Vec<String> as List,
        /// The part of the last second in which it has computed there.
        load_percent: Option<u64> as Integer,
        /// Its memory on the GPU.
        memory_bytes: Option<u64> as Integer,
    }
}

/// The value of a series, with the GPU that it is about.
struct Figure<'a> {
    /// The name of the metric after its prefix.
    name: &'a str,
    node: String,
    gpu: u32,
    labels: &'a BTreeMap<String, String>,
    value: f64,
}

impl Figure<'_> {
    fn label(&self, name: &str) -> String {
        self.labels.get(name).cloned().unwrap_or_default()
    }

    fn bytes(&self) -> u64 {
        self.value as u64
    }

    fn percent(&self) -> u64 {
        (self.value * 100.0).round() as u64
    }
}

impl StateSnapshot {
    fn gpu_figures(&self, prefix: &str) -> Vec<Figure<'_>> {
        let nodes: SortedMap<_, _> = self.usage.iter().map(|usage| (usage.node.short(), usage.node)).collect();
        let mut figures = Vec::new();
        for (series, sample) in &self.metrics {
            if let Some(name) = series.name.strip_prefix(prefix)
                && let Some(node) = series.labels.get("node").and_then(|short_id| nodes.get(short_id))
                && let Some(Ok(gpu)) = series.labels.get("gpu").map(|index| index.parse())
            {
                figures.push(Figure { name, node: node.to_string(), gpu, labels: &series.labels, value: sample.value });
            }
        }
        figures
    }

    pub(crate) fn gpus(&self) -> Vec<GpuRow> {
        let mut rows = SortedMap::new();
        for figure in self.gpu_figures("actinic_gpu_") {
            let row = rows.entry((figure.node.clone(), figure.gpu)).or_insert_with(|| GpuRow {
                node: figure.node.clone(),
                gpu: figure.gpu,
                model: figure.label("model"),
                uuid: figure.label("uuid"),
                load_percent: None,
                memory_bytes: None,
                memory_used_bytes: None,
            });
            match figure.name {
                "load_ratio" => row.load_percent = Some(figure.percent()),
                "memory_bytes" => row.memory_bytes = Some(figure.bytes()),
                "memory_used_bytes" => row.memory_used_bytes = Some(figure.bytes()),
                _ => {}
            }
        }
        rows.into_values().collect()
    }

    fn gpu_workers(&self) -> Vec<GpuWorkerRow> {
        let mut classes: SortedMap<String, Vec<String>> = SortedMap::new();
        for actor in &self.actors {
            let Some(worker) = actor.worker else { continue };
            let of_worker = classes.entry(worker.to_string()).or_default();
            if !of_worker.contains(&actor.class) {
                of_worker.push(actor.class.clone());
            }
        }
        let mut rows = SortedMap::new();
        for figure in self.gpu_figures("actinic_process_gpu_") {
            let worker = figure.label("worker");
            let row = rows.entry((worker.clone(), figure.gpu)).or_insert_with(|| GpuWorkerRow {
                actors: classes.get(&worker).cloned().unwrap_or_default(),
                worker,
                node: figure.node.clone(),
                gpu: figure.gpu,
                load_percent: None,
                memory_bytes: None,
            });
            match figure.name {
                "load_ratio" => row.load_percent = Some(figure.percent()),
                "memory_bytes" => row.memory_bytes = Some(figure.bytes()),
                _ => {}
            }
        }
        rows.into_values().collect()
    }
}

impl State {
    pub(super) fn gpus(&self, query: &StateQuery) -> Result<RowPage<GpuRow>> {
        let snapshot = self.measured(&Want::Usage)?;
        let page = RowPage::select(query, &snapshot.gpus())?;
        Ok(RowPage { warnings: snapshot.warnings, ..page })
    }

    pub(super) fn gpu_workers(&self, query: &StateQuery) -> Result<RowPage<GpuWorkerRow>> {
        let snapshot = self.measured(&Want::Actors)?;
        let page = RowPage::select(query, &snapshot.gpu_workers())?;
        Ok(RowPage { warnings: snapshot.warnings, ..page })
    }
}
