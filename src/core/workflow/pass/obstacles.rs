//! The reasons why a run stops in a changed build, where continuing would mean guessing.

use std::collections::BTreeSet;

use actinic_actors::entities::core::{
    ledger::UnixMs,
    run::{has_effects, kind_and_name},
};

use super::{Pass, Settled, Want};
use crate::workflow::replay::Conflict;

const ADVICE: &str = "keep it for the runs of its version, or let the run continue with `Run::allow_change`";

impl Pass {
    /// What keeps a new step from beginning.
    pub(super) fn obstacle_to(&self, step: &str) -> Option<Settled> {
        if self.replay.to_rehearse(&self.run).is_some() {
            return Some(Settled::Doubt);
        }
        let (kind, name) = kind_and_name(step);
        let old = self.replay.lost_steps(&self.run).next()?;
        let (old_kind, _) = kind_and_name(old);
        let may_replace = has_effects(step) || kind == old_kind;
        // A new wait of another kind does no harm, and its real outcome may lead to the stored steps.
        if !may_replace {
            return None;
        }
        let reason = format!("this build reaches `{name}`, and no path to the stored step `{old}` was found; {ADVICE}");
        Some(Settled::Halted(reason))
    }

    /// The reason why the run will stop at a later step. Call it after the rehearsals.
    pub(in crate::workflow) fn obstacle_ahead(&self) -> Option<String> {
        let old = self.replay.lost_steps(&self.run).next()?;
        Some(format!("no path to the stored step `{old}` was found; {ADVICE}"))
    }

    /// What keeps the run from ending or starting over.
    pub(in crate::workflow) fn obstacle_to_end(&self, is_error: bool) -> Option<String> {
        // An error after a failed step is no obstacle, since a retry continues at that step.
        if is_error && !self.run.failed.is_empty() {
            return None;
        }
        let old = self.replay.missing(&self.run).next()?;
        Some(format!("the function ends before it has reached the stored step `{old}`; {ADVICE}"))
    }

    fn conflicts(&self) -> impl Iterator<Item = &Conflict> {
        self.replay.conflicts.iter().filter(|conflict| !self.run.allowed_changes.contains(&conflict.name))
    }

    /// The reason to stop after the steps that the function has reached so far.
    pub(in crate::workflow) fn conflict(&self) -> Option<String> {
        self.conflicts().next().map(|conflict| conflict.text.clone())
    }

    /// What keeps the wait in this slot from timing out: a signal has arrived, and this build cannot read it. Another build may.
    pub(super) fn obstacle_to_timeout(&self, number: usize, now: UnixMs) -> Option<String> {
        let slot = &self.slots[&number];
        let (_, name) = kind_and_name(&slot.step);
        let is_due = matches!(slot.want, Want::Signal(_)) && self.run.steps[&slot.step].until_ms <= now;
        let is_in_doubt = is_due && !self.is_cancelled(slot) && !self.run.allowed_changes.contains(name);
        (is_in_doubt && self.run.signals.iter().any(|(signal, _)| signal == name)).then(|| {
            format!(
                "its signal `{name}` has arrived in time, but does not fit its type in this build; deploy a build that reads it, \
                 send one that fits, or let the wait time out with `Run::allow_change`"
            )
        })
    }

    /// The names of the stored steps that stop the run. If the function `has_returned`, it reaches no further step.
    pub(in crate::workflow) fn changed_steps(&self, has_returned: bool) -> Vec<String> {
        let lost: Vec<&String> = if has_returned {
            self.replay.missing(&self.run).collect()
        } else {
            self.replay.lost_steps(&self.run).collect()
        };
        let lost_names = lost.into_iter().map(|step| kind_and_name(step)).map(|(_, name)| name);
        let in_conflict = self.conflicts().map(|conflict| &*conflict.name);
        let names: BTreeSet<&str> = lost_names.chain(in_conflict).collect();
        names.into_iter().map(str::to_owned).collect()
    }
}
