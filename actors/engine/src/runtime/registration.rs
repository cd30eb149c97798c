//! The rows by which an embedded runtime appears in the control store.

use actinic_actors_wire::gcs::client::{hostname, ClientHost, GcsPort};
use actinic_gcs::{
    spec::{JobSpec, NodeSpec},
    NodeId,
};

use super::engine::Engine;

impl ClientHost for Engine {
    fn id(&self) -> NodeId {
        self.id
    }

    fn port(&self) -> &GcsPort {
        &self.gcs
    }

    fn registration(&self) -> Option<(NodeSpec, JobSpec)> {
        if self.config.cluster.is_some() {
            return None;
        }
        Some((node_spec(self), job_spec(self)))
    }
}

/// The address of an embedded node, which accepts no connections.
const EMBEDDED: &str = "embedded";

/// The specification of an embedded node.
fn node_spec(engine: &Engine) -> NodeSpec {
    NodeSpec {
        id: engine.id,
        address: EMBEDDED.to_owned(),
        hostname: hostname(),
        head: true,
        resources: engine.config.resources.clone(),
        labels: Default::default(),
        object_store_bytes: engine.config.store.capacity_bytes as u64,
        shared_memory: None,
    }
}

/// The specification of an embedded runtime's job.
fn job_spec(engine: &Engine) -> JobSpec {
    JobSpec {
        id: engine.config.job,
        driver_node: engine.id,
        namespace: engine.config.namespace.as_str().into(),
        entrypoint: std::env::args().collect::<Vec<_>>().join(" "),
        executable: None,
        metadata: Default::default(),
    }
}

#[cfg(test)]
mod tests;
