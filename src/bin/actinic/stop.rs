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

use crate::{addresses, status::is_durable, Outcome, Which};

/// A cluster that does not answer is stopped without the list of its losses.
const SURVEY_MAX: Duration = Duration::from_secs(2);

/// Stops one node, on any machine.
pub(crate) fn stop_node(id: &str, which: &Which) -> Outcome {
    let state = which.state()?;
    say_losses(&state, |node| !id.is_empty() && node.to_string().starts_with(id));
    state.stop_node(id)?;
    say!("node {id} is ending");
    Ok(())
}

/// Says what the cluster loses if the chosen nodes end without a drain.
fn say_losses(state: &State, is_chosen: impl Fn(NodeId) -> bool) {
    let (send, survey) = mpsc::channel();
    let state = state.clone();
    std::thread::spawn(move || drop(send.send(Holdings::of(&state))));
    let Ok(Ok(holdings)) = survey.recv_timeout(SURVEY_MAX) else { return };
    for loss in holdings.losses(is_chosen) {
        say!("{loss}");
    }
}

/// What the nodes of a cluster have.
struct Holdings {
    status: ClusterStatus,
    nodes: Vec<NodeRow>,
    jobs: Vec<JobRow>,
    actors: Vec<ActorRow>,
}

impl Holdings {
    fn of(state: &State) -> Result<Self, StateError> {
        let query = |filter: &str| StateQuery::new().filter(filter).limit(LIMIT_MAX);
        Ok(Self {
            status: state.status()?,
            nodes: state.list(&query("state!=dead"))?.rows,
            jobs: state.list(&query("state=running"))?.rows,
            actors: state.list(&query("state=alive"))?.rows,
        })
    }

    fn losses(&self, is_chosen: impl Fn(NodeId) -> bool) -> Vec<String> {
        let chosen: Vec<&NodeRow> = self.nodes.iter().filter(|node| is_chosen(node.id)).collect();
        let jobs = self.jobs.iter().filter(|job| is_chosen(job.node)).count();
        let actors = self.actors.iter().filter(|actor| actor.node.is_some_and(&is_chosen)).count();
        let bytes: u64 = chosen.iter().map(|node| node.store_used_bytes + node.spilled_bytes).sum();
        let is_whole = chosen.len() == self.nodes.len();
        let mut losses = Vec::new();
        if jobs > 0 || actors > 0 || bytes > 0 {
            let advice = if is_whole { "" } else { "; `--drain` moves actors and objects first" };
            let megabytes = bytes.div_ceil(1_000_000);
            losses.push(format!("this ends {jobs} jobs, {actors} actors and {megabytes} MB of objects{advice}"));
        }
        let stays =
            |(address, is_healthy): &&(String, bool)| *is_healthy && chosen.iter().all(|node| node.address != *address);
        let keeps_majority = |voters: &Vec<(String, bool)>| voters.iter().filter(stays).count() > voters.len() / 2;
        let is_durable = is_durable(&self.status);
        if is_whole && !is_durable {
            losses.push("the control store is in no folder, so its key-values and detached actors end, too".to_owned());
        } else if !is_whole && is_durable && !self.status.gcs.shards.iter().all(keeps_majority) {
            losses
                .push("the control store loses its majority, so the other nodes wait until these are back".to_owned());
        }
        losses
    }
}

/// With a time for `drain`, each node is drained first.
pub(crate) fn stop(which: &Which, all: bool, drain: Option<Duration>) -> Outcome {
    let clusters = match all {
        true => by_cluster(find()?),
        false if which.cluster.is_some() => which.clusters()?,
        // Without an address, temporary clusters are left to the programs that started them.
        false => clusters_at(find()?, which.address().unwrap_or("auto")),
    };
    if clusters.len() > 1 && !all {
        let addresses = addresses(&clusters);
        let why = format!("several clusters run here; choose one by --address, or end them --all: {addresses}");
        return Err(why.into());
    }
    if drain.is_none() {
        for nodes in &clusters {
            let is_here = |node: NodeId| nodes.iter().any(|found| found.card.node == node.to_string());
            let is_whole = which.cluster.is_some() && !all;
            say_losses(&State::of_node(&nodes[0]), |node| is_whole || is_here(node));
        }
    }
    let nodes: Vec<Found> = clusters.into_iter().flatten().collect();
    if nodes.is_empty() {
        match which.address() {
            _ if which.cluster.is_some() => return Err(which.none().into()),
            None if !starting().is_empty() => return Err(which.none().into()),
            None if !find()?.is_empty() => {
                say!("only temporary clusters run here, which end with their programs; --all ends them")
            }
            _ => say!("{}", which.none()),
        }
        return Ok(());
    }
    if let Some(timeout) = drain {
        if State::of_node(&nodes[0]).status()?.nodes.len() <= nodes.len() {
            return Err("the cluster has no node on another machine that could take the work; omit --drain".into());
        }
        return nodes.iter().rev().try_for_each(|found| crate::drain::drain(&found.card.node, which, timeout, false));
    }
    if which.cluster.is_some() && !all {
        stop_elsewhere(&nodes)?;
    }
    // A node that answers may need time to hand over its replica of the control store.
    let mut patience = STOP_MAX;
    // Heads last, so that the others can leave normally.
    for found in nodes.iter().rev() {
        match ask(found, Caller::Stop) {
            Ok(_) => say!("node {} is ending", &found.card.node[..8]),
            Err(error) => {
                say!("node {}: {error}", &found.card.node[..8]);
                patience = Duration::from_secs(5);
            }
        }
    }
    let left = || -> std::io::Result<Vec<String>> {
        let still = find()?.into_iter().filter(|found| nodes.iter().any(|node| node.card.node == found.card.node));
        Ok(still.map(|found| found.card.pid.to_string()).collect())
    };
    let began = Instant::now();
    while began.elapsed() < patience {
        if left()?.is_empty() {
            say!("all nodes have ended");
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Err(format!(
        "these node processes have not ended in {} s: {}; `kill -9` ends them",
        patience.as_secs(),
        left()?.join(" ")
    )
    .into())
}

/// Stops the nodes of other machines. `here` are those of this one.
fn stop_elsewhere(here: &[Found]) -> Outcome {
    let state = State::of_node(&here[0]);
    let nodes = state.list::<NodeRow>(&StateQuery::new().filter("state!=dead").sort("is_head").limit(LIMIT_MAX))?.rows;
    for node in nodes.iter().filter(|node| here.iter().all(|own| own.card.node != node.id.to_string())) {
        match state.stop_node(&node.id.to_string()) {
            Ok(()) => say!("node {} is ending", node.id.short()),
            Err(error) => say!("node {}: {error}", node.id.short()),
        }
    }
    Ok(())
}
