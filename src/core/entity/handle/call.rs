//! Finds the route of a call to an entity: to its activation in this process, or to its host.

use std::sync::Arc;

use actinic_actors::{
    error::TaskError,
    runtime::{
        actor::{dropping_here, ActorCell},
        context::{self, ThreadState},
        services::refusal_of,
    },
};

use super::{own_timer, reference::EntityRef};
use crate::{
    actor::{
        call::{cell::Draft, submit},
        entity_port::AnyEntity,
    },
    entity::{
        class::offline,
        host::{activation::Activation, hosted_call},
        record::identity::CallId,
        route::{
            client::Client,
            remote_call::{self, Origin, Target},
            system::{self, Access},
        },
    },
};

impl EntityRef {
    #[inline]
    pub(crate) fn submit(&self, thread: &ThreadState, draft: &mut dyn Draft) -> Result<(), TaskError> {
        if draft.method().entity.is_none() {
            return Err(self.unsupported("a method of another class"));
        }
        if self.actor.get(&mut None).is_some_and(|actor| call_if_open(thread, actor, draft)) {
            return Ok(());
        }
        if offline::is_active() {
            return Err(offline::refusal());
        }
        if self.class.is_durable() && !self.class.is_built_in() {
            match self.request().filter(|request| request.covers(draft.method())) {
                Some(request) => return request.call(thread, self, draft),
                None => self.warn_if_repeated(draft.method()),
            }
            let key = self.call_key().filter(|key| !key.rules.is_lasting);
            if let Some(key) =
                key.and_then(|key| super::step_answers::lasting_key(&self.address, draft.method(), key, true))
            {
                return self.with_idempotency_key(super::request_key::HandleKey::Call(key))?.submit(thread, draft);
            }
        }
        let Some(to) = self.target.get().filter(|to| to.client.calls_from_outside(thread.engine())) else {
            return self.call_uncached(thread, draft);
        };
        remote_call::submit(thread, to.clone(), Origin::default(), draft);
        Ok(())
    }

    fn call_uncached(&self, thread: &ThreadState, draft: &mut dyn Draft) -> Result<(), TaskError> {
        // A refused call must not activate its entity, which the drain would have to passivate again.
        if thread.is_refused_by_drain(context::current_id(thread.engine())) {
            return Err(refusal_of(draft.method().info.name));
        }
        let name = draft.method().info.name;
        let is_own =
            |actor| system::local_host(thread.engine()).is_some_and(|host| host.has_activation(&self.address, actor));
        if dropping_here().is_some_and(is_own) {
            // The next activation starts only after the hook.
            return Err(self.address.not_run(name, "its own hook `stopping` or its `Drop` cannot call it; use `tell`"));
        }
        if let Some(own) = own_timer::activation_of_caller(thread, &self.address) {
            let ended = || self.address.not_run(name, "the activation that has set this timer has ended");
            let own = own.upgrade().ok_or_else(ended)?;
            let _entered = own.enter_unless_closed().ok_or_else(ended)?;
            self.call_activation(thread, &own, draft);
            return Ok(());
        }
        // A change through `&self` goes to the activation that calls it, even if the entity already has a newer activation.
        let caller = draft.method().is_shared_change().then(Activation::current).flatten();
        if let Some((own, _)) = caller.filter(|(own, _)| own.address == self.address) {
            let _entered =
                own.enter_unless_closed().ok_or_else(|| self.address.not_run(name, "its activation has ended"))?;
            self.call_activation(thread, &own, draft);
            return Ok(());
        }
        match system::access(thread.engine())? {
            Access::Routed(client) => self.call_host(thread, client, draft),
            Access::Embedded(host) => {
                match (!self.class.is_durable()).then(|| host.find_actor(&self.address)).flatten() {
                    Some(actor) if call_if_open(thread, &actor, draft) => self.actor.set(actor),
                    _ => host.with_activation(thread, self.class, &self.address, None, |found| {
                        self.call_activation(thread, found, draft)
                    })?,
                }
            }
        }
        Ok(())
    }

    fn call_host(&self, thread: &ThreadState, client: &Arc<Client>, draft: &mut dyn Draft) {
        let origin = (!client.calls_from_outside(thread.engine())).then(|| Origin::current(thread, &self.address));
        let new_target = || Target::new(client.clone(), self.address.clone(), self.class.is_durable(), self.call_key());
        let kept = self.target.get_or_init(new_target);
        let target = if Arc::ptr_eq(&kept.client, client) { kept.clone() } else { new_target() };
        remote_call::submit(thread, target, origin.unwrap_or_default(), draft);
    }

    fn call_activation(&self, thread: &ThreadState, activation: &Arc<Activation>, draft: &mut dyn Draft) {
        // Among several hosts, an attempt checks the lease of the host.
        if !self.class.is_durable() && !activation.host.is_routed() {
            return submit::to_mailbox(thread, &activation.cell, draft);
        }
        let id = self.call_key().map(|key| CallId::of_key(&self.address, draft.method().own_name(), key));
        hosted_call::call(thread, activation, id, draft);
    }
}

/// Calls the actor of an activation that is not durable. Returns `false` if it is closed, restarts, or belongs to another runtime.
///
/// The usual call does not enter the activation, so it costs as much as one to any actor. A mailbox that closes meanwhile returns it.
fn call_if_open(thread: &ThreadState, actor: &Arc<ActorCell>, draft: &mut dyn Draft) -> bool {
    if !Arc::ptr_eq(actor.engine(), thread.engine()) || !actor.is_in_service() {
        return false;
    }
    let Err(call) = submit::post(thread, actor, draft) else { return true };
    if let Some(_entered) =
        Activation::of_cell(&**actor).as_deref().and_then(|own| own.enter().or_else(|| own.enter_unless_closed()))
    {
        submit::offer(thread, actor, call);
        return true;
    }
    actor.leave_service();
    draft.take_back(call.args());
    // A call with several results is referenced by them until they are filled, so fill them to free the call.
    call.output().store_error(call.head().cancelled_error());
    false
}
