//! Lets the running attempts of a run finish at its former host, so that a move neither waits for them nor wastes them.
//!
//! 1. A move waits for the run. Its [pass](super::pass) stores a [`Claim`] for each running attempt, and ends. The run moves.
//! 2. The function goes on in an [`Epilogue`] of that pass. It gets no further outcome, so only those attempts run.
//! 3. The epilogue sends their writes to the run in [reports](Report), and at least one report each second. Reports extend the claims.
//!    The [`Verdict`] tells of a cancel, and of the steps for which the run no longer waits.
//! 4. The outcome of an attempt reaches the run's next pass as a notice, like that of a child.
//!
//! Invariant: the run takes the writes of a step only while that claim holds. If the epilogue is silent for [`CLAIM_MS`], a pass ends
//! the claim and starts the next attempt, as after a crash.

use std::{
    future::{poll_fn, Future},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use actinic_actors::{
    entities::core::{
        ledger::UnixMs,
        run::{Claim, Entry},
    },
    runtime::actor::epilogue::Epilogue,
};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, Sleep};
use tracing::Instrument;

use super::{
    entity::RunEntity,
    pass::{Order, Pass, Stage},
    player::Player,
    side_passes::SidePasses,
};
use crate::{
    entity::{pace, record::wire::Message, warn, Activation},
    task::trace,
    ObjectRef,
};

pub(super) const CLAIM_MS: u64 = 10_000;
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) token: u64,
    /// The claimed steps, each with whether further writes of it can follow.
    pub(super) steps: Vec<(String, bool)>,
    pub(super) writes: Vec<(Option<Entry>, Vec<Message>)>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Verdict {
    /// The steps whose claims still hold.
    pub(super) claimed: Vec<String>,
    pub(super) is_cancelled: bool,
}

/// The claims of one epilogue.
pub(super) struct Claims {
    token: u64,
    /// The number of each slot, and its step.
    steps: Vec<(usize, String)>,
}

impl Claims {
    /// Makes the last writes of a pass: a claim for each running attempt, and the request for the next pass.
    pub(super) fn write(pass: &mut Pass, now: UnixMs) -> Self {
        let token = pace::random_bits() as u64;
        let running = pass.slots.iter().filter(|(_, slot)| slot.has_attempt());
        let steps: Vec<_> = running.map(|(number, slot)| (*number, slot.step.clone())).collect();
        for (_, step) in &steps {
            pass.record(Entry::Claimed { step: step.clone(), claim: Some(Claim { token, until_ms: now + CLAIM_MS }) });
        }
        pass.write(None, Order::Wake(now), 0);
        pass.is_frozen = true;
        Self { token, steps }
    }
}

/// The attempts that a pass has left running.
pub(super) struct Remainder {
    player: Player,
    side_passes: SidePasses,
    claims: Claims,
    /// The unanswered report, and the number of writes that are stored with it.
    report: Option<(ObjectRef<Verdict>, u64)>,
    /// Ends when a report is due although there is nothing to tell.
    silence: Pin<Box<Sleep>>,
}

impl Remainder {
    pub(super) fn new(player: Player, side_passes: SidePasses, claims: Claims) -> Self {
        Self { player, side_passes, claims, report: None, silence: Box::pin(sleep(REPORT_INTERVAL)) }
    }

    /// Call it within the pass, once the claims are stored.
    pub(super) fn finish_in_epilogue(mut self, activation: Arc<Activation>) {
        let host = activation.keep_host();
        let finish = async move {
            poll_fn(|cx| self.poll(cx)).await;
            // The attempts collect their effects in the activation.
            drop((self, activation, host));
        };
        Epilogue::start(trace::current(), Box::pin(finish.in_current_span()));
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            self.side_passes.poll(&self.player.pass, cx);
            if self.player.poll(cx).is_ready() {
                return Poll::Ready(());
            }
            if self.report.is_none() {
                self.report = self.next_report(cx);
            }
            let Some((verdict, writes)) = &mut self.report else { return Poll::Pending };
            // After an error it is unknown which writes are stored. So the attempts end, and their claims expire.
            let Ok(verdict) = std::task::ready!(Pin::new(verdict).poll(cx)) else { return Poll::Ready(()) };
            let writes = *writes;
            self.report = None;
            self.on_verdict(&verdict, writes);
            if self.claims.steps.is_empty() {
                return Poll::Ready(());
            }
        }
    }

    fn next_report(&mut self, cx: &mut Context<'_>) -> Option<(ObjectRef<Verdict>, u64)> {
        let mut pass = self.player.pass.lock();
        let runs = |pass: &Pass, number: &usize| pass.slots.get(number).is_some_and(|slot| slot.has_attempt());
        let has_news =
            !pass.writes.waiting.is_empty() || self.claims.steps.iter().any(|(number, _)| !runs(&pass, number));
        if !has_news && self.silence.as_mut().poll(cx).is_pending() {
            return None;
        }
        self.silence = Box::pin(sleep(REPORT_INTERVAL));
        let mut writes = Vec::new();
        for (entry, order) in pass.writes.take_batch() {
            if let Order::Warn(text) = &order {
                warn(|| format!("the run {:?} {text}", pass.key));
            }
            let messages = if let Order::Messages(effects) = order { effects.messages } else { Vec::new() };
            writes.push((entry, messages));
        }
        let has_further_writes = !pass.writes.waiting.is_empty();
        let steps =
            self.claims.steps.iter().map(|(number, step)| (step.clone(), has_further_writes || runs(&pass, number)));
        let report = Report { token: self.claims.token, steps: steps.collect(), writes };
        let run = RunEntity::of(pass.key.clone());
        let taken = pass.writes.taken();
        drop(pass);
        Some((run.report(report), taken))
    }

    fn on_verdict(&mut self, verdict: &Verdict, writes: u64) {
        let pass = &mut *self.player.pass.lock();
        for (number, _) in self.claims.steps.extract_if(.., |(_, step)| !verdict.claimed.contains(step)) {
            if let Some(slot) = pass.slots.get_mut(&number) {
                slot.advance(Stage::Spent);
            }
        }
        pass.writes.on_stored(writes);
        if verdict.is_cancelled && !pass.run.is_cancelled {
            pass.on_input(Entry::Cancel);
        }
    }
}
