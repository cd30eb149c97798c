//! Tells an added step from a renamed one, when a run meets a new step before some that it has stored.
//!
//! The step was added if the function still has the stored ones. Only the code behind the new step shows that. So a *rehearsal* runs
//! the function on a copy of the history, with made-up outcomes for the new steps.
//!
//! Invariants:
//! - A rehearsal attempts no step and stores nothing.
//! - A stored step counts as present only if a rehearsal has reached it. So a doubt stops the run, and never repeats an effect.

use std::{
    collections::{BTreeSet, VecDeque},
    future::{poll_fn, Future},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use actinic_actors::panics;
use parking_lot::Mutex;

use super::{core::History, entity::Started, made_up::Choices, steps::Pass};

const REHEARSALS_MAX: usize = 256;
/// For all of them. Outside of steps, a function can wait for anything.
const TIME_LIMIT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Rehearsal {
    pub(super) choices: Choices,
    /// The stored steps that no rehearsal has reached.
    pub(super) missing: BTreeSet<String>,
}

/// One of the `skipped` steps that the function does not have. `start` calls the function.
pub(super) async fn missing_step(
    history: &History,
    mut skipped: BTreeSet<String>,
    start: impl Fn(Arc<Mutex<Pass>>) -> Started,
) -> Option<String> {
    let deadline = tokio::time::Instant::now() + TIME_LIMIT;
    // Breadth first, so the lists with the fewest other choices than zero come first.
    let mut open = VecDeque::from([Vec::new()]);
    for _ in 0..REHEARSALS_MAX {
        let Some(given) = open.pop_front().filter(|_| !skipped.is_empty()) else { break };
        let rehearsal = Rehearsal { choices: Choices { given, met: Vec::new() }, missing: skipped };
        let pass = Arc::new(Mutex::new(Pass { rehearsal: Some(rehearsal), ..Pass::new(history.clone()) }));
        if let Ok(Ok(function)) = panics::catch(|| start(pass.clone())) {
            let _ = tokio::time::timeout_at(deadline, until_end(function, &pass)).await;
        }
        let Rehearsal { choices: Choices { given, met }, missing } = pass.lock().rehearsal.take().unwrap_or_default();
        let others =
            met.iter().enumerate().skip(given.len()).flat_map(|(at, count)| (1..*count).map(move |other| (at, other)));
        let lists = others.map(|(at, other)| [&given[..], &vec![0; at - given.len()], &[other]].concat());
        open.extend(lists.take(REHEARSALS_MAX.saturating_sub(open.len())));
        skipped = missing;
    }
    skipped.pop_first()
}

/// Polls a function until it returns, pauses, or panics at a made-up value.
async fn until_end(mut function: impl Future + Unpin, pass: &Mutex<Pass>) {
    poll_fn(|cx| match panics::catch(|| std::pin::Pin::new(&mut function).poll(cx).is_pending()) {
        Ok(true) if pass.lock().pause.is_none() => Poll::Pending,
        _ => Poll::Ready(()),
    })
    .await;
}
