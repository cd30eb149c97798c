//! Lets a drain stop an Actix actor that Actinic has not started.

use std::{future::Future, sync::Arc};

use actinic_actors::runtime::{context, engine::Engine};
use actix::prelude::*;

use crate::runtime::{drain_watchers::DrainWatcher, services::Services};

/// Stops the actor of `ctx` when a [drain](crate::Runtime::drain) begins, or the runtime ends. The drain accepts the calls of its
/// `stopping` and `stopped`. Call it in `started`.
///
/// This is for an actor that only Actix can start, such as one with a `WebsocketContext`. Like a timer, it keeps an actor without an
/// address alive. Without a runtime it has no effect.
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
    if let Ok(engine) = context::with_thread(|thread| thread.node.clone()) {
        ctx.spawn(fut::wrap_future(drain_begins(&engine)).map(|(), _: &mut A, ctx: &mut C| ctx.stop()));
    }
}

fn drain_begins(engine: &Arc<Engine>) -> impl Future<Output = ()> {
    let mut is_closing = Services::of(engine).is_closing.subscribe();
    let engine = Arc::downgrade(engine);
    async move {
        let watcher = engine.upgrade().and_then(|engine| DrainWatcher::of_this_task(&engine));
        let _ = is_closing.wait_for(|is_closing| *is_closing).await;
        if let Some(watcher) = watcher {
            watcher.on_drain();
        }
    }
}
