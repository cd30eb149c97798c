//! The request to stop an actor.
//!
//! To an actor in another process, the request travels as a call, so it arrives after the earlier calls of its caller. The request takes
//! effect on arrival, and never enters the mailbox.

use std::sync::Arc;

use actinic_actors::{
    core_worker::actor_client::RemoteActor,
    error::{TaskError, TaskErrorKind},
    protocol::RunTask,
    runtime::{
        actor::{AnyActor, MethodInfo, StateLock},
        context,
        received::{ReceivedArgs, ReceivedTask},
    },
};
use futures::future::{self, BoxFuture};

use crate::{
    actor::method::{Method, MethodEntry},
    actor::{
        call::{cell::TypedDraft, submit},
        AnyHandle, Place,
    },
    runtime::services::Services,
    task::output::Single,
    task::task_cell::{Body, Given},
};

/// Dropping this value requests the stop.
pub(super) struct StopOnDrop(pub(super) AnyHandle);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        match self.0.place() {
            Ok(Place::Here(cell)) => {
                let is_plain_actor_stopped = match Services::of(cell.engine()).messages.get() {
                    Some(messages) => messages.close(cell.id()),
                    None => false,
                };
                if !is_plain_actor_stopped {
                    cell.clone().stop();
                }
            }
            Ok(Place::There(remote)) => {
                let (queued, in_flight) = remote.load();
                let is_idle = queued == 0 && in_flight == 0;
                remote.on_stop();
                send(remote);
                if is_idle && remote.is_unavailable() {
                    // End the actor directly, since the request above would wait for the end of the back-off.
                    let drain = true;
                    remote.end("it was stopped", drain);
                }
            }
            Ok(Place::Entity(_)) | Err(_) => {}
        }
    }
}

pub(crate) struct Stop;

impl Method for Stop {
    type Actor = ();
    type Args = ();
    type Out = Single<()>;
    const INFO: &'static MethodInfo = &MethodInfo { name: "stop", group: None, exclusive: true, is_async: false };
    const STORED_NAME: Option<&'static str> = Some("actinic::actor::stop::Stop");
    const IS_STOP: bool = true;

    fn run((): &mut (), (): ()) -> Body<()> {
        Body::Now(Ok(()))
    }

    fn run_shared((): &(), (): ()) -> Body<()> {
        Body::Now(Ok(()))
    }

    fn start(_state: StateLock<()>, (): ()) -> BoxFuture<'static, Given<()>> {
        Box::pin(future::ready(Ok(())))
    }
}

/// Sends the request as an essential call, which is exempt from the limit on calls that wait for the actor's start.
pub(crate) fn send(actor: &Arc<RemoteActor>) {
    let _ = context::with_essential_calls(|| {
        context::with_thread(|thread| {
            let mut draft = TypedDraft::<(), Single<()>>::new(MethodEntry::of::<Stop>(), ());
            submit::to_process(thread, actor, &mut draft);
        })
    });
}

/// Stops the actor. Returns the error that any call to a stopped actor gets.
pub(super) fn import(
    _args: ReceivedArgs<'_>,
    cell: Arc<dyn AnyActor>,
    _run: RunTask,
) -> Result<ReceivedTask, TaskError> {
    let actor = cell.label().to_owned();
    let method = "stop".to_owned();
    let reason = "it was stopped".to_owned();
    cell.stop();
    Err(TaskErrorKind::ActorDied { actor, method, reason }.into())
}
