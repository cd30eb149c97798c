//! Takes the place of `faults.rs` without the feature `chaos`.

use actix::{Handler, Message};

pub(super) fn has_rule_for(_actor: &str) -> bool {
    false
}

#[expect(clippy::unnecessary_wraps, reason = "with faults, an answer can be lost")]
pub(super) fn run_handler<A: Handler<M>, M: Message>(
    actor: &mut A,
    message: M,
    ctx: &mut A::Context,
) -> Option<A::Result> {
    Some(actor.handle(message, ctx))
}

pub(super) fn around_plain_handler(_actor: &str, _is_from_address: impl FnOnce() -> bool, handle: &mut dyn FnMut()) {
    handle();
}
