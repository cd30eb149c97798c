//! `actinic stop`.

use std::{
    io::Write as _,
    sync::mpsc,
    time::{Duration, Instant},
};

use actinic::{
    cluster::{Caller, ClusterStatus, Found},
    state::{ActorRow, JobRow, NodeRow, State, StateError, StateQuery, LIMIT_MAX},
};
use actinic_actors::{
    core_worker::ask,
    node::STOP_MAX,
    protocol::run_dir::{by_cluster, clusters_at, find, starting},
};
use actinic_gcs::NodeId;

use crate::{
    addresses,
    drain::{drain, named_node},
    status::is_durable,
    Outcome, Which,
};

/// How long `stop --node` waits for the drain, unless `--drain` gives a time.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);
/// How long to wait for the list of losses. A cluster that does not answer in time is stopped without that list.
const SURVEY_MAX: Duration = Duration::from_secs(2);
/// How long to wait for the end of the nodes if one of them has not answered the request to stop.
const UNANSWERED_STOP_MAX: Duration = Duration::from_secs(5);

/// Drains one node, on any machine, and waits for its end.
pub(crate) fn stop_node(name: &str, which: &Which, timeout: Duration) -> Outcome {
    let status = which.state()?.status()?;
    named_node(&status, name)?;
    if status.nodes.len() == 1 {
        return Err("the cluster has no other node that could take the work; add --force".into());
    }
    let cancel = false;
    drain(name, which, timeout, cancel)
}

/// Ends one node without a drain, on any machine, and waits for its end.
pub(crate) fn force_node(name: &str, which: &Which) -> Outcome {
    let state = which.state()?;
    let status = state.status()?;
    let node = named_node(&status, name)?;
    let is_only_node = status.nodes.len() == 1;
    let processes = on_this_machine(node)?;
    say_losses(&state, |other| other == node);
    state.stop_node(&node.to_string())?;
    if processes.is_empty() {
        await_departure(&state, node, is_only_node)?;
    }
    await_processes(&processes, STOP_MAX)?;
    say!("node {} has ended", node.short());
    Ok(())
}

/// Waits until a node of another machine has left the cluster.
fn await_departure(state: &State, node: NodeId, is_only_node: bool) -> Outcome {
    let began = Instant::now();
    while began.elapsed() < STOP_MAX {
        let has_left = match state.status() {
            // A node that is ending lists no nodes.
            Ok(status) => !status.nodes.is_empty() && status.nodes.iter().all(|other| other.spec.id != node),
            Err(_) => is_only_node,
        };
        if has_left {
            return Ok(());
        }
        std::thread::sleep(POLL);
    }
    Err(format!("the cluster has not confirmed the end of node {} in {} s", node.short(), STOP_MAX.as_secs()).into())
}

/// The process of the node, if it runs on this machine.
pub(crate) fn on_this_machine(node: NodeId) -> std::io::Result<Vec<Found>> {
    let mut nodes = find()?;
    nodes.retain(|found| found.card.node == node.to_string());
    Ok(nodes)
}

/// Waits until these nodes of this machine have ended.
pub(crate) fn await_processes(nodes: &[Found], patience: Duration) -> Outcome {
    let began = Instant::now();
    loop {
        let pids = remaining_pids(nodes)?;
        if pids.is_empty() {
            return Ok(());
        }
        if began.elapsed() >= patience {
            let seconds = patience.as_secs();
            let pids = pids.join(" ");
            return Err(
                format!("these node processes have not ended in {seconds} s: {pids}; `kill -9` ends them").into()
            );
        }
        std::thread::sleep(POLL);
    }
}

/// Says what the cluster loses if the chosen nodes end without a drain.
fn say_losses(state: &State, is_chosen: impl Fn(NodeId) -> bool) {
    let (sender, survey) = mpsc::channel();
    let state = state.clone();
    std::thread::spawn(move || {
        let _ = sender.send(Holdings::of(&state));
    });
    let Ok(surveyed) = survey.recv_timeout(SURVEY_MAX) else { return };
    let Ok(holdings) = surveyed else { return };
    for loss in holdings.losses(is_chosen) {
        say!("{loss}");
    }
}

/// The nodes of a cluster, and the jobs and actors that run on them.
struct Holdings {
    status: ClusterStatus,
    nodes: Vec<NodeRow>,
    jobs: Vec<JobRow>,
    actors: Vec<ActorRow>,
}

impl Holdings {
    fn of(state: &State) -> Result<Self, StateError> {
        let query = |filter: &str| StateQuery::new().filter(filter).limit(LIMIT_MAX);
        let status = state.status()?;
        let nodes = state.list(&query("state!=dead"))?.rows;
        let jobs = state.list(&query("state=running"))?.rows;
        let actors = state.list(&query("state=alive"))?.rows;
        Ok(Self { status, nodes, jobs, actors })
    }

    fn losses(&self, is_chosen: impl Fn(NodeId) -> bool) -> Vec<String> {
        let chosen: Vec<&NodeRow> = self.nodes.iter().filter(|node| is_chosen(node.id)).collect();
        let jobs = self.jobs.iter().filter(|job| is_chosen(job.node)).count();
        let actors = self.actors.iter().filter(|actor| actor.node.is_some_and(&is_chosen)).count();
        let bytes: u64 = chosen.iter().map(|node| node.store_used_bytes + node.spilled_bytes).sum();
        let is_whole_cluster = chosen.len() == self.nodes.len();
        let mut losses = Vec::new();
        if jobs > 0 || actors > 0 || bytes > 0 {
            let advice = if is_whole_cluster { "" } else { "; a drain moves actors and objects first" };
            let megabytes = bytes.div_ceil(1_000_000);
            losses.push(format!("this ends {jobs} jobs, {actors} actors and {megabytes} MB of objects{advice}"));
        }
        let is_durable = is_durable(&self.status);
        if is_whole_cluster {
            if !is_durable {
                let loss = "the control store is in no folder, so its key-values and detached actors end, too";
                losses.push(loss.to_owned());
            }
        } else if is_durable && !self.keeps_majority_without(&chosen) {
            let loss = "the control store loses its majority, so the other nodes wait until these are back";
            losses.push(loss.to_owned());
        }
        losses
    }

    fn keeps_majority_without(&self, chosen: &[&NodeRow]) -> bool {
        let is_chosen = |address: &str| chosen.iter().any(|node| node.address == address);
        for voters in &self.status.gcs.shards {
            let staying = voters.iter().filter(|(address, is_alive)| *is_alive && !is_chosen(address)).count();
            if staying <= voters.len() / 2 {
                return false;
            }
        }
        true
    }
}

/// Stops the selected nodes. With a `drain_timeout`, each node is drained first.
pub(crate) fn stop(which: &Which, all: bool, drain_timeout: Option<Duration>) -> Outcome {
    let clusters = if all {
        let nodes = find()?;
        by_cluster(nodes)
    } else if which.cluster.is_some() {
        which.clusters()?
    } else {
        // Without an address, temporary clusters are left to the programs that started them.
        let nodes = find()?;
        clusters_at(nodes, which.address().unwrap_or("auto"))
    };
    if clusters.len() > 1 && !all {
        let addresses = addresses(&clusters);
        let why = format!("several clusters run here; choose one by --address, or end them --all: {addresses}");
        return Err(why.into());
    }
    let is_whole_cluster = which.cluster.is_some() && !all;
    if drain_timeout.is_none() {
        for nodes in &clusters {
            let is_here = |node: NodeId| nodes.iter().any(|found| found.card.node == node.to_string());
            say_losses(&State::of_node(&nodes[0]), |node| is_whole_cluster || is_here(node));
        }
    }
    let nodes: Vec<Found> = clusters.into_iter().flatten().collect();
    if nodes.is_empty() {
        return report_no_nodes(which);
    }
    if let Some(timeout) = drain_timeout {
        let status = State::of_node(&nodes[0]).status()?;
        if status.nodes.len() <= nodes.len() {
            return Err("the cluster has no node on another machine that could take the work; omit --drain".into());
        }
        let cancel = false;
        for found in nodes.iter().rev() {
            drain(&found.card.node, which, timeout, cancel)?;
        }
        return Ok(());
    }
    if is_whole_cluster {
        stop_elsewhere(&nodes)?;
    }
    // A node that answers may need time to hand over its replica of the control store.
    let mut patience = STOP_MAX;
    // The reverse order stops the heads last, so that the other nodes can leave normally.
    for found in nodes.iter().rev() {
        match ask(found, Caller::Stop) {
            Ok(_) => say!("node {} is ending", &found.card.node[..8]),
            Err(error) => {
                say!("node {}: {error}", &found.card.node[..8]);
                patience = UNANSWERED_STOP_MAX;
            }
        }
    }
    await_processes(&nodes, patience)?;
    say!("all nodes have ended");
    Ok(())
}

/// Prints why there is no node to stop. Returns an error if the cluster was selected by its id, or if a node is still starting.
fn report_no_nodes(which: &Which) -> Outcome {
    if which.cluster.is_some() {
        return Err(which.none().into());
    }
    if which.address().is_none() {
        if !starting().is_empty() {
            return Err(which.none().into());
        }
        let temporary_nodes = find()?;
        if !temporary_nodes.is_empty() {
            say!("only temporary clusters run here, which end with their programs; --all ends them");
            return Ok(());
        }
    }
    say!("{}", which.none());
    Ok(())
}

/// The process ids of the `nodes` that still run.
fn remaining_pids(nodes: &[Found]) -> std::io::Result<Vec<String>> {
    let mut pids = Vec::new();
    for found in find()? {
        if nodes.iter().any(|node| node.card.node == found.card.node) {
            pids.push(found.card.pid.to_string());
        }
    }
    Ok(pids)
}

/// Stops the nodes on other machines.
fn stop_elsewhere(local_nodes: &[Found]) -> Outcome {
    let state = State::of_node(&local_nodes[0]);
    // The order is ascending, so the heads stop last.
    let query = StateQuery::new().filter("state!=dead").sort("is_head").limit(LIMIT_MAX);
    let nodes = state.list::<NodeRow>(&query)?.rows;
    for node in &nodes {
        let is_local = local_nodes.iter().any(|found| found.card.node == node.id.to_string());
        if is_local {
            continue;
        }
        match state.stop_node(&node.id.to_string()) {
            Ok(()) => say!("node {} is ending", node.id.short()),
            Err(error) => say!("node {}: {error}", node.id.short()),
        }
    }
    Ok(())
}
