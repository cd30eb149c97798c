//! Pauses the workers of this node if the node cannot renew its lease in the control store. The pause begins before other nodes take over
//! the work. The decisions are in [`core`].
//!
//! Invariant: nothing here waits for the control store, which may be unavailable.

pub(crate) mod core;

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use rustix::process::{kill_process_group, Pid, Signal};
use tokio::{net::TcpStream, time::timeout};

use self::core::{FenceCore, LeaseHealth};
use super::{gcs_membership::core::replica_of, lifecycle::Fenced, NodeShared};

/// Interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for connecting to a node, to find out whether its process has ended.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// Checks the lease at intervals, and pauses or resumes the workers. Ends the node if the control store stays unavailable for too long.
pub(super) async fn keep(shared: Arc<NodeShared>) {
    let options = &shared.lifecycle.options;
    let mut core = FenceCore::new(options.lease_ms());
    let mut previous_health = LeaseHealth::Good;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        core.on_check(shared.now(), shared.lifecycle.renewed());
        let shards = if core.is_overdue() { probe_voters(&shared).await } else { Vec::new() };
        let wait = options.gcs_wait(shared.cluster.has_folders());
        let seconds = wait.as_secs();
        let health = core.judge(wait.as_millis() as u64, &shards);
        match health {
            LeaseHealth::Abandoned => {
                shared.lifecycle.fence(Fenced::Abandoned { seconds });
                return;
            }
            _ if health == previous_health => {}
            LeaseHealth::Good => tracing::info!("the control store answers again"),
            LeaseHealth::Waits => {
                tracing::warn!("the control store has no majority; the node waits up to {seconds} s")
            }
            LeaseHealth::CutOff => {
                tracing::warn!(
                    "the control store does not answer; the node pauses its workers and waits up to {seconds} s"
                );
            }
        }
        if health == LeaseHealth::CutOff {
            // The signal is repeated at each check, since the pool can still start new workers.
            signal_workers(&shared, Signal::STOP).await;
        } else if previous_health == LeaseHealth::CutOff {
            signal_workers(&shared, Signal::CONT).await;
        }
        previous_health = health;
    }
}

/// Sends a signal to all workers and submissions, and to the processes that they have started.
pub(super) async fn signal_workers(shared: &NodeShared, signal: Signal) {
    shared.submissions.signal(signal);
    let (_, workers) = shared.addresses.workers().await.unwrap_or_default();
    for (_, pid) in workers {
        let Some(leader) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { continue };
        // Fails if the worker has just ended.
        let _ = kill_process_group(leader, signal);
    }
}

/// Returns two numbers for each shard: its voting replicas, and those of them that are on nodes in an unknown state. The state of a node
/// is known if the node is connected, or has provably ended.
async fn probe_voters(shared: &NodeShared) -> Vec<(usize, usize)> {
    let cluster_view = shared.cluster_view();
    let connected: Vec<_> = shared.sessions.connected().into_iter().chain([shared.spec.id]).map(replica_of).collect();
    // All nodes are probed concurrently, since the workers must pause before the lease ends.
    let shards = cluster_view.row.voters.iter().map(|voters| async {
        let unconnected = voters.iter().filter(|(replica, _)| !connected.contains(replica));
        let have_ended = join_all(unconnected.map(|(_, address)| has_ended(address))).await;
        let unknown = have_ended.into_iter().filter(|has_ended| !has_ended).count();
        (voters.len(), unknown)
    });
    join_all(shards).await
}

/// Whether the machine at `address` refuses the connection, which proves that no process listens there.
pub(super) async fn has_ended(address: &str) -> bool {
    match timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Err(error)) => error.kind() == std::io::ErrorKind::ConnectionRefused,
        _ => false,
    }
}

/// Like [`has_ended`], but blocks the calling thread.
pub(super) fn has_ended_now(address: &str) -> bool {
    let Ok(mut addresses) = std::net::ToSocketAddrs::to_socket_addrs(address) else { return false };
    let Some(first) = addresses.next() else { return false };
    let connected = std::net::TcpStream::connect_timeout(&first, PROBE_TIMEOUT);
    connected.is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
}
