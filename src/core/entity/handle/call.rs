//! Finds the route of a call to an entity: to its activation in this process, or to its host.

use std::sync::Arc;

use actinic_actors::{
    error::TaskError,
    runtime::{
        actor::{dropping_here, epilogue::Epilogue, ActorCell},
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
        // The cache may keep a clone of the actor in the temporary `None`.
        if let Some(actor) = self.actor.get(&mut None) {
            let is_called = call_if_open(thread, actor, draft);
            if is_called {
                return Ok(());
            }
        }
        if offline::is_active() {
            return Err(offline::refusal());
        }
        if self.class.is_built_in() {
            // The changes of runs and topics belong to the request of a handler. Within a step, they are messages.
            if draft.method().is_change()
                && let Some(request) = self.request_of_messages()
            {
                return request.call(thread, self, draft);
            }
        } else if self.class.is_durable() {
            self.refuse_outside_of_steps(draft.method())?;
            if let Some(request) = self.request()
                && request.covers(draft.method())
            {
                return request.call(thread, self, draft);
            }
            let is_chosen = true;
            if let Some(key) = self.call_key()
                && !key.rules.is_lasting
                && let Some(lasting) = super::step_answers::lasting_key(&self.address, draft.method(), key, is_chosen)
            {
                let keyed = self.with_idempotency_key(lasting)?;
                return keyed.submit(thread, draft);
            }
        }
        let Some(target) = self.target.get().filter(|target| target.client.calls_from_outside(thread.engine())) else {
            return self.call_uncached(thread, draft);
        };
        remote_call::submit(thread, target.clone(), Origin::default(), draft);
        Ok(())
    }

    fn call_uncached(&self, thread: &ThreadState, draft: &mut dyn Draft) -> Result<(), TaskError> {
        let name = draft.method().info.name;
        // A refused call must not activate its entity, since the drain would have to passivate the entity again.
        if thread.is_refused_by_drain(context::current_id(thread.engine())) {
            return Err(refusal_of(name));
        }
        if let Some(dropping) = dropping_here()
            && let Some(host) = system::local_host(thread.engine())
            && host.has_activation(&self.address, dropping)
        {
            // The call is refused, since it would go to the next activation, which starts only after this hook or `Drop` has returned.
            return Err(self.address.not_run(name, "its own hook `stopping` or its `Drop` cannot call it; use `tell`"));
        }
        if let Some(weak) = own_timer::activation_of_caller(thread, &self.address) {
            let ended = || self.address.not_run(name, "the activation that has set this timer has ended");
            let activation = weak.upgrade().ok_or_else(ended)?;
            let _entered = activation.enter_unless_closed().ok_or_else(ended)?;
            self.call_activation(thread, &activation, draft);
            return Ok(());
        }
        // A change through `&self` goes to the activation that calls it, even if the entity already has a newer activation.
        if draft.method().is_shared_change()
            && let Some((own, _)) = Activation::current()
            && own.address == self.address
            && !Epilogue::is_running()
        {
            let _entered =
                own.enter_unless_closed().ok_or_else(|| self.address.not_run(name, "its activation has ended"))?;
            self.call_activation(thread, &own, draft);
            return Ok(());
        }
        let access = system::access(thread.engine())?;
        match access {
            Access::Routed(client) => self.call_host(thread, client, draft),
            Access::Embedded(host) => {
                if !self.class.is_durable()
                    && let Some(actor) = host.find_actor(&self.address)
                {
                    let is_called = call_if_open(thread, &actor, draft);
                    if is_called {
                        self.actor.set(actor);
                        return Ok(());
                    }
                }
                host.with_activation(thread, self.class, &self.address, None, |found| {
                    self.call_activation(thread, found, draft)
                })?;
            }
        }
        Ok(())
    }

    fn call_host(&self, thread: &ThreadState, client: &Arc<Client>, draft: &mut dyn Draft) {
        let origin = if client.calls_from_outside(thread.engine()) {
            Origin::default()
        } else {
            Origin::current(thread, &self.address)
        };
        let new_target = || Target::new(client.clone(), self.address.clone(), self.class.is_durable(), self.call_key());
        let cached = self.target.get_or_init(new_target);
        let target = if Arc::ptr_eq(&cached.client, client) { cached.clone() } else { new_target() };
        remote_call::submit(thread, target, origin, draft);
    }

    fn call_activation(&self, thread: &ThreadState, activation: &Arc<Activation>, draft: &mut dyn Draft) {
        // A call goes straight to the mailbox only if there are no other hosts. Otherwise an attempt must check the lease of the host.
        if !self.class.is_durable() && !activation.host.is_routed() {
            submit::to_mailbox(thread, &activation.cell, draft);
            return;
        }
        let id = self.call_key().map(|key| CallId::of_key(&self.address, draft.method().own_name(), key));
        hosted_call::call(thread, activation, id, draft);
    }
}

/// Calls the actor of an activation that is not durable. Returns `false` if the actor is closed, restarts, or belongs to another runtime.
///
/// The usual call does not enter the activation, so it costs no more than a call to any other actor. If the mailbox closes meanwhile, it
/// hands the call back.
fn call_if_open(thread: &ThreadState, actor: &Arc<ActorCell>, draft: &mut dyn Draft) -> bool {
    if !Arc::ptr_eq(actor.engine(), thread.engine()) || !actor.is_in_service() {
        return false;
    }
    let Err(call) = submit::post(thread, actor, draft) else { return true };
    // `enter` takes no lock, but fails during a check for idleness. `enter_unless_closed` waits for the end of that check.
    if let Some(activation) = Activation::of_cell(&**actor)
        && let Some(_entered) = activation.enter().or_else(|| activation.enter_unless_closed())
    {
        submit::offer(thread, actor, call);
        return true;
    }
    actor.leave_service();
    draft.take_back(call.args());
    // The results of a call with several results refer to the call until they are filled, so fill them to free the call.
    call.output().store_error(call.head().cancelled_error());
    false
}
