//! Tells each deployment what the other deployments of its runtime use, and which resources the cluster has.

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
    /// The entries of all deployments in the same runtime, including this deployment.
    fn of_runtime<'a>(&self, usages: &'a Usages) -> impl Iterator<Item = (&'a Key, &'a Usage)> + use<'a> {
        let Self((node, _)) = *self;
        usages.range((node, 0)..=(node, usize::MAX))
    }

    fn has_claims(&self, usages: &Usages) -> bool {
        self.of_runtime(usages).any(|(_, usage)| !usage.claims.is_empty())
    }

    fn others<'a>(&self, usages: &'a Usages) -> Vec<&'a Usage> {
        let Self(own_key) = self;
        self.of_runtime(usages).filter(|(key, _)| *key != own_key).map(|(_, usage)| usage).collect()
    }
}

/// Runs as long as the controller. It queries the cluster only while a deployment of the runtime waits for resources.
pub(crate) async fn run<Q: Data, R: Data>(router: Arc<Router<Q, R>>) {
    let key = (router.rt.node_id(), Arc::as_ptr(&router) as usize);
    let listing = Listing(key);
    loop {
        sleep(TICK).await;
        let has_claims = listing.has_claims(&USAGES.lock());
        // Without a query, or after a failed one, `total` and `room` are empty. The core then takes no step that needs them.
        let (total, room) = if has_claims {
            let rt = router.rt.clone();
            let query = spawn_blocking(move || (rt.cluster_resources(), rt.available_resources_per_node()));
            query.await.unwrap_or_default()
        } else {
            Default::default()
        };
        router.decide(|state, now, effects| {
            // The decision and the report happen under one lock, so that only one deployment gives way.
            let mut usages = USAGES.lock();
            state.core.on_neighbours(now, &listing.others(&usages), &room, effects);
            state.core.on_shortage(now, total, &room, effects);
            usages.insert(key, state.core.usage(now));
        });
    }
}
