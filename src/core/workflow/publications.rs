//! `Publications`: what an attempt publishes. It reaches the readers of its topics while the attempt runs.
//!
//! The run stores a hash with each publication. So a later attempt can leave out what an earlier attempt has published.

use std::{collections::BTreeMap, future::Future, pin::Pin, task::Context, time::Duration};

use actinic_actors::entities::core::run::Entry;
use tokio::time::{sleep, Sleep};

use super::{
    pass::{Order, Pass},
    player::Scope,
};
use crate::entity::Effects;

/// The least time between two batches. It bounds the commits of a step, however fast the storage is.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Publications {
    /// For each hash, how many publications of earlier attempts this attempt has not repeated yet.
    earlier: BTreeMap<u64, usize>,
    batch: Vec<(u64, Effects)>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Publications {
    pub(super) fn after(published: &[u64]) -> Self {
        let mut publications = Self::default();
        for hash in published {
            *publications.earlier.entry(*hash).or_default() += 1;
        }
        publications
    }

    pub(super) fn add(&mut self, hash: u64, publication: Effects) {
        match self.earlier.get_mut(&hash) {
            Some(count @ 1..) => *count -= 1,
            _ => self.batch.push((hash, publication)),
        }
    }

    /// Whether the batch must be written now. If it has to wait, the end of its pause wakes `cx`.
    pub(super) fn is_due(&mut self, cx: &mut Context<'_>) -> bool {
        if self.batch.is_empty() || self.pause.as_mut().is_some_and(|pause| pause.as_mut().poll(cx).is_pending()) {
            return false;
        }
        self.pause = Some(Box::pin(Scope::with_tokio(|| sleep(BATCH_INTERVAL))));
        true
    }

    /// Writes the batch for the step in the slot with this number.
    pub(super) fn write(&mut self, pass: &mut Pass, number: usize) {
        for (hash, publication) in self.batch.drain(..) {
            let step = pass.slots[&number].step.clone();
            let bytes = publication.size_bytes().unwrap_or_default();
            pass.write(Some(Entry::Published { step, hash }), Order::Messages(publication), bytes);
        }
    }
}
