//! Decides which caller checks for room in a full mailbox, and how often.
//!
//! The first caller checks for room at short intervals. When it leaves the queue, the next caller checks at once. So the number of
//! checks is linear in the number of callers.
//!
//! New callers may take free places before the queue does: their threads are awake, and with a hand-over for each call, a fast actor
//! would idle. After [`OVERTAKEN_MAX`] failed checks of the first caller, new callers enter the queue.

use std::time::Duration;

use crate::sorted::SortedMap;

/// The time between two checks of the first caller.
const FIRST_INTERVAL: Duration = Duration::from_micros(200);

/// The time between two checks of the others. It matters only if user code delays the first one, such as the encoding of its call.
const OTHERS_INTERVAL: Duration = Duration::from_millis(100);

/// The number of failed checks after which new callers no longer overtake the first one.
const OVERTAKEN_MAX: u32 = 5;

/// The place of a caller in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(u64);

/// Callers in the order of their arrival. `T` is what wakes a caller.
pub struct CallerQueueCore<T> {
    waiting: SortedMap<Place, T>,
    entered: u64,
    /// The number of failed checks of the first caller.
    checks: u32,
}

impl<T> Default for CallerQueueCore<T> {
    fn default() -> Self {
        Self { waiting: SortedMap::new(), entered: 0, checks: 0 }
    }
}

impl<T: Clone> CallerQueueCore<T> {
    /// Adds a caller that has found no room.
    pub fn enter(&mut self, caller: T) -> Place {
        self.entered += 1;
        let place = Place(self.entered);
        self.waiting.insert(place, caller);
        place
    }

    /// The time until this caller checks again, unless it is woken before.
    #[must_use]
    pub fn interval(&self, place: Place) -> Duration {
        if self.is_first(place) {
            FIRST_INTERVAL
        } else {
            OTHERS_INTERVAL
        }
    }

    /// A caller has checked and found no room.
    pub fn on_no_room(&mut self, place: Place) {
        self.checks += u32::from(self.is_first(place));
    }

    /// A caller has found room, or no longer waits. Returns the next caller if it must check now.
    #[must_use]
    pub fn leave(&mut self, place: Place) -> Option<T> {
        let was_first = self.is_first(place);
        self.waiting.remove(&place);
        if !was_first {
            return None;
        }
        self.checks = 0;
        self.waiting.first_key_value().map(|(_, next)| next.clone())
    }

    /// Whether new callers must enter the queue, even if there is room.
    #[must_use]
    pub fn has_precedence(&self) -> bool {
        self.checks >= OVERTAKEN_MAX
    }

    fn is_first(&self, place: Place) -> bool {
        self.waiting.first_key_value().is_some_and(|(first, _)| *first == place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_caller_checks_when_the_first_one_leaves() {
        let mut queue = CallerQueueCore::default();
        let places = ["a", "b", "c", "d"].map(|caller| queue.enter(caller));
        assert_eq!(places.map(|place| queue.interval(place) == FIRST_INTERVAL), [true, false, false, false]);
        assert_eq!(queue.leave(places[1]), None);
        assert_eq!(queue.leave(places[0]), Some("c"));
        assert_eq!(queue.interval(places[2]), FIRST_INTERVAL);
        assert_eq!(queue.leave(places[2]), Some("d"));
        assert_eq!(queue.leave(places[3]), None);
    }

    #[test]
    fn a_thousand_callers_look_little_more_than_once_each() {
        let mut queue = CallerQueueCore::default();
        let places: Vec<Place> = (0..1_000).map(|caller| queue.enter(caller)).collect();
        let (mut next, mut room, mut checks) = (Some(0), 0, 0);
        while let Some(caller) = next {
            checks += 1;
            if room == 0 {
                queue.on_no_room(places[caller]);
                room = 4;
            } else {
                room -= 1;
                next = queue.leave(places[caller]);
            }
        }
        assert_eq!(checks, 1_250);
    }

    #[test]
    fn new_callers_overtake_the_first_one_for_a_short_time() {
        let mut queue = CallerQueueCore::default();
        let [first, second] = ["a", "b"].map(|caller| queue.enter(caller));
        for _ in 0..OVERTAKEN_MAX {
            assert!(!queue.has_precedence());
            queue.on_no_room(second);
            queue.on_no_room(first);
        }
        assert!(queue.has_precedence());
        assert_eq!(queue.leave(first), Some("b"));
        assert!(!queue.has_precedence());
    }
}
