//! Decides what one node does about the unfinished submissions. This module does no I/O.
//!
//! Nodes exchange no messages for this. A change takes effect only if the stored record has not changed since the node read it.
//!
//! Invariants:
//! - A node starts a program only after the record names that node.
//! - Another attempt starts only after the node of the previous attempt was declared dead.
//! - The nodes with a replica keep the package of each unfinished upload, so the package survives the loss of any one node.

use std::collections::BTreeMap;

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_actors_wire::{
    protocol::ExecutableHash,
    state::submission::{Submission, SubmissionState},
};
use actinic_gcs::NodeId;

/// The state of a node and its cluster at the time of a pass.
#[derive(Clone, Debug)]
pub(super) struct RunnerView {
    pub(super) me: NodeId,
    pub(super) cluster: NodeId,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) is_voter: bool,
    pub(super) is_draining: bool,
    /// How many uploaded programs this node may run at a time.
    pub(super) slots: usize,
    /// The nodes in the records that were declared dead.
    pub(super) dead: SortedSet<NodeId>,
    /// The nodes in `dead` that have left on request.
    pub(super) left: SortedSet<NodeId>,
    /// The packages that the records name and that this node has.
    pub(super) present: SortedSet<ExecutableHash>,
    pub(super) now_us: u64,
}

#[derive(Debug, Default)]
pub(super) struct RunnerPlan {
    /// Each record with its replacement. If a record changes to `Running`, this node starts its program.
    pub(super) changes: Vec<(Submission, Submission)>,
    /// The packages to fetch and keep, each with a node to fetch it from.
    pub(super) packages: SortedMap<ExecutableHash, NodeId>,
    /// The programs of this node that must end.
    pub(super) stops: Vec<u64>,
}

/// The replacement for `record`, if its node has died or its cluster was restored from a backup.
fn after_loss(record: &Submission, view: &RunnerView) -> Option<Submission> {
    let lost = |why: &str| record.ended(SubmissionState::Lost, Some(why.to_owned()), view.now_us);
    if record.spec.cluster != view.cluster {
        return Some(lost("its cluster was restored from a backup; submit it again"));
    }
    let node = record.node.or(record.spec.home)?;
    if !view.dead.contains(&node) {
        return None;
    }
    let why = format!("attempt {} has ended with its node {}", record.attempt, node.short());
    // If the node has left on request, one more retry makes up for the attempt. But a program without retries must not run twice.
    let is_retry_free = record.retries > 0 && view.left.contains(&node);
    let retries = if is_retry_free { record.retries.saturating_add(1) } else { record.retries };
    let next = if record.is_stopping {
        record.ended(SubmissionState::Stopped, None, view.now_us)
    } else if record.spec.home.is_some() {
        lost(&format!("{why}; only an uploaded program is retried"))
    } else if record.attempt > retries {
        lost(&format!("{why}, and no retry is left"))
    } else {
        Submission {
            state: SubmissionState::Queued,
            node: None,
            pid: None,
            retries,
            detail: Some(why),
            ..record.clone()
        }
    };
    Some(next)
}

fn may_run_on(record: &Submission, view: &RunnerView) -> bool {
    match record.spec.home {
        Some(home) => home == view.me,
        None if view.is_draining => false,
        None if record.spec.labels.is_empty() => view.is_voter,
        None => record.spec.labels.fits(&view.labels),
    }
}

/// `open` lists the unfinished submissions, the oldest first.
pub(super) fn plan(view: &RunnerView, open: &[Submission]) -> RunnerPlan {
    let mut plan = RunnerPlan::default();
    let is_upload_here = |record: &Submission| record.node == Some(view.me) && record.spec.home.is_none();
    let mut used_slots = open.iter().filter(|record| is_upload_here(record)).count();
    for record in open {
        if let Some(next) = after_loss(record, view) {
            if view.is_voter {
                plan.changes.push((record.clone(), next));
            }
            continue;
        }
        let runs_here = record.node == Some(view.me);
        let is_upload = record.spec.home.is_none();
        let has_slot = !is_upload || used_slots < view.slots;
        let may_start = record.state == SubmissionState::Queued && may_run_on(record, view) && has_slot;
        if runs_here && record.is_stopping {
            plan.stops.push(record.id);
        }
        let keeps_copy = is_upload && view.is_voter;
        let needs_package = runs_here || may_start || record.holders.contains(&view.me) || keeps_copy;
        if !needs_package {
            continue;
        }
        let source = record.holders.iter().find(|node| !view.dead.contains(node));
        plan.packages.insert(record.spec.package, source.copied().unwrap_or(view.me));
        if !view.present.contains(&record.spec.package) {
            continue;
        }
        let mut next = record.clone();
        next.holders.retain(|node| !view.dead.contains(node));
        next.holders.insert(view.me);
        if may_start {
            if is_upload {
                used_slots += 1;
            }
            next.state = SubmissionState::Running;
            next.attempt += 1;
            next.node = Some(view.me);
            next.started_at_us = Some(view.now_us);
            next.jobs.clear();
        }
        if next != *record {
            plan.changes.push((record.clone(), next));
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use actinic_gcs::spec::LabelSelector;

    use super::*;
    use actinic_actors_wire::state::submission::SubmissionRequest;

    const PACKAGE: ExecutableHash = ExecutableHash([1; 32]);

    fn view(me: u128) -> RunnerView {
        RunnerView {
            me: NodeId(me),
            cluster: NodeId(9),
            labels: Default::default(),
            is_voter: true,
            is_draining: false,
            slots: 1,
            dead: SortedSet::new(),
            left: SortedSet::new(),
            present: [PACKAGE].into(),
            now_us: 5,
        }
    }

    fn queued(id: u64) -> Submission {
        let request = SubmissionRequest { retries: 1, ..SubmissionRequest::default() };
        let node = NodeId(1);
        let cluster = NodeId(9);
        Submission { id, ..super::super::intake::record_of(&request, PACKAGE, node, cluster) }
    }

    fn next(view: &RunnerView, record: &Submission) -> Submission {
        plan(view, std::slice::from_ref(record)).changes.pop().map_or(record.clone(), |(_, next)| next)
    }

    #[test]
    fn the_oldest_submissions_fill_the_slots() {
        let started = plan(&view(1), &[queued(1), queued(2)]).changes;
        assert_eq!(started.iter().map(|(_, next)| (next.id, next.attempt)).collect::<Vec<_>>(), [(1, 1)]);
        let (_, running) = &started[0];
        assert!(plan(&view(1), &[running.clone(), queued(2)]).changes.is_empty());
        assert_eq!(next(&RunnerView { is_draining: true, ..view(1) }, &queued(1)).state, SubmissionState::Queued);
    }

    #[test]
    fn a_lost_attempt_is_repeated_while_retries_are_left() {
        let view_with_dead = |me, dead| RunnerView { dead: [NodeId(dead)].into(), ..view(me) };
        let first = next(&view(1), &queued(1));
        assert_eq!(next(&view(2), &first).node, Some(NodeId(1)), "its node lives");
        let queued_again = next(&view_with_dead(2, 1), &first);
        let second = next(&view_with_dead(2, 1), &queued_again);
        assert_eq!((second.node, second.attempt), (Some(NodeId(2)), 2));
        assert_eq!(next(&view_with_dead(3, 2), &second).state, SubmissionState::Lost);
        assert_eq!(next(&view_with_dead(2, 1), &first.stopping(6)).state, SubmissionState::Stopped);
        assert_eq!(next(&RunnerView { cluster: NodeId(8), ..view(2) }, &first).state, SubmissionState::Lost);
    }

    #[test]
    fn a_rolling_restart_uses_up_no_retry() {
        let after = |old| RunnerView { dead: [NodeId(old)].into(), left: [NodeId(old)].into(), ..view(old + 1) };
        let first = next(&view(1), &queued(1));
        let mut last = first.clone();
        for old in 1..=6 {
            let queued_again = next(&after(old), &last);
            last = next(&after(old), &queued_again);
        }
        assert_eq!((last.state, last.attempt, last.retries), (SubmissionState::Running, 7, 7));
        assert_eq!(next(&after(1), &Submission { retries: 0, ..first }).state, SubmissionState::Lost);
    }

    #[test]
    fn a_voter_keeps_the_package_of_a_submission_for_other_nodes() {
        let mut record = queued(1);
        record.spec.labels = LabelSelector::default().with("zone", "a");
        let fetched = plan(&RunnerView { present: SortedSet::new(), ..view(2) }, std::slice::from_ref(&record));
        assert_eq!((fetched.packages, fetched.changes.len()), ([(PACKAGE, NodeId(1))].into(), 0));
        let kept = next(&view(2), &record);
        assert_eq!((kept.state, kept.holders.len()), (SubmissionState::Queued, 2));
        let labels = [("zone".to_owned(), "a".to_owned())].into();
        assert_eq!(next(&RunnerView { is_voter: false, labels, ..view(3) }, &record).node, Some(NodeId(3)));
    }
}
