//! Functions that bring the runtime into a certain situation: full mailboxes, held resources, waits during a shutdown.

use super::*;

pub(crate) fn sum_of_list(all: &[ObjectRef<u64>]) -> Result<u64, TaskError> {
    Ok(actinic::get(all)?.iter().sum())
}

pub(crate) fn sum_as_completed(all: &[ObjectRef<u64>]) -> Result<u64, TaskError> {
    Runtime::current()?.as_completed(all).map(|object| object.get()).sum()
}

pub(crate) fn sum_by_wait(all: &[ObjectRef<u64>]) -> Result<u64, TaskError> {
    let mut pending = all.to_vec();
    let mut sum = 0;
    while !pending.is_empty() {
        let (ready, others) = actinic::wait(&pending, 2, None)?;
        sum += sum_of_list(&ready)?;
        pending = others;
    }
    Ok(sum)
}

pub(crate) fn sum_by_pool(all: &[ObjectRef<u64>]) -> Result<u64, TaskError> {
    let mut pool = actinic::util::ActorPool::new(vec![Counter::remote(), Counter::remote()]);
    pool.map(all, |counter, object| counter.add_from(object)).sum()
}

/// Calls `one` or `Counter` in a placement group, with or without a demand.
pub(crate) fn in_group(
    group: &actinic::PlacementGroup,
    bundle: Option<u32>,
    takes_seat: bool,
    is_actor: bool,
) -> ObjectRef<u64> {
    let seats = if takes_seat { 1.0 } else { 0.0 };
    if is_actor {
        Counter::options().resource("seat", seats).placement_group(group, bundle).remote().add()
    } else {
        one.options().num_cpus(0).resource("seat", seats).placement_group(group, bundle).remote()
    }
}

/// Removes the group, and calls an actor in it before and after that. Returns the results of both calls.
pub(crate) fn remove_group(rt: &Runtime, group: &actinic::PlacementGroup) -> [ObjectRef<u64>; 2] {
    let actor = Counter::options().num_cpus(0).placement_group(group, None).remote();
    let before = actor.add();
    rt.remove_placement_group(group);
    [before, actor.add()]
}

#[remote]
fn until_cancelled() -> u64 {
    while !actinic::is_cancelled() {
        std::thread::sleep(Duration::from_millis(1));
    }
    0
}

#[remote]
async fn cancel_after_timeout() -> Result<u64, TaskError> {
    let child = until_cancelled.remote();
    let _ = tokio::time::timeout(Duration::from_millis(5), child.clone()).await;
    Runtime::current()?.cancel(&child);
    Ok(1)
}

/// Their children hold the CPUs until the timeouts have fired.
pub(crate) fn async_timeouts(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|_| cancel_after_timeout.remote()).collect()
}

#[remote]
fn in_own_group() -> actinic::Result<u64> {
    let rt = Runtime::current()?;
    let group = rt.placement_group(vec![ResourceSet::new().with("CPU", 1.0)], PlacementStrategy::Pack)?;
    let result = one.options().placement_group(&group, 0).remote().get();
    rt.remove_placement_group(&group);
    Ok(result?)
}

/// Their groups compete with the other tasks for CPUs.
pub(crate) fn tasks_with_own_groups(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|_| in_own_group.remote()).collect()
}

pub(crate) fn tasks_without_cpus(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|_| one.options().num_cpus(0).remote()).collect()
}

#[remote]
fn ask(counter: CounterHandle) -> Result<u64, TaskError> {
    counter.add().get()
}

/// The calls fill a mailbox, and their arguments come from tasks that call the same actor.
pub(crate) fn calls_with_feedback(count: u64) -> Vec<ObjectRef<u64>> {
    let blocks = actinic::options::OverflowPolicy::Block(Duration::from_secs(60));
    let counter = Counter::options().max_pending_calls(2).overflow(blocks).remote();
    (0..count).map(|_| counter.add_from(ask.remote(counter.clone()))).collect()
}

/// Tasks with all GPUs of a node, until they are cancelled.
pub(crate) fn hold_gpus() -> Vec<ObjectRef<u64>> {
    vec![until_cancelled.options().num_cpus(0).num_gpus(2).remote()]
}

/// Tasks on all CPUs, until they are cancelled.
pub(crate) fn hold_cpus() -> Vec<ObjectRef<u64>> {
    (0..8).map(|_| until_cancelled.remote()).collect()
}

pub(crate) fn gpu_tasks(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|_| one.options().num_gpus(1).remote()).collect()
}

#[remote]
struct Held;

#[remote]
impl Held {
    fn new() -> Self {
        Self
    }

    fn hold(&mut self, begin: MeetingHandle, end: MeetingHandle) -> Result<u64, TaskError> {
        Ok(begin.meet().get()? + end.meet().get()?)
    }

    fn same(&mut self, number: u64) -> u64 {
        number
    }
}

/// The calls that an actor accepts while another call holds it. Its mailbox has room for `limit` calls.
pub(crate) fn flood(calls: u64, limit: u64, drops_oldest: bool) -> Result<Vec<u64>, TaskError> {
    let policy = if drops_oldest { OverflowPolicy::DropOldest } else { OverflowPolicy::Fail };
    let begin = Meeting::remote(2);
    let end = Meeting::remote(2);
    let held = Held::options().max_pending_calls(limit as usize).overflow(policy).remote();
    let hold = held.hold(begin.clone(), end.clone());
    begin.meet().get()?;
    let all: Vec<_> = (0..calls).map(|number| held.same(number)).collect();
    // All calls have arrived when those without room have failed.
    let (first, last) = all.split_at(if drops_oldest { calls - limit } else { limit } as usize);
    let refused = if drops_oldest { first } else { last };
    for call in refused {
        drop(call.get());
    }
    end.meet().get()?;
    hold.get()?;
    Ok(all.iter().filter_map(|call| call.get().ok()).collect())
}

#[remote]
fn error_of(counter: CounterHandle) -> String {
    counter.add().get().map_or_else(|error| error.to_string(), |_| "no error".to_owned())
}

/// The error of a handle without an actor, as a task reports it. The name of the actor is taken.
pub(crate) fn error_of_taken_name(name: &str) -> Result<String, TaskError> {
    let first = Counter::options().name(name).remote();
    first.add().get()?;
    let second = Counter::options().name(name).remote();
    error_of.remote(second).get()
}

/// Ends this process, except after this number of attempts. The size of the file is the number of attempts.
fn end_process(file: &std::path::Path, attempts: u64, exits: bool) -> u64 {
    let attempt = std::fs::read(file).unwrap().len() as u64;
    if attempt >= attempts {
        return 1;
    }
    std::fs::write(file, vec![0; attempt as usize + 1]).unwrap();
    if exits {
        std::process::exit(3)
    }
    std::process::abort()
}

#[remote]
fn ending_task(file: String, attempts: u64, exits: bool) -> u64 {
    end_process(std::path::Path::new(&file), attempts, exits)
}

#[remote]
struct Ender;

#[remote]
impl Ender {
    fn new() -> Self {
        Self
    }

    fn end(&self, file: String, attempts: u64, exits: bool) -> u64 {
        end_process(std::path::Path::new(&file), attempts, exits)
    }
}

/// Calls code that ends its worker at the first attempts.
pub(crate) fn ending(attempts: u64, exits: bool, retries: Option<u32>, is_method: bool) -> Result<u64, TaskError> {
    let file = std::env::temp_dir().join(format!("actinic-model-{}", std::process::id()));
    std::fs::write(&file, []).unwrap();
    let path = file.display().to_string();
    let found = if is_method {
        let options = Ender::options().max_restarts(-1).backoff(actinic::supervision::Backoff::NONE);
        options.max_task_retries(retries.unwrap_or(0)).remote().end(path, attempts, exits)
    } else if let Some(retries) = retries {
        ending_task.options().max_retries(retries).remote(path, attempts, exits)
    } else {
        ending_task.remote(path, attempts, exits)
    };
    let found = found.get();
    let _ = std::fs::remove_file(file);
    found
}

/// Like the following ones, starts a thread that waits until the runtime ends.
pub(crate) fn wait_for_death() -> std::thread::JoinHandle<Result<(), TaskError>> {
    let counter = Counter::remote();
    let exit = counter.raw().watch();
    std::thread::spawn(move || {
        let _alive = counter;
        exit.get().map(drop)
    })
}

/// Waits for more placement groups than two nodes have room for.
pub(crate) fn wait_for_group() -> std::thread::JoinHandle<Result<(), TaskError>> {
    let rt = Runtime::current().unwrap();
    let seats = || vec![ResourceSet::new().with("seat", 2.0)];
    let group = |_| rt.placement_group(seats(), PlacementStrategy::Pack).unwrap().ready();
    let all: Vec<_> = (0..3).map(group).collect();
    std::thread::spawn(move || actinic::get(&all).map(drop))
}

#[remote]
async fn endless() -> u64 {
    std::future::pending().await
}

#[remote]
fn reference_to_endless() -> Vec<ObjectRef<u64>> {
    vec![endless.remote()]
}

pub(crate) fn wait_for_inner() -> std::thread::JoinHandle<Result<(), TaskError>> {
    let inner = reference_to_endless.remote().get().unwrap().remove(0);
    std::thread::spawn(move || inner.get().map(drop))
}

pub(crate) fn wait_for_mailbox() -> std::thread::JoinHandle<Result<(), TaskError>> {
    let options = Meeting::options().max_concurrency(1).max_pending_calls(1);
    let meeting = options.overflow(OverflowPolicy::Block(Duration::MAX)).remote(2);
    std::thread::spawn(move || {
        let all: Vec<_> = (0..5).map(|_| meeting.meet()).collect();
        actinic::get(&all).map(drop)
    })
}

#[remote]
struct Fragile;

#[remote]
impl Fragile {
    fn new() -> Self {
        Self
    }

    fn one(&mut self) -> u64 {
        1
    }

    fn crash(&mut self) -> u64 {
        panic!("on purpose")
    }

    /// It is never called. A class with such a method can run several calls at a time.
    async fn read(&self) {}

    fn quit(&mut self) {
        FragileHandle::current().unwrap().kill();
    }

    /// Crashes if it can remove the file: by a panic in the process `driver`, otherwise by the end of its process.
    async fn crash_once(&mut self, file: std::path::PathBuf, driver: u32) -> u64 {
        if std::fs::remove_file(file).is_err() {
            return 1;
        }
        assert_ne!(std::process::id(), driver, "on purpose");
        std::process::exit(3)
    }
}

/// Opens a name again as soon as its actor has crashed.
pub(crate) fn reopened_names(count: u64) -> Vec<ObjectRef<u64>> {
    let open = || Fragile::options().name("fragile").get_if_exists(true).remote();
    let mut crashed = Vec::new();
    let reopen = |_| {
        let actor = open();
        let answer = actor.one();
        actor.crash().get().unwrap_err();
        crashed.push(actor);
        answer
    };
    (0..count).map(reopen).collect()
}

/// Each call crashes the actor at its first attempt, and has one retry.
pub(crate) fn flaky_calls(count: u64) -> Vec<ObjectRef<u64>> {
    let options = Fragile::options().memory(1 << 20).backoff(actinic::supervision::Backoff::NONE);
    let options = if count.is_multiple_of(2) { options } else { options.max_concurrency(1) };
    let actor = options.max_restarts(-1).max_task_retries(1).remote();
    let driver = std::process::id();
    let file = |call| std::env::temp_dir().join(format!("actinic-model-{driver}-{call}"));
    for call in 0..count {
        std::fs::write(file(call), []).unwrap();
    }
    (0..count).map(|call| actor.crash_once(file(call), driver)).collect()
}

/// Reads the first result of maps with further tasks that never end.
pub(crate) fn dropped_maps(count: u64) -> Vec<ObjectRef<u64>> {
    let call = |at| if at == 0 { one.remote() } else { endless.remote() };
    let first = || actinic::util::map(0..20, call, actinic::util::Progress::Hidden).next().unwrap().unwrap();
    (0..count).map(|_| actinic::put(first()).unwrap()).collect()
}

#[remote]
struct Peer;

#[remote]
impl Peer {
    fn new() -> Self {
        Self
    }

    async fn ping(&self, other: PeerHandle, left: u64) -> u64 {
        match left {
            0 => 1,
            _ => other.ping(PeerHandle::current().unwrap(), left - 1).await.unwrap(),
        }
    }

    async fn outlive(&self, other: PeerHandle) -> u64 {
        let end = other.watch();
        drop(other);
        u64::from(end.await.is_ok())
    }
}

pub(crate) fn own_handles(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|left| Peer::remote().ping(Peer::remote(), left)).collect()
}

#[remote]
struct Registrant;

#[remote]
impl Registrant {
    fn new(handles: actinic::util::Queue<RegistrantHandle>) -> Self {
        handles.put(RegistrantHandle::current().unwrap()).unwrap();
        Self
    }

    fn one(&self) -> u64 {
        1
    }
}

pub(crate) fn self_registrations(count: u64) -> Vec<ObjectRef<u64>> {
    let handles = actinic::util::Queue::new(count as usize + 1);
    for _ in 0..count {
        drop(Registrant::remote(handles.clone()));
    }
    (0..count).map(|_| handles.get().unwrap().one()).collect()
}

pub(crate) fn awaited_ends(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|_| Peer::remote().outlive(Peer::remote())).collect()
}

/// Counts the failed inputs of pools with one crash each.
pub(crate) fn crashes_in_pools(count: u64) -> Vec<ObjectRef<u64>> {
    let failures = |crashing: u64| {
        // In every second round, the actors have used their only restart.
        let actor = || {
            let actor = Fragile::options().max_restarts(crashing as i64 % 2).remote();
            (crashing % 2 == 1).then(|| actor.crash());
            actor.one().get().map(|_| actor).unwrap()
        };
        let mut pool = actinic::util::ActorPool::new(vec![actor(), actor()]);
        let results = pool.map(0..12, |actor, at| if at == crashing { actor.crash() } else { actor.one() });
        results.filter(Result::is_err).count() as u64
    };
    (0..count).map(|crashing| actinic::put(failures(crashing)).unwrap()).collect()
}

/// Gives 1 for each actor that ends after `stop`, although it may restart and its last call crashes it.
pub(crate) fn stops_with_crashes(count: u64) -> Vec<ObjectRef<u64>> {
    let ends = |round: u64| {
        let options = Fragile::options().memory(1 << 20).backoff(actinic::supervision::Backoff::NONE);
        let actor = options.max_restarts(-1).max_task_retries(round as i64 % 2).remote();
        let driver = std::process::id();
        let file = std::env::temp_dir().join(format!("actinic-model-{driver}-stop"));
        actor.one().get().unwrap();
        std::fs::write(&file, []).unwrap();
        actor.crash_once(file, driver);
        let exit = actor.stop();
        let is_dead = actor.is_dead();
        exit.get().unwrap();
        actinic::put(u64::from(is_dead && actor.one().get().is_err())).unwrap()
    };
    (0..count).map(ends).collect()
}

/// Gives 1 for each task that fails because its group was removed before its submission.
pub(crate) fn late_tasks_in_groups(count: u64) -> Vec<ObjectRef<u64>> {
    let fails = |_| {
        let rt = Runtime::current().unwrap();
        let group = rt.placement_group(vec![ResourceSet::new().with("CPU", 1.0)], PlacementStrategy::Pack).unwrap();
        let earlier = [(); 4].map(|()| one.options().placement_group(&group, None).remote());
        earlier[0].get().unwrap();
        rt.remove_placement_group(&group);
        actinic::put(u64::from(one.options().placement_group(&group, 0).remote().get().is_err())).unwrap()
    };
    (0..count).map(fails).collect()
}

#[remote]
fn removes(file: std::path::PathBuf) -> std::io::Result<u64> {
    std::fs::remove_file(file).map(|()| 1)
}

#[remote]
fn creates(file: std::path::PathBuf) {
    std::fs::write(file, []).unwrap();
}

/// Each task fails until a later one has run, which needs the same resource.
pub(crate) fn retries_that_wait(count: u64) -> Vec<ObjectRef<u64>> {
    let waits = |_| {
        let file = std::env::temp_dir().join(format!("actinic-model-{}-retry", std::process::id()));
        let options = removes.options().resource("licence", 2.0).max_retries(-1).retry_exceptions(|_| true);
        let removed = options.remote(file.clone());
        creates.options().resource("licence", 2.0).remote(file).get().unwrap();
        removed.get().unwrap();
        removed
    };
    (0..count).map(waits).collect()
}

/// Gives 1 for each queue in which waiting gets receive the items in their order.
pub(crate) fn prefetched_queues(count: u64) -> Vec<ObjectRef<u64>> {
    let is_in_order = |bound| {
        let queue = actinic::util::Queue::<u64>::new(bound as usize);
        let gets = futures::future::try_join_all((0..25).map(|_| queue.get_async()));
        let puts = futures::future::try_join_all((0..25).map(|item| queue.put_async(item)));
        let (items, _) = block_on(futures::future::try_join(gets, puts)).unwrap();
        actinic::put(u64::from(items.into_iter().eq(0..25))).unwrap()
    };
    (0..count).map(is_in_order).collect()
}

/// Gives 1 for each actor that runs no call after it has killed itself.
pub(crate) fn own_kills(count: u64) -> Vec<ObjectRef<u64>> {
    let runs_none = |_| {
        let actor = Fragile::remote();
        let _quit = actor.quit();
        let later = [(); 10].map(|()| actor.one());
        actinic::put(u64::from(later.iter().all(|call| call.get().is_err()))).unwrap()
    };
    (0..count).map(runs_none).collect()
}

#[remote]
fn one_after(duration_ms: u64) -> u64 {
    std::thread::sleep(Duration::from_millis(duration_ms));
    1
}

/// The first of them must start while the flow goes on.
pub(crate) fn wide_tasks(count: u64) -> Vec<ObjectRef<u64>> {
    let narrow = |number: u64| one_after.options().resource("licence", 0.5).remote(3 + number % 5);
    let mut flow: std::collections::VecDeque<_> = (0..count.min(1) * 12).map(narrow).collect();
    let wide: Vec<_> = (0..count).map(|_| one.options().resource("licence", 2.0).remote()).collect();
    for number in (0..).take_while(|_| wide.first().is_some_and(|first| !first.is_ready())) {
        flow.pop_front().unwrap().get().unwrap();
        flow.push_back(narrow(number));
    }
    wide
}

#[remote(max_restarts = 1, checkpoint_every = 4, replay_calls = true)]
#[derive(serde::Serialize, serde::Deserialize)]
struct Replayed(u64, u64);

#[remote]
impl Replayed {
    fn new() -> Self {
        Self(0, 0)
    }

    #[hook]
    fn started(&mut self) {
        self.1 = 1;
    }

    fn add(&mut self, crashes: bool) {
        self.0 += self.1;
        assert!(!crashes, "on purpose");
    }

    fn has(&self, calls: u64) -> u64 {
        u64::from(self.0 == calls)
    }
}

pub(crate) fn replayed_calls(count: u64) -> Vec<ObjectRef<u64>> {
    let keeps_all = |calls| {
        let actor = Replayed::remote();
        for number in 0..=calls {
            drop(actor.add(number == calls));
        }
        actor.has(calls)
    };
    (0..count).map(keeps_all).collect()
}

#[remote]
fn numbers_below(end: u64) -> impl Iterator<Item = u64> {
    0..end
}

/// Gives 1 for each stream with the right items. Every second one is dropped before its end.
pub(crate) fn streams_with_demands(count: u64) -> Vec<ObjectRef<u64>> {
    let is_right = |length: u64| {
        let options = numbers_below.options().resource("licence", 0.5).backpressure(1 + length as usize % 3);
        let items = options.remote(length + 9 * (length % 2)).take(length as usize + 1);
        actinic::put(u64::from(items.map(|item| item.get().unwrap()).eq(0..length + length % 2))).unwrap()
    };
    (0..count).map(is_right).collect()
}

#[remote]
fn share_name(name: String) -> Result<u64, actinic::Error> {
    Fragile::options().name(name).get_if_exists(true).try_remote().map(|_| 1)
}

pub(crate) fn shared_names(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|number| share_name.options().num_cpus(0.25).remote(format!("shared {}", number % 2))).collect()
}

#[remote]
fn supervise() -> Result<u64, String> {
    let strategy = actinic::supervision::Strategy::OneForAll;
    let supervisor = Runtime::current().unwrap().supervisor().strategy(strategy).start().unwrap();
    let [first, second] = [(); 2].map(|()| Fragile::options().supervisor(&supervisor).max_restarts(1).remote());
    let linked = Fragile::remote();
    linked.raw().link(first.raw()).unwrap();
    first.crash().get().unwrap_err();
    linked.raw().watch().get().unwrap();
    let answer = first.one().get().map_err(|error| error.to_string());
    supervisor.stop();
    second.one().get().err().ok_or("a call has run after the stop of its supervisor")?;
    answer
}

pub(crate) fn supervised_groups(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|_| supervise.remote()).collect()
}

pub(crate) fn cancelled_retries(count: u64) -> Vec<ObjectRef<u64>> {
    let is_cancelled = |round| {
        let retried = removes.options().max_retries(-1).retry_exceptions(|_| true).remote(std::path::PathBuf::new());
        let _ = retried.get_timeout(Duration::from_millis(round));
        Runtime::current().unwrap().cancel(&retried);
        actinic::put(u64::from(retried.get().unwrap_err().is_cancelled())).unwrap()
    };
    (0..count).map(is_cancelled).collect()
}

#[remote]
struct Batcher(Vec<actinic::Reply<u64>>);

#[remote]
impl Batcher {
    fn new() -> Self {
        Self(Vec::new())
    }

    fn write(&mut self, reply: actinic::Reply<u64>) {
        self.0.push(reply);
        let me = BatcherHandle::current().unwrap();
        me.pause();
        me.start_timer("flush", Duration::ZERO, |me| me.flush());
        std::thread::sleep(Duration::from_millis(5));
    }

    fn pause(&mut self) {}

    fn flush(&mut self) {
        for reply in self.0.drain(..) {
            reply.send(1);
        }
    }
}

pub(crate) fn timers_in_full_mailboxes(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|_| Batcher::options().max_pending_calls(1).remote().write()).collect()
}

#[remote]
fn polls_child() -> u64 {
    let child = [one.remote()];
    while actinic::wait(&child, 1, Duration::ZERO).unwrap().0.is_empty() {
        std::thread::sleep(Duration::from_millis(1));
    }
    child[0].get().unwrap()
}

pub(crate) fn polling_parents(count: u64) -> Vec<ObjectRef<u64>> {
    (0..count).map(|_| polls_child.remote()).collect()
}

pub(crate) fn crashes_between_messages(count: u64) -> Vec<ObjectRef<u64>> {
    use actix::{ActorFutureExt, AsyncContext, WrapFuture};

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Crashing;

    impl actix::Actor for Crashing {
        type Context = actix::Context<Self>;
    }

    impl actix::Supervised for Crashing {}

    #[derive(actix::Message, serde::Serialize, serde::Deserialize)]
    #[rtype(result = "u64")]
    struct CrashLater;

    #[remote_message]
    impl actix::Handler<CrashLater> for Crashing {
        type Result = u64;

        fn handle(&mut self, CrashLater: CrashLater, ctx: &mut Self::Context) -> u64 {
            ctx.wait(tokio::task::yield_now().into_actor(self).map(|(), _, _| panic!()));
            1
        }
    }

    let actor = actinic::spawn_remote_actor(actinic::SpawnOptions::new(), Crashing).unwrap();
    let answers: Vec<_> = (0..count).map(|_| actor.send(CrashLater)).collect();
    let get = |answer| -> Result<u64, actinic::AskError> { actinic::block_in_place(|| block_on(answer)) };
    answers.into_iter().map(|answer| actinic::put(get(answer).unwrap()).unwrap()).collect()
}

pub(crate) fn retries_with_groups(count: u64) -> Vec<ObjectRef<u64>> {
    #[remote(max_retries = 3)]
    fn fails_with_a_group() -> Result<(), String> {
        let bundles = vec![ResourceSet::new().with("GPU", 1.0)];
        Runtime::current().unwrap().placement_group(bundles, PlacementStrategy::Pack).unwrap().ready().get().unwrap();
        Err("on purpose".to_owned())
    }

    let fails = |_| fails_with_a_group.options().retry_exceptions(|_| true).remote().get().is_err();
    (0..count).map(fails).map(|has_failed| actinic::put(u64::from(has_failed)).unwrap()).collect()
}

pub(crate) fn stops_of_full_mailboxes(count: u64) -> Vec<ObjectRef<u64>> {
    let stopped = |round: u64| {
        let policy = [OverflowPolicy::Fail, OverflowPolicy::DropOldest][round as usize % 2];
        let counter = Counter::options().max_pending_calls(1).overflow(policy).remote();
        let call = counter.add();
        counter.stop().get().unwrap();
        call
    };
    (0..count).map(stopped).collect()
}

pub(crate) fn retries_in_removed_groups(count: u64) -> Vec<ObjectRef<u64>> {
    #[remote(max_retries = -1)]
    fn reports_and_fails(queue: actinic::util::Queue<()>) -> Result<(), String> {
        queue.put(()).map_err(|error| error.to_string()).and(Err("on purpose".to_owned()))
    }

    let is_unsafe = |_| {
        let rt = Runtime::current().unwrap();
        let queue = actinic::util::Queue::new(0);
        let group = rt.placement_group(vec![ResourceSet::new().with("CPU", 1.0)], PlacementStrategy::Pack).unwrap();
        let task = reports_and_fails.options().placement_group(&group, 0).retry_exceptions(|_| true).remote(&queue);
        queue.get().unwrap();
        rt.remove_placement_group(&group);
        actinic::put(u64::from(!task.get().unwrap_err().is_safe_to_retry())).unwrap()
    };
    (0..count).map(is_unsafe).collect()
}

pub(crate) fn cancelled_waits_for_groups(count: u64) -> Vec<ObjectRef<u64>> {
    #[remote]
    fn waits_for_a_group(bundle: ResourceSet, begun: actinic::util::Queue<()>) -> Result<(), TaskError> {
        let _ = begun.put(());
        Runtime::current()?.placement_group(vec![bundle], PlacementStrategy::Pack).unwrap().ready().get()
    }

    let rt = Runtime::current().unwrap();
    let begun = actinic::util::Queue::new(0);
    let gpu = ResourceSet::new().with("GPU", 1.0);
    let all = vec![gpu.clone(); rt.cluster_resources().of("GPU").units() as usize];
    let held = rt.placement_group(all, PlacementStrategy::Pack).unwrap();
    held.ready().get().unwrap();
    let is_cancelled = |_| {
        let task = waits_for_a_group.remote(&gpu, &begun);
        begun.get().unwrap();
        rt.cancel(&task);
        actinic::put(u64::from(task.get().is_err())).unwrap()
    };
    let answers = (0..count).map(is_cancelled).collect();
    rt.remove_placement_group(&held);
    answers
}

pub(crate) fn pollers_before_producer(count: u64) -> Vec<ObjectRef<u64>> {
    #[remote]
    async fn late() -> u64 {
        tokio::time::sleep(Duration::from_millis(30)).await;
        1
    }

    #[remote]
    fn produces(value: u64) -> u64 {
        value
    }

    #[remote]
    fn fills(queue: actinic::util::Queue<u64>, value: u64) {
        queue.put(value).unwrap();
    }

    #[remote]
    fn streams(value: u64) -> impl Iterator<Item = u64> {
        std::iter::once(value)
    }

    #[remote]
    fn polls(object: ObjectRef<u64>, way: u64) -> u64 {
        use futures::{FutureExt, StreamExt};
        let queue = actinic::util::Queue::new(0);
        let mut stream = streams.remote(&object);
        fills.remote(&queue, &object);
        let mut is_ready = || match way % 6 {
            0 => object.is_ready(),
            1 => object.get_timeout(Duration::ZERO).is_ok(),
            2 => std::future::IntoFuture::into_future(&object).now_or_never().is_some(),
            3 => StreamExt::next(&mut stream).now_or_never().is_some(),
            4 => queue.get_timeout(Duration::ZERO).is_ok(),
            _ => actinic::wait(vec![object.clone()], 1, Duration::from_millis(1)).unwrap().1.is_empty(),
        };
        while !is_ready() {
            std::thread::sleep(Duration::from_millis(10));
        }
        1
    }

    let object = produces.remote(late.remote());
    (0..count).map(|way| polls.remote(object.clone(), way)).collect()
}

pub(crate) fn pools_with_dead_actors(count: u64) -> Vec<ObjectRef<u64>> {
    #[remote]
    fn counts_idle(actors: Vec<FragileHandle>) -> u64 {
        actinic::util::ActorPool::new(actors).idle() as u64
    }

    let actors = vec![Fragile::remote(), Fragile::remote()];
    actors[0].crash();
    actors[0].watch().get().unwrap();
    (0..count).map(|_| counts_idle.remote(actors.clone())).collect()
}
