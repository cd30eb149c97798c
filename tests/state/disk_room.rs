//! Uploads and working folders leave room for the control store.

use std::fs;

use crate::{
    disk::SmallDisk,
    machine::{output_of, CommandOutput, Machine},
    processes::PATIENCE,
    skips::skip,
};

/// Submits a script with a working folder that has a file of this size.
fn submit(machine: &Machine, mebibytes: u64, script: &str) -> CommandOutput {
    let app = machine.path("app");
    fs::create_dir_all(&app).unwrap();
    fs::File::create(app.join("data")).unwrap().set_len(mebibytes << 20).unwrap();
    let mut submit = machine.actinic(&format!("job submit --working-dir {}", app.display()));
    submit.args(["--", "sh", "-c", script]);
    output_of(submit)
}

// Guarantee on a cluster: Uploads and working folders leave room for the control store, and the rows of ended jobs expire.
// Also tested by `a_job_expires_a_thousand_jobs_after_its_end`.
#[test]
fn jobs_cannot_take_the_room_of_the_control_store() {
    let Some(disk) = SmallDisk::mount(300) else { return skip("no tmpfs can be mounted here") };
    let machine = Machine::new();
    machine.start(&format!("--head --gcs-replicas 1 --gcs-folder {}", disk.path("gcs").display()));
    for _ in 0..6 {
        submit(&machine, 35, "wc -c <data").succeeds_with(&["36700160"]);
    }
    submit(&machine, 140, "true").fails_with(PATIENCE, &["kept for the control store", "--gcs-folder"]);
    let fills = "while head -c 2000000 /dev/zero >>results; do sleep 0.02; done; sleep 1000";
    submit(&machine, 1, fills).fails_with(PATIENCE, &["to its working folder"]);
    submit(&machine, 35, "echo runs again").succeeds_with(&["runs again"]);
    machine.run("status --check").succeeds_with(&[]);
}
