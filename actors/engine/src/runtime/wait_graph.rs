//! The wait graph: which task waits for which objects. It finds cycles of blocking `get` calls in one process at once.
//! [`wait_chain`](super::wait_chain) finds the other cycles.
//!
//! Any new wait may close a cycle, so each one starts a search. All searches use one lock, so if two waits close a cycle
//! together, the second search finds it.
//!
//! Many tasks may wait for the same object, so the graph keeps the tasks that the latest search has reached from its object. The arguments
//! of these tasks are fixed, and a wait that ends only removes paths. So a further wait for the object needs no search until one of
//! these tasks starts to wait. Calls of actors are an exception, since they wait for other calls in turn.
//!
//! A call to a concurrent actor may wait until any one of the running calls ends. Such a call is in a cycle only if all running calls are.
//!
//! Invariants: a search uses little stack and visits at most `VISITS_MAX` tasks, plus up to `VISITS_MAX` for each running call of a
//! concurrent actor; a cycle through more tasks is not found. No reference is dropped under the lock, since the `Drop` of a user's type
//! may itself wait.

use std::sync::Arc;

use actinic_actors_base::sorted::{SortedMap, SortedSet};
use actinic_gcs::{ObjectId, TaskId};

use crate::runtime::{
    task::{CallsBefore, Object, Task, TaskKind, TaskState},
    wait::{Wait, WaitKind},
};

/// The maximum number of visited tasks. A chain of data edges can be very long, but a cycle contains a blocked task, which is found
/// early.
const VISITS_MAX: usize = 10_000;

/// The maximum number of concurrent actors in a cycle.
const CONCURRENT_MAX: usize = 4;

#[derive(Default)]
pub struct WaitGraph {
    /// The waits by task and `Wait::place`, each with the name of its task.
    waits: SortedMap<(TaskId, u64), (&'static str, Arc<Wait>)>,
    /// The number of threads that are blocked in a task.
    pub(super) blocked: usize,
    /// Whether a search for deadlocks among long waits is due.
    pub(super) is_watched: bool,
    /// The object of the latest search, and all tasks that can be reached from it.
    reached: Option<(ObjectId, SortedSet<TaskId>)>,
}

/// The visited tasks of a search. The caller must release the lock of the [`WaitGraph`] before dropping this value.
#[derive(Default)]
pub struct Search {
    objects: Vec<Arc<dyn Object>>,
    /// Never read. It keeps the visited tasks from being dropped under the lock.
    tasks: Vec<Arc<dyn Task>>,
    steps: Vec<Step>,
    /// What remains to be visited, each with the index of the step that leads to it.
    open: Vec<(Next, Option<usize>)>,
    seen: SortedSet<TaskId>,
    /// Whether `seen` may lack tasks, now or later.
    is_partial: bool,
    /// Searches from the running calls of concurrent actors. They are kept only so that they are not dropped under the lock.
    inner: Vec<Search>,
}

/// A task on the path, and the step before it.
struct Step {
    name: &'static str,
    from: Option<usize>,
}

/// The next step of a search.
enum Next {
    /// The object with this index.
    Object(usize),
    /// A call that an actor runs.
    Call(TaskId),
}

impl Search {
    fn add_object(&mut self, object: Arc<dyn Object>, from: Option<usize>) {
        self.objects.push(object);
        self.open.push((Next::Object(self.objects.len() - 1), from));
    }

    fn add_objects(&mut self, wait: &Wait, from: Option<usize>) {
        for object in wait.objects.iter().take(VISITS_MAX) {
            self.add_object(object.clone(), from);
        }
    }

    fn add_step(&mut self, name: &'static str, from: Option<usize>) -> Option<usize> {
        self.steps.push(Step { name, from });
        Some(self.steps.len() - 1)
    }

    fn names_to(&self, last: Option<usize>) -> Vec<String> {
        let steps = std::iter::successors(last, |at| self.steps[*at].from);
        let mut names: Vec<String> = steps.map(|at| self.steps[at].name.to_owned()).collect();
        names.reverse();
        names
    }
}

impl WaitGraph {
    /// The tasks of one thread start to wait. `frames` lists them, the outermost first. The innermost task waits for the objects, and
    /// each other task waits for the one that runs above it.
    ///
    /// # Errors
    /// The names of the tasks in the cycle that this wait would close. The wait is then not recorded.
    pub(super) fn enter(
        &mut self,
        frames: &[(TaskId, &'static str)],
        wait: &Arc<Wait>,
        search: &mut Search,
    ) -> Result<(), Vec<String>> {
        let Some((_, name)) = frames.last() else { return Ok(()) };
        if let Some((_, tasks)) = &self.reached
            && frames.iter().any(|(id, _)| tasks.contains(id))
        {
            self.reached = None;
        }
        let only_object = match &wait.objects[..] {
            [object] => Some(object.id()),
            _ => None,
        };
        let is_searched = self.reached.as_ref().is_some_and(|(object, _)| Some(*object) == only_object);
        if wait.kind == WaitKind::Get && !is_searched {
            let ours: SortedMap<TaskId, &'static str> = frames.iter().copied().collect();
            let from = search.add_step(name, None);
            search.add_objects(wait, from);
            if let Some(cycle) = self.find(&ours, search, 0) {
                return Err(cycle);
            }
            if let Some(object) = only_object
                && !search.is_partial
            {
                let tasks = std::mem::take(&mut search.seen);
                self.reached = Some((object, tasks));
            }
        }
        // In effect, the outer tasks wait for the same objects.
        for (id, name) in frames {
            self.waits.insert((*id, wait.place), (*name, wait.clone()));
        }
        if wait.kind != WaitKind::Await {
            self.blocked += 1;
        }
        Ok(())
    }

    /// These tasks no longer wait.
    pub(super) fn leave(&mut self, frames: &[(TaskId, &'static str)], wait: &Arc<Wait>) {
        for (id, _) in frames {
            self.waits.remove(&(*id, wait.place));
        }
        if wait.kind != WaitKind::Await {
            self.blocked -= 1;
        }
    }

    /// The waits of a task, each with the task's name. A blocking wait comes first.
    pub(super) fn of(&self, task: TaskId) -> impl Iterator<Item = &(&'static str, Arc<Wait>)> {
        self.waits.range((task, 0)..=(task, u64::MAX)).map(|(_, wait)| wait)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (TaskId, &Arc<Wait>)> {
        self.waits.iter().map(|((task, _), (_, wait))| (*task, wait))
    }

    /// The wait of a task that is blocked in a `get`, with the task's name.
    fn blocking_get(&self, task: TaskId) -> Option<&(&'static str, Arc<Wait>)> {
        self.waits.get(&(task, 0)).filter(|(_, wait)| wait.kind == WaitKind::Get)
    }

    /// The missing objects that a task waits for in a `get`.
    pub fn waits_for(&self, task: TaskId) -> impl Iterator<Item = Arc<dyn Object>> + '_ {
        let objects = match self.blocking_get(task) {
            Some((_, wait)) => &wait.objects[..],
            None => &[],
        };
        objects.iter().filter(|object| !object.is_ready()).cloned()
    }

    /// Finds a path from the open objects to one of this thread's tasks, and returns the names of the tasks on that path.
    /// `concurrent_actors` is the number of concurrent actors that the search has passed.
    fn find(
        &self,
        ours: &SortedMap<TaskId, &'static str>,
        search: &mut Search,
        concurrent_actors: usize,
    ) -> Option<Vec<String>> {
        while let Some((next, from)) = search.open.pop() {
            let object = match next {
                Next::Object(at) => search.objects[at].clone(),
                Next::Call(call) => {
                    if let Some(name) = ours.get(&call) {
                        let last = search.add_step(name, from);
                        return Some(search.names_to(last));
                    }
                    let Some((name, wait)) = self.blocking_get(call) else { continue };
                    let is_new = search.seen.insert(call);
                    if is_new {
                        let step = search.add_step(name, from);
                        search.add_objects(wait, step);
                    }
                    continue;
                }
            };
            if object.is_ready() {
                continue;
            }
            let Some(task) = object.producer() else {
                search.is_partial = true;
                continue;
            };
            search.tasks.push(task.clone());
            let head = task.head();
            let is_at_limit = search.seen.len() >= VISITS_MAX;
            if head.kind() != TaskKind::Function || is_at_limit {
                search.is_partial = true;
            }
            if ours.contains_key(&head.id) {
                let last = search.add_step(head.function(), from);
                return Some(search.names_to(last));
            }
            if is_at_limit {
                continue;
            }
            let is_new = search.seen.insert(head.id);
            if !is_new {
                continue;
            }
            let step = search.add_step(head.function(), from);
            match head.state() {
                TaskState::Done => {}
                TaskState::Waiting | TaskState::Queued => {
                    let calls = match task.calls_before() {
                        CallsBefore::Each(calls) => calls,
                        CallsBefore::Any(calls) => {
                            let are_all_stuck =
                                calls.iter().all(|call| self.leads_back(ours, search, *call, concurrent_actors + 1));
                            if are_all_stuck {
                                calls
                            } else {
                                Vec::new()
                            }
                        }
                    };
                    search.open.extend(calls.into_iter().map(|call| (Next::Call(call), step)));
                    task.each_dependency(&mut |object| search.add_object(object, step));
                }
                TaskState::Running | TaskState::Notified | TaskState::Suspended => {
                    if let Some((_, wait)) = self.blocking_get(head.id) {
                        search.add_objects(wait, step);
                    }
                }
            }
        }
        None
    }

    /// Whether a running call of a concurrent actor waits for one of this thread's tasks.
    fn leads_back(
        &self,
        ours: &SortedMap<TaskId, &'static str>,
        search: &mut Search,
        call: TaskId,
        concurrent_actors: usize,
    ) -> bool {
        let Some((_, wait)) = self.blocking_get(call) else { return ours.contains_key(&call) };
        if concurrent_actors > CONCURRENT_MAX {
            return ours.contains_key(&call);
        }
        let mut inner = Search::default();
        inner.add_objects(wait, None);
        let found = self.find(ours, &mut inner, concurrent_actors).is_some();
        search.inner.push(inner);
        found || ours.contains_key(&call)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use actinic_gcs::JobId;

    use super::*;
    use crate::runtime::{
        engine::Engine,
        slot::{Waiter, WaiterKey},
        task::TaskHead,
    };
    use actinic_actors_base::error::TaskError;

    /// A task and its result, which is never ready.
    struct Job {
        head: TaskHead,
        arguments: Vec<Arc<dyn Object>>,
        visits: AtomicUsize,
    }

    fn job(number: u64, arguments: Vec<Arc<dyn Object>>) -> Arc<Job> {
        let driver = TaskId::driver(JobId(1));
        let head = TaskHead::new(driver.child(number), driver, &"job", TaskKind::Function, None, None);
        Arc::new(Job { head, arguments, visits: AtomicUsize::new(0) })
    }

    fn running(number: u64) -> Arc<Job> {
        let job = job(number, Vec::new());
        job.head.mark_queued();
        assert!(job.head.claim());
        job
    }

    impl Task for Job {
        fn head(&self) -> &TaskHead {
            &self.head
        }

        fn execute(self: Arc<Self>, _engine: &Arc<Engine>) {}

        fn fail(&self, _error: TaskError) {}

        fn each_dependency(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
            self.visits.fetch_add(1, Ordering::Relaxed);
            for object in self.arguments.iter().cloned() {
                visit(object);
            }
        }

        fn help(self: Arc<Self>, _engine: &Arc<Engine>) -> bool {
            false
        }
    }

    impl Object for Job {
        fn id(&self) -> ObjectId {
            ObjectId::of_return(self.head.id, 0)
        }

        fn is_ready(&self) -> bool {
            false
        }

        fn error(&self) -> Option<TaskError> {
            None
        }

        fn register(&self, _waiter: Waiter) -> Option<WaiterKey> {
            None
        }

        fn unregister(&self, _key: WaiterKey) {}

        fn producer(self: Arc<Self>) -> Option<Arc<dyn Task>> {
            Some(self)
        }
    }

    fn enter(graph: &mut WaitGraph, task: &Job, object: &Arc<Job>) -> Result<(), Vec<String>> {
        graph.enter(&[(task.head.id, "job")], &Wait::of(object.clone()), &mut Search::default())
    }

    #[test]
    fn many_waits_for_one_object_need_one_search() {
        let mut graph = WaitGraph::default();
        let argument = running(1);
        let awaited = job(2, vec![argument.clone()]);
        let waiting: Vec<_> = (10..110).map(running).collect();
        for task in &waiting {
            assert_eq!(enter(&mut graph, task, &awaited), Ok(()));
        }
        assert_eq!(awaited.visits.load(Ordering::Relaxed), 1);
        assert!(enter(&mut graph, &argument, &waiting[0]).is_err(), "the argument closes a cycle");
    }

    #[test]
    fn a_cycle_through_a_later_wait_is_found() {
        let mut graph = WaitGraph::default();
        let argument = running(1);
        let awaited = job(2, vec![argument.clone()]);
        let [first, second] = [3, 4].map(running);
        assert_eq!(enter(&mut graph, &first, &awaited), Ok(()));
        assert_eq!(enter(&mut graph, &argument, &second), Ok(()));
        assert!(enter(&mut graph, &second, &awaited).is_err(), "its result is awaited by the argument");
    }
}
