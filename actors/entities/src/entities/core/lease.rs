//! `LeaseCore`: how long a host may run entities, and when it may take over the entities of a removed member.
//!
//! A lease begins at the start of a read that shows the host as a member. The host runs code of its entities only during its lease.
//! Other hosts take the partitions of a removed member only after its lease has ended (Gray and Cheriton, *Leases*, 1989). A process can
//! be paused within a call until after its lease. The epoch in the storage protects against that case.

use std::{sync::Arc, time::Duration};

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_gcs::ActorId;

use super::directory::Directory;

/// The length of a lease on a cluster, and the shortest lease of a replica.
pub const LEASE: Duration = Duration::from_secs(1);

/// Another host's lease has certainly ended after this time. The margin is for clocks that lag or have different rates, and for the
/// time between a check and the call.
#[must_use]
pub fn with_margin(lease: Duration) -> Duration {
    lease * 6 / 5
}

/// A read of the directory that shows the host as a member.
#[derive(Clone, Default)]
pub struct View {
    pub directory: Arc<Directory>,
    /// The start of the read.
    pub began: Duration,
    pub lease: Duration,
    /// The removed owners without a lease.
    pub expired: SortedSet<ActorId>,
}

impl View {
    #[must_use]
    pub fn lease_until(&self) -> Duration {
        self.began + self.lease
    }
}

pub struct LeaseCore {
    actor: ActorId,
    /// When the lease of each removed owner has certainly ended.
    ends: SortedMap<ActorId, Duration>,
}

impl LeaseCore {
    #[must_use]
    pub fn new(actor: ActorId) -> Self {
        Self { actor, ends: SortedMap::new() }
    }

    /// A read has lasted from `began` until `now`. Returns `None` if the host was removed, and must end.
    ///
    /// `end_of` gives the end of a member's lease at the first read that shows it as removed.
    pub fn on_read(
        &mut self,
        (began, now): (Duration, Duration),
        directory: Arc<Directory>,
        lease: Duration,
        end_of: impl Fn(ActorId) -> Duration,
    ) -> Option<View> {
        let is_member = directory.member(self.actor).is_some();
        if !is_member {
            return None;
        }
        let removed = directory.removed_owners();
        self.ends.retain(|actor, _| removed.contains(actor));
        let mut expired = removed;
        // This filter also records the end of the lease of each newly removed owner.
        expired.retain(|actor| {
            let end = *self.ends.entry(*actor).or_insert_with(|| end_of(*actor));
            now > end
        });
        Some(View { directory, began, lease, expired })
    }
}
