//! `SidePasses`: retries that do not wait for the running attempts of other steps.
//!
//! Only the function can create an attempt, and it does so once in each [pass](super::pass). A new pass would drop the running attempts.
//! So a *side pass* replays the function over a copy of the run, and makes only the attempts that the main pass has delegated.
//!
//! Invariant: a side pass decides nothing. It gets no new outcome, and its writes are those of its attempts. The main pass stores them.

use std::{collections::BTreeMap, sync::Arc, task::Context};

use parking_lot::Mutex;

use super::{
    pass::{Pass, Stage},
    player::Player,
};
use crate::entity::Activation;

/// Each side pass holds a copy of the run. Further retries wait for one to end, and then share the next one.
const SIDE_PASSES_MAX: usize = 16;

struct SidePass {
    player: Player,
    /// For each running attempt, the number of its slot in the main pass, and in this one.
    slots: Vec<(usize, usize)>,
}

#[derive(Default)]
pub(super) struct SidePasses(Vec<SidePass>);

impl SidePasses {
    /// Runs the attempts, and starts those that are newly delegated. Runs user code.
    pub(super) fn poll(&mut self, main: &Mutex<Pass>, cx: &Context<'_>) {
        self.0.retain_mut(|side| side.poll(main, cx));
        if self.0.len() < SIDE_PASSES_MAX
            && let Some(mut side) = SidePass::start(main, cx)
            && side.poll(main, cx)
        {
            self.0.push(side);
        }
    }

    /// Whether [`SidePasses::poll`] has something to tell an attempt, since the function has stopped waiting for it.
    pub(super) fn have_abandoned_attempt(&self, main: &Pass) -> bool {
        self.0.iter().flat_map(|side| &side.slots).any(|(number, _)| !is_delegated(main, *number))
    }
}

fn is_delegated(main: &Pass, number: usize) -> bool {
    main.slots.get(&number).is_some_and(|slot| slot.stage == Stage::Delegated)
}

impl SidePass {
    fn start(main: &Mutex<Pass>, cx: &Context<'_>) -> Option<Self> {
        let mut locked = main.lock();
        let delegated = std::mem::take(&mut locked.delegated);
        let step_of = |number: usize| Some((locked.slots.get(&number)?.step.clone(), number));
        let mut wanted: BTreeMap<String, usize> = delegated.into_iter().filter_map(step_of).collect();
        if wanted.is_empty() {
            return None;
        }
        let mut pass = Pass::new(locked.key.clone(), locked.run.clone());
        pass.epoch = locked.epoch;
        let may_start = !locked.is_yielding && !locked.is_orphan;
        drop(locked);
        let may_start = may_start && Activation::current().is_some_and(|(activation, _)| activation.is_current());

        let mut player = may_start.then(|| Player::new(Arc::new(Mutex::new(pass))).ok()).flatten();
        let mut slots = Vec::new();
        if let Some(player) = &mut player
            && player.poll(cx).is_pending()
        {
            let pass = &mut *player.pass.lock();
            pass.is_frozen = true;
            pass.writes.waiting.clear();
            for (&own_number, slot) in &mut pass.slots {
                if let Some(number) = wanted.remove(&slot.step) {
                    slot.advance(Stage::Runs);
                    slots.push((number, own_number));
                }
            }
        }
        // A step that the replay has not reached waits for the next pass.
        let main = &mut *main.lock();
        for number in wanted.into_values() {
            main.slot(number).stage = Stage::Spent;
            main.is_yielding = true;
        }
        Some(Self { player: player?, slots })
    }

    /// Returns whether an attempt still runs.
    fn poll(&mut self, main: &Mutex<Pass>, cx: &Context<'_>) -> bool {
        self.follow(&main.lock());
        let has_ended = self.player.poll(cx).is_ready();
        let main = &mut *main.lock();
        let own = &mut *self.player.pass.lock();
        for (entry, order, bytes) in own.writes.waiting.drain(..) {
            main.write(entry, order, bytes);
        }
        for (_, waiter) in own.writes.waiters.drain(..) {
            main.writes.waiters.push((main.writes.count, waiter));
        }
        self.slots.retain(|&(number, own_number)| {
            let running = own.slots.get(&own_number).filter(|slot| slot.stage == Stage::Runs && !has_ended);
            let slot = main.slot(number);
            if let Some(running) = running {
                slot.answers.clone_from(&running.answers);
                return true;
            }
            slot.answers.clear();
            slot.stage = Stage::Spent;
            main.offer(number);
            // The function has not waited for the attempt as it does in the main pass, so another side pass would end in the same way.
            main.is_yielding |= has_ended || !own.slots.contains_key(&own_number);
            false
        });
        !self.slots.is_empty()
    }

    /// Passes a cancel on, and ends the attempts for which the function no longer waits.
    fn follow(&mut self, main: &Pass) {
        let own = &mut *self.player.pass.lock();
        if main.run.is_cancelled && !own.run.is_cancelled {
            own.run.is_cancelled = true;
            own.wake_cancel_watchers();
        }
        for (_, own_number) in self.slots.extract_if(.., |(number, _)| !is_delegated(main, *number)) {
            own.slot(own_number).advance(Stage::Spent);
        }
    }
}
