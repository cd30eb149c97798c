//! The time of a node, the renewals of its lease, and its end.

use std::{
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering},
        OnceLock,
    },
    time::Instant,
};

use actinic_actors_base::sorted::SortedSet;
use actinic_gcs::{Millis, NodeId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{drainer::DrainObservers, settings::NodeOptions};

/// Why a node ends itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fenced {
    #[error("it was declared dead, and other nodes have taken over its work")]
    DeclaredDead,
    #[error(
        "it has not reached a majority of the control store for {seconds} s (`--gcs-wait`); start it again once the network \
         and the nodes with a replica work"
    )]
    Abandoned { seconds: u64 },
    #[error(
        "its replica of the control store has ended; the log says why. If any node has started from an older copy of its folder, \
         keep this folder: it may have writes that the cluster lacks, and `actinic restore` reads it. The node can join with a new one"
    )]
    ReplicaCrashed,
}

pub(super) struct Lifecycle {
    pub(super) options: NodeOptions,
    began: Instant,
    /// Time at which the last successful lease renewal was sent.
    renewed: AtomicU64,
    stop: Notify,
    fenced: OnceLock<Fenced>,
    /// The tools that wait for the end of a drain. This list outlasts the node's actors, since a tool can connect while the node ends.
    pub(super) drains: Mutex<DrainObservers>,
    /// The nodes that are draining, possibly including this one.
    pub(super) draining: Mutex<SortedSet<NodeId>>,
    /// Whether the node ends after its grace time, even if its drain has not finished.
    pub(super) is_terminating: AtomicBool,
}

impl Lifecycle {
    /// A node that starts now.
    pub(super) fn begin(options: NodeOptions) -> Self {
        Self {
            options,
            began: Instant::now(),
            renewed: AtomicU64::new(0),
            stop: Notify::new(),
            fenced: OnceLock::new(),
            drains: Mutex::default(),
            draining: Mutex::default(),
            is_terminating: AtomicBool::new(false),
        }
    }

    /// Time since the node started.
    pub(super) fn now(&self) -> Millis {
        Millis(u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    /// As [`Lifecycle::now`], in microseconds.
    pub(super) fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Time at which the last successful lease renewal was sent.
    pub(super) fn renewed(&self) -> Millis {
        Millis(self.renewed.load(Ordering::Acquire))
    }

    /// A lease renewal that was sent at this time succeeded.
    pub(super) fn on_renewed(&self, at: Millis) {
        self.renewed.fetch_max(at.0, Ordering::AcqRel);
    }

    /// Requests the end of the node.
    pub(super) fn stop(&self) {
        self.stop.notify_one();
    }

    /// Waits until the end of the node is requested.
    pub(super) async fn stopped(&self) {
        self.stop.notified().await;
    }

    /// Ends the node at once, because other nodes take over its work.
    pub(super) fn fence(&self, why: Fenced) {
        tracing::error!(%why, "the node ends itself to avoid conflicts with the rest of the cluster");
        let _ = self.fenced.set(why);
        self.stop();
    }

    /// Why the node was fenced. `None` if it was not.
    pub(super) fn fenced(&self) -> Option<Fenced> {
        self.fenced.get().copied()
    }
}
