//! An entity that is not durable, and two replicas between which it can move.

use std::{path::Path, time::Instant};

use actinic::{prelude::*, service::Service};
use serde::{Deserialize, Serialize};

use super::calls::SECRET;

#[remote(entity)]
#[derive(Serialize, Deserialize)]
pub(crate) struct Basket(Vec<String>);

#[remote]
impl Basket {
    fn new(_owner: String) -> Self {
        Self(Vec::new())
    }

    fn add(&mut self, item: String) -> Vec<String> {
        self.0.push(item);
        self.0.clone()
    }
}

pub(crate) fn replica(folder: &Path, release: &str) -> Runtime {
    let builder = Runtime::builder().num_cpus(2).storage(format!("folder:{}", folder.display()));
    builder.replica("127.0.0.1:0", SECRET).release(release).init().unwrap()
}

/// Returns when the replica of this release has all partitions.
pub(crate) fn move_all_to(rt: &Runtime, release: &str) {
    let service = Service::of(rt);
    service.select(release, 100).unwrap();
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let status = service.status().unwrap();
        if status.is_settled && status.replicas.iter().any(|own| own.release == release && own.partitions == 128) {
            return;
        }
        assert!(Instant::now() < deadline, "the partitions do not move to {release}: {status:?}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

pub(crate) fn add_to_basket(rt: &Runtime, item: &str) -> Vec<String> {
    let _current = rt.enter();
    rt.get(Basket::of("ada").add(item)).unwrap()
}
