//! The processor time of node processes after their only job has ended.

use std::{fs, thread::sleep};

use actinic::{cluster::Cluster, prelude::*};

use crate::{Effort, Outcome};

/// The user and system time of a process.
fn used_seconds(process: u32) -> Outcome<f64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').ok_or("/proc has an unknown format")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()?;
    Ok(ticks / rustix::param::clock_ticks_per_second() as f64)
}

pub(crate) fn run(effort: Effort) -> Outcome<()> {
    let duration = Duration::from_secs(20) / effort.divisor;
    println!("\n| idle cluster | each node's share of a core, from the head on |\n|---|--:|");
    for (name, nodes) in [("one node", 1), ("four nodes, three with replicas", 4)] {
        let mut cluster = Cluster::builder().gcs_replicas(3).start(&vec![&[][..]; nodes])?;
        Runtime::builder().address(cluster.address()).init()?.put(Tensor::<u8>::zeros([1 << 20]))?;
        sleep(duration / 4);
        let mut used = || cluster.nodes().iter().map(|node| used_seconds(node.pid())).collect::<Outcome<Vec<_>>>();
        let before = used()?;
        sleep(duration);
        let share = |(after, before): (f64, f64)| format!("{:.1} %", 100.0 * (after - before) / duration.as_secs_f64());
        println!("| {name} | {} |", used()?.into_iter().zip(before).map(share).collect::<Vec<_>>().join(", "));
    }
    Ok(())
}
