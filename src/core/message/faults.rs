//! Injects the faults of [`chaos`](crate::chaos) into the messages of plain Actix actors.

use actinic_actors::type_names::type_name;
use actix::{dev::MessageResponse, Handler, Message};

pub(super) use crate::chaos::inject::has_rule_for;
use crate::chaos::{
    inject::{self, CallFaults, CallKind},
    Fault,
};

/// Runs the handler of a message from an `ActorRef`. Returns `None` if a fault drops the message or its answer.
pub(super) fn run_handler<A: Handler<M>, M: Message>(
    actor: &mut A,
    message: M,
    ctx: &mut A::Context,
) -> Option<A::Result> {
    let faults = CallFaults::of(type_name::<M>(), CallKind::Message);
    faults.before();
    if faults.contains(Fault::DropMessage) {
        return None;
    }
    let response = actor.handle(message, ctx);
    faults.after();
    if faults.contains(Fault::DropAnswer) {
        // Only the answer is lost, so a response future still runs.
        response.handle(ctx, None);
        return None;
    }
    Some(response)
}

/// Runs the handler of any message to `actor`. Faults are injected here only if the message certainly came from an `Addr`.
pub(super) fn around_plain_handler(actor: &str, is_from_address: impl FnOnce() -> bool, handle: &mut dyn FnMut()) {
    if !inject::is_active() || !is_from_address() {
        handle();
        return;
    }
    let faults = CallFaults::of(actor, CallKind::PlainMessage);
    faults.before();
    if !faults.contains(Fault::DropMessage) {
        handle();
        faults.after();
    }
}
