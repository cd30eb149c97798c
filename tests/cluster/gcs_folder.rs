//! Tests of embedded runtimes with a control store on disk: the data after a normal end and after `kill -9`, and
//! folders that are refused. Programs to kill are this executable, started again. They end when their standard input is
//! closed, so also with their parent.
#![cfg(feature = "rocksdb")]

use crate::control_tables::Tables;
use std::{
    fs,
    io::{BufRead, BufReader, Lines, Read},
    path::{Path, PathBuf},
    process::{Child, ChildStdout, Command, Stdio},
};

use actinic::{prelude::*, resources::CPU, ResourceSet};
use actinic_gcs::{
    spec::{ActorState, JobOutcome, JobState, PlacementGroupState},
    store::{Durability, RocksOptions, RocksStore, StoreIdentity},
};

use crate::kit::test;

#[remote]
struct Counter {
    value: i64,
}

#[remote]
impl Counter {
    fn new() -> Self {
        Self { value: 0 }
    }

    fn add(&mut self, by: i64) -> i64 {
        self.value += by;
        self.value
    }
}

fn runtime(folder: &Path) -> actinic::Result<Runtime> {
    Runtime::builder().num_cpus(2).gcs_folder(folder).init()
}

fn error_of(refused: actinic::Result<Runtime>) -> String {
    match refused {
        Ok(_) => panic!("the folder is used"),
        Err(error) => error.to_string(),
    }
}

/// The number of live nodes, jobs, actors and placement groups in the control store.
fn live_rows(rt: &Runtime) -> [usize; 4] {
    let actors = rt.list_actors().unwrap();
    let groups = rt.list_placement_groups().unwrap();
    [
        rt.list_nodes().unwrap().iter().filter(|node| node.is_alive()).count(),
        rt.list_jobs().unwrap().iter().filter(|job| job.state == JobState::Running).count(),
        actors.iter().filter(|actor| actor.state != ActorState::Dead).count(),
        groups.iter().filter(|group| group.state != PlacementGroupState::Removed).count(),
    ]
}

/// The results of the jobs so far, by id.
fn outcomes(rt: &Runtime) -> Vec<Option<JobOutcome>> {
    let outcome = |state| match state {
        JobState::Finished { outcome, .. } => Some(outcome),
        JobState::Running => None,
    };
    rt.list_jobs().unwrap().into_iter().map(|job| outcome(job.state)).collect()
}

/// Creates a row of each kind.
fn create_rows(rt: &Runtime) -> actinic::Result<()> {
    let counter = Counter::options().name("counter").lifetime(Lifetime::Detached).remote();
    assert_eq!(rt.get(&counter.add(1))?, 1);
    let bundle = ResourceSet::new().with(CPU, 1.0);
    rt.placement_group(vec![bundle], actinic::PlacementStrategy::Pack)?;
    Ok(())
}

// Guarantee of an embedded control store on disk: Key-values survive the runtime. The next runtime marks the nodes, jobs, actors and
// placement groups of the previous one as ended.
#[test]
fn values_outlive_their_runtime_and_its_job_is_finished() {
    test(|| {
        let root = tempfile::tempdir().unwrap();
        for life in 0..3_u8 {
            // The folder is free as soon as the previous runtime has ended.
            let rt = runtime(root.path()).unwrap();
            let keys = rt.kv_keys("life").unwrap();
            assert_eq!(keys, (0..life).map(|n| format!("life {n}").into_bytes()).collect::<Vec<_>>());
            for earlier in 0..life {
                let value = rt.kv_get(format!("life {earlier}")).unwrap();
                assert_eq!(value.as_deref(), Some(&[earlier; 100][..]));
            }
            assert_eq!(live_rows(&rt), [1, 1, 0, 0], "nothing of earlier runtimes is alive");
            let mut ended = vec![Some(JobOutcome::Succeeded); usize::from(life)];
            ended.push(None);
            assert_eq!(outcomes(&rt), ended);
            assert!(rt.kv_put(format!("life {life}"), vec![life; 100], false).unwrap());
            create_rows(&rt).unwrap();
            rt.shutdown();
        }
    });
}

// Guarantee of an embedded control store on disk: A folder that cannot be used is refused with an error that says what to do.
// Also tested by `a_cluster_s_folder_and_a_file_are_refused`.
#[test]
fn a_folder_is_refused_while_its_program_runs() {
    test(|| {
        let root = tempfile::tempdir().unwrap();
        let mut victim = Victim::start("puts", root.path());
        victim.on_message();
        let refused = error_of(runtime(root.path()));
        assert!(refused.contains("another process uses it; end that process, or choose another folder"), "{refused}");
        assert!(refused.contains(&root.path().display().to_string()), "{refused}");
        victim.kill();
        runtime(root.path()).unwrap();
    });
}

#[test]
fn a_cluster_s_folder_and_a_file_are_refused() {
    test(|| {
        let root = tempfile::tempdir().unwrap();
        let identity = StoreIdentity { cluster: 7, shard: 0, replica: 1 };
        let path = root.path().join("of a cluster");
        drop(RocksStore::open(&path, identity, RocksOptions::default()).unwrap());
        let refused = error_of(runtime(&path));
        assert!(refused.contains("it belongs to cluster 00000000000000000000000000000007"), "{refused}");
        assert!(refused.contains("choose another folder"), "{refused}");
        let file = root.path().join("file");
        fs::write(&file, b"not a folder").unwrap();
        let refused = error_of(runtime(&file));
        assert!(refused.contains("the folder cannot be used"), "{refused}");
    });
}

// Guarantee of an embedded control store on disk: A killed program loses no acknowledged value.
#[test]
fn repeated_kills_lose_no_acknowledged_value() {
    test(|| {
        let root = tempfile::tempdir().unwrap();
        let mut acknowledged: Vec<String> = Vec::new();
        for life in 0..3 {
            let mut victim = Victim::start("puts", root.path());
            // Kills the process during its work. The last run is the longest.
            acknowledged.extend((0..20 + 40 * life).map(|_| victim.on_message()));
            victim.kill();
            acknowledged.extend(victim.rest());
            let rt = runtime(root.path()).unwrap();
            for key in &acknowledged {
                let value = rt.kv_get(key.as_str()).unwrap();
                assert_eq!(value.as_deref(), Some(key.repeat(100).as_bytes()), "{key} was acknowledged");
            }
            assert_eq!(live_rows(&rt), [1, 1, 0, 0], "nothing of killed runtimes is alive");
            let ended: Vec<_> = outcomes(&rt).into_iter().flatten().collect();
            let killed = ended.iter().filter(|outcome| **outcome == JobOutcome::DriverLost).count();
            assert_eq!((killed, ended.len()), (life + 1, 2 * life + 1), "{ended:?}");
            rt.shutdown();
        }
        println!("{} values were acknowledged by three processes that were killed", acknowledged.len());
    });
}

// Guarantee of an embedded control store on disk: A temporary folder is removed with its runtime, or at the next start.
#[test]
fn a_temporary_folder_is_removed_at_exit_or_at_the_next_start() {
    test(|| {
        let base = tempfile::tempdir().unwrap();
        let entries = || fs::read_dir(base.path()).unwrap().count();
        let mut orderly = Victim::start("temporary", base.path());
        orderly.on_message();
        assert_eq!(entries(), 2, "a folder and its lock");
        orderly.end();
        assert_eq!(entries(), 0);
        let mut killed = Victim::start("temporary", base.path());
        killed.on_message();
        let mut living = Victim::start("temporary", base.path());
        living.on_message();
        killed.kill();
        assert_eq!(entries(), 4);
        let mut next = Victim::start("temporary", base.path());
        next.on_message();
        assert_eq!(entries(), 4, "the files of the killed process are removed, and those of the running one are not");
        next.end();
        living.end();
        assert_eq!(entries(), 0);
    });
}

#[test]
fn a_temporary_folder_is_empty_at_each_start() {
    test(|| {
        for _ in 0..2 {
            let since = std::time::Instant::now();
            let rt = Runtime::builder().num_cpus(2).gcs_temporary_folder().init().unwrap();
            let on_disk = since.elapsed();
            assert_eq!(rt.kv_get("key").unwrap(), None);
            assert!(rt.kv_put("key", "value", false).unwrap());
            assert_eq!(rt.kv_get("key").unwrap().as_deref(), Some(&b"value"[..]));
            create_rows(&rt).unwrap();
            rt.shutdown();
            let since = std::time::Instant::now();
            let rt = Runtime::builder().num_cpus(2).init().unwrap();
            println!("a start takes {on_disk:?} with a temporary folder, {:?} in memory", since.elapsed());
            rt.shutdown();
        }
    });
}

#[test]
fn values_may_be_written_without_waiting_for_the_disk() {
    test(|| {
        let root = tempfile::tempdir().unwrap();
        let open = || Runtime::builder().gcs_folder(root.path()).gcs_durability(Durability::Buffered).init().unwrap();
        let rt = open();
        assert!(rt.kv_put("key", "value", false).unwrap());
        rt.shutdown();
        let rt = open();
        assert_eq!(rt.kv_get("key").unwrap().as_deref(), Some(&b"value"[..]));
        rt.shutdown();
    });
}

const ROLE: &str = "ACTINIC_GCS_FOLDER_VICTIM";
const FOLDER: &str = "ACTINIC_GCS_FOLDER";
const PREFIX: &str = "says: ";

/// A program with its own runtime in another process.
struct Victim {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Victim {
    fn start(role: &str, folder: &Path) -> Self {
        let mut process = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "--nocapture", "gcs_folder::a_child_process_runs_until_it_is_killed"])
            .env(ROLE, role)
            .env(FOLDER, folder)
            .env("TMPDIR", folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { process, lines }
    }

    /// Its next line.
    fn on_message(&mut self) -> String {
        next_line(&mut self.lines).expect("the child process prints a line")
    }

    fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    /// The lines that it printed before it was killed.
    fn rest(&mut self) -> Vec<String> {
        std::iter::from_fn(|| next_line(&mut self.lines)).collect()
    }

    /// Ends it normally.
    fn end(&mut self) {
        drop(self.process.stdin.take());
        assert!(self.process.wait().unwrap().success());
    }
}

impl Drop for Victim {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The next complete line. A line that was cut off by a kill is ignored.
fn next_line(lines: &mut Lines<BufReader<ChildStdout>>) -> Option<String> {
    let words = |line: String| Some(line.split_once(PREFIX)?.1.strip_suffix('.')?.to_owned());
    lines.map_while(Result::ok).find_map(words)
}

/// Not a test: the code of the other process.
#[test]
fn a_child_process_runs_until_it_is_killed() {
    let (Ok(role), Some(folder)) = (std::env::var(ROLE), std::env::var_os(FOLDER).map(PathBuf::from)) else { return };
    // The process must not outlive its parent.
    let wait = std::thread::spawn(|| {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
    });
    if role == "temporary" {
        let rt = Runtime::builder().num_cpus(2).gcs_temporary_folder().init().unwrap();
        assert!(rt.kv_put("key", "value", false).unwrap());
        println!("{PREFIX}ready.");
        wait.join().unwrap();
        return rt.shutdown();
    }
    let rt = runtime(&folder).unwrap();
    create_rows(&rt).unwrap();
    let mut number = rt.kv_keys("").unwrap().len();
    while !wait.is_finished() {
        let key = format!("{number:06}");
        if rt.kv_put(key.as_str(), key.repeat(100), false).unwrap() {
            println!("{PREFIX}{key}.");
        }
        number += 1;
    }
    rt.shutdown();
}
