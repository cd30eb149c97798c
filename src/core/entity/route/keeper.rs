//! `Keeper`: keeps one host of its job on each node of a cluster. It runs in the driver, which owns the hosts.
//!
//! An autoscaled node gets a host only if there is no other node. With a host, the node would never be idle, and each scaling would move
//! partitions.

use std::{
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, OnceLock,
    },
    time::{Duration, Instant},
};

use actinic_actors::{
    core_worker::CoreWorker,
    entities::{
        component::{Component, Next},
        core::directory::{Build, Member},
    },
    error::TaskError,
    options::SchedulingStrategy,
    protocol::INSTANCE_LABEL,
    runtime::{drain::let_all_end, engine::Engine, shutdown::wait_until},
    sorted::{SortedMap, SortedSet},
    supervision::Exit,
};
use actinic_gcs::{JobId, NodeId};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    directory::{self, NAMESPACE},
    system::EntitySystem,
};
use crate::{
    entity::{
        class, pace,
        route::host_actor::{EntityHost, EntityHostHandle},
        warning::warn,
    },
    error::{Error, Result},
    storage::{Role, Storage, StorageUrl},
    ObjectRef,
};

/// The time between two checks of the nodes.
const TICK: Duration = Duration::from_millis(250);
/// The longest wait before a host is started again on a node where it keeps failing.
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The longest time that a new job waits to take over the partitions of an older build.
const TAKEOVER_WAIT: Duration = Duration::from_secs(10);

struct Started {
    host: EntityHostHandle,
    at: Instant,
    /// The minimum time until the next start on this node.
    backoff: Duration,
    /// Whether the host may wait for other hosts before it takes partitions.
    has_peers: bool,
}

pub(super) struct Keeper {
    /// `None` if the job hosts no entities.
    url: Option<StorageUrl>,
    hosts: Mutex<SortedMap<NodeId, Started>>,
    /// Set in a drain. The requests of this process may delay a move to another job until this time. `None` means no limit.
    requests_until: OnceLock<Option<Instant>>,
    is_closed: AtomicBool,
}

/// The component of a keeper.
struct Rounds {
    keeper: Arc<Keeper>,
    /// Whether the directory has yet to list this job among the jobs with a keeper.
    must_record: bool,
}

impl Component for Rounds {
    fn step(&mut self, engine: &Arc<Engine>) -> Next {
        let Self { keeper, must_record } = self;
        if keeper.is_closed.load(Ordering::Acquire) || engine.is_down() {
            return Next::End;
        }
        if *must_record {
            let updated = directory::update(engine, |directory| directory.keep(engine.config.job));
            *must_record = updated.is_err();
        }
        // After a failure, such as an election in the control store, the next tick tries again.
        let _ = keeper.tick(engine);
        // Another job can start during a drain, so each tick of a drain tries to hand over.
        let is_draining = keeper.requests_until.get().is_some();
        if is_draining && keeper.may_hand_over(engine) {
            keeper.hand_over(engine);
        }
        Next::Sleep(TICK)
    }
}

/// The names of the classes that the program defines.
pub(super) fn class_names() -> SortedSet<String> {
    class::of_program().map(|class| class.name.to_owned()).collect()
}

pub(crate) fn own_build(engine: &Arc<Engine>) -> Build {
    let class_count = class::of_program().count();
    let executable = match CoreWorker::of(engine) {
        Some(core) if class_count > 0 => xxh3_64(&core.link.executable().0),
        _ => 0,
    };
    Build {
        class_count,
        versions: class::of_program().map(|class| u64::from(class.version())).sum(),
        interface: class::of_program().map(class::EntityType::interface_hash).fold(0, u64::wrapping_add),
        executable,
    }
}

impl Keeper {
    /// Waits while an older build hosts entities, since the older build may lack methods of this build.
    pub(super) fn wait_for_takeover(engine: &Arc<Engine>) {
        let build = own_build(engine);
        let is_done = || {
            let Ok(directory) = directory::read(engine) else { return false };
            directory.selected().is_some() || !directory.has_older_owner(build)
        };
        let is_in_time = wait_until(Some(Instant::now() + TAKEOVER_WAIT), is_done);
        if !is_in_time {
            warn(|| {
                "an older build still hosts entities; until they move, calls of new methods and versions fail"
                    .to_owned()
            });
        }
    }

    /// Checks that the storage can be opened, and that the running jobs of the namespace belong to the same application.
    pub(crate) fn check(engine: &Arc<Engine>, url: &StorageUrl) -> Result<()> {
        let storage: Arc<dyn Storage> = url.open(engine, Role::Driver)?.into();
        crate::entity::record::rows::check_format(&*storage, url)?;
        let has_successor = Self::successor(engine).is_some();
        crate::entity::store::schema::check(engine, &storage, url, has_successor)?;
        crate::entity::class::table::prepare(&*storage)?;
        let classes = class_names();
        let current = directory::read(engine)?;
        for member in current.members.iter().filter(|member| !member.is_leaving) {
            let difference = if member.storage != url.to_string() {
                format!("in the storage {}", member.storage)
            } else if !member.classes.is_subset(&classes) && !classes.is_subset(&member.classes) {
                format!("of other classes: {:?}", member.classes)
            } else {
                continue;
            };
            let is_dead = directory::is_dead(engine, member)?;
            if !is_dead {
                let hint = format!(
                    "job {} has entities in this namespace {difference}; end that job, or set another namespace",
                    member.job
                );
                return Err(Error::Setting { name: "namespace", value: engine.config.kv_namespace.clone(), hint });
            }
        }
        Ok(())
    }

    pub(crate) fn start(engine: &Arc<Engine>, url: Option<StorageUrl>) -> Result<Arc<Self>, TaskError> {
        let keeper = Arc::new(Self {
            url,
            hosts: Mutex::default(),
            requests_until: OnceLock::new(),
            is_closed: AtomicBool::new(false),
        });
        let is_driver = engine.config.cluster.as_ref().is_some_and(|cluster| cluster.is_driver());
        // Only a driver records its job in the directory.
        pace::start(engine, "keeper", &Arc::default(), Rounds { keeper: keeper.clone(), must_record: is_driver })?;
        Ok(keeper)
    }

    fn tick(&self, engine: &Arc<Engine>) -> Result<()> {
        let Some(core) = CoreWorker::of(engine) else { return Ok(()) };
        let Some(url) = &self.url else { return Ok(()) };
        let nodes = core.link.status()?.nodes;
        let (draining, staying): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| node.load.draining.is_some());
        let mut hosts = self.hosts.lock();
        let is_lost = |(id, started): (&NodeId, &Started)| {
            started.host.is_dead() || staying.iter().all(|node| node.spec.id != *id)
        };
        if hosts.iter().any(is_lost) {
            let mut waiting = Vec::new();
            for started in hosts.values_mut() {
                if started.has_peers && !started.host.is_dead() {
                    waiting.push(started.host.clone());
                }
                started.has_peers = false;
            }
            Self::call_hosts(engine, waiting, EntityHostHandle::expect_no_peers);
        }
        if self.is_closed.load(Ordering::Acquire) || engine.actors.port.is_ending() {
            return Ok(());
        }
        let (autoscaled, lasting): (Vec<_>, Vec<_>) =
            staying.iter().partition(|node| node.spec.labels.contains_key(INSTANCE_LABEL));
        let chosen = if lasting.is_empty() { autoscaled } else { lasting };
        // A later host must not wait for peers: one of them may leave meanwhile.
        let peers = if hosts.is_empty() { chosen.len() } else { 1 };
        let exists = |id: &NodeId| staying.iter().chain(&draining).any(|node| node.spec.id == *id);
        hosts.retain(|id, _| exists(id));
        for id in chosen.iter().map(|node| node.spec.id) {
            let mut backoff = TICK;
            if let Some(started) = hosts.get(&id) {
                if !started.host.is_dead() || started.at.elapsed() < started.backoff {
                    continue;
                }
                let keeps_failing = started.at.elapsed() < 2 * BACKOFF_MAX;
                if keeps_failing {
                    backoff = (2 * started.backoff).min(BACKOFF_MAX);
                }
            }
            let host = Self::start_host(engine, url, id, peers);
            hosts.insert(id, Started { host, at: Instant::now(), backoff, has_peers: peers > 1 });
        }
        if let Some(cluster) = &engine.config.cluster {
            cluster.flush();
        }
        if !draining.is_empty() && !staying.is_empty() {
            let must_leave = |member: &&mut Member| draining.iter().any(|node| node.spec.id == member.node);
            directory::update(engine, |directory| {
                for member in directory.members.iter_mut().filter(must_leave) {
                    member.is_leaving = true;
                }
            })?;
        }
        Ok(())
    }

    fn start_host(engine: &Engine, url: &StorageUrl, node: NodeId, peers: usize) -> EntityHostHandle {
        let name = format!("job {} on node {}", engine.config.job, node.short());
        let strategy = SchedulingStrategy::NodeAffinity { node, soft: false };
        let options =
            EntityHost::options().namespace(NAMESPACE).name(name).get_if_exists(true).scheduling_strategy(strategy);
        let host = options.remote(url.clone(), peers);
        host.after_death(move |exit| {
            if let Exit::Failed(reason) = exit {
                warn(|| format!("node {} cannot host entities: {reason}", node.short()));
            }
        });
        host
    }

    /// If another job stays, the partitions move to that job's hosts, since that job's calls would keep the hosts of this job busy.
    /// A move drops kept replies, so the requests of this process first get half of the drain's time to finish.
    pub(crate) fn begin_drain(&self, engine: &Arc<Engine>, until: Option<Instant>) {
        let now = Instant::now();
        let halfway = until.map(|until| now + until.saturating_duration_since(now) / 2);
        let _ = self.requests_until.set(halfway);
        if Self::successor(engine).is_some() {
            wait_until(None, || self.may_hand_over(engine));
        }
        self.hand_over(engine);
        // Ping the hosts: a drain reaches only processes that have received a call, and a host may have run nothing but reminders.
        Self::call_hosts(engine, self.hosts(), EntityHostHandle::ping);
    }

    /// Another job of the namespace with a host that stays.
    fn successor(engine: &Engine) -> Option<JobId> {
        let is_alive = |member: &Member| matches!(directory::is_dead(engine, member), Ok(false));
        let stays = |member: &Member| member.job != engine.config.job && !member.is_leaving && is_alive(member);
        let current = directory::read(engine).ok()?;
        current.members.into_iter().find(stays).map(|member| member.job)
    }

    fn may_hand_over(&self, engine: &Arc<Engine>) -> bool {
        let is_late = match self.requests_until.get() {
            Some(Some(until)) => Instant::now() >= *until,
            _ => false,
        };
        is_late || self.url.is_none() || !EntitySystem::of(engine).has_requests()
    }

    /// Passes the partitions to a successor. If there is no successor, closes the hosts to clients.
    fn hand_over(&self, engine: &Arc<Engine>) {
        let job = engine.config.job;
        let successor = Self::successor(engine);
        let mut has_closed = false;
        let updated = directory::update(engine, |directory| {
            if let Some(successor) = &successor {
                directory.hand_over(job, *successor);
            }
            has_closed = directory.close(job);
        });
        if updated.is_ok_and(|directory| directory.dependents.contains(&job)) {
            self.is_closed.store(true, Ordering::Release);
        } else if has_closed {
            Self::call_hosts(engine, self.hosts(), EntityHostHandle::close_to_clients);
        }
    }

    /// Calls the hosts from a callback, since a drain would refuse calls from this thread.
    fn call_hosts(engine: &Arc<Engine>, hosts: Vec<EntityHostHandle>, call: fn(&EntityHostHandle) -> ObjectRef<()>) {
        if hosts.is_empty() {
            return;
        }
        engine.call_back("the keeper of entities", move |engine| {
            for host in &hosts {
                drop(call(host));
            }
            if let Some(cluster) = &engine.config.cluster {
                cluster.flush();
            }
        });
    }

    fn hosts(&self) -> Vec<EntityHostHandle> {
        self.hosts.lock().values().map(|started| started.host.clone()).collect()
    }

    /// Tries to mark the hosts of this job as leaving, and returns whether they leave. They stay while another job's drain needs them.
    fn try_leave(&self, engine: &Arc<Engine>, until: Option<Instant>) -> bool {
        let job = engine.config.job;
        let may_be_running = |job: &JobId| !directory::has_ended(engine, *job).unwrap_or(false);
        self.hand_over(engine);
        let updated = directory::update(engine, |directory| directory.dependents.retain(may_be_running));
        let is_free = updated.is_ok_and(|directory| !directory.is_needed(job));
        // Passivate only after the check of `is_free`, since the last calls of a dependent job can activate entities.
        let have_all_ended = let_all_end(engine, until);
        if !have_all_ended || !is_free {
            return false;
        }
        let updated = directory::update(engine, |directory| directory.leave_unless_needed(job));
        updated.is_ok_and(|directory| !directory.is_needed(job))
    }

    /// Makes the hosts of this job passivate their entities, release their partitions and end. Returns whether they have ended by `until`.
    pub(crate) fn drain(&self, engine: &Arc<Engine>, until: Option<Instant>) -> bool {
        let is_leaving = wait_until(until, || self.try_leave(engine, until));
        if !is_leaving {
            return false;
        }
        self.is_closed.store(true, Ordering::Release);
        let hosts = self.hosts();
        wait_until(until, || {
            // The update is repeated, since a host can join late.
            let _ = directory::update(engine, |directory| directory.leave(engine.config.job));
            hosts.iter().all(|host| host.is_dead())
        })
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        let Some(mut hosts) = self.hosts.try_lock_for(TICK) else { return };
        let started = std::mem::take(&mut *hosts);
        drop(hosts);
        drop(started);
    }
}
