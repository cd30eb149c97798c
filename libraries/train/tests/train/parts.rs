//! Checkpoints in parts: the background, the commit, and the files of a folder.

use std::{fs, ops::ControlFlow, path::Path};

use actinic::{prelude::*, util::Queue};
use actinic_train::{register, Checkpoint, Failure, Report, TrainError, TrainLoop, Trainer, Worker};
use serde::{Deserialize, Serialize};

use super::trainer::embedded_and_on_a_cluster;

/// More than one chunk.
const LARGE: usize = 9 << 20;

fn state(len: usize, step: u64, rank: usize) -> Bytes {
    vec![10 * step as u8 + rank as u8; len].into()
}

/// The names of the files that are parts of checkpoints, or could be mistaken for them.
pub(crate) fn parts_in(folder: &Path) -> Vec<String> {
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.contains(".part") || name.contains(".tmp")).collect()
}

/// What the last rank does instead of its second save.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Fault {
    None,
    Error,
    Return,
    OtherStep,
    Hang,
}

/// Saves per rank up to a step. Returns the step that it has restored.
#[derive(Clone, Serialize, Deserialize)]
struct Shards {
    last: u64,
    len: usize,
    fault: Fault,
}

impl TrainLoop for Shards {
    type Output = u64;

    fn run(&self, worker: &mut Worker) -> Result<u64, Failure> {
        let rank = worker.rank();
        let restored: Option<(u64, Bytes)> = worker.restore()?;
        let done = restored.as_ref().map_or(0, |(done, _)| *done);
        assert!(restored.as_ref().is_none_or(|(_, bytes)| *bytes == state(self.len, done, rank)));
        for mut step in done + 1..=self.last {
            match self.fault {
                _ if step != 2 || rank + 1 != worker.size() => {}
                Fault::None => {}
                Fault::Error => return Err("a label is missing".into()),
                Fault::Return => return Ok(done),
                Fault::OtherStep => step += 1,
                Fault::Hang => super::trainer::until(actinic::is_cancelled),
            }
            worker.save_per_rank(step, &[("rank", rank as f64)], &(step, state(self.len, step, rank)))?;
        }
        // The checkpoint of the start stays readable after its replacement.
        worker.wait_for_save()?;
        assert!(worker.restore()? == restored);
        Ok(done)
    }
}
register!(Shards);

fn shards(last: u64, len: usize) -> Shards {
    Shards { last, len, fault: Fault::None }
}

#[track_caller]
fn assert_has(checkpoint: &Checkpoint, len: usize, step: u64, ranks: usize) {
    assert_eq!((checkpoint.step(), checkpoint.ranks()), (step, ranks));
    for rank in 0..ranks {
        assert!(checkpoint.state_of::<(u64, Bytes)>(rank).unwrap() == (step, state(len, step, rank)));
    }
}

#[test]
fn each_rank_restores_its_part_with_and_without_a_folder() {
    embedded_and_on_a_cluster(|_| {
        let folder = tempfile::tempdir().unwrap();
        let trainer = Trainer::new(2).folder(folder.path()).resume_unchecked();
        let first = trainer.run(&shards(1, LARGE)).unwrap().checkpoint.unwrap();
        assert_eq!(trainer.run(&shards(2, LARGE)).unwrap().output, Some(1));
        assert_has(&Checkpoint::open(folder.path().join("checkpoint.bin")).unwrap(), LARGE, 2, 2);
        assert_eq!(parts_in(folder.path()).len(), 1);

        // The files of `first` have been removed.
        let first = Checkpoint::from_bytes(first.to_bytes()).unwrap();
        let finished = Trainer::new(2).resume_from(first).run(&shards(2, LARGE)).unwrap();
        assert_eq!(finished.output, Some(1));
        assert_has(&finished.checkpoint.unwrap(), LARGE, 2, 2);
    });
}

#[test]
fn a_group_of_another_size_gets_no_guessed_state() {
    let _rt = Runtime::init().unwrap();
    let checkpoint = Trainer::new(2).run(&shards(1, 5)).unwrap().checkpoint.unwrap();
    assert!(checkpoint.state_of::<(u64, Bytes)>(2).unwrap_err().to_string().contains("none of rank 2"));
    for size in [1, 3] {
        let error = Trainer::new(size).resume_from(checkpoint.clone()).run(&shards(2, 5)).unwrap_err();
        assert!(error.to_string().contains("restore_rank"), "{error}");
    }
}

// Guarantee: A checkpoint is committed with all its parts or not at all.
// Also tested by `a_state_is_whole_after_a_kill_during_its_save`.
#[test]
fn a_missing_part_leaves_the_previous_checkpoint() {
    let _rt = Runtime::init().unwrap();
    let faults = [
        (Fault::Error, "rank 2 of the training failed"),
        (Fault::Return, "rank 2 has returned"),
        (Fault::OtherStep, "rank 2 step 3"),
        (Fault::Hang, "rank 2 has not done so"),
    ];
    for (fault, reason) in faults {
        let folder = tempfile::tempdir().unwrap();
        let trainer = Trainer::new(3).folder(folder.path()).resume_unchecked();
        trainer.run(&shards(1, 5)).unwrap();
        let timeout = if fault == Fault::Hang { Duration::from_secs(2) } else { Duration::from_secs(300) };
        let error = trainer.timeout(timeout).run(&Shards { last: 2, len: 5, fault }).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
        assert_has(&Checkpoint::open(folder.path().join("checkpoint.bin")).unwrap(), 5, 1, 3);
        assert_eq!(parts_in(folder.path()).len(), 2);
    }
}

#[test]
fn a_run_removes_only_the_leftovers_of_a_trainer() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let trainer = Trainer::new(2).folder(folder.path());
    trainer.run(&shards(1, 5)).unwrap();
    let mut expected = parts_in(folder.path());
    expected.extend(["checkpoint-best.part".to_owned(), "movie.part".to_owned()]);
    for name in [&expected[1], &expected[2], &format!("checkpoint-{:032x}.part", 7), ".incomplete-7"] {
        fs::write(folder.path().join(name), "text").unwrap();
    }
    assert_eq!(trainer.run(&shards(1, 5)).unwrap().output, Some(1));
    let mut found = parts_in(folder.path());
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
}

#[test]
fn a_damaged_or_missing_part_is_refused() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let trainer = Trainer::new(2).folder(folder.path());
    trainer.run(&shards(1, 5)).unwrap();
    let manifest = fs::read(folder.path().join("checkpoint.bin")).unwrap();
    assert!(Checkpoint::from_bytes(manifest).unwrap_err().to_string().contains("Checkpoint::open"));
    let name = parts_in(folder.path()).remove(0);
    let part = folder.path().join(&name);
    let mut bytes = fs::read(&part).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&part, &bytes).unwrap();
    let error = || trainer.run(&shards(2, 5)).unwrap_err().to_string();
    assert!(error().contains("damaged"), "{}", error());
    assert_eq!(fs::read(&part).unwrap(), bytes);
    fs::remove_file(&part).unwrap();
    assert!(error().contains(&name), "{}", error());
}

/// Only rank 0 saves. After that, it signals that it goes on, and reports. The last rank then fails, if it should.
#[derive(Clone, Serialize, Deserialize)]
struct GoesOn {
    signal: Queue<()>,
    fails: bool,
}

impl TrainLoop for GoesOn {
    type Output = ();

    fn run(&self, worker: &mut Worker) -> Result<(), Failure> {
        if worker.rank() == 0 {
            worker.report(1, &[])?;
            worker.save(2, &[], &(2, state(LARGE, 2, 0)))?;
            self.signal.put(())?;
            if !self.fails {
                worker.report(3, &[])?;
            }
        }
        worker.barrier()?;
        if self.fails && worker.rank() == 1 {
            return Err("a label is missing".into());
        }
        Ok(())
    }
}
register!(GoesOn);

#[test]
fn a_loop_goes_on_during_a_save_and_reports_keep_their_order() {
    let _rt = Runtime::init().unwrap();
    let signal = Queue::new(1);
    let mut reports = Vec::new();
    let progress = |report: &Report| {
        if report.checkpoint.is_some() {
            // A `save` that waits for this callback would never send the signal.
            signal.get().unwrap();
        }
        reports.push((report.step, report.checkpoint.is_some()));
        ControlFlow::Continue(())
    };
    let finished = Trainer::new(2).run_with(&GoesOn { signal: signal.clone(), fails: false }, progress).unwrap();
    assert_eq!(reports, [(1, false), (2, true), (3, false)]);
    assert_has(&finished.checkpoint.unwrap(), LARGE, 2, 1);
}

#[test]
fn a_state_that_was_saved_before_an_error_is_committed() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let error = Trainer::new(2).folder(folder.path()).run(&GoesOn { signal: Queue::new(1), fails: true }).unwrap_err();
    assert!(matches!(error, TrainError::Failed { rank: 1, .. }), "{error}");
    let file = fs::read(folder.path().join("checkpoint.bin")).unwrap();
    assert_has(&Checkpoint::from_bytes(file).unwrap(), LARGE, 2, 1);
}

/// The folder's path names a descriptor of the caller's process, so the ranks do not have the folder.
#[cfg(target_os = "linux")]
#[test]
fn ranks_without_the_folder_save_through_the_caller() {
    let cluster = actinic::cluster::Cluster::local(1).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let handle = fs::File::open(folder.path()).unwrap();
    let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&handle));
    let trainer = Trainer::new(2).folder(path).resume_unchecked();
    trainer.run(&shards(1, LARGE)).unwrap();
    assert_eq!(trainer.run(&shards(2, LARGE)).unwrap().output, Some(1));
    assert_has(&Checkpoint::open(folder.path().join("checkpoint.bin")).unwrap(), LARGE, 2, 2);
    assert_eq!(parts_in(folder.path()).len(), 1);
}
