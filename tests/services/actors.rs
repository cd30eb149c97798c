//! Class actors in a program: local values, hooks, named timers, replies, traits, generics, and their end in order.

use std::{
    collections::HashSet,
    path::PathBuf,
    sync::{mpsc, Arc},
};

use actinic::{ids::ActorId, options::OverflowPolicy, prelude::*, supervision::Exit, util::Queue, TaskErrorKind};

use crate::{
    append, both, lines,
    processes::{here, hold, let_go},
    wait_until, Notes, NotesHandle,
};

trait Greeter: Send + Sync {
    fn greet(&self) -> String;
}

impl Greeter for String {
    fn greet(&self) -> String {
        format!("hello, {self}")
    }
}

#[remote]
struct Pump {
    greeter: Local<dyn Greeter>,
}

#[remote]
impl Pump {
    fn new(greeter: Local<dyn Greeter>) -> Self {
        Self { greeter }
    }

    fn pump(&self, input: LocalOnce<mpsc::Receiver<u32>>) -> (String, u32) {
        (self.greeter.greet(), input.take().unwrap().iter().sum())
    }
}

#[remote(max_restarts = 1)]
struct Member {
    name: String,
    notes: NotesHandle,
    waiting: Vec<Reply<u64>>,
}

#[remote]
impl Member {
    fn new(name: String, notes: NotesHandle) -> Self {
        Self { name, notes, waiting: Vec::new() }
    }

    #[hook]
    fn started(&mut self) {
        MemberHandle::current().unwrap().note("started");
    }

    #[hook]
    fn stopping(&mut self) {
        self.notes.add(format!("{} stopping", self.name)).get().unwrap();
    }

    #[hook]
    fn on_child_death(&mut self, _child: ActorId, exit: Exit) {
        self.note(format!("lost a child: {}", exit.is_abnormal()));
    }

    fn note(&self, note: String) {
        self.notes.add(format!("{} {note}", self.name)).get().unwrap();
    }

    fn hold(&self, folder: PathBuf) {
        hold(&folder);
    }

    fn adopt(&self) -> NotesHandle {
        Notes::remote()
    }

    fn crash(&self) {
        panic!("on purpose");
    }

    fn quit(&self) {
        MemberHandle::current().unwrap().stop();
    }

    fn set(&self, name: String, delay: Duration) {
        let note = format!("{name} after {delay:?}");
        MemberHandle::current().unwrap().start_timer(&name, delay, move |me| me.note(&note));
    }

    /// Cancels a timer after its call has entered the mailbox.
    fn cancel_late(&self) -> bool {
        let me = MemberHandle::current().unwrap();
        let waiting = me.load().unwrap().0;
        me.start_timer("late", Duration::ZERO, |me| me.note("late"));
        wait_until("its call waits", || me.load().unwrap().0 > waiting);
        me.cancel_timer("late")
    }

    /// Fills a mailbox for one call. A timer, the death of a child, and another call follow.
    fn overflow(&self) {
        let me = MemberHandle::current().unwrap();
        me.takes_nothing();
        me.start_timer("late", Duration::ZERO, |me| me.note("timer"));
        wait_until("the call of the timer waits", || me.load().unwrap().0 == 2);
        Notes::remote().kill();
        wait_until("the call of the hook waits", || me.load().unwrap().0 == 3);
        me.takes_nothing();
        me.takes_nothing();
    }

    fn takes_nothing(&self) {}

    fn wait(&mut self, reply: Reply<u64>) {
        self.waiting.push(reply);
    }

    fn release(&mut self) -> Vec<bool> {
        let cancelled = self.waiting.iter().map(Reply::is_cancelled).collect();
        let mut waiting = self.waiting.drain(..);
        let first = waiting.next().unwrap();
        std::thread::spawn(|| first.send(7));
        waiting.next().unwrap().fail("refused");
        cancelled
    }

    fn wait_for_a_timer(&mut self, reply: Reply<u64>) {
        self.waiting.extend([reply, Reply::pair().0]);
        MemberHandle::current().unwrap().start_timer("release", Duration::from_millis(50), |me| me.release());
    }

    fn takes_local(&self, _value: Local<u8>) {}
}

#[remote]
struct Stack<T> {
    items: Vec<T>,
}

#[remote(for_types(u32, String))]
impl<T: Data> Stack<T> {
    fn new() -> Self {
        Self { items: Vec::new() }
    }

    #[remote(inline)]
    fn push(&mut self, item: T) {
        self.items.push(item);
    }
}

#[remote(extends, for_types(u32, String))]
impl<T: Data> Stack<T> {
    async fn top(&self) -> Option<T> {
        self.items.last().cloned()
    }
}

trait Total {
    type Sum;

    fn total(&self) -> Self::Sum;
}

#[remote]
impl Total for Stack<u32> {
    type Sum = u32;

    fn total(&self) -> Self::Sum {
        self.items.iter().sum()
    }
}

#[remote]
struct Stage {
    name: String,
    log: PathBuf,
}

#[remote]
impl Stage {
    fn new(name: String, log: PathBuf) -> Self {
        Self { name, log }
    }

    #[cfg(any())]
    #[hook]
    fn started(&mut self) {}

    #[hook]
    fn stopping(&mut self) {
        append(&self.log, &self.name);
    }

    fn hold(&self, folder: PathBuf) {
        hold(&folder);
    }
}

fn member(name: &str) -> (MemberHandle, NotesHandle) {
    let notes = Notes::remote();
    let member = Member::remote(name, &notes);
    notes.wait_for(1);
    (member, notes)
}

both! {
    // Guarantee: An actor with `Local` values in its constructor stays in its process. A call that would take one to another process
    // fails, and says why.
    // Also tested by `a_local_value_that_would_leave_its_process_is_explained`.
    fn an_actor_with_local_values_stays_in_its_process(rt: Runtime) {
        let pump = Pump::options().name("pump").remote(Local::from(Arc::new("ada".to_owned()) as Arc<dyn Greeter>));
        let (sender, receiver) = mpsc::channel();
        let answer = rt.get_actor::<PumpHandle>("pump").unwrap().pump(LocalOnce::new(receiver));
        (1..=4).for_each(|number| sender.send(number).unwrap());
        drop(sender);
        assert_eq!(rt.get(answer).unwrap(), ("hello, ada".to_owned(), 10));
        assert_eq!(HashSet::from([pump.clone(), pump]).len(), 1);
    }

    // Guarantee: `stop` completes the accepted calls, refuses later ones, and runs `stopping`. `started` runs in each life, and
    // `stopping` not after a panic.
    // Also tested by `hooks_run_in_each_life_but_not_after_a_panic`.
    fn stop_completes_accepted_calls_and_refuses_later_ones(rt: Runtime) {
        let ((member, notes), folder) = (member("a"), tempfile::tempdir().unwrap());
        let accepted = [member.hold(folder.path().to_owned()), member.note("works")];
        let (exit, refused) = (member.stop(), member.note("too late"));
        assert!(matches!(rt.get(refused).unwrap_err().kind(), TaskErrorKind::ActorDied { .. }));
        let_go(folder.path());
        assert_eq!((rt.get(accepted).unwrap().len(), rt.get(exit).unwrap()), (2, Exit::Normal));
        assert_eq!(notes.all().get().unwrap(), ["a started", "a works", "a stopping"]);
    }

    fn hooks_run_in_each_life_but_not_after_a_panic(rt: Runtime) {
        let (member, notes) = member("a");
        rt.get(member.crash()).unwrap_err();
        notes.wait_for(2);
        rt.get(member.adopt()).unwrap().kill();
        notes.wait_for(3);
        member.quit();
        assert_eq!(rt.get(member.watch()).unwrap(), Exit::Normal);
        assert_eq!(notes.wait_for(4), ["a started", "a started", "a lost a child: true", "a stopping"]);
    }

    // Guarantee: A named timer that is cancelled or set anew withdraws its waiting call, unless that was sent to another process.
    fn a_named_timer_is_set_anew_and_cancelled(rt: Runtime) {
        let (member, notes) = member("a");
        assert!(rt.get(member.cancel_late()).unwrap());
        member.set("silence", Duration::from_millis(400));
        member.set("silence", Duration::from_millis(500));
        assert_eq!(notes.wait_for(2), ["a started", "a silence after 500ms"]);
        member.start_interval("tick", Duration::from_millis(1), |member| member.note("tick"));
        notes.wait_for(5);
        assert!(member.cancel_timer("tick") && !member.cancel_timer("tick"));
    }

    // Guarantee: A full mailbox neither refuses nor drops the calls of a single timer or of `on_child_death`.
    fn a_full_mailbox_takes_timers_and_deaths(rt: Runtime) {
        for overflow in [OverflowPolicy::Fail, OverflowPolicy::DropOldest] {
            let notes = Notes::remote();
            let member = Member::options().max_pending_calls(1).overflow(overflow).remote("a", notes.clone());
            notes.wait_for(1);
            rt.get(member.overflow()).unwrap();
            assert_eq!(notes.wait_for(3), ["a started", "a timer", "a lost a child: true"]);
        }
    }

    // Guarantee: A call with a `Reply` always ends: with its answer, a cancel, or the drop of the reply.
    // Also tested by `a_timeout_cancels_the_call`.
    fn a_reply_answers_fails_or_reports_its_drop(rt: Runtime) {
        let (member, _notes) = member("a");
        let waits: Vec<_> = (0..4).map(|_| member.wait()).collect();
        rt.get(member.note("goes on")).unwrap();
        rt.cancel(&waits[3]);
        assert!(rt.get(&waits[3]).unwrap_err().is_cancelled());
        assert_eq!(rt.get(member.release()).unwrap(), [false, false, false, true]);
        assert_eq!(rt.get(&waits[0]).unwrap(), 7);
        assert!(rt.get(&waits[1]).unwrap_err().to_string().contains("refused"));
        assert!(matches!(rt.get(&waits[2]).unwrap_err().kind(), TaskErrorKind::ActorUnavailable { .. }));
    }

    fn an_unanswered_call_keeps_its_actor_alive(rt: Runtime) {
        let (member, notes) = member("a");
        let answer = member.wait_for_a_timer();
        drop(member);
        assert_eq!((rt.get(answer).unwrap(), notes.wait_for(2)), (7, vec!["a started".to_owned(), "a stopping".to_owned()]));
    }

    fn a_timeout_cancels_the_call(rt: Runtime) {
        let (member, _notes) = member("a");
        let wait = member.wait();
        assert!(futures::executor::block_on(wait.clone().timeout(Duration::from_millis(20))).unwrap_err().is_timeout());
        assert!(rt.get(wait).unwrap_err().is_cancelled());
    }

    fn generic_classes_and_trait_methods_can_be_called(rt: Runtime) {
        let (numbers, words) = (Stack::<u32>::remote(), Stack::<String>::remote());
        (1..=3).for_each(|number| drop((numbers.push(number), words.push(number.to_string()))));
        assert_eq!(rt.get((numbers.total(), numbers.top(), words.top())).unwrap(), (6, Some(3), Some("3".to_owned())));
    }

    // Guarantee: `drain` refuses new calls, stops actors in reverse order of the supervision tree, and tells whether its time has
    // sufficed.
    // Also tested by `a_drain_waits_for_an_actor_that_loses_its_last_handle`, `a_drain_reports_its_timeout`,
    // `a_drain_waits_for_the_messages_of_actix_actors`, `a_drain_waits_for_messages_between_actix_actors`,
    // `a_drain_passivates_all_entities`.
    fn a_drain_refuses_new_calls_and_stops_in_tree_order(rt: Runtime) {
        let (folder, logs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let log = logs.path().join("log");
        let root = rt.supervisor().start().unwrap();
        let inner = root.child().start().unwrap();
        let stage = |name: &str, supervisor| Stage::options().supervisor(supervisor).remote(name, &log);
        let stages = [stage("outer", &root), stage("inner 1", &inner), stage("inner 2", &inner)];
        let running = stages[0].hold(folder.path().to_owned());
        wait_until("the call runs", || !here(folder.path()).is_empty());
        let draining = rt.clone();
        let drain = std::thread::spawn(|| draining.drain(Duration::from_secs(100)));
        wait_until("the drain begins", || rt.is_draining());
        assert!(rt.get(stages[1].hold(folder.path().to_owned())).unwrap_err().to_string().contains("drained"));
        let_go(folder.path());
        assert!(drain.join().unwrap() && running.try_get().unwrap().is_ok());
        assert_eq!(lines(&log), ["outer", "inner 2", "inner 1"]);
    }

    fn a_drain_reports_its_timeout(rt: Runtime) {
        let (member, _notes) = member("a");
        let wait = member.wait();
        assert!(!rt.drain(Duration::from_millis(50)));
        assert!(!wait.try_get().unwrap().unwrap_err().is_safe_to_retry());
    }
}

#[test]
fn a_local_value_that_would_leave_its_process_is_explained() {
    let cluster = actinic::cluster::Cluster::local(1).unwrap();
    let rt = crate::on_cluster(&cluster);
    let (member, notes) = member("a");
    let error = rt.get(member.takes_local(Local::new(1))).unwrap_err().to_string();
    assert!(error.contains("Local<u8>") && error.contains("in_process"), "{error}");
    rt.get(Member::options().in_process(true).remote("b", notes).takes_local(Local::new(1))).unwrap();
}

#[test]
fn an_inline_method_of_an_idle_actor_runs_at_once() {
    let rt = crate::embedded();
    let stack = Stack::<u32>::remote();
    rt.get(stack.push(1)).unwrap();
    wait_until("a call is answered when it returns", || (0..100).all(|number| stack.push(number).is_ready()));
}

#[remote(max_restarts = -1)]
struct Unbuildable;

#[remote]
impl Unbuildable {
    fn new() -> Result<Self, String> {
        Err("on purpose".to_owned())
    }

    fn ping(&self) {}
}

/// Its hook `stopping` waits for the test.
#[remote]
struct Lingerer(PathBuf);

#[remote]
impl Lingerer {
    fn new(folder: PathBuf) -> Self {
        Self(folder)
    }

    #[hook]
    fn stopping(&mut self) {
        append(&self.0.join("log"), "begun");
        hold(&self.0);
        append(&self.0.join("log"), "ended");
    }

    fn ping(&self) {}

    fn consume_all(&self, queue: Queue<u64>) {
        while let Ok(item) = queue.get() {
            append(&self.0.join("log"), &item.to_string());
        }
    }

    fn consume(&self, queue: Queue<u64>) {
        append(&self.0.join("log"), "runs");
        wait_until("the actor is killed", actinic::is_cancelled);
        append(&self.0.join("log"), &format!("{:?}", queue.get().ok()));
    }
}

/// Reserves all CPUs in each life.
#[remote(max_restarts = 1)]
struct Reserver;

#[remote]
impl Reserver {
    fn new() -> actinic::Result<Self> {
        let rt = Runtime::current()?;
        let cpu = ResourceSet::new().with("CPU", 1.0);
        let bundles = vec![cpu.clone(); (rt.cluster_resources().of("CPU").0 / cpu.of("CPU").0) as usize];
        rt.placement_group(bundles, PlacementStrategy::Pack)?.ready().get()?;
        Ok(Self)
    }

    fn check(&self, holds: bool) {
        assert!(holds);
    }
}

/// A class with replayed calls that read what `started` has set.
macro_rules! till {
    ($class:ident, $($of_price:meta)?) => {
        #[remote(max_restarts = 2, checkpoint_every = 100, replay_calls = true)]
        #[derive(Default, serde::Serialize, serde::Deserialize)]
        struct $class {
            $(#[$of_price])?
            price: u64,
            total: u64,
        }

        #[remote]
        impl $class {
            fn new() -> Self {
                Self::default()
            }

            #[hook]
            fn started(&mut self) {
                self.price = 10;
            }

            fn sell(&mut self, count: u64) -> u64 {
                assert!(count > 0, "on purpose");
                self.total += count * self.price;
                self.total
            }
        }
    };
}

till!(SavedPrice,);
till!(SkippedPrice, serde(skip));

/// Passes its count to the next actor when it stops. The last one writes it to a file.
#[remote]
struct Forwarder {
    count: u64,
    next: Result<ForwarderHandle, PathBuf>,
}

#[remote]
impl Forwarder {
    fn new(next: Result<ForwarderHandle, PathBuf>) -> Self {
        Self { count: 1, next }
    }

    fn add(&mut self) {
        self.count += 1;
    }

    fn insert_child(&mut self) {
        self.next = Ok(Forwarder::remote(self.next.clone()));
    }

    #[hook]
    fn stopping(&mut self) {
        match &self.next {
            Ok(next) => {
                for _ in 0..self.count {
                    next.add().get().unwrap();
                }
            }
            Err(file) => append(file, &self.count.to_string()),
        }
    }
}

/// Uses a queue for one item after it was cancelled. Returns which operations have succeeded.
#[remote]
fn uses_a_queue_late(queue: Queue<u64>) -> Vec<bool> {
    queue.put(0).ok();
    wait_until("the task is cancelled", actinic::is_cancelled);
    vec![queue.get().is_ok(), queue.put(1).is_ok(), queue.put(2).is_ok()]
}

both! {
    fn a_cancelled_task_does_not_wait_for_a_queue(rt: Runtime) {
        let queue = Queue::new(1);
        let task = uses_a_queue_late.remote(&queue);
        queue.get().unwrap();
        rt.interrupt(&task);
        assert_eq!(rt.get_timeout(task, crate::processes::PATIENCE).unwrap(), [false, true, false]);
    }

    // Guarantee: If its task is cancelled, a blocking `put` into a `Queue` succeeds unless the queue is full. If it fails, it has not
    // added its item.
    fn a_cancelled_put_fails_only_without_adding_its_item(rt: Runtime) {
        #[remote]
        fn produce(queue: Queue<usize>) -> (usize, bool) {
            let added = (0..).take_while(|item| !actinic::is_cancelled() && queue.put(*item).is_ok()).count();
            (added, queue.put(added).is_ok())
        }

        for bound in (0..100).map(|round| round % 2) {
            let queue = Queue::new(bound);
            let (added, is_last_added) = produce.remote(&queue);
            assert_eq!([(); 3].map(|()| queue.get().unwrap()), [0, 1, 2]);
            rt.interrupt(&added);
            let count = added.get().unwrap() + usize::from(is_last_added.get().unwrap());
            let items: Vec<_> = std::iter::from_fn(|| queue.get_timeout(Duration::ZERO).ok()).collect();
            assert_eq!(items, Vec::from_iter(3..count));
        }
    }

    fn a_drain_waits_for_an_actor_that_loses_its_last_handle(rt: Runtime) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let sink = Forwarder::remote(Err(file.path().to_owned()));
        let head = (0..20).fold(sink.clone(), |next, _| Forwarder::remote(Ok(next)));
        rt.get(head.add()).unwrap();
        assert!(rt.drain(crate::processes::PATIENCE));
        assert_eq!(lines(file.path()), ["22"]);
    }

    fn a_drain_stops_a_parent_before_its_children(rt: Runtime) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let parent = Forwarder::remote(Err(file.path().to_owned()));
        rt.get(parent.insert_child()).unwrap();
        assert!(rt.drain(crate::processes::PATIENCE));
        // On a cluster, the drain does not wait for the hook of the child.
        assert_ne!(lines(file.path()), ["1"]);
    }

    fn a_replay_keeps_the_effects_of_the_hook_started(rt: Runtime) {
        let (saved, skipped) = (SavedPrice::remote(), SkippedPrice::remote());
        let [.., last] = [1, 1, 0, 1, 1, 0, 1].map(|count| (saved.sell(count), skipped.sell(count)));
        assert_eq!(rt.get(last).unwrap(), (50, 50));
    }

    // Guarantee: A full mailbox neither refuses a `stop` nor drops a call for it.
    fn a_stop_passes_the_full_mailbox_of_a_starting_actor(rt: Runtime) {
        for policy in [OverflowPolicy::Fail, OverflowPolicy::DropOldest] {
            let notes = Notes::options().max_pending_calls(1).overflow(policy).remote();
            let (call, exit) = (notes.add("first"), notes.stop());
            assert_eq!(rt.get_timeout((call, exit), crate::processes::PATIENCE).unwrap(), ((), Exit::Normal));
        }
    }

    // Guarantee: A watcher learns of `Exit::Normal` after `stopping` and the drop of the state. It can learn of other ends earlier.
    fn a_watch_reports_an_orderly_end_after_the_hook(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let (watch, log) = (Lingerer::remote(folder.path().to_owned()).watch(), folder.path().join("log"));
        wait_until("the hook runs", || lines(&log) == ["begun"]);
        assert!(rt.get_timeout(&watch, Duration::from_millis(100)).is_err());
        let_go(folder.path());
        assert_eq!((rt.get(watch).unwrap(), lines(&log).len()), (Exit::Normal, 2));
    }

    fn a_killed_actor_with_a_demand_completes_its_hook(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let (actor, log) = (Lingerer::options().num_cpus(1).remote(folder.path().to_owned()), folder.path().join("log"));
        rt.get(actor.ping()).unwrap();
        actor.kill();
        wait_until("the hook runs", || lines(&log) == ["begun"]);
        rt.get(Notes::remote().all()).unwrap();
        let_go(folder.path());
        wait_until("the hook ends", || lines(&log) == ["begun", "ended"]);
    }

    // Guarantee: After `kill`, `is_cancelled` is true in the running methods of the actor, and they take no item from a `Queue`. Their
    // waits for a queue end with `Cancelled`.
    // Also tested by `a_kill_ends_a_wait_for_a_queue`.
    fn a_method_of_a_killed_actor_takes_no_item_from_a_queue(_rt: Runtime) {
        let (folder, queue) = (tempfile::tempdir().unwrap(), Queue::new(1));
        let (actor, log) = (Lingerer::options().in_process(true).remote(folder.path().to_owned()), folder.path().join("log"));
        let_go(folder.path());
        queue.put(7).unwrap();
        actor.consume(&queue);
        wait_until("the method runs", || lines(&log) == ["runs"]);
        actor.kill();
        wait_until("the actor has ended", || lines(&log).len() == 4);
        assert_eq!((lines(&log)[1].as_str(), queue.get().unwrap()), ("None", 7));
    }

    fn a_kill_ends_a_wait_for_a_queue(_rt: Runtime) {
        let (folder, queue) = (tempfile::tempdir().unwrap(), Queue::new(1));
        let (actor, log) = (Lingerer::options().in_process(true).remote(folder.path().to_owned()), folder.path().join("log"));
        let_go(folder.path());
        actor.consume_all(&queue);
        queue.put(1).unwrap();
        wait_until("the method runs", || lines(&log) == ["1"]);
        actor.kill();
        wait_until("the actor has ended", || lines(&log) == ["1", "begun", "ended"]);
        queue.put(7).unwrap();
        assert_eq!(queue.get().unwrap(), 7);
    }

    fn a_restarted_actor_replaces_the_groups_of_its_constructor(rt: Runtime) {
        let actor = Reserver::remote();
        rt.get(actor.check(false)).unwrap_err();
        rt.get_timeout(actor.check(true), crate::processes::PATIENCE).unwrap();
    }

    // Guarantee: The drop of a stream ends its wait for a `Queue`.
    fn the_drop_of_a_stream_ends_its_wait_for_a_queue(_rt: Runtime) {
        #[remote]
        fn forward(items: Queue<u64>, log: PathBuf) -> impl Iterator<Item = u64> {
            append(&log, "begun");
            items.get().inspect_err(|_| append(&log, "ended")).into_iter()
        }

        let (log, items) = (tempfile::NamedTempFile::new().unwrap(), Queue::new(0));
        let stream = forward.remote(&items, log.path().to_owned());
        wait_until("the stream runs", || lines(log.path()) == ["begun"]);
        drop(stream);
        wait_until("its wait has ended", || lines(log.path()) == ["begun", "ended"]);
    }

    // Guarantee: A function loses its placement groups if the drop of its stream ends it.
    fn a_dropped_stream_loses_its_groups(rt: Runtime) {
        #[remote(num_cpus = 0)]
        fn reserving() -> impl Iterator<Item = u64> {
            Reserver::new().unwrap();
            0..
        }

        reserving.remote().next().unwrap().get().unwrap();
        rt.get_timeout(Reserver::remote().check(true), crate::processes::PATIENCE).unwrap();
    }

    // Guarantee: An actor loses its placement groups if it is killed or fails for good.
    fn a_killed_actor_loses_its_groups(rt: Runtime) {
        for _ in 0..2 {
            let actor = Reserver::remote();
            rt.get_timeout(actor.check(true), crate::processes::PATIENCE).unwrap();
            actor.kill();
        }
    }

    fn a_stopped_actor_ends_if_its_constructor_fails(rt: Runtime) {
        let actor = Unbuildable::remote();
        let call = actor.ping();
        assert!(matches!(rt.get_timeout(actor.stop(), crate::processes::PATIENCE).unwrap(), Exit::Failed(_)));
        assert!(rt.get(call).is_err());
    }

    // Guarantee: All handles of a process share one watch of an actor, so repeated watches take no memory.
    fn handles_from_lookups_share_one_watch(rt: Runtime) {
        let notes = Notes::options().name("notes").remote();
        let watch = || rt.get_actor::<NotesHandle>("notes").unwrap().watch();
        let first = watch();
        assert_eq!(first, watch());
        notes.kill();
        assert_eq!(rt.get(first).unwrap(), Exit::Killed);
    }
}
