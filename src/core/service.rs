//! Runs a service as several processes, and selects the build that hosts its entities. Needs the feature `entities`, which the crates
//! `actinic` and `actinic-service` always have.
//!
//! Copies of one program become a service when they share a storage. Each copy is a *replica*, and hosts a share of the
//! [entities](crate::entity). A call reaches its entity from any replica. The service survives the loss of all replicas but one.
//!
//! # Examples
//!
//! Two replicas, here in one process. In production each is a process, and the URL names a PostgreSQL database.
//!
//! ```rust,standalone_crate
//! use actinic::{prelude::*, service::Service};
//!
//! #[remote(durable)]
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Page {
//!     likes: u64,
//! }
//!
//! #[remote]
//! impl Page {
//!     fn new(_name: String) -> Self {
//!         Self { likes: 0 }
//!     }
//!
//!     fn like(&mut self) -> u64 {
//!         self.likes += 1;
//!         self.likes
//!     }
//! }
//!
//! # let folder = tempfile::tempdir()?;
//! # let url = format!("folder:{}", folder.path().display());
//! let settings = Runtime::builder().storage(&url).replica("127.0.0.1:0", "the secret of this example");
//! let old = settings.clone().release("v1").init()?;
//! assert_eq!(old.get(Page::of("tea").like())?, 1);
//!
//! // Without a selection, the entities would move to the newest build as soon as it starts.
//! let service = Service::open(&url, "default")?;
//! service.select("v1", 100)?;
//! let new = settings.release("v2").init()?;
//! let status = service.status()?;
//! assert_eq!(status.replicas[1].release, "v2");
//! assert_eq!(status.replicas[1].partitions, 0);
//! assert_eq!(new.get(Page::of("tea").like())?, 2); // runs in the old replica
//!
//! service.select("v2", 10)?; // a canary
//! service.select_newest()?;
//! assert!(old.drain(Duration::from_secs(10)));
//! assert_eq!(new.get(Page::of("tea").like())?, 3);
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! # Settings
//!
//! | method of [`RuntimeBuilder`](crate::RuntimeBuilder) | variable | meaning |
//! |---|---|---|
//! | [`storage`](crate::RuntimeBuilder::storage) | `ACTINIC_STORAGE` | PostgreSQL or your own store. On one machine, a folder works, too |
//! | [`replica`](crate::RuntimeBuilder::replica) | `ACTINIC_LISTEN`, `ACTINIC_SECRET` | the address for other replicas, and their common secret |
//! | [`advertise`](crate::RuntimeBuilder::advertise) | `ACTINIC_ADVERTISE` | the address that the others connect to, if it differs |
//! | [`release`](crate::RuntimeBuilder::release) | `ACTINIC_RELEASE` | the name of this build |
//!
//! The links between replicas are encrypted. In `actinic-service` and `actinic-core`, that needs the feature `tls-ring`, or `tls` with a
//! provider that the program installs in rustls.
//!
//! # What replicas share
//!
//! Entities and topics are shared. Tasks, other actors and objects stay in their process, so a call to an entity cannot contain references
//! to them. The keys of all entities are spread over 128 *partitions*, and each partition belongs to one replica at a time.
//!
//! | event | result |
//! |---|---|
//! | a replica starts, or [drains](crate::Runtime::drain) | partitions move, and their calls wait for a moment |
//! | a replica is killed, frozen or cut off from the storage | the others take its partitions after about two seconds. Durable calls continue there, and take effect once. Other states are lost |
//! | a replica of a new build starts | all partitions move to that build, unless another build is [selected](Service::select) |
//!
//! [`Stored`](crate::entity::Stored) explains how a new build can change a stored type.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors::{
    entities::core::directory::{self as core, Directory, Member},
    runtime::{engine::Engine, shutdown::wait_until},
    sorted::SortedSet,
};
use serde::Deserialize;
use serde::Serialize;

use crate::{
    entity::route::{directory, replica::roster::StoredRoster, system::EntitySystem},
    error::{Error, Result},
    storage::{Role, StorageUrl},
    Runtime,
};
use actinic_gcs::{JobId, NodeId};

/// How long a change of the directory is retried while it conflicts with changes by replicas.
const CHANGE_MAX: Duration = Duration::from_secs(10);

/// Shows the replicas of a service, and selects the build that hosts its entities, as the command `actinic service` does.
///
/// On a cluster, it does the same for the jobs of one namespace. Its methods block. The [module](crate::service) has an example.
pub struct Service(Source);

enum Source {
    Storage { url: StorageUrl, namespace: String },
    Cluster(Arc<Engine>),
}

/// The replicas of a service and its selected build, from [`Service::status`].
///
/// It shows what the replicas have last recorded. A killed replica stays listed until another replica removes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ServiceStatus {
    /// The replicas, in the order of their start.
    pub replicas: Vec<ReplicaStatus>,
    /// The selected build, if there is one. A selection applies only while a replica of its release runs.
    pub selection: Option<Selection>,
    /// Whether each partition has reached the replica that should host it.
    pub is_settled: bool,
}

/// A replica, or on a cluster the host of one job on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// The name of its build.
    pub release: String,
    /// Where other replicas reach it. On a cluster, its job and node.
    pub address: String,
    /// How many of the 128 partitions it hosts.
    pub partitions: usize,
    /// Whether it is handing over its partitions because it is about to end.
    pub is_leaving: bool,
}

/// The build that [`Service::select`] has chosen, with its share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Selection {
    /// The name of the build.
    pub release: String,
    /// Its share of the partitions, from 0 to 100.
    pub percent: u8,
}

/// Identifies one run of a replica, of a job on a cluster, or of an embedded runtime.
///
/// A killed process cannot clean up. So store the process's id with each entry that it registers, such as the sessions of its sockets.
/// Remove those entries once the process no longer [runs](ReplicaId::is_running).
///
/// # Examples
/// ```
/// use actinic::{service::ReplicaId, Runtime};
///
/// let first = Runtime::init()?;
/// let stored = ReplicaId::of(&first);
/// assert!(stored.is_running()?);
/// first.shutdown();
///
/// let _restarted = Runtime::init()?;
/// assert!(!stored.is_running()?); // its sessions can be removed
/// # Ok::<(), actinic::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaId {
    node: NodeId,
    job: JobId,
}

impl ReplicaId {
    /// The id of this runtime.
    #[must_use]
    pub fn of(rt: &Runtime) -> Self {
        Self { node: rt.node_id(), job: rt.engine.config.job.origin() }
    }

    /// Whether the runtime with this id is still a part of the current runtime's service.
    ///
    /// A killed or frozen replica is removed after about two seconds. A frozen replica returns with the same id. Among replicas, only the
    /// answer `false` needs a read from the storage.
    ///
    /// # Errors
    /// If no runtime is running, or the storage or the control store cannot be read.
    pub fn is_running(self) -> Result<bool> {
        let rt = Runtime::current()?;
        let is_listed = |directory: Arc<Directory>| directory.members.iter().any(|member| member.node == self.node);
        let replica = EntitySystem::of(&rt.engine).replica();
        if self == Self::of(&rt) {
            return Ok(true);
        }
        if let Some(replica) = replica {
            if is_listed(replica.roster.latest()) {
                return Ok(true);
            }
            let stored = replica.roster.read()?;
            return Ok(is_listed(stored));
        }
        if rt.engine.config.cluster.is_none() {
            return Ok(false);
        }
        let nodes = rt.engine.gcs.nodes()?;
        let is_node_alive = nodes.iter().any(|node| node.spec.id == self.node && node.is_alive());
        if !is_node_alive {
            return Ok(false);
        }
        let has_job_ended = directory::has_ended(&rt.engine, self.job)?;
        Ok(!has_job_ended)
    }
}

/// Why a selection would have no effect, or a different effect from the requested one.
fn objection(directory: &Directory, release: &str, percent: u8) -> Option<String> {
    let staying = || directory.members.iter().filter(|member| !member.is_leaving);
    let Some(chosen) = staying().find(|member| member.release == release) else {
        let running: SortedSet<&str> = staying().map(|member| member.release.as_str()).collect();
        return Some(format!("no replica of it runs; the running releases are {running:?}"));
    };
    for other in staying() {
        if let Some(objection) = version_objection(chosen, other) {
            return Some(objection);
        }
        // With a partial share, the other builds also take states of the chosen build.
        if percent < 100
            && let Some(objection) = version_objection(other, chosen)
        {
            return Some(objection);
        }
    }
    None
}

/// Why `taker` cannot load the states of `giver`. `None` if it can.
fn version_objection(taker: &Member, giver: &Member) -> Option<String> {
    let class = taker.class_behind(giver)?;
    let earlier = &taker.release;
    let later = &giver.release;
    Some(format!("`{later}` has a later version of `{class}`, and `{earlier}` cannot load those states"))
}

impl Service {
    /// Opens the service of the replicas that use this [storage](crate::storage) and namespace. It needs no runtime.
    ///
    /// The namespace is `default` unless the replicas [set one](crate::RuntimeBuilder::namespace).
    ///
    /// # Errors
    /// If the storage does not exist, or cannot be read.
    pub fn open(url: &str, namespace: &str) -> Result<Self> {
        let service = Self(Source::Storage { url: StorageUrl::from(url.to_owned()), namespace: namespace.to_owned() });
        service.read()?;
        Ok(service)
    }

    /// The service of a replica, or the hosts of a job's namespace on a cluster.
    #[must_use]
    pub fn of(rt: &Runtime) -> Self {
        if rt.engine.config.cluster.is_some() {
            return Self(Source::Cluster(rt.engine.clone()));
        }
        let url = EntitySystem::of(&rt.engine).url(&rt.engine);
        Self(Source::Storage { url, namespace: rt.engine.config.kv_namespace.clone() })
    }

    fn read(&self) -> Result<Arc<Directory>> {
        match &self.0 {
            Source::Storage { url, namespace } => {
                let roster = StoredRoster::open(url, namespace, Role::Reader)?;
                Ok(roster.read()?)
            }
            Source::Cluster(engine) => directory::read(engine).map(Arc::new),
        }
    }

    fn set(&self, selection: Option<core::Selection>) -> Result<()> {
        let change = |directory: &mut Directory| directory.selection.clone_from(&selection);
        let roster = match &self.0 {
            Source::Storage { url, namespace } => StoredRoster::open(url, namespace, Role::Driver)?,
            Source::Cluster(engine) => {
                directory::update(engine, change)?;
                return Ok(());
            }
        };
        // Each check is one attempt to store the change.
        wait_until(Some(Instant::now() + CHANGE_MAX), || roster.update(change).is_ok());
        let stored = roster.read()?;
        if stored.selection != selection {
            // The error of this last attempt reaches the caller.
            roster.update(change)?;
        }
        Ok(())
    }

    /// Reads which replicas run, and how many partitions each one hosts.
    ///
    /// # Errors
    /// If the storage or the control store cannot be read.
    pub fn status(&self) -> Result<ServiceStatus> {
        let directory = self.read()?;
        let status_of = |member: &Member| ReplicaStatus {
            release: member.release.clone(),
            address: match &member.endpoint {
                Some(endpoint) => endpoint.address.clone(),
                None => format!("job {} on node {}", member.job, member.node.short()),
            },
            partitions: directory.owners.values().filter(|owner| owner.actor == member.actor).count(),
            is_leaving: member.is_leaving,
        };
        let selection = directory.selection.clone();
        Ok(ServiceStatus {
            replicas: directory.members.iter().map(status_of).collect(),
            selection: selection.map(|stored| Selection { release: stored.release, percent: stored.percent }),
            is_settled: directory.is_settled(),
        })
    }

    /// Gives `percent` of the partitions to the replicas of `release`, and the rest to the replicas of the newest other build.
    ///
    /// | to | call |
    /// |---|---|
    /// | keep the entities in `v1` while `v2` starts | `select("v1", 100)` before that start |
    /// | try `v2` as a canary | `select("v2", 10)` |
    /// | complete the release | `select("v2", 100)`, or [`Service::select_newest`] |
    /// | roll back | `select("v1", 100)` |
    ///
    /// The entities move after this call has returned; [`ServiceStatus::is_settled`] shows when they have moved. The selection is stored,
    /// and applies whenever a replica of `release` runs. So after a selection of `v2`, a later `v3` gets no entities until you select `v3`,
    /// or `v2` has ended.
    ///
    /// # Errors
    /// If no replica of `release` runs, `percent` exceeds 100, or the storage fails. Also if a build would get states of a later `version`
    /// than it can load. So a release that raises the `version` of a class has no canary.
    pub fn select(&self, release: &str, percent: u8) -> Result<()> {
        if percent > 100 {
            return Err(Error::Setting {
                name: "percent",
                value: percent.to_string(),
                hint: "give 0 to 100".to_owned(),
            });
        }
        let directory = self.read()?;
        if let Some(hint) = objection(&directory, release, percent) {
            return Err(Error::Setting { name: "release", value: release.to_owned(), hint });
        }
        self.set(Some(core::Selection { release: release.to_owned(), percent }))
    }

    /// Ends a selection, so that the newest build hosts all entities.
    ///
    /// Among replicas, the newest build is the last one to appear. On a cluster, it is the build with the most entity classes. A tie goes
    /// to the highest sum of their `version`s, and then to the build that is newest in the namespace.
    ///
    /// # Errors
    /// If the storage or the control store cannot be written.
    pub fn select_newest(&self) -> Result<()> {
        self.set(None)
    }
}
