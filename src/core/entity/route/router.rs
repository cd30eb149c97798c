//! `Router`: the component that finds the hosts for the waiting requests of a [client](super::client).

use std::{sync::Arc, time::Duration};

use actinic_actors::{
    entities::{
        component::{Component, Next},
        core::directory::Directory,
    },
    runtime::engine::Engine,
    sorted::SortedMap,
};
use actinic_gcs::ActorId;

use super::{
    client::{Client, Peer},
    directory,
    system::EntitySystem,
};
use crate::entity::{pace, route::host_actor::EntityHostHandle};

/// The time between two looks at the directory while requests wait.
const TICK: Duration = Duration::from_millis(10);
/// How long a process avoids the hosts of an older build. The time is limited, since the moves of those hosts may wait for this process.
const UPGRADE_WAIT: Duration = Duration::from_secs(5);
/// How long a worker waits for the driver to start hosts.
const KEEPER_WAIT: Duration = Duration::from_secs(1);
/// The time between two searches for requests that have waited too long.
const EXPIRE_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Router {
    client: Arc<Client>,
    /// The handles of the hosts, used only on a cluster. `None` if a host cannot be reached.
    hosts: SortedMap<ActorId, Option<EntityHostHandle>>,
    waits_since: Option<Duration>,
    /// When the router has first avoided a host of an older build.
    avoids_since: Option<Duration>,
    /// The time of the latest search for requests that have waited too long.
    expired_at: Duration,
}

impl Router {
    pub(crate) fn new(client: Arc<Client>) -> Self {
        Self { client, hosts: SortedMap::new(), waits_since: None, avoids_since: None, expired_at: pace::lease_time() }
    }

    fn peer(&mut self, engine: &Arc<Engine>, directory: &Directory, host: ActorId) -> Option<Peer> {
        if let Some(replica) = &self.client.replica {
            let member = directory.member(host)?;
            return replica.exchange.link_to(replica.job, member).map(Peer::Replica);
        }
        let handle = self.hosts.entry(host).or_insert_with(|| directory::handle_of(engine, host));
        handle.clone().map(Peer::Actor)
    }

    fn route(&mut self, engine: &Arc<Engine>, partitions: &[u16], now: Duration) {
        let (job, directory) = match &self.client.replica {
            Some(replica) => (replica.job, replica.roster.latest()),
            None => {
                let Ok(directory) = directory::read(engine) else { return };
                (engine.config.job, Arc::new(directory))
            }
        };
        self.hosts.retain(|host, handle| {
            directory.member(*host).is_some() && handle.as_ref().is_some_and(|handle| !handle.is_dead())
        });
        for partition in partitions {
            let Some(owner) = directory.route(job.origin(), *partition) else { continue };
            if directory.is_outdated_for(job, owner.actor) {
                let avoids_since = *self.avoids_since.get_or_insert(now);
                if now - avoids_since < UPGRADE_WAIT {
                    continue;
                }
            }
            if let Some(peer) = self.peer(engine, &directory, owner.actor) {
                self.client.on_route(*partition, &(peer, owner.generation));
            }
        }
        // The rest applies only to a cluster.
        let Some(cluster) = &engine.config.cluster else { return };
        cluster.flush();
        let waits_since = *self.waits_since.get_or_insert(now);
        // The driver has started no hosts, so this worker starts them. That happens if entities, such as topics, are used only by workers.
        if now - waits_since > KEEPER_WAIT && !directory.kept_jobs.contains(&job.origin()) {
            let _ = EntitySystem::of(engine).keeper(engine);
        }
    }
}

impl Component for Router {
    fn step(&mut self, engine: &Arc<Engine>) -> Next {
        if self.client.is_closed() || engine.is_down() {
            return Next::End;
        }
        let Some(partitions) = self.client.without_route() else {
            self.waits_since = None;
            return Next::RING;
        };
        let now = pace::lease_time();
        if !partitions.is_empty() {
            self.route(engine, &partitions, now);
        }
        if now - self.expired_at > EXPIRE_EVERY {
            self.expired_at = now;
            self.client.expire(now);
        }
        Next::Sleep(TICK)
    }
}
