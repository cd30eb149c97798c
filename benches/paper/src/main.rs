//! Makes the figures and tables of the Ray paper (Moritz et al., OSDI 2018) with Actinic, as one HTML page.
//!
//! The figures of the runtime come from the programs `actinic-bench` and `actinic-scale`, which must be in this program's folder. Other
//! tools are measured in the same run if `peers/install.sh` has installed them. If a section fails, the page shows its error, and the
//! other sections still run.

mod allreduce;
mod learning;
mod page;
mod programs;
mod runtime;
mod serving;
mod sgd;
mod tuning;

use std::{path::PathBuf, process::ExitCode};

use clap::Parser;

use self::page::{Block, Section, Source::*};

type Outcome<T = Vec<Block>> = actinic_bench_harness::Outcome<T>;

/// The figures and tables of the Ray paper with Actinic, as one HTML page
#[derive(Parser)]
struct Options {
    /// The sections to make, such as 12a,table-4. The default is all
    #[arg(long, value_delimiter = ',', value_parser = SECTIONS.map(|section| section.id))]
    only: Vec<String>,
    /// Tiny sizes and no other tools: shows that all runs, and measures nothing
    #[arg(long)]
    quick: bool,
    /// The folder of index.html
    #[arg(long, default_value = "paper")]
    out: PathBuf,
    /// The folder that peers/install.sh has filled
    #[arg(long)]
    peers: Option<PathBuf>,
    /// The size of the largest allreduce in Figure 12a
    #[arg(long, default_value_t = 1 << 30)]
    allreduce_bytes_max: usize,
}

impl Options {
    /// Returns `quick` with `--quick`, and `full` otherwise.
    fn size<T>(&self, quick: T, full: T) -> T {
        if self.quick {
            quick
        } else {
            full
        }
    }
}

const SECTIONS: [Section; 17] = [
    Section {
        id: "8a",
        title: "Figure 8a: locality",
        paper: "1,000 tasks with one random input on two nodes. Without locality they are 10 to 100 times slower at 10 to 100 MB; \
                with it, the latency does not depend on the size.",
        parts: &[(Measured, runtime::locality), (Simulated, runtime::simulated_locality)],
    },
    Section {
        id: "8b",
        title: "Figure 8b: empty tasks",
        paper: "Linear up to 1.8 million tasks a second on 100 nodes: 18,000 for each node.",
        parts: &[(Measured, runtime::empty_tasks), (Simulated, runtime::simulated_empty_tasks)],
    },
    Section {
        id: "9",
        title: "Figure 9: the object store",
        paper: "One client writes over 15 GB/s of large objects, and 18,000 small ones a second.",
        parts: &[(Measured, runtime::object_store)],
    },
    Section {
        id: "10a",
        title: "Figure 10a: a replica of the control store is lost",
        paper: "A replica is killed and joins again. No client waits for more than 30 ms.",
        parts: &[(Measured, runtime::failover)],
    },
    Section {
        id: "10b",
        title: "Figure 10b: the memory of the control store",
        paper: "50 million empty tasks. With flushing the memory is bounded; without, it grows until the system stalls.",
        parts: &[(Measured, runtime::flushing)],
    },
    Section {
        id: "11",
        title: "Figures 11a and 11b: recovery of tasks and actors",
        paper: "Chains of 100 ms tasks keep their throughput for each node while nodes are removed and added. Of 2,000 actors on ten \
                nodes, 400 are recovered: 500 methods run again with checkpoints, 10,000 without.",
        parts: &[(Measured, runtime::recovery)],
    },
    Section {
        id: "12a",
        title: "Figure 12a: allreduce",
        paper: "On 16 nodes, 1.5 times as fast as OpenMPI for 100 MB, and twice for 1 GB. OpenMPI is faster for small objects.",
        parts: &[(Measured, allreduce::figure)],
    },
    Section {
        id: "12b",
        title: "Figure 12b: allreduce with a slow scheduler",
        paper: "A few milliseconds of added latency double the time of an allreduce.",
        parts: &[(Simulated, runtime::simulated_allreduce)],
    },
    Section {
        id: "13",
        title: "Figure 13: distributed SGD",
        paper: "ResNet-101 on up to 64 GPUs with a sharded parameter server: as fast as Horovod, within 10 % of distributed TensorFlow.",
        parts: &[(Measured, sgd::figure)],
    },
    Section {
        id: "table-3",
        title: "Table 3: serving within the program, and over HTTP",
        paper: "Batches of 64 states. For 4 KB each, 6,200 states a second with an actor and 4,400 with Clipper; for 100 KB, 6,900 \
                and 290.",
        parts: &[(Measured, serving::table)],
    },
    Section {
        id: "table-4",
        title: "Table 4: simulation",
        paper: "Pendulum steps a second on 1, 16 and 256 CPUs: 22.6 k, 208 k and 2.16 M in bulk-synchronous rounds; 22.3 k, 290 k \
                and 4.03 M as asynchronous tasks.",
        parts: &[(Measured, learning::simulation), (Simulated, runtime::simulated_simulation)],
    },
    Section {
        id: "14a",
        title: "Figure 14a: evolution strategies",
        paper: "Humanoid on up to 8,192 cores: each doubling of the cores is 1.6 times as fast.",
        parts: &[(Measured, learning::evolution_on_humanoid), (Measured, learning::evolution)],
    },
    Section {
        id: "14b",
        title: "Figure 14b: PPO",
        paper: "Humanoid: ahead of an MPI implementation at every scale, with fewer GPUs.",
        parts: &[(Measured, learning::ppo_on_humanoid), (Measured, learning::ppo)],
    },
    Section { id: "node-loss", title: "PPO on a cluster that loses a node", paper: "", parts: &[(Measured, learning::node_loss)] },
    Section { id: "algorithms", title: "Other algorithms and problems", paper: "", parts: &[(Measured, learning::algorithms)] },
    Section { id: "envs", title: "Environments", paper: "", parts: &[(Measured, learning::environments)] },
    Section { id: "tune", title: "Hyperparameter search", paper: "", parts: &[(Measured, tuning::table)] },
];

fn main() -> Outcome<ExitCode> {
    let options = Options::parse();
    std::fs::create_dir_all(&options.out)?;
    let mut finished_sections = Vec::new();
    let mut failures = 0;
    let page = options.out.join("index.html");
    let machine = page::machine(options.quick);
    for section in &SECTIONS {
        let is_selected = options.only.is_empty() || options.only.iter().any(|id| id == section.id);
        if !is_selected {
            continue;
        }
        println!("\n== {}", section.title);
        let mut parts = Vec::new();
        for (source, make) in section.parts {
            let blocks = match make(&options) {
                Ok(blocks) => blocks,
                Err(error) => {
                    failures += 1;
                    vec![Block::Failure(error.to_string())]
                }
            };
            for block in &blocks {
                block.print();
            }
            parts.push((*source, blocks));
        }
        finished_sections.push((section, parts));
        std::fs::write(&page, page::html(&machine, &finished_sections))?;
    }
    println!("\nwritten: {}; {failures} parts have failed", page.display());
    Ok(if failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
