//! The callbacks of subscriptions.
//!
//! Invariant: a panic in a callback ends only its subscription.

use actinic_actors_base::{panics, sorted::SortedMap};
use actinic_gcs::shard::{Change, SubscriptionId};

use super::OnChange;

#[derive(Default)]
pub(super) struct Callbacks(SortedMap<SubscriptionId, OnChange>);

impl Callbacks {
    pub(super) fn insert(&mut self, subscription: SubscriptionId, on_change: OnChange) {
        self.0.insert(subscription, on_change);
    }

    pub(super) fn remove(&mut self, subscription: SubscriptionId) {
        self.0.remove(&subscription);
    }

    /// Reports a change. Returns false if the callback panicked: then the subscription must be ended.
    #[must_use]
    pub(super) fn call(&self, subscription: SubscriptionId, change: Change) -> bool {
        let Some(on_change) = self.0.get(&subscription) else { return true };
        let called = panics::catch(|| on_change(change));
        if let Err(panic) = &called {
            tracing::error!(message = %panic.message, "the callback of a subscription panicked; the subscription has ended");
        }
        called.is_ok()
    }
}
