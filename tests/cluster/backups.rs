//! Backups under load, and new clusters from backups and from folders.

use crate::control_tables::Tables;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};

use actinic::cluster::{restore, verify_backup, Backup, BackupError, NodeBuilder};

use crate::{
    cli::machine::Machine,
    processes::{wait_until, PATIENCE},
    restart::{count, create_tally, driver, kill_all, start},
};

fn files_of(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_file()).map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

// Guarantee on a cluster: A backup has one moment of the control store, with all that was acknowledged before. A cut or altered one is
// refused.
// Also tested by `a_restore_after_restarts_and_a_total_loss_has_every_value`, `every_cut_and_every_changed_bit_is_refused`.
#[test]
fn a_backup_under_load_has_one_moment_of_the_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    let mut cluster = start(&folder.path().join("old"), 3, true);
    let card = cluster.nodes()[2].card.clone();
    let rt = driver(cluster.address());
    // Several parts lie between the two keys.
    for n in 0..20 {
        assert!(rt.kv_put(format!("m{n}"), vec![n; 300_000], true).unwrap());
    }
    let written = AtomicU64::new(0);
    let acknowledged = std::thread::scope(|scope| {
        let backup = scope.spawn(|| {
            wait_until("the load runs", || written.load(SeqCst) > 10);
            let acknowledged = written.load(SeqCst);
            let summary = Backup::of(&card.address).token(&card.token).save(&file).unwrap();
            assert_eq!(verify_backup(&file).unwrap(), summary);
            acknowledged
        });
        for n in (1..).take_while(|_| !backup.is_finished()) {
            for key in ["a", "z"] {
                assert!(rt.kv_put(key, format!("{n}"), true).is_ok());
            }
            written.store(n, SeqCst);
        }
        backup.join().unwrap()
    });
    let stranger = Backup::of(&card.address).token(format!("x{}", card.token)).save(&file);
    assert!(matches!(&stranger, Err(BackupError::Cluster(why)) if why.contains("token")), "{stranger:?}");
    drop(rt);

    restore(&[&file], folder.path().join("new")).unwrap();
    let head = NodeBuilder::head().gcs_folder(folder.path().join("new")).spawn().unwrap();
    let rt = driver(&head.card.address);
    let [a, z] =
        ["a", "z"].map(|key| str::from_utf8(&rt.kv_get(key).unwrap().unwrap()).unwrap().parse::<u64>().unwrap());
    assert!(z >= acknowledged && (a == z || a == z + 1), "{a} and {z} after {acknowledged}");
    for n in 0..20_u8 {
        assert_eq!(rt.kv_get(format!("m{n}")).unwrap().unwrap()[..], vec![n; 300_000]);
    }
    let replaced = Backup::of(&head.card.address).token(&head.card.token).save(&file).unwrap_err();
    assert!(
        replaced.to_string().contains("of another cluster") && verify_backup(&file).unwrap().cluster == card.cluster
    );
    assert_eq!(rt.list_nodes().unwrap().iter().filter(|node| node.is_alive()).count(), 1);
}

#[test]
fn one_surviving_folder_founds_a_new_cluster() {
    let root = tempfile::tempdir().unwrap();
    let old = |node: usize| root.path().join(format!("old/node-{node}"));
    let mut cluster = start(&root.path().join("old"), 3, false);
    let rt = driver(cluster.address());
    create_tally(&rt);
    assert_eq!(count(&rt), 1);
    // From now on, each write needs both other replicas.
    cluster.nodes()[2].kill().unwrap();
    assert_eq!(count(&rt), 2);
    let refused = restore(&[old(1)], root.path().join("one")).unwrap_err();
    assert!(refused.to_string().contains("its node runs"), "{refused}");
    kill_all(&mut cluster);
    drop(rt);

    let before = files_of(&old(1).join("shard-0"));
    for (name, sources, is_minority) in [("one", vec![old(1)], true), ("most", vec![old(1), old(2)], false)] {
        let summary = restore(&sources, root.path().join(name)).unwrap();
        assert_eq!(summary.warnings.concat().contains("1 of 3 replicas"), is_minority, "{summary:?}");
        let head = NodeBuilder::head().gcs_folder(root.path().join(name)).token("new").spawn().unwrap();
        assert_eq!(count(&driver(&head.card.address)), 3);
    }
    assert!(files_of(&old(1).join("shard-0")) == before, "the source has changed");
}

#[test]
fn a_damaged_backup_is_refused_and_founds_no_empty_cluster() {
    let machine = Machine::new();
    let [good, bad, new] = ["good", "bad", "new"].map(|name| machine.path(name).display().to_string());
    let head = machine.start("--head");
    fs::write(machine.path("good.partial"), "actinic backup\nthat was killed").unwrap();
    machine.run(&format!("backup {good}")).succeeds_with(&["written to"]);
    assert!(!machine.path("good.partial").exists());
    let twin = NodeBuilder::head().token(machine.token()).spawn().unwrap();
    let mixed = Backup::of(format!("{},{}", twin.card.address, head.address)).token(machine.token()).save(&bad);
    assert!(mixed.unwrap_err().to_string().contains("different clusters"));
    let bytes = fs::read(&good).unwrap();
    let mut altered = bytes.clone();
    altered[bytes.len() / 2] ^= 1;
    for damaged in [&altered[..], &bytes[..bytes.len() - 1], b""] {
        fs::write(&bad, damaged).unwrap();
        machine.run(&format!("backup --verify {bad}")).fails_with(PATIENCE, &["checksum"]);
        machine.run(&format!("restore {bad} --gcs-folder {new}")).fails_with(PATIENCE, &["checksum"]);
    }
    machine.run(&format!("start --head --gcs-folder {new}")).fails_with(PATIENCE, &["has not succeeded"]);
    fs::write(&bad, "a thesis").unwrap();
    machine.run(&format!("backup {bad}")).fails_with(PATIENCE, &["is not a backup"]);
    assert_eq!(fs::read(&bad).unwrap(), b"a thesis");
    machine.run(&format!("restore {good} --gcs-folder {new}")).succeeds_with(&["actinic start --head"]);
    machine.run(&format!("restore {good} --gcs-folder {new}")).fails_with(PATIENCE, &["restore into a new folder"]);
    machine
        .run(&format!("start --join {} --gcs-folder {new}", head.address))
        .fails_with(PATIENCE, &["restored cluster"]);
}
