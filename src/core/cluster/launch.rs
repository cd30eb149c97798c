//! The description of a node. A new node process receives it in its environment.

use std::{io, os::unix::process::CommandExt, path::PathBuf, process::Command};

use actinic_actors::node::{self, worker_pool::ROLE, NodeOptions};
use rustix::process::{wait, WaitOptions};
use serde::{Deserialize, Serialize};

use super::{local::NodeDashboard, role::NodeRole, NodeCard, NodeError, NodeSettings};

/// Everything that a process needs to run as a node. The serialised form extends that of the engine's `Role::Node`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct NodeLaunch {
    pub(super) settings: NodeSettings,
    /// The folder of the log; `None` for standard error.
    pub(super) log: Option<PathBuf>,
    #[serde(default)]
    pub(super) options: NodeOptions,
    /// Whether the process replaces a node that was declared dead. In that case, no parent waits for the result of the start.
    #[serde(default)]
    pub(super) is_successor: bool,
}

/// The role of a process, in the form of the engine's `Role`.
#[derive(Serialize, Deserialize)]
pub(super) enum ProcessRole {
    Worker { socket: PathBuf, worker: actinic_gcs::WorkerId },
    Node(Box<NodeLaunch>),
}

impl NodeLaunch {
    /// The command that runs this executable as the node.
    pub(super) fn command(&self) -> io::Result<Command> {
        NodeRole::require();
        let name = match &self.settings.join {
            Some(join) => format!("actinic-node --join {join}"),
            None => "actinic-node --head".to_owned(),
        };
        let role = serde_json::to_string(&ProcessRole::Node(Box::new(self.clone())))?;
        let mut exe = std::env::current_exe()?;
        // An upgrade may have replaced the executable file; `/proc/self/exe` still works then.
        if !exe.exists() {
            exe = "/proc/self/exe".into();
        }
        let mut command = Command::new(exe);
        command.env(ROLE, role).env_remove("ACTINIC_ADDRESS").arg0(name);
        Ok(command)
    }

    /// Runs the node in this process. A node that is declared dead and may rejoin is replaced by a successor. The successor is started
    /// with `exec`, so that no thread or memory of the dead node remains.
    pub(super) fn run(self, ready: impl FnOnce(&NodeCard) -> io::Result<()>) -> Result<(), NodeError> {
        if self.is_successor {
            // Reaps the workers of the predecessor.
            while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        }
        let mut dashboard = NodeDashboard::of(&self.settings);
        let ended = node::run_with(self.settings, self.options.clone(), |card| {
            dashboard.start(card)?;
            ready(card)
        });
        let Some(settings) = dashboard.end(ended)? else { return Ok(()) };
        let mut successor = Self { settings, is_successor: true, ..self };
        successor.options.may_found = false;
        let error = successor.command()?.exec();
        Err(NodeError::Fenced(format!("it was declared dead, and cannot start again: {error}")))
    }
}
