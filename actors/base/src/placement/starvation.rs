//! Decides when resources are reserved for a *starving* demand, which is a demand that smaller demands keep overtaking.
//!
//! A reservation leaves resources idle, and a running task may wait for a task that the reservation holds back. So reservations take
//! only a third of the time. Each reservation is twice as long as the one before, until one outlasts the running tasks.

/// The first reservation begins after this wait.
pub const STARVING_MS: u64 = 480;

/// The period of the latest reservation for a demand that has waited `waited_ms`, counted from the start of the wait. `None` before
/// the first reservation.
fn latest_reservation(waited_ms: u64) -> Option<std::ops::Range<u64>> {
    if waited_ms < STARVING_MS {
        return None;
    }
    let doublings = (waited_ms / STARVING_MS).ilog2();
    let start = STARVING_MS << doublings;
    let end = start.saturating_add(start / 3);
    Some(start..end)
}

/// Whether a demand that has waited for `waited_ms` has a reservation now.
#[must_use]
pub fn is_reserving(waited_ms: u64) -> bool {
    reserved_since(waited_ms).is_some()
}

/// The waiting time at which the present reservation has begun. `None` between reservations.
#[must_use]
pub fn reserved_since(waited_ms: u64) -> Option<u64> {
    let period = latest_reservation(waited_ms)?;
    if period.contains(&waited_ms) {
        Some(period.start)
    } else {
        None
    }
}

/// The waiting time at which the next reservation begins, or the present one ends.
#[must_use]
pub fn next_change(waited_ms: u64) -> u64 {
    match latest_reservation(waited_ms) {
        None => STARVING_MS,
        Some(period) if waited_ms < period.end => period.end,
        Some(period) => period.start.saturating_mul(2),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_double_and_take_a_third_of_the_time() {
        let changes: Vec<u64> = std::iter::successors(Some(0), |at| Some(next_change(*at))).take(6).collect();
        assert_eq!(changes, [0, 480, 640, 960, 1_280, 1_920]);
        let reserved: Vec<Option<u64>> = changes.into_iter().map(reserved_since).collect();
        assert_eq!(reserved, [None, Some(480), None, Some(960), None, Some(1_920)]);
    }
}
