//! Starts the runtime of a driver or worker in a cluster.

use std::sync::Arc;

use actinic_actors::{
    core_worker::{lineage::LINEAGE_BYTES_MAX, CoreWorker, DriverInfo, NodeConnection},
    gcs::client::GcsPort,
    node::actor_manager::core::Root,
    protocol::{is_anonymous, ActorRequest, ProcessId, DEFAULT_NAMESPACE},
    runtime::{engine::GcsStorage, start::RunningEngine},
};
use actinic_gcs::tables::DetachedActor;
use tracing::level_filters::LevelFilter;

use super::RuntimeBuilder;
use crate::{
    error::{Error, Result},
    runtime::Runtime,
};

/// The environment variable that passes [`RuntimeBuilder::max_lineage_bytes`] to workers.
pub(crate) const LINEAGE_VARIABLE: &str = "ACTINIC_MAX_LINEAGE_BYTES";

/// The environment variable that passes [`RuntimeBuilder::task_events`] to workers.
pub(crate) const EVENTS_VARIABLE: &str = "ACTINIC_TASK_EVENTS";

/// The environment variable with the most verbose level that the driver's subscriber of `tracing` takes.
pub(crate) const TRACING_VARIABLE: &str = "ACTINIC_TRACING_LEVEL";

/// The interval of the monitor's ticks in a process of a cluster.
const CLUSTER_TICK_INTERVAL: std::time::Duration = std::time::Duration::from_micros(400);

/// A setting of the program that has no effect on a cluster.
#[derive(Clone)]
struct NodeSetting {
    name: &'static str,
    value: String,
    /// The option of `actinic start` that replaces the setting.
    option: &'static str,
}

impl RuntimeBuilder {
    pub(super) fn connect(self, address: &str) -> Result<Runtime> {
        self.check_for_cluster()?;
        let mut env = Vec::new();
        #[cfg(feature = "opentelemetry")]
        env.extend(crate::telemetry::variables());
        if let Some(events) = self.observation.task_events {
            env.push((EVENTS_VARIABLE.to_owned(), events.to_string()));
        }
        if LevelFilter::current() != LevelFilter::OFF {
            env.push((TRACING_VARIABLE.to_owned(), LevelFilter::current().to_string()));
        }
        env.extend(self.service.variables());
        env.extend(self.cluster.env.clone());
        let lineage_bytes = self.cluster.max_lineage_bytes.unwrap_or(LINEAGE_BYTES_MAX);
        if lineage_bytes != LINEAGE_BYTES_MAX {
            env.push((LINEAGE_VARIABLE.to_owned(), lineage_bytes.to_string()));
        }
        let functions = crate::task::function::functions();
        let share = self.share()?;
        let info = DriverInfo {
            namespace: self.namespace.clone().unwrap_or_default(),
            env,
            functions: functions.len() as u32,
            share,
        };
        let connection = NodeConnection::driver(address, info)?;
        let core = CoreWorker::new(connection, functions, crate::actor::remote::classes());
        core.link.log_to_driver(self.cluster.log_to_driver);
        core.lineage.set_limit(lineage_bytes);
        let runtime = self.join(core.clone())?;
        core.begin_job();
        let engine = Arc::clone(&runtime.engine);
        runtime.engine.io.spawn_blocking(move || offer_build(&core, &engine.gcs));
        Ok(runtime)
    }

    /// The settings that the program has given, but that belong to the nodes of a cluster.
    fn node_settings(&self) -> Vec<NodeSetting> {
        let resource = if self.resources.is_empty() { None } else { Some(self.resources.to_string()) };
        #[cfg(feature = "rocksdb")]
        let gcs_folder = match &self.gcs {
            GcsStorage::Folder { path, .. } => Some(path.display().to_string()),
            _ => None,
        };
        #[cfg(not(feature = "rocksdb"))]
        let gcs_folder = None;
        let settings = [
            ("num_cpus", self.num_cpus.map(|units| units.to_string()), "--num-cpus"),
            ("num_gpus", self.num_gpus.map(|units| units.to_string()), "--num-gpus"),
            ("memory", self.memory.map(|bytes| bytes.to_string()), "--resource memory=BYTES"),
            ("resource", resource, "--resource NAME=UNITS"),
            (
                "object_store_memory",
                self.object_store_memory.map(|bytes| bytes.to_string()),
                "--resource object_store_memory=BYTES",
            ),
            ("gcs_folder", gcs_folder, "--gcs-folder"),
            (
                "history_folder",
                self.observation.history_folder.as_ref().map(|path| path.display().to_string()),
                "--history-folder",
            ),
        ];
        let mut given = Vec::new();
        for (name, value, option) in settings {
            if let Some(value) = value {
                given.push(NodeSetting { name, value, option });
            }
        }
        given
    }

    /// Refuses settings that have no effect on a cluster. If only the environment names the cluster, prints a warning instead.
    fn check_for_cluster(&self) -> Result<()> {
        let ignored = self.node_settings();
        let Some(NodeSetting { name, value, option }) = ignored.first().cloned() else { return Ok(()) };
        if self.cluster.address.is_some() {
            let hint =
                format!("on a cluster this is a setting of the nodes; omit it, and use `actinic start {option}`");
            return Err(Error::Setting { name, value, hint });
        }
        let names: Vec<String> =
            ignored.iter().map(|NodeSetting { name, option, .. }| format!("{name} ({option})")).collect();
        eprintln!(
            "actinic: on a cluster these settings of the program have no effect; use the options of `actinic start`: {}",
            names.join(", ")
        );
        Ok(())
    }

    /// Starts the runtime of a process that belongs to a cluster.
    pub(crate) fn join(self, core: Arc<CoreWorker>) -> Result<Runtime> {
        // The GPUs belong to the nodes, so a worker or driver does not spend time on their detection.
        let mut config = self.num_gpus(0).config()?;
        let links = core.link.clone().shard_links().map_err(|error| Error::Unsupported(error.to_string()))?;
        config.gcs = GcsStorage::Cluster;
        config.job = core.link.hello.code.job;
        let namespace = &core.link.hello.code.namespace;
        config.namespace.clone_from(namespace);
        config.kv_namespace = if is_anonymous(namespace) { DEFAULT_NAMESPACE.to_owned() } else { namespace.clone() };
        config.cluster = Some(core);
        // A longer interval is enough, since messages from other processes need no tick. On a small machine, frequent ticks of several
        // processes would use much of the CPU.
        config.pool.tick_interval = CLUSTER_TICK_INTERVAL;
        let engine = RunningEngine::start_in_cluster(config, links)?;
        Ok(Runtime::own(engine))
    }
}

/// Offers this executable to the detached actors that need a new build. Blocks until the control store has listed them.
fn offer_build(core: &CoreWorker, gcs: &GcsPort) {
    let mut outdated = gcs.detached_actors().unwrap_or_default();
    outdated.retain(|actor| Root::decode(&actor.root).is_some_and(|root| root.is_outdated()));
    if outdated.is_empty() {
        return;
    }
    let classes = crate::actor::remote::classes().actors;
    for DetachedActor { info, .. } in outdated {
        if let Some(owner) = info.spec.owner
            && classes.contains_key(&info.spec.class)
        {
            let request = ActorRequest::NewBuild(info.spec.id, Box::new(core.link.hello.code.clone()));
            core.link.to_manager_of(info.spec.id, ProcessId::manager(owner.node), request);
        }
    }
}
