//! Decides whether a task runs again after the loss of its worker.

/// What happens to a task after the loss of its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterLoss {
    /// The task runs again, alone at its worker. This does not count for `max_retries`.
    RunAlone,
    /// The task runs again, since its node has ended as planned. This does not count for `max_retries`.
    RunElsewhere,
    /// The task runs again. This counts for `max_retries`.
    RunAgain,
    Fail,
}

/// `was_alone` tells whether the task was the only one lost. `is_suspect` tells whether it was lost together with others before.
/// `retries` is the number of earlier retries.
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
