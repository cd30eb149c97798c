//! The replicas of a service, and the choice of the build that hosts its entities.
//!
//! Each copy of a program with a storage URL, an address and a secret is a *replica*: see
//! [`RuntimeBuilder::replica`](crate::RuntimeBuilder::replica). `docs/guide/replicas.md` is the guide.
//!
//! ```no_run
//! use actinic::service::Service;
//!
//! let service = Service::open("postgres://shop@db/shop", "default")?;
//! service.select("v1", 100)?; // replicas of `v2` can start now, and get no entity
//! service.select("v2", 10)?; // a canary
//! # Ok::<(), actinic::Error>(())
//! ```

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

/// How long a change is repeated while replicas change the directory, too.
const CHANGE_MAX: Duration = Duration::from_secs(10);

/// The hosts of one namespace. Its methods block.
pub struct Service(Source);

enum Source {
    Storage(StorageUrl, String),
    Cluster(Arc<Engine>),
}

/// What the replicas have last recorded. One that was killed stays listed until another one removes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ServiceStatus {
    /// In the order of their start.
    pub replicas: Vec<ReplicaStatus>,
    /// It applies only while a replica of its release runs.
    pub selection: Option<Selection>,
    /// Whether each partition is where it belongs.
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
    /// Whether it hands them over, and ends.
    pub is_leaving: bool,
}

/// See [`Service::select`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Selection {
    /// The name of the build.
    pub release: String,
    /// Its share of the partitions.
    pub percent: u8,
}

/// One run of a replica, of a job on a cluster, or of an embedded runtime.
///
/// A killed process cannot clean up. So store its id with what it has registered, such as the sessions of its sockets, and remove those
/// once it no longer [runs](ReplicaId::is_running).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaId {
    node: NodeId,
    job: JobId,
}

impl ReplicaId {
    /// The id of this runtime.
    #[must_use]
    pub fn of(rt: &Runtime) -> Self {
        let node = rt.engine.config.cluster.as_ref().map_or(rt.engine.id, |cluster| cluster.me().node);
        Self { node, job: rt.engine.config.job.origin() }
    }

    /// Whether it is a part of the current runtime's service. A killed or frozen replica is removed after about two seconds; a frozen one
    /// returns with the same id. Among replicas, only the answer `false` needs a read from the storage.
    ///
    /// # Errors
    /// If no runtime is running, or the storage or the control store cannot be read.
    pub fn is_running(self) -> Result<bool> {
        let rt = Runtime::current()?;
        let is_listed = |directory: Arc<Directory>| directory.members.iter().any(|member| member.node == self.node);
        Ok(match EntitySystem::of(&rt.engine).replica() {
            _ if self == Self::of(&rt) => true,
            Some(replica) => is_listed(replica.roster.latest()) || is_listed(replica.roster.read()?),
            None if rt.engine.config.cluster.is_none() => false,
            None => {
                rt.engine.gcs.nodes()?.iter().any(|node| node.spec.id == self.node && node.is_alive())
                    && !directory::has_ended(&rt.engine, self.job)?
            }
        })
    }
}

/// Why a selection would have no effect, or another one than it says.
fn objection(directory: &Directory, release: &str, percent: u8) -> Option<String> {
    let staying = || directory.members.iter().filter(|member| !member.is_leaving);
    let Some(chosen) = staying().find(|member| member.release == release) else {
        let running: SortedSet<&str> = staying().map(|member| member.release.as_str()).collect();
        return Some(format!("no replica of it runs; the running releases are {running:?}"));
    };
    let behind = |earlier: &Member, later: &Member| {
        let (class, earlier, later) = (earlier.class_behind(later)?, &earlier.release, &later.release);
        Some(format!("`{later}` has a later version of `{class}`, and `{earlier}` cannot load those states"))
    };
    staying().find_map(|other| behind(chosen, other).or_else(|| behind(other, chosen).filter(|_| percent < 100)))
}

impl Service {
    /// The replicas that use this storage and namespace. It needs no runtime.
    ///
    /// # Errors
    /// If the storage cannot be opened.
    pub fn open(url: &str, namespace: &str) -> Result<Self> {
        let service = Self(Source::Storage(StorageUrl::from(url.to_owned()), namespace.to_owned()));
        service.read().map(|_| service)
    }

    /// The service of a replica, or the hosts of a job's namespace on a cluster.
    #[must_use]
    pub fn of(rt: &Runtime) -> Self {
        Self(match rt.engine.config.cluster {
            Some(_) => Source::Cluster(rt.engine.clone()),
            None => {
                Source::Storage(EntitySystem::of(&rt.engine).url(&rt.engine), rt.engine.config.kv_namespace.clone())
            }
        })
    }

    fn read(&self) -> Result<Arc<Directory>> {
        match &self.0 {
            Source::Storage(url, namespace) => Ok(StoredRoster::open(url, namespace, Role::Reader)?.read()?),
            Source::Cluster(engine) => directory::read(engine).map(Arc::new),
        }
    }

    fn set(&self, selection: Option<core::Selection>) -> Result<()> {
        let change = |directory: &mut Directory| directory.selection.clone_from(&selection);
        let roster = match &self.0 {
            Source::Storage(url, namespace) => StoredRoster::open(url, namespace, Role::Driver)?,
            Source::Cluster(engine) => return directory::update(engine, change).map(drop),
        };
        wait_until(Some(Instant::now() + CHANGE_MAX), || roster.update(change).is_ok());
        if roster.read()?.selection != selection {
            roster.update(change)?;
        }
        Ok(())
    }

    /// The replicas with their shares.
    ///
    /// # Errors
    /// If the storage or the control store cannot be read.
    pub fn status(&self) -> Result<ServiceStatus> {
        let directory = self.read()?;
        let of_member = |member: &Member| ReplicaStatus {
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
            replicas: directory.members.iter().map(of_member).collect(),
            selection: selection.map(|core::Selection { release, percent }| Selection { release, percent }),
            is_settled: directory.is_settled(),
        })
    }

    /// Gives the replicas of `release` this share of the partitions, and those of the newest other build the rest. It applies whenever a
    /// replica of `release` runs. The entities move after this call has returned.
    ///
    /// # Errors
    /// If no such replica runs, `percent` exceeds 100, or a build would get states of a later `version`.
    pub fn select(&self, release: &str, percent: u8) -> Result<()> {
        if percent > 100 {
            return Err(Error::Setting {
                name: "percent",
                value: percent.to_string(),
                hint: "give 0 to 100".to_owned(),
            });
        }
        if let Some(hint) = objection(&*self.read()?, release, percent) {
            return Err(Error::Setting { name: "release", value: release.to_owned(), hint });
        }
        self.set(Some(core::Selection { release: release.to_owned(), percent }))
    }

    /// Ends a selection, so that the newest build hosts all entities.
    ///
    /// # Errors
    /// If the storage or the control store cannot be written.
    pub fn select_newest(&self) -> Result<()> {
        self.set(None)
    }
}
