//! `actinic drain`.

use std::{
    collections::BTreeSet,
    io::Write as _,
    time::{Duration, Instant},
};

use actinic::{
    cluster::{drain_node, DrainError},
    state::{NodeRow, State, StateQuery},
};
use actinic_gcs::NodeId;

use crate::{any_node, status::plain, Fallible, Outcome, Which};

const POLL: Duration = Duration::from_millis(200);

pub(crate) fn drain(name: &str, which: &Which, timeout: Duration, cancel: bool) -> Outcome {
    let via = which.remote_address()?.is_none().then(|| any_node(which)).transpose()?;
    let state = via.as_ref().map_or_else(|| which.state(), |via| Ok(State::of_node(via)))?;
    let nodes = state.status()?.nodes.into_iter().map(|node| node.spec);
    let named: Vec<_> = nodes.filter(|spec| spec.address == name || spec.id.to_string().starts_with(name)).collect();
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
    let show = |all: &[String]| {
        all.iter().filter(|text| shown.insert((*text).clone())).for_each(|text| say!("  {}", plain(text)));
    };
    let drained = match &via {
        Some(via) => drain_node(via, node, timeout, show),
        None => drain_remote(&state, node, timeout, show)?,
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

/// From another machine, a drain counts as complete if its node has left in order.
fn drain_remote(
    state: &State,
    node: NodeId,
    timeout: Duration,
    mut progress: impl FnMut(&[String]),
) -> Fallible<Result<(), DrainError>> {
    state.drain_node(node, true)?;
    let began = Instant::now();
    let mut obstacles = vec!["it has reported no obstacle yet".to_owned()];
    while began.elapsed() < timeout {
        std::thread::sleep(POLL);
        let row = state.list::<NodeRow>(&StateQuery::new().filter(format!("id={node}")))?.rows.pop();
        match row.map(|row| (row.state, row.detail)) {
            Some((state, detail)) if state == "DEAD" => {
                let has_left = detail.is_some_and(|detail| detail.contains("has left"));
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
