//! `actinic run`: a cluster that ends with its program. It runs on this machine, or on the machines of a Slurm step.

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
    state::{JobRow, State, StateQuery},
};
use clap::Args;

use self::{
    allocation::{describe_job, Allocation},
    signals::Signals,
};
use crate::{exit_with, Fallible, Outcome};

/// The exit code as a shell reports it.
fn code_of(status: ExitStatus) -> u8 {
    if let Some(code) = status.code() {
        return code as u8;
    }
    match status.signal() {
        Some(signal) => (128 + signal) as u8,
        None => 1,
    }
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
    /// Runs the program on the cluster at the address `cluster`. The outcome is the program's exit code, or the failure of a job.
    fn program_on(&self, cluster: &str, signals: &mut Signals) -> Outcome {
        let dashboard = match &self.dashboard {
            Some(address) => Some(serve_dashboard(cluster, address)?),
            None => None,
        };
        if let Some(dashboard) = &dashboard {
            eprintln!("actinic: dashboard at {}", dashboard.login_link(Permission::Full));
        }
        let mut program = Command::new(&self.command[0]);
        program.args(&self.command[1..]).env("ACTINIC_ADDRESS", cluster);
        let ended = signals.pass_to(program);
        let status = ended.map_err(|error| format!("cannot start {}: {error}", self.command[0].display()))?;
        if status.success()
            && let Some(job) =
                State::connect(cluster)?.list::<JobRow>(&StateQuery::new().filter("state=failed"))?.rows.pop()
        {
            return Err(format!("job {} has failed: {}", job.id.0, job.detail.unwrap_or_default()).into());
        }
        exit_with(code_of(status))
    }
}

fn serve_dashboard(cluster: &str, address: &str) -> Fallible<Dashboard> {
    let state = State::connect(cluster)?;
    let dashboard = Dashboard::start(state, address);
    Ok(dashboard.map_err(|error| format!("cannot serve the dashboard at {address}: {error}"))?)
}

/// An equal share of the CPUs of this process, and at least one.
fn cpus_for_each(nodes: usize) -> f64 {
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    (cpus / nodes).max(1) as f64
}

pub(crate) fn run(run: &Run) -> Outcome {
    let variable = |name: &str| std::env::var(name).ok();
    if run.nodes.is_none()
        && let Some(allocation) = Allocation::of(variable, describe_job)
    {
        return step::run(run, &allocation);
    }
    let nodes = usize::from(run.nodes.unwrap_or(1));
    let cpus = run.num_cpus.unwrap_or_else(|| cpus_for_each(nodes));
    let replicas = if nodes >= 3 { 3 } else { 1 };
    let history_folder = run_folder()?;
    let builder = Cluster::builder().gcs_replicas(replicas).history_folder(history_folder);
    let resources: &[(&str, f64)] = &[("CPU", cpus)];
    let cluster = builder.start(&vec![resources; nodes])?;
    let mut signals = Signals::catch()?;
    run.program_on(cluster.address(), &mut signals)
}
