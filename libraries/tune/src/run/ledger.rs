//! The ended trials of a search and the state of the best trial, in memory and in the folder.
//!
//! Invariants:
//!
//! - The winner only improves. So a trial that does not beat the current winner needs no final state.
//! - Whenever the process is killed, the folder has the state of the best trial among those in the journal.

use std::collections::BTreeMap;

use actinic::{
    library::{Accepts, Work},
    Bytes,
};

use crate::{
    folder::{Checkpoint, Folder},
    results::{FinalState, Rank, Record},
    Result, Results, Status, Study, Trial, Tuner,
};

struct Winner {
    rank: Rank,
    state: FinalState,
}

pub(super) struct Ledger<'a> {
    study: &'a Study,
    folder: Option<Folder>,
    ended: BTreeMap<usize, Record>,
    winner: Option<Winner>,
}

impl<'a> Ledger<'a> {
    /// Opens the folder, if there is one. Also returns the checkpoints of the unfinished trials whose number is below `trial_count`.
    pub(super) fn open(
        study: &'a Study,
        tuner: &Tuner,
        trial_count: usize,
        work: impl FnOnce() -> Work,
    ) -> Result<(Self, Vec<Checkpoint>)> {
        let Some(path) = &tuner.folder else {
            return Ok((Self { study, folder: None, ended: BTreeMap::new(), winner: None }, Vec::new()));
        };
        let accepts = match (tuner.resumes_unchecked, tuner.retries_failed) {
            (true, _) => Accepts::AnyChange,
            (false, true) => Accepts::NewBuild,
            (false, false) => Accepts::NoChange,
        };
        let (mut folder, mut ended) = Folder::open(path, study, &work(), accepts)?;
        let has_failed = |record: &Record| matches!(record.trial.status, Status::Failed(_));
        if tuner.retries_failed || ended.values().all(has_failed) {
            let failed: Vec<usize> =
                ended.range(..trial_count).filter(|(_, record)| has_failed(record)).map(|(id, _)| *id).collect();
            for id in failed {
                let Some(record) = ended.remove(&id) else { continue };
                // The checkpoint keeps the configuration.
                let trial = Trial { scores: Vec::new(), status: Status::Running, ..record.trial };
                folder.save(&Checkpoint {
                    trial: trial.clone(),
                    state: Bytes::new(),
                    is_waiting: false,
                    metrics: None,
                    best: None,
                })?;
                // A later line of the journal replaces an earlier one, and a running trial does not count as ended.
                folder.append(&Record::new(trial, Vec::new()))?;
            }
        }
        if !ended.is_empty() {
            eprintln!("actinic: the search resumes with {} ended trials from {}", ended.len(), path.display());
        }
        let checkpoints = folder.checkpoints(|id| id < trial_count && !ended.contains_key(&id))?;
        let scored = ended.values().filter(|record| record.trial.loss(study).is_finite());
        let best = scored.map(|record| record.rank(study)).min();
        folder.tidy(&ended, best.map(|rank| rank.trial))?;
        let mut winner = None;
        if let Some(rank) = best {
            let saved = folder.state(rank.trial)?;
            let state = saved
                .ok_or_else(|| format!("trial {} has ended in an earlier run, which has kept no state", rank.trial));
            winner = Some(Winner { rank, state });
        }
        Ok((Self { study, folder: Some(folder), ended, winner }, checkpoints))
    }

    pub(super) fn ended(&self) -> impl Iterator<Item = &Record> {
        self.ended.values()
    }

    /// Whether a trial would be the winner if it ended now with this status.
    pub(super) fn would_win(&self, record: &Record, status: &Status) -> bool {
        let trial = &record.trial;
        let rank = trial.rank_as(status, record.is_cut, self.study);
        trial.loss(self.study).is_finite() && self.winner.as_ref().is_none_or(|winner| rank < winner.rank)
    }

    pub(super) fn save(&self, checkpoint: &Checkpoint) -> Result<()> {
        let Some(folder) = &self.folder else { return Ok(()) };
        folder.save(checkpoint)
    }

    /// Makes a trial the winner if it beats the current winner. Returns the replaced winner.
    fn compete(&mut self, record: &Record, state: FinalState) -> Result<Option<Winner>> {
        let trial = &record.trial;
        if !self.would_win(record, &trial.status) {
            return Ok(None);
        }
        let step = if self.study.counts_best_step { "best" } else { "last" };
        let state = match state {
            Ok(state) if state.is_empty() => Err(format!("trial {} has saved none after its {step} step", trial.id)),
            // Copy the state, since a view into the object store would depend on the runtime.
            Ok(state) => Ok(Bytes::copy_from_slice(&state)),
            Err(reason) => Err(reason),
        };
        if let Some(folder) = &self.folder
            && let Ok(state) = &state
        {
            folder.save_state(trial.id, state)?;
        }
        let former = self.winner.replace(Winner { rank: record.rank(self.study), state });
        Ok(former)
    }

    pub(super) fn on_ended(&mut self, record: Record, state: FinalState, has_checkpoint: bool) -> Result<()> {
        let former = self.compete(&record, state)?;
        if let Some(folder) = &mut self.folder {
            folder.append(&record)?;
            if let Some(former) = &former {
                folder.remove_state(former.rank.trial);
            }
            if has_checkpoint {
                folder.remove_checkpoint(record.trial.id);
            }
        }
        self.ended.insert(record.trial.id, record);
        Ok(())
    }

    /// `unfinished` has the trials that the time limit of the search has interrupted. They stay out of the journal. If one of them is
    /// the best trial, the folder also keeps the state of the best ended trial, since a resume may need that state.
    pub(super) fn finish(mut self, mut unfinished: Vec<(Record, FinalState)>) -> Result<Results> {
        // The best trial competes first, so at most one of these trials writes a state file.
        unfinished.sort_by_key(|(record, _)| record.rank(self.study));
        for (record, state) in unfinished.into_iter().filter(|(record, _)| record.steps() > 0) {
            self.compete(&record, state)?;
            self.ended.insert(record.trial.id, record);
        }
        let file = if let Some(folder) = &self.folder
            && let Some(winner) = &self.winner
            && winner.state.is_ok()
        {
            Some(folder.state_file(winner.rank.trial))
        } else {
            None
        };
        let state = match self.winner {
            Some(winner) => winner.state,
            None => Err("each trial has failed or lacks a score".to_owned()),
        };
        let results = Results::new(self.study.clone(), self.ended, state, file);
        if let Some(folder) = &self.folder {
            folder.finish(&results)?;
        }
        Ok(results)
    }
}
