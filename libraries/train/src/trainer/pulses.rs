//! `Pulses`: asks the ranks of a quiet group whether they are at work. It never waits for their answers.

use std::time::Instant;

use actinic::{
    ids::TaskId,
    prelude::*,
    state::{StateQuery, TaskRow},
};

use super::{
    rank::{Pulse, Rank},
    watch::Stall,
};

pub(super) struct Pulses {
    pub(super) timeout: Duration,
    began: Instant,
    asked: Vec<ObjectRef<Pulse>>,
    stall: Stall,
    /// The ranks' latest finished child task, as of the last suspected stall. A change shows that the ranks make progress.
    latest_finished: Option<TaskId>,
}

impl Pulses {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { timeout, began: Instant::now(), asked: Vec::new(), stall: Stall::default(), latest_finished: None }
    }

    pub(super) fn interval(&self) -> Duration {
        (self.timeout / 8).clamp(Duration::from_millis(20), Duration::from_secs(30))
    }

    pub(super) fn on_report(&mut self) {
        self.stall = Stall::default();
    }

    /// Whether the answers to the previous request show a stall. Once all ranks have answered, this method also requests new pulses.
    pub(super) fn show_a_stall<O: Data>(&mut self, runtime: &Runtime, ranks: &[Rank<O>]) -> bool {
        let mut pulses = Vec::new();
        for asked in &self.asked {
            let Some(Ok(pulse)) = asked.try_get() else { return false };
            pulses.push(pulse);
        }
        self.asked = ranks.iter().map(|rank| (rank.pulse)()).collect();
        let is_first_request = pulses.is_empty();
        if is_first_request {
            return false;
        }
        let is_stalled = self.stall.on_pulses(self.began.elapsed(), pulses, self.timeout);
        if !is_stalled {
            return false;
        }
        let loop_tasks: Vec<String> = ranks.iter().map(|rank| rank.ended.id().task.to_string()).collect();
        if self.have_working_tasks(runtime, &loop_tasks) {
            self.stall = Stall::default();
            return false;
        }
        true
    }

    /// Whether a child task of one of `parents` runs, or has finished since the last check. On a cluster, such a task has its own
    /// process, so the pulses do not show its work.
    fn have_working_tasks(&mut self, runtime: &Runtime, parents: &[String]) -> bool {
        let finished = latest_child(runtime, parents, "finished");
        let has_newly_finished_task = finished != self.latest_finished;
        self.latest_finished = finished;
        let running = latest_child(runtime, parents, "running");
        running.is_some() || has_newly_finished_task
    }
}

/// Among the child tasks of `parents` that are in `state`, the task that has started last. `None` if there is none, or if the query fails.
fn latest_child(runtime: &Runtime, parents: &[String], state: &str) -> Option<TaskId> {
    let query = StateQuery::new().filter(format!("parent={}", parents.join("|"))).filter(format!("state={state}"));
    // `Exchange.join` holds a rank's membership in its group, so that call is always running.
    let query = query.filter("name!=Exchange.join");
    let page = runtime.state().list::<TaskRow>(&query.sort("-started_at_us").limit(1)).ok()?;
    page.rows.into_iter().next().map(|task| task.id)
}
