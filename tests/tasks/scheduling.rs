//! Tests of scheduling: stalled workers, labels, nested tasks and placement groups.

use actinic::{options::LabelSelector, PlacementGroup};

use super::*;

// Guarantee on a cluster: If a task waits at a worker behind a long one, its owner takes it back and sends it to another worker. It
// runs once.
// Also tested by `each_task_runs_exactly_once_or_is_lost_with_its_worker`.
#[test]
fn no_task_waits_behind_an_unexpectedly_long_one() {
    let cluster = Cluster::with_resources(&[&[("CPU", 3.0)]]).unwrap();
    let rt = connect(&cluster);
    let alone = tempfile::tempdir().unwrap();
    let short: Vec<_> = (0..3_000).map(|_| meets.remote(alone.path().to_owned(), 1)).collect();
    rt.get(&short).unwrap();
    // By now several of these tasks are sent to one worker, and the first waits for the second.
    let together = tempfile::tempdir().unwrap();
    let tasks: Vec<_> = (0..3).map(|_| meets.remote(together.path().to_owned(), 3)).collect();
    let workers: BTreeSet<u32> = rt.get(&tasks).unwrap().into_iter().collect();
    assert_eq!(workers.len(), 3);
}

// Guarantee on a cluster: Required labels are met; preferred labels are used where there is room.
// Also tested by `demands_are_placed_by_labels`.
#[test]
fn labels_choose_a_task_s_node() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let other = cluster.add_node_with_labels(&[("CPU", 2.0)], &[("zone", "b")]).unwrap().pid();
    let rt = connect(&cluster);
    let node_of = |task: ObjectRef<u32>| parent_of(rt.get_timeout(&task, Duration::from_secs(30)).unwrap());
    assert_eq!(node_of(pid.options().label_selector("zone", "in(a, b)").remote()), other);
    assert_eq!(node_of(pid.options().label_selector("zone", "!b").remote()), cluster.pids()[0]);
    let soft = SchedulingStrategy::NodeLabel {
        hard: LabelSelector::default(),
        soft: LabelSelector::default().with("zone", "b"),
    };
    // On a busy machine the preferred node may answer too late. Then the task runs on the driver's node.
    assert!([cluster.pids()[0], other].contains(&node_of(pid.options().scheduling_strategy(soft).remote())));
    let nowhere = pid.options().label_selector("zone", "c").remote();
    assert!(rt.get_timeout(&nowhere, Duration::from_millis(300)).unwrap_err().is_timeout());
    let missing = [("zone", "d")];
    let head = [("zone", "!b")];
    let labelled = [("zone", "b")];
    let in_zone = |zone| pid.options().label_selector("zone", zone);
    assert_eq!(node_of(in_zone("c").fallback(&missing).fallback(&labelled).fallback(&head).remote()), other);
    assert_eq!(node_of(in_zone("c").fallback(&head).fallback(&labelled).remote()), cluster.pids()[0]);
    assert_eq!(node_of(in_zone("b").fallback(&head).remote()), other);
}

// Guarantee on a cluster: If no node has the labels and resources of a demand, the first fallback applies that a node meets.
// Also tested by `labels_choose_a_task_s_node`.
#[test]
fn an_embedded_task_needs_a_fallback_without_labels() {
    let rt = Runtime::builder().num_cpus(1).init().unwrap();
    let in_zone = || pid.options().label_selector("zone", "a").fallback(&[("zone", "b")]);
    assert!(matches!(rt.get(in_zone().remote()).unwrap_err().kind(), actinic::TaskErrorKind::Infeasible { .. }));
    assert_eq!(rt.get(in_zone().fallback(&[]).remote()).unwrap(), std::process::id());
}

#[remote]
struct Submitter;

#[remote]
impl Submitter {
    fn new() -> Self {
        Self
    }

    fn runs_its_task_itself(&self) -> bool {
        pid.remote().get() == Ok(std::process::id())
    }
}

// Guarantee on a cluster: The tasks of an actor without a CPU run in other workers.
#[test]
fn the_tasks_of_an_actor_without_a_cpu_need_a_lease() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let submitter = Submitter::remote();
    assert!((0..20).all(|_| rt.get(submitter.runs_its_task_itself()) == Ok(false)));
}

/// Computes for 20 ms. Returns its worker.
#[remote]
fn computes() -> u32 {
    let began = std::time::Instant::now();
    while began.elapsed() < Duration::from_millis(20) {
        std::thread::yield_now();
    }
    std::process::id()
}

// Guarantee on a cluster: A job with a higher priority gets the resources of other jobs as their tasks end, on all nodes.
// Also tested by `a_demand_behind_an_actor_moves_to_tasks_of_another_job`, `a_higher_priority_takes_all_cpus_for_tasks_of_any_width`,
// `a_lower_priority_gets_the_cpus_that_a_higher_one_cannot_use`.
#[test]
fn a_job_with_priority_takes_all_nodes_from_a_busy_one() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)], &[("CPU", 2.0)]]).unwrap();
    let batch = connect(&cluster);
    let backlog: Vec<_> = (0..20_000).map(|_| computes.remote()).collect();
    wait_until("the first job has all CPUs", || {
        backlog.iter().filter_map(|task| task.try_get()?.ok()).collect::<BTreeSet<_>>().len() >= 4
    });
    let urgent = Runtime::builder().address(cluster.address()).priority(1).init().unwrap();
    let _entered = urgent.enter();
    // These tasks end only if four of them run at the same time.
    let together = tempfile::tempdir().unwrap();
    let tasks: Vec<_> = (0..4).map(|_| meets.remote(together.path().to_owned(), 4)).collect();
    assert_eq!(urgent.get(&tasks).unwrap().into_iter().collect::<BTreeSet<_>>().len(), 4);
    assert!(backlog.iter().filter(|task| task.is_ready()).count() < 15_000);
    batch.cancel(&backlog);
}

#[remote]
struct BacklogOwner(Vec<ObjectRef<u32>>);

#[remote]
impl BacklogOwner {
    fn new() -> Self {
        Self((0..300).map(|_| computes.options().max_retries(0).remote()).collect())
    }

    /// Returns its process once several workers serve it.
    fn pid_when_busy(&self) -> u32 {
        let _ = self.0[20].get();
        std::process::id()
    }

    fn successes(&self) -> usize {
        self.0.iter().filter(|task| task.get().is_ok()).count()
    }
}

// Guarantee on a cluster: A suspended driver keeps no idle lease from other jobs, and loses no task.
// Also tested by `an_expired_lease_frees_its_resources_and_keeps_its_worker`.
#[test]
fn a_suspended_owner_does_not_block_another_job() {
    use rustix::process::{kill_process, Pid, Signal};

    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let batch = connect(&cluster);
    let owner = BacklogOwner::remote();
    let process = Pid::from_raw(batch.get(owner.pid_when_busy()).unwrap() as i32).unwrap();
    kill_process(process, Signal::STOP).unwrap();
    let lower = Runtime::builder().address(cluster.address()).priority(-1).init().unwrap();
    let together = tempfile::tempdir().unwrap();
    let tasks: Vec<_> = (0..2).map(|_| meets.remote(together.path().to_owned(), 2)).collect();
    let met = lower.get_timeout(&tasks, Duration::from_secs(60));
    kill_process(process, Signal::CONT).unwrap();
    met.unwrap();
    let _entered = batch.enter();
    assert_eq!(batch.get(owner.successes()), Ok(300));
}

/// Waits for one child after the other. It starts when both such tasks run.
#[remote]
fn waits_for_children(together: std::path::PathBuf) {
    meets.call(together, 2);
    while !actinic::is_cancelled() && computes.remote().get().is_ok() {}
}

// Guarantee on a cluster: Priorities and shares also apply to the children of tasks.
// Also tested by `a_parent_yields_to_another_job_after_an_old_recall`, `the_share_of_a_job_goes_to_wide_children_before_parents`.
#[test]
fn a_job_with_nested_tasks_leaves_other_jobs_their_share() {
    for (priority, share) in [(0, 1), (1, 2)] {
        let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
        let batch = connect(&cluster);
        let [began, together] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let parents: Vec<_> = (0..2).map(|_| waits_for_children.remote(began.path().to_owned())).collect();
        wait_until("the first job has all CPUs", || std::fs::read_dir(began.path()).unwrap().count() >= 2);
        let other = Runtime::builder().address(cluster.address()).priority(priority).init().unwrap();
        let tasks: Vec<_> = (0..share).map(|_| meets.remote(together.path().to_owned(), share)).collect();
        other.get_timeout(&tasks, Duration::from_secs(60)).unwrap();
        assert!(!parents.iter().any(ObjectRef::is_ready));
        batch.cancel(&parents);
    }
}

#[remote]
fn computes_on_node() -> u32 {
    parent_of(computes.call())
}

// Guarantee on a cluster: If a node with better labels joins, queued tasks leave their fallback within about a second. Actors stay.
#[test]
fn a_backlog_leaves_its_fallback_when_a_better_node_joins() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    cluster.add_node_with_labels(&[("CPU", 1.0)], &[("zone", "b")]).unwrap();
    let rt = connect(&cluster);
    let submit = |_| computes_on_node.options().label_selector("zone", "a").fallback(&[("zone", "b")]).remote();
    let backlog: Vec<_> = (0..3_000).map(submit).collect();
    rt.get(&backlog[0]).unwrap();
    let better = cluster.add_node_with_labels(&[("CPU", 1.0)], &[("zone", "a")]).unwrap().pid();
    assert!(backlog.chunks(30).any(|tasks| tasks.iter().all(|task| task.get() == Ok(better))));
    rt.cancel(&backlog);
}

/// A chain of tasks that wait for each other in different processes, so that no task runs its own dependency.
#[remote]
fn deeper(levels: u32) -> Vec<u32> {
    let mut pids = vec![std::process::id()];
    if levels > 1 {
        let next = deeper.options().scheduling_strategy(SchedulingStrategy::Spread).remote(levels - 1);
        pids.extend(actinic::get(&next).unwrap());
    }
    pids
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Link(u32, Option<Box<Link>>);

#[remote]
fn length_of(list: Link) -> u32 {
    std::iter::successors(Some(&list), |link| link.1.as_deref()).map(|link| link.0).sum()
}

#[remote]
fn nests(depth: usize) -> usize {
    let frame = std::hint::black_box([1_u8; 400 << 10]);
    usize::from(frame[depth]) + if depth == 0 { 0 } else { nests.remote(depth - 1).get().unwrap() }
}

#[test]
fn tasks_have_the_stack_of_a_main_thread() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(&cluster);
    let list = (0..900).fold(Link(1, None), |next, _| Link(1, Some(Box::new(next))));
    assert_eq!(rt.get(&length_of.remote(list)).unwrap(), 901);
    assert_eq!(rt.get(&nests.remote(30)).unwrap(), 31);
}

#[remote]
fn add_in_a_thread(value: i64) -> i64 {
    std::thread::spawn(move || add.remote(value, 1).get().unwrap()).join().unwrap()
}

#[test]
fn threads_of_tasks_may_wait_for_tasks_of_other_workers() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)]]).unwrap();
    let rt = connect(&cluster);
    let all: Vec<_> = (0..20).map(|value| add_in_a_thread.remote(value)).collect();
    assert_eq!(rt.get(&all).unwrap(), (1..=20).collect::<Vec<i64>>());
}

#[remote]
fn wait_in_a_thread(value: i64) -> i64 {
    let added = add.remote(value, 1);
    let wait = move || actinic::wait(&[added], 1, None).unwrap().0[0].get().unwrap();
    std::thread::spawn(wait).join().unwrap()
}

#[remote]
fn wait_for_tasks_with_threads(count: i64) -> i64 {
    let all: Vec<_> = (0..count).map(|value| wait_in_a_thread.remote(value)).collect();
    let (ready, _) = actinic::wait(&all, all.len(), None).unwrap();
    actinic::get(&ready).unwrap().iter().sum()
}

#[test]
fn threads_of_nested_tasks_may_wait_for_tasks() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    for count in [1, 3, 20] {
        let found = wait_for_tasks_with_threads.remote(count);
        assert_eq!(rt.get_timeout(&found, Duration::from_secs(60)).unwrap(), count * (count + 1) / 2);
    }
}

#[remote]
fn add_through_a_channel(value: i64) -> i64 {
    let (sender, receiver) = std::sync::mpsc::channel();
    tokio::spawn(async move { sender.send(add.remote(value, 1).await.unwrap()) });
    actinic::block_in_place(|| receiver.recv()).unwrap()
}

#[test]
fn tasks_that_block_in_place_lend_their_cpu() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let all: Vec<_> = (0..5).map(|value| add_through_a_channel.remote(value)).collect();
    assert_eq!(rt.get(&all).unwrap(), (1..=5).collect::<Vec<i64>>());
}

// Guarantee on a cluster: If all tasks of a worker wait and it has no such tasks to run, it lends its CPUs to other workers and keeps
// its other resources. The more workers do so, the slower further ones start: each after up to 50 ms, 200 ms on a busy machine, or a
// second while blocked tasks continue. So tasks can nest deeper than the number of CPUs, with any mix of demands.
// Also tested by `trees_of_mixed_demands_do_not_deadlock`, `random_trees_of_mixed_demands_end_on_two_cpus`,
// `a_blocked_worker_lends_its_cpu_and_gets_the_next_free_one`, `processes_multiply_slower_while_blocked_tasks_continue`,
// `a_worker_without_a_lease_is_used_at_once_although_cpus_are_lent`.
#[test]
fn nested_waits_deeper_than_the_cpus_do_not_deadlock() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let pids = rt.get_timeout(&deeper.remote(6), Duration::from_secs(60)).unwrap();
    let distinct: BTreeSet<u32> = pids.iter().copied().collect();
    assert_eq!(distinct.len(), 6, "each task waited in its own worker: {pids:?}");
}

/// The node of a task in this bundle of a group.
fn node_of_bundle(rt: &Runtime, group: &PlacementGroup, bundle: u32) -> u32 {
    let task = pid.options().placement_group(group, bundle).remote();
    parent_of(rt.get_timeout(&task, Duration::from_secs(40)).unwrap())
}

// Guarantee on a cluster: The bundles of a placement group are reserved all or none, on nodes that its strategy allows. Bundles of a
// lost node are placed again. The group ends with its job or its managing node.
// Also tested by `bundles_of_a_killed_node_are_placed_on_another`, `one_refusal_releases_all_bundles_and_the_group_is_retried`.
#[test]
fn bundles_are_placed_by_strategy_all_or_none() {
    let cluster = Cluster::with_resources(&[&[("CPU", 2.0)], &[("CPU", 2.0)]]).unwrap();
    let rt = connect(&cluster);
    let cpus = |units: f64| ResourceSet::new().with("CPU", units);
    let apart = rt.placement_group(vec![cpus(1.0), cpus(1.0)], PlacementStrategy::StrictSpread).unwrap();
    assert!(apart.wait(Duration::from_secs(30)).unwrap());
    let nodes: BTreeSet<u32> = (0..2).map(|bundle| node_of_bundle(&rt, &apart, bundle)).collect();
    assert_eq!(nodes.len(), 2);
    // One CPU is free on each node. The second group takes neither of them while it waits.
    let together = rt.placement_group(vec![cpus(1.0), cpus(1.0)], PlacementStrategy::StrictPack).unwrap();
    assert!(!together.wait(Duration::from_millis(300)).unwrap());
    let third = rt.placement_group(vec![cpus(1.0), cpus(1.0)], PlacementStrategy::Spread).unwrap();
    assert!(third.wait(Duration::from_secs(30)).unwrap());
    let too_large = pid.options().num_cpus(2).placement_group(&third, 0).remote();
    assert!(rt.get(&too_large).unwrap_err().to_string().contains("large enough"));
    rt.remove_placement_group(&apart);
    rt.remove_placement_group(&third);
    assert!(together.wait(Duration::from_secs(30)).unwrap());
    assert_eq!(node_of_bundle(&rt, &together, 0), node_of_bundle(&rt, &together, 1));
    // This takes effect at once, also if a lease in the group was still in use.
    for group in [&apart, &third] {
        let removed = pid.options().placement_group(group, 0).remote();
        assert!(rt.get(&removed).unwrap_err().to_string().contains("removed"));
    }
}

// Guarantee on a cluster: After a process has removed a group, none of its tasks starts in it. The group's actors end, and those that
// the process has created run none of its later calls. Tasks that still run in it after 100 ms end with their worker, as do the tasks
// that this worker has submitted, and are not retried. If other processes need objects of that worker, or it owns unfinished children
// of earlier tasks, they are cancelled instead. Embedded, running tasks complete, then the group's resources are free.
// Also tested by `bundles_are_placed_by_strategy_all_or_none`, `the_actors_of_a_removed_group_end`,
// `no_task_is_sent_into_a_removed_group`, `a_removed_group_takes_no_objects_of_other_tasks`,
// `a_removed_group_takes_no_children_of_other_tasks`.
#[test]
fn tasks_and_actors_in_a_group_end_with_it() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let cpu = || ResourceSet::new().with("CPU", 1.0);
    let group = rt.placement_group(vec![cpu(), cpu()], PlacementStrategy::StrictSpread).unwrap();
    assert!(group.wait(Duration::from_secs(30)).unwrap());
    let folder = tempfile::tempdir().unwrap();
    let inside = |bundle| holds.options().placement_group(&group, bundle).remote(folder.path().to_owned());
    let tasks = [inside(0), inside(1)];
    wait_until("both run", || here(folder.path()).len() == 2);
    let workers = here(folder.path());
    rt.remove_placement_group(&group);
    for task in &tasks {
        let ended = rt.get_timeout(task, Duration::from_secs(20)).unwrap_err();
        assert!(ended.to_string().contains("its placement group was removed"), "{ended}");
        assert!(!ended.is_safe_to_retry(), "it has run in part");
    }
    assert!(workers.iter().all(|worker| has_ended(*worker)), "{workers:?}");
    // Their resources are free.
    let again = rt.placement_group(vec![cpu(), cpu()], PlacementStrategy::StrictSpread).unwrap();
    assert!(again.wait(Duration::from_secs(30)).unwrap());
}

#[test]
fn bundles_of_a_killed_node_are_placed_on_another() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let cpu = || ResourceSet::new().with("CPU", 1.0);
    let group = rt.placement_group(vec![cpu(), cpu()], PlacementStrategy::StrictSpread).unwrap();
    assert!(group.wait(Duration::from_secs(30)).unwrap());
    let lost = cluster.pids()[1];
    let bundle = (0..2).find(|bundle| node_of_bundle(&rt, &group, *bundle) == lost).unwrap();
    cluster.nodes()[1].kill().unwrap();
    let new = cluster.add_node(&[("CPU", 1.0)]).unwrap().pid();
    assert_eq!(node_of_bundle(&rt, &group, bundle), new);
    assert_eq!(node_of_bundle(&rt, &group, 1 - bundle), cluster.pids()[0], "the other bundle does not move");
}

/// The Fibonacci number. Each worker that computes a part of it reports in `folder`.
#[remote]
async fn async_fib(folder: PathBuf, n: u32) -> u64 {
    report_here(&folder);
    if n < 2 {
        return u64::from(n);
    }
    let a = async_fib.remote(folder.clone(), n - 1);
    let b = async_fib.remote(folder, n - 2);
    a.await.unwrap() + b.await.unwrap()
}

// Guarantee on a cluster: While all tasks of a worker wait, it runs ordinary tasks that they have submitted. So a recursive task,
// synchronous or `async`, does not need a process for each level.
// Also tested by `a_waiting_worker_runs_its_newest_queued_task`, `a_received_task_continues_beside_one_that_its_worker_runs_itself`.
#[test]
fn nested_async_tasks_run_in_few_workers() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let number = async_fib.remote(folder.path().to_owned(), 12);
    assert_eq!(rt.get_timeout(&number, Duration::from_secs(60)).unwrap(), 144);
    let workers = here(folder.path());
    assert!(workers.len() <= 6, "{workers:?}");
}

#[remote]
async fn naps() -> u32 {
    tokio::time::sleep(Duration::from_millis(100)).await;
    std::process::id()
}

/// Its callers continue once all of them are there.
#[remote]
struct Meeting {
    barrier: tokio::sync::Barrier,
}

#[remote]
impl Meeting {
    fn new(callers: usize) -> Self {
        Self { barrier: tokio::sync::Barrier::new(callers) }
    }

    async fn join(&self) {
        self.barrier.wait().await;
    }
}

#[remote]
async fn joins(meeting: MeetingHandle) -> u32 {
    meeting.join().await.unwrap();
    std::process::id()
}

// Guarantee on a cluster: If no CPU is free, `async` tasks that wait share workers, up to 4,096 in each. They continue without waiting
// for each other. This applies to tasks that demand only CPUs.
// Also tested by `async_tasks_continue_beside_a_synchronous_one`, `tasks_share_no_worker_while_cpus_are_free`,
// `tasks_that_demand_more_than_a_cpu_share_no_worker`.
#[test]
fn async_tasks_that_wait_share_few_workers() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)], &[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let meeting = Meeting::options().max_concurrency(1_000).remote(1_000);
    let tasks: Vec<_> = (0..1_000).map(|_| joins.remote(meeting.clone())).collect();
    let workers: BTreeSet<u32> = rt.get_timeout(&tasks, Duration::from_secs(60)).unwrap().into_iter().collect();
    assert!(workers.len() <= 20, "{workers:?}");
}

/// Lets go of `folder` after both meetings.
#[remote]
async fn lets_go_after(first: MeetingHandle, second: MeetingHandle, folder: PathBuf) {
    first.join().await.unwrap();
    second.join().await.unwrap();
    let_go(&folder);
}

#[remote]
fn joins_and_holds(meeting: MeetingHandle, folder: PathBuf) -> u32 {
    meeting.join().get().unwrap();
    holds.call(folder)
}

#[test]
fn async_tasks_continue_beside_a_synchronous_one() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let path = || folder.path().to_owned();
    // After the first meeting, 30 tasks share workers.
    let first = Meeting::remote(31);
    let second = Meeting::remote(31);
    let waiting: Vec<_> = (0..30).map(|_| lets_go_after.remote(first.clone(), second.clone(), path())).collect();
    rt.get_timeout(&first.join(), Duration::from_secs(30)).unwrap();
    rt.get_timeout(&joins_and_holds.remote(second, path()), Duration::from_secs(30)).unwrap();
    rt.get_timeout(&waiting, Duration::from_secs(30)).unwrap();
}

#[remote]
fn gets_nap() -> u32 {
    actinic::get(&naps.remote()).unwrap()
}

#[test]
fn a_task_that_runs_its_async_task_gets_the_result() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    for _ in 0..3 {
        rt.get_timeout(&gets_nap.remote(), Duration::from_secs(30)).unwrap();
    }
}

/// Submits a task that ends only after this one has continued. Returns whether one worker runs both.
#[remote]
async fn lets_go(folder: PathBuf) -> bool {
    let held = holds.remote(folder.clone());
    while here(&folder).is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let_go(&folder);
    held.await.unwrap() == std::process::id()
}

#[test]
fn a_received_task_continues_beside_one_that_its_worker_runs_itself() {
    let cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let rt = connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let same = rt.get_timeout(&lets_go.remote(folder.path().to_owned()), Duration::from_secs(30)).unwrap();
    assert!(same);
}
