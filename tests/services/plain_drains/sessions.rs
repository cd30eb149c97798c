//! A drain leaves no user in the lobby, however the sessions and their clients behave.

use std::{future::Future, sync::Arc};

use actinic::prelude::*;
use actix::prelude::*;
use futures::stream;
use tokio::sync::{oneshot, Barrier};

use super::{assert_all_have_left, lobby, until_present};
use crate::{in_folder, processes::PATIENCE};

/// For a drain that must use up half of its time.
const SHORT_DRAIN: Duration = Duration::from_secs(16);

type Hook = Box<dyn FnOnce(&mut Context<Visitor>)>;

struct Visitor {
    user: usize,
    on_start: Option<Hook>,
    /// With it, the first `stopping` continues.
    on_stop: Option<Hook>,
}

impl Visitor {
    fn new(user: usize) -> Self {
        Self { user, on_start: None, on_stop: None }
    }

    fn on_start(self, hook: impl FnOnce(&mut Context<Self>) + 'static) -> Self {
        Self { on_start: Some(Box::new(hook)), ..self }
    }

    /// It ends only after `flush`.
    fn flushing(self, flush: impl Future<Output = ()> + 'static) -> Self {
        let hook = |ctx: &mut Context<Self>| {
            ctx.spawn(fut::wrap_future(flush).map(|(), _, ctx: &mut Context<Self>| ctx.stop()));
            // Actix polls that future only after a wake-up, which the drop of a last address causes.
            drop(ctx.address());
        };
        Self { on_stop: Some(Box::new(hook)), ..self }
    }
}

impl Actor for Visitor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        if let Some(hook) = self.on_start.take() {
            hook(ctx);
        }
        lobby().join(self.user.to_string());
        // A silent socket.
        ctx.add_stream(stream::pending::<Line>());
    }

    fn stopping(&mut self, ctx: &mut Context<Self>) -> Running {
        let Some(hook) = self.on_stop.take() else { return Running::Stop };
        hook(ctx);
        Running::Continue
    }

    fn stopped(&mut self, _ctx: &mut Context<Self>) {
        lobby().leave(self.user.to_string(), 0);
    }
}

struct Line;

impl StreamHandler<Line> for Visitor {
    fn handle(&mut self, Line: Line, ctx: &mut Context<Self>) {
        let stored = lobby().present();
        ctx.wait(fut::wrap_future(async move { drop(stored.await) }));
    }
}

/// Runs `program`, and checks after a restart that so many users have come and left.
fn check_drain<F: Future<Output = ()>>(users: usize, program: impl FnOnce(Runtime) -> F) {
    let folder = tempfile::tempdir().unwrap();
    System::new().block_on(async { program(in_folder(folder.path())).await });
    assert_all_have_left(folder.path(), users, 0);
}

#[test]
fn a_start_during_a_drain_is_refused() {
    check_drain(1, |rt| async move {
        let (late_sender, late) = oneshot::channel();
        let accept = async {
            let session = actix::spawn(async { actinic::start(Visitor::new(1)) }).await.unwrap();
            late_sender.send(session.connected()).unwrap();
        };
        actinic::start(Visitor::new(0).flushing(accept));
        until_present(1).await;
        assert!(rt.drain_async(PATIENCE).await);
        assert!(!late.await.unwrap());
    });
}

#[test]
fn a_session_that_another_starts_during_a_drain_is_stopped() {
    check_drain(2, |rt| async move {
        actinic::start(Visitor::new(0).flushing(async { drop(actinic::start(Visitor::new(1))) }));
        until_present(1).await;
        assert!(rt.drain_async(PATIENCE).await);
    });
}

#[test]
fn sessions_of_one_type_stop_together() {
    check_drain(100, |rt| async move {
        let barrier = Arc::new(Barrier::new(100));
        for user in 0..100 {
            let barrier = barrier.clone();
            actinic::start(Visitor::new(user).flushing(async move {
                barrier.wait().await;
            }));
        }
        until_present(100).await;
        assert!(rt.drain_async(PATIENCE).await);
    });
}

#[test]
fn a_session_with_stop_at_drain_may_flush_before_its_last_call() {
    check_drain(1, |rt| async move {
        let flush = tokio::time::sleep(Duration::from_millis(100));
        Visitor::new(0).on_start(actinic::stop_at_drain).flushing(flush).start();
        until_present(1).await;
        assert!(rt.drain_async(PATIENCE).await);
    });
}

#[test]
fn a_session_that_cannot_stop_is_cut_off_and_the_drain_says_so() {
    check_drain(10, |rt| async move {
        for user in 0..9 {
            actinic::start(Visitor::new(user));
        }
        actinic::start(Visitor::new(9).on_start(|ctx| ctx.wait(fut::wrap_future(std::future::pending()))));
        until_present(10).await;
        assert!(!rt.drain_async(SHORT_DRAIN).await);
    });
}

#[test]
fn a_client_that_never_pauses_does_not_hold_up_a_drain() {
    check_drain(2, |rt| async move {
        actinic::start(Visitor::new(0));
        actinic::start(Visitor::new(1).on_start(|ctx| {
            ctx.add_stream(stream::repeat_with(|| Line));
        }));
        until_present(2).await;
        assert!(rt.drain_async(SHORT_DRAIN).await);
    });
}

#[test]
fn a_blocking_drain_stops_two_thousand_sessions_of_its_thread() {
    check_drain(2_000, |rt| async move {
        for user in 0..2_000 {
            actinic::start(Visitor::new(user));
        }
        until_present(2_000).await;
        assert!(rt.drain(PATIENCE));
    });
}
