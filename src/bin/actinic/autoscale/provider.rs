//! Starts and stops instances: as processes of this machine, by commands of the user, or as pods.
//!
//! Each command runs in a process group of its own. So Ctrl-C ends only the autoscaler, and its nodes keep running.

use std::{
    future::Future,
    process::Stdio,
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors::{autoscaler::Instance, protocol::run_dir::find};
use actinic_gcs::{resources::GPU, NodeId};
use rustix::process::{kill_process, kill_process_group, Pid, Signal};
use tokio::{
    process::Command,
    time::{sleep, timeout},
};

use super::{
    blocking,
    config::{AutoscaleConfig, ProviderConfig},
    kubernetes::{Kubernetes, ListedPod},
    ClusterAccess,
};

/// How long a process may take to end before it gets SIGKILL.
const END_GRACE: Duration = Duration::from_secs(30);

pub(super) struct Provider {
    config: AutoscaleConfig,
    backend: ProviderBackend,
}

enum ProviderBackend {
    Local,
    Command { start: String, stop: String },
    Kubernetes(Arc<Kubernetes>),
}

impl Provider {
    pub(super) fn new(config: AutoscaleConfig) -> Result<Self, String> {
        let backend = match &config.provider {
            ProviderConfig::Local => ProviderBackend::Local,
            ProviderConfig::Command { start, stop } => {
                ProviderBackend::Command { start: start.clone(), stop: stop.clone() }
            }
            ProviderConfig::Kubernetes(api) => {
                let api = Kubernetes::new(api, &config.kinds)?;
                ProviderBackend::Kubernetes(Arc::new(api))
            }
        };
        Ok(Self { config, backend })
    }

    /// The instances that exist. Only Kubernetes can list them.
    pub(super) async fn list(&self) -> Result<Vec<ListedPod>, String> {
        let ProviderBackend::Kubernetes(api) = &self.backend else { return Ok(Vec::new()) };
        let api = api.clone();
        blocking(move || api.list()).await
    }

    /// Starts an instance. A start command may return at once, or run as long as its node. The command is ended when `abandoned`
    /// completes.
    pub(super) async fn start(
        &self,
        instance: &Instance,
        access: &ClusterAccess,
        abandoned: impl Future<Output = ()>,
    ) -> Result<(), String> {
        let kind = &self.config.kinds[&instance.kind];
        let options = kind.options(instance);
        let mut command = match &self.backend {
            ProviderBackend::Local => {
                // An upgrade may have replaced the executable file; `/proc/self/exe` still works then.
                let exe = std::env::current_exe().ok().filter(|exe| exe.exists());
                let mut command = Command::new(exe.unwrap_or_else(|| "/proc/self/exe".into()));
                command.arg("start");
                // Without this option, each node would detect all GPUs of the machine.
                if !kind.resources.contains_key(GPU) {
                    command.arg("--resource=GPU=0");
                }
                command.stdout(Stdio::null());
                command
            }
            ProviderBackend::Command { start, .. } => {
                let mut command = shell(start);
                command.args(["start", "--block"]);
                command
            }
            ProviderBackend::Kubernetes(api) => {
                // Escape `$`, since Kubernetes expands `$(NAME)` in arguments and turns `$$` into `$`.
                let escaped_options = options.iter().map(|option| option.replace('$', "$$"));
                let args: Vec<String> = escaped_options.chain(kind.args.iter().cloned()).collect();
                let api = api.clone();
                let instance = instance.clone();
                return blocking(move || api.create(&instance, &args)).await;
            }
        };
        let join = self.config.join.as_ref().unwrap_or(&access.join);
        command.arg("--join").arg(join).args(options).args(&kind.args);
        run(command, instance, access, abandoned).await.map_err(|why| format!("its start command {why}"))
    }

    /// Stops an instance. `node` is the last node that ran on the instance. That node is not a member of the cluster any more.
    pub(super) async fn stop(
        &self,
        instance: &Instance,
        node: Option<NodeId>,
        access: &ClusterAccess,
    ) -> Result<(), String> {
        match &self.backend {
            ProviderBackend::Local => match node {
                Some(node) => end_local(node).await,
                None => Ok(()),
            },
            ProviderBackend::Command { stop, .. } => {
                let limit = sleep(Duration::from_secs(self.config.start_seconds));
                run(shell(stop), instance, access, limit).await.map_err(|why| format!("its stop command {why}"))
            }
            ProviderBackend::Kubernetes(api) => {
                let api = api.clone();
                let instance = instance.clone();
                blocking(move || api.delete(&instance)).await
            }
        }
    }
}

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    // The last argument becomes `$0` of the script, so further arguments begin at `$1`.
    command.args(["-c", script, "sh"]);
    command
}

/// Runs a command to its end, or ends its process group when `limit` completes.
async fn run(
    mut command: Command,
    instance: &Instance,
    access: &ClusterAccess,
    limit: impl Future<Output = ()>,
) -> Result<(), String> {
    command.env("ACTINIC_INSTANCE", &instance.name).env("ACTINIC_KIND", &instance.kind);
    command.env("ACTINIC_TOKEN", &access.token).stdin(Stdio::null()).process_group(0);
    let mut child = command.spawn().map_err(|error| format!("cannot run: {error}"))?;
    tokio::select! {
        status = child.wait() => {
            let status = status.map_err(|error| format!("is lost: {error}"))?;
            if !status.success() {
                return Err(format!("has ended with {status}"));
            }
            return Ok(());
        }
        () = limit => {}
    }
    // The signals cannot hit another group, since the child's id is not reused before the child is reaped.
    for signal in [Signal::TERM, Signal::KILL] {
        // A child that has been reaped has no id, so a child that ends after SIGTERM gets no SIGKILL.
        let Some(group) = child.id().and_then(pid) else { break };
        let _ = kill_process_group(group, signal);
        let _ = timeout(END_GRACE, child.wait()).await;
    }
    Err("has not ended in time".to_owned())
}

fn pid(number: u32) -> Option<Pid> {
    let raw = i32::try_from(number).ok()?;
    Pid::from_raw(raw)
}

/// Waits for a node of this machine to end, and kills it if it hangs.
async fn end_local(node: NodeId) -> Result<(), String> {
    let began = Instant::now();
    loop {
        let nodes = blocking(|| find().map_err(|error| error.to_string())).await?;
        let found = nodes.iter().find(|found| found.card.node == node.to_string());
        let Some(process) = found.and_then(|found| pid(found.card.pid)) else { return Ok(()) };
        if began.elapsed() >= END_GRACE {
            return kill_process(process, Signal::KILL).map_err(|error| error.to_string());
        }
        sleep(Duration::from_millis(100)).await;
    }
}
