//! `Drafts`: the parts that the ranks of a group have begun, until the caller of the trainer commits them as a checkpoint.
//!
//! A save takes these steps:
//!
//! 1. The rank takes a snapshot of its state, and sends `Begin`. If the run has a folder, the caller creates a file for the part.
//! 2. A thread of the rank writes the snapshot to that file, while the loop goes on. If there is no file, or the rank's machine does not
//!    have it, the thread sends each `Chunk` to the caller instead. The thread ends with `End`.
//! 3. When all parts have ended, the caller appends the manifest to the file of rank 0, and renames that file to `checkpoint.bin`.
//!
//! Invariants:
//! - A rank has at most one draft: it waits for the commit of a part before it begins the next one.
//! - The file of a draft that is dropped without a commit is removed.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};

use super::{
    checkpoint::invalid,
    folder::{Folder, PartFile},
    inbox::Save,
    manifest::Manifest,
    part::{Digest, Part},
    Checkpoint, Report, TrainError,
};

struct Draft {
    save: Save,
    began: Instant,
    target: Target,
    /// Set when the part is written.
    digest: Option<Digest>,
}

enum Target {
    Memory(Vec<u8>),
    File(PartFile),
}

pub(super) struct Drafts {
    size: usize,
    by_rank: BTreeMap<usize, Draft>,
}

/// A checkpoint with all its parts.
pub(super) struct Complete {
    pub(super) report: Report,
    pub(super) ranks: usize,
    /// The file of each rank, if the run has a folder.
    pub(super) files: Vec<PartFile>,
}

impl Drafts {
    pub(super) fn new(size: usize) -> Self {
        Self { size, by_rank: BTreeMap::new() }
    }

    /// Returns the file to which the rank appends its part.
    pub(super) fn on_begin(
        &mut self,
        rank: usize,
        save: Save,
        folder: Option<&Folder>,
    ) -> Result<Option<PathBuf>, TrainError> {
        let file = folder.map(|folder| folder.create_part(rank)).transpose()?;
        let path = file.as_ref().map(|file| file.path().to_owned());
        let target = file.map_or(Target::Memory(Vec::new()), Target::File);
        self.by_rank.insert(rank, Draft { save, began: Instant::now(), target, digest: None });
        Ok(path)
    }

    pub(super) fn on_chunk(&mut self, rank: usize, chunk: &[u8]) -> Result<(), TrainError> {
        match &mut self.draft(rank).target {
            Target::Memory(bytes) => bytes.extend_from_slice(chunk),
            Target::File(file) => file.append(chunk)?,
        }
        Ok(())
    }

    pub(super) fn on_written(&mut self, rank: usize, digest: Digest) {
        self.draft(rank).digest = Some(digest);
    }

    /// The error of the run after a rank has failed to write its part.
    pub(super) fn failure(&mut self, rank: usize, reason: &str) -> TrainError {
        let reason = format!("rank {rank} cannot write its state: {reason}");
        match &self.draft(rank).target {
            Target::Memory(_) => invalid(reason),
            Target::File(file) => TrainError::File { path: file.path().to_owned(), reason },
        }
    }

    fn draft(&mut self, rank: usize) -> &mut Draft {
        self.by_rank.get_mut(&rank).expect("invariant: a rank sends a part only after the answer to its `Begin`")
    }

    /// The number of parts of the next checkpoint. `None` until rank 0 has begun that checkpoint.
    pub(super) fn awaited_ranks(&self) -> Option<usize> {
        let first = self.by_rank.get(&0)?;
        Some(if first.save.kind.per_rank { self.size } else { 1 })
    }

    /// Whether the next checkpoint needs only the threads of running ranks, and no further step of a loop.
    pub(super) fn can_complete(&self, is_running: impl Fn(usize) -> bool) -> bool {
        let is_coming = |rank| self.by_rank.get(&rank).is_some_and(|draft| draft.digest.is_some() || is_running(rank));
        self.awaited_ranks().is_some_and(|ranks| (0..ranks).all(is_coming))
    }

    /// Fails if a checkpoint needs the part of a rank that has returned, or that has not begun it within the timeout.
    pub(super) fn check_absent(
        &self,
        has_returned: impl Fn(usize) -> bool,
        timeout: Duration,
    ) -> Result<(), TrainError> {
        let Some((&waiting, draft)) = self.by_rank.iter().find(|(_, draft)| draft.save.kind.per_rank) else {
            return Ok(());
        };
        for absent in (0..self.size).filter(|rank| !self.by_rank.contains_key(rank)) {
            if has_returned(absent) {
                return Err(TrainError::Uneven { ended: absent, waiting });
            }
            if draft.began.elapsed() >= timeout {
                let step = draft.save.step;
                return Err(invalid(format!(
                    "rank {waiting} has saved its own state at step {step}, but rank {absent} has not done so within {timeout:?}"
                )));
            }
        }
        Ok(())
    }

    /// Removes the drafts of the next checkpoint, if all of them are written.
    pub(super) fn take_complete(&mut self) -> Result<Option<Complete>, TrainError> {
        let Some(ranks) = self.awaited_ranks() else { return Ok(None) };
        let digests: Option<Vec<Digest>> = (0..ranks).map(|rank| self.by_rank.get(&rank)?.digest).collect();
        let Some(digests) = digests else { return Ok(None) };
        let later_ranks = self.by_rank.split_off(&ranks);
        let drafts = std::mem::replace(&mut self.by_rank, later_ranks);
        let Save { step, kind, metrics } = drafts[&0].save.clone();

        let mut parts = Vec::new();
        let mut files = Vec::new();
        for (rank, Draft { save, target, .. }) in drafts {
            if (save.step, save.kind) != (step, kind) {
                return Err(invalid(format!(
                    "rank 0 has saved step {step}, and rank {rank} step {}; all ranks must save the same steps in the same way",
                    save.step
                )));
            }
            match target {
                Target::Memory(bytes) => parts.push(Part::Memory(bytes.into())),
                Target::File(file) => {
                    parts.push(file.open(digests[rank])?);
                    files.push(file);
                }
            }
        }
        let checkpoint = Checkpoint::of(Manifest { step, kind, parts: digests }, parts);
        let report = Report { step, metrics, checkpoint: Some(checkpoint), workers: self.size };
        Ok(Some(Complete { report, ranks, files }))
    }
}
