//! The share of the control store's writes that the busiest node handles. It is a count, so it does not depend on the machine.

use std::{collections::BTreeMap, thread::sleep, time::Instant};

use actinic::{
    cluster::Cluster,
    prelude::*,
    state::{ShardRow, StateQuery},
};
use actinic_bench_harness::cluster::connect;

use crate::{Effort, Outcome};

/// How long the roles must stay the same to count as settled. It is longer than a leader waits before it passes its role on.
const REST: Duration = Duration::from_secs(6);

fn replicas(rt: &Runtime) -> Outcome<Vec<ShardRow>> {
    Ok(rt.state().list::<ShardRow>(&StateQuery::new())?.rows)
}

/// Waits until no replica has changed its role for a while.
fn settle(rt: &Runtime) -> Outcome<()> {
    let mut roles = Vec::new();
    let mut since = Instant::now();
    while since.elapsed() < REST {
        let rows = replicas(rt)?;
        let current_roles: Vec<_> = rows.into_iter().map(|row| (row.shard, row.address, row.role)).collect();
        if current_roles != roles {
            roles = current_roles;
            since = Instant::now();
        }
        sleep(REST / 20);
    }
    Ok(())
}

/// How many more log entries the replica `row` has committed than the leader of its shard had in `before`.
fn new_entries(before: &[ShardRow], row: &ShardRow) -> u64 {
    let leader = before.iter().find(|other| other.shard == row.shard && other.role == "LEADER");
    if let Some(leader) = leader
        && let Some(then) = leader.committed
        && let Some(now) = row.committed
    {
        now - then
    } else {
        0
    }
}

/// The largest share of the new log entries that one node has, in percent. Only replicas in one of `roles` count.
fn busiest(before: &[ShardRow], after: &[ShardRow], roles: &[&str]) -> f64 {
    let total: u64 = after.iter().filter(|row| row.role == "LEADER").map(|row| new_entries(before, row)).sum();
    let mut by_node: BTreeMap<&str, u64> = BTreeMap::new();
    for row in after.iter().filter(|row| roles.contains(&row.role.as_str())) {
        *by_node.entry(&row.address).or_default() += new_entries(before, row);
    }
    let most = by_node.into_values().max().unwrap_or(0);
    100.0 * most as f64 / total as f64
}

pub(crate) fn run(effort: Effort) -> Outcome<()> {
    println!("\n| nodes with folders | shards | writes that the busiest node orders | writes that it stores |\n|--:|--:|--:|--:|");
    for (nodes, shards) in [(3, 1), (3, 2), (3, 4), (6, 2), (6, 4), (12, 4)] {
        let folder = tempfile::tempdir()?;
        let builder = Cluster::builder().gcs_replicas(3).gcs_shards(shards).gcs_folder(folder.path());
        let resources: &[_] = &[("CPU", 0.0)];
        let cluster = builder.start(&vec![resources; nodes])?;
        let rt = connect(&cluster)?;
        settle(&rt)?;
        let before = replicas(&rt)?;
        // The puts run one at a time, so that each write is one log entry.
        for key in 0..4_000 / effort.divisor {
            rt.kv_put(key.to_string(), "value", true)?;
        }
        let after = replicas(&rt)?;
        let ordered = busiest(&before, &after, &["LEADER"]);
        let stored = busiest(&before, &after, &["LEADER", "FOLLOWER"]);
        println!("| {nodes} | {shards} | {ordered:.0} % | {stored:.0} % |");
    }
    Ok(())
}
