//! Decides whether a task runs again after the loss of its worker.

/// What follows for a task from the loss of its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterLoss {
    /// It runs again without others at its worker. This does not count for `max_retries`.
    RunAlone,
    /// It runs again, since its node has ended as planned. This does not count either.
    RunElsewhere,
    /// It runs again, which counts.
    RunAgain,
    Fail,
}

/// `was_alone` tells whether no other task was lost with it, and `is_suspect` whether that has happened before. `retries` is the number
/// of earlier retries.
#[must_use]
pub fn after_loss(was_alone: bool, is_suspect: bool, retries: u32, max_retries: u32) -> AfterLoss {
    if max_retries == 0 {
        AfterLoss::Fail
    } else if !was_alone && !is_suspect {
        // Another task may have ended the worker.
        AfterLoss::RunAlone
    } else if retries < max_retries {
        AfterLoss::RunAgain
    } else {
        AfterLoss::Fail
    }
}
