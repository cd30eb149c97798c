//! The processor time of node processes after their only job has ended.

use std::{collections::BTreeMap, fs, path::PathBuf, thread::sleep};

use actinic::{cluster::Cluster, prelude::*};
use actinic_bench_harness::cluster::connect;

use crate::{Effort, Outcome};

/// The processor time of each thread of a process, in nanoseconds. The process's own total is too coarse: it counts ticks of 10 ms.
struct ThreadTimes(BTreeMap<PathBuf, u64>);

impl ThreadTimes {
    fn of(process: u32) -> Outcome<Self> {
        let mut times = BTreeMap::new();
        for thread in fs::read_dir(format!("/proc/{process}/task"))? {
            let path = thread?.path();
            // The thread may have ended.
            let Ok(statistics) = fs::read_to_string(path.join("schedstat")) else { continue };
            let (used_ns, _) = statistics.split_once(' ').ok_or("/proc has an unknown format")?;
            let used_ns = used_ns.parse()?;
            times.insert(path, used_ns);
        }
        Ok(Self(times))
    }

    fn of_nodes(cluster: &mut Cluster) -> Outcome<Vec<Self>> {
        cluster.nodes().iter().map(|node| Self::of(node.pid())).collect()
    }

    fn since(&self, earlier: &Self) -> Duration {
        let used_ns = self.0.iter().map(|(thread, ns)| ns - earlier.0.get(thread).unwrap_or(&0));
        Duration::from_nanos(used_ns.sum())
    }
}

pub(crate) fn run(effort: Effort) -> Outcome<()> {
    let duration = Duration::from_secs(2) / effort.divisor;
    println!("\n| idle cluster | each node's share of a core, from the head on |\n|---|--:|");
    for (name, nodes) in [("one node", 1), ("four nodes, three with replicas", 4)] {
        let default_resources: &[_] = &[];
        let mut cluster = Cluster::builder().gcs_replicas(3).start(&vec![default_resources; nodes])?;
        let rt = connect(&cluster)?;
        rt.put(Tensor::<u8>::zeros([1 << 20]))?;
        drop(rt);
        sleep(duration);
        let before = ThreadTimes::of_nodes(&mut cluster)?;
        sleep(duration);
        let after = ThreadTimes::of_nodes(&mut cluster)?;
        let mut shares = Vec::new();
        for (after, before) in after.iter().zip(&before) {
            let share = after.since(before).div_duration_f64(duration);
            shares.push(format!("{:.1} %", 100.0 * share));
        }
        println!("| {name} | {} |", shares.join(", "));
    }
    Ok(())
}
