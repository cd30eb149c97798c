//! The directory of a cluster's entities in the control store: one row for each namespace, changed by compare-and-swap.

pub(super) mod core;

use std::sync::Arc;

use actinic_actors::{core_worker::CoreWorker, gcs::client::GcsError, runtime::engine::Engine};
use actinic_gcs::{
    spec::{ActorState, JobState},
    tables::{JobRead, NodeRead, Reply},
    ActorId, JobId,
};
use bytes::Bytes;

use self::core::{Directory, Member};
use super::member::{EntityHost, EntityHostHandle};
use crate::{
    actor::remote::found,
    error::{Error, Result},
};

pub(super) const NAMESPACE: &str = actinic_actors::protocol::ENTITY_NAMESPACE;
/// How often a change is repeated if others change the row at the same time.
const UPDATES_MAX: usize = 64;

fn row(node: &Engine) -> Result<(Directory, Option<Bytes>)> {
    let bytes = node.gcs.kv_get(NAMESPACE, node.config.kv_namespace.clone())?;
    let directory = bytes.as_deref().map(super::wire::from_stored).transpose()?;
    Ok((directory.unwrap_or_default(), bytes))
}

pub(super) fn read(node: &Engine) -> Result<Directory> {
    Ok(row(node)?.0)
}

/// Applies `change` to the current directory. Returns the new one.
pub(super) fn update(node: &Engine, mut change: impl FnMut(&mut Directory)) -> Result<Directory> {
    for _ in 0..UPDATES_MAX {
        let (before, expected) = row(node)?;
        let mut directory = before.clone();
        change(&mut directory);
        let (key, new) = (node.config.kv_namespace.clone(), super::wire::stored_record(&directory)?);
        if directory == before || node.gcs.kv_compare_and_swap(NAMESPACE, key, expected, Some(new))? {
            return Ok(directory);
        }
    }
    Err(Error::Unsupported("the directory of entities changes too often; try again".to_owned()))
}

/// Whether the control store has the end of a member's actor, node or job.
pub(super) fn is_dead(node: &Engine, member: &Member) -> Result<bool, GcsError> {
    Ok(node.gcs.actor(member.actor)?.is_none_or(|actor| actor.state == ActorState::Dead)
        || matches!(node.gcs.read(NodeRead::Get(member.node))?, Reply::Node(Some(node)) if !node.is_alive())
        || has_ended(node, member.job)?)
}

pub(super) fn has_ended(node: &Engine, job: JobId) -> Result<bool, GcsError> {
    Ok(matches!(node.gcs.read(JobRead::Get(job))?, Reply::Job(Some(job)) if job.state != JobState::Running))
}

/// A handle to a host. `None` if it has ended or cannot be reached.
pub(super) fn handle_of(node: &Arc<Engine>, actor: ActorId) -> Option<EntityHostHandle> {
    found::<EntityHost>(&CoreWorker::of(node)?, node.gcs.actor(actor).ok()??).ok()?
}
