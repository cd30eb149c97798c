//! Feeds an actor from a stream.

use std::pin::pin;

use futures::{
    future::{pending, select, Either},
    Stream, StreamExt,
};

use super::{ActorClass, ActorHandle, Handle, Place};
use crate::{Data, ObjectRef, TaskError, TaskErrorKind};
use actinic_actors::{runtime::actor::AnyActor, supervision::Exit};

/// The limit on calls without an answer. It equals the capacity of a mailbox in Actix.
const UNANSWERED_MAX: usize = 16;

impl<A: ActorClass> ActorHandle<A> {
    /// Calls the actor for each item of a stream, in order, and returns the number of calls.
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// #[remote]
    /// struct Total(u64);
    ///
    /// #[remote]
    /// impl Total {
    ///     fn new() -> Self {
    ///         Self(0)
    ///     }
    ///
    ///     fn add(&mut self, amount: u64) -> u64 {
    ///         self.0 += amount;
    ///         self.0
    ///     }
    /// }
    ///
    /// #[actix::main]
    /// async fn main() -> actinic::Result<()> {
    ///     let _rt = Runtime::init()?;
    ///     let total = Total::remote();
    ///     let amounts = futures::stream::iter(1..=4_u64);
    ///     assert_eq!(total.feed(amounts, |total, amount| total.add(amount)).await?, 4);
    ///     assert_eq!(total.add(0).await?, 10);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// The stream is not read while 16 of these calls have no answer, or `max_pending_calls` if that is less.
    ///
    /// # Errors
    /// The first error of a call. The calls that were made by then still run. `ActorDied` as soon as the actor is killed or has
    /// failed for good, also while the stream has no item.
    pub async fn feed<S: Stream, T: Data>(
        &self,
        items: S,
        mut call: impl FnMut(&A::Handle, S::Item) -> ObjectRef<T>,
    ) -> Result<u64, TaskError> {
        let max_pending_calls = match self.place()? {
            Place::Here(cell) => cell.options().max_pending_calls,
            Place::There(remote) => remote.wire().max_pending_calls,
            Place::Entity(entity) => entity.max_pending_calls(),
        };
        let handle = A::Handle::from_raw(self.clone());
        let unanswered_max = max_pending_calls.min(UNANSWERED_MAX);
        let mut answers = pin!(items.map(|item| call(&handle, item)).buffered(unanswered_max));
        let mut count = 0;
        let mut failure = pin!(self.failure());
        loop {
            match select(answers.next(), &mut failure).await {
                Either::Left((Some(Ok(_)), _)) => count += 1,
                Either::Left((Some(Err(error)), _)) => return Err(error),
                Either::Left((None, _)) => return Ok(count),
                Either::Right((error, _)) => return Err(error),
            }
        }
    }

    /// Waits until the actor is killed or has failed for good. A stop is not a failure, since the stream may still end without another
    /// item.
    async fn failure(&self) -> TaskError {
        if A::IS_ENTITY {
            return pending().await;
        }
        let reason = match self.watch().await {
            Ok(Exit::Killed) => "it was killed".to_owned(),
            Ok(Exit::Failed(reason)) => reason,
            Ok(Exit::Normal) | Err(_) => return pending().await,
        };
        TaskErrorKind::ActorDied { actor: A::NAME.to_owned(), method: "feed".to_owned(), reason }.into()
    }
}
