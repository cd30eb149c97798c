//! Tests of the life of a class actor in a running engine.

use std::sync::mpsc;
use std::{
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::{Duration, Instant},
};

use actinic_actors_base::options::{ActorOptions, RestartOptions};
use parking_lot::Mutex;

use super::*;
use crate::runtime::{
    actor::{cell::ActorParts, mailbox::ActorPhase, ActorCell, AnyActor, StateLock},
    context,
    engine::EngineConfig,
    start::RunningEngine,
    task::{Task, TaskHead, TaskKind, TaskState},
};

type Factory<A> = Box<dyn Fn() -> Result<A, actinic_actors_base::error::TaskError> + Send + std::marker::Sync>;

fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let until = Instant::now() + Duration::from_secs(30);
    while !holds() {
        assert!(Instant::now() < until, "{what}");
        thread::yield_now();
    }
}

/// Starts an actor that restarts once, with this constructor.
fn start<A: Send + std::marker::Sync + 'static>(running: &Arc<RunningEngine>, factory: Factory<A>) -> Arc<ActorCell> {
    let engine = running.engine();
    let (parent, task) = context::next_child(engine);
    let id = ActorId::of_creation(task);
    let parts = ActorParts {
        extras: None,
        head: TaskHead::new(task, parent, &"Counter", TaskKind::Creation(id), None, None),
        options: ActorOptions {
            restarts: RestartOptions { max: Some(1), ..RestartOptions::default() },
            ..ActorOptions::default()
        },
        factory: Box::new(move || Ok(Box::new(factory()?))),
        state: StateLock::<A>::default(),
        dependencies: Vec::new(),
        checkpoints: None,
        has_async_readers: false,
    };
    let cell = ActorCell::new(engine, parts);
    context::with_thread(|thread| running.start_actor(cell.clone(), thread)).unwrap();
    cell
}

#[test]
fn a_constructor_that_runs_again_has_not_ended() {
    let running = RunningEngine::start(EngineConfig::for_tests()).unwrap();
    let (gate, opened) = mpsc::channel();
    let opened = Mutex::new(opened);
    let wait = move || {
        let _ = opened.lock().recv();
        Ok(())
    };
    let cell = start(&running, Box::new(wait));
    gate.send(()).unwrap();
    wait_until("it is built", || cell.phase() == ActorPhase::Alive);
    assert_eq!(cell.head().state(), TaskState::Done);
    cell.crash("on request".to_owned());
    wait_until("the constructor runs again", || cell.head().state() == TaskState::Running);
    gate.send(()).unwrap();
    wait_until("it has ended", || cell.head().state() == TaskState::Done);
}

/// Waits for a message when it is dropped.
struct Lingering(Mutex<mpsc::Receiver<()>>);

impl Drop for Lingering {
    fn drop(&mut self) {
        let _ = self.0.lock().recv();
    }
}

#[test]
fn the_end_of_an_actor_is_reported_after_the_drop_of_its_state() {
    let running = RunningEngine::start(EngineConfig::for_tests()).unwrap();
    let (gate, opened) = mpsc::channel();
    let opened = Mutex::new(Some(Lingering(Mutex::new(opened))));
    let cell = start(&running, Box::new(move || Ok(opened.lock().take().unwrap())));
    wait_until("it is built", || cell.phase() == ActorPhase::Alive);
    cell.clone().die("on purpose");
    let (report, reported) = mpsc::channel();
    cell.when_gone(Box::new(move || report.send(()).unwrap()));
    cell.clone().clear(false);
    assert_eq!(reported.try_recv(), Err(mpsc::TryRecvError::Empty));
    gate.send(()).unwrap();
    assert_eq!(reported.recv_timeout(Duration::from_secs(30)), Ok(()));
}

#[test]
fn an_actix_actor_owns_the_life_of_a_class_actor() {
    let running = RunningEngine::start(EngineConfig::for_tests()).unwrap();
    let engine = running.engine();
    let built = Arc::new(AtomicU32::new(0));
    let counter = built.clone();
    let cell = start(&running, Box::new(move || Ok(counter.fetch_add(1, Ordering::Relaxed))));
    wait_until("it is built", || cell.phase() == ActorPhase::Alive);

    let address = engine.actors.address(cell.id()).expect("it has an Actix actor").downgrade();
    cell.crash("on request".to_owned());
    wait_until("it is rebuilt", || built.load(Ordering::Relaxed) == 2 && cell.phase() == ActorPhase::Alive);
    assert!(address.upgrade().is_some_and(|address| address.connected()), "the same Actix actor owns the next life");

    cell.crash("again".to_owned());
    wait_until("it is dead", || cell.phase() == ActorPhase::Dead);
    wait_until("its Actix actor ends with it", || address.upgrade().is_none());
    wait_until("its constructor is dropped", || Arc::strong_count(&built) == 1);
    // As a handle or a result does.
    drop(cell);
}
