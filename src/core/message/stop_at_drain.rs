//! Lets a drain stop an Actix actor that Actinic has not started.

use std::future::pending;

use actinic_actors::{runtime::context, type_names::type_name};
use actix::prelude::*;

use crate::runtime::{
    drain_watchers::{DrainWatcher, Watching},
    services::Services,
};

/// Stops the actor of `ctx` when a [drain](crate::Runtime::drain) begins, or the runtime ends. Call it at the beginning of `started`.
///
/// The drain accepts the calls of the actor until the actor has ended, and waits up to half of its timeout for that end. A drain cannot
/// wait for an actor on the thread that the drain blocks.
///
/// Use this for a session with a client, above all for a session that only Actix can start, such as one with a `WebsocketContext`. It
/// does not suit an actor that restarts after `ctx.stop()`. Like a timer, it keeps the actor alive even if no address is left. Without a
/// runtime it has no effect.
///
/// ```
/// use actix::prelude::*;
///
/// struct Socket;
///
/// impl Actor for Socket {
///     type Context = Context<Self>;
///
///     fn started(&mut self, ctx: &mut Self::Context) {
///         actinic::stop_at_drain(ctx);
///     }
/// }
///
/// #[actix::main]
/// async fn main() -> actinic::Result<()> {
///     let rt = actinic::Runtime::init()?;
///     let socket = Socket.start();
///     # actix::spawn(async {}).await.unwrap();
///     assert!(rt.drain_async(std::time::Duration::from_secs(30)).await);
///     assert!(!socket.connected());
///     Ok(())
/// }
/// ```
pub fn stop_at_drain<A, C>(ctx: &mut C)
where
    A: Actor<Context = C>,
    C: AsyncContext<A>,
{
    let Ok(engine) = context::with_thread(|thread| thread.engine().clone()) else { return };
    let watcher = DrainWatcher::of_this_task(&engine, Watching::Actor(type_name::<A>()));
    let mut closing = Services::of(&engine).is_closing.subscribe();
    let drain_begins = async move {
        let _ = closing.wait_for(|is_closing| *is_closing).await;
    };
    ctx.spawn(fut::wrap_future(drain_begins).map(|(), _: &mut A, ctx: &mut C| ctx.stop()));
    // This future holds the watcher until the actor has ended: Actix drops the futures of a context after `stopped`.
    ctx.spawn(fut::wrap_future(async move {
        let _watcher = watcher;
        pending().await
    }));
}
