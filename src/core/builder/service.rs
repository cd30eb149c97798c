//! The settings of a runtime's entities: their storage, and the replicas of their service.

use super::RuntimeBuilder;
use crate::{
    entity::route::{
        directory::{release_of_environment, RELEASE_VARIABLE},
        replica::ReplicaSettings,
        system::EntitySystem,
    },
    error::{Error, Result},
    runtime::Runtime,
    storage::StorageUrl,
};

/// Where entities are stored, and how the processes of a service find each other.
#[derive(Clone, Default)]
pub(super) struct ServiceSettings {
    storage: Option<StorageUrl>,
    /// The address to listen on, and the secret.
    replica: Option<(String, String)>,
    advertise: Option<String>,
    release: Option<String>,
    /// Whether this job of a cluster only calls the entities of other jobs.
    is_client: bool,
}

impl std::fmt::Debug for ServiceSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServiceSettings").field("storage", &self.storage).finish_non_exhaustive()
    }
}

/// The text of an environment variable, unless it is empty.
fn environment_text(name: &str) -> Option<String> {
    let value = actinic_actors::environment::variable(name)?;
    value.into_string().ok().filter(|text| !text.is_empty())
}

impl ServiceSettings {
    /// Checks the settings. Returns a function that starts the entities of a new runtime.
    pub(super) fn prepare(
        &self,
        is_on_cluster: bool,
        names_namespace: bool,
    ) -> Result<impl FnOnce(&Runtime) -> Result<()> + use<>> {
        let storage = self.storage();
        let replica = self.replica(is_on_cluster)?;
        let has_hosts = !self.is_client;
        Ok(move |rt: &Runtime| {
            let system = EntitySystem::of(&rt.engine);
            if names_namespace {
                let _ = crate::runtime::services::Services::of(&rt.engine).named_namespace.set(());
            }
            system.start(&rt.engine, storage, has_hosts, replica.as_ref())
        })
    }

    /// The environment variables that give these settings to the workers of a cluster.
    pub(super) fn variables(&self) -> impl Iterator<Item = (String, String)> {
        let release = self.release().map(|release| (RELEASE_VARIABLE.to_owned(), release));
        release.into_iter().chain(self.storage().map(StorageUrl::variable))
    }

    fn storage(&self) -> Option<StorageUrl> {
        self.storage.clone().or_else(StorageUrl::of_environment)
    }

    fn release(&self) -> Option<String> {
        self.release.clone().or_else(release_of_environment)
    }

    /// `None` if the process is not a replica.
    fn replica(&self, is_on_cluster: bool) -> Result<Option<ReplicaSettings>> {
        let (listen, secret) = self.replica.clone().unzip();
        let Some(listen) = listen.or_else(|| environment_text("ACTINIC_LISTEN")) else { return Ok(None) };
        let invalid = |hint: &str| Err(Error::Setting { name: "listen", value: listen.clone(), hint: hint.to_owned() });
        if is_on_cluster {
            return invalid("a replica is no job of a cluster; omit either this setting or the address of the cluster");
        }
        if self.storage().is_none_or(|url| url.to_string() == "control-store") {
            return invalid("replicas share a storage; give its URL, as in `ACTINIC_STORAGE=postgres://…`");
        }
        let secret = secret.or_else(|| environment_text("ACTINIC_SECRET"));
        let secret = ReplicaSettings::secret(secret.as_deref())?;
        let advertise = self.advertise.clone().or_else(|| environment_text("ACTINIC_ADVERTISE"));
        Ok(Some(ReplicaSettings { secret, advertise, release: self.release(), listen }))
    }
}

impl RuntimeBuilder {
    /// Sets the URL of the store for durable entities, their messages and their reminders.
    ///
    /// Without this setting, the variable `ACTINIC_STORAGE` applies. With neither, an embedded runtime uses `folder:actinic-data`, and a
    /// job of a cluster uses `control-store` if the nodes have a `--gcs-folder`. The module [`storage`](crate::storage) lists the URLs, and has an example.
    ///
    /// One embedded runtime at a time can use a namespace of a store. So give each test its own temporary folder, or
    /// `control-store`, which an embedded runtime keeps in memory.
    pub fn storage(mut self, url: impl Into<String>) -> Self {
        self.service.storage = Some(StorageUrl::from(url.into()));
        self
    }

    /// Makes this process one replica of a service. All processes with the same storage and namespace share the entities.
    ///
    /// The other replicas connect to `listen`, such as `0.0.0.0:7400`. All replicas have the same `secret`, of at least 16 characters.
    /// Without this setting, the variables `ACTINIC_LISTEN` and `ACTINIC_SECRET` apply. The module [`service`](crate::service) has an
    /// example, and names the features that a replica needs.
    ///
    /// [`init`](Self::init) fails in these cases:
    ///
    /// - No [`storage`](Self::storage) is set, or it is `control-store`.
    /// - The runtime also has the address of a cluster.
    /// - The secret is too short, or a running replica has a different secret.
    /// - This replica and the others cannot reach each other for 15 s. The replica gets no entities during that time.
    pub fn replica(mut self, listen: impl Into<String>, secret: impl Into<String>) -> Self {
        self.service.replica = Some((listen.into(), secret.into()));
        self
    }

    /// Sets the `HOST` or `HOST:PORT` at which the other [replicas](Self::replica) reach this one, for example behind a mapped port.
    ///
    /// Without this setting, the variable `ACTINIC_ADVERTISE` applies. The default is the address on which the replica listens. If that is
    /// `0.0.0.0`, it is the machine's address on its default route. The address must lead to this replica alone, not to a load balancer.
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.service.advertise = Some(address.into());
        self
    }

    /// Names this build, so that an operator can [select](crate::service::Service::select) it. Give each build its own name.
    /// Replicas with the same name count as one build.
    ///
    /// Without this setting, the variable `ACTINIC_RELEASE` applies. The default is a hash of the executable.
    pub fn release(mut self, name: impl Into<String>) -> Self {
        self.service.release = Some(name.into());
        self
    }

    /// Whether this job hosts entities and topics on a cluster. The default is `true`. An embedded runtime always hosts them.
    ///
    /// With `false`, the job only calls the entities and topics of the other jobs in its namespace, like a client in Orleans. No entity
    /// moves when such a job starts or ends, which suits a short-lived tool. A call fails after two minutes without a host.
    pub fn host_entities(mut self, host_entities: bool) -> Self {
        self.service.is_client = !host_entities;
        self
    }
}
