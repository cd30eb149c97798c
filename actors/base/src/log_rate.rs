//! Limits the log lines about events that remote processes can cause at any rate.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Allows a number of lines per period, and counts the omitted ones.
#[derive(Debug)]
pub struct LogRateLimit {
    lines_max: u32,
    period: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    period_start: Option<Instant>,
    lines: u32,
    omitted: u64,
}

impl LogRateLimit {
    pub fn new(lines_max: u32, period: Duration) -> Self {
        Self { lines_max, period, state: Mutex::default() }
    }

    /// Counts an event. Returns the number of events omitted since the last line, or `None` if this event must be omitted, too.
    pub fn on_event(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        let is_new_period = state.period_start.is_none_or(|start| now.saturating_duration_since(start) >= self.period);
        if is_new_period {
            state.period_start = Some(now);
            state.lines = 0;
        }
        if state.lines == self.lines_max {
            state.omitted += 1;
            return None;
        }
        state.lines += 1;
        Some(std::mem::take(&mut state.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_period_logs_a_bounded_number_of_lines() {
        let limit = LogRateLimit::new(2, Duration::from_secs(60));
        let now = Instant::now();
        let omitted: Vec<_> = (0..5).map(|second| limit.on_event(now + Duration::from_secs(second))).collect();
        assert_eq!(omitted, [Some(0), Some(0), None, None, None]);
        assert_eq!(limit.on_event(now + Duration::from_secs(60)), Some(3));
        assert_eq!(limit.on_event(now + Duration::from_secs(61)), Some(0));
    }
}
