//! Demands, bounds and ends that must work in the same way embedded and on a cluster.

use std::path::PathBuf;

use actinic::{
    options::OverflowPolicy,
    prelude::*,
    supervision::{Backoff, Exit},
};

use crate::{both, processes::PATIENCE, wait_until};

/// Returns the number of such tasks that run at its end.
#[remote]
fn counts_running(folder: PathBuf) -> usize {
    let _own = tempfile::NamedTempFile::new_in(&folder).unwrap();
    std::thread::sleep(Duration::from_millis(100));
    folder.read_dir().unwrap().count()
}

#[remote]
fn coordinates(folder: PathBuf) -> usize {
    counts_running.remote(folder).get().unwrap()
}

#[remote]
fn one() -> u64 {
    1
}

#[remote]
fn process_after_child() -> u32 {
    one.remote().get().unwrap();
    std::process::id()
}

#[remote]
async fn never() {
    std::future::pending().await
}

#[remote]
fn leaves_child() -> (ObjectRef<()>, u64) {
    (never.remote(), 1)
}

#[remote]
struct Parent;

#[remote]
impl Parent {
    /// Returns when there is no such file.
    fn new(pause: PathBuf) -> Self {
        wait_until("the file is removed", || !pause.exists());
        Self
    }

    fn pauses(&mut self, pause: PathBuf) {
        std::fs::write(&pause, "began").unwrap();
        wait_until("the file is removed", || !pause.exists());
    }

    fn crashes(&mut self) {
        panic!("on purpose");
    }

    fn fails_at_length(&mut self, panics: bool) -> Result<(), String> {
        let text = "€".repeat(12 << 20);
        assert!(!panics, "{text}");
        Err(text)
    }

    /// Returns the free CPUs after some work.
    fn works(&mut self) -> usize {
        std::thread::sleep(Duration::from_millis(500));
        Runtime::current().unwrap().available_resources().of("CPU").units() as usize
    }

    async fn awaits_child(&self) -> u64 {
        one.remote().await.unwrap()
    }
}

/// Has a file for its life, as a model has the memory of a GPU.
#[remote]
struct DeviceUser(PathBuf);

#[remote]
impl DeviceUser {
    fn new(device: PathBuf) -> std::io::Result<Self> {
        std::fs::File::create_new(&device).map(|_| Self(device))
    }

    fn ready(&self) {}
}

impl Drop for DeviceUser {
    fn drop(&mut self) {
        std::thread::sleep(Duration::from_millis(300));
        let _ = std::fs::remove_file(&self.0);
    }
}

// Guarantee on a cluster: On a cluster, a killed actor keeps its resources, except CPUs, until its state is dropped or its worker has
// ended, for about ten seconds at most.
// Also tested by `a_gpu_is_free_soon_after_the_drop_of_its_killed_actor`.
#[test]
fn a_killed_actor_keeps_its_gpu_until_its_state_is_dropped() {
    let cluster = actinic::cluster::Cluster::with_resources(&[&[("CPU", 1.0), ("GPU", 1.0)]]).unwrap();
    for builder in
        [Runtime::builder().num_gpus(1).storage("control-store"), Runtime::builder().address(cluster.address())]
    {
        let _rt = builder.init().unwrap();
        let folder = tempfile::tempdir().unwrap();
        for _ in 0..2 {
            let user = DeviceUser::options().num_gpus(1).remote(folder.path().join("gpu"));
            user.ready().get_timeout(PATIENCE).unwrap();
            user.kill();
        }
    }
}

#[test]
fn a_gpu_is_free_soon_after_the_drop_of_its_killed_actor() {
    let cluster = actinic::cluster::Cluster::with_resources(&[&[("CPU", 1.0), ("GPU", 1.0)]]).unwrap();
    let rt = crate::on_cluster(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let free_gpus = || rt.available_resources().of("GPU").units();
    let time_until_free = || {
        let user = DeviceUser::options().num_gpus(1).remote(folder.path().join("gpu"));
        user.ready().get_timeout(PATIENCE).unwrap();
        wait_until("the GPU is taken", || free_gpus() < 1.0);
        let killed_at = std::time::Instant::now();
        user.kill();
        wait_until("the GPU is free", || free_gpus() >= 1.0);
        killed_at.elapsed()
    };
    // The node asks a retired worker again after a second. A busy machine can delay single rounds for that long.
    assert!((0..10).any(|_| time_until_free() < Duration::from_millis(900)));
}

#[test]
fn free_fractions_of_several_gpus_do_not_add_up() {
    let node = [("CPU", 1.0), ("GPU", 2.0)];
    let mut cluster = actinic::cluster::Cluster::with_resources(&[&[("CPU", 1.0)], &node]).unwrap();
    for (builder, can_grow) in [
        (Runtime::builder().num_gpus(2).storage("control-store"), false),
        (Runtime::builder().address(cluster.address()), true),
    ] {
        let _rt = builder.init().unwrap();
        let with = |gpus: f64| Parent::options().num_gpus(gpus).remote(PathBuf::new());
        let holders = [with(0.8), with(0.8)];
        wait_until("both have started", || holders.iter().all(|holder| holder.is_alive()));
        let waiting = [with(0.4).awaits_child(), one.options().num_gpus(0.4).remote()];
        assert_eq!(one.options().num_gpus(0.2).remote().get_timeout(PATIENCE), Ok(1));
        if can_grow {
            cluster.add_node(&node).unwrap();
            for answer in &waiting {
                assert_eq!(answer.get_timeout(PATIENCE), Ok(1));
            }
        }
    }
}

fn cpus_of(rt: &Runtime) -> usize {
    rt.cluster_resources().of("CPU").units() as usize
}

both! {
    // Guarantee: The text of a panic is cut after 64 KiB, so its actor still ends and frees its name.
    fn an_actor_with_a_huge_panic_ends_and_frees_its_name(_rt: Runtime) {
        for _ in 0..2 {
            let actor = Parent::options().name("verbose").remote(PathBuf::new());
            for panics in [false, true] {
                let error = actor.fails_at_length(panics).get_timeout(PATIENCE).unwrap_err().to_string();
                assert!(error.contains("€…") && error.len() < 100_000, "{error:.200}");
            }
            assert!(matches!(actor.watch().get_timeout(PATIENCE), Ok(Exit::Failed(_))));
        }
    }

    fn a_kill_fails_the_calls_behind_one_that_runs_on(_rt: Runtime) {
        let [start, pause] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        let parent = Parent::remote(start.path().to_owned());
        let (_running, behind) = (parent.pauses(pause.path().to_owned()), parent.crashes());
        drop(start);
        wait_until("the call runs", || !crate::lines(pause.path()).is_empty());
        parent.kill();
        assert!(!behind.get_timeout(PATIENCE / 2).unwrap_err().is_timeout());
    }

    // Guarantee on a cluster: An actor lends its CPU while its method or constructor waits for a task or at an `await`, and keeps it
    // while it computes.
    // Also tested by `an_actor_that_waits_for_a_task_lends_it_the_only_cpu`.
    fn an_actor_keeps_its_cpu_while_it_works(rt: Runtime) {
        assert_eq!(Parent::options().num_cpus(1).remote(PathBuf::new()).works().get(), Ok(cpus_of(&rt) - 1));
    }

    // Guarantee: The children of a task without a CPU wait for free CPUs. Embedded, this ends when half of `worker_threads_max` is in
    // use. On a node with four such waiting parents for each CPU, further ones start later.
    // Also tested by `many_parents_without_a_cpu_share_few_workers`.
    fn children_of_tasks_without_a_cpu_wait_for_one(rt: Runtime) {
        let folder = tempfile::tempdir().unwrap();
        let parent = |_| coordinates.options().num_cpus(0).remote(folder.path().to_owned());
        let running = rt.get_timeout((0..cpus_of(&rt) + 8).map(parent).collect::<Vec<_>>(), PATIENCE).unwrap();
        assert!(running.iter().all(|running| *running <= cpus_of(&rt)), "{running:?}");
    }

    fn many_parents_without_a_cpu_share_few_workers(rt: Runtime) {
        let parents: Vec<_> = (0..1_000).map(|_| process_after_child.options().num_cpus(0).remote()).collect();
        let processes = std::collections::BTreeSet::from_iter(rt.get_timeout(parents, PATIENCE).unwrap());
        assert!(processes.len() < 200, "{}", processes.len());
    }

    fn an_actor_in_a_group_of_all_cpus_can_await_a_task(rt: Runtime) {
        let bundles = vec![ResourceSet::new().with("CPU", 1.0); cpus_of(&rt)];
        let group = rt.placement_group(bundles, PlacementStrategy::Pack).unwrap();
        let parent = Parent::options().num_cpus(1).placement_group(&group, 0).remote(PathBuf::new());
        assert_eq!(parent.awaits_child().get_timeout(PATIENCE), Ok(1));
        rt.remove_placement_group(&group);
        wait_until("all CPUs are free", || rt.available_resources() == rt.cluster_resources());
    }

    fn callers_block_at_the_bound_while_the_actor_starts(rt: Runtime) {
        let pause = tempfile::NamedTempFile::new().unwrap();
        let options = Parent::options().max_pending_calls(3).overflow(OverflowPolicy::Block(Duration::from_millis(1)));
        let parent = options.remote(pause.path().to_owned());
        let calls: Vec<_> = (0..10).map(|_| parent.awaits_child()).collect();
        drop(pause);
        assert_eq!(calls.iter().filter(|call| rt.get(*call).is_ok()).count(), 3);
    }

    fn a_cancel_reaches_the_children_of_an_ended_pair(rt: Runtime) {
        let (child, number) = leaves_child.remote();
        number.get().unwrap();
        rt.cancel(&child);
        let error = child.get().unwrap().get_timeout(PATIENCE).unwrap_err();
        assert!(matches!(error.kind(), actinic::TaskErrorKind::Cancelled { .. }), "{error}");
    }

    // Guarantee: An actor that is stopped or dropped after a crash, and has not started again, ends with `Exit::Failed`.
    // Also tested by `an_end_during_a_restart_matches_the_last_life`.
    fn a_stop_after_a_crash_is_no_normal_end(rt: Runtime) {
        let backoff = Backoff { first: PATIENCE, max: PATIENCE, ..Backoff::default() };
        for _ in 0..10 {
            let parent = Parent::options().max_restarts(3).backoff(backoff).remote(PathBuf::new());
            parent.crashes().get().unwrap_err();
            assert!(matches!(rt.get(parent.stop()), Ok(Exit::Failed(_))));
        }
    }

    fn a_task_with_a_result_cannot_be_cancelled(rt: Runtime) {
        for _ in 0..200 {
            let task = one.remote();
            task.get_timeout(PATIENCE).unwrap();
            assert!(!rt.cancel(&task));
        }
    }
}
