//! `ActorPool`: distributes calls over several actors.

use std::{
    collections::VecDeque,
    iter::{Fuse, Peekable},
    time::{Duration, Instant},
};

use actinic_actors::sorted::SortedMap;

use crate::{
    actor::{remote::wait_for_status, Handle},
    data::Data,
    error::{TaskError, TaskErrorKind},
    object_ref::as_completed::Completions,
    object_ref::ObjectRef,
};

/// The maximum number of results that wait for the result of an earlier input.
const EARLY_MAX: usize = 10_000;
/// The interval at which actors that start are checked.
const CHECK_EVERY: Duration = Duration::from_millis(1);

/// Spreads inputs over several actors: each input goes to the next idle actor (Ray's `ActorPool`).
///
/// ```
/// use actinic::{prelude::*, util::ActorPool};
///
/// #[remote]
/// struct Doubler;
///
/// #[remote]
/// impl Doubler {
///     fn new() -> Self { Self }
///     fn double(&self, n: u64) -> u64 { 2 * n }
/// }
///
/// let rt = Runtime::init()?;
/// let mut pool = ActorPool::new((0..2).map(|_| Doubler::remote()).collect());
/// let doubled = pool.map(0..5, |actor, n| actor.double(n)).collect::<Result<Vec<u64>, _>>()?;
/// assert_eq!(doubled, [0, 2, 4, 6, 8]);
/// # Ok::<(), actinic::Error>(())
/// ```
///
/// An actor that has died leaves the pool. An actor gets no call until it has its resources, and its constructor has
/// returned. The same holds at a restart.
///
/// Actors without a demand can share workers. If an input can end its process, give each actor a demand, such as `num_cpus(1)`.
pub struct ActorPool<H> {
    idle: VecDeque<H>,
}

impl<H: Handle> ActorPool<H> {
    /// Creates a pool of these actors. For a handle just received from another process, waits up to a second for the actor's status.
    #[must_use]
    pub fn new(actors: Vec<H>) -> Self {
        wait_for_status(actors.iter().map(Handle::raw));
        Self { idle: actors.into() }
    }

    /// Adds an actor.
    pub fn push(&mut self, actor: H) {
        wait_for_status([actor.raw()]);
        self.idle.push_back(actor);
    }

    /// Removes an idle actor from the pool.
    pub fn pop_idle(&mut self) -> Option<H> {
        while let Some(actor) = self.idle.pop_front() {
            if !actor.raw().is_dead() {
                return Some(actor);
            }
        }
        None
    }

    /// The number of idle actors. Actors that have died are not counted.
    #[must_use]
    pub fn idle(&self) -> usize {
        self.idle.iter().filter(|actor| !actor.raw().is_dead()).count()
    }

    /// Calls an actor for each input and returns the results in the order of the inputs. There is at most one call for each actor
    /// at a time. If all actors have died, the remaining results are errors. `next` waits for an input while an actor is idle.
    ///
    /// On a cluster, an actor can get one more input after another process has killed or stopped it, or after it stops itself.
    /// The call for that input fails.
    ///
    /// If the iterator is dropped early, its actors count as idle while their calls still run. In a cancelled task, the iterator
    /// continues with the remaining inputs: stop at the first error, or check `is_cancelled`.
    ///
    /// A call with `max_task_retries` waits for the restart of its actor, and does not move to another actor.
    pub fn map<I, R, F>(&mut self, inputs: I, call: F) -> Results<'_, H, I::IntoIter, R, F>
    where
        I: IntoIterator,
        R: Data,
        F: Fn(&H, I::Item) -> ObjectRef<R>,
    {
        let is_ordered = true;
        Results::new(self, inputs.into_iter(), call, is_ordered)
    }

    /// As [`ActorPool::map`], but returns each result as soon as it is ready.
    pub fn map_unordered<I, R, F>(&mut self, inputs: I, call: F) -> Results<'_, H, I::IntoIter, R, F>
    where
        I: IntoIterator,
        R: Data,
        F: Fn(&H, I::Item) -> ObjectRef<R>,
    {
        let is_ordered = false;
        Results::new(self, inputs.into_iter(), call, is_ordered)
    }
}

/// An iterator over the results of a pool's map.
pub struct Results<'a, H, I: Iterator, R, F> {
    pool: &'a mut ActorPool<H>,
    inputs: Peekable<Fuse<I>>,
    call: F,
    is_ordered: bool,
    /// Each call with its number and its actor.
    under_way: Completions<R, (u64, H)>,
    /// Results that became ready before the results of earlier inputs.
    early: SortedMap<u64, ObjectRef<R>>,
    /// The actors that start, or wait for their restart.
    unplaced: Vec<H>,
    /// The time of the next check of `unplaced`.
    check_at: Instant,
    submitted: u64,
    returned: u64,
}

impl<'a, H, I: Iterator, R: Data, F> Results<'a, H, I, R, F> {
    fn new(pool: &'a mut ActorPool<H>, inputs: I, call: F, is_ordered: bool) -> Self {
        let inputs = inputs.fuse().peekable();
        let under_way = Completions::new();
        let early = SortedMap::new();
        Self {
            pool,
            inputs,
            call,
            is_ordered,
            under_way,
            early,
            unplaced: Vec::new(),
            check_at: Instant::now(),
            submitted: 0,
            returned: 0,
        }
    }
}

impl<H, I, R, F> Results<'_, H, I, R, F>
where
    H: Handle,
    I: Iterator,
    R: Data,
    F: Fn(&H, I::Item) -> ObjectRef<R>,
{
    /// While actors are unplaced, waits until one of them is placed or a call ends. Returns whether an actor was placed.
    fn wait_for_unplaced(&mut self) -> bool {
        if self.unplaced.is_empty() {
            return false;
        }
        let is_finished = self.under_way.len() == 0 && self.inputs.peek().is_none();
        if is_finished {
            return false;
        }
        // `block_in_place` surrounds the loop, so that the caller's CPU is lent only once for the whole wait.
        crate::block_in_place(|| loop {
            if Instant::now() >= self.check_at {
                let unplaced_before = self.unplaced.len();
                let placed = self.unplaced.extract_if(.., |actor| !is_unplaced(actor));
                self.pool.idle.extend(placed);
                self.check_at = Instant::now() + CHECK_EVERY;
                if self.unplaced.len() < unplaced_before {
                    return true;
                }
            }
            let has_call_ended = self.under_way.wait(Some(self.check_at));
            if has_call_ended {
                return false;
            }
        })
    }

    /// Gives inputs to the idle actors.
    fn submit(&mut self) {
        while self.early.len() < EARLY_MAX {
            let Some(actor) = self.pool.pop_idle() else { return };
            if is_unplaced(&actor) {
                self.unplaced.push(actor);
                continue;
            }
            // The constructor may have failed since `pop_idle`.
            if actor.raw().is_dead() {
                continue;
            }
            let Some(input) = self.inputs.next() else {
                self.pool.idle.push_front(actor);
                return;
            };
            let result = (self.call)(&actor, input);
            self.under_way.push(result, (self.submitted, actor));
            self.submitted += 1;
        }
    }
}

impl<H, I, R, F> Iterator for Results<'_, H, I, R, F>
where
    H: Handle,
    I: Iterator,
    R: Data,
    F: Fn(&H, I::Item) -> ObjectRef<R>,
{
    type Item = Result<R, TaskError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            self.submit();
            if let Some(result) = self.early.remove(&self.returned) {
                self.returned += 1;
                return Some(result.get());
            }
            let is_actor_placed = self.wait_for_unplaced();
            if is_actor_placed {
                continue;
            }
            let Some((result, (number, actor))) = self.under_way.next() else {
                // No call is under way. If an input is left, no actor is left to process it.
                let _input = self.inputs.next()?;
                return Some(Err(no_actor()));
            };
            let has_lost_actor = result.as_object().error().is_some() && actor.raw().has_ended_by_failure();
            if !has_lost_actor {
                self.pool.idle.push_back(actor);
            }
            // The result is returned before the next input is read, which may take long.
            if !self.is_ordered || number == self.returned {
                self.returned += 1;
                return Some(result.get());
            }
            self.early.insert(number, result);
        }
    }
}

/// Whether a call to the actor could wait for ever, or fail without having run. Always `false` in a cancelled task, which does not wait.
fn is_unplaced(actor: &impl Handle) -> bool {
    actor.raw().is_starting() && !crate::is_interrupted()
}

fn no_actor() -> TaskError {
    let actor = "ActorPool".to_owned();
    let method = "map".to_owned();
    TaskErrorKind::ActorDied { actor, method, reason: "no actor of the pool is alive".to_owned() }.into()
}

impl<H, I: Iterator, R, F> Drop for Results<'_, H, I, R, F> {
    fn drop(&mut self) {
        self.pool.idle.extend(self.under_way.drain().map(|(_, actor)| actor));
        self.pool.idle.extend(self.unplaced.drain(..));
    }
}
