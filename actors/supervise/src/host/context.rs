//! Ends an Actix context from outside.

use std::{
    future::Future,
    pin::Pin,
    task::{Context as TaskContext, Waker},
};

use actix::{
    dev::{AsyncContextParts, ContextFut, ContextParts},
    prelude::*,
};

/// A state with its context.
pub(super) type Running<A> = ContextFut<A, Context<A>>;

/// Runs `stopping` and `stopped`, unless the context has stopped. No handler, timer or stream runs, whatever `stopping` returns.
///
/// `blank` must be new context parts for the same mailbox.
pub(super) fn run_last_hooks<A: Actor<Context = Context<A>>>(running: &mut Running<A>, blank: ContextParts<A>) {
    let ctx = running.ctx();
    if ctx.state() == ActorState::Stopped {
        return;
    }
    ctx.stop();
    // After `Running::Continue`, Actix first polls the latest wait. Calling `terminate` outside that wait would run `started` again.
    ctx.wait(fut::ready(()).map(|(), _, ctx: &mut Context<A>| {
        // Actix loops for ever in a terminated context that has a pending `cancel_future`.
        *ctx.parts() = blank;
        ctx.terminate();
    }));
    let _ = Pin::new(running).poll(&mut TaskContext::from_waker(Waker::noop()));
}

/// Drops a state and its context without a hook.
pub(super) fn discard<A: Actor<Context = Context<A>>>(mut running: Running<A>) {
    // `running` is dropped on return. Actix runs no hook when it drops a terminated context.
    running.ctx().terminate();
}
