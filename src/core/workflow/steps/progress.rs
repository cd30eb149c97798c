//! How a long step shows and stores its progress.

use std::sync::Arc;

use futures::channel::oneshot;
use parking_lot::Mutex;

use super::{StepError, Steps};
use crate::{
    actor::stored::from_stored_whole,
    entity::stored,
    workflow::{pass::Pass, player::Scope},
    Data,
};

/// The name of both operations in their errors.
const NAME: &str = "progress";

/// The pass and the number of the slot of the attempt that runs on this thread.
fn running_attempt() -> Result<(Arc<Mutex<Pass>>, usize), StepError> {
    match Scope::current() {
        Some(Scope { pass, attempt: Some(number), .. }) => Ok((pass, *number)),
        _ => Err(StepError::new(NAME, "only the code within `steps.run` has progress; a spawned future has none")),
    }
}

impl Steps {
    /// Within a step: stores how far it has come, so that its next attempt can continue from there.
    ///
    /// ```rust,standalone_crate
    /// use actinic::{
    ///     prelude::*,
    ///     workflow::{StepError, Steps},
    /// };
    ///
    /// #[remote]
    /// fn count_words(page: u32) -> u32 {
    ///     100 + page
    /// }
    ///
    /// #[remote(workflow)]
    /// async fn read(steps: Steps, pages: u32) -> Result<u32, StepError> {
    ///     let count = async |_key| {
    ///         let (first, mut words) = steps.progress()?.unwrap_or((0, 0));
    ///         for page in first..pages {
    ///             words += count_words.remote(page).await?;
    ///             steps.store_progress(&(page + 1, words)).await?;
    ///         }
    ///         Ok::<u32, anyhow::Error>(words)
    ///     };
    ///     steps.run("count", count).await
    /// }
    ///
    /// #[actix::main]
    /// async fn main() -> actinic::Result<()> {
    ///     let _rt = Runtime::builder().storage("control-store").init()?;
    ///     read("book").start(3).await?;
    ///     assert_eq!(read("book").result().await?, 303);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// The messages that the attempt has sent so far are stored in the same write, and its [time limit](Steps::time_limit) starts anew.
    ///
    /// A later attempt repeats the work since the last progress, and its calls to entities take effect once. So await those calls before
    /// you store progress, and store it at the same points of the work in each attempt.
    ///
    /// # Errors
    /// Outside of a step, and if the value cannot be stored.
    pub async fn store_progress<T: Data>(&self, value: &T) -> Result<(), StepError> {
        let (pass, number) = running_attempt()?;
        let value = stored(value).map_err(|error| StepError::new(NAME, error))?;
        let (on_stored, written) = oneshot::channel();
        pass.lock().slot(number).progress.push((value, on_stored));
        let written = written.await.unwrap_or_else(|_| Err("its attempt has ended".to_owned()));
        written.map_err(|error| StepError::new(NAME, error))
    }

    /// Within a step: the last value that an attempt of this step has given to [`Steps::store_progress`].
    ///
    /// # Errors
    /// Outside of a step, and if the stored value does not fit `T`.
    pub fn progress<T: Data>(&self) -> Result<Option<T>, StepError> {
        let (pass, number) = running_attempt()?;
        let progress = {
            let pass = pass.lock();
            pass.run.steps[&pass.slots[&number].step].progress.clone()
        };
        let decoded = progress.map(|progress| from_stored_whole(&progress.value));
        decoded.transpose().map_err(|error| StepError::new(NAME, error))
    }

    /// The topic of this run, which clients get from [`Run::topic`](crate::workflow::Run::topic). Needs the feature `topics`.
    ///
    /// Once the function has called this method, the topic is closed when the run ends, and deleted with the run. Publish only in steps.
    #[cfg(feature = "topics")]
    #[must_use]
    pub fn topic<M: Data>(&self) -> crate::topic::DurableTopic<M> {
        let mut pass = self.pass.lock();
        if !pass.run.has_topic {
            pass.record(actinic_actors::entities::core::run::Entry::OpenedTopic);
        }
        let key = pass.key.clone();
        drop(pass);
        crate::workflow::topic_of(&key)
    }
}
