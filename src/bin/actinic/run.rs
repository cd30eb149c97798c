//! `actinic run`: a cluster that ends with its program, on this machine or on those of a Slurm step.

#[path = "run/allocation.rs"]
mod allocation;
#[path = "run/rendezvous.rs"]
mod rendezvous;
#[path = "run/signals.rs"]
mod signals;
#[path = "run/step.rs"]
mod step;

use std::{
    ffi::OsString,
    os::unix::process::ExitStatusExt,
    process::{Command, ExitStatus},
    thread,
};

use actinic::{
    cluster::{run_folder, Cluster},
    dashboard::{Dashboard, Permission},
    state::State,
};
use clap::Args;

use self::{
    allocation::{describe_job, Allocation},
    signals::Signals,
};
use crate::{exit_with, Fallible, Outcome};

/// The exit code as a shell reports it.
fn code_of(status: ExitStatus) -> u8 {
    status.code().or(status.signal().map(|signal| 128 + signal)).unwrap_or(1) as u8
}

#[derive(Args)]
pub(crate) struct Run {
    /// The number of nodes, all on this machine. The default is 1; under srun, it is one node for each task
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256))]
    nodes: Option<u16>,
    /// The CPUs of each node. By default the nodes share those of this process, with at least one each; under srun, each has
    /// those of its task
    #[arg(long, value_parser = crate::start::units)]
    num_cpus: Option<f64>,
    /// Under srun: how long the tasks wait for each other
    #[arg(long, default_value = "60", value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..))]
    join_wait: u64,
    /// Serves the dashboard while the program runs
    #[arg(long, value_name = "IP:PORT", num_args = 0..=1, default_missing_value = "127.0.0.1:0")]
    dashboard: Option<String>,
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    command: Vec<OsString>,
}

impl Run {
    /// Runs the program on the cluster at this address. Its exit code is the outcome.
    fn program_on(&self, cluster: &str, signals: &mut Signals) -> Outcome {
        let serve = |address| -> Fallible<Dashboard> {
            Ok(Dashboard::start(State::connect(cluster)?, address)
                .map_err(|error| format!("cannot serve the dashboard at {address}: {error}"))?)
        };
        let dashboard = self.dashboard.as_ref().map(serve).transpose()?;
        if let Some(dashboard) = &dashboard {
            eprintln!("actinic: dashboard at {}", dashboard.login_link(Permission::Full));
        }
        let mut program = Command::new(&self.command[0]);
        program.args(&self.command[1..]).env("ACTINIC_ADDRESS", cluster);
        let ended = signals.pass_to(program);
        exit_with(code_of(ended.map_err(|error| format!("cannot start {}: {error}", self.command[0].display()))?))
    }
}

pub(crate) fn run(run: &Run) -> Outcome {
    let variable = |name: &str| std::env::var(name).ok();
    if let Some(allocation) = run.nodes.is_none().then(|| Allocation::of(variable, describe_job)).flatten() {
        return step::run(run, &allocation);
    }
    let nodes = usize::from(run.nodes.unwrap_or(1));
    let cpus =
        run.num_cpus.unwrap_or_else(|| (thread::available_parallelism().map_or(1, usize::from) / nodes).max(1) as f64);
    let builder = Cluster::builder().gcs_replicas(if nodes >= 3 { 3 } else { 1 }).history_folder(run_folder()?);
    let cluster = builder.start(&vec![&[("CPU", cpus)][..]; nodes])?;
    run.program_on(cluster.address(), &mut Signals::catch()?)
}
