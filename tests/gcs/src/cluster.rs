//! The processes of a cluster.
//!
//! Starts, kills and pauses processes, and reads their status. [`crate::trouble`] decides when. No other program can
//! take an address between a kill and a restart. All processes and folders are removed with the [`Cluster`].

use std::{
    io::{BufRead, BufReader},
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    thread,
    time::{Duration, Instant},
};

use actinic_actors::{
    gcs::{
        server::{ask_admin, AdminReply, AdminRequest, ReplicaSummary},
        RemoteGcs,
    },
    net::Membership,
};
use actinic_gcs::replica::ReplicaId;
use tempfile::TempDir;

use crate::{
    replica::{Spec, READY},
    PATIENCE,
};

/// The number of processes in each cluster.
pub const REPLICAS: usize = 3;
/// The interval between two polls of a condition.
const LOOK: Duration = Duration::from_millis(5);

/// Polls until `look` returns a value.
///
/// # Panics
/// After [`PATIENCE`].
pub fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let since = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(since.elapsed() < PATIENCE, "timeout: {what}");
        thread::park_timeout(LOOK);
    }
}

/// The information for connecting clients to a cluster.
#[derive(Clone, Debug)]
pub struct Contacts {
    /// The id of the cluster.
    pub membership: Membership,
    /// The addresses of each shard's replicas.
    pub shards: Vec<Vec<String>>,
}

impl Contacts {
    /// A client, once every shard has a leader.
    #[must_use]
    pub fn client(&self) -> RemoteGcs {
        eventually("every shard has a leader", || RemoteGcs::connect(&self.membership, self.shards.clone()).ok())
    }
}

/// A cluster.
pub struct Cluster {
    program: PathBuf,
    root: TempDir,
    specs: Vec<Spec>,
    children: Vec<Option<Child>>,
    contacts: Contacts,
}

impl Cluster {
    /// Starts a cluster of processes that run `program`, each with a replica of each shard. Waits until all replicas
    /// are open.
    #[must_use]
    pub fn start(program: impl AsRef<Path>, shards: usize) -> Self {
        let mut cluster = Self::prepare(program, shards);
        cluster.spawn_all();
        cluster
    }

    /// A cluster without running processes.
    #[must_use]
    pub fn prepare(program: impl AsRef<Path>, shards: usize) -> Self {
        let root = TempDir::new().unwrap();
        let members: Vec<String> = (0..REPLICAS).map(|_| free_address()).collect();
        let cluster = 0xac71;
        let token = Some("open sesame".to_owned());
        let spec = |place: usize| Spec {
            cluster,
            token: token.clone(),
            replica: place as u64 + 1,
            shards,
            members: members.clone(),
            folder: root.path().join((place + 1).to_string()),
            small: false,
        };
        let specs = (0..REPLICAS).map(spec).collect();
        let membership = Membership::new(u128::from(cluster), token.clone()).unwrap();
        let contacts = Contacts { membership, shards: vec![members.clone(); shards] };
        let children = (0..REPLICAS).map(|_| None).collect();
        Self { program: program.as_ref().to_owned(), root, specs, children, contacts }
    }

    /// The information for connecting clients.
    #[must_use]
    pub fn contacts(&self) -> &Contacts {
        &self.contacts
    }

    /// The configuration of a process.
    #[must_use]
    pub fn spec(&self, place: usize) -> &Spec {
        &self.specs[place]
    }

    /// The configuration of a process, to be changed before its start.
    pub fn spec_mut(&mut self, place: usize) -> &mut Spec {
        &mut self.specs[place]
    }

    /// A folder that is removed with the cluster.
    #[must_use]
    pub fn root(&self) -> &Path {
        self.root.path()
    }

    /// The command that runs a process with this configuration.
    #[must_use]
    pub fn command(&self, spec: &Spec) -> Command {
        let mut command = Command::new(&self.program);
        command.arg(serde_json::to_string(spec).unwrap());
        command
    }

    /// Runs a process that must fail. Returns its output.
    #[must_use]
    pub fn refusal(&self, spec: &Spec) -> String {
        let Output { status, stdout, stderr } = self.command(spec).stdin(Stdio::null()).output().unwrap();
        let said = String::from_utf8_lossy(&stderr).into_owned();
        assert!(!status.success() && stdout.is_empty(), "it must not start: {said}");
        said
    }

    /// Starts all stopped processes, and waits until they are open.
    pub fn spawn_all(&mut self) {
        let missing: Vec<usize> = (0..REPLICAS).filter(|place| !self.runs(*place)).collect();
        for place in &missing {
            self.launch(*place, self.command(&self.specs[*place]));
        }
        for place in &missing {
            self.wait_until_open(*place);
        }
    }

    /// Starts a process, and waits until it is open.
    pub fn spawn(&mut self, place: usize) {
        self.launch(place, self.command(&self.specs[place]));
        self.wait_until_open(place);
    }

    /// Like [`Cluster::spawn`], but with another command that runs the same program in the end.
    pub fn spawn_by(&mut self, place: usize, command: Command) {
        self.launch(place, command);
        self.wait_until_open(place);
    }

    fn launch(&mut self, place: usize, mut command: Command) {
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        self.children[place] = Some(child);
    }

    fn wait_until_open(&mut self, place: usize) {
        let child = self.children[place].as_mut().unwrap();
        let mut line = String::new();
        // The thread ends with the process.
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line.trim(), READY, "process {place} does not open its replicas; the reason is printed above");
    }

    /// Whether a process was started and not killed.
    #[must_use]
    pub fn runs(&self, place: usize) -> bool {
        self.children[place].is_some()
    }

    /// The id of a running process that has not ended by itself.
    pub fn process(&mut self, place: usize) -> u32 {
        let child = self.children[place].as_mut().unwrap();
        assert_eq!(child.try_wait().unwrap(), None, "process {place} has ended");
        child.id()
    }

    /// Kills these processes with `kill -9`.
    pub fn kill(&mut self, places: &[usize]) {
        let mut children: Vec<Child> = places.iter().filter_map(|place| self.children[*place].take()).collect();
        for child in &mut children {
            child.kill().unwrap();
        }
        for child in &mut children {
            child.wait().unwrap();
        }
    }

    /// Pauses a process with `SIGSTOP`, and continues it with `SIGCONT` after this time. Its connections stay open. A
    /// shell sends the signals, so the process continues even if this one is killed.
    pub fn pause(&mut self, place: usize, pause: Duration) {
        let process = self.process(place).to_string();
        let seconds = format!("{:.3}", pause.as_secs_f64());
        let script = "kill -STOP \"$0\" && sleep \"$1\"; kill -CONT \"$0\"";
        assert!(Command::new("sh").args(["-c", script, &process, &seconds]).status().unwrap().success());
    }

    /// The status of a process's replicas. `None` if it does not answer.
    #[must_use]
    pub fn status(&self, place: usize) -> Option<Vec<ReplicaSummary>> {
        match ask_admin(&self.specs[place].members[place], &self.contacts.membership, &AdminRequest::Status) {
            Ok(AdminReply::Status(replicas)) => Some(replicas),
            _ => None,
        }
    }

    /// The status of a process's replica of a shard.
    #[must_use]
    pub fn replica(&self, place: usize, shard: usize) -> Option<ReplicaSummary> {
        self.status(place)?.into_iter().find(|replica| replica.shard == shard)
    }

    /// The running process that considers itself the leader of a shard.
    #[must_use]
    pub fn leader(&self, shard: usize) -> Option<usize> {
        let leads = |place: &usize| {
            let replica = self.replica(*place, shard);
            replica.is_some_and(|replica| replica.leader == Some(replica.id))
        };
        (0..REPLICAS).filter(|place| self.runs(*place)).find(leads)
    }

    /// Moves the leadership of a shard to a process.
    pub fn make_leader(&self, shard: usize, place: usize) {
        let ask = AdminRequest::Transfer { shard, to: Some(ReplicaId(place as u64 + 1)) };
        eventually("the leadership is handed over", || {
            let leader = self.leader(shard)?;
            if leader != place {
                let _ = ask_admin(&self.specs[leader].members[leader], &self.contacts.membership, &ask);
            }
            (leader == place).then_some(())
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.children.iter_mut().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// An unused address of this machine. On Linux every address in 127.0.0.0/8 belongs to the machine, and clients connect
/// from 127.0.0.1. So a port at another address stays free between a kill and a restart.
fn free_address() -> String {
    use std::hash::{BuildHasher, RandomState};
    let drawn = RandomState::new().hash_one(()).to_le_bytes();
    let elsewhere = Ipv4Addr::new(127, drawn[0].max(1), drawn[1], drawn[2].clamp(1, 254));
    let ip = if cfg!(target_os = "linux") { elsewhere } else { Ipv4Addr::LOCALHOST };
    TcpListener::bind((ip, 0)).unwrap().local_addr().unwrap().to_string()
}
