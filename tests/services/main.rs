//! Tests of message-driven services: hooks, timers, entities, durable state, reminders, topics and web handlers.
#![allow(clippy::unwrap_used)]

use std::path::Path;

use actinic::{cluster::Cluster, prelude::*};

mod actix_actors;
mod actix_model;
mod actors;
mod attempts;
mod backlog;
mod call_timers;
#[cfg(target_os = "linux")]
mod changed_builds;
#[cfg(all(feature = "opentelemetry", feature = "web"))]
#[allow(dead_code)]
#[path = "../support/collector.rs"]
mod collector;
#[path = "../support/control_tables.rs"]
mod control_tables;
mod databases;
#[cfg(all(feature = "postgres", target_os = "linux"))]
#[path = "../../examples/shop-service/drill/delay.rs"]
mod delay;
mod demands;
#[cfg(all(feature = "cli", feature = "rocksdb"))]
mod disaster;
mod drains;
mod durable;
mod ends;
mod entities;
mod erasures;
mod exports;
#[cfg(feature = "workflows")]
mod fairness;
mod faults;
#[cfg(feature = "web")]
mod first_responses;
mod held_resources;
mod hook_order;
#[cfg(all(feature = "postgres", target_os = "linux"))]
mod hosted_postgres;
mod inline;
mod keys;
mod life_races;
#[path = "../rules/lives/durable.rs"]
mod lives;
#[cfg(feature = "workflows")]
mod long_work;
mod message_order;
mod model;
#[path = "../support/modes.rs"]
mod modes;
#[cfg(target_os = "linux")]
#[allow(dead_code, unused_imports)]
#[path = "../cluster/hosts/network.rs"]
mod network;
mod outside_calls;
mod passivations;
#[cfg(feature = "web")]
mod plain_drains;
#[cfg(feature = "postgres")]
#[path = "../support/postgres.rs"]
mod postgres;
#[path = "../support/processes.rs"]
mod processes;
mod refusals;
mod reminders;
#[cfg(feature = "web")]
mod repeated_requests;
#[cfg(feature = "workflows")]
mod runs;
mod shapes;
#[path = "../support/skips.rs"]
mod skips;
mod stored_state;
mod stores;
mod tables;
mod topics;
#[cfg(all(feature = "opentelemetry", feature = "web"))]
mod traces;
mod transactions;
mod tree_model;
#[cfg(target_os = "linux")]
mod upgrades;
mod values;
#[cfg(feature = "web")]
mod web;
#[cfg(feature = "workflows")]
mod worker_events;
#[cfg(feature = "workflows")]
mod workflow_mistakes;
#[cfg(feature = "workflows")]
mod workflows;

use modes::{both, Modes};
use processes::wait_until;

const MODES: Modes = Modes { embedded: |rt| rt.num_cpus(2).storage("control-store"), nodes: &[&[], &[]] };

fn embedded() -> Runtime {
    (MODES.embedded)(Runtime::builder()).init().unwrap()
}

fn folder_url(folder: &Path) -> String {
    format!("folder:{}", folder.display())
}

fn in_folder(folder: &Path) -> Runtime {
    Runtime::builder().num_cpus(2).storage(folder_url(folder)).init().unwrap()
}

/// Runs a program embedded and on a cluster, each time with a new SQLite database.
fn both_with_sql(program: impl Fn(Runtime)) {
    let folder = tempfile::tempdir().unwrap();
    program(in_folder(&folder.path().join("embedded")));
    let cluster = Cluster::with_resources(MODES.nodes).unwrap();
    let storage = folder_url(&folder.path().join("cluster"));
    program(Runtime::builder().address(cluster.address()).storage(storage).init().unwrap());
}

fn on_cluster(cluster: &Cluster) -> Runtime {
    Runtime::builder().address(cluster.address()).init().unwrap()
}

/// Collects notes from actors in any process.
#[remote]
struct Notes {
    notes: Vec<String>,
}

#[remote]
impl Notes {
    fn new() -> Self {
        Self { notes: Vec::new() }
    }

    fn add(&mut self, note: String) {
        self.notes.push(note);
    }

    fn all(&self) -> Vec<String> {
        self.notes.clone()
    }
}

impl NotesHandle {
    fn wait_for(&self, count: usize) -> Vec<String> {
        wait_until("the notes arrive", || self.all().get().unwrap().len() >= count);
        self.all().get().unwrap()
    }
}

/// Appends a line to a file, in one write.
fn append(file: &Path, line: &str) {
    let mut file = std::fs::File::options().create(true).append(true).open(file).unwrap();
    std::io::Write::write_all(&mut file, format!("{line}\n").as_bytes()).unwrap();
}

fn lines(file: &Path) -> Vec<String> {
    std::fs::read_to_string(file).unwrap_or_default().lines().map(str::to_owned).collect()
}
