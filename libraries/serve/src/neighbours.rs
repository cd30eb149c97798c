//! Passes the reports of the deployments of one runtime to each other, with the resources of its cluster.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use actinic::{Data, NodeId};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::sleep};

use crate::{core::Usage, router::Router};

const TICK: Duration = Duration::from_millis(250);

/// The node of a deployment's runtime, and the address of its router.
type Key = (NodeId, usize);
type Usages = BTreeMap<Key, Usage>;

static USAGES: Mutex<Usages> = Mutex::new(BTreeMap::new());

/// The entry of one deployment in [`USAGES`].
struct Listing(Key);

impl Drop for Listing {
    fn drop(&mut self) {
        USAGES.lock().remove(&self.0);
    }
}

impl Listing {
    fn of_runtime<'a>(&self, all: &'a Usages) -> impl Iterator<Item = (&'a Key, &'a Usage)> + use<'a> {
        let Self((node, _)) = *self;
        all.range((node, 0)..=(node, usize::MAX))
    }

    fn has_claims(&self, all: &Usages) -> bool {
        self.of_runtime(all).any(|(_, usage)| !usage.claims.is_empty())
    }

    fn others<'a>(&self, all: &'a Usages) -> Vec<&'a Usage> {
        self.of_runtime(all).filter(|(key, _)| **key != self.0).map(|(_, usage)| usage).collect()
    }
}

/// Runs as long as the controller. It queries the cluster only while a claim waits.
pub(crate) async fn run<Q: Data, R: Data>(router: Arc<Router<Q, R>>) {
    let key = (router.rt.node_id(), Arc::as_ptr(&router) as usize);
    let listing = Listing(key);
    loop {
        sleep(TICK).await;
        let has_claims = listing.has_claims(&USAGES.lock());
        let (total, room) = if has_claims {
            let rt = router.rt.clone();
            let query = spawn_blocking(move || (rt.cluster_resources(), rt.available_resources_per_node()));
            query.await.unwrap_or_default()
        } else {
            Default::default()
        };
        router.decide(|state, now, effects| {
            // The decision and the report happen under one lock, so that only one deployment gives way.
            let mut all = USAGES.lock();
            state.core.on_neighbours(now, &listing.others(&all), &room, effects);
            state.core.on_shortage(now, total, &room, effects);
            all.insert(key, state.core.usage(now));
        });
    }
}
