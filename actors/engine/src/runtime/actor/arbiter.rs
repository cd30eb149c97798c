//! `OwnArbiter`: the thread of an actor with the option `arbiter`. It has an Actix system, and runs all turns of its actor.
//!
//! Invariants:
//! - Spawned futures and Actix actors run between turns. They are dropped with the state, so they belong to one life.
//! - A future that is not `Send` is polled and dropped on the thread that has created it.
//! - The thread starts with the first turn, and ends after the last user code of its actor.

use std::{
    any::Any,
    cell::RefCell,
    future::{poll_fn, Future},
    rc::Rc,
    sync::{
        atomic::{AtomicU64, Ordering},
        Arc,
    },
    thread::{self, ThreadId},
};

use actinic_actors_base::{panics, reply, sorted::SortedMap};
use actix::{System, SystemRunner};
use futures::future::{BoxFuture, LocalBoxFuture};
use parking_lot::Mutex;
use tokio::{
    sync::mpsc::{error::SendError, unbounded_channel, UnboundedReceiver, UnboundedSender},
    task::{yield_now, LocalEnterGuard, LocalSet},
};

use crate::runtime::{blocking, context, engine::Engine, run_queue::Turn, thread_origin};

/// The same stack size as a worker thread.
const STACK_BYTES: usize = 8 << 20;

thread_local! {
    /// The `LocalSet` with everything that the actor's present life has spawned.
    static SPAWNED: RefCell<Option<(LocalEnterGuard, Rc<LocalSet>)>> = const { RefCell::new(None) };
    /// The futures of [`bound_to_thread`].
    static FUTURES: RefCell<SortedMap<u64, Box<dyn Any>>> = const { RefCell::new(SortedMap::new()) };
}

#[derive(Default)]
enum ArbiterThread {
    #[default]
    Missing,
    Running(ThreadId, UnboundedSender<Arc<dyn Turn>>),
    Ended,
}

#[derive(Default)]
pub struct OwnArbiter(Mutex<ArbiterThread>);

impl OwnArbiter {
    /// Queues a turn. If the arbiter has ended or cannot start, a worker thread runs the turn instead. In that case the actor is already
    /// dead, or its constructor will fail.
    pub(super) fn push_turn(&self, engine: &Arc<Engine>, turn: Arc<dyn Turn>) {
        let mut thread = self.0.lock();
        if matches!(*thread, ArbiterThread::Missing) {
            *thread = start(engine).unwrap_or(ArbiterThread::Missing);
        }
        let ArbiterThread::Running(_, turns) = &*thread else {
            engine.run_queue.push_turn(turn);
            return;
        };
        if let Err(SendError(unsent)) = turns.send(turn) {
            engine.run_queue.push_turn(unsent);
        }
    }

    pub(super) fn is_current(&self) -> bool {
        matches!(*self.0.lock(), ArbiterThread::Running(id, _) if id == thread::current().id())
    }

    /// Drops everything that the present life has spawned. The drop runs user code.
    pub(super) fn end_life(&self) {
        if self.is_current() {
            renew_spawned();
        }
    }

    /// Ends the thread after the queued turns.
    pub(super) fn end(&self) {
        *self.0.lock() = ArbiterThread::Ended;
    }
}

fn renew_spawned() {
    panics::contain_drop(SPAWNED.take());
    let spawned = LocalSet::new();
    SPAWNED.set(Some((spawned.enter(), Rc::new(spawned))));
}

/// `None` if the operating system refuses the thread or its event loop.
fn start(engine: &Arc<Engine>) -> Option<ArbiterThread> {
    let (sender, turns) = unbounded_channel();
    let (ready_sender, ready_receiver) = reply::channel();
    // The engine's shutdown waits until this clone is dropped.
    let running_token = engine.actors.port.arbiters.clone();
    let engine = engine.clone();
    let thread = thread::Builder::new().name("actinic-arbiter".into()).stack_size(STACK_BYTES).spawn(move || {
        let Ok(system) = panics::catch(System::new) else { return };
        let _ = ready_sender.send(());
        run_turns(&engine, &system, turns);
        drop(running_token);
        // Stops the further arbiters that the actor has started.
        System::current().stop();
        let _ = system.run();
    });
    let thread = thread.ok()?;
    ready_receiver.recv().ok()?;
    Some(ArbiterThread::Running(thread.thread().id(), sender))
}

fn run_turns(engine: &Arc<Engine>, system: &SystemRunner, mut turns: UnboundedReceiver<Arc<dyn Turn>>) {
    thread_origin::mark_thread(engine.tag);
    context::attach(engine);
    renew_spawned();
    while let Some(turn) = next_turn(engine, system, &mut turns) {
        engine.run_queue.note_progress();
        context::with_io(engine, || turn.run(engine));
        let _ = context::with_thread(blocking::start_submitted);
    }
    panics::contain_drop((FUTURES.take(), SPAWNED.take()));
}

/// Runs what the actor has spawned, until a turn arrives. `None` after the last turn.
fn next_turn(
    engine: &Engine,
    system: &SystemRunner,
    turns: &mut UnboundedReceiver<Arc<dyn Turn>>,
) -> Option<Arc<dyn Turn>> {
    let spawned = SPAWNED.with_borrow(|spawned| {
        let (_, set) = spawned.as_ref()?;
        Some(set.clone())
    })?;
    system.block_on(spawned.run_until(async {
        // Without this yield, a busy actor would starve the futures that it has spawned.
        yield_now().await;
        if engine.is_down() {
            turns.close();
        }
        turns.recv().await
    }))
}

/// The key of a future in `FUTURES`. The key is unique in the process, so dropping it on another thread has no effect.
struct FutureKey(u64);

impl FutureKey {
    fn take(&self) -> Option<Box<dyn Any>> {
        FUTURES.try_with(|futures| futures.borrow_mut().remove(&self.0)).ok().flatten()
    }

    fn put(&self, future: Box<dyn Any>) {
        FUTURES.with_borrow_mut(|futures| futures.insert(self.0, future));
    }
}

impl Drop for FutureKey {
    fn drop(&mut self) {
        drop(self.take());
    }
}

/// Keeps the future of a method on this thread, and returns a `Send` future that stands in for it.
///
/// # Panics
/// If another thread polls the result.
pub fn bound_to_thread<T: 'static>(future: LocalBoxFuture<'static, T>) -> BoxFuture<'static, T> {
    static NEXT_KEY: AtomicU64 = AtomicU64::new(0);
    let key = FutureKey(NEXT_KEY.fetch_add(1, Ordering::Relaxed));
    key.put(Box::new(future));
    Box::pin(poll_fn(move |cx| {
        let future = key.take().and_then(|future| future.downcast::<LocalBoxFuture<'static, T>>().ok());
        let mut future = future.expect("invariant: only the arbiter of an actor polls its methods");
        let polled = Future::poll((*future).as_mut(), cx);
        key.put(future);
        polled
    }))
}
