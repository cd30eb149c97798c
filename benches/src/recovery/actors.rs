//! Actors that lose their nodes: Figure 11b of the paper.
//!
//! With `replay_calls`, a restart runs the calls since the last checkpoint again, as in Ray. Without that option, the effects of these
//! calls are missing from the state.

use std::{path::PathBuf, time::Instant};

use actinic::prelude::*;
use serde::{Deserialize, Serialize};

use super::{cluster_of, record, ExecutionLog};
use crate::row::Outcome;

/// The number of calls to each actor before the nodes are lost. The same number follows after the loss.
const CALLS: u64 = 25;
/// The number of nodes that are killed.
const KILLED: usize = 2;

#[remote]
#[derive(Serialize, Deserialize)]
struct Simulator {
    log: PathBuf,
    steps: u64,
}

#[remote]
impl Simulator {
    fn new(log: PathBuf) -> Self {
        Self { log, steps: 0 }
    }

    fn step(&mut self) -> std::io::Result<u64> {
        self.steps += 1;
        record(&self.log, self.steps)?;
        Ok(self.steps)
    }

    fn node_pid(&self) -> u32 {
        std::os::unix::process::parent_id()
    }
}

/// How the actors save their state.
struct Saving {
    checkpoint_every: u64,
    replay_calls: bool,
}

/// What the loss of the nodes has cost.
struct Cost {
    restarted_actors: usize,
    /// The seconds until all actors have answered again.
    took_s: f64,
    repeated_calls: u64,
    lost_calls: u64,
}

pub(super) fn run(quick: bool) -> Outcome<()> {
    let (actors, nodes) = if quick { (40, 4) } else { (2_000, 10) };
    println!("Figure 11b: {actors} actors on {nodes} nodes, {KILLED} nodes killed after {CALLS} calls to each actor");
    println!("  checkpoints              restarted  all answer after  calls run again  answered calls lost");
    let rows = [
        ("after each call", Saving { checkpoint_every: 1, replay_calls: false }),
        ("every 10 calls, replayed", Saving { checkpoint_every: 10, replay_calls: true }),
        ("none, replayed", Saving { checkpoint_every: 0, replay_calls: true }),
        ("every 10 calls, no log", Saving { checkpoint_every: 10, replay_calls: false }),
    ];
    for (name, saving) in rows {
        let Cost { restarted_actors, took_s, repeated_calls, lost_calls } = lose_nodes(actors, nodes, &saving)?;
        println!("  {name:24}  {restarted_actors:9}  {took_s:14.2} s  {repeated_calls:15}  {lost_calls:19}");
    }
    println!("  the paper: 400 restarted; 500 calls replayed with checkpoints and 10,000 without; none lost\n");
    Ok(())
}

/// Spreads `count` actors over the nodes, and kills `KILLED` nodes while calls are under way.
fn lose_nodes(count: u64, nodes: usize, saving: &Saving) -> Outcome<Cost> {
    let (mut cluster, rt) = cluster_of(nodes, 1.0)?;
    let log = ExecutionLog::new()?;
    let records = actinic::library::node_records(&rt)?;
    let mut ids: Vec<_> = records.into_iter().filter(|node| !node.spec.head).map(|node| node.spec.id).collect();
    ids.sort_unstable();
    let create = |node| {
        let options = Simulator::options().scheduling_strategy(SchedulingStrategy::NodeAffinity { node, soft: true });
        let options = options.max_restarts(-1).max_task_retries(-1);
        options.checkpoint_every(saving.checkpoint_every).replay_calls(saving.replay_calls).remote(log.path())
    };
    let actors: Vec<_> = ids.into_iter().cycle().take(count as usize).map(create).collect();
    let round = || -> Vec<_> { actors.iter().map(|actor| actor.step()).collect() };
    // One round fewer, because `under_way` is the last round before the loss.
    for _ in 0..CALLS - 1 {
        rt.get(&round())?;
    }
    let pid_calls: Vec<_> = actors.iter().map(|actor| actor.node_pid()).collect();
    let host_pids = rt.get(&pid_calls)?;
    drop(pid_calls);
    // Node 0 is the head.
    let killed_pids = cluster.pids()[1..=KILLED].to_vec();
    let under_way = round();
    let began = Instant::now();
    for node in &mut cluster.nodes()[1..=KILLED] {
        node.kill()?;
    }
    rt.get(&under_way)?;
    let mut steps = rt.get(&round())?;
    let took_s = began.elapsed().as_secs_f64();
    // One round fewer, because the first round after the loss has run above.
    for _ in 0..CALLS - 1 {
        steps = rt.get(&round())?;
    }
    let calls_made = 2 * CALLS * count;
    let lost = calls_made.checked_sub(steps.iter().sum()).ok_or("a call has changed a state twice")?;
    let saves_each_call = saving.checkpoint_every == 1 || saving.replay_calls;
    if saves_each_call && lost > 0 {
        return Err(format!("{lost} answered calls are lost although each was saved").into());
    }
    let restarted_actors = host_pids.iter().filter(|pid| killed_pids.contains(pid)).count();
    let executed = log.read()?.len() as u64;
    Ok(Cost { restarted_actors, took_s, repeated_calls: executed - calls_made, lost_calls: lost })
}
