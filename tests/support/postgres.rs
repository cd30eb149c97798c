//! A PostgreSQL server for one test.

use std::{
    os::unix::{fs::PermissionsExt, process::CommandExt},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use crate::processes::wait_until;

/// A server with a Unix socket in a folder of its own. It ends with the process of the test.
pub(crate) struct Server {
    pub(crate) folder: tempfile::TempDir,
    programs: PathBuf,
    shell: Option<Child>,
    /// Further arguments for the next start.
    pub(crate) options: String,
}

impl Server {
    /// `None` if PostgreSQL is not installed.
    pub(crate) fn start(test: &str) -> Option<Self> {
        let versions = std::fs::read_dir("/usr/lib/postgresql")
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path().join("bin"));
        let path = std::env::var_os("PATH").unwrap_or_default();
        let Some(programs) = versions.chain(std::env::split_paths(&path)).find(|folder| folder.join("initdb").exists())
        else {
            crate::skips::passed_over(test, "PostgreSQL is not installed");
            return None;
        };
        let mut server = Self { folder: tempfile::tempdir().unwrap(), programs, shell: None, options: String::new() };
        if rustix::process::geteuid().is_root() {
            std::os::unix::fs::chown(server.folder.path(), Some(UNPRIVILEGED), Some(UNPRIVILEGED)).unwrap();
        }
        std::fs::set_permissions(server.folder.path(), std::fs::Permissions::from_mode(0o700)).unwrap();
        assert!(server.shell("\"$0/initdb\" -N -A trust -U actinic -D data").status().unwrap().success());
        server.run();
        Some(server)
    }

    pub(crate) fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(&self.programs).current_dir(self.folder.path());
        shell.env("LC_ALL", "C").stdout(Stdio::null()).stderr(Stdio::null());
        if rustix::process::geteuid().is_root() {
            shell.uid(UNPRIVILEGED).gid(UNPRIVILEGED);
        }
        shell
    }

    pub(crate) fn run(&mut self) {
        let script =
            "\"$0/postgres\" -D data -k \"$PWD\" -c listen_addresses= $1 & cat > /dev/null; kill -QUIT $!; wait";
        self.shell =
            Some(self.shell(script).arg(&self.options).stdin(Stdio::piped()).process_group(0).spawn().unwrap());
        wait_until("the server is ready", || {
            self.shell("\"$0/pg_isready\" -U actinic -h \"$PWD\"").status().unwrap().success()
        });
    }

    /// Ends the server without a checkpoint, as in a crash.
    pub(crate) fn crash(&mut self) {
        if let Some(shell) = &mut self.shell.take() {
            drop(shell.wait());
        }
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres:///postgres?user=actinic&host={}", self.folder.path().display())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.crash();
    }
}

/// PostgreSQL refuses to run as root.
const UNPRIVILEGED: u32 = 65_534;
