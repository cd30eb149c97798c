//! `LeaseCore`: how long a host may run entities, and when it may take those of a removed member.
//!
//! A host runs code of its entities only within [`LEASE`] after the start of a read that shows it as a member. Others take the partitions
//! of a removed member only later than that (Gray and Cheriton, *Leases*, 1989). The epoch in the storage covers a process that is paused
//! within a call.

use std::{sync::Arc, time::Duration};

use actinic_gcs::ActorId;

use super::directory::Directory;
use crate::sorted::{SortedMap, SortedSet};

pub const LEASE: Duration = Duration::from_secs(1);
/// Another host's lease has certainly ended after this time. The margin is for clocks that lag or have different rates, and for the
/// time between a check and the call.
pub const LEASE_END: Duration = Duration::from_millis(1_200);

/// A read of the directory that shows the host as a member.
#[derive(Clone, Default)]
pub struct View {
    pub directory: Arc<Directory>,
    /// The start of the read.
    pub began: Duration,
    /// The removed owners without a lease.
    pub expired: SortedSet<ActorId>,
}

impl View {
    #[must_use]
    pub fn lease_until(&self) -> Duration {
        self.began + LEASE
    }
}

pub struct LeaseCore {
    actor: ActorId,
    /// When a read has first shown each owner as removed.
    removed_at: SortedMap<ActorId, Duration>,
}

impl LeaseCore {
    #[must_use]
    pub fn new(actor: ActorId) -> Self {
        Self { actor, removed_at: SortedMap::new() }
    }

    /// A read has lasted from `began` until `now`. Returns `None` if the host was removed, and must end.
    ///
    /// `has_lapsed` is other evidence that the lease of a removed member has ended.
    pub fn on_read(
        &mut self,
        (began, now): (Duration, Duration),
        directory: Arc<Directory>,
        has_lapsed: impl Fn(ActorId) -> bool,
    ) -> Option<View> {
        directory.member(self.actor)?;
        let mut expired = directory.removed_owners();
        self.removed_at.retain(|actor, _| expired.contains(actor));
        expired.retain(|actor| now - *self.removed_at.entry(*actor).or_insert(now) > LEASE_END || has_lapsed(*actor));
        Some(View { directory, began, expired })
    }
}
