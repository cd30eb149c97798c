//! Runs a stored message of an earlier version through `upcast_event`, like an event of that version.

use std::marker::PhantomData;

use actinic_actors::runtime::actor::{MethodInfo, StateLock};
use bytes::Bytes;
use futures::future::{self, BoxFuture};

use super::{class::EntityClass, Stored};
use crate::{
    actor::method::Method,
    task::arg::Arg,
    task::output::Single,
    task::task_cell::{Body, Given},
};

/// The version, the name of the method, and its arguments.
pub(super) type OldMessage = (u32, String, Bytes);

pub(super) struct Upcast<A>(PhantomData<fn() -> A>);

impl<A: EntityClass> Method for Upcast<A> {
    type Actor = A;
    type Args = (Arg<OldMessage>,);
    type Out = Single<()>;
    const INFO: &'static MethodInfo =
        &MethodInfo { name: "upcast_event", group: None, exclusive: true, is_async: false };

    const IS_OF_ENTITY: bool = true;

    fn run(state: &mut A, ((version, method, bytes),): (OldMessage,)) -> Body<()> {
        // An `Err` would count as the effect of the message. A panic rolls the state back, and keeps the message.
        if let Err(why) = A::entity_type().apply(state, Stored { version, method: &method, bytes: &bytes }) {
            panic!("{why}");
        }
        Body::Now(Ok(()))
    }

    fn run_shared(_state: &A, _message: (OldMessage,)) -> Body<()> {
        Body::Now(Ok(()))
    }

    fn start(_state: StateLock<A>, _message: (OldMessage,)) -> BoxFuture<'static, Given<()>> {
        Box::pin(future::ready(Ok(())))
    }
}
