//! The wait graph: which blocked task waits for which object. It finds deadlocks: cycles of blocking `get` calls.
//!
//! The last wait closes a cycle, so each new wait starts a search. All searches use one lock, so if two waits close a cycle
//! together, the second one finds it.
//!
//! Many tasks may wait for the same object, so the tasks of the latest search are kept. What can be reached from an object changes only
//! if one of these tasks starts to wait: their arguments are fixed, and a wait that ends removes paths. Until then, a further wait for
//! the object needs no search. Calls of actors are an exception, since they wait for other calls in turn.
//!
//! A call to a concurrent actor may wait until any one of the running calls ends. Then it is in a cycle only if all of them are.
//!
//! Invariants: a search uses little stack and visits at most `VISITS_MAX` tasks, or as many for each running call of a concurrent
//! actor; a cycle through more tasks is not found. No reference is dropped under the lock, since the `Drop` of a user's type may
//! wait itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actinic_gcs::{ObjectId, TaskId};

use crate::runtime::{
    slot::Latch,
    task::{CallsBefore, Object, Task, TaskKind, TaskState},
};

/// The maximum number of visited tasks. A chain of data edges can be very long, but a cycle contains a blocked task, which is found
/// early.
const VISITS_MAX: usize = 10_000;

/// The maximum number of concurrent actors in a cycle.
const CONCURRENT_MAX: usize = 4;

/// The object that a blocked task waits for.
pub struct Wait {
    name: &'static str,
    object: Arc<dyn Object>,
    /// Wakes the thread. `None` if another task runs above this one.
    signal: Option<Arc<Latch>>,
}

#[derive(Default)]
pub struct WaitGraph {
    waits: BTreeMap<TaskId, Wait>,
    /// The object of the latest search, and all tasks that can be reached from it.
    reached: Option<(ObjectId, BTreeSet<TaskId>)>,
}

/// The visited tasks of a search. The caller drops it after it has released the lock of the [`WaitGraph`].
#[derive(Default)]
pub struct Search {
    objects: Vec<Arc<dyn Object>>,
    tasks: Vec<Arc<dyn Task>>,
    steps: Vec<Step>,
    open: Vec<(Next, Option<usize>)>,
    seen: BTreeSet<TaskId>,
    /// Whether `seen` may lack tasks, now or later.
    is_partial: bool,
    /// Searches from the running calls of concurrent actors.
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
    /// The tasks of one thread, the outermost first, start to wait: the innermost for `object`, each other one for the task that
    /// runs above it.
    ///
    /// # Errors
    /// The names of a cycle that this wait would close. Nothing is entered then.
    pub fn enter(
        &mut self,
        frames: &[(TaskId, &'static str)],
        object: &Arc<dyn Object>,
        signal: &Arc<Latch>,
        search: &mut Search,
    ) -> Result<(), Vec<String>> {
        let Some((innermost, name)) = frames.last() else { return Ok(()) };
        self.reached.take_if(|(_, tasks)| frames.iter().any(|(id, _)| tasks.contains(id)));
        if self.reached.as_ref().is_none_or(|(from, _)| *from != object.id()) {
            let ours: BTreeMap<TaskId, &'static str> = frames.iter().copied().collect();
            let from = search.add_step(name, None);
            search.add_object(object.clone(), from);
            if let Some(cycle) = self.find(&ours, search, 0) {
                return Err(cycle);
            }
            if !search.is_partial {
                self.reached = Some((object.id(), std::mem::take(&mut search.seen)));
            }
        }
        // In effect, the outer tasks wait for the same object.
        for (id, name) in frames {
            self.waits
                .insert(*id, Wait { name, object: object.clone(), signal: (id == innermost).then(|| signal.clone()) });
        }
        Ok(())
    }

    /// The tasks of one thread no longer wait. The caller drops the result after it has released the lock.
    #[must_use]
    pub fn leave(&mut self, frames: &[(TaskId, &'static str)]) -> Vec<Wait> {
        frames.iter().filter_map(|(id, _)| self.waits.remove(id)).collect()
    }

    /// The latch on which the thread of a blocked task sleeps. `None` if another task runs above it.
    #[must_use]
    pub fn signal_of(&self, task: TaskId) -> Option<Arc<Latch>> {
        self.waits.get(&task)?.signal.clone()
    }

    /// The object that a blocked task waits for.
    #[must_use]
    pub fn waits_for(&self, task: TaskId) -> Option<Arc<dyn Object>> {
        self.waits.get(&task).map(|wait| wait.object.clone())
    }

    /// Finds a path from the open objects to one of this thread's tasks, and returns its names.
    fn find(
        &self,
        ours: &BTreeMap<TaskId, &'static str>,
        search: &mut Search,
        concurrent: usize,
    ) -> Option<Vec<String>> {
        while let Some((next, from)) = search.open.pop() {
            let object = match next {
                Next::Object(at) => search.objects[at].clone(),
                Next::Call(call) => {
                    if let Some(name) = ours.get(&call) {
                        let last = search.add_step(name, from);
                        return Some(search.names_to(last));
                    }
                    if let Some(wait) = self.waits.get(&call).filter(|_| search.seen.insert(call)) {
                        let from = search.add_step(wait.name, from);
                        search.add_object(wait.object.clone(), from);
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
            search.is_partial |= head.kind() != TaskKind::Function || search.seen.len() >= VISITS_MAX;
            if ours.contains_key(&head.id) {
                let last = search.add_step(head.function(), from);
                return Some(search.names_to(last));
            }
            if search.seen.len() >= VISITS_MAX || !search.seen.insert(head.id) {
                continue;
            }
            let from = search.add_step(head.function(), from);
            match head.state() {
                TaskState::Done => {}
                TaskState::Waiting | TaskState::Queued => {
                    let is_stuck = |call: &TaskId| self.leads_back(ours, search, *call, concurrent + 1);
                    let calls = match task.calls_before() {
                        CallsBefore::Any(calls) if !calls.iter().all(is_stuck) => Vec::new(),
                        CallsBefore::Each(calls) | CallsBefore::Any(calls) => calls,
                    };
                    search.open.extend(calls.into_iter().map(|call| (Next::Call(call), from)));
                    task.each_dependency(&mut |object| search.add_object(object, from));
                }
                TaskState::Running | TaskState::Notified | TaskState::Suspended => {
                    if let Some(wait) = self.waits.get(&head.id) {
                        search.add_object(wait.object.clone(), from);
                    }
                }
            }
        }
        None
    }

    /// Whether a running call of a concurrent actor waits for one of this thread's tasks.
    fn leads_back(
        &self,
        ours: &BTreeMap<TaskId, &'static str>,
        search: &mut Search,
        call: TaskId,
        concurrent: usize,
    ) -> bool {
        let Some(wait) = self.waits.get(&call).filter(|_| concurrent <= CONCURRENT_MAX) else {
            return ours.contains_key(&call);
        };
        let mut inner = Search::default();
        inner.add_object(wait.object.clone(), None);
        let found = self.find(ours, &mut inner, concurrent).is_some();
        search.inner.push(inner);
        found || ours.contains_key(&call)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use actinic_gcs::JobId;

    use super::*;
    use crate::{
        error::TaskError,
        runtime::{
            engine::Engine,
            slot::{Waiter, WaiterKey},
            task::TaskHead,
        },
    };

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

        fn execute(self: Arc<Self>, _node: &Arc<Engine>) {}

        fn fail(&self, _error: TaskError) {}

        fn each_dependency(&self, visit: &mut dyn FnMut(Arc<dyn Object>)) {
            self.visits.fetch_add(1, Ordering::Relaxed);
            self.arguments.iter().cloned().for_each(visit);
        }

        fn help(self: Arc<Self>, _node: &Arc<Engine>) -> bool {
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
        let object: Arc<dyn Object> = object.clone();
        graph.enter(&[(task.head.id, "job")], &object, &Latch::after(1), &mut Search::default())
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
