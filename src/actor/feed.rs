//! Feeds an actor from a stream.

use std::pin::pin;

use futures::{Stream, StreamExt};

use super::{ActorClass, ActorHandle, Handle, Place};
use crate::{Data, ObjectRef, TaskError};
use actinic_actors::runtime::actor::AnyActor;

/// The capacity of a mailbox in Actix.
const UNANSWERED_MAX: usize = 16;

impl<A: ActorClass> ActorHandle<A> {
    /// Makes a call for each item, in order, as in `log.feed(lines, |log, line| log.append(line)).await?`. Returns their number.
    ///
    /// The stream is not read while 16 of these calls have no answer, or `max_pending_calls` if that is less.
    ///
    /// # Errors
    /// The first error of a call. The calls that were made by then still run.
    pub async fn feed<S: Stream, T: Data>(
        &self,
        items: S,
        mut call: impl FnMut(&A::Handle, S::Item) -> ObjectRef<T>,
    ) -> Result<u64, TaskError> {
        let room = match self.place()? {
            Place::Here(cell) => cell.options().max_pending_calls,
            Place::There(remote) => remote.wire().max_pending_calls,
            Place::Entity(entity) => entity.max_pending_calls(),
        };
        let handle = A::Handle::from_raw(self.clone());
        let mut answers = pin!(items.map(|item| call(&handle, item)).buffered(room.min(UNANSWERED_MAX)));
        let mut count = 0;
        while answers.next().await.transpose()?.is_some() {
            count += 1;
        }
        Ok(count)
    }
}
