//! Programs that must behave the same embedded and on a cluster. Each runs on both, with two CPUs.

use std::{
    collections::{BTreeSet, VecDeque},
    fs,
    path::PathBuf,
    sync::Arc,
    time::Instant,
};

use actinic::{cluster::Cluster, options::OverflowPolicy, prelude::*, util::ActorPool};

use crate::{
    modes::on_both,
    processes::{connect, here, hold, let_go, report_here, wait_until, PATIENCE},
};

fn cpus(units: f64) -> ResourceSet {
    ResourceSet::new().with("CPU", units)
}

/// Takes some time, and returns its process.
#[remote]
fn work(duration_ms: u64) -> u32 {
    std::thread::sleep(Duration::from_millis(duration_ms));
    std::process::id()
}

#[remote]
fn until_cancelled(folder: PathBuf) {
    report_here(&folder);
    wait_until("it is cancelled", || actinic::is_cancelled() || folder.join("go").exists());
}

#[remote]
async fn cancel_after_timeout(folder: PathBuf) -> bool {
    let child = until_cancelled.remote(folder);
    let has_timed_out = tokio::time::timeout(Duration::from_millis(50), child.clone().into_future()).await.is_err();
    Runtime::current().unwrap().cancel(&child);
    has_timed_out
}

#[test]
fn an_async_timeout_fires_while_children_hold_all_cpus() {
    on_both(|rt, folder| {
        let parents: Vec<_> = (0..4).map(|_| cancel_after_timeout.remote(folder.to_owned())).collect();
        assert_eq!(rt.get_timeout(&parents, PATIENCE / 2).unwrap(), [true; 4]);
    });
}

// Guarantee: Later tasks do not starve a placement group.
// Also tested by `a_waiting_group_gets_resources_before_later_tasks`.
#[test]
fn a_steady_flow_of_tasks_does_not_starve_a_group() {
    on_both(|rt, _| {
        let mut flow: VecDeque<_> = (0..8).map(|_| work.remote(10)).collect();
        rt.wait(&*flow.make_contiguous(), 1, None).unwrap();
        let group = rt.placement_group(vec![cpus(1.0)], PlacementStrategy::Pack).unwrap();
        let began = Instant::now();
        while !group.ready().is_ready() {
            assert!(began.elapsed() < PATIENCE / 2, "the group is not placed");
            rt.get_timeout(flow.pop_front().unwrap(), PATIENCE).unwrap();
            flow.push_back(work.remote(10));
        }
    });
}

#[remote]
fn put_inside(value: u64) -> Vec<ObjectRef<u64>> {
    vec![actinic::put(value).unwrap()]
}

#[test]
fn a_removed_group_takes_no_objects_of_other_tasks() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let kept = rt.get(put_inside.remote(7)).unwrap();
    let group = rt.placement_group(vec![cpus(1.0)], PlacementStrategy::Pack).unwrap();
    let inside = until_cancelled.options().placement_group(&group, 0).remote(folder.path().to_owned());
    wait_until("it runs in the only worker", || !here(folder.path()).is_empty());
    rt.remove_placement_group(&group);
    wait_until("it ends", || inside.is_ready());
    assert_eq!(rt.get(&kept).unwrap(), [7]);
}

#[remote]
fn leaves_a_child(folder: PathBuf) {
    drop(until_cancelled.options().resource("later", 1).remote(folder));
}

#[test]
fn a_removed_group_takes_no_children_of_other_tasks() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    rt.get(leaves_a_child.remote(folder.path().to_owned())).unwrap();
    let group = rt.placement_group(vec![cpus(1.0)], PlacementStrategy::Pack).unwrap();
    let inside = until_cancelled.options().placement_group(&group, 0).remote(folder.path().to_owned());
    wait_until("it runs in the only worker", || !here(folder.path()).is_empty());
    rt.remove_placement_group(&group);
    wait_until("it ends", || inside.is_ready());
    cluster.add_node(&[("CPU", 1.0), ("later", 1.0)]).unwrap();
    wait_until("the child runs", || here(folder.path()).len() == 2);
}

#[test]
fn short_tasks_without_cpus_share_their_workers() {
    on_both(|rt, _| {
        let tasks: Vec<_> = (0..200).map(|_| work.options().num_cpus(0).remote(1)).collect();
        let workers: BTreeSet<u32> = rt.get(&tasks).unwrap().into_iter().collect();
        assert!(workers.len() < 60, "{} workers", workers.len());
    });
}

/// Writes its file when it is dropped.
struct WrittenOnDrop(PathBuf);

impl Drop for WrittenOnDrop {
    fn drop(&mut self) {
        let _ = fs::write(&self.0, "");
    }
}

#[remote]
struct Echo {
    _file: WrittenOnDrop,
}

#[remote]
impl Echo {
    fn new(file: PathBuf) -> Self {
        Self { _file: WrittenOnDrop(file) }
    }

    fn echo(&mut self, number: u64) -> u64 {
        assert_ne!(number, 0, "the actor crashes");
        number
    }
}

// Guarantee: A shutdown drops the states of the program's actors before it returns. On a cluster, it waits up to two seconds for the
// actors that the driver has created.
// Also tested by `a_shutdown_starts_no_queued_call_and_drops_the_state`, `a_shutdown_waits_for_a_handler_and_drops_its_state`.
#[test]
fn a_shutdown_waits_for_the_drop_of_actor_states() {
    on_both(|rt, folder| {
        let [held, dropped] = ["held", "dropped"].map(|name| Echo::remote(folder.join(name)));
        rt.get([held.echo(1), dropped.echo(1)]).unwrap();
        drop(dropped);
        rt.shutdown();
        assert_eq!(fs::read_dir(folder).unwrap().count(), 2);
    });
}

#[test]
fn a_pool_gives_no_input_to_an_actor_after_its_death() {
    on_both(|_rt, folder| {
        let mut pool = ActorPool::new((0..3).map(|_| Echo::remote(folder.join("echo"))).collect());
        let errors = pool.map(0..300, |actor, number| actor.echo(number)).filter(Result::is_err).count();
        assert!((1..=2).contains(&errors), "{errors} errors");
    });
}

#[remote]
fn ask_later(echo: EchoHandle, folder: PathBuf) -> u64 {
    hold(&folder);
    echo.echo(7).get().unwrap()
}

// Guarantee: With `Block`, a mailbox that is full of calls without their arguments accepts one more call that can run.
#[test]
fn calls_that_wait_for_arguments_block_no_other_caller() {
    on_both(|rt, folder| {
        let echo =
            Echo::options().max_pending_calls(2).overflow(OverflowPolicy::Block(PATIENCE)).remote(folder.join("echo"));
        let calls = [(); 2].map(|()| echo.echo(ask_later.remote(echo.clone(), folder.to_owned())));
        let_go(folder);
        assert_eq!(rt.get_timeout(&calls, PATIENCE / 2).unwrap(), [7, 7]);
    });
}

/// Its constructor starts a timer for another actor. The file appears when such a timer has ended.
#[remote]
struct Heartbeat;

#[remote]
impl Heartbeat {
    fn new(other: EchoHandle, file: PathBuf) -> Self {
        let file = Arc::new(WrittenOnDrop(file));
        other.every(PATIENCE * 2, move |_| assert!(!file.0.exists()));
        Self
    }

    fn crash(&self) {
        panic!("the actor crashes");
    }
}

// Guarantee: When a constructor runs again, its former timers end, also those for other actors.
#[test]
fn a_restart_ends_all_timers_of_the_former_constructor() {
    on_both(|rt, folder| {
        let other = Echo::remote(folder.join("echo"));
        let heartbeat = Heartbeat::options().max_restarts(1).remote(other.clone(), folder.join("ended"));
        rt.get(heartbeat.crash()).unwrap_err();
        wait_until("the first timer ends", || folder.join("ended").exists());
    });
}

// Guarantee: The timers that a constructor or `started` has set for other actors end with its actor or activation. Those of a method
// continue.
#[test]
fn the_timers_of_a_constructor_end_with_its_actor() {
    on_both(|rt, folder| {
        let other = Echo::remote(folder.join("echo"));
        rt.get(Heartbeat::remote(other.clone(), folder.join("ended")).crash()).unwrap_err();
        wait_until("the timer ends", || folder.join("ended").exists());
    });
}

// Guarantee on a cluster: Operations that wait in a `Queue` get items and room in the order of their calls.
#[test]
fn waiting_operations_of_a_queue_keep_their_order() {
    use futures::{executor::block_on, future::try_join_all, StreamExt};
    on_both(|_rt, _| {
        let queue = actinic::util::Queue::<u64>::new(2);
        let producer = queue.clone();
        let puts = std::thread::spawn(move || block_on(try_join_all((0..20).map(|n| producer.put_async(n)))).unwrap());
        assert!((0..20).map(|_| queue.get().unwrap()).eq(0..20));
        puts.join().unwrap();
        let producer = queue.clone();
        let puts = std::thread::spawn(move || {
            for n in 0..1_000 {
                producer.put(n).unwrap();
            }
        });
        let gets = futures::stream::iter(0..1_000).map(|_| queue.get_async()).buffered(8);
        assert!(block_on(gets.map(Result::unwrap).collect::<Vec<_>>()).into_iter().eq(0..1_000));
        puts.join().unwrap();
    });
}

#[remote]
fn reads(file: PathBuf, reports: PathBuf) -> std::io::Result<String> {
    report_here(&reports);
    fs::read_to_string(file)
}

#[remote]
async fn reads_later(file: PathBuf, reports: PathBuf) -> std::io::Result<String> {
    report_here(&reports);
    tokio::task::yield_now().await;
    fs::read_to_string(file)
}

#[remote]
fn writes(file: PathBuf) {
    fs::write(file, "").unwrap();
}

#[test]
fn endless_retries_starve_no_task_that_needs_their_resources() {
    on_both(|rt, _| {
        for is_async in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let file = folder.path().join("file");
            let reports = folder.path().to_owned();
            let read = match is_async {
                true => reads_later
                    .options()
                    .num_cpus(2)
                    .max_retries(-1)
                    .retry_exceptions(|_| true)
                    .remote(file.clone(), reports),
                false => {
                    reads.options().num_cpus(2).max_retries(-1).retry_exceptions(|_| true).remote(file.clone(), reports)
                }
            };
            wait_until("an attempt has run", || !here(folder.path()).is_empty());
            rt.get_timeout((writes.remote(file), read), PATIENCE).unwrap();
        }
    });
}

#[test]
fn an_ordinary_task_starts_between_two_tasks_of_all_cpus() {
    let rt = Runtime::builder().num_cpus(2).init().unwrap();
    let wide: Vec<_> = (0..500).map(|_| work.options().num_cpus(2).remote(20)).collect();
    rt.get(&wide[0]).unwrap();
    for _ in 0..10 {
        rt.get_timeout(work.remote(0), PATIENCE).unwrap();
    }
    assert!(!wide[100].is_ready());
    rt.cancel(&wide[..]);
}

/// Sets a timer in each life. Its callback holds a token, so `timers` counts the callbacks that exist.
#[remote]
#[derive(serde::Serialize, serde::Deserialize)]
struct Ticker(u32);

static TICKER_TOKEN: std::sync::LazyLock<Arc<()>> = std::sync::LazyLock::new(Default::default);

#[remote]
impl Ticker {
    fn new() -> Self {
        Self(0)
    }

    #[hook]
    fn started(&mut self) {
        let token = TICKER_TOKEN.clone();
        TickerHandle::current().unwrap().every(Duration::from_secs(3_600), move |_| _ = &token);
    }

    fn timers(&mut self) -> usize {
        self.0 += 1;
        Arc::strong_count(&TICKER_TOKEN) - 1
    }

    fn crash(&mut self) {
        panic!("on purpose");
    }
}

// Guarantee: The timers that `started` has set end with each restart, also with one from a checkpoint.
#[test]
fn a_restart_from_a_checkpoint_ends_the_timers_of_started() {
    on_both(|rt, _| {
        let ticker = Ticker::options().max_restarts(3).checkpoint_every(1).remote();
        for _ in 0..3 {
            wait_until("one timer exists", || rt.get(ticker.timers()).unwrap() == 1);
            rt.get(ticker.crash()).unwrap_err();
        }
    });
}

#[remote]
struct Service;

#[remote]
impl Service {
    fn new() -> Self {
        Self
    }

    async fn long_poll(&self) {
        std::future::pending().await
    }

    async fn ping(&self) {}

    fn reload(&mut self) {}
}

// Guarantee: A cancelled call on `&mut self` that has not started delays no later call.
#[test]
fn a_cancelled_exclusive_call_delays_no_later_call() {
    on_both(|rt, _| {
        let service = Service::remote();
        let poll = service.long_poll();
        rt.get(service.ping()).unwrap();
        let reloads = [service.reload(), service.reload()];
        let behind = service.ping();
        for reload in reloads.iter().rev() {
            let _ = rt.cancel(reload);
        }
        rt.get_timeout(&behind, PATIENCE / 2).unwrap();
        rt.cancel(&poll);
    });
}

/// Loads its sum from a file. When it ends, it saves the sum and adds it to that of the next actor.
#[remote]
struct Sum {
    sum: u64,
    file: PathBuf,
    next: Option<SumHandle>,
}

#[remote]
impl Sum {
    fn new(file: PathBuf, next: Option<SumHandle>) -> Self {
        Self { sum: fs::read_to_string(&file).map_or(0, |text| text.parse().unwrap()), file, next }
    }

    fn add(&mut self, number: u64) -> u64 {
        self.sum += number;
        self.sum
    }

    fn exit(&mut self) -> u64 {
        std::process::exit(3)
    }
}

impl Drop for Sum {
    fn drop(&mut self) {
        // A slow disk.
        std::thread::sleep(Duration::from_millis(5));
        let _ = fs::write(&self.file, self.sum.to_string());
        if let Some(next) = &self.next {
            drop(next.add(self.sum));
        }
    }
}

// Guarantee: `drain` waits for actors without a handle to end, and for the calls that their `Drop` makes.
#[test]
fn drain_waits_for_calls_from_the_drop_of_an_actor() {
    on_both(|rt, folder| {
        let first = ["c", "b", "a"].into_iter().fold(None, |next, name| Some(Sum::remote(folder.join(name), next)));
        drop(first.unwrap().add(7));
        assert!(rt.drain(PATIENCE));
        assert_eq!(fs::read_to_string(folder.join("c")).unwrap(), "7");
    });
}

// Guarantee: After the last handle of a named actor is dropped, the next actor with that name starts when the state is dropped, or
// after ten seconds.
#[test]
fn a_named_actor_starts_after_the_drop_of_its_predecessor() {
    on_both(|rt, folder| {
        for count in 1..=20 {
            let sum = Sum::options().name("sum").get_if_exists(true).remote(folder.join("sum"), None);
            assert_eq!(rt.get(sum.add(1)).unwrap(), count);
        }
    });
}

// Guarantee on a cluster: If an actor runs one call at a time, the first loss of its worker takes a retry only of the oldest unanswered
// call of each process. Lost calls are sent again one at a time. So a call that ends its worker at once does not fail later calls of
// its process. It can fail the oldest call of another process.
// Also tested by `a_crash_takes_no_retry_of_the_calls_behind_it`.
#[test]
fn a_call_that_ends_its_worker_fails_no_call_behind_it() {
    let cluster = Cluster::local(1).unwrap();
    let rt = connect(cluster.address());
    let folder = tempfile::tempdir().unwrap();
    let sum = Sum::options().max_restarts(-1).max_task_retries(1).remote(folder.path().join("sum"), None);
    let calls: Vec<_> = (0..200).map(|number| if number == 5 { sum.exit() } else { sum.add(1) }).collect();
    let failed: Vec<usize> = (0..200).filter(|number| rt.get(&calls[*number]).is_err()).collect();
    // If an answer takes long, one more call is sent.
    assert!(failed.contains(&5) && failed.len() < 20, "{failed:?}");
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
#[serde(untagged)]
enum Setting {
    Fixed(f64),
    Pair(i8, Vec<u8>),
    Computed(ObjectRef<u64>),
    Named(String),
}

#[remote]
fn describe(settings: Vec<Setting>) -> Vec<String> {
    let text = |setting| match setting {
        Setting::Fixed(number) => format!("fixed {number}"),
        Setting::Pair(..) => "pair".to_owned(),
        Setting::Computed(object) => format!("computed {}", object.get().unwrap()),
        Setting::Named(name) => name,
    };
    settings.into_iter().map(text).collect()
}

#[test]
fn a_reference_in_an_untagged_enum_stays_a_reference() {
    on_both(|rt, _| {
        let computed = Setting::Computed(rt.put(5).unwrap());
        let pair = Setting::Pair(1, vec![2]);
        // Large enough for the object store.
        let settings = vec![Setting::Fixed(0.0), computed, pair, Setting::Named("x".repeat(200_000))];
        assert_eq!(rt.get(describe.remote(rt.put(settings).unwrap())).unwrap()[..3], ["fixed 0", "computed 5", "pair"]);
    });
}

#[remote]
struct Reaper;

#[remote]
impl Reaper {
    fn new() -> Self {
        Self
    }

    async fn outlive(&self, other: ReaperHandle) -> bool {
        let end = other.watch();
        drop(other);
        end.await.is_ok()
    }

    async fn ping(&self, other: ReaperHandle, left: u64) -> Result<u64, TaskError> {
        match left {
            0 => Ok(0),
            _ => Ok(other.ping(ReaperHandle::current().unwrap(), left - 1).await? + 1),
        }
    }

    fn myself(&self) -> ReaperHandle {
        ReaperHandle::current().unwrap()
    }

    fn quit(&self) {
        ReaperHandle::current().unwrap().kill();
    }

    fn check(&self, number: u64) {
        assert_ne!(number, 4, "on purpose");
    }
}

#[test]
fn a_method_can_await_the_end_of_its_argument_s_actor() {
    on_both(|rt, _| {
        let reaper = Reaper::remote();
        assert!(rt.get_timeout(reaper.outlive(Reaper::remote()), PATIENCE).unwrap());
    });
}

#[test]
fn tasks_without_cpus_do_not_delay_a_task_with_one() {
    on_both(|rt, _| {
        let light: Vec<_> = (0..10_000).map(|_| work.options().num_cpus(0).remote(0)).collect();
        rt.get_timeout(work.options().num_cpus(0.5).remote(0), PATIENCE).unwrap();
        rt.get_timeout(&light, PATIENCE).unwrap();
        wait_until("all leases end", || rt.available_resources() == rt.cluster_resources());
    });
}

#[test]
fn an_actor_passes_its_own_handle_to_other_processes() {
    on_both(|rt, _| {
        let first = Reaper::options().num_cpus(0.5).remote();
        assert_eq!(rt.get_timeout(first.ping(Reaper::remote(), 20), PATIENCE).unwrap(), 20);
        let same = rt.get(&first.myself()).unwrap();
        let end = first.watch();
        drop(first);
        rt.get(&same.check(0)).unwrap();
        drop(same);
        rt.get_timeout(&end, PATIENCE).unwrap();
    });
}

#[test]
fn a_crash_in_a_pool_fails_one_input_only() {
    on_both(|_rt, _| {
        for _ in 0..10 {
            let mut pool = ActorPool::new((0..3).map(|_| Reaper::remote()).collect());
            assert_eq!(pool.map(0..30, |actor, number| actor.check(number)).filter(Result::is_err).count(), 1);
        }
    });
}

#[remote]
struct Hub(Vec<SubscriberHandle>);

#[remote]
impl Hub {
    fn new() -> Self {
        Self(Vec::new())
    }

    fn join(&mut self, subscriber: SubscriberHandle) {
        self.0.push(subscriber);
    }

    fn subscribers(&self) -> Vec<SubscriberHandle> {
        self.0.clone()
    }
}

#[remote]
struct Subscriber;

#[remote]
impl Subscriber {
    fn new(hub: HubHandle) -> Self {
        hub.join(SubscriberHandle::current().unwrap());
        Self
    }

    fn ping(&self) {}
}

// Guarantee: A constructor runs even if the last handle is dropped before, and can pass a new handle on. On a cluster, an actor without
// a handle ends if no node can take it.
// Also tested by `an_actor_passes_its_own_handle_to_other_processes`.
#[test]
fn an_actor_without_a_handle_can_register_in_its_constructor() {
    on_both(|rt, _| {
        let hub = Hub::remote();
        for _ in 0..10 {
            drop(Subscriber::remote(hub.clone()));
        }
        wait_until("all have registered", || rt.get(&hub.subscribers()).unwrap().len() == 10);
        let pings: Vec<_> = rt.get(&hub.subscribers()).unwrap().iter().map(|subscriber| subscriber.ping()).collect();
        rt.get(&pings).unwrap();
    });
}

#[test]
fn no_call_runs_after_an_actor_has_killed_itself() {
    on_both(|rt, _| {
        for _ in 0..20 {
            let reaper = Reaper::remote();
            let _quit = reaper.quit();
            let later = [(); 20].map(|()| reaper.check(0));
            assert!(later.iter().all(|call| !rt.get_timeout(call, PATIENCE).unwrap_err().is_timeout()));
        }
    });
}

/// Keeps eight tasks of `narrow` going until `is_served`.
fn flow_until(rt: &Runtime, narrow: impl Fn() -> ObjectRef<u32>, mut is_served: impl FnMut() -> bool) {
    let mut flow: VecDeque<_> = (0..8).map(|_| narrow()).collect();
    wait_until("the wide demand is served", || {
        rt.get(flow.pop_front().unwrap()).unwrap();
        flow.push_back(narrow());
        is_served()
    });
}

// Guarantee: Smaller tasks do not starve a larger one, also within a bundle. After half a second, resources are reserved for it during
// a third of the time, for periods that double. So it starts after a few times the length of the running tasks.
// Also tested by `later_tasks_leave_resources_to_a_starving_one`, `nothing_is_reserved_for_a_task_behind_an_earlier_one`,
// `returned_leases_are_kept_for_a_starving_demand`, `a_steady_flow_in_a_bundle_starves_no_other_demand`.
#[test]
fn a_steady_flow_of_narrow_tasks_does_not_starve_a_wide_one() {
    on_both(|rt, _| {
        for narrow in [1.0, 0.5] {
            // Of different lengths, so that they do not end together.
            let lengths = std::cell::Cell::new(0);
            let next = || work.options().num_cpus(narrow).remote(20 + lengths.replace(lengths.get() + 7) % 23);
            let mut wide = None;
            let mut rounds = 0;
            flow_until(&rt, next, || {
                rounds += 1;
                rounds > 8 && wide.get_or_insert_with(|| work.options().num_cpus(2).remote(1)).is_ready()
            });
        }
    });
}

#[test]
fn a_steady_flow_in_a_bundle_starves_no_other_demand() {
    on_both(|rt, _| {
        let group = rt.placement_group(vec![cpus(2.0)], PlacementStrategy::Pack).unwrap();
        for other_cpus in [1, 2] {
            let lengths = std::cell::Cell::new(0);
            let next =
                || work.options().placement_group(&group, None).remote(20 + lengths.replace(lengths.get() + 7) % 23);
            let mut other = None;
            let mut rounds = 0;
            flow_until(&rt, next, || {
                rounds += 1;
                let submit = || work.options().placement_group(&group, 0).num_cpus(other_cpus).remote(1);
                rounds > 8 && other.get_or_insert_with(submit).is_ready()
            });
        }
    });
}

#[remote]
async fn await_child() -> Result<u32, TaskError> {
    work.remote(0).await
}

// Guarantee: A task or actor with a CPU in a placement group can wait for ordinary tasks, even if the group has all CPUs. They run one
// at a time on its node. With several nodes, this holds for the tasks that were submitted on that node.
// Also tested by `an_actor_in_a_group_of_all_cpus_can_await_a_task`.
#[test]
fn a_task_in_a_group_of_all_cpus_can_await_a_child() {
    on_both(|rt, _| {
        let group = rt.placement_group(vec![cpus(1.0), cpus(1.0)], PlacementStrategy::Pack).unwrap();
        rt.get_timeout(await_child.options().placement_group(&group, 0).remote(), PATIENCE).unwrap();
        rt.remove_placement_group(&group);
        wait_until("all CPUs are free", || rt.available_resources() == rt.cluster_resources());
    });
}

#[test]
fn fractions_of_gpus_are_placed_in_any_order_of_bundles() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0), ("GPU", 2.0)]]).unwrap();
    let rt = connect(cluster.address());
    let bundles = [0.4, 0.4, 0.6, 0.6].map(|part| ResourceSet::new().with("GPU", part));
    let group = rt.placement_group(bundles.to_vec(), PlacementStrategy::Pack).unwrap();
    rt.get_timeout(group.ready(), PATIENCE).unwrap();
}

/// Counts calls, and saves their number when it is dropped.
#[remote]
struct Slow {
    calls: std::sync::atomic::AtomicU64,
    folder: PathBuf,
}

#[remote]
impl Slow {
    fn new(folder: PathBuf) -> Self {
        Self { calls: 0.into(), folder }
    }

    fn step(&mut self) {
        *self.calls.get_mut() += 1;
        report_here(&self.folder);
        std::thread::sleep(Duration::from_millis(300));
    }

    async fn stay(&self) {
        self.calls.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        std::future::pending::<()>().await;
    }

    async fn calls(&self) -> u64 {
        self.calls.load(std::sync::atomic::Ordering::SeqCst)
    }
}

impl Drop for Slow {
    fn drop(&mut self) {
        let _ = fs::write(self.folder.join("dropped"), self.calls.get_mut().to_string());
    }
}

#[test]
fn a_shutdown_starts_no_queued_call_and_drops_the_state() {
    on_both(|rt, folder| {
        let slow = Slow::remote(folder.to_owned());
        let calls: Vec<_> = (0..50).map(|_| slow.step()).collect();
        wait_until("the first call runs", || !here(folder).is_empty());
        rt.shutdown();
        let ran: usize = fs::read_to_string(folder.join("dropped")).unwrap().parse().unwrap();
        assert!(ran < 4, "{ran} calls have run");
        assert!(calls[ran..].iter().all(|call| call.get().unwrap_err().is_safe_to_retry()));
    });
}

#[test]
fn a_timer_goes_on_while_its_async_calls_run() {
    on_both(|rt, folder| {
        let slow = Slow::remote(folder.to_owned());
        let _timer = slow.every(Duration::from_millis(5), |slow| drop(slow.stay()));
        wait_until("many calls run", || rt.get(slow.calls()).unwrap() >= 10);
        slow.raw().kill();
    });
}

#[test]
fn the_name_of_a_supervised_actor_is_taken() {
    on_both(|rt, folder| {
        let supervisor = rt.supervisor().start().unwrap();
        let _first = Slow::options().supervisor(&supervisor).name("db").remote(folder.to_owned());
        let second = Slow::options().name("db").try_remote(folder.to_owned());
        assert!(matches!(second, Err(actinic::Error::NameTaken { .. })));
    });
}

/// Creates its successor when it is dropped.
#[remote]
struct Phoenix {
    lives: u32,
    folder: PathBuf,
}

#[remote]
impl Phoenix {
    fn new(lives: u32, folder: PathBuf) -> Self {
        Self { lives, folder }
    }
}

impl Drop for Phoenix {
    fn drop(&mut self) {
        if self.lives > 0 {
            let options = Phoenix::options().name("phoenix").get_if_exists(self.lives.is_multiple_of(2));
            let next = options.try_remote(self.lives - 1, self.folder.clone());
            fs::write(self.folder.join(self.lives.to_string()), next.is_ok().to_string()).unwrap();
        }
    }
}

// Guarantee: A new actor waits at most 10 s for the `Drop` of the former one with its name. That `Drop` may itself create the new
// actor. If a helper thread of that `Drop` creates it, the creation waits the full 10 s.
#[test]
fn the_drop_of_an_actor_can_use_the_name_again() {
    on_both(|_rt, folder| {
        let began = Instant::now();
        drop(Phoenix::options().name("phoenix").remote(2, folder.to_owned()));
        let result = |life: &str| fs::read_to_string(folder.join(life)).unwrap_or_default();
        wait_until("both successors are created", || result("2") == "true" && result("1") == "true");
        assert!(began.elapsed() < Duration::from_secs(10), "a drop has waited for itself");
    });
}
