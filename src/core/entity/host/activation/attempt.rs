//! `Attempt`: one call of an activation, as a transaction.

use std::{any::Any, cell::LazyCell, sync::Arc};

use actinic_actors::{
    entities::core::ledger::{Failure, Receipt, Seen},
    error::TaskError,
    report::warn_once_for,
    runtime::{actor::AnyActor, engine::Engine},
};
use actinic_gcs::TaskId;
use bytes::Bytes;

use super::{event_checks::EventChecks, Activation, Effects, StateWrite, ACKS_MAX, EVENT_BYTES_MIN};
use crate::{
    actor::method::MethodEntry,
    entity::{
        host::{
            hosted_call::ANSWER_BYTES_MAX,
            refusal::{NotStored, Written},
            tenure::{too_early, Tenure, Transaction},
            trial::{is_verdict, Trial},
        },
        pace::now_ms,
        record::{
            identity::CallId,
            rows::{self, Change, STATE},
            wire::stored_record,
        },
    },
    object_ref::opaque::Opaque,
    storage::Row,
};

/// How a call continues once it has passed the checks that precede its method.
pub(in crate::entity::host) enum Start<T> {
    Runs(T),
    Repeats(Repetition),
}

/// A call that has taken effect before, so its method does not run.
pub(in crate::entity::host) struct Repetition {
    /// The stored answer.
    pub answer: Bytes,
    /// The write after which the answer may leave. It may not be decided yet.
    pub written: Option<Written>,
}

/// One run of a call. If it is dropped before [`Attempt::commit`] has succeeded, it has had no durable effect.
pub(in crate::entity::host) struct Attempt {
    activation: Arc<Activation>,
    call: TaskId,
    method: &'static MethodEntry,
    /// A hash of the state before the call; see [`Attempt::remember`].
    hash_before: Option<u128>,
    /// Whether the method is a change, and the entity is durable.
    changes_state: bool,
    /// `None` if the call writes nothing.
    tenure: Option<Arc<Tenure>>,
    receipt: Option<Receipt>,
    /// Whether the call has begun after the grace period of a shutdown, such as a call from a hook `stopping`.
    is_late_call: bool,
    /// Whether a failure counts as the call's own, rather than as an interruption.
    has_returned: bool,
    /// Whether the drop of the attempt undoes the call.
    needs_undo: bool,
    trial: Option<Trial>,
}

impl Attempt {
    /// May block: while the host has no lease, or the storage is behind.
    pub(in crate::entity::host) fn begin(
        engine: &Engine,
        activation: &Arc<Activation>,
        (call, entry): (TaskId, &'static MethodEntry),
        receipt: Option<Receipt>,
    ) -> Result<Start<Self>, TaskError> {
        let method = entry.info.name;
        let host = &activation.host;
        let is_durable = activation.class.is_durable();
        let not_run = |reason: &dyn std::fmt::Display| activation.address.not_run(method, reason);
        let has_lease = host.wait_for_lease();
        if !has_lease {
            return Err(not_run(&"its host has no lease"));
        }
        host.wait_for_room();
        // The state of an entity that is not durable is lost with its host, so a caller's receipt would protect nothing there.
        let receipt = receipt.filter(|receipt| is_durable || receipt.is_of_outbox());
        let tenure = if is_durable {
            activation.saved.lock().tenure.clone()
        } else if receipt.is_some() {
            let tenure = host.tenure(activation.address.partition()).map_err(|error| not_run(&error))?;
            Some(tenure)
        } else {
            None
        };
        if tenure.as_ref().is_some_and(|tenure| tenure.is_lost()) {
            activation.reload("its rows could not be written");
            return Err(not_run(&"its rows could not be written, so it starts again"));
        }
        if let Some(tenure) = &tenure
            && let Some(receipt) = &receipt
        {
            match tenure.begin(receipt) {
                Seen::Never => {}
                Seen::Early => return Err(too_early(&activation.address, method)),
                Seen::Running => return Err(activation.address.unavailable(method, "an earlier attempt still runs")),
                Seen::Done(answer) => {
                    let chain = activation.saved.lock().chain.clone();
                    let written = Written { chain, ..Written::of_ledger(tenure.clone(), tenure.last_ticket()) };
                    return Ok(Start::Repeats(Repetition { answer, written: Some(written) }));
                }
            }
        }
        let changes_state = is_durable && entry.is_change();
        if changes_state {
            let mut saved = activation.saved.lock();
            saved.held = Some(Vec::new());
            saved.is_spoiled = true;
        }
        let is_late_call = engine.actors.port.is_grace_over() && !receipt.as_ref().is_some_and(Receipt::is_of_outbox);
        Ok(Start::Runs(Self {
            activation: activation.clone(),
            call,
            method: entry,
            hash_before: None,
            changes_state,
            tenure,
            receipt,
            is_late_call,
            has_returned: false,
            needs_undo: true,
            trial: None,
        }))
    }

    /// Whether the call has outlasted the grace period of a shutdown. It must then write nothing, as after a crash.
    pub(in crate::entity::host) fn is_interrupted(&self, engine: &Engine) -> bool {
        self.tenure.is_some() && !self.is_late_call && engine.actors.port.is_grace_over()
    }

    /// Begins the trial of a suspect message. May block.
    pub(in crate::entity::host) fn examine(&mut self, method: &str) -> Result<(), TaskError> {
        let Some(tenure) = &self.tenure else { return Ok(()) };
        let Some(receipt) = &self.receipt else { return Ok(()) };
        match Trial::begin(&self.activation.host, tenure, receipt, (&self.activation.address, method)) {
            Ok(trial) => {
                self.trial = Some(trial);
                Ok(())
            }
            Err(error) => {
                // The state is untouched, so it need not be loaded again.
                self.needs_undo = false;
                self.has_returned = is_verdict(&error);
                Err(error)
            }
        }
    }

    /// Gives the call its id. An idempotent call that has taken effect before ends here. May block.
    pub(in crate::entity::host) fn identify(
        self,
        id: Option<CallId>,
        method: &str,
        has_set: &dyn Fn() -> bool,
    ) -> Result<Start<Self>, TaskError> {
        let Some(mut id) = id else { return Ok(Start::Runs(self)) };
        let Some(tenure) = &self.tenure else { return Ok(Start::Runs(self)) };
        id.is_idempotent = self.activation.class.is_durable() && id.keeps_answer_of(self.method);
        let stored = if id.is_idempotent { self.stored_answer(tenure, id)? } else { None };
        if let Some(rows) = stored {
            // A read can run again, so it is a repetition only if its answer is stored.
            let is_repetition = self.changes_state || (id.has_answer(&rows) && id.answer_in(&rows, has_set).is_some());
            if is_repetition {
                let answer = id.answer_in(&rows, has_set);
                let repetition = self.repeat(answer, method)?;
                return Ok(Start::Repeats(repetition));
            }
        }
        self.activation.with_effects(self.call, |effects| effects.id = Some(id));
        Ok(Start::Runs(self))
    }

    /// Ends a call with a known idempotency key. `answer` is `None` if the first call had other arguments.
    fn repeat(self, answer: Option<Bytes>, method: &str) -> Result<Repetition, TaskError> {
        const REUSED: &str = "this idempotency key was used with other arguments";
        let answer = answer.ok_or_else(|| TaskError::failed(method, &self.activation.host.name(), REUSED.into()));
        // The receipt is stored even if the answer is an error, since later messages wait for this receipt.
        let written = self.commit(None, None, || answer.clone().unwrap_or_default())?;
        let answer = answer?;
        Ok(Repetition { answer, written })
    }

    /// Reads the rows of the stored answer of the call `id`. Blocks until a queued write of that answer is decided.
    fn stored_answer(&self, tenure: &Tenure, id: CallId) -> Result<Option<Vec<Row>>, TaskError> {
        let Activation { host, address, saved, .. } = &*self.activation;
        let unwritten = saved.lock().unwritten.iter().find(|(hash, _)| *hash == id.hash).copied();
        host.journal.wait_for(unwritten.map_or(0, |(_, ticket)| ticket));
        let read = host.patiently(|| tenure.read_answer(id));
        read.map_err(|error| address.not_run(self.method.info.name, error))
    }

    /// Carries out [`StoreFailure`](crate::entity::record::wire::Action::StoreFailure), in which the method does not run. May block.
    pub(in crate::entity::host) fn store_failure(self, id: CallId, failure: &[u8]) -> Result<Repetition, TaskError> {
        let activation = self.activation.clone();
        let Some(tenure) = self.tenure.clone() else {
            return Err(activation.address.not_run(self.method.info.name, "it is not durable"));
        };
        let stored = self.stored_answer(&tenure, id)?;
        let has_failed = stored.as_deref().is_none_or(CallId::is_failure);
        let results = Opaque::of(&has_failed).map(|result| vec![result]);
        let answer = stored_record(&results)?;
        if stored.is_none() {
            let changes = id.write_answer(failure, &[activation.address.owner()], now_ms());
            activation.with_effects(self.call, |effects| effects.changes = changes);
        }
        let written = self.commit(None, None, || answer.clone())?;
        let ticket = written.as_ref().map_or(0, |written| written.ticket);
        activation.saved.lock().unwritten.push((id.hash, ticket));
        Ok(Repetition { answer, written })
    }

    /// Runs user code.
    fn hash_of(&self, state: &dyn Any) -> Option<u128> {
        self.activation.class.settings().durability.as_ref()?.hash_of(state)
    }

    /// Whether the call is on `&self`, and could nonetheless change the stored state.
    pub(in crate::entity::host) fn reads_locks(&self) -> bool {
        !self.changes_state && self.activation.class.has_locks()
    }

    /// Hashes the state before the call, if the end of the call may need to know whether the state has changed. A call that returns `Err`
    /// without a change needs no restart. Runs user code.
    pub(in crate::entity::host) fn remember(&mut self, state: &dyn Any) {
        /// A larger state is not hashed for an event, since the cost of an event must not grow with the state.
        const BYTES_MAX: usize = 64 << 10;
        let method = self.method.of_entity();
        let may_be_undone = self.changes_state && self.method.info.exclusive && method.may_fail && {
            let saved = self.activation.saved.lock();
            let is_large = saved.snapshot.is_some_and(|(bytes, _)| bytes > BYTES_MAX);
            !saved.is_exact && !(is_large && method.is_event)
        };
        if may_be_undone || self.reads_locks() {
            self.hash_before = self.hash_of(state);
        }
        let Activation { class, saved, .. } = &*self.activation;
        if method.is_event
            && !class.is_built_in()
            && let Some(durability) = &class.settings().durability
            && !saved.lock().checks.has_begun()
        {
            let checks = EventChecks::begin(durability, state);
            saved.lock().checks = checks;
        }
    }

    /// Runs user code.
    fn is_unchanged(&self, state: Option<&dyn Any>, effects: &Effects) -> bool {
        if !self.method.info.exclusive {
            // A change through `&self` says what to store.
            return !self.changes_state || effects.write.is_none();
        }
        let Some(state) = state else { return false };
        match self.hash_before {
            Some(before) => self.hash_of(state) == Some(before),
            None => self.activation.equals_snapshot(state),
        }
    }

    /// Fails if a call on `&self` has changed the state behind a lock. The entity then loads its stored state. Runs user code.
    pub(in crate::entity::host) fn check_read(&mut self, state: &dyn Any) -> Result<(), TaskError> {
        const CHANGED: &str =
            "a method on `&self` has changed the durable state behind a lock, and that change is not stored; take `&mut self`";
        if !self.reads_locks() || self.hash_of(state) == self.hash_before {
            return Ok(());
        }
        self.has_returned = true;
        self.activation.saved.lock().is_spoiled = true;
        self.activation.reload(CHANGED);
        Err(TaskError::opaque(self.method.info.name, &self.activation.host.name(), CHANGED.to_owned()))
    }

    /// Like [`Attempt::commit`], but for a call that is undone because it has returned `Err`. Only the receipt is stored, so a repetition
    /// with the same key runs again. After a [final failure](Effects::is_failure_final), it gets the `Err`.
    pub(in crate::entity::host) fn refuse(
        mut self,
        state: Option<&dyn Any>,
        answer: impl FnOnce() -> Bytes,
    ) -> Result<Option<Written>, TaskError> {
        let undone = self.take_effects();
        let is_unchanged = self.is_unchanged(state, &undone);
        if undone.is_failure_final() {
            self.activation.with_effects(self.call, |effects| effects.id = undone.id);
        }
        drop(undone);
        let written = self.queue(None, None, answer)?;
        if self.changes_state && !is_unchanged {
            self.needs_undo = true;
            self.activation.saved.lock().is_spoiled = true;
            self.activation.cell.on_served();
        }
        Ok(written)
    }

    /// Undoes a call that has caused its own failure, and stores no receipt. Without `state`, that state counts as changed.
    pub(in crate::entity::host) fn undo(mut self, state: Option<&dyn Any>) {
        // The drop of `self` does the undoing. This flag makes it count the failure as the call's own.
        self.has_returned = true;
        if self.changes_state && self.is_unchanged(state, &self.take_effects()) {
            self.needs_undo = false;
            self.activation.saved.lock().is_spoiled = false;
        }
    }

    fn take_effects(&self) -> Effects {
        let mut saved = self.activation.saved.lock();
        let effects = &mut saved.effects;
        let Some(at) = effects.iter().position(|(call, _)| *call == self.call) else { return Effects::default() };
        let (_, of_call) = effects.swap_remove(at);
        of_call
    }

    /// Queues the effects of the call: `event` or else `state`, its messages, and its receipt with `answer`. Runs user code.
    /// Returns the write after which the answer may leave.
    pub(in crate::entity::host) fn commit(
        mut self,
        state: Option<&dyn Any>,
        event: Option<Vec<u8>>,
        answer: impl FnOnce() -> Bytes,
    ) -> Result<Option<Written>, TaskError> {
        self.queue(state, event, answer)
    }

    fn queue(
        &mut self,
        state: Option<&dyn Any>,
        event: Option<Vec<u8>>,
        answer: impl FnOnce() -> Bytes,
    ) -> Result<Option<Written>, TaskError> {
        self.has_returned = true;
        let Some(tenure) = self.tenure.clone() else {
            self.needs_undo = false;
            return Ok(None);
        };
        let Effects { messages, mut changes, acks, deletes_state, failure, id, write, mut concerns, .. } =
            self.take_effects();
        let id = id.filter(|id| id.is_idempotent);
        if let Some(failure) = failure {
            return Err(failure);
        }
        let answer = LazyCell::new(answer);
        if let Some(id) = id {
            // A built-in entity is not listed as an owner, since its answers hold no values of its own.
            if !self.activation.class.is_built_in() {
                concerns.push(self.activation.address.owner());
            }
            let kept = self.kept_of(&answer, &tenure);
            changes.extend(id.write_answer(kept, &concerns, now_ms()));
        }
        if self.changes_state
            && let Some(state) = state
        {
            let write = if deletes_state {
                Some(StateWrite::Delete)
            } else if write.is_none() && self.method.info.exclusive {
                Some(self.declared_write(event))
            } else {
                write
            };
            if let Some(write) = write {
                self.save(&tenure, state, write, &mut changes)?;
            }
        }
        let is_exclusive_change = self.changes_state && self.method.info.exclusive;
        let is_read = !is_exclusive_change && changes.is_empty() && messages.is_empty();
        // A caller's read needs no receipt, since a repeated read does no harm.
        let receipt = self.receipt.clone().filter(|receipt| !is_read || receipt.is_of_outbox());
        let receipt = receipt.map(|receipt| {
            let is_kept = !receipt.is_of_outbox() && answer.len() <= ANSWER_BYTES_MAX;
            let answer = if is_kept { Bytes::clone(&answer) } else { Bytes::new() };
            (receipt, answer)
        });
        let mut ticket = 0;
        let has_own_write = receipt.is_some() || !changes.is_empty() || !messages.is_empty();
        let needs_row = true;
        let link = self.activation.saved.lock().link(needs_row);
        let chain = link.as_ref().map(|link| link.chain.clone());
        if has_own_write {
            let has_receipt = receipt.is_some();
            let entity = Some(self.activation.address.clone());
            let queued = tenure.commit(&self.activation.host, Transaction { changes, messages, receipt, entity, link });
            // If the chain was already refused, a failure here is not the fault of this call.
            let is_refused = chain.as_ref().is_some_and(|chain| chain.is_refused());
            self.has_returned = !is_refused;
            ticket = queued?;
            if has_receipt {
                // The receipt is queued, so the drop of the attempt must not make the tenure forget it.
                self.receipt = None;
            }
        }
        self.needs_undo = false;
        if self.activation.class.is_durable() {
            let mut saved = self.activation.saved.lock();
            saved.ticket = saved.ticket.max(ticket);
            ticket = saved.ticket;
            if self.changes_state && !deletes_state {
                saved.is_spoiled = false;
            }
            saved.unwritten.retain(|(_, ticket)| !self.activation.host.journal.is_decided(*ticket));
            if let Some(id) = id {
                saved.unwritten.push((id.hash, ticket));
            }
            saved.acks.extend(acks);
            if saved.acks.len() > ACKS_MAX {
                saved.acks.clear();
            }
        }
        let written = Written { tenure, ticket, chain, is_own: has_own_write };
        if deletes_state {
            // The call has succeeded, so the restart needs no pause.
            self.activation.cell.on_served();
            // The constructor and the hook `started` run as at any other start.
            self.activation.reload("its state was deleted");
        }
        Ok(Some(written))
    }

    /// The part of an idempotent call's answer that is stored: all of it, or nothing if it is too large. The limit is lower for a read than
    /// for a change, since a read can run again.
    fn kept_of<'a>(&self, answer: &'a [u8], tenure: &Tenure) -> &'a [u8] {
        const LIMIT_MAX: usize = 4 << 20;
        let limit = if self.changes_state {
            (tenure.write_bytes_max / 16).clamp(ANSWER_BYTES_MAX, LIMIT_MAX)
        } else {
            ANSWER_BYTES_MAX
        };
        if answer.len() <= limit {
            return answer;
        }
        if self.changes_state {
            let name = self.method.info.name;
            let text = || {
                format!("the answer of `{name}` exceeds {limit} bytes, so a repetition with its key gets an error; return less")
            };
            warn_once_for(&format!("answer {name}"), text);
        }
        &[]
    }

    fn declared_write(&self, event: Option<Vec<u8>>) -> StateWrite {
        let Activation { class, saved, .. } = &*self.activation;
        // The hook `started` may set a skipped field that the event reads, but a replay runs before the hook.
        let needs_snapshot = class.has_started_hook && class.settings().has_skipped_fields;
        let saved = saved.lock();
        // Events may grow to the size of the snapshot, so that the cost of snapshots stays proportional to the cost of the events.
        let has_room = saved.snapshot.is_some_and(|(bytes, _)| saved.event_bytes < bytes.max(EVENT_BYTES_MIN));
        match event {
            Some(event) if has_room && !needs_snapshot => StateWrite::Event(event),
            _ => StateWrite::Snapshot,
        }
    }

    fn save(
        &self,
        tenure: &Tenure,
        state: &dyn Any,
        write: StateWrite,
        changes: &mut Vec<Change>,
    ) -> Result<(), TaskError> {
        let Activation { host, class, address, saved, .. } = &*self.activation;
        let remaining_state = if matches!(write, StateWrite::Delete) { None } else { Some(state) };
        let len_before = changes.len();
        let mut saved = saved.lock();
        match write {
            StateWrite::Delete => {
                changes.push(Change::Delete(rows::range(STATE, address.as_bytes(), 0..u64::MAX)));
                saved.snapshot = None;
            }
            StateWrite::Event(mut event) if let Some((snapshot_bytes, _)) = saved.snapshot => {
                if let Some(durability) = &class.settings().durability {
                    let mut checks = saved.checks;
                    parking_lot::MutexGuard::unlocked(&mut saved, || {
                        checks.add_to(&mut event, durability, state, snapshot_bytes)
                    });
                    saved.checks = checks;
                }
                saved.is_exact = false;
                saved.events += 1;
                let key = rows::numbered(STATE, address.as_bytes(), saved.events);
                saved.event_bytes += key.len() + event.len();
                changes.push(Change::Put(key, event));
            }
            _ => parking_lot::MutexGuard::unlocked(&mut saved, || self.activation.snapshot(state, changes))?,
        }
        drop(saved);
        if changes.len() > len_before {
            let row_change =
                crate::entity::host::table_rows::row_change(host, tenure, class, address, remaining_state)?;
            if let Some(change) = row_change {
                changes.push(change);
            }
        }
        Ok(())
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(tenure) = &self.tenure
            && let Some(receipt) = &self.receipt
        {
            // If the method has neither returned nor panicked, a restart or a shutdown has interrupted the call.
            let is_own_failure = self.has_returned || std::thread::panicking();
            let may_be_overtaken = is_own_failure && !(self.method.of_entity().policy)().is_ordered;
            tenure.forget(receipt, if may_be_overtaken { Failure::OfMessage } else { Failure::Interrupted });
        }
        if self.needs_undo {
            drop(self.take_effects());
        }
        if !self.changes_state {
            return;
        }
        // After a panic the engine restarts the actor, with the text of the panic.
        if self.needs_undo && !std::thread::panicking() {
            self.activation.reload("a call has changed the state, and was not stored");
        }
        let held = self.activation.saved.lock().held.take().unwrap_or_default();
        if held.is_empty() {
            return;
        }
        let Some(engine) = self.activation.host.engine() else { return };
        for then in held {
            if self.needs_undo {
                engine.call_back("the answer of an entity", |engine| {
                    then(engine, Err(NotStored::Undone("the call that has sent its answer was rolled back".to_owned())))
                });
            } else {
                self.activation.when_stored(&engine, then);
            }
        }
    }
}
