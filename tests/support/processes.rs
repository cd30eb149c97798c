//! Common code for tests of clusters: tasks that meet in a folder, and checks of a cluster's processes.
//!
//! Tasks run in other processes than their test, so they meet in a folder of the test. Each task reports there that it
//! runs, and continues once the test allows it. Every wait has a deadline.
#![allow(dead_code, reason = "each test binary uses a part of it")]

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use actinic::{
    cluster::{Cluster, NodeSettings, WorkerLimits},
    prelude::*,
};

/// The time limit for events between processes. Isolated hosts take longest.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// Polls until `happened` returns true.
pub(crate) fn wait_until(what: &str, mut happened: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !happened() {
        assert!(Instant::now() < deadline, "timeout: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

// --- meetings in a folder ------------------------------------------------------------------------------------------

/// Reports in `folder` that this process runs. Returns its id.
pub(crate) fn report_here(folder: &Path) -> u32 {
    let me = std::process::id();
    fs::write(folder.join(me.to_string()), "").unwrap();
    me
}

/// Reports in `folder` that this process runs, and waits for [`let_go`]. Returns the id of the process.
pub(crate) fn hold(folder: &Path) -> u32 {
    let me = report_here(folder);
    wait_until("the test releases it", || folder.join("go").exists());
    me
}

/// Releases all present and future tasks that wait.
pub(crate) fn let_go(folder: &Path) {
    fs::write(folder.join("go"), "").unwrap();
}

/// The processes that have reported in `folder`.
pub(crate) fn here(folder: &Path) -> BTreeSet<u32> {
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name());
    names.filter_map(|name| name.to_str()?.parse().ok()).collect()
}

/// Reports in `folder`, and ends after a call of [`let_go`].
#[remote]
pub(crate) fn holds(folder: PathBuf) -> u32 {
    hold(&folder)
}

// --- processes -----------------------------------------------------------------------------------------------------

/// Whether a process has ended. It may still be a zombie.
pub(crate) fn has_ended(process: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    status.is_empty() || status.contains("State:\tZ")
}

/// Whether a signal has stopped a process.
pub(crate) fn is_paused(process: u32) -> bool {
    fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default().contains("State:\tT")
}

/// The parent of a process. For a worker this is its node.
pub(crate) fn parent_of(process: u32) -> u32 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"));
    parent.unwrap().trim().parse().unwrap()
}

/// Sends a signal, such as `-STOP`.
pub(crate) fn signal(name: &str, process: u32) {
    assert!(Command::new("kill").args([name, &process.to_string()]).status().unwrap().success());
}

// --- clusters ------------------------------------------------------------------------------------------------------

/// A driver at this address. It shares its namespace with the other drivers of its test.
pub(crate) fn connect(address: &str) -> Runtime {
    Runtime::builder().address(address).namespace("tests").init().unwrap()
}

/// A node with one CPU that listens on loopback and ends with its test. It is the head of a cluster unless it joins
/// one.
pub(crate) fn node_settings(join: Option<&str>, token: Option<&str>) -> NodeSettings {
    NodeSettings {
        join: join.map(str::to_owned),
        token: token.map(str::to_owned),
        tls: Default::default(),
        listen: "127.0.0.1:0".parse().unwrap(),
        advertise: None,
        resources: [("CPU".to_owned(), 1.0)].into(),
        labels: Default::default(),
        gcs_folder: None,
        history_folder: None,
        dashboard: None,
        cluster: Default::default(),
        limits: WorkerLimits::NONE,
        idle_worker_timeout: Duration::from_secs(10),
        attached: true,
        apart: false,
    }
}

/// A cluster for a test that waits until a silent node is declared dead.
pub(crate) fn with_short_leases(nodes: &[&[(&str, f64)]]) -> Cluster {
    Cluster::builder().lease(Duration::from_secs(6)).start(nodes).unwrap()
}
