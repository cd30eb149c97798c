//! The share of the control store's writes that the busiest node handles. It is counted, so it does not depend on the machine.

use std::{collections::BTreeMap, thread::sleep, time::Instant};

use actinic::{
    cluster::Cluster,
    prelude::*,
    state::{ShardRow, StateQuery},
};

use crate::{Effort, Outcome};

/// Longer than a leader waits before it passes its role on.
const REST: Duration = Duration::from_secs(6);

fn replicas(rt: &Runtime) -> Outcome<Vec<ShardRow>> {
    Ok(rt.state().list::<ShardRow>(&StateQuery::new())?.rows)
}

/// Waits until no replica has changed its role for a while.
fn settle(rt: &Runtime) -> Outcome<()> {
    let mut roles = Vec::new();
    let mut since = Instant::now();
    while since.elapsed() < REST {
        let now: Vec<_> = replicas(rt)?.into_iter().map(|row| (row.shard, row.address, row.role)).collect();
        if now != roles {
            roles = now;
            since = Instant::now();
        }
        sleep(REST / 20);
    }
    Ok(())
}

/// The largest share of the new log entries among the nodes, counting the replicas in these roles.
fn busiest(before: &[ShardRow], after: &[ShardRow], roles: &[&str]) -> f64 {
    let new_entries = |row: &ShardRow| {
        let earlier = before.iter().find(|other| other.shard == row.shard && other.role == "LEADER");
        row.committed.zip(earlier.and_then(|earlier| earlier.committed)).map_or(0, |(now, then)| now - then)
    };
    let all: u64 = after.iter().filter(|row| row.role == "LEADER").map(new_entries).sum();
    let mut by_node: BTreeMap<&str, u64> = BTreeMap::new();
    for row in after.iter().filter(|row| roles.contains(&row.role.as_str())) {
        *by_node.entry(&row.address).or_default() += new_entries(row);
    }
    100.0 * by_node.into_values().max().unwrap_or(0) as f64 / all as f64
}

pub(crate) fn run(effort: Effort) -> Outcome<()> {
    println!("\n| nodes with folders | shards | writes that the busiest node orders | writes that it stores |\n|--:|--:|--:|--:|");
    for (nodes, shards) in [(3, 1), (3, 2), (3, 4), (6, 2), (6, 4), (12, 4)] {
        let folder = tempfile::tempdir()?;
        let builder = Cluster::builder().gcs_replicas(3).gcs_shards(shards).gcs_folder(folder.path());
        let cluster = builder.start(&vec![&[("CPU", 0.0)][..]; nodes])?;
        let rt = Runtime::builder().address(cluster.address()).init()?;
        settle(&rt)?;
        let before = replicas(&rt)?;
        // One at a time, so that each write is one entry.
        for key in 0..4_000 / effort.divisor {
            rt.kv_put(key.to_string(), "value", true)?;
        }
        let after = replicas(&rt)?;
        let [ordered, stored] = [&["LEADER"][..], &["LEADER", "FOLLOWER"]].map(|roles| busiest(&before, &after, roles));
        println!("| {nodes} | {shards} | {ordered:.0} % | {stored:.0} % |");
    }
    Ok(())
}
