//! `EntitySystem`: the parts that one process needs for entities. Each part is started when it is first needed.

use std::{
    any::Any,
    path::Path,
    sync::{Arc, OnceLock, Weak},
    time::Instant,
};

use actinic_actors::{
    error::TaskError,
    gcs::FOLDER_LABEL,
    protocol::DrainStep,
    runtime::{
        actor::{dropping_here, AnyActor},
        context,
        drain::let_all_end,
        engine::Engine,
        services::refusal_of,
        shutdown::wait_until,
        slot::Stored,
    },
    state::rows::EntityRow,
};
use parking_lot::Mutex;

#[cfg(feature = "web")]
use super::probe::StorageProbe;
use super::{
    client::Client,
    keeper::Keeper,
    member::Member,
    remote_call::{submit_in_order, Origin},
    replica::{Replica, ReplicaSettings, Stage},
};
use crate::{
    data::Data,
    entity::{
        class,
        host::{activation::Activation, erasure, tenure::Tenure, Host, Partition},
        record::{
            address::Address,
            wire::{Action, Delivery, Message, Outcome, Urgency},
        },
    },
    error::{Error, Result},
    object_ref::{opaque::Opaque, ObjectCell, ObjectRef},
    runtime::services::{Entities, Services},
    storage::{StorageUrl, DEFAULT_FOLDER},
};

/// How this process reaches entities.
pub(crate) enum Access {
    Embedded(Arc<Host>),
    /// On a cluster, or as a replica.
    Routed(Arc<Client>),
}

#[derive(Default)]
pub(crate) struct EntitySystem {
    url: OnceLock<StorageUrl>,
    #[cfg(feature = "web")]
    probe: OnceLock<StorageProbe>,
    access: OnceLock<Result<Access, TaskError>>,
    /// On a cluster: keeps a host of this job on each node.
    keeper: OnceLock<Result<Arc<Keeper>, TaskError>>,
    /// The host of this worker or replica.
    pub(crate) hosted: Mutex<Option<Arc<Host>>>,
    /// The member that admits the direct calls for that host.
    pub(crate) member: Mutex<Weak<Member>>,
    /// The first member of this worker, which can be found without a lock. Few workers ever have a second member.
    pub(crate) first_member: OnceLock<Arc<Member>>,
}

#[inline]
pub(crate) fn access(engine: &Arc<Engine>) -> Result<&Access, TaskError> {
    let system = EntitySystem::of(engine);
    let start = || match &engine.config.cluster {
        None => Host::start(engine, system.url(engine), None).map(Access::Embedded),
        Some(cluster) => {
            if cluster.is_driver() {
                system.keeper(engine)?;
            }
            Client::start(engine, None).map(Access::Routed)
        }
    };
    system.access.get_or_init(start).as_ref().map_err(Clone::clone)
}

/// Whether calls find their host through a directory.
pub(crate) fn is_routed(engine: &Arc<Engine>) -> bool {
    engine.config.cluster.is_some() || EntitySystem::of(engine).replica().is_some()
}

/// Starts the hosts of a cluster now, so that they belong to the driver even if only its workers call them.
#[cfg(feature = "topics")]
pub(crate) fn prepare() {
    let _ = context::with_thread(|thread| {
        if thread.engine().config.cluster.is_some() {
            let _ = access(thread.engine());
        }
    });
}

/// The host in this process, if there is one.
pub(crate) fn local_host(engine: &Arc<Engine>) -> Option<Arc<Host>> {
    let system = EntitySystem::of(engine);
    match system.access.get() {
        Some(Ok(Access::Embedded(host))) => Some(host.clone()),
        _ => system.hosted.lock().clone(),
    }
}

/// The entity that is running its hook `stopping` on this thread.
pub(super) fn stopping_entity(engine: &Arc<Engine>) -> Option<Address> {
    let actor = dropping_here()?;
    let host = local_host(engine)?;
    host.passivations.lock().entity_of(actor).cloned()
}

/// The entity to which the innermost code on this thread belongs, if that code is a method, a constructor or a hook.
pub(crate) fn running_entity(engine: &Arc<Engine>) -> Option<Address> {
    match context::current_task() {
        Some(task) => Activation::of_task(&*task).map(|activation| activation.address.clone()),
        None => stopping_entity(engine),
    }
}

/// The host and the tenure of the running entity, if `message` must be stored in that entity's ledger to keep its order.
///
/// The methods of a durable entity store their messages in the entity's own ledger, so its constructor and hooks must do so, too.
/// Every entity also changes its own reminders in that ledger. Such a change then precedes the changes caused by the call's answer.
fn sender_tenure(engine: &Arc<Engine>, message: &Message) -> Option<(Arc<Host>, Arc<Tenure>)> {
    let sender = running_entity(engine)?;
    let needs_own_ledger = match message.action {
        Action::Post(_) => sender.is_durable(),
        Action::Remind { .. } | Action::CancelReminder { .. } => sender == message.to || sender.is_durable(),
        _ => false,
    };
    if !needs_own_ledger {
        return None;
    }
    let host = local_host(engine)?;
    if host.is_closed() {
        return None;
    }
    let tenure = host.partitions[usize::from(sender.partition())].tenure()?;
    Some((host, tenure))
}

/// Visits the activations of this process.
pub(crate) fn each_entity(engine: &Arc<Engine>, visit: &mut dyn FnMut(EntityRow)) {
    let Some(host) = local_host(engine) else { return };
    let worker = engine.process();
    for activation in host.partitions.iter().flat_map(Partition::activations) {
        let (waiting, running) = activation.cell.load();
        visit(EntityRow {
            class: activation.class.name.to_owned(),
            key: activation.address.key_text(),
            is_durable: activation.class.is_durable(),
            actor: activation.cell.id(),
            job: engine.config.job.origin(),
            node: worker.node,
            worker,
            waiting: waiting as u64,
            running: running as u64,
        });
    }
}

/// Sends a message without results. The returned object gets `value` when the message has taken effect.
pub(crate) fn request<T: Data>(message: Message, name: &'static str, value: T) -> ObjectRef<T> {
    request_with(message, name, |_| value)
}

/// Like [`request`], but `value` computes the object's value from the results. `value` must not run user code.
pub(crate) fn request_with<T: Data>(
    message: Message,
    name: &'static str,
    value: impl FnOnce(Vec<Opaque>) -> T + Send + 'static,
) -> ObjectRef<T> {
    let requested = context::with_thread(|thread| {
        if crate::entity::class::offline::is_active() {
            return Err(crate::entity::class::offline::refusal());
        }
        let (parent, id) = context::next_put(thread.engine());
        if thread.is_refused_by_drain(parent) {
            return Err(refusal_of(name));
        }
        let object = ObjectCell::pending(id);
        let to = message.to.clone();
        let filled = object.clone();
        let on_outcome = move |outcome: Outcome| {
            let result = outcome.into_answer(&to, name).map(value);
            filled.fill(result.map(Stored::Live))
        };
        let access = access(thread.engine())?;
        // A hook may wait for its request, so neither the limit of running hooks nor a move may delay the request.
        let origin = match access {
            Access::Routed(_) => Origin::current(thread, &message.to).partition,
            Access::Embedded(_) => None,
        };
        let urgency = Urgency { is_essential: dropping_here().is_some(), origin, is_suspect: false };
        let delivery = Delivery::of_call(None, urgency, Box::new(on_outcome));
        if let Some((host, tenure)) = sender_tenure(thread.engine(), &message) {
            host.wait_for_room();
            host.store_message(thread.engine(), tenure, message, delivery)?;
            return Ok(ObjectRef::of(object));
        }
        match access {
            Access::Embedded(host) => {
                host.wait_for_room();
                host.accept(message, delivery);
            }
            Access::Routed(client)
                if matches!(message.action, Action::Passivate | Action::Watch | Action::Call { .. }) =>
            {
                submit_in_order(client, thread.caller(parent), message, delivery);
            }
            Access::Routed(client) => {
                let may_repeat = true;
                client.submit(message, delivery, may_repeat);
            }
        }
        Ok(ObjectRef::of(object))
    });
    requested.flatten().unwrap_or_else(ObjectRef::failed)
}

/// See [`Entity::erase`](crate::entity::Entity::erase).
pub(crate) fn erase(entity: &Address) -> Result<ObjectRef<()>, TaskError> {
    context::with_thread(|thread| {
        if crate::entity::class::offline::is_active() {
            return Err(crate::entity::class::offline::refusal());
        }
        let (parent, id) = context::next_put(thread.engine());
        if thread.is_refused_by_drain(parent) {
            return Err(refusal_of(erasure::NAME));
        }
        if running_entity(thread.engine()).as_ref() == Some(entity) {
            let why =
                "an erasure waits for the calls of its entity, so let a handler or the step of a workflow request it";
            return Err(entity.not_run(erasure::NAME, why));
        }
        let object = ObjectCell::pending(id);
        if crate::is_replaying() {
            object.fill(Ok(Stored::Live(())));
        } else {
            let filled = object.clone();
            let engine = thread.engine().clone();
            let to_hosts: erasure::SendRequest = Arc::new(move |message, delivery| send(&engine, message, delivery));
            erasure::begin(
                thread.engine(),
                &to_hosts,
                entity,
                Box::new(move |erased| filled.fill(erased.map(Stored::Live))),
            );
        }
        Ok(ObjectRef::of(object))
    })?
}

/// Passes a message to the host of its entity. The message is not ordered after the earlier calls of this thread.
pub(crate) fn send(engine: &Arc<Engine>, message: Message, delivery: Arc<Delivery>) {
    match access(engine) {
        Ok(Access::Embedded(host)) => host.accept(message, delivery),
        Ok(Access::Routed(client)) => {
            let may_repeat = true;
            client.submit(message, delivery, may_repeat);
        }
        Err(error) => delivery.end(Outcome::Failed(error)),
    }
}

/// Refuses a cluster that keeps its control store in memory, unless the program has started that cluster as a `Cluster` for a test.
fn refuse_memory(engine: &Engine) -> Result<()> {
    #[cfg(feature = "cluster")]
    if crate::runtime::services::HAS_OWN_CLUSTER.load(std::sync::atomic::Ordering::Relaxed) {
        return Ok(());
    }
    if engine.gcs.nodes()?.iter().any(|node| node.is_alive() && node.spec.labels.contains_key(FOLDER_LABEL)) {
        return Ok(());
    }
    let hint =
        "this cluster would lose the durable entities when it stops. Start its nodes with `--gcs-folder`, or set \
                `ACTINIC_STORAGE` or `RuntimeBuilder::storage`; `control-store` accepts the memory";
    Err(Error::Setting { name: "storage", value: "unset".to_owned(), hint: hint.to_owned() })
}

impl EntitySystem {
    #[inline]
    pub(crate) fn of(engine: &Arc<Engine>) -> &Self {
        let service = Services::of(engine).entities.get_or_init(|| Box::<Self>::default());
        let service: &dyn Any = &**service;
        service.downcast_ref().expect("invariant: only this function sets that service")
    }

    /// Whether the storage answers, if the program uses one.
    #[cfg(feature = "web")]
    pub(crate) async fn is_storage_ready(&self, engine: &Arc<Engine>) -> bool {
        let Some(probe) = self.probe.get() else { return true };
        let tested = probe.test(engine.clone()).await;
        if let Err(error) = &tested {
            crate::entity::warning::warn(|| format!("the service is not ready: {error}"));
        }
        tested.is_ok()
    }

    /// Whether the program has durable classes, or has named a storage.
    #[cfg(feature = "web")]
    pub(crate) fn has_storage(&self) -> bool {
        self.probe.get().is_some() || class::has_durable()
    }

    pub(crate) fn url(&self, engine: &Engine) -> StorageUrl {
        // Only a worker has not been started with its URL.
        self.url.get_or_init(|| StorageUrl::resolved(StorageUrl::of_driver(), engine.config.cluster.is_some())).clone()
    }

    pub(crate) fn replica(&self) -> Option<&Arc<Replica>> {
        let Some(Ok(Access::Routed(client))) = self.access.get() else { return None };
        client.replica.as_ref()
    }

    pub(super) fn become_replica(&self, url: StorageUrl, client: Arc<Client>) {
        self.url.get_or_init(|| url);
        self.access.get_or_init(|| Ok(Access::Routed(client)));
    }

    /// Starts what must run before the first call, so that stored reminders fire and a bad setting shows at once.
    pub(crate) fn start(
        &self,
        engine: &Arc<Engine>,
        url: Option<StorageUrl>,
        has_hosts: bool,
        replica: Option<&ReplicaSettings>,
    ) -> Result<()> {
        class::check()?;
        let is_url_given = url.is_some();
        let has_classes = class::of_program().next().is_some();
        let url = self.url.get_or_init(|| StorageUrl::resolved(url, engine.config.cluster.is_some()));
        let has_durable = class::of_program().any(|class| class.is_durable());
        let needs_storage = is_url_given || has_durable;
        #[cfg(feature = "web")]
        if needs_storage && (has_hosts || engine.config.cluster.is_none()) {
            self.probe.get_or_init(|| StorageProbe::new(url.clone()));
        }
        if let Some(settings) = replica {
            Replica::join(engine, url, settings)?;
        } else if engine.config.cluster.is_some() {
            if !has_hosts {
                let keeper = self.keeper.get_or_init(|| Keeper::start(engine, None));
                if let Err(error) = keeper {
                    return Err(error.clone().into());
                }
            } else if is_url_given || has_classes {
                if has_durable && !is_url_given {
                    refuse_memory(engine)?;
                }
                Keeper::check(engine, url)?;
                self.keeper(engine)?;
                Keeper::wait_for_takeover(engine);
            }
        } else if needs_storage || (has_classes && Path::new(DEFAULT_FOLDER).is_dir()) {
            let access = access(engine)?;
            if let Access::Embedded(host) = access {
                host.open()?;
            }
        }
        Ok(())
    }

    /// Starts the keeper of this process, if it has none.
    pub(crate) fn keeper(&self, engine: &Arc<Engine>) -> Result<(), TaskError> {
        let keeper = self.keeper.get_or_init(|| Keeper::start(engine, Some(self.url(engine))));
        match keeper {
            Ok(_) => Ok(()),
            Err(error) => Err(error.clone()),
        }
    }

    pub(super) fn has_requests(&self) -> bool {
        let Some(Ok(Access::Routed(client))) = self.access.get() else { return false };
        client.has_requests()
    }
}

impl Entities for EntitySystem {
    fn begin_drain(&self, engine: &Arc<Engine>, until: Option<Instant>) {
        if let Some(Ok(keeper)) = self.keeper.get() {
            keeper.begin_drain(engine, until);
        }
        if let Some(replica) = self.replica() {
            replica.advance(Stage::Drains);
        }
    }

    fn on_drain_step(&self, step: DrainStep) -> bool {
        let host = self.hosted.lock().clone();
        if let Some(host) = host
            && !host.is_closed()
        {
            let is_busy = if step == DrainStep::Passivate {
                let is_passivated = host.passivate_idle();
                !is_passivated
            } else {
                host.drain_outboxes()
            };
            if is_busy {
                return true;
            }
        }
        self.has_requests()
    }

    fn has_calls(&self) -> bool {
        let Some(Ok(Access::Routed(client))) = self.access.get() else { return false };
        // The queues are checked before the requests, since a call leaves its queue only after it has become a request.
        let has_stalled = !client.stalled.lock().is_empty();
        has_stalled || client.has_requests()
    }

    fn passivate(&self, engine: &Engine, until: Option<Instant>) -> bool {
        if let Some(replica) = self.replica() {
            let is_passivated = wait_until(until, || replica.passivate_idle());
            return is_passivated && let_all_end(engine, until);
        }
        if let Some(Ok(Access::Embedded(host))) = self.access.get() {
            let is_passivated = host.drain(until);
            return is_passivated && let_all_end(engine, until);
        }
        match self.keeper.get() {
            Some(Ok(_)) => let_all_end(engine, until),
            _ => true,
        }
    }

    fn drain(&self, engine: &Arc<Engine>, until: Option<Instant>) -> bool {
        if let Some(replica) = self.replica() {
            return wait_until(until, || replica.try_leave());
        }
        if let Some(Ok(Access::Embedded(host))) = self.access.get() {
            return host.drain(until);
        }
        match self.keeper.get() {
            Some(Ok(keeper)) => keeper.drain(engine, until),
            _ => true,
        }
    }

    fn on_drain_timeout(&self) {
        let member = self.member.lock().upgrade();
        if let Some(member) = member {
            member.carry_idle_states();
        }
    }

    fn shut_down(&self, services: &Services, until: Instant) {
        #[cfg(feature = "web")]
        if let Some(probe) = self.probe.get() {
            probe.close();
        }
        if let Some(Ok(keeper)) = self.keeper.get() {
            keeper.close();
        }
        const REASON: &str = "the runtime was shut down";
        if let Some(replica) = self.replica() {
            replica.close(REASON, until);
        }
        let host = self.hosted.lock().take();
        if let Some(host) = &host {
            host.close(REASON, until);
        }
        match self.access.get() {
            Some(Ok(Access::Embedded(host))) => host.close(REASON, until),
            Some(Ok(Access::Routed(client))) => client.close(),
            _ => {}
        }
        if let Some(Ok(components)) = services.components.get() {
            components.stop();
        }
    }

    fn as_replicas(&self) -> Option<&dyn actinic_actors::runtime::wait_chain::Replicas> {
        let Some(Ok(Access::Routed(client))) = self.access.get() else { return None };
        if client.replica.is_some() {
            Some(&**client)
        } else {
            None
        }
    }

    fn each(&self, engine: &Arc<Engine>, visit: &mut dyn FnMut(EntityRow)) {
        each_entity(engine, visit);
    }
}
