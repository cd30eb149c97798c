//! Drives a [pass](super::pass): stores its writes, and runs its timers.

use std::{
    future::{poll_fn, Future},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use actinic_actors::entities::core::{
    ledger::UnixMs,
    run::{Entry, Phase},
};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{sleep, Instant, Sleep};

use super::{
    attempt::{brief, check_size},
    definition::ErrorText,
    epilogue::{Claims, Remainder},
    pass::{Order, Pass, Settled},
    player::Player,
    rehearsal::{rehearse, TIME_LIMIT},
    side_passes::SidePasses,
};
use crate::{
    entity::{now_ms, record::identity::hash, Activation, Effects},
    ObjectRef,
};

/// After this time, a pass ends between two attempts. A pass is a call, so a long pass would delay the move of its entity.
const TURN: Duration = Duration::from_millis(250);

enum Stop {
    /// The pass has queued its last write.
    Ended,
    /// The same, but attempts still run, and the run must move.
    Moves(Claims),
    /// A new step comes before stored steps, so the pass needs rehearsals.
    Doubt,
    Stuck(String),
    NotStored(crate::TaskError),
}

enum Played {
    Stopped(Stop),
    /// The pass continues when it is woken, or at this time.
    BusyUntil(UnixMs),
}

struct Driver {
    player: Player,
    side_passes: SidePasses,
    activation: Arc<Activation>,
    flush: fn() -> ObjectRef<u64>,
    flushing: Option<ObjectRef<u64>>,
    timer: Option<(UnixMs, Pin<Box<Sleep>>)>,
    first_attempt_at: Option<Instant>,
}

impl Driver {
    /// Lets the function and the pass take turns, until the pass stops or must wait.
    fn play(&mut self, cx: &Context<'_>) -> Played {
        loop {
            self.side_passes.poll(&self.player.pass, cx);
            let polled = self.player.poll(cx);
            let yields_to_move = self.first_attempt_at.is_some() && self.activation.watch_move(cx.waker());
            let pass = &mut *self.player.pass.lock();
            pass.waker.clone_from(cx.waker());
            if let Some(reason) = pass.conflict() {
                return Played::Stopped(Stop::Stuck(reason));
            }
            if let Poll::Ready(Err(reason)) = polled {
                return Played::Stopped(Stop::Stuck(reason));
            }
            if !self.player.effects.is_empty() {
                let effects = std::mem::take(&mut self.player.effects);
                self.player.effects.id = effects.id;
                match check_size(0, &effects) {
                    Ok(bytes) => pass.write(None, Order::Messages(effects), bytes),
                    Err(error) => return Played::Stopped(Stop::Stuck(error)),
                }
            }
            let now = now_ms();
            let obstacle = match &polled {
                Poll::Ready(Ok(result)) => pass.obstacle_to_end(result.is_err()),
                // A function that starts over is checked like a function that ends without an error.
                _ if pass.next_input.is_some() => pass.obstacle_to_end(false),
                _ => None,
            };
            if let Some(reason) = obstacle {
                return Played::Stopped(Stop::Stuck(reason));
            }
            let next_input = pass.next_input.take();
            match polled {
                Poll::Ready(Err(reason)) => return Played::Stopped(Stop::Stuck(reason)),
                Poll::Ready(Ok(result)) => finish(pass, result),
                Poll::Pending if let Some(input) = next_input => {
                    let seed = format!("{:032x}", hash(&[pass.run.seed.as_bytes(), b"again"]));
                    let version = pass.declared_version;
                    pass.write(Some(Entry::StartedOver { seed, input, at_ms: now, version }), Order::Wake(now), 0);
                }
                Poll::Pending if self.side_passes.have_abandoned_attempt(pass) => continue,
                Poll::Pending => {
                    let is_turn_over = self.first_attempt_at.is_some_and(|at| at.elapsed() > TURN);
                    if yields_to_move || (is_turn_over && !pass.has_attempts()) {
                        pass.is_yielding = true;
                    }
                    match pass.settle(now) {
                        Settled::Progress => continue,
                        Settled::Busy(_) if yields_to_move && pass.has_attempts() && !pass.is_orphan => {
                            pass.is_closed = true;
                            return Played::Stopped(Stop::Moves(Claims::write(pass, now)));
                        }
                        Settled::Busy(until) => {
                            if self.first_attempt_at.is_none() && pass.has_attempts() {
                                self.first_attempt_at = Some(Instant::now());
                                // The next round watches for a move.
                                continue;
                            }
                            return Played::BusyUntil(until);
                        }
                        Settled::Doubt => return Played::Stopped(Stop::Doubt),
                        Settled::Halted(error) => return Played::Stopped(Stop::Stuck(error)),
                        Settled::Rests(until) => pass.write(None, Order::Wake(until), 0),
                    }
                }
            }
            // The pass is closed under the same lock as its last write, so that a later signal starts another pass.
            pass.is_closed = true;
            return Played::Stopped(Stop::Ended);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Stop> {
        loop {
            let until = match self.play(cx) {
                Played::Stopped(stop) => return Poll::Ready(stop),
                Played::BusyUntil(until) => until,
            };
            let has_writes = !self.player.pass.lock().writes.waiting.is_empty();
            if has_writes && self.flushing.is_none() {
                self.flushing = Some((self.flush)());
            }
            if let Some(flushing) = &mut self.flushing
                && let Poll::Ready(flushed) = Pin::new(flushing).poll(cx)
            {
                match flushed {
                    Ok(stored) => self.player.pass.lock().writes.on_stored(stored),
                    Err(error) => return Poll::Ready(Stop::NotStored(error)),
                }
                self.flushing = None;
                continue;
            }
            if until == UnixMs::MAX {
                return Poll::Pending;
            }
            let is_timer_outdated = self.timer.as_ref().is_some_and(|(at, _)| *at != until);
            if is_timer_outdated {
                self.timer = None;
            }
            let (_, timer) = self.timer.get_or_insert_with(|| {
                let delay = Duration::from_millis(until.saturating_sub(now_ms()));
                (until, Box::pin(sleep(delay)))
            });
            std::task::ready!(timer.as_mut().poll(cx));
            self.timer = None;
        }
    }

    async fn run(mut self) -> Result<Option<Remainder>, String> {
        loop {
            match poll_fn(|cx| self.poll(cx)).await {
                Stop::Ended => return Ok(None),
                Stop::Moves(claims) => return Ok(Some(Remainder::new(self.player, self.side_passes, claims))),
                Stop::NotStored(error) => reload_and_never_return(&self.activation, error).await,
                Stop::Stuck(reason) => return Err(reason),
                Stop::Doubt => rehearse(&self.player.pass, Some(TIME_LIMIT)).await,
            }
        }
    }
}

/// Records the result that the function has returned.
fn finish(pass: &mut Pass, result: Result<Bytes, ErrorText>) {
    let is_opaque = result.as_ref().is_err_and(|error| error.is_opaque || pass.has_opaque_error);
    let storable = match result {
        Ok(value) => check_size(value.len(), &Effects::default()).map(|_| value),
        Err(error) => Err(error.text),
    };
    let phase = match storable {
        Ok(value) => Phase::Done(value),
        // If a compensation has failed, a retry must remain possible.
        Err(_) if pass.run.is_cancelled && pass.run.failed.is_empty() => Phase::Cancelled,
        Err(error) => Phase::Failed(brief(error)),
    };
    pass.record(Entry::Finished { phase, has_opaque_error: is_opaque, at_ms: Some(now_ms()) });
}

/// Runs a pass, and stores all its writes. `flush` stores the next writes, and returns the total number of stored writes.
/// Returns the attempts that still run. The error is the reason why the run is stuck.
pub(super) async fn drive(
    pass: Arc<Mutex<Pass>>,
    activation: Arc<Activation>,
    flush: fn() -> ObjectRef<u64>,
) -> Result<Option<Remainder>, String> {
    let result = match Player::new(pass.clone()) {
        Ok(player) => {
            let activation = activation.clone();
            let side_passes = SidePasses::default();
            let driver =
                Driver { player, side_passes, activation, flush, flushing: None, timer: None, first_attempt_at: None };
            driver.run().await
        }
        Err(reason) => Err(reason),
    };
    activation.stop_watching_move();
    let write_count = {
        let pass = &mut *pass.lock();
        pass.is_closed = true;
        if let Err(reason) = &result {
            let reason = brief(reason.clone());
            if pass.run.stuck.as_ref() != Some(&reason) {
                pass.record(Entry::Stuck(Some(reason)));
            }
        }
        pass.writes.count
    };
    loop {
        match flush().await {
            Ok(stored) if stored < write_count => {}
            Ok(stored) => {
                pass.lock().writes.on_stored(stored);
                return result;
            }
            Err(error) => reload_and_never_return(&activation, error).await,
        }
    }
}

/// After a failed write, the run loads its journal again. That interrupts the pass, so the message that started the pass is sent again.
async fn reload_and_never_return(activation: &Activation, error: crate::TaskError) {
    activation.reload(&error.to_string());
    std::future::pending().await
}
