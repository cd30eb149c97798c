//! Measures how long a client of the control store waits when the leader is killed, paused or isolated: Figure 10a of the paper.
//!
//! Three replicas run as processes with RocksDB and fsync. One client writes 512 bytes under a key of 25 bytes, one request at a
//! time. Meanwhile the current leader fails repeatedly. At the end every acknowledged write must be readable.
//!
//! | module | content |
//! |---|---|
//! | [`figures`] | statistics and goals |
//! | [`processes`] | the replicas |
//! | [`keeper`] | restores the state of the machine at the end |
//! | [`network`] | a network that can be cut |
//! | [`plot`] | the plot |

mod figures;
mod keeper;
mod network;
mod plot;
mod processes;

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use actinic_actors::gcs::RemoteGcs;
use actinic_gcs::tables::{KeyValueRead, KeyValueWrite, Reply};

use self::figures::{report, Episode, Measured};
pub(crate) use self::keeper::keep;
use self::keeper::Keeper;
use self::network::Network;
pub(crate) use self::processes::replica;
use self::processes::Processes;
use crate::row::Outcome;

/// The file name of the plot, in the current folder.
const PLOT: &str = "failover.svg";

/// A failure of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    /// Killed with `kill -9`, and started again later.
    Killed,
    /// Paused with `SIGSTOP`, and continued later. Its connections stay open, so only a timeout shows the failure.
    Paused,
    /// Isolated from the network, and connected again later. For other replicas this is like a pause. But the leader continues to
    /// run, and must notice that it no longer leads.
    Cut,
}

impl Trouble {
    fn name(self) -> &'static str {
        match self {
            Self::Killed => "leader killed (kill -9), then started again",
            Self::Paused => "leader paused (SIGSTOP), then continued",
            Self::Cut => "network cut (link down) around the leader, then mended",
        }
    }

    /// The number of failures, and the duration of each.
    fn count_and_duration(self, quick: bool) -> (usize, Duration) {
        if quick {
            return (1, Duration::from_millis(700));
        }
        match self {
            Self::Killed => (10, Duration::from_millis(1_200)),
            Self::Paused | Self::Cut => (5, Duration::from_millis(1_500)),
        }
    }
}

/// Measures all kinds of failures, prints the longest waits and writes the plot.
///
/// # Errors
/// If a replica does not start, an answer is missing, or an acknowledged value is lost.
pub(crate) fn run(quick: bool) -> Outcome<()> {
    let mut panels = Vec::new();
    for trouble in [Trouble::Killed, Trouble::Paused] {
        let keeper = Keeper::start(None)?;
        let mut processes = Processes::start(keeper.folder(), None)?;
        let measured = measure(trouble, quick, &mut processes, Some(&keeper))?;
        report(trouble, &measured);
        panels.push((trouble, measured));
    }
    match measure_cut_in_child(quick)? {
        Ok(measured) => {
            report(Trouble::Cut, &measured);
            panels.push((Trouble::Cut, measured));
        }
        Err(why) => println!("skipped: network cut ({why})"),
    }
    fs::write(Path::new(PLOT), plot::svg(&panels))?;
    eprintln!("written: {PLOT}");
    Ok(())
}

/// Measures a network cut in a separate process within its own network. Returns the reason if that is not possible.
fn measure_cut_in_child(quick: bool) -> Outcome<Result<Measured, String>> {
    let network = Network::named();
    let keeper = match Keeper::start(Some(&network)) {
        Ok(keeper) => keeper,
        Err(error) => return Ok(Err(error.to_string())),
    };
    let program = std::env::current_exe()?;
    let mut command = network.command(network::CLIENT, &program);
    command.args(["--failover-cut", network.name()]).arg(keeper.folder());
    if quick {
        command.arg("--quick");
    }
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    // The child ends when this pipe closes. The pipe is taken out because `wait_with_output` would close it.
    let stdin = child.stdin.take();
    let output = child.wait_with_output()?;
    drop(stdin);
    if !output.status.success() {
        return Err(format!("the client in a network of its own failed: {}", output.status).into());
    }
    let measured = serde_json::from_slice(&output.stdout)?;
    Ok(Ok(measured))
}

/// Measures the network cut from inside of the network with this name, and prints the result: implements `--failover-cut`.
///
/// # Errors
/// The same as for [`run`].
pub(crate) fn cut(name: &str, folder: &Path, quick: bool) -> Outcome<()> {
    // The input closes when the parent ends. This process then ends too, since the keeper is about to remove the network.
    thread::spawn(|| {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(1);
    });
    let mut processes = Processes::start(folder, Some(Network::of(name)))?;
    let measured = measure(Trouble::Cut, quick, &mut processes, None)?;
    let json = serde_json::to_string(&measured)?;
    println!("{json}");
    Ok(())
}

/// A client writes continuously while the leader fails repeatedly.
fn measure(trouble: Trouble, quick: bool, processes: &mut Processes, keeper: Option<&Keeper>) -> Outcome<Measured> {
    // This waits until the replicas agree on a leader.
    processes.leader()?;
    let client = RemoteGcs::connect(processes.membership(), vec![processes.addresses().values().cloned().collect()])?;
    let start = Instant::now();
    let over = AtomicBool::new(false);
    let (joined, episodes) = thread::scope(|scope| {
        let writer = scope.spawn(|| write_until(&client, &over, start));
        let episodes = cause_failures(trouble, quick, processes, keeper, start);
        over.store(true, Ordering::Relaxed);
        (writer.join(), episodes)
    });
    let written = joined.map_err(|_| "the writing thread panicked")?;
    let waits = written?;
    let episodes = episodes?;
    let measured = Measured { waits, episodes };
    check_nothing_is_lost(&client, measured.waits.len())?;
    Ok(measured)
}

/// Makes the current leader fail as often as planned. Returns the start and end of each failure.
fn cause_failures(
    trouble: Trouble,
    quick: bool,
    processes: &mut Processes,
    keeper: Option<&Keeper>,
    start: Instant,
) -> Outcome<Vec<Episode>> {
    let (times, phase) = trouble.count_and_duration(quick);
    let mut episodes = Vec::new();
    thread::sleep(phase);
    for _ in 0..times {
        let leader = processes.leader()?;
        let began = start.elapsed().as_secs_f64();
        match trouble {
            Trouble::Killed => processes.kill(leader)?,
            Trouble::Paused => {
                let keeper = keeper.ok_or("a paused leader needs a keeper that continues it")?;
                let pid = processes.pid(leader)?;
                keeper.pause(pid)?;
            }
            Trouble::Cut => processes.set_link(leader, false)?,
        }
        thread::sleep(phase);
        let ended = start.elapsed().as_secs_f64();
        match trouble {
            Trouble::Killed => processes.revive(leader)?,
            Trouble::Paused => {
                let keeper = keeper.ok_or("a paused leader needs a keeper that continues it")?;
                let pid = processes.pid(leader)?;
                keeper.go_on(pid)?;
            }
            Trouble::Cut => processes.set_link(leader, true)?,
        }
        episodes.push(Episode { began, ended });
        thread::sleep(phase);
    }
    Ok(episodes)
}

/// Writes one value after the other until `over` is set. Returns the start and duration of each write.
fn write_until(client: &RemoteGcs, over: &AtomicBool, start: Instant) -> Outcome<Vec<(f64, f64)>> {
    let mut waits = Vec::new();
    while !over.load(Ordering::Relaxed) {
        let began = start.elapsed();
        match client.write(put(waits.len()))? {
            // `false` would mean that a write was applied twice.
            Reply::Stored(true) => {}
            other => return Err(format!("a write was answered {other:?}").into()),
        }
        let wait = start.elapsed() - began;
        waits.push((began.as_secs_f64(), wait.as_secs_f64()));
    }
    Ok(waits)
}

fn key(number: usize) -> bytes::Bytes {
    format!("key{number:022}").into()
}

fn put(number: usize) -> KeyValueWrite {
    let value = bytes::Bytes::from(vec![number as u8; 512]);
    KeyValueWrite::Put { namespace: "failover".into(), key: key(number), value, overwrite: false }
}

/// Checks that every acknowledged write can be read.
fn check_nothing_is_lost(client: &RemoteGcs, writes: usize) -> Outcome<()> {
    let mut answers = Vec::with_capacity(writes);
    for number in 0..writes {
        let get = KeyValueRead::Get { namespace: "failover".into(), key: key(number) };
        answers.push(client.submit(actinic_gcs::tables::Read::from(get).into()));
    }
    for (number, answer) in answers.into_iter().enumerate() {
        match answer.wait()? {
            Reply::Value(Some(value)) if value.iter().all(|byte| *byte == number as u8) => {}
            other => return Err(format!("write {number} was acknowledged, and is now {other:?}").into()),
        }
    }
    Ok(())
}

/// The prefix of names that belong to this program. The process id follows.
const OURS: &str = "actinic-failover-";

/// The names that belong to ended processes, so that their folders and networks can be removed.
fn left_over(names: impl Iterator<Item = String>) -> Vec<String> {
    names.filter(|name| owner_of(name).is_some_and(has_ended)).collect()
}

/// The process id in a name that begins with [`OURS`].
fn owner_of(name: &str) -> Option<u32> {
    let rest = name.strip_prefix(OURS)?;
    let pid = rest.split('-').next()?;
    pid.parse().ok()
}

/// Without `/proc`, no process counts as ended.
fn has_ended(pid: u32) -> bool {
    Path::new("/proc/self").exists() && !PathBuf::from(format!("/proc/{pid}")).exists()
}

/// Runs a command until it ends.
///
/// # Errors
/// If the command fails. The error contains its standard error output.
fn run_to_end(command: &mut Command) -> Outcome<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("`{name}` cannot be run: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    let arguments: Vec<_> = command.get_args().map(|word| word.to_string_lossy().into_owned()).collect();
    Err(format!("`{name} {}`: {message}", arguments.join(" ")).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_leftovers_of_ended_processes_are_removed() {
        let of_this_process = format!("{OURS}{}-hub", std::process::id());
        let of_ended_process = format!("{OURS}4294967294-hub");
        let names = [of_this_process, of_ended_process.clone(), "eth0".to_owned()];
        let found = left_over(names.into_iter());
        let expected = if Path::new("/proc/self").exists() { vec![of_ended_process] } else { Vec::new() };
        assert_eq!(found, expected);
    }
}
