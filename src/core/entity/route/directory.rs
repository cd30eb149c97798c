//! The directory of a cluster's entities in the control store: one row for each namespace, changed by compare-and-swap.

use std::sync::Arc;

use actinic_actors::{
    core_worker::CoreWorker,
    entities::core::directory::{Build, Directory, Member},
    gcs::client::GcsError,
    runtime::engine::Engine,
};
use actinic_gcs::{
    spec::{ActorState, JobState},
    tables::{JobRead, NodeRead, Reply},
    ActorId, JobId, NodeId,
};
use bytes::Bytes;

use super::{keeper::class_names, replica::roster::StoredRoster};
use crate::{
    actor::{class::ClassEntry, remote::found, Handle},
    entity::{
        class,
        route::host_actor::{EntityHost, EntityHostHandle},
    },
    error::{Error, Result},
    storage::StorageUrl,
};

/// The variable with the name of the build.
pub(crate) const RELEASE_VARIABLE: &str = "ACTINIC_RELEASE";
pub(super) const NAMESPACE: &str = actinic_actors::protocol::ENTITY_NAMESPACE;
/// The maximum number of attempts to change the row. An attempt fails if another process changes the row at the same time.
const UPDATES_MAX: usize = 64;

/// Where the directory is.
#[derive(Clone)]
pub(crate) enum Roster {
    ControlStore,
    Stored(Arc<StoredRoster>),
}

impl Roster {
    /// Applies `change` to the current directory. Returns the new directory. After an error, the change may still have taken effect.
    pub(crate) fn update(&self, engine: &Engine, change: impl FnMut(&mut Directory)) -> Result<Arc<Directory>> {
        match self {
            Self::ControlStore => update(engine, change).map(Arc::new),
            Self::Stored(roster) => Ok(roster.update(change)?),
        }
    }
}

pub(crate) fn release_of_environment() -> Option<String> {
    let value = actinic_actors::environment::variable(RELEASE_VARIABLE)?;
    value.into_string().ok().filter(|name| !name.is_empty())
}

/// The default release name of a build: the first 12 hexadecimal digits of the hash of its executable.
pub(crate) fn release_of(executable: u64) -> String {
    format!("{:012x}", executable >> 16)
}

/// The entry of a new host of this program, without its node and build.
pub(crate) fn entry(actor: ActorId, job: JobId, url: &StorageUrl, release: String) -> Member {
    let durable = class::of_program().filter(|class| class.is_durable());
    Member {
        actor,
        node: NodeId(0),
        job,
        classes: class_names(),
        build: Build::default(),
        release,
        versions: durable.map(|class| (class.name.to_owned(), class.version())).collect(),
        endpoint: None,
        storage: url.to_string(),
        is_leaving: false,
        is_closed: false,
    }
}

/// Reads the directory, together with the stored bytes that a compare-and-swap expects.
fn read_row(engine: &Engine) -> Result<(Directory, Option<Bytes>)> {
    let bytes = engine.gcs.kv_get(NAMESPACE, engine.config.kv_namespace.clone())?;
    let directory = match &bytes {
        Some(bytes) => crate::entity::record::wire::from_stored(bytes)?,
        None => Directory::default(),
    };
    Ok((directory, bytes))
}

pub(crate) fn read(engine: &Engine) -> Result<Directory> {
    let (directory, _) = read_row(engine)?;
    Ok(directory)
}

/// Applies `change` to the current directory. Returns the new directory.
pub(crate) fn update(engine: &Engine, mut change: impl FnMut(&mut Directory)) -> Result<Directory> {
    for _ in 0..UPDATES_MAX {
        let (before, expected) = read_row(engine)?;
        let mut directory = before.clone();
        change(&mut directory);
        let key = engine.config.kv_namespace.clone();
        let new = crate::entity::record::wire::stored_record(&directory)?;
        if directory == before {
            return Ok(directory);
        }
        let is_swapped = engine.gcs.kv_compare_and_swap(NAMESPACE, key, expected, Some(new))?;
        if is_swapped {
            return Ok(directory);
        }
    }
    Err(Error::Unsupported("the directory of entities changes too often; try again".to_owned()))
}

/// Whether the control store has recorded the end of a member's actor, node or job.
pub(crate) fn is_dead(engine: &Engine, member: &Member) -> Result<bool, GcsError> {
    let actor = engine.gcs.actor(member.actor)?;
    if actor.is_none_or(|actor| actor.state == ActorState::Dead) {
        return Ok(true);
    }
    let reply = engine.gcs.read(NodeRead::Get(member.node))?;
    if let Reply::Node(Some(node)) = reply
        && !node.is_alive()
    {
        return Ok(true);
    }
    has_ended(engine, member.job)
}

pub(crate) fn has_ended(engine: &Engine, job: JobId) -> Result<bool, GcsError> {
    let reply = engine.gcs.read(JobRead::Get(job))?;
    let Reply::Job(row) = reply else { return Ok(false) };
    match row {
        Some(row) => Ok(row.state != JobState::Running),
        // A missing row usually means an ended job, since such rows expire. The exception is the job of detached actors, which has no row.
        None => Ok(job == job.origin()),
    }
}

/// A handle to a host. `None` if the host has ended or cannot be reached.
pub(super) fn handle_of(engine: &Arc<Engine>, actor: ActorId) -> Option<EntityHostHandle> {
    let core = CoreWorker::of(engine)?;
    let Ok(Some(row)) = engine.gcs.actor(actor) else { return None };
    let Ok(Some(host)) = found(ClassEntry::of::<EntityHost>(), &core, row) else { return None };
    Some(EntityHostHandle::from_raw(host.cast()))
}
