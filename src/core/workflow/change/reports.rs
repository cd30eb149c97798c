//! The side of the run in the protocol of an [epilogue](crate::workflow::epilogue).

use actinic_actors::entities::core::run::{Claim, Entry, RunState};

use super::Change;
use crate::{
    entity::{now_ms, Effects},
    workflow::epilogue::{Report, Verdict, CLAIM_MS},
};

fn is_claimed(run: &RunState, step: &str, token: u64) -> bool {
    run.steps.get(step).and_then(|step| step.claim).is_some_and(|claim| claim.token == token)
}

/// The step of an entry that an attempt has made.
fn step_of(entry: &Entry) -> Option<&String> {
    match entry {
        Entry::Called { step, .. }
        | Entry::Published { step, .. }
        | Entry::Progressed { step, .. }
        | Entry::Failed { step, .. }
        | Entry::Ended { step, .. } => Some(step),
        _ => None,
    }
}

impl Change<'_> {
    pub(in crate::workflow) fn report(&mut self, Report { token, mut steps, writes }: Report) -> Verdict {
        // The pass may have ended a claim in a write that is not stored yet. Its lock keeps it from doing so during the report.
        let mut pass = self.pass.map(parking_lot::Mutex::lock);
        steps.retain(|(step, _)| {
            is_claimed(self.run, step, token) && pass.as_ref().is_none_or(|pass| is_claimed(&pass.run, step, token))
        });
        let mut entries = Vec::new();
        for (entry, messages) in writes {
            let writer = entry.as_ref().and_then(step_of);
            if !steps.iter().any(|(step, _)| writer.is_none_or(|writer| writer == step)) {
                continue;
            }
            Effects { messages, ..Effects::default() }.send();
            entries.extend(entry.map(|entry| match entry {
                // Only a pass decides in which order the steps end.
                Entry::Ended { step, outcome, .. } => Entry::Notice { step, outcome },
                other => other,
            }));
        }
        let now = now_ms();
        let mut claimed = Vec::new();
        let mut has_freed_step = false;
        for (step, goes_on) in steps {
            if !goes_on {
                has_freed_step = true;
                entries.push(Entry::Claimed { step, claim: None });
                continue;
            }
            if self.run.steps[&step].claim.is_some_and(|claim| claim.until_ms < now + CLAIM_MS / 2) {
                entries.push(Entry::Claimed {
                    step: step.clone(),
                    claim: Some(Claim { token, until_ms: now + CLAIM_MS }),
                });
            }
            claimed.push(step);
        }
        for entry in entries {
            if let Some(pass) = &mut pass {
                pass.on_input(entry.clone());
            }
            self.add(entry);
        }
        if has_freed_step && pass.is_none_or(|pass| pass.is_closed) {
            super::wake_at(now);
        }
        Verdict { claimed, is_cancelled: self.run.is_cancelled }
    }
}
