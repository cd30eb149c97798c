//! Replaces `cluster.rs` if the feature `cluster` is off. No core worker exists then, so these functions are never called.

use std::sync::Arc;

use actinic_actors::{
    core_worker::CoreWorker, gcs::client::GcsPort, protocol::HostActor, runtime::context::ThreadState,
};
use actinic_gcs::{spec::ActorInfo, TaskId};

use crate::{
    actor::{class::ClassEntry, create::AnyCreation, ActorClass, AnyHandle},
    error::{Result, TaskError},
    task::task_cell::args::AnyArgs,
};

pub(in crate::actor) fn create(
    _: &ClassEntry,
    core: &CoreWorker,
    _: &ThreadState,
    _: (TaskId, TaskId),
    _: Box<dyn AnyArgs>,
    _: &AnyCreation,
) -> Result<AnyHandle> {
    match core.link {}
}

pub(in crate::actor) fn find(
    _: &ClassEntry,
    core: &CoreWorker,
    _: &GcsPort,
    _: &str,
    _: &str,
) -> Result<Option<AnyHandle>> {
    match core.link {}
}

pub(crate) fn found(_: &ClassEntry, core: &Arc<CoreWorker>, _: ActorInfo) -> Result<Option<AnyHandle>> {
    match core.link {}
}

/// Exists because generated code refers to this function for each class.
pub fn import_actor<A: ActorClass>(core: &Arc<CoreWorker>, _: HostActor) -> Result<(), TaskError> {
    match core.link {}
}
