//! `actinic drain`.

use std::{
    collections::BTreeSet,
    io::Write as _,
    time::{Duration, Instant},
};

use actinic::{
    cluster::{drain_node, Caller, DrainError, Found},
    state::{NodeRow, State, StateQuery},
};
use actinic_actors::{core_worker::ask, error::KnownCause};
use actinic_gcs::NodeId;

use crate::{any_node, status::plain, Fallible, Outcome, Which};

const POLL: Duration = Duration::from_millis(200);

pub(crate) fn drain(name: &str, which: &Which, timeout: Duration, cancel: bool) -> Outcome {
    let via = which.remote_address()?.is_none().then(|| any_node(which)).transpose()?;
    let state = via.as_ref().map_or_else(|| which.state(), |via| Ok(State::of_node(via)))?;
    let nodes: Vec<_> = state.status()?.nodes.into_iter().map(|node| node.spec).collect();
    let named: Vec<_> =
        nodes.iter().filter(|spec| spec.address == name || spec.id.to_string().starts_with(name)).collect();
    let node = match &named[..] {
        [spec] if !name.is_empty() => spec.id,
        [] => return Err(format!("the cluster has no node '{name}'; `actinic status` lists them").into()),
        _ => return Err(format!("several ids begin with '{name}'; `actinic status` lists them").into()),
    };
    let short = node.short();
    if cancel {
        state.drain_node(node, false)?;
        say!("node {short} takes work again");
        return Ok(());
    }
    say!("draining node {short}");
    let mut shown = BTreeSet::new();
    let mut show = |all: &[String]| {
        for text in all.iter().filter(|text| shown.insert((*text).clone())) {
            say!("  {}", plain(text));
        }
    };
    let deadline = Instant::now().checked_add(timeout);
    let drained = match &via {
        Some(via) => match drain_node(via, node, timeout, &mut show) {
            // The node of this machine has ended first, for example by a drain of its own.
            Err(error) if via.card.node != node.to_string() && has_ended(via) => {
                let others = nodes.iter().filter(|spec| spec.id != node && spec.address != via.card.address);
                let others: Vec<&str> = others.map(|spec| spec.address.as_str()).collect();
                match which.remote_state(&others.join(","), Some(&via.card.token)) {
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
        Ok(()) => say!("node {short} has ended"),
        Err(error @ DrainError::Blocked(_)) => {
            let error = plain(error);
            return Err(format!("{error}. The drain goes on; `actinic drain --cancel {short}` cancels it").into());
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn has_ended(node: &Found) -> bool {
    // A node that is ending lists no nodes.
    !ask(node, Caller::Status).is_ok_and(|status| !status.nodes.is_empty())
}

/// Follows a drain over the network. There it counts as complete if its node has left in order.
fn follow(
    state: &State,
    node: NodeId,
    deadline: Option<Instant>,
    mut progress: impl FnMut(&[String]),
) -> Fallible<Result<(), DrainError>> {
    let mut obstacles = vec!["it has reported no obstacle yet".to_owned()];
    while deadline.is_none_or(|deadline| Instant::now() < deadline) {
        std::thread::sleep(POLL);
        let row = state.list::<NodeRow>(&StateQuery::new().filter(format!("id={node}")))?.rows.pop();
        match row.map(|row| (row.state, row.detail)) {
            Some((state, detail)) if state == "DEAD" => {
                let has_left = detail.is_some_and(|detail| KnownCause::LeftCluster.is_in(&detail));
                return Ok(if has_left { Ok(()) } else { Err(DrainError::Interrupted) });
            }
            Some((_, Some(detail))) => {
                obstacles = vec![detail];
                progress(&obstacles);
            }
            _ => {}
        }
    }
    Ok(Err(DrainError::Blocked(obstacles)))
}
