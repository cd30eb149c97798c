//! Settings of a runtime.

#[cfg_attr(not(feature = "cluster"), path = "builder/no_cluster.rs")]
pub(crate) mod cluster;
#[cfg_attr(not(feature = "entities"), path = "builder/no_service.rs")]
mod service;

use std::{any::TypeId, path::PathBuf, sync::Arc, time::Duration};

use actinic_actors::{
    protocol::DEFAULT_NAMESPACE,
    runtime::{
        engine::{EngineConfig, GcsStorage, INLINE_BYTES_MAX},
        observer::TASK_EVENTS_DEFAULT,
        start::RunningEngine,
        threads::ThreadPoolLimits,
    },
    state::archive::ArchiveWriter,
    store::StoreConfig,
};
use actinic_gcs::{
    resources::{CPU, GPU, MEMORY},
    JobId, ResourceSet,
};

use self::service::ServiceSettings;
use crate::{
    error::{Error, Result},
    options::Units,
    runtime::{
        services::{Dependencies, Services},
        Runtime,
    },
};

/// Configures a [`Runtime`] before it starts. Get one from [`Runtime::builder`], and end with [`init`](Self::init).
///
/// ```
/// use actinic::prelude::*;
///
/// #[remote(resource("licence", 1))]
/// fn render(page: u32) -> String {
///     format!("page {page}")
/// }
///
/// // With one licence, one `render` runs at a time.
/// let rt = Runtime::builder().num_cpus(4).resource("licence", 1).init()?;
/// assert_eq!(rt.get([render.remote(1), render.remote(2)])?, ["page 1", "page 2"]);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// Each setting has a default. Settings that also exist in Ray have the same names as in Ray.
#[derive(Clone, Debug)]
#[must_use = "nothing starts before init()"]
pub struct RuntimeBuilder {
    num_cpus: Option<f64>,
    num_gpus: Option<f64>,
    memory: Option<u64>,
    resources: ResourceSet,
    namespace: Option<String>,
    observation: Observation,
    object_store_memory: Option<usize>,
    store: StoreConfig,
    inline_bytes_max: usize,
    encodes_small_values: bool,
    threads_max: usize,
    seed: u64,
    gcs: GcsStorage,
    provided: Provided,
    service: ServiceSettings,
    cluster: ClusterSettings,
    #[cfg(feature = "chaos")]
    chaos: Option<crate::chaos::Chaos>,
}

/// What the runtime records and shows.
#[derive(Clone, Debug, Default)]
struct Observation {
    record_graph: Option<usize>,
    task_events: Option<usize>,
    history_folder: Option<PathBuf>,
    #[cfg(feature = "dashboard")]
    dashboard: Option<String>,
}

/// The values of [`RuntimeBuilder::provide`].
#[derive(Clone, Default)]
struct Provided(Dependencies);

// The builder never uses the provided values; it only passes them to the runtime.
impl std::panic::UnwindSafe for Provided {}
impl std::panic::RefUnwindSafe for Provided {}

impl std::fmt::Debug for Provided {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Provided").finish_non_exhaustive()
    }
}

/// Settings that have an effect on a cluster only.
#[derive(Clone, Debug)]
struct ClusterSettings {
    address: Option<String>,
    env: Vec<(String, String)>,
    log_to_driver: bool,
    max_lineage_bytes: Option<u64>,
    priority: i32,
    weight: u32,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        Self { address: None, env: Vec::new(), log_to_driver: true, max_lineage_bytes: None, priority: 0, weight: 1 }
    }
}

impl Default for RuntimeBuilder {
    fn default() -> Self {
        Self {
            num_cpus: None,
            num_gpus: None,
            memory: None,
            resources: ResourceSet::new(),
            namespace: None,
            observation: Observation::default(),
            object_store_memory: None,
            store: StoreConfig::default(),
            inline_bytes_max: INLINE_BYTES_MAX,
            encodes_small_values: cfg!(debug_assertions),
            threads_max: ThreadPoolLimits::default().threads_max,
            seed: 0,
            gcs: GcsStorage::default(),
            provided: Provided::default(),
            service: ServiceSettings::default(),
            cluster: ClusterSettings::default(),
            #[cfg(feature = "chaos")]
            chaos: None,
        }
    }
}

impl Runtime {
    /// Starts a runtime. If the environment variable `ACTINIC_ADDRESS` names a cluster, the runtime connects to it. Otherwise it runs
    /// embedded in this process, with the CPUs of this machine.
    ///
    /// In a worker that a cluster has started, this function does not return.
    ///
    /// # Errors
    /// If threads cannot be started. For a cluster, also if no node of this user runs on this machine, or the node refuses this
    /// process.
    ///
    /// # Examples
    /// ```
    /// use actinic::prelude::*;
    ///
    /// #[remote]
    /// fn add(a: i64, b: i64) -> i64 { a + b }
    ///
    /// let rt = Runtime::init()?;
    /// let three = add.remote(1, 2);
    /// assert_eq!(rt.get(&add.remote(&three, 4))?, 7);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    pub fn init() -> Result<Self> {
        Self::builder().init()
    }

    /// Returns a [`RuntimeBuilder`] with the default settings. Use it to start a runtime with other settings.
    pub fn builder() -> RuntimeBuilder {
        RuntimeBuilder::default()
    }
}

impl RuntimeBuilder {
    /// The number of CPUs. The default is the machine's number. CPUs are logical: a task can use more than it requests.
    pub fn num_cpus(mut self, units: impl Units) -> Self {
        self.num_cpus = Some(units.units());
        self
    }

    /// The number of GPUs, which are numbered from 0. The default is the number of visible NVIDIA GPUs, or 0 without the feature `nvml`.
    /// In an embedded runtime, GPUs are logical: [`gpu_ids`](crate::gpu_ids) returns the GPUs of the current task.
    pub fn num_gpus(mut self, units: impl Units) -> Self {
        self.num_gpus = Some(units.units());
        self
    }

    /// The memory in bytes that tasks can request. The default is the machine's memory.
    pub fn memory(mut self, bytes: u64) -> Self {
        self.memory = Some(bytes);
        self
    }

    /// Adds a custom resource. The names `CPU`, `GPU` and `memory` set the amounts of these built-in resources.
    pub fn resource(mut self, name: &str, units: impl Units) -> Self {
        let amount = units.units();
        match name {
            CPU => self.num_cpus = Some(amount),
            GPU => self.num_gpus = Some(amount),
            MEMORY if amount >= 0.0 => self.memory = Some(amount as u64),
            // A negative `memory` also takes this arm, so that `init` refuses it.
            _ => self.resources = self.resources.with(name, amount),
        }
        self
    }

    /// The namespace of actors' names and of the key-value store.
    ///
    /// The default is `default`. In a cluster, however, each job has by default a namespace of its own for the names of its actors
    /// (as in Ray), so that independent jobs do not collide. Set a namespace to find actors of other jobs.
    pub fn namespace(mut self, namespace: &str) -> Self {
        self.namespace = Some(namespace.to_owned());
        self
    }

    /// Records up to `tasks_max` tasks of the whole run for [`Runtime::graph`]. Without this setting, the graph has only the living tasks.
    pub fn record_graph(mut self, tasks_max: usize) -> Self {
        self.observation.record_graph = Some(tasks_max);
        self
    }

    /// Limits how many task events each process records. An event has the start, duration and error of a task, for [`Runtime::state`].
    ///
    /// A process can record a burst of `events`, and a quarter of that number each second. Further tasks are only counted.
    /// An embedded runtime also keeps up to `events` events, of about 250 bytes each. The default is 10,000; `0` turns events off.
    pub fn task_events(mut self, events: usize) -> Self {
        self.observation.task_events = Some(events);
        self
    }

    /// Writes the history of an embedded runtime to a new folder in `folder`, for [`State::open`](crate::state::State::open) and
    /// `actinic list --history`. A history takes at most 32 MiB. The latest eight histories of ended runtimes are kept.
    pub fn history_folder(mut self, folder: impl Into<PathBuf>) -> Self {
        self.observation.history_folder = Some(folder.into());
        self
    }

    /// Serves the [dashboard](crate::dashboard), the HTTP API and `/metrics` at this address, such as `127.0.0.1:8265`. A login link is
    /// printed to standard error. The environment variable `ACTINIC_DASHBOARD` has the same effect.
    #[cfg(feature = "dashboard")]
    pub fn dashboard(mut self, address: impl Into<String>) -> Self {
        self.observation.dashboard = Some(address.into());
        self
    }

    /// The size of the object store in bytes. The default is 30 % of the machine's memory.
    ///
    /// If the store is full, objects that are not being read move to disk, and return on demand.
    pub fn object_store_memory(mut self, bytes: usize) -> Self {
        self.object_store_memory = Some(bytes);
        self
    }

    /// The folder for spilled objects. The default is a temporary folder.
    pub fn spill_dir(mut self, folder: impl Into<PathBuf>) -> Self {
        self.store.spill_dir = Some(folder.into());
        self
    }

    /// The maximum size of spilled objects in bytes. The default is the size of the disk.
    pub fn spill_bytes_max(mut self, bytes: u64) -> Self {
        self.store.spill_bytes_max = Some(bytes);
        self
    }

    /// How long a `put` waits before it fails, if neither the store nor the disk has room.
    pub fn put_timeout(mut self, longest: Duration) -> Self {
        self.store.put_timeout = longest;
        self
    }

    /// The maximum size of objects that stay in memory without encoding. The default is 100 KiB.
    pub fn inline_bytes_max(mut self, bytes: usize) -> Self {
        self.inline_bytes_max = bytes;
        self
    }

    /// Whether this process encodes and decodes small results and values of `put`, too. They then lose what a large value loses, such as
    /// a field that serde skips. The default is true in a debug build.
    pub fn encode_small_values(mut self, is_on: bool) -> Self {
        self.encodes_small_values = is_on;
        self
    }

    /// The maximum number of worker threads, including blocked ones. The default is 8,192.
    pub fn worker_threads_max(mut self, threads: usize) -> Self {
        self.threads_max = threads;
        self
    }

    /// The seed of the runtime's random decisions.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Keeps the control store in `folder`: user values ([`Runtime::kv_put`]), and the record of jobs, nodes and actors. The next
    /// runtime with the same folder finds them. Only one runtime at a time can use a folder. By default the control store is in
    /// memory and ends with the runtime.
    #[cfg(feature = "rocksdb")]
    pub fn gcs_folder(mut self, folder: impl Into<PathBuf>) -> Self {
        let durability = match self.gcs {
            GcsStorage::Folder { durability, .. } => durability,
            _ => actinic_gcs::store::Durability::default(),
        };
        self.gcs = GcsStorage::Folder { path: folder.into(), durability };
        self
    }

    /// Keeps the control store on disk, in a new folder within the system's temporary folder (`TMPDIR`), so that a run of any
    /// length needs a bounded amount of memory. The folder is removed when the runtime ends. After a crash the next start removes
    /// it. Writes do not wait for the disk.
    #[cfg(feature = "rocksdb")]
    pub fn gcs_temporary_folder(mut self) -> Self {
        self.gcs = GcsStorage::Temporary;
        self
    }

    /// The durability of acknowledged writes to the control store, if it is in a [folder](Self::gcs_folder). Call that method
    /// first. The default is [`Durability::Fsync`](actinic_gcs::store::Durability::Fsync).
    #[cfg(feature = "rocksdb")]
    pub fn gcs_durability(mut self, durability: actinic_gcs::store::Durability) -> Self {
        if let GcsStorage::Folder { durability: folder_durability, .. } = &mut self.gcs {
            *folder_durability = durability;
        }
        self
    }

    /// Gives the code of this runtime a value, such as a pool of connections or a mock. [`dependency`](crate::dependency) finds it by
    /// its type, which can be a trait object: `provide::<dyn Mailer>(Arc::new(Smtp))`.
    ///
    /// ```
    /// use std::sync::Arc;
    ///
    /// use actinic::prelude::*;
    ///
    /// trait Rates: Send + Sync {
    ///     fn cents_per_euro(&self) -> u64;
    /// }
    ///
    /// struct FixedRates;
    ///
    /// impl Rates for FixedRates {
    ///     fn cents_per_euro(&self) -> u64 {
    ///         110
    ///     }
    /// }
    ///
    /// #[remote]
    /// fn convert(euros: u64) -> actinic::Result<u64> {
    ///     let rates = actinic::dependency::<dyn Rates>()?;
    ///     Ok(euros * rates.cents_per_euro())
    /// }
    ///
    /// let rt = Runtime::builder().provide::<dyn Rates>(Arc::new(FixedRates)).init()?;
    /// assert_eq!(rt.get(convert.remote(2))?, 220);
    /// # Ok::<(), actinic::Error>(())
    /// ```
    ///
    /// The workers of a cluster do not get the value. Use [`dependency_or_else`](crate::dependency_or_else) there.
    pub fn provide<T: ?Sized + Send + Sync + 'static>(mut self, value: Arc<T>) -> Self {
        self.provided.0.insert(TypeId::of::<Arc<T>>(), Arc::new(value));
        self
    }

    /// Connects to a cluster instead of running embedded. The address is `host:port` of any node of the cluster, or `auto` for the
    /// cluster on this machine. One node must run on this machine. The environment variable `ACTINIC_ADDRESS` has the same effect.
    ///
    /// On a cluster, resources and the folder of the control store are settings of the nodes. If this builder sets them, too,
    /// [`init`](Self::init) fails. If the address comes from the variable, `init` only prints a warning, so that the same program runs
    /// embedded and on a cluster.
    ///
    /// In `actinic-core` without the feature `cluster`, and in `actinic-service`, `init` fails if an address is set.
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.cluster.address = Some(address.into());
        self
    }

    /// Sets an environment variable of the workers that a cluster starts for this program.
    pub fn env_var(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.cluster.env.push((name.into(), value.into()));
        self
    }

    /// The priority of this job on a cluster; 0 by default. A job with a greater number gets resources first. The tasks of other jobs
    /// return their resources when they end; actors and placement groups keep theirs.
    pub fn priority(mut self, priority: i32) -> Self {
        self.cluster.priority = priority;
        self
    }

    /// The weight of this job on a cluster; 1 by default. If jobs with the same priority wait for resources, they share each node in the
    /// ratio of their weights. Zero is an invalid setting.
    pub fn weight(mut self, weight: u32) -> Self {
        self.cluster.weight = weight;
        self
    }

    /// Whether the program prints the output of its workers in a cluster (Ray's `log_to_driver`). The default is `true`.
    pub fn log_to_driver(mut self, prints: bool) -> Self {
        self.cluster.log_to_driver = prints;
        self
    }

    /// Limits the data that each process of this program keeps on a cluster to recompute lost objects: small task arguments, and large
    /// arguments that no task has computed. The default is 1 GiB. Above the limit, the oldest results cannot be recomputed. `0` turns
    /// this off.
    ///
    /// A long chain of tasks does not run again from its start. After half a second and at least eight tasks, the owner copies a result
    /// to its own node, as an *anchor*. Anchors take at most a sixteenth of `max_lineage_bytes`, so 64 MiB by default, and larger
    /// results get none. A chain keeps its last two anchors until its own result is freed.
    pub fn max_lineage_bytes(mut self, bytes: u64) -> Self {
        self.cluster.max_lineage_bytes = Some(bytes);
        self
    }

    /// Injects the faults of this plan into the calls of the program, in all its processes. For tests; see [`chaos`](crate::chaos).
    #[cfg(feature = "chaos")]
    pub fn chaos(mut self, plan: &crate::chaos::Chaos) -> Self {
        self.chaos = Some(plan.clone());
        self.env_var(crate::chaos::inject::VARIABLE, serde_json::to_string(plan).unwrap_or_default())
    }

    /// Starts the runtime: connected to a cluster if there is an address, otherwise embedded in this process.
    ///
    /// In a worker that a cluster has started from this executable, this function does not return: the process serves the cluster
    /// until it ends.
    ///
    /// # Errors
    /// If a setting is invalid, threads cannot be started, or the cluster cannot be reached.
    pub fn init(self) -> Result<Runtime> {
        actinic_actors::before_main::play_role();
        // This call only refuses a weight of 0. Its result is not needed here.
        self.share()?;
        let address = self.cluster.address.clone().or_else(address_of_environment);
        let address = address.filter(|address| !address.is_empty());
        #[cfg(feature = "chaos")]
        if let Some(plan) = self.chaos.clone() {
            plan.check(address.is_some())?;
            let runtime = self.start(address)?;
            crate::chaos::inject::start_in_driver(&runtime.engine, plan);
            return Ok(runtime);
        }
        self.start(address)
    }

    fn start(self, address: Option<String>) -> Result<Runtime> {
        #[cfg(feature = "dashboard")]
        let dashboard = self.observation.dashboard.clone().or_else(dashboard_of_environment);
        let start_entities = self.service.prepare(address.is_some(), self.namespace.is_some())?;
        let dependencies = self.provided.0.clone();
        let runtime = match address {
            Some(address) => self.connect(&address)?,
            None => self.embed()?,
        };
        *Services::of(&runtime.engine).dependencies.lock() = dependencies;
        start_entities(&runtime)?;
        #[cfg(feature = "dashboard")]
        if let Some(address) = &dashboard {
            runtime.start_dashboard(address)?;
        }
        Ok(runtime)
    }

    fn share(&self) -> Result<actinic_actors::protocol::JobShare> {
        let Some(weight) = std::num::NonZeroU32::new(self.cluster.weight) else {
            return Err(Error::Setting { name: "weight", value: "0".to_owned(), hint: "give 1 or more".to_owned() });
        };
        Ok(actinic_actors::protocol::JobShare { priority: self.cluster.priority, weight })
    }

    fn embed(self) -> Result<Runtime> {
        let folder = self.observation.history_folder.clone();
        let config = self.config()?;
        let engine = RunningEngine::start(config)?;
        let runtime = Runtime::own(engine);
        if let Some(folder) = folder {
            let archive = ArchiveWriter::create(&folder, runtime.engine.id, runtime.engine.id).map_err(|error| {
                let value = folder.display().to_string();
                let hint = format!("cannot write there: {error}");
                Error::Setting { name: "history_folder", value, hint }
            })?;
            runtime.engine.observer.write_to(archive);
        }
        Ok(runtime)
    }

    pub(crate) fn config(mut self) -> Result<EngineConfig> {
        if let Some(bytes) = self.object_store_memory {
            self.store.capacity_bytes = bytes;
        }
        let gpus = self.num_gpus.unwrap_or_else(|| actinic_actors::gpus::count() as f64);
        let machine_cpus = std::thread::available_parallelism().map_or(1.0, |cpus| cpus.get() as f64);
        let cpus = self.num_cpus.unwrap_or(machine_cpus);
        for (name, value) in [("num_cpus", cpus), ("num_gpus", gpus)] {
            if !(0.0..=1e6).contains(&value) {
                let hint = "use a number from 0 to 1,000,000".to_owned();
                return Err(Error::Setting { name, value: value.to_string(), hint });
            }
        }
        if cpus < 1.0 {
            let hint = "an embedded runtime needs at least one CPU to run ordinary tasks".to_owned();
            return Err(Error::Setting { name: "num_cpus", value: cpus.to_string(), hint });
        }
        if self.threads_max < 2 {
            let hint = "at least 2 are needed".to_owned();
            return Err(Error::Setting { name: "worker_threads_max", value: self.threads_max.to_string(), hint });
        }
        let namespace = self.namespace.unwrap_or_else(|| DEFAULT_NAMESPACE.to_owned());
        if let Err(error) = self.resources.check() {
            let hint = "use a finite number that is not negative".to_owned();
            return Err(Error::Setting { name: "resource", value: error.to_string(), hint });
        }
        if let Err(error) = self.store.check() {
            let value = format!("{} bytes", self.store.capacity_bytes);
            return Err(Error::Setting { name: "object_store_memory", value, hint: error.to_string() });
        }
        let memory = self.memory.unwrap_or_else(actinic_actors::store::machine_memory::machine_memory) as f64;
        Ok(EngineConfig {
            resources: self.resources.with(CPU, cpus).with(GPU, gpus).with(MEMORY, memory),
            store: self.store,
            job: JobId(1),
            kv_namespace: namespace.clone(),
            namespace,
            record_graph: self.observation.record_graph,
            task_events: self.observation.task_events.unwrap_or(TASK_EVENTS_DEFAULT),
            pool: ThreadPoolLimits { threads_max: self.threads_max, ..ThreadPoolLimits::default() },
            inline_bytes_max: self.inline_bytes_max,
            encodes_small_values: self.encodes_small_values,
            arbiters: 2,
            seed: self.seed,
            gcs: self.gcs,
            cluster: None,
        })
    }
}

fn address_of_environment() -> Option<String> {
    let address = actinic_actors::environment::variable("ACTINIC_ADDRESS")?;
    Some(address.to_string_lossy().into_owned())
}

#[cfg(feature = "dashboard")]
fn dashboard_of_environment() -> Option<String> {
    let address = actinic_actors::environment::variable("ACTINIC_DASHBOARD")?;
    let address = address.into_string().ok()?;
    // A second runtime of the process must not take the port again.
    if address.is_empty() || Runtime::current().is_ok() {
        return None;
    }
    Some(address)
}
