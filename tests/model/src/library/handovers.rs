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
    }

    let rt = Runtime::current().unwrap();
    let all = vec![ResourceSet::new().with("CPU", 1.0); rt.cluster_resources().of("CPU").units() as usize];
    let group = rt.placement_group(all, PlacementStrategy::Pack).unwrap();
    let parent = Parent::options().num_cpus(1).placement_group(&group, 0).remote();
    let answers = (0..count).map(|_| actinic::put(parent.waits().get().unwrap()).unwrap()).collect();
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
            std::fs::File::create_new(&file).expect("the former holder is dropped");
            Self(file)
        }

        fn work(&mut self, ms: u64) -> u64 {
            std::thread::sleep(Duration::from_millis(ms));
            1
        }
    }

    impl Drop for Holder {
        fn drop(&mut self) {
            self.work(20);
            let _ = std::fs::remove_file(&self.0);
        }
    }

    let rt = Runtime::current().unwrap();
    let hold = |round| {
        let supervisor = rt.supervisor().start().unwrap();
        let holder = Holder::options().resource("seat", 2).supervisor(&supervisor).remote(std::process::id());
        let answer = holder.work(0_u64).get().unwrap();
        match round % 3 {
            0 => holder.kill(),
            1 => drop(holder.work(20_u64)),
            _ => drop(holder.stop()),
        }
        supervisor.stop();
        actinic::put(answer).unwrap()
    };
    (0..count).map(hold).collect()
}
