//! Logs refused connections, and remembers the latest.
//!
//! Memory and log lines are bounded: within a minute, `LINES_MAX` refusals get a line each, and all further refusals share one line.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    time::{Duration, Instant},
};

use actinic_actors_base::log_rate::LogRateLimit;
use parking_lot::Mutex;

/// Limit of the remembered refusals.
const REFUSED_MAX: usize = 16;
/// Limit of the log lines in one [`PERIOD`].
const LINES_MAX: u32 = 20;
const PERIOD: Duration = Duration::from_secs(60);

/// A refused connection.
#[derive(Clone, Debug)]
pub struct RejectedCaller {
    /// The caller's address.
    pub caller: SocketAddr,
    /// The reason.
    pub why: String,
}

pub struct RejectionLog {
    last: Mutex<VecDeque<RejectedCaller>>,
    line_limit: LogRateLimit,
}

impl Default for RejectionLog {
    fn default() -> Self {
        Self { last: Mutex::default(), line_limit: LogRateLimit::new(LINES_MAX, PERIOD) }
    }
}

impl RejectionLog {
    /// Records a refusal.
    pub fn note(&self, caller: SocketAddr, why: &str) {
        let mut last = self.last.lock();
        if last.len() == REFUSED_MAX {
            last.pop_front();
        }
        last.push_back(RejectedCaller { caller, why: why.to_owned() });
        drop(last);
        if let Some(others) = self.line_limit.on_event(Instant::now()) {
            tracing::warn!(%caller, why, others_before = others, "connection refused");
        }
    }

    /// The latest refusals, the newest at the end.
    pub(crate) fn last(&self) -> Vec<RejectedCaller> {
        self.last.lock().iter().cloned().collect()
    }
}
