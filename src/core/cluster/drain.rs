//! Drains a node of a cluster, from a tool or a test.

use std::time::{Duration, Instant};

use actinic_actors::{core_worker::ask, core_worker::connect::DrainObserver};
use actinic_gcs::NodeId;

use super::{Caller, ConnectError, Found};

/// The interval between two requests for the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why a node has not completed its drain.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum DrainError {
    /// The timeout has expired. The drain continues.
    #[error("the node still waits: {}", .0.join("; "))]
    Blocked(Vec<String>),
    /// The node has crashed, was stopped, or lost its connection before the drain was complete.
    #[error("the node is gone, but has not completed its drain; `actinic list actors` shows whether actors were lost")]
    Interrupted,
    /// The request did not reach the cluster.
    #[error(transparent)]
    Connect(#[from] ConnectError),
}

actinic_actors::debug_as_sentence!(DrainError);

/// Drains `node`, and waits until it has ended. `via` is any node of the same cluster that runs on this machine. `progress` is called
/// with the obstacles to the drain whenever they change.
///
/// The node takes no new work, lets its tasks end, and moves its actors and the last copies of objects to other nodes.
///
/// # Errors
/// [`DrainError`].
pub fn drain_node(
    via: &Found,
    node: NodeId,
    timeout: Duration,
    mut progress: impl FnMut(&[String]),
) -> Result<(), DrainError> {
    let began = Instant::now();
    let mut obstacles = vec!["it has reported no obstacle yet".to_owned()];
    let observer = DrainObserver::connect(via, node)?;
    ask(via, Caller::Drain { node, is_on: true })?;
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let nodes = match ask(via, Caller::Status) {
            Ok(status) => status.nodes,
            // The requests went through the drained node, which has ended.
            Err(ConnectError::Io { .. }) if via.card.node == node.to_string() => break,
            Err(error) => return Err(error.into()),
        };
        // The list lacks the drained node once that node has ended. The list is also empty while `via` is ending.
        let Some(status) = nodes.into_iter().find(|status| status.spec.id == node) else { break };
        if let Some(latest) = status.load.draining
            && !latest.is_empty()
            && latest != obstacles
        {
            progress(&latest);
            obstacles = latest;
        }
        if began.elapsed() >= timeout {
            return Err(DrainError::Blocked(obstacles));
        }
    }
    if !observer.is_confirmed() {
        return Err(DrainError::Interrupted);
    }
    Ok(())
}
