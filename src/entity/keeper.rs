//! `Keeper`: keeps one host of its job on each node of a cluster. It runs in the driver, which owns the hosts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        atomic::{AtomicBool, Ordering},
        Arc, OnceLock,
    },
    time::{Duration, Instant},
};

use actinic_actors::{
    core_worker::CoreWorker,
    error::TaskError,
    options::SchedulingStrategy,
    runtime::{
        engine::Engine,
        shutdown::{let_all_end, wait_until},
    },
    supervision::Exit,
};
use actinic_gcs::NodeId;
use parking_lot::Mutex;

use super::{
    class,
    directory::{self, core::Member, NAMESPACE},
    host::spawn,
    member::{EntityHost, EntityHostHandle},
    tenure::warn,
};
use crate::{
    error::{Error, Result},
    services::Services,
    storage::{Role, StorageUrl},
};

/// The time between two checks of the nodes.
const TICK: Duration = Duration::from_millis(250);
/// The longest wait before a host is started again on a node where it keeps failing.
const BACKOFF_MAX: Duration = Duration::from_secs(30);

struct Started {
    host: EntityHostHandle,
    at: Instant,
    /// The minimum time until the next start on this node.
    backoff: Duration,
}

pub(super) struct Keeper {
    url: StorageUrl,
    hosts: Mutex<BTreeMap<NodeId, Started>>,
    /// In a drain: the time until which the requests of this process delay a move to another job. `None` has no limit.
    requests_until: OnceLock<Option<Instant>>,
    is_closed: AtomicBool,
}

/// The names of the classes that the program defines.
pub(super) fn class_names() -> BTreeSet<String> {
    class::of_program().map(|class| class.name.to_owned()).collect()
}

impl Keeper {
    /// Checks that the storage can be opened, and that the running jobs of the namespace belong to the same application.
    pub(super) fn check(node: &Arc<Engine>, url: &StorageUrl) -> Result<()> {
        drop(url.open(node, Role::Driver)?);
        let classes = class_names();
        for member in directory::read(node)?.members.iter().filter(|member| !member.is_leaving) {
            let difference = if member.storage != url.to_string() {
                format!("in the storage {}", member.storage)
            } else if !member.classes.is_subset(&classes) && !member.classes.is_superset(&classes) {
                format!("of other classes: {:?}", member.classes)
            } else {
                continue;
            };
            if !directory::is_dead(node, member)? {
                let hint = format!(
                    "job {} has entities in this namespace {difference}; end that job, or set another namespace",
                    member.job
                );
                return Err(Error::Setting { name: "namespace", value: node.config.kv_namespace.clone(), hint });
            }
        }
        Ok(())
    }

    pub(super) fn start(node: &Arc<Engine>, url: StorageUrl) -> Result<Arc<Self>, TaskError> {
        let keeper = Arc::new(Self {
            url,
            hosts: Mutex::default(),
            requests_until: OnceLock::new(),
            is_closed: AtomicBool::new(false),
        });
        let own = keeper.clone();
        spawn(node, "keeper", move |node| own.run(node))?;
        Ok(keeper)
    }

    fn run(&self, node: &Arc<Engine>) {
        let is_over = || self.is_closed.load(Ordering::Acquire) || node.is_down();
        let mut is_recorded = !node.config.cluster.as_ref().is_some_and(|cluster| cluster.is_driver());
        while !is_over() {
            is_recorded = is_recorded || directory::update(node, |directory| directory.keep(node.config.job)).is_ok();
            // After a failure, such as an election in the control store, the next tick tries again.
            let _ = self.tick(node);
            // Another job can start during a drain.
            if self.requests_until.get().is_some() && self.may_hand_over(node) && Self::has_successor(node) {
                self.hand_over(node);
            }
            std::thread::sleep(TICK);
        }
    }

    fn tick(&self, node: &Arc<Engine>) -> Result<()> {
        let Some(core) = CoreWorker::of(node) else { return Ok(()) };
        let (draining, staying): (Vec<_>, Vec<_>) =
            core.status()?.nodes.into_iter().partition(|node| node.load.draining.is_some());
        let mut hosts = self.hosts.lock();
        if self.is_closed.load(Ordering::Acquire) || node.actors.port.is_ending() {
            return Ok(());
        }
        // A later host must not wait for peers: one of them may leave meanwhile.
        let peers = if hosts.is_empty() { staying.len() } else { 1 };
        hosts.retain(|id, _| staying.iter().chain(&draining).any(|node| node.spec.id == *id));
        for id in staying.iter().map(|node| node.spec.id) {
            let backoff = match hosts.get(&id) {
                Some(started) if !started.host.is_dead() || started.at.elapsed() < started.backoff => continue,
                Some(started) if started.at.elapsed() < 2 * BACKOFF_MAX => (2 * started.backoff).min(BACKOFF_MAX),
                _ => TICK,
            };
            hosts.insert(id, Started { host: self.start_host(node, id, peers), at: Instant::now(), backoff });
        }
        node.config.cluster.iter().for_each(|cluster| cluster.flush());
        if !draining.is_empty() && !staying.is_empty() {
            let must_leave = |member: &&mut Member| draining.iter().any(|node| node.spec.id == member.node);
            directory::update(node, |directory| {
                directory.members.iter_mut().filter(must_leave).for_each(|member| member.is_leaving = true)
            })?;
        }
        Ok(())
    }

    fn start_host(&self, node: &Engine, on: NodeId, peers: usize) -> EntityHostHandle {
        let options =
            EntityHost::options().namespace(NAMESPACE).name(format!("job {} on node {}", node.config.job, on.short()));
        let options =
            options.get_if_exists(true).scheduling_strategy(SchedulingStrategy::NodeAffinity { node: on, soft: false });
        let host = options.remote(self.url.clone(), peers);
        host.after_death(move |exit| match exit {
            Exit::Failed(reason) if reason.contains("constructor") => {
                warn(true, || format!("node {} cannot host entities: {reason}", on.short()))
            }
            _ => {}
        });
        host
    }

    /// If another job stays, the partitions move to its hosts: its calls would keep the hosts of this job busy. A move drops
    /// kept replies, so the requests of this process get half of the time first.
    pub(super) fn begin_drain(&self, node: &Arc<Engine>, until: Option<Instant>) {
        let now = Instant::now();
        self.requests_until.get_or_init(|| until.map(|until| now + until.saturating_duration_since(now) / 2));
        if Self::has_successor(node) {
            wait_until(None, || self.may_hand_over(node));
            self.hand_over(node);
        }
        // A drain reaches only the processes that have got a call, and a host may have had nothing but reminders.
        let hosts = self.hosts();
        node.call_back("the drain of entities", move |node| {
            hosts.iter().for_each(|host| drop(host.ping()));
            node.config.cluster.iter().for_each(|cluster| cluster.flush());
        });
    }

    /// Whether another job of the namespace has a host that stays.
    fn has_successor(node: &Arc<Engine>) -> bool {
        let stays = |member: &Member| {
            member.job != node.config.job && !member.is_leaving && !directory::is_dead(node, member).unwrap_or(true)
        };
        directory::read(node).is_ok_and(|directory| directory.members.iter().any(stays))
    }

    fn may_hand_over(&self, node: &Arc<Engine>) -> bool {
        let is_late = self.requests_until.get().copied().flatten().is_some_and(|until| Instant::now() >= until);
        is_late || !Services::of(node).entities.has_requests()
    }

    fn hand_over(&self, node: &Engine) {
        self.is_closed.store(true, Ordering::Release);
        self.leave(node);
    }

    fn hosts(&self) -> Vec<EntityHostHandle> {
        self.hosts.lock().values().map(|started| started.host.clone()).collect()
    }

    fn leave(&self, node: &Engine) {
        let is_own = |member: &&mut Member| member.job == node.config.job;
        let _ = directory::update(node, |directory| {
            directory.members.iter_mut().filter(is_own).for_each(|member| member.is_leaving = true)
        });
    }

    /// The hosts of this job passivate their entities, release their partitions and end. Returns whether they have by `until`.
    pub(super) fn drain(&self, node: &Engine, until: Option<Instant>) -> bool {
        node.actors.port.begin_passivation();
        if !let_all_end(node, until) {
            return false;
        }
        self.is_closed.store(true, Ordering::Release);
        let hosts = self.hosts();
        wait_until(until, || {
            self.leave(node);
            hosts.iter().all(|host| host.is_dead())
        })
    }

    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        drop(self.hosts.try_lock_for(TICK).map(|mut hosts| std::mem::take(&mut *hosts)));
    }
}
