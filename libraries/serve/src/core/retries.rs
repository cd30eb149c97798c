//! `Retries`: decides whether a request is sent again after a failed call, and which error it gets otherwise.

use actinic::{TaskError, TaskErrorKind as Kind};

/// How many times a request that has not run is sent again, each time to another replica.
const REFUSALS_MAX: u32 = 100;

/// Whether the replica was lost, so that another replica may succeed.
fn is_loss(error: &TaskError) -> bool {
    matches!(
        error.kind(),
        Kind::ActorUnavailable { .. } | Kind::WorkerLost { .. } | Kind::ObjectLost { .. } | Kind::OwnerDied { .. }
    )
}

/// Whether a request of the call has left its device unusable. It would do the same to each replica that it reached.
pub(crate) fn is_fatal(error: &TaskError) -> bool {
    matches!(error.downcast_ref(), Some(actinic_python::Error::Device { .. }))
}

#[derive(Clone)]
pub(crate) struct FailedCall {
    pub(crate) error: TaskError,
    pub(crate) requests: usize,
    /// Whether its replica gets no calls at present.
    pub(crate) is_replica_gone: bool,
}

/// The failed calls of one request.
#[derive(Default)]
pub(crate) struct Retries {
    losses_max: u32,
    /// Whether the error of a batch counts as the error of each request in the batch.
    shares_errors: bool,
    losses: u32,
    refusals: u32,
    /// The error of a call that may have had an effect.
    may_have_run: Option<TaskError>,
    /// The size limit of the request's next batch, if there is one.
    pub(crate) part: Option<usize>,
}

impl Retries {
    pub(crate) fn new(losses_max: u32) -> Self {
        Self { losses_max, ..Self::default() }
    }

    /// The retries within one attempt of a stream. The request is sent again only if it has not run, since it may have produced items
    /// already.
    pub(crate) fn of_stream() -> Self {
        Self { shares_errors: true, ..Self::default() }
    }

    /// Whether the request may be the cause of its replicas' losses.
    pub(crate) fn is_suspect(&self) -> bool {
        self.losses >= 2
    }

    /// A call with this request has failed. Returns `Ok` if the request is sent again, and otherwise the error for the caller.
    pub(crate) fn on_failed(&mut self, call: FailedCall) -> Result<(), TaskError> {
        let FailedCall { error, requests, is_replica_gone } = call;
        let is_refusal = matches!(error.kind(), Kind::ActorDied { .. }) && is_replica_gone;
        if is_refusal && self.refusals < REFUSALS_MAX {
            self.refusals += 1;
            return Ok(());
        }
        if is_loss(&error) {
            return self.on_loss(error);
        }
        if requests == 1 || self.shares_errors || is_fatal(&error) {
            return Err(self.final_error(error));
        }
        // Another request of the batch may be the cause.
        if error.is_safe_to_retry() {
            self.part = Some(1);
            return Ok(());
        }
        // Halving the batch finds the bad request in fewer calls. The batch is not halved after a panic, since each failing half would end
        // a replica.
        self.part = match error.kind() {
            Kind::Failed { .. } => Some(requests.div_ceil(2)),
            _ => Some(1),
        };
        self.may_have_run = Some(error);
        Ok(())
    }

    /// The replica of the call was lost. `Ok` if the request is sent again.
    fn on_loss(&mut self, error: TaskError) -> Result<(), TaskError> {
        if self.losses >= self.losses_max {
            return Err(self.final_error(error));
        }
        self.may_have_run = Some(error);
        self.losses += 1;
        // Most losses are not caused by a request, and calls with a single request are slow. So the request is sent alone only after
        // repeated losses, or near its limit of retries.
        let is_near_limit = self.losses + 1 >= self.losses_max;
        if self.is_suspect() || is_near_limit {
            self.part = Some(1);
        }
        Ok(())
    }

    /// The error for the caller. If `last` is safe to retry but an earlier call may have run, returns the error of that earlier call.
    pub(crate) fn final_error(&mut self, last: TaskError) -> TaskError {
        match self.may_have_run.take() {
            Some(earlier) if last.is_safe_to_retry() => earlier,
            _ => last,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of requests in a failed call.
    const BATCH: usize = 8;
    const ALONE: usize = 1;

    fn failed(error: impl Into<TaskError>, requests: usize) -> FailedCall {
        FailedCall { error: error.into(), requests, is_replica_gone: true }
    }

    #[test]
    fn a_batch_with_another_error_is_tried_alone_once() {
        for error in [Kind::codec("Request", String::new()), Kind::ObjectStore { message: String::new() }.into()] {
            let mut retries = Retries::new(0);
            assert_eq!(retries.on_failed(failed(error.clone(), BATCH)), Ok(()));
            assert_eq!(retries.part, Some(1));
            assert_eq!(retries.on_failed(failed(error.clone(), ALONE)), Err(error));
        }
    }

    #[test]
    fn a_batch_is_split_after_its_second_loss() {
        let mut retries = Retries::new(3);
        let lost = Kind::OwnerDied { object: String::new(), reason: String::new() };
        assert_eq!(retries.on_failed(failed(lost.clone(), BATCH)), Ok(()));
        assert_ne!(retries.part, Some(1));
        assert_eq!(retries.on_failed(failed(lost, BATCH)), Ok(()));
        assert_eq!(retries.part, Some(1));
    }

    #[test]
    fn a_batch_that_returns_an_error_is_halved() {
        let mut retries = Retries::new(0);
        retries.on_failed(failed(TaskError::failed("", "", "invalid".into()), BATCH)).unwrap();
        assert_eq!(retries.part, Some(4));
    }

    #[test]
    fn a_refusal_does_not_deny_an_earlier_effect() {
        let lost = Kind::OwnerDied { object: String::new(), reason: String::new() };
        let refused = Kind::ActorDied { actor: String::new(), method: String::new(), reason: String::new() };
        assert!(Retries::new(0).on_failed(failed(lost.clone(), BATCH)).is_err());
        let mut retries = Retries::new(1);
        retries.on_failed(failed(lost.clone(), ALONE)).unwrap();
        for _ in 0..REFUSALS_MAX {
            retries.on_failed(failed(refused.clone(), ALONE)).unwrap();
        }
        assert_eq!(retries.on_failed(failed(refused, ALONE)), Err(lost.into()));
    }
}
