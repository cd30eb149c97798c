//! Tells a driver's node how the job ends. The node is not the driver's parent process, so it sees only that a connection closes.
//!
//! A job counts as lost until its driver reports an outcome: at the end of its runtime, or when its process exits. An exit code other
//! than 0 fails the jobs that still run. If no job runs, it fails the last job.

use std::{path::PathBuf, time::Duration};

use actinic_actors_base::at_exit;
use actinic_actors_wire::{protocol::Caller, state::Want};
use actinic_gcs::{spec::JobOutcome, JobId};
use parking_lot::Mutex;

use super::{connect::exchange, node_link::NodeLink};

/// Limit for the node's answer, so that a node that hangs does not block the program.
const ANSWER_MAX: Duration = Duration::from_millis(500);

struct Job {
    socket: PathBuf,
    id: JobId,
    /// `None` while the job runs without a failure.
    outcome: Option<JobOutcome>,
}

/// The running jobs of this process. If no job runs, the last job.
static JOBS: Mutex<Vec<Job>> = Mutex::new(Vec::new());

impl Job {
    fn announce(&self, outcome: JobOutcome) {
        let request = Want::JobOutcome(self.id, outcome).encode();
        // An error is ignored, since the node may have ended.
        let _ = exchange(&self.socket, Caller::State(request), ANSWER_MAX);
    }
}

/// Whether this program is a submission. The node of a submission reads the program's exit status itself.
fn is_submission() -> bool {
    std::env::var_os("ACTINIC_SUBMISSION").is_some()
}

/// A driver has connected.
pub(super) fn begin(link: &NodeLink) {
    let job = Job { socket: link.socket.clone(), id: link.hello.code.job, outcome: None };
    if !is_submission() {
        at_exit::register(on_exit);
        // This outcome is provisional: `end` or `on_exit` replaces it.
        job.announce(JobOutcome::DriverLost);
    }
    let mut jobs = JOBS.lock();
    jobs.retain(|earlier| earlier.outcome.is_none());
    jobs.push(job);
}

/// The runtime of a driver ends. The first outcome counts.
pub(super) fn end(link: &NodeLink, outcome: JobOutcome) {
    let mut jobs = JOBS.lock();
    let job = jobs.iter_mut().find(|job| job.id == link.hello.code.job && job.socket == link.socket);
    if let Some(job) = job
        && job.outcome.is_none()
    {
        job.announce(outcome.clone());
        job.outcome = Some(outcome);
    }
}

fn on_exit(code: i32) {
    let Some(jobs) = JOBS.try_lock_for(ANSWER_MAX) else { return };
    for job in jobs.iter() {
        let has_no_failure = matches!(job.outcome, None | Some(JobOutcome::Succeeded));
        if code != 0 && has_no_failure {
            job.announce(JobOutcome::Failed { message: format!("its driver has exited with code {code}") });
        } else if job.outcome.is_none() {
            job.announce(JobOutcome::Succeeded);
        }
    }
}
