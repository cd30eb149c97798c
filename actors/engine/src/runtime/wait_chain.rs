//! Follows waits through mailboxes, futures and other processes, to explain them and to find deadlocks.
//!
//! A search costs requests to other processes. So it is done only for a call that has waited for a while and blocks other calls in the
//! mailbox, and for a task that keeps resources (`held_resources`).
//! The processes answer at different times. So a cycle counts only if two searches in a row find it.

pub mod core;

use std::{
    sync::{atomic::Ordering, Arc, Weak},
    time::Duration,
};

use actinic_actors_base::{error::TaskErrorKind, sorted::SortedSet};
use actinic_actors_wire::protocol::waits::{Awaited, Hindrance, WaitPoint, WaitVertex};
use actinic_gcs::{ActorId, TaskId};

use self::core::{cycle_to_break, Chains};
use super::{
    actor::cell::long_reads,
    engine::Engine,
    held_resources,
    task::{CallsBefore, Object, Task, TaskKind, TaskState},
    wait::{Wait, WaitKind},
};

/// The interval between searches.
pub const SEARCH_EVERY: Duration = Duration::from_millis(500);
/// A wait is examined at each doubling of its age, and at least once in this many intervals.
const AGE_STEP_MAX: u32 = 16;
/// The maximum number of calls that one search examines.
const CALLS_MAX: usize = 8;
/// The maximum number of vertices from one process, and the maximum number of edges of one vertex.
const VERTICES_MAX: usize = 1_024;
/// The maximum number of requests to other processes for one call.
const REQUESTS_MAX: usize = 64;
/// The maximum number of tasks in an explanation.
const EXPLAINED_MAX: usize = 16;

/// The calls to entities between the replicas of a service. In this trait, a request is identified by a `TaskId`.
pub trait Replicas {
    /// The request for which a call of this replica waits, together with the host of that request.
    fn request_of(&self, call: &dyn Task) -> Option<WaitPoint>;
    /// The call that runs a received request.
    fn call_of(&self, request: TaskId) -> Option<Arc<dyn Task>>;
    /// The [`local_chains`] of another replica. Blocks until the replica answers.
    fn chains_at(&self, start: WaitPoint) -> Option<Chains>;
}

fn replicas(engine: &Engine) -> Option<&dyn Replicas> {
    engine.actors.port.services.get()?.replicas()
}

/// The id under which the hook `stopping` of an entity waits. That hook is not a task, so it has no id of its own.
pub(super) fn id_of_stopping(actor: ActorId) -> TaskId {
    TaskId(!actor.0)
}

/// Collects the vertices of this process.
struct Walk<'a> {
    engine: &'a Engine,
    open: Vec<(TaskId, Option<Arc<dyn Task>>)>,
}

impl Walk<'_> {
    /// Queues the task for a visit, and returns its point.
    fn queue_task(&mut self, id: TaskId, task: Option<Arc<dyn Task>>) -> WaitPoint {
        self.open.push((id, task));
        (Awaited::Task(id), self.engine.process())
    }

    /// The point at which `object` is awaited. `None` if the object is ready, or no task computes it.
    fn object(&mut self, object: &Arc<dyn Object>) -> Option<WaitPoint> {
        if object.is_ready() {
            return None;
        }
        if let Some(borrowed) = object.borrowed() {
            return Some((Awaited::Object(object.id()), borrowed.wire().owner));
        }
        let producer = object.clone().producer()?;
        Some(self.at_runner(producer))
    }

    /// The point of `task` in the process that runs it. Queues the task for a visit if that is this process.
    fn at_runner(&mut self, task: Arc<dyn Task>) -> WaitPoint {
        let id = task.head().id;
        match replicas(self.engine).and_then(|replicas| replicas.request_of(&*task)) {
            Some((Awaited::Task(request), host)) if host == self.engine.process() => {
                return self.queue_task(request, None)
            }
            Some(request) => return request,
            None => {}
        }
        let cluster = self.engine.config.cluster.as_ref();
        let runner = cluster.and_then(|cluster| cluster.runner_of(&*task));
        match runner {
            Some(runner) if runner != self.engine.process() => (Awaited::Task(id), runner),
            Some(_) => self.queue_task(id, None),
            None => self.queue_task(id, Some(task)),
        }
    }

    fn waiting(
        &mut self,
        name: &str,
        hindrance: Hindrance,
        needs_all: bool,
        objects: &[Arc<dyn Object>],
    ) -> WaitVertex {
        let mut next: Vec<_> = objects.iter().filter_map(|object| self.object(object)).take(VERTICES_MAX).collect();
        // An object without an edge may end a wait that needs only some objects. Such a wait gets no edges.
        if !needs_all && next.len() < objects.len() {
            next.clear();
        }
        WaitVertex { name: name.to_owned(), hindrance, needs_all, next }
    }

    fn unstarted(&mut self, task: &dyn Task) -> WaitVertex {
        let head = task.head();
        if head.state() == TaskState::Waiting {
            let mut arguments = Vec::new();
            task.each_dependency(&mut |object| arguments.push(object));
            let needs_all = true;
            return self.waiting(head.name(), Hindrance::Arguments, needs_all, &arguments);
        }
        if let Some((holders, resource)) = held_resources::blocking(self.engine, task) {
            let next = holders.into_iter().map(|holder| self.queue_task(holder, None)).collect();
            let name = format!("{}, which needs {resource}", head.name());
            return WaitVertex { name, hindrance: Hindrance::Resources, needs_all: false, next };
        }
        let predecessor = task.local_actor().and_then(|actor| actor.companion()?.predecessor());
        if let Some(former) = predecessor {
            let next = vec![self.queue_task(id_of_stopping(former), None)];
            return WaitVertex { name: head.name().to_owned(), hindrance: Hindrance::Mailbox, needs_all: true, next };
        }
        let (needs_all, calls) = match task.calls_before() {
            CallsBefore::Each(calls) => (true, calls),
            CallsBefore::Any(calls) => (false, calls),
        };
        let blocked_write = match head.kind() {
            TaskKind::Method(actor) => self.engine.actors.get(actor).and_then(|actor| actor.blocked_write()),
            _ => None,
        };
        let read = blocked_write.map(|blocked| blocked.read).filter(|read| calls.contains(&read.head().id));
        let hindrance = match head.kind() {
            TaskKind::Function => Hindrance::Resources,
            _ if read.is_some() => Hindrance::AsyncRead,
            _ => Hindrance::Mailbox,
        };
        let read_id = read.as_ref().map(|read| read.head().id);
        let mut next = Vec::new();
        // The read comes first, since an explanation follows the first edge.
        if let Some(read_id) = read_id {
            next.push(self.queue_task(read_id, read));
        }
        for call in calls {
            if Some(call) != read_id {
                next.push(self.queue_task(call, None));
            }
        }
        WaitVertex { name: head.name().to_owned(), hindrance, needs_all, next }
    }

    fn vertex(&mut self, id: TaskId, mut task: Option<Arc<dyn Task>>) -> WaitVertex {
        if task.is_none()
            && let Some(cluster) = &self.engine.config.cluster
        {
            task = cluster.received(id);
        }
        let stand_in = match &task {
            Some(task) => task.head().stand_in(),
            None => replicas(self.engine).and_then(|replicas| replicas.call_of(id)),
        };
        if let Some(stand_in) = stand_in {
            let next = vec![self.at_runner(stand_in)];
            return WaitVertex { name: String::new(), hindrance: Hindrance::None, needs_all: true, next };
        }
        if let Some(task) = task.as_deref()
            && is_unstarted(task)
        {
            return self.unstarted(task);
        }
        // The one additional wait lets `waiting` notice that the list is cut.
        let waits: Vec<_> = self.engine.waits.lock().of(id).take(VERTICES_MAX + 1).cloned().collect();
        match waits.first() {
            None => {
                let name = task.as_ref().map_or("an earlier call", |task| task.head().name());
                WaitVertex { name: name.to_owned(), hindrance: Hindrance::None, needs_all: true, next: Vec::new() }
            }
            Some((name, wait)) if wait.kind == WaitKind::Next => {
                WaitVertex { name: (*name).to_owned(), hindrance: Hindrance::Get, needs_all: false, next: Vec::new() }
            }
            Some((name, wait)) if wait.kind != WaitKind::Await => {
                let needs_all = wait.kind == WaitKind::Get;
                self.waiting(name, Hindrance::Get, needs_all, &wait.objects)
            }
            // Any one of the objects may end the wait, since the futures may belong to a `select`.
            Some((name, _)) => {
                let objects: Vec<_> = waits.iter().flat_map(|(_, wait)| wait.objects.clone()).collect();
                let needs_all = false;
                self.waiting(name, Hindrance::Await, needs_all, &objects)
            }
        }
    }
}

fn is_unstarted(task: &dyn Task) -> bool {
    matches!(task.head().state(), TaskState::Waiting | TaskState::Queued) && !task.head().is_inflight()
}

/// The vertices of this process that `start` waits for, directly or not. If `start` is the id of an object, `object` is that object.
#[must_use]
pub fn local_chains(engine: &Engine, start: Awaited, object: Option<Arc<dyn Object>>) -> Chains {
    let mut walk = Walk { engine, open: Vec::new() };
    let mut chains = Chains::new();
    match start {
        Awaited::Task(id) => {
            walk.queue_task(id, None);
        }
        Awaited::Object(_) => {
            let needs_all = true;
            let vertex = walk.waiting("", Hindrance::None, needs_all, object.as_slice());
            chains.insert((start, engine.process()), vertex);
        }
    }
    while let Some((id, task)) = walk.open.pop() {
        if chains.len() >= VERTICES_MAX {
            break;
        }
        chains.entry((Awaited::Task(id), engine.process())).or_insert_with(|| walk.vertex(id, task));
    }
    chains
}

/// As [`local_chains`], in all processes of the cluster or service. It blocks.
fn all_chains(engine: &Engine, start: Awaited, object: Option<Arc<dyn Object>>) -> Chains {
    let mut chains = local_chains(engine, start, object);
    let mut silent = SortedSet::new();
    for _ in 0..REQUESTS_MAX {
        let mut edges = chains.values().flat_map(|vertex| &vertex.next);
        let unexplored =
            edges.find(|&&(awaited, process)| !chains.contains_key(&(awaited, process)) && !silent.contains(&process));
        let Some(&(awaited, process)) = unexplored else { break };
        match remote_chains(engine, (awaited, process)) {
            // Existing vertices are kept, since the owner of an unsent task has more information than a lookup by the task's id.
            Some(more) => {
                for (at, vertex) in more {
                    chains.entry(at).or_insert(vertex);
                }
            }
            None => {
                silent.insert(process);
            }
        }
    }
    chains
}

/// The [`local_chains`] of the process that has `start`. It blocks.
fn remote_chains(engine: &Engine, start: WaitPoint) -> Option<Chains> {
    match &engine.config.cluster {
        Some(cluster) => cluster.clone().chains_at(start),
        None => replicas(engine)?.chains_at(start),
    }
}

/// One sentence for each task in a chain of waits that begins with the task of `object`.
pub(super) fn describe(engine: &Engine, object: &Arc<dyn Object>) -> Vec<String> {
    let start = Awaited::Object(object.id());
    let mut chains = all_chains(engine, start, Some(object.clone()));
    let first = chains.remove(&(start, engine.process()));
    // Each step removes its vertex, so a cycle ends the chain.
    let chain = std::iter::successors(first, |vertex| {
        let next = vertex.next.first()?;
        chains.remove(next)
    });
    let sentence = |vertex: WaitVertex| {
        let does = match vertex.hindrance {
            Hindrance::None => "runs",
            Hindrance::Arguments => "waits for an argument",
            Hindrance::Resources => "waits for resources",
            Hindrance::Mailbox => "waits in the mailbox",
            Hindrance::AsyncRead => &format!(
                "waits in the mailbox, since `&mut self` must wait for an `async` call ({})",
                long_reads::ADVICE
            ),
            Hindrance::Get => "waits in a get",
            Hindrance::Await => "waits at an await",
        };
        format!("`{}` {does}", vertex.name)
    };
    chain.filter(|vertex| !vertex.name.is_empty()).take(EXPLAINED_MAX).map(sentence).collect()
}

/// A task or call that waits.
struct Watched {
    task: TaskId,
    /// The actor, if the task is a call of an actor.
    actor: Option<ActorId>,
    wait: Weak<Wait>,
}

/// Searches for deadlocks at intervals, as long as any method or holder of resources waits.
pub(super) fn watch(engine: &Arc<Engine>) {
    engine.call_back_after(SEARCH_EVERY, "the search for deadlocks", |engine| {
        let mut graph = engine.waits.lock();
        let mut watched: Vec<Watched> = Vec::new();
        for (task, wait) in graph.all() {
            let actor = wait.calls.iter().find(|(call, _)| *call == task).map(|(_, actor)| *actor);
            let is_holder = wait.holders.iter().any(|holder| holder.task == task);
            if actor.is_some() || is_holder {
                watched.push(Watched { task, actor, wait: Arc::downgrade(wait) });
            }
        }
        graph.is_watched = !watched.is_empty();
        drop(graph);
        if watched.is_empty() {
            return;
        }
        // The graph lists the waits of one task next to each other.
        watched.dedup_by_key(|entry| entry.task);
        search(engine, &watched);
        watch(engine);
    });
}

fn search(engine: &Engine, watched: &[Watched]) {
    let mut examined = 0;
    let mut aged = Vec::new();
    for Watched { task, actor, wait } in watched {
        let Some(open) = wait.upgrade() else { continue };
        let age = open.age.load(Ordering::Relaxed);
        let is_holder = !open.holders.is_empty();
        drop(open);
        let is_due = age > 0 && (age.is_power_of_two() || age % AGE_STEP_MAX == 0);
        let is_hook = actor.map(id_of_stopping) == Some(*task);
        if is_due && (is_holder || is_hook || has_queue(engine, *actor)) {
            // A skipped wait keeps its age, so it is due again in the next search.
            if examined == CALLS_MAX {
                continue;
            }
            examined += 1;
            examine(engine, *task, wait);
        }
        aged.push((wait, age + 1));
    }
    // The ages are stored after the loop above, since several calls on one thread share a wait.
    for (wait, age) in aged {
        if let Some(wait) = wait.upgrade() {
            wait.age.store(age, Ordering::Relaxed);
        }
    }
}

fn has_queue(engine: &Engine, actor: Option<ActorId>) -> bool {
    let Some(actor) = actor.and_then(|actor| engine.actors.get(actor)) else { return false };
    let (waiting_calls, _) = actor.load();
    waiting_calls > 0
}

fn examine(engine: &Engine, call: TaskId, wait: &Weak<Wait>) {
    let start = Awaited::Task(call);
    let find = || cycle_to_break(all_chains(engine, start, None), (start, engine.process()));
    let Some(cycle) = find() else { return };
    let is_confirmed = find().as_ref() == Some(&cycle);
    if is_confirmed && let Some(wait) = wait.upgrade() {
        let cycle = cycle.into_iter().map(|(_, name)| name).filter(|name| !name.is_empty()).collect();
        wait.fail(TaskErrorKind::Deadlock { cycle }.into());
    }
}
