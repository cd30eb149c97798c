//! `Script`: records the faults of a run, and lets [another run](super::shrink) repeat some of them.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
};

use super::faults::Kind;

/// The place of a fault in a run: the number of answers before it, and the number of opportunities for a fault since the last answer.
///
/// The count of opportunities restarts at each answer, since the retries after an earlier fault add opportunities.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment {
    answers: u32,
    opportunity: u32,
}

/// One fault.
#[derive(Clone, Copy)]
pub(super) struct Strike {
    pub(super) moment: Moment,
    pub(super) kind: Kind,
    /// Whether the fault hits a random replica, rather than the replica with the opportunity.
    pub(super) hits_other: bool,
    /// Decides the fault's victim and duration.
    pub(super) seed: u64,
}

impl Moment {
    /// Whether no answer lies between the two moments.
    pub(super) fn is_in_request_of(self, other: Self) -> bool {
        self.answers == other.answers
    }

    pub(super) fn moved_by(self, opportunities: i64) -> Self {
        let opportunity = u32::try_from(i64::from(self.opportunity) + opportunities).unwrap_or(0);
        Self { opportunity, ..self }
    }
}

pub(super) struct Script {
    now: Cell<Moment>,
    /// If set, only these faults strike.
    given: Option<RefCell<VecDeque<Strike>>>,
    struck: RefCell<Vec<Strike>>,
}

impl Script {
    pub(super) fn new(given: Option<Vec<Strike>>) -> Self {
        let given = given.map(|strikes| RefCell::new(VecDeque::from(strikes)));
        Self { now: Cell::default(), given, struck: RefCell::default() }
    }

    /// Records that a client of the test has received its answer.
    pub(super) fn on_answer(&self) {
        self.now.set(Moment { answers: self.now.get().answers + 1, opportunity: 0 });
    }

    /// Counts an opportunity, and returns its moment.
    pub(super) fn on_opportunity(&self) -> Moment {
        let moment = self.now.get();
        self.now.set(Moment { opportunity: moment.opportunity + 1, ..moment });
        moment
    }

    /// Decides which fault strikes at an opportunity, and records it. If faults are given, it is the first of them that is due and `suits`
    /// the opportunity. Otherwise it is `chosen`.
    pub(super) fn decide(
        &self,
        moment: Moment,
        chosen: Option<Strike>,
        suits: impl Fn(Kind) -> bool,
    ) -> Option<Strike> {
        let strike = match &self.given {
            Some(given) => {
                let mut given = given.borrow_mut();
                let due = given.iter().position(|strike| strike.moment <= moment && suits(strike.kind))?;
                let strike = given.remove(due)?;
                Strike { moment, ..strike }
            }
            None => chosen?,
        };
        self.struck.borrow_mut().push(strike);
        Some(strike)
    }

    pub(super) fn take_strikes(&self) -> Vec<Strike> {
        self.struck.take()
    }
}
