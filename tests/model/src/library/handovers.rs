//! Situations in which a CPU or a name passes from one holder to the next.

use super::*;

pub(crate) fn waits_in_full_groups(count: u64) -> Vec<ObjectRef<u64>> {
    #[remote]
    struct Parent;

    #[remote]
    impl Parent {
        fn new() -> Self {
            Self
        }

        fn waits(&self) -> u64 {
            one.remote().get().unwrap()
        }

        #[hook]
        fn stopping(&mut self) {
            one.remote().get().unwrap();
        }
    }

    let rt = Runtime::current().unwrap();
    let all = vec![ResourceSet::new().with("CPU", 1.0); rt.cluster_resources().of("CPU").units() as usize];
    let group = rt.placement_group(all, PlacementStrategy::Pack).unwrap();
    let parent = Parent::options().num_cpus(1).placement_group(&group, 0).remote();
    let answers = (0..count).map(|_| actinic::put(parent.waits().get().unwrap()).unwrap()).collect();
    parent.stop().get().unwrap();
    rt.remove_placement_group(&group);
    answers
}

pub(crate) fn reused_plain_names(count: u64) -> Vec<ObjectRef<u64>> {
    struct Named;

    impl actix::Actor for Named {
        type Context = actix::Context<Self>;
    }

    impl actix::Supervised for Named {}

    #[derive(actix::Message)]
    #[rtype(result = "u64")]
    struct One;

    #[remote_message]
    impl actix::Handler<One> for Named {
        type Result = u64;

        fn handle(&mut self, One: One, _ctx: &mut Self::Context) -> u64 {
            1
        }
    }

    let name = format!("plain {:?}", std::thread::current().id());
    let use_name = |round| {
        let options = actinic::SpawnOptions::new().name(&name).get_if_exists(round % 2 == 1);
        let actor = actinic::spawn_actor_with(options, || Named).unwrap();
        let answer = block_on(actor.send(One)).unwrap();
        match round / 2 % 4 {
            0 => drop(actor.stop()),
            1 => actor.handle().kill(),
            _ => {}
        }
        actinic::put(answer).unwrap()
    };
    (0..count).map(use_name).collect()
}

pub(crate) fn seats_of_ended_actors(count: u64) -> Vec<ObjectRef<u64>> {
    /// Has a file for the seats of its node until its drop.
    #[remote]
    struct Holder(std::path::PathBuf);

    #[remote]
    impl Holder {
        fn new(driver: u32) -> Self {
            let node = Runtime::current().unwrap().node_id();
            let file = std::env::temp_dir().join(format!("actinic-model-{driver}-{node}"));
            // A kill during a call can end the worker without a drop.
            let former = std::fs::read_to_string(&file).map(|pid| format!("/proc/{pid}/exe"));
            assert!(!former.is_ok_and(|exe| std::fs::read_link(exe).is_ok()), "the former holder is dropped");
            std::fs::write(&file, std::process::id().to_string()).unwrap();
            Self(file)
        }

        fn work(&mut self, ms: u64) -> u64 {
            std::thread::sleep(Duration::from_millis(ms));
            1
        }

        fn consume(&mut self, queue: actinic::util::Queue<u64>) {
            while queue.get().is_ok() {}
        }
    }

    impl Drop for Holder {
        fn drop(&mut self) {
            self.work(20);
            let _ = std::fs::remove_file(&self.0);
        }
    }

    let rt = Runtime::current().unwrap();
    let queue = actinic::util::Queue::new(1);
    let hold = |round| {
        let supervisor = rt.supervisor().start().unwrap();
        let holder = Holder::options().resource("seat", 2).supervisor(&supervisor).remote(std::process::id());
        let answer = holder.work(0_u64).get().unwrap();
        match round % 4 {
            0 => holder.kill(),
            1 => drop(holder.work(20_u64)),
            2 => {
                holder.consume(&queue);
                for item in 0..2 {
                    queue.put(item).unwrap();
                }
                holder.kill();
                while queue.get_timeout(Duration::ZERO).is_ok() {}
            }
            _ => drop(holder.stop()),
        }
        supervisor.stop();
        actinic::put(answer).unwrap()
    };
    (0..count).map(hold).collect()
}

pub(crate) fn kills_of_busy_actors(count: u64) -> Vec<ObjectRef<u64>> {
    #[remote]
    struct Busy;

    #[remote]
    impl Busy {
        fn new() -> Self {
            Self
        }

        fn wait_for_removal(&mut self, file: std::path::PathBuf) {
            while file.exists() {
                std::thread::sleep(Duration::from_millis(2));
            }
        }
    }

    let gate = std::env::temp_dir().join(format!("actinic-model-{}-gate", std::process::id()));
    std::fs::write(&gate, "").unwrap();
    let actors: Vec<_> = (0..count).map(|_| Busy::remote()).collect();
    let files = || [Default::default(), gate.clone(), gate.clone()];
    let calls: Vec<_> = actors.iter().map(|actor| files().map(|file| actor.wait_for_removal(file))).collect();
    for [first, ..] in &calls {
        first.get_timeout(Duration::from_secs(60)).unwrap();
    }
    for actor in &actors {
        actor.kill();
    }
    // The last call fails while the one before it still runs.
    let answers = calls.iter().map(|[.., last]| actinic::put(u64::from(last.get().is_err())).unwrap()).collect();
    std::fs::remove_file(&gate).unwrap();
    answers
}

pub(crate) fn oversized_pools(count: u64) -> Vec<ObjectRef<u64>> {
    #[remote]
    struct Seated;

    #[remote]
    impl Seated {
        fn new() -> Self {
            Self
        }

        fn one(&self) -> u64 {
            1
        }
    }

    let actors: Vec<_> = (0..4).map(|_| Seated::options().resource("seat", 2).remote()).collect();
    let mut pool = actinic::util::ActorPool::new(actors.clone());
    let answers =
        pool.map(0..count, |actor, _| actor.one()).map(|answer| actinic::put(answer.unwrap()).unwrap()).collect();
    for actor in &actors {
        actor.kill();
    }
    answers
}

pub(crate) fn other_runtimes(count: u64) -> Vec<ObjectRef<u64>> {
    #[remote]
    fn node_of_task() -> String {
        Runtime::current().unwrap().node_id().to_string()
    }

    let rt = Runtime::current().unwrap();
    let counter = Counter::remote();
    let queue = actinic::util::Queue::new(0);
    let in_other = || {
        let other = Runtime::builder().num_cpus(1).init().unwrap();
        let node = {
            let _entered = rt.enter();
            node_of_task.remote()
        };
        assert_ne!(node.get().unwrap(), other.node_id().to_string());
        assert!(Counter::remote() != counter);
        let supervisors = [&rt, &other].map(|rt| rt.supervisor().start().unwrap());
        assert_ne!(supervisors[0].id(), supervisors[1].id());
        for supervisor in &supervisors {
            supervisor.stop();
        }
        queue.put(vec![1_u64; 30_000]).unwrap();
        (0..count).map(|_| counter.add()).collect()
    };
    let answers = std::thread::scope(|scope| scope.spawn(in_other).join().unwrap());
    assert_eq!(queue.get().unwrap().len(), 30_000);
    answers
}

pub(crate) fn names_after_huge_panics(count: u64) -> Vec<ObjectRef<u64>> {
    #[remote]
    struct Verbose;

    #[remote]
    impl Verbose {
        fn new() -> Self {
            Self
        }

        fn panics(&mut self) {
            panic!("{}", "long ".repeat(300_000));
        }
    }

    let name = format!("verbose {:?}", std::thread::current().id());
    let use_name = |_| {
        let actor = Verbose::options().name(&name).remote();
        let error = actor.panics().get().unwrap_err();
        actor.watch().get().unwrap();
        actinic::put(u64::from(error.to_string().contains("long long"))).unwrap()
    };
    (0..count).map(use_name).collect()
}

pub(crate) fn repeated_replays(count: u64) -> Vec<ObjectRef<u64>> {
    use std::{ffi::OsString, os::unix::ffi::OsStringExt, path::PathBuf};

    #[remote(max_restarts = 2, checkpoint_every = 3, replay_calls = true)]
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Watcher(Vec<PathBuf>);

    #[remote]
    impl Watcher {
        fn new() -> Self {
            Self(Vec::new())
        }

        /// serde cannot encode this path.
        fn add_path(&mut self) {
            self.0.push(OsString::from_vec(vec![0xff]).into());
            WatcherHandle::current().unwrap().start_timer("expiry", Duration::from_secs(3_600), |me| me.take_paths());
        }

        fn take_paths(&mut self) -> usize {
            std::mem::take(&mut self.0).len()
        }

        fn has_timer(&self) -> bool {
            WatcherHandle::current().unwrap().cancel_timer("expiry")
        }

        fn panics(&mut self) {
            panic!("on purpose");
        }
    }

    let keeps_all = |_| {
        let actor = Watcher::remote();
        for _ in 0..5 {
            drop(actor.add_path());
        }
        let (_, paths, _, has_timer) = (actor.panics(), actor.take_paths(), actor.panics(), actor.has_timer());
        actinic::put(u64::from(paths.get() == Ok(5) && has_timer.get() == Ok(true))).unwrap()
    };
    (0..count).map(keeps_all).collect()
}

pub(crate) fn kills_of_starting_actors(count: u64) -> Vec<ObjectRef<u64>> {
    use actinic::util::Queue;

    #[remote]
    struct Starter;

    #[remote]
    impl Starter {
        fn new(begun: Queue<()>, items: Queue<u64>) -> Self {
            let bundles = vec![ResourceSet::new().with("licence", 0.01)];
            Runtime::current().unwrap().placement_group(bundles, PlacementStrategy::Pack).unwrap();
            let _ = (begun.put(()), items.get());
            Self
        }
    }

    let begun = Queue::new(0);
    let items = Queue::new(0);
    let keeps_item = |_| {
        let actor = Starter::options().in_process(true).remote(&begun, &items);
        begun.get().unwrap();
        actor.kill();
        items.put(1).unwrap();
        actinic::put(items.get().unwrap()).unwrap()
    };
    (0..count).map(keeps_item).collect()
}

pub(crate) fn kills_of_blocked_actors(count: u64) -> Vec<ObjectRef<u64>> {
    use actinic::util::Queue;

    #[remote]
    struct Blocked;

    #[remote]
    impl Blocked {
        fn new(begun: Queue<()>, awaited: Vec<ObjectRef<u64>>) -> Self {
            Self.wait(begun, awaited);
            Self
        }

        fn wait(&self, begun: Queue<()>, awaited: Vec<ObjectRef<u64>>) {
            for object in &awaited {
                drop((begun.put(()), object.get()));
            }
        }

        async fn never(&self) -> u64 {
            std::future::pending().await
        }
    }

    let begun = Queue::new(0);
    let nothing = Vec::<ObjectRef<u64>>::new();
    let source = Blocked::remote(&begun, nothing.clone());
    let never = vec![source.never()];
    let block = |round| {
        let in_constructor = if round % 2 == 0 { &never } else { &nothing };
        let actor = Blocked::options().in_process(true).remote(&begun, in_constructor.clone());
        let call = actor.wait(&begun, never.clone());
        begun.get().unwrap();
        actor.kill();
        call
    };
    let calls: Vec<_> = (0..count).map(block).collect();
    let answers = calls.iter().map(|call| actinic::put(call.get().map_or(1, |()| 1)).unwrap()).collect();
    source.kill();
    answers
}

pub(crate) fn cancels_of_stages(count: u64) -> Vec<ObjectRef<u64>> {
    use actinic::util::Queue;

    /// Returns the number of items that it has taken and could not put.
    #[remote(num_cpus = 0)]
    fn stage(input: Queue<u64>, output: Queue<u64>) -> usize {
        while let Ok(item) = input.get() {
            if output.put(item).is_err() {
                return 1;
            }
        }
        0
    }

    let keeps_items = |round| {
        let bound = round as usize % 2;
        let input = Queue::new(0);
        let output = Queue::new(bound);
        for item in 0..20 {
            input.put(item).unwrap();
        }
        let task = stage.remote(&input, &output);
        for _ in 0..3 {
            output.get().unwrap();
        }
        Runtime::current().unwrap().interrupt(&task);
        let refused = task.get().unwrap();
        let left = input.len().unwrap() + output.len().unwrap();
        let is_right = refused <= bound && left + refused == 17;
        actinic::put(u64::from(is_right)).unwrap()
    };
    (0..count).map(keeps_items).collect()
}
