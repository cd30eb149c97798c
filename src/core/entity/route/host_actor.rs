//! `EntityHost`: the actor through which a [member](super::member) takes part in a cluster, and the component that renews the
//! member's lease.

use std::{
    sync::{atomic::Ordering, Arc},
    time::{Duration, Instant},
};

use actinic_actors::{
    entities::{
        component::{Component, Next},
        core::{
            directory::{self as core, Directory},
            lease::{with_margin, LeaseCore, LEASE},
        },
    },
    protocol::CancelMode,
    runtime::{cancel, context, engine::Engine, observer::Ending, task::TaskKind, task_registry},
};

use crate::entity::{
    pace,
    record::wire::Outcome,
    route::{
        directory::{self, Roster},
        keeper::own_build,
        member::{Member, Request},
        system::{self, Access, EntitySystem},
    },
};
use crate::{
    error::{Error, Result},
    remote,
    storage::StorageUrl,
    Reply,
};

/// The time between two reads of the directory.
const TICK: Duration = Duration::from_millis(100);

#[remote]
pub(crate) struct EntityHost {
    member: Arc<Member>,
}

#[remote(id = "actinic::entity::host_actor::EntityHost")]
impl EntityHost {
    /// `peers` is the number of hosts that the job starts together, including this one.
    fn new(url: StorageUrl, peers: usize) -> Result<Self> {
        let engine = context::with_thread(|thread| thread.engine().clone())?;
        let needs_cluster = || Error::Unsupported("a host of entities needs a cluster".to_owned());
        let task_kind = context::current_task().map(|task| task.head().kind());
        let access = system::access(&engine)?;
        let Some(TaskKind::Creation(actor)) = task_kind else { return Err(needs_cluster()) };
        let Access::Routed(client) = access else { return Err(needs_cluster()) };
        let cluster = engine.config.cluster.as_ref().ok_or_else(needs_cluster)?;
        let build = own_build(&engine);
        let release = directory::release_of_environment().unwrap_or_else(|| directory::release_of(build.executable));
        let entry = core::Member {
            node: cluster.me().node,
            build,
            ..directory::entry(actor, engine.config.job, &url, release)
        };
        let member = Member::start(&engine, client, url, (&entry, Roster::ControlStore), peers)?;
        // The state is built early, so that its drop closes the host if the start fails.
        let state = Self { member };
        let member = state.member.clone();
        member.host.open()?;
        directory::update(&engine, |directory| directory.join(entry.clone()))?;
        member.serve(&engine);
        EntitySystem::of(&engine).first_member.get_or_init(|| member.clone());
        pace::start(&engine, "lease", &Arc::default(), Renewal { member, core: LeaseCore::new(actor) })?;
        Ok(state)
    }

    fn call(&mut self, request: Request, reply: Reply<Outcome>) {
        self.member.host.wait_for_room();
        let waiter = context::current_task().as_ref().map(Arc::downgrade);
        self.member.receive(request, waiter, |outcome| reply.send(outcome));
    }

    /// Does nothing. The call makes this process known to the caller.
    fn ping(&mut self) {}

    /// Stops waiting for peers, since a host that was started together with this host has ended, or its node is leaving.
    fn expect_no_peers(&mut self) {
        self.member.peers.store(0, Ordering::Relaxed);
    }

    fn close_to_clients(&mut self) {
        self.member.close_to_clients();
    }

    fn cancel(&mut self, partition: u16, id: (u128, u64), mode: CancelMode) {
        self.member.cancel(partition, id, mode);
    }

    fn withdraw(&mut self, partition: u16, id: (u128, u64)) {
        if let Some(call) = &self.member.recall(partition, id) {
            cancel::on_caller_left(call);
        }
    }
}

impl Drop for EntityHost {
    fn drop(&mut self) {
        const REASON: &str = "its host has ended";
        // The calls are reported as abandoned, not as failed: either their job is ending, or their senders will repeat them.
        if let Some(engine) = self.member.host.engine() {
            for call in &task_registry::snapshot(engine.tag) {
                let TaskKind::Method(actor) = call.head().kind() else { continue };
                let is_of_entity = engine.actors.get(actor).is_some_and(|cell| cell.companion().is_some());
                if is_of_entity {
                    engine.observer.on_end_elsewhere(call.head(), Ending::Abandoned(REASON));
                }
            }
        }
        self.member.end(REASON, Instant::now() + LEASE);
    }
}

/// Renews the lease of a member, and removes the member's successor from the directory when the successor is dead.
struct Renewal {
    member: Arc<Member>,
    core: LeaseCore,
}

impl Component for Renewal {
    fn step(&mut self, engine: &Arc<Engine>) -> Next {
        let Self { member, core } = self;
        if member.has_ended() || engine.is_down() {
            if let Some(cell) = engine.actors.get(member.actor) {
                cell.stop();
            }
            return Next::End;
        }
        let began = pace::lease_time();
        let Ok(directory) = directory::read(engine).map(Arc::<Directory>::new) else { return Next::Sleep(TICK) };
        let now = pace::lease_time();
        let assumed_end = |_| now + with_margin(LEASE);
        let Some(view) = core.on_read((began, now), directory.clone(), LEASE, assumed_end) else {
            member.host.close("its host has left the cluster", Instant::now());
            // The next step finds that the member has ended, and stops its actor.
            return Next::Now;
        };
        member.on_view(view);
        if let Some(successor) = directory.successor(member.actor)
            && directory::is_dead(engine, successor).unwrap_or(false)
        {
            let removed = directory::update(engine, |directory| directory.remove(successor.actor));
            if removed.is_ok() {
                return Next::Now;
            }
        }
        Next::Sleep(TICK)
    }
}
