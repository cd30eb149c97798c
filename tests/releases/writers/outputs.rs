//! Output folders with manifests.

use std::{fs, path::Path};

use actinic_data::Output;

use super::libraries::pipeline;

/// Leaves a complete write in `parts`. `appended` has two commits, and an open write that lacks its last file.
pub(crate) fn write(folder: &Path) {
    pipeline().write(Output::parquet(folder.join("parts")).partition_by(["n"])).unwrap();
    let appended = folder.join("appended");
    pipeline().write(Output::csv(&appended)).unwrap();
    pipeline().write(Output::csv(&appended).append()).unwrap();
    // A folder in the place of a file fails the write.
    let obstacle = appended.join(format!("part-w000002-{}-00000002.csv", id_of(&appended)));
    fs::create_dir(&obstacle).unwrap();
    pipeline().write(Output::csv(&appended).append()).unwrap_err();
    fs::remove_dir(obstacle).unwrap();
}

pub(crate) fn manifest(table: &Path) -> serde_json::Value {
    serde_json::from_slice(&fs::read(table.join("_manifest")).unwrap()).unwrap()
}

/// The random id of a table, as the names of its files have it.
pub(crate) fn id_of(table: &Path) -> String {
    format!("{:08x}", manifest(table)["id"].as_u64().unwrap())
}
