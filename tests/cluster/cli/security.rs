//! Tests of attacks by other users of the machine.

use std::os::unix::{
    fs::{chown, PermissionsExt},
    process::CommandExt,
};

use super::*;

/// The unprivileged user of Unix systems.
const OTHER_USER: u32 = 65_534;

// Guarantee: A node's log can be read by its user only, and its size is bounded.
// Also tested by `a_log_is_private_and_keeps_within_its_bound`, `logs_of_ended_nodes_are_bounded_and_those_of_running_nodes_stay`.
#[test]
fn a_log_is_private_and_in_the_run_directory() {
    let machine = Machine::new();
    let head = machine.start("--head --num-cpus 1 --gcs-replicas 1");
    let (_, log) = head.said.split_once("log ").unwrap();
    let log = PathBuf::from(log.split(')').next().unwrap());
    assert!(log.starts_with(machine.run_folder()), "{log:?}");
    assert_eq!(std::fs::metadata(&log).unwrap().permissions().mode() & 0o777, 0o600);
    machine.run("stop").succeeds_with(&["all nodes have ended"]);
    assert!(
        std::fs::read_to_string(log).unwrap().contains("the node ends as requested"),
        "the log remains after the end of the node"
    );
}

// Guarantee: A set-user-ID program ignores Actinic's environment variables, so they cannot turn it into a worker or node. A program
// that a task starts is an ordinary program.
// Also tested by `a_program_that_a_task_starts_is_no_second_worker`.
#[test]
fn a_setuid_program_takes_no_role_from_its_environment() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o755)).unwrap();
    let with_roots_rights = |program: &Path| {
        let copy = folder.path().join(program.file_name().unwrap());
        std::fs::copy(program, &copy).unwrap();
        // Only root can make such a program, and run it as another user.
        let made = chown(&copy, Some(0), Some(0)).is_ok()
            && std::fs::set_permissions(&copy, PermissionsExt::from_mode(0o4755)).is_ok();
        let mut command = Command::new(copy);
        command.uid(OTHER_USER).gid(OTHER_USER).env_clear().current_dir("/");
        made.then_some(command)
    };
    // Where the file system ignores the mode, there is nothing to test.
    let effective = with_roots_rights(Path::new("/usr/bin/id")).and_then(|mut id| id.arg("-u").output().ok());
    if effective.is_none_or(|said| said.stdout != b"0\n") {
        return crate::hosts::network::passed_over("a_setuid_program_takes_no_role_from_its_environment", "needs root");
    }
    let mut actinic = with_roots_rights(Path::new(env!("CARGO_BIN_EXE_actinic"))).unwrap();
    actinic.env("ACTINIC_PROCESS", "a role").arg("--version");
    output_of(actinic).succeeds_with(&["actinic 0."]);
}

// Guarantee: If nodes of several clusters run, `status` reports that, and `token` and `stop` require a choice.
#[test]
fn commands_report_and_choose_among_several_clusters() {
    let machine = Machine::new();
    let [first, second] = [(); 2].map(|()| machine.start("--head --num-cpus 1 --gcs-replicas 1"));
    let soon = Duration::from_secs(30);
    machine.run("status").succeeds_with(&["other clusters run here"]);
    let status = machine.run(&format!("status --address {}", second.address));
    status.succeeds_with(&[&format!("with its head at {}", second.address)]);
    let json = machine.run(&format!("status --json --address {}", second.address));
    json.succeeds_with(&[&format!("\"address\":\"{}\"", second.address), "\"is_head\":true"]);
    machine.run("token").fails_with(soon, &["choose one by --address", &first.address, &second.address]);
    machine.run("stop").fails_with(soon, &["choose one by --address", "--all"]);
    let stopped = output_of({
        let mut stop = machine.actinic("stop");
        stop.env("ACTINIC_ADDRESS", &second.address);
        stop
    });
    stopped.succeeds_with(&[&second.name, "all nodes have ended"]);
    assert!(!stopped.text.contains(&first.name), "{stopped:?}");
    machine.run("status").succeeds_with(&[&first.name]);
    machine.run("stop").succeeds_with(&["all nodes have ended"]);
    machine.run("status").fails_with(soon, &["no node runs here"]);
}
