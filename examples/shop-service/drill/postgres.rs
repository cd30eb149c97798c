//! A PostgreSQL server for one run of a program. It listens only on a Unix socket in a temporary folder.
//!
//! The server runs under a shell. The shell ends the server when its own stdin closes, so the server also ends if the program is killed.

use std::{
    fs::{self, File},
    io::{self, Read},
    os::unix::{fs::PermissionsExt, process::CommandExt},
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

/// The user and group id of the server if this program runs as root. PostgreSQL refuses to run as root.
const UNPRIVILEGED: u32 = 65_534;

pub(crate) struct Postgres {
    programs: PathBuf,
    folder: tempfile::TempDir,
    shell: Option<Child>,
}

impl Postgres {
    /// Fails with `NotFound` if PostgreSQL is not installed.
    pub(crate) fn start() -> io::Result<Self> {
        let mut folders = Vec::new();
        if let Ok(debian_versions) = fs::read_dir("/usr/lib/postgresql") {
            folders.extend(debian_versions.flatten().map(|version| version.path().join("bin")));
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        folders.extend(std::env::split_paths(&path));
        let Some(programs) = folders.into_iter().find(|folder| folder.join("initdb").exists()) else {
            return Err(io::Error::new(io::ErrorKind::NotFound, "PostgreSQL is not installed: `initdb` is missing"));
        };
        let folder = tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o700)).tempdir()?;
        if rustix::process::geteuid().is_root() {
            std::os::unix::fs::chown(folder.path(), Some(UNPRIVILEGED), Some(UNPRIVILEGED))?;
        }
        let mut server = Self { programs, folder, shell: None };
        let status = server.shell(r#""$0/initdb" --no-sync -A trust -U actinic -E UTF8 -D data"#)?.status()?;
        if !status.success() {
            return Err(server.failure());
        }
        server.restart()?;
        Ok(server)
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://actinic@/postgres?host={}", self.folder.path().display())
    }

    /// Ends the server without a checkpoint, as in a crash, and starts it again.
    pub(crate) fn restart(&mut self) -> io::Result<()> {
        self.crash();
        let script = r#""$0/postgres" -D data -k "$PWD" -c listen_addresses= & cat >/dev/null; kill -QUIT $!; wait"#;
        let shell = self.shell(script)?.stdin(Stdio::piped()).spawn()?;
        self.shell = Some(shell);
        let began = Instant::now();
        while !self.is_ready()? {
            if began.elapsed() > Duration::from_secs(60) {
                return Err(self.failure());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    fn is_ready(&self) -> io::Result<bool> {
        let status = self.shell(r#""$0/pg_isready" -q -U actinic -d postgres -h "$PWD""#)?.status()?;
        Ok(status.success())
    }

    /// The output of `psql`.
    #[allow(dead_code, reason = "the benchmarks share this file")]
    pub(crate) fn query(&self, sql: &str) -> io::Result<String> {
        let mut psql = self.shell(r#""$0/psql" -X -U actinic -d postgres -h "$PWD" -Atc "$1""#)?;
        let output = psql.arg(sql).stdout(Stdio::piped()).output()?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Runs a query in a transaction, which stays open until the stdin of the returned process is closed.
    #[allow(dead_code, reason = "the benchmarks share this file")]
    pub(crate) fn begin_report(&self, sql: &str) -> io::Result<Child> {
        let mut psql = self.shell(r#""$0/psql" -X -U actinic -d postgres -h "$PWD" -Atq -c BEGIN -c "$1" -f -"#)?;
        let mut report = psql.arg(sql).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        if let Some(output) = &mut report.stdout {
            // The first byte of the result shows that the query has run.
            output.read_exact(&mut [0])?;
        }
        Ok(report)
    }

    fn crash(&mut self) {
        if let Some(mut shell) = self.shell.take() {
            // `wait` first closes the shell's stdin, which ends the server.
            let _ = shell.wait();
        }
    }

    /// A command that runs `script` in the server's folder. In the script, `$0` is the folder of PostgreSQL's programs.
    fn shell(&self, script: &str) -> io::Result<Command> {
        let log = File::options().create(true).append(true).open(self.folder.path().join("log"))?;
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", script]).arg(&self.programs).current_dir(self.folder.path()).process_group(0);
        shell.env_clear().env("PATH", "/usr/bin:/bin").stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        if rustix::process::geteuid().is_root() {
            shell.uid(UNPRIVILEGED).gid(UNPRIVILEGED);
        }
        Ok(shell)
    }

    fn failure(&self) -> io::Error {
        let log = fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
        io::Error::other(format!("PostgreSQL has not started in {}:\n{log}", self.folder.path().display()))
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.crash();
    }
}
