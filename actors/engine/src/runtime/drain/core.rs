//! `DrainCore`: decides the order of a drain's phases, when its work has ended, and which timers continue meanwhile. It does no I/O.

use std::time::Duration;

use actinic_actors_wire::protocol::DrainStep;

/// How long a drain waits for actors that lack their resources, once no other work is left.
const RESOURCES_WAIT_MAX: Duration = Duration::from_secs(1);
/// Each timer of a chain is delayed by this number of ticks. The drain ends in such a pause, unless other work waits for the chain.
/// A repeating timer gets the same number of further ticks while a reply is unanswered.
const TICKS_MAX: u32 = 10;
/// A drain pauses the timers and sockets of idle plain Actix actors repeatedly. This is the time before each pause.
const BETWEEN_PAUSES: Duration = Duration::from_millis(500);
/// The length of the first pause. It doubles each time.
const PAUSE_FIRST: Duration = Duration::from_secs(1);

/// The end of the present pause, if there is one. `elapsed` and the result count from the beginning of the drain.
pub(crate) fn end_of_pause(elapsed: Duration) -> Option<Duration> {
    let mut begin = BETWEEN_PAUSES;
    let mut length = PAUSE_FIRST;
    while elapsed >= begin + length {
        begin += length + BETWEEN_PAUSES;
        length = 2 * length;
    }
    if elapsed >= begin {
        Some(begin + length)
    } else {
        None
    }
}

/// What a drain waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DrainPhase {
    /// The sources of new work stop, and their requests end.
    Requests,
    Tasks,
    /// Plain Actix actors handle their messages.
    Messages,
    /// Entities are passivated. This phase precedes `Actors`, since a stopped actor would refuse the calls from the entities' hooks.
    Entities,
    /// Actors stop one by one.
    Actors,
    /// The entities that the stopping actors have called are passivated, and their hosts end.
    Hosts,
    /// The tasks of hooks and destructors end.
    LastTasks,
}

/// Why a timer could keep a drain from ending.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Recurrence {
    Never,
    /// The timer was set by a callback or by an essential call, such as the call of another single timer.
    Chained,
    Repeating,
}

/// The drain of one engine. Several threads may wait for it.
#[derive(Default)]
pub(crate) struct DrainCore {
    reached: Option<DrainPhase>,
}

impl DrainCore {
    /// Records that the phase after `ended` is reached (the first phase for `None`). Returns it with its share of the time that is `left`.
    pub(crate) fn after(&mut self, ended: Option<DrainPhase>, left: Duration) -> Option<(DrainPhase, Duration)> {
        use DrainPhase::*;
        let phases = [Requests, Tasks, Messages, Entities, Actors, Hosts, LastTasks];
        let next = phases.into_iter().find(|phase| ended.is_none_or(|ended| *phase > ended))?;
        self.reached = self.reached.max(Some(next));
        // The phase `Messages` gets only half of the time, since an Actix address can receive messages without end.
        let share = if next == Messages { left / 2 } else { left };
        Some((next, share))
    }

    /// What the workers of the job must do.
    pub(crate) fn step(&self) -> Option<DrainStep> {
        let reached = self.reached?;
        if reached < DrainPhase::Entities {
            Some(DrainStep::StopSources)
        } else {
            Some(DrainStep::Passivate)
        }
    }

    /// Whether a timer may tick during a drain. `count_tick` counts towards the timer's limit, and returns the number of earlier ticks.
    pub(crate) fn admits_tick(timer: Recurrence, awaits_reply: bool, count_tick: impl FnOnce() -> u32) -> bool {
        match timer {
            Recurrence::Never => true,
            Recurrence::Chained => awaits_reply || count_tick() >= TICKS_MAX,
            Recurrence::Repeating => awaits_reply && count_tick() < TICKS_MAX,
        }
    }
}

/// The unfinished tasks of this process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TasksLeft {
    None,
    OnlyActorsWithoutResources,
    Some,
}

/// Decides that all tasks have ended. Work can move between tasks, actors and processes during a check, so two checks in a row must find no
/// work and the same number of submitted tasks.
#[derive(Default)]
pub(super) struct Lull {
    /// The time of the latest look that has found `TasksLeft::Some`.
    busy_at: Duration,
    /// The number of submitted tasks at the latest look. `None` if that look has found work.
    submitted: Option<u64>,
}

impl Lull {
    /// Returns whether all work has ended. `submitted` counts the submitted tasks of the job, and is `None` while the job has other work.
    pub(super) fn on_look(&mut self, now: Duration, tasks: TasksLeft, submitted: Option<u64>) -> bool {
        if tasks == TasksLeft::Some {
            self.busy_at = now;
        }
        let is_quiet = submitted.is_some() && !self.must_wait_for(tasks, now);
        let former = self.submitted;
        self.submitted = if is_quiet { submitted } else { None };
        is_quiet && former == submitted
    }

    fn must_wait_for(&self, tasks: TasksLeft, now: Duration) -> bool {
        match tasks {
            TasksLeft::None => false,
            TasksLeft::OnlyActorsWithoutResources => now - self.busy_at <= RESOURCES_WAIT_MAX,
            TasksLeft::Some => true,
        }
    }

    /// Whether the last look has found no work.
    pub(super) fn has_begun(&self) -> bool {
        self.submitted.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_drain_does_not_undo_the_passivation() {
        let mut core = DrainCore::default();
        let left = Duration::from_secs(1);
        assert_eq!(core.after(Some(DrainPhase::Tasks), left), Some((DrainPhase::Messages, left / 2)));
        assert_eq!(core.step(), Some(DrainStep::StopSources));
        core.after(Some(DrainPhase::Messages), left);
        assert_eq!(core.after(None, left), Some((DrainPhase::Requests, left)));
        assert_eq!(core.step(), Some(DrainStep::Passivate));
    }

    #[test]
    fn work_has_ended_after_two_equal_idle_looks() {
        let mut lull = Lull::default();
        let looks = [None, None, Some(1), Some(2), Some(2)];
        assert_eq!(
            looks.map(|submitted| lull.on_look(Duration::ZERO, TasksLeft::None, submitted)),
            [false, false, false, false, true]
        );
        let look_at_second =
            |second| lull.on_look(Duration::from_secs(second), TasksLeft::OnlyActorsWithoutResources, Some(2));
        assert_eq!([1, 1, 2, 2].map(look_at_second), [false, false, false, true]);
    }

    #[test]
    fn the_pauses_of_a_drain_double() {
        let ends = [0, 500, 1_499, 1_500, 2_000, 4_000, 4_500].map(|ms| end_of_pause(Duration::from_millis(ms)));
        let expected = [None, Some(1_500), Some(1_500), None, Some(4_000), None, Some(8_500)];
        assert_eq!(ends, expected.map(|ms| ms.map(Duration::from_millis)));
    }
}
