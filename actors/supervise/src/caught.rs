//! Catches the panic of one handler, for actors with a context that only Actix can create.

use actix::{
    dev::{MessageResponse, OneshotSender},
    Actor, ActorContext, Message,
};

use crate::host;

/// The result of a handler with [`catch_panic`]. `R` is the result type that the handler would have without `catch_panic`.
#[derive(Debug)]
pub struct Caught<R>(Option<R>);

/// Runs the body of a handler, and turns its panic into `ctx.stop()`. The sender of the message gets `MailboxError::Closed`.
///
/// In a `SyncArbiter`, a panic ends its thread for good, and the pool shrinks until it is closed. With this function, the thread runs
/// `stopping` and `stopped`, and continues with a new state from the pool's factory.
///
/// ```
/// use actinic_supervise::{catch_panic, Caught};
/// use actix::prelude::*;
///
/// struct Divider;
///
/// impl Actor for Divider {
///     type Context = SyncContext<Self>;
/// }
///
/// #[derive(Message)]
/// #[rtype(result = "u32")]
/// struct Divide(u32, u32);
///
/// impl Handler<Divide> for Divider {
///     type Result = Caught<u32>;
///
///     fn handle(&mut self, Divide(whole, parts): Divide, ctx: &mut SyncContext<Self>) -> Caught<u32> {
///         catch_panic(ctx, |_ctx| whole / parts)
///     }
/// }
///
/// # System::new().block_on(async {
/// let pool = SyncArbiter::start(1, || Divider);
/// assert_eq!(pool.send(Divide(6, 0)).await, Err(MailboxError::Closed));
/// assert_eq!(pool.send(Divide(6, 2)).await, Ok(3));
/// # });
/// ```
pub fn catch_panic<C: ActorContext, R>(ctx: &mut C, handler: impl FnOnce(&mut C) -> R) -> Caught<R> {
    let result = host::catch(|| handler(ctx));
    if let Err(panic) = &result {
        host::warn(&format!("the actor of a `{}` is stopped, since its handler {panic}", std::any::type_name::<C>()));
        ctx.stop();
    }
    Caught(result.ok())
}

impl<A: Actor, M: Message, R: MessageResponse<A, M>> MessageResponse<A, M> for Caught<R> {
    fn handle(self, ctx: &mut A::Context, sender: Option<OneshotSender<M::Result>>) {
        if let Some(result) = self.0 {
            result.handle(ctx, sender);
        }
    }
}
