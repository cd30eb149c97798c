//! Ends this node if it cannot renew its lease in the control store, before other nodes take over its work. [`core`] decides.
//!
//! Invariant: nothing here waits for the control store, which may be unavailable.

pub(crate) mod core;

use std::{sync::Arc, time::Duration};

use actinic_gcs::Millis;
use futures::future::join_all;
use tokio::{net::TcpStream, time::timeout};

use self::core::{judge, resumed, LeaseHealth, AWAY_MS_MAX, FENCE_MS};
use super::{gcs_membership::core::replica_of, NodeShared};

/// Interval between checks.
const LOOK: Duration = Duration::from_millis(200);
/// Timeout for connecting to a node, to find out whether its process has ended.
const CALL_MAX: Duration = Duration::from_millis(300);

/// Runs as long as the node.
pub(super) async fn keep(shared: Arc<NodeShared>) {
    let (mut waits, mut last_pause) = (false, Millis(0));
    loop {
        // Only the sleep is measured: the calls of `unknown_of` take time without a pause of the process.
        let due = shared.now().after(LOOK.as_millis() as u64);
        tokio::time::sleep(LOOK).await;
        let renewed = shared.lifecycle.renewed();
        last_pause = resumed(shared.now(), due, last_pause, renewed);
        if shared.now().since(renewed) < FENCE_MS {
            waits = false;
            continue;
        }
        let shards = unknown_of(&shared).await;
        match judge(shared.now(), renewed, last_pause, &shards) {
            LeaseHealth::Good => {}
            LeaseHealth::Waits if !std::mem::replace(&mut waits, true) => {
                tracing::warn!("the control store is not available; the node continues for {} s", AWAY_MS_MAX / 1_000);
            }
            LeaseHealth::Waits => {}
            LeaseHealth::CutOff => {
                let why =
                    "it could not renew its lease and may be cut off from the cluster, which continues without it; start a \
                           new node once the network works";
                return shared.lifecycle.fence(why);
            }
            LeaseHealth::Abandoned => {
                let why = "the control store has lost most of its replicas and has not recovered; start a new cluster";
                return shared.lifecycle.fence(why);
            }
        }
    }
}

/// By shard: the number of voting replicas, and how many of them are on nodes in an unknown state.
async fn unknown_of(shared: &NodeShared) -> Vec<(usize, usize)> {
    let cluster_view = shared.cluster_view();
    let connected: Vec<_> = shared.sessions.connected().into_iter().chain([shared.spec.id]).map(replica_of).collect();
    // All at once: the node must end before its lease does.
    let shards = cluster_view.row.voters.iter().map(|voters| async {
        let others = voters.iter().filter(|(replica, _)| !connected.contains(replica));
        let have_ended = join_all(others.map(|(_, address)| has_ended(address))).await;
        (voters.len(), have_ended.into_iter().filter(|has_ended| !has_ended).count())
    });
    join_all(shards).await
}

/// Whether the machine at an address refuses the connection, so that no process listens there.
pub(super) async fn has_ended(address: &str) -> bool {
    let refused = |error: std::io::Error| error.kind() == std::io::ErrorKind::ConnectionRefused;
    timeout(CALL_MAX, TcpStream::connect(address)).await.is_ok_and(|called| called.is_err_and(refused))
}

/// Like [`has_ended`], but blocks the calling thread.
pub(super) fn has_ended_now(address: &str) -> bool {
    let addresses = std::net::ToSocketAddrs::to_socket_addrs(address).into_iter().flatten();
    let refused = |error: std::io::Error| error.kind() == std::io::ErrorKind::ConnectionRefused;
    addresses.take(1).any(|at| std::net::TcpStream::connect_timeout(&at, CALL_MAX).is_err_and(refused))
}
