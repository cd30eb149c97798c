//! `actinic drain`.

use std::{
    io::Write as _,
    time::{Duration, Instant},
};

use actinic::{
    cluster::{drain_node, Caller, ClusterStatus, DrainError, Found},
    state::{NodeRow, State, StateQuery},
};
use actinic_actors::{core_worker::ask, node::STOP_MAX, sorted::SortedSet};
use actinic_gcs::NodeId;

use crate::{any_node, status::plain, stop, Fallible, Outcome, Which};

const POLL: Duration = Duration::from_millis(200);

/// The node with this address, or with an id that begins with `name`.
pub(crate) fn named_node(status: &ClusterStatus, name: &str) -> Fallible<NodeId> {
    let specs = status.nodes.iter().map(|node| &node.spec);
    let candidates: Vec<_> =
        specs.filter(|spec| spec.address == name || spec.id.to_string().starts_with(name)).collect();
    match &candidates[..] {
        [spec] if !name.is_empty() => Ok(spec.id),
        [] => Err(format!("the cluster has no node '{name}'; `actinic status` lists them").into()),
        _ => Err(format!("several ids begin with '{name}'; `actinic status` lists them").into()),
    }
}

pub(crate) fn drain(name: &str, which: &Which, timeout: Duration, cancel: bool) -> Outcome {
    let local_node = match which.remote_address()? {
        Some(_) => None,
        None => Some(any_node(which)?),
    };
    let state = match &local_node {
        Some(relay) => State::of_node(relay),
        None => which.state()?,
    };
    let status = state.status()?;
    let node = named_node(&status, name)?;
    let nodes: Vec<_> = status.nodes.into_iter().map(|node| node.spec).collect();
    let short = node.short();
    if cancel {
        state.drain_node(node, false)?;
        say!("node {short} takes work again");
        return Ok(());
    }
    say!("draining node {short}");
    let mut shown = SortedSet::new();
    let mut show = |obstacles: &[String]| {
        for obstacle in obstacles {
            let is_new = shown.insert(obstacle.clone());
            if is_new {
                say!("  {}", plain(obstacle));
            }
        }
    };
    let deadline = Instant::now().checked_add(timeout);
    let drained = match &local_node {
        Some(relay) => match drain_node(relay, node, timeout, &mut show) {
            // The local node that relayed the drain has ended first, for example because it was drained itself.
            Err(error) if relay.card.node != node.to_string() && has_ended(relay) => {
                let others = nodes.iter().filter(|spec| spec.id != node && spec.address != relay.card.address);
                let addresses: Vec<&str> = others.map(|spec| spec.address.as_str()).collect();
                match which.remote_state(&addresses.join(","), Some(&relay.card.token)) {
                    Ok(state) => follow(&state, node, deadline, show)?,
                    Err(_) => Err(error),
                }
            }
            drained => drained,
        },
        None => {
            state.drain_node(node, true)?;
            follow(&state, node, deadline, show)?
        }
    };
    match drained {
        Ok(()) => {
            stop::await_processes(&stop::on_this_machine(node)?, STOP_MAX)?;
            say!("node {short} has ended");
        }
        Err(error @ DrainError::Blocked(_)) => {
            let error = plain(error);
            let advice = format!(
                "`actinic drain --cancel {short}` cancels it, and `actinic stop --node {short} --force` ends the node"
            );
            return Err(format!("{error}. The drain goes on; {advice}").into());
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn has_ended(node: &Found) -> bool {
    // A node that is ending lists no nodes.
    match ask(node, Caller::Status) {
        Ok(status) => status.nodes.is_empty(),
        Err(_) => true,
    }
}

/// Follows a drain over the network. The drain counts as complete if the node has left the cluster in an orderly way.
/// The outer error is a failed query, and the inner result is the outcome of the drain.
fn follow(
    state: &State,
    node: NodeId,
    deadline: Option<Instant>,
    mut progress: impl FnMut(&[String]),
) -> Fallible<Result<(), DrainError>> {
    let mut obstacles = vec!["it has reported no obstacle yet".to_owned()];
    while deadline.is_none_or(|deadline| Instant::now() < deadline) {
        std::thread::sleep(POLL);
        let mut page = state.list::<NodeRow>(&StateQuery::new().filter(format!("id={node}")))?;
        let Some(NodeRow { state: node_state, has_left, detail, .. }) = page.rows.pop() else { continue };
        if node_state == "DEAD" {
            let drained = if has_left { Ok(()) } else { Err(DrainError::Interrupted) };
            return Ok(drained);
        }
        if let Some(detail) = detail {
            obstacles = vec![detail];
            progress(&obstacles);
        }
    }
    Ok(Err(DrainError::Blocked(obstacles)))
}
