//! Erases an entity of a running service.
//!
//! 1. Each partition *purges*: it drops its messages to the entity, and empties the answers that concern the entity.
//! 2. The host of the entity closes its activation. Later calls wait for the end of the erasure, and stored messages are refused.
//! 3. When the activation is gone, the host deletes the entity's row in the table of its class. The database can refuse this.
//! 4. One write deletes the state, the reminders and the remaining answers. This write includes a receipt for each dropped message, since
//!    the message may still be under way.
//!
//! Invariant: each step can be repeated.

use std::{ops::Range, sync::Arc};

use actinic_actors::{
    entities::core::{
        answers::{self, LAST_DAY},
        passivation::Cause,
    },
    runtime::{
        context,
        engine::Engine,
        slot::{Dependent, Stored, Waiter},
        task::Object,
    },
};
use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    refusal::{Link, WriteChain, Written},
    table_rows::row_change,
    tenure::{Tenure, Transaction},
    Host, Partition,
};
use crate::{
    entity::{
        class,
        record::{
            address::Address,
            identity::CallId,
            rows::{self, Change, LOG, PARTITIONS, REMINDER, STATE},
            wire::{Action, Answer, Delivery, Message, Outcome, Urgency},
        },
    },
    object_ref::{opaque::Opaque, ObjectCell},
    storage::{each_row_from, Row, Scan, StorageError},
    TaskError,
};

/// The name of an erasure in errors.
pub(crate) const NAME: &str = "erase";

/// The partition and the number of each dropped message.
type Dropped = Vec<(u16, u64)>;
/// Called when an erasure ends. It must not block, and must not run user code.
type OnEnd = Box<dyn FnOnce(Result<(), TaskError>) + Send>;
/// Passes a message to the host of its entity.
pub(crate) type SendRequest = Arc<dyn Fn(Message, Arc<Delivery>) + Send + Sync>;

fn request(send: &SendRequest, to: Address, action: Action, on_answer: impl FnOnce(Answer) + Send + 'static) {
    let message = Message { action, to: to.clone() };
    let on_outcome = move |outcome: Outcome| on_answer(outcome.into_answer(&to, NAME));
    send(message, Delivery::of_call(None, Urgency::default(), Box::new(on_outcome)));
}

/// The state of the first step at the caller, which collects the answers of the partitions.
struct Purges {
    unanswered: u16,
    dropped: Result<Dropped, TaskError>,
    on_end: Option<OnEnd>,
}

impl Purges {
    /// Records the answer of a partition. After the last answer, returns what the next step needs.
    fn on_answer(&mut self, partition: u16, answer: Answer) -> Option<(Result<Dropped, TaskError>, OnEnd)> {
        let numbers = answer.and_then(|results| match results.first() {
            Some(numbers) => numbers.decode::<Vec<u64>>(),
            None => Ok(Vec::new()),
        });
        if let Ok(dropped) = &mut self.dropped {
            match numbers {
                Ok(numbers) => dropped.extend(numbers.into_iter().map(|number| (partition, number))),
                Err(error) => self.dropped = Err(error),
            }
        }
        self.unanswered -= 1;
        if self.unanswered > 0 {
            return None;
        }
        let on_end = self.on_end.take()?;
        let dropped = std::mem::replace(&mut self.dropped, Ok(Vec::new()));
        Some((dropped, on_end))
    }
}

/// Begins an erasure, in any process of the service.
pub(crate) fn begin(engine: &Arc<Engine>, send: &SendRequest, entity: &Address, on_end: OnEnd) {
    let purges = Arc::new(Mutex::new(Purges { unanswered: PARTITIONS, dropped: Ok(Vec::new()), on_end: Some(on_end) }));
    for partition in 0..PARTITIONS {
        let to = Address::within(partition).expect("invariant: each partition has such an address");
        let purges = purges.clone();
        let engine = engine.clone();
        let entity = entity.clone();
        let send_next = send.clone();
        request(send, to, Action::Purge(entity.clone()), move |answer| {
            let Some((dropped, on_end)) = purges.lock().on_answer(partition, answer) else { return };
            match dropped {
                Ok(dropped) => request_erase(&engine, send_next, entity, dropped, on_end),
                Err(error) => on_end(Err(error)),
            }
        });
    }
    flush(engine);
}

/// Requests the second step, after all partitions have purged.
fn request_erase(engine: &Arc<Engine>, send: SendRequest, entity: Address, dropped: Dropped, on_end: OnEnd) {
    engine.call_back("an erasure", move |engine| {
        request(&send, entity, Action::Erase(dropped), |answer| on_end(answer.map(drop)));
        flush(engine);
    });
}

fn flush(engine: &Engine) {
    if let Some(cluster) = &engine.config.cluster {
        cluster.flush();
    }
}

/// Carries out the first step at the host of the partition of `to`. It does not block.
pub(super) fn purge(
    host: &Arc<Host>,
    engine: &Arc<Engine>,
    to: &Address,
    entity: Address,
    delivery: Arc<Delivery>,
) -> Result<(), TaskError> {
    let tenure = host.tenure(to.partition()).map_err(|error| to.not_run(NAME, error))?;
    let target = Target { host: host.clone(), tenure, entity, delivery };
    engine.call_back("an erasure", move |engine| target.purge(engine));
    Ok(())
}

/// Begins the second step at the host of the entity. It does not block.
pub(super) fn erase(
    host: &Arc<Host>,
    engine: &Arc<Engine>,
    entity: Address,
    dropped: Dropped,
    delivery: Arc<Delivery>,
) -> Result<(), TaskError> {
    let tenure = host.tenure(entity.partition()).map_err(|error| entity.not_run(NAME, error))?;
    let target = Target { host: host.clone(), tenure, entity, delivery };
    let (_, end_id) = context::next_put(engine);
    let end = ObjectCell::pending(end_id);
    let (activation, earlier) = target.partition().begin_erasure(&target.entity, end.clone());
    let mut awaited = Vec::new();
    if let Some(earlier) = earlier {
        awaited.push(earlier);
    }
    if let Some(activation) = activation {
        activation.close(Cause::Forced);
        awaited.extend(activation.ends());
    }
    // The first call of `dependency_ready` starts the wait for `awaited`.
    Arc::new(Erasure { target, dropped, awaited: Mutex::new(awaited), end }).dependency_ready();
    Ok(())
}

/// A request of an erasure that has arrived at its host.
struct Target {
    host: Arc<Host>,
    tenure: Arc<Tenure>,
    entity: Address,
    delivery: Arc<Delivery>,
}

impl Target {
    fn partition(&self) -> &Partition {
        &self.host.partitions[usize::from(self.tenure.partition)]
    }

    fn fail(&self, error: TaskError) {
        self.delivery.end(Outcome::Failed(error));
    }

    /// The rows in these ranges. Blocks until the queued changes are decided and the rows are read.
    fn read(&self, ranges: Vec<Range<Vec<u8>>>) -> Result<Vec<Row>, TaskError> {
        let partition = self.tenure.partition;
        let scans: Vec<_> = ranges.into_iter().map(|keys| Scan { partition, keys, limit: 256 }).collect();
        if scans.is_empty() {
            return Ok(Vec::new());
        }
        self.host.journal.wait_for(self.tenure.last_ticket());
        let read = || {
            let storage = self.tenure.storage()?;
            let mut rows = Vec::new();
            let first_pages = storage.scan_many(&scans)?;
            for (scan, first) in scans.iter().zip(first_pages) {
                each_row_from(first, &*storage, partition, scan.keys.clone(), |row| {
                    rows.push(row);
                    Ok::<(), StorageError>(())
                })?;
            }
            Ok(rows)
        };
        self.host.patiently(read).map_err(|error| self.entity.unavailable(NAME, error))
    }

    /// The changes that empty the answers of these days: the entity's own, and those of other entities that concern the entity. Blocks.
    fn erased_answers(&self, days: Vec<u64>) -> Result<Vec<Change>, TaskError> {
        let ranges = days.into_iter().map(|day| answers::marks(day, self.entity.owner())).collect();
        let marks = self.read(ranges)?;
        Ok(marks.into_iter().filter_map(CallId::erase_answer).flatten().collect())
    }

    fn answer_after(&self, engine: &Arc<Engine>, ticket: u64, answer: Answer) {
        let entity = self.entity.clone();
        let delivery = self.delivery.clone();
        self.host.when_stored(engine, Some(Written::of_ledger(self.tenure.clone(), ticket)), move |_, stored| {
            let outcome = match stored {
                Ok(()) => Outcome::Done(answer),
                Err(why) => Outcome::Failed(why.into_error(&entity, NAME)),
            };
            delivery.end(outcome);
        });
    }

    fn purge(&self, engine: &Arc<Engine>) {
        match self.erased_answers(self.tenure.answer_days()) {
            Ok(changes) => {
                let (numbers, ticket) = self.tenure.purge(&self.host, &self.entity, changes);
                let answer = Opaque::of(&numbers).map(|result| vec![result]);
                self.answer_after(engine, ticket, answer);
            }
            Err(error) => self.fail(error),
        }
    }

    /// Blocks, and runs user code.
    fn delete_row(&self) -> Result<(), TaskError> {
        let Self { host, tenure, entity, .. } = self;
        let Some(class) = class::named(entity.class_name()) else { return Ok(()) };
        let change = row_change(host, tenure, class, entity, None)?;
        let Some(change) = change else { return Ok(()) };
        let chain = Arc::<WriteChain>::default();
        let link = Some(Link { chain: chain.clone(), needs_row: true });
        let ticket = tenure.commit(host, Transaction { changes: vec![change], link, ..Transaction::default() })?;
        host.journal.wait_for(ticket);
        let written = Written { tenure: tenure.clone(), ticket, chain: Some(chain), is_own: true };
        written.check().map_err(|why| why.into_error(entity, NAME))
    }

    /// Deletes the entity's rows, and returns the ticket of the last write. The entity must have no activation. Blocks, and runs user code.
    fn erase(&self, dropped: &Dropped) -> Result<u64, TaskError> {
        let Self { host, tenure, entity, .. } = self;
        let keys_in = |table: &[u8]| rows::starting_with(&[table, entity.as_bytes()].concat());
        let reminder_rows = self.read(vec![keys_in(REMINDER)])?;
        let reminders = reminder_rows.iter().map(|(key, _)| Bytes::copy_from_slice(&key[REMINDER.len()..])).collect();
        let days = [tenure.answer_days(), vec![LAST_DAY]].concat();
        let mut changes = self.erased_answers(days)?;
        changes.extend([STATE, LOG].map(|table| Change::Delete(keys_in(table))));
        self.delete_row()?;
        self.partition().carried.take(host, entity);
        Ok(tenure.erase(host, entity, changes, reminders, dropped))
    }
}

/// The steps that run at the host of the entity. Dropping this value lets the next activation start.
struct Erasure {
    target: Target,
    dropped: Dropped,
    /// The ends of the activations and of an earlier erasure.
    awaited: Mutex<Vec<Arc<ObjectCell<()>>>>,
    end: Arc<ObjectCell<()>>,
}

impl Dependent for Erasure {
    fn dependency_ready(self: Arc<Self>) {
        // A `while let` would hold the lock of `awaited` during the registration.
        loop {
            let Some(end) = self.awaited.lock().pop() else { break };
            let is_registered = end.register(Waiter::Dependent(self.clone())).is_some();
            if is_registered {
                return;
            }
        }
        let Some(engine) = self.target.host.engine() else { return };
        engine.call_back("an erasure", move |engine| match self.target.erase(&self.dropped) {
            Ok(ticket) => {
                self.target.answer_after(engine, ticket, Ok(Vec::new()));
                // The erasure ends only after the write, since the next activation reads the storage.
                self.target.host.clone().journal.after(engine, ticket, move |_| drop(self));
            }
            Err(error) => self.target.fail(error),
        });
    }
}

impl Drop for Erasure {
    fn drop(&mut self) {
        self.target.partition().end_erasure(&self.target.entity, &self.end);
        self.end.fill(Ok(Stored::Live(())));
    }
}
