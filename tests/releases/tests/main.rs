//! Opens what the releases have stored, and compares it with what the same programs store today.
#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeMap,
    fmt::Display,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use actinic::{Runtime, RuntimeBuilder};
use actinic_gcs::replica::SingleReplica;
use serde::{de::DeserializeOwned, Serialize};
use tempfile::TempDir;

mod calls;
mod control_store;
#[path = "../../support/control_tables.rs"]
mod control_tables;
mod detached;
mod entities;
mod history;
mod ids;
mod interrupted;
mod libraries;
mod members;
mod moves;
mod nodes;
#[path = "../../support/postgres.rs"]
mod postgres;
#[path = "../../support/processes.rs"]
mod processes;
mod rl_states;
mod runs;
#[path = "../../support/skips.rs"]
mod skips;
#[path = "../writers"]
mod writers {
    pub(crate) mod calls;
    pub(crate) mod interrupted;
    pub(crate) mod learning;
    pub(crate) mod libraries;
    pub(crate) mod members;
    pub(crate) mod moves;
    pub(crate) mod program;
    pub(crate) mod runs;
    pub(crate) mod second_layout;
    pub(crate) mod services;
    pub(crate) mod tables;
}

const FIRST: &str = "61661cfb";
const SECOND: &str = "a10b2ba6";
const THIRD: &str = "5ac21ebe";
const FOURTH: &str = "44262130";
const FIFTH: &str = "c376caed";
/// No release, but the only commit with data of version 2 of a training's checkpoint.
const AFTER_SECOND: &str = "b8412141";
/// The writers put it into their results. It is "release" in `write.rs`.
const BUILD: &str = "today";
const CHANGED: &str = "stored bytes have changed; give their format a new version (CONTRIBUTING.md)";

/// A copy of all that a release has written.
fn data_of(release: &str) -> TempDir {
    let folder = TempDir::new().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(format!("{release}/data.tar.gz")).arg("-C").arg(folder.path());
    assert!(tar.status().unwrap().success());
    folder
}

fn embedded() -> RuntimeBuilder {
    Runtime::builder().num_cpus(2).storage("control-store")
}

/// The files of a folder by name. A file `.cluster` is left out: it names the holder of the lock, and has no data.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = fs::read_dir(folder).unwrap().map(Result::unwrap);
    let entries = entries.filter(|entry| entry.path().extension().is_none_or(|extension| extension != "cluster"));
    entries.map(|entry| (entry.file_name().into(), fs::read(entry.path()).unwrap())).collect()
}

#[track_caller]
fn assert_too_new<T>(opened: Result<T, impl Display>) {
    let error = opened.err().expect("it has opened").to_string();
    assert!(error.contains("it has format 9") && error.contains("use a newer version"), "{error}");
}

#[track_caller]
fn assert_refused_untouched<T, E: Display>(folder: &Path, open: impl FnOnce() -> Result<T, E>) {
    let before = files(folder);
    assert_too_new(open());
    assert!(files(folder) == before, "a file has changed");
}

/// Decodes a record, and checks that this build encodes it as the same bytes.
#[track_caller]
fn unchanged<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> T {
    let record = actinic_gcs::msgpack::from_slice(bytes).expect(CHANGED);
    assert_eq!(rmp_serde::to_vec(&record).unwrap(), bytes, "{CHANGED}");
    record
}
