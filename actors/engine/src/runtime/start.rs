//! Starts and ends an engine in this process.
//!
//! This module starts the threads that are not workers: the Actix system, an arbiter for each system actor, arbiters for users' actors,
//! and the I/O runtime. If one thread fails to start, the others end and the error is returned.
//!
//! The control store is in memory unless a folder is named, since opening RocksDB takes longer than the rest of a
//! start.

#[cfg_attr(not(feature = "rocksdb"), path = "start/no_disk.rs")]
mod disk;
mod message_system;
mod pace;

use std::{
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc,
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use actinic_actors_base::{
    panics,
    reply::{self, ReplySender},
    store::maintenance::StoreMaintenance,
};
use actinic_actors_wire::gcs::{
    client::{fresh_id, messages::Ask, GcsClient},
    MemoryShard,
};
use actinic_gcs::{shard::ClientId, spec::JobOutcome, NodeId};
use actix::prelude::*;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::message_system::MessageSystem;
use crate::runtime::{
    actor::AnyActor,
    context, drain,
    engine::{Engine, EngineConfig},
    resource_scheduler::ResourceScheduler,
    run_queue::RunQueue,
    shutdown,
    supervisor::NodeSupervisor,
    threads::worker,
};

/// The time that a shutdown waits for running tasks.
const GRACE: Duration = Duration::from_secs(2);

/// The time that a shutdown then waits for threads.
const THREADS_GRACE: Duration = Duration::from_millis(200);

/// Why an engine could not be started.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The operating system refused a thread or an event loop.
    #[error(
        "the runtime's threads could not be started: {0}; check the limits on threads and open files (ulimit -u, -n)"
    )]
    Threads(#[from] std::io::Error),
    /// The Actix system has ended, or did not start.
    #[error("the Actix system has ended")]
    System,
    /// The folder of the control store cannot be used.
    #[cfg(feature = "rocksdb")]
    #[error(transparent)]
    Folder(#[from] actinic_actors_wire::gcs::client::FolderError),
}

actinic_actors_base::debug_as_sentence!(StartError);

/// Starts the shards of a control store, or the links to them. The arguments are the arbiter to use and the id of the client.
pub type StartShards = Box<dyn FnOnce(&ArbiterHandle, ClientId) -> Vec<Recipient<Ask>> + Send>;

/// An engine that runs in this process. Dropping it shuts it down.
pub struct RunningEngine {
    engine: Arc<Engine>,
    system: Mutex<Option<(System, JoinHandle<()>)>>,
    io: Mutex<Option<tokio::runtime::Runtime>>,
    pace: pace::CreationPace,
    messages: MessageSystem,
    /// Whether the shutdown has started.
    is_ending: AtomicBool,
    on_disk: Mutex<Option<disk::OnDisk>>,
}

struct Started {
    system: System,
    user_actors: ArbiterHandle,
    /// The arbiter of the control store.
    control: Arbiter,
}

impl RunningEngine {
    /// Starts an engine with a control store of its own.
    ///
    /// # Errors
    /// If its threads cannot be started, or its folder cannot be used.
    pub fn start(mut config: EngineConfig) -> Result<Arc<Self>, StartError> {
        let id = fresh_id();
        let on_disk = disk::open(&mut config, id)?;
        if let Some((shards, folder)) = on_disk {
            return Self::start_as(id, config, shards, Some(folder));
        }
        let in_memory = |arbiter: &ArbiterHandle, _| vec![start_on(arbiter, MemoryShard::default).recipient()];
        Self::start_as(id, config, Box::new(in_memory), None)
    }

    /// Starts an engine that uses the control store of a cluster.
    ///
    /// # Errors
    /// If its threads cannot be started.
    pub fn start_in_cluster(config: EngineConfig, links: StartShards) -> Result<Arc<Self>, StartError> {
        Self::start_as(fresh_id(), config, links, None)
    }

    fn start_as(
        id: NodeId,
        config: EngineConfig,
        shards: StartShards,
        folder: Option<disk::Folder>,
    ) -> Result<Arc<Self>, StartError> {
        panics::install_hook();
        let io = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("actinic-io")
            .on_thread_start(move || context::set_home(id))
            .enable_all()
            .build()?;
        let pool = config.pool;
        let engine = Engine::new(config, id, io.handle().clone());
        let (ready, started) = reply::channel();
        let system_engine = engine.clone();
        let thread = thread::Builder::new()
            .name("actinic-system".into())
            .spawn(move || run_system(&system_engine, shards, &ready))?;
        let Ok(Started { system, user_actors, control }) = started.recv() else { return Err(StartError::System) };
        let spawned = worker::spawn_worker(&engine).and_then(|()| worker::spawn_monitor(&engine, pool));
        if let Err(error) = spawned {
            engine.shut_down();
            system.stop();
            return Err(error.into());
        }
        let _ = engine.actors.arbiter.set(user_actors);
        context::attach_driver(&engine);
        context::set_latest(&engine);
        super::long_waits::watch(&engine);
        Ok(Arc::new(Self {
            engine,
            system: Mutex::new(Some((system, thread))),
            io: Mutex::new(Some(io)),
            pace: pace::CreationPace::default(),
            messages: MessageSystem::default(),
            is_ending: AtomicBool::new(false),
            on_disk: Mutex::new(folder.map(|folder| disk::OnDisk::new(control, folder))),
        }))
    }

    /// Starts an engine without threads, on the current arbiter. A [seat](context::seat) runs its work. `number` differs between the
    /// engines of one simulation.
    ///
    /// The engine's control store runs on the thread of `control`. Each request blocks until it is answered, so that thread cannot change
    /// the order of events.
    #[must_use]
    pub fn start_simulated(
        config: EngineConfig,
        id: NodeId,
        number: u32,
        io: tokio::runtime::Handle,
        control: &ArbiterHandle,
    ) -> Arc<Self> {
        panics::install_hook();
        let engine = Engine::numbered(config, id, io, Some(number));
        ResourceScheduler::new(engine.clone()).start();
        NodeSupervisor::new(engine.clone()).start();
        let shard = start_on(control, MemoryShard::default);
        start_on(control, || GcsClient::new(engine.clone(), vec![shard.recipient()]));
        let _ = engine.actors.arbiter.set(Arbiter::current());
        Arc::new(Self {
            engine,
            system: Mutex::new(None),
            io: Mutex::new(None),
            pace: pace::CreationPace::default(),
            messages: MessageSystem::default(),
            // `true` makes `shut_down` return at once, since a shutdown would wait for threads that this engine lacks.
            is_ending: AtomicBool::new(true),
            on_disk: Mutex::new(None),
        })
    }

    /// The first step of a drain, for a simulated engine.
    pub fn begin_simulated_drain(&self) {
        self.engine.actors.port.begin_drain();
    }

    /// Frees a simulated engine, as the end of its process would.
    pub fn end_simulated(&self) {
        self.end_actors();
        self.engine.shut_down();
        self.end_actors();
        self.engine.actors.timers.end_all();
        drop_turns(&self.engine.run_queue);
        self.engine.scheduler.disconnect();
        self.engine.supervisor.disconnect();
        self.engine.gcs.disconnect();
        if let Some(store) = self.engine.store_if_open() {
            store.close();
        }
        crate::runtime::task_registry::release_spent();
    }

    /// The engine.
    #[must_use]
    pub fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// The arbiter for a message-style actor: a new one if `is_own` is set, and otherwise a shared one.
    ///
    /// # Errors
    /// If its thread cannot be started, or the engine has ended.
    pub fn message_arbiter(&self, is_own: bool) -> Result<ArbiterHandle, StartError> {
        self.messages.arbiter(&self.engine, is_own)
    }

    /// Starts a class actor: its Actix actor, its supervision and its constructor.
    pub fn start_actor(&self, cell: Arc<dyn AnyActor>, thread: &context::ThreadState) {
        let due = self.engine.urgency_of(cell.options(), false);
        self.engine.actors.insert(cell.clone(), due);
        let is_hosted = self.engine.managing_worker(cell.id()).is_some();
        self.engine.supervisor.added(cell.id(), cell.options(), is_hosted, due);
        self.engine.run_queue.announce();
        let creation = cell.creation();
        self.engine.register(&creation, thread);
        if crate::runtime::dependencies::arm(&self.engine, &creation) {
            self.engine.ready(creation, Some(thread));
        }
        // The shutdown may have ended the actors of the directory before this actor was inserted.
        if self.engine.is_down() {
            self.end_actors();
        }
    }

    /// Records that a program has created this actor. Waits if the program creates actors faster than the runtime starts and ends them.
    pub fn pace_creator(&self, actor: actinic_gcs::ActorId) {
        if !self.engine.threads.are_simulated {
            self.pace.on_created(|| self.engine.actors.address(actor));
        }
    }

    /// Ends all actors. An actor that stayed in the directory would keep the engine in memory for ever.
    fn end_actors(&self) {
        for actor in self.engine.actors.all() {
            let name = actor.options().name.clone();
            let namespace = actor.options().namespace.clone().unwrap_or_else(|| self.engine.config.namespace.clone());
            let scoped_name = name.as_deref().map(|name| (namespace.as_str(), name));
            self.engine.actors.remove(actor.id(), scoped_name);
            actor.clone().die("the runtime was shut down");
            actor.clear(true);
        }
    }

    /// Refuses new work of the program, waits for all tasks, stops actors in order, and then shuts down. Returns whether all of that
    /// took less than `timeout`.
    pub fn drain(&self, timeout: Duration) -> bool {
        self.engine.actors.port.begin_drain();
        let has_ended = if self.engine.is_down() { true } else { drain::run(&self.engine, timeout) };
        self.shut_down();
        has_ended
    }

    /// Shuts down: tasks that have not started get an error, running ones get a moment to end. Threads end and shared memory is
    /// freed.
    pub fn shut_down(&self) {
        let was_ending = self.is_ending.swap(true, Ordering::SeqCst);
        if was_ending {
            return;
        }
        let until = Instant::now() + GRACE;
        self.engine.actors.port.begin_shutdown(until);
        shutdown::let_running_end(&self.engine, until);
        self.engine.actors.port.end_grace();
        // Each of the following waits gets at least `THREADS_GRACE`, even if `until` has passed.
        let next_deadline = || until.max(Instant::now() + THREADS_GRACE);
        // In a cluster, the job ends when its driver disconnects.
        if let Some(cluster) = &self.engine.config.cluster {
            cluster.finish_job(next_deadline());
        } else {
            let outcome = if thread::panicking() {
                JobOutcome::Failed { message: "its program has panicked".to_owned() }
            } else {
                JobOutcome::Succeeded
            };
            self.engine.gcs.job_finished(self.engine.config.job, outcome);
            self.engine.observer.save();
        }
        self.end_actors();
        let have_arbiters_ended = || Arc::strong_count(&self.engine.actors.port.arbiters) == 1;
        shutdown::wait_until(Some(next_deadline()), have_arbiters_ended);
        if let Some(services) = self.engine.actors.port.services.get() {
            services.shut_down(next_deadline());
        }
        self.engine.shut_down();
        // Drops and callbacks may have created further actors.
        self.end_actors();
        self.engine.actors.timers.end_all();
        let workers_deadline = next_deadline();
        while self.engine.threads.alive() > 0 && Instant::now() < workers_deadline {
            while self.engine.run_queue.wake_one() {}
            thread::park_timeout(Duration::from_micros(200));
        }
        self.messages.stop(next_deadline());
        drop_turns(&self.engine.run_queue);
        if let Some(on_disk) = &*self.on_disk.lock() {
            on_disk.keep_all(&self.engine);
        }
        self.engine.scheduler.disconnect();
        self.engine.supervisor.disconnect();
        context::leave(&self.engine);
        self.engine.gcs.disconnect();
        let started = self.system.lock().take();
        if let Some((system, thread)) = started {
            system.stop();
            if thread.thread().id() != thread::current().id() {
                let _ = thread.join();
                // The folder can be used again when this function returns.
                if let Some(on_disk) = self.on_disk.lock().take() {
                    on_disk.end(&self.engine);
                }
            }
        }
        if let Some(io) = self.io.lock().take() {
            io.shutdown_background();
        }
        if let Some(store) = self.engine.store_if_open() {
            store.close();
        }
    }
}

/// Drops user code that no worker has run.
fn drop_turns(run_queue: &RunQueue) {
    while let Some(turn) = run_queue.find_turn() {
        panics::contain_drop(turn);
    }
}

impl Drop for RunningEngine {
    fn drop(&mut self) {
        self.shut_down();
    }
}

fn run_system(engine: &Arc<Engine>, start_shards: StartShards, ready: &ReplySender<Started>) {
    let system = System::new();
    system.block_on(async {
        // Each system actor has its own arbiter, so that none waits for another.
        start_on(&Arbiter::new().handle(), || ResourceScheduler::new(engine.clone()));
        let supervisor = Arbiter::new().handle();
        attach_arbiter(&supervisor, engine);
        start_on(&supervisor, || NodeSupervisor::new(engine.clone()));
        // On a cluster, the node has the store.
        if engine.config.cluster.is_none() {
            let engine = engine.clone();
            let store = move || {
                let store = engine.store_if_open()?;
                if engine.is_down() {
                    None
                } else {
                    Some(store.clone())
                }
            };
            start_on(&Arbiter::new().handle(), || StoreMaintenance::new(store));
        }
        // A request alternates between the `GcsClient` and a shard, so they share a thread and need no wake-ups.
        let control = Arbiter::new();
        let shards = start_shards(&control.handle(), ClientId(engine.id.0));
        start_on(&control.handle(), || GcsClient::new(engine.clone(), shards));
        if let Some(cluster) = engine.config.cluster.clone() {
            let engine = engine.clone();
            let (done, attachment) = oneshot::channel();
            let _ = Arbiter::new().handle().spawn_fn(move || {
                context::attach(&engine);
                cluster.attach(&engine);
                let _ = done.send(());
            });
            // The start waits for the attachment, since the program's next action may need the core worker to have its engine.
            let _ = attachment.await;
        }
        let user_actors = Arbiter::new().handle();
        attach_arbiter(&user_actors, engine);
        let _ = ready.send(Started { system: System::current(), user_actors, control });
    });
    if let Err(error) = system.run() {
        tracing::error!(%error, "the Actix system ended with an error");
    }
}

/// Attaches the thread of an arbiter to `engine`, because users' timers and callbacks that run there may call actors.
fn attach_arbiter(arbiter: &ArbiterHandle, engine: &Arc<Engine>) {
    let engine = engine.clone();
    arbiter.spawn_fn(move || context::attach(&engine));
}

fn start_on<A>(arbiter: &ArbiterHandle, make: impl FnOnce() -> A) -> Addr<A>
where
    A: Actor<Context = Context<A>> + Send,
{
    let actor = make();
    A::start_in_arbiter(arbiter, move |_| actor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::run_queue::Turn;

    struct PanicsInDrop;

    impl Turn for PanicsInDrop {
        fn run(self: Arc<Self>, _engine: &Arc<Engine>) {}
    }

    impl Drop for PanicsInDrop {
        fn drop(&mut self) {
            panic!("on purpose");
        }
    }

    #[test]
    fn a_shutdown_continues_if_a_dropped_callback_panics() {
        let running = RunningEngine::start(EngineConfig::for_tests()).unwrap();
        running.shut_down();
        let run_queue = &running.engine().run_queue;
        run_queue.push_turn(Arc::new(PanicsInDrop));
        run_queue.push_turn(Arc::new(PanicsInDrop));
        drop_turns(run_queue);
        assert!(run_queue.find_turn().is_none());
    }
}
